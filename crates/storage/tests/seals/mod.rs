//! Tombstones under a seal: reads leave them out at once, merges drop them from disk, and no deleted value returns.

mod closed;
mod dead_data;
mod held;
mod model;
mod windows;

use crate::{
    one_thread::OneThread,
    workload::{Batch, clock, tiny},
};
use kula_disk::{Disk, SimDisk, log::Loss, sim::Survivors};
use kula_lattice::{Cell, CellId, Mutation, Partition, Row};
use kula_storage::{
    StorageConfig,
    engine::{
        IncompleteReads, Job, Leaf, OwnedTokens, RangeHash, SchemaSettings, Shard, TokenSet, TreeRead, TreeStep,
        sstable::TokenSpan,
    },
    open,
};
use kula_types::{
    Actor, ClusteringKey, ColumnId, DecoratedKey, Dot, Horizon, Horizons, Key, PartitionKey, TableId, TableSettings,
    Timestamp, Token,
};
use std::{collections::BTreeMap, ops::Range, sync::Arc};

const TABLE: TableId = TableId([1; 16]);
const COLUMN: CellId = CellId::simple(ColumnId(1));

/// A date an hour or more after the epoch, so that a value that expired at the epoch is purged.
fn at(step: i64) -> Timestamp {
    Timestamp::from_micros(3_600_000_000 + step).unwrap()
}

fn horizon(epoch: u32, step: i64) -> Option<Horizon> {
    Some(Horizon { epoch, date: at(step) })
}

fn settings(sealed: impl Into<Horizons>) -> SchemaSettings {
    let horizons = sealed.into();
    let lowest = TableSettings { sealed: horizons.lowest(TokenSpan::ALL), ..TableSettings::default() };
    let purged = BTreeMap::from_iter(horizons.as_uniform().is_none().then_some((TABLE, horizons)));
    SchemaSettings { purged: Arc::new(purged), ..Arc::new(BTreeMap::from([(TABLE, lowest)])).into() }
}

/// One shard with room for some thousand rows, whose merges have pieces of this size.
fn started(disk: &SimDisk, sealed: impl Into<Horizons>, piece_bytes: u64) -> OneThread {
    started_with(disk, sealed, piece_bytes, |_| ())
}

fn started_with(disk: &SimDisk, sealed: impl Into<Horizons>, piece_bytes: u64, prepare: fn(&mut Shard)) -> OneThread {
    let (memtable_heap, commitlog_total, commitlog_segment) = (64 << 20, 4 << 20, 256 << 10);
    let config = StorageConfig { shards: Some(1), memtable_heap, commitlog_total, commitlog_segment, ..tiny() };
    let mut opened = open(Arc::new(disk.clone()), &config, &clock(), Loss::Refuse).unwrap();
    opened.engine.set_tables(settings(sealed));
    prepare(&mut opened.engine.shards[0]);
    OneThread::start_with_pieces(disk, opened, piece_bytes).unwrap()
}

fn key(number: u64) -> DecoratedKey {
    let token = Token(number.wrapping_mul(0x9e37_79b9_7f4a_7c15).cast_signed());
    DecoratedKey::new(token, PartitionKey::copy_from(&number.to_be_bytes()))
}

fn row(number: u64) -> ClusteringKey {
    ClusteringKey::copy_from(&number.to_be_bytes())
}

fn mid() -> Dot {
    Dot::new(Actor(9), 0, 1).unwrap()
}

fn put(number: u64, step: i64) -> Partition {
    Partition::of_cell(row(number), COLUMN, Cell::put(Key::of(at(step), mid()), None, vec![b'x'; 40].into()))
}

fn delete(number: u64, step: i64) -> Partition {
    Partition::of_row(row(number), Row { floor: Some(Key::delete_at(at(step))), ..Row::default() })
}

fn batch(writes: impl IntoIterator<Item = (u64, Partition)>) -> Batch {
    let encoded = |(number, delta)| {
        let DecoratedKey { token, key } = key(number);
        let write = Mutation { table: TABLE, token, key, mid: mid(), previous: 0, delta };
        let encoded = write.encode();
        (write, encoded)
    };
    writes.into_iter().map(encoded).collect()
}

/// Writes one SSTable with this delta in each of the keys.
fn flush_each(storage: &mut OneThread, keys: Range<u64>, delta: &Partition) {
    storage.apply(batch(keys.map(|number| (number, delta.clone())))).unwrap();
    storage.flush().unwrap();
}

fn seal(storage: &mut OneThread, sealed: impl Into<Horizons>) {
    storage.set_tables(settings(sealed)).unwrap();
    storage.run_jobs().unwrap();
}

/// The stored state of a key, as a start without any seal shows it.
fn stored(disk: &SimDisk, number: u64) -> Partition {
    started(&disk.copy_of("").unwrap(), None, u64::MAX).read(TABLE, &key(number)).unwrap()
}

