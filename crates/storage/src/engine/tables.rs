//! Opens the SSTables of a shard at the start: those that the manifest names, and others that are readable.
//!
//! Adding an SSTable twice is harmless, because reads join, unless tombstones were purged since. Deleting one may lose data, so only the remains of an
//! unfinished flush or merge are deleted, whose data is still in the log or in the inputs, and staged SSTables, whose data is
//! still at its source.

use super::{
    damaged_range::DamagedRange,
    flush::draw_file_id,
    layout,
    manifest::Manifest,
    secondary::{self, IndexFile},
    sstable::{
        self, BlockCache, Component, Compression, FileId, Rebuild, Rebuilt, Sstable, SstableError, SstableMeta,
        WriteOptions, unlisted,
    },
    staging,
};
use crate::{StorageError, limits};
use kula_disk::{Disk, DiskError, log::Loss};
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
    sync::Arc,
};

/// Parameters for opening a shard.
#[derive(Clone, Copy)]
pub struct ShardStart<'a> {
    pub disk: &'a dyn Disk,
    pub shard: u16,
    pub compression: Compression,
    pub loss: Loss,
    /// Whether the commit log exists. It has all the data that an unfinished flush was writing.
    pub has_log: bool,
}

/// The open SSTables of a shard and the manifest that names them.
pub struct ShardTables {
    pub manifest: Manifest,
    /// The generation on the disk. It is behind the manifest's if a full disk has refused the changes of this start.
    pub stored_generation: u64,
    pub tables: Vec<Sstable>,
    pub findings: Vec<TableFinding>,
}

/// Result for an SSTable that was damaged or not named by the manifest.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableFinding {
    pub shard: u16,
    pub file: FileId,
    pub outcome: Outcome,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// A small file that no read needs was rewritten in place.
    Restored { cause: String },
    /// A file other than the data was damaged, so the SSTable was rebuilt from its data.
    Rebuilt { cause: String },
    /// The SSTable was rebuilt without its damaged blocks, and the manifest remembers their token ranges. The old files
    /// were renamed to `*.unreadable`, because they may hold the only copy and the disk may become readable again.
    WithoutBlocks { damage: String },
    /// The data was damaged and the operator accepted the loss: the SSTable was rebuilt without the unreadable part.
    Cut { cause: String },
    /// The SSTable is readable although no manifest named it, so it is live again.
    TakenBack { has_manifest: bool },
    /// The SSTable is unreadable and no manifest names it, so its files were renamed to `*.unreadable`.
    LeftAlone,
    /// No manifest names the SSTable, and tombstones were purged since it was written. Its deleted values would show again,
    /// so its files were renamed to `*.unreadable`.
    Outdated,
}

impl Outcome {
    /// Name of the log event.
    pub fn event(&self) -> &'static str {
        match self {
            Outcome::Restored { .. } | Outcome::Rebuilt { .. } => "table_mended",
            Outcome::WithoutBlocks { .. } => "table_damaged",
            Outcome::Cut { .. } => "table_cut",
            Outcome::TakenBack { .. } => "table_taken_back",
            Outcome::LeftAlone | Outcome::Outdated => "table_left_alone",
        }
    }
}

impl fmt::Display for TableFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let TableFinding { shard, file, outcome } = self;
        let directory = layout::shard_dir(*shard);
        match outcome {
            Outcome::Restored { cause } => write!(f, "a part that only repeats others is written again: {cause}"),
            Outcome::Rebuilt { cause } => write!(f, "written anew from its data, nothing is lost: {cause}"),
            Outcome::WithoutBlocks { damage } => {
                write!(
                    f,
                    "written anew from its data; what damaged blocks hold is unknown here, other replicas have it, and \
                     the old files stay in {directory} as *.unreadable: {damage}"
                )
            }
            Outcome::Cut { cause } => write!(f, "written anew without what cannot be read: {cause}"),
            Outcome::TakenBack { has_manifest } => {
                write!(f, "sstable {file} was in no manifest; it can be read and serves again")?;
                let forgotten =
                    "; keys that the lost manifest called unknown, for blocks that are lost, now read as absent";
                f.write_str(if *has_manifest { "" } else { forgotten })
            }
            Outcome::Outdated => write!(
                f,
                "sstable {file} is in no manifest, and would bring back data whose tombstones are purged; its files stay in \
                 {directory} as *.unreadable"
            ),
            Outcome::LeftAlone => {
                write!(
                    f,
                    "sstable {file} is in no manifest and cannot be read; its files stay in {directory} as *.unreadable"
                )
            }
        }
    }
}

