//! Guards the changes of the schema that remove data (`docs/mechanism/schema.md`, "Changes that remove data").
//!
//! Such a change also removes what absent members accept until they hear of it. So it is refused while they could acknowledge a
//! quorum write to its keyspace.

use crate::{Operator, OperatorError, by_number, limits, survey::listed};
use futures::{StreamExt, stream::FuturesUnordered};
use kula_clock::Clock;
use kula_fault::DrillMutant;
use kula_placement::{Level, RangeGroup, Ring};
use kula_types::{Name, NodeId};
use kula_wire::verbs::status::AskIncomplete;
use std::{collections::BTreeSet, time::Duration};

/// The refusal of a node that misses a majority, or members that could form a quorum. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{node} does not reach {}, so the change could destroy writes to {keyspace} that are accepted there until it arrives",
    listed(absent)
)]
pub struct Absent {
    pub node: String,
    pub keyspace: Name,
    pub absent: Vec<String>,
    pub reached: usize,
    /// The least number of members that the node must reach.
    pub need: usize,
}

impl Absent {
    /// The operator's next step.
    pub fn next(&self) -> String {
        let force = format!("kula config set --node {} schema.force_removals=true", self.node);
        format!("ask another node, or bring them back; if they are surely down, accept that risk with `{force}`")
    }
}

impl Operator {
    /// The status's reminders of `schema.force_removals` and `schema.force_changes`, which outlast a restart.
    pub(crate) fn force_warnings(&self) -> impl Iterator<Item = String> {
        let (name, tunables) = (self.name_of(self.parts().me), self.parts().registry.tunables());
        let settings = [
            (&tunables.force_removals, "removes data", "force_removals"),
            (&tunables.force_changes, "changes the schema", "force_changes"),
        ];
        settings.into_iter().filter(|(setting, ..)| setting.get() == Some(true)).map(move |(_, what, key)| {
            format!("{name} {what} even in a minority; end that with `kula config unset --node {name} schema.{key}`")
        })
    }

    /// Runs a change that removes data of a keyspace, unless too many members are absent. Returns the warning of a forced one.
    pub(crate) async fn remove_from(
        &self,
        keyspace: &Name,
        timeout: Duration,
        change: impl Future<Output = Result<(), OperatorError>>,
    ) -> Result<Option<String>, OperatorError> {
        let is_forced = self.parts().registry.tunables().force_removals.get() == Some(true)
            || DrillMutant::MinorityRemovesData.is_planted();
        // The ring is that from before the change, which still has the keyspace.
        let ring = self.parts().ring.load();
        let settings = ring.settings(keyspace).filter(|_| ring.nodes.len() > 1);
        let groups = settings.map(|it| ring.range_groups(it)).unwrap_or_default();
        let is_harmless = |absent: &BTreeSet<NodeId>| {
            !hide_quorum(&groups, absent) || DrillMutant::RemovalIgnoresQuorums.is_planted()
        };
        if !is_forced {
            let voters = ring.voters();
            let reached = |absent: &BTreeSet<NodeId>| voters.iter().filter(|node| !absent.contains(node)).count();
            let is_safe = |absent: &BTreeSet<NodeId>| reached(absent) > voters.len() / 2 && is_harmless(absent);
            // The change follows the answers at once, because a network partition could begin while a silent member is awaited.
            let absent = self.absent_members(&ring, timeout, is_safe).await;
            if !absent.is_empty() && !is_safe(&absent) {
                let (node, keyspace, reached) = (ring.name_of(self.parts().me), keyspace.clone(), reached(&absent));
                let (absent, need) = (names(&ring, &absent), reached.max(voters.len() / 2) + 1);
                return Err(OperatorError::Absent(Absent { node, keyspace, absent, reached, need }));
            }
        }
        change.await?;
        // The catalog stops waiting for a member whose link breaks, so a network partition that began meanwhile shows only here.
        let absent = self.absent_members(&ring, timeout, is_harmless).await;
        match (is_harmless(&absent), is_forced) {
            (true, _) => Ok(None),
            (false, false) => Err(OperatorError::NotEverywhere { lacking: names(&ring, &absent) }),
            (false, true) => Ok(Some(format!(
                "this change has not reached {}, where quorum writes to {keyspace} can succeed; it will also remove the writes that \
                 are accepted there until then",
                listed(&names(&ring, &absent))
            ))),
        }
    }

    /// The members that have not answered when the wait ends, which is early if they are few enough. A link takes seconds to
    /// notice a network partition.
    pub(crate) async fn absent_members(
        &self,
        ring: &Ring,
        timeout: Duration,
        are_few_enough: impl Fn(&BTreeSet<NodeId>) -> bool,
    ) -> BTreeSet<NodeId> {
        let (parts, members) = (self.parts(), ring.nodes.iter().map(|node| node.id));
        let mut absent = BTreeSet::from_iter(members.filter(|node| *node != parts.me && !ring.is_lost(*node)));
        let deadline = parts.clock.mono().after(timeout.min(limits::PRESENCE_TIMEOUT));
        let ask = |node: &NodeId| parts.peers.ask_all([*node], &AskIncomplete, deadline);
        let mut asked = FuturesUnordered::from_iter(absent.iter().map(ask));
        while !are_few_enough(&absent) {
            let Some(answers) = asked.next().await else { break };
            absent.retain(|node| !matches!(answers.get(node), Some(Ok(_))));
        }
        absent
    }
}

/// Whether these members could acknowledge a write at `QUORUM` or `LOCAL_QUORUM` in any range.
fn hide_quorum(groups: &[RangeGroup], absent: &BTreeSet<NodeId>) -> bool {
    !groups.iter().all(|it| it.holders.have(Level::MeetsQuorums, None, &|node| !absent.contains(&node)))
}

fn names(ring: &Ring, nodes: &BTreeSet<NodeId>) -> Vec<String> {
    let mut names = Vec::from_iter(nodes.iter().map(|node| ring.name_of(*node)));
    names.sort_by_cached_key(|name| by_number(name));
    names
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{id, ring, with_keyspace};

    #[test]
    fn absent_members_stop_a_removal_exactly_if_they_could_form_a_quorum() {
        let stop = |members, copies, gone: &[u128]| {
            let ring = with_keyspace(&ring(members), "shop", copies);
            let groups = ring.range_groups(ring.settings(&"shop".parse().unwrap()).unwrap());
            hide_quorum(&groups, &gone.iter().copied().map(id).collect())
        };
        assert!(stop(3, 1, &[3]) && stop(4, 3, &[3, 4]));
        assert!(!stop(3, 1, &[]) && !stop(3, 3, &[3]) && !stop(2, 2, &[2]) && !stop(5, 5, &[4, 5]));
    }
}
