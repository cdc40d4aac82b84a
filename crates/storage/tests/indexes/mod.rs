//! Secondary indexes through flushes, merges, restarts and damage: a search names every matching row, or is refused.

mod replicas;
mod vectors;
mod views;

use crate::{
    one_thread::OneThread,
    workload::{clock, tiny},
};
use kula_disk::{SimDisk, log::Loss, sim::Survivors};
use kula_index::{Analyzer, Form, Index, IndexId, Part, Place, Secondary, Source};
use kula_lattice::{Cell, CellId, Join, Mutation, Partition};
use kula_storage::{
    StorageConfig, StorageError,
    engine::{Job, SearchSpan},
    open,
};
use kula_types::{Actor, ClusteringKey, ColumnId, DecoratedKey, Dot, Key, PartitionKey, TableId, Timestamp, Token};
use kula_values::{Native, Type};
use proptest::{collection::vec, prelude::*};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::{Bound, Range},
    sync::Arc,
};

const TABLE: TableId = TableId([1; 16]);

fn index() -> Index {
    let (source, form) = (Source::Regular(ColumnId(1)), Form::Terms(Analyzer::default()));
    Index { id: IndexId(7), source, ty: Native::Int.into(), part: Part::Whole, form }
}

struct Indexed {
    disk: SimDisk,
    storage: OneThread,
    is_indexed: bool,
    /// The present value of each row.
    rows: BTreeMap<DecoratedKey, i32>,
    writes: u64,
    row_key: fn(u64) -> ClusteringKey,
}

fn started(disk: &SimDisk) -> OneThread {
    let config =
        StorageConfig { memtable_heap: 32 << 20, commitlog_total: 16 << 20, commitlog_segment: 1 << 20, ..tiny() };
    let opened = open(Arc::new(disk.clone()), &config, &clock(), Loss::Refuse).unwrap();
    OneThread::start_with_pieces(disk, opened, 3_000).unwrap()
}

impl Indexed {
    fn new() -> Indexed {
        let disk = SimDisk::new(1);
        let row_key = |row: u64| ClusteringKey::copy_from(&row.to_be_bytes());
        Indexed { storage: started(&disk), disk, is_indexed: false, rows: BTreeMap::new(), writes: 0, row_key }
    }

    fn set_indexed(&mut self, is_indexed: bool) {
        let indexes =
            Arc::new(BTreeMap::from_iter(is_indexed.then(|| (TABLE, Arc::from([Secondary::Index(index())])))));
        self.is_indexed = is_indexed;
        self.storage.each_shard(|machine, effects| machine.set_secondaries(Arc::clone(&indexes), effects)).unwrap();
    }

    fn write(&mut self, rows: impl Iterator<Item = (u64, i32)>) {
        let rows = Vec::from_iter(rows);
        let keys = self.write_values(rows.iter().map(|(row, value)| (*row, value.to_be_bytes().to_vec())));
        self.rows.extend(keys.into_iter().zip(rows.into_iter().map(|(_, value)| value)));
    }

    /// Returns the keys of the rows. Partition 0 is wide, and the others have two rows.
    fn write_values(&mut self, rows: impl Iterator<Item = (u64, Vec<u8>)>) -> Vec<DecoratedKey> {
        let mut keys = Vec::new();
        let batch = rows.map(|(row, value)| {
            self.writes += 1;
            let number = if row < 200 { 0 } else { row / 2 };
            let (token, key) = (
                Token(number.wrapping_mul(0x9e37_79b9_7f4a_7c15).cast_signed()),
                PartitionKey::copy_from(&number.to_be_bytes()),
            );
            let (row, mid) = ((self.row_key)(row), Dot::new(Actor(9), 0, self.writes).unwrap());
            keys.push(Place::Row(key.clone(), row.clone()).at(token));
            let written = Key::of(Timestamp::from_micros(self.writes.cast_signed()).unwrap(), mid);
            let cell = Cell::put(written, None, value.into());
            let delta = Partition::of_cell(row, CellId::simple(ColumnId(1)), cell);
            let write = Mutation { table: TABLE, token, key, mid, previous: self.writes - 1, delta };
            let encoded = write.encode();
            (write, encoded)
        });
        let batch = Vec::from_iter(batch);
        batch.chunks(100).for_each(|batch| self.storage.apply(batch.to_vec()).unwrap());
        keys
    }

    fn restart(&mut self, survivors: Survivors) {
        self.disk = self.disk.crash(survivors);
        self.storage = started(&self.disk);
        self.set_indexed(self.is_indexed);
    }

    fn memory(&self) -> kula_resources::Memory {
        let memory = kula_resources::Memory::default();
        for machine in self.storage.shards() {
            machine.shard().count_in(&memory);
        }
        memory
    }

