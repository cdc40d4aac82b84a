//! Pages of a slice of a wide partition against a join: whatever was put, deleted, flushed and merged, the pages from
//! either end laid one behind the other are the slice, whatever their size. So are the pages of a snapshot, whatever happens
//! between them.

use crate::workload::{digest, mutation, open_on, partition_id};
use bytes::Bytes;
use kula_disk::SimDisk;
use kula_lattice::{Cell, CellId, Join, Partition, RangeFloors, Row, Slice, SliceLimit, SlicePage};
use kula_storage::{
    OpenedStorage, StorageError,
    engine::{AsOf, sstable::BlockTerms},
};
use kula_testkit::Random;
use kula_types::{Actor, ClusteringKey, ColumnId, Dot, Key, Mono, Timestamp};
use proptest::prelude::*;
use std::ops::Bound;

const ROWS: u16 = 400;

#[derive(Clone, Debug)]
enum Step {
    /// So many rows from this one on, with values of this size.
    Put(u16, u16, usize),
    DeleteRow(u16),
    DeleteRange(u16, u16),
    DeleteAll,
    Flush,
    Merge,
}

fn clustering(row: u16) -> ClusteringKey {
    ClusteringKey::copy_from(&row.to_be_bytes())
}

fn slice() -> impl Strategy<Value = Slice> {
    let bound = || {
        prop_oneof![
            Just(Bound::Unbounded),
            (0..=ROWS).prop_map(|row| Bound::Included(clustering(row))),
            (0..=ROWS).prop_map(|row| Bound::Excluded(clustering(row))),
        ]
    };
    (bound(), bound()).prop_map(|(from, to)| Slice { from, to })
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        6 => (0..ROWS, 1u16..200, 0usize..300).prop_map(|(row, count, bytes)| Step::Put(row, count, bytes)),
        2 => (0..ROWS).prop_map(Step::DeleteRow),
        4 => (0..ROWS, 0..ROWS).prop_map(|(from, to)| Step::DeleteRange(from, to)),
        1 => Just(Step::DeleteAll),
        4 => Just(Step::Flush),
        2 => Just(Step::Merge),
    ]
}

fn deltas(step: &Step, sequence: u64) -> Vec<Partition> {
    let at = Timestamp::from_micros(sequence.cast_signed()).unwrap();
    let value = |row: u16, bytes: usize| {
        let dot = Dot::new(Actor(9), 0, sequence + u64::from(row)).unwrap();
        // No compression makes these smaller.
        let mut random = Random::new(row.into());
        let body: Vec<u8> = (0..bytes / 8).flat_map(|_| random.next().to_le_bytes()).collect();
        Partition::of_cell(clustering(row), CellId::simple(ColumnId(1)), Cell::put(Key::of(at, dot), None, body.into()))
    };
    match *step {
        Step::Put(row, count, bytes) => (row..row + count).map(|row| value(row, bytes)).collect(),
        Step::DeleteRow(row) => {
            vec![Partition::of_row(clustering(row), Row { floor: Some(Key::delete_at(at)), ..Row::default() })]
        }
        Step::DeleteRange(from, to) => {
            let (from, to) = (Bound::Included(clustering(from)), Bound::Excluded(clustering(to)));
            vec![Partition { ranges: RangeFloors::one(from, to, Key::delete_at(at)), ..Partition::default() }]
        }
        Step::DeleteAll => vec![Partition { floor: Some(Key::delete_at(at)), ..Partition::default() }],
        Step::Flush | Step::Merge => Vec::new(),
    }
}

/// A partition in storage, and as a join.
struct Written {
    storage: OpenedStorage,
    model: Partition,
    sequence: u64,
}

impl Written {
    fn by(steps: Vec<Step>) -> Written {
        let mut written =
            Written { storage: open_on(&SimDisk::new(1)).unwrap(), model: Partition::default(), sequence: 0 };
        steps.iter().for_each(|step| written.take(step));
        written
    }

    fn take(&mut self, step: &Step) {
        let engine = &mut self.storage.engine;
        let shard = engine.sharding.shard_of(partition_id(1, 1).1.token);
        match step {
            Step::Flush => drop(engine.flush(shard).unwrap()),
            Step::Merge => drop(engine.merge_due(shard, 1, 2_000).unwrap()),
            _ => {}
        }
        for delta in deltas(step, self.sequence + 1) {
            self.sequence += 1;
            self.model.join(delta.clone());
            let written: (_, Bytes) = mutation(1, 1, self.sequence, delta);
            engine.apply(vec![written]).unwrap();
        }
    }

