//! A page of a range for a new owner, gathered from this node's shards. Pure.
//!
//! The tables of the keyspace are read one after another, and of each the shards that have a part of the range. Partitions
//! go out as they are stored, with every tombstone and every body; a wide one over several pages.

use crate::limits;
use kula_fault::{Mutant, Site, buggify, planted};
use kula_lattice::{codec::encode_partition, idempotency};
use kula_schema::Schema;
use kula_storage::{RangePage, engine::Sharding};
use kula_types::{ClusteringKey, DecoratedKey, PartitionKey, TableId, Token};
use kula_wire::{
    Blob,
    verbs::streaming::{Cursor, Fetch, Fetched, FetchedRow},
};
use std::collections::VecDeque;

/// A read of one shard.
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

/// A page that is being gathered.
#[derive(Debug)]
pub struct Page {
    /// The reads that are left, the next one first.
    reads: VecDeque<ShardRead>,
    rows: Vec<FetchedRow>,
    bytes: usize,
}

impl Page {
    /// `within` is `from` of a `FetchWithin`.
    pub fn new(fetch: &Fetch, within: Option<Blob>, schema: &Schema, sharding: Sharding) -> Page {
        let of_keyspace = schema.tables().filter(|table| table.keyspace.as_str() == fetch.keyspace);
        // Owners also keep the records of writes with an Idempotency-Key, in a table that no schema has.
        let mut tables: Vec<TableId> = of_keyspace.map(|table| table.id).chain([idempotency::TABLE]).collect();
        tables.sort_unstable();
        let shards = sharding.shards_of(fetch.first, fetch.last);
        let start = fetch.after.as_ref().map(|cursor| (cursor.table, cursor.shard));
        let read = |(table, shard): (TableId, u16)| {
            let cursor = fetch.after.as_ref().filter(|_| start == Some((table, shard)));
            let after = match cursor {
                Some(cursor) => DecoratedKey::new(cursor.token, PartitionKey(cursor.key.0.clone())),
                None => DecoratedKey::before(fetch.first),
            };
            let within = cursor.and(within.clone()).map(|from| ClusteringKey(from.0));
            ShardRead { table, shard, after, within, through: fetch.last, bytes_max: limits::PAGE_BYTES }
        };
        let mut places: Vec<(TableId, u16)> =
            tables.into_iter().flat_map(|table| shards.iter().map(move |shard| (table, *shard))).collect();
        places.sort_unstable();
        places.retain(|place| start.is_none_or(|start| *place >= start));
        Page { reads: places.into_iter().map(read).collect(), rows: Vec::new(), bytes: 0 }
    }

    /// The next read, or the page if it is full or the range is over.
    pub fn next_read(&mut self) -> Result<ShardRead, Fetched> {
        let bytes_max = if buggify(Site::FetchedPageShort) { 1 } else { limits::PAGE_BYTES };
        match self.reads.front() {
            Some(read) if self.bytes < bytes_max => {
                Ok(ShardRead { bytes_max: limits::PAGE_BYTES - self.bytes, ..read.clone() })
            }
            next => {
                let within = next.and_then(|read| read.within.clone());
                let next = next.map(|read| Cursor {
                    table: read.table,
                    shard: read.shard,
                    token: read.after.token,
                    key: Blob(read.after.key.0.clone()),
                });
                let rows = std::mem::take(&mut self.rows);
                Err(match (next, within) {
                    (Some(next), Some(from)) => Fetched::PageWithin { rows, next, from: Blob(from.0) },
                    (next, _) => Fetched::Page { rows, next },
                })
            }
        }
    }

    /// Takes the answer to the read that `next_read` returned.
    pub fn take(&mut self, RangePage { rows, resume, mut rest }: RangePage) {
        let Some(read) = self.reads.front_mut() else { return };
        for (key, partition) in rows {
            self.bytes += key.key.as_bytes().len() + partition.heap_bytes();
            for part in crate::parts::parts(partition, limits::PART_BYTES) {
                let mut bytes = Vec::new();
                encode_partition(&part, &mut bytes);
                let (table, token, key) = (read.table, key.token, Blob(key.key.0.clone()));
                self.rows.push(FetchedRow { table, token, key, partition: Blob(bytes.into()) });
            }
        }
        if planted(Mutant::WideStreamedInPart) && read.within.is_some() {
            rest = None;
        }
        match resume {
            Some(resume) => (read.after, read.within) = (resume, rest),
            None => drop(self.reads.pop_front()),
        }
    }
}
