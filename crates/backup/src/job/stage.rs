//! The waits of a restore that writes SSTables, and their adoption by this node's shards (`docs/mechanism/moving-sstables.md`).

use super::Context;
use crate::{BackupError, Node, limits};
use kula_actor::Reply;
use kula_clock::Clock;
use kula_replica::{AdoptionRefused, AdoptionTerms, adopt_all};
use kula_storage::{
    MoveRequest, StorageError,
    engine::{Staged, Staging, StagingError, StagingTerms, sstable::Sstable},
};
use kula_types::TableId;
use std::ops::ControlFlow;

impl From<StagingError> for BackupError {
    fn from(error: StagingError) -> Self {
        match error {
            StagingError::Stopped => BackupError::Cancelled,
            error => BackupError::failed(format!("restored data cannot be stored: {error}")),
        }
    }
}

/// The terms of each shard, once all take further SSTables.
pub(super) fn await_terms(context: &Context, table: TableId) -> Result<Vec<StagingTerms>, BackupError> {
    let mut all = Vec::new();
    while let Some(shard) = context.node.storage.shards.get(all.len()) {
        let (reply, terms) = Reply::pair();
        drop(shard.tell_forced(MoveRequest::GetTerms { table, reply }));
        match context.waiting.until(terms)? {
            Ok(terms) => all.push(terms),
            Err(StorageError::Overloaded(_)) => context.pacer.wait_for("waits for compaction on this node")?,
            Err(StorageError::DiskFull { .. }) => context.pacer.wait_for(&StagingError::NoRoom.to_string())?,
            Err(error) => return Err(BackupError::failed(format!("restored data cannot be stored: {error}"))),
        }
    }
    Ok(all)
}

/// Waits after an attempt that has filled the disk. The next one reads the store again, so it begins only once there is more
/// space, or after `ROOM_RETRY`.
pub(super) fn await_room(context: &Context) -> Result<(), BackupError> {
    let Node { disk, clock, .. } = &*context.node;
    let (free, until) = (disk.free_bytes().unwrap_or(0), clock.mono().after(limits::ROOM_RETRY));
    while clock.mono() < until && disk.free_bytes().is_ok_and(|now| now <= free + free / 8) {
        context.pacer.wait_for(&StagingError::NoRoom.to_string())?;
    }
    Ok(())
}

/// Staged SSTables that no shard was asked to adopt. Dropping it deletes them, so a job that fails leaves none.
pub(super) struct Unadopted<'a> {
    context: &'a Context,
    staged: Vec<Staged>,
}

impl Unadopted<'_> {
    pub fn open(&self) -> Result<Vec<Sstable>, BackupError> {
        let of_shards = self.staged.iter().map(|staged| staged.open(&*self.context.node.disk));
        Ok(of_shards.collect::<Result<Vec<_>, _>>()?.into_iter().flatten().collect())
    }
}

impl Drop for Unadopted<'_> {
    fn drop(&mut self) {
        self.staged.iter().for_each(|staged| staged.discard(&*self.context.node.disk));
    }
}

pub(super) fn finish<'a>(context: &'a Context, staging: Staging<'_>) -> Result<Unadopted<'a>, StagingError> {
    let staged = staging.finish(&mut |_| {
        kula_resources::courtesy::offer();
        if context.pacer.proceed().is_ok() { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
    })?;
    Ok(Unadopted { context, staged })
}

/// Makes the SSTables live. Returns false if the data must be written again as rows.
pub(super) fn adopt(mut unadopted: Unadopted<'_>, terms: &AdoptionTerms) -> Result<bool, BackupError> {
    let (context, staged) = (unadopted.context, std::mem::take(&mut unadopted.staged));
    let Node { disk, replicas, .. } = &*context.node;
    match context.waiting.until(adopt_all(&staged, terms, &**disk, |adopt| replicas.adopt(adopt)))? {
        // The rows of a dropped table are dropped on their way too.
        None | Some(AdoptionRefused::Dropped) => Ok(true),
        Some(AdoptionRefused::Logged | AdoptionRefused::Outdated) => Ok(false),
        Some(refused @ AdoptionRefused::Stopping) => Err(BackupError::failed(refused.to_string())),
    }
}
