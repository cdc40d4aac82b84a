//! Both ends of a write that one node passes on to the owners of its data centre (`docs/mechanism/replication.md`, Data
//! centres).
//!
//! Each owner has a request and an answer of its own, so a slow owner delays no other one, and an acknowledgement is
//! always that of the owner itself. The requests share nothing but the bytes of the mutation.

use crate::{Fence, Origin, ReplicaError, ReplicaOp, ReplicaRequest, Response, limits, verbs};
use bytes::Bytes;
use kula_actor::{Lost, Reply};
use kula_transport::{Inbound, TransportError};
use kula_types::{Mono, NodeId, Token};
use kula_wire::verbs::replica::{Apply, Forward, Forwarded};
use std::collections::VecDeque;

/// The place of a request among those for one write.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    /// As `Forward::write`.
    pub write: u64,
    pub is_first: bool,
    /// Number of requests that follow.
    pub following: u8,
}

/// The result of a forwarded request, for its coordinator.
#[derive(Debug)]
pub enum Delivery {
    /// The owner's answer.
    Answered(Result<Response, ReplicaError>),
    /// The owner certainly was not asked.
    NotSent,
    /// The owner may have the write.
    Unknown,
}

/// The mutation of a request that may be forwarded, which is a client's write.
pub fn mutation_of(request: &ReplicaRequest) -> Option<&Bytes> {
    match &request.op {
        ReplicaOp::Apply { mutation, origin: Origin::Client { .. } } => Some(mutation),
        ReplicaOp::Apply { .. }
        | ReplicaOp::KeepGuest { .. }
        | ReplicaOp::Read(_)
        | ReplicaOp::ReadRange { .. }
        | ReplicaOp::Search(_) => None,
    }
}

/// The verb that brings a request to `owner` by way of another node. None if the request is no write.
pub fn verb(request: &ReplicaRequest, token: Token, owner: NodeId, position: Position, now: Mono) -> Option<Forward> {
    let ReplicaOp::Apply { mutation, origin } = &request.op else { return None };
    let Position { write, is_first, following } = position;
    let mutation = if is_first { mutation.clone() } else { Bytes::new() };
    let (fence, mutation) = (request.fence.into(), mutation.into());
    let apply = Apply { fence, token, mutation, origin: verbs::origin_sent(*origin, now) };
    Some(Forward { write, following, owner, apply, watched: origin.basis().map(verbs::basis_sent) })
}

/// Reads the forwarder's answer. `owner` is the owner's name, for paths in its refusals.
pub fn delivery(owner: &str, answer: Result<Result<Forwarded, TransportError>, Lost>) -> Delivery {
    match answer {
        Ok(Ok(Forwarded::Answered(answer))) => {
            verbs::outcome_of(owner, answer).map_or(Delivery::Unknown, Delivery::Answered)
        }
        Ok(Ok(Forwarded::NotSent)) => Delivery::NotSent,
        Ok(Err(error)) if error.nothing_was_done() => Delivery::NotSent,
        Ok(Err(_)) | Err(Lost) => Delivery::Unknown,
    }
}

/// A forwarded request, on its way to its owner.
#[derive(Debug)]
pub struct ForOwner {
    pub owner: NodeId,
    pub token: Token,
    pub request: ReplicaRequest,
}

/// The forwarder's state: mutations whose further requests have not arrived yet, the oldest first.
#[derive(Debug, Default)]
pub struct Forwarder {
    kept: VecDeque<Kept>,
    bytes: usize,
}

#[derive(Debug)]
struct Kept {
    from: NodeId,
    write: u64,
    mutation: Bytes,
}

impl Forwarder {
    /// Decodes a `Forward` that arrived at `now`. None if it cannot be passed on; then its sender has been told so.
    pub fn receive(&mut self, inbound: Inbound, now: Mono) -> Option<ForOwner> {
        let (from, deadline, forward) = (inbound.from, inbound.deadline, inbound.read::<Forward>());
        let back = inbound.reply_of::<Forward>();
        let op = forward.as_ref().ok().and_then(|forward| self.op_of(from, forward, now));
        let (Ok(Forward { owner, apply, .. }), Some(op)) = (forward, op) else {
            back.send(Forwarded::NotSent);
            return None;
        };
        let reply = Reply::new(move |served: Result<Result<Response, ReplicaError>, Lost>| match served {
            // The coordinator may have a link that this node lacks.
            Ok(Err(ReplicaError::Unreachable)) => back.send(Forwarded::NotSent),
            Ok(served) => back.send(Forwarded::Answered(verbs::answer_of(served))),
            // A dropped reply means *unknown*.
            Err(Lost) => drop(back),
        });
        let fence = Fence { ring_version: apply.fence.ring_version, since: apply.fence.since };
        Some(ForOwner {
            owner,
            token: apply.token,
            request: ReplicaRequest { from: Some(from), fence, deadline, op, reply },
        })
    }

