//! The link between a request and its line, through which a failure is marked.

use crate::{
    AccessLog, Applied, Use,
    outcome::{Outcome, Subject},
};
use std::cell::Cell;

/// A request that has a line.
pub struct Recorded {
    pub(crate) log: AccessLog,
    pub(crate) number: u64,
    pub(crate) access: Use,
    pub(crate) subject: Subject,
}

/// The place of a request's `Recorded` until it ends. It is one word, because every request has one.
///
/// A request that is dropped with a full receipt has lost its client, and its outcome is marked as unknown.
#[derive(Default)]
pub struct Receipt(Cell<Option<Box<Recorded>>>);

impl Receipt {
    /// Returns whether the request has got a line.
    #[inline]
    pub fn keep(&self, recorded: Option<Box<Recorded>>) -> bool {
        recorded.map(|recorded| self.0.set(Some(recorded))).is_some()
    }

    /// Ends a request that needs no mark, and returns whether it has a line.
    #[inline]
    pub fn succeeded(&self) -> bool {
        self.0.take().is_some()
    }

    /// Marks the request's line. Returns false if it has none, so that the caller reports a refusal.
    #[cold]
    pub fn failed(&self, code: Option<&str>, applied: Applied) -> bool {
        self.0.take().map(|recorded| recorded.mark(code, applied)).is_some()
    }
}

impl Recorded {
    #[cold]
    fn mark(&self, code: Option<&str>, applied: Applied) {
        let applied = if self.access == Use::Read { Applied::No } else { applied };
        self.log.add_outcome(
            &self.subject,
            Outcome::Failed { of: self.number, code, applied },
            Some(self.access),
            None,
        );
    }
}

impl Drop for Receipt {
    #[inline]
    fn drop(&mut self) {
        if let Some(recorded) = self.0.get_mut() {
            recorded.mark(Some(kula_codes::ANSWER_LOST.code), Applied::Unknown);
        }
    }
}
