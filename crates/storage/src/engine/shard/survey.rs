//! The parts of a shard that find dead data and large rows.

use super::Shard;
use crate::{
    engine::{
        ColumnsByTable, Item, Scope, Sizes, SurveyJob,
        compaction::{Merge, Plan},
        memtable::Memtable,
        sstable::{FileId, Sstable},
        survey::Subject,
    },
    limits,
};
use kula_lattice::{Row, Slice, limits::STUB_AFTER};
use kula_types::Timestamp;
use std::sync::Arc;

/// Everything that can kill data of an SSTable. A survey holds until this changes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct Circumstances {
    /// Generation of the table's newest SSTable.
    generation: Option<u64>,
    dropped_columns: u64,
    truncated: Option<Timestamp>,
    /// Minute up to which the SSTable's expired values may lose their bytes; `None` before the first.
    expired_minute: Option<i64>,
}

impl Shard {
    /// Leaves these columns out of all later reads and merges.
    pub fn drop_columns(&mut self, dropped: Arc<ColumnsByTable>) {
        for (table, columns) in dropped.iter() {
            if *columns != self.settings.dropped_columns(*table) {
                self.trees.remove(*table);
            }
        }
        self.settings.dropped_columns = dropped;
    }

    /// The SSTables that are large enough for a survey.
    pub(crate) fn surveyable(&self, lowest_clock: Option<Timestamp>) -> impl Iterator<Item = (FileId, Circumstances)> {
        self.tables.iter().flat_map(move |(table, sstables)| {
            let of_table = Circumstances {
                generation: sstables.iter().map(|sstable| sstable.meta().generation).max(),
                dropped_columns: self.settings.dropped_columns(*table).count(),
                truncated: self.settings.of(*table).truncated,
                expired_minute: None,
            };
            let large = sstables.iter().filter(|sstable| sstable.statistics().plain_bytes >= limits::SURVEY_BYTES_MIN);
            large.map(move |it| {
                (it.meta().file, Circumstances { expired_minute: expired_minute(it, lowest_clock), ..of_table })
            })
        })
    }

    pub(crate) fn survey(&self, files: &[FileId], lowest_clock: Option<Timestamp>) -> SurveyJob {
        let subject = |sstable: &Arc<Sstable>| {
            let meta = sstable.meta();
            let overlaps =
                |other: &&Arc<Sstable>| other.meta().file != meta.file && other.meta().tokens().overlaps(meta.tokens());
            Subject {
                sstable: sstable.clone(),
                others: self.sstables(meta.table).iter().filter(overlaps).cloned().collect(),
            }
        };
        let subjects =
            self.tables.values().flatten().filter(|it| files.contains(&it.meta().file)).map(subject).collect();
        SurveyJob { shard: self.index, subjects, settings: self.settings.clone(), lowest_clock }
    }

    /// The merge that a survey has proposed; `None` if an input is gone or not free.
    pub(crate) fn reclaim(&self, plan: &Plan, is_free: impl Fn(FileId) -> bool) -> Option<Merge> {
        let merge = self.merge_of(plan);
        plan.inputs.iter().all(|file| merge.needs(*file) && is_free(*file)).then_some(merge)
    }

    /// The large rows of the active memtable, and then those of the frozen one.
    pub(crate) fn sizes_in_memory(&self) -> impl Iterator<Item = &Sizes> + Clone {
        std::iter::once(&self.active).chain(self.frozen.as_deref()).map(Memtable::large_rows)
    }

    /// A row without its dead values; empty if it cannot be read.
    pub(crate) fn live_row(&self, Item { table, key, scope }: &Item, now: Option<Timestamp>) -> Row {
        let Scope::Row(clustering) = scope else { return Row::default() };
        let slice = clustering.clone().map_or_else(Slice::void, Slice::row);
        let mut partition = self.read(*table, key, &slice).unwrap_or_default();
        self.settings.drop_dead(*table, &mut partition, now.map(|now| now.saturating_add(STUB_AFTER)));
        let row = clustering.as_ref().map_or(partition.statics.map(|row| *row), |at| partition.rows.remove(at));
        row.unwrap_or_default()
    }
}

fn expired_minute(sstable: &Sstable, lowest_clock: Option<Timestamp>) -> Option<i64> {
    let (expiries, now) = (sstable.statistics().contents()?.expiries?, lowest_clock?);
    let minute = |at: Timestamp| at.micros() / 60_000_000;
    let last = minute(expiries.highest.saturating_add(STUB_AFTER)) + 1;
    (expiries.lowest.saturating_add(STUB_AFTER) <= now).then(|| minute(now).min(last))
}
