//! The judgement of a stop, against a count of each key's replicas.

use super::{OkToStop, probe, quorums::judge, witnesses::Witnesses};
use crate::fixture::{id, ring, view, with_keyspace};
use kula_placement::{PhaseStep, Ring, StagedChange};
use kula_types::{NodeId, Token};
use kula_wire::verbs::status::{Health, NodeView, Stage};

fn healthy(count: u128) -> Witnesses {
    Witnesses {
        views: (1..=count).map(|number| (id(number), view(number, count))).collect(),
        incomplete: (1..=count).map(|number| (id(number), Vec::new())).collect(),
    }
}

fn stop(ring: &Ring, stopped: &[u128], down: &[u128]) -> OkToStop {
    let mut witnesses = healthy(ring.nodes.len() as u128);
    witnesses.views.retain(|node, _| down.iter().all(|number| id(*number) != *node));
    judge(ring, &witnesses, &Vec::from_iter(stopped.iter().copied().map(id)))
}

/// Six nodes, which take these places in turn.
fn placed(places: &[(&str, &str)]) -> Ring {
    let ring = ring(6);
    let mut nodes = ring.nodes.clone();
    for (node, (dc, rack)) in nodes.iter_mut().zip(places.iter().cycle()) {
        (node.dc, node.rack) = (dc.to_string(), rack.to_string());
    }
    ring.with_nodes(nodes).unwrap()
}

fn moving(ring: &Ring, change: StagedChange) -> Ring {
    let begun = ring.with_staged(change).unwrap().begin_transfer(false).unwrap();
    let phases = (0..).zip(begun.transfer.clone().unwrap().phases);
    let steps = Vec::from_iter(phases.map(|(partition, from)| PhaseStep { partition, from, is_back: false }));
    begun.with_steps(&steps).unwrap().unwrap()
}

#[test]
fn a_stop_is_ok_exactly_if_every_set_of_replicas_keeps_a_majority() {
    let racks = placed(&[("dc1", "a"), ("dc1", "b"), ("dc1", "c")]);
    let moved = moving(&racks, StagedChange::Move { node: id(1), dc: "dc1".into(), rack: "b".into() });
    assert!(stop(&racks, &[1, 4], &[]).ok && !stop(&moved, &[1, 4], &[]).ok);
    for ring in [placed(&[("dc1", "a"), ("dc2", "a")]), with_keyspace(&ring(6), "kv", 5), moved, racks] {
        let mut sets = std::collections::BTreeSet::from([ring.voters()]);
        for step in -512..512 {
            let list = ring.preference_list(ring.keyspaces.values().next().unwrap(), Token((step << 54) + (1 << 53)));
            for set in list.sets.map_or(vec![list.owners], |sets| vec![sets.before, sets.after]) {
                let (here, there) = set.iter().partition(|node| ring.node(**node).unwrap().dc == "dc1");
                sets.extend([here, there, set]);
            }
        }
        for bits in (1..64_u32).filter(|bits| bits.count_ones() <= 3) {
            let gone = Vec::from_iter((1..=6).filter(|number: &u128| (bits >> (number - 1)) & 1 == 1));
            let lost = |set: &[NodeId]| gone.iter().filter(|number| set.contains(&id(**number))).count();
            let expected = sets.iter().all(|set| set.is_empty() || 2 * lost(set) < set.len());
            let (stopped, down) = gone.split_at(1 + bits as usize % gone.len());
            assert_eq!(stop(&ring, stopped, down).ok, expected, "{stopped:?} beside {down:?} in {:?}", ring.nodes);
        }
    }
}

#[test]
fn a_member_that_is_up_and_cannot_serve_does_not_count() {
    let faults: [fn(&mut NodeView); 7] = [
        |view| view.stage = Stage::Starting,
        |view| view.stage = Stage::Stopping,
        |view| view.shards_silent = 1,
        |view| view.damaged_sstables = 1,
        |view| view.free_bytes = Some(0),
        |view| view.sees[0].health = Health::Suspect,
        |view| view.sees.clear(),
    ];
    let ring = ring(3);
    let answers = |witnesses: &Witnesses| [2, 3].map(|number| judge(&ring, witnesses, &[id(number)]).ok);
    for (number, fault) in faults.iter().enumerate() {
        let mut witnesses = healthy(3);
        fault(witnesses.views.get_mut(&id(2)).unwrap());
        assert_eq!(answers(&witnesses), [true, false], "fault {number}");
    }
    let mut witnesses = healthy(3);
    witnesses.incomplete.insert(id(2), vec![4, 9]);
    assert_eq!(judge(&ring, &witnesses, &[id(3)]).obstacles[0].ranges, 2);
    witnesses.incomplete.remove(&id(2));
    assert_eq!(answers(&witnesses), [true, false]);
}

