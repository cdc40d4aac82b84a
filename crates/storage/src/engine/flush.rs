//! Flush: writes a frozen memtable to SSTables, then the manifest that makes them live.
//!
//! A job is plain data and runs on any thread. It may be repeated or lost, because the log holds all records until a
//! manifest names the new SSTables. A flush drops only the data that `docs/mechanism/cell.md` allows to drop at any
//! time, and writes the tombstones that justify it to the same SSTable. Expired values keep their bodies, because a
//! flush does not know the lowest clock of the cluster.

use super::{
    layout,
    manifest::Manifest,
    manifest_log::{ManifestEdit, ManifestWriter},
    memtable::Memtable,
    secondary::{self, MemoryIndexes},
    settings::SettingsByTable,
    sstable::{self, Component, FileId, LogSpan, Sstable, SstableError, SstableMeta, SstableWriter, WriteOptions},
};
use crate::{FlushReport, limits};
use kula_disk::{Access, Disk, DiskError, Operation};
use kula_fault::{Mutant, planted};
use kula_types::TableId;
use std::{
    ops::{Bound, ControlFlow},
    sync::Arc,
};

/// File descriptors that an open SSTable holds.
const FILES_OF_A_TABLE: usize = 2;

pub struct FlushJob {
    memtable: Arc<Memtable>,
    writer: ManifestWriter,
    /// An empty edit of the current manifest. No other job changes that while this one runs.
    edit: ManifestEdit,
    settings: SettingsByTable,
    /// SSTables of an earlier attempt whose manifest may have reached the disk. The next attempt must reuse them.
    written: Option<Vec<SstableMeta>>,
    /// The memtable's indexes, which are freed with the job.
    _indexes: Arc<MemoryIndexes>,
}

/// The durable result of a flush.
pub struct Flushed {
    pub shard: u16,
    pub(crate) edit: ManifestEdit,
    /// The new SSTables, open.
    pub tables: Vec<Sstable>,
    pub report: FlushReport,
}

