//! A long-running command of an operator (compact or scrub) in one shard: chooses its next step, and knows when it is
//! over.
//!
//! The shard alternates between steps of the command and ordinary merges, so neither starves the other. One step writes
//! a piece of a merge, or scrubs one SSTable. Finished steps remain if the command is cancelled.

use crate::{
    Command, CommandEnd, Progress, RunCommand, ScrubReport, Steer, StorageError,
    engine::{
        BlockId, DamagedBlock, DamagedRange, ScrubJob, Shard,
        compaction::{Merge, Piece},
        sstable::{FileId, SstableMeta},
    },
    limits,
};
use kula_actor::Reply;
use kula_types::TableId;
use std::collections::BTreeSet;

pub(super) struct RunningCommand {
    /// SSTables that must still be merged or scrubbed.
    left: BTreeSet<FileId>,
    work: Work,
    /// The shard is executing a step of this command.
    is_working: bool,
    is_paused: bool,
    is_cancelled: bool,
    /// An ordinary merge was running when the command arrived. The command waits for its output and merges that too.
    awaits_merge: bool,
    /// The last step found too little disk space, so the next one waits.
    is_interrupted: bool,
    /// Damage that a merge met. The command continues with the other SSTables and reports the error at its end.
    damage: Option<StorageError>,
    /// Bytes reported as done so far.
    done: u64,
    total: u64,
    progress: Progress,
    reply: Reply<Result<CommandEnd, StorageError>>,
}

#[allow(clippy::large_enum_variant, reason = "a shard has one at a time")]
enum Work {
    Compact {
        /// The unfinished merge, while none of its pieces is being written.
        merge: Option<Merge>,
        /// Whether the output of the current merge is final. Otherwise it is an input of a later merge.
        is_run: bool,
    },
    Scrub {
        table: Option<TableId>,
        /// Damaged blocks whose loss the operator accepted.
        given_up: BTreeSet<BlockId>,
        /// The blocks of `given_up` whose file is gone: only the manifest still lists their token ranges.
        ranges: Vec<BlockId>,
        report: ScrubReport,
    },
}

/// The next job of the shard for a command.
pub(super) enum Step {
    Merge(Merge),
    Scrub(ScrubJob),
    /// A change of the manifest alone.
    Edit(Piece),
}

impl Step {
    /// Sets how much of the disk a merge leaves free.
    #[must_use]
    pub fn keeping_free(self, bytes: u64) -> Step {
        match self {
            Step::Merge(merge) => Step::Merge(merge.keeping_free(bytes)),
            step @ (Step::Scrub(_) | Step::Edit(_)) => step,
        }
    }
}

impl RunningCommand {
    /// `known_damage` has the blocks that the last scrub reported. Only these can be given up.
    pub fn new(run: RunCommand, shard: &Shard, known_damage: &BTreeSet<BlockId>) -> RunningCommand {
        let RunCommand { command, table, progress, reply } = run;
        let work = match command {
            Command::Compact => Work::Compact { merge: None, is_run: true },
            Command::Scrub { accept_loss } => {
                scrub(shard, table, if accept_loss { known_damage.clone() } else { BTreeSet::new() })
            }
        };
        let chosen = shard.live().iter().filter(|meta| table.is_none_or(|table| meta.table == table));
        let left: BTreeSet<FileId> = chosen.map(|meta| meta.file).collect();
        let total = bytes_of(&left, shard);
        progress.expect(total);
        RunningCommand {
            left,
            work,
            is_working: false,
            is_paused: false,
            is_cancelled: false,
            awaits_merge: false,
            is_interrupted: false,
            damage: None,
            done: 0,
            total,
            progress,
            reply,
        }
    }

    pub fn steer(&mut self, steer: Steer) {
        match steer {
            Steer::Pause => self.is_paused = true,
            Steer::Resume => self.is_paused = false,
            Steer::Cancel => self.is_cancelled = true,
        }
    }

    pub fn is_scrubbing(&self) -> bool {
        matches!(self.work, Work::Scrub { .. }) && !self.is_paused
    }

    pub fn is_working(&self) -> bool {
        self.is_working
    }

