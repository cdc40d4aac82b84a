//! Chooses a shard's next background job: flushes, merges, commands, snapshots. At most one job at a time may change
//! the manifest.

use super::{
    ShardMachine,
    clean_up::CleanUp,
    command::{RunningCommand, Step},
    effect::{Effect, Wake},
    merge_state::MergeState,
};
use crate::{
    FlushReport, SnapshotPart, SnapshotTables, StorageError,
    engine::{
        BlockId, Job, SpaceStatus,
        compaction::{Merge, MergeBounds, Piece},
        sstable::FileId,
    },
    limits,
};
use kula_actor::Reply;
use kula_types::{Mono, TableId, Timestamp};
use std::{
    collections::{BTreeSet, VecDeque},
    time::Duration,
};

/// The maintenance of a shard that runs or waits. `next_job` serves it as one queue, by precedence.
pub(super) struct Jobs {
    /// Number of flushes begun since the start. The running flush has this number.
    pub flushes_begun: u64,
    /// Another flush must follow as soon as the manifest is free.
    pub flush_again: bool,
    /// Whether the commit log waits for the running flush, or for the next.
    pub is_log_waiting: bool,
    pub flush_waiters: Vec<FlushWaiter>,
    /// Delay before the next retry on a full disk. Doubles with each failure.
    pub retry: Duration,
    /// Error that holds up the running flush, such as a full disk.
    pub flush_waits: Option<StorageError>,
    pub merge: MergeState,
    pub command: Option<RunningCommand>,
    pub clean_up: Option<CleanUp>,
    /// Whether the operator's command or an ordinary merge gets the next step. They alternate.
    pub is_commands_turn: bool,
    /// Damaged blocks that the last scrub reported. Only these can be given up.
    pub known_damage: BTreeSet<BlockId>,
    /// Snapshots that wait for the manifest, oldest first.
    pub snapshots: VecDeque<SnapshotTables>,
    /// Reply to the snapshot whose hard links are being made.
    pub linking: Option<Reply<Result<SnapshotPart, StorageError>>>,
    /// A `Wake::Expiry` timer is running.
    pub waits_for_expiry: bool,
    /// Largest input of an ordinary merge, in bytes. Lowered for a while when a merge finds too little disk space.
    pub merge_bytes_max: u64,
    /// Time of the last flush that scarce disk space caused.
    pub scarce_flush_at: Option<Mono>,
    /// Whether a `Job::Index` is running.
    pub is_indexing: bool,
    /// Tables that were dropped from the schema and whose files must be deleted.
    pub dropped: BTreeSet<TableId>,
    /// The latest schema's test for further ones, whose first write was still on its way to a memtable.
    pub is_dropped: Option<crate::IsDropped>,
    /// The node is stopping and its merges were told first. No merge begins any more.
    pub merges_end: bool,
}

pub(super) struct FlushWaiter {
    /// Number of the flush that contains all writes the waiter asked for.
    pub flush: u64,
    pub reply: Reply<Result<FlushReport, StorageError>>,
}

impl Default for Jobs {
    fn default() -> Self {
        Jobs {
            flushes_begun: 0,
            flush_again: false,
            is_log_waiting: false,
            flush_waiters: Vec::new(),
            retry: limits::FLUSH_RETRY_MIN,
            flush_waits: None,
            merge: MergeState::Idle,
            command: None,
            clean_up: None,
            is_commands_turn: true,
            known_damage: BTreeSet::new(),
            snapshots: VecDeque::new(),
            linking: None,
            waits_for_expiry: false,
            merge_bytes_max: u64::MAX,
            scarce_flush_at: None,
            is_indexing: false,
            dropped: BTreeSet::new(),
            is_dropped: None,
            merges_end: false,
        }
    }
}

