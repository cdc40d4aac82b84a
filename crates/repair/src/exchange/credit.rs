//! Bounds the steps that a peer can cause beyond what this node's own data explains, so that no exchange is endless.

use crate::{CompareError, limits};
use std::cell::Cell;

/// The steps that a peer may still cause. An exchange's lanes and the partitions that it sets aside share one credit.
#[derive(Debug)]
pub(super) struct Credit {
    steps: Cell<u64>,
    /// The steps that are still allowed for ranges which one side cannot read.
    for_unreadable: Cell<u64>,
}

impl Credit {
    pub fn new() -> Credit {
        Credit { steps: limits::IDLE_STEPS_MAX.into(), for_unreadable: limits::UNREADABLE_STEPS_MAX.into() }
    }

    pub fn spend(&self) -> Result<(), CompareError> {
        self.steps.set(self.steps.get().checked_sub(1).ok_or(CompareError::Endless)?);
        Ok(())
    }

    /// Allows further steps, because this node's own data has shown that there is something to compare.
    pub fn earn(&self, steps: u64) {
        self.steps.update(|credit| credit.saturating_add(steps));
    }

    /// Allows a further step for a range that cannot be read. One damaged block of a small table spans thousands of them.
    pub fn earn_for_unreadable(&self) {
        if let Some(left) = self.for_unreadable.get().checked_sub(1) {
            self.for_unreadable.set(left);
            self.earn(1);
        }
    }
}
