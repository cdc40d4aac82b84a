//! The error of a read that has too few answers.

use super::{Reading, Stage};
use crate::{
    error::{Applied, CoordinatorError},
    turn::Turn,
};

impl Reading {
    /// Whether as many owners answered as the level asks for, and they lack something that the reader knows.
    fn is_context_missed(&self) -> bool {
        self.enough > self.plan.need
    }

    pub(super) fn timeout(&self, turn: &Turn<'_, '_>) -> CoordinatorError {
        if self.is_context_missed() {
            return CoordinatorError::ContextNotMet { acked: self.answered(), replicas: self.plan.reports(turn.view) };
        }
        CoordinatorError::Timeout {
            need: self.plan.need,
            acked: self.answered(),
            replicas: self.plan.reports(turn.view),
        }
    }

    /// The error if too few owners can still answer.
    pub(super) fn failure(&self, turn: &Turn<'_, '_>) -> CoordinatorError {
        if self.stage == Stage::Repairing || self.is_context_missed() {
            // In the first case the value is known, but too few owners hold it for a monotonic read.
            return self.timeout(turn);
        }
        let error = self.plan.shortfall(self.answered(), Applied::No).error();
        error.with_reports(|| self.plan.reports(turn.view))
    }
}
