//! Writes data that comes from elsewhere into SSTables of this node's shards, which then adopt them by one manifest edit
//! each (`docs/mechanism/moving-sstables.md`).
//!
//! A value and its tombstone may lie in different SSTables, so a start must not take some of them back. Each therefore has
//! a *marker* file from before its first byte until a manifest names it, and a start deletes unlisted SSTables with a marker.

use super::{
    compaction::ends_between,
    flush::draw_file_id,
    layout,
    secondary::{self, IndexError},
    sharding::Sharding,
    sstable::{self, FileId, Sstable, SstableCopy, SstableError, SstableMeta, SstableWriter, WriteOptions},
};
use crate::limits;
use bytes::Bytes;
use kula_disk::{Disk, DiskError};
use kula_index::Secondary;
use kula_lattice::{ColumnSet, Partition};
use kula_types::{DecoratedKey, Key, TableId, Token, Window};
use std::{collections::BTreeMap, mem, ops::ControlFlow};

const MARKER_SUFFIX: &str = ".staged";

/// The way in which one shard wants new SSTables of a table written.
#[derive(Clone, Debug)]
pub struct StagingTerms {
    pub window: Window,
    /// The most SSTables over one token that the shard has.
    pub overlap: usize,
    pub(super) directory: String,
    /// Above the generation of every clean-up that was ordered before, so that none drops the new data.
    pub(super) generation: u64,
    pub(super) options: WriteOptions,
    pub(super) table_floor: Option<Key>,
    pub(super) dropped_columns: ColumnSet,
    pub(super) indexes: Vec<Secondary>,
    /// As in `Merge`.
    pub(super) piece_bytes: u64,
    pub(super) keep_free_bytes: u64,
}

/// New SSTables of one table that are being written. Dropping it deletes them.
pub struct Staging<'a> {
    disk: &'a dyn Disk,
    sharding: Sharding,
    /// One for each shard.
    terms: &'a [StagingTerms],
    /// The open SSTable of each shard and run, and the last token in it.
    writers: BTreeMap<(u16, usize), (SstableWriter<'a>, Token)>,
    /// Every SSTable that was begun, by shard.
    begun: BTreeMap<u16, Vec<FileId>>,
    finished: BTreeMap<u16, Vec<SstableMeta>>,
    /// Bytes written since the free space was last checked.
    unchecked_bytes: u64,
}

/// Durable SSTables that one shard must adopt together.
#[derive(Clone, Debug)]
pub struct Staged {
    pub shard: u16,
    pub table: TableId,
    pub sstables: Vec<SstableMeta>,
}

#[derive(Debug, thiserror::Error)]
pub enum StagingError {
    /// The disk lacks space above its reserve, or no more files can be opened. A later attempt may succeed.
    #[error("this node's disk has no room")]
    NoRoom,
    /// The source's SSTable is damaged, or a row would become too large.
    #[error(transparent)]
    Unfit(SstableError),
    #[error("it was told to stop")]
    Stopped,
    /// The disk failed and its contents are uncertain, so the node must stop.
    #[error("an sstable could not be written: {0}")]
    Failed(#[source] SstableError),
}

impl From<SstableError> for StagingError {
    fn from(error: SstableError) -> Self {
        match error {
            SstableError::Disk(error) if error.is_temporary() => StagingError::NoRoom,
            SstableError::NoMemory(_) => StagingError::NoRoom,
            SstableError::Disk(_) | SstableError::WouldWait => StagingError::Failed(error),
            SstableError::Damaged { .. } | SstableError::TooNew { .. } | SstableError::EntryTooLarge { .. } => {
                StagingError::Unfit(error)
            }
        }
    }
}

impl From<DiskError> for StagingError {
    fn from(error: DiskError) -> Self {
        SstableError::Disk(error).into()
    }
}

impl<'a> Staging<'a> {
    /// `terms` has one entry for each shard, in order.
    pub fn new(disk: &'a dyn Disk, sharding: Sharding, terms: &'a [StagingTerms]) -> Staging<'a> {
        assert_eq!(terms.len(), usize::from(sharding.shards()), "each shard has its terms");
        let (writers, begun, finished) = Default::default();
        Staging { disk, sharding, terms, writers, begun, finished, unchecked_bytes: 0 }
    }

