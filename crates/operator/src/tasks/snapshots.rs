//! Snapshots: their creation on this node, and the commands that list and remove those of all nodes.

use super::views::{Reached, StartedTask};
use crate::{Operator, OperatorError, limits};
use futures::future::join_all;
use kula_actor::Reply;
use kula_disk::{Disk, DiskError};
use kula_storage::{
    Progress, SealSnapshot, SnapshotId, SnapshotTables, StorageHandles,
    snapshot::{self, Snapshot, SnapshotAbout},
};
use kula_types::{TableId, Timestamp};
use kula_wire::verbs::tasks::{
    AskSnapshots, NodeSnapshots, RemoveSnapshot, Removed, SNAPSHOTS_MAX, SnapshotReport, TaskId, WholeSnapshot,
};
use serde::Serialize;
use std::sync::Arc;

#[derive(Clone, Debug, Default, Serialize)]
pub struct Snapshots {
    /// Snapshots, latest first. The snapshots of one command on several nodes are next to each other.
    pub snapshots: Vec<SnapshotView>,
    /// Nodes that did not answer.
    pub silent: Vec<String>,
}

#[derive(Clone, Debug, Serialize)]
pub struct SnapshotView {
    /// The id of the task that made the snapshot, and the name of its folder below `snapshots` in the data directory.
    pub id: String,
    /// The table, or `all tables`; null if the snapshot is incomplete.
    pub target: Option<String>,
    pub node: String,
    pub bytes: Option<u64>,
    /// Age of the snapshot in ms.
    pub age_ms: Option<u64>,
}

/// The parameters of a new snapshot.
pub struct NewSnapshot {
    pub id: TaskId,
    pub table: Option<TableId>,
    /// Name of the table; empty for all tables.
    pub target: String,
    pub made: Timestamp,
}

impl NewSnapshot {
    /// Creates the snapshot. On failure removes all its files and returns the reason.
    pub async fn make(self, storage: StorageHandles, disk: Arc<dyn Disk>, progress: Progress) -> Result<(), String> {
        let id = SnapshotId(self.id.0);
        let known = snapshot::list(&*disk).map_err(|error| error.to_string())?.len();
        if known >= SNAPSHOTS_MAX {
            return Err(format!("this node has {known} snapshots, and keeps no more; remove some"));
        }
        let made = self.write(&storage, &progress).await;
        made.map_err(|cause| match snapshot::remove(&*disk, id) {
            Ok(_) => cause,
            Err(error) => format!("{cause}; what was made of it is still there: {error}"),
        })
    }

    async fn write(self, storage: &StorageHandles, progress: &Progress) -> Result<(), String> {
        let id = SnapshotId(self.id.0);
        let parts = storage.shards.iter().map(|shard| {
            let (reply, part) = Reply::pair();
            let tables = self.table.map(|table| std::sync::Arc::new([table].into()));
            drop(shard.tell_forced(SnapshotTables { id, tables, reply }));
            async move {
                let part = part.await.map_err(|lost| lost.to_string())?.map_err(|error| error.to_string())?;
                progress.expect(part.bytes);
                progress.advance(part.bytes);
                Ok(part.bytes)
            }
        });
        // All shards must have ended before an incomplete snapshot is removed.
        let parts: Result<Vec<u64>, String> = join_all(parts).await.into_iter().collect();
        let table = (!self.target.is_empty()).then_some(self.target);
        let about = SnapshotAbout { made: self.made, bytes: parts?.into_iter().sum(), table };
        // A vote names the ring that it is for, so the copied votes must not be later than the copied ring.
        let others = [kula_catalog::STATE_FILE, crate::ROLES_FILE, kula_repair::incomplete::FILE];
        let state_files = kula_ring::STATE_FILES.into_iter().rev().chain(others).collect();
        let (reply, sealed) = Reply::pair();
        drop(storage.identity.tell_forced(SealSnapshot { id, about, state_files, reply }));
        sealed.await.map_err(|lost| lost.to_string())?.map_err(|error| error.to_string())
    }
}

