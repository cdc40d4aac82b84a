//! The comparisons that this member leads for rounds: a pass with each owner of a higher id.
//!
//! The passes are a round's own, because one that began before the fence may have missed a write. They outlast a step's
//! request, so the machine runs them as tasks. The pairs are those of the present ring: the round itself leaves out the tokens
//! whose owners have changed, or have lost data.

use crate::{
    CompareError,
    closed::ClosedSet,
    heal, limits,
    node::Node,
    pass::{InRound, Pass, Rest},
};
use futures::future::join_all;
use kula_placement::Ring;
use kula_storage::{RepairRequest, Steer, UnsealedRequest};
use kula_types::{Horizon, Mono, NodeId, TableId, Token, TokenSet, TokenSpan};
use kula_wire::verbs::{repair::Lag, round::Scope};
use serde::{Deserialize, Serialize};
use std::{
    cell::{Cell, RefCell},
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
};

/// Tokens that are not compared with one peer yet.
pub struct Left {
    pub peer: NodeId,
    pub scope: Scope,
    pub has_failed: bool,
}

/// The comparisons in `round.state`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored(Vec<StoredPart>);

impl Stored {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct StoredPart {
    round: u64,
    scope: Scope,
    rests: Vec<(NodeId, Rest)>,
}

#[derive(Default)]
pub struct Comparisons {
    parts: Vec<Rc<Part>>,
    to_close: Vec<Rc<ClosedSet>>,
    prepared: Option<u32>,
    /// The time at which the progress is stored next; None while no pass runs.
    store_at: Option<Mono>,
}

/// The tokens that one request of the leader has added to a round's comparison.
pub struct Part {
    round: u64,
    scope: Scope,
    steer: Cell<Steer>,
    /// The peers with which something is left.
    pairs: RefCell<BTreeMap<NodeId, Pair>>,
}

struct Pair {
    rest: Rest,
    /// The pass between two runs. Unlike `rest`, it knows its positions inside large partitions.
    pass: Option<Pass>,
    state: State,
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum State {
    /// The pass goes on when the leader asks for it.
    Idle,
    Due {
        since: Mono,
    },
    Running,
    Failed {
        again_at: Mono,
    },
}

/// A task for the machine.
pub enum Job {
    Close(Rc<ClosedSet>),
    Pass { part: Rc<Part>, peer: NodeId },
}

/// Flushes before a horizon is opened. The next round would read an SSTable again that has writes of both epochs.
pub async fn prepare(node: &Node, horizon: Horizon) {
    let is_new = node.seal.comparisons.borrow_mut().prepared.replace(horizon.epoch) != Some(horizon.epoch);
    let is_open = node.schema().tables().any(|table| table.highest_seal().epoch() >= horizon.epoch);
    if is_new && !is_open && !node.peers().is_empty() {
        let interval = node.config.seal_every.unwrap_or_default();
        node.within(limits::CLOSING_MAX.min(interval / limits::BEHIND_SHARE), heal::flush(node)).await;
    }
}

/// This call must follow each settling of the replicas: an earlier hash may lack a write below the fence.
pub fn settled(node: &Node, round: u64, scope: &Scope) {
    node.closed.borrow_mut().settled(node.now.get(), round, scope);
}

/// Frees what was kept for tokens that all owners have compared.
pub fn confirmed(node: &Node, round: u64, scope: &Scope) {
    node.closed.borrow_mut().confirmed(round, scope);
}

/// Ends and forgets the comparisons of all other rounds.
pub fn retain(node: &Node, keeps: impl Fn(u64) -> bool) {
    node.seal
        .comparisons
        .borrow_mut()
        .parts
        .extract_if(.., |part| !keeps(part.round))
        .for_each(|part| part.steer.set(Steer::Cancel));
    let mut stored = std::mem::take(&mut node.seal.progress.borrow_mut().comparisons);
    stored.0.retain(|part| keeps(part.round));
    node.seal.progress.borrow_mut().comparisons = stored;
    node.closed.borrow_mut().retain(keeps);
}

pub fn lag(node: &Node) -> Option<Lag> {
    node.closed.borrow().lag()
}

/// The part of this scope that is not compared yet. Its passes begin, or go on.
pub fn left(node: &Node, round: u64, scope: &Scope) -> Vec<Left> {
    let (now, mut comparisons) = (node.now.get(), node.seal.comparisons.borrow_mut());
    // A member that leads no pass closes its set now too, because the sets differ by the writes between their moments.
    comparisons.to_close.extend(node.closed.borrow_mut().begin(now, round, scope));
    comparisons.cover(node, round, scope);
    let mut left = Vec::new();
    for part in comparisons.parts.iter().filter(|part| part.round == round) {
        let asked = part.scope.intersection(scope);
        for (peer, pair) in part.pairs.borrow_mut().iter_mut() {
            let scope = shared(node, *peer, &asked.intersection(&part.tokens_of(&node.ring(), &pair.rest)));
            if scope.is_empty() {
                continue;
            }
            pair.state = match pair.state {
                State::Failed { again_at } if now < again_at => pair.state,
                State::Idle | State::Failed { .. } => State::Due { since: now },
                State::Due { .. } | State::Running => pair.state,
            };
            left.push(Left { peer: *peer, scope, has_failed: matches!(pair.state, State::Failed { .. }) });
        }
    }
    left
}

/// The peers whose comparison of a scope this node leads.
fn led_peers(node: &Node, scope: &Scope) -> impl Iterator<Item = NodeId> {
    node.peers().into_iter().filter(|peer| node.me < *peer && !shared(node, *peer, scope).is_empty())
}

/// The part of a scope that this node and the peer both own.
fn shared(node: &Node, peer: NodeId, scope: &Scope) -> Scope {
    let schema = node.schema();
    let of_table = |id| schema.table(id).map(|table| node.shared(table, peer));
    scope.map_by(of_table, |shared, tokens| shared.map(|shared| tokens.intersection(&shared)).unwrap_or_default())
}

/// The job that must begin now. It counts as running from then on.
pub fn next(node: &Node) -> Option<Job> {
    let mut comparisons = node.seal.comparisons.borrow_mut();
    if let Some(set) = comparisons.to_close.pop() {
        return Some(Job::Close(set));
    }
    if comparisons.parts.iter().map(|part| part.running()).sum::<usize>() >= limits::ROUND_PASSES_MAX {
        return None;
    }
    let due = comparisons.parts.iter().filter_map(|part| Some((part.longest_due()?, part)));
    let ((_, peer), part) = due.min_by_key(|(due, _)| *due)?;
    part.pairs.borrow_mut().get_mut(&peer)?.state = State::Running;
    Some(Job::Pass { part: part.clone(), peer })
}

/// Stores the progress of long comparisons, and counts their work. Must precede the report of the bytes that were read.
pub fn tick(node: &Node) {
    let (now, Comparisons { parts, store_at, .. }) = (node.now.get(), &mut *node.seal.comparisons.borrow_mut());
    let running = Vec::from_iter(parts.iter().filter(|part| part.running() > 0).map(|part| part.round));
    node.closed.borrow_mut().tick(node, |round| running.contains(&round));
    if store_at.take_if(|at| *at <= now).is_some() {
        let mut stored = node.seal.progress.borrow().comparisons.clone();
        stored.0.retain(|stored| parts.iter().all(|part| part.round != stored.round));
        stored.0.extend(parts.iter().map(|part| part.stored()));
        node.seal.progress.borrow_mut().comparisons = stored;
        node.store_progress();
    }
    if !running.is_empty() {
        store_at.get_or_insert(now.after(limits::PROGRESS_EVERY));
    }
}

impl Comparisons {
    /// Takes up the parts that the last process has left, and makes one for the tokens that are in none.
    fn cover(&mut self, node: &Node, round: u64, scope: &Scope) {
        if self.parts.iter().all(|part| part.round != round) {
            let Stored(stored) = &node.seal.progress.borrow().comparisons;
            self.parts.extend(stored.iter().filter(|part| part.round == round).cloned().map(Part::of).map(Rc::new));
        }
        let known = self.parts.iter().filter(|part| part.round == round);
        let scope = known.fold(scope.clone(), |new, part| new.without(&part.scope));
        if !scope.is_empty() {
            let all = Rest { begun: Vec::new(), tables: scope.iter().count() };
            let rests = led_peers(node, &scope).map(|peer| (peer, all.clone())).collect();
            self.parts.push(Rc::new(Part::of(StoredPart { round, scope, rests })));
        }
    }
}

impl Part {
    fn of(StoredPart { round, scope, rests }: StoredPart) -> Part {
        let pairs = rests.into_iter().map(|(peer, rest)| (peer, Pair { rest, pass: None, state: State::Idle }));
        Part { round, scope, steer: Cell::new(Steer::Resume), pairs: RefCell::new(pairs.collect()) }
    }

