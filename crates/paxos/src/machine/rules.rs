//! The rules of one register (Lamport, "Paxos Made Simple", section 2.2), and those of its proposals.

use crate::{
    limits,
    mutant::{Mutant, planted},
};
use kula_wire::verbs::paxos::{Ballot, Proposal, Refusal, Register, Vote};

/// Refuses a ballot of another epoch or ring. Both are durable and only rise, so a sweep under a new one meets every
/// promise and vote that this replica will ever give under an old one.
pub fn admit(ballot: Ballot, mut epoch: u32, mut ring_version: u64) -> Result<(), Refusal> {
    if planted(Mutant::OldEpochServed) {
        epoch = epoch.min(ballot.epoch);
    }
    if planted(Mutant::OldRingServed) {
        ring_version = ring_version.min(ballot.ring_version);
    }
    same_version(ballot.epoch, epoch).and(same_version(ballot.ring_version, ring_version))
}

pub fn same_version<T: Ord + Copy>(of_proposer: T, own: T) -> Result<(), Refusal> {
    match of_proposer.cmp(&own) {
        std::cmp::Ordering::Less => Err(Refusal::Stale),
        std::cmp::Ordering::Equal => Ok(()),
        std::cmp::Ordering::Greater => Err(Refusal::Behind),
    }
}

/// The part of a register that a prepare writes. No ballot is promised twice, so none has two proposals.
pub fn promise(register: &Register, ballot: Ballot) -> Result<Register, Refusal> {
    if ballot <= register.promised {
        return Err(Refusal::Outbid(register.promised));
    }
    Ok(Register { promised: ballot, ..Register::default() })
}

/// The part that an accept writes.
pub fn accept(register: &Register, vote: Vote) -> Result<Register, Refusal> {
    let mut promised = register.promised;
    if planted(Mutant::AcceptsAnyBallot) {
        promised = Ballot::default();
    }
    if vote.ballot < promised {
        return Err(Refusal::Outbid(promised));
    }
    Ok(Register { vote: Some(vote), ..Register::default() })
}

/// The part that a commit writes. A replica that missed the accept may take the vote, because it is decided.
pub fn commit(register: &Register, vote: Vote) -> Register {
    Register { committed: vote.ballot, vote: (vote.ballot > voted(register)).then_some(vote), ..Register::default() }
}

/// Adds a written part to the register of the same replica.
pub fn add(register: &mut Register, part: Register) {
    register.promised = register.promised.max(part.promised).max(voted(&part));
    register.committed = register.committed.max(part.committed);
    if voted(&part) > voted(register) {
        register.vote = part.vote;
    }
}

/// Drops the state of the epochs before a fence, as compaction will.
pub fn forget_below(register: &mut Register, fenced: u32) {
    register.vote.take_if(|vote| vote.ballot.epoch < fenced);
    for ballot in [&mut register.promised, &mut register.committed].into_iter().filter(|ballot| ballot.epoch < fenced) {
        *ballot = Ballot::default();
    }
}

/// The ballot of the vote; the lowest one if there is none.
pub fn voted(register: &Register) -> Ballot {
    register.vote.as_ref().map(|vote| vote.ballot).unwrap_or_default()
}

/// Whether the register must be decided anew before the fence of this epoch. An old mutation under a new ballot counts
/// even if it is committed here: its other voters may have been swept before they accepted it.
pub fn holds_up_seal(register: &Register, epoch: u32) -> bool {
    if planted(Mutant::SealNotSwept) {
        return false;
    }
    register.vote.as_ref().is_some_and(|Vote { ballot, proposal }| {
        let is_old = proposal.mutation.is_some() && proposal.origins.last().is_some_and(|origin| origin.epoch < epoch);
        register.committed != *ballot || (is_old && ballot.epoch >= epoch)
    })
}

/// Whether the register has state, and no decision that the voters of this ring or a later one have made.
pub fn predates_ring(register: &Register, ring_version: u64) -> bool {
    *register != Register::default() && register.committed.ring_version < ring_version
}

/// The proposal that the highest vote among these registers has; an empty one if there is none.
pub fn latest<'a>(registers: impl Iterator<Item = &'a Register>, fenced: u32) -> Proposal {
    let vote = registers.filter_map(|register| register.vote.as_ref()).max_by_key(|vote| vote.ballot);
    let first = || Proposal { forgotten: Ballot { epoch: fenced, ..Ballot::default() }, ..Proposal::default() };
    vote.map_or_else(first, |vote| vote.proposal.clone())
}

/// Records that the proposal's mutation was made under this ballot.
pub fn add_origin(proposal: &mut Proposal, origin: Ballot) {
    proposal.origins.retain(|earlier| earlier.proposer != origin.proposer);
    if proposal.origins.len() >= limits::ORIGINS_MAX {
        proposal.forgotten = proposal.forgotten.max(proposal.origins.remove(0));
    }
    proposal.origins.push(origin);
}
