//! Large things: partitions over many blocks, values of megabytes, entries longer than a frame.

use super::*;
use crate::engine::sstable::{Scan, ScanLimits, limits::FRAME_PLAIN_BYTES_MAX};
use kula_lattice::{Join, RangeFloors, Row, Slice, SliceLimit};
use std::ops::Bound;

const ROWS: u32 = 10_000;

fn clustering(number: u32) -> ClusteringKey {
    ClusteringKey::copy_from(&number.to_be_bytes())
}

fn key(token: i64) -> DecoratedKey {
    DecoratedKey::new(Token(token), PartitionKey::copy_from(format!("partition {token}").as_bytes()))
}

fn wide() -> Partition {
    let floor = |micros| Key::delete_at(Timestamp::from_micros(micros).unwrap());
    let rows = (0..ROWS).map(|number| {
        let (id, cell) = register(number.into(), noise(number.into(), 30));
        (clustering(number), Row::of_cell(id, cell))
    });
    let (id, cell) = register(3, "static");
    Partition {
        floor: Some(floor(-10)),
        statics: Some(Box::new(Row::of_cell(id, cell))),
        ranges: RangeFloors::one(Bound::Included(clustering(100)), Bound::Excluded(clustering(9_000)), floor(-5)),
        rows: rows.collect(),
    }
}

/// A delete of each range between two neighbouring rows, all of them different.
fn deletes_between_rows() -> RangeFloors {
    let mut ranges = RangeFloors::new();
    for number in 0..ROWS {
        let floor = Key::delete_at(Timestamp::from_micros(number.into()).unwrap());
        ranges.cover(Bound::Excluded(clustering(number)), Bound::Excluded(clustering(number + 1)), floor);
    }
    ranges
}

fn model() -> Model {
    let narrow = || one_row(b"", 1, "narrow");
    Model::from([(key(-1), narrow()), (key(0), wide()), (key(1), narrow())])
}

#[test]
fn slices_of_a_wide_partition_are_its_clips_and_read_few_blocks() {
    let model = model();
    let (disk, _, sstable) =
        table_of(options(4096 / super::super::limits::DENSE_BLOCK_FACTOR, Compression::Lz4), &model);
    assert!(sstable.statistics().blocks > 100);
    let all = &model[&key(0)];
    let bounds = [0, 1, 100, 5_000, 5_077, 9_999, 10_000, u32::MAX];
    for (from, to) in bounds.iter().flat_map(|from| bounds.iter().map(move |to| (*from, *to))) {
        for slice in [
            Slice { from: Bound::Included(clustering(from)), to: Bound::Included(clustering(to)) },
            Slice { from: Bound::Excluded(clustering(from)), to: Bound::Excluded(clustering(to)) },
            Slice { from: Bound::Included(clustering(from)), to: Bound::Unbounded },
        ] {
            // Every other kind of slice is short: comparing thousands of rows takes longer than reading them.
            if slice.to != Bound::Unbounded && from < to && to - from > 1_000 && from != 100 {
                continue;
            }
            assert_eq!(sstable.get(&key(0), &slice), Ok(Some(all.clone().clip(&slice))), "{slice:?}");
        }
    }
    let before = disk.calls(kula_disk::sim::Target::Read);
    sstable.get(&key(0), &Slice::row(clustering(7_000))).unwrap();
    let reads = disk.calls(kula_disk::sim::Target::Read) - before;
    assert!(reads <= 4, "two index blocks, the header's block, the row's block; not {reads}");
    assert_eq!(sstable.verify(&disk, ""), Ok(()));
}

#[test]
fn a_slice_beside_many_range_deletes_reads_few_blocks_more_than_its_rows_fill() {
    let with_rows = Partition { ranges: deletes_between_rows(), ..wide() };
    let model = Model::from([
        (key(0), with_rows.clone()),
        (key(1), Partition { rows: kula_lattice::SortedMap::default(), ..with_rows }),
    ]);
    let (disk, _, sstable) = table_of(options(4096, Compression::None), &model);
    let blocks_of_100 = sstable.statistics().blocks * 100 / u64::from(ROWS);
    for (key, partition) in &model {
        for from in [0, 3_000, 9_900] {
            let slice = Slice { from: Bound::Included(clustering(from)), to: Bound::Excluded(clustering(from + 100)) };
            let before = disk.calls(kula_disk::sim::Target::Read);
            let found = sstable.get(key, &slice).unwrap().unwrap();
            let reads = disk.calls(kula_disk::sim::Target::Read) - before;
            assert!(found == partition.clone().clip(&slice), "{from}");
            assert!(reads <= blocks_of_100 + 4, "{reads} reads, {blocks_of_100} blocks");
        }
        assert!(sstable.get(key, &Slice::all()).unwrap().as_ref() == Some(partition));
    }
    assert_eq!(sstable.verify(&disk, ""), Ok(()));
}