impl ShardStart<'_> {
    /// Opens the shard's SSTables, and writes a new manifest if their set changed. On a full disk the next start writes
    /// it.
    pub fn run(self) -> Result<ShardTables, StorageError> {
        self.open(None)
    }

    /// As `run`. Each SSTable joins the cache as soon as it is open, so that the filters never pass their bound.
    pub(super) fn run_with(self, cache: &Arc<BlockCache>) -> Result<ShardTables, StorageError> {
        self.open(Some(cache.clone()))
    }

    fn open(self, cache: Option<Arc<BlockCache>>) -> Result<ShardTables, StorageError> {
        let stored = self.manifest()?;
        let mut manifest = stored.clone().unwrap_or_else(|| Manifest::new(self.shard));
        let mut finder = Finder {
            start: self,
            cache,
            directory: layout::shard_dir(self.shard),
            generation: manifest.generation + 1,
            has_manifest: stored.is_some(),
            purged_through: manifest.purged_through,
            tables: Vec::new(),
            replaced: Vec::new(),
            kept: Vec::new(),
            damaged: manifest.damaged.clone(),
            findings: Vec::new(),
        };
        let names = self.without_staged(&finder.directory, stored.as_ref())?;
        let unlisted = Finder::unlisted(&names, &manifest);
        for meta in &manifest.tables {
            finder.serve(meta, Unreadable::Remember(self.loss))?;
        }
        // Without a manifest, live SSTables look just like the remains of an unfinished flush.
        let may_be_leftover = self.has_log && stored.is_some();
        for file in unlisted {
            finder.look_at(file, may_be_leftover)?;
        }
        finder.attach_indexes(&names);
        let Finder { tables, replaced, kept, damaged, findings, generation, .. } = finder;
        let metas: Vec<SstableMeta> = tables.iter().map(|table| *table.meta()).collect();
        let earlier_generation = manifest.generation;
        if stored.is_some() && metas == manifest.tables && damaged == manifest.damaged {
            return Ok(ShardTables { manifest, stored_generation: earlier_generation, tables, findings });
        }
        manifest.damaged = damaged;
        if metas != manifest.tables {
            manifest.generation = metas.iter().map(|meta| meta.generation).fold(generation, u64::max);
            manifest.tables = metas;
        }
        match manifest.write(self.disk) {
            Ok(()) if replaced.is_empty() && kept.is_empty() => {}
            // No manifest names these files. If some of them remain, the next start treats them in the same way.
            Ok(()) => {
                replaced.into_iter().for_each(|file| drop(self.remove(file)));
                kept.into_iter().for_each(|file| drop(self.set_aside(file)));
                drop(self.disk.sync_dir(&layout::shard_dir(self.shard)));
            }
            Err(error) if error.is_full() && stored.is_some() => {
                return Ok(ShardTables { manifest, stored_generation: earlier_generation, tables, findings });
            }
            Err(error) => return Err(error.into()),
        }
        Ok(ShardTables { stored_generation: manifest.generation, manifest, tables, findings })
    }

    /// Deletes the staged SSTables that were not adopted, and all markers. Returns the names that remain.
    fn without_staged(self, directory: &str, manifest: Option<&Manifest>) -> Result<Vec<String>, DiskError> {
        let names = self.disk.list(directory)?;
        let marked = Vec::from_iter(names.iter().filter_map(|name| staging::marked_by(name)));
        if marked.is_empty() {
            return Ok(names);
        }
        // A lost manifest may have named any of them, and they may be the last copy.
        let listed = manifest.map(|manifest| SstableMeta::files(&manifest.tables));
        let (adopted, abandoned): (Vec<FileId>, Vec<FileId>) =
            marked.iter().partition(|file| listed.as_ref().is_none_or(|listed| listed.contains(file)));
        staging::discard(self.disk, directory, &abandoned)?;
        staging::unmark(self.disk, directory, &adopted)?;
        self.disk.list(directory)
    }

    /// The stored manifest. None if it is missing and that is no error.
    fn manifest(self) -> Result<Option<Manifest>, StorageError> {
        match Manifest::read(self.disk, self.shard) {
            Ok(None) if self.has_log && self.loss == Loss::Refuse => {
                Err(StorageError::ManifestDamaged { shard: self.shard, what: "it is missing".into() })
            }
            Err(StorageError::ManifestDamaged { .. }) if self.loss == Loss::Accept => Ok(None),
            read => read,
        }
    }

    fn remove(self, file: FileId) -> Result<(), DiskError> {
        sstable::remove(self.disk, &layout::shard_dir(self.shard), file)
    }

    fn set_aside(self, file: FileId) -> Result<(), DiskError> {
        set_aside(self.disk, &layout::shard_dir(self.shard), file)
    }
}

