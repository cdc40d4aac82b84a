//! The `[storage]` section of the configuration. Every key has a default; an unknown key is an error.

use crate::limits;
use kula_types::Compression;
use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Sizes are in bytes.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StorageConfig {
    /// Number of shards; if absent, a node takes `node.threads`, and storage alone one for each core.
    /// The number is fixed when the data directory is made, and another one is an error later.
    pub shards: Option<u16>,
    /// Bytes of the memtables of all shards together.
    #[serde(deserialize_with = "kula_types::size::deserialize")]
    pub memtable_heap: u64,
    /// Fraction of `memtable_heap` at which flushes start (`limits::MEMTABLE_CLEANUP_THRESHOLD_DEFAULT`).
    pub memtable_cleanup_threshold: f64,
    /// Bytes of the commit log on disk.
    #[serde(deserialize_with = "kula_types::size::deserialize")]
    pub commitlog_total: u64,
    /// Bytes of one segment of the commit log.
    #[serde(deserialize_with = "kula_types::size::deserialize")]
    pub commitlog_segment: u64,
    pub sync: SyncMode,
    pub compression: Compression,
    /// Bytes of memory for blocks, indexes and filters of SSTables, for all shards together.
    #[serde(deserialize_with = "kula_types::size::deserialize")]
    pub cache: u64,
    /// Bytes of memory for the Bloom filters, also beyond `cache`; None for no bound.
    #[serde(deserialize_with = "kula_types::size::deserialize_some")]
    pub filters: Option<u64>,
    /// Bytes a second that all merges together read, as they are in memory; 0 for no bound.
    #[serde(deserialize_with = "kula_types::size::deserialize")]
    pub compaction_rate: u64,
    /// Free disk space below which values are refused, so that deletes, flushes and merges still have room.
    pub reserve: Reserve,
    /// Time for which the data of a dropped or truncated table is kept; None if it is deleted at once.
    #[serde(with = "kula_types::span::or_off")]
    pub auto_snapshot: Option<Duration>,
    /// Threads of each kind; if absent, they follow the shards or the request threads (`StorageConfig::pools`).
    pub flush_threads: Option<usize>,
    pub compaction_threads: Option<usize>,
    pub read_threads: Option<usize>,
}

/// A share of the disk, written `"5%"`, or a number of bytes. Never more than a quarter of the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "ReserveForm", into = "ReserveForm")]
pub enum Reserve {
    Percent(u8),
    Bytes(u64),
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(untagged)]
enum ReserveForm {
    Bytes(u64),
    Text(String),
}

/// The moment at which a write is acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "mode", rename_all = "lowercase", deny_unknown_fields)]
pub enum SyncMode {
    /// After the log is synced. All waiting writes share one sync.
    Group {},
    /// After the log is written. It is synced every `ms` milliseconds, so a power loss may take acknowledged writes of
    /// that time and of one sync.
    Periodic {
        #[serde(default = "sync_period_ms_default")]
        ms: u64,
    },
}

const fn sync_period_ms_default() -> u64 {
    limits::SYNC_PERIOD_MS_DEFAULT
}

impl Default for StorageConfig {
    fn default() -> Self {
        StorageConfig {
            shards: None,
            memtable_heap: limits::MEMTABLE_HEAP_DEFAULT,
            memtable_cleanup_threshold: limits::MEMTABLE_CLEANUP_THRESHOLD_DEFAULT,
            commitlog_total: limits::COMMITLOG_TOTAL_DEFAULT,
            commitlog_segment: limits::COMMITLOG_SEGMENT_DEFAULT,
            sync: SyncMode::Group {},
            compression: Compression::Lz4,
            cache: limits::CACHE_DEFAULT,
            filters: None,
            compaction_rate: 0,
            reserve: Reserve::Percent(limits::RESERVE_PERCENT_DEFAULT),
            auto_snapshot: Some(limits::AUTO_SNAPSHOT_DEFAULT),
            flush_threads: None,
            compaction_threads: None,
            read_threads: None,
        }
    }
}

