//! Reads of the change log as it was at an earlier time, from which the archive makes marks after a break.
//!
//! A record's time lies after the start of its writes. Each batch follows an empty record, whose time lies before any of the
//! batch's writes was acknowledged.

use super::ChangeLog;
use kula_types::Timestamp;
use serde::{Deserialize, Serialize};

/// The facts of a page that has no write from after `until`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastPage {
    pub until: Timestamp,
    /// Whether the log has no further write up to that time.
    pub is_last: bool,
    /// The time before which all acknowledged writes lie in this page or before it, if that is known. At most `until`.
    pub whole_until: Option<Timestamp>,
}

impl PastPage {
    pub(super) fn new(until: Timestamp) -> PastPage {
        PastPage { until, is_last: false, whole_until: None }
    }

    /// Whether the page ends before a record with writes, which has this time.
    pub(super) fn ends_before(&mut self, time: Option<Timestamp>) -> bool {
        self.is_last = time > Some(self.until);
        self.is_last
    }

    /// The facts after a record.
    pub(super) fn after(self, time: Option<Timestamp>, has_writes: bool) -> PastPage {
        let whole_until = time.filter(|_| !has_writes).map(|time| time.min(self.until));
        PastPage { whole_until, ..self }
    }

    pub(super) fn has(self, time: Option<Timestamp>) -> bool {
        time.is_some_and(|time| time <= self.until)
    }

    pub(super) fn at_end(self) -> PastPage {
        PastPage { is_last: true, whole_until: Some(self.until), ..self }
    }
}

impl ChangeLog {
    /// Appends the empty record before a batch, none of whose writes was acknowledged before `since`.
    pub(crate) fn announce_batch(&mut self, since: Timestamp) {
        let copied = self.copied().unwrap_or(kula_disk::log::Position::START);
        if let Err(error) = self.try_append(Vec::new(), copied, Some(since)) {
            self.start_anew(error);
        }
    }
}
