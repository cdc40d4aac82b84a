//! Errors of a request, grouped by the client's remedy, and whether a failed write may have been applied.

use crate::report::ReplicaReport;
use kula_lattice::Context;
use kula_schema::ResolveError;
use kula_types::{Overload, Timestamp, UnitError};
use std::time::Duration;

/// Whether a write that failed may nevertheless be stored somewhere.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Applied {
    /// The write was not sent, or every owner it was sent to refused it before applying it.
    No,
    /// The write may be stored on some owner, now or later. A retry with the same idempotency key or context is safe.
    Unknown,
}

#[derive(Clone, Debug, thiserror::Error)]
pub enum CoordinatorError {
    // The request itself is invalid; nothing was sent.
    #[error("keyspace {keyspace:?} does not exist")]
    UnknownKeyspace { keyspace: String },
    #[error("table {table:?} does not exist in keyspace {keyspace:?}")]
    UnknownTable { keyspace: String, table: String },
    #[error("a key has 1 to {max} bytes, this one has {bytes}")]
    KeyLength { bytes: usize, max: usize },
    #[error("a value has at most {max} bytes, this one has {bytes}")]
    ValueTooLarge { bytes: usize, max: usize },
    #[error("the changes of one partition that are written together have at most {max} bytes, these have {bytes}")]
    ChangeTooLarge { bytes: usize, max: usize },
    #[error("a row holds at most {max} bytes, and this one of {table} would have {bytes}; `kula status` names its key")]
    RowTooLarge { table: String, bytes: usize, max: usize },
    #[error("a bucket's writes are ordered by their context, not by a client's timestamp")]
    TimestampNotAllowed,
    #[error(transparent)]
    TimestampUnit(#[from] UnitError),
    #[error("the write's own timestamp is no later than {}, up to which the table is sealed or truncated", date.to_rfc3339())]
    BelowSeal { date: Timestamp },
    #[error("{n} replicas were asked for, the keyspace has {rf}")]
    LevelNotAllowed { n: u32, rf: u32 },
    /// Owners that a retry asks may all lack the first try.
    #[error(
        "an Idempotency-Key holds only where more than half of the replicas are asked, and here it is {need} of {rf}"
    )]
    IdempotencyKeyNotKept { need: u32, rf: u32 },
    /// Writes at the level `any` may have their only copy where reads do not look.
    #[error("nothing can be read at the level any")]
    ReadAtAny,

    // The request cannot be served now; nothing was sent.
    #[error("{alive} of {need} replicas needed can be reached")]
    Unavailable { need: u32, alive: u32, replicas: Vec<ReplicaReport> },
    /// The write could not be dated, because the disk did not confirm a longer lease of the clock.
    #[error("the clock's lease on this node has run out")]
    ClockLease,
    #[error("this node is stopping")]
    Stopping,

    // The owners refused, because of what they hold or because of their state.
    #[error("{overload}")]
    Overloaded { overload: Overload, applied: Applied },
    /// The key has too many siblings for a write that replaces none. Read them, merge them and write with the context;
    /// `context` is from a read that the coordinator made for the client.
    #[error("{siblings} siblings of {bytes} bytes are in the way of a write that replaces none of them")]
    SiblingCap { siblings: usize, bytes: usize, context: Option<Context>, applied: Applied },
    /// The client's own date lies too far ahead of the cluster's time.
    #[error("the write's timestamp is {} ms ahead of the cluster's time", by.as_millis())]
    ClockAhead { by: Duration },
    #[error("earlier data has the highest possible timestamp, so no write can replace it")]
    NoHigherTimestamp,
    #[error("the replicas' disks are full")]
    DiskFull { applied: Applied },
    /// Too many owners have damaged data, so the answer is unknown, not "not found".
    #[error("the data is damaged at {damaged} of its replicas; {acked} of {need} replicas needed answered")]
    Damaged { need: u32, acked: u32, damaged: u32, replicas: Vec<ReplicaReport> },
    /// Too many owners have not finished an index. The sizes are those of one of them, as in `ReplicaError::IndexBuilding`.
    #[error("the index is being built: one replica has done {} %, with {} MiB left", 100 * total_bytes.saturating_sub(*left_bytes) / total_bytes.max(&1), left_bytes >> 20)]
    IndexBuilding { left_bytes: u64, total_bytes: u64 },

    /// The owners that answered lack something that the reader's context names, and no other could be asked in time. It is
    /// at an owner that is away, or waits in a hint.
    #[error("the {acked} replicas that answered lack something that the context names")]
    ContextNotMet { acked: u32, replicas: Vec<ReplicaReport> },

    /// Too few owners answered in time, or too few can still answer. Whether a write is applied is unknown.
    #[error("{acked} of {need} replicas needed answered")]
    Timeout { need: u32, acked: u32, replicas: Vec<ReplicaReport> },
}

