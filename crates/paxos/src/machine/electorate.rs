//! The voters of a partition, and which of them are a quorum. Fallbacks are never among them.

use crate::{
    Serial,
    mutant::{Mutant, planted},
};
use kula_placement::{KeyspaceSettings, Phase, Ring};
use kula_types::{NodeId, Token};

pub struct Electorate {
    /// The owners of which a majority is needed: those of before and those of after while the partition moves.
    pub sets: Vec<Vec<NodeId>>,
    /// The members of `sets` that are not given up, each once.
    pub voters: Vec<NodeId>,
    /// Whether owners in other data centres need the mutation too.
    pub has_other_owners: bool,
    /// Whether all voters of a set may stand for its majority. A sweep needs that, or a set that has lost half of its
    /// votes could never get them back.
    pub is_for_sweep: bool,
}

/// A voter that has answered, or may still do so.
#[derive(Clone, Copy)]
pub struct Voter {
    pub node: NodeId,
    pub has_lost_votes: bool,
}

impl Electorate {
    pub fn new(ring: &Ring, settings: &KeyspaceSettings, token: Token, me: NodeId, serial: Serial) -> Electorate {
        let list = ring.owners(settings, token);
        let voting = |mut owners: Vec<NodeId>, is_before: bool| {
            let before = ring.former_places(token).iter().filter(|_| is_before);
            let dc = |id: NodeId| before.clone().find(|node| node.id == id).or(ring.node(id)).map(|node| &node.dc);
            owners.retain(|owner| serial == Serial::Global || dc(*owner) == dc(me));
            owners
        };
        let sets = match list.sets {
            Some(sets) => vec![voting(sets.before, true), voting(sets.after, false)],
            None => vec![voting(list.owners.clone(), ring.phase(token) == Phase::Old)],
        };
        let owners = list.owners.into_iter().filter(|owner| !ring.is_lost(*owner));
        let (voters, others): (Vec<_>, Vec<_>) = owners.partition(|owner| sets.iter().any(|set| set.contains(owner)));
        Electorate { sets, voters, has_other_owners: !others.is_empty(), is_for_sweep: false }
    }

    pub fn is_quorum(&self, voters: impl Iterator<Item = Voter> + Clone) -> bool {
        let mut sets = &self.sets[..];
        if planted(Mutant::NewOwnersNotCounted) {
            sets = &sets[..1];
        }
        if planted(Mutant::OneVoteSuffices) {
            return voters.count() > 0;
        }
        sets.iter().all(|set| {
            let members = voters.clone().filter(|voter| set.contains(&voter.node));
            let is_majority = 2 * members.clone().filter(|voter| voter.counts()).count() > set.len();
            is_majority
                || (self.is_for_sweep && members.count() == set.iter().filter(|it| self.voters.contains(it)).count())
        })
    }

    /// Whether the partition is moving to other voters.
    pub fn changes(&self) -> bool {
        self.sets.iter().flatten().any(|voter| self.sets.iter().any(|set| !set.contains(voter)))
    }

    /// The size of the largest majority, for errors.
    pub fn need(&self) -> usize {
        self.sets.iter().map(|set| set.len() / 2 + 1).max().unwrap_or(1)
    }
}

impl Voter {
    pub fn counts(self) -> bool {
        if planted(Mutant::LostVotesCount) {
            return true;
        }
        !self.has_lost_votes
    }
}
