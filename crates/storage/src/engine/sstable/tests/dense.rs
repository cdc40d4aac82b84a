//! Dense blocks: their size for ordinary rows, and damage that a checksum does not catch.

use super::*;
use crate::engine::sstable::{Component, ScanLimits, dense, limits::BLOCK_BYTES_DEFAULT};
use kula_lattice::{Join, Row};
use kula_testkit::Random;

/// A row as `INSERT` writes it, at a timestamp in 2026.
fn inserted(number: u64, bodies: Vec<Vec<u8>>) -> Row {
    let micros = 1_790_000_000_000_000 + (number * 137).cast_signed();
    let key = Key::of(Timestamp::from_micros(micros).unwrap(), Dot::new(Actor(u64::MAX / 7), 0, number + 1).unwrap());
    let id = |column: u64| CellId::simple(ColumnId(column.wrapping_mul(0x9E37_79B9_7F4A_7C15)));
    let cells = (1..).zip(bodies).map(|(column, body)| (id(column), Cell::put(key, None, body.into())));
    Row { marker: Cell::put(key, None, bytes::Bytes::new()).lww, cells: cells.collect(), ..Row::default() }
}

pub(super) fn key_of(number: u64) -> DecoratedKey {
    let token = Token(number.wrapping_mul(0x9E37_79B9_7F4A_7C15).cast_signed());
    DecoratedKey::new(token, PartitionKey::copy_from(&number.to_be_bytes()))
}

/// Ten partitions with a timestamp as the clustering key and eight random bytes as the value.
fn series(rows: u64) -> Model {
    let mut model = Model::new();
    for number in 0..rows {
        let clustering = ClusteringKey::copy_from(&(1_790_000_000_000 + number * 100).to_be_bytes());
        let row = inserted(number, vec![noise(number, 8)]);
        model.entry(key_of(number % 10)).or_default().join(Partition::of_row(clustering, row));
    }
    model
}

/// Partitions of one row with fifteen columns of six random bytes.
fn fifteen_columns(rows: u64) -> Model {
    let row = |number| inserted(number, (0..15).map(|column| noise(number * 15 + column, 6)).collect());
    (0..rows).map(|number| (key_of(number), Partition::of_row(ClusteringKey::default(), row(number)))).collect()
}

pub(super) fn bytes_on_disk(model: &Model) -> u64 {
    let (disk, _, sstable) = table_of(options(BLOCK_BYTES_DEFAULT, Compression::Lz4), model);
    let found: Model = sstable.scan(Bound::Unbounded, ScanLimits::all()).map(Result::unwrap).collect();
    assert_eq!(found, *model);
    assert_eq!(sstable.verify(&disk, ""), Ok(()));
    disk.files().iter().map(|(_, bytes)| bytes).sum()
}

#[test]
fn a_row_takes_few_bytes_beside_its_values() {
    const ROWS: u64 = 4_000;
    for (model, value_bytes, other_bytes_max) in [(series(ROWS), 8, 8), (fifteen_columns(ROWS), 90, 30)] {
        let dense = bytes_on_disk(&model) / ROWS;
        assert!(dense <= value_bytes + other_bytes_max, "{dense} B a row");
    }
}

#[test]
fn damaged_streams_give_no_block_or_one_of_the_stated_length() {
    let mut model = small_model();
    model.extend(series(30).into_iter().chain(fifteen_columns(3)));
    let (disk, ..) = table_of(options(1 << 16, Compression::None), &model);
    let name = Component::Data.file_name("", FILE);
    let (_, file_bytes) = disk.files().into_iter().find(|(file, _)| *file == name).unwrap();
    let plain = disk.peek(&name, 64, usize::try_from(file_bytes).unwrap() - 64).unwrap();
    let mut streams = Vec::new();
    dense::split(&plain, &mut Vec::new(), &mut streams).unwrap();
    assert_eq!(dense::join(&streams, plain.len()).as_ref(), Some(&plain));
    let mut random = Random::new(3);
    for _ in 0..5_000 {
        let mut damaged = streams.clone();
        for _ in 0..=random.below(3) {
            let at = random.below(damaged.len());
            damaged[at] = *random.pick(&[0, 1, 0x7f, 0x80, 0xff, damaged[at] ^ 1, damaged[at] ^ 4]);
        }
        assert!(dense::join(&damaged, plain.len()).is_none_or(|block| block.len() == plain.len()));
    }
    assert!((0..streams.len()).all(|cut| dense::join(&streams[..cut], plain.len()).is_none()));
}
