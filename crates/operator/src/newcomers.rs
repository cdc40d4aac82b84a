//! New nodes, which are not in the ring yet: found by name for a plan, or taken in at once while the cluster holds no user
//! data (`join.auto_commit`).

use crate::{Operator, OperatorError, limits};
use kula_gossip::{PeerView, State};
use kula_placement::{Ring, RingNode, StagedChange};
use kula_ring::RingChange;
use kula_transport::RefusedPeer;
use kula_types::NodeId;
use kula_wire::verbs::link::Refusal;

impl Operator {
    /// Nodes that run, have no ring, and could be members, by name.
    pub(crate) fn newcomers(&self, ring: &Ring) -> Vec<RingNode> {
        let mut newcomers = self.new_nodes(ring);
        newcomers.retain(|node| !ring.nodes.iter().any(|member| takes_place_of(node, member)));
        newcomers
    }

    /// The newcomers that may be taken in without a plan. An operator must see that a node lacks the master key.
    fn welcome_newcomers(&self, ring: &Ring) -> Vec<RingNode> {
        let (mut newcomers, membership) = (self.newcomers(ring), self.parts().gossip.membership().load());
        newcomers.retain(|node| crate::master_keys::may_enter(ring, &membership, node.id));
        newcomers
    }

    /// The newcomers, and the successors that have been admitted since their plan.
    pub(crate) fn new_nodes(&self, ring: &Ring) -> Vec<RingNode> {
        let membership = self.parts().gossip.membership().load();
        // A node that has been in a ring still has its data, so it may rejoin only with a new directory.
        let is_new =
            |id: &NodeId, view: &PeerView| ring.node(*id).is_none() && *id != self.parts().me && !has_had_ring(view);
        let newcomers = membership.nodes.iter().filter(|(id, view)| is_there(view) && is_new(id, view));
        let newcomers = newcomers.map(|(&id, view)| RingNode {
            id,
            name: view.introduction.name.clone(),
            address: view.introduction.address.clone(),
            dc: view.about.dc.clone(),
            rack: view.about.rack.clone(),
            weight: view.about.weight,
        });
        let mut newcomers: Vec<RingNode> = newcomers.collect();
        newcomers.sort_by(|one, other| one.name.cmp(&other.name));
        newcomers
    }

    /// The new node that stands at the address, or has the name, of the member `old`: a machine with a new disk, or a
    /// restarted pod. Members refuse its connections until it is planned to take the member's place.
    pub(crate) fn successor(&self, old: &RingNode) -> Option<RingNode> {
        let refused = self.parts().peers.refused().into_iter().rev();
        // An earlier successor may be a member by now, and the one that is dead.
        let ring = self.parts().ring.load();
        let is_new = |(id, _): &(NodeId, String)| ring.node(*id).is_none();
        let admitted = self.new_nodes(&ring).into_iter().filter(|node| takes_place_of(node, old));
        let refused = refused.filter_map(|refused| stands_for(&refused, old));
        let (id, address) = refused.chain(admitted.map(|node| (node.id, node.address))).find(is_new)?;
        Some(RingNode { id, address, ..old.clone() })
    }

    /// Whether this is the member that takes new nodes in, and there are some.
    pub(crate) fn has_newcomers_to_take(&self) -> bool {
        let ring = self.parts().ring.load();
        let is_idle = ring.version > 0 && ring.transfer.is_none();
        let first_up = ring.nodes.iter().map(|node| node.id).find(|node| self.is_up(*node));
        is_idle && first_up == Some(self.parts().me) && plans_only_joins(&ring, &self.welcome_newcomers(&ring))
    }

    /// Takes new nodes into the ring if no member holds user data. Data that arrives meanwhile is safe: it
    /// moves as in any other transfer.
    pub(crate) async fn take_newcomers(&self) {
        let ring = self.parts().ring.load();
        let loads = self.loads(&ring).await;
        if !ring.nodes.iter().all(|node| loads.get(&node.id) == Some(&0)) {
            return;
        }
        // A refusal means that another member or an operator was faster. The next attempt sees what is left.
        for node in self.welcome_newcomers(&ring) {
            if self.change_ring(RingChange::Stage(StagedChange::Join { node }), limits::TAKE_TIMEOUT).await.is_err() {
                return;
            }
        }
        let ring = self.parts().ring.load();
        if plans_only_joins(&ring, &self.welcome_newcomers(&ring)) {
            let commit = RingChange::BeginTransfer { version: ring.version, accepts_loss: false };
            if self.change_ring(commit, limits::TAKE_TIMEOUT).await.is_ok() {
                self.report_own(format!("join.auto_commit commits the plan of ring {}", ring.version));
            }
        }
    }