    fn index_files(&self) -> Vec<(String, u64)> {
        self.disk.files().into_iter().filter(|(name, _)| name.contains("Secondary")).collect()
    }

    /// The hash ends within the first block, before any checksum with its random salt.
    fn hash_of_flushed_file(&mut self) -> u32 {
        self.storage.flush().unwrap();
        let [(name, _)] = &self.index_files()[..] else { panic!("{:?}", self.index_files()) };
        crc32c::crc32c(&self.disk.peek(name, 0, 1_000).unwrap())
    }

    /// All pages of all shards.
    fn search(&self, values: &Range<i32>, count_max: usize) -> Result<BTreeSet<DecoratedKey>, StorageError> {
        let search = index()
            .query_between(Bound::Included(&values.start.to_be_bytes()), Bound::Excluded(&values.end.to_be_bytes()));
        let mut found = BTreeSet::new();
        for machine in self.storage.shards() {
            let mut resume = Some(Place::Token.at(Token::MIN));
            while let Some(after) = resume {
                let span = SearchSpan { table: TABLE, after, through: Token::MAX, count_max };
                let mut late = machine.shard().begin_search(search.clone(), span.clone())?;
                late.is_late = Box::new(|| true);
                assert!(matches!(late.run(), Err(StorageError::Overloaded(_))), "a search goes on past its deadline");
                let page = machine.shard().begin_search(search.clone(), span)?.run()?;
                assert!(page.keys.len() <= count_max && page.keys.is_sorted());
                assert!(page.keys.into_iter().all(|key| found.insert(key)), "a candidate comes twice");
                resume = page.resume;
            }
        }
        Ok(found)
    }

    fn matching(&self, values: &Range<i32>) -> BTreeSet<DecoratedKey> {
        self.rows.iter().filter(|(_, value)| values.contains(value)).map(|(key, _)| key.clone()).collect()
    }

    /// Hands an error to the shards, as their actors do.
    fn meet(&mut self, error: &StorageError) {
        self.storage
            .each_shard(|machine, effects| {
                machine.met(error);
                machine.begin_indexing(effects);
            })
            .unwrap();
    }

    /// Whether the search was answered.
    fn check(&mut self, values: &Range<i32>, count_max: usize) -> bool {
        match self.search(values, count_max) {
            Ok(found) => assert_eq!(self.matching(values).difference(&found).next(), None),
            Err(error @ (StorageError::IndexBuilding { .. } | StorageError::IndexUnusable { .. })) => {
                self.meet(&error);
                return false;
            }
            Err(error) => panic!("{error}"),
        }
        true
    }
}

#[derive(Clone, Debug)]
enum Step {
    Write(Vec<(u64, i32)>),
    AskToFlush,
    Compact,
    RunJob(usize),
    SetIndexed(bool),
    Restart { loses_unsynced: bool },
    Damage { file: usize, byte: u64 },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        4 => vec((0..600_u64, -20..20), 1..150).prop_map(Step::Write),
        3 => Just(Step::AskToFlush),
        1 => Just(Step::Compact),
        10 => (0..4_usize).prop_map(Step::RunJob),
        2 => prop::bool::weighted(0.8).prop_map(Step::SetIndexed),
        1 => any::<bool>().prop_map(|loses_unsynced| Step::Restart { loses_unsynced }),
        1 => (0..8_usize, any::<u64>()).prop_map(|(file, byte)| Step::Damage { file, byte }),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(ProptestConfig::default().cases / 8))]

    #[test]
    fn a_search_lacks_no_row_and_in_the_end_has_no_other(steps in vec((step(), -20..20, 1..10, 5..60_usize), 0..60)) {
        let mut it = Indexed::new();
        for (step, first, length, count_max) in steps {
            match step {
                Step::Write(rows) => it.write(rows.into_iter()),
                Step::AskToFlush => it.storage.ask_to_flush().unwrap(),
                Step::Compact => it.storage.compact().unwrap(),
                Step::RunJob(number) => it.storage.run_one_job(number).unwrap(),
                Step::SetIndexed(is_indexed) => it.set_indexed(is_indexed),
                Step::Restart { loses_unsynced } => it.restart(if loses_unsynced { Survivors::None } else { Survivors::All }),
                Step::Damage { file, byte } => {
                    if let Some((name, bytes)) = it.index_files().get(file).filter(|(_, bytes)| *bytes > 0) {
                        it.disk.flip_bit(name, byte % bytes, 0).unwrap();
                    }
                }
            }
            it.check(&(first..first + length), count_max);
        }
        it.set_indexed(true);
        it.storage.flush().unwrap();
        it.storage.compact().unwrap();
        let is_answered = (0..20).any(|_| it.storage.run_jobs().is_ok() && it.check(&(-20..20), 1_000));
        prop_assert!(is_answered);
        prop_assert_eq!(it.search(&(-3..3), 7).unwrap(), it.matching(&(-3..3)));
        it.set_indexed(false);
        it.storage.run_jobs().unwrap();
        prop_assert_eq!(it.index_files(), []);
    }
}

