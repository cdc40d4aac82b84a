//! Fetched rows and hints as requests to this node's own replicas.

use crate::{intake::Ticket, limits};
use kula_actor::{FanIn, Lost, Reply};
use kula_handoff::route::OwnHint;
use kula_lattice::{
    Mutation,
    codec::{Input, decode_partition},
};
use kula_replica::{Fence, Op, Origin, Outcome, ReplicaError, Request};
use kula_types::{Actor, Dot, Mono, PartitionKey, Token};
use kula_wire::verbs::streaming::FetchedRow;

/// One request for each row, with the token of its shard. `done` is told whether all rows are durable. Rows that cannot be
/// decoded came from a faulty peer; they count as not stored.
pub fn requests(
    ticket: Ticket,
    rows: Vec<FetchedRow>,
    ring_version: u64,
    deadline: Mono,
    mut mint: impl FnMut() -> Dot,
    done: Reply<(Ticket, bool)>,
) -> Vec<(Token, Request)> {
    let all = FanIn::new(Reply::new(move |is_durable| done.send((ticket, is_durable == Ok(true)))));
    let mut requests = Vec::with_capacity(rows.len());
    for FetchedRow { table, token, key, partition } in rows {
        let mut input = Input::new(&partition.0).lazily();
        let Ok(delta) = decode_partition(&mut input) else {
            all.fail();
            continue;
        };
        let mid = mint();
        let mutation = Mutation { table, token, key: PartitionKey(key.0), mid, previous: mid.seq() - 1, delta };
        let op = Op::Apply { mutation: mutation.encode(), origin: Origin::Stream };
        let fence = Fence::of(ring_version);
        requests.push((token, Request { from: None, fence, deadline, op, reply: all.reply(is_applied) }));
    }
    requests
}

/// The request that applies a hint which this node kept for a former owner, whose keys it owns now.
pub fn own_request(OwnHint { hint, reply }: OwnHint, ring_version: u64, now: Mono) -> (Token, Request) {
    let reply = Reply::new(move |answer: Result<_, Lost>| reply.send(answer.is_ok_and(is_applied)));
    let (fence, deadline) = (Fence::of(ring_version), now.after(limits::FETCH_TIMEOUT));
    let op = Op::Apply { mutation: hint.mutation, origin: Origin::Hint };
    (hint.token, Request { from: None, fence, deadline, op, reply })
}

fn is_applied(answer: Result<Outcome, ReplicaError>) -> bool {
    matches!(answer, Ok(Outcome::Applied))
}

/// Source of the ids of the mutations that a node makes of fetched rows. These ids are in no chain, so they may wrap around.
pub struct MutationIds {
    actor: Actor,
    last_seq: u64,
}

impl MutationIds {
    pub fn new(actor: Actor) -> MutationIds {
        MutationIds { actor, last_seq: 0 }
    }

    pub fn mint(&mut self) -> Dot {
        self.last_seq = self.last_seq % Dot::SEQ_MAX + 1;
        Dot::new(self.actor, 0, self.last_seq).unwrap_or_else(|error| unreachable!("{error}"))
    }
}