    /// The new node of this name.
    pub(crate) fn newcomer(&self, ring: &Ring, name: &str) -> Result<RingNode, OperatorError> {
        if let Some(found) = self.newcomers(ring).into_iter().find(|node| node.name == name) {
            return Ok(found);
        }
        if ring.nodes.iter().any(|node| node.name == name) {
            let why = format!("{name} is a member already, and no other node of this name is there");
            return Err(OperatorError::PlanConflict { why, next: "kula plan show: which nodes wait".into() });
        }
        Err(OperatorError::UnknownNode { node: name.into() })
    }
}

/// Another node's suspicion does not count. A newcomer that gets its ring drops its links to the other newcomers, and so
/// suspects them until they refute it.
fn is_there(view: &PeerView) -> bool {
    view.state.is_up() || (view.state == State::Suspect && !view.suspected_here && !view.seen_by.is_empty())
}

/// A node that joined and left since its start still introduces itself without a cluster, but gossips its last ring.
fn has_had_ring(view: &PeerView) -> bool {
    view.introduction.cluster.is_some() || view.ring_version() > 0
}

/// Whether there are `newcomers`, and nothing is planned but their joins. An earlier attempt to take them may have
/// planned those. Any other change is an operator's, who must see the plan before it is committed.
fn plans_only_joins(ring: &Ring, newcomers: &[RingNode]) -> bool {
    let is_join = |change: &StagedChange| matches!(change, StagedChange::Join { node } if newcomers.contains(node));
    !newcomers.is_empty() && ring.staged.iter().all(is_join)
}

fn takes_place_of(node: &RingNode, member: &RingNode) -> bool {
    node.name == member.name || node.address == member.address
}

fn stands_for(refused: &RefusedPeer, old: &RingNode) -> Option<(NodeId, String)> {
    let member = match &refused.why {
        Refusal::StrangerAtMembersAddress { member, .. } | Refusal::StrangerWithMembersName { member } => member,
        _ => return None,
    };
    (*member == old.name).then_some((refused.node?, refused.address.clone()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{id, ring};
    use kula_gossip::{FactKey, RingFact};
    use kula_wire::verbs::{gossip::About, link::Introduction};

    fn newcomer() -> PeerView {
        let introduction = Introduction {
            cluster: None,
            cluster_name: "test".into(),
            node: id(4),
            life: kula_types::Life(1),
            boot: 1,
            name: "n4".into(),
            address: "127.0.0.4:7000".into(),
            ring_version: 0,
            directory_age: None,
        };
        let about = About { http_address: String::new(), dc: "dc1".into(), rack: "r4".into(), weight: 1 };
        PeerView::up(introduction, about)
    }

    #[test]
    fn a_newcomer_that_only_others_suspect_can_be_planned() {
        let suspected = PeerView { state: State::Suspect, seen_by: vec![id(2)], ..newcomer() };
        assert!(is_there(&newcomer()) && is_there(&suspected));
        assert!(!is_there(&PeerView { suspected_here: true, ..suspected.clone() }));
        assert!(!is_there(&PeerView { seen_by: Vec::new(), ..suspected.clone() }), "it was never heard");
        assert!(!is_there(&PeerView { state: State::Down, ..suspected }));
    }

    #[test]
    fn a_node_that_has_joined_and_left_since_its_start_is_not_new() {
        let mut view = newcomer();
        assert!(!has_had_ring(&view));
        view.facts.insert(FactKey::RING, RingFact { version: 14, cluster: ring(3).cluster }.to_bytes());
        assert!(has_had_ring(&view));
    }

    #[test]
    fn newcomers_are_taken_after_an_attempt_that_broke_off_but_not_beside_other_changes() {
        let newcomers = [ring(4).nodes[3].clone()];
        let planned = ring(3).with_staged(StagedChange::Join { node: newcomers[0].clone() }).unwrap();
        assert!(plans_only_joins(&ring(3), &newcomers) && plans_only_joins(&planned, &newcomers));
        assert!(!plans_only_joins(&planned, &[]));
        assert!(!plans_only_joins(&planned.with_staged(StagedChange::Leave { node: id(1) }).unwrap(), &newcomers));
    }
}
