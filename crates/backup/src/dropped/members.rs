//! The snapshots that all members took of a dropped table, read as one backup. Every call blocks.

use super::{Kept, Serve};
use crate::{
    Backup, BackupError, BackupName, Node, SourceSet, backup::NodeSnapshot, format::StoredSstable, limits,
    stored_files::Segments,
};
use bytes::Bytes;
use kula_actor::{Lost, Reply};
use kula_clock::Clock;
use kula_operator::TaskControl;
use kula_placement::Ring;
use kula_types::{NodeId, TableId};
use kula_wire::verbs::{
    backup::{DroppedBytes, ReadDropped, SstableSegment},
    tasks::TaskId,
};
use std::sync::{Arc, mpsc::sync_channel};

#[derive(Clone)]
pub(crate) struct Members {
    node: Arc<Node>,
    own: Kept,
    control: TaskControl,
}

impl Members {
    pub fn new(node: Arc<Node>, own: Kept, control: TaskControl) -> Members {
        Members { node, own, control }
    }

    /// The snapshots that can be read. A damaged one counts as that of an absent member. Fails if none can.
    pub fn salvage(&self, table: TableId, holders: &[NodeId]) -> Result<Backup, BackupError> {
        let (mut snapshots, mut findings) = (Vec::new(), Vec::new());
        for node in holders {
            match self.snapshot(*node, table) {
                Err(damage) if damage.is_damage() => findings.push(damage),
                snapshot => snapshots.push(snapshot?),
            }
        }
        match findings.last() {
            Some(finding) if snapshots.is_empty() => Err(finding.clone()),
            _ => {
                Ok(Backup { findings, ..under_ring_of_drop(self.backup_of(with_keyspace(snapshots, table)?)?, table) })
            }
        }
    }

    /// The snapshots as an order names them.
    pub fn of_order(
        &self,
        table: TableId,
        holders: &[NodeId],
        sources: Option<&SourceSet>,
    ) -> Result<Backup, BackupError> {
        let snapshots = holders.iter().map(|node| self.snapshot(*node, table)).collect::<Result<_, _>>()?;
        let mut backup = under_ring_of_drop(self.backup_of(with_keyspace(snapshots, table)?)?, table);
        sources.into_iter().for_each(|sources| backup.leave_out(&sources.left_out));
        Ok(backup)
    }

    /// This node's snapshot alone, for a survey of its files.
    pub fn own(&self, table: TableId) -> Result<Backup, BackupError> {
        self.backup_of(vec![self.snapshot(self.node.me, table)?])
    }

    fn backup_of(&self, snapshots: Vec<NodeSnapshot>) -> Result<Backup, BackupError> {
        Backup::new(BackupName::new(self.node.clock.wall(), TaskId(0)), snapshots)
    }

    fn snapshot(&self, node: NodeId, table: TableId) -> Result<NodeSnapshot, BackupError> {
        let json = self.read(node, ReadDropped { table, segment: None })?;
        let snapshot = serde_json::from_slice(&json).ok().and_then(|part| NodeSnapshot::of_local_files(node, part));
        snapshot.ok_or_else(|| BackupError::Newer { object: format!("snapshot of {}", self.node_name(node)) })
    }

    /// Repeats the request while the member is away, as it is during a restart.
    fn read(&self, node: NodeId, read: ReadDropped) -> Result<Bytes, BackupError> {
        let (clock, object) = (&self.node.clock, || format!("snapshot of {}", self.node_name(node)));
        let until = clock.mono().after(limits::SEGMENT_TIMEOUT);
        while !self.control.is_cancelled() {
            match self.ask(node, read) {
                Some(DroppedBytes::Found(bytes)) => return Ok(bytes.0),
                Some(DroppedBytes::NoSnapshot) => return Err(BackupError::Missing { object: object() }),
                Some(DroppedBytes::Failed { cause }) => {
                    return Err(BackupError::damaged(&format!("{} ({cause})", object())));
                }
                None if clock.mono() >= until => return Err(BackupError::Away { node: self.node_name(node) }),
                None => std::thread::sleep(limits::RETRY_PAUSE_MIN),
            }
        }
        Err(BackupError::Cancelled)
    }

