//! What follows from the purpose of a read: the rows that it asks for, and who learns of its failure.

use super::Purpose;
use crate::{
    error::CoordinatorError,
    events::{Effect, Times},
    turn::{Pending, Turn},
};
use kula_lattice::{Slice, SliceLimit, idempotency};
use kula_types::Mono;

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
