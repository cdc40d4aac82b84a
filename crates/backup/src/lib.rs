//! Backups of a cluster in a folder or a cloud's bucket, their verification, and restores (`docs/operate/backup.md`).
//!
//! Each node sends the SSTables of a snapshot, and then a *part* that describes them. The parts decide which ranges a
//! backup covers (`coverage`), and damage counts as data that a part lacks (`survey`). In a restore each node reads
//! its own ranges from all parts, joins them (`merge`), and gives the result to its replicas like streamed data.
//!
//! Code that touches a store or an SSTable blocks, on the threads of `background`. An `async fn` never does.

mod actor;
mod archive;
mod background;
mod backup;
mod batches;
mod clusters;
mod coverage;
mod dropped;
mod error;
mod format;
mod handle;
mod header;
mod job;
mod keeping;
mod key;
mod keyspaces;
mod later;
pub mod limits;
mod lock;
mod masks;
mod merge;
mod newest;
mod node;
mod order;
mod parts;
mod prune;
mod report;
mod repository;
mod reuse;
mod sample;
mod source_set;
mod store;
mod stored_files;
mod survey;
mod survivor;
mod table;
#[cfg(test)]
mod tests;
mod unfinished;
pub mod words;

pub use actor::{Spawn, spawn};
pub use archive::{
    Alternatives, Anchor, Archive, ArchivePart, ArchiveSource, Batch, Bridge, Chunker, Cut, Ending, Frame, Goal,
    Interval, KeyChange, KeyHistory, KeyQuery, Resume, Stored, Unstored, Uploader, Verified, shown_time,
};
pub use backup::Backup;
pub use clusters::Tenure;
pub use coverage::Gap;
pub use error::{BackupError, Cause, next_step};
pub use format::{BackupName, Manifest};
pub use handle::Backups;
pub use job::restore::{is_restoring, restoring_tables};
pub use keyspaces::Coverage;
pub use kula_schema::ArchiveScope;
pub use later::Later;
pub use node::Node;
pub use order::{AnyOrder, Assignment, Job, JobKind, Member, Order, Started, TableSource, Work};
pub use prune::{Pruned, Removal};
pub use report::{Amount, Finding, Report};
pub use repository::{Repository, StoreAccess};
pub use sample::read_sample;
pub use source_set::{LeftOut, SourceSet};
pub use store::{
    AzureLogin, AzureSettings, Cloud, GoogleKey, GoogleLogin, GoogleSettings, Location, S3Settings, StoreUrl,
};
pub use table::{TableRequest, TableRestore};
