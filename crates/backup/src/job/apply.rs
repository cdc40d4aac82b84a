//! Gives restored partitions to this node's own replicas, in batches, as streaming does with fetched ones.

use super::Pacer;
use crate::{Backup, BackupError, coverage::Source, limits, merge::Merge};
use bytes::Bytes;
use kula_actor::{Pending, Reply};
use kula_clock::{Clock, Entropy};
use kula_lattice::Partition;
use kula_operator::OperatorParts;
use kula_placement::Ring;
use kula_replica::{Origin, Outcome, ReplicaError};
use kula_schema::Table;
use kula_storage::engine::{TokenSet, sstable::TokenSpan};
use kula_streaming::bulk::{BulkWrite, MutationIds, by_shard};
use kula_types::{Actor, DecoratedKey, TableId, Token};
use std::{collections::VecDeque, sync::Arc};

pub(super) struct Applier<'a> {
    node: &'a OperatorParts,
    pacer: &'a Pacer,
    /// The ring by which this node chose its ranges.
    ring: Arc<Ring>,
    ids: MutationIds,
    batch: Vec<Encoded>,
    batch_bytes: usize,
    in_flight: VecDeque<Vec<Sent>>,
}

/// The part of a backup's table that this node restores.
pub(super) struct Share<'a> {
    pub table: &'a Table,
    pub owned: &'a TokenSet,
    /// The table that takes the data.
    pub target: TableId,
}

struct Encoded {
    token: Token,
    mutation: Bytes,
}

struct Sent {
    encoded: Encoded,
    answer: Pending<Result<Outcome, ReplicaError>>,
}

impl<'a> Applier<'a> {
    pub fn new(
        node: &'a OperatorParts,
        pacer: &'a Pacer,
        entropy: &dyn Entropy,
        ring: Arc<Ring>,
    ) -> Result<Self, BackupError> {
        let ids = MutationIds::new(Actor::of(node.me, entropy.draw().map_err(BackupError::failed)?));
        Ok(Applier { node, pacer, ring, ids, batch: Vec::new(), batch_bytes: 0, in_flight: VecDeque::new() })
    }

    /// Stores these shares of a backup, each piece as `convert` leaves it. Returns the number of partitions.
    pub async fn restore<'b>(
        mut self,
        backup: &'b Backup,
        mut merge: Merge<'b>,
        shares: &[Share<'_>],
        convert: impl Fn(&mut Partition) -> Result<(), BackupError>,
    ) -> Result<u64, BackupError> {
        let (ranges, progress) = (backup.ranges(), &self.pacer.control.progress);
        let steps = || {
            shares.iter().flat_map(|share| {
                let owned = ranges.iter().flat_map(|range| share.owned.within(*range));
                owned.map(move |range| (share, range, backup.sources(share.table, range)))
            })
        };
        progress.expect(steps().map(|(_, range, sources)| bytes_of(&sources, range)).sum());
        merge.expect(steps().flat_map(|(_, _, sources)| sources));
        let mut partitions = 0;
        for (share, range, sources) in steps() {
            let mut last_key = None;
            for scanned in merge.read(share.table, range, &sources)? {
                let (key, mut piece) = scanned?;
                partitions += u64::from(last_key.as_ref() != Some(&key));
                convert(&mut piece)?;
                self.add(share.target, last_key.insert(key), piece).await?;
            }
            progress.advance(bytes_of(&sources, range));
            progress.wait_for(None);
        }
        self.finish().await?;
        Ok(partitions)
    }

    async fn add(&mut self, table: TableId, key: &DecoratedKey, piece: Partition) -> Result<(), BackupError> {
        if piece.is_empty() {
            return Ok(());
        }
        for mutation in self.ids.mutations(table, key, piece, limits::PIECE_BYTES) {
            self.batch_bytes += mutation.len();
            self.batch.push(Encoded { token: key.token, mutation });
            if self.batch.len() >= limits::BATCH_MUTATIONS || self.batch_bytes >= limits::BATCH_BYTES {
                self.send_batch(limits::BATCHES_IN_FLIGHT).await?;
            }
        }
        Ok(())
    }

    /// Waits until the replicas have acknowledged everything.
    async fn finish(mut self) -> Result<(), BackupError> {
        self.send_batch(0).await?;
        self.ring_version().map(drop)
    }

    async fn send_batch(&mut self, in_flight_max: usize) -> Result<(), BackupError> {
        self.pacer.proceed().await?;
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
        let deadline = self.node.clock.mono().after(limits::RESTORE_WAIT_MAX);
        let write = BulkWrite { origin: Origin::Stream, ring_version: self.ring_version()?, deadline };
        let (mut requests, mut sent) = (Vec::new(), Vec::new());
        for encoded in batch {
            let (reply, answer) = Reply::pair();
            requests.push((encoded.token, write.request(encoded.mutation.clone(), reply)));
            sent.push(Sent { encoded, answer });
        }
        let batches = by_shard(requests, |token| self.node.replicas.index_of(token));
        batches.into_iter().for_each(|(shard, requests)| self.node.replicas.send_or_refuse(shard, requests));
        Ok(sent)
    }

    /// Waits for the answers to a batch, and repeats the mutations that were refused for the moment.
    async fn settle(&self, mut sent: Vec<Sent>) -> Result<(), BackupError> {
        let clock = &self.node.clock;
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
            self.pacer.wait_for("waits for flushes of this node").await?;
            sent = self.send(refused)?;
        }
    }

    /// Fails if keys get other owners, who would fetch only what is restored so far.
    fn ring_version(&self) -> Result<u64, BackupError> {
        let now = self.node.ring.load();
        let is_same = |(name, settings)| now.settings(name).is_none_or(|now| now == settings);
        if now.transfer.is_some()
            || now.datacentres != self.ring.datacentres
            || !self.ring.keyspaces.iter().all(is_same)
        {
            return Err(BackupError::refused("members or keyspaces changed during the restore"));
        }
        Ok(now.version)
    }
}

/// An estimate of the bytes that are read for a range.
fn bytes_of(sources: &[Source<'_>], range: TokenSpan) -> u64 {
    sources.iter().map(|Source { sstable, .. }| sstable.meta.tokens().share(sstable.content.bytes(), range)).sum()
}
