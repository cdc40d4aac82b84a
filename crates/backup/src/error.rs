//! Errors of backups and restores. No text holds a key or credentials.

use kula_operator::{Code, codes};
use kula_wire::verbs::tasks::TaskId;
use std::fmt::Display;

/// No error changes a finished backup. After an error in a restore the cluster may have a part of the data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BackupError {
    #[error("{what}")]
    NotFound { what: String },
    #[error("no member has a snapshot {}of {table}", id.as_ref().map(|id| format!("{:.16} ", id.escape_debug().to_string())).unwrap_or_default())]
    NoSnapshot { table: String, id: Option<String> },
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
    #[error("the object {object} has a format of a newer version")]
    Newer { object: String },
    #[error("{node} still runs the task {task}")]
    Busy { node: String, task: TaskId },
    /// The state of the cluster does not allow the job.
    #[error("{why}")]
    Refused { why: String },
    /// A part of this node failed.
    #[error("{why}")]
    Failed { why: String },
    #[error("the task was cancelled")]
    Cancelled,
}

impl BackupError {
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
            BackupError::Denied { .. } => &codes::STORE_DENIED,
            BackupError::Full { .. } => &codes::STORE_FULL,
            BackupError::Silent { .. } => &codes::STORE_SILENT,
            BackupError::Passphrase => &codes::BACKUP_PASSPHRASE,
            BackupError::Damaged { .. } => &codes::BACKUP_DAMAGED,
            BackupError::Missing { .. } => &codes::BACKUP_OBJECT_MISSING,
            BackupError::Newer { .. } => &codes::BACKUP_NEWER,
            BackupError::Busy { .. } => &codes::BACKUP_RUNNING,
            BackupError::Refused { .. } => &codes::BACKUP_REFUSED,
            BackupError::Failed { .. } | BackupError::Cancelled => &codes::BACKUP_FAILED,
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
        codes::STORE_DENIED => {
            "check AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_REGION, or the owner of the folder"
        }
        codes::STORE_FULL => "make room and run the same command again, which sends only what is missing",
        codes::STORE_SILENT => "check AWS_ENDPOINT_URL or the mount, and run the same command again",
        codes::BACKUP_PASSPHRASE => "set KULA_BACKUP_PASSPHRASE to the passphrase of the first backup",
        codes::BACKUP_DAMAGED | codes::BACKUP_OBJECT_MISSING => {
            "put the object back from a copy of the store, or choose another backup with --backup; \
             a damaged object that is deleted is sent again by the next backup"
        }
        codes::BACKUP_NEWER => "use the release that made the backup",
        codes::BACKUP_RUNNING => "kula task list: how far it is",
        codes::BACKUP_REFUSED => {
            "kula status: the state of the nodes; remove the cause, and run the same command again"
        }
        _ => "kula status: the state of the nodes; remove the cause, and run the same command again",
    }
}
