//! Answers of replicas and hand-off on their way back to a coordinator, from any thread.
//!
//! One message announces many, because a group commit answers all its writes at once. Their number is bounded by the
//! sends, but the size of a read is unknown until it is answered. So the answers that find no room become refusals.

use crate::{limits, machine::Event};
use kula_resources::{Account, Grant, large_read};
use std::{
    mem,
    sync::{Mutex, MutexGuard, PoisonError},
};

pub(crate) struct Inbox {
    waiting: Mutex<Waiting>,
    memory: Account,
}

#[derive(Default)]
struct Waiting {
    answers: Vec<Event>,
    /// The memory of the data in `answers`, after that of the answers which the coordinator is still working through.
    grants: Vec<Grant>,
}

impl Inbox {
    pub fn new(memory: Account) -> Self {
        Inbox { waiting: Mutex::default(), memory }
    }

    /// Adds an answer. True if the inbox was empty, so that its coordinator must be told.
    pub fn put(&self, mut event: Event) -> bool {
        let mut grant = None;
        if let Event::Replied { answer, .. } = &mut event
            && let bytes @ 1.. = answer.counted_bytes()
        {
            grant = self.memory.take(bytes).map_err(|full| *answer = large_read::refusal(full, bytes).into()).ok();
        }
        let mut waiting = self.waiting();
        waiting.grants.extend(grant);
        waiting.answers.push(event);
        waiting.answers.len() == 1
    }

    /// Hands all answers to `handle`. Later ones go into the empty `spare`, so that neither buffer grows anew for each batch.
    pub fn drain(&self, spare: &mut Vec<Event>, handle: impl FnMut(Event)) {
        let mut waiting = self.waiting();
        mem::swap(&mut waiting.answers, spare);
        let counted = waiting.grants.len();
        drop(waiting);
        spare.drain(..).for_each(handle);
        spare.shrink_to(limits::SPARE_ANSWERS_MAX);
        if counted > 0 {
            self.waiting().grants.drain(..counted);
        }
    }

    fn waiting(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::machine::{ReplicaAnswer, Tag};
    use kula_lattice::{Cell, CellId, Partition, Row};
    use kula_replica::{ReplicaError, Response};
    use kula_types::{Actor, ClusteringKey, ColumnId, Dot, Key, Timestamp};

    fn data(bytes: usize) -> Event {
        let key = Key::of(Timestamp::MIN, Dot::new(Actor(1), 0, 1).unwrap());
        let row = Row::of_cell(CellId::simple(ColumnId(1)), Cell::put(key, None, vec![7; bytes].into()));
        let answer = ReplicaAnswer::Served(Response::Data(Partition::of_row(ClusteringKey::copy_from(b""), row)));
        Event::Replied { tag: Tag { request: 1, owner: 0, attempt: 0 }, answer }
    }

    #[test]
    fn large_answers_past_the_bound_become_refusals_until_those_before_them_are_handled() {
        let inbox = Inbox::new(Account::separate("coordinator/answers", 1 << 20));
        let refused = |meanwhile: &dyn Fn()| {
            let mut refused = Vec::new();
            inbox.drain(&mut Vec::new(), |event| {
                let Event::Replied { answer, .. } = event else { panic!() };
                refused.push(matches!(answer, ReplicaAnswer::Refused(ReplicaError::Overloaded(_))));
                meanwhile();
            });
            refused
        };
        assert_eq!([500_000, 500_000, 500_000, 100].map(|bytes| inbox.put(data(bytes))), [true, false, false, false]);
        assert_eq!(refused(&|| ()), [false, false, true, false]);
        inbox.put(data(9 << 20));
        assert_eq!(refused(&|| assert!(inbox.put(data(600_000)))), [false]);
        inbox.put(data(600_000));
        assert_eq!(refused(&|| ()), [true, false]);
    }
}
