//! The state of the whole cluster, and the fixed facts of a search.
//!
//! The network has no state of its own. A message that was sent once can arrive at any later time and any number of times,
//! or never; so the world only remembers that it was sent.

use crate::{
    cell::{Cell, WRITES_MAX},
    invariants::Violation,
    node::{NODE_COUNT, NODES, Node, NodeId, NodeSet},
    read::{Read, StateMessage},
    replica::Queued,
    round::Round,
    rule::Rule,
    scenario::{Scenario, WritePlan},
    seal::Seal,
    transfer::Ring,
    write::Write,
};
use std::{fmt, ops};

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct World {
    pub(crate) nodes: [Node; NODE_COUNT],
    pub(crate) ring: Ring,
    /// The highest seal that a leader has put into the schema.
    pub(crate) published: Seal,
    pub(crate) round: Option<Round>,
    /// By their place in the scenario; `None` until they begin.
    pub(crate) writes: [Option<Write>; WRITES_MAX],
    pub(crate) read: Option<Read>,
    pub(crate) state_message: Option<StateMessage>,
    pub(crate) queued: Option<Queued>,
    pub(crate) has_had_fault: bool,
    /// All tombstones that a whole owner has ever purged. Only the invariants read this.
    pub(crate) purged: Cell,
    /// The fault in the answer to the slow read. Only the invariants read this.
    pub(crate) wrong_answer: Option<Violation>,
}

pub(crate) type Setup<'a> = crate::setup::Setup<'a, Scenario, Rule, World>;

impl Setup<'_> {
    pub fn plan(&self, write: u8) -> WritePlan {
        self.scenario.writes[usize::from(write)]
    }
}

/// The guard of an action: `require(..)?` ends an action that cannot happen.
pub fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

impl World {
    pub(crate) fn whole_owners(&self) -> NodeSet {
        self.ring.owners.iter().filter(|owner| self[*owner].is_whole()).collect()
    }

    pub(crate) fn write(&self, write: u8) -> Option<Write> {
        self.writes[usize::from(write)]
    }

    pub(crate) fn write_mut(&mut self, write: u8) -> Option<&mut Write> {
        self.writes[usize::from(write)].as_mut()
    }

    pub(crate) fn begun_writes(&self) -> impl Iterator<Item = &Write> {
        self.writes.iter().flatten()
    }

    /// The writes that `node` coordinates, and whose hints and guests it keeps.
    pub(crate) fn writes_of(&self, node: NodeId) -> impl Iterator<Item = &Write> {
        self.begun_writes().filter(move |write| write.coordinator == node)
    }
}

impl ops::Index<NodeId> for World {
    type Output = Node;
    fn index(&self, node: NodeId) -> &Node {
        &self.nodes[node as usize]
    }
}

impl ops::IndexMut<NodeId> for World {
    fn index_mut(&mut self, node: NodeId) -> &mut Node {
        &mut self.nodes[node as usize]
    }
}

/// One line of a trace: the leader's step, then each node with `opened/fenced/sealed` and what it stores.
impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let step = self.round.map_or("-".to_string(), |round| format!("{:?}", round.step));
        write!(f, "{step:13}")?;
        for id in NODES {
            let Node { seal: Seal { opened, fenced, sealed }, stored, .. } = self[id];
            let incomplete = if self[id].is_whole() { "" } else { " incomplete" };
            write!(f, "  {id:?} {opened}/{fenced}/{sealed} {stored}{incomplete}")?;
        }
        Ok(())
    }
}
