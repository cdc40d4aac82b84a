//! The members as drivers see them, and the events that tell drivers of a change. Pure.

use crate::{
    protocol::{Event, StatusChange, TopologyChange},
    system::{NodeAddress, tokens_of},
};
use kula_gossip::{FactKey, Membership, PeerView, State};
use kula_placement::Ring;
use kula_schema::SchemaDigest;
use kula_types::{Map, NodeId};
use std::{
    collections::BTreeMap,
    net::{IpAddr, SocketAddr},
};
use uuid::Uuid;

/// Whether each member that drivers are shown takes requests, by the address at which they reach it.
pub type Topology = BTreeMap<SocketAddr, bool>;

/// The CQL port of a node that has announced that it takes requests.
pub fn announced_port(node: &PeerView) -> Option<u16> {
    Some(u16::from_le_bytes(node.facts.get(&FactKey::CQL)?[..].try_into().ok()?))
}

/// The address that a node has announced for drivers, in place of that of its peer port.
pub fn announced_address(node: &PeerView) -> Option<IpAddr> {
    str::from_utf8(node.facts.get(&FactKey::CQL_ADDRESS)?).ok()?.parse().ok()
}

/// An event for each member that has tokens in both rings, but not the same ones.
pub fn moves(before: &Ring, after: &Ring, addresses: &BTreeMap<NodeId, NodeAddress>) -> Vec<Event> {
    // Most rings are steps of a transfer, which change no token. The comparison below walks the ring once for each member.
    if before.nodes == after.nodes && before.datacentres == after.datacentres {
        return Vec::new();
    }
    let has_moved = |node: NodeId| {
        let [old, new] = [before, after].map(|ring| tokens_of(ring, node));
        old != new && !old.is_empty() && !new.is_empty()
    };
    let moved = addresses.iter().filter(|(node, _)| before.version != after.version && has_moved(**node));
    moved.map(|(_, address)| Event::Topology { change: TopologyChange::MovedNode, node: address.client }).collect()
}

/// The version of each member's schema. A member that does not answer has this node's version, because drivers wait
/// until all versions are equal, and the member takes no request before it has caught up.
pub fn schema_versions(ring: &Ring, membership: &Membership, own: SchemaDigest) -> BTreeMap<NodeId, Uuid> {
    let announced = |node: NodeId| {
        let view = membership.get(node).filter(|view| node != membership.me && view.state.is_up())?;
        Some(u128::from_le_bytes(view.facts.get(&FactKey::SCHEMA)?[..].try_into().ok()?))
    };
    ring.nodes.iter().map(|node| (node.id, Uuid::from_u128(announced(node.id).unwrap_or(own.0)))).collect()
}

/// The other members that `system.peers` shows: those with an address that own a part of the ring.
///
/// `linked` has the boot id of the process at the end of each link. A node that was not up `before` must be linked to the
/// process that made its announcement: gossip calls a restarted node up at its first message, and for a moment still shows
/// what its last process announced.
pub fn topology(
    ring: &Ring,
    membership: &Membership,
    addresses: &BTreeMap<NodeId, NodeAddress>,
    linked: &Map<NodeId, u64>,
    before: &Topology,
) -> Topology {
    let owns =
        |index: usize| ring.datacentres.iter().flat_map(|dc| &dc.owners).any(|owner| usize::from(*owner) == index);
    let others = ring.nodes.iter().enumerate().filter(|(index, node)| node.id != membership.me && owns(*index));
    let entry = |node: NodeId| {
        let client = addresses.get(&node)?.client;
        let is_up = |view: &PeerView| {
            let is_current = before.get(&client) == Some(&true) || linked.get(&node) == Some(&view.introduction.boot);
            view.state != State::Down && is_current && announced_port(view).is_some()
        };
        Some((client, membership.get(node).is_some_and(is_up)))
    };
    others.filter_map(|(_, node)| entry(node.id)).collect()
}

/// Removed nodes come first, so that a driver never holds two nodes with one id.
pub fn events(before: &Topology, after: &Topology) -> Vec<Event> {
    let removed = before.keys().filter(|node| !after.contains_key(node));
    let mut events: Vec<_> =
        removed.map(|&node| Event::Topology { change: TopologyChange::RemovedNode, node }).collect();
    for (&node, &is_up) in after {
        let was_up = before.get(&node).copied();
        if was_up.is_none() {
            events.push(Event::Topology { change: TopologyChange::NewNode, node });
        }
        if was_up.unwrap_or(false) != is_up {
            events.push(Event::Status { change: if is_up { StatusChange::Up } else { StatusChange::Down }, node });
        }
    }
    events
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drivers_hear_of_each_node_that_comes_goes_fails_or_returns() {
        let node = |host: u8| SocketAddr::from(([10, 0, 0, host], 9042));
        let before = Topology::from([(node(1), true), (node(2), true), (node(3), false), (node(4), true)]);
        let after = Topology::from([(node(1), true), (node(2), false), (node(3), true), (node(5), true)]);
        let expected = [
            Event::Topology { change: TopologyChange::RemovedNode, node: node(4) },
            Event::Status { change: StatusChange::Down, node: node(2) },
            Event::Status { change: StatusChange::Up, node: node(3) },
            Event::Topology { change: TopologyChange::NewNode, node: node(5) },
            Event::Status { change: StatusChange::Up, node: node(5) },
        ];
        assert_eq!(events(&before, &after), expected);
        assert_eq!(events(&after, &after), []);
    }
}