impl From<Reserve> for ReserveForm {
    fn from(reserve: Reserve) -> Self {
        match reserve {
            Reserve::Percent(percent) => ReserveForm::Text(format!("{percent}%")),
            Reserve::Bytes(bytes) => ReserveForm::Bytes(bytes),
        }
    }
}

impl TryFrom<ReserveForm> for Reserve {
    type Error = &'static str;

    fn try_from(form: ReserveForm) -> Result<Self, Self::Error> {
        match form {
            ReserveForm::Bytes(bytes) => Ok(Reserve::Bytes(bytes)),
            ReserveForm::Text(text) => {
                let reserve = match text.strip_suffix('%') {
                    Some(percent) => percent.trim().parse().ok().map(Reserve::Percent),
                    // As an environment variable gives it.
                    None => kula_types::size::parse(&text).map(Reserve::Bytes),
                };
                reserve.ok_or("a reserve is a share such as \"5%\", or a number of bytes")
            }
        }
    }
}

/// A value is outside its range. Nothing was opened.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ConfigError {
    #[error("storage.shards is 1 to {max}, not {shards}", max = limits::SHARDS_MAX)]
    Shards { shards: u16 },
    #[error("storage.memtable_heap is at least {min} bytes, not {bytes}", min = limits::MEMTABLE_HEAP_MIN)]
    MemtableHeap { bytes: u64 },
    #[error("storage.memtable_cleanup_threshold is above 0 and below 1, not {threshold}")]
    CleanupThreshold { threshold: f64 },
    #[error("storage.commitlog_segment is {min} bytes to 1 GiB, not {bytes}", min = limits::COMMITLOG_SEGMENT_MIN)]
    Segment { bytes: u64 },
    #[error("storage.commitlog_total holds at least {min} segments of {segment} bytes, {total} bytes do not", min = limits::COMMITLOG_SEGMENTS_MIN)]
    Total { total: u64, segment: u64 },
    #[error("storage.reserve is at most {max}% of the disk, not {percent}%", max = limits::RESERVE_PERCENT_MAX)]
    Reserve { percent: u8 },
    #[error("storage.sync.ms is 1 to {max}, not {ms}", max = limits::SYNC_PERIOD_MS_MAX)]
    SyncPeriod { ms: u64 },
}

/// The numbers of storage's threads that may block.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pools {
    pub flush: usize,
    pub compaction: usize,
    pub read: usize,
}

impl Pools {
    /// The threads that build indexes: one for two shards, or none if compaction has as many, whose threads then do it.
    pub fn index_threads(self, shards: usize) -> usize {
        if shards / 2 > self.compaction { shards / 2 } else { 0 }
    }
}

impl StorageConfig {
    /// A shard has one flush and one merge at a time, so more threads than shards would idle.
    pub fn pools(&self, request_threads: usize, shards: usize) -> Pools {
        let of_shards = |given: Option<usize>| given.unwrap_or(shards.div_ceil(limits::SHARDS_PER_WORKER)).min(shards);
        let readers = (limits::READERS_PER_THREAD * request_threads).clamp(limits::READERS, limits::POOL_THREADS_MAX);
        let read = self.read_threads.unwrap_or(readers);
        Pools { flush: of_shards(self.flush_threads), compaction: of_shards(self.compaction_threads), read }
    }

