//! Runs an exchange in several lanes, each on its own tokens, so that a distant peer's round trips overlap.
//!
//! An exchange begins in one lane, and lanes are split off while it has work for them. So equal tables cost no further request.

use super::{Exchange, Findings, Retries, Unfinished, single};
use crate::{CompareError, limits};
use futures::{FutureExt, StreamExt, future::LocalBoxFuture, stream::FuturesUnordered};
use kula_storage::engine::TokenSet;
use kula_types::Mono;
use std::collections::BTreeMap;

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
    /// The findings of all steps that have ended.
    pub findings: Findings,
}

impl<'a> Lanes<'a> {
    pub fn new(exchange: Exchange<'a>) -> Self {
        let lanes_max = exchange.local.node.lanes_to(exchange.peer);
        Lanes {
            lanes_max,
            window: lanes_max,
            idle: Vec::from_iter((!exchange.walk.is_done()).then_some(exchange)),
            running: FuturesUnordered::new(),
            left_of_running: BTreeMap::new(),
            steps: 0,
            aside: Vec::new(),
            findings: Findings::default(),
        }
    }

    pub fn is_done(&self) -> bool {
        self.idle.is_empty() && self.running.is_empty()
    }

    /// The tokens that are neither compared nor skipped yet.
    pub fn left(&self) -> TokenSet {
        let all = self.idle.iter().map(|exchange| exchange.walk.left()).chain(self.left_of_running.values().cloned());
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
            self.left_of_running.insert(number, exchange.walk.left());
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
        let is_strained =
            exchange.retries.is_waiting() || exchange.local.node.now.get().since(began) > limits::LANE_STEP_MAX;
        self.window = (if is_strained { self.window / 2 } else { self.window + 1 }).clamp(1, self.lanes_max);
        self.findings.add(std::mem::take(&mut exchange.findings));
        self.aside.extend(exchange.turns.iter_mut().flat_map(|turns| turns.aside.drain(..)));
        self.idle.extend((!exchange.walk.is_done()).then_some(exchange));
        outcome
    }
}

impl<'a> Exchange<'a> {
    /// A further lane, with about half of the work of the earliest stage; None if the work cannot be shared.
    fn split_off(&mut self) -> Option<Exchange<'a>> {
        // Only an answer can show that there is work for more than one request.
        if !self.retries.is_going_well() || self.guesses.is_listing_again {
            return None;
        }
        let walk = Some(self.walk.take_half()).filter(|walk| !walk.is_done())?;
        let (credit, turns) = (self.credit.clone(), self.turns.as_ref().map(|_| Default::default()));
        Some(Exchange { walk, retries: Retries::NEW, credit, turns, findings: Findings::default(), ..*self })
    }
}
