//! The messages that start a backup or a restore on every member. The data goes between each node and the store.

use super::tasks::TaskId;
use crate::{
    blob::Blob,
    verb::{Lane, Verb},
};
use kula_types::{NodeId, TableId, Timestamp};
use serde::{Deserialize, Serialize};

/// Asks for the facts that decide whether a job may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskBackupState;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BackupState {
    /// The backup or restore that is running.
    pub running: Option<TaskId>,
    #[serde(deserialize_with = "crate::list::grown")]
    pub guests: Vec<GuestEpoch>,
    /// Whether the node has no data, and the schema of a new cluster.
    pub is_new: bool,
    /// The last restore that the node began.
    pub restore: Option<RestoreState>,
}

/// The guests that a node keeps for one owner (`docs/mechanism/hints.md`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct GuestEpoch {
    pub owner: NodeId,
    pub epoch: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoreState {
    /// Name of the backup.
    pub backup: String,
    pub is_done: bool,
}

/// Starts the receiver's part of a job. A repetition starts nothing.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StartBackupJob {
    /// JSON of `kula_backup::Order`, which holds the key and the credentials of the store.
    pub order: Blob,
}

/// The receiver runs another job.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Busy(pub TaskId);

/// Asks for the receiver's snapshots of the dropped or truncated tables that had this name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskDropped {
    /// As `keyspace.table`.
    pub name: String,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct DroppedTables(#[serde(deserialize_with = "crate::list::grown")] pub Vec<DroppedTable>);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DroppedTable {
    pub table: TableId,
    pub snapshot: TaskId,
    /// Time at which the receiver learnt of the drop.
    pub at: Timestamp,
    /// Bytes of the table's SSTables; None while the snapshot is being made.
    pub bytes: Option<u64>,
}

/// Reads from the receiver's snapshot of a dropped or truncated table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadDropped {
    pub table: TableId,
    /// The bytes to read; None for the JSON of the snapshot's part (`docs/format/backup.md`).
    pub segment: Option<SstableSegment>,
}

/// A segment of an SSTable's content, as a store would hold it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SstableSegment {
    pub shard: u16,
    pub file: [u8; 16],
    pub number: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DroppedBytes {
    Found(Blob),
    NoSnapshot,
    Failed { cause: String },
}

/// Asks how far the receiver is with the restore of one table, and with `begins` records it as unfinished first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskTableRestore {
    pub restore: TableRestoreId,
    pub begins: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TableRestoreId {
    /// The id that the data was stored under.
    pub source: TableId,
    /// A hash of the backup's name; 0 for a snapshot.
    pub backup: u64,
    pub target: TableId,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TableRestoreState {
    NotBegun {
        target_has_data: bool,
        /// Whether the target has taken data of another source.
        target_was_restored: bool,
    },
    Unfinished,
    Done,
}

/// Tells the receiver that somebody wants to restore this dropped or truncated table, so its snapshot must not expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeepDropped {
    pub table: TableId,
}

/// Asks what the receiver found or restored in a job. The answer is JSON; None unless that was its last job, and is done.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskJobReport {
    pub task: TaskId,
}

impl Verb for AskBackupState {
    const CODE: u16 = 0x0d01;
    const NAME: &'static str = "backup_state";
    const LANE: Lane = Lane::Request;
    type Answer = BackupState;
}

impl Verb for StartBackupJob {
    const CODE: u16 = 0x0d02;
    const NAME: &'static str = "backup_start";
    const LANE: Lane = Lane::Request;
    type Answer = Result<(), Busy>;
}

impl Verb for AskDropped {
    const CODE: u16 = 0x0d04;
    const NAME: &'static str = "backup_dropped";
    const LANE: Lane = Lane::Request;
    type Answer = DroppedTables;
}

impl Verb for ReadDropped {
    const CODE: u16 = 0x0d05;
    const NAME: &'static str = "backup_read_dropped";
    const LANE: Lane = Lane::Bulk;
    type Answer = DroppedBytes;
}

impl Verb for AskTableRestore {
    const CODE: u16 = 0x0d06;
    const NAME: &'static str = "backup_table_restore";
    const LANE: Lane = Lane::Request;
    type Answer = Result<TableRestoreState, String>;
}

impl Verb for KeepDropped {
    const CODE: u16 = 0x0d07;
    const NAME: &'static str = "backup_keep_dropped";
    const LANE: Lane = Lane::Request;
    type Answer = ();
}

impl Verb for AskJobReport {
    const CODE: u16 = 0x0d08;
    const NAME: &'static str = "backup_report";
    const LANE: Lane = Lane::Bulk;
    type Answer = Option<Blob>;
}