#[test]
fn a_queue_shrinks_to_nothing_without_a_command() {
    // A queue of one partition is merged in several parts.
    for partitions in [1, 200] {
        let disk = SimDisk::new(1);
        let mut storage = started(&disk, None, 2_000);
        for (epoch, step) in [(1, 10), (2, 20), (3, 30)] {
            let messages = || (0..200).map(|number| u64::from(epoch) * 200 + number);
            storage.apply(batch(messages().map(|number| (number % partitions, put(number, step - 2))))).unwrap();
            storage.flush().unwrap();
            storage.apply(batch(messages().map(|number| (number % partitions, delete(number, step - 1))))).unwrap();
            assert!(!storage.read(TABLE, &key(0)).unwrap().is_empty());
            storage.set_tables(settings(horizon(epoch, step))).unwrap();
            assert!(storage.read(TABLE, &key(0)).unwrap().is_empty(), "reads do not wait for the merge");
            storage.run_jobs().unwrap();
            assert_eq!((storage.sstable_bytes(), storage.purged), (0, u64::from(epoch) * 200));
        }
    }
}

// Promise: R23
#[test]
fn a_tombstone_stays_while_its_value_is_outside_of_the_merge() {
    let disk = SimDisk::new(1);
    let mut storage = started(&disk, None, u64::MAX);
    flush_each(&mut storage, 0..1_000, &put(0, 1));
    // Half of these keys have a value, in an SSTable that is too large to be rewritten for them.
    flush_each(&mut storage, 980..1_020, &delete(0, 2));
    seal(&mut storage, horizon(1, 10));
    assert!((15..=20).contains(&storage.purged), "{} of 20, with the filter's false hits", storage.purged);
    assert!((980..1_020).all(|number| storage.read(TABLE, &key(number)).unwrap().is_empty()));
    assert!(stored(&disk, 990).rows.get(&row(0)).unwrap().floor.is_some());
    assert_eq!(storage.read_stored(TABLE, key(990).token).rows.len(), 1, "a search for leftovers finds the key");
    assert_eq!(storage.read_stored(TABLE, key(2_000).token), kula_storage::RangePage::default());

    // The others cause no merge, under this seal or the next ones.
    let generations = storage.generations();
    (2..5).for_each(|epoch| seal(&mut storage, horizon(epoch, 10)));
    assert_eq!(storage.generations(), generations);

    storage.compact().unwrap();
    storage.run_jobs().unwrap();
    assert_eq!((storage.purged, stored(&disk, 990)), (40, Partition::default()));
}

#[test]
fn a_few_tombstones_wait_for_a_command_which_also_rewrites_a_single_sstable() {
    let disk = SimDisk::new(1);
    let mut storage = started(&disk, None, u64::MAX);
    storage.apply(batch((0..5).map(|number| (number, delete(0, 2))))).unwrap();
    flush_each(&mut storage, 0..100, &put(0, 1));
    seal(&mut storage, horizon(1, 10));
    assert_eq!(storage.purged, 0);
    storage.compact().unwrap();
    storage.run_jobs().unwrap();
    assert_eq!((storage.purged, stored(&disk, 0), stored(&disk, 5)), (5, Partition::default(), put(0, 1)));
}

#[test]
fn a_seal_waits_for_writes_in_the_log_in_memory_and_in_the_replay() {
    for place in ["log", "memory", "replay"] {
        let mut disk = SimDisk::new(1);
        let mut storage = started(&disk, None, u64::MAX);
        flush_each(&mut storage, 0..1, &delete(0, 2));
        storage.accept(batch([(0, put(0, 1))])).unwrap();
        if place != "log" {
            storage.settle().unwrap();
        }
        if place == "replay" {
            disk = disk.crash(Survivors::None);
            storage = started(&disk, horizon(1, 10), u64::MAX);
        }
        storage.set_tables(settings(horizon(1, 10))).unwrap();
        storage.run_jobs_that(|job| !matches!(job, Job::Flush(_))).unwrap();
        storage.settle().unwrap();
        storage.run_jobs().unwrap();
        assert_eq!((storage.read(TABLE, &key(0)).unwrap(), storage.purged), (Partition::default(), 1), "{place}");
        assert_eq!(storage.sstable_bytes(), 0, "{place}");
    }
}

#[test]
fn a_tombstone_of_healing_goes_only_together_with_the_stale_value() {
    let disk = SimDisk::new(1);
    let mut storage = started(&disk, horizon(1, 10), u64::MAX);
    flush_each(&mut storage, 0..100, &put(0, 1));
    let stale = storage.read(TABLE, &key(7)).unwrap();
    flush_each(&mut storage, 7..8, &stale.tombstones_for_stale(&Partition::default(), horizon(1, 10).unwrap()));
    assert_eq!((storage.read(TABLE, &key(7)).unwrap(), storage.purged), (Partition::default(), 0));
    storage.compact().unwrap();
    storage.run_jobs().unwrap();
    assert_eq!((stored(&disk, 7), storage.purged), (Partition::default(), 1));
}

