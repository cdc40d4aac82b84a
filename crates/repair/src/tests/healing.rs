//! Ranges that are incomplete or damaged: when they count again, and when they must not.

use super::{
    cluster::{Cluster, at, id},
    fill, value,
};
use crate::{CompareError, Heal, HealError, Healed, machine::Event};
use futures::FutureExt;
use kula_actor::Reply;
use kula_lattice::Join;
use kula_replica::SchemaState;
use kula_storage::engine::sstable::{Component, ComponentFiles};
use kula_storage::{StorageError, engine::Incomplete};
use kula_types::{Horizon, Seal, TableRanges, Token, TokenSpan};
use kula_wire::{
    Verb, encode,
    verbs::repair::{AskVersions, HashRanges, Refused, Versions},
};
use std::{sync::Arc, time::Duration};

const WHILE: Duration = Duration::from_secs(20);

fn is_unknown(cluster: &Cluster, member: usize, key: u32) -> bool {
    matches!(cluster.read(member, key), Err(StorageError::Damaged { .. }))
}

/// Flips a bit at this share of the first SSTable of a member.
pub fn damage(cluster: &mut Cluster, member: usize, percent: u64) {
    cluster.members[member].flush();
    let disk = cluster.members[member].disk.clone();
    let (name, _) = disk.files().into_iter().find(|(name, _)| name.ends_with("-Data.db")).unwrap();
    let (directory, file) = name.split_once('/').unwrap();
    let files = ComponentFiles::find(&disk, directory, Component::parse_file_name(file).unwrap().0).unwrap();
    let bytes = files.open(Component::Data).unwrap().len().unwrap();
    disk.flip_bit(&name, bytes * percent / 100, 0).unwrap();
}

// Promise: P13
#[test]
fn an_incomplete_node_counts_again_only_with_the_data_of_two_owners() {
    let mut cluster = Cluster::new(3, 3);
    // Each write had a quorum with the node that loses it.
    cluster.write(&[0, 1], 1, value(1));
    cluster.write(&[0, 2], 2, value(1));
    cluster.restart(0, Incomplete::Everything);
    cluster.members[2].is_up = false;
    cluster.run_for(WHILE);
    assert!(is_unknown(&cluster, 0, 1) && is_unknown(&cluster, 0, 99));
    assert_eq!(cluster.members[0].machine.incomplete().cause, "a loss was accepted; they wait for n3");
    cluster.members[2].is_up = true;
    cluster.run_for(Duration::from_secs(7));
    assert_eq!([1, 2].map(|key| cluster.read(0, key).unwrap()), [value(1), value(1)]);
    assert!(cluster.members[0].machine.incomplete().partitions.is_empty());
}

#[test]
fn a_node_that_has_missed_a_restore_is_no_source_even_before_its_storage_knows() {
    use super::cluster::{at, id};
    use kula_lattice::Join;
    let mut cluster = Cluster::new(2, 2);
    let (table, source) = (cluster.table, kula_schema::RestoreSource::new(cluster.table, 0));
    let schema = std::sync::Arc::make_mut(&mut cluster.schema);
    schema.join(schema.begin_restore(table, source, None, &[id(1)].into(), at(1)));
    schema.join(schema.finish_restore(table, source));
    cluster.restart(0, Incomplete::Everything);
    cluster.run_for(WHILE);
    assert!(is_unknown(&cluster, 0, 1));
}

#[test]
fn an_incomplete_node_is_nobodys_source_and_one_whole_owner_is_not_enough() {
    let mut cluster = Cluster::new(3, 3);
    cluster.write(&[0], 1, value(1));
    cluster.members[0].flush();
    cluster.write(&[2], 2, value(1));
    (0..2).for_each(|member| cluster.restart(member, Incomplete::Everything));
    cluster.run_for(WHILE);
    assert!(is_unknown(&cluster, 0, 2) && is_unknown(&cluster, 1, 2));
    assert!(cluster.read(2, 1).unwrap().is_empty());
    let ranges = cluster.members[0].machine.incomplete();
    assert!(ranges.partitions.len() == 16 && ranges.cause.ends_with("`kula scrub --accept-loss`"), "{ranges:?}");

    assert_eq!(cluster.heal(0, true), Healed { given_up: 16, has_damage: false });
    assert_eq!(cluster.read(0, 2).unwrap(), value(1));
    // Now two owners are whole.
    cluster.run_for(WHILE + WHILE);
    assert!((0..3).all(|member| [1, 2].iter().all(|key| cluster.read(member, key).unwrap() == value(1))));
}

