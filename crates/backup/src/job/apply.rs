//! Gives restored partitions to this node's own replicas, in batches, as streaming does with fetched ones.

use super::Context;
use crate::{BackupError, limits};
use bytes::Bytes;
use kula_actor::{Pending, Reply};
use kula_clock::Clock;
use kula_lattice::{Mutation, Partition};
use kula_placement::Ring;
use kula_replica::{Fence, Op, Origin, Outcome, ReplicaError, Request};
use kula_streaming::{MutationIds, parts::parts};
use kula_types::{Actor, DecoratedKey, TableId};
use std::{
    collections::{BTreeMap, VecDeque},
    sync::Arc,
};

pub(super) struct Applier<'a> {
    context: &'a Context,
    /// The ring by which this node chose its ranges.
    ring: Arc<Ring>,
    ids: MutationIds,
    batch: Vec<Encoded>,
    batch_bytes: usize,
    in_flight: VecDeque<Vec<Sent>>,
}

struct Encoded {
    /// Index of the replica.
    shard: usize,
    mutation: Bytes,
}

struct Sent {
    encoded: Encoded,
    answer: Pending<Result<Outcome, ReplicaError>>,
}

impl<'a> Applier<'a> {
    pub fn new(context: &'a Context, ring: Arc<Ring>) -> Result<Self, BackupError> {
        let drawn = context.repository.entropy.draw().map_err(BackupError::failed)?;
        let ids = MutationIds::new(Actor::of(context.operator.parts().me, drawn));
        Ok(Applier { context, ring, ids, batch: Vec::new(), batch_bytes: 0, in_flight: VecDeque::new() })
    }

    pub async fn add(&mut self, table: TableId, key: &DecoratedKey, piece: Partition) -> Result<(), BackupError> {
        let shard = self.context.operator.parts().replicas.index_of(key.token);
        for delta in parts(piece, limits::PIECE_BYTES).into_iter().filter(|delta| !delta.is_empty()) {
            let (mid, token, key) = (self.ids.mint(), key.token, key.key.clone());
            let mutation = Mutation { table, token, key, mid, previous: mid.seq() - 1, delta }.encode();
            self.batch_bytes += mutation.len();
            self.batch.push(Encoded { shard, mutation });
            if self.batch.len() >= limits::BATCH_MUTATIONS || self.batch_bytes >= limits::BATCH_BYTES {
                self.send_batch(limits::BATCHES_IN_FLIGHT).await?;
            }
        }
        Ok(())
    }

    /// Waits until the replicas have acknowledged everything.
    pub async fn finish(mut self) -> Result<(), BackupError> {
        self.send_batch(0).await?;
        self.fence().map(drop)
    }

    async fn send_batch(&mut self, in_flight_max: usize) -> Result<(), BackupError> {
        self.context.pacer.proceed().await?;
        let batch = std::mem::take(&mut self.batch);
        self.batch_bytes = 0;
        self.in_flight.push_back(self.send(batch)?);
        while self.in_flight.len() > in_flight_max
            && let Some(oldest) = self.in_flight.pop_front()
        {
            self.settle(oldest).await?;
        }
        Ok(())
    }

    fn send(&self, batch: Vec<Encoded>) -> Result<Vec<Sent>, BackupError> {
        let node = self.context.operator.parts();
        let (fence, deadline) = (self.fence()?, node.clock.mono().after(limits::RESTORE_WAIT_MAX));
        let (mut by_shard, mut sent) = (BTreeMap::<usize, Vec<Request>>::new(), Vec::new());
        for encoded in batch {
            let (reply, answer) = Reply::pair();
            let op = Op::Apply { mutation: encoded.mutation.clone(), origin: Origin::Stream };
            by_shard.entry(encoded.shard).or_default().push(Request { from: None, fence, deadline, op, reply });
            sent.push(Sent { encoded, answer });
        }
        by_shard.into_iter().for_each(|(shard, requests)| node.replicas.send_or_refuse(shard, requests));
        Ok(sent)
    }

    /// Waits for the answers to a batch, and repeats the mutations that were refused for the moment.
    async fn settle(&self, mut sent: Vec<Sent>) -> Result<(), BackupError> {
        let clock = self.context.operator.clock();
        let until = clock.mono().after(limits::RESTORE_WAIT_MAX);
        loop {
            let mut refused = Vec::new();
            for Sent { encoded, answer } in sent {
                match answer.await.map_err(BackupError::failed)? {
                    Ok(_) => {}
                    Err(ReplicaError::Overloaded(_) | ReplicaError::StaleRing { .. }) if clock.mono() < until => {
                        refused.push(encoded)
                    }
                    Err(error) => return Err(BackupError::failed(format!("restored data cannot be stored: {error}"))),
                }
            }
            if refused.is_empty() {
                return Ok(());
            }
            self.context.pacer.wait_for("waits for flushes of this node").await?;
            sent = self.send(refused)?;
        }
    }

    /// Fails if keys get other owners, who would fetch only what is restored so far.
    fn fence(&self) -> Result<Fence, BackupError> {
        let now = self.context.operator.parts().ring.load();
        if now.transfer.is_some() || now.datacentres != self.ring.datacentres || now.keyspaces != self.ring.keyspaces {
            return Err(BackupError::refused("members or keyspaces changed during the restore"));
        }
        Ok(Fence::of(now.version))
    }
}