impl ShardMachine {
    /// Starts the jobs that are due, in order of precedence: hard links of a snapshot (milliseconds), a piece that
    /// waits for the manifest, an adoption, a flush, a merge.
    pub(super) fn next_job(&mut self, lowest_clock: Option<Timestamp>, effects: &mut Vec<Effect>) {
        self.begin_snapshot(effects);
        self.begin_indexing(effects);
        self.take_piece_up(effects);
        self.begin_adoption(effects);
        if self.jobs.flush_again || self.shard.wants_flush() {
            self.begin_flush(effects);
        }
        self.advance_seals(effects);
        if let Some(command) = self.jobs.command.take_if(|command| command.is_over(&self.shard))
            && let Some(damaged) = command.end(&self.shard)
        {
            self.jobs.known_damage = damaged;
        }
        if self.is_stopping || self.jobs.merges_end || !matches!(self.jobs.merge, MergeState::Idle) {
            return;
        }
        if let Some(piece) = self.piece_without_gone(effects) {
            if let Some(job) = self.shard.edit(&piece) {
                self.jobs.merge = MergeState::Editing { merge: None };
                effects.push(Effect::Run { job: Job::Edit(job), after: Duration::ZERO });
            }
            return;
        }
        if self.shard.awaits_indexes() {
            return;
        }
        match self.next_repair_step().or_else(|| self.next_step(lowest_clock, effects)) {
            Some(Step::Merge(merge)) => self.write_piece(merge.in_pieces_of(self.piece_bytes()), lowest_clock, effects),
            Some(Step::Scrub(job)) => {
                self.jobs.merge = MergeState::Writing;
                effects.push(Effect::Run { job: Job::Scrub(job), after: Duration::ZERO });
            }
            Some(Step::Edit(piece)) => {
                self.jobs.merge = MergeState::Written { piece, merge: None };
                self.take_piece_up(effects);
            }
            None => {}
        }
    }

    /// Whether merges must run at full speed, because writes would otherwise soon be slowed or lack disk space.
    pub fn is_behind(&self) -> bool {
        self.shard.is_behind() || self.space.is_tight || self.jobs.flush_waits.is_some()
    }

    /// Whether the running flush must have full speed, because writes will soon need its memory or its part of the commit log.
    pub(crate) fn is_flush_urgent(&self) -> bool {
        (self.jobs.is_log_waiting && self.shard.is_flushing()) || self.shard.is_flush_urgent()
    }

    /// Manifest change that removes SSTables without reading them: of dropped or truncated tables, or of ranges that were given up.
    pub(super) fn piece_without_gone(&mut self, effects: &mut Vec<Effect>) -> Option<Piece> {
        if let Some(piece) = self.shard.piece_without(&self.jobs.dropped) {
            return Some(piece);
        }
        let clean_up = self.jobs.clean_up.as_mut()?;
        let piece = self.shard.piece_without_given_up();
        if piece.is_some() {
            clean_up.begin(effects);
        } else if clean_up.is_over(self.shard.live(), &self.damaged) {
            clean_up.end(effects);
            self.jobs.clean_up = None;
        }
        piece
    }

    /// Next step of the operator's command or next ordinary merge. They take turns; if one has nothing to do, the other
    /// goes on.
    pub(super) fn next_step(&mut self, lowest_clock: Option<Timestamp>, effects: &mut Vec<Effect>) -> Option<Step> {
        self.count_merge_space(None);
        for _ in 0..2 {
            let is_commands_turn = self.jobs.is_commands_turn;
            self.jobs.is_commands_turn = !is_commands_turn;
            let step = if is_commands_turn {
                let extra_bytes_max = self.extra_bytes_max();
                let step =
                    self.jobs.command.as_mut().and_then(|command| command.next_step(&self.shard, extra_bytes_max));
                step.map(|step| step.keeping_free(self.keep_free_bytes()))
            } else {
                self.choose_merge(lowest_clock, effects).map(Step::Merge)
            };
            if step.is_some() {
                return step;
            }
        }
        None
    }

