//! Derives from ring and gossip what the crates below must know of the cluster's members: the nodes that transport
//! admits, the members whose suspicions and clocks count, and the cluster of the data directory. Pure.
//!
//! The wiring calls `look` after each new ring and after each event that `may_change` names, and tells each crate its part.

use crate::admission;
use kula_gossip::{FactKey, GossipEvent, Membership};
use kula_placement::Ring;
use kula_transport::Admission;
use kula_types::{ClusterId, NodeId};

/// The members and the cluster that the crates below were last told.
#[derive(Default)]
pub struct MemberTracker {
    members: Vec<NodeId>,
    bound: Option<ClusterId>,
}

/// Changes to pass on to the crates below, in the order of the fields.
#[derive(Debug)]
pub struct Changes {
    /// For transport.
    pub admission: Admission,
    /// The members, if they differ from those of the last ring.
    pub members: Option<Members>,
    /// The cluster to which the data directory must be bound now. The binding outlives a loss of the ring file.
    pub bind: Option<ClusterId>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Members {
    /// The nodes whose suspicions count.
    pub voters: Vec<NodeId>,
    /// The other members, whose clocks make the cluster's time together with this node's own.
    pub others: Vec<NodeId>,
}

impl MemberTracker {
    pub fn look(&mut self, ring: &Ring, membership: &Membership) -> Changes {
        let voters: Vec<NodeId> = ring.nodes.iter().map(|node| node.id).filter(|node| !ring.is_lost(*node)).collect();
        let members = (voters != self.members).then(|| {
            self.members.clone_from(&voters);
            let others = voters.iter().copied().filter(|node| *node != membership.me).collect();
            Members { voters, others }
        });
        let bind = Some(ring.cluster).filter(|cluster| ring.version > 0 && self.bound != Some(*cluster));
        self.bound = bind.or(self.bound);
        Changes { admission: admission(ring, &membership.nodes), members, bind }
    }

    /// The members of the ring, this node among them.
    pub fn members(&self) -> &[NodeId] {
        &self.members
    }

    /// Whether an event may change the result of `look`: only which nodes exist and to which cluster they belong
    /// matters, not their liveness.
    pub fn may_change(event: &GossipEvent) -> bool {
        match event {
            GossipEvent::Discovered { .. } | GossipEvent::FactChanged { key: FactKey::RING, .. } => true,
            GossipEvent::FactChanged { .. }
            | GossipEvent::PeerUp { .. }
            | GossipEvent::PeerSuspected { .. }
            | GossipEvent::PeerDown { .. } => false,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::scripts::{node, none, ring_of};
    use kula_types::Life;
    use kula_wire::verbs::{gossip::About, link::Introduction};

    fn membership(me: u128) -> Membership {
        let introduction = Introduction {
            cluster: None,
            cluster_name: "test".into(),
            node: node(me).id,
            life: Life(1),
            boot: 1,
            name: node(me).name,
            address: node(me).address,
            ring_version: 0,
            directory_age: None,
        };
        let about = About { http_address: "-".into(), dc: "dc1".into(), rack: "a".into(), weight: 1 };
        Membership::alone(introduction, about)
    }

    fn shown(Changes { admission, members, bind }: Changes) -> String {
        let names = |nodes: Vec<NodeId>| {
            nodes.iter().map(|node| format!("n{}", node.0.as_u128())).collect::<Vec<_>>().join(" ")
        };
        let mut line = format!("admit {}", admission.members.len());
        if let Some(Members { voters, others }) = members {
            line += &format!(", voters {}, clocks {}", names(voters), names(others));
        }
        line + if bind.is_some() { ", bind" } else { "" }
    }

    #[test]
    fn members_and_the_cluster_are_told_once_and_who_is_admitted_each_time() {
        let (mut member_tracker, membership) = (MemberTracker::default(), membership(2));
        assert_eq!(shown(member_tracker.look(&none(), &membership)), "admit 1");
        assert_eq!(
            shown(member_tracker.look(&ring_of(3), &membership)),
            "admit 3, voters n1 n2 n3, clocks n1 n3, bind"
        );
        assert_eq!(shown(member_tracker.look(&ring_of(3), &membership)), "admit 3");
        assert_eq!(shown(member_tracker.look(&ring_of(2), &membership)), "admit 2, voters n1 n2, clocks n1");
    }
}
