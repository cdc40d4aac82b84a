//! Whole machines against each other: what they find, what they send, and what a peer that lies can do.

mod by_token;
mod cluster;
mod copying;
mod healing;
mod held;
mod keeping_up;
mod large;
mod large_partitions;
mod late;
mod lies;
mod rounds;
mod sealed;
mod short;

use crate::CompareError;
use cluster::{Cluster, at, id, position, put};
use kula_handoff::TargetHints;
use kula_lattice::{Cell, CellId, Join, Partition, RangeFloors, Row};
use kula_storage::engine::Incomplete;
use kula_testkit::lattice::history;
use kula_types::{Actor, ClusteringKey, ColumnId, Dot, Key};
use kula_wire::verbs::streaming::Foreground;
use proptest::{collection::vec, prelude::*};
use std::{ops::Bound, time::Duration};

fn value(micros: i64) -> Partition {
    put(ClusteringKey::default(), micros, 1_000)
}

/// So many keys of a kilobyte on all these members.
fn fill(cluster: &mut Cluster, members: &[usize], keys: u32) {
    (0..keys).for_each(|key| cluster.write(members, key, value(1)));
}

fn wide(rows: impl Iterator<Item = u32>) -> Partition {
    let mut partition = Partition::default();
    let row = |number| put(position(number), 5, 20).rows;
    rows.flat_map(row).for_each(|(position, row)| drop(partition.rows.insert(position, row)));
    partition
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 48, ..kula_testkit::property() })]

    /// Each write reaches one owner or both, which may flush after it. Further rows may make the first partition wide.
    // Promise: P8
    #[test]
    fn one_comparison_gives_both_owners_the_join_and_the_next_finds_nothing(
        histories in vec(history(12), 1..6),
        fates in vec((0usize..4, any::<bool>()), 72),
        further_rows in prop_oneof![2 => Just(0u32), 1 => Just(1_500)],
    ) {
        let (mut cluster, mut fates) = (Cluster::new(2, 2), fates.into_iter().cycle());
        let mut further = Some(wide((0..further_rows).map(|row| row * 2_800_000))).filter(|rows| !rows.is_empty());
        further.iter().for_each(|rows| cluster.write(&[0, 1], 0, rows.clone()));
        for (key, history) in histories.iter().enumerate() {
            for (delta, (fate, flushes)) in history.deltas().zip(&mut fates) {
                let members: &[usize] = [&[0][..], &[1], &[0, 1], &[0, 1]][fate];
                cluster.write(members, key, delta.clone());
                if flushes {
                    cluster.members[members[0]].flush();
                }
            }
        }
        let digest = |cluster: &Cluster, member, key| cluster.read(member, key).unwrap().digest(None);
        let differ = (0..histories.len()).any(|key| digest(&cluster, 0, key) != digest(&cluster, 1, key));
        let first = cluster.repair(0);
        prop_assert_eq!((first.totals.differences > 0, first.unfinished.len()), (differ, 0));
        for (key, history) in histories.iter().enumerate() {
            let mut whole = history.whole();
            whole.join(further.take().unwrap_or_default());
            let whole = whole.digest(None);
            prop_assert_eq!((digest(&cluster, 0, key), digest(&cluster, 1, key)), (whole, whole));
        }
        // Equal normal forms have equal trees: one request and its answer.
        prop_assert!(cluster.repair(0).totals.traffic_bytes <= 64);
    }
}

#[test]
fn a_thousandth_that_differs_costs_less_than_three_times_its_bytes() {
    let mut cluster = Cluster::new(2, 2);
    fill(&mut cluster, &[0, 1], 10_000);
    // The costly case: the leader fetches the old value, and sends the new one.
    (0..10).for_each(|key| cluster.write(&[0], key * 1_000, value(2)));
    let totals = cluster.repair(0).totals;
    assert_eq!((totals.keys, totals.differences, totals.fetched_bytes), (10_000, 10, 0));
    assert!(totals.traffic_bytes <= 3 * totals.pushed_bytes, "{totals}");
    assert_eq!(cluster.read(1, 3_000).unwrap(), value(2));
}

