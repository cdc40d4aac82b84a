//! Takes the results of a shard's background jobs: installs what they wrote, or decides how to try again.

use super::{Effect, ShardMachine, Wake, merge_state::MergeState};
use crate::{
    StorageError,
    engine::{
        Done, Flushed, Job, JobError, Scrubbed,
        compaction::{Merge, Piece},
        sstable::FileId,
    },
    limits,
};
use kula_types::Timestamp;

impl ShardMachine {
    /// A job has ended, successfully or not.
    pub fn ended(
        &mut self,
        job: Job,
        outcome: Result<Done, JobError>,
        lowest_clock: Option<Timestamp>,
        effects: &mut Vec<Effect>,
    ) {
        match outcome {
            outcome if self.scrubber.is_running && matches!(job, Job::Scrub(_)) => {
                self.verified(&job, outcome, effects)
            }
            Ok(Done::Flushed(flushed)) => {
                self.flushed(flushed, effects);
                effects.push(Effect::Free { flushed: job });
            }
            Ok(Done::Merged(piece)) => {
                if let Job::Merge(merge) = job {
                    self.written(piece, merge, effects);
                }
            }
            Ok(Done::Scrubbed(scrubbed)) => {
                if let Job::Scrub(job) = job {
                    self.scrubbed(job.meta.file, scrubbed, effects);
                }
            }
            Ok(Done::Edited(edited)) if self.adoptions.is_editing => self.adopted(*edited, effects),
            Ok(Done::Edited(edited)) => {
                self.jobs.retry = limits::FLUSH_RETRY_MIN;
                self.jobs.flush_waits = None;
                let added = edited.added.as_ref().map(|table| *table.meta());
                let removed = edited.edit.removed.clone();
                let also_added: Vec<_> = edited.also_added.iter().map(|table| *table.meta()).collect();
                let bytes = added.iter().chain(&also_added).map(|meta| meta.data_bytes).sum();
                effects.push(Effect::Merged { tables: removed.len(), bytes, purged: edited.purged });
                if let Some(clean_up) = &mut self.jobs.clean_up {
                    clean_up.count(self.shard.live(), &removed, added.as_ref());
                }
                for meta in &also_added {
                    self.jobs.clean_up.iter_mut().for_each(|clean_up| clean_up.count(&[], &[], Some(meta)));
                    self.jobs.command.iter_mut().for_each(|command| command.took_other(Some(meta), false));
                }
                let replaced = self.shard.replace_sstables(*edited);
                for file in &removed {
                    self.damaged.remove(file);
                    self.misread.remove(file);
                    self.seals.forget(*file);
                }
                if let Job::Edit(mut edit) = job {
                    edit.replaced = replaced;
                    effects.push(Effect::Free { flushed: Job::Edit(edit) });
                }
                let merge = match std::mem::replace(&mut self.jobs.merge, MergeState::Idle) {
                    MergeState::Editing { merge } => merge,
                    MergeState::Idle | MergeState::Writing | MergeState::Written { .. } => None,
                };
                match &mut self.jobs.command {
                    Some(command) if command.is_working() => {
                        command.took(merge, &removed, added.as_ref(), &self.shard);
                    }
                    other => {
                        if let Some(command) = other {
                            command.took_other(added.as_ref(), merge.is_none());
                        }
                        if let Some(merge) = merge {
                            self.write_piece(merge, lowest_clock, effects);
                        }
                    }
                }
            }
            Ok(Done::Indexed(indexed)) => self.indexed(indexed, effects),
            Ok(Done::Surveyed(results)) => self.surveyed(results),
            Ok(Done::Linked(linked)) => {
                self.shard.linked();
                if let Some(reply) = self.jobs.linking.take() {
                    reply.send(linked);
                }
            }
            Err(error @ JobError::Scarce { free_bytes, .. }) => {
                self.put_off(job, free_bytes, &error.to_string(), effects)
            }
            // A smaller merge may find the room, or the files, that this one lacks.
            Err(error @ JobError::Full(_)) if matches!(job, Job::Merge(_)) => {
                self.put_off(job, u64::MAX, &error.to_string(), effects);
            }
            Err(JobError::Full(error)) => {
                let what = match &job {
                    Job::Flush(_) => "storage/flush",
                    Job::Merge(_) | Job::Scrub(_) | Job::Edit(_) | Job::Link(_) | Job::Survey(_) | Job::Index(_) => {
                        "storage/compaction"
                    }
                };
                let retry = self.jobs.retry;
                self.jobs.retry = (retry * 2).min(limits::FLUSH_RETRY_MAX);
                effects.push(Effect::Waits { what, cause: error.to_string(), retry });
                let refused = StorageError::refused(&error, what);
                if let Some(command) = self.jobs.command.as_ref().filter(|command| command.is_working()) {
                    command.wait_for(&error.to_string());
                }
                if !job.is_background() {
                    // The waiters of the next flush fail as well, because that flush cannot begin before this job ends.
                    self.jobs.flush_waiters.drain(..).for_each(|waiter| waiter.reply.send(Err(refused.clone())));
                    self.jobs.flush_waits = Some(refused);
                }
                match job {
                    Job::Flush(flush) if flush.has_written_nothing() => {
                        self.shard.set_flush_aside(flush);
                        effects.push(Effect::Wake { wake: Wake::Flush, after: retry });
                    }
                    job => return effects.push(Effect::Run { job, after: retry }),
                }
            }
            Err(JobError::Damaged { file, error }) => {
                self.jobs.merge = MergeState::Idle;
                if let Some(command) = &mut self.jobs.command {
                    command.leave_out(file, &error);
                }
                self.damaged.insert(file, error);
            }
            Err(JobError::Stopped) => {
                self.jobs.merge = MergeState::Idle;
                self.jobs.merges_end = true;
            }
            Err(JobError::Failed(why)) => return effects.push(Effect::Fence { why }),
        }
        self.next_job(lowest_clock, effects);
    }

