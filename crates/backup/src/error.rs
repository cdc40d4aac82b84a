//! Errors of backups and restores. No text holds a key or credentials.

use kula_codes::{self as codes, Code};
use kula_wire::verbs::tasks::TaskId;
use std::{error::Error, fmt::Display, sync::Arc};

/// No error changes a finished backup. After an error in a restore the cluster may have a part of the data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum BackupError {
    #[error("{what}")]
    NotFound { what: String },
    #[error("no member has a snapshot {}of {table}", id.as_ref().map(|id| format!("{:.16} ", id.escape_debug().to_string())).unwrap_or_default())]
    NoSnapshot { table: String, id: Option<String> },
    #[error("there is no keyspace {keyspace} with users' tables")]
    NoKeyspace { keyspace: String },
    #[error("{view} is a materialized view, which stores no rows; they are in its table, {table}")]
    SourceIsView { view: String, table: String },
    #[error("{view} is the name of a materialized view")]
    TargetIsView { view: String },
    #[error("the store refuses access: {why}")]
    Denied { why: String },
    #[error("the store is full: {why}")]
    Full { why: String },
    /// A later attempt may succeed.
    #[error("the store does not answer: {why}")]
    Silent { why: String },
    #[error("the store was made with another passphrase")]
    Passphrase,
    #[error("the object {object} is damaged")]
    Damaged { object: String },
    #[error("the object {object} is missing")]
    Missing { object: String },
    /// The object is in a storage class that must be thawed before a read.
    #[error("the object {object} is archived")]
    Archived { object: String },
    #[error("the object {object} has a format of a newer version")]
    Newer { object: String },
    #[error("{node} still runs the task {task}")]
    Busy { node: String, task: TaskId },
    /// The state of the cluster does not allow the job.
    #[error("{why}")]
    Refused { why: String },
    /// The table that should take the data has a rule that some row breaks.
    #[error("{why}")]
    RowRefused { why: String },
    /// The archive does not have the time that was asked for. Nothing has changed.
    #[error("{why}")]
    NotRestorable { why: String },
    /// A member that the job needs is out of reach. A later attempt may succeed.
    #[error("{node} does not answer")]
    Away { node: String },
    /// This node's disk or one of its actors failed.
    #[error(transparent)]
    Node(Cause),
    /// The job met something that it cannot go on with.
    #[error("{why}")]
    Failed { why: String },
    #[error("the task was cancelled")]
    Cancelled,
}

/// The error of another part of the node. Two are equal if their texts are.
#[derive(Clone, Debug, thiserror::Error)]
#[error(transparent)]
pub struct Cause(Arc<dyn Error + Send + Sync>);

impl Cause {
    /// Whether the disk lacks room or descriptors.
    pub(crate) fn is_temporary(&self) -> bool {
        let mut causes = std::iter::successors(Some(&*self.0 as &dyn Error), |cause| Error::source(*cause));
        causes.any(|cause| cause.downcast_ref().is_some_and(kula_disk::DiskError::is_temporary))
    }
}

impl PartialEq for Cause {
    fn eq(&self, other: &Cause) -> bool {
        self.to_string() == other.to_string()
    }
}

impl Eq for Cause {}

/// Makes these errors causes of `BackupError::Node`. A store's errors never take this way: its adapter gives each a kind.
macro_rules! of_node {
    ($($source:ty),+ $(,)?) => {
        $(impl From<$source> for BackupError {
            fn from(error: $source) -> BackupError {
                BackupError::Node(Cause(Arc::new(error)))
            }
        })+
    };
}

of_node!(
    std::io::Error,
    serde_json::Error,
    kula_actor::Lost,
    kula_actor::MailboxError,
    kula_catalog::CatalogError,
    kula_clock::EntropyError,
    kula_disk::DiskError,
    kula_disk::atomic::StateError,
    kula_operator::OperatorError,
    kula_replica::ReplicaError,
    kula_schema::form::SchemaFormError,
    kula_storage::StorageError,
    kula_storage::engine::sstable::SstableError,
    kula_values::ValueError,
);

