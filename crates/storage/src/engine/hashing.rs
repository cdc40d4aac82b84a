//! Hashes a range of partitions for a comparison, on a reader's thread (`docs/mechanism/repair.md`).
//!
//! The SSTables are read as a merge reads them: each block once, and a wide partition in pieces.

use super::{
    compared::{ComparedRead, Counted, Reduction, stored_bytes},
    reading::{PageRead, RangeRead},
    scan::{Scan, ScanOptions},
    sstable::{Meter, Sstable},
};
use crate::{StorageError, limits};
use kula_lattice::{Partition, RowDigests, Slice};
use kula_types::{ClusteringKey, DecoratedKey, Key, Token};
use std::{ops::Bound, sync::Arc};
use xxhash_rust::xxh3::Xxh3Default;

/// The terms on which a range is hashed. Sizes are bytes on disk.
#[derive(Clone, Copy, Debug)]
pub struct HashTerms {
    /// The floor of the table's latest truncate, as the asker knows it.
    pub floor: Option<Key>,
    /// Size after which no further partition is begun.
    pub bytes_max: usize,
    /// Size above which a partition is not hashed.
    pub partition_bytes_max: u64,
}

/// A partition as a leaf counts it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hashed {
    pub token: Token,
    pub hash: u128,
    /// Size in memory.
    pub bytes: usize,
    pub may_be_purged: bool,
}

#[derive(Debug, Default)]
pub struct HashedPage {
    /// The partitions whose normal form is not empty, in ascending order.
    pub partitions: Vec<Hashed>,
    /// The last key that the page covers; None if the range was read to its end.
    pub resume: Option<DecoratedKey>,
    /// Whether the partition `resume` is left out, because it is too large or is wide in a memtable.
    pub is_wide: bool,
}

/// The partition that is being hashed.
struct Open {
    /// The partition's tombstone, which only its first piece has.
    floor: Option<Key>,
    from: ClusteringKey,
    digests: RowDigests,
    sum: Option<u128>,
    bytes: usize,
    may_be_purged: bool,
}

impl Hashed {
    /// The hash of a partition from the sum of its digests. The key keeps equal rows of two partitions from cancelling out.
    pub fn hash_of(sum: u128, key: &DecoratedKey) -> u128 {
        let key = key.key.as_bytes();
        let mut short = [0; 128];
        if let Some(both) = short.get_mut(..16 + key.len()) {
            both[..16].copy_from_slice(&sum.to_le_bytes());
            both[16..].copy_from_slice(key);
            return xxhash_rust::xxh3::xxh3_128(both);
        }
        let mut hash = Xxh3Default::new();
        hash.update(&sum.to_le_bytes());
        hash.update(key);
        hash.digest128()
    }
}

impl ComparedRead {
    /// Hashes the first partitions of a range. May wait for the device.
    pub fn hash(self, terms: HashTerms) -> Result<Counted<HashedPage>, StorageError> {
        let PageRead::Whole(read) = self.read else { unreachable!("only whole partitions are hashed") };
        let meter = Meter::start();
        let answer = hash_range(read, &self.reduction, terms, &meter)?;
        let read = stored_bytes(meter.bytes(), self.memtable_bytes);
        // A partition that is left out is read again in parts, which pay for it.
        let stored_bytes =
            if answer.is_wide { read.min(answer.partitions.iter().map(|it| it.bytes).sum()) } else { read };
        Ok(Counted { answer, stored_bytes, left_out_bytes: 0 })
    }
}

fn hash_range(
    read: RangeRead,
    reduction: &Reduction,
    terms: HashTerms,
    meter: &Meter,
) -> Result<HashedPage, StorageError> {
    let RangeRead { shard, table, after, through, damage, memory, sstables, .. } = read;
    damage.map_or(Ok(()), Err)?;
    let options = ScanOptions { piece_bytes: limits::MERGE_READ_BYTES, ..ScanOptions::default() };
    let mut scan = Scan::new(options, shard, table, Bound::Excluded(after), through, sstables.iter().map(|it| &**it));
    scan.add(memory.rows.into_iter().map(|(key, partition)| Ok((key, Some(partition)))));
    // The memtables may have more after the end of their page, so this page ends there too.
    let mut page = HashedPage { partitions: Vec::new(), resume: memory.resume, is_wide: memory.rest.is_some() };
    let (mut open, mut count) = (None::<Open>, 0);
    while let Some(scanned) = scan.next() {
        let (key, mut piece) = scanned.map_err(|failed| failed.error)?;
        let rest = scan.rest_of_partition().cloned();
        if open.is_none() {
            if page.resume.as_ref().is_some_and(|end| key > *end || (key == *end && page.is_wide)) {
                break;
            }
            if rest.is_some() && size_on_disk(reduction, &sstables, &key)? > terms.partition_bytes_max {
                return Ok(HashedPage { resume: Some(key), is_wide: true, ..page });
            }
        }
        let mut partition = open.take().unwrap_or_else(|| Open::new(&piece, terms.floor));
        piece.floor = partition.floor;
        reduction.apply(&key, &mut piece)?;
        partition.add(&piece, rest.clone(), terms.floor);
        kula_resources::courtesy::offer();
        if rest.is_some() {
            open = Some(partition);
            continue;
        }
        let Open { sum, bytes, may_be_purged, .. } = partition;
        page.partitions.extend(sum.map(|sum| Hashed {
            token: key.token,
            hash: Hashed::hash_of(sum, &key),
            bytes,
            may_be_purged,
        }));
        count += 1;
        if count >= limits::HASHED_PARTITIONS_MAX || meter.bytes() >= terms.bytes_max as u64 {
            return Ok(HashedPage { resume: Some(key), is_wide: false, ..page });
        }
    }
    Ok(page)
}

fn size_on_disk(reduction: &Reduction, sstables: &[Arc<Sstable>], key: &DecoratedKey) -> Result<u64, StorageError> {
    let sum: Result<u64, _> = sstables.iter().map(|sstable| sstable.stored_bytes_of(key)).sum();
    sum.map_err(|error| StorageError::of_sstable(reduction.shard, reduction.table, error))
}

impl Open {
    fn new(first_piece: &Partition, table_floor: Option<Key>) -> Open {
        Open {
            floor: first_piece.floor,
            from: ClusteringKey::default(),
            digests: RowDigests::new(table_floor),
            sum: None,
            bytes: size_of::<Partition>(),
            may_be_purged: false,
        }
    }

    /// Adds the piece that ends before `rest`.
    fn add(&mut self, piece: &Partition, rest: Option<ClusteringKey>, table_floor: Option<Key>) {
        let head = piece.head_digest(table_floor).filter(|_| self.from.as_bytes().is_empty()).map(|it| it.0);
        let from = std::mem::replace(&mut self.from, rest.clone().unwrap_or_default());
        let slice = Slice { from: Bound::Included(from), to: rest.map_or(Bound::Unbounded, Bound::Excluded) };
        self.sum =
            [self.sum, head, self.digests.next_sum(piece, &slice)].into_iter().flatten().reduce(u128::wrapping_add);
        self.bytes += piece.heap_bytes();
        self.may_be_purged = self.may_be_purged || piece.may_be_purged();
    }
}