/// The sum in `docs/mechanism/repair.md`. Equal keys are small here, because their size changes no byte that is sent.
#[test]
fn a_peer_that_is_behind_in_a_thousandth_is_not_asked_for_its_old_rows() {
    const DIFFERING: u64 = 100;
    let mut cluster = Cluster::new(2, 2);
    let name = |key: u64| format!("key-{key:010}");
    (0..DIFFERING * 1_000).for_each(|key| cluster.write(&[0, 1], name(key), put(ClusteringKey::default(), 1, 1)));
    for key in 0..DIFFERING {
        cluster.write(&[1], name(key), value(2));
        cluster.write(&[0], name(key), value(3));
    }
    let totals = cluster.repair(0).totals;
    assert_eq!((totals.differences, totals.fetched_bytes), (DIFFERING, 0));
    assert!(totals.traffic_bytes <= DIFFERING * 2_400, "{totals}");
    assert!((0..DIFFERING).all(|key| cluster.read(1, name(key)).unwrap() == value(3)));
}

// Promise: P8
#[test]
fn a_peer_that_is_behind_in_most_keys_gives_its_newer_ones_in_the_same_comparison() {
    let mut cluster = Cluster::new(2, 2);
    let date_at_peer = |key| if key % 100 == 0 { 3 } else { 1 };
    (0..3_000).filter(|key| key % 700 != 0).for_each(|key| cluster.write(&[0], key, value(2)));
    (0..2_500).chain([2_800]).for_each(|key| cluster.write(&[1], key, value(date_at_peer(key))));
    let totals = cluster.repair(0).totals;
    assert!(totals.traffic_bytes < totals.pushed_bytes * 2, "{totals}");
    assert!((0..2_500).all(|key| cluster.read(0, key).unwrap() == value(date_at_peer(key).max(2))));
    assert!((0..3_000).all(|key| cluster.read(0, key).unwrap() == cluster.read(1, key).unwrap()));
}

#[test]
fn keys_that_a_peer_lacks_are_read_once_for_the_tree_and_once_for_the_push() {
    let mut cluster = Cluster::new(2, 2);
    fill(&mut cluster, &[0], 5_000);
    assert_eq!(cluster.repair(0).totals.differences, 5_000);
    assert!(cluster.members[0].read_keys < 5_000 * 5 / 2, "{} keys were read", cluster.members[0].read_keys);
}

#[test]
fn neighbouring_keys_are_fetched_by_pages_also_around_wide_partitions() {
    // The member that is read has one shard, so that all neighbours are in it.
    let mut cluster = Cluster::new(4, 4);
    let partition = |key| if key % 500 == 0 { wide(0..3_000) } else { value(1) };
    (0..2_000).for_each(|key| cluster.write(&[3], key, partition(key)));
    // The wide partitions are equal, because a fetch of one would begin `limits::SINGLE_READS_FOR`.
    (0..2_000).step_by(500).for_each(|key| cluster.write(&[0, 1, 2], key, partition(key)));
    cluster.members[3].flush();
    cluster.repair(0);
    assert!((0..2_000).all(|key| cluster.read(0, key).unwrap() == partition(key)));
    assert!(cluster.members[3].reads < 500, "{} reads", cluster.members[3].reads);
}

#[test]
fn a_comparison_slows_down_while_clients_suffer_and_still_ends() {
    let took = |foreground| {
        let mut cluster = Cluster::new(2, 2);
        fill(&mut cluster, &[0], 2_000);
        let pacer = kula_resources::Pacer::default();
        pacer.tick(cluster.now, foreground);
        cluster.members[0].machine.pace_by(pacer);
        assert_eq!(cluster.repair(0).totals.differences, 2_000);
        cluster.now.0
    };
    assert!(took(Foreground::default()) < Duration::from_secs(1));
    assert!((4..8).contains(&took(Foreground { requests: 100, slow: 10 }).as_secs()));
}

