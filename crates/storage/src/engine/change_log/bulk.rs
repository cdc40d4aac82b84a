//! The files that hold the changes of restores and repairs, by table. The log has only a pointer to each block of them.
//!
//! A pointer has the checksum of its block, so these files need no recovery. A block that is trimmed, damaged or was never
//! written is a hole for the readers of its table and tokens, and for no other.

use super::record::{self, Pointer};
use crate::engine::layout::CHANGE_BULK;
use bytes::Bytes;
use kula_disk::{Access, Disk, DiskError, log::Position};
use kula_lattice::Mutation;
use kula_types::{TableId, Token};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

pub(super) struct BulkFiles {
    disk: Arc<dyn Disk>,
    /// The files of each table, oldest first. Invariant: no list is empty.
    tables: BTreeMap<TableId, VecDeque<BulkFile>>,
    next_number: u64,
}

struct BulkFile {
    number: u64,
    bytes: u64,
    /// The segment of the log that was the newest at each append. The pointers lie in it or in the next one.
    segment: u64,
    /// The record with the last pointer; None if this process has written none.
    pointed_from: Option<Position>,
    /// Whether blocks may be appended.
    is_open: bool,
}

fn name(table: TableId, number: u64, segment: u64) -> String {
    format!("{CHANGE_BULK}/{number:016x}-{segment:016x}-{:032x}", u128::from_be_bytes(table.0))
}

fn parse(name: &str) -> Option<(TableId, u64, u64)> {
    let (number, rest) = name.split_once('-')?;
    let (segment, table) = rest.split_once('-')?;
    let table = TableId(u128::from_str_radix(table, 16).ok()?.to_be_bytes());
    Some((table, u64::from_str_radix(number, 16).ok()?, u64::from_str_radix(segment, 16).ok()?))
}

fn bytes_of<'a>(files: impl IntoIterator<Item = &'a BulkFile>) -> u64 {
    files.into_iter().map(|file| file.bytes).sum()
}

impl BulkFiles {
    pub fn new(disk: Arc<dyn Disk>) -> BulkFiles {
        BulkFiles { disk, tables: BTreeMap::new(), next_number: 1 }
    }

    /// Finds the files of earlier processes.
    pub fn find(&mut self) {
        for (table, number, segment) in
            self.disk.list(CHANGE_BULK).unwrap_or_default().iter().filter_map(|it| parse(it))
        {
            let bytes = self.disk.open(&name(table, number, segment), Access::Read).and_then(|file| file.len());
            let file = BulkFile { number, bytes: bytes.unwrap_or(0), segment, pointed_from: None, is_open: false };
            self.tables.entry(table).or_default().push_back(file);
            self.next_number = number.saturating_add(1);
        }
    }

    pub fn bytes(&self) -> u64 {
        bytes_of(self.tables.values().flatten())
    }

    /// Stores blocks of one table's mutations durably. After a failure the pointers lead nowhere.
    pub fn store(&mut self, table: TableId, blocks: &[&[Bytes]], segment: u64, file_bytes: u64) -> Vec<Pointer> {
        let files = self.tables.entry(table).or_default();
        let open = files.pop_back_if(|file| file.is_open && file.segment == segment && file.bytes < file_bytes);
        let mut file = open.unwrap_or_else(|| {
            let number = self.next_number;
            self.next_number = number.saturating_add(1);
            BulkFile { number, bytes: 0, segment, pointed_from: None, is_open: true }
        });
        let (mut bytes, mut pointers) = (Vec::new(), Vec::new());
        for block in blocks {
            let start = bytes.len();
            record::encode_mutations(block, &mut bytes);
            let tokens = || block.iter().filter_map(Mutation::token_of);
            pointers.push(Pointer {
                table,
                tokens: tokens().min().unwrap_or(Token::MIN)..=tokens().max().unwrap_or(Token::MAX),
                file: file.number,
                segment,
                offset: file.bytes + start as u64,
                bytes: u32::try_from(bytes.len() - start).unwrap_or(0),
                checksum: xxhash_rust::xxh3::xxh3_64(&bytes[start..]),
            });
        }
        file.is_open = append(&*self.disk, &name(table, file.number, segment), &bytes, file.bytes).is_ok();
        file.bytes += bytes.len() as u64;
        files.push_back(file);
        pointers
    }