#[test]
fn a_page_from_either_end_reads_few_blocks_more_than_its_rows_fill() {
    let with_deletes = Partition { ranges: deletes_between_rows(), ..wide() };
    let model = Model::from([(key(0), wide()), (key(1), with_deletes)]);
    let (disk, _, sstable) = table_of(options(4096, Compression::None), &model);
    let blocks_of_100 = sstable.statistics().blocks * 100 / u64::from(2 * ROWS) + 1;
    for (key, partition) in &model {
        for (row, is_reverse) in [(0, false), (3_000, false), (3_000, true), (9_999, true)] {
            let from_here = Bound::Included(clustering(row));
            let slice = match is_reverse {
                false => Slice { from: from_here, to: Bound::Unbounded },
                true => Slice { from: Bound::Unbounded, to: from_here },
            };
            let before = disk.calls(kula_disk::sim::Target::Read);
            let limit = SliceLimit { rows: 100, bytes: usize::MAX, is_reverse };
            let page = sstable.page(key, &slice, limit, true).unwrap().unwrap();
            let reads = disk.calls(kula_disk::sim::Target::Read) - before;
            assert!(page.partition == partition.clone().clip(&page.covers), "{row} {is_reverse}");
            assert!((100..300).contains(&page.partition.rows.len()));
            assert!(reads <= 2 * blocks_of_100 + 4, "{reads} reads, 100 rows fill {blocks_of_100} blocks");
        }
    }
}

#[test]
fn ten_rows_cost_as_many_blocks_in_a_large_partition_as_in_a_small_one() {
    let reads_of_ten = |rows: u32| {
        let row = |number: u32| {
            let (id, cell) = register(number.into(), noise(number.into(), 30));
            (clustering(number), Row::of_cell(id, cell))
        };
        let partition = Partition { rows: (0..rows).map(row).collect(), ..Partition::default() };
        let (disk, _, sstable) = table_of(options(4096, Compression::None), &Model::from([(key(0), partition)]));
        let slice = Slice { from: Bound::Included(clustering(rows / 2)), to: Bound::Unbounded };
        let limit = SliceLimit { rows: 10, bytes: usize::MAX, is_reverse: false };
        let before = disk.calls(kula_disk::sim::Target::Read);
        assert!(sstable.page(&key(0), &slice, limit, true).unwrap().unwrap().partition.rows.len() >= 10);
        disk.calls(kula_disk::sim::Target::Read) - before
    };
    let (small, large) = (reads_of_ten(1_000), reads_of_ten(100_000));
    assert!(large <= small + 1, "{small} blocks out of 1,000 rows, {large} out of 100,000");
}

#[test]
fn neighbours_of_a_wide_partition_are_found_and_scans_start_anywhere() {
    let model = model();
    let (_, _, sstable) = table_of(options(4096, Compression::Lz4), &model);
    for number in [-1, 1] {
        assert_eq!(sstable.get(&key(number), &Slice::all()).unwrap().as_ref(), Some(&model[&key(number)]));
    }
    let tokens = |scan: Scan| scan.map(|found| found.unwrap().0.token.0).collect::<Vec<_>>();
    assert_eq!(tokens(sstable.scan(Bound::Unbounded, ScanLimits::all())), [-1, 0, 1]);
    assert_eq!(tokens(sstable.scan(Bound::Included(key(0)), ScanLimits::all())), [0, 1]);
    assert_eq!(tokens(sstable.scan(Bound::Excluded(key(0)), ScanLimits::all())), [1]);
    let limits = ScanLimits { to: Bound::Excluded(key(1)), ..ScanLimits::all() };
    assert_eq!(tokens(sstable.scan(Bound::Unbounded, limits)), [-1, 0]);
}

