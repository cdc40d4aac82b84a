//! The codes of `kula_codes`, and which of them each error of a request has.

pub use kula_codes::*;
use kula_coordinator::CoordinatorError;
use kula_crdt::CrdtError;
use kula_kv::cells::CounterError;

/// The code of a request that failed, at every front end.
pub const fn of_coordinator(error: &CoordinatorError) -> &'static Code {
    match error {
        CoordinatorError::UnknownKeyspace { .. } => &NO_SUCH_KEYSPACE,
        CoordinatorError::UnknownTable { .. } => &NO_SUCH_TABLE,
        CoordinatorError::KeyLength { .. } => &KEY_TOO_LONG,
        CoordinatorError::ValueTooLarge { .. } => &VALUE_TOO_LARGE,
        CoordinatorError::ChangeTooLarge { .. } => &VALUE_TOO_LARGE,
        CoordinatorError::RowTooLarge { .. } => &LARGE_ROW,
        CoordinatorError::TimestampNotAllowed => &TIMESTAMP_NOT_ALLOWED,
        CoordinatorError::TimestampUnit(_) => &TIMESTAMP_UNIT,
        CoordinatorError::LevelNotAllowed { .. } => &CONSISTENCY_LEVEL,
        CoordinatorError::IdempotencyKeyNotKept { .. } => &CONSISTENCY_LEVEL,
        CoordinatorError::ReadAtAny => &CONSISTENCY_LEVEL,
        CoordinatorError::Unavailable { .. } => &UNAVAILABLE,
        CoordinatorError::ClockLease => &CLOCK_LEASE,
        CoordinatorError::Stopping => &SHUTTING_DOWN,
        CoordinatorError::Overloaded { .. } => &OVERLOADED,
        CoordinatorError::SiblingCap { .. } => &TOO_MANY_SIBLINGS,
        CoordinatorError::BelowSeal { .. } => &BELOW_SEAL,
        CoordinatorError::NoHigherTimestamp => &NO_HIGHER_TIMESTAMP,
        CoordinatorError::ClockAhead { .. } => &CLOCK_AHEAD,
        CoordinatorError::DiskFull { .. } => &DISK_FULL,
        CoordinatorError::Damaged { .. } => &RANGE_UNKNOWN,
        CoordinatorError::IndexBuilding { .. } => &INDEX_BUILDING,
        CoordinatorError::ContextNotMet { .. } => &CONTEXT_NOT_MET,
        CoordinatorError::Timeout { .. } => &TIMEOUT,
    }
}

/// As `of_coordinator`, for a typed value.
pub const fn of_crdt(error: &CrdtError) -> &'static Code {
    match error {
        CrdtError::Untyped { .. } => &WRONG_KIND,
        CrdtError::Form { .. } => &OPERATION_FORM,
        CrdtError::Limit { .. } => &OPERATION_TOO_LARGE,
        CrdtError::BadContext(_) => &CONTEXT_MALFORMED,
        CrdtError::Overflow { .. } | CrdtError::Stored(CounterError::Overflow { .. }) => &COUNTER_OVERFLOW,
        CrdtError::TooManyAdditions { .. } => &TOO_MANY_ADDITIONS,
        CrdtError::Stored(CounterError::Unreadable(_)) => &RANGE_UNKNOWN,
        CrdtError::ContextOutdated { .. } => &CONTEXT_OUTDATED,
        CrdtError::RetryTooLate { .. } => &RETRY_TOO_LATE,
        CrdtError::Coordinator(error) => of_coordinator(error),
    }
}
