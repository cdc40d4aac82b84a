//! Large clusters: rounds that read little and outlast restarts, and comparisons with a distant data centre.

use super::cluster::{Cluster, at, id, position};
use crate::{RepairConfig, machine::Note};
use kula_lattice::{Cell, CellId, Partition};
use kula_placement::Ring;
use kula_storage::engine::Incomplete;
use kula_types::{Actor, ColumnId, Dot, Key};
use kula_wire::verbs::seal::{Blocked, Blocker};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);
const MINUTE: Duration = Duration::from_secs(60);

/// A cluster with rounds, whose first comparison in the background is over.
pub fn with_rounds(members: usize, seal_every: Duration, budget: u64) -> Cluster {
    let config = RepairConfig { seal_every: Some(seal_every), interval: 43_200 * MINUTE, budget, sweep_every: None };
    let mut cluster = Cluster::with_config(members, 3, config);
    cluster.run_for(11 * SECOND);
    cluster
}

/// The key of a client's write now.
pub fn stamp(cluster: &Cluster, micros: i64) -> Key {
    let epoch = cluster.schema.table(cluster.table).unwrap().seal.epoch().max(1);
    Key::of(at(micros), Dot::new(Actor(1), epoch, 1).unwrap())
}

pub fn cell(key: Key, row: u32, column: u64, bytes: usize) -> Partition {
    let id = CellId::simple(ColumnId(column));
    Partition::of_cell(position(row), id, Cell::put(key, None, vec![b'v'; bytes].into()))
}

pub fn load(cluster: &mut Cluster, members: &[usize], keys: impl Iterator<Item = u32>, micros: i64) {
    let key = stamp(cluster, micros);
    keys.for_each(|name| cluster.write(members, name, cell(key, 0, 1, 1_000)));
    members.iter().for_each(|member| cluster.members[*member].flush());
}

pub fn sealed_epoch(cluster: &Cluster) -> u32 {
    cluster.schema.table(cluster.table).unwrap().seal.sealed.map_or(0, |sealed| sealed.epoch)
}

pub fn run_rounds(cluster: &mut Cluster, count: u32) {
    let wanted = sealed_epoch(cluster).max(1) + count;
    for _ in 0..1_000 {
        cluster.run_for(SECOND);
        if sealed_epoch(cluster) >= wanted {
            return;
        }
    }
    panic!("{:?}", blocked(cluster).last());
}

fn blocked(cluster: &Cluster) -> Vec<Blocked> {
    let of = |note: &Note| if let Note::SealBlocked(blocked) = note { Some(*blocked) } else { None };
    cluster.members[0].notes.iter().filter_map(of).collect()
}

fn read_keys(cluster: &mut Cluster) -> Vec<usize> {
    cluster.members.iter_mut().map(|member| std::mem::take(&mut member.read_keys)).collect()
}

#[test]
fn after_writes_to_a_hundredth_of_the_keys_rounds_read_at_most_a_twentieth() {
    let mut cluster = with_rounds(3, 2 * SECOND, 32 << 20);
    load(&mut cluster, &[0, 1, 2], 0..6_000, 1);
    run_rounds(&mut cluster, 2);
    assert!(read_keys(&mut cluster).iter().all(|keys| *keys >= 6_000));
    load(&mut cluster, &[0, 1, 2], (0..6_000).step_by(100), 2);
    run_rounds(&mut cluster, 4);
    let read = read_keys(&mut cluster);
    assert!(read.iter().all(|keys| (60..=300).contains(keys)), "{read:?}");
}

#[test]
fn a_round_brings_every_unsealed_write_to_all_owners() {
    let mut cluster = with_rounds(3, 2 * SECOND, 32 << 20);
    load(&mut cluster, &[0, 1, 2], 0..300, 10);
    let old = stamp(&cluster, 10);
    (0..600).for_each(|row| cluster.write(&[0, 1, 2], "wide", cell(old, row, 1, 1_000)));
    run_rounds(&mut cluster, 2);
    // Member 0 keeps sealed and unsealed data in one memtable, the others do not.
    (0..300).for_each(|name| cluster.write(&[0], name, cell(old, 0, 1, 1_000)));
    (0..600).for_each(|row| cluster.write(&[0], "wide", cell(old, row, 1, 1_000)));
    let (new, early) = (stamp(&cluster, 20), stamp(&cluster, 5));
    cluster.write(&[0], 1, cell(new, 0, 2, 10));
    cluster.write(&[1], 2, cell(early, 0, 2, 10));
    cluster.write(&[2], 3, Partition { floor: Some(new), ..Partition::default() });
    cluster.write(&[1], 4, cell(early, 0, 1, 10));
    cluster.write(&[2], "wide", cell(new, 400, 1, 10));
    cluster.write(&[1], "new", cell(new, 0, 1, 10));
    run_rounds(&mut cluster, 1);
    for name in ["1", "2", "3", "4", "wide", "new"] {
        let held = [0, 1, 2].map(|member| cluster.read(member, name).unwrap());
        assert!(held[0] == held[1] && held[1] == held[2], "{name}");
    }
    let cells = |name| cluster.read(2, name).unwrap().rows.values().map(|row| row.cells.len()).sum::<usize>();
    assert_eq!(["1", "2", "3", "4", "wide", "new"].map(cells), [2, 2, 0, 1, 600, 1]);
    let differences: u64 = (0..3).map(|member| cluster.totals(member).differences).sum();
    assert!(differences <= 12, "sealed data has counted as different: {differences}");
}

