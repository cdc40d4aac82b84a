//! Rings and rows for tests.

use bytes::Bytes;
use kula_lattice::{Cell, CellId, Context, Join, NewSibling, Row};
use kula_placement::{
    KeyspaceSettings, Partitioner, Phase, PhaseStep, Ring, RingContextKey, RingNode, Secret, StagedChange,
};
use kula_types::{Actor, ClusterId, ColumnId, Dot, Key, NodeId, Timestamp};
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

pub fn key_at(micros: i64) -> Key {
    Key::delete_at(Timestamp::from_micros(micros).unwrap())
}

fn dot(seq: u64) -> Dot {
    Dot::new(Actor(1), 0, seq).unwrap()
}

/// A row with one collection, whose elements were written one by one.
pub fn collection(elements: u64, value_bytes: usize) -> Row {
    let value = Bytes::from(vec![7; value_bytes]);
    let element = |number: u64| {
        let id = CellId::element(ColumnId(1), number.to_be_bytes().to_vec().into());
        (id, Cell::put(Key::of(key_at(9).ts(), dot(number)), None, value.clone()))
    };
    Row { cells: (1..=elements).map(element).collect(), ..Row::default() }
}

/// A row whose one cell has a register and so many siblings.
pub fn siblings(count: u64, value_bytes: usize) -> Row {
    let (hlc, body) = (key_at(9).ts(), Bytes::from(vec![7; value_bytes]));
    let mut cell = Cell::put(Key::of(hlc, dot(count + 1)), None, body.clone());
    for seq in 1..=count {
        let sibling = NewSibling { hlc, op_id: None, exp: None, body: body.clone() };
        cell.join(Cell::causal_put(&Context::default(), dot(seq), seq - 1, sibling));
    }
    Row::of_cell(CellId::simple(ColumnId(1)), cell)
}
