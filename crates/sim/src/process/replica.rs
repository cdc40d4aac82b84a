//! The replica's actor (`replica/src/actor`), and the one that takes peers' requests apart.

use super::{Message, Observation, Post, Process, Step};
use kula_actor::Reply;
use kula_handoff::mark;
use kula_lattice::Mutation;
use kula_placement::Ring;
use kula_replica::{
    GuestWrite, Origin, ReplicaBatch, ReplicaError, ReplicaOp, ReplicaRequest, Response,
    machine::{Effects, View},
    range, search, verbs,
};
use kula_schema::Schema;
use kula_transport::Inbound;
use std::sync::Arc;

impl Process {
    pub(super) fn replica(&mut self, shard: usize, batch: ReplicaBatch, step: &mut Step) {
        let requests =
            batch.requests.into_iter().map(|request| watched(request, &self.ring, &self.schema, &self.post)).collect();
        let (ring, schema) = (Arc::clone(&self.ring), Arc::clone(&self.schema));
        let guests = self.handoff.service.dispatcher.guests().clone();
        let schema_state = self.repair.as_ref().map(|repair| repair.schema_state()).unwrap_or_default();
        let restoring = &self.restoring();
        let view = View { now: self.now(), ring: &ring, schema: &schema, schema_state, guests: &guests, restoring };
        let mut effects = Effects::default();
        self.replicas[shard].step(view, ReplicaBatch { requests }, &mut effects);
        effects.answer();
        let Effects { apply, guests, drop: dropped, read, ranges, searches, pull_ring, pull_schema, .. } = effects;
        step.later.extend(pull_ring.map(|from| (0, Message::RingPull { from })));
        step.later.extend(pull_schema.map(|from| (0, Message::CatalogPull { from })));
        if !dropped.is_empty() {
            self.shard(shard, step, |machine, lowest, effects| machine.drop_tables(dropped, lowest, effects));
        }
        let hint = |guest: GuestWrite| {
            let post = self.post.clone();
            guest.into_hint(move |op| post.message(Message::Apply { shard, ops: vec![op] }))
        };
        let hints: Vec<_> = guests.into_iter().map(hint).collect();
        if !hints.is_empty() {
            step.later.push((0, Message::StoreHints { hints }));
        }
        if !apply.is_empty() {
            step.later.push((0, Message::Apply { shard, ops: apply }));
        }
        if !read.is_empty() {
            step.later.push((0, Message::Read { shard, ops: read }));
        }
        for op in ranges {
            let post = self.post.clone();
            let ask = move |shard: u16, question| {
                post.message(Message::ReadRange { shard: usize::from(shard), question: Box::new(question) });
            };
            range::begin_over(self.sharding, Arc::new(ask), op);
        }
        for op in searches {
            let ask = |shard: u16, question| {
                self.post.message(Message::Search { shard: usize::from(shard), question: Box::new(question) })
            };
            search::begin_over(self.sharding, ask, op);
        }
    }

    pub(super) fn replica_heard(&mut self, inbound: Inbound, step: &mut Step) {
        if let Ok((token, request)) = verbs::receive(inbound, self.now()) {
            step.later.push((0, self.request_for_shard(token, request)));
        }
    }
}

/// A hint below the fence is acknowledged and not stored. That of a fold, which carries old entries, can be one at any time
/// (`--types --seals --seed 700033`).
fn is_dropped_hint(op: &ReplicaOp, schema: &Schema) -> bool {
    let ReplicaOp::Apply { mutation, origin: Origin::Hint } = op else { return false };
    Mutation::decode(&mark::without(mutation)).is_ok_and(|hint| {
        let fenced = schema.table(hint.table).and_then(|table| table.seal_at(hint.token).fenced);
        fenced.is_some_and(|fenced| hint.delta.reaches_below(fenced))
    })
}

/// Tells the oracle the answer to an apply before anybody else hears of it.
fn watched(mut request: ReplicaRequest, ring: &Ring, schema: &Schema, post: &Post) -> ReplicaRequest {
    let renewed = match &request.op {
        ReplicaOp::Apply { mutation, origin: Origin::Hint } => kula_replica::renewed_guest(schema, mutation),
        _ => None,
    };
    let renewed = renewed.map(|renewed| renewed.mutation.encode());
    if let Some(mutation) = renewed.clone() {
        post.seen(Observation::GuestRenewed { mutation });
    }
    let (ReplicaOp::Apply { mutation, .. } | ReplicaOp::KeepGuest { mutation, .. }) = &request.op else {
        return request;
    };
    let is_guest = matches!(&request.op, ReplicaOp::KeepGuest { .. });
    let is_dropped = renewed.is_none() && is_dropped_hint(&request.op, schema);
    let fenced = (is_dropped || renewed.is_some())
        .then(|| Observation::HintFenced { hint: mark::without(mutation), renewed: renewed.clone() });
    let mutation = renewed.unwrap_or_else(|| mark::without(mutation));
    let token = Mutation::token_of(&mutation);
    let have = token.map_or(ring.version, |token| ring.owned_since(token));
    let post = post.clone();
    let (planned, reply) = (request.fence.ring_version, request.reply);
    request.reply = Reply::new(move |answer: Result<Result<Response, ReplicaError>, kula_actor::Lost>| {
        if let Ok(answer) = answer {
            let is_acknowledged = matches!(answer, Ok(Response::Applied));
            if is_acknowledged && let Some(fenced) = fenced {
                post.seen(fenced);
            }
            if is_acknowledged && !is_dropped {
                post.seen(if is_guest {
                    Observation::GuestKept { mutation }
                } else {
                    Observation::Applied { mutation }
                });
                if planned < have {
                    post.seen(Observation::AppliedStale { planned, have });
                }
            }
            reply.send(answer);
        }
    });
    request
}
