//! Bounds the audit lines about refusals, which any stranger can cause. Pure.

use crate::limits::{REFUSALS_SHOWN_MAX, REFUSALS_WINDOW};
use kula_types::Mono;

/// The refusals of the current window, which begins with its first refusal.
#[derive(Debug, Default)]
pub(crate) struct Refusals {
    began: Option<Mono>,
    count: u64,
}

impl Refusals {
    /// Counts a refusal, and says whether it gets a line of its own.
    pub fn count(&mut self, now: Mono) -> bool {
        self.began.get_or_insert(now);
        self.count += 1;
        self.count <= REFUSALS_SHOWN_MAX.into()
    }

    /// Ends a window that is over. Returns the number of its refusals without a line, if there are any.
    pub fn close(&mut self, now: Mono) -> Option<u64> {
        self.began.filter(|began| now.since(*began) >= REFUSALS_WINDOW)?;
        std::mem::take(self).count.checked_sub(REFUSALS_SHOWN_MAX.into()).filter(|hidden| *hidden > 0)
    }
}
