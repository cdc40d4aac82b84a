//! The engines, each behind one small trait.

#[cfg(feature = "fjall")]
mod fjall;
mod kula;
#[cfg(feature = "rocksdb")]
mod rocksdb;

use crate::{data::Key, writers::SyncedWrites};
use clap::ValueEnum;
use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};
#[cfg(any(feature = "fjall", feature = "rocksdb"))]
use std::time::Duration;
use std::{fmt, path::PathBuf, time::Instant};

/// Size at which a memtable is written out. Every engine may have one more meanwhile.
pub const MEMTABLE_BYTES: u64 = 64 << 20;
/// Threads of an engine: one for flushes and one for merges, where it tells them apart.
#[cfg(any(feature = "fjall", feature = "rocksdb"))]
pub const BACKGROUND_THREADS: u8 = 2;

/// The directory of a store, and its cache of blocks.
pub struct StoreOptions {
    pub folder: PathBuf,
    pub cache_bytes: u64,
}

/// A store that is driven by one thread. A write is in its log when `put` returns, and not synced.
pub trait Engine {
    fn put(&mut self, key: &Key, value: &[u8]) -> anyhow::Result<()>;
    /// Returns the length of the value, if there is one.
    fn get(&mut self, key: &Key) -> anyhow::Result<Option<usize>>;
    /// Reads up to `limit` values in the order of their keys, beginning at `from`. Returns their number.
    fn scan(&mut self, from: &Key, limit: usize) -> anyhow::Result<usize>;
    /// Writes the memtable out, and waits until nothing is merged any more. Returns since when.
    fn settle(&mut self) -> anyhow::Result<Instant>;
}

/// Idle time after which an engine counts as settled: a merge may begin some time after the last has ended.
#[cfg(any(feature = "fjall", feature = "rocksdb"))]
const IDLE: Duration = Duration::from_secs(1);

/// Waits for an engine that does not tell when it has settled. Returns since when it is idle.
#[cfg(any(feature = "fjall", feature = "rocksdb"))]
fn wait_until_idle(mut is_busy: impl FnMut() -> anyhow::Result<bool>) -> anyhow::Result<Instant> {
    let mut idle_since = Instant::now();
    while idle_since.elapsed() < IDLE {
        std::thread::sleep(Duration::from_millis(5));
        if is_busy()? {
            idle_since = Instant::now();
        }
    }
    Ok(idle_since)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EngineName {
    Kula,
    #[cfg(feature = "fjall")]
    Fjall,
    #[cfg(feature = "rocksdb")]
    Rocksdb,
}

impl EngineName {
    pub fn open(self, store: &StoreOptions) -> anyhow::Result<Box<dyn Engine>> {
        Ok(match self {
            EngineName::Kula => Box::new(kula::Kula::open(store)?),
            #[cfg(feature = "fjall")]
            EngineName::Fjall => Box::new(fjall::Fjall::open(store)?),
            #[cfg(feature = "rocksdb")]
            EngineName::Rocksdb => Box::new(rocksdb::Rocksdb::open(store)?),
        })
    }

    /// Opens a closed store for many writers at once. Returns how long each write took.
    pub fn write_synced(self, store: &StoreOptions, writes: &SyncedWrites<'_>) -> anyhow::Result<Histogram<u64>> {
        match self {
            EngineName::Kula => kula::write_synced(store, writes),
            #[cfg(feature = "fjall")]
            EngineName::Fjall => fjall::Fjall::open(store)?.write_synced(writes),
            #[cfg(feature = "rocksdb")]
            EngineName::Rocksdb => rocksdb::Rocksdb::open(store)?.write_synced(writes),
        }
    }
}

impl fmt::Display for EngineName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.to_possible_value().map_or(Ok(()), |value| f.write_str(value.get_name()))
    }
}
