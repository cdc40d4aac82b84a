//! A fault of C's disk, and its way back to a whole range.

use super::{
    scenario::{Fault, Rule, Setup},
    world::{Node, World},
};
use crate::{
    cell::Cell,
    node::{NodeId, NodeId::C, NodeSet},
    search::require,
};

impl World {
    pub(super) fn fail(&mut self, setup: &Setup, fault: Fault) -> Option<()> {
        require(!self.has_had_fault && (fault != Fault::Unsynced || !self.has_confirmed(C)))?;
        self.has_had_fault = true;
        if setup.obeys(Rule::NewEpochAfterLoss) {
            // A restored node learns from the majority what was opened.
            let fenced = if fault == Fault::Restored { self.published.fenced } else { self[C].seal.fenced };
            self.spent = self[C].opened.max(fenced);
        }
        self.forgive_loss(C);
        self.void_rounds(setup, C);
        let (own, first, healing) = (self[C], World::first(setup)[C], Some(NodeSet::default()));
        let values = own.stored.without_tombstones(own.stored).join(first.stored).compacted();
        self[C] = match fault {
            Fault::Damaged => Node { stored: values, healing, ..own },
            Fault::Restored => Node { healing, is_restored: true, ..first },
            Fault::Unsynced => Node { stored: first.stored, ..own },
        };
        Some(())
    }

    /// Gives up the writes that no other owner has.
    pub(super) fn forgive_loss(&mut self, node: NodeId) {
        let others = self.ring.sources().without(node).iter().map(|owner| self[owner].stored);
        self.acknowledged = self.acknowledged & others.fold(Cell::default(), Cell::join).shown();
    }

    /// Enough members have C's ring and schema. A majority has decided each ring, so C then has the latest.
    pub(super) fn confirm_schema(&mut self, setup: &Setup) -> Option<()> {
        require(self[C].is_restored && self[C].ring == self.ring)?;
        let voters = self.ring.voters;
        let agrees = |node: &NodeId| *node != C && self[*node].seal == self[C].seal;
        require(!setup.relies_on_voters() || 2 * voters.iter().filter(agrees).count() >= voters.iter().count())?;
        let has_owner = self.ring.sources().iter().filter(agrees).any(|owner| self[owner].ring == self.ring);
        require(setup.allows(Rule::ConfirmWithOwner, has_owner || setup.scenario.may_miss_owners))?;
        self[C].is_restored = false;
        Some(())
    }

    /// C pulls the range from a node that is a whole owner under C's own ring.
    pub(super) fn pull(&mut self, setup: &Setup, source: NodeId) -> Option<()> {
        let (sources, ring) = (self[C].healing?.with(source), self[C].ring);
        require(ring.serves(C) && !self[C].is_restored && ring.sources().contains(source))?;
        require(self.is_whole(source) && self[source].ring.since == ring.since)?;
        require(setup.allows(Rule::PullUnderSameSeal, self[source].seal == self[C].seal))?;
        let (whole, sealed) = (self[source].stored, setup.by_token(Rule::HealByToken, self[C].seal.sealed));
        let tombstones = self[C].stored.tombstones_for_stale(whole, sealed);
        self.store(setup, C, if setup.obeys(Rule::DeleteStaleValues) { whole.join(tombstones) } else { whole });
        self[C].healing = (!setup.allows(Rule::PullFromQuorum, ring.meets_quorums(sources))).then_some(sources);
        Some(())
    }
}