    fn page(&self, slice: &Slice, limit: SliceLimit, as_of: AsOf, seconds: u64) -> Result<SlicePage, StorageError> {
        let ((table, key), engine) = (partition_id(1, 1), &self.storage.engine);
        let (shard, now) =
            (&engine.shards[usize::from(engine.sharding.shard_of(key.token))], Mono::from_millis(seconds * 1_000));
        shard.begin_read_as_of((table, &key), (slice, limit), BlockTerms::default(), (as_of, now))?.finish()
    }
}

/// Takes the steps, then reads the slice page by page.
fn check(steps: Vec<Step>, slice: &Slice, limit: SliceLimit) -> Result<(), TestCaseError> {
    let (Written { storage, model, .. }, (table, key)) = (Written::by(steps), partition_id(1, 1));
    let shard = storage.engine.sharding.shard_of(key.token);
    let (mut rest, mut found, mut pages) = (Some(slice.clone()), Partition::default(), 0);
    while let Some(part) = rest {
        let shard = &storage.engine.shards[usize::from(shard)];
        let SlicePage { partition, covers } = shard.read_page(table, &key, &part, limit).unwrap();
        prop_assert!(partition.rows.len() <= limit.rows.max(1));
        let of_model = model.clone().clip(&covers);
        prop_assert_eq!(digest(partition.clone()), digest(of_model), "{:?}", covers);
        found.join(partition);
        rest = part.after(&covers, limit.is_reverse);
        pages += 1;
        prop_assert!(pages < 2 * usize::from(ROWS) + 300, "the pages come to an end");
    }
    prop_assert_eq!(digest(found), digest(model.clip(slice)));
    Ok(())
}

#[test]
fn a_page_goes_on_behind_range_deletes_that_end_before_it() {
    let steps = vec![Step::Put(63, 63, 112), Step::Put(138, 26, 240), Step::DeleteRange(0, 1), Step::Flush];
    check(steps, &Slice::all(), SliceLimit { rows: 0, bytes: 0, is_reverse: false }).unwrap();
}

#[test]
fn a_snapshot_is_kept_only_for_a_page_that_is_cut_and_only_while_it_is_used() {
    let (written, all) = (Written::by(vec![Step::Put(0, 50, 8)]), Slice::all());
    let few = SliceLimit { rows: 9, ..SliceLimit::NONE };
    written.page(&all, SliceLimit::NONE, AsOf::SnapshotIfCut(1), 0).unwrap();
    (2..4).for_each(|number| drop(written.page(&all, few, AsOf::SnapshotIfCut(number), 0).unwrap()));
    written.page(&all, few, AsOf::Snapshot(3), 9).unwrap();
    written.page(&all, few, AsOf::NewSnapshot(4), 11).unwrap();
    let kept = [1, 2, 3, 4].map(|number| written.page(&all, few, AsOf::Snapshot(number), 11).is_ok());
    assert_eq!(kept, [false, false, true, true]);
}

proptest! {
    #![proptest_config(kula_testkit::property())]

    #[test]
    fn the_pages_of_a_snapshot_are_the_slice_of_its_moment(
        before in prop::collection::vec(step(), 1..8),
        between in prop::collection::vec(step(), 1..6),
        slice in slice(),
        rows in 10usize..60,
        is_reverse: bool,
    ) {
        let (mut written, limit) = (Written::by(before), SliceLimit { rows, is_reverse, ..SliceLimit::NONE });
        let (wanted, mut between) = (written.model.clone().clip(&slice), between.iter());
        let (mut rest, mut as_of, mut found) = (Some(slice), AsOf::SnapshotIfCut(7), Partition::default());
        while let Some(part) = rest {
            let SlicePage { partition, covers } = written.page(&part, limit, as_of, 0).unwrap();
            found.join(partition);
            (rest, as_of) = (part.after(&covers, is_reverse), AsOf::Snapshot(7));
            between.by_ref().take(3).for_each(|step| written.take(step));
        }
        prop_assert_eq!(digest(found), digest(wanted));
    }

    // Promise: P3
    #[test]
    fn pages_from_either_end_are_the_slice(
        steps in prop::collection::vec(step(), 1..25),
        slice in slice(),
        rows in prop_oneof![0usize..30, Just(usize::MAX)],
        bytes in prop_oneof![Just(0usize), 1usize..20_000, Just(usize::MAX)],
        is_reverse: bool,
    ) {
        check(steps, &slice, SliceLimit { rows, bytes, is_reverse })?;
    }
}