    /// A piece is durable, or a clean-up or a purge found too little to drop.
    fn written(&mut self, piece: Piece, merge: Merge, effects: &mut Vec<Effect>) {
        if piece.is_nothing() {
            self.jobs.merge = MergeState::Idle;
            if let Some(clean_up) = self.jobs.clean_up.as_mut().filter(|_| merge.is_clean_up()) {
                clean_up.pass_over(&merge);
            }
            if let Some(command) = &mut self.jobs.command {
                command.took_other(None, true);
            }
            return;
        }
        if let Some(clean_up) = self.jobs.clean_up.as_mut().filter(|_| merge.is_clean_up()) {
            clean_up.begin(effects);
        }
        self.seals.written(&piece, &merge);
        self.jobs.merge = MergeState::Written { piece, merge: Some(merge) };
    }

    /// Ends a merge that found no room. Smaller ones may begin at once, and as large a one after a while.
    fn put_off(&mut self, job: Job, free_bytes: u64, cause: &str, effects: &mut Vec<Effect>) {
        let Job::Merge(merge) = job else { unreachable!("only a merge leaves space free") };
        let retry = self.jobs.retry;
        self.jobs.retry = (retry * 2).min(limits::FLUSH_RETRY_MAX);
        effects.push(Effect::Waits { what: "storage/compaction", cause: cause.to_owned(), retry });
        // Finished pieces stay. The next plan merges the data that now exists twice.
        self.jobs.merge = MergeState::Idle;
        match self.jobs.command.as_mut().filter(|command| command.is_working()) {
            Some(command) => command.interrupted(merge, cause),
            None => {
                if let Some(command) = &mut self.jobs.command {
                    command.took_other(None, true);
                }
                let smaller = merge.input_bytes().saturating_sub(1);
                self.jobs.merge_bytes_max = free_bytes.saturating_sub(self.keep_free_bytes()).min(smaller);
            }
        }
        effects.push(Effect::Wake { wake: Wake::Merge, after: retry });
    }

    fn scrubbed(&mut self, file: FileId, scrubbed: Scrubbed, effects: &mut Vec<Effect>) {
        self.jobs.merge = MergeState::Idle;
        let Some(command) = &mut self.jobs.command else { return };
        match scrubbed {
            Scrubbed::Whole => {
                self.damaged.remove(&file);
                self.misread.remove(&file);
                command.read(file, Vec::new(), &self.shard);
            }
            Scrubbed::Damaged { blocks } => {
                effects.extend(blocks.iter().map(|block| Effect::Scrubbed { found: block.to_string() }));
                command.read(file, blocks, &self.shard);
            }
            Scrubbed::Anew { piece, lost } => {
                self.damaged.remove(&file);
                let found = match lost.len() {
                    0 => format!("sstable {file} was damaged and is written anew from its data, nothing is lost"),
                    count => format!("sstable {file} is written anew without its damaged blocks: {count}"),
                };
                effects.push(Effect::Scrubbed { found });
                command.wrote_anew(lost);
                self.jobs.merge = MergeState::Written { piece, merge: None };
            }
        }
    }

    fn flushed(&mut self, flushed: Flushed, effects: &mut Vec<Effect>) {
        let (report, tables) = (flushed.report, flushed.tables.iter().map(|sstable| sstable.meta().table).collect());
        self.keep_flushed_sizes();
        if let Some(is_dropped) = &self.jobs.is_dropped {
            self.jobs.dropped.extend(self.shard.tables_in_memory().filter(|table| is_dropped(*table)));
        }
        let until = self.shard.install(flushed);
        // This shard may get no further write, and the others need the memory.
        self.shard.count_memory(self.writes.pending_bytes);
        self.jobs.retry = limits::FLUSH_RETRY_MIN;
        self.jobs.flush_waits = None;
        self.jobs.is_log_waiting = false;
        effects.push(Effect::Flushed { until, report, tables });
        let ended = self.jobs.flushes_begun;
        for waiter in self.jobs.flush_waiters.extract_if(.., |waiter| waiter.flush <= ended) {
            waiter.reply.send(Ok(report));
        }
    }
}
