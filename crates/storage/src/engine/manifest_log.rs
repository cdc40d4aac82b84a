//! Changes of a manifest, in memory and on disk. Their cost does not depend on its size.
//!
//! A shard and its `ManifestWriter` each keep a copy of the manifest and apply the same edits, so no job copies it. The
//! bytes of an edit are in `docs/format/manifest.md`.

use super::{
    damaged_range::DamagedRange,
    layout,
    manifest::{self, Invalid, Manifest},
    sstable::{FileId, SstableMeta},
};
use crate::limits;
use kula_disk::{Disk, DiskError, journal::Journal, log::Position};
use kula_types::{Cursor, Map};
use std::{
    ops::Deref,
    sync::{Arc, Mutex, PoisonError},
};

const HAS_PURGED: u8 = 1;
const HAS_DAMAGED: u8 = 2;

/// The difference between a manifest and that of the next generation.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct ManifestEdit {
    pub generation: u64,
    pub flushed: Position,
    pub has_purged: bool,
    pub removed: Vec<FileId>,
    /// New SSTables, and new entries of those whose beginning a merge has used up.
    pub put: Vec<SstableMeta>,
    /// All damaged ranges, if they change.
    pub damaged: Option<Vec<DamagedRange>>,
}

/// A manifest that finds its SSTables by their ids.
#[derive(Clone)]
pub(crate) struct LiveManifest {
    manifest: Manifest,
    /// Invariant: the index of each SSTable in `manifest.tables`.
    places: Map<FileId, usize>,
}

/// A handle to a shard's manifest on disk. One job at a time uses it, so its lock never waits.
#[derive(Clone)]
pub(crate) struct ManifestWriter {
    pub shard: u16,
    stored: Arc<Mutex<Stored>>,
}

struct Stored {
    /// The manifest with all edits that were written without an error.
    manifest: LiveManifest,
    /// `None` while the next edit must replace the file.
    journal: Option<Journal>,
    checkpoint_sstables: usize,
}

impl ManifestEdit {
    /// The edit that only raises the generation.
    pub fn after(manifest: &Manifest) -> ManifestEdit {
        let (generation, flushed) = (manifest.generation + 1, manifest.flushed);
        ManifestEdit { generation, flushed, has_purged: false, removed: Vec::new(), put: Vec::new(), damaged: None }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let mut out = self.generation.to_le_bytes().to_vec();
        out.extend(self.flushed.segment.to_le_bytes());
        out.extend(self.flushed.offset.to_le_bytes());
        out.push(u8::from(self.has_purged) * HAS_PURGED + u8::from(self.damaged.is_some()) * HAS_DAMAGED);
        manifest::put_length(&mut out, self.removed.len());
        out.extend(self.removed.iter().flat_map(|file| file.0));
        manifest::put_sstables(&mut out, &self.put);
        if let Some(damaged) = &self.damaged {
            manifest::put_damaged(&mut out, damaged);
        }
        out
    }

    fn decode(record: &[u8]) -> Result<ManifestEdit, Invalid> {
        let mut fields = Cursor::new(record);
        let generation = fields.u64()?;
        let flushed = Position { segment: fields.u64()?, offset: fields.u32()? };
        let [flags] = fields.array()?;
        if flags > HAS_PURGED + HAS_DAMAGED {
            return Err(Invalid::Edit(generation));
        }
        let removed = 0..manifest::count(&mut fields, limits::MANIFEST_TABLES_MAX)?;
        let removed = removed.map(|_| fields.array().map(FileId)).collect::<Result<_, _>>()?;
        let put = manifest::read_sstables(&mut fields)?;
        let damaged = (flags & HAS_DAMAGED != 0).then(|| manifest::read_damaged(&mut fields)).transpose()?;
        match fields.rest().len() {
            0 => Ok(ManifestEdit { generation, flushed, has_purged: flags & HAS_PURGED != 0, removed, put, damaged }),
            left => Err(Invalid::LeftOver(left)),
        }
    }
}

