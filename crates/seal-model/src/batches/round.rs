//! The rounds of the batch's table, which list the log, and those of the log itself.

use super::{
    Rule, Setup,
    world::{OWNERS, QUORUM, Slot, World},
};
use crate::search::require;

impl World {
    pub(super) fn open(&mut self, setup: &Setup<'_>) -> Option<()> {
        require(self.opened == self.sealed && self.opened < setup.scenario.rounds)?;
        self.opened += 1;
        Some(())
    }

    pub(super) fn fence(&mut self) -> Option<()> {
        require(self.fenced < self.opened)?;
        self.fenced = self.opened;
        Some(())
    }

    /// An owner that has the record gives no list here. The round then waits, or goes on as if that owner were absent.
    pub(super) fn list(&mut self, setup: &Setup<'_>, owner: usize, peer: usize) -> Option<()> {
        require(self.sealed < if setup.obeys(Rule::ListAfterFence) { self.fenced } else { self.opened })?;
        match self.owners[owner].slot {
            Slot::Record if setup.obeys(Rule::HoldListed) => return None,
            Slot::Cleared if setup.obeys(Rule::SpreadClears) => self.join(peer, Slot::Cleared),
            Slot::Empty | Slot::Record | Slot::Cleared => {}
        }
        self.owners[owner].has_listed = true;
        Some(())
    }

    pub(super) fn seal(&mut self, setup: &Setup<'_>, are_others_listed: bool) -> Option<()> {
        require(self.sealed < self.fenced)?;
        (self.sealed, self.purged) = (self.fenced, self.remembered);
        let lists = self.owners.iter().filter(|owner| owner.has_listed).count();
        self.owners.iter_mut().for_each(|owner| owner.has_listed = false);
        let earlier = self.sealed - 1;
        if lists >= if setup.obeys(Rule::ListMajority) { QUORUM } else { 1 } {
            self.listed = self.sealed;
        }
        if are_others_listed && self.remembered < self.listed {
            self.remembered = if setup.obeys(Rule::RememberFirstRound) { self.listed } else { self.sealed };
        }
        if !setup.obeys(Rule::PurgeInLaterRound) {
            self.purged = self.remembered.min(earlier);
        }
        Some(())
    }

    /// A whole round with all owners of the slot. It purges the clear that the round before has sealed.
    pub(super) fn round_of_log(&mut self, setup: &Setup<'_>) -> Option<()> {
        require(self.log_epoch < setup.scenario.log_rounds)?;
        self.log_epoch += 1;
        let joined = (0..OWNERS).map(|owner| self.owners[owner].slot).max()?;
        let slot = if self.is_clear_sealed { Slot::Empty } else { joined };
        self.owners.iter_mut().for_each(|owner| owner.slot = slot);
        self.is_clear_sealed = slot == Slot::Cleared;
        Some(())
    }
}
