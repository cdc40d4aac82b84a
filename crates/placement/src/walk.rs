//! Computes preference lists like Cassandra's NetworkTopologyStrategy, so that token-aware drivers route correctly. The
//! walk goes clockwise from the key's partition over distinct nodes. It skips nodes of racks that it already has, until
//! it has every rack; then the skipped nodes follow in order.
//!
//! The order does not depend on the replication factor: the replicas are the first RF nodes, and the fallbacks are the
//! rest. Racks without tokens are ignored, because drivers do not see them. SimpleStrategy takes the
//! nodes as they come.

use crate::Strategy;
use std::{borrow::Cow, collections::BTreeMap, sync::OnceLock};

/// The owners of a data centre's partitions, and their racks.
#[derive(Clone, Debug)]
pub(crate) struct Circle {
    /// Owner of each partition, an index into the ring's nodes. Empty if the data centre owns nothing.
    owners: Vec<u16>,
    /// Rack number of each node of the ring, or `NO_RACK` if it owns no token here.
    rack_of: Vec<u16>,
    racks: usize,
    nodes: usize,
    /// The first nodes of each partition's walk, one partition after the other. Made when a request first needs it,
    /// because most rings that a node sees are only steps of a plan.
    table: OnceLock<Vec<u16>>,
    /// The same for `Strategy::Simple`.
    simple_table: OnceLock<Vec<u16>>,
}

const NO_RACK: u16 = u16::MAX;
/// Nodes of each walk that `Circle::table` has: the usual replication factors, in 640 KiB for the largest ring.
const TABLE_WIDTH: usize = 5;

impl Circle {
    /// `rack_names[i]` is the rack of node i; every owner is an index into it.
    pub(crate) fn new<R: Ord>(owners: Vec<u16>, rack_names: &[R]) -> Self {
        let mut rack_of = vec![NO_RACK; rack_names.len()];
        let mut numbers: BTreeMap<&R, u16> = BTreeMap::new();
        let mut nodes = 0;
        for &owner in &owners {
            let owner = usize::from(owner);
            if rack_of[owner] == NO_RACK {
                let next = u16::try_from(numbers.len()).unwrap_or(NO_RACK);
                rack_of[owner] = *numbers.entry(&rack_names[owner]).or_insert(next);
                nodes += 1;
            }
        }
        let racks = numbers.len();
        Circle { owners, rack_of, racks, nodes, table: OnceLock::new(), simple_table: OnceLock::new() }
    }

    /// Number of nodes that own a token here.
    pub(crate) fn nodes(&self) -> usize {
        self.nodes
    }

    pub(crate) fn owners(&self) -> &[u16] {
        &self.owners
    }

    /// Returns the first `want` nodes for keys of `partition`, the most preferred first, or fewer if there are not
    /// enough.
    pub(crate) fn walk(&self, partition: usize, want: usize) -> Vec<u16> {
        let mut walker = Walker::default();
        walker.walk(&self.owners, &self.rack_of, self.racks, partition, want.min(self.nodes));
        walker.found
    }

    /// As `walk`, in the order of a keyspace's strategy.
    pub(crate) fn walk_by(&self, strategy: Strategy, partition: usize, want: usize) -> Vec<u16> {
        match strategy {
            Strategy::NetworkTopology => self.walk(partition, want),
            Strategy::Simple => {
                let (before, from) = self.owners.split_at(partition.min(self.owners.len()));
                let mut is_met = vec![false; self.rack_of.len()];
                let is_new = |node: &u16| !std::mem::replace(&mut is_met[usize::from(*node)], true);
                from.iter().chain(before).copied().filter(is_new).take(want.min(self.nodes)).collect()
            }
        }
    }

    /// The same as `walk_by`, from a table if few nodes are wanted.
    pub(crate) fn first(&self, strategy: Strategy, partition: usize, want: usize) -> Cow<'_, [u16]> {
        let (want, width) = (want.min(self.nodes), TABLE_WIDTH.min(self.nodes));
        if want > width {
            return Cow::Owned(self.walk_by(strategy, partition, want));
        }
        let table = match strategy {
            Strategy::Simple => self
                .simple_table
                .get_or_init(|| (0..self.owners.len()).flat_map(|at| self.walk_by(strategy, at, width)).collect()),
            Strategy::NetworkTopology => self.table.get_or_init(|| {
                let (mut walker, mut table) = (Walker::default(), Vec::with_capacity(self.owners.len() * width));
                for partition in 0..self.owners.len() {
                    walker.walk(&self.owners, &self.rack_of, self.racks, partition, width);
                    table.extend_from_slice(&walker.found[..width]);
                }
                table
            }),
        };
        Cow::Borrowed(&table[partition * width..][..want])
    }
}

/// Buffers that are reused between walks, so that a walk allocates nothing.
#[derive(Default)]
pub(crate) struct Walker {
    /// The partitions at which the last walk found its nodes, in order.
    pub(crate) found: Vec<u16>,
    waiting: Vec<u16>,
    /// The number of the last walk that visited each rack.
    met: Vec<u64>,
    walks: u64,
}

