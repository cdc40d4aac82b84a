//! Rounds under steady writes: what they read, what share they take, and what they say if that is not enough.

use super::{
    cluster::{Cluster, position},
    large::{cell, load, run_rounds, sealed_epoch, stamp, with_rounds},
};
use crate::{RepairConfig, limits, machine::Note};
use kula_lattice::{Join, Partition, RangeFloors};
use kula_wire::verbs::{repair::LagCause, streaming::Foreground};
use std::{ops::Bound, time::Duration};

const SECOND: Duration = Duration::from_secs(1);
const VALUE_BYTES: usize = 16 << 10;
const ALL: &[usize] = &[0, 1, 2];

/// The bytes that a member has read for rounds, and for other comparisons.
fn read_bytes(cluster: &Cluster, member: usize) -> (u64, u64) {
    cluster.members[member].notes.iter().fold((0, 0), |sums, note| match note {
        Note::Read { unsealed_bytes, recent_bytes, other_bytes } => {
            (sums.0 + unsealed_bytes, sums.1 + recent_bytes + other_bytes)
        }
        _ => sums,
    })
}

/// Writes at a quarter of the budget for four rounds. `place` gives the partition and the row of each write, which reaches the
/// last member a moment late. Returns the most that a member has read, in percent of the values' bytes.
fn percent_read(has_deletes: bool, place: impl Fn(u32) -> (u32, u32)) -> u64 {
    let mut cluster = with_rounds(3, 10 * SECOND, limits::BUDGET_MIN);
    run_rounds(&mut cluster, 1);
    let (began, first, mut written, mut late) = (cluster.now, sealed_epoch(&cluster), 0_u32, None);
    while sealed_epoch(&cluster) < first + 4 {
        assert!(cluster.now.since(began) < 60 * SECOND, "only {} rounds", sealed_epoch(&cluster) - first);
        while u128::from(written) < cluster.now.since(began).as_millis() * 16 / 1_000 {
            let (key, (name, row)) = (stamp(&cluster, 10 + 2 * i64::from(written)), place(written));
            let mut delta = cell(key, row, 1, VALUE_BYTES);
            delta.floor = has_deletes.then(|| stamp(&cluster, 9 + 2 * i64::from(written)));
            cluster.write(&[0, 1], name, delta.clone());
            late.replace((name, delta)).into_iter().for_each(|(name, delta)| cluster.write(&[2], name, delta));
            written += 1;
            // Four flushes make a merge.
            cluster.members.iter_mut().filter(|_| written % 32 == 0).for_each(|member| member.flush());
        }
        cluster.run_for(SECOND / 10);
    }
    assert!(cluster.members.iter().all(|member| member.machine.lag().is_none()));
    let most = (0..3).map(|member| read_bytes(&cluster, member).0).max().unwrap();
    most * 100 / (u64::from(written) * VALUE_BYTES as u64)
}

#[test]
fn rounds_keep_their_interval_and_read_new_keys_about_once() {
    let percent = percent_read(false, |write| (write, 0));
    assert!((75..=130).contains(&percent), "{percent}");
}

#[test]
fn rounds_keep_their_interval_and_read_overwrites_about_once() {
    let percent = percent_read(false, |write| (write * 7 % 200, 0));
    assert!((75..=130).contains(&percent), "{percent}");
}

#[test]
fn rounds_keep_their_interval_and_read_writes_with_deletes_about_once() {
    let percent = percent_read(true, |write| (write, 0));
    assert!((75..=130).contains(&percent), "{percent}");
}

#[test]
fn rounds_read_busy_wide_partitions_about_once() {
    let ascending = percent_read(false, |write| (write % 3, write));
    let descending = percent_read(false, |write| (write % 3, u32::MAX - write));
    assert!(ascending.max(descending) <= 150, "{ascending} {descending}");
}

/// A hash without the writes of later epochs would be the same at all owners.
#[test]
fn a_write_below_the_fence_or_the_later_one_that_replaced_it_reaches_all_owners() {
    let mut cluster = with_rounds(3, 2 * SECOND, limits::BUDGET_DEFAULT);
    load(&mut cluster, ALL, 0..3_000, 1);
    cluster.write(ALL, "key", cell(stamp(&cluster, 1), 0, 1, 1));
    run_rounds(&mut cluster, 1);
    // The keys outnumber the leaves, so that the descent cuts through some leaves.
    load(&mut cluster, ALL, 0..3_000, 2);
    let below = stamp(&cluster, 2);
    let dot = kula_types::Dot::new(kula_types::Actor(1), below.epoch() + 1, 1).unwrap();
    let later = cell(kula_types::Key::of(below.ts(), dot), 0, 1, 3);
    cluster.write(&[1], "key", cell(below, 0, 1, 2));
    cluster.write(&[1], "key", later.clone());
    run_rounds(&mut cluster, 1);
    assert!((0..3).all(|member| cluster.read(member, "key").unwrap() == later));
}

