//! The work for a few rows does not depend on the size of their partition, in memory and on disk. Work is counted in bytes
//! allocated and in reads of the disk. A binary of its own, with one test: it counts the allocations of the whole process.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests; the lint knows only functions marked so")]

use bytes::Bytes;
use kula_clock::ManualClock;
use kula_disk::{SimDisk, log::Loss, sim::Target};
use kula_lattice::{Cell, CellId, Mutation, Partition, RangeFloors, Row, Slice, SliceLimit};
use kula_storage::{
    OpenedStorage, StorageConfig, StorageError,
    engine::{Incoming, IncompleteReads, PageBudget, Shard},
    limits::WIDE_BYTES,
    open,
};
use kula_types::{
    Actor, ClusteringKey, ColumnId, DecoratedKey, Dot, Key, Mono, PartitionKey, TableId, Timestamp, Token,
};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use std::{alloc::System, ops::Bound, sync::Arc};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const TABLE: TableId = TableId([1; 16]);
/// Rows of the smaller partition, which is wide in memory and on disk too, and of the larger one.
const SIZES: [u32; 2] = [4_000, 40_000];
/// Date of what is stored. The writes of the test are dated below it, as by a slow clock.
const STORED_AT: i64 = 1_000;

fn key() -> DecoratedKey {
    DecoratedKey::new(Token(7), PartitionKey::copy_from(b"wide"))
}

fn position(row: u32) -> ClusteringKey {
    ClusteringKey::copy_from(&row.to_be_bytes())
}

fn at(micros: i64) -> Timestamp {
    Timestamp::from_micros(micros).unwrap()
}

fn mutation(delta: Partition) -> Mutation {
    let DecoratedKey { token, key } = key();
    Mutation { table: TABLE, token, key, mid: Dot::new(Actor(1), 0, 1).unwrap(), previous: 0, delta }
}

fn row(micros: i64) -> Row {
    let written = Key::of(at(micros), Dot::new(Actor(1), 0, 1).unwrap());
    Row::of_cell(CellId::simple(ColumnId(1)), Cell::put(written, None, Bytes::from(vec![7; 100])))
}

fn deleted(rows: Slice, micros: i64) -> RangeFloors {
    RangeFloors::one(rows.from, rows.to, Key::delete_at(at(micros)))
}

/// A shard with one partition, and a range delete after every fourth of its rows.
struct Stored {
    disk: SimDisk,
    storage: OpenedStorage,
    rows: u32,
}

#[derive(Debug)]
struct Work {
    allocated_bytes: usize,
    disk_reads: u64,
}

/// Something that is done to the rows about this one.
type Task = fn(&Shard, u32);

impl Stored {
    fn new(rows: u32) -> Stored {
        Stored::flushed_every(u32::MAX, rows)
    }

    /// Each `sstable_rows` successive rows, a multiple of 1,000, become an SSTable.
    fn flushed_every(sstable_rows: u32, rows: u32) -> Stored {
        let (disk, config) = (SimDisk::new(1), StorageConfig { shards: Some(1), ..StorageConfig::default() });
        let mut storage = open(Arc::new(disk.clone()), &config, &ManualClock::at(at(1)), Loss::Refuse).unwrap();
        for first in (0..rows).step_by(1_000) {
            let mut delta = Partition::default();
            for number in first..first + 1_000 {
                delta.rows.insert(position(number), row(STORED_AT + i64::from(number / sstable_rows)));
            }
            for number in (first..first + 1_000).step_by(4) {
                let (from, to) = (Bound::Excluded(position(number)), Bound::Excluded(position(number + 1)));
                delta.ranges.cover(from, to, Key::delete_at(at(STORED_AT)));
            }
            let write = mutation(delta);
            let encoded = write.encode();
            storage.engine.apply(vec![(write, encoded)]).unwrap();
            if (first + 1_000).is_multiple_of(sstable_rows) {
                storage.engine.flush(0).unwrap();
            }
        }
        Stored { disk, storage, rows }
    }

    fn shard(&self) -> &Shard {
        &self.storage.engine.shards[0]
    }

    fn work(&self, task: Task) -> Work {
        let (region, reads) = (Region::new(ALLOCATOR), self.disk.calls(Target::Read));
        task(self.shard(), self.rows / 2);
        Work { allocated_bytes: region.change().bytes_allocated, disk_reads: self.disk.calls(Target::Read) - reads }
    }

