//! The restore command: ledger records, the mark in the schema, the rows, and the list of absent members.

use super::{
    replica::{Part, Row, Schema, Unfinished},
    scenario::{Rule, Setup},
    world::World,
};
use crate::search::require;

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Command {
    /// Number of attempts that have begun.
    pub attempt: u8,
    pub is_running: bool,
    /// The latest round that a participant knew when it made its record; 0 again once the mark is set.
    opened: u8,
    /// The latest attempt whose participants all had its schema.
    released: u8,
    /// Whether any attempt has finished, from when on the row is promised.
    pub has_finished: bool,
    /// The latest attempt that has finished without being abandoned.
    pub finished: u8,
}

impl World {
    /// The participants of an interrupted attempt keep their records, and may go on writing.
    pub(super) fn begin_restore(&mut self, setup: &Setup, absent: Option<usize>) -> Option<()> {
        require(self.command.attempt < setup.scenario.attempts)?;
        self.command = Command { attempt: self.command.attempt + 1, is_running: true, opened: 0, ..self.command };
        for (index, replica) in self.replicas.iter_mut().enumerate() {
            replica.part = if Some(index) == absent { Part::Absent } else { Part::Asked };
        }
        Some(())
    }

    pub(super) fn record(&mut self, setup: &Setup, replica: usize) -> Option<()> {
        let participant = &mut self.replicas[replica];
        require(participant.part == Part::Asked)?;
        participant.part = Part::Recorded;
        participant.ledger = Some(Unfinished { attempt: self.command.attempt, has_written: false });
        if setup.obeys(Rule::MarkCoversOpened) && self.published.attempt < self.command.attempt {
            self.command.opened = self.command.opened.max(participant.schema.seal.fenced);
        }
        if setup.obeys(Rule::LedgerCountsAsLoss) {
            self.count_loss(replica);
        }
        self.note_schema(replica);
        Some(())
    }

    /// A horizon lies an interval in the past, so a right clock may also be past the date of a round that is yet to begin.
    pub(super) fn mark(&mut self, setup: &Setup, clock: u8) -> Option<()> {
        require(self.command.is_running && self.published.attempt < self.command.attempt)?;
        require(clock >= self.round.number || setup.scenario.has_slow_clock)?;
        require(self.all_have(Part::Recorded) || !setup.obeys(Rule::LedgerBeforeMark))?;
        let mut seal = self.published.seal;
        if setup.obeys(Rule::MarkGivenUp) && (seal.given_up.is_none() || setup.obeys(Rule::MarkEachAttempt)) {
            seal.given_up = seal.given_up.max(Some(clock.max(self.command.opened)));
        }
        self.command.opened = 0;
        self.published = Schema { seal, attempt: self.command.attempt, is_finished: false };
        self.replicas.iter_mut().for_each(|replica| replica.is_listed = false);
        Some(())
    }

    pub(super) fn note_schema(&mut self, replica: usize) {
        let participant = &mut self.replicas[replica];
        if participant.part == Part::Recorded && participant.schema.attempt == self.command.attempt {
            participant.part = Part::HasSchema;
            if self.all_have(Part::HasSchema) {
                self.command.released = self.command.attempt;
            }
        }
    }

    pub(super) fn write_row(&mut self, setup: &Setup, replica: usize) -> Option<()> {
        let participant = &mut self.replicas[replica];
        let record = participant.ledger.as_mut().filter(|record| !record.has_written)?;
        require(record.attempt <= self.published.attempt)?;
        require(record.attempt <= participant.schema.attempt || !setup.obeys(Rule::OwnSchemaBeforeRows))?;
        require(record.attempt <= self.command.released || !setup.obeys(Rule::AllSchemasBeforeRows))?;
        record.has_written = true;
        participant.restored = participant.restored.max(Row::Value);
        Some(())
    }

    pub(super) fn record_done(&mut self, replica: usize) -> Option<()> {
        let participant = &mut self.replicas[replica];
        let record = participant.ledger.take().filter(|record| record.has_written)?;
        if record.attempt == self.command.attempt && participant.part != Part::Absent {
            participant.part = Part::Done;
        }
        Some(())
    }

    pub(super) fn finish(&mut self, setup: &Setup) -> Option<()> {
        require(self.replicas.iter().any(|replica| replica.part == Part::Done))?;
        require(self.all_have(Part::Done) || !setup.obeys(Rule::FinishAfterAll))?;
        self.published.is_finished = true;
        self.command.has_finished = true;
        self.command.finished = self.command.attempt;
        self.replicas.iter_mut().for_each(|replica| replica.is_listed = replica.part == Part::Absent);
        self.end_command();
        Some(())
    }

    /// An operator ends the command, and deletes the records one node at a time. Without any left, the schema records the
    /// restore as finished, although nothing is promised.
    pub(super) fn abandon(&mut self, replica: usize) -> Option<()> {
        self.replicas[replica].ledger.take()?;
        if self.replicas.iter().all(|replica| replica.ledger.is_none()) && !self.command.has_finished {
            self.published.is_finished = self.published.attempt > 0;
        }
        self.end_command();
        Some(())
    }

    fn end_command(&mut self) {
        self.command = Command { is_running: false, opened: 0, ..self.command };
        self.replicas.iter_mut().for_each(|replica| replica.part = Part::Absent);
    }

    fn all_have(&self, part: Part) -> bool {
        self.replicas.iter().all(|replica| replica.part == Part::Absent || replica.part >= part)
    }
}
