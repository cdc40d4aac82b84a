//! This member's votes on the proposals of others. Each vote is durable before it is sent.

use super::{AfterVote, Effect, Machine, PeerReply, RequestId};
use crate::{NotAdopted, adopt, state};
use kula_fault::{Site, buggify};
use kula_placement::Ring;
use kula_types::{ClusterId, NodeId};
use kula_wire::verbs::ring::{Accept, Accepted, Ballot, Prepare, Prepared, Rejection, Vote};

impl Machine {
    pub(super) fn asked_to_prepare(
        &mut self,
        id: RequestId,
        from: NodeId,
        prepare: &Prepare,
        effects: &mut Vec<Effect>,
    ) {
        let Prepare { cluster, version, ballot } = *prepare;
        let outcome = match self.objection(from, cluster, version, ballot, effects) {
            Some(objection) => Err(objection),
            None => self.acceptor.prepare(ballot).map_err(|ballot| Rejection::Promised { ballot }),
        };
        let acceptor = match outcome {
            Ok(acceptor) => acceptor,
            Err(objection) => {
                effects.push(Effect::Reply { id, reply: PeerReply::Prepared(Prepared::No(objection)) });
                return;
            }
        };
        let packed = |vote: Vote| Vote { ring: self.patches.pack(vote.ring.0, self.ring.decree()).into(), ..vote };
        let vote = acceptor.vote.clone().map(packed);
        let promise = match acceptor.lost_votes {
            None => Prepared::Promised { vote },
            Some(_) => Prepared::PromisedAfterLoss { vote },
        };
        let reply = PeerReply::Prepared(promise);
        // The same promise is durable already.
        if acceptor == self.acceptor {
            effects.push(Effect::Reply { id, reply });
            return;
        }
        self.store_ballots(acceptor, AfterVote::Reply(id, reply));
    }

    pub(super) fn asked_to_accept(&mut self, id: RequestId, from: NodeId, accept: Accept, effects: &mut Vec<Effect>) {
        let Accept { cluster, version, ballot, ring } = accept;
        let outcome = match self.objection(from, cluster, version, ballot, effects) {
            Some(objection) => Err(objection),
            None => match self.patches.unpack(&ring.0).ok().filter(|ring| self.could_be_next(ring)) {
                Some(ring) => self.acceptor.accept(ballot, ring).map_err(|ballot| Rejection::Promised { ballot }),
                None => Err(Rejection::Stranger),
            },
        };
        let reply =
            PeerReply::Accepted(if self.acceptor.has_lost_votes() { Accepted::YesAfterLoss } else { Accepted::Yes });
        match outcome {
            Ok(acceptor) if acceptor == self.acceptor => effects.push(Effect::Reply { id, reply }),
            Ok(acceptor) => self.store_ballots(acceptor, AfterVote::Reply(id, reply)),
            Err(objection) => {
                effects.push(Effect::Reply { id, reply: PeerReply::Accepted(Accepted::No(objection)) });
            }
        }
    }

    /// Reason why this node cannot vote on this version at all, regardless of its promises.
    fn objection(
        &mut self,
        from: NodeId,
        cluster: ClusterId,
        version: u64,
        ballot: Ballot,
        effects: &mut Vec<Effect>,
    ) -> Option<Rejection> {
        let next = self.ring.decree() + 1;
        if self.fenced || buggify(Site::BallotNotKept) {
            return Some(Rejection::NotKept);
        }
        if !self.ring.is_none() && cluster != self.ring.cluster {
            return Some(Rejection::Stranger);
        }
        if version > next || self.ring.is_none() {
            self.pull_if_newer(from, Some(version.saturating_sub(1)), effects);
            return Some(Rejection::Behind { have: self.ring.decree() });
        }
        if ballot.node != from || self.ring.node(from).is_none() {
            return Some(Rejection::Stranger);
        }
        (version < next).then(|| Rejection::Decided { ring: self.ring_for(version.saturating_sub(1)).into() })
    }

    /// Whether the bytes are a ring that can follow the current one. A member that leaves votes on the ring without it:
    /// the others may be no majority.
    fn could_be_next(&self, bytes: &[u8]) -> bool {
        let fits = |ring: &Ring| match adopt::check(&self.ring, self.me.id, ring) {
            Ok(()) => true,
            Err(NotAdopted::NotAMember { .. }) => self.ring.is_leaving(self.me.id),
            Err(_) => false,
        };
        state::from_bytes(bytes).is_ok_and(|ring| ring.decree() == self.ring.decree() + 1 && fits(&ring))
    }
}

/// The answer if the vote could not be stored.
pub(super) fn not_kept(answer: &PeerReply) -> PeerReply {
    match answer {
        PeerReply::Prepared(_) => PeerReply::Prepared(Prepared::No(Rejection::NotKept)),
        PeerReply::Accepted(_) => PeerReply::Accepted(Accepted::No(Rejection::NotKept)),
        PeerReply::Pulled(_) => panic!("a ring is given without storing anything"),
    }
}