    /// Reads the partition as a new owner does.
    fn comes_in_parts(&self) {
        let (mut rest, mut rows) = (Some(ClusteringKey::default()), 0..self.rows);
        while let Some(from) = rest {
            let part = self
                .shard()
                .begin_read_part(TABLE, key(), from, kula_storage::engine::IncompleteReads::Refused)
                .unwrap()
                .run()
                .unwrap();
            for (_, partition) in &part.rows {
                assert!(partition.heap_bytes() < 16 * WIDE_BYTES, "{} bytes", partition.heap_bytes());
                assert!(partition.rows.keys().all(|found| Some(found) == rows.next().map(position).as_ref()));
            }
            rest = part.rest;
        }
        assert!(rows.is_empty(), "the rows {rows:?} are missing");
    }
}

fn ten_rows(shard: &Shard, slice: &Slice, is_reverse: bool) {
    let page = shard.read_page(TABLE, &key(), slice, SliceLimit { rows: 10, bytes: 1 << 20, is_reverse }).unwrap();
    assert_eq!(page.partition.rows.len(), 10);
}

fn is_outranked(shard: &Shard, delta: Partition) -> bool {
    let write = Incoming { mutation: &mutation(delta), bytes: 100, began: Some(Mono::from_millis(1 << 40)) };
    let refusal = shard.refuses(&write, usize::MAX, 0, (&"shard".into(), None));
    matches!(refusal, Some(StorageError::Outranked { date }) if date == at(STORED_AT))
}

const TASKS: [(&str, Task); 9] = [
    ("one row", |shard, row| {
        assert_eq!(shard.read(TABLE, &key(), &Slice::row(position(row))).unwrap().rows.len(), 1);
    }),
    ("ten rows", |shard, row| {
        ten_rows(shard, &Slice { from: Bound::Included(position(row / 2)), to: Bound::Unbounded }, false);
    }),
    ("the last ten rows", |shard, _| ten_rows(shard, &Slice::all(), true)),
    ("a late write of a row", |shard, number| {
        assert!(is_outranked(shard, Partition::of_row(position(number), row(1))))
    }),
    ("a late write of static cells", |shard, _| {
        assert!(!is_outranked(shard, Partition { statics: Some(Box::new(row(1))), ..Partition::default() }));
    }),
    ("a late write of rows far apart", |shard, number| {
        let rows = [1, number].map(|number| (position(number), row(1))).into_iter().collect();
        assert!(is_outranked(shard, Partition { rows, ..Partition::default() }));
    }),
    ("a late delete of a range", |shard, row| {
        let rows = Slice { from: Bound::Included(position(row + 1)), to: Bound::Excluded(position(row + 3)) };
        assert!(is_outranked(shard, Partition { ranges: deleted(rows, 1), ..Partition::default() }));
    }),
    ("a late delete of the partition", |shard, _| {
        assert!(is_outranked(shard, Partition { floor: Some(Key::delete_at(at(1))), ..Partition::default() }));
    }),
    ("a page of partitions", |shard, _| {
        let page =
            shard.read_range(TABLE, DecoratedKey::before(Token::MIN), Token::MAX, PageBudget::default()).unwrap();
        assert_eq!((page.rows.len(), page.resume, page.rest), (0, Some(key()), Some(ClusteringKey::default())));
    }),
];

/// The rows of a time series lie in SSTables one behind the other, and a page needs the rows of only one or two.
fn a_page_decodes_few_rows_that_it_leaves_out() {
    fn page(shard: &Shard, rows: usize, bytes: usize, is_reverse: bool) -> usize {
        shard
            .read_page(TABLE, &key(), &Slice::all(), SliceLimit { rows, bytes, is_reverse })
            .unwrap()
            .partition
            .rows
            .len()
    }
    let [few, many] = [4_000, 24_000].map(|rows| Stored::flushed_every(2_000, rows));
    let allocated_bytes = |stored: &Stored, rows, bytes, is_reverse| {
        let region = Region::new(ALLOCATOR);
        page(stored.shard(), rows, bytes, is_reverse);
        region.change().bytes_allocated
    };
    for is_reverse in [false, true] {
        // The first reads fill the cache.
        let [rows, _] = [&few, &many].map(|stored| page(stored.shard(), usize::MAX, WIDE_BYTES, is_reverse));
        let needed = allocated_bytes(&few, rows, usize::MAX, is_reverse);
        let by_bytes = allocated_bytes(&few, usize::MAX, WIDE_BYTES, is_reverse);
        assert!(by_bytes <= needed * 3 / 2, "{by_bytes} bytes for {rows} rows, which need {needed}");
        let of_many = allocated_bytes(&many, rows, usize::MAX, is_reverse);
        assert!(of_many <= needed * 2, "{of_many} bytes with 12 SSTables, and {needed} with 2");
    }
}

