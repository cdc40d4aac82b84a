//! Computes which keys have a quorum while only some nodes serve.
//!
//! Pure. The ring says who owns a key, and the caller says which nodes serve. Full disks are not considered.

use kula_placement::{Holders, KeyspaceSettings, Level, Mode, Replication, Ring};
use kula_types::{NodeId, Token};
use std::collections::BTreeMap;

/// The keys that the serving nodes can read and write at QUORUM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Availability {
    /// Number of further nodes, whichever they are, that may fail before some key lacks a quorum. 0 if one lacks it
    /// already.
    pub spare: u32,
    /// Keyspaces in which some keys lack a quorum, the worst first.
    pub lacking: Vec<DegradedKeyspace>,
    /// Whether no key of any keyspace has a quorum.
    pub is_nothing_left: bool,
}

/// A keyspace in which some keys cannot be read or written at QUORUM.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DegradedKeyspace {
    pub keyspace: String,
    /// Percentage of keys without a quorum, from 1 to 100. 100 means all keys.
    pub percent: u32,
}

/// The partitions of all keyspaces with the same replication factor.
struct Counted {
    lacking: u32,
    spare: u32,
}

impl Availability {
    /// The availability of all keyspaces in the ring.
    pub fn of(ring: &Ring, serves: impl Fn(NodeId) -> bool) -> Availability {
        Availability::by_partition(ring, |node, _| serves(node))
    }

    /// As `of`, but a node may serve some ring partitions and not others.
    pub fn by_partition(ring: &Ring, serves: impl Fn(NodeId, u32) -> bool) -> Availability {
        let mut by_replication: BTreeMap<Replication, Counted> = BTreeMap::new();
        let mut lacking = Vec::new();
        let mut spare = None;
        for (keyspace, settings) in &ring.keyspaces {
            // Keyspaces with the same replication have the same owners, so they are counted together.
            let counted =
                by_replication.entry(settings.replication()).or_insert_with(|| count(ring, settings, &serves));
            spare = Some(spare.map_or(counted.spare, |least: u32| least.min(counted.spare)));
            if counted.lacking > 0 {
                let percent = share(counted.lacking, ring.partitions);
                lacking.push(DegradedKeyspace { keyspace: keyspace.to_string(), percent });
            }
        }
        lacking.sort_by(|one, other| other.percent.cmp(&one.percent).then_with(|| one.keyspace.cmp(&other.keyspace)));
        let is_nothing_left = !lacking.is_empty()
            && lacking.len() == ring.keyspaces.len()
            && lacking.iter().all(|keyspace| keyspace.percent == 100);
        Availability { spare: spare.unwrap_or(0), lacking, is_nothing_left }
    }

    pub fn is_whole(&self) -> bool {
        self.lacking.is_empty()
    }
}

/// The keyspaces with so few copies that a quorum needs all of them, with that number, the fewest first. A ring of
/// fewer than three nodes has none, because no keyspace could do better there.
pub fn without_spare_copy(ring: &Ring) -> Vec<(usize, String)> {
    const COPIES_WITH_SPARE: usize = 3;
    if ring.nodes.len() < COPIES_WITH_SPARE {
        return Vec::new();
    }
    let copies = |settings| {
        let list = ring.preference_list(settings, Token(0));
        list.sets.map_or(list.owners.len(), |sets| sets.before.len().min(sets.after.len()))
    };
    let all = ring.keyspaces.iter().map(|(keyspace, settings)| (copies(settings), keyspace.to_string()));
    let mut few = Vec::from_iter(all.filter(|(copies, _)| *copies < COPIES_WITH_SPARE));
    few.sort();
    few
}

/// Whether every key has a quorum of its replicas in this data centre.
pub fn has_local_quorums(ring: &Ring, dc: &str, serves: impl Fn(NodeId) -> bool) -> bool {
    ring.replications().into_iter().all(|settings| {
        let mut sets = (0..ring.partitions).flat_map(|partition| replica_sets(ring, settings, partition));
        sets.all(|replicas| replicas.have(Level::Quorum, Some(dc), &serves))
    })
}