    /// Fails if writing `bytes` more would reach into the disk's reserve.
    pub fn check_room(&self, bytes: u64) -> Result<(), StagingError> {
        let needed = self.terms[0].keep_free_bytes.saturating_add(bytes);
        // If the free space is unknown and the disk is full, the write will fail.
        if self.disk.free_bytes().is_ok_and(|free| free < needed) { Err(StagingError::NoRoom) } else { Ok(()) }
    }

    /// Notes written bytes, and checks the free space now and then, because others write too.
    pub fn count_written(&mut self, bytes: u64) -> Result<(), StagingError> {
        self.unchecked_bytes += bytes;
        if self.unchecked_bytes < limits::MERGE_SPACE_CHECK_BYTES {
            return Ok(());
        }
        self.unchecked_bytes = 0;
        self.check_room(0)
    }

    /// Adds the next piece of a run, in the order of `SstableWriter::add`. Every piece has its partition's tombstone.
    /// Returns its size before compression.
    pub fn add(&mut self, key: &DecoratedKey, piece: Partition, is_first: bool) -> Result<u64, StagingError> {
        self.add_to(0, key, piece, is_first)
    }

    /// As `add`, for one of several runs that are written side by side.
    #[allow(clippy::map_entry, reason = "a new SSTable needs all of `self` before it is inserted")]
    pub fn add_to(
        &mut self,
        run: usize,
        key: &DecoratedKey,
        mut piece: Partition,
        is_first: bool,
    ) -> Result<u64, StagingError> {
        let shard = self.sharding.shard_of(key.token);
        let (at, terms) = ((shard, run), &self.terms[usize::from(shard)]);
        let floor = piece.floor.filter(|floor| is_first && Some(*floor) > terms.table_floor);
        piece.forget(&terms.dropped_columns);
        piece.compact(None, terms.table_floor);
        piece.floor = floor;
        if piece.is_empty() {
            return Ok(0);
        }
        let ends =
            |(writer, last): &mut (SstableWriter, Token)| ends_between(terms.piece_bytes, writer, *last, key.token);
        if self.writers.get_mut(&at).is_some_and(ends)
            && let Some((full, _)) = self.writers.remove(&at)
        {
            self.finished.entry(shard).or_default().push(full.finish()?);
        }
        if !self.writers.contains_key(&at) {
            let file = self.begin_file(shard)?;
            let writer = SstableWriter::create(self.disk, &terms.directory, file, terms.generation, terms.options)?;
            self.writers.insert(at, (writer, key.token));
        }
        let Some((writer, last)) = self.writers.get_mut(&at) else { unreachable!("the shard has an open SSTable") };
        let before = (writer.stored_bytes(), writer.plain_bytes());
        *last = key.token;
        writer.add(key, &piece)?;
        let (stored, plain) = (writer.stored_bytes() - before.0, writer.plain_bytes().saturating_sub(before.1));
        self.count_written(stored).map(|()| plain)
    }

    /// Ends the open SSTables. The next piece may have any key.
    pub fn end_run(&mut self) -> Result<(), StagingError> {
        for ((shard, _), (writer, _)) in mem::take(&mut self.writers) {
            self.finished.entry(shard).or_default().push(writer.finish()?);
        }
        Ok(())
    }

