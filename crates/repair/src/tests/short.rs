//! Replicas that lack sealed or restored rows without knowing it, beside a healing.

use super::{
    cluster::{Cluster, at, id, position, put},
    fill,
    healing::damage,
    held::begin_transfer,
    value, wide,
};
use crate::machine::{Event, Note};
use kula_lattice::{Join, Partition};
use kula_placement::{RingNode, StagedChange};
use kula_replica::{Restoring, Unfinished};
use kula_storage::engine::Incomplete;
use kula_streaming::sstables::{Copied, PieceRules};
use kula_types::{Horizon, Key, Seal, TableRanges, Token, TokenSpan};
use kula_wire::{
    Verb, decode, encode,
    verbs::sstables::{AskSizes, Sizes, TableSizes},
};
use proptest::{collection::vec, prelude::*};
use std::{sync::Arc, time::Duration};

/// Time for a healing, but not for a pass after it.
const HEALING: Duration = Duration::from_secs(8);
const PASSES: Duration = Duration::from_secs(90);

/// Seals all that the members have, however much they differ, and lets the passes after a start go by.
fn seal(cluster: &mut Cluster) {
    let horizon = Some(Horizon { epoch: 1, date: at(10) });
    cluster.members.iter_mut().for_each(|member| member.flush());
    cluster.advance_seals(&[cluster.table], Seal { opened: horizon, fenced: horizon, sealed: horizon, given_up: None });
    cluster.run_for(PASSES);
}

fn has(cluster: &Cluster, member: usize, key: impl ToString) -> bool {
    cluster.read(member, key).unwrap().has_values()
}

fn is_whole(cluster: &Cluster, member: usize) -> bool {
    cluster.members[member].machine.incomplete().partitions.is_empty()
}

/// The members that the first one has found to be short.
fn found_short(cluster: &Cluster) -> Vec<usize> {
    let is_named = |member: &usize| {
        let names = |note: &Note| matches!(note, Note::Voided { short, .. } if short.contains(&id(*member)));
        cluster.members[0].notes.iter().any(names)
    };
    let short = Vec::from_iter((0..cluster.members.len()).filter(is_named));
    let is_void = cluster.schema.table(cluster.table).unwrap().seal_at(Token(0)).agreed().is_none();
    assert_eq!(is_void, !short.is_empty());
    short
}

#[test]
fn a_sealed_value_that_one_source_lacks_is_kept_and_spread_and_one_that_both_lack_is_deleted() {
    for (holders, short) in [(&[0, 1][..], 2), (&[0, 2], 1), (&[1], 2), (&[2], 1)] {
        let mut cluster = Cluster::new(3, 3);
        fill(&mut cluster, holders, 200);
        (200..300).for_each(|deleted| cluster.write(&[0], deleted, value(1)));
        seal(&mut cluster);
        assert!(!has(&cluster, short, 7));
        cluster.restart(0, Incomplete::Everything);
        cluster.run_for(HEALING);
        assert!(is_whole(&cluster, 0) && (0..200).all(|key| has(&cluster, 0, key)), "{holders:?}");
        assert_eq!(found_short(&cluster), [short]);
        cluster.run_for(PASSES);
        assert!((0..3).all(|member| (0..300).all(|key| has(&cluster, member, key) == (key < 200))), "{holders:?}");
    }
}

#[test]
fn a_further_void_is_followed_by_passes_as_soon_as_the_first() {
    let mut cluster = Cluster::new(3, 3);
    fill(&mut cluster, &[0, 1], 100);
    seal(&mut cluster);
    for (first, last) in [(Token::MIN, Token(-1)), (Token(0), Token::MAX)] {
        let scope = [TableRanges { tables: vec![cluster.table], tokens: TokenSpan { first, last }.into() }];
        let void =
            cluster.schema.advance_ranges(&scope, Seal { given_up: Some(at(20)), ..Seal::default() }, None, at(20));
        Arc::make_mut(&mut cluster.schema).join(void);
        cluster.run_for(PASSES);
        assert!((0..100).all(|key| has(&cluster, 2, key) == (cluster.key(key).token <= last)), "through {last:?}");
    }
}

