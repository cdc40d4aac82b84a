//! Passes, rounds and healing beside much sealed data: what they read, and what only the sweep finds.

use super::{
    cluster::{Cluster, at, position},
    large::{cell, run_rounds, stamp},
};
use crate::{RepairConfig, machine::Note};
use kula_lattice::{Cell, CellId, Join, Partition, RangeFloors};
use kula_storage::engine::Incomplete;
use kula_testkit::Random;
use kula_types::{ColumnId, Key};
use std::{
    ops::{Bound, Range},
    time::Duration,
};

const INTERVAL: Duration = Duration::from_secs(20);
const ALL: &[usize] = &[0, 1, 2];
const PARTITIONS: u32 = 60;
const ROWS: u32 = 1_000;
/// The timestamp of the sealed rows.
const OLD: i64 = 1_000;

/// Small rows that do not compress.
fn rows(key: Key, numbers: Range<u32>, random: &mut Random) -> Partition {
    let mut partition = Partition::default();
    for number in numbers {
        let value = Cell::put(key, None, [random.next(), random.next()].map(u64::to_le_bytes).concat().into());
        partition.join(Partition::of_cell(position(number), CellId::simple(ColumnId(1)), value));
    }
    partition
}

/// Three replicas of a sealed time series.
fn sealed(sweep_every: Option<Duration>) -> Cluster {
    let config =
        RepairConfig { seal_every: Some(INTERVAL), interval: INTERVAL, sweep_every, ..RepairConfig::default() };
    let (mut cluster, mut random) = (Cluster::with_config(3, 3, config), Random::new(1));
    cluster.table = super::held::add_table(&mut cluster, "series");
    run_rounds(&mut cluster, 1);
    let key = stamp(&cluster, OLD);
    (0..PARTITIONS).for_each(|name| cluster.write(ALL, name, rows(key, 0..ROWS, &mut random)));
    run_rounds(&mut cluster, 3);
    take_percent_read(&mut cluster);
    cluster
}

/// The most bytes that one member has read since the last call.
fn take_read(cluster: &mut Cluster) -> u64 {
    let bytes = |note| match note {
        Note::Read { unsealed_bytes, recent_bytes, other_bytes } => unsealed_bytes + recent_bytes + other_bytes,
        _ => 0,
    };
    cluster.members.iter_mut().map(|member| member.notes.drain(..).map(bytes).sum()).max().unwrap()
}

/// The same in percent of a member's SSTables.
fn take_percent_read(cluster: &mut Cluster) -> f64 {
    let stored = cluster.members[0].shards[0].shard().live().iter().map(|it| it.bytes()).sum();
    let [read, stored] = [take_read(cluster), stored].map(|it: u64| f64::from(u32::try_from(it).unwrap()));
    100.0 * read / stored
}

fn now(cluster: &Cluster) -> Key {
    stamp(cluster, at(1).saturating_add(cluster.now.0).micros())
}

fn assert_equal(cluster: &Cluster) {
    for name in 0..PARTITIONS {
        let digests = [0, 1, 2].map(|member| cluster.read(member, name).unwrap().digest(None));
        assert_eq!(digests, [digests[0]; 3], "partition {name}");
    }
}

#[test]
fn the_first_round_of_a_cluster_seals_the_rows_that_it_has_read() {
    let config =
        RepairConfig { seal_every: Some(INTERVAL), interval: INTERVAL, sweep_every: None, ..RepairConfig::default() };
    let (mut cluster, mut random) = (Cluster::with_config(3, 3, config), Random::new(1));
    cluster.table = super::held::add_table(&mut cluster, "series");
    let key = stamp(&cluster, OLD);
    (0..PARTITIONS).for_each(|name| cluster.write(ALL, name, rows(key, 0..ROWS, &mut random)));
    run_rounds(&mut cluster, 1);
    // Reads are reported with the next tick.
    cluster.run_for(2 * crate::limits::TICK);
    assert!(take_percent_read(&mut cluster) >= 90.0);
    cluster.run_for(3 * INTERVAL);
    let percent = take_percent_read(&mut cluster);
    assert!(percent <= 2.0, "{percent} %");
}

#[test]
fn after_a_write_to_each_partition_passes_and_rounds_leave_the_sealed_rows_alone() {
    type Write = fn(Key, u32) -> Partition;
    let writes: [(&str, Write); 4] = [
        ("a new row", |key, name| cell(key, ROWS + name, 1, 16)),
        ("an overwrite", |key, name| cell(key, name * 7, 1, 16)),
        ("another column", |key, name| cell(key, name * 11, 2, 16)),
        ("a range delete", |key, name| {
            let ranges = RangeFloors::one(Bound::Included(position(name)), Bound::Excluded(position(name + 2)), key);
            Partition { ranges, ..Partition::default() }
        }),
    ];
    let mut cluster = sealed(None);
    for ((what, write), members) in writes.into_iter().flat_map(|write| [(write, ALL), (write, &[1, 2])]) {
        let key = now(&cluster);
        (0..PARTITIONS).for_each(|name| cluster.write(members, name, write(key, name)));
        cluster.run_for(3 * INTERVAL);
        assert_equal(&cluster);
        let percent = take_percent_read(&mut cluster);
        // A write that one member has missed is also listed and fetched, which reads whole blocks.
        assert!(
            percent > 0.0 && percent <= if members == ALL { 2.0 } else { 20.0 },
            "{what} at {members:?}: {percent} %"
        );
    }
}

