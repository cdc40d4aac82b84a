//! The Paxos proposer: gets this node's change decided as the next version, on top of whatever others committed first.
//!
//! An attempt has the two phases of Paxos. First a majority promises, and each member reports the ring that it accepted
//! before, if any. Then the proposer asks all members to accept the reported ring with the highest ballot, or its own
//! ring if none was reported. A proposer that had to complete another node's ring tries its own change again for the
//! next version. After a conflict with another proposer there is a random wait. A change that makes no difference is
//! answered after the first phase, which shows that no member of a majority has a newer ring. Members that have lost votes count
//! differently (`ProposalRound::is_quorum`).

use super::{AfterVote, CommitId, Effect, Machine, PeerMessage, Reason, WaitingChange};
use crate::{LostVotes, RingChange, RingError, limits, state};
use kula_placement::Ring;
use kula_types::{Mono, NodeId};
use kula_wire::verbs::ring::{Accept, Accepted, Ballot, Prepare, Prepared, Rejection, Vote};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The sender of an answer, and the round of Paxos that it answers.
pub(super) struct AnswerHeader {
    pub from: NodeId,
    pub version: u64,
    pub ballot: Ballot,
}

/// The origin of a request for a change.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Requester {
    Commit(CommitId),
    /// This node itself (`Machine::update_myself`).
    Myself,
    /// `Machine::conclude`, which tries again if it fails.
    Conclusion,
}

pub(super) struct Proposal {
    by: Requester,
    change: RingChange,
    began: Mono,
    deadline: Mono,
    attempts: u32,
    stage: Stage,
    round: ProposalRound,
    /// The ring with this change, once this node has accepted it. From then on the ring may become the decided one,
    /// until its version is decided otherwise.
    ours: Option<Arc<Ring>>,
    /// Largest number of members that answered in one attempt, this one included.
    answered: usize,
}

enum Stage {
    /// The next attempt is due.
    Due,
    /// This node's own promise is being stored.
    Promising,
    /// Members that promised, with what each had accepted before.
    Preparing {
        promised: BTreeMap<NodeId, Option<Vote>>,
    },
    /// This node's own vote is being stored. `own` is true if the ring contains this node's change, and false if it is
    /// another proposer's.
    Voting {
        own: bool,
    },
    Accepting {
        ring: Arc<Ring>,
        accepted: BTreeSet<NodeId>,
    },
    /// The decided ring is being stored.
    Deciding,
    BackingOff {
        until: Mono,
    },
}

/// One attempt to get a ring decided.
struct ProposalRound {
    ballot: Ballot,
    until: Mono,
    /// Members with a vote that answered, this node included.
    answered: BTreeSet<NodeId>,
    /// Members that refused or did not answer.
    failed: BTreeSet<NodeId>,
    /// Members that were behind and have been sent the current ring.
    updated: BTreeSet<NodeId>,
    /// Members that may have lost earlier promises and votes, this node included.
    after_loss: BTreeSet<NodeId>,
}

impl ProposalRound {
    /// Whether these members decide a phase: a majority of the voters that have lost no votes, or all voters. Either shares a
    /// member with every earlier majority, and that member remembers its vote unless all of them have lost theirs.
    fn is_quorum<'a>(&self, members: impl Iterator<Item = &'a NodeId> + Clone, voters: usize) -> bool {
        members.clone().count() == voters
            || members.filter(|member| !self.after_loss.contains(member)).count() > voters / 2
    }
}

impl Machine {
    /// Begins a change. Returns an error if its deadline has passed already.
    pub(super) fn propose(
        &mut self,
        now: Mono,
        roll: f64,
        WaitingChange { by, change, deadline }: WaitingChange,
        effects: &mut Vec<Effect>,
    ) -> Option<Result<Arc<Ring>, RingError>> {
        if now >= deadline {
            return Some(Err(RingError::Contested));
        }
        effects.push(Effect::Wake { after: deadline.since(now) });
        let round = self.round(now, roll);
        self.proposal = Some(Proposal {
            by,
            change,
            began: now,
            deadline,
            attempts: 0,
            stage: Stage::Due,
            round,
            ours: None,
            answered: 0,
        });
        self.attempt(now, roll);
        None
    }

