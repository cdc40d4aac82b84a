//! The parts of a shard that choose its merges: they show the live SSTables to the planners of `compaction`.

use super::Shard;
use crate::{
    engine::{
        compaction::{self, Candidate, Lifetime, Merge, MergeBounds, Plan, RunStep, SmallRule},
        sstable::{FileId, Sstable, SstableMeta},
    },
    limits,
};
use kula_types::{TableId, Timestamp};
use std::{
    collections::{BTreeMap, BTreeSet},
    mem,
    ops::Bound,
    sync::Arc,
};

impl Shard {
    /// Merge that frees the most disk space with at most `bytes_max` of input; None if no merge promises to free any.
    /// Only SSTables for which `free` holds take part.
    pub fn plan_relief(&self, bytes_max: u64, free: impl Fn(FileId) -> bool) -> Option<Merge> {
        compaction::plan_relief(&self.candidates(free), bytes_max).map(|plan| self.merge_of(&plan))
    }

    /// Merge that saves reads the most, if one is due. Only SSTables for which `free` holds take part.
    pub fn plan_merge(&self, level_bytes: u64, bounds: MergeBounds, free: impl Fn(FileId) -> bool) -> Option<Merge> {
        let plans = self.plans(&self.tables.keys().copied().collect(), level_bytes, SmallRule::default(), bounds, free);
        plans.first().map(|plan| self.merge_of(plan))
    }

    /// As `plan_merge`. A small merge takes those of other tables along, because with many tables a change of the manifest
    /// costs more than the merge. Each keeps `keep_free_bytes` of the disk free.
    pub(crate) fn plan_merges(
        &mut self,
        level_bytes: u64,
        small_bytes: u64,
        bounds: MergeBounds,
        keep_free_bytes: u64,
        free: impl Fn(FileId) -> bool,
    ) -> Option<Merge> {
        let plans = self.due_merges(level_bytes, small_bytes, bounds, free);
        let (first, others) = plans.split_first()?;
        let merge_of = |plan| self.merge_of(plan).keeping_free(keep_free_bytes);
        let is_small = |plan: &Plan| plan.bytes <= limits::SMALL_MERGE_BYTES;
        let (mut merge, mut inputs, mut bytes) = (merge_of(first), first.inputs.len(), first.bytes);
        for plan in others.iter().filter(|plan| is_small(first) && is_small(plan)) {
            (inputs, bytes) = (inputs + plan.inputs.len(), bytes + plan.bytes);
            if inputs > limits::EDIT_SSTABLES_MAX || bytes > bounds.input_bytes_max.min(bounds.extra_bytes_max) {
                break;
            }
            merge.companions.push(merge_of(plan));
        }
        Some(merge)
    }

    /// The merges of some tables; none only if no table needs one. A table that needs none is not looked at again until it changes.
    fn due_merges(
        &mut self,
        level_bytes: u64,
        small_bytes: u64,
        bounds: MergeBounds,
        free: impl Fn(FileId) -> bool,
    ) -> Vec<Plan> {
        let has_many = self.live().len() >= limits::SSTABLES_SHARED;
        let share = has_many.then(|| (limits::SSTABLES_SHARED / self.tables.len()).max(1));
        let small = SmallRule { bytes: small_bytes, share };
        if mem::replace(&mut self.small_rule, small) != small {
            self.totals.unplanned.extend(self.tables.keys());
        }
        let (mut plans, mut held_up) = (Vec::new(), Vec::new());
        while plans.is_empty() && !self.totals.unplanned.is_empty() {
            let tables = self.take_unplanned();
            plans = self.plans(&tables, level_bytes, small, bounds, &free);
            held_up.extend(tables.into_iter().filter(|table| self.is_held_up(*table, bounds, &free)));
        }
        self.totals.unplanned.extend(plans.iter().map(|plan| plan.table).chain(held_up));
        plans
    }

    /// The tables for one plan. They take turns, except that the one with the most overlap never waits.
    fn take_unplanned(&mut self) -> BTreeSet<TableId> {
        let unplanned = &self.totals.unplanned;
        let urgent = self.totals.overlaps.last().map(|(_, table)| *table).filter(|table| unplanned.contains(table));
        let (mut tables, mut sstables) = (BTreeSet::from_iter(urgent), 0);
        let later = unplanned.range((Bound::Excluded(self.last_planned), Bound::Unbounded));
        for table in later.chain(unplanned.range(..=self.last_planned)) {
            tables.insert(*table);
            self.last_planned = *table;
            sstables += self.sstables(*table).len();
            if sstables >= limits::PLAN_SSTABLES {
                break;
            }
        }
        for table in &tables {
            self.totals.unplanned.remove(table);
        }
        tables
    }

