//! Receives peers' requests, and turns each batch of frames into one batch for each shard. Decides nothing.
//!
//! Requests are only decoded here; the replica of their shard checks them. Forwarded writes for other owners go on to
//! those. A panic loses answers but no data, so the
//! actor is restarted.

use crate::{
    ReplicaError, ReplicaRequest, Replicas,
    forward::{ForOwner, Forwarder},
    limits,
    metrics::Metrics,
    verbs,
};
use actix::prelude::{Actor, Handler};
use bytes::Bytes;
use kula_actor::{KulaContext, Lost, Reply, supervised};
use kula_clock::Clock;
use kula_resources::Account;
use kula_transport::{Inbound, InboundBatch, Peers};
use kula_types::{Map, Mono, NodeId};
use kula_wire::{
    Verb, encode,
    verbs::replica::{Forward, is_read_by_key},
};
use std::{
    mem,
    sync::{Arc, Mutex, PoisonError},
};

/// Bytes of the data that waits to be sent to peers. Each peer may take half, so that one which stalls leaves room for the
/// others, however many sessions it has on however many threads.
#[derive(Clone)]
pub(crate) struct AnswerMemory {
    all: Account,
    shares: Arc<Mutex<Map<NodeId, Account>>>,
}

impl AnswerMemory {
    pub fn new(all: Account) -> Self {
        AnswerMemory { all, shares: Arc::default() }
    }

    fn share_of(&self, peer: NodeId) -> Account {
        let mut shares = self.shares.lock().unwrap_or_else(PoisonError::into_inner);
        shares.entry(peer).or_insert_with(|| self.all.share(self.all.name(), usize::MAX)).clone()
    }
}

pub(crate) struct InboundActor {
    replicas: Replicas,
    peers: Peers,
    forwarder: Forwarder,
    answers: AnswerMemory,
    /// The shares of `answers` that were looked up.
    of_peers: Map<NodeId, Account>,
    clock: Arc<dyn Clock>,
    /// Requests decoded from the current batch of frames, by shard.
    batches: Vec<Vec<ReplicaRequest>>,
    metrics: Metrics,
}

impl InboundActor {
    /// Drops the shares of nodes to which there is no link any more.
    fn forget_departed(&mut self) {
        let stays = |node: &NodeId, _: &mut Account| self.peers.link_state(*node).is_some();
        self.of_peers.retain(stays);
        self.answers.shares.lock().unwrap_or_else(PoisonError::into_inner).retain(stays);
    }

    pub fn new(
        replicas: Replicas,
        peers: Peers,
        answers: AnswerMemory,
        clock: Arc<dyn Clock>,
        metrics: Metrics,
    ) -> Self {
        let batches = (0..replicas.count()).map(|_| Vec::new()).collect();
        InboundActor {
            replicas,
            peers,
            forwarder: Forwarder::default(),
            answers,
            of_peers: Map::default(),
            clock,
            batches,
            metrics,
        }
    }

    fn forward(&mut self, inbound: Inbound, now: Mono) {
        let Some(ForOwner { owner, token, request }) = self.forwarder.receive(inbound, now) else { return };
        if owner == self.peers.me().node {
            return self.batches[self.replicas.index_of(token)].push(request);
        }
        self.metrics.forwarded.inc();
        // The coordinator puts the owner's name before the path of a refusal.
        if let Some(outbound) = verbs::outbound(request, token, "forwarded".into(), now) {
            self.peers.send_by_token(owner, token, outbound);
        }
    }
}

/// The reply to a read, whose data holds its memory until the socket has taken it. Without room it is refused.
fn within(of_peer: Account, reply: Reply<Bytes>) -> Reply<Bytes> {
    Reply::new(move |answer: Result<Bytes, Lost>| {
        // On `Lost` the peer's reply is dropped, which reports the same.
        let Ok(body) = answer else { return };
        if body.len() <= limits::UNCOUNTED_ANSWER_BYTES {
            return reply.send(body);
        }
        let body = of_peer
            .take(body.len())
            .map_err(|full| kula_resources::large_read::refusal(full, body.len()))
            .map(|grant| grant.attach(body));
        if let Ok(body) = body.or_else(|full| encode(&verbs::answer_of(Err(ReplicaError::Overloaded(full))))) {
            reply.send(body);
        }
    })
}

impl Actor for InboundActor {
    type Context = KulaContext<Self>;
}

supervised!(InboundActor);

impl Handler<InboundBatch> for InboundActor {
    type Result = ();

    fn handle(&mut self, batch: InboundBatch, _: &mut Self::Context) {
        let now = self.clock.mono();
        for mut inbound in batch.frames {
            if inbound.verb == Forward::CODE {
                self.forward(inbound, now);
                continue;
            }
            if is_read_by_key(inbound.verb) {
                if !self.of_peers.contains_key(&inbound.from) {
                    self.forget_departed();
                }
                let share = || self.answers.share_of(inbound.from);
                inbound.reply = within(self.of_peers.entry(inbound.from).or_insert_with(share).clone(), inbound.reply);
            }
            match verbs::receive(inbound, now) {
                Ok((token, request)) => self.batches[self.replicas.index_of(token)].push(request),
                Err(ReplicaError::Expired) => drop(self.metrics.inbound_expired.inc()),
                Err(_) => drop(self.metrics.inbound_malformed.inc()),
            }
        }
        for index in 0..self.batches.len() {
            if !self.batches[index].is_empty() {
                self.replicas.submit(index, mem::take(&mut self.batches[index]));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_wire::verbs::replica::{Refused, ReplicaResult};
    use std::sync::mpsc;

    #[test]
    fn data_for_peers_is_refused_by_name_while_earlier_answers_fill_the_budget() {
        let all = AnswerMemory::new(Account::separate("replica/answers", 2_000_000));
        let answer = |peer: u8, bytes: usize| {
            let (sender, sent) = mpsc::channel();
            let reply = Reply::new(move |body| sender.send(body).unwrap());
            within(all.clone().share_of(NodeId(uuid::Uuid::from_bytes([peer; 16]))), reply).send(vec![7; bytes].into());
            sent.recv().unwrap().unwrap()
        };
        let is_refused = |peer| {
            let answer = kula_wire::decode::<ReplicaResult>(&answer(peer, 400_000));
            matches!(answer, Ok(Err(Refused::Overloaded { path, .. })) if path == "replica/answers")
        };
        let sizes = [400_000, 500_000, 100];
        let stalled = sizes.map(|bytes| answer(0, bytes));
        assert_eq!([0, 1].map(is_refused), [true, false]);
        let unsent = sizes.map(|bytes| answer(1, bytes));
        assert!(is_refused(2) && [&stalled, &unsent].iter().all(|it| it.each_ref().map(Bytes::len) == sizes));
        drop(unsent);
        assert!(!is_refused(2));
        drop(stalled);
        assert_eq!(answer(0, 9_000_000).len(), 9_000_000, "an answer beyond the bound goes alone");
    }
}
