//! Additions to a hot counter that are written as one entry (`docs/mechanism/types.md`, "A hot counter").
//!
//! A fold takes several round trips, and all additions of that time stay in the cell. Their number would grow with the open
//! requests, and with it the cost of each read and fold. So a node writes only a few additions to a counter by themselves at
//! a time. Further ones wait for a moment, and are written as their sum. All of them get the outcome of that write.

use crate::{
    apply::Request,
    cluster::CellAt,
    error::CrdtError,
    limits::{ADDITIONS_ALONE_MAX, DEADLINES_APART_MAX, OPEN_ADDITION_SLOTS, SUMMED_AMOUNT_MAX},
};
use kula_actor::Reply;
use kula_coordinator::WriteAnswer;
use kula_lattice::entry::{Effect, EntryCell};
use kula_types::{Consistency, Map, Mono, PartitionKey, TableId};
use std::{
    collections::hash_map::Entry,
    hash::{Hash, Hasher},
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

pub(crate) type AnswerReply = Reply<Result<WriteAnswer, CrdtError>>;

/// The number of additions that are being written by themselves, by a hash of their row. Rows that share a slot only wait
/// for a moment without need.
pub(crate) struct OpenAdditions(Box<[AtomicUsize]>);

/// An addition in that count.
pub(crate) struct Alone<'a>(&'a AtomicUsize);

/// The sums that wait to be written.
#[derive(Default)]
pub(crate) struct Sums(Map<SumId, Sum>);

#[derive(PartialEq, Eq)]
struct SumId {
    table: TableId,
    key: PartitionKey,
    counters: Vec<CellAt>,
    level: Consistency,
    /// The period of `DEADLINES_APART_MAX` in which the deadlines lie, because one request's timeout must not end another.
    period: u128,
}

/// One write for several requests.
pub(crate) struct Sum {
    pub request: Request,
    /// The earliest of their deadlines.
    pub deadline: Mono,
    pub replies: Vec<AnswerReply>,
}

/// Whether a request only adds small amounts to counters, and will not be repeated under an Idempotency-Key.
pub(crate) fn can_be_summed(Request { operation, op_id, .. }: &Request) -> bool {
    let is_small = |(at, effect): (&CellAt, &Effect)| {
        matches!(effect, Effect::Add(amount) if amount.unsigned_abs() <= SUMMED_AMOUNT_MAX)
            && at.kind() == Some(EntryCell::Counter)
    };
    op_id.is_none() && operation.removals.is_empty() && operation.additions.iter().all(is_small)
}

impl OpenAdditions {
    pub fn new() -> OpenAdditions {
        OpenAdditions((0..OPEN_ADDITION_SLOTS).map(|_| AtomicUsize::new(0)).collect())
    }

    /// Counts a request that is written by itself. None if its row has enough of those.
    pub fn enter(&self, Request { target, operation, .. }: &Request) -> Option<Alone<'_>> {
        let row = operation.added_cells().next().and_then(|at| at.row.as_ref()).map_or(&[][..], |row| row.as_bytes());
        let hash =
            [target.key.as_bytes(), row, &target.table.id.0].iter().fold(0, |seed, part| xxh3_64_with_seed(part, seed));
        let slot = &self.0[usize::try_from(hash % OPEN_ADDITION_SLOTS as u64).unwrap_or(0)];
        let (before, alone) = (slot.fetch_add(1, Relaxed), Alone(slot));
        (before < ADDITIONS_ALONE_MAX).then_some(alone)
    }
}

impl Drop for Alone<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Relaxed);
    }
}

impl Hash for SumId {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.table, &self.key, &self.counters).hash(state);
    }
}

impl Sums {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Adds requests to the sum of those with the same counters and level, and about the same deadline.
    pub fn add(&mut self, new: Sum) {
        let Request { target, operation, level, .. } = &new.request;
        let (table, key, counters) = (target.table.id, target.key.clone(), operation.added_cells().cloned().collect());
        let period = new.deadline.since(Mono::from_millis(0)).as_millis() / DEADLINES_APART_MAX.as_millis();
        let sum = match self.0.entry(SumId { table, key, counters, level: *level, period }) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(vacant) => {
                vacant.insert(new);
                return;
            }
        };
        for (effect, added) in sum.request.operation.additions.values_mut().zip(operation.additions.values()) {
            if let (Effect::Add(sum), Effect::Add(amount)) = (effect, added) {
                // A node has too few open requests for the sum of their small amounts to overflow.
                *sum += amount;
            }
        }
        sum.deadline = sum.deadline.min(new.deadline);
        sum.replies.extend(new.replies);
    }

    pub fn take(&mut self) -> impl Iterator<Item = Sum> + use<> {
        std::mem::take(&mut self.0).into_values()
    }
}

/// Gives each request of a sum the outcome of its write.
pub(crate) fn answer(replies: Vec<AnswerReply>, outcome: &Result<WriteAnswer, CrdtError>) {
    let copy = |answer: &WriteAnswer| WriteAnswer {
        context: None,
        tries: Vec::new(),
        replicas: answer.replicas.clone(),
        ..*answer
    };
    replies.into_iter().for_each(|reply| reply.send(outcome.as_ref().map(copy).map_err(Clone::clone)));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Operation, Target};
    use kula_schema::{Table, TableKind};
    use serde_json::json;
    use std::sync::Arc;

    fn addition(key: &[u8], amount: i64) -> Request {
        let table = Arc::new(Table::unnamed(TableId([7; 16]), TableKind::Counter));
        let operation = Operation::parse(&table, &json!({"add": amount})).unwrap();
        let target = Target { table, key: PartitionKey::copy_from(key) };
        Request { target, operation, context: None, op_id: None, level: Consistency::Quorum }
    }

    #[test]
    fn only_additions_with_the_same_counter_level_and_deadline_share_a_write() {
        let mut sums = Sums::default();
        let additions = [
            (addition(b"a", 5), 1_010),
            (addition(b"a", 100), 5_000),
            (addition(b"a", -2), 1_000),
            (addition(b"b", 7), 1_000),
            (Request { level: Consistency::All, ..addition(b"a", 11) }, 1_000),
            (addition(b"a", 100), 5_000),
        ];
        for (request, millis) in additions {
            sums.add(Sum { request, deadline: Mono::from_millis(millis), replies: vec![Reply::ignored()] });
        }
        let shown = |Sum { request, deadline, replies }| {
            let [Effect::Add(amount)] = Vec::from_iter(request.operation.additions.into_values())[..] else { panic!() };
            (amount, replies.len(), deadline == Mono::from_millis(1_000))
        };
        let mut written = Vec::from_iter(sums.take().map(shown));
        written.sort_unstable();
        assert_eq!(written, [(3, 2, true), (7, 1, true), (11, 1, true), (200, 2, false)]);
    }

    #[test]
    fn few_additions_to_a_row_are_open_by_themselves() {
        let (open, hot) = (OpenAdditions::new(), addition(b"a", 1));
        let mut alone = Vec::from_iter(std::iter::from_fn(|| open.enter(&hot)));
        assert_eq!(alone.len(), ADDITIONS_ALONE_MAX);
        assert!(open.enter(&addition(b"b", 1)).is_some());
        alone.pop();
        assert!(open.enter(&hot).is_some());
        let op_id = Some(hot.operation.id(&hot.target.table, b"key"));
        assert!(can_be_summed(&hot) && !can_be_summed(&addition(b"a", 1 << 40)));
        assert!(!can_be_summed(&Request { op_id, ..hot }));
    }
}
