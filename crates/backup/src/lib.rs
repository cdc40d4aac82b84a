//! Backups of a cluster in a folder or an S3 bucket, their verification, and restores (`docs/backup.md`).
//!
//! Each node sends the SSTables of a snapshot, and then a *part* that describes them. The parts alone decide whether a
//! backup is complete (`coverage`). In a restore each node reads its own ranges from all parts, joins them (`merge`),
//! and gives the result to its replicas like streamed data.

mod actor;
mod backup;
mod coverage;
mod error;
mod format;
mod handle;
mod job;
mod key;
pub mod limits;
mod merge;
mod order;
mod repository;
mod sample;
mod store;
mod stored_files;
#[cfg(test)]
mod tests;

pub use actor::{Spawn, spawn};
pub use backup::Backup;
pub use coverage::Gap;
pub use error::{BackupError, next_step};
pub use format::{BackupName, Manifest};
pub use handle::Backups;
pub use job::restore::is_restoring;
pub use order::{Job, JobKind, Member, Order};
pub use repository::{Repository, StoreAccess};
pub use sample::read_sample;
pub use store::{Location, S3Settings, StoreUrl};