/// The sets among which a request must meet its level: a partition's replicas, and while it moves the old and the new ones.
/// `Ring::range_groups` and `Ring::replica_sets` say where data is, so they leave the new ones out.
pub fn replica_sets(ring: &Ring, settings: &KeyspaceSettings, partition: u32) -> impl Iterator<Item = Holders> {
    // The first token of a partition has the same partition number in every data centre; the last one need not.
    let list = ring.owners(settings, Token(ring.range_in(0, partition).after.0.wrapping_add(1)));
    let sets = list.sets.map_or_else(|| vec![list.owners], |sets| vec![sets.before, sets.after]);
    sets.into_iter().map(|replicas| Holders::new(ring, &replicas, Mode::Strict))
}

fn count(ring: &Ring, settings: &KeyspaceSettings, serves: &impl Fn(NodeId, u32) -> bool) -> Counted {
    let mut counted = Counted { lacking: 0, spare: u32::MAX };
    for partition in 0..ring.partitions {
        // If no node of any data centre has weight, there are no owners, and no request can be served.
        let spare = replica_sets(ring, settings, partition)
            .map(|replicas| replicas.spare(None, &|node| serves(node, partition)).map(whole));
        let least = spare.min().flatten();
        counted.lacking += u32::from(least.is_none());
        counted.spare = counted.spare.min(least.unwrap_or(0));
    }
    counted
}

fn whole(count: usize) -> u32 {
    u32::try_from(count).unwrap_or(u32::MAX)
}

fn share(part: u32, of: u32) -> u32 {
    let percent = (u64::from(part) * 100 + u64::from(of) / 2) / u64::from(of.max(1));
    match u32::try_from(percent) {
        Ok(percent) if part < of => percent.clamp(1, 99),
        _ => 100,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{id, ring, with_keyspace};

    fn without(ring: &Ring, gone: &[u128]) -> Availability {
        Availability::of(ring, |node| !gone.iter().any(|&number| id(number) == node))
    }

    #[test]
    fn three_copies_on_three_nodes_outlive_one() {
        let ring = ring(3);
        assert_eq!(without(&ring, &[]), Availability { spare: 1, lacking: vec![], is_nothing_left: false });
        assert_eq!(without(&ring, &[2]), Availability { spare: 0, lacking: vec![], is_nothing_left: false });
        let lost = without(&ring, &[2, 3]);
        assert_eq!(lost.lacking, [DegradedKeyspace { keyspace: "kv".into(), percent: 100 }]);
        assert!(lost.is_nothing_left && !lost.is_whole());
    }

    #[test]
    fn of_five_nodes_two_take_some_keys_with_them_and_the_worst_keyspace_comes_first() {
        let ring = with_keyspace(&ring(5), "single", 1);
        let lost = without(&ring, &[1, 2]);
        let shares: Vec<u32> = lost.lacking.iter().map(|lacking| lacking.percent).collect();
        assert!(shares.len() == 2 && shares.is_sorted_by(|one, other| one >= other), "{:?}", lost.lacking);
        assert!(shares.iter().all(|share| (20..=50).contains(share)), "{:?}", lost.lacking);
        assert!(!lost.is_nothing_left);
    }

    /// The expected values are counted from the preference lists, for every set of lost nodes.
    #[test]
    fn spare_nodes_are_the_most_that_any_loss_leaves_a_quorum_to() {
        let ring = ring(5);
        let whole = |gone: &[u128]| without(&ring, gone).is_whole();
        assert_eq!(without(&ring, &[]).spare, 1);
        assert!((1..=5).all(|one| whole(&[one])));
        assert!((1..=5).any(|one| (one + 1..=5).any(|two| !whole(&[one, two]))));
        let with_one_copy = with_keyspace(&ring, "single", 1);
        assert_eq!(without(&with_one_copy, &[]).spare, 0);
    }

    #[test]
    fn a_share_is_never_rounded_to_nothing_nor_to_everything() {
        assert_eq!([share(1, 1000), share(999, 1000), share(256, 256), share(31, 256)], [1, 99, 100, 12]);
    }
}
