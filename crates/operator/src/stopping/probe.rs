//! Whether this node counts as a replica: the answer of `/healthz/replica` (`docs/operate/kubernetes-drains.md`).
//!
//! A PodDisruptionBudget lets a pod go if all others are ready, and lets none go while two are not. So a member that
//! `ok-to-stop` would not count fails the probe, unless two others fail it already. Readiness also keeps a pod in the clients'
//! service, which a fault on all nodes must not empty.

use super::{quorums::judge, witnesses::Witnesses};
use crate::{Operator, limits, survey::sight_in};
use kula_clock::Clock;
use kula_placement::{Ring, RingNode};
use kula_types::{Mono, NodeId};
use kula_wire::verbs::status::Health;

/// The number of pods that are not ready from which Kubernetes evicts none.
const ENOUGH_TO_BLOCK: usize = 2;

/// The last answer, with its time. The lock lets one probe at a time ask the members.
pub(crate) type Probed = tokio::sync::Mutex<Option<(Mono, Option<String>)>>;

impl Operator {
    /// The reason why this node fails the probe although it serves, as a sentence; None if it passes.
    pub async fn lacks_for_replica(&self) -> Option<String> {
        let (ring, me) = (self.parts().ring.load(), self.parts().me);
        if ring.node(me).is_some_and(|node| awaits_data(&ring, node)) {
            return Some("this node has not got all its data yet; kula plan show: how far the transfer is".into());
        }
        let mut probed = self.probed.lock().await;
        if probed.as_ref().is_none_or(|(at, _)| self.clock().mono().since(*at) >= limits::PROBE_KEPT) {
            let reason = self.probe(&ring).await;
            *probed = Some((self.clock().mono(), reason));
        }
        probed.as_ref()?.1.clone()
    }

    /// A healthy node asks nobody, so that the probes of a large cluster cost no traffic.
    async fn probe(&self, ring: &Ring) -> Option<String> {
        let (me, view) = (self.parts().me, self.own_view(limits::PART_TIMEOUT_OF_A_VIEW).await);
        let is_doubtful = |node: &RingNode| sight_in(&view, node.id).is_some_and(|it| it.health == Health::Suspect);
        let is_heard = |node: &RingNode| sight_in(&view, node.id).is_some_and(|it| it.health.is_heard());
        // An absence elsewhere concerns all members here alike, so only the first ones need to ask.
        let is_among_first = neighbours(ring, me).filter(|node| node.id < me).count() < ENOUGH_TO_BLOCK;
        let has_doubts =
            neighbours(ring, me).any(is_doubtful) || (is_among_first && !remote_members(ring, me).all(is_heard));
        let incomplete = self.parts().repair.incomplete.load().partitions.clone();
        let alone = Witnesses { views: [(me, view)].into(), incomplete: [(me, incomplete)].into() };
        if !has_doubts && fault(ring, &alone, me).is_none() {
            return None;
        }
        reason(ring, &self.witnesses(limits::PART_TIMEOUT_OF_A_VIEW).await, me)
    }
}

/// Whether the member joins, or gets its first ranges.
fn awaits_data(ring: &Ring, node: &RingNode) -> bool {
    let Some(transfer) = &ring.transfer else { return false };
    let mut owners = ring.datacentres.iter().flat_map(|dc| &dc.owners).map(|owner| ring.nodes[usize::from(*owner)].id);
    transfer.joining.contains(&node.id) || (node.weight > 0 && !owners.any(|owner| owner == node.id))
}

/// The members of a node's data centre, which share its budget, with the node itself. A member that was given up may have no pod.
fn neighbours(ring: &Ring, me: NodeId) -> impl Iterator<Item = &RingNode> + Clone {
    let dc = ring.node(me).map(|node| &node.dc);
    ring.nodes.iter().filter(move |node| Some(&node.dc) == dc && !ring.is_lost(node.id))
}

/// The members of the other data centres, whose pods another budget counts.
fn remote_members(ring: &Ring, me: NodeId) -> impl Iterator<Item = &RingNode> {
    let dc = ring.node(me).map(|node| &node.dc);
    ring.nodes.iter().filter(move |node| Some(&node.dc) != dc && !ring.is_lost(node.id))
}

/// The fault of all members of this data centre while others are absent, if `ok-to-stop` refuses to stop one here.
fn remote_fault(ring: &Ring, witnesses: &Witnesses, me: NodeId) -> Option<String> {
    let absent = remote_members(ring, me).find(|node| !witnesses.runs(node.id))?;
    let is_needed = |node: &RingNode| !judge(ring, witnesses, &[node.id]).ok;
    neighbours(ring, me).any(is_needed).then(|| format!("misses {} of {}", absent.name, absent.dc))
}

/// All members rank the faulty ones by their ids, so the same ones fail.
pub(super) fn reason(ring: &Ring, witnesses: &Witnesses, me: NodeId) -> Option<String> {
    let remote = remote_fault(ring, witnesses, me);
    let fault_of = |node| fault(ring, witnesses, node).or_else(|| remote.clone());
    let own = fault_of(me)?;
    let is_out = |node: &RingNode| match witnesses.views.contains_key(&node.id) {
        true => !witnesses.runs(node.id) || awaits_data(ring, node),
        false => !witnesses.is_heard_by_any(node.id),
    };
    let comes_first = |node: &&RingNode| is_out(node) || (node.id < me && fault_of(node.id).is_some());
    let others = neighbours(ring, me).filter(|node| node.id != me);
    let is_needed = others.clone().filter(comes_first).count() < ENOUGH_TO_BLOCK.min(others.count());
    is_needed.then(|| format!("this node {own}, so no other may be stopped"))
}

/// The reason why `ok-to-stop` would not count a member that runs, or another one because of it.
fn fault(ring: &Ring, witnesses: &Witnesses, node: NodeId) -> Option<String> {
    let view = witnesses.views.get(&node)?;
    let is_missed = |other: &&RingNode| {
        let is_heard_here = other.id == node || sight_in(view, other.id).is_some_and(|it| it.health.is_heard());
        !is_heard_here && witnesses.is_heard_by_any(other.id)
    };
    witnesses
        .fault(node)
        .or_else(|| (view.shards_silent > 0).then(|| "has shards that do not answer".into()))
        .or_else(|| (!witnesses.incomplete_of(node).is_empty()).then(|| "has incomplete ranges".into()))
        .or_else(|| neighbours(ring, node).find(is_missed).map(|other| format!("does not hear {}", other.name)))
}
