//! Kula's own engine: the shard's and the log's machines on one thread, or all actors of storage for many writers.

mod actors;
mod machines;

pub use actors::write_synced;

use super::{Engine, MEMTABLE_BYTES, StoreOptions};
use crate::data::Key;
use anyhow::Context;
use bytes::Bytes;
use kula_clock::{Clock, SystemClock};
use kula_disk::{OsDisk, log::Loss};
use kula_lattice::{Cell, CellId, Mutation, Partition, Slice, codec::ShownCells};
use kula_storage::{
    OpenedStorage, StorageConfig, SyncMode,
    engine::PageBudget,
};
use kula_types::{
    Actor, ClusteringKey, ColumnId, DecoratedKey, Dot, Key as Version, PartitionKey, TableId, Timestamp, Token,
};
use machines::Machines;
use std::{sync::Arc, time::Instant};

const TABLE: TableId = TableId([1; 16]);
const VALUE: CellId = CellId::simple(ColumnId(1));

pub struct Kula {
    machines: Machines,
    stamps: Stamps,
}

impl Kula {
    pub fn open(store: &StoreOptions) -> anyhow::Result<Kula> {
        // The longest period: as with the peers, the log is synced only when a segment ends.
        let opened = open(store, SyncMode::Periodic { ms: 60_000 })?;
        Ok(Kula { machines: Machines::start(opened)?, stamps: Stamps::new()? })
    }
}

impl Engine for Kula {
    fn put(&mut self, key: &Key, value: &[u8]) -> anyhow::Result<()> {
        self.machines.apply(self.stamps.put(key, value)?)
    }

    fn get(&mut self, key: &Key) -> anyhow::Result<Option<usize>> {
        let partition = self.machines.shard()?.read(TABLE, &decorated(key), &Slice::all())?;
        Ok(visible(&partition))
    }

    fn scan(&mut self, from: &Key, limit: usize) -> anyhow::Result<usize> {
        let shard = self.machines.shard()?;
        let (mut after, mut found) = (DecoratedKey::before(token(from)), 0);
        while found < limit {
            let budget = PageBudget::of(limit - found, usize::MAX);
            let page = shard.read_range(TABLE, after, Token::MAX, budget)?;
            found += page.rows.iter().filter_map(|(_, partition)| visible(partition)).count();
            let Some(resume) = page.resume else { break };
            after = resume;
        }
        Ok(found)
    }

    fn settle(&mut self) -> anyhow::Result<Instant> {
        self.machines.settle()?;
        Ok(Instant::now())
    }
}

fn open(store: &StoreOptions, sync: SyncMode) -> anyhow::Result<OpenedStorage> {
    let config = StorageConfig {
        // The bench drives the shard from one thread.
        shards: Some(1),
        memtable_heap: 2 * MEMTABLE_BYTES,
        memtable_cleanup_threshold: 0.5,
        cache: store.cache_bytes,
        sync,
        ..StorageConfig::default()
    };
    let disk = OsDisk::open_or_create(&store.folder)?;
    Ok(kula_storage::open(Arc::new(disk), &config, &SystemClock::new(), Loss::Refuse)?)
}

/// The key's first bytes, which are even already: so a scan goes in the order of the keys, as with the peers.
fn token(key: &Key) -> Token {
    let [a, b, c, d, e, f, g, h, ..] = *key;
    Token::from_unsigned(u64::from_be_bytes([a, b, c, d, e, f, g, h]))
}

fn decorated(key: &Key) -> DecoratedKey {
    DecoratedKey::new(token(key), PartitionKey::copy_from(key))
}

/// Length of the value that a client would see.
fn visible(partition: &Partition) -> Option<usize> {
    // A SELECT reads encoded rows in the same way.
    if let Some(encoded) = partition.rows.encoded() {
        return ShownCells::open(encoded.rows().next()?.1, Timestamp::MAX).next().map(|cell| cell.body.len());
    }
    let view = partition.view_cell(&ClusteringKey::default(), &VALUE, Timestamp::MAX, None);
    view.lww.and_then(|register| register.body.bytes().map(Bytes::len))
}

/// A write as a replica gets it.
struct Write {
    mutation: Mutation,
    encoded: Bytes,
}

/// The versions of the writes: they rise from one opening to the next.
struct Stamps {
    opened: Timestamp,
    sequence: u64,
}

impl Stamps {
    fn new() -> anyhow::Result<Stamps> {
        Ok(Stamps { opened: SystemClock::new().wall(), sequence: 0 })
    }

    /// Encodes the write, as a coordinator does, and decodes it, as a replica does.
    fn put(&mut self, key: &Key, value: &[u8]) -> anyhow::Result<Write> {
        self.sequence += 1;
        let dot = Dot::new(Actor(1), 0, self.sequence)?;
        let micros = self.opened.micros() + i64::try_from(self.sequence)?;
        let at = Timestamp::from_micros(micros).context("a timestamp out of range")?;
        let cell = Cell::put(Version::of(at, dot), None, Bytes::copy_from_slice(value));
        let delta = Partition::of_cell(ClusteringKey::default(), VALUE, cell);
        let DecoratedKey { token, key } = decorated(key);
        let made = Mutation { table: TABLE, token, key, mid: dot, previous: self.sequence - 1, delta };
        let encoded = made.encode();
        Ok(Write { mutation: Mutation::decode_lazily(&encoded)?, encoded })
    }
}
