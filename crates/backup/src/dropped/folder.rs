//! The folder of a snapshot of dropped tables: its record, and its reading as a part of a backup.

use crate::{
    BackupError, Node,
    format::{Base64, FILES, Lack, Part},
    job::snapshot::{add_shards, guests},
    limits::SEGMENT_BYTES,
    table::ledger,
};
use kula_clock::Clock;
use kula_disk::{
    Disk, DiskError, File,
    atomic::{self, Format},
};
use kula_placement::form::RingForm;
use kula_schema::Table;
use kula_storage::{
    SnapshotId,
    engine::sstable::{FORMAT_VERSION, FileId, TokenSpan},
    snapshot,
};
use kula_types::{TableId, Timestamp};
use kula_wire::verbs::backup::SstableSegment;
use serde::{Deserialize, Serialize};
use std::{collections::BTreeSet, sync::Arc};

const FORMAT: Format = Format { magic: *b"KULADROP", version: 1 };
/// Start of the name of an empty file, which a table's id completes.
const WANTED: &str = "wanted-";

/// The tables that one change of the schema has ended.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct Dropped {
    pub at: Timestamp,
    /// The ids of their data, each with `keyspace.table`. Invariant: not empty.
    pub tables: Vec<(TableId, String)>,
    pub is_truncate: bool,
}

/// The payload of `snapshot::DROPPED`.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct Record {
    dropped: Dropped,
    ring: RingForm,
    lacking: Vec<Lack>,
    has_no_guests: bool,
}

impl Dropped {
    pub fn ids(&self) -> BTreeSet<TableId> {
        self.tables.iter().map(|(id, _)| *id).collect()
    }

    /// The name of the first table.
    pub fn name(&self) -> &str {
        self.tables.first().map_or("", |(_, name)| name)
    }

    /// The text in the list of snapshots.
    pub fn title(&self) -> String {
        let others = if self.tables.len() > 1 { format!(" and {} more", self.tables.len() - 1) } else { String::new() };
        format!("{}{others} ({})", self.name(), if self.is_truncate { "truncated" } else { "dropped" })
    }
}

/// The id of the snapshot that begins with this table, which is the same on every node.
pub(super) fn id_of(table: TableId) -> SnapshotId {
    let [a, b, c, d, ..] = *blake3::hash(&table.0).as_bytes();
    SnapshotId(u32::from_le_bytes([a, b, c, d]))
}

/// Records durably that these tables of the stored schema are about to be dropped.
pub(super) fn begin(
    node: &Node,
    id: SnapshotId,
    stored: &kula_schema::Schema,
    tables: &[&Arc<Table>],
    is_truncate: bool,
) -> Result<Dropped, BackupError> {
    let (disk, folder) = (&*node.disk, id.folder());
    let names = tables.iter().map(|table| (table.id, format!("{}.{}", table.keyspace, table.name)));
    let dropped = Dropped { at: node.clock.wall(), tables: names.collect(), is_truncate };
    let half_restored = ledger::half_restored(node);
    let (incomplete, mut lacking) = (kula_repair::incomplete::load(disk)?, Vec::new());
    for table in dropped.ids() {
        let lacked =
            if half_restored.contains(&table) { vec![TokenSpan::ALL] } else { incomplete.of(table).spans().to_vec() };
        lacking.extend(lacked.iter().map(|span| Lack { table, first: span.first, last: span.last }));
    }
    let record = Record { dropped, ring: (&*node.ring.load()).into(), lacking, has_no_guests: guests(node).is_empty() };
    snapshot::make_folder(disk, id)?;
    kula_catalog::store_in(disk, &folder, &stored.excerpt(tables))?;
    let json = serde_json::to_vec(&record)?;
    atomic::write_atomic(disk, &file_of(id), FORMAT, &json)?;
    Ok(record.dropped)
}

/// The snapshots of dropped tables in a data directory, each with its bytes once it is finished.
pub(super) fn list(disk: &dyn Disk) -> Vec<(SnapshotId, Dropped, Option<u64>)> {
    let all = snapshot::list(disk).unwrap_or_default().into_iter();
    all.filter_map(|one| Some((one.id, read(disk, one.id).ok()?.dropped, one.about.map(|about| about.bytes)))).collect()
}

/// Whether an operator has removed the snapshot.
pub(super) fn is_removed(disk: &dyn Disk, id: SnapshotId) -> bool {
    matches!(disk.exists(&file_of(id)), Ok(false))
}