fn rows_of_a_deleted_partition_take_no_room_in_a_page() {
    let mut stored = Stored::flushed_every(1_000, 1_000);
    let delete = Partition { floor: Some(Key::delete_at(at(STORED_AT + 1))), ..Partition::default() };
    let rows = (1_000..2_000).map(|number| (position(number), row(STORED_AT + 2))).collect();
    for write in [delete, Partition { rows, ..Partition::default() }].map(mutation) {
        let encoded = write.encode();
        stored.storage.engine.apply(vec![(write, encoded)]).unwrap();
        stored.storage.engine.flush(0).unwrap();
    }
    let page = stored.shard().read_page(TABLE, &key(), &Slice::all(), SliceLimit { rows: 10, ..SliceLimit::NONE });
    assert_eq!(page.unwrap().partition.rows.keys().next(), Some(&position(1_000)));
}

/// Partitions of all widths, whose rows are spread over the memtable and up to three SSTables.
fn a_scan_finds_a_wide_partition_without_reading_its_rows() {
    const ROWS: [u32; 8] = [1, 900, 0, 3, 2_400, 900, 60, 900];
    let key_of = |index: usize| DecoratedKey::new(Token(index.try_into().unwrap()), key().key);
    let check = |shard: &Shard, parts: u32| {
        for (from, through) in (0..=ROWS.len()).flat_map(|from| [(from, from), (from, ROWS.len())]) {
            let (after, last) =
                (from.checked_sub(1).map_or(DecoratedKey::before(Token::MIN), key_of), key_of(through).token);
            let begin = || {
                shard
                    .begin_read_range(TABLE, after.clone(), last, PageBudget::of(9, 1), IncompleteReads::Refused)
                    .unwrap()
            };
            // The whole read brings the blocks into the cache.
            let (whole, read) = (begin().run().unwrap(), begin());
            let region = Region::new(ALLOCATOR);
            let page = read.page_without_rows();
            assert!(region.change().bytes_allocated < WIDE_BYTES / 4, "{:?}", region.change());
            let rows = ROWS.iter().take(through + 1).skip(from).find(|rows| **rows > 0);
            match rows.map(|rows| rows * parts / 3) {
                None | Some(800..) => assert_eq!(page, Some(whole), "{from} to {through}"),
                Some(_) => assert!(page.is_none_or(|page| page == whole), "{from} to {through}"),
            }
        }
    };
    let mut stored = Stored::new(0);
    for part in 0..3 {
        for (index, count) in ROWS.into_iter().enumerate().filter(|(_, count)| *count > part) {
            let rows = (part..count).step_by(3).map(|number| (position(number), row(STORED_AT))).collect();
            let write = Mutation { token: key_of(index).token, ..mutation(Partition { rows, ..Partition::default() }) };
            let encoded = write.encode();
            stored.storage.engine.apply(vec![(write, encoded)]).unwrap();
        }
        check(stored.shard(), part + 1);
        stored.storage.engine.flush(0).unwrap();
        check(stored.shard(), part + 1);
    }
}

#[test]
fn a_partition_of_ten_times_the_rows_and_range_deletes_takes_no_more_work() {
    a_page_decodes_few_rows_that_it_leaves_out();
    rows_of_a_deleted_partition_take_no_room_in_a_page();
    a_scan_finds_a_wide_partition_without_reading_its_rows();
    let [mut small, mut large] = SIZES.map(Stored::new);
    for place in ["in memory", "on disk"] {
        for (name, task) in TASKS {
            let (little, much) = (small.work(task), large.work(task));
            let is_alike = much.allocated_bytes <= 2 * little.allocated_bytes + (64 << 10)
                && much.disk_reads <= little.disk_reads + 3;
            assert!(is_alike, "{name}, {place}: {little:?}, and in the large partition {much:?}");
        }
        large.comes_in_parts();
        for stored in [&mut small, &mut large] {
            stored.storage.engine.flush(0).unwrap();
        }
    }
}