/// The owner of a partition without one. Walks skip it.
pub(crate) const VACANT: u16 = u16::MAX;

impl Walker {
    /// Stores the first `want` nodes in `found` and returns the number of visited partitions. `racks` is the number of
    /// racks with tokens.
    pub(crate) fn walk(
        &mut self,
        owners: &[u16],
        rack_of: &[u16],
        racks: usize,
        partition: usize,
        want: usize,
    ) -> usize {
        self.found.clear();
        self.waiting.clear();
        self.met.resize(racks, 0);
        self.walks += 1;
        // One node of each rack comes first, so at most this many skipped nodes are used.
        let waiting_max = want.saturating_sub(racks);
        let mut unmet = racks;
        let (before, from) = owners.split_at(partition.min(owners.len()));
        for (step, &node) in from.iter().chain(before).enumerate() {
            if self.found.len() >= want {
                return step;
            }
            if node == VACANT || self.found.contains(&node) {
                continue;
            }
            let rack = usize::from(rack_of[usize::from(node)]);
            let is_met = self.met[rack] == self.walks;
            if is_met && unmet > 0 {
                if self.waiting.len() < waiting_max && !self.waiting.contains(&node) {
                    self.waiting.push(node);
                }
                continue;
            }
            self.found.push(node);
            if !is_met {
                self.met[rack] = self.walks;
                unmet -= 1;
                if unmet == 0 {
                    self.found.append(&mut self.waiting);
                }
            }
        }
        owners.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{prelude::*, strategy::Strategy};

    /// A reference implementation that follows Cassandra's Java source for a given RF: an ordered set of replicas, an
    /// ordered set of skipped nodes, and a set of racks seen.
    fn reference(owners: &[u16], racks: &[u8], partition: usize, rf: usize) -> Vec<u16> {
        let distinct = |of: &mut dyn Iterator<Item = u16>| {
            let mut seen: Vec<u16> = Vec::new();
            of.for_each(|x| {
                if !seen.contains(&x) {
                    seen.push(x)
                }
            });
            seen
        };
        let nodes = distinct(&mut owners.iter().copied());
        let all_racks = distinct(&mut nodes.iter().map(|&n| u16::from(racks[usize::from(n)])));
        let (mut replicas, mut skipped, mut seen): (Vec<u16>, Vec<u16>, Vec<u16>) = (vec![], vec![], vec![]);
        for step in 0..owners.len() {
            let node = owners[(partition + step) % owners.len()];
            if replicas.len() == rf.min(nodes.len()) {
                break;
            }
            let rack = u16::from(racks[usize::from(node)]);
            if replicas.contains(&node) {
                continue;
            }
            if seen.len() == all_racks.len() {
                replicas.push(node);
            } else if seen.contains(&rack) {
                if !skipped.contains(&node) {
                    skipped.push(node);
                }
            } else {
                replicas.push(node);
                seen.push(rack);
                if seen.len() == all_racks.len() {
                    for &late in &skipped {
                        if replicas.len() < rf.min(nodes.len()) {
                            replicas.push(late);
                        }
                    }
                }
            }
        }
        replicas
    }

    fn circles() -> impl Strategy<Value = (Vec<u16>, Vec<u8>)> {
        (1usize..=12, 0u32..=6).prop_flat_map(|(nodes, log2)| {
            let owners = prop::collection::vec(0..u16::try_from(nodes).unwrap(), 1 << log2);
            (owners, prop::collection::vec(0u8..5, nodes))
        })
    }

    proptest! {
        #[test]
        fn the_walk_is_cassandras_for_every_replication_factor((owners, racks) in circles(), rf in 1usize..=8) {
            let circle = Circle::new(owners.clone(), &racks);
            for partition in 0..owners.len() {
                prop_assert_eq!(circle.walk(partition, rf), reference(&owners, &racks, partition, rf));
                let first = circle.first(crate::Strategy::NetworkTopology, partition, rf);
                prop_assert_eq!(first.into_owned(), circle.walk(partition, rf));
            }
        }

        #[test]
        fn owners_are_the_first_of_one_order_that_names_every_node_once((owners, racks) in circles()) {
            let circle = Circle::new(owners.clone(), &racks);
            for partition in 0..owners.len() {
                let all = circle.walk(partition, usize::MAX);
                for rf in 1..=all.len() {
                    prop_assert_eq!(&circle.walk(partition, rf), &all[..rf]);
                }
                let mut sorted = all.clone();
                sorted.sort_unstable();
                let mut distinct = owners.clone();
                distinct.sort_unstable();
                distinct.dedup();
                prop_assert_eq!(sorted, distinct);
            }
        }

        #[test]
        fn the_first_nodes_stand_in_different_racks_while_there_are_any((owners, racks) in circles(), rf in 1usize..=8) {
            let circle = Circle::new(owners.clone(), &racks);
            for partition in 0..owners.len() {
                let walked = circle.walk(partition, rf);
                let mut met: Vec<u8> = walked.iter().map(|&n| racks[usize::from(n)]).collect();
                met.sort_unstable();
                met.dedup();
                prop_assert_eq!(met.len(), walked.len().min(circle.racks));
            }
        }
    }
}
