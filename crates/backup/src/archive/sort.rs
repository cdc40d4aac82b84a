//! An external sort of the archive's writes into SSTables, in a scratch folder of the node.
//!
//! A restore cannot apply the writes as they come. A counter must be whole before it is summed, and a tombstone must have met
//! all that it hides before the cluster may purge it.

use crate::{
    BackupError,
    limits::{self, PIECE_BYTES},
};
use bytes::Bytes;
use kula_disk::{Disk, log::Position};
use kula_lattice::Mutation;
use kula_storage::engine::{
    Memtable, Scan, ScanError, Scanned, SpaceRule,
    sstable::{self, Compression, FileId, ScanLimits, Sstable, SstableMeta, SstableWriter, WriteOptions},
};
use kula_types::{Mono, TableId};
use std::{collections::BTreeMap, ops::Bound, sync::Arc};

const FOLDER: &str = "replay";

/// The SSTables of a finished sort. Those in the scratch folder are deleted with it.
pub(crate) struct Sorted {
    disk: Arc<dyn Disk>,
    folder: String,
    /// By table: each SSTable with the number of merges that made it, which never rises along the list.
    runs: BTreeMap<TableId, Vec<(u32, SstableMeta)>>,
}

pub(crate) struct Sorter {
    sorted: Sorted,
    space: SpaceRule,
    memtable: Memtable,
    memtable_bytes_max: usize,
}

/// Deletes what a sort has left.
pub(crate) fn remove_scratch(disk: &dyn Disk) -> Result<(), BackupError> {
    if disk.exists(FOLDER)? {
        disk.list(FOLDER)?.iter().try_for_each(|name| disk.unlink(&format!("{FOLDER}/{name}")))?;
        disk.remove_dir(FOLDER)?;
    }
    Ok(())
}

impl Sorter {
    pub fn new(disk: Arc<dyn Disk>, space: SpaceRule, memtable_bytes_max: usize) -> Result<Sorter, BackupError> {
        remove_scratch(&*disk)?;
        disk.create_dir(FOLDER)?;
        Ok(Sorter::into_folder(disk, FOLDER.into(), space, memtable_bytes_max))
    }

    /// As `new`, in a folder that exists. Its owner deletes the files.
    pub fn into_folder(disk: Arc<dyn Disk>, folder: String, space: SpaceRule, memtable_bytes_max: usize) -> Sorter {
        let sorted = Sorted { disk, folder, runs: BTreeMap::new() };
        Sorter { sorted, space, memtable: Memtable::default(), memtable_bytes_max }
    }

    pub fn add(&mut self, write: &[u8]) -> Result<(), BackupError> {
        // A slice of the chunk would keep all of it in memory.
        let mutation = Mutation::decode_lazily(&Bytes::copy_from_slice(write));
        let mutation =
            mutation.map_err(|error| BackupError::failed(format!("a write of the archive cannot be read: {error}")))?;
        self.memtable.join(Position::START, mutation, write.len(), Mono::default());
        if self.memtable.heap_bytes() >= self.memtable_bytes_max { self.spill() } else { Ok(()) }
    }

    pub fn finish(mut self) -> Result<Sorted, BackupError> {
        self.spill().map(|()| self.sorted)
    }

    fn spill(&mut self) -> Result<(), BackupError> {
        let memtable = std::mem::take(&mut self.memtable);
        for table in memtable.tables() {
            let run = self.write(table, memtable.scan(table, Bound::Unbounded).map(Ok))?;
            self.sorted.runs.entry(table).or_default().extend(run.map(|meta| (0, meta)));
        }
        let tables = Vec::from_iter(memtable.tables());
        drop(memtable);
        tables.into_iter().try_for_each(|table| self.merge(table))
    }

    /// Merges a table's newest runs while enough of them have one level, so that few are open at the end.
    fn merge(&mut self, table: TableId) -> Result<(), BackupError> {
        let (disk, mut runs) = (self.sorted.disk.clone(), self.sorted.runs.remove(&table).unwrap_or_default());
        while let Some(start) = runs.len().checked_sub(limits::RUNS_MERGED)
            && let level = runs[start].0
            && runs.last().is_some_and(|(last, _)| *last == level)
        {
            let inputs = self.sorted.open_runs(&runs.split_off(start))?;
            let scans = inputs.iter().map(|sstable| {
                let scan = sstable.scan(Bound::Unbounded, ScanLimits { piece_bytes: PIECE_BYTES, ..ScanLimits::all() });
                scan.map(|scanned| scanned.map_err(|error| ScanError::of_sstable(0, sstable.meta(), error)))
            });
            let merged = Scan::of_pieces(scans, PIECE_BYTES).map(|scanned| scanned.map_err(|it| it.error.into()));
            runs.extend(self.write(table, merged)?.map(|meta| (level + 1, meta)));
            inputs.iter().try_for_each(|sstable| sstable::remove(&*disk, &self.sorted.folder, sstable.meta().file))?;
        }
        self.sorted.runs.insert(table, runs);
        Ok(())
    }

    /// Writes one run; None if the pieces are all empty.
    fn write(
        &mut self,
        table: TableId,
        pieces: impl Iterator<Item = Result<Scanned, BackupError>>,
    ) -> Result<Option<SstableMeta>, BackupError> {
        let mut pieces = pieces.filter(|piece| !piece.as_ref().is_ok_and(|(_, piece)| piece.is_empty())).peekable();
        if pieces.peek().is_none() {
            return Ok(None);
        }
        let disk = &*self.sorted.disk;
        let file = FileId((u128::from(disk.salt()?) << 64 | u128::from(disk.salt()?)).to_be_bytes());
        let options = WriteOptions::new(table, Compression::Lz4);
        let (mut writer, mut check_at) = (SstableWriter::create(disk, &self.sorted.folder, file, 1, options)?, 0);
        for piece in pieces {
            if writer.data_bytes() >= check_at {
                // The node goes on serving, so the sort must stop before its clients' writes would be refused.
                if self.space.judge(disk.space()?, true).is_scarce {
                    return Err(BackupError::failed("the node's disk has no room to sort the archive's writes"));
                }
                check_at = writer.data_bytes() + limits::OBJECT_BYTES as u64;
            }
            piece.and_then(|(key, piece)| Ok(writer.add(&key, &piece)?))?;
        }
        Ok(Some(writer.finish()?))
    }
}

impl Sorted {
    pub fn open(&self, table: TableId) -> Result<Vec<Sstable>, BackupError> {
        self.open_runs(self.runs.get(&table).map_or(&[], Vec::as_slice))
    }

    fn open_runs(&self, runs: &[(u32, SstableMeta)]) -> Result<Vec<Sstable>, BackupError> {
        runs.iter().map(|(_, meta)| Ok(Sstable::open(&*self.disk, &self.folder, meta)?)).collect()
    }

    /// Makes the SSTables of `Sorter::into_folder` durable, and returns them.
    pub fn keep(self) -> Result<Vec<SstableMeta>, BackupError> {
        if !self.runs.is_empty() {
            self.disk.sync_dir(&self.folder)?;
        }
        Ok(self.runs.values().flatten().map(|(_, meta)| *meta).collect())
    }

    /// Bytes of a table's SSTables.
    pub fn bytes_of(&self, table: TableId) -> u64 {
        self.runs.get(&table).into_iter().flatten().map(|(_, meta)| meta.bytes()).sum()
    }
}

impl Drop for Sorted {
    fn drop(&mut self) {
        // The next sort, and the next start of the node, try again.
        if self.folder == FOLDER {
            drop(remove_scratch(&*self.disk));
        }
    }
}
