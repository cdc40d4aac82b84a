//! Keeps nodes without a master key out of an encrypted cluster, unless they run with `encryption.allow_plain`.
//!
//! A directory is encrypted from its creation or never, and it names its node. So a check at the commit holds for good.

use crate::{Operator, OperatorError, by_number, limits, survey::listed};
use kula_clock::Clock;
use kula_gossip::{Membership, PeerView};
use kula_placement::{Ring, RingNode, StagedChange};
use kula_types::NodeId;

impl Operator {
    /// The members that are known to have no master key, by name; none unless another member has one.
    pub fn unencrypted_members(&self) -> Vec<String> {
        let (ring, membership) = (self.parts().ring.load(), self.parts().gossip.membership().load());
        if !is_encrypted(&ring, &membership) {
            return Vec::new();
        }
        let is_plain = |node: &&RingNode| !ring.is_lost(node.id) && has_key(&membership, node.id) == Some(false);
        let mut names = Vec::from_iter(ring.nodes.iter().filter(is_plain).map(|node| node.name.clone()));
        names.sort_by_cached_key(|name| by_number(name));
        names
    }

    /// Names the waiting nodes that no commit would take in, because `join.auto_commit` and the autoscaler just pass them over.
    pub(crate) fn keyless_warning(&self) -> Option<String> {
        let (ring, membership) = (self.parts().ring.load(), self.parts().gossip.membership().load());
        let is_refused =
            |node: &RingNode| has_key(&membership, node.id) == Some(false) && !may_enter(&ring, &membership, node.id);
        let names = Vec::from_iter(self.new_nodes(&ring).into_iter().filter(is_refused).map(|node| node.name));
        (!names.is_empty())
            .then(|| format!("{} cannot join without a master key; see docs/operate/encryption.md", listed(&names)))
    }

    /// Waits a while until this node has the plan of `version`, and knows which of its new nodes are encrypted.
    pub(crate) async fn await_keys(&self, version: u64) {
        let until = self.clock().mono().after(limits::KEYS_TIMEOUT);
        while self.clock().mono() < until {
            let (ring, membership) = (self.parts().ring.load(), self.parts().gossip.membership().load());
            let are_known = || planned(&ring).all(|node| has_key(&membership, node.id).is_some());
            if !is_encrypted(&ring, &membership) || (ring.version >= version && are_known()) {
                return;
            }
            tokio::time::sleep(limits::KEYS_PAUSE).await;
        }
    }

    /// Refuses to commit the plan of `version` if it brings a node that must not get the data.
    pub(crate) async fn check_keys(&self, version: u64) -> Result<(), OperatorError> {
        self.await_keys(version).await;
        let (ring, membership) = (self.parts().ring.load(), self.parts().gossip.membership().load());
        let conflict = |why: String, next: &str| Err(OperatorError::PlanConflict { why, next: next.into() });
        if ring.version < version && is_encrypted(&ring, &membership) {
            let why =
                format!("this node has ring {}, and cannot check the keys of the plan of ring {version}", ring.version);
            return conflict(why, "kula plan show: the plan as it is now, with the version to commit");
        }
        let Some(node) = planned(&ring).find(|node| !may_enter(&ring, &membership, node.id)) else { return Ok(()) };
        match has_key(&membership, node.id) {
            Some(_) => conflict(
                format!("{} is not encrypted, and would store the cluster's data in the clear", node.name),
                CURE,
            ),
            None => conflict(
                format!("{} has not said whether it is encrypted", node.name),
                "check that it runs and has this node among its seeds; then commit again",
            ),
        }
    }
}

const CURE: &str = "run kula plan clear, and start it with an empty directory and encryption.key; or restart it with \
                    encryption.allow_plain=true";

/// Whether a new node may get the cluster's data.
pub(crate) fn may_enter(ring: &Ring, membership: &Membership, node: NodeId) -> bool {
    !is_encrypted(ring, membership) || membership.get(node).is_some_and(PeerView::may_join_encrypted)
}

/// A warning for each planned node without a key, if a member has one.
pub(crate) fn warnings(ring: &Ring, membership: &Membership) -> Vec<String> {
    let is_plain = |node: &&RingNode| is_encrypted(ring, membership) && has_key(membership, node.id) == Some(false);
    let warning = |node: &RingNode| match may_enter(ring, membership, node.id) {
        true => format!("{} is not encrypted, unlike other nodes", node.name),
        false => format!("{} is not encrypted, unlike other nodes, so the commit will be refused: {CURE}", node.name),
    };
    planned(ring).filter(is_plain).map(warning).collect()
}

/// Whether some member is encrypted. Gossip remembers the key of one that is down.
fn is_encrypted(ring: &Ring, membership: &Membership) -> bool {
    ring.nodes.iter().any(|node| has_key(membership, node.id) == Some(true))
}

pub(crate) fn has_key(membership: &Membership, node: NodeId) -> Option<bool> {
    membership.get(node)?.is_encrypted()
}

/// The nodes that the plan brings into the ring.
fn planned(ring: &Ring) -> impl Iterator<Item = &RingNode> {
    ring.staged.iter().filter_map(|change| match change {
        StagedChange::Join { node } | StagedChange::Replace { new: node, .. } => Some(node),
        _ => None,
    })
}
