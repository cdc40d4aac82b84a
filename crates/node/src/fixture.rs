//! A ring of four members for the unit tests.

use kula_placement::{Datacentre, Partitioner, Ring, RingContextKey, RingFacts, RingNode, Secret};
use kula_types::NodeId;

pub(crate) fn id(number: usize) -> NodeId {
    NodeId(format!("{number:032x}").parse().unwrap())
}

pub(crate) fn ring(format: u8) -> Ring {
    let member = |(number, dc, rack): (usize, &str, &str)| {
        let (name, address) = (format!("n{number}"), format!("127.0.0.{number}:7000"));
        RingNode { id: id(number), name, address, dc: dc.into(), rack: rack.into(), weight: 1 }
    };
    let centre = |name: &str, owners: [u16; 8]| Datacentre { name: name.into(), owners: owners.into() };
    Ring::new(RingFacts {
        version: 1,
        cluster: kula_types::ClusterId(id(9).0),
        name: "test".into(),
        partitioner: Partitioner::Murmur3,
        partitions: 8,
        rf_balanced: 3,
        nodes: [(1, "east", "a"), (2, "east", "a"), (3, "east", "b"), (4, "west", "a")].map(member).into(),
        datacentres: vec![centre("east", [0, 2, 1, 2, 0, 2, 1, 2]), centre("west", [3; 8])],
        keyspaces: Default::default(),
        context_keys: vec![RingContextKey { id: 1, secret: Secret::new([7; 32]), retired: None }],
        staged: Vec::new(),
        transfer: None,
        owned_since: Vec::new(),
        format,
        is_converted: false,
    })
    .unwrap()
}
