//! The comparison of one table with one peer, led by this node.
//!
//! An exchange narrows differences down in four stages, each with a queue (`walk.rs`): hashes of token ranges (`ranges.rs`), lists of keys
//! (there too), hashes of chunks of a wide partition (`chunks.rs`), and at last the rows themselves (`rows.rs`). The later stages go
//! first, so the queues stay short. A step is one request and its pushes. It changes the queues only after it has succeeded, so an
//! exchange that breaks off goes on where it was. `retries.rs` decides what follows a failure.
//!
//! A peer that has proved to be behind gets rows straight from the listing, without a fetch of its old ones. Such a push is a
//! join, so a wrong guess costs only bytes: the keys are listed again, and those that still differ are fetched.

mod aside;
mod chunks;
mod credit;
mod direction;
mod lanes;
mod ranges;
mod retries;
mod rows;
mod sealed;
mod walk;

pub use aside::Unfinished;
pub use direction::Direction;
pub use lanes::Lanes;
pub use sealed::OtherOwners;
pub use walk::single;

use crate::{
    CompareError, Totals, limits,
    local::{Data, Local, Priority},
    node::{Node, Received},
    scope,
};
use credit::Credit;
use kula_storage::engine::{IncompleteReads, TokenSet};
use kula_types::{Horizon, NodeId};
use kula_wire::{
    Verb,
    verbs::repair::{Recent, Refused, Scope, Unsealed},
};
use ranges::Guesses;
use retries::{Recovery, Retries};
use std::{collections::BTreeSet, rc::Rc};
use walk::{Stage, Walk, in_order_of_pair};

pub struct Exchange<'a> {
    local: Local<'a>,
    peer: NodeId,
    direction: Direction,
    other_owners: OtherOwners<'a>,
    walk: Walk,
    guesses: Guesses,
    retries: Retries,
    credit: Rc<Credit>,
    /// The turns that large partitions take; without them, each partition is compared to its end at once.
    turns: Option<aside::Turns>,
    findings: Findings,
}

#[derive(Default)]
pub struct Findings {
    /// Tokens that could not be compared, and the first reason.
    pub skipped: TokenSet,
    pub failure: Option<CompareError>,
    pub totals: Totals,
    /// The whole owners that lack a sealed value which another whole owner has.
    pub short: BTreeSet<NodeId>,
}

impl Findings {
    fn skip(&mut self, tokens: &TokenSet, failure: CompareError) {
        self.skipped = self.skipped.union(tokens);
        self.failure.get_or_insert(failure);
    }

    fn add(&mut self, Findings { skipped, failure, totals, short }: Findings) {
        failure.into_iter().for_each(|failure| self.skip(&skipped, failure));
        self.totals += totals;
        self.short.extend(short);
    }
}

