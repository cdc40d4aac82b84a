//! Errors of a request for a typed value, and whether a failed operation may have been applied.

use kula_coordinator::{Applied, CoordinatorError};
use kula_kv::cells::CounterError;
use kula_lattice::{ContextError, UnreadableEntry, limits::ENTRIES_MAX};
use kula_schema::TableKind;
use kula_types::Timestamp;

#[derive(Clone, Debug, thiserror::Error)]
pub enum CrdtError {
    /// `table` is `keyspace.table`.
    #[error("{table} is a table of kind {kind}, whose values have no type that merges")]
    Untyped { table: String, kind: TableKind },
    /// `at` names the field of a map, and is empty otherwise.
    #[error("{at}{what} is {expected}")]
    Form { at: String, what: String, expected: &'static str },
    #[error("{what}: at most {max}, and here {found}")]
    Limit { what: &'static str, max: usize, found: usize },
    #[error("the context is not usable: {0}")]
    BadContext(#[from] ContextError),
    #[error("the addition would take the sum past 64 bits")]
    Overflow { applied: Applied },
    #[error("{entries} additions are in the way; a counter or an item holds at most {ENTRIES_MAX} that are not folded")]
    TooManyAdditions { entries: usize, applied: Applied },
    #[error(transparent)]
    Stored(#[from] CounterError),
    #[error(
        "the first try of this operation, at {}, is from before a seal round, so it is unknown whether it was counted",
        first.to_rfc3339()
    )]
    RetryTooLate { first: Timestamp },
    #[error("older additions of the element have changed since the context was read")]
    ContextOutdated { applied: Applied },
    #[error(transparent)]
    Coordinator(CoordinatorError),
}

impl CrdtError {
    /// Whether an operation that failed with this error may have changed something.
    pub const fn applied(&self) -> Applied {
        match self {
            CrdtError::Untyped { .. }
            | CrdtError::Form { .. }
            | CrdtError::Limit { .. }
            | CrdtError::BadContext(_)
            | CrdtError::Stored(_) => Applied::No,
            CrdtError::Overflow { applied }
            | CrdtError::ContextOutdated { applied }
            | CrdtError::TooManyAdditions { applied, .. } => *applied,
            CrdtError::RetryTooLate { .. } => Applied::Unknown,
            CrdtError::Coordinator(error) => error.applied(),
        }
    }

    /// Adapts this error to an operation of which a part is stored.
    #[must_use]
    pub fn after_a_write(self) -> Self {
        match self {
            CrdtError::Coordinator(error) => CrdtError::Coordinator(error.after_a_send()),
            CrdtError::Overflow { .. } => CrdtError::Overflow { applied: Applied::Unknown },
            CrdtError::TooManyAdditions { entries, .. } => {
                CrdtError::TooManyAdditions { entries, applied: Applied::Unknown }
            }
            CrdtError::ContextOutdated { .. } => CrdtError::ContextOutdated { applied: Applied::Unknown },
            error => error,
        }
    }
}

impl From<CoordinatorError> for CrdtError {
    fn from(error: CoordinatorError) -> Self {
        match error {
            // Owners have one refusal for both bounds of a cell. A write brings at most two entries.
            CoordinatorError::SiblingCap { siblings: entries, applied, .. } if entries + 2 > ENTRIES_MAX => {
                CrdtError::TooManyAdditions { entries, applied }
            }
            CoordinatorError::SiblingCap { applied, .. } => CrdtError::Overflow { applied },
            error => CrdtError::Coordinator(error),
        }
    }
}

impl From<UnreadableEntry> for CrdtError {
    fn from(error: UnreadableEntry) -> Self {
        CrdtError::Stored(error.into())
    }
}

pub(crate) fn check_limit(what: &'static str, found: usize, max: usize) -> Result<(), CrdtError> {
    if found > max { Err(CrdtError::Limit { what, max, found }) } else { Ok(()) }
}
