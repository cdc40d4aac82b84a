//! The snapshots that all members took of a dropped table, read as one backup. Every call blocks.

use super::{Kept, Serve};
use crate::{
    Backup, BackupError, BackupName, backup::NodeSnapshot, format::StoredSstable, limits, stored_files::Segments,
};
use bytes::Bytes;
use kula_actor::{Lost, Reply};
use kula_clock::Clock;
use kula_operator::{Operator, TaskControl};
use kula_types::{NodeId, TableId};
use kula_wire::verbs::{
    backup::{DroppedBytes, ReadDropped, SstableSegment},
    tasks::TaskId,
};
use std::sync::mpsc::sync_channel;

#[derive(Clone)]
pub(crate) struct Members {
    operator: Operator,
    own: Kept,
    control: TaskControl,
}

impl Members {
    pub fn new(operator: Operator, own: Kept, control: TaskControl) -> Members {
        Members { operator, own, control }
    }

    pub fn backup(&self, table: TableId, holders: &[NodeId]) -> Result<Backup, BackupError> {
        let snapshot = |node: &NodeId| {
            let json = self.read(*node, ReadDropped { table, segment: None })?;
            let snapshot =
                serde_json::from_slice(&json).ok().and_then(|part| NodeSnapshot::of_local_files(*node, part));
            snapshot.ok_or_else(|| BackupError::Newer { object: format!("snapshot of {}", self.name_of(*node)) })
        };
        let name = BackupName::new(self.operator.clock().wall(), TaskId(0));
        Backup::new(name, holders.iter().map(snapshot).collect::<Result<_, _>>()?)
    }

    /// Repeats the request while the member is away, as it is during a restart.
    fn read(&self, node: NodeId, read: ReadDropped) -> Result<Bytes, BackupError> {
        let clock = self.operator.clock();
        let until = clock.mono().after(limits::SEGMENT_TIMEOUT);
        while !self.control.is_cancelled() {
            let why = match self.ask(node, read) {
                Some(DroppedBytes::Found(bytes)) => return Ok(bytes.0),
                Some(DroppedBytes::NoSnapshot) => "has deleted its snapshot".into(),
                Some(DroppedBytes::Failed { cause }) => format!("cannot read its snapshot: {cause}"),
                None if clock.mono() >= until => "does not answer".into(),
                None => {
                    std::thread::sleep(limits::RETRY_PAUSE_MIN);
                    continue;
                }
            };
            return Err(BackupError::failed(format!("{} {why}", self.name_of(node))));
        }
        Err(BackupError::Cancelled)
    }

    fn ask(&self, node: NodeId, read: ReadDropped) -> Option<DroppedBytes> {
        let (parts, (sender, answer)) = (self.operator.parts(), sync_channel(1));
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

    fn name_of(&self, node: NodeId) -> String {
        self.operator.catalog().ring.name_of(node)
    }
}

impl Segments for Members {
    fn segment(&self, node: NodeId, sstable: &StoredSstable, number: u64) -> Result<Bytes, BackupError> {
        let segment = SstableSegment { shard: sstable.shard, file: sstable.meta.file.0, number };
        self.read(node, ReadDropped { table: sstable.table, segment: Some(segment) })
    }
}
