//! Rounds of the seal: what they bring about, and what holds them up.

use super::{
    cluster::{Cluster, at, id},
    value,
};
use crate::{RepairConfig, describe, machine::Note};
use kula_lattice::Partition;
use kula_replica::SchemaState;
use kula_storage::engine::Incomplete;
use kula_types::{Key, Seal};
use kula_wire::verbs::seal::{Blocked, Blocker};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(2);
/// Time for some rounds, and too short for a comparison in the background.
const WHILE: Duration = Duration::from_secs(9);
/// The epoch of a cluster's first round.
const FIRST: u32 = 2;

fn cluster(members: usize, rf: u32) -> Cluster {
    Cluster::with_config(members, rf, RepairConfig { seal_every: Some(INTERVAL), ..RepairConfig::default() })
}

fn delete(micros: i64) -> Partition {
    Partition { floor: Some(Key::delete_at(at(micros))), ..Partition::default() }
}

fn seal(cluster: &Cluster) -> Seal {
    cluster.schema.table(cluster.table).unwrap().seal
}

fn blocked(cluster: &Cluster) -> Vec<Blocked> {
    let of = |note: &Note| if let Note::SealBlocked(blocked) = note { Some(*blocked) } else { None };
    cluster.members[0].notes.iter().filter_map(of).collect()
}

fn shows(cluster: &Cluster, member: usize, key: u32) -> bool {
    cluster.read(member, key).unwrap().has_values()
}

// Promise: R19
#[test]
fn a_round_brings_a_delete_to_every_owner_before_it_seals() {
    let mut cluster = cluster(3, 3);
    cluster.write(&[0, 1, 2], 1, value(1));
    cluster.write(&[1], 1, delete(2));
    cluster.write(&[2], 2, value(1));
    cluster.run_for(WHILE);
    assert!(seal(&cluster).sealed.is_some_and(|sealed| sealed.date >= at(2)));
    for member in 0..3 {
        assert_eq!((cluster.read(member, 1).unwrap(), shows(&cluster, member, 2)), (Partition::default(), true));
    }
}

#[test]
fn a_sole_member_seals_by_itself_and_without_an_interval_nobody_does() {
    for (mut cluster, is_sealed) in [(cluster(1, 1), true), (Cluster::new(1, 1), false)] {
        cluster.write(&[0], 1, delete(2));
        cluster.run_for(WHILE);
        assert_eq!(cluster.read(0, 1).unwrap().is_empty(), is_sealed);
    }
}

#[test]
fn a_member_that_is_away_holds_up_the_round_before_anything_is_published() {
    let mut cluster = cluster(3, 3);
    cluster.members[2].is_up = false;
    cluster.run_for(WHILE);
    assert_eq!(seal(&cluster), Seal::default());
    assert_eq!(describe(blocked(&cluster)[0], &cluster.ring), "n3 cannot be reached; start it, or replace it");
}

#[test]
fn hints_hold_up_the_fence_and_the_same_round_goes_on_once_they_are_delivered() {
    let mut cluster = cluster(3, 3);
    cluster.members[1].owed = Some(id(2));
    cluster.run_for(WHILE);
    assert_eq!((seal(&cluster).epoch(), seal(&cluster).fenced), (FIRST, None));
    assert_eq!(describe(blocked(&cluster)[0], &cluster.ring), "n2 has hints for n3");
    cluster.members[1].owed = None;
    cluster.run_for(WHILE);
    assert!(
        cluster.members[0].notes.iter().any(|note| matches!(note, Note::Sealed { horizon } if horizon.epoch == FIRST))
    );
}

#[test]
fn a_member_relies_on_its_fences_after_a_restart_and_after_a_loss_only_once_others_confirm_them() {
    let state = |cluster: &Cluster| cluster.members[2].machine.schema_state();
    // The second cluster has rounds off, and may have fences from when they were on.
    for mut cluster in [cluster(3, 3), Cluster::new(3, 3)] {
        cluster.members[0].is_up = false;
        cluster.restart(2, Incomplete::default());
        assert_eq!(state(&cluster), SchemaState::Confirmed);
        cluster.restart(2, Incomplete::Everything);
        cluster.run_for(WHILE);
        assert_eq!(state(&cluster), SchemaState::Restored);
        cluster.members[0].is_up = true;
        cluster.run_for(INTERVAL);
        assert_eq!(state(&cluster), SchemaState::Confirmed);
    }
}

