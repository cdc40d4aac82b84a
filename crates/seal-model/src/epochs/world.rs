//! The state of the model, and the writes of clients.

use super::{
    invariants::History,
    replica::{REPLICA_COUNT, Replica},
    round::Rounds,
    row::{ENTRIES_MAX, Entries, WRITES_MAX},
    scenario::{Change, Rule, Setup},
};
use crate::{cell::Epoch, search::require};
use std::fmt;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct World {
    /// Invariant: no other field names a replica, so states that differ only in this order are equivalent.
    pub(super) replicas: [Replica; REPLICA_COUNT],
    pub(super) rounds: Rounds,
    pub(super) begun: Entries,
    /// The begun writes that are no deletes.
    pub(super) values: Entries,
    pub(super) epochs: [Epoch; WRITES_MAX],
    /// For each entry, the entries that it hides.
    pub(super) hides: [Entries; ENTRIES_MAX],
    pub(super) expired: Entries,
    /// For each expired value, the latest round that had opened at its expiry.
    pub(super) expired_in: [Epoch; WRITES_MAX],
    pub(super) has_had_fault: bool,
    pub(super) history: History,
}

impl World {
    /// A coordinator may know any round from the fenced one on, so a later write may have an earlier epoch.
    pub(super) fn write(&mut self, setup: &Setup, epoch: Epoch, replica: usize) -> Option<()> {
        require((self.rounds.fenced..=self.rounds.opened).contains(&epoch))?;
        let write = self.begun.iter().count();
        let (plan, entry) = (setup.scenario.writes.get(write)?, Entries::of(write));
        self.begun = self.begun | entry;
        self.values = self.begun.filter(|write| !setup.scenario.writes[write].change.is_delete());
        self.epochs[write] = epoch;
        self.rank_entries(setup);
        self.history.has_refused |= self.is_fenced(setup, write);
        self.store(replica, entry);
        if !plan.times_out {
            self.store((replica + 1) % REPLICA_COUNT, entry);
            self.history.durable = self.history.durable | entry;
        }
        Some(())
    }

    /// A hint or a delayed message keeps its epoch, and may arrive at any time and again.
    pub(super) fn deliver(&mut self, setup: &Setup, write: usize, replica: usize) -> Option<()> {
        require(self.begun.contains(write) && !self.is_fenced(setup, write))?;
        self.store(replica, Entries::of(write));
        Some(())
    }

    fn is_fenced(&self, setup: &Setup, write: usize) -> bool {
        if setup.obeys(Rule::FenceByEpoch) {
            self.epochs[write] < self.rounds.fenced
        } else {
            setup.scenario.writes[write].timestamp <= self.rounds.fenced
        }
    }

    pub(super) fn expire(&mut self, setup: &Setup, write: usize) -> Option<()> {
        let has_ttl = matches!(setup.scenario.writes[write].change, Change::PutWithTtl(_));
        require(has_ttl && (self.begun - self.expired).contains(write))?;
        self.expired = self.expired | Entries::of(write);
        self.expired_in[write] = self.rounds.opened;
        Some(())
    }
}

impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        let Rounds { opened, fenced, published, .. } = self.rounds;
        write!(f, "{opened}/{fenced}/{} purge<{}", published.sealed, published.purge_horizon)?;
        self.replicas.iter().try_for_each(|replica| write!(f, " | {replica}"))
    }
}
