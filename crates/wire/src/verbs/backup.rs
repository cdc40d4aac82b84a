//! The messages that start a backup or a restore on every member. The data goes between each node and the store.

use super::{streaming::Foreground, tasks::TaskId};
use crate::{
    blob::Blob,
    verb::{Lane, Verb},
};
use kula_types::NodeId;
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

/// Asks how the receiver's clients fare during a backup.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskBackupStrain;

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

impl Verb for AskBackupStrain {
    const CODE: u16 = 0x0d03;
    const NAME: &'static str = "backup_strain";
    const LANE: Lane = Lane::Request;
    type Answer = Foreground;
}
