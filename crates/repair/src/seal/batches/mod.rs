//! The part of a round that keeps the replay of a logged batch from bringing deleted rows back (`docs/mechanism/batch.md`).
//!
//! After the fence the owners of the log list it (`member.rs`). A batch that a quorum had before is then either named, and
//! holds its partitions, or cleared where every later finder sees that. The round's tombstones may ripen once each range of
//! the log was listed so, in this round or in later ones (`waiting.rs`).

mod member;
mod waiting;

pub use member::answer;
pub use waiting::WaitingRounds;

use super::guests::ranges;
use crate::{limits, node::Node};
use futures::future::join_all;
use kula_fault::{Mutant, planted};
use kula_placement::{Holders, KeyspaceSettings, Level, Mode, Ring};
use kula_schema::Schema;
use kula_types::{Horizon, NodeId, TableId, Token, TokenSet, TokenSpan};
use kula_wire::verbs::{
    batches::{ListBatches, ListedBatches},
    round::Scope,
};
use std::collections::{BTreeMap, BTreeSet};

type Lists = BTreeMap<NodeId, ListedBatches>;

pub struct Listing {
    /// The parts of the scope that unfinished batches change, by the member that has their records.
    pub held: Vec<(NodeId, Scope)>,
    /// The members whose missing answers left a range of the log unlisted.
    pub absent: Vec<NodeId>,
}

/// Has the present members list the log. All owners of the scope must have settled under the fence of `horizon`.
pub async fn list(node: &Node, horizon: Horizon, scope: &Scope, present: &[NodeId]) -> Listing {
    let (ring, number) = (node.ring(), node.seal.waiting_rounds.borrow_mut().next_number());
    let request = ListBatches { ring_version: ring.version };
    let ask = async |member: NodeId| match member == node.me {
        true => Some((member, answer(node, request).await.ok()?)),
        false => Some((member, list_of(node, member, request).await?)),
    };
    let answers = join_all(present.iter().map(|member| node.within(limits::BATCH_LIST_MAX, ask(*member)))).await;
    let (mut lists, schema) = (Lists::from_iter(answers.into_iter().flatten().flatten()), node.schema());
    if planted(Mutant::BatchesNotListed) {
        lists.values_mut().for_each(|list| list.unfinished.clear());
    }
    let named =
        Vec::from_iter(lists.iter().map(|(member, it)| (*member, partitions_of(&ring, &schema, &it.unfinished))));
    let (unlisted, absent) = unlisted(&ring, &schema, &lists);
    let all_named = named.iter().map(|(_, named)| named).collect();
    node.seal.waiting_rounds.borrow_mut().add(number, horizon.epoch, scope, &all_named, &unlisted);
    let held = named.iter().map(|(member, named)| (*member, named.intersection(scope)));
    Listing { held: held.filter(|(_, held)| !held.is_empty()).collect(), absent: absent.into_iter().collect() }
}

/// A peer's list. The request outlasts a reconnection, because beside an absent node one missing list delays all purges.
async fn list_of(node: &Node, peer: NodeId, request: ListBatches) -> Option<ListedBatches> {
    let mut pause = limits::RETRY;
    loop {
        match node.ask(peer, &request).await {
            Ok(received) => return received.answer.ok(),
            Err(_) if pause > limits::RECONNECT_PAUSE_MAX => return None,
            Err(_) => node.sleep(pause).await,
        }
        pause *= 2;
    }
}

/// Divides a scope that is about to be sealed into parts, each with the epoch whose grace begins with this seal.
pub fn remembered(node: &Node, scope: &Scope) -> Vec<(Scope, Option<u32>)> {
    node.seal.waiting_rounds.borrow().remembered(scope)
}

/// Whole ring partitions are held, so that single keys add no borders to the schema.
fn partitions_of(ring: &Ring, schema: &Schema, changed: &[(TableId, Token)]) -> Scope {
    let around = |&(table, token): &(TableId, Token)| {
        let spans = ring.segments(ring.partition(token)).into_iter().flat_map(|range| range.spans());
        let tokens = TokenSet::from_iter(spans.map(|span| TokenSpan { first: *span.start(), last: *span.end() }));
        // A replay may go to the generation after a truncate.
        (schema.current(table).map_or(table, |current| current.id), tokens)
    };
    changed.iter().map(around).collect()
}

/// The tokens of the log at which a quorum's record may have escaped these lists, and their owners that gave none.
fn unlisted(ring: &Ring, schema: &Schema, lists: &Lists) -> (TokenSet, BTreeSet<NodeId>) {
    let (mut spans, mut absent) = (Vec::new(), BTreeSet::new());
    let Some(settings) = schema.batch_log().and_then(|log| ring.settings(&log.keyspace)) else {
        spans.extend(lists.values().any(|list| list.has_log).then_some(TokenSpan::ALL));
        return (spans.into_iter().collect(), absent);
    };
    for range in ranges(ring) {
        let counts =
            |list: &ListedBatches| list.ring_version >= ring.owned_since(range.last) && !list.unlisted.overlaps(range);
        let has_listed = |member: NodeId| lists.get(&member).is_some_and(counts);
        if !meets_quorums(ring, settings, range.last, &has_listed) {
            absent.extend(ring.owners(settings, range.last).owners.into_iter().filter(|owner| !has_listed(*owner)));
            spans.push(range);
        }
    }
    (spans.into_iter().collect(), absent)
}

/// Whether each quorum of a token's owners has one of these nodes: in every data centre, before and after a move.
fn meets_quorums(ring: &Ring, settings: &KeyspaceSettings, token: Token, is_one: &dyn Fn(NodeId) -> bool) -> bool {
    let list = ring.owners(settings, token);
    let meets = |set: &[NodeId]| {
        set.iter().copied().all(is_one) || Holders::new(ring, set, Mode::Strict).have(Level::MeetsQuorums, None, is_one)
    };
    list.sets.map_or_else(|| meets(&list.owners), |sets| meets(&sets.before) && meets(&sets.after))
}
