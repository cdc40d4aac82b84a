//! The replicas that ranges had before they moved. Their logs have the writes of that time.
//!
//! The newest sets of replicas are kept as they were. The older ones of a transfer are merged into one *pool*, which stands for
//! every set that its nodes and racks allow. So a merge can only make a reader more cautious, and a rack still counts once.

#[cfg(test)]
mod tests;

use crate::{KeyspaceSettings, Phase, Replication, Ring, Strategy, coverage::is_quorum, limits, settings::rf_in};
use kula_types::{Name, NodeId, Token};
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    ops::RangeInclusive,
};

/// A node, and the rack that it had.
type Racked = (NodeId, String);

/// Nodes of which any `copies` may have been the replicas of a range in one data centre.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Pool {
    /// The first ring under which those replicas take no more writes together.
    pub until: u64,
    copies: usize,
    /// The most replicas of a range that stood in one rack.
    per_rack: usize,
    nodes: BTreeSet<Racked>,
}

/// The stored form of a ring's pools. It is valid only with the members of that ring.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Former {
    /// The ring version up to which former replicas are missing from the list; 0 if none are.
    forgotten: u64,
    /// The nodes that have left, or changed their rack. Their indexes follow those of the members.
    others: Vec<Racked>,
    /// The pools, oldest first.
    pools: Vec<StoredPool>,
    /// The replications that keyspaces had before a ring, oldest first.
    replications: Vec<(u64, Name, Replication)>,
}

/// `until`, the kind, the slices of tokens, `per_rack` and the nodes' indexes. Names of fields would triple its size.
type StoredPool = (u64, Kind, [u16; 2], usize, Vec<usize>);

/// The start of the transfer, the data centre, its shape and the copies. Only pools of one kind are merged.
type Kind = (u64, String, Shape, usize);

/// The replication factor in a data centre, and whether racks count. Keyspaces of one shape have the same replicas there.
type Shape = (u32, bool);

struct Entry {
    kind: Kind,
    /// The slices of the first and the last token.
    slices: [u16; 2],
    pool: Pool,
}

impl Pool {
    /// The pool for a time of which only the members and the number of copies are known.
    pub fn any_of(nodes: impl IntoIterator<Item = NodeId>, copies: usize, until: u64) -> Pool {
        Pool { until, copies, per_rack: copies, nodes: nodes.into_iter().map(|node| (node, String::new())).collect() }
    }

    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.nodes.iter().map(|(node, _)| *node)
    }

    /// Whether each of its sets has `Level::MeetsQuorums`.
    pub fn meets_quorums(&self, is_present: &dyn Fn(NodeId) -> bool) -> bool {
        let absent = count_by_rack(self.nodes.iter().filter(|(node, _)| !is_present(*node)));
        !is_quorum(absent.into_values().map(|count| count.min(self.per_rack)).sum(), self.copies)
    }
}

impl Entry {
    fn merge(&mut self, mut other: Entry) {
        self.slices = [self.slices[0].min(other.slices[0]), self.slices[1].max(other.slices[1])];
        self.pool.until = self.pool.until.max(other.pool.until);
        self.pool.per_rack = self.pool.per_rack.max(other.pool.per_rack);
        self.pool.nodes.append(&mut other.pool.nodes);
    }
}

impl Former {
    pub fn is_empty(&self) -> bool {
        *self == Former::default()
    }

    /// The former replicas of `ring`. `self` has those of its predecessor `before`.
    pub fn succeeded(&self, before: &Ring, ring: &Ring) -> Former {
        let entries: Option<Vec<Entry>> = self.pools.iter().map(|stored| self.entry(before, stored)).collect();
        let Some(mut entries) = entries else {
            return Former { forgotten: ring.version, ..Former::default() };
        };
        entries.extend(ended(before, ring));
        let mut older = merged(entries, |entry| (entry.kind.clone(), entry.pool.nodes.clone()));
        let newest = older.split_off(older.len().saturating_sub(limits::FORMER_SETS_MAX));
        let mut older = merged(older, |entry| entry.kind.clone());

        let mut replications = self.replications.clone();
        replications.retain(|(_, name, _)| ring.keyspaces.contains_key(name));
        for (name, then, now) in keyspaces_of_both(before, ring) {
            let ended = replications_of(then).filter(|then| replications_of(now).all(|now| now != *then));
            replications.extend(ended.map(|then| (ring.version, name.clone(), then)));
        }
        let excess = |count: usize| ..count.saturating_sub(limits::FORMER_POOLS_MAX);
        let dropped = older.drain(excess(older.len())).map(|entry| entry.pool.until);
        let dropped = dropped.chain(replications.drain(excess(replications.len())).map(|(until, ..)| until));
        let forgotten = dropped.fold(self.forgotten, u64::max);

        let mut former = Former { forgotten, replications, ..Former::default() };
        for Entry { kind, slices, pool } in older.into_iter().chain(newest) {
            let nodes = pool.nodes.into_iter().map(|node| former.index_of(ring, node)).collect();
            former.pools.push((pool.until, kind, slices, pool.per_rack, nodes));
        }
        former
    }

    /// Decodes a stored pool. The result is None if the pool does not fit this ring's nodes.
    fn entry(&self, ring: &Ring, (until, kind, slices, per_rack, nodes): &StoredPool) -> Option<Entry> {
        let node = |index: &usize| match ring.nodes.get(*index) {
            Some(member) => Some((member.id, member.rack.clone())),
            None => self.others.get(index - ring.nodes.len()).cloned(),
        };
        let (nodes, (.., copies)) = (nodes.iter().map(node).collect::<Option<_>>()?, kind);
        let pool = Pool { until: *until, copies: *copies, per_rack: *per_rack, nodes };
        Some(Entry { kind: kind.clone(), slices: *slices, pool })
    }

