//! Adds the live tables of a shard to a snapshot: a hard link for each file, and a manifest that names them.

use super::{
    layout,
    manifest::Manifest,
    sstable::{Component, SstableMeta},
};
use crate::{SnapshotId, SnapshotPart, StorageError, snapshot::make_dir};
use kula_disk::{Disk, log::Position};
use kula_types::TableId;
use std::collections::BTreeSet;

/// The tables to be linked. They stay live until the job has ended.
pub struct LinkJob {
    manifest: Manifest,
    snapshot: SnapshotId,
}

impl LinkJob {
    pub(super) fn new(live: &Manifest, snapshot: SnapshotId, tables: Option<&BTreeSet<TableId>>) -> LinkJob {
        let mut manifest = live.clone();
        manifest.tables.retain(|meta| tables.is_none_or(|tables| tables.contains(&meta.table)));
        manifest.damaged.retain(|range| tables.is_none_or(|tables| tables.contains(&range.table)));
        // The snapshot has a log of its own, which is empty.
        manifest.flushed = Position::START;
        LinkJob { manifest, snapshot }
    }

    pub fn shard(&self) -> u16 {
        self.manifest.shard
    }

    /// After an error the caller removes the snapshot.
    pub fn run(&self, disk: &dyn Disk) -> Result<SnapshotPart, StorageError> {
        let folder = self.snapshot.folder();
        let (from, to) = (layout::shard_dir(self.shard()), layout::shard_dir_in(&folder, self.shard()));
        for directory in [layout::SNAPSHOTS, &folder, &to] {
            make_dir(disk, directory)?;
        }
        for meta in &self.manifest.tables {
            link(disk, meta, &from, &to)?;
        }
        disk.sync_dir(&to)?;
        self.manifest.write_in(disk, &folder)?;
        let bytes = self.manifest.tables.iter().map(SstableMeta::bytes).sum();
        Ok(SnapshotPart { tables: self.manifest.tables.len(), bytes })
    }
}

fn link(disk: &dyn Disk, meta: &SstableMeta, from: &str, to: &str) -> Result<(), StorageError> {
    for component in Component::ALL {
        match disk.link(&component.file_name(from, meta.file), &component.file_name(to, meta.file)) {
            // Every other file can be made again from the data, and an older format has fewer.
            Err(error) if error.is_not_found() && component != Component::Data => {}
            linked => linked?,
        }
    }
    Ok(())
}
