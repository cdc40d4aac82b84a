//! The view of the cluster from which system tables are computed.

use kula_placement::Ring;
use kula_schema::Schema;
use kula_types::NodeId;
use std::{collections::BTreeMap, net::SocketAddr};
use uuid::Uuid;

/// The addresses of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeAddress {
    /// By other nodes.
    pub peer: SocketAddr,
    /// The address for drivers. All nodes have the same port, because old drivers cannot learn a peer's port.
    pub client: SocketAddr,
}

/// A node's view of its cluster at one moment.
#[derive(Clone, Copy, Debug)]
pub struct ClusterView<'a> {
    /// The node that is asked.
    pub me: NodeId,
    pub ring: &'a Ring,
    pub schema: &'a Schema,
    /// Addresses of the members, as far as they are known.
    pub addresses: &'a BTreeMap<NodeId, NodeAddress>,
    /// Equal on all nodes that have the same schema. Drivers wait for that after each change.
    pub schema_versions: &'a BTreeMap<NodeId, Uuid>,
}

/// The node cannot describe its cluster yet. An answer with gaps would do harm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotReady {
    #[error("this node does not know yet how the others are reached; ask again in a moment, or another node")]
    Addresses,
    #[error("this node is joining the cluster, and has no tokens until it has got its data; ask another node")]
    Joining,
}