#[test]
fn an_owner_that_no_quorum_needs_is_asked_before_a_delete() {
    let mut cluster = Cluster::new(5, 5);
    cluster.write(&[0, 4], 1, value(1));
    seal(&mut cluster);
    cluster.restart(0, Incomplete::Everything);
    cluster.run_for(HEALING);
    assert!(has(&cluster, 0, 1));
    assert_eq!(found_short(&cluster), [1, 2, 3]);
}

#[test]
fn one_source_deletes_nothing_while_the_second_is_not_whole() {
    let mut cluster = Cluster::new(3, 3);
    cluster.write(&[0, 1], 1, value(1));
    seal(&mut cluster);
    let running = Restoring { of_cluster: Some(Unfinished::Running), ..Restoring::default() };
    cluster.step(1, Event::Restoring(running));
    cluster.restart(0, Incomplete::Everything);
    cluster.run_for(PASSES);
    assert!(!is_whole(&cluster, 0));
    cluster.step(1, Event::Restoring(Restoring::default()));
    cluster.run_for(PASSES);
    assert!((0..3).all(|member| has(&cluster, member, 1)));
}

#[test]
fn a_later_write_that_one_source_has_voids_no_seal() {
    let delete = Partition { floor: Some(Key::delete_at(at(20))), ..Partition::default() };
    for (later, at_member) in [(value(20), 1), (value(20), 2), (delete.clone(), 1), (delete, 2)] {
        let mut cluster = Cluster::new(3, 3);
        cluster.write(&[0, 1, 2], 1, value(1));
        seal(&mut cluster);
        cluster.write(&[at_member], 1, later.clone());
        cluster.restart(0, Incomplete::Everything);
        cluster.run_for(HEALING);
        assert_eq!((cluster.read(0, 1).unwrap(), found_short(&cluster)), (later, vec![]));
    }
}

#[test]
fn a_flipped_bit_beside_a_short_replica_loses_no_row_and_makes_all_its_rows_return() {
    let mut cluster = Cluster::new(3, 3);
    fill(&mut cluster, &[0, 1], 500);
    seal(&mut cluster);
    damage(&mut cluster, 0, 50);
    cluster.heal(0, false);
    cluster.repair(0);
    cluster.run_for(PASSES);
    assert!((0..3).all(|member| (0..500).all(|key| has(&cluster, member, key))));
}

#[test]
fn a_copy_of_sstables_from_a_short_source_is_not_whole_without_the_rows_of_the_second() {
    let mut cluster = Cluster::new(3, 3);
    fill(&mut cluster, &[2], 50);
    seal(&mut cluster);
    cluster.restart(0, Incomplete::Everything);
    cluster.members[0].machine.copy_by(Some(PieceRules { sstables_from: 1, shards: 1, threads: 2 }));
    let table = cluster.table;
    cluster.members[1].lie = Some(Box::new(move |verb, body| {
        let ask: AskSizes = decode(body).ok().filter(|_| verb == AskSizes::CODE)?;
        let ranges = (0..).zip(&ask.ranges).map(|(at, _)| (at, 1 << 20)).collect();
        encode(&Sizes { tables: vec![TableSizes { table, ranges }] }).ok()
    }));
    cluster.run_for(HEALING);
    assert_eq!(cluster.pieces[0].0.ranges[0].sources, [id(1), id(2)]);
    cluster.pieces.drain(..).for_each(|(_, reply)| reply.send(Ok(Copied::default())));
    cluster.run_for(Duration::from_secs(2));
    assert!(is_whole(&cluster, 0) && (0..50).all(|key| has(&cluster, 0, key)));
    assert_eq!(found_short(&cluster), [1]);
}

/// The first member has met a damaged block of sealed rows, and the third is down.
fn damaged_beside_an_absent_owner(deleted: u32) -> Cluster {
    let mut cluster = Cluster::new(3, 3);
    fill(&mut cluster, &[0, 1, 2], 500);
    cluster.members[0].flush();
    damage(&mut cluster, 0, 50);
    (500..500 + deleted).for_each(|key| cluster.write(&[0], key, put(position(1), 1, 10)));
    cluster.members[2].is_up = false;
    seal(&mut cluster);
    cluster.repair(0);
    cluster.run_for(PASSES);
    cluster
}

#[test]
fn a_damaged_block_of_sealed_rows_heals_from_the_only_owner_that_is_up() {
    let cluster = damaged_beside_an_absent_owner(0);
    assert!(is_whole(&cluster, 0) && (0..500).all(|key| has(&cluster, 0, key)));
}

