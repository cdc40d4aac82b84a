//! Errors of the schema, one for each thing that a caller can do about it. Every variant says whether anything changed.

use kula_disk::{DiskError, Operation, atomic::StateError};
use kula_placement::SettingsError;
use kula_ring::RingError;
use kula_schema::{ChangeError, ShownName, Table, form::SchemaFormError};
use kula_types::{ClusterId, Name, Overload};
use std::sync::Arc;

#[derive(Clone, Debug, thiserror::Error)]
pub enum CatalogError {
    // Errors of the start. Nothing has changed.
    /// The file of a directory that had a schema is gone.
    #[error(
        "this data directory belongs to cluster {cluster}, but its schema is gone; restore the directory from a backup, or start once with --accept-loss"
    )]
    Missing { cluster: ClusterId },
    /// The file is damaged or was written by a newer version; the source says which.
    #[error("the schema cannot be read: {0}")]
    Unreadable(#[from] StateError),
    #[error("the schema cannot be read or stored: {0}")]
    Form(Arc<SchemaFormError>),

    // Errors of operations.
    #[error("there is no keyspace {keyspace}")]
    UnknownKeyspace { keyspace: Name },
    #[error("keyspace {keyspace} has no table {table}")]
    UnknownTable { keyspace: Name, table: ShownName },
    /// Nothing has changed: the keyspace exists with the same settings. A repeated request may treat this as success.
    #[error("keyspace {keyspace} exists already, with these settings")]
    KeyspaceExists { keyspace: Name },
    /// Nothing has changed: the table exists with the same definition. A repeated request may treat this as success.
    #[error("table {}.{} exists already, with this definition", existing.keyspace, existing.name)]
    TableExists { existing: Arc<Table> },
    /// Nothing has changed: the keyspace exists with other settings. Choose another name, or alter or drop it.
    #[error("keyspace {keyspace} exists already, with other settings")]
    KeyspaceConflict { keyspace: Name },
    /// Nothing has changed: the table exists with another definition. Choose another name, or drop it.
    #[error("table {}.{} exists already, as {} table with {}", existing.keyspace, existing.name, existing.kind, existing.settings())]
    TableConflict { existing: Arc<Table> },
    /// Nothing has changed: the definition cannot be, or does not go with what exists.
    #[error(transparent)]
    Refused(ChangeError),
    /// Nothing has changed.
    #[error("a cluster has at most {max} {what}")]
    Limit { what: &'static str, max: usize },
    /// Nothing has changed.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// Nothing has changed. Try again later.
    #[error("{0}; the schema did not change")]
    Overloaded(Overload),
    /// Nothing has changed. Try again when the disk has room.
    #[error("the disk is full; the schema did not change")]
    DiskFull,
    /// Nothing has changed: no file could be opened. Try again later.
    #[error("too many files are open; the schema did not change")]
    TooManyFiles,
    /// The new schema was written but not synced, so a restart may find either. The old one stays in force; trying
    /// again is safe.
    #[error("the change was written but not synced, a restart may find it or not: {0}")]
    NotSynced(DiskError),
    /// The change is made and durable on this node, and these live nodes do not have it yet. They will get it without
    /// another request.
    #[error("the change is made, but these nodes do not have it yet: {}", lacking.join(", "))]
    NotEverywhere { lacking: Vec<String> },
    /// Nothing has changed: too few members have reported this node's schema, or have voted.
    #[error("a change of the schema needs {need} of the members, and {answered} took part")]
    NoMajority { need: usize, answered: usize },
    /// The change is decided, and the other nodes make it. This node gets it from them once its disk takes it.
    #[error("the change is decided, but this node's disk does not take it for now")]
    NotKept,
    /// Nothing has changed: the clock gives no timestamp until its lease is durable again.
    #[error("the clock has no lease; the schema did not change")]
    ClockLease,
    /// The ring did not take the keyspace's settings. `RingError::may_have_changed` says whether that is certain.
    #[error(transparent)]
    Ring(#[from] RingError),
    /// Whether the change survives a restart is unknown, and the node stops.
    #[error("the schema could not be made durable, whether it changed is unknown: {0}")]
    Disk(DiskError),
    /// Nothing has changed: the disk failed at an earlier change, and the node is stopping.
    #[error("the node is stopping after its disk failed; the schema did not change")]
    Fenced,
}

impl CatalogError {
    /// Whether something may have changed in spite of the error.
    pub fn may_have_changed(&self) -> bool {
        match self {
            CatalogError::Disk(_)
            | CatalogError::NotSynced(_)
            | CatalogError::NotKept
            | CatalogError::NotEverywhere { .. } => true,
            CatalogError::Ring(error) => error.may_have_changed(),
            _ => false,
        }
    }

    /// Whether the stored schema is missing or damaged. One that a later release wrote is neither.
    pub fn is_lost_schema(&self) -> bool {
        matches!(self, CatalogError::Missing { .. } | CatalogError::Unreadable(StateError::Damaged { .. }))
    }

    /// Whether the node must stop: its disk failed in a way that does not pass.
    pub fn fences(&self) -> bool {
        matches!(self, CatalogError::Disk(_))
    }
}

/// A failed write of the state file, by what became of the file.
impl From<DiskError> for CatalogError {
    fn from(error: DiskError) -> Self {
        match error {
            DiskError::Full { operation: Operation::SyncDir, .. }
            | DiskError::TooManyFiles { operation: Operation::SyncDir, .. } => CatalogError::NotSynced(error),
            DiskError::Full { .. } => CatalogError::DiskFull,
            DiskError::TooManyFiles { .. } => CatalogError::TooManyFiles,
            error => CatalogError::Disk(error),
        }
    }
}

impl From<SchemaFormError> for CatalogError {
    fn from(error: SchemaFormError) -> Self {
        CatalogError::Form(Arc::new(error))
    }
}

impl From<ChangeError> for CatalogError {
    fn from(error: ChangeError) -> Self {
        match error {
            ChangeError::UnknownKeyspace { keyspace } => CatalogError::UnknownKeyspace { keyspace },
            ChangeError::UnknownTable { keyspace, table } => CatalogError::UnknownTable { keyspace, table },
            ChangeError::KeyspaceExists { keyspace } => CatalogError::KeyspaceExists { keyspace },
            ChangeError::TableExists { existing } => CatalogError::TableExists { existing },
            ChangeError::TableDiffers { existing } => CatalogError::TableConflict { existing },
            ChangeError::Limit { what, max } => CatalogError::Limit { what, max },
            ChangeError::Column(_)
            | ChangeError::TypeExists { .. }
            | ChangeError::UnknownType { .. }
            | ChangeError::TypeInUse { .. }
            | ChangeError::NativeType { .. }
            | ChangeError::FeatureNotFinalized { .. }
            | ChangeError::Impossible { .. }
            | ChangeError::Type(_) => CatalogError::Refused(error),
        }
    }
}