#[test]
fn a_node_that_is_behind_in_all_keys_gets_most_of_them_from_one_owner_only() {
    const KEYS: u32 = 8_000;
    for has_old_values in [true, false] {
        let mut cluster = Cluster::new(3, 3);
        fill(&mut cluster, &[2], if has_old_values { KEYS } else { 0 });
        (0..KEYS).for_each(|key| cluster.write(&[0, 1], key, value(2)));
        cluster.run_for(Duration::from_secs(40));
        assert!((0..KEYS).all(|key| cluster.read(2, key).unwrap() == value(2)));
        let mended = cluster.totals(0).differences + cluster.totals(1).differences;
        assert!(mended < u64::from(KEYS) * 5 / 4, "{mended} rows were sent; old values: {has_old_values}");
    }
}

#[test]
fn large_rows_among_small_ones_are_not_read_ahead_again_and_again() {
    let mut cluster = Cluster::new(2, 2);
    (0..200).for_each(|key| cluster.write(&[1], key, put(ClusteringKey::default(), 1, [100, 200_000][key % 2])));
    assert_eq!(cluster.repair(0).totals.differences, 200);
    // Each key is read for its hash, for a list and for its rows.
    assert!(cluster.members[1].read_keys < 4 * 200, "{} keys were read", cluster.members[1].read_keys);
}

#[test]
fn only_marked_leaves_are_read_again_also_after_a_restart() {
    let mut cluster = Cluster::new(2, 2);
    // Values that do not compress, because trees are stored only beside enough data.
    for key in 0..3_000_u64 {
        let noise = (0..125).flat_map(|at| xxhash_rust::xxh3::xxh3_64(&(key << 8 | at).to_le_bytes()).to_le_bytes());
        let cell = Cell::put(Key::of(at(1), Dot::new(Actor(1), 0, 2).unwrap()), None, noise.collect());
        cluster.write(&[0, 1], key, Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(7)), cell));
    }
    cluster.members.iter_mut().for_each(cluster::Member::flush);
    cluster.repair(0);
    assert!(cluster.members[1].read_keys >= 3_000);
    cluster.restart(1, Incomplete::default());
    cluster.repair(0);
    assert_eq!(cluster.members[1].read_keys, 0);
    cluster.write(&[0, 1], 17, value(2));
    assert_eq!(cluster.repair(0).totals.differences, 0);
    assert!((1..100).contains(&cluster.members[1].read_keys), "{}", cluster.members[1].read_keys);
    // The write was only in memory, so its leaf must not come back.
    cluster.restart(1, Incomplete::default());
    assert_eq!(cluster.repair(0).totals.differences, 1);
}

#[test]
fn one_row_of_a_wide_partition_is_found_and_sent_alone() {
    let mut cluster = Cluster::new(2, 2);
    (0..20).for_each(|part| cluster.write(&[0, 1], "wide", wide(part * 1_000..(part + 1) * 1_000)));
    cluster.members[0].flush();
    cluster.write(&[1], "wide", put(position(12_345), 6, 20));
    let totals = cluster.repair(0).totals;
    assert_eq!((totals.differences, totals.pushed_bytes), (1, 0));
    assert!(totals.fetched_bytes < 200 && totals.traffic_bytes < 10_000, "{totals}");
    assert_eq!(cluster.read(0, "wide").unwrap(), cluster.read(1, "wide").unwrap());
}

/// Such a partition was hashed within one answer, which then came after the leader had given up.
#[test]
fn a_partition_that_takes_longer_to_read_than_an_answer_may_is_compared_in_chunks() {
    let config = crate::RepairConfig { budget: crate::limits::BUDGET_MIN, seal_every: None, ..Default::default() };
    let mut cluster = Cluster::with_config(2, 2, config);
    (0..1_100).for_each(|row| cluster.write(&[0, 1], "huge", put(position(row), 5, 64 << 10)));
    cluster.write(&[1], "huge", put(position(1_099), 6, 20));
    let totals = cluster.repair(0).totals;
    assert!(totals.differences == 1 && totals.traffic_bytes < 100_000, "{totals}");
    assert_eq!(cluster.repair(0).totals.differences, 0);
}