#[test]
fn a_stop_at_any_block_of_a_compaction_and_the_next_start_leave_the_index_complete() {
    for blocks in 1..30 {
        let mut it = Indexed::new();
        it.set_indexed(true);
        for value in 0..6 {
            it.write((100..400).map(|row| (row, value)));
            it.storage.ask_to_flush().unwrap();
            it.storage.run_jobs_that(|job| matches!(job, Job::Flush(_))).unwrap();
        }
        let sstables = it.index_files();
        it.storage.blocks_until_stop = blocks;
        for _ in 0..2 {
            for _ in 0..20 {
                it.storage.run_one_job(0).unwrap();
                assert!(it.check(&(5..6), 1_000), "a search is refused after a stop at block {blocks}");
            }
            it.restart(Survivors::All);
            it.storage.set_tables(kula_storage::engine::SchemaSettings::default()).unwrap();
        }
        assert_ne!(it.index_files(), sstables, "nothing was compacted");
    }
}

#[test]
fn a_build_reports_its_progress_and_resumes_after_a_restart() {
    let mut it = Indexed::new();
    for rows in [200..400, 400..600] {
        it.write(rows.map(|row| (row, 1)));
        it.storage.flush().unwrap();
    }
    let left = |it: &Indexed| -> u64 {
        it.storage
            .shards()
            .iter()
            .map(|machine| machine.shard().table_sizes()[&TABLE].indexes[&index().id].left_bytes)
            .sum()
    };
    it.set_indexed(true);
    let at_first = left(&it);
    it.storage.run_one_job(0).unwrap();
    let after_one = left(&it);
    assert!(0 < after_one && after_one < at_first && !it.check(&(0..2), 100));
    it.restart(Survivors::All);
    assert_eq!(left(&it), after_one);
    it.storage.run_jobs_that(|job| matches!(job, Job::Index(_))).unwrap();
    assert!(left(&it) == 0 && it.check(&(0..2), 100));
}

#[test]
fn an_index_on_distinct_integers_takes_at_most_16_bytes_a_row() {
    const ROWS: u64 = 20_000;
    let mut it = Indexed::new();
    it.set_indexed(true);
    it.write((0..ROWS).map(|row| (row, u32::try_from(row).unwrap().wrapping_mul(0x9e37_79b9).cast_signed())));
    it.storage.flush().unwrap();
    let bytes: u64 = it.index_files().iter().map(|(_, bytes)| bytes).sum();
    assert!((ROWS..=16 * ROWS).contains(&bytes), "{bytes}");
    assert_eq!(it.search(&(0..1 << 24), 50).unwrap(), it.matching(&(0..1 << 24)));
}

#[test]
fn a_memtable_is_searched_exactly_in_all_its_runs() {
    let mut it = Indexed::new();
    it.set_indexed(true);
    it.write((0..12_000).map(|row| (row, i32::try_from(row * 7 % 1_000).unwrap())));
    assert_eq!(it.index_files(), []);
    for values in [3..4, 100..140] {
        assert_eq!(it.search(&values, 5).unwrap(), it.matching(&values));
    }
}

#[test]
fn the_elements_of_a_collection_share_their_long_key_in_memory() {
    let mut it = Indexed::new();
    let of_list = Index { ty: Type::List(Type::from(Native::Int).into()), part: Part::Values, ..index() };
    let indexes = Arc::new(BTreeMap::from([(TABLE, Arc::from([Secondary::Index(of_list)]))]));
    it.storage.each_shard(|machine, effects| machine.set_secondaries(Arc::clone(&indexes), effects)).unwrap();
    let (mid, mut delta) = (Dot::new(Actor(9), 0, 1).unwrap(), Partition::default());
    for number in 0..3_000_i32 {
        let (value, written) =
            (bytes::Bytes::from(number.to_be_bytes().to_vec()), Key::of(Timestamp::from_micros(1).unwrap(), mid));
        delta.join(Partition::of_cell(
            ClusteringKey::default(),
            CellId::element(ColumnId(1), value.clone()),
            Cell::put(written, None, value),
        ));
    }
    let write =
        Mutation { table: TABLE, token: Token(0), key: PartitionKey::copy_from(&[7; 60_000]), mid, previous: 0, delta };
    it.storage.apply(vec![(write.clone(), write.encode())]).unwrap();
    let sizes = it
        .storage
        .shards()
        .iter()
        .map(|machine| machine.shard().table_sizes()[&TABLE].indexes[&index().id].memory_bytes);
    assert!((60_000..1 << 20).contains(&sizes.sum::<u64>()));
}
