//! Ranges that a node gives up, owns again and gives up again: what it must have stays, and the rest leaves the disk.

use crate::{
    one_thread::OneThread,
    workload::{Batch, KEYS, PartitionId, TABLES, clock, digest, mutation, partition_id, partition_ids, tiny},
};
use kula_disk::{Disk, SimDisk, log::Loss, sim::Survivors};
use kula_lattice::{Cell, CellId, Join, Mutation, Partition, codec::encode_partition};
use kula_storage::{
    StorageConfig,
    engine::{Job, TokenSet, sstable::TokenSpan},
    open,
};
use kula_testkit::lattice;
use kula_types::{Actor, ClusteringKey, ColumnId, DecoratedKey, Dot, Key, PartitionKey, TableId, Timestamp, Token};
use proptest::prelude::*;
use std::{collections::BTreeMap, sync::Arc};

type ByTable = Arc<BTreeMap<TableId, Arc<TokenSet>>>;

const TABLE: TableId = TableId([1; 16]);
/// A table that no ring knows.
const OTHER: TableId = TableId([2; 16]);
const UPPER_HALF: TokenSpan = TokenSpan { first: Token(0), last: Token::MAX };

/// A storage with room for some hundred values.
fn started(disk: &SimDisk) -> OneThread {
    let config = StorageConfig {
        memtable_heap: 4 << 20,
        commitlog_total: 4 << 20,
        commitlog_segment: 256 << 10,
        compression: kula_storage::engine::sstable::Compression::None,
        ..tiny()
    };
    let opened = open(Arc::new(disk.clone()), &config, &clock(), Loss::Refuse).unwrap();
    OneThread::start_with_pieces(disk, opened, 5_000).unwrap()
}

fn owning(tokens: impl IntoIterator<Item = TokenSpan>) -> ByTable {
    Arc::new(BTreeMap::from([(TABLE, Arc::new(tokens.into_iter().collect()))]))
}

fn key(number: u64) -> DecoratedKey {
    let token = Token(number.wrapping_mul(0x9e37_79b9_7f4a_7c15).cast_signed());
    DecoratedKey::new(token, PartitionKey::copy_from(&number.to_be_bytes()))
}

/// Writes a value to each of these keys, in both tables.
fn write(storage: &mut OneThread, keys: impl Iterator<Item = u64>, date: i64) {
    for number in keys {
        let batch: Batch = [TABLE, OTHER]
            .into_iter()
            .map(|table| {
                let mid = Dot::new(Actor(9), 0, number + 1).unwrap();
                let written = Key::of(Timestamp::from_micros(date).unwrap(), mid);
                let cell = Cell::put(written, None, vec![b'x'; 100].into());
                let delta = Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(1)), cell);
                let DecoratedKey { token, key } = key(number);
                let write = Mutation { table, token, key, mid, previous: number, delta };
                let encoded = write.encode();
                (write, encoded)
            })
            .collect();
        storage.apply(batch).unwrap();
    }
}

fn stored(storage: &OneThread, table: TableId, number: u64) -> Vec<u8> {
    let mut bytes = Vec::new();
    encode_partition(&storage.read(table, &key(number)).unwrap(), &mut bytes);
    bytes
}

fn has(storage: &OneThread, number: u64) -> bool {
    !storage.read(TABLE, &key(number)).unwrap().is_empty()
}

#[test]
fn what_was_given_up_leaves_the_disk_and_the_rest_stays_as_it_was() {
    let disk = SimDisk::new(1);
    let mut storage = started(&disk);
    for keys in [0..200, 200..400] {
        write(&mut storage, keys, 1);
        storage.flush().unwrap();
    }
    let all = |storage: &OneThread| -> Vec<_> {
        (0..400).flat_map(|number| [TABLE, OTHER].map(|table| stored(storage, table, number))).collect()
    };
    let (before, bytes) = (all(&storage), storage.sstable_bytes());
    storage.clean_up(&storage.generations(), &owning([UPPER_HALF])).unwrap();
    storage.run_jobs().unwrap();
    assert!(storage.sstable_bytes() < bytes * 4 / 5, "{} of {bytes}", storage.sstable_bytes());
    let empty = stored(&storage, TABLE, 1_000);
    for (number, (before, after)) in (0u64..).zip(before.chunks(2).zip(all(&storage).chunks(2))) {
        let is_owned = UPPER_HALF.contains(key(number).token);
        assert_eq!(after[0], if is_owned { &before[0] } else { &empty }[..], "{number}");
        assert_eq!(after[1], before[1], "{number} of a table that is not named");
    }
    // There is nothing left to drop, so after a restart no SSTable is rewritten.
    let generations = storage.generations();
    storage.clean_up(&generations, &owning([UPPER_HALF])).unwrap();
    storage.run_jobs().unwrap();
    assert_eq!(storage.generations(), generations);
}

