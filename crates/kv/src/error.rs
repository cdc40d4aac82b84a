//! Errors of a request for a key, and whether a failed write may have been applied.

use kula_coordinator::{Applied, CoordinatorError};
use kula_lattice::ContextError;
use kula_schema::{Table, TableKind};
use kula_types::Name;
use kula_values::ValueError;

#[derive(Clone, Debug, thiserror::Error)]
pub enum KvError {
    // The request itself is invalid; nothing was sent.
    #[error("a content type has at most {max} bytes, this one has {bytes}")]
    ContentTypeTooLong { bytes: usize, max: usize },
    #[error("an idempotency key has 1 to {max} bytes, this one has {bytes}")]
    IdempotencyKeyLength { bytes: usize, max: usize },
    #[error("the context is not usable: {0}")]
    BadContext(ContextError),
    /// `table` is `keyspace.table`.
    #[error("{table} {why}")]
    NeedsCql { table: String, why: &'static str },
    #[error("{keyspace}.{table} is a table of type {kind}, whose values are changed by operations")]
    Typed { keyspace: Name, table: Name, kind: TableKind },
    #[error("the key is named by its text: {0}")]
    KeyValue(ValueError),
    #[error("a key of type {ty} is named by its text, and this one is not UTF-8")]
    KeyNotText { ty: String },

    #[error("{error}")]
    Coordinator {
        error: CoordinatorError,
        /// For a write refused for too many siblings: the sealed context of the siblings to merge.
        context: Option<String>,
    },
}

impl KvError {
    pub(crate) fn needs_cql(table: &Table, why: &'static str) -> Self {
        KvError::NeedsCql { table: format!("{}.{}", table.keyspace, table.name), why }
    }

    /// Whether a write that failed with this error may be stored. A read never changes anything.
    pub const fn applied(&self) -> Applied {
        match self {
            KvError::ContentTypeTooLong { .. }
            | KvError::IdempotencyKeyLength { .. }
            | KvError::BadContext(_)
            | KvError::NeedsCql { .. }
            | KvError::Typed { .. }
            | KvError::KeyValue(_)
            | KvError::KeyNotText { .. } => Applied::No,
            KvError::Coordinator { error, .. } => error.applied(),
        }
    }
}

impl From<CoordinatorError> for KvError {
    fn from(error: CoordinatorError) -> Self {
        KvError::Coordinator { error, context: None }
    }
}
