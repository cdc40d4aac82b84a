//! The changes of all operators' commands, as a map of last-writer-wins registers. Pure.
//!
//! A key has one entry for the whole cluster and at most one for each member. A member's own entry counts only while it is
//! newer than the cluster's, so a command for all nodes leaves none behind. An entry without a value is the tombstone of
//! `unset`. It stays, because a member may return with the old value at any time, and there are few keys.

use crate::limits;
use kula_types::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The place of a command in the order of all commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Stamp {
    pub micros: i64,
    /// The node that took the command.
    pub by: NodeId,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Entry {
    stamp: Stamp,
    value: Option<String>,
}

/// Entries by key and member, where None stands for the cluster. Invariant: no member's entry is older than the cluster's.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Changes(BTreeMap<(String, Option<NodeId>), Entry>);

/// The nodes for which a value was set.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Scope {
    Cluster,
    Node,
}

/// The outcome of all commands for one key on one node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct InForce {
    /// The value; None after `unset`.
    pub value: Option<(String, Scope)>,
    /// The last command for this key and node. A repeated command must undo a `kula rate` that came in between.
    stamp: Stamp,
}

impl Changes {
    /// A stamp above all that this node knows, whatever its clock shows.
    pub(crate) fn next_stamp(&self, now_micros: i64, by: NodeId) -> Stamp {
        let above = self.0.values().map(|entry| entry.stamp.micros.saturating_add(1));
        Stamp { micros: above.fold(now_micros, i64::max), by }
    }

    /// The entries of one command. Without `nodes` it is for the cluster.
    pub(crate) fn of_command(edits: &crate::Edits, nodes: &[NodeId], stamp: Stamp) -> Changes {
        let scopes = Vec::from_iter(nodes.iter().copied().map(Some).chain(nodes.is_empty().then_some(None)));
        let mut entries = BTreeMap::new();
        for (key, value) in edits {
            entries.extend(scopes.iter().map(|node| ((key.clone(), *node), Entry { stamp, value: value.clone() })));
        }
        Changes(entries)
    }

    /// Keeps the later of two entries. The result is the same in any order, and however often a value is joined.
    pub(crate) fn join(&mut self, other: &Changes) {
        for (place, entry) in &other.0 {
            if self.0.get(place).is_none_or(|own| own < entry) {
                self.0.insert(place.clone(), entry.clone());
            }
        }
        // The cluster's entry of a key comes before the members' entries, in the map's order.
        let mut of_cluster = None::<(String, Stamp)>;
        self.0.retain(|(key, node), entry| {
            if node.is_none() {
                of_cluster = Some((key.clone(), entry.stamp));
            }
            of_cluster.as_ref().is_none_or(|(of_key, stamp)| of_key != key || *stamp <= entry.stamp)
        });
    }

    /// Drops the entries of nodes that have left. Their ids never return, so this needs no tombstone.
    pub(crate) fn retain_members(&mut self, is_member: impl Fn(NodeId) -> bool) {
        self.0.retain(|(_, node), _| node.is_none_or(&is_member));
    }

    /// By key: the changes that hold on one node.
    pub(crate) fn in_force(&self, me: NodeId) -> BTreeMap<String, InForce> {
        let mut all = BTreeMap::<String, InForce>::new();
        for ((key, node), entry) in self.0.iter().filter(|((_, node), _)| node.is_none_or(|node| node == me)) {
            let scope = if node.is_some() { Scope::Node } else { Scope::Cluster };
            // After `unset` for one node, the cluster's value holds there again.
            let value = entry.value.clone().map(|value| (value, scope)).or_else(|| all.remove(key)?.value);
            all.insert(key.clone(), InForce { value, stamp: entry.stamp });
        }
        all
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Whether changes from a peer or a file keep the limits.
    pub(crate) fn is_sound(&self) -> bool {
        let is_short = |value: &String| value.len() <= limits::VALUE_BYTES_MAX;
        self.0.len() <= limits::ENTRIES_MAX
            && self
                .0
                .iter()
                .all(|((key, _), entry)| key.len() <= limits::TEXT_BYTES_MAX && entry.value.iter().all(is_short))
    }
}