impl<'a> Exchange<'a> {
    pub fn new(node: &'a Node, peer: NodeId, scope: Scope, direction: Direction, tokens: &TokenSet) -> Exchange<'a> {
        let (incomplete, priority) = match direction {
            Direction::Both => (IncompleteReads::Refused, Priority::Requested),
            Direction::Pull => (IncompleteReads::Served, Priority::Urgent),
        };
        Exchange {
            local: Local { incomplete, priority, ..Local::within(node, scope) },
            peer,
            direction,
            other_owners: OtherOwners::default(),
            walk: Walk {
                roots: in_order_of_pair(node.me, peer, tokens.spans().iter().copied()).into(),
                ..Walk::default()
            },
            guesses: Guesses::FIRST,
            retries: Retries::NEW,
            credit: Rc::new(Credit::new()),
            turns: None,
            findings: Findings::default(),
        }
    }

    pub fn in_background(mut self) -> Self {
        self.local.priority = Priority::Background;
        self
    }

    /// Lets a pull ask these owners about the sealed values in which this node and the peer differ.
    pub fn beside(self, other_owners: OtherOwners<'a>) -> Self {
        Exchange { other_owners, ..self }
    }

    /// Makes this the check of a copy of SSTables. That of a transfer yields to clients, because nothing waits for it to serve.
    pub fn of_copy(mut self, is_transfer: bool) -> Self {
        self.local.is_of_copy = true;
        self.local.priority = if is_transfer { Priority::Requested } else { Priority::Urgent };
        self
    }

    /// Makes this the exchange of a seal round.
    pub fn of_round(mut self, data: Data) -> Self {
        self.local.priority = Priority::Round;
        self.of_data(data)
    }

    /// Limits the exchange to a part of the data.
    pub fn of_data(mut self, data: Data) -> Self {
        self.local.data = data;
        self.credit.earn(self.local.node.data_bytes.get() / limits::UNSEALED_STEP_BYTES);
        self
    }

    /// Makes one request and acts on its answer. A failed step is repeated by the next call, and its range is skipped if
    /// that does not help.
    ///
    /// # Errors
    /// The exchange cannot go on now: the peer is away or misbehaves, or the ring or the table has changed.
    pub async fn step(&mut self) -> Result<(), CompareError> {
        let Some(stage) = self.walk.stage() else { return Ok(()) };
        let node = self.local.node;
        if !scope::holds(node, self.local.scope, &self.walk.left()) {
            return Err(CompareError::OtherScope);
        }
        self.credit.spend()?;
        let (partition, began) = (self.walk.partition_of(stage), node.now.get());
        let stepped = match stage {
            Stage::Roots => self.compare_ranges(true).await,
            Stage::Children => self.compare_ranges(false).await,
            Stage::Listings => self.compare_keys().await,
            Stage::Chunks => self.compare_chunks().await,
            Stage::Transfers => self.transfer().await,
        };
        if let Err(failure) = stepped {
            return self.recover(stage, failure).await;
        }
        self.retries.succeeded();
        self.count_step(partition, began);
        Ok(())
    }

    async fn recover(&mut self, stage: Stage, failure: CompareError) -> Result<(), CompareError> {
        let node = self.local.node;
        match self.retries.failed(failure) {
            Recovery::Wait => {
                self.credit.earn(1);
                node.sleep(limits::RETRY).await;
            }
            Recovery::RepeatAfter(wait) => node.sleep(wait).await,
            Recovery::Narrow => {
                self.credit.earn_for_unreadable();
                if !self.walk.divide_first(stage) {
                    self.skip_first(stage, failure);
                }
            }
            Recovery::SkipAfter(wait) => {
                node.sleep(wait).await;
                self.skip_first(stage, failure);
            }
            Recovery::GiveUp => return Err(failure),
        }
        Ok(())
    }

    fn skip_first(&mut self, stage: Stage, failure: CompareError) {
        self.findings.skip(&self.walk.take_first(stage).into_iter().collect(), failure);
    }

    /// The horizon below which a value that all whole owners lack was deleted. Only an incomplete node can have such a value.
    fn stale_below(&self) -> Option<Horizon> {
        self.local.scope.seal.agreed().filter(|_| self.direction == Direction::Pull)
    }

    /// Asks about the data that this exchange compares.
    async fn ask_about_data<T, V: Verb<Answer = Result<T, Refused>>>(&mut self, verb: V) -> Result<T, CompareError>
    where
        Unsealed<V>: Verb<Answer = Result<T, Refused>>,
        Recent<V>: Verb<Answer = Result<T, Refused>>,
    {
        match self.local.data {
            Data::All => self.ask(&verb).await,
            Data::Unsealed => self.ask(&Unsealed(verb)).await,
            Data::Recent { since } => self.ask(&Recent { since, verb }).await,
        }
    }

    async fn ask<T, V: Verb<Answer = Result<T, Refused>>>(&mut self, verb: &V) -> Result<T, CompareError> {
        self.ask_owner(self.peer, verb).await
    }

    async fn ask_owner<T, V>(&mut self, owner: NodeId, verb: &V) -> Result<T, CompareError>
    where
        V: Verb<Answer = Result<T, Refused>>,
    {
        let Received { answer, traffic_bytes } = self.local.node.ask(owner, verb).await?;
        self.findings.totals.traffic_bytes += traffic_bytes;
        Ok(answer?)
    }
}