#[test]
fn an_sstable_without_owned_tokens_goes_even_if_it_cannot_be_read() {
    let disk = SimDisk::new(1);
    let mut storage = started(&disk);
    write(&mut storage, (0..100).filter(|number| !UPPER_HALF.contains(key(*number).token)), 1);
    storage.flush().unwrap();
    for shard in ["shard-000", "shard-001"] {
        for name in disk.list(shard).unwrap().iter().filter(|name| name.ends_with("Data.db")) {
            disk.flip_bit(&format!("{shard}/{name}"), 100, 0).unwrap();
        }
    }
    storage.clean_up(&storage.generations(), &owning([UPPER_HALF])).unwrap();
    storage.run_jobs().unwrap();
    assert!(!storage.has_files_of(TABLE) && storage.has_files_of(OTHER));
}

#[test]
fn a_range_that_is_owned_again_keeps_what_it_takes_then() {
    let disk = SimDisk::new(1);
    let mut storage = started(&disk);
    write(&mut storage, 0..100, 1);
    storage.flush().unwrap();
    storage.clean_up(&storage.generations(), &owning([UPPER_HALF])).unwrap();
    // The rewrite is under way when the node owns everything again.
    for date in 2..8 {
        write(&mut storage, 0..50, date);
        storage.ask_to_flush().unwrap();
        storage.run_jobs_that(|job| matches!(job, Job::Flush(_))).unwrap();
    }
    storage.run_jobs().unwrap();
    // Further merges mix SSTables of both times.
    for date in 8..20 {
        write(&mut storage, 0..50, date);
        storage.flush().unwrap();
    }
    for number in 0..100 {
        assert_eq!(has(&storage, number), number < 50 || UPPER_HALF.contains(key(number).token), "{number}");
    }
}

/// The data that a node must have, and the data of earlier ownership that it may have.
#[derive(Default)]
struct Model {
    owned: Vec<bool>,
    /// Rises when the node owns other keys.
    ring: u64,
    /// The writes to each owned key since the node last became its owner.
    due: BTreeMap<PartitionId, Partition>,
    sent: BTreeMap<PartitionId, Partition>,
}

impl Model {
    /// Only the data of one table moves with the ring.
    fn owns(&self, table: u8, key: u8) -> bool {
        table == 0 || self.owned[usize::from(key)]
    }

    fn take_ring(&mut self, owned: Vec<bool>) {
        for number in 0..KEYS {
            if self.owned[usize::from(number)] != owned[usize::from(number)] {
                self.due.remove(&partition_id(1, number));
            }
        }
        (self.owned, self.ring) = (owned, self.ring + 1);
    }

    fn owned_tokens(&self) -> ByTable {
        let owned = (0..KEYS).filter(|key| self.owned[usize::from(*key)]);
        owning(owned.map(|key| partition_id(1, key).1.token).map(|token| TokenSpan { first: token, last: token }))
    }

    fn check(&self, storage: &OneThread) {
        for (table, key) in partition_ids() {
            let found = storage.read(table, &key).unwrap();
            let id = (table, key);
            let of = |partitions: &BTreeMap<PartitionId, Partition>| partitions.get(&id).cloned().unwrap_or_default();
            let joined = |mut one: Partition, other: Partition| {
                one.join(other);
                digest(one)
            };
            assert_eq!(joined(found.clone(), of(&self.due)), digest(found.clone()), "{id:?} lost something");
            assert_eq!(joined(of(&self.sent), found), digest(of(&self.sent)), "{id:?} has what was never sent");
        }
    }
}

