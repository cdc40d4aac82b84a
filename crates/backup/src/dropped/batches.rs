//! The logged batches that were under way at a drop or a truncate, whose parts its snapshot takes too.
//!
//! Such a batch leaves its record in the log for a while. Once all members know of the drop, no further part can reach a
//! snapshot, so the log then has the record of each batch that the snapshots have in part.

use super::folder::Dropped;
use crate::{
    BackupError, Node,
    batches::{PartsWriter, own_log, parts},
    format::StoredSstable,
    limits,
};
use kula_clock::Clock;
use kula_coordinator::batch_record::Record;
use kula_disk::{
    Disk,
    atomic::{self, Format},
};
use kula_storage::{SnapshotId, engine::SpaceRule};
use kula_wire::verbs::repair::AskVersions;

const FORMAT: Format = Format { magic: *b"KULABATC", version: 1 };

/// The records with parts for these tables. A log that cannot be read gives none, because its other replicas have them too.
pub(super) async fn records(node: &Node, dropped: &Dropped) -> Vec<Record> {
    let Some(log) = node.schema.load().batch_log().filter(|_| node.ring.load().archives_batches()) else {
        return Vec::new();
    };
    let until = node
        .clock
        .mono()
        .after(limits::DROP_HEARD_WITHIN.saturating_sub(super::retention::between(dropped.at, node.clock.wall())));
    let mut left = Vec::from_iter(node.ring.load().nodes.iter().map(|it| it.id).filter(|it| *it != node.me));
    while !left.is_empty() && node.clock.mono() < until {
        let answers = node.peers.ask_all(left, &AskVersions, until).await;
        let own = node.schema.load().digest().0;
        left =
            answers.into_iter().filter(|(_, it)| it.as_ref().is_ok_and(|it| it.schema != own)).map(|it| it.0).collect();
        if !left.is_empty() {
            tokio::time::sleep(limits::POLL).await;
        }
    }
    let tables = dropped.ids();
    let is_wanted = |record: &Record| record.writes.iter().any(|write| tables.contains(&write.table));
    own_log::records(node, &log, is_wanted).await.unwrap_or_default()
}

/// Adds the parts of these records to a snapshot that has its links, and returns their bytes.
pub(super) fn add(node: &Node, id: SnapshotId, records: Vec<Record>, space: SpaceRule) -> Result<u64, BackupError> {
    if records.is_empty() {
        return Ok(0);
    }
    let (schema, ring) = (kula_catalog::load_in(&*node.disk, &id.folder())?.unwrap_or_default(), node.ring.load());
    let mut writer = PartsWriter::new(node, id, space);
    let mut all = records.into_iter().flat_map(|record| parts(record, &ring, &schema, |id| schema.table(id)));
    all.try_for_each(|part| writer.add(part))?;
    let sstables = writer.finish()?;
    atomic::write_atomic(&*node.disk, &file_of(id), FORMAT, &serde_json::to_vec(&sstables)?)?;
    Ok(sstables.iter().map(|sstable| sstable.meta.bytes()).sum())
}

/// The SSTables that `add` has written.
pub(super) fn sstables(disk: &dyn Disk, id: SnapshotId) -> Result<Vec<StoredSstable>, BackupError> {
    atomic::read_atomic(disk, &file_of(id), FORMAT)?.map_or(Ok(Vec::new()), |json| Ok(serde_json::from_slice(&json)?))
}

/// The file lies among the links, so that a repetition removes it with them.
fn file_of(id: SnapshotId) -> String {
    format!("{}/batches", id.shard_folder(0))
}