/// Key 1 is deleted and its tombstone purged. Then the last member comes back with the value.
fn restored_after_a_seal() -> Cluster {
    let mut cluster = cluster(3, 3);
    cluster.write(&[0, 1, 2], 2, value(1));
    cluster.run_for(WHILE);
    cluster.write(&[2], 1, value(1));
    cluster.members.iter_mut().for_each(|member| member.flush());
    cluster.restart(2, Incomplete::Everything);
    cluster
}

// Promise: P7
#[test]
fn a_restored_member_does_not_bring_back_a_value_whose_tombstone_is_purged() {
    let mut cluster = restored_after_a_seal();
    cluster.run_for(10 * WHILE);
    assert!((0..3).all(|member| !shows(&cluster, member, 1) && shows(&cluster, member, 2)));
}

#[test]
fn after_an_accepted_loss_a_value_that_the_others_lack_is_kept() {
    let mut cluster = restored_after_a_seal();
    (0..2).for_each(|member| cluster.restart(member, Incomplete::Everything));
    (0..2).for_each(|member| assert!(cluster.heal(member, true).given_up > 0));
    cluster.run_for(10 * WHILE);
    assert!((0..3).all(|member| shows(&cluster, member, 1)), "it may be the last copy of an acknowledged write");
}

#[test]
fn after_a_damaged_block_is_given_up_a_value_that_it_held_is_kept_by_its_last_owner() {
    let mut cluster = cluster(2, 2);
    super::fill(&mut cluster, &[0, 1], 500);
    cluster.run_for(WHILE);
    cluster.members[1].flush();
    cluster.restart(1, Incomplete::Everything);
    super::healing::damage(&mut cluster, 0, 50);
    // Leaves outlast a seal, so no comparison reads the block. A client's read finds the damage.
    let error = (0..500).find_map(|key| cluster.read(0, key).err()).unwrap();
    cluster.members[0].shards[0].met(&error);
    cluster.run_for(WHILE);
    assert!(seal(&cluster).agreed().is_some());
    assert!(cluster.heal(0, true).has_damage);
    assert_eq!(seal(&cluster).agreed(), None);
}

#[test]
fn damage_in_the_records_of_idempotency_keys_holds_up_no_round() {
    let mut cluster = cluster(3, 3);
    let table = std::mem::replace(&mut cluster.table, kula_lattice::idempotency::TABLE);
    super::fill(&mut cluster, &[0], 500);
    super::healing::damage(&mut cluster, 0, 50);
    let error = (0..500).find_map(|key| cluster.read(0, key).err()).unwrap();
    cluster.members[0].shards[0].met(&error);
    cluster.table = table;
    cluster.run_for(WHILE);
    assert_eq!(cluster.members[0].shards[0].statistics().damaged_sstables, 1);
    assert!(seal(&cluster).sealed.is_some(), "{:?}", blocked(&cluster));
}

#[test]
fn a_tombstone_is_gone_within_two_intervals_whenever_it_was_written() {
    let mut cluster = cluster(3, 3);
    cluster.run_for(WHILE);
    for key in 0..8 {
        cluster.run_for(INTERVAL / 8);
        let now = at(1).saturating_add(cluster.now.0);
        cluster.write(&[key as usize % 3], key, Partition { floor: Some(Key::delete_at(now)), ..Partition::default() });
        // A round begins at a tick.
        cluster.run_for(2 * (INTERVAL + crate::limits::TICK));
        assert!(seal(&cluster).sealed.is_some_and(|sealed| sealed.date >= now));
        assert!((0..3).all(|member| cluster.read(member, key).unwrap().is_empty()));
    }
}

#[test]
fn a_seal_reads_no_data_again_that_has_no_tombstones() {
    let mut cluster = cluster(2, 2);
    super::fill(&mut cluster, &[0, 1], 500);
    cluster.repair(0);
    cluster.run_for(WHILE);
    let (epoch, read_keys) = (seal(&cluster).epoch(), cluster.members[1].read_keys);
    cluster.run_for(WHILE);
    assert!(seal(&cluster).epoch() > epoch && read_keys >= 500);
    assert_eq!(cluster.members[1].read_keys, read_keys);
}

