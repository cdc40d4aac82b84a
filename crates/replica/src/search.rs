//! Searches an index: asks all shards of the span at once, and joins their candidates into one page.

use crate::{
    ReplicaError,
    messages::{Outcome, OutcomeReply},
    range::merge,
};
use kula_actor::{Lost, Reply};
use kula_index::{Leading, Nearest, Search, Wanted, limits::CANDIDATES_MAX};
use kula_lattice::Partition;
use kula_storage::{
    RangePage, SearchIndex, StorageError, StorageHandles,
    engine::{SearchSpan, Sharding},
    limits::RANGE_BYTES_MAX,
};
use std::sync::{Arc, Mutex, PoisonError};

/// A search that passed the replica's checks.
pub struct SearchOp {
    pub(crate) search: Search,
    pub(crate) span: SearchSpan,
    pub(crate) deadline: kula_types::Mono,
    pub(crate) reply: OutcomeReply,
}

/// The answers so far. The thread that delivers the last one answers the request.
struct Gathering {
    answers: Vec<Result<RangePage, StorageError>>,
    /// The request's reply. A lost answer drops it, which makes the outcome *unknown*.
    reply: Option<OutcomeReply>,
}

pub(crate) fn begin(storage: &StorageHandles, op: SearchOp) {
    let deadline = op.deadline;
    let ask = |shard: u16, question: SearchIndex| {
        if let Err(back) =
            storage.shards[usize::from(shard)].try_tell(kula_storage::SearchUntil::new(question, deadline))
        {
            back.message.search.reply.send(Err((&back.error).into()));
        }
    };
    begin_over(storage.sharding(), ask, op);
}

/// Like `begin`, with any way to reach the shards. For simulations.
pub fn begin_over(
    sharding: Sharding,
    mut ask: impl FnMut(u16, SearchIndex),
    SearchOp { search, span, reply, deadline: _ }: SearchOp,
) {
    let shards = sharding.shards_of(span.after.token, span.through);
    if shards.is_empty() {
        return reply.send(Ok(Outcome::Range(RangePage::default())));
    }
    let (asked, count_max) = (shards.len(), span.count_max.clamp(1, CANDIDATES_MAX));
    let (is_ranked, view_order) = (matches!(search.wanted, Wanted::Nearest(_)), search.view_order());
    let gathering = Arc::new(Mutex::new(Gathering { answers: Vec::new(), reply: Some(reply) }));
    for shard in shards {
        let gathering = Arc::clone(&gathering);
        let reply = Reply::new(move |answer: Result<_, Lost>| {
            let mut state = gathering.lock().unwrap_or_else(PoisonError::into_inner);
            let Ok(answer) = answer else { return state.reply = None };
            state.answers.push(answer);
            let is_last = state.answers.len() == asked;
            if let Some(reply) = state.reply.take_if(|_| is_last) {
                let pages = pages(std::mem::take(&mut state.answers));
                reply.send(pages.map(|pages| {
                    Outcome::Range(match view_order {
                        Some(order) => leading(pages, Leading::new(count_max, order)),
                        None if is_ranked => best(pages, count_max),
                        None => first(pages, count_max),
                    })
                }));
            }
        });
        ask(shard, SearchIndex { search: search.clone(), span: span.clone(), reply });
    }
}

/// The pages of all shards. While shards build the index, the refusal has the progress of these together.
fn pages(answers: Vec<Result<RangePage, StorageError>>) -> Result<Vec<RangePage>, ReplicaError> {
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

fn first(pages: Vec<RangePage>, count_max: usize) -> RangePage {
    let (mut page, mut bytes) = (merge(pages), 0);
    let fits = |(key, _): &&(kula_types::DecoratedKey, Partition)| {
        let before = bytes;
        bytes += key.key.as_bytes().len();
        before < RANGE_BYTES_MAX
    };
    let count = page.rows.iter().take(count_max).take_while(fits).count();
    if count < page.rows.len() {
        page.rows.truncate(count);
        page.resume = page.rows.last().map(|(key, _)| key.clone());
    }
    page
}

fn best(pages: Vec<RangePage>, count_max: usize) -> RangePage {
    let mut nearest = Nearest::new(count_max);
    pages.into_iter().flat_map(|page| page.rows).for_each(|(key, _)| nearest.add_key(key));
    of_keys(nearest.into_keys())
}

fn leading(pages: Vec<RangePage>, mut leading: Leading) -> RangePage {
    pages.iter().flat_map(|page| &page.rows).for_each(|(key, _)| leading.add(key.key.as_bytes()));
    of_keys(leading.into_keys())
}

fn of_keys(keys: Vec<kula_types::DecoratedKey>) -> RangePage {
    RangePage { rows: keys.into_iter().map(|key| (key, Partition::default())).collect(), ..RangePage::default() }
}
