//! The statements that one connection is running, where other threads can list and cancel them.

use super::statement::Statement;
use kula_coordinator::Cancellation;
use kula_operator::queries::QueryId;
use kula_types::{Mono, Timestamp};
use std::{
    future::poll_fn,
    pin::Pin,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    task::{Poll, Waker},
};

/// The version of a position that begins with a `Progress` (`docs/format/paging-state.md`).
const WITH_PROGRESS: u8 = 3;
/// An odd step that spreads the ids of one connection, so that a typing error names no other statement.
const ID_STEP: u64 = 0x9e37_79b9_7f4b;

pub struct RunningList(Mutex<Slots>);

/// Slots are used again, so that a statement allocates nothing. Bounded by `limits::REQUESTS_PER_CONNECTION`.
struct Slots {
    all: Vec<Slot>,
    free: Vec<usize>,
    last_id: u64,
}

struct Slot {
    execution: Option<Execution>,
    /// Invariant: the flag of a free slot is not set.
    cancellation: Cancellation,
    /// The task of a read.
    reader: Option<Waker>,
}

/// One request for a statement: a write, or a page of a read.
#[derive(Clone)]
pub struct Execution {
    /// The statement; for a batch, its first one.
    pub statement: Arc<Statement>,
    pub is_batch: bool,
    pub id: QueryId,
    /// The start of this request.
    pub began: Mono,
    /// The progress of the earlier pages; None for a first page.
    pub earlier: Option<Progress>,
}

/// The part of a paging state by which any node knows the next page as one of the same read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    pub id: QueryId,
    /// The start of the first page.
    pub began: Timestamp,
    pub pages: u32,
}

/// A statement's place in the list, which it leaves when this is dropped.
pub struct Running<'a> {
    list: &'a RunningList,
    slot: usize,
    /// The flag of a read. That of a write is never set.
    pub cancellation: Cancellation,
}

impl RunningList {
    /// `seed` is random, so that the ids of all connections differ.
    pub fn new(seed: u64) -> RunningList {
        RunningList(Mutex::new(Slots { all: Vec::new(), free: Vec::new(), last_id: seed }))
    }

    /// `reader` is the task of a read, and None for a write.
    pub fn enter(&self, statement: Arc<Statement>, is_batch: bool, began: Mono, reader: Option<Waker>) -> Running<'_> {
        let mut slots = self.slots();
        slots.last_id = slots.last_id.wrapping_add(ID_STEP);
        let execution = Execution { statement, is_batch, id: QueryId::of(slots.last_id), began, earlier: None };
        let slot = slots.free.pop().unwrap_or_else(|| {
            slots.all.push(Slot { execution: None, cancellation: Cancellation::armed(), reader: None });
            slots.all.len() - 1
        });
        let taken = &mut slots.all[slot];
        let cancellation = if reader.is_some() { taken.cancellation.clone() } else { Cancellation::default() };
        (taken.execution, taken.reader) = (Some(execution), reader);
        Running { list: self, slot, cancellation }
    }

    pub fn executions(&self) -> Vec<Execution> {
        self.slots().all.iter().filter_map(|slot| slot.execution.clone()).collect()
    }

    /// Sets the flags of the executions with this id, or of all. Returns one of them.
    pub fn cancel(&self, id: Option<QueryId>) -> Option<Execution> {
        let (slots, mut found) = (self.slots(), None);
        for Slot { execution, cancellation, reader } in &slots.all {
            if let Some(execution) = execution.as_ref().filter(|it| id.is_none_or(|id| it.id == id)) {
                cancellation.cancel();
                // The read of a client that has gone keeps its turn until its replicas answer, or a client that connects again
                // and again would get past the bounds on scans and searches.
                reader.iter().filter(|_| id.is_some()).for_each(Waker::wake_by_ref);
                found = Some(execution);
            }
        }
        found.cloned()
    }

    fn slots(&self) -> MutexGuard<'_, Slots> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Running<'_> {
    /// The result of `read`, or None as soon as the statement is cancelled, even while it waits for a frozen replica.
    pub fn unless_cancelled<F: Future>(
        running: Option<&Self>,
        mut read: Pin<&mut F>,
    ) -> impl Future<Output = Option<F::Output>> {
        let is_cancelled = move || running.is_some_and(|running| running.cancellation.is_cancelled());
        poll_fn(move |cx| match is_cancelled() {
            true => Poll::Ready(None),
            false => match read.as_mut().poll(cx) {
                // A coordinator ends a cancelled read with a short page or a lost answer, and drivers would go on after either.
                Poll::Ready(_) if is_cancelled() => Poll::Ready(None),
                Poll::Ready(result) => Poll::Ready(Some(result)),
                Poll::Pending => Poll::Pending,
            },
        })
    }

    /// Makes this request the next page of an earlier read.
    pub fn resume(&self, earlier: Progress) {
        if let Some(execution) = &mut self.list.slots().all[self.slot].execution {
            (execution.id, execution.earlier) = (earlier.id, Some(earlier));
        }
    }

    pub fn execution(&self) -> Execution {
        let execution = self.list.slots().all[self.slot].execution.clone();
        execution.unwrap_or_else(|| unreachable!("a slot is in use until its `Running` is dropped"))
    }
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        let mut slots = self.list.slots();
        slots.free.push(self.slot);
        let slot = &mut slots.all[self.slot];
        (slot.execution, slot.reader) = (None, None);
        // A coordinator may still hold the old flag, which must stay set.
        if slot.cancellation.is_cancelled() {
            slot.cancellation = Cancellation::armed();
        }
    }
}