// Promise: R24
#[test]
fn a_merged_sstable_that_returns_after_a_purge_does_not_serve_again() {
    let disk = SimDisk::new(1);
    let mut storage = started(&disk, None, u64::MAX);
    flush_each(&mut storage, 0..1, &put(0, 1));
    let of_sstable =
        disk.files().into_iter().filter(|(name, _)| name.starts_with("shard") && !name.contains("manifest"));
    let copies: Vec<_> =
        of_sstable.map(|(name, bytes)| (disk.peek(&name, 0, bytes.try_into().unwrap()).unwrap(), name)).collect();
    flush_each(&mut storage, 0..1, &delete(0, 2));
    seal(&mut storage, horizon(1, 10));
    assert_eq!(storage.sstable_bytes(), 0);
    let disk = disk.crash(Survivors::All);
    copies.iter().for_each(|(bytes, name)| disk.create(name).unwrap().write_at(bytes, 0).unwrap());
    assert!(started(&disk, horizon(1, 10), u64::MAX).read(TABLE, &key(0)).unwrap().is_empty());
    assert!(disk.files().iter().any(|(name, _)| name.ends_with("Data.db.unreadable")));
}

#[test]
fn a_leaf_is_kept_only_under_the_seal_that_its_data_was_read_under() {
    let mut opened = open(Arc::new(SimDisk::new(1)), &tiny(), &clock(), Loss::Refuse).unwrap();
    let shard = &mut opened.engine.shards[0];
    let (tokens, incomplete) = (TokenSpan::ALL, IncompleteReads::Refused);
    let read = |sealed| TreeRead { table: TABLE, truncated: None, sealed, tokens, keeps: true, incomplete };
    let leaves = [Leaf { tokens, sum: RangeHash::default(), may_be_purged: true }];
    assert!(matches!(shard.read_tree(read(horizon(1, 10))), TreeStep::Marked { claim: None, .. }));
    let TreeStep::Marked { claim: Some(claim), .. } = shard.read_tree(read(None)) else { panic!() };
    shard.set_tables(settings(horizon(1, 10)));
    shard.keep_leaves(claim, &leaves);
    assert_eq!(shard.tree_leaves(), 0);
    let TreeStep::Marked { claim: Some(claim), .. } = shard.read_tree(read(horizon(1, 10))) else { panic!() };
    shard.keep_leaves(claim, &leaves);
    assert!(matches!(shard.read_tree(read(None)), TreeStep::Marked { claim: None, .. }));
    assert!(matches!(shard.read_tree(read(horizon(1, 10))), TreeStep::Known { .. }));
}

#[test]
fn an_exact_clean_up_leaves_no_single_key_of_another_node_even_before_the_first_seal() {
    for is_exact in [false, true] {
        let disk = SimDisk::new(1);
        let mut storage = started(&disk, None, u64::MAX);
        flush_each(&mut storage, 0..1_000, &put(0, 1));
        let foreign = TokenSpan { first: key(7).token, last: key(7).token };
        let owned = TokenSet::from(TokenSpan::ALL).without(&foreign.into());
        let by_table = Arc::new(BTreeMap::from([(TABLE, Arc::new(owned))]));
        storage.keep_owned([OwnedTokens { through: storage.generations()[0], by_table, is_exact }]).unwrap();
        storage.run_jobs().unwrap();
        assert_eq!((stored(&disk, 7).has_values(), stored(&disk, 8).has_values()), (!is_exact, true));
    }
}

#[test]
fn the_first_page_of_a_queue_skips_the_rows_that_a_range_delete_covers() {
    use kula_lattice::{RangeFloors, SliceLimit};
    use std::ops::Bound::{Excluded, Unbounded};
    let mut storage = started(&SimDisk::new(1), None, u64::MAX);
    storage.apply(batch((0..1_000).map(|number| (0, put(number, 1))))).unwrap();
    storage.flush().unwrap();
    let mut ranges = RangeFloors::one(Unbounded, Excluded(row(400)), Key::delete_at(at(2)));
    ranges.cover(Excluded(row(600)), Unbounded, Key::delete_at(at(2)));
    storage.apply(batch([(0, Partition { ranges, ..Partition::default() })])).unwrap();
    for (is_reverse, first) in [(false, 400), (true, 591)] {
        let page = storage.first_page(TABLE, &key(0), SliceLimit { rows: 10, is_reverse, ..SliceLimit::NONE });
        assert_eq!(Vec::from_iter(page.rows.keys().cloned()), Vec::from_iter((first..first + 10).map(row)));
    }
}