    /// Begins to copy an SSTable all of whose keys belong to one shard here. `statistics_file` is its `Statistics.db`.
    pub fn begin_copy(
        &mut self,
        source: &SstableMeta,
        statistics_file: Bytes,
    ) -> Result<SstableCopy<'a>, StagingError> {
        let shard = self.sharding.shard_of(source.first);
        let (file, terms) = (self.begin_file(shard)?, &self.terms[usize::from(shard)]);
        Ok(SstableCopy::begin(self.disk, &terms.directory, (file, terms.generation), source, statistics_file)?)
    }

    /// Returns the number of the copy's partitions.
    pub fn end_copy(&mut self, copy: SstableCopy<'a>) -> Result<u64, StagingError> {
        let meta = copy.finish()?;
        let shard = self.sharding.shard_of(meta.first);
        // An SSTable that cannot be opened would end the node during its adoption.
        let sstable = Sstable::open(self.disk, &self.terms[usize::from(shard)].directory, &meta)?;
        self.finished.entry(shard).or_default().push(meta);
        Ok(sstable.statistics().partitions)
    }

    /// Draws the id of a new SSTable, and makes its marker durable.
    fn begin_file(&mut self, shard: u16) -> Result<FileId, DiskError> {
        let (file, directory) = (draw_file_id(self.disk)?, &self.terms[usize::from(shard)].directory);
        self.begun.entry(shard).or_default().push(file);
        self.disk.create(&marker(directory, file))?.sync_data()?;
        self.disk.sync_dir(directory)?;
        Ok(file)
    }

    /// Builds the secondary indexes, because one SSTable without them makes searches fail, and makes everything durable.
    /// `pace` is as for `Job::run`.
    pub fn finish(mut self, pace: &mut dyn FnMut(usize) -> ControlFlow<()>) -> Result<Vec<Staged>, StagingError> {
        self.end_run()?;
        for (shard, sstables) in &self.finished {
            let StagingTerms { directory, indexes, .. } = &self.terms[usize::from(*shard)];
            for meta in sstables.iter().filter(|_| !indexes.is_empty()) {
                let sstable = Sstable::open(self.disk, directory, meta)?;
                match secondary::build(self.disk, directory, &sstable, indexes, pace) {
                    // The shard builds an index again that it cannot open.
                    Ok(_) | Err(IndexError::Damaged) => {}
                    Err(IndexError::Data(error)) => return Err(error.into()),
                    Err(IndexError::Disk(error)) => return Err(error.into()),
                    Err(IndexError::Stopped) => return Err(StagingError::Stopped),
                }
            }
            self.disk.sync_dir(directory)?;
        }
        self.begun.clear();
        let table = self.terms[0].options.table;
        Ok(mem::take(&mut self.finished)
            .into_iter()
            .map(|(shard, sstables)| Staged { shard, table, sstables })
            .collect())
    }
}

impl Drop for Staging<'_> {
    fn drop(&mut self) {
        self.writers.clear();
        // The next start deletes what remains.
        self.begun.iter().for_each(|(shard, files)| drop(discard(self.disk, &layout::shard_dir(*shard), files)));
    }
}

impl Staged {
    pub fn open(&self, disk: &dyn Disk) -> Result<Vec<Sstable>, SstableError> {
        self.sstables.iter().map(|meta| Sstable::open(disk, &layout::shard_dir(self.shard), meta)).collect()
    }

    /// Deletes SSTables whose adoption was refused. The next start deletes what remains.
    pub fn discard(&self, disk: &dyn Disk) {
        let files = Vec::from_iter(self.sstables.iter().map(|meta| meta.file));
        drop(discard(disk, &layout::shard_dir(self.shard), &files));
    }
}

fn marker(directory: &str, file: FileId) -> String {
    format!("{directory}/{file}{MARKER_SUFFIX}")
}

/// The SSTable whose marker has this name.
pub(crate) fn marked_by(name: &str) -> Option<FileId> {
    FileId::parse(name.strip_suffix(MARKER_SUFFIX)?)
}

/// Deletes staged SSTables. Their markers go only once that is durable.
pub(super) fn discard(disk: &dyn Disk, directory: &str, files: &[FileId]) -> Result<(), DiskError> {
    for file in files {
        sstable::remove(disk, directory, *file)?;
        drop(disk.unlink(&secondary::file_name(directory, *file)));
    }
    disk.sync_dir(directory)?;
    unmark(disk, directory, files)
}

/// Removes the markers of SSTables that are live or gone.
pub(super) fn unmark(disk: &dyn Disk, directory: &str, files: &[FileId]) -> Result<(), DiskError> {
    for file in files {
        match disk.unlink(&marker(directory, *file)) {
            Err(error) if !error.is_not_found() => return Err(error),
            Ok(()) | Err(_) => {}
        }
    }
    disk.sync_dir(directory)
}
