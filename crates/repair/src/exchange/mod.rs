//! The comparison of one table with one peer, led by this node.
//!
//! An exchange narrows differences down in four stages, each with a queue: hashes of token ranges (`ranges.rs`), lists of keys
//! (there too), hashes of chunks of a wide partition, and at last the rows themselves (`rows.rs`). The later stages go
//! first, so the queues stay short. A step is one request and its pushes. It changes the queues only after it has succeeded, so an
//! exchange that breaks off goes on where it was.
//!
//! A peer that has proved to be behind gets rows straight from the listing, without a fetch of its old ones. Such a push is a
//! join, so a wrong guess costs only bytes: the keys are listed again, and those that still differ are fetched.

mod aside;
mod direction;
mod lanes;
mod queue;
mod ranges;
mod rows;

pub use aside::Unfinished;
pub use direction::Direction;
pub use lanes::Lanes;

use crate::{
    CompareError, Totals, leaves, limits,
    local::{Keys, Local, Rows},
    node::{Node, Received},
};
use kula_storage::engine::{IncompleteReads, TokenSet, sstable::TokenSpan};
use kula_types::{Horizon, NodeId, Token};
use kula_wire::{
    Verb,
    verbs::repair::{Refused, Scope, Unsealed},
};
use queue::{Chunked, in_order_of_pair, replace_front};
use std::{cell::Cell, collections::VecDeque, rc::Rc};

pub struct Exchange<'a> {
    local: Local<'a>,
    peer: NodeId,
    direction: Direction,
    roots: VecDeque<TokenSpan>,
    children: VecDeque<TokenSpan>,
    listings: VecDeque<Keys>,
    chunks: VecDeque<Chunked>,
    transfers: VecDeque<Rows>,
    /// The turns that large partitions take; without them, each partition is compared to its end at once.
    turns: Option<aside::Turns>,
    /// Ranges in the next request. Falls to one after a failure, which finds the range that causes it.
    batch: usize,
    /// Most roots in the next request: twice as many as the last answer covered. An answer that needs reading covers few.
    roots_max: usize,
    /// Most listings in the next request. Falls when this node gets through fewer than the peer has answered.
    listings_max: usize,
    /// Fetched differences in a row in which only the peer lacked something (`limits::PUSH_FIRST_AFTER`).
    peer_behind_count: u32,
    /// Whether rows of the first listings were pushed over versions that the peer may still have to give.
    is_listing_again: bool,
    /// Steps that failed in a row, and that had to wait in a row.
    failures: u32,
    waits: u32,
    /// Whether no step has succeeded since a range was skipped for its failures.
    has_just_skipped: bool,
    /// Whether a step has succeeded. Only its answer can show that there is work for more than one request.
    has_stepped: bool,
    /// Steps that the peer may still cause (`limits::IDLE_STEPS_MAX`), in all lanes together.
    credit: Rc<Cell<u64>>,
    /// Steps that ranges which one side cannot read may still add to the credit (`limits::UNREADABLE_STEPS_MAX`).
    unreadable_credit: Rc<Cell<u64>>,
    /// Tokens that could not be compared, and the first reason.
    pub skipped: TokenSet,
    pub failure: Option<CompareError>,
    pub totals: Totals,
}

#[derive(Clone, Copy)]
enum Stage {
    Roots,
    Children,
    Listings,
    Chunks,
    Transfers,
}

