//! The replacement of a dead member, also in the middle of a transfer (`docs/mechanism/streaming.md`, ADR 0052).
//!
//! The successor takes the member's tokens in both placements of the transfer, so the transfer can still end in either
//! direction. No key changes its owners by that: each partition remembers the placement that serves it as its *origin*, and
//! moves from there through the usual phases. So the successor counts for no read before it has the data.

#[cfg(test)]
mod tests;

use crate::{
    Phase, Ring, RingFacts, RingNode, RingValueError, StagedChange, Transfer, TransferError,
    transfer::{REPLACED, reindexed},
    walk::Circle,
};
use kula_types::NodeId;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The replacements that were committed during the transfer under way.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Replacements {
    /// The replacements, in the order of their commits.
    pub(crate) list: Vec<Replacement>,
    /// The origin of each ring partition. Invariant: this list is empty exactly if `list` is.
    pub(crate) origins: Vec<Origin>,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Replacement {
    old: NodeId,
    new: NodeId,
    /// Whether the successor stays in both directions of the transfer, because `old` was neither to join nor to leave.
    stays: bool,
}

/// The placement that gives a partition its old owners.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Origin {
    /// Whether the tokens, racks and replication are those after the transfer.
    pub is_after: bool,
    /// Number of replacements that this placement contains. In the place of later ones it has the dead members.
    replaced: usize,
}

impl Replacements {
    /// The circles of each origin, by data centre. `facts` must be valid.
    pub(crate) fn circles(&self, facts: &RingFacts) -> Result<BTreeMap<Origin, Vec<Circle>>, RingValueError> {
        if *self == Replacements::default() {
            return Ok(BTreeMap::new());
        }
        let unfit = || RingValueError::Transfer("replacements of members, and an origin of each partition");
        let is_whole =
            (1..facts.nodes.len()).contains(&self.list.len()) && self.origins.len() == facts.partitions as usize;
        let transfer = facts.transfer.as_ref().filter(|_| is_whole).ok_or_else(unfit)?;
        let index = |id: NodeId| (0u16..).zip(&facts.nodes).find(|(_, node)| node.id == id).map(|(index, _)| index);
        let pairs: Option<Vec<(u16, u16)>> = self.list.iter().map(|it| index(it.old).zip(index(it.new))).collect();
        let pairs = pairs.ok_or_else(unfit)?;
        let circles = |origin: Origin| {
            let undone = pairs.get(origin.replaced..).ok_or_else(unfit)?;
            let holder = |owner: &u16| undone.iter().rfold(*owner, |at, (old, new)| if at == *new { *old } else { at });
            let nodes = facts.nodes.iter().map(|node| if origin.is_after { node } else { facts.before_transfer(node) });
            let racks: Vec<&str> = nodes.map(|node| node.rack.as_str()).collect();
            let circles = facts.datacentres.iter().zip(&transfer.owners).map(|(dc, after)| {
                let owners = if origin.is_after { after } else { &dc.owners };
                Circle::new(owners.iter().map(holder).collect(), &racks)
            });
            Ok((origin, circles.collect()))
        };
        BTreeSet::from_iter(self.origins.iter().copied()).into_iter().map(circles).collect()
    }

    /// Reverses the phases and the members of a transfer. The caller swaps its two placements.
    pub fn reverse(&mut self, transfer: &mut Transfer) {
        if self.list.is_empty() {
            let back = |phase: &mut Phase| *phase = if *phase == Phase::New { Phase::Old } else { Phase::New };
            transfer.phases.iter_mut().for_each(back);
        } else {
            self.restart(&mut transfer.phases);
            self.origins.iter_mut().for_each(|origin| origin.is_after = !origin.is_after);
        }
        let turning = |nodes: &mut Vec<NodeId>| Vec::from_iter(nodes.extract_if(.., |node| !self.is_settled(*node)));
        let (joined, left) = (turning(&mut transfer.joining), turning(&mut transfer.leaving));
        transfer.joining.extend(left);
        transfer.leaving.extend(joined);
    }

    /// Puts all partitions into `Phase::Old`, with the owners that have all their writes now.
    fn restart(&mut self, phases: &mut [Phase]) {
        self.origins.resize(phases.len(), Origin::default());
        for (phase, origin) in phases.iter_mut().zip(&mut self.origins) {
            if std::mem::replace(phase, Phase::Old) == Phase::New {
                *origin = Origin { is_after: true, replaced: self.list.len() };
            }
        }
    }

    /// Whether a member joins, or leaves, in both directions of the transfer.
    fn is_settled(&self, node: NodeId) -> bool {
        self.list.iter().any(|it| it.old == node || (it.new == node && it.stays))
    }

