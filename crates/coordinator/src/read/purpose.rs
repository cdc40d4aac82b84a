//! The purpose of a read, which determines the rows that it asks for and the receiver of its result.

use crate::{
    error::CoordinatorError,
    events::{Effect, Times},
    isolation::Snapshot,
    messages::ReadAnswer,
    plan::Plan,
    turn::{Pending, Turn},
};
use kula_actor::Reply;
use kula_lattice::{Context, OpId, Partition, Slice, SliceLimit, Slices, idempotency};
use kula_placement::ReadRepair;
use kula_types::{Mono, Timestamp};
use std::sync::Arc;

/// The purpose of a read.
pub(crate) enum Purpose {
    /// A client's own read.
    Answer {
        resolve_lww: bool,
        takes_turns: bool,
        /// The context of an earlier answer. This one shows no less.
        known: Option<Context>,
        reply: Reply<Result<ReadAnswer, CoordinatorError>>,
    },
    /// The read before a write: no value is shown and none repaired.
    Context(Continuation),
    /// The search for the record of an operation, before its write. Nothing is repaired: the write that follows is the
    /// same at all owners.
    FindRecord { id: OpId, then: Continuation },
    /// The read of the timestamps that a write must exceed. Nothing is repaired.
    Highest { slice: Slice, limit: SliceLimit, then: Continuation },
    /// The read of one key of a scan, whose siblings do not fit a page or whose owners differ.
    Entry { entry: EntryRead, then: Continuation },
    /// A page of rows, for a read that counts them.
    Rows { page: RowsPage, then: Continuation },
    /// Repair after the answer, of values that the client was not shown.
    Rest,
}

/// The rows at one end of a slice.
#[derive(Clone, Debug)]
pub(crate) struct RowsPage {
    pub options: RowsOptions,
    pub slice: Slice,
    /// The parts of the slice that are wanted; None for all of it.
    pub slices: Option<Slices>,
    /// `SliceLimit::NONE` for the whole slice.
    pub limit: SliceLimit,
    /// Bytes of the rows that earlier pages brought.
    pub held_bytes: usize,
    /// The columns to which large rows are cut; without it, rows are read whole.
    pub narrowing: Option<Narrowing>,
    pub source: Source,
    /// Whether the read may begin again if its snapshot is lost.
    pub may_begin_again: bool,
    /// As in `Isolation`.
    pub is_patient: bool,
}

/// The state of the replicas from which a page is read.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    Present,
    /// As the variants of `kula_replica::AsOf` with these names.
    SnapshotIfCut,
    NewSnapshot,
    Snapshot(Arc<Snapshot>),
}

/// The part of large rows that a read needs.
#[derive(Clone, Debug)]
pub(crate) struct Narrowing {
    pub columns: kula_lattice::Columns,
    /// Whether it matters to the reader that the static row exists.
    pub has_statics: bool,
}

/// The options that all pages of a read of rows share.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RowsOptions {
    /// The time at which values are visible or have expired.
    pub visible_at: Timestamp,
    pub read_repair: ReadRepair,
    pub is_of_scan: bool,
    /// As in `KeyRead`.
    pub takes_turns: bool,
    /// As in `KeyRead`.
    pub wants_reports: bool,
    /// As in `Isolation`.
    pub wants_last_write: bool,
}

/// Continues the request that needed the read.
pub(crate) type Continuation =
    Box<dyn FnOnce(&mut Turn<'_, '_>, Result<Found, CoordinatorError>) -> Option<Pending> + Send>;

/// The result of a read for another request.
pub(crate) struct Found {
    /// The plan, with the owners' answers.
    pub plan: Plan,
    pub partition: Partition,
    /// The slice of which the partition has everything.
    pub covers: Slice,
    /// The time at which values are visible or have expired.
    pub visible_at: Timestamp,
    /// In a search for an operation's record: how many nodes have it.
    pub recorded_by: u32,
    /// The snapshot that the replicas have begun to keep.
    pub snapshot: Option<Arc<Snapshot>>,
    /// Whether the snapshot of `Source::Snapshot` is lost, so that nothing was read.
    pub is_lost: bool,
    /// As in `Counted`.
    pub last_write: Option<Mono>,
}

/// Options of a read that belongs to a scan.
#[derive(Clone, Copy, Debug)]
pub(crate) struct EntryRead {
    /// The time at which values are visible or have expired, the same for all keys of the page.
    pub visible_at: Timestamp,
    pub resolve_lww: bool,
    pub read_repair: ReadRepair,
}

impl Purpose {
    /// The part of the partition that is read.
    pub(super) fn slice(&self) -> Slice {
        match self {
            Purpose::FindRecord { id, .. } => idempotency::rows(*id),
            Purpose::Highest { slice, .. } => slice.clone(),
            Purpose::Rows { page, .. } => page.slice.clone(),
            Purpose::Answer { .. } | Purpose::Context(_) | Purpose::Entry { .. } | Purpose::Rest => Slice::all(),
        }
    }

    pub(super) fn slices(&self) -> Option<&Slices> {
        if let Purpose::Rows { page, .. } = self { page.slices.as_ref() } else { None }
    }

    pub(super) fn source(&self) -> &Source {
        if let Purpose::Rows { page, .. } = self { &page.source } else { &Source::Present }
    }

    /// The snapshot in which the read goes on.
    pub(super) fn snapshot(&self) -> Option<&Snapshot> {
        if let Source::Snapshot(snapshot) = self.source() { Some(snapshot) } else { None }
    }

    pub(super) fn narrowing(&self) -> Option<&Narrowing> {
        if let Purpose::Rows { page, .. } = self { page.narrowing.as_ref() } else { None }
    }

    pub(super) fn limit(&self) -> SliceLimit {
        match self {
            Purpose::Rows { page, .. } => page.limit,
            Purpose::Highest { limit, .. } => *limit,
            Purpose::Answer { .. }
            | Purpose::Context(_)
            | Purpose::FindRecord { .. }
            | Purpose::Entry { .. }
            | Purpose::Rest => SliceLimit::NONE,
        }
    }

    pub(super) fn fail(self, turn: &mut Turn<'_, '_>, times: Times, error: CoordinatorError) -> Option<Pending> {
        match self {
            Purpose::Answer { reply, .. } => {
                turn.effects.push(Effect::AnswerRead {
                    timing: times.timing(turn.view.now),
                    reply,
                    answer: Err(error),
                });
                None
            }
            Purpose::Context(then)
            | Purpose::FindRecord { then, .. }
            | Purpose::Highest { then, .. }
            | Purpose::Entry { then, .. }
            | Purpose::Rows { then, .. } => then(turn, Err(error)),
            Purpose::Rest => None,
        }
    }
}
