//! The replicas of many ranges in little memory, for work that asks several times a second whether it meets all quorums.
//!
//! A quorum of the cluster has a quorum of some data centre. So a strict keyspace is judged by each data centre alone.

use super::{Holders, Level, is_quorum};
use crate::{KeyspaceSettings, Mode, Ring};
use kula_types::{NodeId, Token};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

/// The holders of some tokens of a keyspace under one ring.
#[derive(Clone, Debug, Default)]
pub struct ReplicaSets {
    members: Vec<NodeId>,
    /// The distinct sets of replicas for each data centre and number of copies, concatenated, as indexes into `members`.
    sets: BTreeMap<(String, usize), Vec<u16>>,
    /// The holders of one sample range for each number of copies, in a sloppy keyspace. Any member can stand in, so
    /// other ranges are alike.
    sloppy: Vec<Holders>,
    only: Option<String>,
    nodes: BTreeSet<NodeId>,
}

impl ReplicaSets {
    /// All nodes that take writes, with fallbacks and those that still fetch their data.
    pub fn nodes(&self) -> &BTreeSet<NodeId> {
        &self.nodes
    }

    /// Whether all ranges have `Level::MeetsQuorums`. With `of`, only the ranges of that node count.
    pub fn meet_quorums(&self, of: Option<NodeId>, is_present: &dyn Fn(NodeId) -> bool) -> bool {
        let are_present = Vec::from_iter(self.members.iter().map(|node| is_present(*node)));
        let is_short = |set: &[u16]| {
            is_quorum(set.iter().filter(|index| !are_present[usize::from(**index)]).count(), set.len())
                && of.is_none_or(|of| set.iter().any(|index| self.members[usize::from(*index)] == of))
        };
        !self.sets.iter().any(|((_, copies), sets)| sets.chunks(*copies).any(is_short))
            && self.sloppy.iter().all(|holders| holders.have(Level::MeetsQuorums, self.only.as_deref(), is_present))
    }

    /// Whether some data centre has a replica of each range.
    pub fn have_replicas(&self, is_present: &dyn Fn(NodeId) -> bool) -> bool {
        let has_one = |set: &[u16]| set.iter().any(|index| is_present(self.members[usize::from(*index)]));
        let mut datacentres = BTreeMap::new();
        for ((dc, copies), sets) in &self.sets {
            *datacentres.entry(dc).or_insert(true) &= sets.chunks(*copies).all(has_one);
        }
        datacentres.into_values().any(|has_all| has_all)
    }
}

impl Ring {
    /// The holders of these tokens. With `only`, those in other data centres do not count.
    pub fn replica_sets(
        &self,
        settings: &KeyspaceSettings,
        only: Option<&str>,
        tokens: &RangeInclusive<Token>,
    ) -> ReplicaSets {
        let (mut distinct, mut sloppy, mut nodes) = (BTreeSet::new(), BTreeMap::new(), BTreeSet::new());
        let is_wanted = |dc: &str| only.is_none_or(|only| only == dc);
        let partitions = self.partition(*tokens.start())..=self.partition(*tokens.end());
        for range in partitions.flat_map(|partition| self.segments(partition)) {
            nodes.extend(self.owners(settings, range.through).owners);
            let replicas = self.replicas_with_data(settings, range.through);
            let local = self.by_datacentre(&replicas);
            if settings.mode == Mode::Sloppy {
                let copies = Vec::from_iter(local.iter().map(|(dc, set)| (*dc, set.len())));
                sloppy.entry(copies).or_insert_with(|| Holders::new(self, &replicas, Mode::Sloppy));
            }
            distinct.extend(local.into_iter().filter(|(dc, _)| is_wanted(dc)));
        }
        nodes.extend(sloppy.values().flat_map(|holders| holders.nodes(only)));
        nodes.retain(|node| self.node(*node).is_some_and(|node| is_wanted(&node.dc)));
        let members = Vec::from_iter(self.nodes.iter().map(|node| node.id));
        let mut sets = BTreeMap::<_, Vec<u16>>::new();
        for (dc, set) in distinct {
            let indexes = set.iter().filter_map(|node| u16::try_from(members.binary_search(node).ok()?).ok());
            sets.entry((dc.to_owned(), set.len())).or_default().extend(indexes);
        }
        ReplicaSets { members, sets, sloppy: sloppy.into_values().collect(), only: only.map(Into::into), nodes }
    }

    /// These members by data centre, each list in order.
    pub(crate) fn by_datacentre(&self, nodes: &[NodeId]) -> BTreeMap<&str, Vec<NodeId>> {
        let mut local = BTreeMap::<&str, Vec<NodeId>>::new();
        for node in nodes.iter().filter_map(|node| self.node(*node)) {
            local.entry(&node.dc).or_default().push(node.id);
        }
        local.values_mut().for_each(|set| set.sort_unstable());
        local
    }
}