    fn stored(&self) -> StoredPart {
        let rests = self.pairs.borrow().iter().map(|(peer, pair)| (*peer, pair.rest.clone())).collect();
        StoredPart { round: self.round, scope: self.scope.clone(), rests }
    }

    fn running(&self) -> usize {
        self.pairs.borrow().values().filter(|pair| pair.state == State::Running).count()
    }

    fn longest_due(&self) -> Option<(State, NodeId)> {
        self.pairs
            .borrow()
            .iter()
            .map(|(peer, pair)| (pair.state, *peer))
            .filter(|(state, _)| matches!(state, State::Due { .. }))
            .min()
    }

    /// The ring partitions in which something is left. Finer borders would end up in the schema.
    fn tokens_of(&self, ring: &Ring, rest: &Rest) -> Scope {
        let around = |token| ring.range_in(0, ring.partition(token));
        let widen = |span: &TokenSpan| TokenSpan {
            first: Token(around(span.first).after.0.wrapping_add(1)),
            last: around(span.last).through,
        };
        let begun: Scope = rest
            .begun
            .iter()
            .map(|(table, tokens)| (*table, tokens.spans().iter().map(widen).collect::<TokenSet>()))
            .collect();
        begun.union(&Scope::new(rest.tables_of(&self.scope).collect(), TokenSet::all()))
    }

