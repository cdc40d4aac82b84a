//! The rule for gaps, against an enumeration of quorums, and the conditions for a restore.

use super::*;
use crate::{
    Gap, Job, JobKind,
    job::restore::{fitted, has_finished, load_state, store_state},
};
use kula_placement::{Phase, PhaseStep, StagedChange};
use kula_storage::engine::{TokenSet, sstable::TokenSpan};
use kula_wire::verbs::backup::{BackupState, RestoreState};

fn gaps(snapshots: Vec<NodeSnapshot>) -> TokenSet {
    let gaps = Backup::new(name(), snapshots).unwrap().gaps();
    gaps.into_iter().map(|Gap { first, last, .. }| TokenSpan { first, last }).collect()
}

fn without(ring: &Ring, down: &[u128]) -> Vec<NodeSnapshot> {
    snapshots(ring).into_iter().filter(|snapshot| !down.contains(&snapshot.node.0.as_u128())).collect()
}

#[test]
fn a_range_is_a_gap_exactly_if_some_quorum_has_no_node_in_the_backup() {
    let sets: Vec<Vec<u128>> =
        (0..31).map(|bits| (1..=5).filter(|number| (bits >> (number - 1)) & 1 == 1).collect()).collect();
    for (rf, quorum, mode) in
        [(1, 1, Mode::Strict), (2, 2, Mode::Strict), (3, 2, Mode::Strict), (4, 3, Mode::Strict), (3, 2, Mode::Sloppy)]
    {
        let ring = ring(5, rf, mode);
        let ranges = Backup::new(name(), snapshots(&ring)).unwrap().ranges();
        assert!(TokenSet::from_iter(ranges.clone()).covers(TokenSpan { first: Token(i64::MIN + 1), last: Token::MAX }));
        for down in &sets {
            let gaps = gaps(without(&ring, down));
            for range in &ranges {
                let owners = owners(&ring, range.first);
                let may_acknowledge =
                    |number: &u128| mode == Mode::Sloppy || owners.contains(&member(*number, "dc1").id);
                let mut quorums = sets.iter().filter(|set| set.len() == quorum && set.iter().all(may_acknowledge));
                let is_lost = quorums.any(|set| set.iter().all(|number| down.contains(number)));
                assert_eq!(gaps.overlaps(*range), is_lost, "rf {rf} {mode}, down {down:?}");
            }
        }
    }
}

#[test]
fn a_local_quorum_counts() {
    let nodes = (1..=6).map(|number| member(number, if number <= 3 { "dc1" } else { "dc2" }));
    let ring = ring_of(nodes.collect(), 3, Mode::Strict);
    assert!(gaps(without(&ring, &[1, 4])).is_empty());
    assert!(gaps(without(&ring, &[1, 2])).contains(TOKEN));
}

#[test]
fn an_incomplete_range_and_delivered_guests_count_like_a_node_that_is_down() {
    let mut two = without(&ring(3, 3, Mode::Strict), &[3]);
    two[0].part.lacks(table().id, false, TokenSpan { first: TOKEN, last: TOKEN });
    let found = gaps(two);
    assert!(found.contains(TOKEN) && !found.contains(Token::MAX));
    for mode in [Mode::Strict, Mode::Sloppy] {
        let mut three = without(&ring(4, 3, mode), &[4]);
        three[0].part.has_all_guests = false;
        assert_eq!(gaps(three).is_empty(), mode == Mode::Strict);
    }
}

#[test]
fn a_new_owner_counts_only_once_its_own_ring_says_that_it_has_the_data() {
    let step = |ring: &Ring| {
        let phases = (0..).zip(&ring.transfer.as_ref().unwrap().phases).filter(|(_, phase)| **phase != Phase::New);
        let steps: Vec<_> =
            phases.map(|(partition, from)| PhaseStep { partition, from: *from, is_back: false }).collect();
        ring.with_steps(&steps).unwrap().unwrap()
    };
    let planned = ring(3, 3, Mode::Strict).with_staged(StagedChange::Join { node: member(4, "dc1") }).unwrap();
    let fetching = step(&planned.begin_transfer(false).unwrap());
    assert!(gaps(without(&fetching, &[1, 4])).is_empty());
    assert!(gaps(without(&fetching, &[1, 2])).contains(TOKEN));
    let moved = step(&fetching);
    assert!(gaps(without(&moved, &[1])).is_empty());
    let mut mixed = without(&moved, &[1, 4]);
    mixed.extend(without(&fetching, &[1, 2, 3]));
    assert!(!gaps(mixed).is_empty());
}

#[test]
fn a_restore_needs_all_members_and_a_cluster_that_is_new_or_partly_restored_from_the_same_backup() {
    let ring = ring(2, 3, Mode::Strict);
    let refusal = |states: &[&BackupState]| {
        let states = ring.nodes.iter().zip(states).map(|(node, state)| (node.id, BackupState::clone(state)));
        Job::new(JobKind::Restore, TaskId(1), (name(), None), &ring, states.collect())
            .err()
            .map(|error| error.code().code)
    };
    let (used, new) = (BackupState::default(), BackupState { is_new: true, ..BackupState::default() });
    let begun =
        |backup, is_done| BackupState { restore: Some(RestoreState { backup, is_done }), ..BackupState::default() };
    let (partly, done) = (begun(name().to_string(), false), begun(name().to_string(), true));
    assert_eq!((refusal(&[&new, &new]), refusal(&[&done, &partly])), (None, None));
    for refused in [&[&new][..], &[&new, &used], &[&done, &done], &[&new, &begun("other".into(), false)]] {
        assert_eq!(refusal(refused), Some("K0760"), "{refused:?}");
    }
    assert_eq!(refusal(&[&new, &BackupState { running: Some(TaskId(2)), ..new.clone() }]), Some("K0758"));
}

#[test]
fn a_partly_restored_cluster_is_not_backed_up() {
    let ring = ring(2, 3, Mode::Strict);
    let refusal = |is_done| {
        let restore = Some(RestoreState { backup: name().to_string(), is_done });
        let states = [BackupState::default(), BackupState { restore, ..BackupState::default() }];
        let states = ring.nodes.iter().map(|node| node.id).zip(states);
        Job::new(JobKind::Backup, TaskId(1), (name(), None), &ring, states.collect()).err()
    };
    assert_eq!(refusal(true), None);
    assert!(refusal(false).unwrap().to_string().starts_with("n2 is partly restored"));
}

#[test]
fn a_node_remembers_which_job_of_a_restore_it_has_finished() {
    let job = |task| Job { kind: JobKind::Restore, task: TaskId(task), backup: name(), members: Vec::new(), cut: None };
    let disk = SimDisk::new(1);
    for is_done in [false, true] {
        store_state(&disk, &job(1), is_done).unwrap();
        assert_eq!(crate::restoring_tables(&disk), None);
        assert_eq!(load_state(&disk), Some(RestoreState { backup: name().to_string(), is_done }));
        assert_eq!(has_finished(&disk, &job(1)), is_done);
        assert!(!has_finished(&disk, &job(2)));
    }
}

#[test]
fn no_keyspace_is_restored_without_owners() {
    let ring = ring(5, 3, Mode::Strict);
    let copies = |by_dc: [(&str, u32); 2]| {
        let rf_by_dc = by_dc.map(|(dc, rf)| (dc.to_owned(), rf)).into();
        ring.rf_effective(&fitted(KeyspaceSettings { rf_by_dc, ..KeyspaceSettings::default() }, &ring))
    };
    assert_eq!((copies([("dc1", 2), ("west", 4)]), copies([("east", 2), ("west", 4)])), (2, 4));
}
