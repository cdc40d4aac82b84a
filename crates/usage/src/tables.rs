//! The meters of tables: the requests that this node coordinates, and the reads that its shards serve.

use crate::{HotKeys, Recent, Timings, Usage, limits, lock, window::Windowed};
use kula_types::{Map, Mono, TableId};
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex},
    time::Duration,
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// A get, or a page of rows, of a scan or of a search.
    Read,
    Write,
}

#[derive(Default)]
pub struct Tables(Mutex<BTreeMap<TableId, Arc<TableMeter>>>);

#[derive(Default)]
pub struct TableMeter {
    reads: Windowed<Requests>,
    writes: Windowed<Requests>,
    costs: Windowed<ReadCosts>,
    /// The histogram of tombstones in a page, in which each stands for a microsecond.
    tombstones: Windowed<Timings>,
}

#[derive(Clone, Debug, Default)]
pub struct Requests {
    pub timings: Timings,
    pub keys: HotKeys,
    /// Requests that have begun. Keys are counted then, and timings only at the answer.
    pub submitted: u64,
}

/// Sums over pages that shards have read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadCosts {
    pub pages: u64,
    /// SSTables that neither their tokens nor their filters rule out.
    pub sstables: u64,
    pub tombstones: u64,
}

/// One actor's way to the meters, which spares it the lock of `Tables`.
pub struct TableMeters {
    usage: Arc<Usage>,
    known: Map<TableId, Arc<TableMeter>>,
    known_until: Mono,
}

impl Tables {
    pub fn get(&self, table: TableId) -> Option<Arc<TableMeter>> {
        lock(&self.0).get(&table).cloned()
    }

    pub fn retain(&self, stays: impl Fn(TableId) -> bool) {
        lock(&self.0).retain(|table, _| stays(*table));
    }

    fn get_or_add(&self, table: TableId, now: Mono) -> Arc<TableMeter> {
        let mut all = lock(&self.0);
        if all.len() >= limits::TABLES_MAX && !all.contains_key(&table) {
            all.retain(|_, it| !(it.reads.is_idle(now) && it.writes.is_idle(now) && it.costs.is_idle(now)));
        }
        // A flood of short-lived tables gets meters that nobody reads.
        if all.len() < limits::TABLES_MAX {
            all.entry(table).or_default().clone()
        } else {
            all.get(&table).cloned().unwrap_or_default()
        }
    }
}

impl TableMeters {
    pub fn new(usage: Arc<Usage>) -> TableMeters {
        TableMeters { usage, known: Map::default(), known_until: Mono::default() }
    }

    pub fn of(&mut self, table: TableId, now: Mono) -> &Arc<TableMeter> {
        if now >= self.known_until {
            self.known.clear();
            self.known_until = now.after(limits::WINDOW);
        }
        self.known.entry(table).or_insert_with(|| self.usage.tables.get_or_add(table, now))
    }
}

impl TableMeter {
    /// Counts a request. Returns its weight for `answered`, if it is to be measured.
    pub fn submitted(&self, access: Access, key: Option<&[u8]>, now: Mono) -> Option<u64> {
        let weight = self.requests(access).sample(now)?;
        self.requests(access).record(now, |it| {
            it.submitted += weight;
            key.into_iter().for_each(|key| it.keys.record(key, weight));
        });
        Some(weight)
    }

    pub fn answered(&self, access: Access, took: Duration, weight: u64, now: Mono) {
        self.requests(access).record(now, |it| it.timings.record(took, weight));
    }

    /// Counts a shard's read. Returns its weight for `read`, if it is to be measured.
    pub fn reading(&self, now: Mono) -> Option<u64> {
        self.costs.sample(now)
    }

    pub fn read(&self, sstables: u64, tombstones: u64, weight: u64, now: Mono) {
        self.tombstones.record(now, |it| it.record(Duration::from_micros(tombstones), weight));
        self.costs.record(now, |it| {
            it.add(&ReadCosts { pages: weight, sstables: sstables * weight, tombstones: tombstones * weight })
        });
    }

    /// The exact number of requests since the start of the process.
    pub fn count(&self, access: Access) -> u64 {
        self.requests(access).count()
    }

    pub fn recent(&self, access: Access, now: Mono) -> Recent<Requests> {
        self.requests(access).recent(now, |sum, earlier| {
            sum.timings.add(&earlier.timings);
            sum.keys.add(&earlier.keys);
            sum.submitted += earlier.submitted;
        })
    }

    pub fn recent_costs(&self, now: Mono) -> ReadCosts {
        self.costs.recent(now, ReadCosts::add).summary
    }

    /// The histogram of tombstones in a page, in which each stands for a microsecond.
    pub fn recent_tombstones(&self, now: Mono) -> Timings {
        self.tombstones.recent(now, Timings::add).summary
    }

    fn requests(&self, access: Access) -> &Windowed<Requests> {
        match access {
            Access::Read => &self.reads,
            Access::Write => &self.writes,
        }
    }
}

impl ReadCosts {
    pub fn add(&mut self, other: &ReadCosts) {
        self.pages += other.pages;
        self.sstables += other.sstables;
        self.tombstones += other.tombstones;
    }
}
