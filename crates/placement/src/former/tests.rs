//! The pools and the sets of a ring, against `Holders::have` under each earlier ring.

use super::*;
use crate::{Level, Partitioner, PhaseStep, RingContextKey, RingFacts, RingNode, Secret, StagedChange, form::RingForm};
use kula_types::ClusterId;

const ALL: RangeInclusive<Token> = Token::MIN..=Token::MAX;

fn node(number: usize) -> RingNode {
    let id = NodeId(format!("00000000-0000-0000-0000-{number:012}").parse().unwrap());
    let (name, rack) = (format!("n{number}"), format!("r{}", number % 3));
    RingNode { id, address: name.clone(), name, dc: "dc1".into(), rack, weight: 1 }
}

fn keyspace() -> Name {
    "shop".parse().unwrap()
}

fn first(nodes: usize, partitions: u32) -> Vec<Ring> {
    let key = RingContextKey { id: 1, secret: Secret::new([1; 32]), retired: None };
    let (cluster, nodes) = (ClusterId(Default::default()), (1..=nodes).map(node).collect());
    let ring = Ring::first(cluster, "test".into(), Partitioner::Murmur3, partitions, nodes, key).unwrap();
    let keyspaces = [(keyspace(), KeyspaceSettings::default())].into();
    vec![Ring::new(RingFacts { keyspaces, ..ring.facts().clone() }).unwrap()]
}

/// Adds the rings of a whole transfer, each as it is after it was stored.
fn carry_out(rings: &mut Vec<Ring>, change: StagedChange) {
    let mut next = rings.last().unwrap().with_staged(change).unwrap().begin_transfer(true).ok();
    while let Some(ring) = next {
        let stored = serde_json::to_string(&RingForm::from(&ring.succeeding(rings.last().unwrap()))).unwrap();
        let ring = Ring::try_from(serde_json::from_str::<RingForm>(&stored).unwrap()).unwrap();
        next = ring.transfer.as_ref().and_then(|transfer| {
            let step = |(partition, from): (u32, &Phase)| PhaseStep { partition, from: *from, is_back: false };
            let steps = Vec::from_iter((0..).zip(&transfer.phases).map(step));
            ring.with_steps(&steps).unwrap().or_else(|| ring.with_end_of(transfer.begun).unwrap())
        });
        rings.push(ring);
    }
}

/// The last ring's answer to whether the other nodes have all quorum writes since the first ring.
fn can_do_without(rings: &[Ring], absent: &[NodeId]) -> bool {
    let (ring, is_present) = (rings.last().unwrap(), |node| !absent.contains(&node));
    let pools = ring.former_replicas(&keyspace(), None, &ALL, rings[0].version).unwrap();
    pools.iter().all(|pool| pool.meets_quorums(&is_present))
        && ring.replica_sets(&ring.keyspaces[&keyspace()], None, &ALL).meet_quorums(None, &is_present)
}

/// The pairs of nodes that the last ring needlessly takes for a quorum. Fails if it overlooks a quorum.
fn needless_pairs(rings: &[Ring], nodes: usize) -> usize {
    let groups = Vec::from_iter(rings.iter().flat_map(|ring| ring.range_groups(&ring.keyspaces[&keyspace()])));
    let pairs = (1..=nodes).flat_map(|one| (1..=one).map(move |other| [node(one).id, node(other).id]));
    let is_needless = |pair: &[NodeId; 2]| {
        let truth = groups.iter().all(|it| it.holders.have(Level::MeetsQuorums, None, &|node| !pair.contains(&node)));
        let found = can_do_without(rings, pair);
        assert!(truth || !found, "{pair:?}");
        truth != found
    };
    pairs.filter(is_needless).count()
}

#[test]
fn a_ring_knows_exactly_which_nodes_were_a_quorum_since_each_recent_ring() {
    let mut rings = first(9, 16);
    carry_out(&mut rings, StagedChange::Join { node: node(10) });
    carry_out(&mut rings, StagedChange::Leave { node: node(2).id });
    carry_out(&mut rings, StagedChange::Move { node: node(3).id, dc: "dc1".into(), rack: "r1".into() });
    let replication = Replication::parse("5").unwrap();
    carry_out(&mut rings, StagedChange::Replicate { keyspace: keyspace(), replication });
    (0..rings.len()).for_each(|since| assert_eq!(needless_pairs(&rings[since..], 10), 0, "since {since}"));
}

#[test]
fn merged_pools_overlook_no_quorum_and_still_count_a_rack_once() {
    let mut rings = first(12, 64);
    let rack = Vec::from_iter((3..=156).step_by(3).map(|number| node(number).id));
    for old in (3..=144).step_by(3) {
        carry_out(&mut rings, StagedChange::Replace { old: node(old).id, new: node(old + 12) });
    }
    let pools = &rings.last().unwrap().history().former().pools;
    assert!(pools.len() <= limits::FORMER_SETS_MAX + 48 && pools.iter().any(|(.., nodes)| nodes.len() > 3));
    assert!(can_do_without(&rings, &rack) && needless_pairs(&rings, 12) < 20);
}
