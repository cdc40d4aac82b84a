//! The encrypted nodes of a cluster, and those whose audit fails, for its status. Pure.

use crate::{
    codes,
    survey::listed,
    views::{NodeStatus, Status},
};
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

pub(crate) fn unencrypted_warning(names: &[String]) -> Option<String> {
    let next = "see docs/operate/encryption.md";
    (!names.is_empty())
        .then(|| format!("data lies in the clear at {}, although other members are encrypted; {next}", listed(names)))
}

/// Names the nodes that refuse audited requests. Their replicas serve, so nothing else in a status shows them.
pub(crate) fn audit_warning(membership: &Membership, status: &Status) -> Option<String> {
    let fails = |node: &&NodeStatus| membership.fact(node.id, FactKey::AUDIT_FAILS).is_some_and(|it| !it.is_empty());
    let names = Vec::from_iter(status.nodes.iter().filter(fails).map(|node| node.name.clone()));
    let code = codes::AUDIT_UNRECORDED.code;
    (!names.is_empty())
        .then(|| format!("the audit files fail at {}, so audited requests are refused there ({code})", listed(&names)))
}