    /// Lets the deadline of the current proposal pass now.
    pub(super) fn expire_proposal(&mut self, now: Mono) {
        if let Some(proposal) = &mut self.proposal {
            proposal.deadline = now;
        }
    }

    fn round(&self, now: Mono, roll: f64) -> ProposalRound {
        let has_lost_votes = self.acceptor.has_lost_votes();
        // A node that has forgotten its own ballots skips a random number of rounds, so that it uses none of them again.
        #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the product lies within u32")]
        let skipped = if has_lost_votes { (roll.clamp(0.0, 1.0) * f64::from(u32::MAX)) as u64 } else { 0 };
        ProposalRound {
            ballot: Ballot { round: self.round_highest.saturating_add(1 + skipped), node: self.me.id },
            until: now.after(limits::REQUEST_TIMEOUT),
            answered: self.is_voter().then_some(self.me.id).into_iter().collect(),
            failed: BTreeSet::new(),
            updated: BTreeSet::new(),
            after_loss: has_lost_votes.then_some(self.me.id).into_iter().collect(),
        }
    }

    /// Continues the current proposal: the next attempt, a timeout, or its end.
    pub(super) fn go_on_with_proposal(&mut self, now: Mono, roll: f64, effects: &mut Vec<Effect>) {
        let Some(proposal) = &self.proposal else { return };
        let is_late = now >= proposal.round.until;
        match proposal.stage {
            _ if self.fenced || now >= proposal.deadline => self.give_up(now, effects),
            Stage::Due => self.attempt(now, roll),
            Stage::BackingOff { until } if now >= until => match self.missing_majority(now) {
                Some(error) => self.finish(now, Err(error), effects),
                None => self.attempt(now, roll),
            },
            Stage::Preparing { .. } | Stage::Accepting { .. } if is_late => self.back_off(now, roll, effects),
            Stage::Preparing { .. } | Stage::Accepting { .. } | Stage::BackingOff { .. } => (),
            Stage::Promising | Stage::Voting { .. } | Stage::Deciding => panic!("the disk has not answered"),
        }
    }

    /// The error for a change that lacks a majority: too few voters answered the last attempt or are up by gossip. A
    /// change that was put to the vote gets no such error, because only further attempts can tell whether it was
    /// decided.
    fn missing_majority(&self, now: Mono) -> Option<RingError> {
        let Proposal { ours: None, began, round, .. } = self.proposal.as_ref()? else { return None };
        // A node that has just started has not met the members yet.
        let is_early = now.since(*began) < limits::MAJORITY_AWAITED || now.since(self.began?) < limits::SETTLE;
        let is_present = |voter: &&NodeId| round.answered.contains(voter) || self.is_up(**voter);
        let (need, answered) = (self.majority(), self.ring.voters().iter().filter(is_present).count());
        (!is_early && answered < need).then_some(RingError::NoMajority { need, answered })
    }

    /// Begins an attempt by storing this node's own promise, so that no ballot is ever used twice.
    fn attempt(&mut self, now: Mono, roll: f64) {
        let round = self.round(now, roll);
        let Ok(acceptor) = self.acceptor.prepare(round.ballot) else {
            panic!("a ballot of a round above all that were met is above all promises")
        };
        if let Some(proposal) = &mut self.proposal {
            (proposal.round, proposal.stage) = (round, Stage::Promising);
            self.store_ballots(acceptor, AfterVote::AskToPrepare);
        }
    }

    pub(super) fn ask_to_prepare(&mut self, now: Mono, roll: f64, effects: &mut Vec<Effect>) {
        let own_vote = (self.me.id, self.acceptor.vote.clone());
        let (others, is_voter) = (self.others(), self.is_voter());
        let Some(proposal) = &mut self.proposal else { return };
        proposal.stage = Stage::Preparing { promised: is_voter.then_some(own_vote).into_iter().collect() };
        for to in others {
            self.send_prepare(to, effects);
        }
        effects.push(Effect::Wake { after: limits::REQUEST_TIMEOUT });
        self.check_round(now, roll, effects);
    }

