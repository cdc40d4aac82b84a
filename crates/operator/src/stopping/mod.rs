//! Whether the cluster can do without some nodes: the answer of `GET /v1/ok-to-stop` (`docs/operate/restarts.md`).
//!
//! Gossip takes seconds to notice a stop, so all members are asked each time. The answer reserves nothing.

mod probe;
mod quorums;
#[cfg(test)]
mod tests;
mod witnesses;

use crate::{Operator, OperatorError, limits};
use futures::future::join3;
use kula_wire::verbs::status::AskIncomplete;
use serde::Serialize;
use witnesses::Witnesses;

pub(crate) use probe::Probed;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct OkToStop {
    pub ok: bool,
    /// The nodes are part of no quorum that exists now, so their stop takes none away, even if `ok` is false.
    pub idle: bool,
    /// The quorums that would be missing.
    pub obstacles: Vec<Loss>,
    /// The quorums that would be missing, and that have too few members to spare any.
    pub warnings: Vec<Loss>,
    /// The members that do not count fully now. Named nodes are listed too, so that a script can wait for their return.
    pub absent: Vec<Absent>,
    /// The named nodes that have not joined, or have left.
    pub non_members: Vec<String>,
    /// The members that are handing their data over.
    pub leaving: Vec<String>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Loss {
    /// The keyspace; None if the loss concerns the ring.
    pub keyspace: Option<String>,
    /// The data centre of a local quorum.
    pub datacentre: Option<String>,
    pub ranges: usize,
    pub sentence: String,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Absent {
    pub name: String,
    pub why: String,
    /// False if only a fault of its data or disk keeps the node from counting.
    pub is_away: bool,
}

impl Operator {
    /// Judges the stop of the nodes with these names. A node that waits to join may be named.
    pub async fn ok_to_stop(&self, names: &[String]) -> Result<OkToStop, OperatorError> {
        if let Some(sentence) = self.waits_for() {
            return Err(OperatorError::WaitingForRing { sentence });
        }
        let parts = self.parts();
        let (ring, membership) = (parts.ring.load(), parts.gossip.membership().load());
        let is_known = |name: &str| {
            name == self.node_name()
                || ring.nodes.iter().any(|node| node.name == name)
                || membership.nodes.values().any(|peer| peer.introduction.name == name)
        };
        if let Some(unknown) = names.iter().find(|name| !is_known(name)) {
            return Err(OperatorError::UnknownNode { node: unknown.clone() });
        }
        let witnesses = self.witnesses(limits::PART_TIMEOUT).await;
        // A transfer changes the ring often, so the one from before the questions may be outdated.
        let ring = parts.ring.load();
        let stopped = ring.nodes.iter().filter(|node| names.contains(&node.name)).map(|node| node.id);
        let leaving = ring.nodes.iter().filter(|node| ring.is_leaving(node.id) && !ring.is_lost(node.id));
        Ok(OkToStop {
            non_members: names
                .iter()
                .filter(|name| ring.nodes.iter().all(|node| node.name != **name))
                .cloned()
                .collect(),
            leaving: leaving.map(|node| node.name.clone()).collect(),
            ..quorums::judge(&ring, &witnesses, &Vec::from_iter(stopped))
        })
    }

    /// Asks all members. This node's own shards get `own_timeout` for their answers.
    async fn witnesses(&self, own_timeout: std::time::Duration) -> Witnesses {
        let parts = self.parts();
        let (ring, membership) = (parts.ring.load(), parts.gossip.membership().load());
        let (own, others, answers) = join3(
            self.own_view(own_timeout),
            self.views_of(&ring, &membership),
            self.ask_members(&AskIncomplete, limits::VIEW_TIMEOUT),
        )
        .await;
        let incomplete = answers.into_iter().filter_map(|(node, answer)| {
            answer.ok().filter(|ranges| ranges.is_sound()).map(|ranges| (node, ranges.partitions))
        });
        Witnesses {
            views: others.into_iter().chain([own]).map(|view| (view.node, view)).collect(),
            incomplete: incomplete.chain([(parts.me, parts.repair.incomplete.load().partitions.clone())]).collect(),
        }
    }
}
