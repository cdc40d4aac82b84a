//! The events of a running import, export or read-back, for its caller.

use crate::ReadError;
use std::path::Path;

/// Receives the events of one import, export or read-back, from several threads.
pub trait Observer: Sync {
    /// Called many times a second.
    fn progress(&self, progress: &Progress);
    /// Called once, after the last `progress`.
    fn finished(&self);
    fn notice(&self, notice: Notice<'_>);
}

/// The progress of an import, export or read-back.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub records: u64,
    pub bytes: u64,
    /// The total, if it is known: in bytes, or else in records.
    pub bytes_total: Option<u64>,
    pub records_total: Option<u64>,
    /// Number of requests that failed and were sent again.
    pub retries: u64,
    /// Number of records that were skipped because they cannot be read.
    pub left_out: u64,
    /// The reason of the last retry, shown for a few seconds.
    pub last_failure: Option<String>,
}

/// A message for the user that does not end the operation.
#[derive(Debug)]
pub enum Notice<'a> {
    /// The import continues an earlier one, which stored this many records.
    Resumes { source: &'a str, records: u64 },
    /// The state of an earlier import cannot be used.
    StartsOver { why: String },
    /// A record cannot be read and is skipped.
    LeftOut { source: &'a str, error: &'a ReadError },
    /// The state cannot be saved. The import continues, but cannot be resumed.
    NotResumable { state: &'a Path, error: &'a std::io::Error },
    /// The import is complete and its state cannot be removed.
    StateRemains { state: &'a Path, error: &'a std::io::Error },
}