    pub(super) fn begin_snapshot(&mut self, effects: &mut Vec<Effect>) {
        let Some(SnapshotTables { id, tables, .. }) = self.jobs.snapshots.front() else { return };
        if let Some(job) = self.shard.link_tables(*id, tables.as_deref()) {
            self.jobs.linking = self.jobs.snapshots.pop_front().map(|take| take.reply);
            effects.push(Effect::Run { job: Job::Link(job), after: Duration::ZERO });
        }
    }

    /// Publishes the disk space that merges take beside the data: the running one, an operator's unfinished one, and what
    /// ended merges have left.
    pub(super) fn count_merge_space(&mut self, running: Option<&Merge>) {
        let waiting = self.jobs.command.as_ref().and_then(RunningCommand::unfinished_merge);
        let merges = || running.into_iter().chain(waiting);
        let left = self.shard.used_up_bytes(|file| !merges().any(|merge| merge.needs(file)));
        let extra_bytes = merges().map(Merge::extra_bytes).sum::<u64>() + left;
        self.shard.count_merge_space(extra_bytes);
    }

    /// Disk space that the next merge may take beside its inputs.
    pub(super) fn extra_bytes_max(&self) -> u64 {
        self.shard.merge_space_left(self.merges.extra_bytes)
    }

    /// Size of a piece, smaller on a small disk.
    pub(super) fn piece_bytes(&self) -> u64 {
        self.merges.piece_bytes.min(table_bytes_max(self.space) / 2)
    }

    /// The ordinary merge that is most urgent.
    pub(super) fn choose_merge(&mut self, lowest_clock: Option<Timestamp>, effects: &mut Vec<Effect>) -> Option<Merge> {
        let is_whole = |file: FileId| !self.damaged.contains_key(&file);
        // A waiting flush lacks disk space or file descriptors. Merges free both.
        if self.space.is_tight || self.jobs.flush_waits.is_some() {
            // Values are refused now, so only merges can free space. They may use most of the reserve.
            let keep_free_bytes =
                if self.space.is_scarce { self.space.reserve_bytes / 8 } else { self.keep_free_bytes() };
            // Small merges free space step by step. A large merge that runs out of space would leave its finished
            // pieces behind.
            let bytes_max = self
                .space
                .free_bytes
                .saturating_sub(keep_free_bytes)
                .min(table_bytes_max(self.space).saturating_mul(2));
            let bytes_max = bytes_max.min(self.jobs.merge_bytes_max);
            if let Some(relief) = self.shard.plan_relief(bytes_max, is_whole) {
                return Some(relief.keeping_free(keep_free_bytes));
            }
        }
        let bounds =
            MergeBounds { input_bytes_max: self.jobs.merge_bytes_max, extra_bytes_max: self.extra_bytes_max() };
        let is_kept = |file: FileId| self.jobs.command.as_ref().is_some_and(|command| command.keeps(file));
        let is_free = |file: FileId| is_whole(file) && !is_kept(file);
        if let Some((table, key)) = self.future.take_waiting(self.seals.are_flushed())
            && let Some(merge) = self.shard.plan_merge_of_key(table, &key, bounds, is_free)
        {
            return Some(merge.keeping_free(self.keep_free_bytes()));
        }
        // A merge of small SSTables must end in one piece, or its pieces would be merged again.
        let small_bytes = limits::SMALL_SSTABLE_BYTES.min(self.piece_bytes() / (2 * limits::MERGE_INPUTS_MAX as u64));
        if let Some(due) =
            self.shard.plan_merges(self.merges.level_bytes, small_bytes, bounds, self.keep_free_bytes(), is_free)
        {
            return Some(due);
        }
        if let Some(clean_up) = &self.jobs.clean_up
            && let Some(merge) = clean_up.next(&self.shard, is_free)
            && merge.input_bytes() <= self.jobs.merge_bytes_max
        {
            return Some(merge.keeping_free(self.keep_free_bytes()));
        }
        if let Some(merge) = self.next_reclaim(bounds, is_free) {
            return Some(merge.keeping_free(self.keep_free_bytes()));
        }
        if let Some(merge) = self.shard.plan_purge(bounds, is_free, |file| self.seals.is_examined(file)) {
            self.begin_purge(&merge);
            return Some(merge.keeping_free(self.keep_free_bytes()));
        }
        let expires = self.shard.expires_first(is_free)?;
        let rewrite = self.rewrite_expired(expires, lowest_clock, effects)?;
        Some(rewrite.keeping_free(self.keep_free_bytes()))
    }