impl Execution {
    /// The progress with this page, at these readings of the node's clocks.
    pub fn progress(&self, now: Mono, wall: Timestamp) -> Progress {
        match self.earlier {
            Some(earlier) => Progress { pages: earlier.pages.saturating_add(1), ..earlier },
            None => Progress { id: self.id, began: wall.saturating_sub(now.since(self.began)), pages: 1 },
        }
    }
}

impl Progress {
    /// The position of the next page, with this progress before it.
    pub fn before(&self, position: &[u8]) -> Vec<u8> {
        let (id, began, pages) =
            (self.id.bits().to_be_bytes(), self.began.micros().to_be_bytes(), self.pages.to_be_bytes());
        [&[WITH_PROGRESS][..], &id, &began, &pages, position].concat()
    }

    /// The inverse of `before`. A position from before cluster format 6 has no progress.
    pub fn split(position: &[u8]) -> (Option<Progress>, &[u8]) {
        let parts = || {
            let (id, rest) = position.strip_prefix(&[WITH_PROGRESS])?.split_first_chunk()?;
            let (began, rest) = rest.split_first_chunk()?;
            let (pages, rest) = rest.split_first_chunk()?;
            let began = Timestamp::from_micros(i64::from_be_bytes(*began)).ok()?;
            let (id, pages) = (QueryId::of(u64::from_be_bytes(*id)), u32::from_be_bytes(*pages));
            Some((Some(Progress { id, began, pages }), rest))
        };
        parts().unwrap_or((None, position))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::names::Names;

    #[test]
    fn a_cancel_reaches_its_own_read_and_not_the_next_one_in_the_slot() {
        let names = Names::new(Arc::new(kula_schema::Schema::first()), 1);
        let statement = Arc::new(Statement::new("SELECT * FROM system.local".into(), None, &names).unwrap());
        let list = RunningList::new(7);
        let enter = || list.enter(statement.clone(), false, Mono::default(), Some(Waker::noop().clone()));
        let (first, second) = (enter(), enter());
        let (id, held) = (first.execution().id, first.cancellation.clone());
        assert_eq!(list.cancel(Some(id)).map(|it| it.id), Some(id));
        assert!(held.is_cancelled() && !second.cancellation.is_cancelled());
        drop(first);
        let third = enter();
        assert!(list.cancel(Some(id)).is_none() && held.is_cancelled() && !third.cancellation.is_cancelled());
        assert_eq!((list.executions().len(), list.slots().all.len()), (2, 2));
    }

    #[test]
    fn a_position_keeps_its_bytes_with_and_without_progress() {
        let progress = Progress { id: QueryId::of(0x0102), began: Timestamp::from_micros(3).unwrap(), pages: 4 };
        let bytes = b"\x03\0\0\0\0\0\0\x01\x02\0\0\0\0\0\0\0\x03\0\0\0\x04\x01rest";
        assert_eq!(progress.before(b"\x01rest"), bytes);
        assert_eq!(Progress::split(bytes), (Some(progress), &b"\x01rest"[..]));
        assert_eq!(Progress::split(&bytes[..20]), (None, &bytes[..20]));
        assert_eq!(Progress::split(&[1; 40]), (None, &[1; 40][..]));
    }
}
