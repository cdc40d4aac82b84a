//! Decides when SSTables are surveyed, and keeps the merges that the surveys propose.

use super::{ShardMachine, effect::Effect};
use crate::{
    engine::{
        Circumstances, ColumnsByTable, Job, Sizes, Surveyed, add_sizes,
        compaction::{Merge, MergeBounds, Plan},
        sstable::FileId,
    },
    limits,
};
use kula_types::{Mono, Timestamp};
use std::{collections::BTreeMap, sync::Arc, time::Duration};

#[derive(Default)]
pub(super) struct Surveys {
    files: BTreeMap<FileId, LastSurvey>,
    /// Start of the running job.
    running_since: Option<Mono>,
    /// End of the pause that keeps repeated surveys within their budget. A new SSTable does not wait for it.
    paused_until: Mono,
    /// The number of flushes so far, and the time since which writes wait for the next one.
    unflushed: Option<(u64, Mono)>,
}

struct LastSurvey {
    at: Mono,
    circumstances: Circumstances,
    reclaim: Option<Plan>,
    sizes: Sizes,
}

impl ShardMachine {
    /// Leaves these columns out of reads. Surveys then find their cells dead.
    pub fn drop_columns(&mut self, dropped: Arc<ColumnsByTable>) {
        self.shard.drop_columns(dropped);
    }

    /// Begins the surveys that are due. The caller repeats this every `limits::SURVEY_EVERY`.
    pub fn survey(&mut self, now: Mono, lowest_clock: Option<Timestamp>, effects: &mut Vec<Effect>) {
        self.row_sizes.tick(now, lowest_clock);
        self.shard.tick_indexes();
        self.begin_indexing(effects);
        if let unchecked @ 1.. = self.writes.blind_checks.report(now) {
            effects.push(Effect::Checked { checked: crate::WritesChecked { findings: Vec::new(), unchecked } });
        }
        if self.is_stopping || self.jobs.merges_end || self.surveys.running_since.is_some() {
            return;
        }
        let live: BTreeMap<FileId, Circumstances> = self.shard.surveyable(lowest_clock).collect();
        let known = self.surveys.files.len();
        self.surveys.files.retain(|file, _| live.contains_key(file));
        if self.surveys.files.len() < known {
            self.sum_sizes();
        }
        if !live.is_empty() {
            self.flush_if_quiet(now, effects);
        }
        let due = self.surveys.due(&live, now);
        for file in &due {
            let last = LastSurvey { at: now, circumstances: live[file], reclaim: None, sizes: Sizes::new() };
            self.surveys.files.insert(*file, last);
        }
        if !due.is_empty() {
            self.surveys.running_since = Some(now);
            effects
                .push(Effect::Run { job: Job::Survey(self.shard.survey(&due, lowest_clock)), after: Duration::ZERO });
        }
    }

    fn flush_if_quiet(&mut self, now: Mono, effects: &mut Vec<Effect>) {
        match self.surveys.unflushed.filter(|(flushes, _)| *flushes == self.jobs.flushes_begun) {
            Some((_, since)) if now.since(since) >= limits::QUIET_FLUSH_AFTER => self.begin_flush(effects),
            Some(_) => {}
            None => self.surveys.unflushed = (!self.shard.is_active_empty()).then_some((self.jobs.flushes_begun, now)),
        }
    }

    pub(super) fn surveyed(&mut self, results: Vec<Surveyed>) {
        let read_bytes: u64 = results.iter().map(|result| result.read_bytes).sum();
        // First surveys leave a running pause alone, or steady flushes would keep old SSTables from their turn.
        if let Some(began) = self.surveys.running_since.take().filter(|began| *began >= self.surveys.paused_until) {
            self.surveys.paused_until = began.after(Duration::from_secs(read_bytes / limits::SURVEY_BYTES_PER_SECOND));
        }
        for Surveyed { file, reclaim, sizes, .. } in results {
            if let Some(last) = self.surveys.files.get_mut(&file) {
                (last.reclaim, last.sizes) = (reclaim, sizes);
            }
        }
        self.sum_sizes();
    }

    /// Replaces the sizes on disk, unless an SSTable awaits its first survey and would be missing from them.
    fn sum_sizes(&mut self) {
        let mut sum = Sizes::new();
        for (file, _) in self.shard.surveyable(None) {
            let Some(last) = self.surveys.files.get(&file) else { return };
            add_sizes(&mut sum, &last.sizes);
        }
        self.row_sizes.on_disk = sum;
    }

    /// A proposed merge that has room. Its inputs are gone afterwards, which ends the proposal.
    pub(super) fn next_reclaim(&self, bounds: MergeBounds, is_free: impl Fn(FileId) -> bool) -> Option<Merge> {
        let plans = self.surveys.files.values().filter_map(|last| last.reclaim.as_ref());
        plans.filter(|plan| plan.bytes <= bounds.input_bytes_max).find_map(|plan| {
            let merge = self.shard.reclaim(plan, &is_free)?;
            (plan.inputs.len() <= 2 || merge.extra_bytes() <= bounds.extra_bytes_max).then_some(merge)
        })
    }
}

impl Surveys {
    /// New SSTables, and then those whose outdated survey is oldest.
    fn due(&self, live: &BTreeMap<FileId, Circumstances>, now: Mono) -> Vec<FileId> {
        let new = live.keys().filter(|file| !self.files.contains_key(file));
        let mut outdated = Vec::from_iter(self.files.iter().filter(|(file, last)| last.circumstances != live[file]));
        outdated.sort_by_key(|(_, last)| last.at);
        let outdated = outdated.into_iter().map(|(file, _)| file).take_while(|_| now >= self.paused_until);
        new.take(limits::SURVEY_FILES_MAX - 1).chain(outdated).take(limits::SURVEY_FILES_MAX).copied().collect()
    }
}
