//! Parses and checks a ring that a node sent (`GET /v1/ring?keyspace=K`), because the sender may be faulty.
//!
//! No number in the answer reserves memory, and every list is bounded while it is parsed. A valid ring names as owners
//! only nodes that it lists. A wrong one costs a hop, never correctness, because any node serves any request.

use super::addresses::Address;
use crate::limits::RING_BYTES_MAX;
use kula_placement::{
    Partitioner, PartitionerError, Partitions, PartitionsError,
    limits::{DATACENTRES_MAX, NODES_MAX, PARTITIONS_MAX, RF_MAX},
};
use kula_types::{ClusterId, PartitionKey};
use serde::{
    Deserialize, Deserializer,
    de::{Error as _, SeqAccess, Visitor},
};
use std::{fmt, marker::PhantomData, sync::Arc};

/// The reason why a fetched ring was refused. Requests then go to any node, and the ring is fetched again later.
#[derive(Clone, Debug, thiserror::Error)]
pub enum RingError {
    #[error("it has more than {RING_BYTES_MAX} bytes")]
    TooLarge,
    #[error("it is not what a node answers: {0}")]
    Malformed(#[from] Arc<serde_json::Error>),
    #[error(transparent)]
    Partitioner(#[from] PartitionerError),
    #[error(transparent)]
    Partitions(#[from] PartitionsError),
    #[error("it has {partitions} partitions and the owners of {found}")]
    PartitionCount { partitions: u32, found: usize },
    #[error("partition {partition} belongs to node {owner}, and there are {nodes} nodes")]
    UnknownOwner { partition: usize, owner: u16, nodes: usize },
    #[error("partition {partition} belongs to node {owner} twice")]
    OwnerTwice { partition: usize, owner: u16 },
    #[error("node {name:?} is at {address:?}, which is not host:port")]
    Address { name: String, address: String },
    #[error("it is the ring of cluster {found}, not of {known}")]
    OtherCluster { known: ClusterId, found: ClusterId },
}

#[derive(Debug)]
pub struct Ring {
    pub cluster: ClusterId,
    partitioner: Partitioner,
    partitions: Partitions,
    nodes: Vec<Member>,
    /// By data centre and partition: the owners as indices into `nodes`, the most preferred first.
    owners: Vec<Vec<Vec<u16>>>,
}

#[derive(Clone, Debug)]
pub struct Member {
    pub name: String,
    /// The node's address for HTTP.
    pub address: Address,
    /// The node's address for peers and for the binary protocol.
    pub peer_address: Address,
}

impl Ring {
    /// Parses an answer. All nodes have the same HTTP port, that of the caller's first address.
    pub fn parse(answer: &[u8], http_port: u16) -> Result<Self, RingError> {
        if answer.len() > RING_BYTES_MAX {
            return Err(RingError::TooLarge);
        }
        let answer: RingForm = serde_json::from_slice(answer).map_err(Arc::new)?;
        let partitions = Partitions::new(answer.partitions)?;
        let nodes = answer.nodes.items.into_iter().map(|node| node.member(http_port)).collect::<Result<Vec<_>, _>>()?;
        let mut owners = Vec::new();
        for datacentre in answer.datacentres.items {
            let replicas: Vec<Vec<u16>> = datacentre.replicas.items.into_iter().map(|owners| owners.items).collect();
            check_owners(&replicas, partitions, nodes.len())?;
            owners.push(replicas);
        }
        Ok(Ring { cluster: answer.cluster_id, partitioner: answer.partitioner.parse()?, partitions, nodes, owners })
    }

    /// The owners of a key, the most preferred of each data centre first.
    pub fn owners(&self, key: &PartitionKey) -> impl Iterator<Item = &Member> {
        let token = self.partitioner.token(key);
        let owners = (0..).zip(&self.owners).flat_map(move |(ordinal, replicas)| {
            let partition = usize::try_from(self.partitions.of(token, ordinal)).unwrap_or(usize::MAX);
            replicas.get(partition).into_iter().flatten()
        });
        owners.filter_map(|&owner| self.nodes.get(usize::from(owner)))
    }

    pub fn nodes(&self) -> &[Member] {
        &self.nodes
    }

    pub fn members(&self) -> impl Iterator<Item = &Address> {
        self.nodes.iter().map(|node| &node.address)
    }
}

fn check_owners(replicas: &[Vec<u16>], partitions: Partitions, nodes: usize) -> Result<(), RingError> {
    let expected = partitions.count();
    if usize::try_from(expected) != Ok(replicas.len()) {
        return Err(RingError::PartitionCount { partitions: expected, found: replicas.len() });
    }
    for (partition, owners) in replicas.iter().enumerate() {
        for (index, &owner) in owners.iter().enumerate() {
            if usize::from(owner) >= nodes {
                return Err(RingError::UnknownOwner { partition, owner, nodes });
            }
            if owners[..index].contains(&owner) {
                return Err(RingError::OwnerTwice { partition, owner });
            }
        }
    }
    Ok(())
}

/// A member of the ring, with only the fields that a client needs.
#[derive(Deserialize)]
struct RingForm {
    cluster_id: ClusterId,
    partitioner: String,
    partitions: u32,
    nodes: AtMost<NODES_MAX, Node>,
    datacentres: AtMost<DATACENTRES_MAX, Datacentre>,
}

#[derive(Deserialize)]
struct Node {
    name: String,
    address: String,
}

#[derive(Deserialize)]
struct Datacentre {
    replicas: AtMost<{ PARTITIONS_MAX as usize }, AtMost<{ RF_MAX as usize }, u16>>,
}

impl Node {
    /// The member's address with the HTTP port in place of the port for peers.
    fn member(self, http_port: u16) -> Result<Member, RingError> {
        let host = self.address.rsplit_once(':').filter(|(host, port)| is_host(host) && port.parse::<u16>().is_ok());
        match host {
            Some((host, _)) => Ok(Member {
                address: format!("{host}:{http_port}").into(),
                peer_address: self.address.into(),
                name: self.name,
            }),
            None => Err(RingError::Address { name: self.name, address: self.address }),
        }
    }
}

/// Whether a text is a host name, an IPv4 address, or an IPv6 address in brackets, so that it cannot change the meaning
/// of a URL.
pub fn is_host(text: &str) -> bool {
    let name = text.strip_prefix('[').and_then(|rest| rest.strip_suffix(']'));
    let is_plain = |letter: char| letter.is_ascii_alphanumeric() || "-._".contains(letter);
    match name {
        Some(address) => address.contains(':') && address.chars().all(|c| c.is_ascii_hexdigit() || ":.".contains(c)),
        None => !text.is_empty() && text.chars().all(is_plain),
    }
}

/// A list that is refused as soon as it has more than `MAX` items.
struct AtMost<const MAX: usize, T> {
    items: Vec<T>,
}

impl<'de, const MAX: usize, T: Deserialize<'de>> Deserialize<'de> for AtMost<MAX, T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_seq(ItemsOf::<MAX, T>(PhantomData))
    }
}

struct ItemsOf<const MAX: usize, T>(PhantomData<T>);

impl<'de, const MAX: usize, T: Deserialize<'de>> Visitor<'de> for ItemsOf<MAX, T> {
    type Value = AtMost<MAX, T>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a list of at most {MAX}")
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut items = Vec::new();
        while let Some(item) = list.next_element()? {
            if items.len() == MAX {
                return Err(A::Error::custom(format_args!("a list of more than {MAX}")));
            }
            items.push(item);
        }
        Ok(AtMost { items })
    }
}

