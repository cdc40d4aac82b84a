//! Crash-point enumeration (ALICE, Pillai et al., OSDI 2014): a recorded run of writes, flushes, merges, snapshots,
//! dropped tables and log recycling loses power after every operation, with what was not synced there, not there, in part, torn; recovery must then show
//! exactly what was acknowledged and at most a prefix of the batch that was on its way. Sampled images crash once more
//! inside recovery and the writes after it.
//!
//! `KULA_CRASH_IMAGES=50000` says how many distinct images to try; a plain run tries a few.
#![allow(clippy::unwrap_used, reason = "a test may stop")]

mod back_pressure;
mod clean_up;
mod indexes;
mod one_thread;
mod seals;
mod workload;

use kula_disk::{
    SimDisk,
    sim::{CrashImage, CrashImages},
};
use kula_lattice::{Digest, Join, Mutation, Partition, Slice};
use kula_storage::{OpenedStorage, SnapshotId, engine::Sharding, snapshot};
use kula_testkit::Random;
use kula_types::DecoratedKey;
use one_thread::OneThread;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{
        Mutex,
        atomic::{AtomicUsize, Ordering},
    },
};
use workload::{Batch, KEYS, PartitionId, batches, digest, mutation, open_on, partition_id, partition_ids};

/// Crash images that a plain `cargo test` tries.
const IMAGES_DEFAULT: usize = 600;
/// Batches of one recorded run: enough that every log segment is flushed, retired and used again.
const BATCHES: usize = 60;
/// Each so many batches a table is dropped and another one takes its writes.
const BATCHES_A_DROP: usize = 12;
/// Each so many batches a snapshot is made.
const BATCHES_A_SNAPSHOT: usize = 25;
/// Images of one moment: the rest are of other seeds.
const PER_MOMENT_MAX: usize = 40;
/// The test of snapshots takes one more seed for so many images that are wanted.
const IMAGES_A_SNAPSHOT_SEED: u64 = 5_000;
/// One image in so many is recovered, written to, flushed and crashed again.
const DEEPER_ONE_IN: usize = 40;
const DEEPER_PER_MOMENT_MAX: usize = 4;

/// The state of every partition after each batch, and after each prefix of the next.
struct Truth {
    batches: Vec<Batch>,
    /// States after 0, 1, 2, … batches.
    states: Vec<State>,
}

#[derive(Clone, Default)]
struct State {
    partitions: BTreeMap<PartitionId, Partition>,
}

impl State {
    fn join(&mut self, mutation: &Mutation) {
        let partition_id = (mutation.table, DecoratedKey::new(mutation.token, mutation.key.clone()));
        self.partitions.entry(partition_id).or_default().join(mutation.delta.clone());
    }

    /// As a reader sees it: the normal form of every partition.
    fn digests(&self) -> Vec<Digest> {
        partition_ids()
            .map(|partition_id| digest(self.partitions.get(&partition_id).cloned().unwrap_or_default()))
            .collect()
    }

    /// This one, and with each longer prefix of a batch, as the log orders it.
    fn with_prefixes(&self, batch: &Batch) -> Vec<State> {
        let mut states = vec![self.clone()];
        let mut state = self.clone();
        for (mutation, _) in batch {
            state.join(mutation);
            states.push(state.clone());
        }
        states
    }
}

impl Truth {
    fn new(batches: Vec<Batch>) -> Truth {
        let mut states = vec![State::default()];
        for batch in &batches {
            let after = states.last().unwrap().with_prefixes(batch).pop().unwrap();
            states.push(after);
        }
        Truth { batches, states }
    }

    /// The legal states once `acked` batches are acknowledged: these batches and any prefix of the next.
    fn legal(&self, acked: usize) -> Vec<State> {
        match self.batches.get(acked) {
            Some(next) => self.states[acked].with_prefixes(next),
            None => vec![self.states[acked].clone()],
        }
    }
}

fn shown(storage: &OpenedStorage) -> Result<Vec<Digest>, String> {
    let read = |(table, key): PartitionId| storage.engine.read(table, &key, &Slice::all());
    partition_ids().map(|partition_id| read(partition_id).map(digest).map_err(|error| error.to_string())).collect()
}

/// The table that is dropped after this batch. No state has it, because a dropped table may be there or not.
fn doomed(batch: usize) -> u8 {
    100 + u8::try_from(batch / BATCHES_A_DROP).unwrap()
}

