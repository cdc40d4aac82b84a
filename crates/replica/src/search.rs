//! Searches an index: asks all shards of the span at once, and joins their candidates into one page.

use crate::{
    ReplicaError,
    messages::{Response, ResponseReply},
};
use kula_actor::{Lost, Reply};
use kula_index::{CandidatePage, IndexQuery, Leading, Nearest, RowList, Sought};
use kula_storage::{
    ShardSearch, StorageError, StorageHandles,
    engine::{SearchSpan, Sharding},
    limits::RANGE_BYTES_MAX,
};
use std::sync::{Arc, Mutex, PoisonError};

/// A search that passed the replica's checks.
pub struct SearchOp {
    pub(crate) query: IndexQuery,
    pub(crate) span: SearchSpan,
    pub(crate) deadline: kula_types::Mono,
    pub(crate) reply: ResponseReply,
}

/// The answers so far. The thread that delivers the last one answers the request.
struct Gathering {
    answers: Vec<Result<CandidatePage, StorageError>>,
    /// The request's reply. A lost answer drops it, which makes the outcome *unknown*.
    reply: Option<ResponseReply>,
}

pub(crate) fn begin(storage: &StorageHandles, op: SearchOp) {
    let ask = |shard: u16, question: ShardSearch| {
        if let Err(back) = storage.shards[usize::from(shard)].try_tell(question) {
            back.message.reply.send(Err((&back.error).into()));
        }
    };
    begin_over(storage.sharding(), ask, op);
}

/// Like `begin`, with any way to reach the shards. For simulations.
pub fn begin_over(
    sharding: Sharding,
    mut ask: impl FnMut(u16, ShardSearch),
    SearchOp { query, span, reply, deadline }: SearchOp,
) {
    let shards = sharding.shards_of(span.after.token, span.through);
    if shards.is_empty() {
        return reply.send(Ok(Response::Candidates(CandidatePage::default())));
    }
    let (asked, count_max) = (shards.len(), query.sought.bounded(span.count_max));
    let query = Arc::new(query);
    let gathering = Arc::new(Mutex::new(Gathering { answers: Vec::new(), reply: Some(reply) }));
    for shard in shards {
        let (gathering, asked_for) = (Arc::clone(&gathering), Arc::clone(&query));
        let reply = Reply::new(move |answer: Result<_, Lost>| {
            let mut state = gathering.lock().unwrap_or_else(PoisonError::into_inner);
            let Ok(answer) = answer else { return state.reply = None };
            state.answers.push(answer);
            let is_last = state.answers.len() == asked;
            if let Some(reply) = state.reply.take_if(|_| is_last) {
                let pages = pages(std::mem::take(&mut state.answers));
                reply.send(pages.map(|pages| Response::Candidates(join(pages, &asked_for.sought, count_max))));
            }
        });
        let mut search = ShardSearch::new(IndexQuery::clone(&query), span.clone(), reply);
        search.deadline = Some(deadline);
        ask(shard, search);
    }
}

/// The pages of all shards. While shards build the index, the refusal has the progress of these together.
fn pages(answers: Vec<Result<CandidatePage, StorageError>>) -> Result<Vec<CandidatePage>, ReplicaError> {
    let (mut pages, mut building) = (Vec::new(), None);
    for answer in answers {
        match answer.map_err(ReplicaError::from) {
            Ok(page) => pages.push(page),
            Err(ReplicaError::IndexBuilding { left_bytes, total_bytes }) => {
                let (left, total) = building.get_or_insert((0, 0));
                (*left, *total) = (*left + left_bytes, *total + total_bytes);
            }
            Err(error) => return Err(error),
        }
    }
    building.map_or(Ok(pages), |(left_bytes, total_bytes)| Err(ReplicaError::IndexBuilding { left_bytes, total_bytes }))
}

/// The candidates of all shards that come first in the search's order.
fn join(pages: Vec<CandidatePage>, sought: &Sought, count_max: usize) -> CandidatePage {
    match sought {
        Sought::Terms(_) => first(CandidatePage::union(pages), count_max),
        Sought::View { order, .. } => {
            let mut leading = Leading::new(count_max, *order);
            pages.iter().flat_map(|page| &page.keys).for_each(|key| leading.add(key.key.as_bytes()));
            CandidatePage::new(leading.into_keys(), None)
        }
        Sought::Fingerprints(_) => {
            let (mut list, mut keys) = (RowList::new(count_max), pages.iter().flat_map(|page| &page.keys));
            keys.clone().for_each(|key| list.add_key(key));
            CandidatePage::new(Vec::from_iter(keys.next().map(|first| list.into_key(first.token))), None)
        }
        Sought::Nearest(_) => {
            let mut nearest = Nearest::new(count_max);
            pages.into_iter().flat_map(|page| page.keys).for_each(|key| nearest.add_key(key));
            CandidatePage::new(nearest.into_keys(), None)
        }
    }
}

fn first(mut page: CandidatePage, count_max: usize) -> CandidatePage {
    let mut bytes = 0;
    let fits = |key: &&kula_types::DecoratedKey| {
        let before = bytes;
        bytes += key.key.as_bytes().len();
        before < RANGE_BYTES_MAX
    };
    let count = page.keys.iter().take(count_max).take_while(fits).count();
    if count < page.keys.len() {
        page.keys.truncate(count);
        page.resume = page.keys.last().cloned();
    }
    page
}
