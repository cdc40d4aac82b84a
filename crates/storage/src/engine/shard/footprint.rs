//! The room and the pending work of each table in a shard, for operators.

use super::{Shard, largest_overlap};
use crate::engine::{
    compaction::{self, MergeBounds},
    sstable::TokenSpan,
};
use kula_types::{PartitionKey, TableId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Footprint {
    pub disk_bytes: u64,
    /// A rough estimate, from a few partitions of each memtable.
    pub memtable_bytes: u64,
    pub sstables: u64,
    /// Rows and tombstones in SSTables. A row counts once for each SSTable that has a part of it.
    pub rows: u64,
    pub tombstones: u64,
    /// Input bytes of the most urgent merge that is due in each shard.
    pub compaction_backlog_bytes: u64,
    /// The most SSTables over one token.
    pub overlap: u64,
}

#[derive(Clone, Debug, Default)]
pub struct TableFootprint {
    pub footprint: Footprint,
    /// Estimated bytes of the partitions from `limits::SIZE_NOTED_FROM`.
    pub large: BTreeMap<PartitionKey, u64>,
}

impl Footprint {
    pub fn add(&mut self, other: &Footprint) {
        self.disk_bytes += other.disk_bytes;
        self.memtable_bytes += other.memtable_bytes;
        self.sstables += other.sstables;
        self.rows += other.rows;
        self.tombstones += other.tombstones;
        self.compaction_backlog_bytes += other.compaction_backlog_bytes;
        self.overlap = self.overlap.max(other.overlap);
    }
}

impl Shard {
    /// `level_bytes` is as in `plan_merge`.
    pub(crate) fn footprints(&self, level_bytes: u64) -> BTreeMap<TableId, TableFootprint> {
        let mut all = BTreeMap::<TableId, TableFootprint>::new();
        for (table, sstables) in &self.tables {
            let footprint = &mut all.entry(*table).or_default().footprint;
            footprint.sstables = sstables.len() as u64;
            footprint.overlap = largest_overlap(sstables.iter().map(|it| (it.meta().first, it.meta().last))) as u64;
            for sstable in sstables {
                let statistics = sstable.statistics();
                footprint.disk_bytes += sstable.meta().bytes();
                footprint.rows += sstable.unmerged(statistics.rows);
                footprint.tombstones +=
                    sstable.unmerged(statistics.contents().map_or(0, |it| it.floor_count + it.stubs));
            }
        }
        for of_table in self.candidates(|_| true).chunk_by(|one, other| one.table == other.table) {
            if let Some(due) =
                compaction::plan(of_table, level_bytes, MergeBounds::ANY, |table| self.settings.of(table))
            {
                all.entry(due.table).or_default().footprint.compaction_backlog_bytes = due.bytes;
            }
        }
        for memtable in self.memtables() {
            for (table, _, bytes) in memtable.sizes() {
                all.entry(table).or_default().footprint.memtable_bytes += bytes.min(memtable.heap_bytes() as u64);
            }
        }
        all
    }

    pub(crate) fn sstables_over(&self, table: TableId, tokens: TokenSpan) -> u64 {
        self.sstables(table).iter().filter(|sstable| sstable.meta().tokens().overlaps(tokens)).count() as u64
    }
}