    pub(super) fn ask_to_accept(&mut self, now: Mono, roll: f64, ring: Arc<Ring>, effects: &mut Vec<Effect>) {
        let (others, me) = (self.others(), self.is_voter().then_some(self.me.id));
        let Some(proposal) = &mut self.proposal else { return };
        if let Stage::Voting { own: true } = proposal.stage {
            proposal.ours = Some(ring.clone());
        }
        proposal.stage = Stage::Accepting { ring, accepted: me.into_iter().collect() };
        proposal.round.until = now.after(limits::REQUEST_TIMEOUT);
        proposal.round.failed.clear();
        for to in others {
            self.send_accept(to, effects);
        }
        effects.push(Effect::Wake { after: limits::REQUEST_TIMEOUT });
        self.check_round(now, roll, effects);
    }

    fn send_prepare(&self, to: NodeId, effects: &mut Vec<Effect>) {
        if let Some(Proposal { round, .. }) = &self.proposal {
            let (cluster, version) = (self.ring.cluster, self.ring.decree() + 1);
            let message = PeerMessage::Prepare(Prepare { cluster, version, ballot: round.ballot });
            effects.push(Effect::Send { to, message });
        }
    }

    /// Sends the ring that this node itself has accepted.
    fn send_accept(&mut self, to: NodeId, effects: &mut Vec<Effect>) {
        if let Some(Vote { ballot, ring }) = self.acceptor.vote.clone() {
            let (cluster, version) = (self.ring.cluster, self.ring.decree() + 1);
            let ring = self.patches.pack(ring.0, self.ring.decree()).into();
            let message = PeerMessage::Accept(Accept { cluster, version, ballot, ring });
            effects.push(Effect::Send { to, message });
        }
    }

    pub(super) fn prepared(
        &mut self,
        now: Mono,
        roll: f64,
        AnswerHeader { from, version, ballot }: AnswerHeader,
        answer: Option<Prepared>,
        effects: &mut Vec<Effect>,
    ) {
        if !self.is_of_this_round(from, version, ballot) {
            return;
        }
        let Some(Proposal { stage, round, answered, .. }) = &mut self.proposal else { return };
        let Stage::Preparing { promised } = stage else {
            // Dead members fail an attempt before the live ones have synced their promises.
            if let (Stage::BackingOff { .. }, Some(Prepared::Promised { .. })) = (stage, answer) {
                round.answered.insert(from);
                *answered = (*answered).max(round.answered.difference(&round.after_loss).count());
            }
            return;
        };
        if let Some(Prepared::PromisedAfterLoss { .. }) = answer {
            round.after_loss.insert(from);
            self.peers_after_loss.insert(from);
        }
        match answer {
            None => drop(round.failed.insert(from)),
            Some(Prepared::Promised { vote } | Prepared::PromisedAfterLoss { vote }) => {
                round.answered.insert(from);
                promised.insert(from, vote);
            }
            Some(Prepared::No(objection)) => {
                if self.objected(from, objection, effects) {
                    self.send_prepare(from, effects);
                }
            }
        }
        self.check_round(now, roll, effects);
    }

    pub(super) fn accepted(
        &mut self,
        now: Mono,
        roll: f64,
        AnswerHeader { from, version, ballot }: AnswerHeader,
        answer: Option<Accepted>,
        effects: &mut Vec<Effect>,
    ) {
        if !self.is_of_this_round(from, version, ballot) {
            return;
        }
        let Some(Proposal { stage: Stage::Accepting { accepted, .. }, round, .. }) = &mut self.proposal else { return };
        if answer == Some(Accepted::YesAfterLoss) {
            round.after_loss.insert(from);
            self.peers_after_loss.insert(from);
        }
        match answer {
            None => drop(round.failed.insert(from)),
            Some(Accepted::Yes | Accepted::YesAfterLoss) => {
                round.answered.insert(from);
                accepted.insert(from);
            }
            Some(Accepted::No(objection)) => {
                if self.objected(from, objection, effects) {
                    self.send_accept(from, effects);
                }
            }
        }
        self.check_round(now, roll, effects);
    }

    fn is_of_this_round(&self, from: NodeId, version: u64, ballot: Ballot) -> bool {
        let round = self.proposal.as_ref().map(|proposal| proposal.round.ballot);
        version == self.ring.decree() + 1 && round == Some(ballot) && self.ring.voters().contains(&from)
    }

