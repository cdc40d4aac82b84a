//! Asks the shards for pages and hashes, and pays for what they read.

use super::{Data, Local, Page, Priority, Rows};
use crate::{effect::Effect, limits, spending};
use kula_actor::Reply;
use kula_storage::{
    ClosedRequest, StorageError,
    engine::{ComparedRange, Counted, HashTerms, HashedPage},
};
use kula_types::{DecoratedKey, Mono, Token};
use kula_wire::verbs::repair::Refused;
use std::time::Duration;

/// The way in which a read uses the node's cores.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Load {
    /// The read mostly waits for other threads, and several run at once.
    Light,
    /// The read keeps a core busy from its beginning to its end.
    Hashing,
}

impl Local<'_> {
    /// Waits until the pacer admits the work of storing so many bytes.
    pub async fn yield_to_clients(&self, bytes: u64) {
        while matches!(self.priority, Priority::Requested | Priority::Background)
            || (self.priority == Priority::Round && !self.node.is_round_behind())
        {
            let Err(wait) = self.node.pacer.borrow().admit(kula_resources::Work::Repair, self.node.now.get(), bytes)
            else {
                return;
            };
            self.node.sleep(wait).await;
        }
    }

    /// Pays for a read: by the budget and the share of the cores, by the pacer, and with a pause if a round needs the budget.
    async fn pay(&self, began: Mono, bytes: usize, load: Load) {
        let node = self.node;
        let counted = match self.data {
            Data::All => &node.other_read_bytes,
            Data::Unsealed => &node.unsealed_read_bytes,
            Data::Recent { .. } => &node.recent_read_bytes,
        };
        counted.update(|sum| sum + bytes as u64);
        let is_busy = load == Load::Hashing && bytes >= limits::BUSY_READ_BYTES;
        let busy = if is_busy { node.now.get().since(began) } else { Duration::ZERO };
        if self.priority != Priority::Unmetered {
            node.spend(began, if self.is_of_copy { 0 } else { bytes }, busy).await;
        }
        self.yield_to_clients(bytes as u64 / limits::READS_PER_STORE).await;
        if self.priority == Priority::Background && node.is_round_behind() && node.closed.borrow().is_reading_ranges() {
            node.sleep(spending::pause_beside_round(bytes, node.budget.get(), busy, node.cores.get())).await;
        }
    }

    /// The whole partitions after a key, as far as one page has them.
    pub(super) async fn page(&self, shard: u16, after: DecoratedKey, through: Token) -> Result<Page, Refused> {
        self.read_page(shard, self.range(after, through).await, Load::Light).await
    }

    /// The beginning of these rows.
    pub(super) async fn page_of_rows(&self, rows: &Rows, bytes_max: usize) -> Result<Page, Refused> {
        let range = self.range(rows.key.clone(), rows.key.token).await;
        let range = ComparedRange { rows: Some(rows.slice_before(None)), bytes_max, ..range };
        let load = if bytes_max > limits::PAGE_BYTES { Load::Hashing } else { Load::Light };
        self.read_page(self.node.sharding.shard_of(rows.key.token), range, load).await
    }

    async fn read_page(&self, shard: u16, range: ComparedRange, load: Load) -> Result<Page, Refused> {
        let read = self.ask(shard, load, |reply| ClosedRequest::Read { range, reply }).await?;
        Ok(Page { read: read.answer, purged_bytes: read.left_out_bytes })
    }

    /// The hashes of the first partitions after a key.
    pub(super) async fn hashed_page(
        &self,
        shard: u16,
        after: DecoratedKey,
        through: Token,
        terms: HashTerms,
    ) -> Result<Counted<HashedPage>, Refused> {
        let range = self.range(after, through).await;
        self.ask(shard, Load::Hashing, |reply| ClosedRequest::Hash { range, terms, reply }).await
    }

    async fn range(&self, after: DecoratedKey, through: Token) -> ComparedRange {
        let closed = match self.closed {
            Some(set) => Some(set.close(self.node).await),
            None => None,
        };
        ComparedRange {
            table: self.scope.table,
            after,
            rows: None,
            through,
            partitions_max: limits::PAGE_PARTITIONS,
            bytes_max: limits::PAGE_BYTES,
            incomplete: self.incomplete,
            recent: self.recent(),
            closed,
            is_unpurged: self.is_unpurged,
        }
    }

    async fn ask<T: Send + 'static>(
        &self,
        shard: u16,
        load: Load,
        request: impl FnOnce(Reply<Result<Counted<T>, StorageError>>) -> ClosedRequest,
    ) -> Result<Counted<T>, Refused> {
        let (began, (reply, answer)) = (self.node.now.get(), Reply::pair());
        self.node.effect(Effect::Closed { shard, request: request(reply) });
        let read = answer.await.map_err(|_| Refused::Storage)?.map_err(|error| match error {
            StorageError::Damaged { .. } => Refused::Unknown,
            _ => Refused::Storage,
        })?;
        self.pay(began, read.stored_bytes, load).await;
        Ok(read)
    }
}