#[test]
fn with_one_copy_there_is_nobody_to_ask() {
    let mut cluster = Cluster::new(2, 1);
    cluster.restart(0, Incomplete::Everything);
    cluster.run_for(WHILE);
    assert_eq!(cluster.members[0].machine.incomplete().partitions.len(), 8);
    assert_eq!(cluster.heal(0, false).given_up, 0);
    assert_eq!(cluster.heal(0, true).given_up, 8);
    assert!((0..20).all(|key| !is_unknown(&cluster, 0, key)));
}

// Promise: P10
#[test]
fn damaged_blocks_on_two_nodes_come_back_and_leave_no_files_behind() {
    let mut cluster = Cluster::new(3, 3);
    fill(&mut cluster, &[0, 1, 2], 2_000);
    damage(&mut cluster, 0, 20);
    damage(&mut cluster, 1, 80);
    assert!((0..2).all(|member| (0..2_000).any(|key| is_unknown(&cluster, member, key))));
    cluster.run_for(Duration::from_secs(60));
    for member in 0..2 {
        assert!((0..2_000).all(|key| cluster.read(member, key).unwrap() == value(1)));
        assert!(cluster.members[member].shards.iter().all(|shard| shard.statistics().damaged_sstables == 0));
        assert!(cluster.members[member].disk.files().iter().all(|(name, _)| !name.ends_with(".unreadable")));
        let fetched_bytes = cluster.totals(member).fetched_bytes;
        assert!((1..200_000).contains(&fetched_bytes), "{fetched_bytes}");
    }
}

#[test]
fn a_damaged_block_stays_unknown_and_its_file_is_kept_while_an_owner_is_away() {
    let mut cluster = Cluster::new(3, 3);
    fill(&mut cluster, &[0, 1, 2], 500);
    damage(&mut cluster, 0, 50);
    cluster.members[2].is_up = false;
    cluster.run_for(WHILE);
    let unknown = (0..500).filter(|key| is_unknown(&cluster, 0, *key)).count();
    assert!((1..100).contains(&unknown), "{unknown}");
    assert!((0..500).all(|key| cluster.read(0, key).ok().is_none_or(|found| found == value(1))));
    assert!(cluster.heal(0, false).has_damage);
    assert!(cluster.members[0].disk.files().iter().any(|(name, _)| name.ends_with("-Data.db.unreadable")));
    cluster.members[2].is_up = true;
    assert!(!cluster.heal(0, false).has_damage);
}

#[test]
fn no_loss_is_accepted_while_an_owner_that_may_have_the_data_is_only_busy() {
    let mut cluster = Cluster::new(3, 3);
    cluster.write(&[1], 1, value(1));
    cluster.restart(0, Incomplete::Everything);
    let busy = |verb, _: &_| (verb == HashRanges::CODE).then(|| encode(&Err::<(), _>(Refused::Busy)).unwrap());
    cluster.members[1].lie = Some(Box::new(busy));
    let refused = cluster.command(0, |reply| Event::Heal(Heal { table: None, accepts_loss: true, reply }));
    assert_eq!(refused, Err(HealError::Comparison(CompareError::Busy)));
    assert!(is_unknown(&cluster, 0, 1));
}

#[test]
fn one_command_at_all_members_accepts_a_loss_at_each_whichever_ends_first() {
    for (members, apart_ms) in [(2, 5), (3, 0), (3, 5), (3, 15), (3, 40), (5, 5), (5, 25)] {
        let mut cluster = Cluster::with_config(members, 3, crate::RepairConfig::default());
        (0..members).for_each(|member| cluster.restart(member, Incomplete::Everything));
        cluster.round_trip = Duration::from_millis(20);
        cluster.run_for(Duration::from_secs(2));
        let ends = Vec::from_iter((0..members).map(|member| {
            let (reply, end) = Reply::pair();
            cluster.step(member, Event::Heal(Heal { table: None, accepts_loss: true, reply }));
            cluster.run_for(Duration::from_millis(apart_ms));
            end
        }));
        cluster.run_for(WHILE);
        for (member, end) in ends.into_iter().enumerate() {
            let end = end.now_or_never().unwrap().unwrap();
            assert!(end.is_ok() && !is_unknown(&cluster, member, 1), "{members} members, {apart_ms} ms apart: {end:?}");
        }
    }
}

#[test]
fn no_loss_is_accepted_while_an_owner_that_may_have_the_data_is_down() {
    let mut cluster = Cluster::new(3, 3);
    cluster.write(&[1], 1, value(1));
    cluster.restart(0, Incomplete::Everything);
    cluster.members[1].is_up = false;
    let refused = cluster.command(0, |reply| Event::Heal(Heal { table: None, accepts_loss: true, reply }));
    assert_eq!(refused, Err(HealError::OwnerAway { owner: "n2".into() }));
    assert!(is_unknown(&cluster, 0, 1));
}