    fn index_of(&mut self, ring: &Ring, node: Racked) -> usize {
        let member = ring.nodes.binary_search_by_key(&node.0, |member| member.id).ok();
        member.filter(|index| ring.nodes[*index].rack == node.1).unwrap_or_else(|| {
            let index = self.others.iter().position(|other| *other == node).unwrap_or(self.others.len());
            if index == self.others.len() {
                self.others.push(node);
            }
            ring.nodes.len() + index
        })
    }
}

impl Ring {
    /// The replicas that these tokens of a keyspace have had from ring `since` on, and have no more. With `only`, those of
    /// that data centre. None if the ring does not remember them all.
    pub fn former_replicas(
        &self,
        keyspace: &Name,
        only: Option<&str>,
        tokens: &RangeInclusive<Token>,
        since: u64,
    ) -> Option<Vec<Pool>> {
        let former = self.history().former();
        if former.forgotten > since {
            return (self.all_owned_since(*tokens.start(), *tokens.end()) <= since).then(Vec::new);
        }
        let earlier = former.replications.iter().filter(|(until, name, _)| *until > since && name == keyspace);
        let present = self.settings(keyspace).into_iter().flat_map(replications_of);
        let replications = Vec::from_iter(earlier.map(|(.., replication)| replication.clone()).chain(present));
        let is_wanted = |(until, (_, dc, shape, _), [first, last], ..): &&StoredPool| {
            *until > since
                && only.is_none_or(|only| only == dc)
                && (*first <= slice_of(*tokens.end()) && slice_of(*tokens.start()) <= *last)
                && replications.iter().any(|replication| shape_of(replication, dc) == *shape)
        };
        former.pools.iter().filter(is_wanted).map(|stored| Some(former.entry(self, stored)?.pool)).collect()
    }
}

/// The sets of replicas that a range has under `before`, and not under `ring`.
fn ended(before: &Ring, ring: &Ring) -> Vec<Entry> {
    let has_same_members = before.nodes == ring.nodes;
    if has_same_members && before.datacentres == ring.datacentres && before.transfer == ring.transfer {
        return Vec::new();
    }
    let mut distinct = BTreeMap::new();
    for (_, then, now) in keyspaces_of_both(before, ring) {
        distinct.insert([then, now].map(|settings| Vec::from_iter(replications_of(settings))), (then, now));
    }
    let (begun, mut entries) = (before.transfer.as_ref().map_or(ring.version, |transfer| transfer.begun), Vec::new());
    let ranges = (0..ring.facts().partitions).flat_map(|partition| ring.segments(partition));
    for range in ranges.filter(|range| !has_same_members || ring.owned_since(range.through) > before.version) {
        let (token, slices) = (range.through, [Token(range.after.0.wrapping_add(1)), range.through].map(slice_of));
        for (then, now) in distinct.values() {
            let (old, new) = (before.replicas_with_data(then, token), ring.replicas_with_data(now, token));
            let kept = ring.by_datacentre(&new);
            for (dc, set) in before.by_datacentre(&old).into_iter().filter(|(dc, set)| kept.get(dc) != Some(set)) {
                let next = then.next.clone().filter(|_| before.phase(token) == Phase::New);
                let kind = (begun, dc.to_owned(), shape_of(&next.unwrap_or_else(|| then.replication()), dc), set.len());
                let nodes =
                    BTreeSet::from_iter(set.iter().filter_map(|id| Some((*id, before.node(*id)?.rack.clone()))));
                let per_rack = count_by_rack(nodes.iter()).into_values().max().unwrap_or(1);
                entries.push(Entry {
                    kind,
                    slices,
                    pool: Pool { until: ring.version, copies: set.len(), per_rack, nodes },
                });
            }
        }
    }
    entries
}

/// One entry for each key, oldest first.
fn merged<K: Ord>(entries: Vec<Entry>, key: impl Fn(&Entry) -> K) -> Vec<Entry> {
    let mut by_key = BTreeMap::<K, Entry>::new();
    for entry in entries {
        match by_key.get_mut(&key(&entry)) {
            Some(known) => known.merge(entry),
            None => drop(by_key.insert(key(&entry), entry)),
        }
    }
    let mut entries = Vec::from_iter(by_key.into_values());
    entries.sort_by_key(|entry| entry.pool.until);
    entries
}

fn keyspaces_of_both<'a>(
    before: &'a Ring,
    ring: &'a Ring,
) -> impl Iterator<Item = (&'a Name, &'a KeyspaceSettings, &'a KeyspaceSettings)> {
    before.keyspaces.iter().filter_map(|(name, then)| Some((name, then, ring.settings(name)?)))
}

fn replications_of(settings: &KeyspaceSettings) -> impl Iterator<Item = Replication> + use<> {
    [settings.replication()].into_iter().chain(settings.next.clone())
}

fn shape_of(replication: &Replication, dc: &str) -> Shape {
    (rf_in(replication.rf, &replication.rf_by_dc, dc), replication.strategy == Strategy::NetworkTopology)
}

fn count_by_rack<'a>(nodes: impl Iterator<Item = &'a Racked>) -> BTreeMap<&'a str, usize> {
    let mut counts = BTreeMap::new();
    nodes.for_each(|(_, rack)| *counts.entry(rack.as_str()).or_default() += 1);
    counts
}

/// The partition of a token in a ring with the most partitions.
fn slice_of(token: Token) -> u16 {
    let [high, low, ..] = token.to_unsigned().to_be_bytes();
    u16::from_be_bytes([high, low])
}
