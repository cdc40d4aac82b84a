//! Everything outside the protocol. Each effect begins with its call, whether or not its future is polled.

use bytes::Bytes;
use futures::future::{Either, LocalBoxFuture, select};
use kula_coordinator::CoordinatorError;
use kula_lattice::{Columns, Mutation, Partition, Slice, SliceLimit, SlicePage};
use kula_placement::Ring;
use kula_replica::{RangePage, SchemaState};
use kula_schema::{Schema, Table};
use kula_types::{Consistency, DecoratedKey, Mono, NodeId, PartitionKey, SealVersion, TableId, Timestamp, Token};
use kula_wire::verbs::paxos::{Answer, AskAcceptor, Refusal};
use std::{pin::pin, sync::Arc};

pub type Later<T> = LocalBoxFuture<'static, T>;

pub trait Host {
    fn me(&self) -> NodeId;
    fn memory(&self) -> kula_resources::Memory {
        kula_resources::Memory::default()
    }
    fn now(&self) -> Mono;
    fn wall(&self) -> Timestamp;
    fn random(&self) -> u64;
    fn ring(&self) -> Arc<Ring>;
    fn schema(&self) -> Arc<Schema>;
    fn schema_state(&self) -> SchemaState;
    fn has_lost_votes(&self) -> bool;
    fn sleep(&self, until: Mono) -> Later<()>;
    fn spawn(&self, task: Later<()>);
    fn count(&self, table: &Table, count: Count);
    /// Tells the operator of a register that a sweep could not decide.
    fn note_stuck(&self, table: &Table, token: Token, error: &CoordinatorError);

    fn reaches(&self, node: NodeId) -> bool;
    /// The answers are in the order of `voters`, which may include this node.
    fn ask(&self, voters: &[NodeId], ask: AskAcceptor, deadline: Mono) -> Vec<Later<Result<Answer, Refusal>>>;
    /// Fetches a node's newer ring and schema.
    fn pull(&self, from: NodeId);
    /// As `Coordinators::check_available`.
    fn check_available(
        &self,
        table: &Arc<Table>,
        key: &PartitionKey,
        level: Consistency,
    ) -> Result<(), CoordinatorError>;
    fn replicate(&self, write: Replicate) -> Later<Result<(), CoordinatorError>>;

    /// Large rows may be narrowed to `columns`, unless a mutation could take them past their largest size.
    fn read(
        &self,
        table: TableId,
        key: &DecoratedKey,
        slices: Vec<(Slice, SliceLimit)>,
        columns: Option<&Columns>,
    ) -> Later<Result<Vec<SlicePage>, Refusal>>;
    /// Writes to a table of votes, and syncs the log. A full disk refuses the write unless it `takes_reserve`.
    fn store(&self, mutation: Mutation, takes_reserve: bool) -> Later<Result<(), Refusal>>;
    /// Writes a decided mutation to this node's replica. One from below the fence is left out, because it was settled.
    fn apply(&self, mutation: Bytes, token: Token, ring_version: u64) -> Later<Result<(), Refusal>>;
    /// Whether `apply` syncs the log too.
    fn syncs_every_write(&self) -> bool;
    /// Answers `true` once all earlier calls of `store` on this node have ended.
    fn barrier(&self) -> Later<bool>;
    fn shards(&self) -> usize;
    fn scan(&self, shard: usize, table: TableId, after: DecoratedKey) -> Later<Result<RangePage, Refusal>>;
}

/// An ordinary write to all owners, with hints and without fallbacks.
pub struct Replicate {
    pub table: Arc<Table>,
    pub key: PartitionKey,
    pub delta: Partition,
    /// As in `DeltaKind::Strict`.
    pub seal: SealVersion,
    /// As in `KeyWrite`.
    pub read_under: Option<u64>,
    pub level: Consistency,
    pub deadline: Mono,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Count {
    Outcome(&'static str),
    Contention,
    Phase(&'static str),
}

/// The future's output; `None` if the deadline comes first.
pub async fn within<T>(host: &dyn Host, deadline: Mono, future: impl Future<Output = T>) -> Option<T> {
    match select(pin!(future), host.sleep(deadline)).await {
        Either::Left((output, _)) => Some(output),
        Either::Right(_) => None,
    }
}
