#![doc = include_str!("../../../../docs/format/round.md")]

use kula_disk::{
    Disk, DiskError,
    atomic::{self, Format},
};
use kula_storage::{SyncMode, engine::Incomplete};
use kula_types::NodeId;
use kula_wire::verbs::seal::{LossCounter, SealRound};
use serde::{Deserialize, Serialize};

pub const FILE: &str = "round.state";
const FORMAT: Format = Format { magic: *b"KulaRond", version: 1 };

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Progress {
    pub(crate) loss_counter: LossCounter,
    pub(crate) led: Option<Led>,
    #[serde(default)]
    pub(crate) comparisons: super::comparison::Stored,
}

/// A round that has passed its check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Led {
    pub round: SealRound,
    pub loss_counters: Vec<(NodeId, LossCounter)>,
}

/// The state with which a machine begins.
#[derive(Debug, Default)]
pub struct Start {
    pub(crate) stored: Option<Progress>,
    /// Whether a restart would lose no acknowledged write, so that progress is worth storing.
    pub(crate) is_durable: bool,
}

/// The progress of the last process, if this start has lost nothing. A log that is synced by periods may have.
///
/// # Errors
/// The file is void and could not be removed. The node must not run, or a later start would rely on it.
pub fn at_start(disk: &dyn Disk, sync: SyncMode, incomplete: &Incomplete) -> Result<Start, DiskError> {
    let is_durable = sync == SyncMode::Group {};
    let read = || serde_json::from_slice(&atomic::read_atomic(disk, FILE, FORMAT).ok()??).ok();
    let stored = (is_durable && incomplete.is_empty()).then(read).flatten();
    if stored.is_none() {
        store(disk, None)?;
    }
    Ok(Start { stored, is_durable })
}

/// Replaces or removes the file.
///
/// # Errors
/// Only those of a removal. After a failed write the file has less progress, which is safe.
pub fn store(disk: &dyn Disk, progress: Option<&Progress>) -> Result<(), DiskError> {
    if let Some(progress) = progress {
        serde_json::to_vec(progress).into_iter().for_each(|json| drop(atomic::write_atomic(disk, FILE, FORMAT, &json)));
        return Ok(());
    }
    match disk.unlink(FILE) {
        Err(error) if error.is_not_found() => Ok(()),
        removed => removed.and_then(|()| disk.sync_dir("")),
    }
}