    /// Handles a member's refusal. Returns whether to ask that member again.
    fn objected(&mut self, from: NodeId, objection: Rejection, effects: &mut Vec<Effect>) -> bool {
        let Some(Proposal { round, .. }) = &mut self.proposal else { return false };
        round.answered.insert(from);
        match objection {
            Rejection::Promised { ballot } => {
                round.failed.insert(from);
                self.round_highest = self.round_highest.max(ballot.round);
            }
            Rejection::Decided { ring } => {
                round.failed.insert(from);
                self.received(from, &ring.0, effects);
            }
            // The ring reaches the member before the repeated request does, because both use the same connection.
            Rejection::Behind { have } if round.updated.insert(from) => {
                self.send_to(from, have, effects);
                return true;
            }
            Rejection::Behind { .. } | Rejection::Stranger | Rejection::NotKept => {
                round.failed.insert(from);
            }
        }
        false
    }

    fn check_round(&mut self, now: Mono, roll: f64, effects: &mut Vec<Effect>) {
        // A newer ring is being stored, which ends this attempt.
        if self.storing.is_some() {
            return;
        }
        let voters = self.ring.voters();
        let Some(proposal) = &mut self.proposal else { return };
        let round = &proposal.round;
        proposal.answered = proposal.answered.max(round.answered.difference(&round.after_loss).count());
        let is_hopeless = !round.is_quorum(voters.iter().filter(|voter| !round.failed.contains(voter)), voters.len());
        match &proposal.stage {
            Stage::Preparing { promised } if round.is_quorum(promised.keys(), voters.len()) => {
                let votes = promised.values().flatten();
                let last = votes.max_by_key(|vote| vote.ballot).cloned();
                self.choose(now, roll, last, effects);
            }
            Stage::Accepting { ring, accepted } if round.is_quorum(accepted.iter(), voters.len()) => {
                let ring = ring.clone();
                proposal.stage = Stage::Deciding;
                if ring.node(self.me.id).is_none() || ring.is_lost(self.me.id) {
                    // This node ends with this ring, and keeps the last one in which it served.
                    self.send_to_all(&self.ring.clone(), &ring, effects);
                    self.finish(now, Ok(ring.clone()), effects);
                    if ring.is_lost(self.me.id) {
                        return self.given_up(ring.version, effects);
                    }
                    return self.removed(ring.version, effects);
                }
                self.store(ring, Reason::Decided);
            }
            Stage::Preparing { .. } | Stage::Accepting { .. } if is_hopeless => self.back_off(now, roll, effects),
            Stage::Preparing { .. } | Stage::Accepting { .. } => (),
            Stage::Due | Stage::Promising | Stage::Voting { .. } | Stage::Deciding | Stage::BackingOff { .. } => (),
        }
    }

    /// Chooses the ring to propose after a majority promised: the accepted one with the highest ballot, because it may
    /// be decided already. If none was accepted, the ring with this node's own change.
    fn choose(&mut self, now: Mono, roll: f64, last: Option<Vote>, effects: &mut Vec<Effect>) {
        let Some(proposal) = &mut self.proposal else { return };
        let (ring, own) = match last {
            Some(vote) => match self.patches.unpack(&vote.ring.0).map(|bytes| state::from_bytes(&bytes)) {
                Ok(Ok(ring)) if ring.decree() == self.ring.decree() + 1 => (ring, false),
                // Members check a ring before they vote for it, so an invalid one is forged.
                Ok(_) | Err(_) => return self.back_off(now, roll, effects),
            },
            None => match proposal.change.apply(&self.ring) {
                Ok(Some(next)) => (next, true),
                Ok(None) => return self.finish(now, Ok(self.ring.clone()), effects),
                Err(error) => return self.finish(now, Err(error), effects),
            },
        };
        let bytes = match state::to_bytes(&ring) {
            Ok(bytes) if bytes.len() <= limits::RING_BYTES_MAX => bytes,
            Ok(bytes) => {
                let error = RingError::TooLarge { bytes: bytes.len(), max: limits::RING_BYTES_MAX };
                return self.finish(now, Err(error), effects);
            }
            Err(error) => return self.finish(now, Err(error), effects),
        };
        match self.acceptor.accept(proposal.round.ballot, bytes) {
            Ok(mut acceptor) => {
                // No member of a quorum has voted on this version, so no later one has been put to the vote.
                if own && acceptor.has_lost_votes() {
                    acceptor.lost_votes = Some(LostVotes::OfThisVersion);
                }
                proposal.stage = Stage::Voting { own };
                self.store_ballots(acceptor, AfterVote::AskToAccept(Arc::new(ring)));
            }
            // This node promised a higher ballot to another proposer meanwhile.
            Err(promised) => {
                self.round_highest = self.round_highest.max(promised.round);
                self.back_off(now, roll, effects);
            }
        }
    }

