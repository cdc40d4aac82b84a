//! The data that the owners after a transfer must fetch, and its sources (`docs/mechanism/streaming.md`).
//!
//! The rules keep each write that was acknowledged at `quorum` or `local_quorum` at so many owners that a later read at
//! the same level finds it.

use crate::{OwnerSets, Phase, Ring, RingNode, TokenRange};
use kula_fault::{Mutant, planted};
use kula_types::{Name, NodeId};

/// Data that an owner must fetch: a range of keys, for the tables of one keyspace.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Arrival {
    /// A new owner; or one that stays, if there will be fewer copies.
    pub node: NodeId,
    pub partition: u32,
    /// As in `Phase::Both`.
    pub since: u64,
    pub keyspace: Name,
    pub range: TokenRange,
    /// The owner that goes, and whose data the node takes. None if there is no such owner, or its data is lost.
    pub predecessor: Option<NodeId>,
    /// The owners that are read if there is no predecessor, or if it cannot read the range.
    pub quorum: Quorum,
}

/// Owners of before of which so many are read that no write at `quorum` or `local_quorum` is missed.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Quorum {
    /// The owners whose data is not lost, without the receiver. Those of the receiver's data centre come first.
    pub owners: Vec<NodeId>,
    /// Number of `owners` that must be read. There may be fewer, if data is lost.
    pub need: usize,
    /// Number of `owners` in the receiver's data centre.
    pub local: usize,
    /// Number of these that must be among those that are read; at most `local` and `need`.
    pub local_need: usize,
}

impl Arrival {
    /// The owners that hold the data, in the order in which they are chosen.
    pub fn sources(&self) -> &[NodeId] {
        if self.predecessor.is_some() { self.predecessor.as_slice() } else { &self.quorum.owners }
    }

    /// Number of `sources` that must be read.
    pub fn need(&self) -> usize {
        if self.predecessor.is_some() { 1 } else { self.quorum.need }
    }

    /// The owners to read, of those that are usable; or one that is needed and is not.
    pub fn choose(&self, is_usable: impl Fn(NodeId) -> bool) -> Result<Vec<NodeId>, NodeId> {
        match self.predecessor {
            Some(node) if is_usable(node) => Ok(vec![node]),
            Some(node) => Err(node),
            None => self.quorum.choose(is_usable),
        }
    }
}

impl Quorum {
    /// As `Arrival::choose`. If data was lost, all owners that are left are read.
    pub fn choose(&self, is_usable: impl Fn(NodeId) -> bool) -> Result<Vec<NodeId>, NodeId> {
        let first = |owners: &[NodeId], need: usize| {
            let (here, away): (Vec<NodeId>, Vec<NodeId>) = owners.iter().partition(|owner| is_usable(**owner));
            match away.first() {
                Some(away) if here.len() < need => Err(*away),
                Some(_) | None => Ok(here.into_iter().take(need).collect::<Vec<_>>()),
            }
        };
        first(&self.owners[..self.local], self.local_need)?;
        first(&self.owners, self.need)
    }
}

/// An owner that must fetch a key, and the owner that goes whose data it takes.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Successor {
    node: NodeId,
    predecessor: Option<NodeId>,
}

impl Ring {
    /// The ranges that owners must fetch in the present phases, by partition.
    pub fn arrivals(&self) -> Vec<Arrival> {
        self.arrivals_in(|phase| if let Phase::Both { since } = phase { Some(since) } else { None })
    }

    /// The ranges that owners must fetch until the end of the transfer. `Arrival::since` is not known for all of them.
    pub fn arrivals_left(&self) -> Vec<Arrival> {
        self.arrivals_in(|phase| match phase {
            Phase::Old => Some(0),
            Phase::Both { since } => Some(since),
            Phase::New => None,
        })
    }

    /// The nodes that must fetch a key with these owners. One may be named more than once.
    /// `arrivals` is exact also after a replacement during a move between data centres.
    pub fn receivers(&self, sets: &OwnerSets) -> impl Iterator<Item = NodeId> {
        self.receivers_from(sets, self.transfer.as_ref().map_or(&[], |transfer| &transfer.before))
    }

    /// The nodes that fetch a key's data, without lost ones. `places` are the key's `former_places`.
    pub(crate) fn receivers_from(&self, sets: &OwnerSets, places: &[RingNode]) -> impl Iterator<Item = NodeId> {
        self.successors(sets, places).into_iter().map(|successor| successor.node).filter(|node| !self.is_lost(*node))
    }

    /// The data that has not moved yet and would go to a lost member.
    pub(crate) fn arrivals_at_lost(&self) -> Vec<Arrival> {
        let mut unmoved = self.all_arrivals_in(|phase| (phase != Phase::New).then_some(0));
        unmoved.retain(|arrival| self.is_lost(arrival.node));
        unmoved
    }

