//! The connections to one peer: its link, and the side links that share the link's small requests.
//!
//! One thread reads and writes a connection. In a small cluster of large nodes that thread would have a fixed share of each
//! request, and so bound the cores that a node can use (ADR 0039). A side link only carries requests: whether a peer is up is
//! told by its link alone, which also takes the requests of a side link that is down.

use crate::{limits, link::LinkActor};
use kula_actor::{ActorRef, Snapshot};
use kula_types::{NodeId, Token};

#[derive(Clone)]
pub(crate) struct Route {
    pub link: ActorRef<LinkActor>,
    pub label: String,
    /// The member for which the link was made. Side links expect the same in their handshake.
    pub member: Option<NodeId>,
    pub sides: Vec<SideLink>,
}

#[derive(Clone)]
pub(crate) struct SideLink {
    pub handle: ActorRef<LinkActor>,
    /// The node that has answered, while the connection is up. Behind a seed's address it may differ from the link's.
    pub peer: Snapshot<Option<NodeId>>,
}

impl Route {
    /// The connection for a request of this size about a token. Large requests keep to the link, whose session at the peer
    /// bounds the memory that one node's requests take.
    pub fn link_for(&self, to: NodeId, token: Option<Token>, bytes: usize) -> &ActorRef<LinkActor> {
        let token = token.filter(|_| !self.sides.is_empty() && bytes <= limits::SMALL_REQUEST_BYTES);
        let number =
            token.and_then(|token| usize::try_from(token.0.unsigned_abs() % (self.sides.len() as u64 + 1)).ok());
        let side = number.and_then(|number| self.sides.get(number)).filter(|side| **side.peer.peek() == Some(to));
        side.map_or(&self.link, |side| &side.handle)
    }
}

/// Side links to each of the other members.
pub(crate) fn side_links(threads: usize, other_members: usize) -> usize {
    let connections = threads.checked_div(limits::THREADS_PER_CONNECTION * other_members).unwrap_or(1);
    connections.clamp(1, limits::CONNECTIONS_PER_MEMBER_MAX) - 1
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_large_nodes_of_small_clusters_have_side_links() {
        let sides =
            [(2, 1), (4, 2), (8, 2), (16, 2), (64, 2), (64, 1), (64, 17), (64, 0)].map(|(a, b)| side_links(a, b));
        assert_eq!(sides, [0, 0, 1, 3, 15, 15, 0, 0]);
        // A node that was there while its cluster grew keeps the side links that each size gave it.
        let most: usize = (1..limits::PEERS_MAX).map(|others| side_links(64, others)).sum();
        assert!(most < limits::PEERS_MAX / 2, "{most}");
    }
}
