//! A round, and the purge horizon that it publishes.

use super::{
    row::Entries,
    scenario::{Rule, Setup},
    world::World,
};
use crate::{cell::Epoch, search::require};

/// The bits of `Rounds::sealed_set` bound the rounds.
pub(super) const ROUNDS_MAX: Epoch = 7;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub(super) struct Seal {
    pub sealed: Epoch,
    pub purge_horizon: Epoch,
    /// The tombstones and expired values below the horizon. The fence keeps this set from growing.
    pub purged: Entries,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Rounds {
    pub opened: Epoch,
    pub fenced: Epoch,
    pub published: Seal,
    /// Bit k is set if round k was sealed.
    sealed_set: u8,
    /// Whether the latest round has neither been sealed nor failed.
    is_running: bool,
}

impl Rounds {
    pub fn is_comparing(self) -> bool {
        self.is_running && self.fenced == self.opened
    }
}

impl World {
    pub(super) fn open(&mut self, setup: &Setup) -> Option<()> {
        require(self.rounds.opened < setup.scenario.rounds && self.replicas.iter().all(|it| !it.is_incomplete))?;
        require(!self.rounds.is_running || setup.scenario.has_failing_rounds)?;
        self.end_round();
        self.rounds.opened += 1;
        self.rounds.is_running = true;
        Some(())
    }

    /// The schema that brings the fence to a replica brings the previous seal too.
    pub(super) fn fence(&mut self) -> Option<()> {
        require(self.rounds.is_running && self.rounds.fenced < self.rounds.opened)?;
        self.rounds.fenced = self.rounds.opened;
        self.replicas.iter_mut().for_each(|replica| replica.learn(self.rounds.published));
        Some(())
    }

    pub(super) fn seal(&mut self, setup: &Setup) -> Option<()> {
        require(self.replicas.iter().all(|replica| replica.have_others_compared))?;
        require(!setup.obeys(Rule::FlushAtConfirm) || self.replicas.iter().all(|replica| !replica.awaits_confirm))?;
        let (sealed, grace) = (self.rounds.opened, setup.scenario.grace_rounds);
        self.rounds.sealed_set |= 1 << sealed;
        let latest = sealed.saturating_sub(grace + u8::from(setup.obeys(Rule::FurtherRound)));
        let purge_horizon = (0..=latest).rfind(|round| self.rounds.sealed_set & (1 << round) != 0).unwrap_or(0);
        let below = self.writes_below(purge_horizon);
        let expired = self.expired.filter(|write| self.expired_in[write] + grace < sealed);
        let purged = (below - self.values) | (below & expired) | (below & self.values).healing_tombstones();
        self.rounds.published = Seal { sealed, purge_horizon, purged };
        self.end_round();
        self.note_seal(setup);
        Some(())
    }

    pub(super) fn end_round(&mut self) {
        self.rounds.is_running = false;
        for replica in &mut self.replicas {
            (replica.have_others_compared, replica.awaits_confirm) = (false, false);
        }
    }

    /// Notes a comparison of the round. The flush of the confirm step follows the last one.
    pub(super) fn note_compared(&mut self, without: usize) {
        if !self.rounds.is_comparing() || self.replicas[without].have_others_compared {
            return;
        }
        self.replicas[without].have_others_compared = true;
        if self.replicas.iter().all(|replica| replica.have_others_compared) {
            self.replicas.iter_mut().for_each(|replica| replica.awaits_confirm = !replica.memtable.is_empty());
        }
    }
}