#[test]
fn a_clock_that_is_a_year_ahead_for_a_moment_opens_no_round_on_a_single_node() {
    let mut cluster = cluster(1, 1);
    cluster.run_for(WHILE);
    cluster.clock_ahead = Duration::from_secs(365 * 86_400);
    cluster.run_for(INTERVAL - Duration::from_millis(1));
    cluster.clock_ahead = Duration::ZERO;
    let epoch = seal(&cluster).epoch();
    cluster.run_for(WHILE);
    let opened = seal(&cluster).opened.unwrap();
    assert!(opened.epoch > epoch && opened.date < at(1).saturating_add(cluster.now.0), "{opened:?}");
}

#[test]
fn a_seal_in_the_future_is_reported_as_what_holds_rounds_up() {
    let mut cluster = cluster(1, 1);
    cluster.clock_ahead = Duration::from_secs(3_600);
    cluster.run_for(WHILE);
    cluster.clock_ahead = Duration::ZERO;
    cluster.run_for(WHILE);
    assert_eq!(blocked(&cluster).last().map(|blocked| blocked.by), Some(Blocker::DateAhead));
}

#[test]
fn a_member_with_rounds_off_holds_them_up() {
    let mut cluster = cluster(3, 3);
    cluster.config.seal_every = None;
    cluster.restart(2, Incomplete::default());
    cluster.run_for(WHILE);
    assert_eq!(seal(&cluster), Seal::default());
    assert_eq!(describe(blocked(&cluster)[0], &cluster.ring), "n3 has repair.seal_every off");
}

#[test]
fn an_unfinished_restore_holds_rounds_up() {
    let mut cluster = cluster(3, 3);
    cluster.is_restoring = true;
    cluster.run_for(WHILE);
    assert_eq!(seal(&cluster), Seal::default());
    assert_eq!(
        super::held::holders(&mut cluster, &kula_types::TokenSet::all())[0].1,
        kula_wire::verbs::round::Cause::Restoring
    );
    cluster.is_restoring = false;
    cluster.run_for(WHILE);
    assert!(seal(&cluster).sealed.is_some());
}

#[test]
fn an_overtaken_epoch_is_never_sealed_and_the_later_one_is_taken_up() {
    let mut cluster = cluster(3, 3);
    cluster.members[1].owed = Some(id(2));
    cluster.run_for(WHILE);
    assert_eq!((seal(&cluster).epoch(), seal(&cluster).sealed), (FIRST, None));
    let later = Seal { opened: seal(&cluster).next_horizon(at(2)), ..Seal::default() };
    let tables = Vec::from_iter(cluster.schema.tables().map(|table| table.id));
    cluster.advance_seals(&tables, later);
    cluster.members[1].owed = None;
    cluster.run_for(2 * WHILE);
    let epoch = |note: &Note| if let Note::Sealed { horizon } = note { Some(horizon.epoch) } else { None };
    assert_eq!(cluster.members.iter().flat_map(|member| &member.notes).filter_map(epoch).min(), Some(FIRST + 1));
}

#[test]
fn a_link_that_breaks_for_a_moment_does_not_end_the_round() {
    let mut cluster = cluster(3, 3);
    cluster.members[1].owed = Some(id(2));
    cluster.run_for(WHILE);
    cluster.members[1].is_up = false;
    cluster.run_for(2 * crate::limits::SEAL_POLL_MAX);
    (cluster.members[1].is_up, cluster.members[1].owed) = (true, None);
    cluster.run_for(WHILE);
    assert!(
        cluster.members[0].notes.iter().any(|note| matches!(note, Note::Sealed { horizon } if horizon.epoch == FIRST))
    );
}

#[test]
fn data_of_other_ranges_is_cleaned_up_and_holds_nothing() {
    let mut cluster = cluster(3, 1);
    cluster.write(&[0, 1, 2], 1, value(1));
    cluster.run_for(WHILE);
    assert!(seal(&cluster).sealed.is_some());
    assert_eq!(cluster.members.iter().filter(|member| member.is_cleaning_up).count(), 2);
}