#[test]
fn a_range_delete_under_newer_rows_arrives_whole_in_one_comparison() {
    for deleted_at in [0, 1] {
        let mut cluster = Cluster::new(2, 2);
        cluster.write(&[0, 1], "wide", wide(0..5_000));
        let (from, to) = (Bound::Included(position(10)), Bound::Excluded(position(4_990)));
        let ranges = RangeFloors::one(from, to, Key::delete_at(at(2)));
        cluster.write(&[deleted_at], "wide", Partition { ranges, ..Partition::default() });
        cluster.repair(0);
        assert_eq!(cluster.read(0, "wide").unwrap(), cluster.read(1, "wide").unwrap());
        assert!(cluster.repair(0).totals.traffic_bytes <= 64);
    }
}

/// R19: an owner that has missed a delete must not bring the value back.
#[test]
fn a_delete_wins_against_the_owner_that_missed_it() {
    let mut cluster = Cluster::new(3, 3);
    cluster.write(&[0, 1, 2], "key", value(1));
    let deleted = Partition { floor: Some(Key::delete_at(at(2))), ..Partition::default() };
    cluster.write(&[1, 2], "key", deleted.clone());
    cluster.members.iter_mut().for_each(cluster::Member::flush);
    cluster.run_for(Duration::from_secs(15));
    assert!((0..3).all(|member| cluster.read(member, "key").unwrap() == deleted));
}

#[test]
fn a_row_that_is_larger_than_one_answer_is_fetched_in_parts() {
    let mut cluster = Cluster::new(2, 2);
    let mut whole = Partition::default();
    for seq in 1..=14 {
        let dot = Dot::new(Actor(seq), 0, 1).unwrap();
        let sibling = kula_lattice::NewSibling { hlc: at(1), exp: None, op_id: None, body: vec![1; 700_000].into() };
        let cell = Cell::causal_put(&kula_lattice::Context::default(), dot, 0, sibling);
        let delta = Partition::of_row(ClusteringKey::default(), Row::of_cell(CellId::simple(ColumnId(7)), cell));
        whole.join(delta.clone());
        cluster.write(&[1], "big", delta);
    }
    cluster.repair(0);
    assert!(cluster.read(0, "big").unwrap() == whole);
}

// Promise: P8
#[test]
fn five_nodes_agree_by_themselves_and_get_nothing_that_they_do_not_own() {
    let mut cluster = Cluster::new(5, 3);
    let settings = cluster.ring.keyspaces.values().next().unwrap().clone();
    let owners = |cluster: &Cluster, key: usize| {
        let owners = cluster.ring.owners(&settings, cluster.key(key).token).owners;
        (0..5).filter(|member| owners.contains(&id(*member))).collect::<Vec<_>>()
    };
    (0..300).for_each(|key| cluster.write(&[owners(&cluster, key)[key % 3]], key, value(1)));
    cluster.run_for(Duration::from_secs(30));
    for key in 0..300 {
        let holders: Vec<usize> = (0..5).filter(|member| !cluster.read(*member, key).unwrap().is_empty()).collect();
        assert_eq!(holders, owners(&cluster, key));
    }
}

#[test]
fn a_peer_that_is_away_is_named_and_compared_soon_after_its_return() {
    let mut cluster = Cluster::new(2, 2);
    cluster.run_for(Duration::from_secs(60));
    cluster.members[1].is_up = false;
    fill(&mut cluster, &[0], 10);
    assert_eq!(cluster.repair(0).unfinished, [("n2".to_string(), CompareError::Unreachable)]);
    cluster.members[1].is_up = true;
    cluster.run_for(Duration::from_secs(12));
    assert_eq!(cluster.read(1, 9).unwrap(), value(1));
}

#[test]
fn hints_that_were_not_kept_cost_a_comparison() {
    let mut cluster = Cluster::new(3, 3);
    cluster.run_for(Duration::from_secs(60));
    fill(&mut cluster, &[0, 1], 10);
    let hints = TargetHints { target: id(2), count: 0, bytes: 0, oldest: at(1), not_kept: 10, has_guests: false };
    cluster.members[1].hints.targets.push(hints);
    cluster.run_for(Duration::from_secs(9));
    assert!(cluster.members[1].caught_up.is_empty());
    cluster.run_for(Duration::from_secs(6));
    assert_eq!((cluster.members[1].caught_up.first(), cluster.read(2, 9).unwrap()), (Some(&id(2)), value(1)));
}
