//! The promises that the search checks in every state.

use crate::{
    cell::{Cell, Stamps},
    disk::purge,
    hint::Hint,
    scenario::Level,
    world::{Setup, World},
    write::Write,
};

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Violation {
    /// A whole owner shows a value whose tombstone was purged. Or a quorum read shows a value whose tombstone was purged or
    /// acknowledged before the read began.
    Resurrected,
    /// A quorum read misses a value that a quorum had acknowledged and no write hides. Or a write at any level that was
    /// acknowledged is neither at an owner nor in a hint.
    Lost,
    /// Whole owners differ in a value below the seal, or could not agree even by exchanging all that they have.
    Diverged,
    /// A logged batch stays half done.
    HalfBatch,
    /// The fence has passed a client's write that is still in hand, although no disk failed and no node joined.
    WriteRefused,
    /// An epoch has two dates in one range, or an earlier date than a lower epoch.
    Misdated,
    /// A round has a lower prior seal than an earlier one that is sealed, so a counter's watermark may cover a retry's rival.
    Miscounted,
    /// A range purges tombstones whose grace has not passed.
    PurgedEarly,
    /// A replica knows that a restore has finished and counts as whole, but lacks the restored row.
    FalselyWhole,
    /// Two incomplete replicas each need the other as a source, so only an operator can make them whole.
    Stuck,
}

pub(crate) fn ensure(condition: bool, violation: Violation) -> Result<(), Violation> {
    if condition { Ok(()) } else { Err(violation) }
}

impl World {
    pub(crate) fn check(&self, setup: &Setup) -> Result<(), Violation> {
        self.wrong_answer.map_or(Ok(()), Err)?;
        for owner in self.whole_owners().iter() {
            ensure(self.view(setup, owner).shown_despite(self.purged).is_empty(), Violation::Resurrected)?;
        }
        let acknowledged = self.acknowledged_by_quorum(setup);
        for [one, other] in self.whole_owners().pairs() {
            self.check_answer(self.view(setup, one).join(self.view(setup, other)), acknowledged)?;
        }
        self.check_copies(setup)?;
        self.check_agreement(setup)?;
        self.check_fence(setup)
    }

    /// Checks the answer of a read that had to reflect `expected`.
    pub(crate) fn check_answer(&self, answer: Cell, expected: Cell) -> Result<(), Violation> {
        ensure(answer.shown_despite(expected).is_empty(), Violation::Resurrected)?;
        ensure((self.unhidden(expected) - answer.shown()).is_empty(), Violation::Lost)
    }

    /// The owners and the hints together reflect all acknowledged writes, also those that only a guest acknowledged.
    fn check_copies(&self, setup: &Setup) -> Result<(), Violation> {
        let hints = self.join_writes(|write| write.hint == Some(Hint::Kept));
        let copies = self.ring.owners.iter().map(|owner| self.view(setup, owner)).fold(hints, Cell::join);
        let acknowledged = self.join_writes(|write| write.is_acknowledged);
        ensure((self.unhidden(acknowledged) - copies.shown()).is_empty(), Violation::Lost)
    }

    /// Once all whole owners know the published seal, they show the same below it, and one exchange makes them equal.
    fn check_agreement(&self, setup: &Setup) -> Result<(), Violation> {
        let sealed = self.published.sealed;
        let stored = || self.whole_owners().iter().map(|owner| self[owner].stored);
        let exchanged = stored().map(|cell| purge(setup, cell, sealed)).fold(Cell::default(), Cell::join);
        // A write above the seal is still on its way, and may hide an old value at some owners only.
        let later_writes = self.join_writes(|write| write.epoch >= sealed);
        let common = (exchanged.shown() - exchanged.shown_despite(later_writes)).below(sealed);
        for cell in stored() {
            ensure((common - cell.shown()).is_empty(), Violation::Diverged)?;
            ensure(cell.join(exchanged).shown() == exchanged.shown(), Violation::Diverged)?;
        }
        Ok(())
    }

    fn check_fence(&self, setup: &Setup) -> Result<(), Violation> {
        let is_calm = !self.has_had_fault && !setup.scenario.is_n_joining;
        for write in self.writes.iter().flatten().filter(|write| write.epoch < self.published.fenced) {
            ensure(write.request.is_none() || !is_calm, Violation::WriteRefused)?;
        }
        Ok(())
    }

    pub(crate) fn acknowledged_by_quorum(&self, setup: &Setup) -> Cell {
        let planned = self.writes.iter().zip(&setup.scenario.writes);
        let at_quorum = planned.filter(|(_, plan)| plan.level == Level::Quorum).filter_map(|(write, _)| *write);
        at_quorum.filter(|write| write.is_acknowledged).map(|write| write.delta).fold(Cell::default(), Cell::join)
    }

    /// The values of `cell` that no write hides, acknowledged or not.
    fn unhidden(&self, cell: Cell) -> Stamps {
        cell.shown() & self.join_writes(|_| true).shown()
    }

    fn join_writes(&self, is_wanted: impl Fn(&Write) -> bool) -> Cell {
        self.begun_writes().filter(|write| is_wanted(write)).map(|write| write.delta).fold(Cell::default(), Cell::join)
    }
}