    /// Gives `new` the part that `old` has in the transfer. `old` only leaves from then on.
    fn add(&mut self, facts: &mut RingFacts, old: &RingNode, new: &RingNode) -> Result<(), TransferError> {
        if new.dc != old.dc {
            let rule = "until it ends, a successor stands in the data centre of the node that it replaces";
            return Err(RingValueError::Transfer(rule).into());
        }
        let name = if old.name == new.name { spare_name(facts, &old.name) } else { old.name.clone() };
        hand_tokens_over(facts, RingNode { weight: old.weight, ..new.clone() }, old.id, Some(name.clone()));
        let Some(transfer) = &mut facts.transfer else { return Err(TransferError::NoneUnderWay) };
        if let Some(before) = transfer.before.iter_mut().find(|before| before.id == old.id) {
            let rack = if before.rack == old.rack { new.rack.clone() } else { before.rack.clone() };
            let inherited = RingNode { dc: before.dc.clone(), rack, weight: before.weight, ..new.clone() };
            before.name = name;
            transfer.before.push(inherited);
        }
        let (joins, leaves) = (transfer.joining.contains(&old.id), transfer.leaving.contains(&old.id));
        if leaves {
            transfer.leaving.push(new.id);
        } else {
            transfer.joining.retain(|node| *node != old.id);
            transfer.joining.push(new.id);
            transfer.leaving.push(old.id);
        }
        self.list.push(Replacement { old: old.id, new: new.id, stays: self.is_settled(old.id) || !(joins || leaves) });
        Ok(())
    }
}

impl Ring {
    /// This ring, in which the successors that `plan` names have entered the transfer. Their predecessors are marked as lost.
    pub(crate) fn with_successors(self, plan: &[StagedChange]) -> Result<Ring, TransferError> {
        if successions(plan).next().is_none() {
            return Ok(self);
        }
        let mut facts = self.facts().clone();
        let Some(transfer) = &mut facts.transfer else { return Err(TransferError::NoneUnderWay) };
        // A new `begun` voids the members' reports that they are ready for their ranges, or have handed everything over.
        transfer.begun = self.version;
        let mut replacements = std::mem::take(&mut transfer.replacements);
        replacements.restart(&mut transfer.phases);
        for (old, new) in successions(plan) {
            if facts.nodes.iter().any(|node| node.id == new.id) {
                return Err(TransferError::IsMember { name: new.name.clone() });
            }
            replacements.add(&mut facts, self.node(old).ok_or(TransferError::NotAMember { node: old })?, new)?;
        }
        facts.transfer = facts.transfer.map(|transfer| Transfer { replacements, ..transfer });
        Ring::new(facts)?.without_idle_moves()
    }

    /// Gives the votes of lost members to joining ones that have just got `partition`, and so are known to work. Otherwise each
    /// death would shrink the electorate until the transfer ends.
    pub(crate) fn pass_votes_on(&self, partition: u32, transfer: &mut Transfer) {
        let Transfer { voters, joining, lost, .. } = transfer;
        let vacant = lost.len().saturating_sub(joining.iter().filter(|node| voters.contains(node)).count());
        if vacant == 0 {
            return;
        }
        let token = self.range_in(0, partition).through;
        let sets = self.replications().into_iter().map(|settings| self.owner_sets(settings, token));
        let mut heirs: BTreeSet<NodeId> = sets.flat_map(|sets| sets.after).collect();
        heirs.retain(|node| joining.contains(node) && !voters.contains(node) && !lost.contains(node));
        voters.extend(heirs.into_iter().take(vacant));
    }

    /// This ring, as if the successors in `plan` that keep their rack had always been the members. A placement that starts
    /// from it moves nothing for their sake, and so sends no data to other nodes of that rack, which may be dead too.
    pub(crate) fn with_heirs(&self, plan: &[StagedChange]) -> Result<Ring, RingValueError> {
        let mut facts = self.facts().clone();
        for (old, new) in successions(plan) {
            if let Some(old) = self.node(old).filter(|old| (&old.dc, &old.rack) == (&new.dc, &new.rack)) {
                hand_tokens_over(&mut facts, RingNode { id: new.id, ..old.clone() }, old.id, None);
            }
        }
        Ring::new(facts)
    }
}

/// The replacements of a plan: each member with its successor.
pub(crate) fn successions(plan: &[StagedChange]) -> impl Iterator<Item = (NodeId, &RingNode)> {
    plan.iter().filter_map(|it| if let StagedChange::Replace { old, new } = it { Some((*old, new)) } else { None })
}

/// Adds the member `new` with all tokens of `old`, which stays a member only if it is `kept_as` some name.
fn hand_tokens_over(facts: &mut RingFacts, new: RingNode, old: NodeId, kept_as: Option<String>) {
    let Some(place) = facts.nodes.iter_mut().find(|node| node.id == old) else { return };
    let old = std::mem::replace(place, new);
    let unsorted = facts.nodes.clone();
    facts.nodes.extend(kept_as.map(|name| RingNode { name, ..old }));
    facts.nodes.sort_by_key(|node| node.id);
    let after = facts.transfer.iter_mut().flat_map(|transfer| &mut transfer.owners);
    for owners in facts.datacentres.iter_mut().map(|dc| &mut dc.owners).chain(after) {
        *owners = reindexed(owners, &unsorted, &facts.nodes);
    }
}

/// An unused name for a lost member whose successor has its name. An earlier member of that name may be lost too.
fn spare_name(facts: &RingFacts, name: &str) -> String {
    let numbered = (2..=facts.nodes.len() + 1).map(|number| format!("{name}{REPLACED}-{number}"));
    let mut names = std::iter::once(format!("{name}{REPLACED}")).chain(numbered);
    names.find(|name| facts.nodes.iter().all(|node| node.name != *name)).unwrap_or_default()
}
