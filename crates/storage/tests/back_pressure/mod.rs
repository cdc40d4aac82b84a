//! Back pressure when the disk is nearly full, when merges fall behind, and when a table cannot be merged.

use crate::{
    one_thread::OneThread,
    workload::{clock, tiny},
};
use bytes::Bytes;
use kula_disk::{Disk, SimDisk, log::Loss};
use kula_lattice::{Cell, CellId, Mutation, Partition};
use kula_storage::{StorageConfig, StorageError, limits, open};
use kula_testkit::Random;
use kula_types::{Actor, ClusteringKey, ColumnId, Dot, Key, PartitionKey, TableId, Timestamp, Token};
use std::{sync::Arc, time::Duration};

const VALUE_BYTES: usize = 1_000;

/// Writes to keys that are spread over the ring. Each write wins over those before it.
struct Writer {
    sequence: u64,
    random: Random,
    value_bytes: usize,
}

impl Writer {
    fn new(value_bytes: usize) -> Writer {
        Writer { sequence: 0, random: Random::new(1), value_bytes }
    }

    fn put(&mut self, number: u64) -> (Mutation, Bytes) {
        // No compression makes these smaller.
        let body: Vec<u8> = (0..self.value_bytes / 8).flat_map(|_| self.random.next().to_le_bytes()).collect();
        self.write(number, |dot, time| Cell::put(Key::of(time, dot), None, body.into()))
    }

    fn delete(&mut self, number: u64) -> (Mutation, Bytes) {
        self.write(number, |_, time| Cell::delete(time))
    }

    fn write(&mut self, number: u64, cell: impl FnOnce(Dot, Timestamp) -> Cell) -> (Mutation, Bytes) {
        self.sequence += 1;
        let mid = Dot::new(Actor(9), 0, self.sequence).unwrap();
        let time = Timestamp::from_micros(self.sequence.cast_signed()).unwrap();
        let token = Token(number.wrapping_mul(0x9E37_79B9_7F4A_7C15).cast_signed());
        let key = PartitionKey::copy_from(&number.to_be_bytes());
        let delta = Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(1)), cell(mid, time));
        let mutation = Mutation { table: TableId([1; 16]), token, key, mid, previous: self.sequence - 1, delta };
        let encoded = mutation.encode();
        (mutation, encoded)
    }
}

fn started(disk: &SimDisk, config: &StorageConfig) -> OneThread {
    OneThread::start(disk, open(Arc::new(disk.clone()), config, &clock(), Loss::Refuse).unwrap()).unwrap()
}

// Promise: P11
#[test]
fn a_nearly_full_disk_takes_deletes_makes_room_and_takes_values_again() {
    let disk = SimDisk::new(1);
    disk.set_space(Some(32 << 20));
    let config = StorageConfig {
        memtable_heap: 8 << 20,
        memtable_cleanup_threshold: 0.2,
        commitlog_total: 4 << 20,
        commitlog_segment: 256 << 10,
        ..tiny()
    };
    let mut storage = started(&disk, &config);
    let mut writer = Writer::new(16_000);
    let mut puts = 0;
    let refusal = loop {
        match storage.apply(vec![writer.put(puts)]) {
            Ok(()) => puts += 1,
            Err(error) => break error,
        }
        storage.run_jobs().unwrap();
        storage.settle().unwrap();
    };
    assert!(matches!(refusal, StorageError::DiskFull { wrote: false }), "{refusal}");
    assert!((1_400..2_000).contains(&puts), "{puts} values of 16 kB on a disk of 32 MiB");

    for number in 0..puts / 2 {
        storage.apply(vec![writer.delete(number)]).unwrap();
        storage.run_jobs().unwrap();
    }
    for number in 0..puts / 4 {
        let mut is_taken = || {
            storage.settle().unwrap();
            storage.run_jobs().unwrap();
            storage.apply(vec![writer.put(puts + number)]).is_ok()
        };
        let seconds = (1..=10).find(|_| is_taken());
        assert!(seconds.is_some(), "no room for value {number} after 10 s: {:?}", disk.space());
    }
}