    /// Whether a plan may miss a merge of the table for a reason that passes.
    pub(super) fn is_held_up(&self, table: TableId, bounds: MergeBounds, free: impl Fn(FileId) -> bool) -> bool {
        bounds.input_bytes_max < u64::MAX || !self.sstables(table).iter().all(|sstable| free(sstable.meta().file))
    }

    fn plans(
        &self,
        tables: &BTreeSet<TableId>,
        level_bytes: u64,
        small: SmallRule,
        bounds: MergeBounds,
        free: impl Fn(FileId) -> bool,
    ) -> Vec<Plan> {
        let sstables = tables.iter().flat_map(|table| self.sstables(*table));
        let candidates: Vec<Candidate> = sstables.filter(|it| free(it.meta().file)).map(candidate).collect();
        let rounds: BTreeMap<_, _> = tables.iter().flat_map(|table| self.by_round(*table)).collect();
        let settings = |table| self.settings.of(table);
        compaction::plans(&candidates, level_bytes, small, bounds, settings, |it| rounds.get(&it.file).copied())
    }

    /// Next merge on the way to one run (SSTables that do not overlap) for each table of the schema, and whether its
    /// result already is the run. None if no SSTable of `files` is live. `extra_bytes_max` is as in `MergeBounds`.
    pub fn plan_run(&self, files: &BTreeSet<FileId>, extra_bytes_max: u64) -> Option<(Merge, bool)> {
        let candidates = self.candidates(|file| files.contains(&file));
        let RunStep { plan, is_run } = compaction::plan_run(&candidates, extra_bytes_max)?;
        Some((self.merge_of(&plan), is_run))
    }

    /// Estimated size of what merges have used up in SSTables for which `is_one` holds.
    pub fn used_up_bytes(&self, is_one: impl Fn(FileId) -> bool) -> u64 {
        self.totals.used_up.iter().filter(|(file, _)| is_one(*file)).map(|(_, bytes)| bytes).sum()
    }

    pub(crate) fn merge_space(&self) -> &Arc<compaction::MergeSpace> {
        self.merge_space.space()
    }

    /// Publishes the disk space that this shard's merges take beside their inputs.
    pub fn count_merge_space(&mut self, extra_bytes: u64) {
        self.merge_space.set_extra(extra_bytes);
    }

    /// Disk space that one more merge may take beside its inputs: what the merges of all shards leave of `base_bytes` and a
    /// tenth of the data.
    pub fn merge_space_left(&self, base_bytes: u64) -> u64 {
        self.merge_space.left(base_bytes)
    }

    /// Among the SSTables in which every value expires, the one whose last value expires first, with that time. Only
    /// SSTables for which `free` holds are considered.
    pub fn expires_first(&self, free: impl Fn(FileId) -> bool) -> Option<(Timestamp, FileId)> {
        self.totals.expiries.iter().copied().find(|(_, file)| free(*file))
    }

    /// A merge with a single input: rewrites the SSTable without the data that may be dropped.
    pub fn rewrite(&self, file: FileId) -> Option<Merge> {
        let sstables = self.sstables(self.manifest.get(file)?.table);
        let candidate = candidate(sstables.iter().find(|sstable| sstable.meta().file == file)?);
        Some(self.merge_of(&Plan { table: candidate.table, inputs: vec![file], bytes: candidate.bytes }))
    }

    pub(super) fn candidates(&self, is_one: impl Fn(FileId) -> bool) -> Vec<Candidate> {
        self.tables.values().flatten().filter(|sstable| is_one(sstable.meta().file)).map(candidate).collect()
    }

    pub(super) fn merge_of(&self, plan: &Plan) -> Merge {
        let files = BTreeSet::from_iter(&plan.inputs);
        let inputs = self.sstables(plan.table).iter().filter(|sstable| files.contains(&sstable.meta().file));
        let inputs = inputs.map(|sstable| (&**sstable).into()).collect();
        Merge::new(self.index, plan.table, inputs, self.settings.compression(plan.table))
            .above(self.settings.floor(plan.table))
            .without_votes_below(self.settings.vote_fences(plan.table))
            .without_columns(self.settings.dropped_columns(plan.table))
    }
}

pub(super) fn candidate(sstable: &Arc<Sstable>) -> Candidate {
    let SstableMeta { file, table, first, last, .. } = *sstable.meta();
    let [bytes, partitions] = [sstable.meta().bytes(), sstable.statistics().partitions].map(|it| sstable.unmerged(it));
    let (highest, lifetime) = (sstable.highest_timestamp(), Lifetime::of(sstable));
    Candidate { file, table, bytes, partitions, first, last, highest, lifetime }
}
