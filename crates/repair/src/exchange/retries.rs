//! Decides how an exchange goes on after a step has failed. Pure.

use crate::{CompareError, limits};
use std::time::Duration;

pub(super) struct Retries {
    /// Ranges in the next request. Falls to one after a failure, which finds the range that causes it.
    pub batch: usize,
    /// Steps that failed in a row, and that had to wait in a row.
    failures: u32,
    waits: u32,
    /// Whether no step has succeeded since a range was skipped for its failures.
    has_just_skipped: bool,
    has_succeeded: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Recovery {
    /// The peer is not ready, which is no fault of the range.
    Wait,
    RepeatAfter(Duration),
    /// A part of the first range cannot be read.
    Narrow,
    SkipAfter(Duration),
    GiveUp,
}

impl Retries {
    pub const NEW: Retries =
        Retries { batch: limits::RANGES_MAX, failures: 0, waits: 0, has_just_skipped: false, has_succeeded: false };

    pub fn succeeded(&mut self) {
        *self = Retries { batch: (2 * self.batch).min(limits::RANGES_MAX), has_succeeded: true, ..Retries::NEW };
    }

    pub fn failed(&mut self, failure: CompareError) -> Recovery {
        match failure {
            CompareError::Busy | CompareError::OtherScope => {
                self.waits += 1;
                if self.waits > limits::WAITS_MAX { Recovery::GiveUp } else { Recovery::Wait }
            }
            CompareError::Unknown if self.batch == 1 => {
                self.failures = 0;
                Recovery::Narrow
            }
            CompareError::Silent | CompareError::Storage | CompareError::Unknown => {
                (self.batch, self.failures) = (1, self.failures + 1);
                let wait = limits::RETRY * (1 << self.failures);
                if self.failures < limits::FAILURES_MAX {
                    return Recovery::RepeatAfter(wait);
                }
                self.failures = 0;
                // If a second range in a row fails, the cause is not in the ranges.
                if std::mem::replace(&mut self.has_just_skipped, true) {
                    Recovery::GiveUp
                } else {
                    Recovery::SkipAfter(wait)
                }
            }
            CompareError::Unreachable | CompareError::Invalid | CompareError::Endless | CompareError::Cancelled => {
                Recovery::GiveUp
            }
        }
    }

    pub fn is_waiting(&self) -> bool {
        self.waits > 0
    }

    /// Whether a step has succeeded, and none is being repeated.
    pub fn is_going_well(&self) -> bool {
        self.has_succeeded && self.failures == 0 && self.waits == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_range_that_keeps_failing_is_skipped_and_a_second_one_in_a_row_ends_the_exchange() {
        let fail_a_range = |retries: &mut Retries| {
            for _ in 1..limits::FAILURES_MAX {
                assert!(matches!(retries.failed(CompareError::Storage), Recovery::RepeatAfter(_)));
            }
            retries.failed(CompareError::Storage)
        };
        let mut retries = Retries::NEW;
        for _ in 0..2 {
            retries.succeeded();
            assert!(matches!(fail_a_range(&mut retries), Recovery::SkipAfter(_)));
        }
        assert_eq!((fail_a_range(&mut retries), retries.batch), (Recovery::GiveUp, 1));
    }
}