    fn arrivals_in(&self, since: impl Fn(Phase) -> Option<u64>) -> Vec<Arrival> {
        let mut arrivals = self.all_arrivals_in(since);
        arrivals.retain(|arrival| !self.is_lost(arrival.node));
        arrivals
    }

    /// The arrivals in the phases for which `since` is Some, those at lost members included.
    fn all_arrivals_in(&self, since: impl Fn(Phase) -> Option<u64>) -> Vec<Arrival> {
        let phases = self.transfer.iter().flat_map(|transfer| &transfer.phases);
        let mut arrivals = Vec::new();
        for (partition, phase) in (0u32..).zip(phases) {
            let Some(since) = since(*phase) else { continue };
            for range in self.segments(partition) {
                let places = self.former_places(range.through);
                for (keyspace, settings) in &self.keyspaces {
                    let sets = self.owner_sets(settings, range.through);
                    arrivals.extend(self.successors(&sets, places).into_iter().map(
                        |Successor { node, predecessor }| {
                            let (keyspace, quorum) = (keyspace.clone(), self.quorum(&sets, places, node));
                            Arrival { node, partition, since, keyspace, range, predecessor, quorum }
                        },
                    ));
                }
            }
        }
        arrivals
    }

    fn quorum(&self, OwnerSets { before, after }: &OwnerSets, places: &[RingNode], receiver: NodeId) -> Quorum {
        let is_local =
            |node: &NodeId| self.dc_before(*node, places) == self.node(receiver).map(|node| node.dc.as_str());
        let (near, far): (Vec<NodeId>, Vec<NodeId>) = before.iter().copied().partition(is_local);
        // A majority of n owners and any n − ⌊n/2⌋ of them share one. The receiver has what it stores itself.
        let need_of = |owners: &[NodeId]| owners.len().div_ceil(2) - usize::from(owners.contains(&receiver));
        let mut need = need_of(before);
        if planted(Mutant::LostOwnerCopiedFromOne) {
            need = 1;
        }
        let is_source = |node: &&NodeId| **node != receiver && !self.is_lost(**node);
        let local = near.iter().filter(is_source).count();
        let owners = near.iter().chain(&far).filter(is_source).copied().collect();
        // Local quorums lose nothing where the receiver and all its neighbours stay.
        let is_unchanged = near.contains(&receiver) && near.iter().all(|node| after.contains(node));
        let local_need = if is_unchanged { 0 } else { need_of(&near).min(local).min(need) };
        Quorum { owners, need, local, local_need }
    }

    /// Each new owner takes the place of one that goes, of its own data centre if possible. It copies that one, so each
    /// write has as many owners as before, whatever its level was. If more owners go than come, a write may be at those
    /// alone, so all owners of after take what they hold.
    fn successors(&self, OwnerSets { before, after }: &OwnerSets, places: &[RingNode]) -> Vec<Successor> {
        let mut gone: Vec<NodeId> = before.iter().copied().filter(|node| !after.contains(node)).collect();
        let new = after.iter().copied().filter(|node| !before.contains(node));
        let mut successors: Vec<Successor> = new.map(|node| Successor { node, predecessor: None }).collect();
        // A data centre with replicas before and after has local quorums to keep, which a copy across its border does not.
        let keeps_replicas = |dc: Option<&str>| {
            before.iter().any(|node| self.dc_before(*node, places) == dc)
                && after.iter().any(|node| self.dc_after(*node) == dc)
        };
        for is_near in [true, false] {
            for successor in successors.iter_mut().filter(|successor| successor.predecessor.is_none()) {
                let dc = self.dc_after(successor.node);
                let fits = |old: &NodeId| {
                    self.dc_before(*old, places) == dc
                        || !(is_near || keeps_replicas(dc) || keeps_replicas(self.dc_before(*old, places)))
                };
                successor.predecessor = gone.iter().position(fits).map(|at| gone.remove(at));
            }
        }
        if planted(Mutant::LeaversNotCopied) {
            gone.clear();
        }
        for &node in after {
            successors.extend(gone.iter().map(|&old| Successor { node, predecessor: Some(old) }));
        }
        for successor in &mut successors {
            successor.predecessor.take_if(|old| self.is_lost(*old));
        }
        successors.dedup();
        successors
    }

    pub(crate) fn dc_after(&self, node: NodeId) -> Option<&str> {
        self.node(node).map(|node| node.dc.as_str())
    }

    pub(crate) fn dc_before<'a>(&'a self, node: NodeId, places: &'a [RingNode]) -> Option<&'a str> {
        places.iter().find(|place| place.id == node).or(self.node(node)).map(|node| node.dc.as_str())
    }
}