#[test]
fn a_wide_partition_passes_through_in_pieces() {
    let mut model = model();
    model.insert(key(2), Partition { ranges: deletes_between_rows(), ..wide() });
    model.insert(key(3), Partition { ranges: deletes_between_rows(), ..Partition::default() });
    let (disk, meta, sstable) = table_of(options(4096, Compression::Lz4), &model);
    let limits = ScanLimits { piece_bytes: 20_000, ..ScanLimits::all() };
    let copy = FileId([2; 16]);
    let mut writer = SstableWriter::create(&disk, "", copy, GENERATION, options(4096, Compression::Lz4)).unwrap();
    let (mut pieces, mut joined) = (0, Model::new());
    for piece in sstable.scan(Bound::Unbounded, limits) {
        let (key, piece) = piece.unwrap();
        writer.add(&key, &piece).unwrap();
        pieces += 1;
        assert!(piece.rows.len() < 1_000);
        joined.entry(key).or_default().join(piece);
    }
    assert!(pieces > 15, "{pieces}");
    assert!(joined == model);
    let copied = writer.finish().unwrap();
    assert_eq!(copied.data_bytes, meta.data_bytes);
    let copied = Sstable::open(&disk, "", &copied).unwrap();
    assert_eq!(copied.verify(&disk, ""), Ok(()));
    assert_eq!(copied.statistics().partitions, 5);
    assert_eq!(copied.statistics().contents(), sstable.statistics().contents());
    assert!(copied.get(&key(0), &Slice::all()).unwrap().as_ref() == Some(&model[&key(0)]));
}

#[test]
fn values_of_megabytes_lie_alone_and_entries_longer_than_a_frame_are_whole() {
    let mut model = Model::new();
    model.insert(key(0), one_row(b"", 1, "small"));
    model.insert(key(1), one_row(b"", 2, noise(1, 8 << 20)));
    model.insert(key(2), one_row(b"", 3, vec![7; 8 << 20]));
    // Three values of a row, as concurrent writes may leave them: longer than any frame.
    let mut row = Row::default();
    for column in 0..3 {
        let (_, cell) = register(column, noise(column, FRAME_PLAIN_BYTES_MAX / 2));
        row.cells.insert(CellId::simple(ColumnId(column)), cell);
    }
    model.insert(key(3), Partition::of_row(clustering(0), row));
    model.insert(key(4), one_row(b"", 1, "small"));
    let (disk, _, sstable) = table_of(options(16 << 10, Compression::Lz4), &model);
    for (key, partition) in &model {
        assert!(sstable.get(key, &Slice::all()).unwrap().as_ref() == Some(partition), "{key:?}");
    }
    assert_eq!(sstable.statistics().blocks, 5);
    assert_eq!(sstable.scan(Bound::Unbounded, ScanLimits::all()).count(), 5);
    assert_eq!(sstable.verify(&disk, ""), Ok(()));
}

#[test]
fn an_open_table_holds_two_files() {
    let model = Model::from([(key(1), one_row(b"a", 1, "body"))]);
    let (disk, _, sstable) = table_of(options(4096, Compression::None), &model);
    assert_eq!(disk.open_files(), 2, "data and index");
    assert_eq!(sstable.verify(&disk, ""), Ok(()));
    drop(sstable);
    assert_eq!(disk.open_files(), 0);
}

#[test]
fn a_piece_ends_once_its_rows_fill_their_memory_and_the_pieces_make_the_partition() {
    let (_, _, sstable) = table_of(options(4096, Compression::Lz4), &model());
    let scan = sstable.scan(Bound::Included(key(0)), ScanLimits::all()).in_pieces_within(100_000);
    let mut whole = Partition::default();
    for (_, piece) in scan.map(Result::unwrap).take_while(|(found, _)| *found == key(0)) {
        assert!(piece.rows.page_bytes() < 150_000, "{} rows", piece.rows.len());
        whole.join(piece);
    }
    assert_eq!(whole, wide());
}

#[test]
fn a_page_of_a_scan_does_not_decode_a_row_of_many_cells() {
    let small = one_row(b"", 1, noise(1, 8));
    let cell = small.rows.values().next().unwrap().cells.values().next().unwrap().clone();
    let element = |at: u32| (CellId::element(ColumnId(1), at.to_be_bytes().to_vec().into()), cell.clone());
    let row = kula_lattice::Row { cells: (0..5_000).map(element).collect(), ..Default::default() };
    let of_statics = Partition { statics: Some(Box::new(row.clone())), ..small.clone() };
    let partitions = [small.clone(), Partition::of_row(clustering(0), row), of_statics, small];
    let (_, _, sstable) = table_of(options(4096, Compression::Lz4), &(0..).map(key).zip(partitions).collect());
    let mut scan = sstable.scan(Bound::Unbounded, ScanLimits::all()).in_pieces_within(100_000);
    let found = std::iter::from_fn(|| Some((scan.next()?.unwrap().1.is_empty(), scan.is_incomplete())));
    let found = Vec::from_iter(found);
    assert_eq!([found[0], found[1], found[2], found[found.len() - 1]], [false, true, true, false].map(|it| (it, it)));
}
