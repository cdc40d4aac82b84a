//! The promises that the search checks in every state.

use super::{
    replica::{REPLICA_COUNT, others},
    row::{Entries, WRITES_MAX},
    scenario::{Promise, Setup},
    world::World,
};
use crate::{
    cell::Epoch,
    invariants::{Violation, ensure},
};

/// The facts that only the invariants read.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct History {
    /// The writes that a quorum acknowledged, or that a replica had when they were sealed.
    pub durable: Entries,
    /// The durable tombstones and expired values whose purge is published.
    pub purged: Entries,
    /// For each of those, the round that published its purge.
    purged_in: [Epoch; WRITES_MAX],
    /// The sealed values that all replicas have shown; kept only for `Promise::SealedLateWriteStays`.
    settled: Entries,
    pub has_refused: bool,
}

impl World {
    pub(super) fn note_seal(&mut self, setup: &Setup) {
        let seal = self.rounds.published;
        let sealed = self.writes_below(seal.sealed);
        let stored = (0..REPLICA_COUNT).fold(Entries::NONE, |all, replica| all | self.unpurged(replica));
        self.history.durable = self.history.durable | (stored & sealed);
        let purged = seal.purged & self.history.durable;
        (purged - self.history.purged).iter().for_each(|write| self.history.purged_in[write] = seal.sealed);
        self.history.purged = purged;
        if setup.scenario.promise == Promise::SealedLateWriteStays {
            let shown = (0..REPLICA_COUNT).fold(sealed & self.values, |all, replica| all & self.view(setup, replica));
            self.history.settled = self.history.settled | shown;
        }
    }

    /// A write that began before the tombstone is never late. The further round implies that; without this condition, a purge
    /// that comes too early would excuse its own resurrections.
    fn late_for(&self, tombstone: usize) -> Entries {
        if !self.history.purged.contains(tombstone) {
            return Entries::NONE;
        }
        let is_late = |write| write > tombstone && self.epochs[write] >= self.history.purged_in[tombstone];
        (self.hides[tombstone] & self.begun).filter(is_late)
    }

    fn hidden_in_time(&self, writes: Entries) -> Entries {
        writes.flat_map(|write| self.hides[write] - self.late_for(write))
    }

    pub(super) fn check(&self, setup: &Setup) -> Result<(), Violation> {
        ensure(!self.history.has_refused, Violation::WriteRefused)?;
        self.check_hidden(setup)?;
        self.check_kept(setup)?;
        self.check_convergence(setup)
    }

    /// A sealed write hides at every whole replica, before and after its purge.
    fn check_hidden(&self, setup: &Setup) -> Result<(), Violation> {
        let late = self.history.purged.flat_map(|tombstone| self.late_for(tombstone));
        let sealed = self.history.durable & self.writes_below(self.rounds.published.sealed);
        let excused = if setup.scenario.promise == Promise::EachTombstoneHides { Entries::NONE } else { late };
        let hidden = (self.hidden_in_time(sealed - late) & self.values) - self.expired - excused;
        let mut whole = (0..REPLICA_COUNT).filter(|replica| !self.replicas[*replica].is_incomplete);
        ensure(whole.all(|replica| (self.view(setup, replica) & hidden).is_empty()), Violation::Resurrected)
    }

    /// Every quorum read shows the durable values that no write hides.
    fn check_kept(&self, setup: &Setup) -> Result<(), Violation> {
        let unhidden = (self.history.durable & self.values) - self.hidden_by(self.begun);
        let expected = (unhidden | (self.history.settled - self.hidden_in_time(self.begun))) - self.expired;
        self.whole_pairs().try_for_each(|[one, other]| {
            ensure((expected - self.join(self.view(setup, one), self.view(setup, other))).is_empty(), Violation::Lost)
        })
    }

    /// Exchanges alone make the views equal once the seal has spread. The loop ends because exchanges only join.
    fn check_convergence(mut self, setup: &Setup) -> Result<(), Violation> {
        self.replicas.iter_mut().for_each(|replica| replica.learn(self.rounds.published));
        while self.whole_pairs().any(|[one, other]| self.view(setup, one) != self.view(setup, other)) {
            let before = self;
            for pair in before.whole_pairs() {
                self.exchange(setup, pair);
            }
            ensure(self != before, Violation::Diverged)?;
        }
        Ok(())
    }

    fn whole_pairs(&self) -> impl Iterator<Item = [usize; 2]> {
        (0..REPLICA_COUNT).map(others).filter(|pair| self.are_whole(*pair))
    }
}