/// Errors of a flush. The memtable and the log still hold everything.
#[derive(Debug, thiserror::Error)]
pub enum FlushError {
    /// The disk has no space, or no more files can be opened. The job can run again later.
    #[error("no room for a flush: {0}")]
    Full(#[source] DiskError),
    /// The disk failed and its contents are uncertain, so the node must stop.
    #[error("a flush failed: {0}")]
    Failed(#[source] SstableError),
}

impl From<SstableError> for FlushError {
    fn from(error: SstableError) -> Self {
        match error {
            SstableError::Disk(error) if error.is_temporary() => FlushError::Full(error),
            error => FlushError::Failed(error),
        }
    }
}

impl From<DiskError> for FlushError {
    fn from(error: DiskError) -> Self {
        FlushError::from(SstableError::Disk(error))
    }
}

impl FlushJob {
    pub(super) fn new(
        memtable: Arc<Memtable>,
        manifest: &Manifest,
        writer: ManifestWriter,
        settings: SettingsByTable,
    ) -> Self {
        FlushJob {
            memtable,
            writer,
            edit: ManifestEdit::after(manifest),
            settings,
            written: None,
            _indexes: Arc::default(),
        }
    }

    pub(super) fn holding(self, indexes: Arc<MemoryIndexes>) -> Self {
        FlushJob { _indexes: indexes, ..self }
    }

    pub fn shard(&self) -> u16 {
        self.writer.shard
    }

    /// Whether the manifest on disk is certainly the old one, so that other jobs may change it.
    pub fn has_written_nothing(&self) -> bool {
        self.written.is_none()
    }

    /// Bases the next attempt on a newer manifest.
    pub fn rebase(&mut self, manifest: &Manifest) {
        assert!(self.has_written_nothing(), "tables belong to the manifest that they were written for");
        self.edit = ManifestEdit::after(manifest);
    }

    pub fn run(&mut self, disk: &dyn Disk) -> Result<Flushed, FlushError> {
        self.run_paced(disk, &mut |_| ())
    }

    /// As `run`. `pace` gets the bytes of each partition.
    pub(super) fn run_paced(&mut self, disk: &dyn Disk, pace: &mut dyn FnMut(usize)) -> Result<Flushed, FlushError> {
        let directory = layout::shard_dir(self.writer.shard);
        let generation = self.edit.generation;
        let (new, may_be_named) = match self.written.take() {
            Some(written) => (written, true),
            None => (self.write_tables(disk, &directory, generation, pace)?, false),
        };
        let mut tables = match open_all(disk, &directory, &new) {
            Ok(tables) => tables,
            Err(error) => {
                if may_be_named {
                    self.written = Some(new);
                } else {
                    give_back(disk, &directory, new.iter().map(|meta| meta.file));
                }
                return Err(error.into());
            }
        };
        let mut edit = ManifestEdit { put: new.clone(), ..self.edit.clone() };
        if let Some(until) = self.memtable.until() {
            assert!(until >= edit.flushed, "a memtable starts where the last flush ended");
            edit.flushed = until;
        }
        if let Err(error) = self.writer.write(disk, &edit) {
            // The new manifest may be on disk despite the error, so the SSTables that it names must stay for the next
            // attempt.
            self.written = Some(new);
            return Err(error.into());
        }
        tables.iter_mut().for_each(|sstable| self.attach_indexes(disk, &directory, sstable, pace));
        let report = FlushReport { tables: new.len(), bytes: new.iter().map(SstableMeta::bytes).sum(), generation };
        Ok(Flushed { shard: self.shard(), edit, tables, report })
    }

    /// A failure is left to an `IndexJob`, because writes wait for the flush.
    fn attach_indexes(&self, disk: &dyn Disk, directory: &str, sstable: &mut Sstable, pace: &mut dyn FnMut(usize)) {
        let indexes = self.settings.indexes(sstable.meta().table);
        let mut pace = |bytes| {
            pace(bytes);
            ControlFlow::Continue(())
        };
        if !indexes.is_empty() {
            let built = secondary::build(disk, directory, sstable, indexes, &mut pace);
            sstable.set_secondary(built.ok());
        }
    }

    /// Frees the memtable of a flush that has ended, and calls `pause` between small steps.
    pub(crate) fn free(self, pause: impl FnMut()) {
        if let Some(memtable) = Arc::into_inner(self.memtable) {
            memtable.free(pause);
        }
    }

    /// Deletes the SSTables of earlier attempts, unless the manifest on disk names them or cannot be read.
    pub fn abandon(self, disk: &dyn Disk) {
        let shard = self.writer.shard;
        let Ok(Some(durable)) = Manifest::read(disk, shard) else { return };
        let is_named = |file: FileId| durable.tables.iter().any(|meta| meta.file == file);
        let written = self.written.iter().flatten().map(|meta| meta.file);
        give_back(disk, &layout::shard_dir(shard), written.filter(|file| !is_named(*file)));
    }

    fn write_tables(
        &self,
        disk: &dyn Disk,
        directory: &str,
        generation: u64,
        pace: &mut dyn FnMut(usize),
    ) -> Result<Vec<SstableMeta>, FlushError> {
        self.check_files(disk)?;
        let mut written: Vec<SstableMeta> = Vec::new();
        for table in self.memtable.tables() {
            let file = draw_file_id(disk)?;
            match self.write_table(disk, directory, generation, table, file, pace) {
                Ok(meta) => written.extend(meta),
                Err(error) => {
                    give_back(disk, directory, written.iter().map(|meta| meta.file).chain([file]));
                    return Err(error);
                }
            }
        }
        if let Err(error) = disk.sync_dir(directory) {
            give_back(disk, directory, written.iter().map(|meta| meta.file));
            return Err(error.into());
        }
        Ok(written)
    }

    /// Fails if too few file descriptors would remain after opening the new SSTables. The check comes first, because
    /// running out of descriptors, even for a moment, would make other parts of the node fail.
    fn check_files(&self, disk: &dyn Disk) -> Result<(), DiskError> {
        if disk.pooled_descriptors().is_some() {
            return Ok(());
        }
        let wanted = FILES_OF_A_TABLE * self.memtable.tables().count() + limits::OPEN_FILES_LEFT;
        match disk.files_left() {
            Some(left) if left < wanted => Err(DiskError::too_many_files(Operation::Open, "new tables")),
            Some(_) | None => Ok(()),
        }
    }

    /// Writes the SSTable of one table of the schema. None if nothing remains to be written.
    fn write_table(
        &self,
        disk: &dyn Disk,
        directory: &str,
        generation: u64,
        table: TableId,
        file: FileId,
        pace: &mut dyn FnMut(usize),
    ) -> Result<Option<SstableMeta>, FlushError> {
        let log = self.memtable.until().map(|until| LogSpan { first: self.edit.flushed, last: until });
        let options = WriteOptions { log, ..WriteOptions::new(table, self.settings.compression(table)) };
        let table_floor = self.settings.floor(table);
        let mut writer = None;
        for (key, mut partition) in self.memtable.scan(table, Bound::Unbounded) {
            partition.compact(None, table_floor);
            if planted(Mutant::EarlyPurgeAtFlush) {
                partition.floor = None;
            }
            if partition.is_empty() {
                continue;
            }
            let writer = match &mut writer {
                Some(writer) => writer,
                None => writer.insert(SstableWriter::create(disk, directory, file, generation, options)?),
            };
            writer.add(&key, &partition)?;
            pace(partition.heap_bytes());
        }
        Ok(writer.map(SstableWriter::finish).transpose()?)
    }
}

/// Opens the new SSTables before a manifest names them: if that exceeds the limit of open files, no later start could
/// open them either. Some spare files are opened for a moment as well, because merges and a start need a few more.
/// A disk with a pool of descriptors needs no such proof.
fn open_all(disk: &dyn Disk, directory: &str, new: &[SstableMeta]) -> Result<Vec<Sstable>, SstableError> {
    let tables = new.iter().map(|meta| Sstable::open(disk, directory, meta)).collect::<Result<Vec<_>, _>>()?;
    if let Some(meta) = new.first().filter(|_| disk.pooled_descriptors().is_none()) {
        let name = Component::Data.file_name(directory, meta.file);
        let spare = (0..limits::OPEN_FILES_SPARE).map(|_| disk.open(&name, Access::Read));
        drop(spare.collect::<Result<Vec<_>, _>>()?);
    }
    Ok(tables)
}

/// Deletes unfinished SSTables. No manifest names them, so the next start deletes files that remain.
fn give_back(disk: &dyn Disk, directory: &str, files: impl Iterator<Item = FileId>) {
    for file in files {
        drop(sstable::remove(disk, directory, file));
    }
}

/// Draws a random file id. Ids are not taken from a clock and never repeat.
pub(super) fn draw_file_id(disk: &dyn Disk) -> Result<FileId, DiskError> {
    let (high, low) = (disk.salt()?, disk.salt()?);
    Ok(FileId((u128::from(high) << 64 | u128::from(low)).to_be_bytes()))
}
