//! The memory of small values in a memtable. The test is a binary of its own: it counts the allocations of the whole
//! process, so nothing else may run beside it.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests; the lint knows only functions marked so")]

use bytes::Bytes;
use kula_disk::log::Position;
use kula_lattice::{Cell, CellId, Context, Mutation, NewSibling, Partition, Row};
use kula_storage::engine::Memtable;
use kula_types::{Actor, ClusteringKey, ColumnId, Dot, Key, Mono, PartitionKey, TableId, Timestamp, Token};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use std::{alloc::System, ops::Bound};

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

const TABLE: TableId = TableId([1; 16]);
const KEYS: usize = 5_000;
const VALUE: &[u8] = &[7; 100];

/// A put to a last-writer-wins table: marker, value and an empty content type.
fn register(date: Timestamp, dot: Dot) -> Row {
    let cell = |body| Cell::put(Key::of(date, dot), None, Bytes::from_static(body));
    let cells = [(CellId::simple(ColumnId(1)), cell(VALUE)), (CellId::simple(ColumnId(2)), cell(&[]))];
    Row { marker: cell(&[]).lww, cells: cells.into_iter().collect(), ..Row::default() }
}

/// An `INSERT` of fifteen columns with 118 bytes in all.
fn fifteen_columns(date: Timestamp, dot: Dot) -> Row {
    let cell = |len: usize| Cell::put(Key::of(date, dot), None, Bytes::from_static(&VALUE[..len]));
    let cells = (0..15).map(|column| (CellId::simple(ColumnId(column)), cell(if column == 0 { 6 } else { 8 })));
    Row { marker: cell(0).lww, cells: cells.collect(), ..Row::default() }
}

fn sibling(date: Timestamp, dot: Dot) -> Row {
    let value = NewSibling { hlc: date, op_id: None, exp: None, body: Bytes::from_static(VALUE) };
    Row::of_cell(CellId::simple(ColumnId(1)), Cell::causal_put(&Context::default(), dot, dot.seq() - 1, value))
}

/// Memory of one key, in bytes.
#[derive(Debug)]
struct Memory {
    allocated: usize,
    counted: usize,
}

/// Writes keys of 16 bytes, and reads each once, because a read may allocate a reference count.
fn measure(row: fn(Timestamp, Dot) -> Row) -> Memory {
    let region = Region::new(ALLOCATOR);
    let mut memtable = Memtable::default();
    for sequence in 1..=KEYS as u64 {
        let mid = Dot::new(Actor(1), 0, sequence).unwrap();
        let token = Token(sequence.wrapping_mul(0x9E37_79B9_7F4A_7C15).cast_signed());
        let key = PartitionKey::copy_from(&u128::from(sequence).to_be_bytes());
        let delta = Partition::of_row(ClusteringKey::default(), row(Timestamp::from_micros(1).unwrap(), mid));
        let encoded = Mutation { table: TABLE, token, key, mid, previous: sequence - 1, delta }.encode();
        let until = Position { segment: 1, offset: 1 };
        memtable.join(until, Mutation::decode_lazily(&encoded).unwrap(), encoded.len(), Mono::default());
    }
    assert_eq!(memtable.scan(TABLE, Bound::Unbounded).filter(|(_, partition)| partition.has_values()).count(), KEYS);
    let change = region.change();
    Memory {
        allocated: (change.bytes_allocated - change.bytes_deallocated) / KEYS,
        counted: memtable.heap_bytes() / KEYS,
    }
}

/// Writes batches of 20 rows to one partition. Returns the memory of a row, and the allocations of the joins.
fn measure_batches(position: fn(u64) -> u64) -> (Memory, usize) {
    let (region, mut memtable, mut allocations) = (Region::new(ALLOCATOR), Memtable::default(), 0);
    for sequence in 1..=KEYS as u64 / 20 {
        let (mid, date) = (Dot::new(Actor(1), 0, sequence).unwrap(), Timestamp::from_micros(1).unwrap());
        let row = |row| (ClusteringKey::copy_from(&position(sequence * 20 + row).to_be_bytes()), register(date, mid));
        let delta = Partition { rows: (0..20).map(row).collect(), ..Partition::default() };
        let key = PartitionKey::copy_from(b"k");
        let encoded = Mutation { table: TABLE, token: Token(1), key, mid, previous: sequence - 1, delta }.encode();
        let (mutation, join) = (Mutation::decode_lazily(&encoded).unwrap(), Region::new(ALLOCATOR));
        memtable.join(Position { segment: 1, offset: 1 }, mutation, encoded.len(), Mono::default());
        allocations += join.change().allocations + join.change().reallocations;
    }
    let allocated = (region.change().bytes_allocated - region.change().bytes_deallocated) / KEYS;
    (Memory { allocated, counted: memtable.heap_bytes() / KEYS }, allocations)
}

#[test]
fn a_value_of_100_bytes_takes_less_than_500_and_all_of_it_is_counted() {
    let measured = [measure(register), measure(sibling), measure(fifteen_columns)];
    let (rising, falling) = (measure_batches(|at| at), measure_batches(|at| !at));
    let scattered = measure_batches(|at| at.wrapping_mul(0x9E37_79B9_7F4A_7C15));
    println!("{measured:?} {rising:?} {falling:?} {scattered:?}");
    for ((memory, allocations), bytes_max) in [(rising, 200), (falling, 260), (scattered, 290)] {
        assert!(memory.allocated <= memory.counted && memory.counted < bytes_max, "{memory:?}");
        assert!(allocations < KEYS / 2, "{allocations} allocations for {KEYS} rows of one partition");
    }
    for memory in measured {
        assert!(memory.allocated <= memory.counted && memory.counted < 500, "{memory:?}");
    }
}
