//! A cluster whose system tables tests read.

use super::{ClusterView, NodeAddress, SystemColumn, SystemRow, SystemTable};
use kula_placement::{Partitioner, Ring, RingContextKey, RingNode, Secret};
use kula_schema::Schema;
use kula_types::{ClusterId, NodeId};
use kula_values::to_text;
use std::collections::BTreeMap;
use uuid::Uuid;

pub fn id(number: u8) -> NodeId {
    NodeId(Uuid::from_u128(number.into()))
}

pub fn node(number: u8, weight: u32) -> RingNode {
    let (name, address) = (format!("n{number}"), format!("10.0.0.{number}:7000"));
    RingNode { id: id(number), name, address, dc: "dc1".into(), rack: format!("r{number}"), weight }
}

pub struct Cluster {
    pub ring: Ring,
    pub schema: Schema,
    pub addresses: BTreeMap<NodeId, NodeAddress>,
    pub schema_versions: BTreeMap<NodeId, Uuid>,
}

/// A cluster with these members, of which everything is known. The first is asked.
pub fn cluster(nodes: Vec<RingNode>, partitions: u32) -> Cluster {
    let ids: Vec<NodeId> = nodes.iter().map(|node| node.id).collect();
    let address = |id: &NodeId| {
        let ip = [10, 0, 0, id.0.as_bytes()[15]];
        (*id, NodeAddress { peer: (ip, 7000).into(), client: (ip, 9042).into() })
    };
    let key = RingContextKey { id: 1, secret: Secret::new([7; 32]), retired: None };
    let (cluster, murmur3) = (ClusterId(Uuid::from_u128(9)), Partitioner::Murmur3);
    Cluster {
        ring: Ring::first(cluster, "test".into(), murmur3, partitions, nodes, key).unwrap(),
        schema: Schema::default(),
        addresses: ids.iter().map(address).collect(),
        schema_versions: ids.iter().map(|id| (*id, Uuid::from_u128(5))).collect(),
    }
}

impl Cluster {
    pub fn view(&self) -> ClusterView<'_> {
        let Cluster { ring, schema, addresses, schema_versions } = self;
        ClusterView { me: id(1), ring, schema, addresses, schema_versions }
    }
}

/// The values of a row as text, a line each.
pub fn shown(table: &SystemTable, row: &SystemRow) -> String {
    let values = table.columns.iter().zip(&row.0);
    let value = |(column, value): (&SystemColumn, &Option<bytes::Bytes>)| {
        let value = value.as_ref().map_or("null".into(), |value| to_text(&column.ty, value).unwrap());
        format!("{} = {value}\n", column.name)
    };
    values.map(value).collect()
}