impl From<ResolveError> for CoordinatorError {
    fn from(error: ResolveError) -> Self {
        match error {
            ResolveError::UnknownKeyspace { keyspace } => CoordinatorError::UnknownKeyspace { keyspace },
            ResolveError::UnknownTable { keyspace, table } => CoordinatorError::UnknownTable { keyspace, table },
        }
    }
}

/// An overload before anything was sent.
impl From<Overload> for CoordinatorError {
    fn from(overload: Overload) -> Self {
        CoordinatorError::Overloaded { overload, applied: Applied::No }
    }
}

impl CoordinatorError {
    /// Adapts this error to a write that was sent before, and that some owner may therefore have.
    #[must_use]
    pub fn after_a_send(self) -> Self {
        match self {
            CoordinatorError::Unavailable { need, replicas, .. } | CoordinatorError::Damaged { need, replicas, .. } => {
                CoordinatorError::Timeout { need, acked: 0, replicas }
            }
            CoordinatorError::Overloaded { overload, .. } => {
                CoordinatorError::Overloaded { overload, applied: Applied::Unknown }
            }
            error if error.applied() == Applied::No => {
                CoordinatorError::Timeout { need: 1, acked: 0, replicas: Vec::new() }
            }
            error => error,
        }
    }

    /// Whether a write that failed with this error may be stored. A read never changes anything.
    pub const fn applied(&self) -> Applied {
        match self {
            CoordinatorError::UnknownKeyspace { .. }
            | CoordinatorError::UnknownTable { .. }
            | CoordinatorError::KeyLength { .. }
            | CoordinatorError::ValueTooLarge { .. }
            | CoordinatorError::ChangeTooLarge { .. }
            | CoordinatorError::RowTooLarge { .. }
            | CoordinatorError::TimestampNotAllowed
            | CoordinatorError::TimestampUnit(_)
            | CoordinatorError::ClockAhead { .. }
            | CoordinatorError::BelowSeal { .. }
            | CoordinatorError::LevelNotAllowed { .. }
            | CoordinatorError::IdempotencyKeyNotKept { .. }
            | CoordinatorError::ReadAtAny
            | CoordinatorError::Unavailable { .. }
            | CoordinatorError::ClockLease
            | CoordinatorError::Stopping => Applied::No,
            CoordinatorError::Overloaded { applied, .. }
            | CoordinatorError::SiblingCap { applied, .. }
            | CoordinatorError::DiskFull { applied } => *applied,
            // Only reads meet this error. In a delete it comes from the read before the write, so nothing was sent.
            CoordinatorError::Damaged { .. } => Applied::No,
            CoordinatorError::ContextNotMet { .. } | CoordinatorError::IndexBuilding { .. } => Applied::No,
            CoordinatorError::Timeout { .. } | CoordinatorError::NoHigherTimestamp => Applied::Unknown,
        }
    }
}

impl Applied {
    pub const fn as_str(self) -> &'static str {
        match self {
            Applied::No => "no",
            Applied::Unknown => "unknown",
        }
    }
}
