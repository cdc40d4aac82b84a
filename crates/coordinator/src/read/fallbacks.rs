//! The end of a sloppy read whose fallbacks cannot tell whether a key exists.

use super::Reading;
use crate::{
    error::CoordinatorError,
    siblings::exists,
    turn::{Pending, Turn},
};
use kula_lattice::SliceLimit;

impl Reading {
    /// Whether nothing was found by too few owners to say "not found". Fallbacks do not count here: they have only
    /// writes from the time when an owner was away.
    pub(super) fn is_unknown(&self) -> bool {
        // Some rows of a page may be unknown although others were found. The rows of a typed table are one value.
        let is_paged = self.purpose.limit() != SliceLimit::NONE && !self.plan.table.kind.is_typed();
        self.plan.has_fallbacks()
            && self.plan.served() < self.plan.need
            && (is_paged || !exists(&self.joined, &self.plan.table, self.visible_at))
    }

    /// Asks the owners alone if enough of them are left, because a fallback may merely have overtaken a slow one.
    pub(super) fn finish_unknown(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        if self.plan.renounce_fallbacks() {
            return self.again(turn);
        }
        let (need, alive, replicas) = (self.plan.need, self.plan.served(), self.plan.reports(turn.view));
        self.fail(turn, CoordinatorError::Unavailable { need, alive, replicas })
    }
}
