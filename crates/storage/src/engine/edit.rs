//! Changes the manifest so that a piece of a merge replaces the SSTables that are merged completely.
//!
//! A job is plain data and runs on any thread. `Shard` runs only one job at a time that changes its manifest.

use super::{
    compaction::{PartlyMerged, Piece},
    damaged_range::DamageChange,
    flush::FlushError,
    layout,
    manifest_log::{LiveManifest, ManifestEdit, ManifestWriter},
    secondary::IndexFile,
    sstable::{self, FileId, Sstable, SstableMeta},
    staging, tables,
};
use kula_disk::Disk;
use kula_types::Token;
use std::{collections::BTreeSet, sync::Arc};

/// Makes a piece live. After an error the job can be repeated.
pub struct EditJob {
    writer: ManifestWriter,
    edit: ManifestEdit,
    added: Option<SstableMeta>,
    also_added: Vec<SstableMeta>,
    partly_merged: Vec<SstableMeta>,
    /// Removed SSTables that may have the only copy of a damaged block.
    set_aside: BTreeSet<FileId>,
    /// SSTables that were set aside, and whose damaged blocks are all restored.
    restored: BTreeSet<FileId>,
    has_given_up: bool,
    purged: u64,
    /// Whether a table of the shard has a seal, or the shard has ever purged.
    has_seals: bool,
    /// Whether the new SSTable may have an index file.
    has_indexes: bool,
    /// Whether the new SSTables were staged, and so have markers.
    adopts: bool,
    /// The removed SSTables, once the shard has given them up. The last close of a deleted file frees its blocks, which waits for the device.
    pub(crate) replaced: Vec<Arc<Sstable>>,
}

/// The result of an edit, which is durable.
pub struct Edited {
    pub(crate) edit: ManifestEdit,
    /// The new table, open.
    pub added: Option<Sstable>,
    /// As in `Piece`, open.
    pub also_added: Vec<Sstable>,
    /// New manifest entries of the SSTables whose beginning a merge has used up.
    pub partly_merged: Vec<SstableMeta>,
    /// Whether damaged blocks were given up, so that the new SSTable lacks data of the removed ones.
    pub has_given_up: bool,
    /// As in `Piece`.
    pub purged: u64,
}

impl EditJob {
    pub(super) fn new(manifest: &LiveManifest, writer: ManifestWriter, piece: &Piece, has_seals: bool) -> EditJob {
        let mut partly_merged = Vec::new();
        if let Some(PartlyMerged { files, through }) = &piece.partly_merged {
            let begun = files.iter().filter_map(|file| manifest.get(*file)).filter(|meta| meta.first <= *through);
            partly_merged.extend(begun.map(|meta| SstableMeta { first: Token(through.0 + 1), ..*meta }));
        }
        let mut damaged = manifest.damaged.clone();
        let (mut set_aside, mut restored, mut has_given_up) = (BTreeSet::new(), BTreeSet::new(), false);
        for change in &piece.damage {
            match change {
                DamageChange::Isolated(range) => {
                    damaged.push(*range);
                    set_aside.insert(range.block.file);
                }
                DamageChange::Restored(block) => {
                    damaged.retain(|range| range.block != *block);
                    restored.insert(block.file);
                }
                DamageChange::GivenUp(block) => {
                    damaged.retain(|range| range.block != *block);
                    has_given_up = true;
                }
            }
        }
        restored.retain(|file| damaged.iter().all(|range| range.block.file != *file));
        let edit = ManifestEdit {
            has_purged: piece.purged > 0,
            removed: piece.used_up.clone(),
            put: partly_merged.iter().chain(&piece.added).chain(&piece.also_added).copied().collect(),
            damaged: (damaged != manifest.damaged).then_some(damaged),
            ..ManifestEdit::after(manifest)
        };
        let has_seals = has_seals || edit.has_purged || manifest.purged_through.is_some();
        EditJob {
            writer,
            edit,
            added: piece.added,
            also_added: piece.also_added.clone(),
            partly_merged,
            set_aside,
            restored,
            has_given_up,
            purged: piece.purged,
            has_seals,
            has_indexes: false,
            adopts: false,
            replaced: Vec::new(),
        }
    }

    pub(super) fn with_indexes(self, has_indexes: bool) -> EditJob {
        EditJob { has_indexes, ..self }
    }

    pub(super) fn adopting(self) -> EditJob {
        EditJob { adopts: true, ..self }
    }

    pub fn shard(&self) -> u16 {
        self.writer.shard
    }

    pub fn run(&self, disk: &dyn Disk) -> Result<Edited, FlushError> {
        let directory = layout::shard_dir(self.writer.shard);
        // The new SSTable is opened before the manifest names it, because it might be unreadable or exceed the limit of
        // open files.
        let open = |meta: &SstableMeta| -> Result<Sstable, FlushError> {
            let mut added = Sstable::open(disk, &directory, meta)?;
            if self.has_indexes {
                added.set_secondary(IndexFile::open(disk, &directory, meta.file).ok());
            }
            Ok(added)
        };
        let added = self.added.as_ref().map(open).transpose()?;
        let also_added = self.also_added.iter().map(open).collect::<Result<_, _>>()?;
        self.writer.write(disk, &self.edit)?;
        if self.adopts {
            // The next start removes a marker that remains.
            drop(staging::unmark(disk, &directory, &Vec::from_iter(self.also_added.iter().map(|meta| meta.file))));
        } else {
            self.remove(disk, &directory);
        }
        Ok(Edited {
            edit: self.edit.clone(),
            added,
            also_added,
            partly_merged: self.partly_merged.clone(),
            has_given_up: self.has_given_up,
            purged: self.purged,
        })
    }

    /// Deletes the replaced files. Readers that have a file open can go on. The next start deletes files that remain.
    fn remove(&self, disk: &dyn Disk, directory: &str) {
        for file in &self.edit.removed {
            if self.set_aside.contains(file) {
                drop(tables::set_aside(disk, directory, *file));
            } else {
                drop(sstable::remove(disk, directory, *file));
            }
        }
        self.restored.iter().for_each(|file| tables::remove_set_aside(disk, directory, *file));
        if self.has_seals {
            // A file that returns after a crash could have deleted values of a range that this node has got back (ADR 0024).
            // After a purge it is set aside instead, and takes space until an operator deletes it.
            drop(disk.sync_dir(directory));
        }
    }
}