    /// Whether every value lies in its range.
    pub fn check(&self) -> Result<(), ConfigError> {
        if let Some(shards) = self.shards
            && !(1..=limits::SHARDS_MAX).contains(&shards)
        {
            return Err(ConfigError::Shards { shards });
        }
        if self.memtable_heap < limits::MEMTABLE_HEAP_MIN {
            return Err(ConfigError::MemtableHeap { bytes: self.memtable_heap });
        }
        let threshold = self.memtable_cleanup_threshold;
        if !(threshold > 0.0 && threshold < 1.0) {
            return Err(ConfigError::CleanupThreshold { threshold });
        }
        if !(limits::COMMITLOG_SEGMENT_MIN..=1 << 30).contains(&self.commitlog_segment) {
            return Err(ConfigError::Segment { bytes: self.commitlog_segment });
        }
        if self.commitlog_total / self.commitlog_segment < limits::COMMITLOG_SEGMENTS_MIN {
            return Err(ConfigError::Total { total: self.commitlog_total, segment: self.commitlog_segment });
        }
        if let Reserve::Percent(percent) = self.reserve
            && percent > limits::RESERVE_PERCENT_MAX
        {
            return Err(ConfigError::Reserve { percent });
        }
        match self.sync {
            SyncMode::Periodic { ms } if !(1..=limits::SYNC_PERIOD_MS_MAX).contains(&ms) => {
                Err(ConfigError::SyncPeriod { ms })
            }
            SyncMode::Periodic { .. } | SyncMode::Group {} => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documented_forms_parse_and_unknown_keys_do_not() {
        let config: StorageConfig = toml::from_str("sync = { mode = \"periodic\", ms = 50 }\nshards = 2").unwrap();
        assert_eq!((config.sync, config.shards), (SyncMode::Periodic { ms: 50 }, Some(2)));
        let config: StorageConfig = toml::from_str("sync = { mode = \"group\" }\ncompression = \"none\"").unwrap();
        assert_eq!(config.sync, SyncMode::Group {});
        assert!(toml::from_str::<StorageConfig>("caches = 1").is_err());
        let reserve = |text: &str| toml::from_str::<StorageConfig>(text).map(|config| config.reserve);
        assert_eq!(reserve("reserve = \"12%\""), Ok(Reserve::Percent(12)));
        assert_eq!(reserve("reserve = 1_000"), Ok(Reserve::Bytes(1_000)));
        assert_eq!(reserve("reserve = \"1000\""), Ok(Reserve::Bytes(1_000)));
        assert!(reserve("reserve = \"much\"").unwrap_err().to_string().contains("such as"));
        assert!(toml::from_str::<StorageConfig>("sync = { mode = \"group\", ms = 1 }").is_err());
        assert!(toml::from_str::<StorageConfig>("sync = { mode = \"batch\" }").is_err());
        assert_eq!(toml::from_str::<StorageConfig>(&toml::to_string(&config).unwrap()).unwrap(), config);
    }

    #[test]
    fn every_default_lies_in_its_range_and_what_does_not_is_named() {
        let good = StorageConfig::default();
        assert_eq!(good.check(), Ok(()));
        let bad = |change: fn(&mut StorageConfig)| {
            let mut config = StorageConfig::default();
            change(&mut config);
            config.check().unwrap_err().to_string()
        };
        insta::assert_snapshot!(
            [
                bad(|c| c.shards = Some(0)),
                bad(|c| c.shards = Some(65)),
                bad(|c| c.memtable_heap = 1),
                bad(|c| c.memtable_cleanup_threshold = f64::NAN),
                bad(|c| c.commitlog_segment = 1),
                bad(|c| c.commitlog_total = 1 << 20),
                bad(|c| c.sync = SyncMode::Periodic { ms: 0 }),
                bad(|c| c.reserve = Reserve::Percent(60)),
            ]
            .join("\n"),
            @r"
        storage.shards is 1 to 64, not 0
        storage.shards is 1 to 64, not 65
        storage.memtable_heap is at least 65536 bytes, not 1
        storage.memtable_cleanup_threshold is above 0 and below 1, not NaN
        storage.commitlog_segment is 12288 bytes to 1 GiB, not 1
        storage.commitlog_total holds at least 4 segments of 33554432 bytes, 1048576 bytes do not
        storage.sync.ms is 1 to 60000, not 0
        storage.reserve is at most 50% of the disk, not 60%
        "
        );
    }
}