// Promise: R19
#[test]
fn a_range_delete_over_sealed_rows_in_unsealed_files_arrives_whole() {
    for (deleted_at, to) in [0, 1].into_iter().flat_map(|member| [(member, 590), (member, 9_000)]) {
        let mut cluster = with_rounds(2, 2 * SECOND, limits::BUDGET_DEFAULT);
        let old = stamp(&cluster, 1);
        run_rounds(&mut cluster, 2);
        let mut rows = cell(stamp(&cluster, 2), 0, 2, 1);
        (0..600).for_each(|row| cluster.write(&[0, 1], "wide", cell(old, row, 1, 10_000)));
        cluster.write(&[0, 1], "wide", rows.clone());
        let ranges = RangeFloors::one(Bound::Included(position(10)), Bound::Excluded(position(to)), stamp(&cluster, 3));
        rows.join(Partition { ranges, ..Partition::default() });
        cluster.write(&[deleted_at], "wide", rows);
        run_rounds(&mut cluster, 1);
        let left = [0, 1].map(|member| cluster.read(member, "wide").unwrap().rows.len());
        assert_eq!(left, [610 - to.min(600) as usize; 2], "deleted at {deleted_at}, up to {to}");
    }
}

fn write_mebibytes(cluster: &mut Cluster, count: u32) {
    let key = stamp(cluster, 1);
    (0..16 * count).for_each(|name| cluster.write(&[0, 1], name, cell(key, 0, 1, 64 << 10)));
}

#[test]
fn a_round_that_is_behind_stops_yielding_to_clients() {
    let mut cluster = with_rounds(2, 5 * SECOND, limits::BUDGET_DEFAULT);
    run_rounds(&mut cluster, 1);
    let (began, pacer) = (cluster.now, kula_resources::Pacer::default());
    pacer.tick(began, Foreground { requests: 100, slow: 10 });
    cluster.members[0].machine.pace_by(pacer);
    // The pacer's floor would need 10 s for these.
    write_mebibytes(&mut cluster, 40);
    run_rounds(&mut cluster, 1);
    assert!(cluster.now.since(began) <= 11 * SECOND, "{:?}", cluster.now.since(began));
}

#[test]
fn a_round_that_is_behind_goes_before_anti_entropy_and_names_the_budget_until_one_ends_in_time() {
    let config = RepairConfig {
        seal_every: Some(5 * SECOND),
        interval: 5 * SECOND,
        budget: limits::BUDGET_MIN,
        ..RepairConfig::default()
    };
    let mut cluster = Cluster::with_config(2, 2, config);
    run_rounds(&mut cluster, 1);
    write_mebibytes(&mut cluster, 40);
    let causes = |cluster: &Cluster| [0, 1].map(|member| cluster.members[member].machine.lag().map(|lag| lag.cause));
    cluster.run_for(35 * SECOND);
    assert_eq!(causes(&cluster), [Some(LagCause::Budget); 2]);
    let (unsealed, other) = read_bytes(&cluster, 0);
    assert!(unsealed > 4 * other && unsealed + other <= 36 << 20, "{unsealed} and {other}");
    run_rounds(&mut cluster, 5);
    assert_eq!(causes(&cluster), [None; 2]);
}

#[test]
fn a_member_that_restarts_while_its_peers_compare_reads_its_data_once_for_all_of_them() {
    let mut cluster = with_rounds(3, 60 * SECOND, limits::BUDGET_MIN);
    run_rounds(&mut cluster, 1);
    let key = stamp(&cluster, 1);
    (0..256).for_each(|name| cluster.write(ALL, name, cell(key, 0, 1, 64 << 10)));
    let has_begun = (0..100).any(|_| {
        cluster.run_for(SECOND);
        read_bytes(&cluster, 2).0 > 0
    });
    cluster.crash(2);
    run_rounds(&mut cluster, 1);
    let (read, _) = read_bytes(&cluster, 2);
    assert!(has_begun && (8 << 20..20 << 20).contains(&read), "{read}");
}

#[test]
fn a_seal_adds_nothing_to_the_budget_that_scattered_differences_take() {
    for behind in [0, 1] {
        let [unsealed, sealed] = [None, Some(2 * SECOND)].map(|seal_every| {
            let mut cluster = Cluster::with_config(2, 2, RepairConfig { seal_every, ..RepairConfig::default() });
            cluster.run_for(15 * SECOND);
            assert_eq!(sealed_epoch(&cluster) > 0, seal_every.is_some());
            load(&mut cluster, &[0, 1], 0..100, 1);
            load(&mut cluster, &[1 - behind], (0..100).step_by(15), 2);
            assert_eq!(cluster.repair(0).totals.differences, 7);
            cluster.run_for(2 * SECOND);
            read_bytes(&cluster, behind).1
        });
        assert_eq!(sealed, unsealed, "member {behind}");
    }
}
