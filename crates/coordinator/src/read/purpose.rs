//! The purpose of a read, which determines the rows that it asks for and the receiver of its result.

use crate::{
    error::CoordinatorError,
    events::{Effect, Times},
    messages::ReadAnswer,
    plan::Plan,
    turn::{Pending, Turn},
};
use kula_actor::Reply;
use kula_lattice::{Context, OpId, Partition, Slice, SliceLimit, idempotency};
use kula_placement::ReadRepair;
use kula_types::{Mono, Timestamp};

/// The purpose of a read.
pub(crate) enum Purpose {
    /// A client's own read.
    Answer {
        resolve_lww: bool,
        /// The context of an earlier answer. This one shows no less.
        known: Option<Context>,
        reply: Reply<Result<ReadAnswer, CoordinatorError>>,
    },
    /// The read before a write: no value is shown and none repaired.
    Context(Continuation),
    /// The search for the record of an operation, before its write. Nothing is repaired: the write that follows is the
    /// same at all owners. With `all_until` every node within reach is asked, and until then the search waits for more
    /// answers than the level asks for.
    FindRecord { id: OpId, all_until: Option<Mono>, then: Continuation },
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
    /// `SliceLimit::NONE` for the whole slice.
    pub limit: SliceLimit,
    /// Bytes of the rows that earlier pages brought.
    pub held_bytes: usize,
}

/// The options that all pages of a read of rows share.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RowsOptions {
    /// The time at which values are visible or have expired.
    pub visible_at: Timestamp,
    pub read_repair: ReadRepair,
    pub is_of_scan: bool,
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
    /// Indices of those nodes among the plan's owners.
    pub recorders: Vec<usize>,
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
            Purpose::FindRecord { id, .. } => Slice::row(idempotency::row(*id)),
            Purpose::Rows { page, .. } => page.slice.clone(),
            Purpose::Answer { .. } | Purpose::Context(_) | Purpose::Entry { .. } | Purpose::Rest => Slice::all(),
        }
    }

    pub(super) fn limit(&self) -> SliceLimit {
        if let Purpose::Rows { page, .. } = self { page.limit } else { SliceLimit::NONE }
    }

    /// Time until which a search waits for all nodes within reach.
    pub(super) fn all_until(&self) -> Option<Mono> {
        if let Purpose::FindRecord { all_until, .. } = self { *all_until } else { None }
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
            | Purpose::Entry { then, .. }
            | Purpose::Rows { then, .. } => then(turn, Err(error)),
            Purpose::Rest => None,
        }
    }
}