#[test]
fn a_difference_below_the_seal_is_left_to_the_comparison_of_all_data() {
    let mut cluster = with_rounds(3, 2 * SECOND, 32 << 20);
    let old = stamp(&cluster, 1);
    run_rounds(&mut cluster, 2);
    cluster.write(&[0], 1, cell(old, 0, 1, 10));
    run_rounds(&mut cluster, 2);
    assert!(cluster.read(1, 1).unwrap().is_empty());
    cluster.repair(0);
    assert!(cluster.read(1, 1).unwrap().has_values());
}

#[test]
fn a_round_outlasts_restarts_of_a_member_and_of_the_leader_but_not_a_loss() {
    for (member, incomplete, is_same) in
        [(2, Incomplete::default(), true), (0, Incomplete::default(), true), (2, Incomplete::Everything, false)]
    {
        let mut cluster = with_rounds(3, 2 * SECOND, 32 << 20);
        cluster.members[1].owed = Some(id(2));
        cluster.run_for(10 * SECOND);
        let opened = cluster.schema.table(cluster.table).unwrap().seal.epoch();
        assert!(opened > sealed_epoch(&cluster));
        cluster.members[member].is_up = false;
        cluster.run_for(MINUTE);
        cluster.restart(member, incomplete);
        // A second restart, after the member is whole again, must not bring its old loss counter back.
        cluster.run_for(20 * SECOND);
        cluster.restart(member, Incomplete::default());
        cluster.members[1].owed = None;
        run_rounds(&mut cluster, 1);
        assert_eq!(sealed_epoch(&cluster) == opened, is_same, "{member}: {:?}", blocked(&cluster).last());
    }
}

#[test]
fn a_member_that_restarts_goes_on_with_its_comparison_where_it_was() {
    let mut cluster = with_rounds(3, 20 * SECOND, 1 << 20);
    let key = stamp(&cluster, 1);
    (0..400).for_each(|name| cluster.write(&[0, 1, 2], name, cell(key, 0, 1, 100_000)));
    cluster.members.iter_mut().for_each(|member| member.flush());
    // The comparison takes far longer than the member runs at a time, and each start forgets the hash trees.
    for _ in 0..30 {
        cluster.run_for(35 * SECOND);
        if sealed_epoch(&cluster) > 0 {
            return assert!(!blocked(&cluster).iter().any(|blocked| blocked.by == Blocker::MayHaveLostData));
        }
        cluster.crash(1);
    }
    panic!("{:?}", blocked(&cluster).last());
}

#[test]
fn the_stored_progress_keeps_its_keys() {
    let mut cluster = with_rounds(2, 20 * SECOND, 1 << 20);
    let key = stamp(&cluster, 1);
    (0..400).for_each(|name| cluster.write(&[0, 1], name, cell(key, 0, 1, 100_000)));
    cluster.members.iter_mut().for_each(|member| member.flush());
    let mut keys = std::collections::BTreeSet::<String>::new();
    for _ in 0..12 {
        cluster.run_for(5 * SECOND);
        let start = crate::progress::at_start(&cluster.members[0].disk, cluster.sync, &Incomplete::default());
        if let serde_json::Value::Object(stored) = serde_json::to_value(start.unwrap().stored).unwrap() {
            keys.extend(stored.keys().cloned());
        }
    }
    assert_eq!(Vec::from_iter(keys).join(" "), "comparisons joined lists_spent loss_counter");
}

#[test]
fn rounds_end_among_100_members_of_which_one_restarts_every_ten_minutes() {
    let config = RepairConfig { interval: 43_200 * MINUTE, ..RepairConfig::default() };
    let mut cluster = Cluster::with_config(100, 3, config);
    cluster.tick = MINUTE;
    let settings = cluster.ring.settings(&"kv".parse().unwrap()).unwrap().clone();
    let owners = |cluster: &Cluster, name: u32| -> Vec<usize> {
        let owners = cluster.ring.owners(&settings, cluster.key(name).token).owners;
        (0..100).filter(|member| owners.contains(&id(*member))).collect()
    };
    for turn in 0..16 {
        // Hints hold each round up for half an hour, as a long comparison would.
        cluster.members[50].owed = (turn % 4 != 3).then_some(id(1));
        let (key, owner) = (stamp(&cluster, 1), owners(&cluster, turn)[0]);
        cluster.write(&[owner], turn, cell(key, 0, 1, 10));
        cluster.members[owner].flush();
        cluster.run_for(9 * MINUTE);
        // The leader is the third to restart.
        let member = (turn as usize * 37 + 26) % 100;
        cluster.members[member].is_up = false;
        cluster.run_for(MINUTE);
        cluster.members[member].flush();
        cluster.restart(member, Incomplete::default());
    }
    // Rounds are due at the start and after each of the two hours, and none was begun in vain. The first has epoch 2.
    assert_eq!(sealed_epoch(&cluster), 4, "{:?}", blocked(&cluster).last());
    assert!(!blocked(&cluster).iter().any(|blocked| blocked.by == Blocker::MayHaveLostData));
    assert!(
        (0..8).all(|name| owners(&cluster, name).iter().all(|owner| cluster.read(*owner, name).unwrap().has_values()))
    );
}

