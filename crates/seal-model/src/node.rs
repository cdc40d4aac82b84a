//! The four nodes.

use std::fmt;

/// At the start A, B and C own the key, and N owns nothing. A transfer exchanges C and N.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum NodeId {
    A,
    B,
    C,
    N,
}

pub const NODE_COUNT: usize = 4;
pub const NODES: [NodeId; NODE_COUNT] = [NodeId::A, NodeId::B, NodeId::C, NodeId::N];

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct NodeSet(u8);

impl NodeSet {
    pub fn contains(self, node: NodeId) -> bool {
        self.0 & (1 << node as u8) != 0
    }

    pub fn with(self, node: NodeId) -> NodeSet {
        NodeSet(self.0 | (1 << node as u8))
    }

    pub fn without(self, node: NodeId) -> NodeSet {
        NodeSet(self.0 & !(1 << node as u8))
    }

    pub fn count(self) -> u32 {
        self.0.count_ones()
    }

    pub fn iter(self) -> impl Iterator<Item = NodeId> {
        NODES.into_iter().filter(move |node| self.contains(*node))
    }

    /// Each two nodes of the set, once.
    pub fn pairs(self) -> impl Iterator<Item = [NodeId; 2]> {
        use NodeId::{A, B, C, N};
        let all = [[A, B], [A, C], [A, N], [B, C], [B, N], [C, N]];
        all.into_iter().filter(move |[one, other]| self.contains(*one) && self.contains(*other))
    }
}

impl FromIterator<NodeId> for NodeSet {
    fn from_iter<I: IntoIterator<Item = NodeId>>(nodes: I) -> NodeSet {
        nodes.into_iter().fold(NodeSet::default(), NodeSet::with)
    }
}

impl fmt::Debug for NodeSet {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}