/// Notes durably that somebody has tried to restore a table of the snapshot, or ends that.
pub(super) fn set_wanted(disk: &dyn Disk, id: SnapshotId, table: TableId, is_wanted: bool) -> Result<(), DiskError> {
    let name = format!("{}/{WANTED}{table}", id.folder());
    match if is_wanted { disk.create(&name).map(drop) } else { disk.unlink(&name) } {
        Err(DiskError::Exists { .. } | DiskError::NotFound { .. }) => Ok(()),
        changed => changed.and_then(|()| disk.sync_dir(&id.folder())),
    }
}

/// The tables of the snapshot that somebody has tried to restore; None if the folder cannot be listed.
pub(super) fn wanted(disk: &dyn Disk, id: SnapshotId, dropped: &Dropped) -> Option<Vec<TableId>> {
    let names = disk.list(&id.folder()).ok()?;
    Some(dropped.ids().into_iter().filter(|table| names.contains(&format!("{WANTED}{table}"))).collect())
}

/// One table of a finished snapshot, as the part of a backup.
pub(super) fn part(node: &Node, id: SnapshotId, table: TableId) -> Result<Part, BackupError> {
    let Record { ring, lacking, has_no_guests, .. } = read(&*node.disk, id)?;
    let schema = kula_catalog::load_in(&*node.disk, &id.folder())?;
    let schema = schema.ok_or_else(|| BackupError::failed(format!("the snapshot {id} has no schema")))?;
    let mut part = Part {
        sstable_format: FORMAT_VERSION,
        ring,
        schema: Base64(kula_schema::form::encode(&schema)?),
        roles: Base64(kula_access::form::encode(&kula_access::Roles::default())),
        lacking,
        has_all_guests: has_no_guests,
        sstables: Vec::new(),
        sent_bytes: 0,
        anchor: None,
        batches: None,
    };
    add_shards(&mut part, node, id, &[(table, table)].into())?;
    part.sstables.extend(super::batches::sstables(&*node.disk, id)?.into_iter().filter(|it| it.table == table));
    for mut sstable in std::mem::take(&mut part.sstables) {
        match open(&*node.disk, id, sstable.shard, sstable.meta.file) {
            Err(error) if error.is_unreadable() => part.lacks(table, sstable.is_guest(), sstable.meta.tokens()),
            files => {
                let lengths = sstable.content.file_bytes.iter_mut().zip(files?);
                lengths.for_each(|(bytes, file)| *bytes = file.map_or(0, |(_, bytes)| bytes));
                part.sstables.push(sstable);
            }
        }
    }
    Ok(part)
}

pub(super) fn segment(disk: &dyn Disk, id: SnapshotId, wanted: SstableSegment) -> Result<Vec<u8>, DiskError> {
    let (mut skipped, mut plain) = (wanted.number.saturating_mul(SEGMENT_BYTES as u64), Vec::new());
    for (file, bytes) in open(disk, id, wanted.shard, FileId(wanted.file))?.into_iter().flatten() {
        let start = plain.len();
        let count = usize::try_from(bytes.saturating_sub(skipped)).unwrap_or(usize::MAX).min(SEGMENT_BYTES - start);
        plain.resize(start + count, 0);
        file.read_exact_at(&mut plain[start..], skipped.min(bytes))?;
        skipped = skipped.saturating_sub(bytes);
    }
    Ok(plain)
}

type SizedFile = (Box<dyn File>, u64);

/// The `FILES` of an SSTable; None for one that its format lacks.
fn open(disk: &dyn Disk, id: SnapshotId, shard: u16, file: FileId) -> Result<Vec<Option<SizedFile>>, DiskError> {
    let folder = id.shard_folder(shard);
    let files = kula_storage::engine::sstable::ComponentFiles::find(disk, &folder, file)?;
    let opened = FILES.iter().map(|component| match files.open(*component) {
        Err(error) if error.is_not_found() => Ok(None),
        opened => opened.and_then(|file| file.len().map(|bytes| Some((file, bytes)))),
    });
    opened.collect()
}

fn read(disk: &dyn Disk, id: SnapshotId) -> Result<Record, BackupError> {
    let json = atomic::read_atomic(disk, &file_of(id), FORMAT)?;
    let record = json.and_then(|json| serde_json::from_slice(&json).ok());
    record.ok_or_else(|| BackupError::failed(format!("the snapshot {id} has no record of its tables")))
}

fn file_of(id: SnapshotId) -> String {
    format!("{}/{}", id.folder(), snapshot::DROPPED)
}