    /// Whether ordinary merges must leave the file to this command.
    pub fn keeps(&self, file: FileId) -> bool {
        matches!(self.work, Work::Compact { .. }) && !self.is_paused && self.left.contains(&file)
    }

    /// Whether no step is left. SSTables that disappeared meanwhile, by a merge or a dropped table, need none.
    pub fn is_over(&mut self, shard: &Shard) -> bool {
        if self.is_working {
            return false;
        }
        self.left.retain(|file| shard.is_live(*file));
        let has_ranges = matches!(&self.work, Work::Scrub { ranges, .. } if !ranges.is_empty());
        self.is_cancelled || (self.left.is_empty() && !has_ranges && !self.awaits_merge)
    }

    /// The next step, which the caller must execute. None while the command is paused, waits or has nothing to do.
    /// `extra_bytes_max` is the disk space that a merge may take beside its inputs.
    pub fn next_step(&mut self, shard: &Shard, extra_bytes_max: u64) -> Option<Step> {
        if self.is_paused || self.is_working || self.is_interrupted {
            return None;
        }
        let step = match &mut self.work {
            Work::Compact { merge, is_run } => {
                // If an input has disappeared meanwhile, with its dropped table, the merge is planned again.
                let left = &self.left;
                let merge = match merge.take().filter(|merge| merge.reads_only(|file| left.contains(&file))) {
                    Some(merge) => merge,
                    None => {
                        let (merge, is_run_now) = shard.plan_run(left, extra_bytes_max)?;
                        *is_run = is_run_now;
                        merge
                    }
                };
                Step::Merge(merge)
            }
            Work::Scrub { ranges, report, .. } if !ranges.is_empty() => {
                report.given_up += ranges.len();
                Step::Edit(shard.piece_giving_up(std::mem::take(ranges)))
            }
            Work::Scrub { given_up, .. } => {
                let of_file = |file: &FileId| given_up.iter().filter(|block| block.file == *file).copied().collect();
                let next = self.left.first()?;
                Step::Scrub(shard.scrub(*next, of_file(next))?)
            }
        };
        self.is_working = true;
        Some(step)
    }

    /// The merge that goes on after other jobs.
    pub fn unfinished_merge(&self) -> Option<&Merge> {
        match &self.work {
            Work::Compact { merge, .. } => merge.as_ref(),
            Work::Scrub { .. } => None,
        }
    }

    /// An ordinary merge is running, so its output must be merged by this command too.
    pub fn await_merge(&mut self) {
        self.awaits_merge = matches!(self.work, Work::Compact { .. });
    }

    /// A piece of an ordinary merge is live.
    pub fn took_other(&mut self, added: Option<&SstableMeta>, is_last: bool) {
        if !self.awaits_merge {
            return;
        }
        if let Some(added) = added {
            self.add(added);
        }
        self.awaits_merge = !is_last;
    }

    fn add(&mut self, table: &SstableMeta) {
        self.left.insert(table.file);
        self.total += table.bytes();
        self.progress.expect(table.bytes());
    }

    /// A piece of this command's merge is live. `merge` is the rest of the merge, None after the last piece.
    pub fn took(&mut self, merge: Option<Merge>, removed: &[FileId], added: Option<&SstableMeta>, shard: &Shard) {
        self.is_working = false;
        self.left.retain(|file| !removed.contains(file));
        if let Work::Compact { merge: next, is_run } = &mut self.work {
            *next = merge;
            if let Some(added) = added.filter(|_| !*is_run) {
                self.add(added);
            }
        }
        self.advance(shard);
    }

    /// An SSTable was scrubbed and stays as it is.
    pub fn read(&mut self, file: FileId, damaged: Vec<DamagedBlock>, shard: &Shard) {
        self.is_working = false;
        self.left.remove(&file);
        if let Work::Scrub { report, .. } = &mut self.work {
            let room = limits::DAMAGED_BLOCKS_MAX.saturating_sub(report.damaged.len());
            report.damaged.extend(damaged.into_iter().take(room));
        }
        self.advance(shard);
    }

