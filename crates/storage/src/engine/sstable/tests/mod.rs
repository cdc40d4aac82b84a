//! Properties of whole tables, on a simulated disk, against a `BTreeMap` of what was written.

mod damage;
mod dense;
mod fetch;
mod golden;
mod narrow;
mod one_file;
mod paged_filter;
mod parts;
mod rebuild;
mod round_trip;
mod wide;

use super::{Compression, FileId, Sstable, SstableError, SstableMeta, SstableWriter, WriteOptions};
use kula_disk::SimDisk;
use kula_lattice::{Cell, CellId, Partition};
use kula_types::{Actor, ClusteringKey, ColumnId, DecoratedKey, Dot, Key, PartitionKey, TableId, Timestamp, Token};
use std::{collections::BTreeMap, ops::Bound};

type Model = BTreeMap<DecoratedKey, Partition>;

const FILE: FileId = FileId([0xa1; 16]);
const GENERATION: u64 = 7;

fn options(block_bytes: usize, compression: Compression) -> WriteOptions {
    WriteOptions { block_bytes, ..WriteOptions::new(TableId([5; 16]), compression) }
}

fn write(
    disk: &SimDisk,
    file: FileId,
    generation: u64,
    options: WriteOptions,
    model: &Model,
) -> Result<SstableMeta, SstableError> {
    let mut writer = SstableWriter::create(disk, "", file, generation, options)?;
    for (key, partition) in model {
        writer.add(key, partition)?;
    }
    writer.finish()
}

/// A table of `model`, whose partitions are not empty, on a disk of its own. Each component is a file.
fn table_of(options: WriteOptions, model: &Model) -> (SimDisk, SstableMeta, Sstable) {
    table_on(SimDisk::new(1).keeping_files_apart(), options, model)
}

fn table_on(disk: SimDisk, options: WriteOptions, model: &Model) -> (SimDisk, SstableMeta, Sstable) {
    let meta = write(&disk, FILE, GENERATION, options, model).unwrap();
    let sstable = Sstable::open(&disk, "", &meta).unwrap();
    (disk, meta, sstable)
}

/// A register in a column of its own, distinct for each `number`.
fn register(number: u64, body: impl Into<bytes::Bytes>) -> (CellId, Cell) {
    let micros = i64::try_from(number).unwrap();
    let key = Key::of(Timestamp::from_micros(micros).unwrap(), Dot::new(Actor(9), 0, number + 1).unwrap());
    (CellId::simple(ColumnId(1)), Cell::put(key, None, body.into()))
}

fn one_row(clustering: &[u8], number: u64, body: impl Into<bytes::Bytes>) -> Partition {
    let (id, cell) = register(number, body);
    Partition::of_cell(ClusteringKey::copy_from(clustering), id, cell)
}

/// Bytes that neither repeat nor compress.
fn noise(seed: u64, length: usize) -> Vec<u8> {
    let mut random = kula_testkit::Random::new(seed);
    let mut bytes = Vec::with_capacity(length + 8);
    while bytes.len() < length {
        bytes.extend_from_slice(&random.next().to_le_bytes());
    }
    bytes.truncate(length);
    bytes
}

/// A small table with everything in it: several blocks, a partition over several of them with deletes of ranges, headers,
/// raw and packed blocks.
fn small_model() -> Model {
    let mut model = Model::new();
    for number in 0..12u64 {
        let token = Token(i64::try_from(number).unwrap() * (i64::MAX / 20) - i64::MAX / 4);
        let body = if number % 3 == 0 { vec![b'x'; 60] } else { noise(number, 40) };
        model.insert(
            DecoratedKey::new(token, PartitionKey::copy_from(&number.to_be_bytes())),
            one_row(b"", number, body),
        );
    }
    let token = model.keys().nth(6).unwrap().token;
    let mut wide =
        Partition { floor: Some(Key::delete_at(Timestamp::from_micros(-5).unwrap())), ..Partition::default() };
    for row in 0..20u64 {
        let (id, cell) = register(100 + row, noise(row, 20));
        wide.rows.insert(ClusteringKey::copy_from(&[b'r', row.to_le_bytes()[0]]), kula_lattice::Row::of_cell(id, cell));
    }
    for (from, to, micros) in [(0, 2, 1), (2, 13, 2), (14, 200, 3)] {
        let [from, to] = [from, to].map(|row| Bound::Excluded(ClusteringKey::copy_from(&[b'r', row])));
        wide.ranges.cover(from, to, Key::delete_at(Timestamp::from_micros(micros).unwrap()));
    }
    model.insert(DecoratedKey::new(token, PartitionKey::copy_from(b"wide\0key")), wide);
    model
}
