//! The interface through which requests reach owners on other nodes.

use kula_replica::{ReplicaError, ReplicaRequest};
use kula_types::{Map, NodeId, Token};

/// Carries requests to peers, and answers those that it cannot carry. A dropped reply means *unknown*.
pub trait PeerSender: Send + Sync + 'static {
    /// Whether a request can be sent to this node now.
    fn reaches(&self, node: NodeId) -> bool;
    /// Sends all requests that one mailbox poll has for this node.
    fn send(&self, node: NodeId, requests: Vec<(Token, ReplicaRequest)>);
    /// Sends the requests of one mailbox poll for all nodes, and leaves `requests` empty.
    fn send_all(&self, requests: &mut Map<NodeId, Vec<(Token, ReplicaRequest)>>) {
        requests.drain().for_each(|(node, requests)| self.send(node, requests));
    }
    /// Gossip suspects this node, so requests that it was to pass on need another way.
    fn suspected(&self, _node: NodeId) {}
}

/// The peers of a node without links: all are unreachable.
pub struct NoPeers;

impl PeerSender for NoPeers {
    fn reaches(&self, _: NodeId) -> bool {
        false
    }

    fn send(&self, _: NodeId, requests: Vec<(Token, ReplicaRequest)>) {
        requests.into_iter().for_each(|(_, request)| request.reply.send(Err(ReplicaError::Unreachable)));
    }
}
