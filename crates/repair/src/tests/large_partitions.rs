//! Partitions that take long to compare: their neighbours do not wait, they end, and a status says when they are overdue.

use super::cluster::{Cluster, id, position, put};
use crate::{RepairConfig, limits};
use kula_types::ClusteringKey;
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const ROWS: u32 = 1_500;
const KEYS: u32 = 50;

/// Two members. One lacks small partitions, and rows throughout one that takes over a minute to read.
fn behind(member: usize, interval: Duration) -> Cluster {
    let mut cluster = Cluster::with_config(
        2,
        2,
        RepairConfig { budget: limits::BUDGET_MIN, seal_every: None, interval, ..RepairConfig::default() },
    );
    (0..ROWS).for_each(|row| cluster.write(&[0, 1], "huge", put(position(row), 5, 64 << 10)));
    (0..ROWS).step_by(10).for_each(|row| cluster.write(&[1 - member], "huge", put(position(row), 6, 20)));
    (0..KEYS).for_each(|key| cluster.write(&[1 - member], key, put(ClusteringKey::default(), 1, 10)));
    cluster
}

fn is_equal(cluster: &Cluster, name: impl ToString + Copy) -> bool {
    cluster.read(0, name).unwrap() == cluster.read(1, name).unwrap()
}

/// The seconds until a condition holds.
fn seconds_until(cluster: &mut Cluster, mut each: impl FnMut(&mut Cluster), holds: impl Fn(&Cluster) -> bool) -> u32 {
    let passed = (1..=200).find(|_| {
        each(cluster);
        cluster.run_for(10 * SECOND);
        holds(cluster)
    });
    10 * passed.expect("the repair does not end")
}

// Promise: P8
#[test]
fn small_partitions_do_not_wait_for_a_large_one_and_are_repaired_again_while_it_goes_on() {
    for member in [0, 1] {
        let mut cluster = behind(member, 20 * SECOND);
        let small_ones = |cluster: &Cluster| (0..KEYS).all(|key| is_equal(cluster, key));
        for micros in [2, 3] {
            seconds_until(&mut cluster, |_| (), small_ones);
            assert!(!is_equal(&cluster, "huge"), "member {member}, write {micros}");
            (0..KEYS).for_each(|key| cluster.write(&[1 - member], key, put(ClusteringKey::default(), micros, 10)));
        }
        seconds_until(&mut cluster, |_| (), |cluster| small_ones(cluster) && is_equal(cluster, "huge"));
    }
}

// Promise: P8
#[test]
fn a_large_partition_is_repaired_although_its_peer_is_never_up_for_long() {
    let mut cluster = behind(1, 600 * SECOND);
    let mut turn = 0;
    let flap = |cluster: &mut Cluster| {
        turn += 1;
        cluster.members[1].is_up = turn % 5 != 0;
    };
    seconds_until(&mut cluster, flap, |cluster| is_equal(cluster, "huge"));
}

#[test]
fn a_round_ends_although_a_large_partition_takes_longer_than_its_peer_stays_up() {
    let config = RepairConfig {
        budget: limits::BUDGET_MIN,
        seal_every: Some(20 * SECOND),
        interval: 86_400 * SECOND,
        ..RepairConfig::default()
    };
    let mut cluster = Cluster::with_config(2, 2, config);
    (0..2 * ROWS).for_each(|row| cluster.write(&[0, 1], "huge", put(position(row), 5, 64 << 10)));
    let mut turn = 0;
    let flap = |cluster: &mut Cluster| {
        turn += 1;
        cluster.members[1].is_up = turn % 12 != 0;
    };
    seconds_until(&mut cluster, flap, |cluster| cluster.schema.table(cluster.table).unwrap().seal.sealed.is_some());
}

#[test]
fn a_pair_without_a_comparison_for_three_intervals_is_overdue_at_the_member_that_is_up() {
    for away in [0, 1] {
        let config = RepairConfig { seal_every: None, interval: 60 * SECOND, ..RepairConfig::default() };
        let mut cluster = Cluster::with_config(2, 2, config);
        let overdue =
            |cluster: &Cluster| Vec::from_iter(cluster.members[1 - away].machine.overdue().into_iter().map(|it| it.0));
        cluster.run_for(300 * SECOND);
        cluster.members[away].is_up = false;
        cluster.run_for(110 * SECOND);
        assert_eq!(overdue(&cluster), []);
        cluster.run_for(80 * SECOND);
        assert_eq!(overdue(&cluster), [id(away)]);
        cluster.members[away].is_up = true;
        cluster.run_for(30 * SECOND);
        assert_eq!(overdue(&cluster), []);
    }
}

// Promise: P8
#[test]
fn a_returned_member_gets_the_small_partitions_before_much_of_a_busy_large_one_is_read() {
    // A round that is comparing the large partition too leaves half of the budget.
    for (away, seal_every, seconds) in [(0, None, 40), (1, Some(5 * SECOND), 60)] {
        let config = RepairConfig { budget: limits::BUDGET_MIN, seal_every, ..RepairConfig::default() };
        let mut cluster = Cluster::with_config(2, 2, config);
        (0..ROWS).for_each(|row| cluster.write(&[0, 1], "huge", put(position(row), 5, 57_000)));
        // The member leaves while a pass is inside the large partition.
        cluster.run_for(40 * SECOND);
        cluster.members[away].is_up = false;
        cluster.run_for(10 * SECOND);
        let now = i64::try_from(cluster.now.0.as_micros()).unwrap();
        (0..500).for_each(|key| cluster.write(&[0, 1], key, put(ClusteringKey::default(), now + 2, 10)));
        (0..500).for_each(|key| cluster.write(&[1 - away], key, put(ClusteringKey::default(), now + 3, 10)));
        cluster.members[away].is_up = true;
        // After the wait for hints, a pass reads about half of the partition in this time, at most.
        for row in ROWS..ROWS + seconds {
            cluster.write(&[0, 1], "huge", put(position(row), 5, 1_000));
            cluster.run_for(SECOND);
        }
        assert_eq!((0..500).filter(|key| is_equal(&cluster, *key)).count(), 500, "member {away}");
    }
}
