//! The data that a healing also writes through the commit log, because SSTables alone lack the effects of a write: the
//! records of Idempotency-Keys, and for a table with a change log its unsealed rows. A transfer needs neither.

use super::{
    Control, Failure, Host, Piece, Writes,
    mutant::{Mutant, planted},
};
use crate::{
    bulk::{BulkWrite, MutationIds, by_shard, records_of},
    limits,
};
use bytes::Bytes;
use kula_actor::Reply;
use kula_lattice::{Partition, idempotency};
use kula_replica::{Origin, ReplicaError, Response, logs_changes};
use kula_schema::Table;
use kula_types::{Actor, DecoratedKey, TableId, Token};
use std::mem;

pub(super) struct Rows<'a> {
    host: &'a dyn Host,
    piece: &'a Piece,
    table: &'a Table,
    control: &'a Control,
    are_logged: bool,
    ids: MutationIds,
    unsent: Vec<Write>,
    unsent_bytes: usize,
}

struct Write {
    token: Token,
    origin: Origin,
    mutation: Bytes,
}

impl<'a> Rows<'a> {
    pub fn new(
        host: &'a dyn Host,
        piece: &'a Piece,
        table: &'a Table,
        control: &'a Control,
    ) -> Result<Rows<'a>, Failure> {
        let are_logged = !piece.is_transfer() && logs_changes(&host.ring(), &host.schema(), table.id);
        // A reader of change logs takes mutations with one id for copies, so each piece is an actor of its own.
        let ids = MutationIds::new(Actor::of(host.me(), host.disk().salt().map_err(|_| Failure::silent())?));
        Ok(Rows { host, piece, table, control, are_logged, ids, unsent: Vec::new(), unsent_bytes: 0 })
    }

    /// Whether the unsealed rows go to the change log. Every replica has logged the sealed ones when it first took them.
    pub fn are_logged(&self) -> bool {
        self.are_logged
    }

    /// Takes what must be written of a merge's next rows, and leaves them as they are.
    pub fn add(&mut self, key: &DecoratedKey, merged: &mut Partition, is_first: bool) {
        let Writes::Before { wall, .. } = self.piece.writes else { return };
        if let Some(records) = records_of(self.table.id, key, merged, wall) {
            self.push(idempotency::TABLE, Origin::Stream, key, records);
        }
        if planted(Mutant::HealedRowsNotLogged) {
            return;
        }
        if self.are_logged {
            let (seal, mut unsealed) = (self.table.seal_at(key.token), merged.clone());
            unsealed.compact(None, self.table.floor());
            // Each copy of the partition's tombstone would make a feed send all of its rows.
            unsealed.floor.take_if(|_| !is_first);
            seal.agreed().into_iter().for_each(|sealed| unsealed.keep_unsealed(sealed));
            if !unsealed.is_empty() {
                self.push(self.table.id, Origin::Comparison(seal.version()), key, unsealed);
            }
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

    /// Waits until all rows are durable, and repeats those that an overloaded replica has refused.
    pub async fn send(&mut self) -> Result<(), Failure> {
        let (host, ring_version, began) = (self.host, self.piece.ring_version, self.host.now());
        self.unsent_bytes = 0;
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
                    Ok(Err(ReplicaError::Overloaded(_))) if host.now().since(began) < limits::SOURCE_PATIENCE => {
                        self.unsent.push(write);
                    }
                    Ok(_) | Err(_) => return Err(Failure::silent()),
                }
            }
            if !self.unsent.is_empty() {
                host.sleep(limits::RETRY).await;
                self.control.check()?;
            }
        }
        Ok(())
    }
}
