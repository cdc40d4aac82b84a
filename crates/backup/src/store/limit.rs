//! The layer that bounds the attempts at a store: how many run at once, and how long a caller waits for one.
//!
//! A call into a network file system may never return. So each attempt runs on a thread of a pool, where its caller can
//! abandon it.

use super::Patience;
use crate::{BackupError, background::Pool, limits};
use kula_clock::stopwatch::now;
use std::time::Instant;

#[derive(Clone)]
pub(super) struct Limit(Pool);

impl Limit {
    pub fn new() -> Limit {
        Limit(Pool::new(limits::REQUESTS_IN_FLIGHT))
    }

    /// The result of an attempt; None if it has not ended at `until`.
    pub fn attempt<T: Send + 'static>(
        &self,
        patience: &Patience,
        until: Instant,
        attempt: impl FnOnce() -> Result<T, BackupError> + Send + 'static,
    ) -> Option<Result<T, BackupError>> {
        let call = self.0.start(attempt);
        while now() < until {
            if patience.control.is_cancelled() {
                return Some(Err(BackupError::Cancelled));
            }
            if let Some(result) = call.wait_at_most(limits::POLL) {
                return Some(result);
            }
        }
        None
    }
}
