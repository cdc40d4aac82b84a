//! The data that a healing also writes through the commit log, because SSTables alone lack the effects of a write: the
//! records of Idempotency-Keys, and for a table with a change log its unsealed rows. A transfer needs neither.

use super::{Failure, Host, Piece, Writes, ask_shards, sources::Sources};
use crate::{
    bulk::{BulkWrite, MutationIds, by_shard, records_of},
    limits,
};
use bytes::Bytes;
use kula_actor::Reply;
use kula_lattice::{Partition, idempotency};
use kula_replica::{Origin, ReplicaError, Response};
use kula_schema::Table;
use kula_storage::Flush;
use kula_types::{Actor, DecoratedKey, TableId, Token};
use std::mem;

pub(super) struct Rows<'a> {
    host: &'a dyn Host,
    piece: &'a Piece,
    table: &'a Table,
    ids: MutationIds,
    unsent: Vec<Write>,
    unsent_bytes: usize,
    needs_flush: bool,
}

struct Write {
    token: Token,
    origin: Origin,
    mutation: Bytes,
}

impl<'a> Rows<'a> {
    pub fn new(host: &'a dyn Host, piece: &'a Piece, table: &'a Table) -> Result<Rows<'a>, Failure> {
        // A reader of change logs takes mutations with one id for copies, so each piece is an actor of its own.
        let ids = MutationIds::new(Actor::of(host.me(), host.disk().salt().map_err(|_| Failure::silent())?));
        Ok(Rows { host, piece, table, ids, unsent: Vec::new(), unsent_bytes: 0, needs_flush: false })
    }

    /// Takes the records of a merge's next rows, and leaves the rows as they are.
    pub fn add_records(&mut self, key: &DecoratedKey, merged: &mut Partition) {
        if let Writes::Before { wall, .. } = self.piece.writes
            && let Some(records) = records_of(self.table.id, key, merged, wall)
        {
            self.push(idempotency::TABLE, Origin::Stream, key, records);
        }
    }

    /// Takes the unsealed part of a merge's next rows. The replicas at the time of a seal have logged all that is below it.
    pub fn add_unsealed(&mut self, key: &DecoratedKey, mut merged: Partition, is_first: bool) {
        let seal = self.table.seal_at(key.token);
        merged.compact(None, self.table.floor());
        // Each copy of the partition's tombstone would make a feed send all of its rows.
        merged.floor.take_if(|_| !is_first);
        seal.agreed().into_iter().for_each(|sealed| merged.keep_unsealed(sealed));
        if !merged.is_empty() {
            self.push(self.table.id, Origin::Comparison(seal.version()), key, merged);
        }
    }

    fn push(&mut self, table: TableId, origin: Origin, key: &DecoratedKey, rows: Partition) {
        for mutation in self.ids.mutations(table, key, rows, limits::PAGE_BYTES) {
            self.unsent_bytes += mutation.len();
            self.unsent.push(Write { token: key.token, origin, mutation });
        }
    }

    pub fn are_due(&self) -> bool {
        self.unsent_bytes >= limits::PAGE_BYTES
    }

    /// Sends the last rows, and flushes: with a periodic sync the commit log could lose them after the range is whole.
    pub async fn finish(mut self, sources: &mut Sources<'_>) -> Result<(), Failure> {
        self.send(sources).await?;
        if !self.needs_flush {
            return Ok(());
        }
        let flushed = ask_shards(self.host, |shard, reply| self.host.flush(shard, Flush { reply })).await;
        flushed.filter(|all| all.iter().all(Result::is_ok)).map(drop).ok_or_else(Failure::silent)
    }

    /// Waits until the replicas have taken all rows. An overloaded one is waited for, because the rows of this piece may
    /// be the cause, and its repetition would only add them again.
    pub async fn send(&mut self, sources: &mut Sources<'_>) -> Result<(), Failure> {
        let (host, ring_version) = (self.host, self.piece.ring_version);
        self.needs_flush |= mem::take(&mut self.unsent_bytes) > 0;
        while !self.unsent.is_empty() {
            let deadline = host.now().after(limits::FETCH_TIMEOUT);
            let request = |write: &Write| {
                let ((reply, answer), origin) = (Reply::pair(), write.origin);
                (
                    (write.token, BulkWrite { origin, ring_version, deadline }.request(write.mutation.clone(), reply)),
                    answer,
                )
            };
            let (requests, answers): (Vec<_>, Vec<_>) = self.unsent.iter().map(request).unzip();
            let batches = by_shard(requests, |token| host.sharding().shard_of(token));
            batches.into_iter().for_each(|(shard, requests)| host.submit(shard, requests));
            for (write, answer) in mem::take(&mut self.unsent).into_iter().zip(answers) {
                match answer.await {
                    Ok(Ok(Response::Applied)) => {}
                    Ok(Err(ReplicaError::Overloaded(_))) => self.unsent.push(write),
                    Ok(_) | Err(_) => return Err(Failure::silent()),
                }
            }
            if !self.unsent.is_empty() {
                host.sleep(limits::RETRY).await;
                sources.go_on()?;
            }
        }
        Ok(())
    }
}