#[test]
fn after_the_crash_of_any_member_passes_and_rounds_leave_the_sealed_rows_alone() {
    let mut cluster = sealed(None);
    for member in 0..3 {
        let key = now(&cluster);
        (0..PARTITIONS).for_each(|name| cluster.write(ALL, name, cell(key, ROWS, 1, 16)));
        cluster.members[member].flush();
        cluster.crash(member);
        cluster.run_for(3 * INTERVAL);
        let percent = take_percent_read(&mut cluster);
        assert!(percent <= 2.0, "member {member}: {percent} %");
    }
}

#[test]
fn while_an_owner_is_away_passes_stay_level_and_still_mend() {
    let mut cluster = sealed(None);
    cluster.members[2].is_up = false;
    let read = Vec::from_iter((1..=30).map(|turn| {
        let key = now(&cluster);
        // Smaller SSTables would all be merged with each other.
        (0..24).for_each(|name| cluster.write(&[0, 1], 1_000 * turn + name, cell(key, 0, 1, 100_000)));
        cluster.write(&[turn as usize % 2], 0, cell(key, turn, 2, 16));
        cluster.members[..2].iter_mut().for_each(|member| member.flush());
        cluster.run_for(2 * INTERVAL);
        assert_eq!(cluster.read(0, 0).unwrap(), cluster.read(1, 0).unwrap());
        take_read(&mut cluster)
    }));
    // The output of a merge is read as new data is, and the sixteenth flush has a large one.
    let [early, late] = [&read[5..13], &read[22..]].map(|some| some.iter().sum::<u64>());
    assert!(2 * late <= 3 * early, "{read:?}");
    cluster.members[2].is_up = true;
    run_rounds(&mut cluster, 2);
    assert_equal(&cluster);
}

#[test]
fn only_the_sweep_finds_a_sealed_row_that_one_member_lacks_and_it_reads_the_data_in_each_period() {
    for period in [None, Some(20 * INTERVAL)] {
        let mut cluster = sealed(period);
        let old = Key::of(at(OLD), kula_types::Dot::new(kula_types::Actor(1), 1, 1).unwrap());
        (0..PARTITIONS).for_each(|name| cluster.write(&[0, 1], name, cell(old, ROWS, 1, 16)));
        cluster.run_for(22 * INTERVAL);
        let mended = (0..PARTITIONS).filter(|name| cluster.read(2, name).unwrap().rows.contains(&position(ROWS)));
        assert_eq!(mended.count(), period.map_or(0, |_| PARTITIONS as usize));
        take_percent_read(&mut cluster);
        cluster.run_for(20 * INTERVAL);
        let percent = take_percent_read(&mut cluster);
        // Each of a member's two peers has it read the data.
        assert!(period.map_or(0.0..1.0, |_| 80.0..260.0).contains(&percent), "{percent} %");
    }
}

#[test]
fn the_sweep_finds_a_flipped_bit_under_hashes_that_were_kept() {
    let mut cluster = sealed(Some(20 * INTERVAL));
    cluster.repair(0);
    super::healing::damage(&mut cluster, 1, 50);
    cluster.run_for(22 * INTERVAL);
    assert!(cluster.members[1].notes.iter().any(|note| matches!(note, Note::Pulled { .. })));
    assert_equal(&cluster);
}

#[test]
fn after_a_damaged_record_of_the_log_only_unsealed_data_is_healed() {
    for has_lost_only_records in [true, false] {
        let mut cluster = sealed(None);
        let key = now(&cluster);
        (0..PARTITIONS).for_each(|name| cluster.write(&[0, 1 + name as usize % 2], name, cell(key, ROWS, 1, 16)));
        cluster.members[0].shards.clear();
        cluster.restart(0, Incomplete::Everything);
        if has_lost_only_records {
            cluster.members[0].machine.has_lost_only_records();
        }
        cluster.run_for(3 * INTERVAL);
        assert!((0..PARTITIONS).all(|name| cluster.read(0, name).unwrap().rows.len() == ROWS as usize + 1));
        let percent = take_percent_read(&mut cluster);
        assert_eq!(percent <= 20.0, has_lost_only_records, "{percent} %");
    }
}

/// Storage hashes a wide partition on disk in pieces, and repair one in a memtable by parts of another size.
#[test]
fn a_wide_partition_has_one_hash_however_it_is_stored() {
    for seed in 0..6 {
        let (mut cluster, mut random) = (Cluster::new(3, 3), Random::new(seed));
        for micros in 1..12 {
            let (key, first) = (
                stamp(&cluster, 1 + (micros * 7 + seed.cast_signed()) % 12),
                u32::try_from(random.below(9_000)).unwrap(),
            );
            let numbers = first..first + u32::try_from(random.below(3_000)).unwrap();
            let (from, to) = (Bound::Included(position(numbers.start)), Bound::Included(position(numbers.end)));
            let delta = match random.below(8) {
                0 => Partition { floor: Some(Key::delete_at(at(2))), ..Partition::default() },
                1 | 2 => Partition { ranges: RangeFloors::one(from, to, key), ..Partition::default() },
                _ => rows(key, numbers, &mut random),
            };
            cluster.write(ALL, "wide", delta);
            cluster.members[1].flush();
        }
        cluster.members[2].flush();
        assert!(cluster.repair(0).totals.traffic_bytes <= 2 * 64, "seed {seed}");
    }
}