    /// A scrub wrote an SSTable anew, without the blocks in `lost`. The new file becomes live with the next edit.
    pub fn wrote_anew(&mut self, lost: Vec<DamagedBlock>) {
        if let Work::Scrub { report, .. } = &mut self.work {
            report.written_anew += 1;
            report.given_up += lost.len();
        }
    }

    fn advance(&mut self, shard: &Shard) {
        let merge = match &self.work {
            Work::Compact { merge, .. } => merge.as_ref(),
            Work::Scrub { .. } => None,
        };
        let is_waiting = |file: &FileId| !merge.is_some_and(|merge| merge.needs(*file));
        let waiting: BTreeSet<FileId> = self.left.iter().copied().filter(is_waiting).collect();
        let left = bytes_of(&waiting, shard) + merge.map_or(0, Merge::bytes_left);
        let done = self.total.saturating_sub(left).max(self.done);
        self.progress.advance(done - self.done);
        self.progress.wait_for(None);
        self.done = done;
    }

    /// The next piece of `unfinished` needs more disk space than there is.
    pub fn interrupted(&mut self, unfinished: Merge, cause: &str) {
        (self.is_working, self.is_interrupted) = (false, true);
        if let Work::Compact { merge, .. } = &mut self.work {
            *merge = Some(unfinished);
        }
        self.wait_for(cause);
    }

    /// Allows the next step after `interrupted`.
    pub fn resumed(&mut self) {
        self.is_interrupted = false;
    }

    /// Excludes an SSTable that no merge can read. A scrub still visits it.
    pub fn leave_out(&mut self, file: FileId, damage: &StorageError) {
        if matches!(self.work, Work::Compact { .. }) {
            (self.is_working, self.awaits_merge) = (false, false);
            if self.left.remove(&file) {
                self.damage = Some(damage.clone());
            }
        }
    }

    pub fn wait_for(&self, cause: &str) {
        self.progress.wait_for(Some(cause));
    }

    /// Answers the command. Returns the damaged blocks that a completed scrub found.
    pub fn end(self, shard: &Shard) -> Option<BTreeSet<BlockId>> {
        self.progress.wait_for(None);
        if self.is_cancelled {
            self.reply.send(Ok(CommandEnd::Cancelled));
            return None;
        }
        if let Some(damage) = self.damage {
            self.reply.send(Err(damage));
            return None;
        }
        // The sizes were estimates, so the progress is set to complete here.
        self.progress.advance(self.total - self.done);
        match self.work {
            Work::Compact { .. } => {
                self.reply.send(Ok(CommandEnd::Done));
                None
            }
            Work::Scrub { table, mut report, .. } => {
                // An SSTable whose blocks were being isolated when the command came is gone by now.
                for range in
                    shard.damaged_ranges().iter().filter(|range| table.is_none_or(|table| range.table == table))
                {
                    if report.damaged.iter().all(|block| block.id != Some(range.block)) {
                        report.damaged.push(range.into());
                    }
                }
                let damaged = report.damaged.iter().filter_map(|block| block.id).collect();
                self.reply.send(Ok(CommandEnd::Scrubbed(report)));
                Some(damaged)
            }
        }
    }
}

/// A scrub that may drop the blocks in `given_up`. Its report begins with the damaged ranges that remain in the
/// manifest.
fn scrub(shard: &Shard, table: Option<TableId>, given_up: BTreeSet<BlockId>) -> Work {
    let of_table = shard.damaged_ranges().iter().filter(|range| table.is_none_or(|table| range.table == table));
    let (ranges, left): (Vec<&DamagedRange>, Vec<_>) = of_table.partition(|range| given_up.contains(&range.block));
    let damaged = left.into_iter().map(DamagedBlock::from).collect();
    let ranges = ranges.into_iter().map(|range| range.block).collect();
    Work::Scrub { table, given_up, ranges, report: ScrubReport { damaged, ..ScrubReport::default() } }
}

fn bytes_of(files: &BTreeSet<FileId>, shard: &Shard) -> u64 {
    shard.live().iter().filter(|meta| files.contains(&meta.file)).map(SstableMeta::bytes).sum()
}