    /// Notes the record that has the last pointer of a `store`.
    pub fn pointed_from(&mut self, table: TableId, position: Position) {
        if let Some(file) = self.tables.get_mut(&table).and_then(VecDeque::back_mut) {
            file.pointed_from = Some(position);
        }
    }

    /// The bytes of a block; None if they are lost.
    pub fn load(&self, pointer: &Pointer) -> Result<Option<Vec<u8>>, DiskError> {
        let mut block = vec![0; pointer.bytes as usize];
        let file = self.disk.open(&name(pointer.table, pointer.file, pointer.segment), Access::Read);
        match file.and_then(|file| file.read_exact_at(&mut block, pointer.offset)) {
            Ok(()) => Ok(Some(block).filter(|block| xxhash_rust::xxh3::xxh3_64(block) == pointer.checksum)),
            Err(DiskError::NotFound { .. } | DiskError::UnexpectedEnd { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Bytes of a table's files to which a record after this position points.
    pub fn bytes_after(&self, table: TableId, read: Position) -> u64 {
        bytes_of(self.tables.get(&table).into_iter().flatten().filter(|file| file.pointed_from > Some(read)))
    }

    /// Deletes the files to which no segment from this one on points.
    pub fn delete_before(&mut self, first_segment: u64) {
        let last_segment = |file: &BulkFile| file.pointed_from.map_or(file.segment.saturating_add(1), |at| at.segment);
        for table in Vec::from_iter(self.tables.keys().copied()) {
            while self.delete_oldest_if(table, |file| last_segment(file) < first_segment) {}
        }
    }

    /// Deletes the oldest file of the table that has most, unless that table's slowest reader, whose position `read` gives,
    /// still needs it. No smaller table pays for that reader. Returns whether a file was deleted.
    pub fn delete_of_largest(&mut self, read: impl Fn(TableId) -> Option<Position>) -> bool {
        let largest = self.tables.iter().max_by_key(|(_, files)| bytes_of(*files)).map(|(table, _)| *table);
        largest.is_some_and(|table| {
            self.delete_oldest_if(table, |file| read(table).is_none_or(|read| file.pointed_from <= Some(read)))
        })
    }

    pub fn tables(&self) -> impl Iterator<Item = TableId> {
        self.tables.keys().copied()
    }

    fn delete_oldest_if(&mut self, table: TableId, is_due: impl Fn(&BulkFile) -> bool) -> bool {
        let Some(files) = self.tables.get_mut(&table) else { return false };
        let unlink = |file: &BulkFile| self.disk.unlink(&name(table, file.number, file.segment));
        let deleted =
            files.pop_front_if(|it| is_due(it) && matches!(unlink(it), Ok(()) | Err(DiskError::NotFound { .. })));
        if files.is_empty() {
            self.tables.remove(&table);
        }
        deleted.is_some()
    }
}

/// A file is open only during the call, so that a repair of many tables holds no descriptors.
fn append(disk: &dyn Disk, name: &str, bytes: &[u8], offset: u64) -> Result<(), DiskError> {
    let is_new = offset == 0;
    if is_new && !disk.exists(CHANGE_BULK)? {
        disk.create_dir(CHANGE_BULK)?;
    }
    let file = if is_new { disk.create(name)? } else { disk.open(name, Access::ReadWrite)? };
    file.write_at(bytes, offset)?;
    file.sync_data()?;
    if is_new { disk.sync_dir(CHANGE_BULK).and_then(|()| disk.sync_dir("")) } else { Ok(()) }
}