    async fn compare_with(&self, node: &Node, peer: NodeId) {
        let resume = |pair: &mut Pair| pair.pass.take().unwrap_or_else(|| Pass::resumed(peer, &pair.rest, &self.scope));
        let Some(mut pass) = self.pairs.borrow_mut().get_mut(&peer).map(resume) else { return };
        let report = &|rest| _ = self.pairs.borrow_mut().entry(peer).and_modify(|pair| pair.rest = rest);
        let reported = node.now.clone();
        let (scope, steer) = (&self.scope, &self.steer);
        let outcome = pass.run_in(node, &InRound { scope, steer, report, reported }).await;
        let (now, rest) = (node.now.get(), pass.rest());
        let state = match outcome {
            _ if rest.is_empty() => return drop(self.pairs.borrow_mut().remove(&peer)),
            Ok(()) if pass.has_only_aside() => State::Due { since: now },
            Err(CompareError::Busy) => State::Idle,
            Ok(()) | Err(_) => State::Failed { again_at: now.after(limits::HEAL_RETRY) },
        };
        self.pairs.borrow_mut().insert(peer, Pair { rest, pass: Some(pass), state });
    }
}

impl Job {
    pub async fn run(self, node: &Node) {
        match self {
            Job::Close(set) => drop(set.close(node).await),
            Job::Pass { part, peer } => part.compare_with(node, peer).await,
        }
    }
}

/// The tables for which a comparison of all data reads less than one of the unsealed data.
pub async fn tables_without_epochs(node: &Node) -> BTreeSet<TableId> {
    let request = |reply| RepairRequest::Unsealed(UnsealedRequest::FindTablesWithoutEpochs { reply });
    let answers = join_all((0..node.sharding.shards()).map(|shard| node.ask_shard(shard, request))).await;
    answers.into_iter().flatten().flatten().collect()
}
