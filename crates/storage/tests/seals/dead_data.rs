//! Data that no read can show gives back its disk without a command and without a seal.

use super::*;
use kula_lattice::{RangeFloors, SliceLimit};
use std::ops::Bound;

const HOUR: i64 = 3_600_000_000;

fn value(number: u64, step: i64, expires: Option<Timestamp>) -> Partition {
    let mut random = kula_clock::Random::new(number);
    let body = (0..25).flat_map(|_| random.next().to_le_bytes()).collect();
    Partition::of_cell(row(number), COLUMN, Cell::put(Key::of(at(step), mid()), expires, body))
}

/// One SSTable with 20 partitions of 100 rows. All but the first row of each expire at `expires`.
fn filled(disk: &SimDisk, expires: Option<Timestamp>) -> (OneThread, u64) {
    let mut storage = started(disk, None, u64::MAX);
    for key in 0..20 {
        storage.apply(batch((0..100).map(|row| (key, value(row, 1, expires.filter(|_| row > 0)))))).unwrap();
    }
    storage.flush().unwrap();
    storage.survey(at(0)).unwrap();
    let bytes = storage.sstable_bytes();
    assert!(bytes > 400_000);
    (storage, bytes)
}

fn delete_partition() -> Partition {
    Partition { floor: Some(Key::delete_at(at(2))), ..Partition::default() }
}

fn delete_below(end: u64) -> Partition {
    let ranges = RangeFloors::one(Bound::Unbounded, Bound::Excluded(row(end)), Key::delete_at(at(2)));
    Partition { ranges, ..Partition::default() }
}

#[test]
fn a_mostly_hidden_sstable_is_merged_with_what_hides_it() {
    let each_row = |change: fn(u64, i64) -> Partition| Vec::from_iter((0..95).map(|row| change(row, 2)));
    for changes in [vec![delete_partition()], vec![delete_below(95)], each_row(delete), each_row(put)] {
        let (mut storage, before) = filled(&SimDisk::new(1), None);
        for key in 1..20 {
            storage.apply(batch(changes.iter().map(|change| (key, change.clone())))).unwrap();
        }
        let shown = |storage: &OneThread| [0, 1].map(|number| storage.read(TABLE, &key(number)).unwrap().normal(None));
        let expected = shown(&storage);
        // Nobody flushes the changes either.
        (0..13).for_each(|_| storage.survey(at(0)).unwrap());
        assert!(
            storage.sstable_bytes() < before / 4,
            "{} of {before} bytes: {:?}",
            storage.sstable_bytes(),
            changes[0]
        );
        assert_eq!(shown(&storage), expected);
    }
}

#[test]
fn a_few_deletes_cause_no_merge_and_a_settled_shard_reads_nothing() {
    let disk = SimDisk::new(1);
    let (mut storage, before) = filled(&disk, None);
    storage.apply(batch((0..4).map(|key| (key, delete_partition())))).unwrap();
    storage.flush().unwrap();
    storage.survey(at(0)).unwrap();
    let reads = disk.calls(kula_disk::sim::Target::Read);
    storage.survey(at(HOUR)).unwrap();
    assert!(storage.sstable_bytes() > before && disk.calls(kula_disk::sim::Target::Read) == reads);
}

#[test]
fn a_few_lasting_rows_keep_no_expired_ones() {
    let (mut storage, before) = filled(&SimDisk::new(1), Some(at(HOUR)));
    storage.survey(at(HOUR)).unwrap();
    assert_eq!(storage.sstable_bytes(), before);
    storage.survey(at(2 * HOUR)).unwrap();
    assert!(storage.sstable_bytes() < before / 4);
    assert_eq!(storage.read(TABLE, &key(3)).unwrap().visible(at(2 * HOUR)), value(0, 1, None));
}

#[test]
fn a_dropped_column_leaves_reads_at_once_and_then_the_disk() {
    let (mut storage, _) = filled(&SimDisk::new(1), None);
    storage.first_shard().drop_columns(Arc::new([(TABLE, kula_lattice::ColumnSet::of(&[ColumnId(1)]))].into()));
    assert!(storage.read(TABLE, &key(3)).unwrap().is_empty() && storage.scan(TABLE, 7).is_empty());
    storage.survey(at(0)).unwrap();
    assert_eq!(storage.sstable_bytes(), 0);
}

#[test]
fn the_head_of_a_queue_in_a_memtable_is_on_the_first_page() {
    let mut storage = started(&SimDisk::new(1), None, u64::MAX);
    storage.apply(batch((0..1_000).map(|row| (1, put(row, if row == 7 { 3 } else { 1 }))))).unwrap();
    storage.apply(batch([(1, delete_below(900))])).unwrap();
    let page = storage.first_page(TABLE, &key(1), SliceLimit { rows: 2, ..SliceLimit::NONE });
    assert_eq!(Vec::from_iter(page.rows.keys().cloned()), [row(7), row(900)]);
}
