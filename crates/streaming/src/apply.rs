//! Fetched rows and hints as requests to this node's own replicas.

use crate::{
    bulk::{self, BulkWrite},
    intake::Ticket,
    limits,
};
use kula_actor::{FanIn, Lost, Reply};
use kula_handoff::route::OwnHint;
use kula_lattice::codec::{Input, decode_partition};
use kula_replica::{Origin, ReplicaError, ReplicaRequest, Response};
use kula_types::{DecoratedKey, Dot, Mono, PartitionKey, Token};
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
) -> Vec<(Token, ReplicaRequest)> {
    let all = FanIn::new(Reply::new(move |is_durable| done.send((ticket, is_durable == Ok(true)))));
    let mut requests = Vec::with_capacity(rows.len());
    let write = BulkWrite { origin: Origin::Stream, ring_version, deadline };
    for FetchedRow { table, token, key, partition } in rows {
        let mut input = Input::new(&partition.0).lazily();
        let Ok(delta) = decode_partition(&mut input) else {
            all.fail();
            continue;
        };
        let mutation = bulk::encode(table, DecoratedKey::new(token, PartitionKey(key.0)), mint(), delta);
        requests.push((token, write.request(mutation, all.reply(is_applied))));
    }
    requests
}

/// The request that applies a hint which this node kept for a former owner, whose keys it owns now.
pub fn own_request(OwnHint { hint, reply }: OwnHint, ring_version: u64, now: Mono) -> (Token, ReplicaRequest) {
    let reply = Reply::new(move |answer: Result<_, Lost>| reply.send(answer.is_ok_and(is_applied)));
    let write = BulkWrite { origin: Origin::Hint, ring_version, deadline: now.after(limits::FETCH_TIMEOUT) };
    (hint.token, write.request(hint.mutation, reply))
}

fn is_applied(answer: Result<Response, ReplicaError>) -> bool {
    matches!(answer, Ok(Response::Applied))
}