/// Adds a write into a doomed table to each batch.
fn with_doomed(batches: &mut [Batch]) {
    for (number, batch) in batches.iter_mut().enumerate() {
        let sequence = 1_000_000 + number as u64;
        let (key, delta) = (u8::try_from(number).unwrap() % KEYS, batch[0].0.delta.clone());
        batch.push(mutation(doomed(number), key, sequence, delta));
    }
}

/// A run that is recorded; each acknowledged batch is a mark.
fn record(seed: u64) -> (SimDisk, Sharding, Truth) {
    let disk = SimDisk::recording(seed);
    let mut batches = batches(seed, BATCHES);
    let opened = open_on(&disk).unwrap();
    let sharding = opened.engine.sharding;
    let mut storage = OneThread::start(&disk, opened).unwrap();
    with_doomed(&mut batches);
    batches.iter_mut().for_each(|batch| in_log_order(batch, sharding));
    let mut random = Random::new(seed);
    for (acked, batch) in (1..).zip(&batches) {
        storage.apply(batch.clone()).unwrap();
        disk.mark(acked);
        let number = usize::try_from(acked).unwrap();
        if number % BATCHES_A_DROP == 0 {
            storage.drop_table(partition_id(doomed(number - 1), 0).0).unwrap();
        }
        if number % BATCHES_A_SNAPSHOT == 0 {
            storage.snapshot(SnapshotId(u32::try_from(acked).unwrap())).unwrap();
        }
        // Some flushes and merges end only after later writes.
        if random.percent(50) {
            storage.run_jobs().unwrap();
        }
        if random.percent(20) {
            storage.settle().unwrap();
        }
    }
    storage.run_jobs().unwrap();
    let log = storage.log();
    assert!(log.bytes() / (12 << 10) + 3 < log.end().segment, "segments were retired and used again: {:?}", log.end());
    (disk, sharding, Truth::new(batches))
}

/// The log takes a batch shard by shard: what a torn write leaves is a prefix in that order.
fn in_log_order(batch: &mut Batch, sharding: Sharding) {
    batch.sort_by_key(|(mutation, _)| sharding.shard_of(mutation.token));
}

/// Recovers an image; answers which of the legal states it shows.
fn recover(disk: &SimDisk, legal: &[State]) -> Result<(OpenedStorage, State), String> {
    let storage = open_on(disk).map_err(|error| format!("does not open: {error}"))?;
    let shown = shown(&storage)?;
    match legal.iter().find(|state| state.digests() == shown) {
        Some(state) => Ok((storage, state.clone())),
        None => Err(format!("shows {shown:?}, none of {} legal states", legal.len())),
    }
}

/// Recovers, writes, flushes and drops tables, and loses power at any point of that. Answers the keys of the images it
/// tried.
fn crash_again(image: &CrashImage, legal: &[State], extra: &Batch, seed: u64) -> Result<Vec<u64>, String> {
    let disk = image.disk();
    let (opened, recovered) = recover(&disk, legal)?;
    let mut storage = OneThread::start(&disk, opened).map_err(|error| error.to_string())?;
    disk.mark(1);
    storage.apply(extra.clone()).map_err(|error| error.to_string())?;
    disk.mark(2);
    storage.flush().map_err(|error| error.to_string())?;
    for table in (0..BATCHES).step_by(BATCHES_A_DROP).map(|batch| partition_id(doomed(batch), 0).0) {
        storage.drop_table(table).and_then(|()| storage.run_jobs()).map_err(|error| error.to_string())?;
        if storage.has_files_of(table) {
            return Err(format!("the dropped table {table} keeps its files"));
        }
    }
    drop(storage);
    let with_extra = recovered.with_prefixes(extra);
    let whole = with_extra.last().cloned().into_iter().collect::<Vec<_>>();
    let mut keys = Vec::new();
    for second in CrashImages::of(&disk.journal(), seed).per_moment(DEEPER_PER_MOMENT_MAX).distinct() {
        let legal = match second.mark() {
            0 => legal,
            1 => &with_extra[..],
            _ => &whole[..],
        };
        recover(&second.disk(), legal).map_err(|wrong| format!("{wrong}; crashed again: {}", second.describe()))?;
        keys.push(second.key() ^ image.key().rotate_left(17));
    }
    Ok(keys)
}

struct Tally {
    images: Mutex<BTreeSet<u64>>,
    wrong: AtomicUsize,
    wanted: usize,
}

impl Tally {
    /// False once there are enough.
    fn count(&self, keys: impl IntoIterator<Item = u64>) -> bool {
        let mut images = self.images.lock().unwrap();
        images.extend(keys);
        images.len() < self.wanted
    }