// Promise: P9
#[test]
fn writers_slow_down_and_are_then_refused_while_merges_fall_behind() {
    let mut storage = started(&SimDisk::new(2), &StorageConfig { shards: Some(1), ..tiny() });
    let mut writer = Writer::new(VALUE_BYTES);
    let mut delays = Vec::new();
    let refusal = loop {
        if let Err(error) = storage.apply(vec![writer.put(0)]) {
            break error;
        }
        delays.push(storage.last_delay);
        storage.ask_to_flush().unwrap();
        storage.run_jobs_that(|job| !job.is_background()).unwrap();
    };
    assert!(delays[..33].iter().all(Duration::is_zero), "{delays:?}");
    assert!(delays[33..].is_sorted_by(|one, next| one < next), "{delays:?}");
    assert_eq!(delays.len(), 64);
    assert!(refusal.to_string().contains("storage/compaction"), "{refusal}");
    storage.run_jobs().unwrap();
    storage.apply(vec![writer.put(0)]).unwrap();
    assert_eq!(storage.last_delay, Duration::ZERO);
}

// Promise: P9
#[test]
fn a_table_that_writes_little_is_neither_slowed_nor_refused_for_the_backlog_of_another() {
    for (is_flushed, cause) in [(true, "storage/compaction"), (false, "storage/shard")] {
        let config = StorageConfig {
            shards: Some(1),
            memtable_heap: 8 << 20,
            memtable_cleanup_threshold: 0.4,
            commitlog_total: 64 << 20,
            commitlog_segment: 1 << 20,
            ..tiny()
        };
        let mut storage = started(&SimDisk::new(2), &config);
        let mut writer = Writer::new(8_000);
        let refusal = loop {
            let number = writer.sequence * u64::from(!is_flushed);
            if let Err(error) = storage.apply(vec![writer.put(number)]) {
                break error;
            }
            if is_flushed {
                storage.ask_to_flush().unwrap();
                storage.run_jobs_that(|job| !job.is_background()).unwrap();
            }
        };
        assert!(refusal.to_string().contains(cause), "{refusal}");
        for number in 0..5 {
            let light = Mutation { table: TableId([2; 16]), ..writer.put(number).0 };
            let encoded = light.encode();
            storage.apply(vec![(light, encoded)]).unwrap();
            assert_eq!(storage.last_delay, Duration::ZERO);
            assert!(storage.apply(vec![writer.put(number)]).is_err());
        }
    }
}

// Promise: P12
#[test]
fn where_few_files_may_be_open_merges_make_room_for_flushes() {
    let disk = SimDisk::new(4);
    let mut storage = started(&disk, &StorageConfig { shards: Some(1), ..tiny() });
    // A few tables with two files each, the log, and what a flush leaves to others.
    disk.set_open_files(Some(disk.open_files() + 10 + limits::OPEN_FILES_LEFT));
    let mut writer = Writer::new(VALUE_BYTES);
    for round in 0..20 {
        storage.apply(vec![writer.put(0)]).unwrap();
        storage.ask_to_flush().unwrap();
        let mut is_flushed = || {
            storage.run_jobs().unwrap();
            storage.settle().unwrap();
            !storage.is_flushing()
        };
        assert!((0..5).any(|_| is_flushed()), "round {round}");
    }
}

// Promise: P10
#[test]
fn a_damaged_table_stays_as_it_is_and_the_others_are_merged() {
    let disk = SimDisk::new(3);
    let mut storage = started(&disk, &StorageConfig { shards: Some(1), ..tiny() });
    let data_files = || -> Vec<String> {
        let names = disk.list("shard-000").unwrap().into_iter().filter(|name| name.ends_with("-Data.db"));
        names.map(|name| format!("shard-000/{name}")).collect()
    };
    let mut writer = Writer::new(VALUE_BYTES);
    let mut fill_table = || {
        storage.apply((0..5).map(|number| writer.put(number)).collect()).unwrap();
        storage.flush().unwrap();
    };
    fill_table();
    let damaged = data_files().remove(0);
    disk.flip_bit(&damaged, u64::try_from(VALUE_BYTES / 2).unwrap(), 0).unwrap();
    (0..40).for_each(|_| fill_table());
    let left = data_files();
    assert!(left.contains(&damaged) && left.len() < 10, "{damaged} of {left:?}");
}
