//! The errors of a feed, grouped by the consumer's remedy.

use kula_coordinator::CoordinatorError;
use kula_operator::{Code, codes};

#[derive(Clone, Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FeedError {
    /// The table does not exist, or a read keeps failing.
    #[error(transparent)]
    Coordinator(#[from] CoordinatorError),
    #[error("table {table} keeps no log of its changes")]
    NotLogged { table: String },
    #[error("the archive is off")]
    ArchiveOff,
    /// The consumer was away when a running feed would have sent `drop`.
    #[error("the cursor's table was dropped")]
    Dropped,
    #[error("{why}")]
    Options { why: &'static str },
    #[error("the cursor {why}")]
    Cursor { why: &'static str },
    /// Changes may be missing, so the consumer must begin again with a snapshot.
    #[error("changes may be missing after this cursor: {why}")]
    Gap { why: String },
    /// The same request may succeed later, or at another node.
    #[error("{why}")]
    Unavailable { why: String },
    /// The feed cannot get past this key until its row is changed, or until the consumer `skips_unreadable`.
    #[error("the feed cannot show {key}: {why}")]
    Unreadable { key: String, why: String },
}

impl FeedError {
    pub fn code(&self) -> &'static Code {
        match self {
            FeedError::Coordinator(error) => codes::of_coordinator(error),
            FeedError::NotLogged { .. } => &codes::CHANGES_OFF,
            FeedError::ArchiveOff => &codes::ARCHIVE_OFF,
            FeedError::Dropped => &codes::NO_SUCH_TABLE,
            FeedError::Options { .. } => &codes::PARAMETER,
            FeedError::Cursor { .. } => &codes::CURSOR,
            FeedError::Gap { .. } => &codes::CHANGES_GAP,
            FeedError::Unavailable { .. } => &codes::UNAVAILABLE,
            FeedError::Unreadable { .. } => &codes::CHANGES_UNREADABLE,
        }
    }

    /// The consumer's next step.
    pub fn next(&self) -> String {
        match self {
            FeedError::NotLogged { table } => {
                format!("kula table alter {table} --option cdc=true; in CQL, ALTER TABLE .. WITH cdc = true")
            }
            FeedError::ArchiveOff => "kula backup archive --all, or --keyspace NAME".into(),
            FeedError::Dropped => "drop the copy too".into(),
            FeedError::Options { .. } => "correct the options; docs/develop/changes.md lists them".into(),
            FeedError::Cursor { .. } => {
                "use this feed's last cursor with the same options; or delete the cursor, and begin with a snapshot"
                    .into()
            }
            FeedError::Gap { .. } => "begin again without the cursor, and with a snapshot".into(),
            FeedError::Unreadable { .. } => {
                "correct or delete the row, and resume; or resume with skip-unreadable=true (--skip-unreadable)".into()
            }
            FeedError::Coordinator(_) | FeedError::Unavailable { .. } => {
                "kula status: which nodes are down; then try again".into()
            }
        }
    }
}
