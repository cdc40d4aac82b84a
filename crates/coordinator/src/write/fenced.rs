//! Writes that reach below their table's fence, and so are not sent (`docs/mechanism/seal.md`, rule 1).

use super::{client::Client, draft::Dating};
use crate::{error::CoordinatorError, plan::Plan, turn::Turn};
use kula_lattice::{Context, Mutation};
use kula_types::Horizon;

#[derive(Clone, Copy)]
pub(super) struct BelowFence<'a> {
    pub mutation: &'a Mutation,
    pub dating: Dating,
    pub fenced: Horizon,
}

impl Client {
    /// Refuses a new write. A retry is done if enough owners have the first try, and unknown until the round has spread that.
    pub(super) fn end_below_fence(self, turn: &mut Turn<'_, '_>, plan: &Plan, write: BelowFence<'_>, own: Context) {
        let is_sealed = turn.seal(plan).sealed.is_some_and(|sealed| write.mutation.delta.reaches_below(sealed));
        match write.dating {
            Dating::Repeated { recorded_by } if is_sealed || recorded_by >= plan.need => {
                self.answer(turn, plan, plan.need, Some(own))
            }
            Dating::Repeated { recorded_by: acked } => {
                self.refuse(turn, CoordinatorError::Timeout { need: plan.need, acked, replicas: Vec::new() })
            }
            Dating::Fixed | Dating::NewSibling | Dating::OfDelta(_) | Dating::Clock { .. } => {
                self.refuse(turn, CoordinatorError::BelowSeal { date: write.fenced.date })
            }
        };
    }
}