/// Renames the files of an SSTable, so that no later start deletes them as the remains of a flush.
pub(super) fn set_aside(disk: &dyn Disk, directory: &str, file: FileId) -> Result<(), DiskError> {
    for name in disk.list(directory)? {
        if Component::parse_file_name(&name).is_some_and(|(of, _)| of == file) {
            let name = format!("{directory}/{name}");
            disk.rename(&name, &format!("{name}{}", sstable::SET_ASIDE))?;
        }
    }
    disk.sync_dir(directory)
}

/// Deletes the files that `set_aside` renamed. A file that remains only takes space.
pub(super) fn remove_set_aside(disk: &dyn Disk, directory: &str, file: FileId) {
    for component in Component::ALL {
        drop(disk.unlink(&(component.file_name(directory, file) + sstable::SET_ASIDE)));
    }
}

/// Treatment of unreadable blocks when their SSTable must be rebuilt.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Unreadable {
    /// The rebuild fails, and the SSTable stays as it is.
    Refuse,
    /// The manifest remembers the blocks' token ranges. `Loss` says whether a missing part of the file is accepted as
    /// well.
    Remember(Loss),
}

struct Finder<'a> {
    start: ShardStart<'a>,
    cache: Option<Arc<BlockCache>>,
    directory: String,
    /// Generation of rebuilt SSTables.
    generation: u64,
    has_manifest: bool,
    /// As in `Manifest`.
    purged_through: Option<u64>,
    tables: Vec<Sstable>,
    /// Damaged SSTables that were rebuilt completely. Their files are deleted once a manifest names the new ones.
    replaced: Vec<FileId>,
    /// Damaged SSTables that were rebuilt without some blocks. Their files are renamed once a manifest names the new
    /// ones.
    kept: Vec<FileId>,
    damaged: Vec<DamagedRange>,
    findings: Vec<TableFinding>,
}

