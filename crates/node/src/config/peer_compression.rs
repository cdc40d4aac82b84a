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
    pub(crate) fn peers(self, ring: &Ring, me: NodeId) -> Set<NodeId> {
        let Some(own) = ring.node(me) else { return Set::default() };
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
mod tests {
    use super::PeerCompression as Setting;
    use crate::fixture::{id, ring};

    #[test]
    fn members_beyond_the_boundary_are_selected() {
        for (setting, first) in [(Setting::All, 2), (Setting::Rack, 3), (Setting::Dc, 4), (Setting::None, 5)] {
            assert_eq!(setting.peers(&ring(8), id(1)), (first..5).map(id).collect());
            assert!(setting.peers(&ring(8), id(8)).is_empty());
        }
    }
}
