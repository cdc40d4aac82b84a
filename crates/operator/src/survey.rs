//! The views of all nodes together, from which a status is made.
//!
//! Pure. The node that is asked for a status combines its own view (`NodeView`) with those of the nodes that answered
//! in time. The module `status` turns them into the table, the disagreements and the verdict.

use crate::limits;
use kula_placement::Ring;
use kula_types::{NodeId, Timestamp, span::signed_micros};
use kula_wire::verbs::status::{Health, IncompleteRanges, NodeView, PeerObservation, Stage};
use std::collections::BTreeMap;

/// All that one node knows about the cluster.
#[derive(Clone, Debug)]
pub struct Survey<'a> {
    /// The ring that this node knows. Its version is 0 while there is none.
    pub ring: &'a Ring,
    /// This node's own view.
    pub mine: NodeView,
    /// Time since the start of this node, in ms.
    pub running_ms: u64,
    /// The member that refuses this node, and why.
    pub refused_by: Option<String>,
    /// Says what this node waits for while it has no ring.
    pub waits_for: Option<String>,
    /// The other nodes that were asked.
    pub others: BTreeMap<NodeId, ViewAnswer>,
    /// By node: the nodes whose suspicion gossip takes into account.
    pub sources: BTreeMap<NodeId, Vec<NodeId>>,
    /// Data centre and rack of nodes that are not members of the ring.
    pub locations: BTreeMap<NodeId, (String, String)>,
    /// By node: the version of its software, if it announces one.
    pub versions: BTreeMap<NodeId, String>,
    /// Tables that lost their name to another table of the same name.
    pub twins: Vec<String>,
    /// By node: short descriptions of running and waiting long tasks.
    pub tasks: BTreeMap<NodeId, Vec<String>>,
    /// The nodes that have incomplete ranges.
    pub incomplete: BTreeMap<NodeId, IncompleteRanges>,
}

/// The answer of another node to the request for its view.
#[allow(clippy::large_enum_variant, reason = "a handful of these live for one answer")]
#[derive(Clone, Debug)]
pub enum ViewAnswer {
    /// No valid answer came in time.
    Silent,
    /// This node has no connection to the other one.
    NotAsked,
    View {
        view: NodeView,
        /// This node's wall clock at the request and at the answer. The other node read its clock in between.
        asked: Timestamp,
        came: Timestamp,
    },
}

/// One line of the status: a member of the ring, or another node that gossip knows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ListedNode {
    pub id: NodeId,
    pub name: String,
    pub dc: String,
    pub rack: String,
    pub is_member: bool,
}

