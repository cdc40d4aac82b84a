//! Guards the changes of the schema that remove data (`docs/mechanism/schema.md`, "Changes that remove data").
//!
//! Such a change also removes what absent members accept until they hear of it. So a minority refuses it, and any other node
//! warns if the absent members could have acknowledged quorum writes.

use crate::{Operator, OperatorError, by_number, codes, limits, survey::listed};
use futures::{StreamExt, stream::FuturesUnordered};
use kula_catalog::Command;
use kula_clock::Clock;
use kula_fault::DrillMutant;
use kula_placement::{Level, Ring};
use kula_schema::{Schema, TableChange};
use kula_transport::TransportError;
use kula_types::{Name, NodeId, Timestamp};
use kula_wire::verbs::status::AskIncomplete;
use std::{collections::BTreeSet, time::Duration};

/// The errors of a change that may remove data.
#[derive(Clone, Debug, thiserror::Error)]
#[doc(hidden)]
pub enum RemovalError {
    #[error(transparent)]
    Minority(Minority),
    #[error(transparent)]
    Other(#[from] OperatorError),
}

/// The refusal of a node that reaches less than half of the members. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{node} reaches {reached} of the {members} members, so the change could destroy writes that the others accept until they hear of it"
)]
#[doc(hidden)]
pub struct Minority {
    pub node: String,
    pub reached: usize,
    pub members: usize,
}

impl Minority {
    pub fn code(&self) -> &'static codes::Code {
        &codes::MINORITY
    }

    /// The number of members that the node must reach.
    pub fn need(&self) -> usize {
        self.members.div_ceil(2)
    }

    /// The operator's next step.
    pub fn next(&self) -> String {
        let force = format!("kula config set --node {} schema.force_removals=true", self.node);
        format!("ask another node; if the others are surely down, accept that risk with `{force}`")
    }
}

/// The released error has no variant for a minority.
impl From<RemovalError> for OperatorError {
    fn from(error: RemovalError) -> Self {
        match error {
            RemovalError::Minority(it) => {
                OperatorError::NoRingMajority { need: it.need(), answered: it.reached, may_have_changed: false }
            }
            RemovalError::Other(error) => error,
        }
    }
}

/// The keyspace from which a command removes rows, values or a feed's changes; None if it removes none.
pub(crate) fn emptied_by<'a>(command: &'a Command, schema: &Schema, now: Timestamp) -> Option<&'a Name> {
    match command {
        Command::DropKeyspace { name: keyspace } | Command::DropTable { keyspace, .. } => Some(keyspace),
        Command::AlterTable { keyspace, name, change, .. } => match change {
            TableChange::Truncate { .. } | TableChange::DropColumns(_) | TableChange::DropColumnsAt(..) => {
                Some(keyspace)
            }
            TableChange::Options(_) => {
                schema.resolve(keyspace.as_str(), name.as_str()).ok()?.options.cdc_since()?;
                let (_, altered) = schema.alter_table(keyspace, name, change, now).ok()?;
                altered.options.cdc_since().is_none().then_some(keyspace)
            }
            TableChange::AddColumns(_)
            | TableChange::RenameColumns(_)
            | TableChange::CreateIndex(..)
            | TableChange::DropIndex(_) => None,
        },
        _ => None,
    }
}

impl Operator {
    fn forces_removals(&self) -> bool {
        self.parts().registry.tunables().force_removals.get() == Some(true)
    }

    /// The status's reminder of `schema.force_removals`, which outlasts a restart.
    pub(crate) fn force_warning(&self) -> Option<String> {
        self.forces_removals().then(|| {
            let name = self.name_of(self.parts().me);
            format!("{name} removes data even in a minority; end that with `kula config unset --node {name} schema.force_removals`")
        })
    }

    /// Runs a change that removes data of a keyspace, unless this node is in a minority. Returns the warning for its client.
    pub(crate) async fn remove_from(
        &self,
        keyspace: &Name,
        timeout: Duration,
        change: impl Future<Output = Result<(), OperatorError>>,
    ) -> Result<Option<String>, RemovalError> {
        let is_forced = self.forces_removals() || DrillMutant::MinorityRemovesData.is_planted();
        let ring = self.parts().ring.load();
        let refusal = |absent: &BTreeSet<NodeId>| minority(&ring, self.parts().me, absent).filter(|_| !is_forced);
        // The change follows the answers at once, because a network partition could begin while a silent member is awaited.
        if let Some(minority) = refusal(&self.absent_members(&ring, timeout, |absent| refusal(absent).is_none()).await)
        {
            return Err(RemovalError::Minority(minority));
        }
        change.await?;
        // The catalog stops waiting for a member whose link breaks, so a network partition that began meanwhile shows only here.
        let absent = self.absent_members(&ring, timeout, BTreeSet::is_empty).await;
        if refusal(&absent).is_some() {
            return Err(OperatorError::NotEverywhere { lacking: names(&ring, &absent) }.into());
        }
        Ok(warning(&ring, keyspace, &absent))
    }

    /// The members that have not answered when the wait ends, which is early if they are few enough. A link takes seconds to
    /// notice a network partition.
    async fn absent_members(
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
            absent.retain(|node| !matches!(answers.get(node), Some(Ok(_) | Err(TransportError::UnknownVerb { .. }))));
        }
        absent
    }
}

fn minority(ring: &Ring, me: NodeId, absent: &BTreeSet<NodeId>) -> Option<Minority> {
    let members = Vec::from_iter(ring.voters().into_iter().filter(|node| !ring.is_lost(*node)));
    let reached = members.iter().filter(|node| !absent.contains(node)).count();
    (2 * reached < members.len()).then(|| Minority { node: ring.name_of(me), reached, members: members.len() })
}

/// `ring` is that from before the change, which still has the keyspace.
fn warning(ring: &Ring, keyspace: &Name, absent: &BTreeSet<NodeId>) -> Option<String> {
    let settings = ring.settings(keyspace).filter(|_| !absent.is_empty())?;
    let is_present = |node| !absent.contains(&node);
    let is_safe = ring.range_groups(settings).iter().all(|it| it.holders.have(Level::MeetsQuorums, None, &is_present));
    (!is_safe).then(|| {
        format!(
            "this change has not reached {}, where quorum writes to {keyspace} can succeed; it will also remove the writes that \
             are accepted there until then",
            listed(&names(ring, absent))
        )
    })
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

    fn absent(numbers: &[u128]) -> BTreeSet<NodeId> {
        numbers.iter().copied().map(id).collect()
    }

    #[test]
    fn less_than_half_of_the_members_are_a_minority_and_exactly_half_are_not() {
        let is_minority = |members, gone: &[u128]| minority(&ring(members), id(1), &absent(gone)).is_some();
        assert!(is_minority(3, &[2, 3]) && is_minority(5, &[3, 4, 5]) && is_minority(4, &[2, 3, 4]));
        assert!(!is_minority(1, &[]) && !is_minority(2, &[2]) && !is_minority(3, &[3]) && !is_minority(4, &[3, 4]));
    }

    #[test]
    fn absent_members_give_a_warning_exactly_if_they_could_form_a_quorum() {
        let warns = |members, copies, gone: &[u128]| {
            warning(&with_keyspace(&ring(members), "shop", copies), &"shop".parse().unwrap(), &absent(gone)).is_some()
        };
        assert!(warns(3, 1, &[3]) && warns(4, 3, &[3, 4]));
        assert!(!warns(3, 1, &[]) && !warns(3, 3, &[3]) && !warns(2, 2, &[2]) && !warns(5, 5, &[4, 5]));
    }
}