#[test]
fn a_node_with_an_outdated_ring_allows_nothing() {
    let (ring, mut witnesses) = (ring(3), healthy(3));
    witnesses.views.get_mut(&id(2)).unwrap().ring_version = ring.version + 1;
    assert!(!judge(&ring, &witnesses, &[id(3)]).ok);
}

#[test]
fn too_few_copies_warn_unless_waiting_helps() {
    for (nodes, copies) in [(1, 3), (2, 3), (5, 1), (5, 2)] {
        let answer = stop(&with_keyspace(&ring(nodes), "kv", copies), &[1], &[]);
        assert!(answer.ok && answer.warnings[0].keyspace.as_deref() == Some("kv"), "{answer:?}");
    }
    assert!(!stop(&ring(2), &[1], &[2]).ok);
    let answer = stop(&with_keyspace(&ring(5), "kv", 1), &[1, 2], &[3]);
    assert_eq!(answer.obstacles[0].sentence, "the ring would have no majority without n1, n2 and n3");
}

#[test]
fn a_node_is_idle_if_it_is_down_or_has_no_partner() {
    let ring = with_keyspace(&ring(3), "single", 1);
    let downs: [&[u128]; 5] = [&[], &[2], &[1], &[1, 2], &[2, 3]];
    assert_eq!(downs.map(|down| stop(&ring, &[1], down).idle), [false, false, true, true, true]);
}

/// Each member is healthy, down, short of disk, or has incomplete ranges. The budget lets a pod go if all others are ready.
#[test]
fn no_eviction_passes_that_is_not_ok_and_some_pod_stays_ready() {
    for count in 3..=5 {
        let ring = ring(count);
        for drawn in 0..1_u128 << (2 * count) {
            let (mut witnesses, state) = (healthy(count), |number: u128| drawn >> (2 * number - 2) & 3);
            for number in 1..=count {
                match state(number) {
                    1 => {
                        witnesses.views.remove(&id(number));
                        let sights = witnesses.views.values_mut().flat_map(|view| &mut view.sees);
                        sights.filter(|sight| sight.node == id(number)).for_each(|sight| sight.health = Health::Down);
                    }
                    2 => witnesses.views.get_mut(&id(number)).unwrap().free_bytes = Some(0),
                    3 => drop(witnesses.incomplete.insert(id(number), (0..ring.partitions).collect())),
                    _ => {}
                }
            }
            let is_ready =
                |number: &u128| state(*number) != 1 && probe::reason(&ring, &witnesses, id(*number)).is_none();
            let unready = Vec::from_iter((1..=count).filter(|number| !is_ready(number)));
            assert!(unready.iter().all(|number| state(*number) != 0), "{count} nodes, {drawn:b}");
            assert!((unready.len() as u128) < count || (1..=count).all(|number| state(number) == 1), "{drawn:b}");
            for evicted in (1..=count).filter(|evicted| unready.iter().all(|number| number == evicted)) {
                assert!(judge(&ring, &witnesses, &[id(evicted)]).ok, "n{evicted} of {count} nodes, {drawn:b}");
            }
        }
    }
}

#[test]
fn two_members_that_do_not_hear_each_other_protect_the_one_that_hears_both() {
    let reason_at = |me: u128, unheard: u128| {
        let mut witnesses = healthy(3);
        witnesses.views.remove(&id(unheard));
        let own = &mut witnesses.views.get_mut(&id(me)).unwrap().sees;
        own.iter_mut().filter(|sight| sight.node == id(unheard)).for_each(|sight| sight.health = Health::Suspect);
        probe::reason(&ring(3), &witnesses, id(me))
    };
    assert!(reason_at(1, 3).unwrap().contains("does not hear n3") && reason_at(3, 1).is_some());
}

#[test]
fn absent_members_of_another_data_centre_stop_evictions_once_a_quorum_needs_all_pods() {
    let ring = placed(&[("dc1", "a"), ("dc2", "a")]);
    for down in [&[][..], &[2], &[2, 4], &[2, 4, 6]] {
        let mut witnesses = healthy(6);
        for number in down {
            witnesses.views.remove(&id(*number));
            let sights = witnesses.views.values_mut().flat_map(|view| &mut view.sees);
            sights.filter(|sight| sight.node == id(*number)).for_each(|sight| sight.health = Health::Down);
        }
        let are_ready = [1, 3, 5].map(|number| probe::reason(&ring, &witnesses, id(number)).is_none());
        let are_ok = [1, 3, 5].iter().all(|number| judge(&ring, &witnesses, &[id(*number)]).ok);
        assert_eq!(are_ready, [are_ok, are_ok, true], "{down:?}");
        assert!((are_ok || !down.is_empty()) && (!are_ok || down.len() < 2), "{down:?}");
    }
}
