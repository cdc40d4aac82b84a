//! Decides whether a node reaches enough members to serve requests at a consistency level (`/healthz/serving`), and
//! whether it can give timestamps.
//!
//! The rule counts members and not the replicas of each range. Two nodes that are down take the quorum of some range from
//! all coordinators alike, and a balancer that dropped them all would turn that into an outage of every range.

use crate::Operator;
use kula_clock::Clock;
use kula_placement::Ring;
use kula_types::{Consistency, NodeId};
use std::collections::BTreeSet;

impl Operator {
    /// The reason why this node gives no timestamps, as a sentence; None while its clock has a lease.
    pub fn lacks_lease(&self) -> Option<String> {
        let has_run_out = self.parts().hlc.has_run_out(self.clock().wall());
        has_run_out.then(|| "the clock's lease has run out, because the disk has not stored the next one".into())
    }

    /// The reason why this node cannot serve a level, as a sentence; None if it reaches enough members.
    pub fn lacks_members_for(&self, level: Consistency) -> Option<String> {
        let (parts, membership) = (self.parts(), self.parts().gossip.membership().load());
        let reaches = |node| kula_coordinator::reaches(&membership, node, parts.peers.link_state(node).as_ref());
        lacks_members(&parts.ring.load(), parts.me, level, |node| node == parts.me || reaches(node))
    }
}

fn lacks_members(ring: &Ring, me: NodeId, level: Consistency, reaches: impl Fn(NodeId) -> bool) -> Option<String> {
    let voters = ring.voters();
    let members = || ring.nodes.iter().filter(|node| voters.contains(&node.id) && !ring.is_lost(node.id));
    let dcs: BTreeSet<Option<&str>> = match level {
        Consistency::LocalQuorum => ring.node(me).map(|node| Some(&*node.dc)).into_iter().collect(),
        Consistency::EachQuorum => members().map(|node| Some(&*node.dc)).collect(),
        _ => [None].into(),
    };
    dcs.into_iter().find_map(|dc| {
        let among = || members().filter(|node| dc.is_none_or(|dc| node.dc == dc));
        let (count, reached) = (among().count(), among().filter(|node| reaches(node.id)).count());
        let need = match level {
            Consistency::Any | Consistency::One | Consistency::LocalOne => 0,
            Consistency::Two => 2,
            Consistency::Three => 3,
            Consistency::Exactly(number) => number.into(),
            Consistency::Quorum | Consistency::LocalQuorum | Consistency::EachQuorum => count / 2 + 1,
            Consistency::All => count,
        };
        let place = dc.map_or(String::new(), |dc| format!(" in {dc}"));
        (reached < need.min(count)).then(|| {
            format!("this node reaches {reached} of the {count} members{place}, and {level} needs {}", need.min(count))
        })
    })
}
