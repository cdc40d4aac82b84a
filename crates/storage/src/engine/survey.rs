//! The survey of an SSTable: a sample that shows its dead data and its large rows (`docs/mechanism/storage.md`, "Dead data").
//!
//! Statistics cannot say how many bytes a tombstone hides. So each sampled row is compacted as a merge would do it, first
//! alone and then with each other SSTable. The result only chooses a merge, so a wrong estimate loses nothing.

use super::{
    compaction::Plan,
    settings::SettingsByTable,
    sizes::{Item, Scope, Sizes},
    sstable::{FileId, Sample, Sstable, SstableError},
};
use crate::limits;
use kula_lattice::{Join, Partition, Slice};
use kula_types::{DecoratedKey, Timestamp};
use std::{collections::BTreeMap, sync::Arc};

pub struct SurveyJob {
    pub(super) shard: u16,
    pub(super) subjects: Vec<Subject>,
    pub(super) settings: SettingsByTable,
    pub(super) lowest_clock: Option<Timestamp>,
}

pub(super) struct Subject {
    pub sstable: Arc<Sstable>,
    /// The other SSTables of its table and tokens, newest first.
    pub others: Vec<Arc<Sstable>>,
}

pub struct Surveyed {
    pub(crate) file: FileId,
    /// The merge that frees much of the SSTable, if one pays.
    pub(crate) reclaim: Option<Plan>,
    pub(crate) sizes: Sizes,
    pub(crate) read_bytes: u64,
}

/// Estimates for the whole SSTable from the samples so far. Dead bytes are bytes on disk.
#[derive(Default)]
struct Estimates {
    /// Values that have expired, or belong to a dropped column.
    dead_alone: u64,
    /// Further values that each of `Subject::others` hides.
    dead_by_other: BTreeMap<usize, u64>,
    rows: Sizes,
    /// Draws and uncompressed bytes of each partition.
    partitions: BTreeMap<DecoratedKey, (u64, u64)>,
    read_bytes: u64,
}

impl SurveyJob {
    pub(super) fn run(&self) -> Vec<Surveyed> {
        self.subjects.iter().map(|subject| self.survey(subject)).collect()
    }

    fn survey(&self, subject: &Subject) -> Surveyed {
        let mut estimates = Estimates::default();
        // Reads and scrubs report damage. Here it only rules the merge out.
        let sampled =
            subject.sstable.sample(limits::SURVEY_DRAWS, |sample| self.weigh(subject, &sample, &mut estimates));
        Surveyed {
            file: subject.sstable.meta().file,
            reclaim: sampled.ok().and_then(|()| estimates.reclaim(subject)),
            read_bytes: estimates.read_bytes,
            sizes: estimates.sizes(&subject.sstable),
        }
    }

    fn weigh(&self, subject: &Subject, sample: &Sample, estimates: &mut Estimates) -> Result<(), SstableError> {
        let (meta, Sample { key, clustering, row, draws, plain_bytes }) = (subject.sstable.meta(), sample);
        let bytes = row.value_bytes() as u64;
        estimates.read_bytes += bytes.max(limits::SURVEY_READ_BYTES_MIN);
        if bytes == 0 || key.token < meta.first {
            return Ok(());
        }
        let partition = estimates.partitions.entry(key.clone()).or_default();
        *partition = (partition.0 + draws, partition.1 + plain_bytes);
        if bytes >= limits::SIZE_NOTED_FROM {
            estimates
                .rows
                .insert(Item { table: meta.table, key: key.clone(), scope: Scope::Row(clustering.clone()) }, bytes);
        }

        let (slice, mut merged) = match clustering {
            Some(at) => (Slice::row(at.clone()), Partition::of_row(at.clone(), row.clone())),
            None => (Slice::void(), Partition { statics: Some(Box::new(row.clone())), ..Partition::default() }),
        };
        let stands_for = meta.bytes() / limits::SURVEY_DRAWS * draws;
        let kept_in = |merged: &mut Partition| {
            self.settings.drop_dead(meta.table, merged, self.lowest_clock);
            let kept = merged.row(clustering.as_ref()).map_or(0, |later| row.bytes_kept_in(later) as u64);
            stands_for * (100 * kept / bytes).min(100) / 100
        };
        let mut kept = kept_in(&mut merged);
        estimates.dead_alone += stands_for - kept;
        for (index, other) in subject.others.iter().enumerate() {
            if kept > 0
                && let Some(theirs) = other.get(key, &slice)?
            {
                estimates.read_bytes += (theirs.heap_bytes() as u64).max(limits::SURVEY_READ_BYTES_MIN);
                merged.join(theirs);
                let freed = kept.saturating_sub(kept_in(&mut merged));
                *estimates.dead_by_other.entry(index).or_default() += freed;
                kept -= freed;
            }
        }
        Ok(())
    }
}

impl Estimates {
    fn reclaim(&self, Subject { sstable, others }: &Subject) -> Option<Plan> {
        let size = |sstable: &Sstable| sstable.unmerged(sstable.meta().bytes());
        let mut plan = Plan { table: sstable.meta().table, inputs: vec![sstable.meta().file], bytes: size(sstable) };
        let hiding = self.dead_by_other.iter().map(|(index, freed)| (&others[*index], *freed));
        let paying = hiding.filter(|(other, freed)| size(other) < freed * limits::RECLAIM_REWRITE_RATIO);
        let mut dead = self.dead_alone;
        for (other, freed) in paying.take(limits::MERGE_INPUTS_MAX - 1) {
            plan.inputs.push(other.meta().file);
            plan.bytes += size(other);
            dead += freed;
        }
        (100 * dead > limits::RECLAIM_DEAD_PERCENT * size(sstable)).then_some(plan)
    }

    fn sizes(self, sstable: &Sstable) -> Sizes {
        let powers =
            sstable.statistics().contents().map_or(usize::MAX, |contents| contents.partition_sizes.iter().count());
        let largest = 1u64 << powers.min(63);
        // A single draw says nothing about a size, because every draw hits some partition.
        let partitions = self.partitions.into_iter().filter(|(_, (draws, _))| *draws > 1).map(|(key, (_, bytes))| {
            (Item { table: sstable.meta().table, key, scope: Scope::Partition }, bytes.min(largest))
        });
        partitions.filter(|(_, bytes)| *bytes >= limits::SIZE_NOTED_FROM).chain(self.rows).collect()
    }
}