impl BackupError {
    /// Whether one copy of some data cannot be read, so that the others must serve. A store that does not answer or
    /// refuses access has no damage.
    pub fn is_damage(&self) -> bool {
        matches!(self, BackupError::Damaged { .. } | BackupError::Missing { .. } | BackupError::Archived { .. })
    }

    pub fn failed(why: impl Display) -> BackupError {
        BackupError::Failed { why: why.to_string() }
    }

    pub(crate) fn refused(why: impl Display) -> BackupError {
        BackupError::Refused { why: why.to_string() }
    }

    pub(crate) fn damaged(object: &str) -> BackupError {
        BackupError::Damaged { object: object.into() }
    }

    pub fn code(&self) -> &'static Code {
        match self {
            BackupError::NotFound { .. } => &codes::BACKUP_NOT_FOUND,
            BackupError::NoSnapshot { .. } => &codes::NO_AUTO_SNAPSHOT,
            BackupError::NoKeyspace { .. } => &codes::NO_SUCH_KEYSPACE,
            BackupError::SourceIsView { .. } => &codes::NO_SUCH_TABLE,
            BackupError::TargetIsView { .. } => &codes::SCHEMA_CONFLICT,
            BackupError::Denied { .. } => &codes::STORE_DENIED,
            BackupError::Full { .. } => &codes::STORE_FULL,
            BackupError::Silent { .. } => &codes::STORE_SILENT,
            BackupError::Passphrase => &codes::BACKUP_PASSPHRASE,
            BackupError::Damaged { .. } => &codes::BACKUP_DAMAGED,
            BackupError::Missing { .. } | BackupError::Archived { .. } => &codes::BACKUP_OBJECT_MISSING,
            BackupError::Newer { .. } => &codes::BACKUP_NEWER,
            BackupError::Busy { .. } => &codes::BACKUP_RUNNING,
            BackupError::Refused { .. } => &codes::BACKUP_REFUSED,
            BackupError::RowRefused { .. } => &codes::RESTORED_ROW_REFUSED,
            BackupError::NotRestorable { .. } => &codes::NOT_RESTORABLE,
            BackupError::Away { .. } | BackupError::Node(_) | BackupError::Failed { .. } | BackupError::Cancelled => {
                &codes::BACKUP_FAILED
            }
        }
    }
}

/// The operator's next step after an error with this code, which may be the cause of another node's task.
pub fn next_step(code: &Code) -> &'static str {
    match *code {
        codes::BACKUP_NOT_FOUND => "kula backup list --from URL: the backups that are there",
        codes::NO_AUTO_SNAPSHOT => {
            "kula snapshot list: the snapshots that are there; kula backup restore --table reads a backup"
        }
        codes::NO_SUCH_KEYSPACE => "kula keyspace list: the keyspaces that are there",
        codes::NO_SUCH_TABLE => "restore the view's table",
        codes::SCHEMA_CONFLICT => "restore under another name with --as NAME",
        codes::STORE_DENIED => {
            "check the store's credentials and their rights, or the owner of the folder; kula backup create --help lists the variables"
        }
        codes::STORE_FULL => "make room and run the same command again, which sends only what is missing",
        codes::STORE_SILENT => "check the store's endpoint or the mount, and run the same command again",
        codes::BACKUP_PASSPHRASE => "set KULA_BACKUP_PASSPHRASE to the passphrase of the first backup",
        codes::BACKUP_DAMAGED | codes::BACKUP_OBJECT_MISSING => {
            "for an object in data/, a restore reads the other copies and kula backup create sends it again; put any other back from a copy of the store, or use a new backup"
        }
        codes::BACKUP_REFUSED => "do what the reason advises, or remove its cause; kula status: the state of the nodes",
        codes::RESTORED_ROW_REFUSED => "restore under another name with --as NAME, or drop that index or view first",
        codes::NOT_RESTORABLE => "kula backup list --from URL: the restorable times",
        codes::BACKUP_NEWER => "use the release that made the backup",
        codes::BACKUP_RUNNING => "kula task list: how far it is",
        _ => "kula status: the state of the nodes; remove the cause, and run the same command again",
    }
}