#[cfg(test)]
pub mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::{Value, json};

    const CLUSTER: &str = "00000000-0000-0000-0000-0000000000c1";

    /// Four nodes and four partitions; the owners of partition i are the nodes i and i + 1.
    pub fn answer() -> Value {
        let node = |number: usize| json!({ "name": format!("n{number}"), "address": format!("10.0.0.{number}:7000") });
        json!({
            "version": 1, "cluster_id": CLUSTER, "partitioner": "murmur3", "partitions": 4,
            "nodes": [node(0), node(1), node(2), node(3)],
            "datacentres": [{ "name": "dc1", "owners": [0, 1, 2, 3], "replicas": [[0, 1], [1, 2], [2, 3], [3, 0]] }],
        })
    }

    fn parse(answer: &Value) -> Result<Ring, RingError> {
        Ring::parse(answer.to_string().as_bytes(), 7080)
    }

    #[test]
    fn a_key_has_its_owners_at_the_port_that_the_caller_named() {
        let ring = parse(&answer()).unwrap();
        // The token of 123 is −7468325962851647638: the first quarter.
        let owners: Vec<&str> = ring.owners(&PartitionKey::copy_from(b"123")).map(|owner| &*owner.address).collect();
        assert_eq!(owners, ["10.0.0.0:7080", "10.0.0.1:7080"]);
    }

    #[test]
    fn a_ring_that_lies_is_refused_by_name() {
        let refusal = |pointer: &str, value: Value| {
            let mut answer = answer();
            *answer.pointer_mut(pointer).unwrap() = value;
            parse(&answer).unwrap_err().to_string()
        };
        assert_eq!(refusal("/partitions", json!(8)), "it has 8 partitions and the owners of 4");
        assert!(refusal("/partitions", json!(1u32 << 31)).starts_with("a ring has a power of two of partitions"));
        assert!(refusal("/partitions", json!(-1)).contains("invalid value"));
        assert!(refusal("/datacentres/0/replicas", json!(vec![[0]; 65_537])).contains("a list of more than 65536"));
        assert!(refusal("/datacentres/0/replicas/0", json!(vec![0; 33])).contains("a list of more than 32"));
        assert!(refusal("/nodes", json!(vec![&answer()["nodes"][0]; 1_025])).contains("a list of more than 1024"));
        assert_eq!(
            refusal("/datacentres/0/replicas/1/1", json!(4)),
            "partition 1 belongs to node 4, and there are 4 nodes"
        );
        assert_eq!(refusal("/datacentres/0/replicas/1/1", json!(1)), "partition 1 belongs to node 1 twice");
        assert!(refusal("/partitioner", json!("sha")).contains("is not a partitioner"));
        for address in ["10.0.0.1", "h:99999", "u@h:1", "h/x:1", "h?:1", ":1", "[::1:1", " h:1"] {
            assert!(refusal("/nodes/0/address", json!(address)).contains("not host:port"), "{address}");
        }
        assert!(matches!(Ring::parse(&vec![b' '; RING_BYTES_MAX + 1], 1), Err(RingError::TooLarge)));
        assert!(matches!(Ring::parse(b"<html>", 1), Err(RingError::Malformed(_))));
        assert!(matches!(Ring::parse("[".repeat(1 << 20).as_bytes(), 1), Err(RingError::Malformed(_))));
    }

    #[test]
    fn a_cluster_without_a_ring_has_no_owners() {
        let mut answer = answer();
        (answer["nodes"], answer["datacentres"], answer["partitions"]) = (json!([]), json!([]), json!(1));
        assert_eq!(parse(&answer).unwrap().owners(&PartitionKey::copy_from(b"a")).count(), 0);
    }

    proptest! {
        #[test]
        fn whatever_a_ring_says_its_owners_are_its_nodes(
            partitions in 0u32..6, owners in prop::collection::vec(prop::collection::vec(0u16..5, 0..4), 0..5), key: Vec<u8>,
        ) {
            let mut answer = answer();
            answer["partitions"] = json!(partitions);
            answer["datacentres"][0]["replicas"] = json!(owners);
            if let Ok(ring) = parse(&answer) {
                prop_assert!(ring.owners(&PartitionKey::copy_from(&key)).count() <= 4);
            }
        }
    }
}