impl Finder<'_> {
    fn found(&mut self, file: FileId, outcome: Outcome) {
        self.findings.push(TableFinding { shard: self.start.shard, file, outcome });
    }

    fn add(&mut self, table: Sstable) {
        self.tables.push(match &self.cache {
            Some(cache) => table.with_cache(cache),
            None => table,
        });
    }

    /// Opens a live SSTable. If it is damaged, rebuilds it from its data.
    fn serve(&mut self, meta: &SstableMeta, unreadable: Unreadable) -> Result<(), StorageError> {
        let ShardStart { disk, shard, .. } = self.start;
        let table = match Sstable::open_for(disk, &self.directory, meta, self.cache.as_deref()) {
            Ok(table) => table,
            Err(error) if error.is_damage() => return self.write_anew(meta, &error, unreadable),
            Err(error) => return Err(StorageError::of_sstable(shard, meta.table, error)),
        };
        // A failure is ignored, because the next start tries again.
        if let Ok(Some(cause)) = table.restore_in_place(disk, &self.directory) {
            self.found(meta.file, Outcome::Restored { cause: cause.mended() });
        }
        if let Some(cause) = table.damage_beside_data(disk, &self.directory)
            && self.write_anew(meta, &cause, Unreadable::Refuse).is_ok()
        {
            return Ok(());
        }
        // If its data blocks are damaged too, the old SSTable stays: its index still finds more than a rebuild could
        // keep.
        self.add(table);
        Ok(())
    }

    fn write_anew(
        &mut self,
        meta: &SstableMeta,
        cause: &SstableError,
        unreadable: Unreadable,
    ) -> Result<(), StorageError> {
        let ShardStart { disk, shard, compression, .. } = self.start;
        let file = draw_file_id(disk)?;
        let options = WriteOptions::new(meta.table, compression);
        let rebuild = Rebuild { disk, prefix: &self.directory, file, generation: self.generation, options };
        let of_sstable = |error| StorageError::of_sstable(shard, meta.table, error);
        let written = rebuild.run(meta).map_err(of_sstable).and_then(|rebuilt| {
            let outcome = self.judge(&rebuilt, cause, unreadable)?;
            let Some(new) = rebuilt.table else { return Ok((None, rebuilt.damage, outcome)) };
            disk.sync_dir(&self.directory)?;
            let table = Sstable::open(disk, &self.directory, &new).map_err(of_sstable)?;
            Ok((Some(table), rebuilt.damage, outcome))
        });
        let (table, damage, outcome) = match written {
            Ok(written) => written,
            Err(error) => {
                drop(self.start.remove(file));
                return Err(error);
            }
        };
        if matches!(outcome, Outcome::WithoutBlocks { .. }) {
            let highest = Sstable::highest_timestamp_of(disk, &self.directory, meta);
            self.damaged.extend(damage.iter().filter_map(|error| DamagedRange::of(meta.table, highest, error)));
            self.kept.push(meta.file);
        } else {
            self.replaced.push(meta.file);
        }
        table.into_iter().for_each(|table| self.add(table));
        self.found(meta.file, outcome);
        Ok(())
    }

    /// Decides what a rebuilt SSTable counts as, given the damaged blocks that the rebuild met.
    fn judge(&self, rebuilt: &Rebuilt, cause: &SstableError, unreadable: Unreadable) -> Result<Outcome, StorageError> {
        let Rebuilt { table: _, damage, is_cut } = rebuilt;
        if damage.is_empty() {
            return Ok(Outcome::Rebuilt { cause: cause.mended() });
        }
        // A truncated file, or the file of another SSTable, can be restored by the operator.
        let is_there = !is_cut && !matches!(cause, SstableError::Damaged { component: Component::Data, .. });
        let has_room = self.damaged.len() + damage.len() <= limits::MANIFEST_DAMAGED_MAX;
        match unreadable {
            Unreadable::Remember(_) if is_there && has_room => Ok(Outcome::WithoutBlocks { damage: listed(damage) }),
            Unreadable::Remember(Loss::Accept) => Ok(Outcome::Cut { cause: listed(damage) }),
            Unreadable::Remember(Loss::Refuse) | Unreadable::Refuse => {
                Err(StorageError::TableDamaged { shard: self.start.shard, what: listed(damage).into() })
            }
        }
    }

    /// SSTables in the directory that the manifest does not name.
    fn unlisted(names: &[String], manifest: &Manifest) -> BTreeSet<FileId> {
        let files = names.iter().filter_map(|name| Component::parse_file_name(name)).map(|(file, _)| file);
        let listed: BTreeSet<FileId> = manifest.tables.iter().map(|meta| meta.file).collect();
        files.filter(|file| !listed.contains(file)).collect()
    }

    /// Opens the index files of live SSTables, and deletes all others. An index is built again where its file is missing.
    fn attach_indexes(&mut self, names: &[String]) {
        let (disk, directory) = (self.start.disk, &self.directory);
        let mut live = BTreeMap::from_iter(self.tables.iter_mut().map(|sstable| (sstable.meta().file, sstable)));
        for (name, (file, is_finished)) in
            names.iter().filter_map(|name| Some((name, secondary::parse_file_name(name)?)))
        {
            let sstable = live.get_mut(&file).filter(|_| is_finished);
            match sstable.and_then(|sstable| Some((sstable, IndexFile::open(disk, directory, file).ok()?))) {
                Some((sstable, opened)) => sstable.set_secondary(Some(opened)),
                None => drop(disk.unlink(&format!("{directory}/{name}"))),
            }
        }
    }

    /// Records that an unnamed SSTable is live again. If an operator restored it, its lost blocks are readable again
    /// too.
    fn taken_back(&mut self, file: FileId) {
        self.damaged.retain(|range| range.block.file != file);
        self.found(file, Outcome::TakenBack { has_manifest: self.has_manifest });
    }

    fn leave_alone(&mut self, file: FileId) -> Result<(), DiskError> {
        self.start.set_aside(file)?;
        self.found(file, Outcome::LeftAlone);
        Ok(())
    }

    /// Handles an SSTable that no manifest names: adds it if it is readable, deletes it if an unfinished flush or merge
    /// left it, and otherwise renames its files.
    fn look_at(&mut self, file: FileId, may_be_leftover: bool) -> Result<(), StorageError> {
        let (disk, directory) = (self.start.disk, &self.directory);
        let found = unlisted(disk, directory, file).map_err(unlisted_error)?;
        // This file may have the only copy of blocks that its rebuilt successor lacks.
        let has_blocks = self.damaged.iter().any(|range| range.block.file == file);
        if found.meta.is_some_and(|meta| Some(meta.generation) <= self.purged_through) {
            if !found.is_finished && !has_blocks {
                return Ok(self.start.remove(file)?);
            }
            self.start.set_aside(file)?;
            self.found(file, Outcome::Outdated);
            return Ok(());
        }
        // An unfinished flush used the generation after the manifest's. An unfinished merge may have a lower one, as a
        // replaced SSTable has. A higher generation comes from a manifest that is lost.
        if may_be_leftover && !has_blocks && found.generation.is_none_or(|generation| generation <= self.generation) {
            // The SSTable may be incomplete, because somebody copied only some of its files.
            let is_whole = |meta: &SstableMeta| {
                let table = Sstable::open(disk, directory, meta);
                table.is_ok_and(|table| table.verify_contents(disk, directory).is_ok())
            };
            match found.meta.filter(is_whole) {
                Some(meta) => {
                    self.serve(&meta, Unreadable::Refuse)?;
                    self.taken_back(file);
                }
                // An old SSTable was put back by hand. The file is not read, because its damaged blocks would make keys
                // unknown that other SSTables have.
                None if found.is_finished => self.leave_alone(file)?,
                None => self.start.remove(file)?,
            }
            return Ok(());
        }
        match found.meta.map(|meta| self.serve(&meta, Unreadable::Refuse)) {
            Some(Ok(())) => self.taken_back(file),
            None | Some(Err(StorageError::TableDamaged { .. })) => self.leave_alone(file)?,
            // The token ranges of its blocks stay unknown until the next start, which tries again.
            Some(Err(StorageError::DiskFull { .. })) if has_blocks => {}
            Some(Err(error)) => return Err(error),
        }
        Ok(())
    }
}

/// Converts an error in files that no manifest names, so that their table is unknown.
pub(crate) fn unlisted_error(error: SstableError) -> StorageError {
    match error {
        SstableError::Disk(error) => error.into(),
        error => StorageError::Newer { what: error.to_string().into() },
    }
}

fn listed(damage: &[SstableError]) -> String {
    damage.iter().map(SstableError::to_string).collect::<Vec<_>>().join("; ")
}
