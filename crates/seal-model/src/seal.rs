//! A table's seal, and how it spreads with the schema.

use crate::{
    node::NodeId,
    round::members,
    rule::Rule,
    world::{Setup, World, require},
};

/// The number of a round, and so its horizon; 0 before the first. The model has no separate date τ: see `Stamp`.
pub type Epoch = u8;

/// Invariant: `sealed` ≤ `fenced` ≤ `opened`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Seal {
    pub opened: Epoch,
    pub fenced: Epoch,
    pub sealed: Epoch,
}

impl Seal {
    fn join(self, other: Seal) -> Seal {
        Seal {
            opened: self.opened.max(other.opened),
            fenced: self.fenced.max(other.fenced),
            sealed: self.sealed.max(other.sealed),
        }
    }
}

impl World {
    /// The published seal reaches a node. Nothing forces this, so a node may lag for as long as no step waits for it.
    pub(crate) fn learn(&mut self, node: NodeId) -> Option<()> {
        require(!self[node].awaits_schema)?;
        self[node].seal = self.published;
        Some(())
    }

    /// Whether the node's replicas serve requests. Streamed data does not wait for this.
    pub(crate) fn is_serving(&self, setup: &Setup, node: NodeId) -> bool {
        setup.allows(Rule::ConfirmSchema, !self[node].awaits_schema)
    }

    /// A node that is new, or whose disk went back, joins the schema of one member, which may lag too.
    pub(crate) fn fetch_schema(&mut self, setup: &Setup, node: NodeId, from: NodeId) -> Option<()> {
        require(self[node].awaits_schema && !self[from].awaits_schema)?;
        require(members(setup, self.ring.version).contains(from))?;
        self[node].seal = self[node].seal.join(self[from].seal);
        self[node].awaits_schema = false;
        Some(())
    }
}