    fn wrong(&self, seed: u64, image: &CrashImage, what: &str) {
        self.wrong.fetch_add(1, Ordering::Relaxed);
        eprintln!("seed {seed}, {}: {what}", image.describe());
    }
}

/// Enumerates the images of one recorded run. False once there are enough.
fn enumerate(seed: u64, tally: &Tally) -> bool {
    let (disk, sharding, truth) = record(seed);
    let mut extra = batches(seed ^ 0xe, 1).remove(0);
    in_log_order(&mut extra, sharding);
    let mut legal = (usize::MAX, Vec::new(), Vec::new());
    for (number, image) in CrashImages::of(&disk.journal(), seed).per_moment(PER_MOMENT_MAX).distinct().enumerate() {
        let acked = usize::try_from(image.mark()).unwrap();
        if legal.0 != acked {
            let states = truth.legal(acked);
            let digests: Vec<Vec<Digest>> = states.iter().map(State::digests).collect();
            legal = (acked, states, digests);
        }
        let outcome = open_on(&image.disk())
            .map_err(|error| format!("does not open: {error}"))
            .and_then(|storage| shown(&storage));
        match outcome {
            Ok(shown) if legal.2.contains(&shown) => {}
            Ok(shown) => tally.wrong(seed, &image, &format!("{acked} acknowledged, shows {shown:?}")),
            Err(what) => tally.wrong(seed, &image, &what),
        }
        let mut keys = vec![image.key()];
        if number % DEEPER_ONE_IN == 0 {
            match crash_again(&image, &legal.1, &extra, seed ^ image.key()) {
                Ok(more) => keys.extend(more),
                Err(what) => tally.wrong(seed, &image, &what),
            }
        }
        if !tally.count(keys) {
            return false;
        }
    }
    true
}

// Promise: P1, R29, R39
#[test]
fn every_crash_image_recovers_to_what_was_acknowledged() {
    let wanted = std::env::var("KULA_CRASH_IMAGES").map_or(IMAGES_DEFAULT, |text| text.parse().unwrap());
    let tally = Tally { images: Mutex::default(), wrong: AtomicUsize::new(0), wanted };
    // One thread takes the seeds in order, so that every run tries the same images.
    (1u64..).take_while(|seed| enumerate(*seed, &tally)).count();
    let distinct = tally.images.into_inner().unwrap().len();
    let wrong = tally.wrong.into_inner();
    println!("distinct images {distinct}, wrong {wrong}");
    assert_eq!(wrong, 0);
    assert!(distinct >= wanted);
}

#[test]
fn after_any_crash_a_snapshot_is_whole_or_not_finished() {
    let wanted = std::env::var("KULA_CRASH_IMAGES").map_or(0, |text| text.parse().unwrap());
    (5..7 + wanted / IMAGES_A_SNAPSHOT_SEED).for_each(crash_around_snapshot);
}

/// A snapshot is made between two halves of the writes.
fn crash_around_snapshot(seed: u64) {
    let (disk, id) = (SimDisk::recording(seed), SnapshotId(7));
    let mut storage = OneThread::start(&disk, open_on(&disk).unwrap()).unwrap();
    let batches = batches(seed, 12);
    let (before, after) = batches.split_at(8);
    let mut then = State::default();
    for batch in before {
        storage.apply(batch.clone()).unwrap();
        batch.iter().for_each(|(mutation, _)| then.join(mutation));
    }
    storage.flush().unwrap();
    let began = disk.operations();
    storage.snapshot(id).unwrap();
    disk.mark(1);
    after.iter().for_each(|batch| storage.apply(batch.clone()).unwrap());
    storage.flush().unwrap();
    let (mut whole, mut unfinished) = (0, 0);
    let images = CrashImages::of(&disk.journal(), seed).per_moment(2).distinct();
    for image in images.filter(|image| image.operations() >= began) {
        let disk = image.disk();
        open_on(&disk).unwrap();
        if snapshot::list(&disk).unwrap().iter().any(|found| found.about.is_some()) {
            let copy = open_on(&disk.copy_of(&id.folder()).unwrap()).unwrap();
            assert_eq!(shown(&copy).unwrap(), then.digests(), "seed {seed}, {}", image.describe());
            whole += 1;
        } else {
            assert_eq!(image.mark(), 0, "seed {seed}, {}", image.describe());
            unfinished += 1;
            snapshot::remove(&disk, id).unwrap();
            assert!(snapshot::list(&disk).unwrap().is_empty());
        }
    }
    assert!(whole > 20 && unfinished > 20, "seed {seed}: {whole}, {unfinished}");
}
