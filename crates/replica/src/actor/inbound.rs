//! Receives peers' requests, and turns each batch of frames into one batch for each shard. Decides nothing.
//!
//! Requests are only decoded here; the replica of their shard checks them. Forwarded writes for other owners go on to
//! those. A panic loses answers but no data, so the
//! actor is restarted.

use crate::{
    ReplicaError, Replicas, Request,
    forward::{ForOwner, Forwarder},
    metrics::Metrics,
    verbs,
};
use actix::prelude::{Actor, Handler};
use kula_actor::{KulaContext, supervised};
use kula_clock::Clock;
use kula_transport::{Inbound, InboundBatch, Peers};
use kula_types::Mono;
use kula_wire::{Verb, verbs::replica::Forward};
use std::{mem, sync::Arc};

pub(crate) struct InboundActor {
    replicas: Replicas,
    peers: Peers,
    forwarder: Forwarder,
    clock: Arc<dyn Clock>,
    /// Requests decoded from the current batch of frames, by shard.
    batches: Vec<Vec<Request>>,
    metrics: Metrics,
}

impl InboundActor {
    pub fn new(replicas: Replicas, peers: Peers, clock: Arc<dyn Clock>, metrics: Metrics) -> Self {
        let batches = (0..replicas.count()).map(|_| Vec::new()).collect();
        InboundActor { replicas, peers, forwarder: Forwarder::default(), clock, batches, metrics }
    }

    fn forward(&mut self, inbound: Inbound, now: Mono) {
        let Some(ForOwner { owner, token, request }) = self.forwarder.receive(inbound, now) else { return };
        if owner == self.peers.me().node {
            return self.batches[self.replicas.index_of(token)].push(request);
        }
        self.metrics.forwarded.inc();
        // The coordinator puts the owner's name before the path of a refusal.
        if let Some(outbound) = verbs::outbound(request, token, "forwarded".into(), now) {
            self.peers.send(owner, outbound);
        }
    }
}

impl Actor for InboundActor {
    type Context = KulaContext<Self>;
}

supervised!(InboundActor);

impl Handler<InboundBatch> for InboundActor {
    type Result = ();

    fn handle(&mut self, batch: InboundBatch, _: &mut Self::Context) {
        let now = self.clock.mono();
        for inbound in batch.frames {
            if inbound.verb == Forward::CODE {
                self.forward(inbound, now);
                continue;
            }
            match verbs::receive(inbound, now) {
                Ok((token, request)) => self.batches[self.replicas.index_of(token)].push(request),
                Err(ReplicaError::Expired) => drop(self.metrics.inbound_expired.inc()),
                Err(_) => drop(self.metrics.inbound_malformed.inc()),
            }
        }
        for index in 0..self.batches.len() {
            if !self.batches[index].is_empty() {
                self.replicas.send_or_refuse(index, mem::take(&mut self.batches[index]));
            }
        }
    }
}
