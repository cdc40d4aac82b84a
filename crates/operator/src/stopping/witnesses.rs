//! Decides from the members' own answers which of them count towards a quorum. Pure.

use crate::{survey::sight_in, verdict::is_nearly_full};
use kula_types::NodeId;
use kula_wire::verbs::status::{NodeView, Stage};
use std::collections::BTreeMap;

/// The answers that came in time.
pub(super) struct Witnesses {
    pub views: BTreeMap<NodeId, NodeView>,
    /// By node: its incomplete ring partitions, ascending.
    pub incomplete: BTreeMap<NodeId, Vec<u32>>,
}

impl Witnesses {
    pub fn runs(&self, node: NodeId) -> bool {
        self.views.get(&node).is_some_and(|view| view.stage == Stage::Ready)
    }

    /// The reason why some coordinator that stays cannot use this replica.
    pub fn away(&self, node: NodeId, stopped: &[NodeId]) -> Option<String> {
        let Some(view) = self.views.get(&node).filter(|_| self.incomplete.contains_key(&node)) else {
            return Some("does not answer".into());
        };
        match view.stage {
            Stage::Starting => Some("is starting".into()),
            Stage::Stopping => Some("is shutting down".into()),
            Stage::Ready if view.shards_silent > 0 => Some("has shards that do not answer".into()),
            Stage::Ready => {
                let stays =
                    |peer: &&NodeView| peer.node != node && self.runs(peer.node) && !stopped.contains(&peer.node);
                let hears = |peer: &NodeView| sight_in(peer, node).is_some_and(|sight| sight.health.is_heard());
                let deaf = self.views.values().filter(stays).find(|peer| !hears(peer))?;
                Some(format!("is not heard by {}", deaf.name))
            }
        }
    }

    /// The reason why this replica may fail a request for any of its keys, as in the "can lose" of a status.
    pub fn fault(&self, node: NodeId) -> Option<String> {
        let view = self.views.get(&node)?;
        let damage = (view.damaged_sstables > 0).then(|| "has damaged SSTables".into());
        damage.or_else(|| is_nearly_full(view).then(|| "has a nearly full disk".into()))
    }

    pub fn is_heard_by_any(&self, node: NodeId) -> bool {
        self.views.values().any(|view| sight_in(view, node).is_some_and(|sight| sight.health.is_heard()))
    }

    pub fn incomplete_of(&self, node: NodeId) -> &[u32] {
        self.incomplete.get(&node).map_or(&[], Vec::as_slice)
    }
}
