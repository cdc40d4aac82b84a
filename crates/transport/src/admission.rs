//! The nodes that may connect to this one, and this node's introduction.

use kula_types::{ClusterId, DirectoryAge, Life, Map, NodeId};
use kula_wire::verbs::link::Introduction;

/// The nodes that belong to the cluster, as far as this node knows. The wiring derives it from the ring and from
/// gossip.
#[derive(Clone, Debug, Default)]
pub struct Admission {
    /// The cluster's id; None before there is a ring. Nodes are then compared by their cluster's name only.
    pub cluster: Option<ClusterId>,
    pub ring_version: u64,
    /// Nodes to keep a link to. This node may be among them.
    pub members: Map<NodeId, Member>,
    /// Nodes that joined another cluster, perhaps after their handshake with this one.
    pub strangers: Map<NodeId, ClusterId>,
    /// Nodes that are planned to replace a member, and so may have its name and address.
    pub successors: Vec<NodeId>,
    /// Whether peers need the newest protocol, because the last release can no longer be part of the cluster.
    pub refuses_last_release: bool,
}

impl Admission {
    /// The oldest version of the protocol that a peer may speak.
    pub(crate) fn protocol_min(&self) -> u8 {
        if self.refuses_last_release { kula_wire::PROTOCOL_MAX } else { kula_wire::PROTOCOL_MIN }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub name: String,
    /// Host and port where peers reach the member: as the member itself announces, or as in the ring until it was
    /// heard.
    pub address: String,
    /// The member's life; None until the member was heard.
    pub life: Option<Life>,
}

/// This node and process, as they introduce themselves to peers.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalNode {
    pub cluster_name: String,
    pub node: NodeId,
    pub life: Life,
    /// Random, drawn when the process starts.
    pub boot: u64,
    pub name: String,
    /// Host and port where peers reach this node.
    pub address: String,
    /// See `Introduction::directory_age`.
    pub directory_age: Option<DirectoryAge>,
}

impl LocalNode {
    pub fn introduction(&self, admission: &Admission) -> Introduction {
        Introduction {
            cluster: admission.cluster,
            cluster_name: self.cluster_name.clone(),
            node: self.node,
            life: self.life,
            boot: self.boot,
            name: self.name.clone(),
            address: self.address.clone(),
            ring_version: admission.ring_version,
            directory_age: self.directory_age,
        }
    }
}
