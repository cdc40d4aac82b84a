//! The setting `listen.peer_compression`, and the members that it selects.

use kula_placement::{Ring, RingNode};
use kula_types::{NodeId, Set};
use serde::{Deserialize, Serialize};

/// The boundary beyond which a node compresses what it sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum PeerCompression {
    None,
    Dc,
    Rack,
    All,
}

impl PeerCompression {
    /// The set is empty before cluster format 6, because earlier releases cannot read a compressed connection.
    pub(crate) fn peers(self, ring: &Ring, me: NodeId) -> Set<NodeId> {
        let Some(own) = ring.node(me).filter(|_| ring.forgets_history()) else { return Set::default() };
        let is_beyond = |peer: &&RingNode| match self {
            PeerCompression::None => false,
            PeerCompression::Dc => peer.dc != own.dc,
            PeerCompression::Rack => peer.dc != own.dc || peer.rack != own.rack,
            PeerCompression::All => peer.id != me,
        };
        ring.nodes.iter().filter(is_beyond).map(|peer| peer.id).collect()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::{PeerCompression as Setting, *};
    use kula_placement::{Datacentre, Partitioner, RingContextKey, RingFacts, Secret};

    fn id(number: usize) -> NodeId {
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
        })
        .unwrap()
    }

    #[test]
    fn members_beyond_the_boundary_are_selected_once_the_upgrade_is_finalized() {
        for (setting, first) in [(Setting::All, 2), (Setting::Rack, 3), (Setting::Dc, 4), (Setting::None, 5)] {
            assert_eq!(setting.peers(&ring(6), id(1)), (first..5).map(id).collect());
            assert!(setting.peers(&ring(5), id(1)).is_empty() && setting.peers(&ring(6), id(8)).is_empty());
        }
    }
}
