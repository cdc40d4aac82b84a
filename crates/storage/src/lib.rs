//! The storage engine: commit log, memtable, SSTables, manifest, identity; and the actors that own them.
//!
//! `engine` is synchronous over `&dyn Disk`, free of threads and actors; `actor` gives each of its parts a thread. Data
//! enters by one message, `Apply`, a join. The rules for dropping data: `docs/mechanism/storage.md`.

mod actor;
pub mod config;
pub mod engine;
mod error;
mod identity;
pub mod limits;
pub mod machine;
mod messages;
mod metrics;
pub mod offline;
mod open;
mod progress;
pub mod snapshot;
pub mod votes;

pub use actor::{
    CommitLogActor, IdentityActor, Losses, MoreThreads, ShardActor, StorageHandles, StorageThreads, WorkerActor, spawn,
    spawn_with,
};
pub use config::{ConfigError, Pools, Reserve, StorageConfig, SyncMode};
pub use engine::KeyFinding;
pub use error::StorageError;
pub use identity::{
    Identity, IdentityFile, check_unlocked, has_identity, has_lock_file, read_identity, remake_identity,
};
pub use kula_types::Compression;
#[doc(hidden)]
pub use messages::AppendToManifest;
pub use messages::{
    Apply, ApplyChanges, ApplyOp, BindCluster, CleanUp, Command, CommandEnd, Drain, DropColumns, DropTables,
    ExtendLease, FindSstables, Flush, FlushReport, GetFootprints, GetIdentity, GetLarge, GetNewest, GetTableSizes,
    IndexSize, Inspect, Inspected, IsDropped, RangePage, Read, ReadColumns, ReadOp, ReadRange, ReadTogether,
    RepairRequest, RunCommand, ScrubReport, SealSnapshot, SearchIndex, SearchUntil, SetDropped, SetIndexes,
    SetSecondaries, SetTables, Settle, ShardStatistics, SnapshotPart, SnapshotTables, Statistics, Steer, SteerCommand,
    TableSize, TakeSnapshot, UnsealedRequest, UseNewestFormat, WritesChecked,
};
pub use open::{OpenedStorage, open, open_with_progress, renew_identity};
pub use progress::{Progress, ProgressReport};
pub use snapshot::SnapshotId;