    pub(super) fn own_vote_failed(&mut self, now: Mono, roll: f64, error: RingError, effects: &mut Vec<Effect>) {
        match &self.proposal {
            Some(proposal) if proposal.ours.is_none() || error.fences() => self.finish(now, Err(error), effects),
            Some(_) | None => self.back_off(now, roll, effects),
        }
    }

    fn back_off(&mut self, now: Mono, roll: f64, effects: &mut Vec<Effect>) {
        let Some(proposal) = &mut self.proposal else { return };
        let doubled = limits::BACKOFF_FIRST.saturating_mul(1 << proposal.attempts.min(8));
        let after = doubled.min(limits::BACKOFF_MAX).mul_f64(0.5 + roll.clamp(0.0, 1.0));
        proposal.attempts += 1;
        proposal.stage = Stage::BackingOff { until: now.after(after) };
        effects.push(Effect::Wake { after });
    }

    /// Handles a new ring in force during a proposal: either the ring contains this node's change, or the change is
    /// tried again on top of it.
    pub(super) fn ring_changed(&mut self, now: Mono, is_new_version: bool, effects: &mut Vec<Effect>) {
        let Some(mut proposal) = self.proposal.take() else { return };
        let answer = match (proposal.ours.take(), proposal.change.apply(&self.ring)) {
            _ if proposal.change == RingChange::Conclude => Some(Ok(self.ring.clone())),
            (ours, next) if let RingChange::Statements { id, after, .. } = proposal.change => {
                match self.ring.statements().has_decided(id, after) {
                    Some(true) => Some(Ok(self.ring.clone())),
                    None if ours.is_some() => {
                        Some(Err(RingError::Undecided { need: self.majority(), answered: proposal.answered }))
                    }
                    Some(false) | None => next.err().map(Err),
                }
            }
            (Some(ours), _) if *ours == *self.ring => Some(Ok(self.ring.clone())),
            // The version that this change was proposed for was skipped here, so nobody can tell whether the change was
            // decided and then undone.
            (Some(ours), Ok(Some(_)) | Err(_)) if ours.version < self.ring.version => {
                Some(Err(RingError::Undecided { need: self.majority(), answered: proposal.answered }))
            }
            (_, Err(error)) => Some(Err(error)),
            _ if proposal.change == RingChange::Renew && is_new_version && !self.acceptor.has_lost_votes() => {
                Some(Ok(self.ring.clone()))
            }
            (_, Ok(_)) => None,
        };
        match answer {
            Some(answer) => self.answer(proposal.by, now, answer, effects),
            None => {
                proposal.stage = Stage::Due;
                self.proposal = Some(proposal);
            }
        }
    }

    /// Ends a change whose deadline has passed, or any change after the disk failed.
    fn give_up(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        let need = self.majority();
        let Some(Proposal { ours, answered, .. }) = &self.proposal else { return };
        let answered = *answered;
        let error = match ours {
            Some(_) => RingError::Undecided { need, answered },
            None if self.fenced => RingError::Fenced,
            None if answered < need => RingError::NoMajority { need, answered },
            None => RingError::Contested,
        };
        self.finish(now, Err(error), effects);
    }

    pub(super) fn finish(&mut self, now: Mono, answer: Result<Arc<Ring>, RingError>, effects: &mut Vec<Effect>) {
        if let Some(proposal) = self.proposal.take() {
            self.answer(proposal.by, now, answer, effects);
        }
    }
}
