//! The storage engine: commit log, memtable, SSTables, manifest, identity; and the actors that own them.
//!
//! `engine` is synchronous over `&dyn Disk`, free of threads and actors; `actor` gives each of its parts a thread. Data
//! enters by `ShardWrites`, or as whole SSTables by `MoveRequest::Adopt`; both are joins.
//! The rules for dropping data: `docs/mechanism/storage.md`.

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
    Identity, IdentityFile, check_unlocked, has_encrypted_identity, has_identity, has_lock_file, lock_directory,
    read_identity, remake_identity,
};
pub use kula_types::Compression;
pub use messages::{
    BindCluster, CleanUp, Command, CommandEnd, Drain, DropTables, ExtendLease, FindSstables, Flush, FlushReport,
    GetFootprints, GetIdentity, GetLarge, GetNewest, GetTableSizes, IndexSize, Inspect, Inspected, IsDropped,
    RangePage, ReadRange, RecordShards, RepairRequest, RunCommand, ScrubReport, SealSnapshot, SetDropped,
    SetSecondaries, Settle, ShardStatistics, SnapshotPart, SnapshotTables, Statistics, Steer, SteerCommand, TableSize,
    UnsealedRequest, WritesChecked,
};
pub use messages::{
    ClosedRequest, CompareCopies, ConfigureTables, MoveRequest, MustShow, ShardRead, ShardReads, ShardSearch,
    ShardWrite, ShardWrites,
};
pub use open::{OpenedStorage, open, open_with_progress, renew_identity};
pub use progress::{Progress, ProgressReport};
pub use snapshot::SnapshotId;
