//! The layer that repeats a request while the store is silent, until its timeout or the cancellation of its task.

use crate::{BackupError, limits};
use kula_clock::{Entropy, SystemEntropy, stopwatch::now};
use kula_operator::TaskControl;
use std::time::{Duration, Instant};

/// The conditions under which a request is given up.
#[derive(Clone)]
pub(crate) struct Patience {
    pub timeout: Duration,
    pub control: TaskControl,
}

impl Patience {
    /// The first result of `attempt` that is not `Silent`. An attempt is told when to give up, and returns None then.
    pub(super) fn retry<T>(
        &self,
        attempt: impl Fn(Instant) -> Option<Result<T, BackupError>>,
    ) -> Result<T, BackupError> {
        let (until, mut pause, mut last) = (now() + self.timeout, limits::RETRY_PAUSE_MIN, None);
        while now() < until {
            if self.control.is_cancelled() {
                return Err(BackupError::Cancelled);
            }
            match attempt(until) {
                Some(Err(error @ BackupError::Silent { .. })) => {
                    self.control.progress.wait_for(Some(&error.to_string()));
                    last = Some(error);
                }
                Some(result) => return result,
                None => break,
            }
            // The jitter keeps the requests that a throttled store has refused together from returning together.
            let again = until.min(now() + pause.mul_f64(0.5 + SystemEntropy.roll() / 2.0));
            while now() < again && !self.control.is_cancelled() {
                std::thread::sleep(limits::POLL);
            }
            pause = (pause * 2).min(limits::RETRY_PAUSE_MAX);
        }
        let why = format!("a request took more than {}", kula_types::span::text(self.timeout));
        Err(last.unwrap_or(BackupError::Silent { why }))
    }
}
