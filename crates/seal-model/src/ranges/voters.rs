//! The majority that knows a fence, and a change of the voters that leaves the range's owners as they are.

use super::{
    scenario::{Rule, Setup},
    transfer::Ring,
    world::{Node, World},
};
use crate::{
    cell::Epoch,
    node::{NodeId, NodeSet},
    search::require,
};

impl World {
    fn is_majority(&self, voters: NodeSet, counts: impl Fn(&Node) -> bool) -> bool {
        2 * voters.iter().filter(|voter| counts(&self[*voter])).count() > voters.iter().count()
    }

    /// Whether some leader finds a majority that knows the fence. It counts no member that has a later ring.
    pub(super) fn has_majority(&self, setup: &Setup, horizon: Epoch) -> bool {
        self.nodes.iter().any(|Node { ring, .. }| {
            let knows = |node: &Node| node.seal.fenced >= horizon && node.ring.version <= ring.version;
            let next = ring.next_voters.filter(|_| setup.obeys(Rule::JointMajority));
            next.into_iter().chain([ring.voters]).all(|voters| self.is_majority(voters, knows))
        })
    }

    pub(super) fn propose_voter(&mut self) -> Option<()> {
        require(self.ring.next_voters.is_none() && !self.ring.voters.contains(NodeId::N))?;
        self.decide(Ring { next_voters: Some(self.ring.voters.with(NodeId::N)), ..self.ring });
        Some(())
    }

    pub(super) fn change_voters(&mut self, setup: &Setup) -> Option<()> {
        let next = self.ring.next_voters?;
        let is_shared = |fenced| {
            let reports = |node: &Node| node.ring == self.ring && !node.is_restored && node.seal.fenced == fenced;
            self.is_majority(self.ring.voters, reports) && self.is_majority(next, reports)
        };
        require(setup.allows(Rule::HandOverFences, (0..=self.published.fenced).any(is_shared)))?;
        self.decide(Ring { voters: next, next_voters: None, ..self.ring });
        Some(())
    }
}
