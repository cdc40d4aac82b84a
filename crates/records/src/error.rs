//! The errors that end an import or an export.

use crate::{Format, ReadError, RequestError, Unrepresentable, shortened};
use kula_client::{ClientError, Problem};
use kula_types::Consistency;
use std::{io, time::Duration};

/// Errors that leave an import or export incomplete. Each variant says what is stored.
#[derive(Debug, thiserror::Error)]
pub enum TransferError {
    #[error("cannot {what}: {source}")]
    File { what: String, source: io::Error },
    /// All earlier records are stored.
    #[error("{file}, {error}")]
    Record { file: String, error: ReadError, skipped: u64 },
    /// All earlier records are stored.
    #[error("{file}, line {line}: the cluster refuses this record: {}", .problem.title)]
    Refused { file: String, line: u64, problem: Box<Problem> },
    #[error("interrupted after {records} records")]
    Interrupted { records: u64, can_resume: bool },
    #[error("no progress for {} s, {records} records are stored: {why}", .waited.as_secs())]
    GaveUp { records: u64, waited: Duration, why: String, can_resume: bool },
    /// The cluster has acknowledged every record.
    #[error("read back through {node}: {missing} of {keys} records are missing, {different} are different")]
    Differs { node: String, keys: u64, missing: u64, different: u64 },
    /// Every record is stored.
    #[error("not read back through {}: {why}", .nodes.join(", "))]
    Unread { nodes: Vec<String>, why: String },
    /// No file was written.
    #[error("the key {key:?} cannot be written as {format}: {unfit}")]
    Unrepresentable { key: String, table: String, format: Format, unfit: Unrepresentable },
    /// No file was written.
    #[error("the key {key:?} has more siblings than a line of a file holds: concurrent writes that nobody has merged")]
    Siblings { key: String, table: String },
    /// Nothing has changed.
    #[error("{table} holds one value for each key, and gets no columns")]
    NoColumns { table: String },
    /// Nothing has changed.
    #[error("the key of {table} is {key}, not {given}")]
    OtherKey { table: String, key: String, given: String },
    /// Nothing has changed.
    #[error("rows are read and written through CQL, which has no level of {0} replicas")]
    Level(Consistency),
    /// An option does not fit the format or the table. Nothing has changed.
    #[error("{why}")]
    Options { why: String },
    /// A node answered with an error that a retry cannot change.
    #[error(transparent)]
    Request(#[from] RequestError),
    /// The client that sends records refuses an argument, such as the cluster's address. Nothing was sent.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A thread panicked. The acknowledged records are stored.
    #[error("{0}")]
    Panicked(&'static str),
}

impl TransferError {
    /// The error of a key whose values cannot be written.
    pub fn unfit(key: &[u8], table: String, format: Format, unfit: Unrepresentable) -> Self {
        let key = shortened(&String::from_utf8_lossy(key));
        match unfit {
            Unrepresentable::SiblingsTooLarge => TransferError::Siblings { key, table },
            unfit => TransferError::Unrepresentable { key, table, format, unfit },
        }
    }

    /// The error of a file that cannot be used; `what` completes the sentence "cannot ..".
    pub(crate) fn file(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        let what = what.into();
        move |source| TransferError::File { what, source }
    }
}
