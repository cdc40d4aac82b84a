//! Fetched rows as requests to this node's own replicas.

use crate::intake::Ticket;
use kula_actor::{Lost, Reply};
use kula_lattice::{
    Mutation,
    codec::{Input, decode_partition},
};
use kula_replica::{Fence, Op, Origin, Outcome, ReplicaError, Request};
use kula_types::{Dot, Mono, PartitionKey, Token};
use kula_wire::verbs::streaming::FetchedRow;
use std::sync::{Arc, Mutex, PoisonError};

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
    let answers =
        Arc::new(Mutex::new(PageAnswers { left: rows.len() + 1, is_durable: true, ticket, done: Some(done) }));
    let mut requests = Vec::with_capacity(rows.len());
    for FetchedRow { table, token, key, partition } in rows {
        let mut input = Input::new(&partition.0);
        let Ok(delta) = decode_partition(&mut input) else {
            answered(&answers, false);
            continue;
        };
        let mid = mint();
        let mutation = Mutation { table, token, key: PartitionKey(key.0), mid, previous: mid.seq() - 1, delta };
        let answers = Arc::clone(&answers);
        let reply = Reply::new(move |answer: Result<Result<Outcome, ReplicaError>, Lost>| {
            answered(&answers, matches!(answer, Ok(Ok(Outcome::Applied))));
        });
        let op = Op::Apply { mutation: mutation.encode(), origin: Origin::Stream };
        let fence = Fence::of(ring_version);
        requests.push((token, Request { from: None, fence, deadline, op, reply }));
    }
    // One extra answer is counted here, so that `done` cannot be called before all requests are made.
    answered(&answers, true);
    requests
}

/// The answers to the rows of one page.
struct PageAnswers {
    left: usize,
    is_durable: bool,
    ticket: Ticket,
    done: Option<Reply<(Ticket, bool)>>,
}

fn answered(answers: &Mutex<PageAnswers>, is_durable: bool) {
    let mut answers = answers.lock().unwrap_or_else(PoisonError::into_inner);
    answers.left -= 1;
    answers.is_durable &= is_durable;
    if answers.left == 0
        && let Some(done) = answers.done.take()
    {
        done.send((answers.ticket, answers.is_durable));
    }
}