    /// The rewrite of an SSTable whose values have all expired. If they expire later, a timer is set instead.
    pub(super) fn rewrite_expired(
        &mut self,
        (last_expiry, file): (Timestamp, FileId),
        lowest_clock: Option<Timestamp>,
        effects: &mut Vec<Effect>,
    ) -> Option<Merge> {
        let due_at = last_expiry.saturating_add(kula_lattice::limits::STUB_AFTER);
        // Without a clock reading from every member, the lowest clock of the cluster is unknown.
        let micros = lowest_clock.map_or(0, |lowest| due_at.micros().saturating_sub(lowest.micros()));
        if lowest_clock.is_some() && micros <= 0 {
            return self.shard.rewrite(file).filter(|merge| merge.input_bytes() <= self.jobs.merge_bytes_max);
        }
        if !self.jobs.waits_for_expiry {
            self.jobs.waits_for_expiry = true;
            let after = Duration::from_micros(u64::try_from(micros).unwrap_or(0));
            let after = after.clamp(limits::EXPIRY_WAKE_MIN, limits::EXPIRY_WAKE_MAX);
            effects.push(Effect::Wake { wake: Wake::Expiry, after });
        }
        None
    }

    /// Disk space that a merge must leave free. Normally that is the whole reserve, so that no merge causes values to
    /// be refused. While values are refused anyway, half of the reserve is enough for the log and for flushes.
    pub(super) fn keep_free_bytes(&self) -> u64 {
        if self.space.is_scarce { self.space.reserve_bytes / 2 } else { self.space.reserve_bytes }
    }

    pub(super) fn take_piece_up(&mut self, effects: &mut Vec<Effect>) {
        match std::mem::replace(&mut self.jobs.merge, MergeState::Idle) {
            MergeState::Written { piece, merge } => match self.shard.edit(&piece) {
                Some(job) => {
                    let merge = merge.filter(|_| !piece.is_last);
                    self.jobs.merge = MergeState::Editing { merge };
                    effects.push(Effect::Run { job: Job::Edit(job), after: Duration::ZERO });
                }
                None => self.jobs.merge = MergeState::Written { piece, merge },
            },
            other => self.jobs.merge = other,
        }
    }

    pub(super) fn write_piece(&mut self, mut merge: Merge, lowest_clock: Option<Timestamp>, effects: &mut Vec<Effect>) {
        self.count_merge_space(Some(&merge));
        self.shard.begin_piece(&mut merge, lowest_clock);
        self.jobs.merge = MergeState::Writing;
        effects.push(Effect::Run { job: Job::Merge(merge), after: Duration::ZERO });
    }

    /// Begins a flush, unless the memtable is empty or another job holds the manifest.
    pub(super) fn begin_flush(&mut self, effects: &mut Vec<Effect>) {
        if let Some(job) = self.shard.freeze() {
            self.jobs.flushes_begun += 1;
            self.jobs.flush_again = false;
            effects.push(Effect::Run { job: Job::Flush(job), after: Duration::ZERO });
        }
    }
}

/// Largest size of one SSTable: small enough to be merged within the reserve when the disk is nearly full.
pub(super) fn table_bytes_max(space: SpaceStatus) -> u64 {
    if space.reserve_bytes == 0 { u64::MAX } else { (space.reserve_bytes / 4).max(limits::TABLE_BYTES_MIN) }
}