/// The snapshots in a data directory, as reported to other nodes.
pub fn report(disk: &dyn Disk, now: Timestamp) -> Result<NodeSnapshots, DiskError> {
    let report = |Snapshot { id, about }: Snapshot| SnapshotReport {
        id: TaskId(id.0),
        whole: about.map(|SnapshotAbout { made, bytes, table }| WholeSnapshot {
            target: table.unwrap_or_default(),
            age_ms: u64::try_from(now.micros() - made.micros()).unwrap_or(0) / 1_000,
            bytes,
        }),
    };
    Ok(NodeSnapshots { snapshots: snapshot::list(disk)?.into_iter().take(SNAPSHOTS_MAX).map(report).collect() })
}

pub fn remove(disk: &dyn Disk, id: TaskId) -> Removed {
    match snapshot::remove(disk, SnapshotId(id.0)) {
        Ok(true) => Removed::Done,
        Ok(false) => Removed::Unknown,
        Err(DiskError::Locked { .. }) => Removed::Failed { cause: "a node runs in its folder".into() },
        Err(error) => Removed::Failed { cause: error.to_string() },
    }
}

impl Operator {
    /// The snapshots of all nodes.
    pub async fn snapshots(&self) -> Snapshots {
        let (reply, own) = Reply::pair();
        drop(self.tasks_actor().tell_forced(super::ListSnapshots { reply }));
        let answers = self.ask_every_member(&AskSnapshots, limits::TASK_TIMEOUT, own).await;
        let mut listed = Snapshots::default();
        let mut found: Vec<(String, SnapshotReport)> = Vec::new();
        for (node, answer) in answers {
            match answer.ok().filter(NodeSnapshots::is_sound) {
                Some(listing) => found.extend(listing.snapshots.into_iter().map(|one| (self.name_of(node), one))),
                None => listed.silent.push(self.name_of(node)),
            }
        }
        // The nodes started the same command at slightly different times, so the latest one counts for all. Incomplete
        // snapshots come first.
        let age = |id| found.iter().filter(|(_, one)| one.id == id).filter_map(|(_, one)| age_of(one)).min();
        let mut placed: Vec<_> = found.iter().map(|(node, one)| (age(one.id), one.id, node.len(), node, one)).collect();
        placed.sort_by_key(|(age, id, length, node, _)| (*age, *id, *length, *node));
        listed.snapshots = placed.into_iter().map(|(_, _, _, node, one)| view(node.clone(), one)).collect();
        listed.silent.sort();
        listed
    }

    /// Removes a snapshot on every node that has it.
    pub async fn remove_snapshot(&self, id: &str) -> Result<StartedTask, OperatorError> {
        let unknown = || OperatorError::UnknownSnapshot { snapshot: id.chars().take(64).collect() };
        let id: TaskId = id.parse().map_err(|_| unknown())?;
        let (reply, own) = Reply::pair();
        self.tasks_actor().tell(super::RemoveOne { id, reply })?;
        let answers = self.ask_every_member(&RemoveSnapshot { id }, limits::REMOVE_TIMEOUT, own).await;
        let removed = self.reached(id, answers, |answer| match answer {
            Removed::Done => Reached::Done,
            Removed::Unknown => Reached::NotConcerned,
            Removed::Failed { cause } => Reached::Failed(cause),
        });
        if removed.nodes.is_empty() && removed.missing.is_empty() { Err(unknown()) } else { Ok(removed) }
    }
}

fn age_of(snapshot: &SnapshotReport) -> Option<u64> {
    snapshot.whole.as_ref().map(|whole| whole.age_ms)
}

fn view(node: String, SnapshotReport { id, whole }: &SnapshotReport) -> SnapshotView {
    let target = |whole: &WholeSnapshot| match whole.target.as_str() {
        "" => "all tables".to_string(),
        target => target.to_string(),
    };
    SnapshotView {
        id: id.to_string(),
        target: whole.as_ref().map(target),
        node,
        bytes: whole.as_ref().map(|whole| whole.bytes),
        age_ms: whole.as_ref().map(|whole| whole.age_ms),
    }
}
