//! Layouts with absent nodes, and the nodes that their transfers wait for.

use crate::{
    KeyspaceSettings, Partitioner, Replication, Ring, RingContextKey, RingFacts, RingNode, Secret, StagedChange,
};
use kula_types::{ClusterId, NodeId};
use uuid::Uuid;

/// Nodes from 100 on stand in the second data centre.
fn node(number: u128) -> RingNode {
    let (name, dc) = (format!("n{number}"), if number < 100 { "dc1" } else { "dc2" }.into());
    let rack = format!("r{}", number % 3);
    RingNode { id: NodeId(Uuid::from_u128(number)), address: format!("{name}:1"), name, dc, rack, weight: 1 }
}

/// A transfer among so many nodes in each data centre, with the keyspaces `k0`, `k1` and so on.
fn begun([near, far]: [u128; 2], copies: &[&str], change: StagedChange) -> Ring {
    let key = RingContextKey { id: 1, secret: Secret::new([1; 32]), retired: None };
    let nodes = (1..=near).chain(100..100 + far).map(node).collect();
    let ring = Ring::first(ClusterId(Uuid::nil()), "test".into(), Partitioner::Murmur3, 256, nodes, key).unwrap();
    let settings = |copies: &str| KeyspaceSettings::default().with_replication(Replication::parse(copies).unwrap());
    let keyspaces =
        (0..).zip(copies).map(|(at, copies)| (format!("k{at}").parse().unwrap(), settings(copies))).collect();
    let ring = Ring::new(RingFacts { keyspaces, ..ring.facts().clone() }).unwrap();
    ring.with_staged(change).unwrap().begin_transfer(false).unwrap()
}

fn copies(copies: &str) -> StagedChange {
    StagedChange::Replicate { keyspace: "k0".parse().unwrap(), replication: Replication::parse(copies).unwrap() }
}

#[track_caller]
fn assert_waits(ring: &Ring, down: &[u128], nodes: &[u128], for_conditions: &[u128]) {
    let awaited = ring.awaited(&|node| !down.contains(&node.0.as_u128()));
    let found = [awaited.nodes, awaited.for_conditions].map(|all| Vec::from_iter(all.iter().map(|it| it.0.as_u128())));
    assert_eq!(found, [nodes, for_conditions]);
}

#[test]
fn a_join_or_leave_needs_its_own_rack_and_one_more() {
    for change in [StagedChange::Join { node: node(13) }, StagedChange::Leave { node: node(1).id }] {
        let ring = begun([12, 0], &["3", "1"], change);
        assert_waits(&ring, &[3, 6, 9, 12], &[], &[]);
        assert_waits(&ring, &[4], &[4], &[]);
    }
    let ring = begun([3, 0], &["3"], StagedChange::Join { node: node(4) });
    assert_waits(&ring, &[2, 3], &[2, 3], &[]);
}

#[test]
fn a_replacement_needs_the_other_replicas_and_no_node_of_its_rack() {
    let replace = || StagedChange::Replace { old: node(3).id, new: node(15) };
    assert_waits(&begun([12, 0], &["3", "2"], replace()), &[3, 6, 9, 12], &[], &[]);
    let spread = begun([4, 3], &["3"], replace());
    assert_waits(&spread, &[3, 100], &[], &[]);
    assert_waits(&spread, &[3, 2], &[2], &[]);
    assert_waits(&spread, &[3, 100, 101, 102], &[100, 101, 102], &[]);
}

#[test]
fn another_data_centre_matters_only_for_global_quorums_of_keyspaces_that_change() {
    assert_waits(&begun([2, 1], &["dc1=1", "3"], copies("dc1=2")), &[100], &[], &[]);
    let join = begun([3, 3], &["3"], StagedChange::Join { node: node(4) });
    assert_waits(&join, &[100, 101], &[], &[]);
    assert_waits(&join, &[100, 101, 102], &[], &[100, 101, 102]);
}

#[test]
fn fewer_copies_need_those_that_go_and_a_majority_of_the_rest() {
    let ring = begun([3, 3], &["dc1=3,dc2=3"], copies("dc1=3"));
    assert_waits(&ring, &[1], &[], &[]);
    assert_waits(&ring, &[1, 2], &[1, 2], &[]);
    assert_waits(&ring, &[100], &[100], &[]);
}

#[test]
fn an_owner_that_has_lost_votes_does_not_speak_for_an_absent_one() {
    let (_, moving) = begun([3, 0], &["3"], StagedChange::Join { node: node(4) }).partition_moves().next().unwrap();
    let (is_done, has_lost_votes) = (|id| id != node(2).id, |id| id == node(1).id);
    assert!(moving.is_complete(&is_done, &|_| false) && moving.is_complete(&|_| true, &has_lost_votes));
    assert!(!moving.is_complete(&is_done, &has_lost_votes));
    let ring = begun([3, 0], &["3"], StagedChange::Join { node: node(4) });
    assert_eq!(ring.awaited_for_votes(&is_done, &[node(1).id]), [node(2).id].into());
}

#[test]
fn a_join_into_36_nodes_moves_little_more_than_its_share() {
    let ring = begun([36, 0], &["3"], StagedChange::Join { node: node(37) });
    // The newcomer is one of 13 nodes of a rack, which holds one copy.
    assert!((230..=256 * 11 / 10).contains(&(13 * ring.arrivals_left().len())), "{}", ring.arrivals_left().len());
}

#[test]
fn no_change_within_a_rack_moves_a_replica_of_another_and_loads_stay_even() {
    let ended = |ring: &Ring| ring.with_transfer_ended(ring.version + 1).unwrap_or_else(|_| ring.clone());
    for partitions in [256, 2_048] {
        let mut ring = ended(&begun([6, 0], &["3"], StagedChange::Partitions { partitions }));
        let joins = (7..=24).map(|number| (number, StagedChange::Join { node: node(number) }));
        let weights = [2, 0, 1].map(|weight| (23, StagedChange::Weight { node: node(23).id, weight }));
        let leaves = (1..=21).map(|number| (number, StagedChange::Leave { node: node(number).id }));
        for (number, change) in joins.chain(weights).chain(leaves) {
            let moving = ring.with_staged(change.clone()).unwrap().begin_transfer(false).unwrap();
            for arrival in moving.arrivals_left() {
                let ends = [arrival.node, arrival.predecessor.unwrap()].map(|id| id.0.as_u128());
                assert!(ends.contains(&number) && ends[0] % 3 == ends[1] % 3, "{partitions}, {change:?}: {ends:?}");
            }
            ring = ended(&moving);
            let replicas = ring.owners_in(0, &KeyspaceSettings::default()).concat();
            for (index, member) in (0..).zip(&ring.nodes) {
                let of_rack: u32 = ring.nodes.iter().filter(|it| it.rack == member.rack).map(|it| it.weight).sum();
                let target = (partitions * member.weight / of_rack) as usize;
                let load = replicas.iter().filter(|it| **it == index).count();
                assert!(load.abs_diff(target) <= (target / 20).max(6), "{change:?}: {load} of {target}");
            }
        }
    }
}