#[derive(Clone, Debug)]
enum Step {
    Write(Vec<(u8, u8)>),
    /// The node owns these keys from now on.
    Own(Vec<bool>),
    /// Shards are asked for their newest SSTables.
    Ask,
    /// The shards learn which tokens to keep, if the ring is still the same.
    CleanUp,
    AskToFlush,
    RunFlushes,
    RunJobs,
    Crash,
    Kill,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        8 => prop::collection::vec((0..TABLES, 0..KEYS), 1..6).prop_map(Step::Write),
        2 => prop::collection::vec(any::<bool>(), usize::from(KEYS)).prop_map(Step::Own),
        2 => Just(Step::Ask),
        3 => Just(Step::CleanUp),
        5 => Just(Step::AskToFlush),
        4 => Just(Step::RunFlushes),
        3 => Just(Step::RunJobs),
        1 => Just(Step::Crash),
        1 => Just(Step::Kill),
    ]
}

/// A storage that flushes often, and refuses no write for want of room in its log.
fn with_small_pieces(disk: &SimDisk) -> OneThread {
    let config = StorageConfig { memtable_heap: 1 << 20, commitlog_total: 4 << 20, ..tiny() };
    let opened = open(Arc::new(disk.clone()), &config, &clock(), Loss::Refuse).unwrap();
    OneThread::start_with_pieces(disk, opened, 300).unwrap()
}

proptest! {
    #![proptest_config(kula_testkit::property())]

    #[test]
    fn no_clean_up_drops_what_a_later_owner_took(
        histories in prop::collection::vec(lattice::history(12), usize::from(TABLES * KEYS)),
        steps in prop::collection::vec(step(), 1..80),
    ) {
        let mut deltas: Vec<_> = histories.iter().map(|history| history.minted.iter().cycle()).collect();
        let mut disk = SimDisk::new(1);
        let mut storage = with_small_pieces(&disk);
        let mut model = Model { owned: vec![true; usize::from(KEYS)], ..Model::default() };
        let (mut sequence, mut asked) = (0, None);
        for step in steps {
            match step {
                Step::Write(writes) => {
                    let mut batch = Batch::new();
                    for (table, key) in writes {
                        if !model.owns(table, key) {
                            continue;
                        }
                        let Some((_, _, delta)) = deltas[usize::from(table * KEYS + key)].next() else { continue };
                        sequence += 1;
                        batch.push(mutation(table, key, sequence, delta.clone()));
                        for partitions in [&mut model.due, &mut model.sent] {
                            partitions.entry(partition_id(table, key)).or_default().join(delta.clone());
                        }
                    }
                    storage.apply(batch).unwrap();
                }
                Step::Own(owned) => model.take_ring(owned),
                Step::Ask => asked = Some((model.ring, storage.generations())),
                Step::CleanUp => if let Some((_, generations)) = asked.take_if(|(ring, _)| *ring == model.ring) {
                    storage.clean_up(&generations, &model.owned_tokens()).unwrap();
                },
                Step::AskToFlush => storage.ask_to_flush().unwrap(),
                Step::RunFlushes => storage.run_jobs_that(|job| matches!(job, Job::Flush(_))).unwrap(),
                Step::RunJobs => storage.run_jobs().unwrap(),
                Step::Crash | Step::Kill => {
                    drop(storage);
                    if matches!(step, Step::Crash) { disk = disk.crash(Survivors::None) } else { disk.kill() }
                    (storage, asked) = (with_small_pieces(&disk), None);
                }
            }
            model.check(&storage);
        }
        storage.flush().unwrap();
        storage.clean_up(&storage.generations(), &model.owned_tokens()).unwrap();
        storage.run_jobs().unwrap();
        model.check(&storage);
        for key in (0..KEYS).filter(|key| !model.owns(1, *key)) {
            let (table, key) = partition_id(1, key);
            assert!(storage.read(table, &key).unwrap().is_empty(), "{key:?} is still there");
        }
    }
}
