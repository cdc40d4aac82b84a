//! The replicas of each range, computed from the owners of tokens as Cassandra's drivers do, and the drill's own arithmetic of
//! quorums. It shares no code with Kula's, which it judges.

use super::joined;
use std::collections::{BTreeMap, BTreeSet};

/// Names of nodes.
pub type Names = BTreeSet<String>;

pub const DATACENTRES: [&str; 2] = ["dc1", "dc2"];
/// The replication of the keyspaces that every cluster has.
pub const BUILT_IN: Replication = Replication::Topology([3, 3]);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Replication {
    Simple(usize),
    /// The factors in `DATACENTRES`.
    Topology([usize; 2]),
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    /// An index into `DATACENTRES`.
    pub dc: usize,
    pub rack: usize,
}

#[derive(Clone, Debug)]
pub struct Member {
    pub id: String,
    pub name: String,
    pub place: Place,
}

/// The ring while no data moves.
#[derive(Clone, Debug)]
pub struct Ring {
    pub members: Vec<Member>,
    /// The owner of each ring partition in each data centre, as an index into `members`.
    pub owners: [Vec<usize>; 2],
}

/// The sets of nodes that are the replicas of some range within one data centre.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replicas(pub BTreeSet<Names>);

impl Replication {
    pub fn factor(self, dc: usize) -> usize {
        match self {
            Replication::Simple(factor) => factor,
            Replication::Topology(factors) => factors[dc],
        }
    }

    pub fn cql(self) -> String {
        match self {
            Replication::Simple(factor) => format!("{{'class': 'SimpleStrategy', 'replication_factor': {factor}}}"),
            Replication::Topology(factors) => {
                let used = DATACENTRES.iter().zip(factors).filter(|(_, factor)| *factor > 0);
                let factors = joined(used.map(|(dc, factor)| format!("'{dc}': {factor}")), ", ");
                format!("{{'class': 'NetworkTopologyStrategy', {factors}}}")
            }
        }
    }
}

pub fn has_majority(nodes: &Names, absent: &Names) -> bool {
    nodes.difference(absent).count() > nodes.len() / 2
}

impl Replicas {
    /// Whether every range has a quorum in each of its data centres without these nodes.
    pub fn have_quorums(&self, absent: &Names) -> bool {
        self.0.iter().all(|replicas| has_majority(replicas, absent))
    }

    /// Whether these nodes and `unknown` others could be the only ones with a quorum write. A quorum of the cluster contains one of
    /// some data centre, so only those are tried.
    pub fn can_hide_write(&self, absent: &Names, unknown: usize) -> bool {
        self.0.iter().any(|replicas| replicas.intersection(absent).count() + unknown > replicas.len() / 2)
    }

    /// Whether every range keeps a copy in each of its data centres without these nodes and `unknown` others.
    pub fn keep_copies(&self, absent: &Names, unknown: usize) -> bool {
        self.0.iter().all(|replicas| replicas.difference(absent).count() > unknown)
    }
}

impl Ring {
    pub fn names(&self) -> Names {
        self.names_in(|_| true)
    }

    pub fn names_in(&self, is_wanted: impl Fn(Place) -> bool) -> Names {
        self.members.iter().filter(|member| is_wanted(member.place)).map(|member| member.name.clone()).collect()
    }

    pub fn racks(&self, dc: usize) -> usize {
        BTreeSet::from_iter(self.members.iter().map(|member| member.place).filter(|place| place.dc == dc)).len()
    }

    /// The replicas of each ring partition in one data centre: the next nodes clockwise, with no rack twice while another has none.
    pub fn partitions(&self, replication: Replication, dc: usize) -> Vec<Names> {
        let owners = &self.owners[dc];
        let wanted = replication.factor(dc).min(BTreeSet::from_iter(owners).len());
        let repeats_max = match replication {
            Replication::Simple(_) => wanted,
            Replication::Topology(_) => wanted.saturating_sub(self.racks(dc)),
        };
        let walk = |first: usize| {
            let (mut found, mut racks) = (Vec::new(), Vec::new());
            for &owner in owners[first..].iter().chain(&owners[..first]) {
                let rack = self.members[owner].place.rack;
                if found.len() == wanted {
                    break;
                } else if !racks.contains(&rack) {
                    racks.push(rack);
                    found.push(owner);
                } else if !found.contains(&owner) && found.len() - racks.len() < repeats_max {
                    found.push(owner);
                }
            }
            found.into_iter().map(|owner| self.members[owner].name.clone()).collect()
        };
        (0..owners.len()).map(walk).collect()
    }

    /// The replicas of a token. The few tokens by which the data centres' partitions differ are ignored.
    pub fn replicas_of(&self, replication: Replication, token: i64) -> Names {
        let of = |dc| self.partitions(replication, dc).into_iter().nth(self.partition_of(token));
        (0..DATACENTRES.len()).filter_map(of).flatten().collect()
    }

    pub fn partition_of(&self, token: i64) -> usize {
        usize::try_from((u128::from(token.abs_diff(i64::MIN)) * self.owners[0].len() as u128) >> 64).unwrap()
    }

    pub fn replicas_in(&self, replication: Replication, dc: usize) -> Replicas {
        Replicas(self.partitions(replication, dc).into_iter().filter(|replicas| !replicas.is_empty()).collect())
    }

    pub fn replicas(&self, replication: Replication) -> Replicas {
        Replicas((0..DATACENTRES.len()).flat_map(|dc| self.replicas_in(replication, dc).0).collect())
    }

    /// Whether every range has a quorum of all its replicas, even if the worst ranges of the data centres overlap.
    pub fn has_cluster_quorums(&self, replication: Replication, absent: &Names) -> bool {
        let worst = |dc| self.replicas_in(replication, dc).0.into_iter().min_by_key(|it| it.difference(absent).count());
        has_majority(&(0..DATACENTRES.len()).filter_map(worst).flatten().collect(), absent)
    }

    /// Whether a keyspace takes every statement without these nodes. Logged batches and new fields use a built-in keyspace.
    pub fn serves(&self, replication: Replication, absent: &Names) -> bool {
        absent.is_empty()
            || (has_majority(&self.names(), absent)
                && self.replicas(replication).have_quorums(absent)
                && self.has_cluster_quorums(BUILT_IN, absent))
    }

    /// The absent nodes for which the move to another ring may wait: those that gain or lose a replica, and the replicas of a moving
    /// range without a quorum. A node of `replaced` has one name in both rings, and all its ranges move.
    pub fn awaited(&self, after: &Ring, replication: Replication, absent: &Names, replaced: &Names) -> Names {
        let mut awaited = Names::new();
        for dc in 0..DATACENTRES.len() {
            for (old, new) in self.partitions(replication, dc).iter().zip(&after.partitions(replication, dc)) {
                awaited.extend(old ^ new);
                let moves = old != new || !old.is_disjoint(replaced);
                if moves && !(has_majority(old, absent) && has_majority(new, absent)) {
                    awaited.extend(old | new);
                }
            }
        }
        &awaited & absent
    }

    pub fn renamed(&self, names: &BTreeMap<String, String>) -> Ring {
        let renamed = |it: &Member| Member { name: names.get(&it.name).unwrap_or(&it.name).clone(), ..it.clone() };
        Ring { members: self.members.iter().map(renamed).collect(), owners: self.owners.clone() }
    }
}