#[test]
fn a_damaged_block_of_sealed_rows_waits_for_a_second_owner_before_it_deletes() {
    let mut cluster = damaged_beside_an_absent_owner(2_000);
    assert_eq!(cluster.members[0].machine.incomplete().cause, "blocks were damaged; they wait for n3");
    cluster.members[2].is_up = true;
    cluster.run_for(HEALING);
    assert!(is_whole(&cluster, 0));
}

#[test]
fn a_damaged_block_of_sealed_rows_waits_for_no_second_owner_once_a_transfer_needs_it() {
    let mut cluster = damaged_beside_an_absent_owner(2_000);
    let node = RingNode { id: id(3), name: "n4".into(), address: "n4:7000".into(), ..cluster.ring.nodes[0].clone() };
    begin_transfer(&mut cluster, StagedChange::Join { node });
    cluster.run_for(PASSES);
    assert!(is_whole(&cluster, 0), "{}", cluster.members[0].machine.incomplete().cause);
}

#[test]
fn a_replica_that_is_behind_in_a_restore_gets_the_rows_of_one_that_has_finished_and_then_is_a_source() {
    let mut cluster = Cluster::new(3, 3);
    fill(&mut cluster, &[0], 100);
    cluster.members[0].is_up = false;
    let behind = Restoring { of_cluster: Some(Unfinished::Behind), ..Restoring::default() };
    (1..3).for_each(|member| cluster.step(member, Event::Restoring(behind.clone())));
    let is_behind =
        |cluster: &Cluster, member: usize| cluster.members[member].machine.restoring().is_behind(cluster.table);
    cluster.run_for(PASSES);
    assert!(is_behind(&cluster, 1) && is_behind(&cluster, 2));
    cluster.members[0].is_up = true;
    cluster.run_for(HEALING);
    for member in 1..3 {
        cluster.step(member, Event::Restoring(behind.clone()));
        assert!(!is_behind(&cluster, member) && (0..100).all(|key| has(&cluster, member, key)));
    }
}

#[test]
fn the_replicas_of_a_range_serve_again_if_the_restore_has_stopped_on_all_of_them() {
    let mut cluster = Cluster::new(3, 3);
    let step = |cluster: &mut Cluster, stopped: &[usize]| {
        let stopped = stopped.iter().copied().map(id).collect();
        let behind = Restoring { of_cluster: Some(Unfinished::Behind), stopped, ..Restoring::default() };
        (0..3).for_each(|member| cluster.step(member, Event::Restoring(behind.clone())));
        cluster.run_for(HEALING);
        cluster.members[0].machine.restoring().is_behind(cluster.table)
    };
    cluster.members[2].is_up = false;
    assert!(step(&mut cluster, &[0, 1]));
    cluster.members[2].is_up = true;
    assert!(!step(&mut cluster, &[0, 1, 2]));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 24, ..kula_testkit::property() })]

    /// Each run of rows lies on some of the three members. Long runs make a partition wide, so that owners end their pages apart.
    #[test]
    fn a_healing_keeps_exactly_the_sealed_rows_that_some_source_has(
        runs in vec((0u32..3, prop_oneof![3 => 1u32..4, 1 => 1_000u32..2_500], 1usize..8), 1..8),
    ) {
        let (mut cluster, mut kept) = (Cluster::new(3, 3), vec![Partition::default(); 3]);
        let mut short = Vec::new();
        for (number, (key, count, holders)) in (0..).zip(runs) {
            let rows = wide((0..count).map(|row| row * 8 + number));
            cluster.write(&Vec::from_iter((0..3).filter(|member| holders >> member & 1 == 1)), key, rows.clone());
            if holders > 1 {
                kept[key as usize].join(rows);
                short.extend((1..3).filter(|member| holders >> member & 1 == 0));
            }
        }
        short.sort_unstable();
        short.dedup();
        seal(&mut cluster);
        cluster.restart(0, Incomplete::Everything);
        cluster.run_for(HEALING);
        prop_assert!(is_whole(&cluster, 0));
        for (key, kept) in kept.iter().enumerate() {
            prop_assert_eq!(cluster.read(0, key).unwrap().digest(None), kept.digest(None));
        }
        prop_assert_eq!(found_short(&cluster), short);
    }
}