/// Applies the records of a journal to its checkpoint.
pub(super) fn replay(checkpoint: Manifest, records: &[Vec<u8>]) -> Result<Manifest, Invalid> {
    if records.is_empty() {
        return Ok(checkpoint);
    }
    let mut live = LiveManifest::new(checkpoint);
    if live.places.len() < live.tables.len() {
        return Err(Invalid::Meta);
    }
    for record in records {
        let edit = ManifestEdit::decode(record)?;
        if !live.precedes(&edit) {
            return Err(Invalid::Edit(edit.generation));
        }
        live.apply(&edit);
    }
    Ok(live.manifest)
}

impl LiveManifest {
    pub fn new(manifest: Manifest) -> LiveManifest {
        let places = manifest.tables.iter().map(|meta| meta.file).zip(0..).collect();
        LiveManifest { manifest, places }
    }

    pub fn get(&self, file: FileId) -> Option<&SstableMeta> {
        self.places.get(&file).map(|place| &self.tables[*place])
    }

    fn precedes(&self, edit: &ManifestEdit) -> bool {
        self.generation.checked_add(1) == Some(edit.generation) && self.flushed <= edit.flushed
    }

    pub fn apply(&mut self, edit: &ManifestEdit) {
        assert!(self.precedes(edit), "nobody else changes the manifest");
        let LiveManifest { manifest, places } = self;
        (manifest.generation, manifest.flushed) = (edit.generation, edit.flushed);
        if edit.has_purged {
            manifest.purged_through = Some(edit.generation);
        }
        if let Some(damaged) = &edit.damaged {
            manifest.damaged.clone_from(damaged);
        }
        for file in &edit.removed {
            let Some(place) = places.remove(file) else { continue };
            manifest.tables.swap_remove(place);
            places.extend(manifest.tables.get(place).map(|moved| (moved.file, place)));
        }
        for meta in &edit.put {
            let place = *places.entry(meta.file).or_insert(manifest.tables.len());
            match manifest.tables.get_mut(place) {
                Some(listed) => *listed = *meta,
                None => manifest.tables.push(*meta),
            }
        }
        if manifest.tables.len() < manifest.tables.capacity() / 4 {
            manifest.tables.shrink_to_fit();
            places.shrink_to_fit();
        }
    }
}

impl Deref for LiveManifest {
    type Target = Manifest;

    fn deref(&self) -> &Manifest {
        &self.manifest
    }
}

impl ManifestWriter {
    pub fn new(manifest: &LiveManifest) -> ManifestWriter {
        let stored = Stored { manifest: manifest.clone(), journal: None, checkpoint_sstables: 0 };
        ManifestWriter { shard: manifest.shard, stored: Arc::new(Mutex::new(stored)) }
    }

    /// Makes an edit durable. After an error the file has the manifest with or without it, until the next write.
    pub fn write(&self, disk: &dyn Disk, edit: &ManifestEdit) -> Result<(), DiskError> {
        // A panic in a job ends the node, so nothing is written after one.
        let mut guard = self.stored.lock().unwrap_or_else(PoisonError::into_inner);
        let stored = &mut *guard;
        let sstables = (stored.manifest.tables.len() + edit.put.len()).saturating_sub(edit.removed.len());
        // A manifest that has lost half of its SSTables gives the room back.
        let may_append = (stored.checkpoint_sstables / 2..=limits::MANIFEST_TABLES_MAX).contains(&sstables);
        if let Some(mut journal) = stored.journal.take().filter(|_| may_append)
            && journal.append(disk, &edit.encode())?
        {
            stored.manifest.apply(edit);
            stored.journal = Some(journal);
            return Ok(());
        }
        let mut manifest = stored.manifest.clone();
        manifest.apply(edit);
        let mut journal = Journal::new(layout::manifest(self.shard), manifest.format());
        journal.checkpoint(disk, &manifest.payload()?)?;
        *stored = Stored { checkpoint_sstables: manifest.tables.len(), manifest, journal: Some(journal) };
        Ok(())
    }
}