    fn op_of(&mut self, from: NodeId, forward: &Forward, now: Mono) -> Option<ReplicaOp> {
        let sent = &forward.apply.mutation.0;
        let mutation = if sent.is_empty() { self.take(from, forward.write)? } else { sent.clone() };
        if forward.following > 0 {
            self.keep(Kept { from, write: forward.write, mutation: mutation.clone() });
        }
        let basis = match forward.watched {
            Some(read) => Some(verbs::basis_of(read)?),
            None => None,
        };
        Some(ReplicaOp::Apply { mutation, origin: verbs::origin_of(forward.apply.origin, basis, now) })
    }

    fn take(&mut self, from: NodeId, write: u64) -> Option<Bytes> {
        let index = self.kept.iter().rposition(|kept| kept.from == from && kept.write == write)?;
        let Kept { mutation, .. } = self.kept.remove(index)?;
        self.bytes -= mutation.len();
        Some(mutation)
    }

    fn keep(&mut self, kept: Kept) {
        self.bytes += kept.mutation.len();
        self.kept.push_back(kept);
        while self.kept.len() > limits::FORWARDED_MAX || self.bytes > limits::FORWARDED_BYTES_MAX {
            self.bytes -= self.kept.pop_front().map_or(0, |oldest| oldest.mutation.len());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_lattice::Basis;
    use kula_wire::{Verb, decode, encode};
    use std::sync::mpsc::{self, Receiver};

    const NOW: Mono = Mono(std::time::Duration::from_secs(1));

    fn node(number: u8) -> NodeId {
        NodeId(format!("00000000-0000-0000-0000-0000000000{number:02x}").parse().unwrap())
    }

    fn request() -> ReplicaRequest {
        let origin = Origin::Client { began: Some(Mono::from_millis(70)), basis: Some(Basis::Nothing) };
        let op = ReplicaOp::Apply { mutation: Bytes::from(vec![7; 8_192]), origin };
        let fence = Fence { ring_version: 6, since: 2 };
        ReplicaRequest { from: None, fence, deadline: Mono::from_millis(2_000), op, reply: Reply::ignored() }
    }

    /// The request with this index of three for a write of node `from`, and the result that the coordinator gets.
    fn sent(from: u8, write: u64, index: u8) -> (Inbound, Receiver<Delivery>) {
        let position = Position { write, is_first: index == 0, following: 2 - index };
        let body = encode(&verb(&request(), Token(5), node(4 + index), position, NOW).unwrap()).unwrap();
        assert!(index == 0 || body.len() < 64, "{} bytes", body.len());
        let (sender, deliveries) = mpsc::channel();
        let reply = Reply::new(move |answer: Result<Bytes, Lost>| {
            drop(sender.send(delivery("n5", answer.map(|body| Ok(decode(&body).unwrap())))));
        });
        let deadline = request().deadline;
        (Inbound { from: node(from), verb: Forward::CODE, body, deadline, trace: 0, reply }, deliveries)
    }

    #[test]
    fn each_owner_gets_the_whole_request_and_answers_for_itself() {
        let mut forwarder = Forwarder::default();
        let mut passed = |index: u8| {
            let (inbound, deliveries) = sent(1, 9, index);
            let ForOwner { owner, token, request: got } = forwarder.receive(inbound, NOW).unwrap();
            assert_eq!((owner, token, got.fence), (node(4 + index), Token(5), request().fence));
            assert_eq!(format!("{:?}", got.op), format!("{:?}", request().op));
            (got.reply, deliveries)
        };
        let (applied, away, lost) = (passed(0), passed(1), passed(2));
        away.0.send(Err(ReplicaError::Unreachable));
        assert!(matches!(away.1.try_recv(), Ok(Delivery::NotSent)));
        assert!(applied.1.try_recv().is_err(), "nothing is acknowledged before the owner did");
        applied.0.send(Ok(Response::Applied));
        assert!(matches!(applied.1.try_recv(), Ok(Delivery::Answered(Ok(Response::Applied)))));
        drop(lost.0);
        assert!(matches!(lost.1.try_recv(), Ok(Delivery::Unknown)));
        assert_eq!((forwarder.kept.len(), forwarder.bytes), (0, 0));
    }

    #[test]
    fn a_request_never_gets_the_mutation_of_another_write_and_what_is_kept_is_bounded() {
        let mut forwarder = Forwarder::default();
        for write in 0..=limits::FORWARDED_MAX as u64 {
            forwarder.receive(sent(1, write, 0).0, NOW).unwrap();
        }
        assert_eq!(forwarder.kept.len(), limits::FORWARDED_MAX);
        for (from, write) in [(1, 0), (2, 1), (1, 1_000)] {
            let (inbound, deliveries) = sent(from, write, 1);
            assert!(forwarder.receive(inbound, NOW).is_none());
            assert!(matches!(deliveries.try_recv(), Ok(Delivery::NotSent)));
        }
        assert!(forwarder.receive(sent(1, 1, 1).0, NOW).is_some());
    }
}
