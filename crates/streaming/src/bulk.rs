//! Stored state on its way out of a node's shards and into its replicas. Streaming, repair and restores all use this.
//!
//! State keeps its own keys and dots. The mutations that carry it get ids that are in no chain, so the ids may wrap around.

use crate::parts::parts;
use bytes::Bytes;
use kula_actor::Reply;
use kula_lattice::{Mutation, Partition};
use kula_replica::{Fence, Origin, ReplicaError, ReplicaOp, ReplicaRequest, Response};
use kula_storage::{RangePage, ReadRange, StorageError};
use kula_types::{Actor, ClusteringKey, DecoratedKey, Dot, Mono, TableId, Timestamp, Token};
use std::collections::BTreeMap;

/// A read of one page from one shard.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShardRead {
    pub table: TableId,
    pub shard: u16,
    /// The read begins right after this key.
    pub after: DecoratedKey,
    /// If set, the read begins at this position of the wide partition `after` instead.
    pub within: Option<ClusteringKey>,
    pub through: Token,
    pub bytes_max: usize,
}

impl ShardRead {
    /// The message for the shard.
    pub fn request(self, partitions_max: usize, reply: Reply<Result<RangePage, StorageError>>) -> ReadRange {
        let ShardRead { table, shard: _, after, within, through, bytes_max } = self;
        ReadRange { table, after, within, through, partitions_max, bytes_max, reply }
    }
}

/// Source of the mutations that a node makes of stored state.
pub struct MutationIds {
    actor: Actor,
    last_seq: u64,
}

impl MutationIds {
    pub fn new(actor: Actor) -> MutationIds {
        MutationIds { actor, last_seq: 0 }
    }

    pub fn mint(&mut self) -> Dot {
        self.last_seq = self.last_seq % Dot::SEQ_MAX + 1;
        Dot::new(self.actor, 0, self.last_seq).unwrap_or_else(|error| unreachable!("{error}"))
    }

    /// A partition as encoded mutations of about `bytes_max` at most.
    pub fn mutations(&mut self, table: TableId, key: &DecoratedKey, state: Partition, bytes_max: usize) -> Vec<Bytes> {
        parts(state, bytes_max).into_iter().map(|delta| encode(table, key.clone(), self.mint(), delta)).collect()
    }
}

pub(crate) fn encode(table: TableId, DecoratedKey { token, key }: DecoratedKey, mid: Dot, delta: Partition) -> Bytes {
    kula_resources::courtesy::offer();
    Mutation { table, token, key, mid, previous: mid.seq() - 1, delta }.encode()
}

/// The records of Idempotency-Keys that a replica would keep at the time `now`, had it taken this state as a write.
pub fn records_of(table: TableId, key: &DecoratedKey, state: &mut Partition, now: Timestamp) -> Option<Partition> {
    let (mid, delta) = (MutationIds::new(Actor(0)).mint(), std::mem::take(state));
    let mutation = Mutation { table, token: key.token, key: key.key.clone(), mid, previous: 0, delta };
    let records = mutation.records();
    *state = mutation.delta;
    let mut records = records?.delta;
    records.compact(Some(now), None);
    records.forget_expired();
    (!records.is_empty()).then_some(records)
}

/// The terms under which a node's own replicas take a batch of mutations.
#[derive(Clone, Copy)]
pub struct BulkWrite {
    pub origin: Origin,
    pub ring_version: u64,
    pub deadline: Mono,
}

impl BulkWrite {
    pub fn request(self, mutation: Bytes, reply: Reply<Result<Response, ReplicaError>>) -> ReplicaRequest {
        let (fence, op) = (Fence::of(self.ring_version), ReplicaOp::Apply { mutation, origin: self.origin });
        ReplicaRequest::new(fence, self.deadline, op, reply)
    }
}

/// The requests of each shard in one message, so that they share a sync of the commit log.
pub fn by_shard<S: Ord>(
    requests: impl IntoIterator<Item = (Token, ReplicaRequest)>,
    shard_of: impl Fn(Token) -> S,
) -> BTreeMap<S, Vec<ReplicaRequest>> {
    let mut batches = BTreeMap::<S, Vec<ReplicaRequest>>::new();
    requests.into_iter().for_each(|(token, request)| batches.entry(shard_of(token)).or_default().push(request));
    batches
}