impl<'a> Exchange<'a> {
    pub fn new(node: &'a Node, peer: NodeId, scope: Scope, direction: Direction, tokens: &TokenSet) -> Exchange<'a> {
        let incomplete = match direction {
            Direction::Both => IncompleteReads::Refused,
            Direction::Pull => IncompleteReads::Served,
        };
        Exchange {
            local: Local {
                node,
                scope,
                incomplete,
                yields: direction == Direction::Both,
                is_unpurged: false,
                sealed: None,
            },
            peer,
            direction,
            roots: in_order_of_pair(node.me, peer, tokens.spans().iter().copied()).into(),
            children: VecDeque::new(),
            listings: VecDeque::new(),
            chunks: VecDeque::new(),
            transfers: VecDeque::new(),
            turns: None,
            batch: limits::RANGES_MAX,
            roots_max: limits::RANGES_MAX,
            // The first differences are fetched, and show which side is behind.
            listings_max: limits::PUSH_FIRST_AFTER as usize,
            peer_behind_count: 0,
            is_listing_again: false,
            failures: 0,
            waits: 0,
            has_just_skipped: false,
            has_stepped: false,
            credit: Rc::new(limits::IDLE_STEPS_MAX.into()),
            unreadable_credit: Rc::new(limits::UNREADABLE_STEPS_MAX.into()),
            skipped: TokenSet::default(),
            failure: None,
            totals: Totals::default(),
        }
    }

    /// Leaves out the data below the table's seal, which all owners hold alike.
    pub fn of_unsealed(mut self) -> Self {
        self.local.sealed = self.local.scope.seal.agreed();
        self.earn(self.local.node.data_bytes.get() / limits::UNSEALED_STEP_BYTES);
        self
    }

    pub fn is_done(&self) -> bool {
        self.stage().is_none()
    }

    /// The tokens that are neither compared nor skipped yet.
    pub fn left(&self) -> TokenSet {
        let listings = self.listings.iter().map(|keys| TokenSpan { first: keys.after.token, last: keys.last });
        let rows = self.chunks.iter().map(|chunked| &chunked.rows).chain(&self.transfers);
        let ranges = self.roots.iter().chain(&self.children).copied();
        ranges.chain(listings).chain(rows.map(|rows| single(rows.key.token))).collect()
    }

    /// Makes one request and acts on its answer. A failed step is repeated by the next call, and its range is skipped if
    /// that does not help.
    ///
    /// # Errors
    /// The exchange cannot go on now: the peer is away or misbehaves, or the ring or the table has changed.
    pub async fn step(&mut self) -> Result<(), CompareError> {
        let Some(stage) = self.stage() else { return Ok(()) };
        let node = self.local.node;
        if !node.has_scope(self.local.scope) {
            return Err(CompareError::OtherScope);
        }
        self.credit.set(self.credit.get().checked_sub(1).ok_or(CompareError::Endless)?);
        let partition = self.partition_of(stage);
        let stepped = match stage {
            Stage::Roots => self.compare_ranges(true).await,
            Stage::Children => self.compare_ranges(false).await,
            Stage::Listings => self.compare_keys().await,
            Stage::Chunks => self.compare_chunks().await,
            Stage::Transfers => self.transfer().await,
        };
        match stepped {
            Ok(()) => {
                self.batch = (2 * self.batch).min(limits::RANGES_MAX);
                self.has_stepped = true;
                self.count_step(partition);
                (self.failures, self.waits, self.has_just_skipped) = (0, 0, false);
            }
            Err(failure @ (CompareError::Busy | CompareError::OtherScope)) => {
                self.waits += 1;
                self.earn(1);
                if self.waits > limits::WAITS_MAX {
                    return Err(failure);
                }
                node.sleep(limits::RETRY).await;
            }
            Err(CompareError::Unknown) if self.batch == 1 => self.divide_or_skip_first(stage),
            Err(failure @ (CompareError::Silent | CompareError::Storage | CompareError::Unknown)) => {
                (self.batch, self.failures) = (1, self.failures + 1);
                node.sleep(limits::RETRY * (1 << self.failures)).await;
                if self.failures >= limits::FAILURES_MAX {
                    // If a second range in a row fails, the cause is not in the ranges.
                    if std::mem::replace(&mut self.has_just_skipped, true) {
                        return Err(failure);
                    }
                    self.skip_first(stage, failure);
                }
            }
            Err(
                failure @ (CompareError::Unreachable
                | CompareError::Invalid
                | CompareError::Endless
                | CompareError::Cancelled),
            ) => {
                return Err(failure);
            }
        }
        Ok(())
    }

    /// The stage of the next step: the latest one that has work, unless an earlier one can fill its request first.
    fn stage(&self) -> Option<Stage> {
        let is_due = |waiting: usize, can_grow: bool| waiting >= limits::RANGES_MAX || (waiting > 0 && !can_grow);
        let (has_children, has_chunks) = (!self.children.is_empty(), !self.chunks.is_empty());
        let stages = [
            (Stage::Transfers, is_due(self.transfers.len(), has_chunks)),
            (Stage::Chunks, has_chunks),
            (Stage::Listings, is_due(self.listings.len(), has_children)),
            (Stage::Children, has_children),
            (Stage::Roots, !self.roots.is_empty()),
        ];
        stages.into_iter().find(|(_, is_due)| *is_due).map(|(stage, _)| stage)
    }

    /// Narrows down the part of a range that this node cannot read.
    fn divide_or_skip_first(&mut self, stage: Stage) {
        self.earn_for_unreadable();
        let is_wide = |tokens: &mut TokenSpan| !leaves::is_narrow(*tokens);
        let wide = match stage {
            Stage::Roots => self.roots.pop_front_if(is_wide),
            Stage::Children => self.children.pop_front_if(is_wide),
            Stage::Listings | Stage::Chunks | Stage::Transfers => None,
        };
        match wide {
            Some(tokens) => replace_front(&mut self.children, 0, leaves::children(tokens, limits::HALVINGS)),
            None => self.skip_first(stage, CompareError::Unknown),
        }
    }

    fn skip_first(&mut self, stage: Stage, failure: CompareError) {
        let tokens = match stage {
            Stage::Roots => self.roots.pop_front(),
            Stage::Children => self.children.pop_front(),
            Stage::Listings => self.listings.pop_front().map(|it| TokenSpan { first: it.after.token, last: it.last }),
            Stage::Chunks => self.chunks.pop_front().map(|chunked| single(chunked.rows.key.token)),
            Stage::Transfers => self.transfers.pop_front().map(|rows| single(rows.key.token)),
        };
        self.failures = 0;
        tokens.into_iter().for_each(|tokens| self.skip(tokens, failure));
    }

    fn skip(&mut self, tokens: TokenSpan, failure: CompareError) {
        self.skipped = self.skipped.union(&tokens.into());
        self.failure.get_or_insert(failure);
    }

    /// The horizon below which a value that the peer lacks was deleted. Only an incomplete node can have such a value.
    fn stale_below(&self) -> Option<Horizon> {
        self.local.scope.seal.agreed().filter(|_| self.direction == Direction::Pull)
    }

    /// Allows further steps, because this node's own data has shown that there is something to compare.
    fn earn(&mut self, steps: u64) {
        self.credit.update(|credit| credit.saturating_add(steps));
    }

    /// Allows a further step for a range that cannot be read. One damaged block of a small table spans thousands of them.
    fn earn_for_unreadable(&mut self) {
        if let Some(left) = self.unreadable_credit.get().checked_sub(1) {
            self.unreadable_credit.set(left);
            self.earn(1);
        }
    }

    /// Asks about the data that this exchange compares.
    async fn ask_about_data<T, V: Verb<Answer = Result<T, Refused>>>(&mut self, verb: V) -> Result<T, CompareError>
    where
        Unsealed<V>: Verb<Answer = Result<T, Refused>>,
    {
        if self.local.sealed.is_some() { self.ask(&Unsealed(verb)).await } else { self.ask(&verb).await }
    }

    async fn ask<T, V: Verb<Answer = Result<T, Refused>>>(&mut self, verb: &V) -> Result<T, CompareError> {
        let Received { answer, traffic_bytes } = self.local.node.ask(self.peer, verb).await?;
        self.totals.traffic_bytes += traffic_bytes;
        Ok(answer?)
    }
}

pub const fn single(token: Token) -> TokenSpan {
    TokenSpan { first: token, last: token }
}
