//! The steps of the coordinator and of finders, which may pause for any time between two of them.
//!
//! A worker takes the latest epochs, because fences refuse any lower one sooner.

use super::{
    Rule, Setup,
    world::{OWNERS, QUORUM, Slot, World},
};
use crate::search::require;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Default, Debug)]
pub(super) enum Worker {
    #[default]
    Idle,
    HasRead {
        epoch: u8,
        log_epoch: u8,
    },
    /// The record is sent, and the changes follow once it is acknowledged.
    HasStored {
        epoch: u8,
    },
}

impl World {
    pub(super) fn begin(&mut self) -> Option<()> {
        require(!self.has_begun)?;
        (self.has_begun, self.sent_record) = (true, Some(self.log_epoch));
        self.workers[0] = Worker::HasStored { epoch: self.opened };
        Some(())
    }

    pub(super) fn find(&mut self, worker: usize, unasked: usize) -> Option<()> {
        let read = (0..OWNERS).filter(|owner| *owner != unasked).map(|owner| self.owners[owner].slot).max();
        require(self.workers[worker] == Worker::Idle && read == Some(Slot::Record))?;
        self.workers[worker] = Worker::HasRead { epoch: self.opened, log_epoch: self.log_epoch };
        Some(())
    }

    pub(super) fn store(&mut self, setup: &Setup<'_>, worker: usize) -> Option<()> {
        let Worker::HasRead { epoch, log_epoch } = self.workers[worker] else { return None };
        require(log_epoch == self.log_epoch || !setup.obeys(Rule::PinEpochOfLog))?;
        (self.sent_record, self.workers[worker]) = (Some(self.log_epoch), Worker::HasStored { epoch });
        Some(())
    }

    pub(super) fn send(&mut self, setup: &Setup<'_>, worker: usize) -> Option<()> {
        let Worker::HasStored { epoch } = self.workers[worker] else { return None };
        let needed = if setup.scenario.begins_without_quorum { 1 } else { QUORUM };
        // The acknowledgements may be from before the purge of the slot.
        require(self.copies() >= needed || self.is_clear_sent)?;
        self.sent_changes = self.sent_changes.max(Some(if setup.obeys(Rule::PinEpoch) { epoch } else { self.opened }));
        Some(())
    }

    /// With `Rule::ReadAgain`, a retry is `give_up` and `find`.
    pub(super) fn retry(&mut self, setup: &Setup<'_>, worker: usize) -> Option<()> {
        let Worker::HasStored { epoch } = self.workers[worker] else { return None };
        require(epoch < self.fenced && !setup.obeys(Rule::ReadAgain))?;
        self.workers[worker] = Worker::HasStored { epoch: self.opened };
        Some(())
    }

    pub(super) fn clear(&mut self, setup: &Setup<'_>, worker: usize) -> Option<()> {
        let discards = self.fenced > 0 && !setup.obeys(Rule::NeverDiscard);
        require(self.is_changed == [true; 2] || discards)?;
        self.is_clear_sent = true;
        self.give_up(worker)
    }

    pub(super) fn give_up(&mut self, worker: usize) -> Option<()> {
        require(std::mem::take(&mut self.workers[worker]) != Worker::Idle)
    }
}