#[test]
fn a_block_that_is_not_isolated_holds_up_no_other_keys() {
    for damaged in [0, 1] {
        let mut cluster = Cluster::new(2, 2);
        fill(&mut cluster, &[0, 1], 1_000);
        damage(&mut cluster, damaged, 10);
        (0..1_000).for_each(|key| cluster.write(&[1 - damaged], key, value(2)));
        // Only a tick lets a shard isolate a block, and none comes during a command.
        assert_eq!(cluster.repair(0).unfinished, [("n2".to_string(), CompareError::Unknown)]);
        let repaired = (0..1_000).filter(|key| cluster.read(damaged, key).is_ok_and(|found| found == value(2))).count();
        assert!(repaired > 900, "{repaired}");
    }
}

// Found by `sim --members --seed 304379`.
#[test]
fn a_damaged_block_that_spans_most_of_the_ring_is_not_blamed_on_the_peer() {
    for damaged in [0, 1] {
        let mut cluster = Cluster::new(2, 2);
        fill(&mut cluster, &[0, 1], 6);
        damage(&mut cluster, damaged, 50);
        assert_eq!(cluster.repair(0).unfinished, [("n2".to_string(), CompareError::Unknown)]);
    }
}

/// Seals the tokens up to `last`, and holds the others.
fn seal_through(cluster: &mut Cluster, last: Token) {
    let horizon = Some(Horizon { epoch: 1, date: at(10) });
    let seal = Seal { opened: horizon, fenced: horizon, sealed: horizon, given_up: None };
    let scope = [TableRanges { tables: vec![cluster.table], tokens: TokenSpan { first: Token::MIN, last }.into() }];
    let delta = cluster.schema.advance_ranges(&scope, seal, Some(1), at(20));
    Arc::make_mut(&mut cluster.schema).join(delta);
    (0..cluster.members.len()).for_each(|member| cluster.restart(member, Incomplete::default()));
}

#[test]
fn a_value_that_the_others_lack_was_deleted_in_a_sealed_range_and_is_the_only_copy_in_a_held_one() {
    let mut cluster = Cluster::new(3, 3);
    let border = cluster.key(7).token;
    seal_through(&mut cluster, border);
    fill(&mut cluster, &[2], 60);
    cluster.members[2].flush();
    cluster.restart(2, Incomplete::Everything);
    cluster.run_for(WHILE);
    let held = Vec::from_iter((0..60).filter(|key| cluster.key(key).token > border));
    assert!(!held.is_empty());
    assert_eq!(Vec::from_iter((0..60).filter(|key| cluster.read(2, key).unwrap().has_values())), held);
}

#[test]
fn an_accepted_loss_voids_a_seal_that_only_some_ranges_have() {
    let mut cluster = Cluster::new(2, 1);
    seal_through(&mut cluster, Token(0));
    cluster.restart(0, Incomplete::Everything);
    cluster.run_for(WHILE);
    assert!(cluster.heal(0, true).given_up > 0);
    assert_eq!(cluster.schema.table(cluster.table).unwrap().seal_at(Token(0)).agreed(), None);
}

#[test]
fn a_majority_does_not_confirm_a_schema_against_the_only_other_owner_of_a_range() {
    for (rf, is_up, state) in
        [(2, true, SchemaState::Restored), (2, false, SchemaState::Confirmed), (3, true, SchemaState::Confirmed)]
    {
        let mut cluster = Cluster::new(5, rf);
        let table = cluster.schema.table(cluster.table).unwrap();
        let sets = crate::owners::by_owners(&cluster.ring, table, id(0));
        let other = (1..5).find(|it| sets.keys().any(|owners| owners.contains(&id(*it)))).unwrap();
        let later = encode(&Versions { ring_version: cluster.ring.version, schema: 7 }).unwrap();
        cluster.members[other].lie =
            Some(Box::new(move |verb, _: &_| (verb == AskVersions::CODE).then(|| later.clone())));
        cluster.members[other].is_up = is_up;
        cluster.restart(0, Incomplete::Everything);
        cluster.run_for(Duration::from_secs(3));
        assert_eq!(cluster.members[0].machine.schema_state(), state, "{rf} copies, up: {is_up}");
    }
}

#[test]
fn a_schema_is_confirmed_although_it_changes_within_every_round_trip() {
    let mut cluster = Cluster::new(5, 2);
    cluster.round_trip = Duration::from_secs(3);
    cluster.restart(0, Incomplete::Everything);
    for epoch in 1..=12 {
        let opened = Some(Horizon { epoch, date: at(10) });
        cluster.advance_seals(&[cluster.table], Seal { opened, ..Seal::default() });
        cluster.run_for(Duration::from_secs(1));
    }
    assert_eq!(cluster.members[0].machine.schema_state(), SchemaState::Confirmed);
}
