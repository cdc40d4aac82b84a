//! Rings for tests.

use kula_placement::{
    KeyspaceSettings, Partitioner, Phase, PhaseStep, Ring, RingContextKey, RingNode, Secret, StagedChange,
};
use kula_types::{ClusterId, NodeId};
use uuid::Uuid;

pub fn node(number: u128) -> RingNode {
    let (name, address) = (format!("n{number}"), format!("127.0.0.{number}:7000"));
    let id = NodeId(Uuid::from_u128(number));
    RingNode { id, name, address, dc: "dc1".into(), rack: format!("r{}", number % 3), weight: 1 }
}

/// A ring of so many members and partitions, with one keyspace of `rf` copies.
pub fn ring(members: u128, partitions: u32, rf: u32) -> Ring {
    ring_of((1..=members).map(node).collect(), partitions, rf)
}

pub fn ring_of(nodes: Vec<RingNode>, partitions: u32, rf: u32) -> Ring {
    let key = RingContextKey { id: 1, secret: Secret::new([0xab; 32]), retired: None };
    let ring = Ring::first(ClusterId(Uuid::from_u128(99)), "test".into(), Partitioner::Murmur3, partitions, nodes, key);
    let mut facts = ring.unwrap().facts().clone();
    facts.keyspaces.insert("kv".parse().unwrap(), KeyspaceSettings { rf, ..KeyspaceSettings::default() });
    Ring::new(facts).unwrap()
}

/// A ring of so many members, one keyspace of three copies and 16 partitions, which this node joins.
pub fn joining(members: u128, joins: u128) -> Ring {
    let ring = ring(members, 16, 3).with_staged(StagedChange::Join { node: node(joins) }).unwrap();
    let ring = ring.begin_transfer(false).unwrap();
    let steps: Vec<PhaseStep> =
        (0..16).map(|partition| PhaseStep { partition, from: Phase::Old, is_back: false }).collect();
    ring.with_steps(&steps).unwrap().unwrap()
}
