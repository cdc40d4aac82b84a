//! Applies the requests of a batch to the rows that were read, one after the other, and joins their updates.

use super::{
    batch::Member,
    contested,
    round::Round,
    rows::{self, Joined},
    rules,
};
use crate::{
    State, Update, limits,
    mutant::{Mutant, planted},
};
use kula_coordinator::{Change, CoordinatorError, RowAction, RowChange, Stamper, Stamping, above_seal};
use kula_lattice::{Columns, Join, Mutation, Partition, Row, Slice};
use kula_types::{Overload, Timestamp, limits::ROW_BYTES_MAX};
use kula_wire::{Blob, verbs::paxos::Proposal};
use std::sync::Arc;

/// A request's state before, and its delta, if the proposal is decided.
pub type Verdict = Result<(State, Option<Partition>), CoordinatorError>;

/// The proposal that follows `latest`, and a verdict for each member. `None` if the rows were narrowed to `columns`, and a
/// member needs more of them.
pub fn evaluate(
    round: &Round<'_>,
    members: &[Member],
    (read, columns): (Joined, Option<&Columns>),
    latest: Proposal,
    stamper: &mut Stamper,
) -> Result<Option<(Proposal, Vec<Verdict>)>, CoordinatorError> {
    let mut evaluation =
        Evaluation { round, stamper, partition: Arc::new(read.partition), timestamp: latest.timestamp, mutation: None };
    let mut verdicts = Vec::with_capacity(members.len());
    for (at, member) in members.iter().enumerate() {
        let covers: Vec<_> = member.selections.iter().map(|at| read.covers[*at].clone()).collect();
        let wall = round.rounds.host.wall();
        let Some(shown) = evaluation.shown(columns, member.has_statics, wall) else { return Ok(None) };
        let is_read = evaluation.check_read(member, &covers, at == 0);
        verdicts.push(is_read.and_then(|()| evaluation.apply(member, covers, shown, wall)));
    }
    let mut proposal = Proposal { mutation: None, timestamp: evaluation.timestamp, ..latest };
    if let Some(encoded) = evaluation.mutation.as_ref().map(Mutation::encode) {
        if encoded.len() > limits::PROPOSAL_BYTES_MAX {
            return Err(CoordinatorError::ChangeTooLarge { bytes: encoded.len(), max: limits::PROPOSAL_BYTES_MAX });
        }
        proposal.mutation = Some(Blob(encoded));
        rules::add_origin(&mut proposal, round.ballot);
    }
    Ok(Some((proposal, verdicts)))
}

struct Evaluation<'a> {
    round: &'a Round<'a>,
    stamper: &'a mut Stamper,
    /// The rows after the updates so far. Narrowed ones keep their traces.
    partition: Arc<Partition>,
    /// As in `Proposal`.
    timestamp: Option<Timestamp>,
    mutation: Option<Mutation>,
}