#[test]
fn a_comparison_with_another_data_centre_overlaps_its_round_trips() {
    let took = |dc: &str| {
        let mut cluster = Cluster::new(2, 2);
        let mut nodes = cluster.ring.nodes.clone();
        nodes[1].dc = dc.into();
        let mut facts = cluster.ring.with_nodes(nodes).unwrap().facts().clone();
        facts.version = cluster.ring.version;
        (cluster.ring, cluster.round_trip) = (Ring::new(facts).unwrap().into(), Duration::from_millis(80));
        load(&mut cluster, &[0], 0..5_000, 1);
        load(&mut cluster, &[1], 5_000..6_000, 1);
        assert_eq!(cluster.repair(0).unfinished, []);
        assert!(
            (0..6_000)
                .all(|name| cluster.read(0, name).unwrap().has_values() && cluster.read(1, name).unwrap().has_values())
        );
        cluster.now.0
    };
    let (one_lane, many_lanes) = (took("dc1"), took("dc2"));
    assert!(many_lanes * 5 < one_lane, "{many_lanes:?} and {one_lane:?}");
}

#[test]
fn the_shards_of_each_of_100_members_own_equal_shares() {
    use kula_storage::engine::Sharding;
    let cluster = Cluster::new(100, 3);
    let table = cluster.schema.table(cluster.table).unwrap();
    for (member, shards) in (0..100).flat_map(|member| [2, 6, 48, 64].map(|shards| (member, shards))) {
        let sharding = Sharding::new(shards, Sharding::striped_bits(shards)).unwrap();
        let mut tokens = vec![0u64; shards.into()];
        for span in crate::owners::owned(&cluster.ring, table, id(member)).spans() {
            let mut from = Some(span.first);
            while let Some(first) = from {
                let last = sharding.end_of(first, 1).min(span.last);
                tokens[usize::from(sharding.shard_of(first))] += last.0.abs_diff(first.0);
                from = (last < span.last).then(|| kula_types::Token(last.0 + 1));
            }
        }
        let (least, most) = (*tokens.iter().min().unwrap(), *tokens.iter().max().unwrap());
        assert!(least > 0 && most - least <= least / 100, "member {member} with {shards} shards: {tokens:?}");
    }
}

#[test]
fn a_round_finds_a_late_write_that_only_one_owner_hides_under_a_purged_tombstone() {
    [false, true].into_iter().for_each(find_late_write);
}

/// Rows with timestamps are sent without their sealed parts, and those of a bucket whole.
fn find_late_write(has_timestamps: bool) {
    let mut cluster = with_rounds(3, 2 * SECOND, 32 << 20);
    if has_timestamps {
        cluster.table = super::held::add_table(&mut cluster, "rows");
    }
    // The live rows keep member 0 from merging the tombstone away. The others never had it on disk.
    let (value, tombstone) = (stamp(&cluster, 1), stamp(&cluster, 100));
    (1..50).for_each(|name| cluster.write(&[0, 1, 2], name, cell(value, 0, 1, 10)));
    run_rounds(&mut cluster, 4);
    cluster.write(&[0], 0, Partition { floor: Some(tombstone), ..Partition::default() });
    (1..50).for_each(|name| cluster.write(&[0], name, cell(value, 0, 1, 10)));
    cluster.members[0].flush();
    let late = stamp(&cluster, 50);
    cluster.write(&[0, 1, 2], 0, cell(late, 0, 1, 10));
    assert_eq!([0, 1].map(|member| cluster.read(member, 0).unwrap().has_values()), [false, true]);
    let differences = |cluster: &Cluster| (0..3).map(|member| cluster.totals(member).differences).sum::<u64>();
    let before = differences(&cluster);
    run_rounds(&mut cluster, 1);
    assert!(differences(&cluster) > before);
}

#[test]
fn answers_end_in_time_although_a_wide_partition_has_only_sealed_rows_in_unsealed_files() {
    let mut cluster = with_rounds(2, 2 * SECOND, 1 << 20);
    let old = stamp(&cluster, 1);
    run_rounds(&mut cluster, 2);
    // The budget needs over a minute for these rows, and the cluster fails on an answer after its deadline.
    (0..700).for_each(|row| cluster.write(&[0, 1], "wide", cell(old, row, 1, 100_000)));
    cluster.write(&[1], "wide", cell(stamp(&cluster, 2), 699, 1, 10));
    run_rounds(&mut cluster, 1);
    assert_eq!(cluster.read(0, "wide").unwrap(), cluster.read(1, "wide").unwrap());
}
