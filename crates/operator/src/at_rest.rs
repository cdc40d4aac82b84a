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

/// A node is converted while it is stopped, so only one that answers is known to be plain now.
pub(crate) fn unencrypted_warning(names: &[String], status: &Status) -> Option<String> {
    let answers = |name: &String| status.nodes.iter().any(|node| node.name == *name && node.stage.is_some());
    let (answering, silent): (Vec<_>, Vec<_>) = names.iter().cloned().partition(answers);
    let places = match (answering.is_empty(), silent.is_empty()) {
        (true, true) => return None,
        (false, true) => format!("lies in the clear at {}", listed(&answering)),
        (true, false) => format!("lay in the clear at {} when last heard", listed(&silent)),
        (false, false) => {
            format!("lies in the clear at {}, and did at {} when last heard", listed(&answering), listed(&silent))
        }
    };
    Some(format!("data {places}, although other members are encrypted; see docs/operate/encryption.md"))
}

/// Names the nodes that refuse audited requests. Their replicas serve, so nothing else in a status shows them.
pub(crate) fn audit_warning(membership: &Membership, status: &Status) -> Option<String> {
    let fails = |node: &&NodeStatus| membership.fact(node.id, FactKey::AUDIT_FAILS).is_some_and(|it| !it.is_empty());
    let names = Vec::from_iter(status.nodes.iter().filter(fails).map(|node| node.name.clone()));
    let code = codes::AUDIT_UNRECORDED.code;
    (!names.is_empty())
        .then(|| format!("the audit files fail at {}, so audited requests are refused there ({code})", listed(&names)))
}
