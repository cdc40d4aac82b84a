//! Runs an exchange in several lanes, each on its own tokens, so that a distant peer's round trips overlap.
//!
//! An exchange begins in one lane, and lanes are split off while it has work for them. So equal tables cost no further request.

use super::{Direction, Exchange, Unfinished, single};
use crate::{CompareError, Totals, leaves, limits, local::Keys};
use futures::{FutureExt, StreamExt, future::LocalBoxFuture, stream::FuturesUnordered};
use kula_storage::engine::{TokenSet, sstable::TokenSpan};
use kula_types::{DecoratedKey, Mono};
use std::collections::{BTreeMap, VecDeque};

/// A lane whose step has ended.
struct Stepped<'a> {
    number: u64,
    began: Mono,
    exchange: Exchange<'a>,
    outcome: Result<(), CompareError>,
}

pub struct Lanes<'a> {
    lanes_max: usize,
    /// Steps that may be under way now. Halved after a slow or refused one, and raised by one after any other.
    window: usize,
    /// The lanes that have work and are between two steps.
    idle: Vec<Exchange<'a>>,
    running: FuturesUnordered<LocalBoxFuture<'a, Stepped<'a>>>,
    /// The tokens that each running step had left when it began, by its number.
    left_of_running: BTreeMap<u64, TokenSet>,
    steps: u64,
    aside: Vec<Unfinished>,
    /// As in `Exchange`, for all steps that have ended.
    pub skipped: TokenSet,
    pub failure: Option<CompareError>,
    pub totals: Totals,
}

impl<'a> Lanes<'a> {
    pub fn new(exchange: Exchange<'a>) -> Self {
        let lanes_max = exchange.local.node.lanes_to(exchange.peer);
        Lanes {
            lanes_max,
            window: lanes_max,
            idle: Vec::from_iter((!exchange.is_done()).then_some(exchange)),
            running: FuturesUnordered::new(),
            left_of_running: BTreeMap::new(),
            steps: 0,
            aside: Vec::new(),
            skipped: TokenSet::default(),
            failure: None,
            totals: Totals::default(),
        }
    }

    pub fn is_done(&self) -> bool {
        self.idle.is_empty() && self.running.is_empty()
    }

    /// The tokens that are neither compared nor skipped yet.
    pub fn left(&self) -> TokenSet {
        let all = self.idle.iter().map(Exchange::left).chain(self.left_of_running.values().cloned());
        all.flat_map(|tokens| tokens.spans().to_vec()).chain(self.aside.iter().map(|it| single(it.key.token))).collect()
    }

    /// Takes the partitions that were set aside or are under way, which `left` then leaves out. No step may be running.
    pub fn take_unfinished(&mut self) -> Vec<Unfinished> {
        for exchange in &mut self.idle {
            exchange.set_all_aside();
            self.aside.extend(exchange.turns.iter_mut().flat_map(|turns| turns.aside.drain(..)));
        }
        std::mem::take(&mut self.aside)
    }

    /// Begins a step in idle lanes, and waits until one of all has ended.
    ///
    /// # Errors
    /// As `Exchange::step`. No step is under way then.
    pub async fn step(&mut self) -> Result<(), CompareError> {
        while self.running.len() < self.window
            && let Some(mut exchange) = self.idle.pop()
        {
            if self.idle.len() + self.running.len() + 1 < self.window {
                self.idle.extend(exchange.split_off());
            }
            let (number, began) = (self.steps, exchange.local.node.now.get());
            self.steps += 1;
            self.left_of_running.insert(number, exchange.left());
            let step = async move { Stepped { number, began, outcome: exchange.step().await, exchange } };
            self.running.push(step.boxed_local());
        }
        let Some(stepped) = self.running.next().await else { return Ok(()) };
        let outcome = self.take(stepped);
        if outcome.is_err() {
            self.settle().await;
        }
        outcome
    }

    /// Waits for the steps that are under way. Their errors come again with the next step.
    pub async fn settle(&mut self) {
        while let Some(stepped) = self.running.next().await {
            _ = self.take(stepped);
        }
    }

    fn take(&mut self, Stepped { number, began, mut exchange, outcome }: Stepped<'a>) -> Result<(), CompareError> {
        self.left_of_running.remove(&number);
        let is_strained = exchange.waits > 0 || exchange.local.node.now.get().since(began) > limits::LANE_STEP_MAX;
        self.window = (if is_strained { self.window / 2 } else { self.window + 1 }).clamp(1, self.lanes_max);
        self.totals += std::mem::take(&mut exchange.totals);
        self.aside.extend(exchange.turns.iter_mut().flat_map(|turns| turns.aside.drain(..)));
        if let Some(failure) = exchange.failure.take() {
            self.skipped = self.skipped.union(&std::mem::take(&mut exchange.skipped));
            self.failure.get_or_insert(failure);
        }
        self.idle.extend((!exchange.is_done()).then_some(exchange));
        outcome
    }
}

impl<'a> Exchange<'a> {
    /// A further lane, with about half of the work of the earliest stage; None if the work cannot be shared.
    fn split_off(&mut self) -> Option<Exchange<'a>> {
        if !self.has_stepped || self.is_listing_again || self.failures > 0 || self.waits > 0 {
            return None;
        }
        let mut other =
            Exchange::new(self.local.node, self.peer, self.local.scope, Direction::Both, &TokenSet::default());
        (other.local, other.direction) = (self.local, self.direction);
        if !self.roots.is_empty() || !self.children.is_empty() {
            let are_roots = !self.roots.is_empty();
            let (mine, theirs) =
                if are_roots { (&mut self.roots, &mut other.roots) } else { (&mut self.children, &mut other.children) };
            *theirs = share(mine, halves);
        } else {
            other.listings = share(&mut self.listings, |keys| {
                let [lower, upper] = halves(&TokenSpan { first: keys.after.token, last: keys.last })?;
                let upper = Keys { after: DecoratedKey::before(upper.first), last: upper.last };
                Some([Keys { last: lower.last, ..keys.clone() }, upper])
            });
        }
        if other.is_done() {
            return None;
        }
        other.credit = self.credit.clone();
        other.turns = self.turns.as_ref().map(|_| Default::default());
        other.unreadable_credit = self.unreadable_credit.clone();
        (other.peer_behind_count, other.listings_max) = (self.peer_behind_count, self.listings_max);
        other.roots_max = self.roots_max;
        Some(other)
    }
}

/// Takes the later half of a queue. A single entry is halved first, if it can be.
fn share<T>(queue: &mut VecDeque<T>, halve: impl Fn(&T) -> Option<[T; 2]>) -> VecDeque<T> {
    if let Some(both) = queue.front().filter(|_| queue.len() == 1).and_then(halve) {
        *queue = both.into();
    }
    queue.split_off(queue.len().div_ceil(2))
}

fn halves(tokens: &TokenSpan) -> Option<[TokenSpan; 2]> {
    let is_wide = tokens.last.0.abs_diff(tokens.first.0) >= limits::LANE_TOKENS_MIN;
    is_wide.then(|| leaves::children(*tokens, 1))?.try_into().ok()
}
