//! The encrypted nodes of a cluster, for its status. Pure.

use crate::views::{NodeStatus, Status};
use kula_disk::encrypted::KeyId;
use kula_gossip::{FactKey, Membership};
use std::collections::BTreeMap;

/// The id of each encrypted node's master key, by the node's name. Gossip remembers it while the node is down.
pub(crate) fn master_keys(membership: &Membership, status: &Status) -> BTreeMap<String, String> {
    let of_node = |node: &NodeStatus| {
        let id = KeyId(membership.fact(node.id, FactKey::MASTER_KEY)?[..].try_into().ok()?);
        Some((node.name.clone(), id.to_string()))
    };
    status.nodes.iter().filter_map(of_node).collect()
}