impl Evaluation<'_> {
    /// The rows as a member sees them at the time `wall`. `None` if they are narrowed, and that hides whether one exists,
    /// or a timestamp that is not older than `wall`.
    fn shown(&self, columns: Option<&Columns>, has_statics: bool, wall: Timestamp) -> Option<Arc<Partition>> {
        let Some(columns) = columns.filter(|_| self.partition.is_narrowed()) else {
            return Some(self.partition.clone());
        };
        columns.is_recent(Some(wall)).then_some(())?;
        let mut shown = Partition::clone(&self.partition);
        shown.narrow(&columns.since(None));
        // The static row can have a condition of its own, whichever other rows exist.
        Partition { floor: shown.floor, statics: shown.statics.clone(), ..Partition::default() }
            .without_traces(wall, has_statics)?;
        shown.without_traces(wall, false).map(Arc::new)
    }

    /// A condition needs all its rows, and a read its first. Only the first member had all the room for itself.
    fn check_read(
        &self,
        Member { request, .. }: &Member,
        covers: &[Slice],
        is_first: bool,
    ) -> Result<(), CoordinatorError> {
        let needed = if request.condition.is_some() { covers.len() } else { 1 };
        if !request.rows.iter().zip(covers).take(needed).any(|(rows, covers)| rows::is_skipped(&rows.slice, covers)) {
            return Ok(());
        }
        let (bytes, max) = (self.partition.rows.values().map(Row::value_bytes).sum(), limits::ROWS_BYTES_MAX);
        Err(match is_first {
            true => CoordinatorError::ChangeTooLarge { bytes, max },
            false => Overload::bytes(&"the rows of this partition's round".into(), bytes, max).into(),
        })
    }

    /// The highest timestamp that a change must exceed, unless that is below `wall` anyway.
    fn contested(
        &self,
        change: &Change,
        covers: &[Slice],
        has_unread_rows: bool,
        wall: Timestamp,
    ) -> Option<Timestamp> {
        let was_read = |range: &Slice| range.is_void() || covers.iter().any(|read| range.common(read) == *range);
        let deletes_unread_rows = |it: &RowChange| match &it.action {
            RowAction::DeleteRange { range } => !was_read(range),
            action => matches!(action, RowAction::DeletePartition) && !was_read(&Slice::all()),
        };
        let untraced = self.partition.is_narrowed().then(|| Partition::clone(&self.partition).untraced());
        let stored = untraced.as_ref().unwrap_or(&self.partition);
        let mut highest = stored.highest_timestamp().filter(|highest| *highest >= wall);
        let Change::Rows(changes) = change else { return highest };
        if highest.is_some() {
            highest = changes.iter().filter_map(|it| contested::highest(stored, &it.action)).max();
        }
        // A wide tombstone must also cover the rows of earlier decisions that were not read.
        highest.max(self.timestamp.filter(|_| has_unread_rows && changes.iter().any(deletes_unread_rows)))
    }

    fn apply(&mut self, member: &Member, covers: Vec<Slice>, shown: Arc<Partition>, wall: Timestamp) -> Verdict {
        let Round { rounds, ring, table, .. } = self.round;
        // The client has its timeout, and a serial read may have told it since that the write did not happen.
        if member.request.deadline <= rounds.host.now() {
            return Err(rounds.report.unknown());
        }
        let has_unread_rows = member.request.rows.iter().zip(&covers).any(|(rows, covers)| rows.slice != *covers);
        let evaluate = |state: &State| member.request.condition.as_ref().and_then(|it| (it.evaluate)(state));
        let timestamp = above_seal(wall, table, self.round.seal);
        let mut before = State { partition: shown, covers, visible_at: wall, timestamp };
        let mut update = evaluate(&before);
        let mut highest =
            update.as_ref().and_then(|it| self.contested(&it.change, &before.covers, has_unread_rows, wall));
        if planted(Mutant::TimestampOfClock) {
            highest = None;
        }
        if let Some(highest) = highest.filter(|highest| *highest >= timestamp) {
            before.timestamp = highest.next();
            if highest >= before.timestamp {
                return Err(CoordinatorError::NoHigherTimestamp);
            }
            // The tombstones of a change may have timestamps that follow from the decision's.
            update = evaluate(&before);
        }
        let (Some(Update { change, ttl }), timestamp) = (update, before.timestamp) else { return Ok((before, None)) };
        let at = Stamping { ring, table, key: &rounds.subject.key, stored: &before.partition, timestamp, wall };
        let mutation = self.stamper.mutation(at, change, ttl)?;
        let delta = mutation.delta.clone();
        let mut after = Partition::clone(&self.partition);
        after.join(delta.clone());
        after.compact(Some(wall), None);
        let bytes = largest_row(&after);
        if bytes > ROW_BYTES_MAX && bytes > largest_row(&self.partition) {
            return Err(CoordinatorError::RowTooLarge {
                table: format!("{}.{}", table.keyspace, table.name),
                bytes,
                max: ROW_BYTES_MAX,
            });
        }
        (self.partition, self.timestamp) = (Arc::new(after), self.timestamp.max(Some(timestamp)));
        match &mut self.mutation {
            Some(joined) => joined.delta.join(mutation.delta),
            None => self.mutation = Some(mutation).filter(|_| !delta.is_empty()),
        }
        Ok((before, Some(delta)))
    }
}

fn largest_row(partition: &Partition) -> usize {
    partition.rows.values().chain(partition.statics.as_deref()).map(Row::value_bytes).max().unwrap_or(0)
}
