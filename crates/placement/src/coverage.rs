//! The consistency levels that token ranges reach with a given set of nodes (`docs/reference/availability.md`).
//!
//! Work on a range waits only for nodes that can hold its writes. A quorum write is on more than half as many nodes as the range
//! has replicas, in the cluster or in one data centre. So a set of nodes has every such write unless the others could form a quorum.

mod sets;
#[cfg(test)]
mod tests;

pub use sets::ReplicaSets;

use crate::{KeyspaceSettings, Mode, Ring, TokenRange};
use kula_types::{NodeId, Token};
use std::collections::BTreeMap;

/// The share of a range's nodes that an operation needs. A level that holds for a set of nodes holds for every larger set.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Level {
    /// One replica.
    One,
    /// A majority of the replicas.
    Quorum,
    /// A node of every set that can acknowledge a write at `QUORUM` or `LOCAL_QUORUM`.
    MeetsQuorums,
    /// Every node that can acknowledge a write.
    All,
}

/// The nodes that can hold the writes of a range under one placement.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Holders {
    datacentres: BTreeMap<String, Local>,
}

/// The holders in one data centre.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
struct Local {
    replicas: Vec<NodeId>,
    /// The members that may acknowledge in a replica's place. Only a sloppy keyspace has any.
    fallbacks: Vec<NodeId>,
}

/// The ranges of a keyspace that have the same replicas.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RangeGroup {
    pub holders: Holders,
    pub ranges: Vec<TokenRange>,
}

pub(crate) fn is_quorum(nodes: usize, replicas: usize) -> bool {
    replicas > 0 && nodes > replicas / 2
}

impl Holders {
    pub fn new(ring: &Ring, replicas: &[NodeId], mode: Mode) -> Holders {
        let mut datacentres: BTreeMap<String, Local> = BTreeMap::new();
        for node in replicas.iter().filter_map(|id| ring.node(*id)) {
            datacentres.entry(node.dc.clone()).or_default().replicas.push(node.id);
        }
        if mode == Mode::Sloppy {
            for node in ring.nodes.iter().filter(|node| !replicas.contains(&node.id)) {
                datacentres.entry(node.dc.clone()).or_default().fallbacks.push(node.id);
            }
        }
        Holders { datacentres }
    }

    /// Replicas whose quorums are counted over all of them, whatever their data centres are.
    pub(crate) fn pooled(replicas: &[NodeId]) -> Holders {
        Holders { datacentres: [(String::new(), Local { replicas: replicas.to_vec(), fallbacks: Vec::new() })].into() }
    }

    /// Whether the nodes that are present give the level. With `only`, the holders in other data centres do not count.
    ///
    /// Without replicas no write is acknowledged, so `MeetsQuorums` and `All` hold, and the other levels do not.
    pub fn have(&self, level: Level, only: Option<&str>, is_present: &dyn Fn(NodeId) -> bool) -> bool {
        let absent_of = |nodes: &[NodeId]| nodes.iter().filter(|node| !is_present(**node)).count();
        let (mut replicas, mut present, mut absent, mut hides_local_quorum) = (0, 0, 0, false);
        for local in self.within(only) {
            let absent_replicas = absent_of(&local.replicas);
            let absent_here = absent_replicas + absent_of(&local.fallbacks);
            hides_local_quorum |= is_quorum(absent_here, local.replicas.len());
            replicas += local.replicas.len();
            present += local.replicas.len() - absent_replicas;
            absent += absent_here;
        }
        match level {
            Level::One => present > 0,
            Level::Quorum => is_quorum(present, replicas),
            Level::MeetsQuorums => !hides_local_quorum && !is_quorum(absent, replicas),
            Level::All => absent == 0 || replicas == 0,
        }
    }

    /// The number of further replicas that may fail without the loss of `Level::Quorum`; None if it is lost already.
    pub fn spare(&self, only: Option<&str>, is_present: &dyn Fn(NodeId) -> bool) -> Option<usize> {
        let replicas = || self.within(only).flat_map(|local| &local.replicas);
        replicas().filter(|node| is_present(**node)).count().checked_sub(replicas().count() / 2 + 1)
    }

    /// The data centres with replicas.
    pub fn datacentres(&self) -> impl Iterator<Item = &str> {
        self.datacentres.iter().filter(|(_, local)| !local.replicas.is_empty()).map(|(name, _)| name.as_str())
    }

    /// The replicas and the fallbacks.
    pub fn nodes(&self, only: Option<&str>) -> impl Iterator<Item = NodeId> {
        self.within(only).flat_map(|local| local.replicas.iter().chain(&local.fallbacks).copied())
    }

    fn within(&self, only: Option<&str>) -> impl Iterator<Item = &Local> {
        self.datacentres.iter().filter(move |(name, _)| only.is_none_or(|only| only == *name)).map(|(_, local)| local)
    }
}

impl Ring {
    /// The replicas of a token, without those that are still fetching its data.
    pub fn replicas_with_data(&self, settings: &KeyspaceSettings, token: Token) -> Vec<NodeId> {
        let list = self.owners(settings, token);
        list.sets.map_or(list.owners, |sets| sets.before)
    }

    /// The members that can hold no write of a keyspace, found without a walk of the ring. During a transfer there are none.
    pub fn non_holders(&self, settings: &KeyspaceSettings) -> Vec<NodeId> {
        if settings.mode == Mode::Sloppy || self.transfer.is_some() {
            return Vec::new();
        }
        self.nodes.iter().filter(|node| node.weight == 0 || settings.rf_in(&node.dc) == 0).map(|node| node.id).collect()
    }

    /// All ranges of a keyspace, grouped by `replicas_with_data`. The call walks the ring, so callers keep its result for a version.
    pub fn range_groups(&self, settings: &KeyspaceSettings) -> Vec<RangeGroup> {
        let mut by_replicas: BTreeMap<Vec<NodeId>, Vec<TokenRange>> = BTreeMap::new();
        for range in (0..self.facts().partitions).flat_map(|partition| self.segments(partition)) {
            let mut replicas = self.replicas_with_data(settings, range.through);
            replicas.sort_unstable();
            by_replicas.entry(replicas).or_default().push(range);
        }
        let group = |(replicas, ranges): (Vec<NodeId>, _)| RangeGroup {
            holders: Holders::new(self, &replicas, settings.mode),
            ranges,
        };
        by_replicas.into_iter().map(group).collect()
    }
}