    fn ask(&self, node: NodeId, read: ReadDropped) -> Option<DroppedBytes> {
        let (parts, (sender, answer)) = (&self.node, sync_channel(1));
        if node == parts.me {
            self.own
                .serve(Serve::Read(read, Reply::new(move |answer: Result<_, Lost>| drop(sender.send(answer.ok())))));
        } else {
            let reply = Reply::new(move |answer: Result<Result<_, _>, Lost>| {
                drop(sender.send(answer.ok().and_then(Result::ok)))
            });
            parts.peers.ask(node, &read, parts.clock.mono().after(limits::MEMBER_TIMEOUT), reply);
        }
        answer.recv_timeout(limits::SEGMENT_TIMEOUT).ok().flatten()
    }

    fn node_name(&self, node: NodeId) -> String {
        self.node.ring.load().name_of(node)
    }
}

impl Segments for Members {
    fn memory(&self) -> &kula_resources::Memory {
        self.node.registry.memory()
    }

    fn segment(&self, node: NodeId, sstable: &StoredSstable, number: u64) -> Result<Bytes, BackupError> {
        let segment = SstableSegment { shard: sstable.shard, file: sstable.meta.file.0, number };
        self.read(node, ReadDropped { table: sstable.table, segment: Some(segment) })
    }

    fn name_of(&self, node: NodeId, sstable: &StoredSstable) -> String {
        format!("{} in the snapshot of {}", sstable.meta.file, self.node_name(node))
    }
}

/// Gives the keyspace of `table` to the rings that lack it. A node may learn of a keyspace's drop by the ring before the
/// schema, and would then seem to own none of its data.
pub(crate) fn with_keyspace(
    mut snapshots: Vec<NodeSnapshot>,
    table: TableId,
) -> Result<Vec<NodeSnapshot>, BackupError> {
    let known = snapshots.iter().filter_map(|snapshot| {
        let keyspace = &snapshot.schema.table(table)?.keyspace;
        Some((snapshot.ring.version, keyspace.clone(), snapshot.ring.settings(keyspace)?.clone()))
    });
    let (_, keyspace, settings) = known.max_by_key(|(version, ..)| *version).ok_or_else(|| {
        BackupError::refused(
            "the snapshot of the node that dropped the keyspace is gone, and no other has its replication",
        )
    })?;
    for snapshot in snapshots.iter_mut().filter(|snapshot| snapshot.ring.settings(&keyspace).is_none()) {
        let mut facts = snapshot.ring.facts().clone();
        facts.keyspaces.insert(keyspace.clone(), settings.clone());
        snapshot.ring = Ring::new(facts).map_err(BackupError::failed)?;
    }
    Ok(snapshots)
}

/// Judges the snapshots by the ring of the drop, if the newest ring finds gaps. A member that was absent takes its snapshot
/// under a later ring, whose new owners never got the dropped table.
pub(crate) fn under_ring_of_drop(mut backup: Backup, table: TableId) -> Backup {
    let has_gaps = |backup: &Backup| !backup.gaps_of(backup.schema.table(table).map(|table| &**table)).is_empty();
    if !has_gaps(&backup) {
        return backup;
    }
    // A ring changes by a majority, so none was in use that a majority of the members did not know at their snapshots.
    let is_current = |ring: &&Ring| {
        let behind = backup.nodes.iter().filter(|it| it.ring.version <= ring.version && ring.node(it.node).is_some());
        2 * behind.count() > ring.nodes.len()
    };
    if let Some(ring) = backup.nodes.iter().map(|it| &it.ring).filter(is_current).min_by_key(|ring| ring.version) {
        backup.ring = ring.clone();
    }
    backup
}
