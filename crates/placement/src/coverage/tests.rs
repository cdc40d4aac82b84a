//! The levels of ranges, against a search through all sets of nodes that can acknowledge a write.

use super::*;
use crate::{Partitioner, RingContextKey, RingNode, Secret};
use kula_types::ClusterId;
use uuid::Uuid;

/// A ring whose node `n` has the id `n`, and stands in the data centre `datacentres[n]` and the rack `n % 3`.
fn ring(datacentres: &[u8]) -> Ring {
    let node = |(n, dc): (u128, &u8)| RingNode {
        id: NodeId(Uuid::from_u128(n)),
        name: format!("n{n}"),
        address: format!("n{n}:7000"),
        dc: format!("dc{dc}"),
        rack: format!("r{}", n % 3),
        weight: 1,
    };
    let (nodes, key) = (
        (0..).zip(datacentres).map(node).collect(),
        RingContextKey { id: 1, secret: Secret::new([1; 32]), retired: None },
    );
    Ring::first(ClusterId(Uuid::nil()), "test".into(), Partitioner::Murmur3, 32, nodes, key).unwrap()
}

fn bit(node: NodeId) -> u32 {
    1 << node.0.as_u128()
}

#[test]
fn a_rack_that_is_down_leaves_every_range_its_quorums() {
    let groups = ring(&[1; 12]).range_groups(&KeyspaceSettings::default());
    assert_eq!(groups.iter().map(|group| group.ranges.len()).sum::<usize>(), 32);
    let short = |level, down: u32| {
        groups.iter().filter(|group| !group.holders.have(level, None, &|node| bit(node) & down == 0)).count()
    };
    let rack = 0b001_001_001_001;
    assert_eq!(
        [Level::One, Level::Quorum, Level::MeetsQuorums, Level::All].map(|level| short(level, rack)),
        [0, 0, 0, groups.len()]
    );
    assert!((1..groups.len()).contains(&short(Level::Quorum, rack | 0b010)));
}

#[test]
fn nodes_meet_the_quorums_exactly_if_no_write_can_avoid_them() {
    let (ring, dc1, dc2) = (ring(&[1, 1, 1, 1, 2, 2]), 0b00_1111, 0b11_0000);
    for (mode, replicas) in
        [Mode::Strict, Mode::Sloppy].into_iter().flat_map(|mode| (0..64u32).map(move |it| (mode, it)))
    {
        let ids = Vec::from_iter(ring.nodes.iter().map(|node| node.id).filter(|node| bit(*node) & replicas != 0));
        let (holders, able) = (Holders::new(&ring, &ids, mode), if mode == Mode::Sloppy { 63 } else { replicas });
        for (only, scopes) in [(None, &[dc1, dc2, dc1 | dc2][..]), (Some("dc2"), &[dc2])] {
            let is_quorum_of = |nodes: u32, scope: u32| {
                replicas & scope != 0
                    && nodes & !(scope & able) == 0
                    && 2 * nodes.count_ones() > (replicas & scope).count_ones()
            };
            let quorums =
                Vec::from_iter((0..64).filter(|nodes| scopes.iter().any(|scope| is_quorum_of(*nodes, *scope))));
            for present in 0..64 {
                assert_eq!(
                    holders.have(Level::MeetsQuorums, only, &|node| bit(node) & present != 0),
                    quorums.iter().all(|quorum| quorum & present != 0),
                    "{mode:?}, {only:?}: replicas {replicas:06b}, present {present:06b}"
                );
            }
        }
    }
}
