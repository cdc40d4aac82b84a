//! The progress of a transfer, and the reasons why it waits.

use crate::{Operator, limits, plan::TransferProgress};
use kula_clock::Clock;
use kula_placement::{Awaited, Phase, Ring};
use kula_types::NodeId;
use kula_wire::verbs::streaming::{AskReport, Report};
use std::collections::{BTreeMap, BTreeSet};

impl Operator {
    pub(crate) async fn transfer_progress(&self, ring: &Ring) -> Option<TransferProgress> {
        let transfer = ring.transfer.as_ref()?;
        let view = self.parts().transfer.load();
        let is_up = |node: NodeId| view.members.get(&node).is_none_or(|member| !member.is_down);
        let reports = self.transfer_reports(view.members.keys().copied().filter(|node| is_up(*node)).collect()).await;
        let told = view.members.iter().filter_map(|(node, member)| {
            Some((node, reports.get(node).map(|report| &report.progress).or(member.progress.as_ref())?))
        });
        let name = |node: &NodeId| ring.name_of(*node);
        let mut causes: Vec<String> = told
            .clone()
            .filter(|(_, told)| !told.cause.is_empty())
            .map(|(node, told)| format!("{}: {}", name(node), told.cause))
            .collect();
        let away = view.members.iter().filter(|(node, member)| member.is_down && !transfer.lost.contains(node));
        let down: Vec<String> = away.map(|(node, _)| name(node)).collect();
        let awaited = ring.awaited(&is_up);
        let (voting, silent): (Vec<NodeId>, Vec<NodeId>) = transfer.voters.iter().partition(|node| is_up(**node));
        let needed = awaited.nodes.iter().chain(silent.iter().filter(|_| silent.len() >= voting.len()));
        causes.extend(BTreeSet::from_iter(needed).into_iter().map(|node| format!("{} is down", name(node))));
        causes.extend((awaited.partitions > 0).then(|| format!("{} partitions cannot move", awaited.partitions)));
        let for_conditions = |node| format!("a moving range waits for {} if it has had conditional writes", name(node));
        causes.extend(awaited.for_conditions.iter().map(for_conditions));
        causes.extend(self.wait_for_votes(ring, &reports));
        if transfer.is_moved() {
            for (keeper, told) in told.clone().filter(|(node, _)| ring.is_leaving(**node)) {
                let absent = told.hints.iter().filter(|(target, _)| !is_up(*target));
                causes.extend(absent.map(|(target, count)| {
                    format!("{} has {count} hints for {} (down) to hand over", name(keeper), name(target))
                }));
            }
            causes.push("waits until the hints of and for leaving nodes are delivered".into());
        }
        Some(TransferProgress {
            begun: transfer.begun,
            is_abort: transfer.is_abort,
            is_paused: transfer.is_paused,
            partitions_done: transfer.phases.iter().filter(|phase| **phase == Phase::New).count(),
            partitions: transfer.phases.len(),
            bytes_done: told.map(|(_, told)| told.bytes).sum(),
            joining: transfer.joining.iter().map(name).collect(),
            leaving: transfer.leaving.iter().map(name).collect(),
            causes,
            down,
        })
    }

    /// The reports of those other `members` that answer, with one request to each.
    pub(crate) async fn transfer_reports(&self, mut members: Vec<NodeId>) -> BTreeMap<NodeId, Report> {
        members.retain(|node| *node != self.parts().me);
        let (peers, deadline) = (&self.parts().peers, self.parts().clock.mono().after(limits::VIEW_TIMEOUT));
        let answers = peers.ask_all(members, &AskReport, deadline).await;
        answers.into_iter().filter_map(|(node, report)| Some((node, report.ok()?))).collect()
    }

    pub(crate) fn wait_for_votes(&self, ring: &Ring, reports: &BTreeMap<NodeId, Report>) -> Option<String> {
        let has_lost_votes = |node| match node == self.parts().me {
            true => self.parts().replicas.votes().are_lost(),
            false => reports.get(&node).is_some_and(|report| report.has_lost_votes),
        };
        lost_votes_in_words(ring, &|node| self.is_up(node), &has_lost_votes)
    }
}

/// The warning that a transfer needs absent members because others have lost Paxos state.
pub(crate) fn lost_votes_in_words(
    ring: &Ring,
    is_up: &dyn Fn(NodeId) -> bool,
    has_lost_votes: &dyn Fn(NodeId) -> bool,
) -> Option<String> {
    let down = Vec::from_iter(ring.voters().into_iter().filter(|node| !is_up(*node)));
    if down.is_empty() {
        return None;
    }
    let lost = Vec::from_iter(ring.voters().into_iter().filter(|node| has_lost_votes(*node)));
    let names = |nodes: &[NodeId]| {
        (!nodes.is_empty()).then(|| Vec::from_iter(nodes.iter().map(|node| ring.name_of(*node))).join(", "))
    };
    let losers = names(&lost)?;
    let awaited = names(&Vec::from_iter(ring.awaited_for_votes(&|node| !down.contains(&node), &lost)))?;
    Some(format!("the transfer waits for {awaited} (down): {losers} lost Paxos state"))
}

/// The warnings about absent members that a ring's transfer needs.
pub(crate) fn waits_in_words(ring: &Ring, awaited: &Awaited) -> Vec<String> {
    let names = |nodes: &BTreeSet<NodeId>| {
        let mut names: Vec<String> = nodes.iter().map(|node| ring.name_of(*node)).collect();
        names.sort_by_key(|name| (name.len(), name.clone()));
        (!names.is_empty()).then(|| names.join(", "))
    };
    let certain = names(&awaited.nodes).map(|names| match awaited.partitions {
        0 if !awaited.nodes.iter().all(|node| ring.is_leaving(*node)) => {
            format!("the transfer waits for {names} (down): its end needs a majority of the members that stay")
        }
        0 => format!("the transfer waits for {names} (down): a node that leaves must hand over its hints"),
        count => format!("the transfer waits for {names} (down): {count} partitions cannot move"),
    });
    let possible = names(&awaited.for_conditions).map(|names| {
        format!("the transfer may wait for {names} (down): ranges with conditional writes need a majority of replicas")
    });
    certain.into_iter().chain(possible).collect()
}