impl Survey<'_> {
    /// All members, ordered by name, then the other running nodes. A non-member that is down is omitted: it has left,
    /// or was never admitted.
    pub(crate) fn nodes(&self) -> Vec<ListedNode> {
        let member = |node: &kula_placement::RingNode| ListedNode {
            id: node.id,
            name: node.name.clone(),
            dc: node.dc.clone(),
            rack: node.rack.clone(),
            is_member: true,
        };
        let mut nodes: Vec<ListedNode> = self.ring.nodes.iter().map(member).collect();
        let is_there = |sight: &&PeerObservation| self.ring.version == 0 || sight.health != Health::Down;
        let heard_of = self.mine.sees.iter().filter(is_there).map(|sight| (sight.node, &sight.name));
        for (id, name) in heard_of.chain([(self.mine.node, &self.mine.name)]) {
            if nodes.iter().all(|node| node.id != id) {
                let (dc, rack) = self.locations.get(&id).cloned().unwrap_or_default();
                nodes.push(ListedNode { id, name: name.clone(), dc, rack, is_member: false });
            }
        }
        nodes.sort_by_cached_key(|node| (!node.is_member, by_number(&node.name), node.id));
        nodes
    }

    /// All available views, beginning with this node's.
    pub(crate) fn views(&self) -> impl Iterator<Item = &NodeView> {
        let others = self.others.values().filter_map(|answer| match answer {
            ViewAnswer::View { view, .. } => Some(view),
            ViewAnswer::Silent | ViewAnswer::NotAsked => None,
        });
        [&self.mine].into_iter().chain(others)
    }

    pub(crate) fn view_of(&self, id: NodeId) -> Option<&NodeView> {
        self.views().find(|view| view.node == id)
    }

    /// The health of another node as this node sees it, and for how many ms.
    pub(crate) fn sight(&self, id: NodeId) -> (Health, u64) {
        if id == self.mine.node {
            return (Health::Up, self.running_ms);
        }
        // A member that was not heard since this node started is suspect.
        sight_in(&self.mine, id).map_or((Health::Suspect, self.running_ms), |sight| (sight.health, sight.since_ms))
    }

    /// Whether a node can serve requests: it is alive, and its view, if there is one, does not say otherwise.
    pub(crate) fn serves(&self, id: NodeId) -> bool {
        self.sight(id).0.is_heard() && self.view_of(id).is_none_or(|view| view.stage == Stage::Ready)
    }

    /// Names of the nodes that see this one in the same state as this node does.
    pub(crate) fn seen_by(&self, id: NodeId) -> Vec<String> {
        let (health, _) = self.sight(id);
        let agrees = |view: &&NodeView| {
            let is_itself = view.node == id;
            let sees = sight_in(view, id).map(|sight| sight.health);
            (is_itself && health.is_heard()) || sees == Some(health)
        };
        let mut seen: Vec<NodeId> = self.views().filter(agrees).map(|view| view.node).collect();
        if !health.is_heard() {
            seen.extend(self.sources.get(&id).into_iter().flatten());
        }
        self.names(seen)
    }

    /// Names of these nodes in order, without duplicates.
    pub(crate) fn names(&self, nodes: impl IntoIterator<Item = NodeId>) -> Vec<String> {
        let mut names: Vec<String> = nodes.into_iter().map(|node| self.name(node)).collect();
        names.sort_by_cached_key(|name| by_number(name));
        names.dedup();
        names
    }

    pub(crate) fn name(&self, id: NodeId) -> String {
        let in_ring = self.ring.node(id).map(|node| node.name.clone());
        in_ring
            .or_else(|| (id == self.mine.node).then(|| self.mine.name.clone()))
            .or_else(|| self.views().find_map(|view| sight_in(view, id)).map(|sight| sight.name.clone()))
            .unwrap_or_else(|| id.to_string())
    }

    /// The smallest possible difference between that node's clock and this one's, in µs, positive if it is ahead. None
    /// if the difference is within the bound. The clock was read at an unknown time between request and answer.
    pub(crate) fn skew_micros(&self, id: NodeId) -> Option<i64> {
        let Some(ViewAnswer::View { view, asked, came }) = self.others.get(&id) else { return None };
        let at_least = view.clock.micros().saturating_sub(came.micros());
        let at_most = view.clock.micros().saturating_sub(asked.micros());
        let bound = signed_micros(limits::CLOCK_SKEW_MAX);
        if at_least > bound {
            Some(at_least)
        } else if at_most < -bound {
            Some(at_most)
        } else {
            None
        }
    }
}

pub(crate) fn sight_in(view: &NodeView, id: NodeId) -> Option<&PeerObservation> {
    view.sees.iter().find(|sight| sight.node == id)
}

/// The sort key of a name, by which n9 comes before n10.
pub fn by_number(name: &str) -> (String, u64, String) {
    let stem = name.trim_end_matches(|last: char| last.is_ascii_digit());
    (stem.to_string(), name[stem.len()..].parse().unwrap_or(0), name.to_string())
}

/// `n1`, `n1 and n3`, `n1, n3 and n4`.
pub(crate) fn listed(names: &[String]) -> String {
    match names {
        [] => String::new(),
        [one] => one.clone(),
        [first @ .., last] => format!("{} and {last}", first.join(", ")),
    }
}
