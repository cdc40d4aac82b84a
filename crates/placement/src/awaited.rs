//! The nodes that a transfer waits for (ADR 0051).
//!
//! A node that gains or gives up a replica always takes part, so no write at any level is left behind. An owner that stays may
//! be absent if the others meet every quorum of the old owners. Those refuse the old ring for good, so absent owners can never
//! complete a quorum under it, however many of them return together.

#[cfg(test)]
mod tests;

use crate::{Holders, Level, OwnerSets, Phase, Ring, RingNode, voters::is_majority};
use kula_types::NodeId;
use std::collections::BTreeSet;

/// The nodes of a partition in the keyspaces whose replicas change.
#[derive(Clone, Debug, Default)]
pub struct PartitionMove {
    /// The owners that fetch data.
    pub receivers: BTreeSet<NodeId>,
    /// The old and the new owners, without lost ones.
    pub owners: BTreeSet<NodeId>,
    /// The owners that cannot be absent.
    required: BTreeSet<NodeId>,
    demands: Vec<Demand>,
}

/// A level that the replicas of the cluster or of one data centre must have.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Demand {
    replicas: Vec<NodeId>,
    level: Level,
}

/// The absent members that hold a transfer up.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Awaited {
    /// The absent members of which some must return, or be replaced or removed, before the transfer can end.
    pub nodes: BTreeSet<NodeId>,
    /// Number of partitions that cannot move.
    pub partitions: usize,
    /// Further members that are needed only by ranges with Paxos state, because a sweep needs a majority.
    pub for_conditions: BTreeSet<NodeId>,
}

impl PartitionMove {
    /// The absent owners that keep the partition from moving.
    pub fn awaited(&self, is_present: &dyn Fn(NodeId) -> bool) -> BTreeSet<NodeId> {
        self.lacking(None, is_present, is_present)
    }

    /// Whether the partition may go to its new owners. An owner that has lost votes cannot speak for an absent one.
    pub fn is_complete(&self, is_done: &dyn Fn(NodeId) -> bool, has_lost_votes: &dyn Fn(NodeId) -> bool) -> bool {
        self.lacking(None, is_done, &|node| is_done(node) && !has_lost_votes(node)).is_empty()
    }

    /// The absent owners that are required, or belong to an unmet demand. `level` overrides each demand's own. After an
    /// accepted loss a demand may be impossible to meet, and it then suffices that all remaining owners are present.
    fn lacking(
        &self,
        level: Option<Level>,
        is_present: &dyn Fn(NodeId) -> bool,
        counts: &dyn Fn(NodeId) -> bool,
    ) -> BTreeSet<NodeId> {
        let counts = |node| self.owners.contains(&node) && counts(node);
        let is_met =
            |demand: &Demand| Holders::pooled(&demand.replicas).have(level.unwrap_or(demand.level), None, &counts);
        let is_missed = |node: &NodeId| {
            self.required.contains(node) || self.demands.iter().any(|it| it.replicas.contains(node) && !is_met(it))
        };
        self.owners.iter().copied().filter(|node| !is_present(*node)).filter(is_missed).collect()
    }

    /// Adds a range of one keyspace.
    fn add(&mut self, ring: &Ring, sets: &OwnerSets, places: &[RingNode]) {
        let OwnerSets { before, after } = sets;
        let owners = || before.iter().chain(after).copied();
        let changing: Vec<NodeId> = owners().filter(|node| before.contains(node) != after.contains(node)).collect();
        let changes_dc = owners().any(|node| ring.dc_before(node, places) != ring.dc_after(node));
        if changing.is_empty() && !changes_dc {
            return;
        }
        let receivers: Vec<NodeId> = ring.receivers_from(sets, places).collect();
        self.receivers.extend(&receivers);
        self.owners.extend(owners().filter(|node| !ring.is_lost(*node)));
        // An owner that changes its data centre counts for other local quorums under each ring.
        if changes_dc {
            return self.required.extend(owners());
        }
        self.required.extend(&changing);
        for dc in changing.iter().map(|node| ring.dc_after(*node)).chain([None]) {
            let is_within = |node: &NodeId| dc.is_none() || ring.dc_after(*node) == dc;
            self.demand(before.iter().copied().filter(is_within).collect(), Level::MeetsQuorums);
            // With fewer copies, a write may be only at owners that go, and must reach a majority of the others.
            if receivers.iter().any(|node| before.contains(node)) {
                self.demand(after.iter().copied().filter(is_within).collect(), Level::Quorum);
            }
        }
    }

    fn demand(&mut self, replicas: Vec<NodeId>, level: Level) {
        let demand = Demand { replicas, level };
        if !self.demands.contains(&demand) {
            self.demands.push(demand);
        }
    }
}

impl Ring {
    /// The partitions that have not moved yet.
    pub fn partition_moves(&self) -> impl Iterator<Item = (u32, PartitionMove)> {
        let (replications, phases) = (self.replications(), self.transfer.iter().flat_map(|transfer| &transfer.phases));
        (0u32..).zip(phases).filter(|(_, phase)| **phase != Phase::New).map(move |(partition, _)| {
            let mut moving = PartitionMove::default();
            for range in self.segments(partition) {
                let places = self.former_places(range.through);
                replications
                    .iter()
                    .for_each(|settings| moving.add(self, &self.owner_sets(settings, range.through), places));
            }
            (partition, moving)
        })
    }

    /// The absent members that the transfer needs because other owners of their partitions have lost votes.
    pub fn awaited_for_votes(&self, is_up: &dyn Fn(NodeId) -> bool, lost_votes: &[NodeId]) -> BTreeSet<NodeId> {
        let counts = |node| is_up(node) && !lost_votes.contains(&node);
        self.partition_moves()
            .flat_map(|(_, moving)| &moving.lacking(None, is_up, &counts) - &moving.awaited(is_up))
            .collect()
    }

    /// The members that the transfer under way waits for. Beside those, each of its steps needs a majority of the voters.
    pub fn awaited(&self, is_up: &dyn Fn(NodeId) -> bool) -> Awaited {
        let members = self.nodes.iter().map(|node| node.id);
        let absent: BTreeSet<NodeId> = members.filter(|node| !self.is_lost(*node) && !is_up(*node)).collect();
        let mut awaited = Awaited::default();
        if absent.is_empty() {
            return awaited;
        }
        // A member that leaves may keep the last copy of a write as a hint.
        awaited.nodes.extend(absent.iter().filter(|node| self.is_leaving(**node)));
        let is_present = |node| !absent.contains(&node);
        for (_, moving) in self.partition_moves() {
            let nodes = moving.awaited(&is_present);
            awaited.partitions += usize::from(!nodes.is_empty());
            awaited.nodes.extend(nodes);
            awaited.for_conditions.extend(moving.lacking(Some(Level::Quorum), &is_present, &is_present));
        }
        let is_counted = |node| is_present(node) || awaited.nodes.contains(&node);
        let lacks_majority =
            |next: &Vec<NodeId>| is_majority(&self.voters(), &is_counted) && !is_majority(next, &is_counted);
        let next_voters = self.next_voters().filter(lacks_majority).unwrap_or_default();
        awaited.nodes.extend(next_voters.into_iter().filter(|node| absent.contains(node)));
        awaited.for_conditions.retain(|node| !awaited.nodes.contains(node));
        awaited
    }
}
