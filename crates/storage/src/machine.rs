//! The state machine of a shard: decides which writes to accept, and when to flush, merge, retry and answer.
//!
//! The machine is pure: events are method calls, and effects are returned. The actor (`actor/shard.rs`), the simulation
//! and the crash test all drive this same code.
//!
//! At most one job at a time may change the shard's manifest. Writes wait for the memory that a flush frees, so a flush
//! must not wait for a whole merge. A merge therefore writes its output in *pieces*, and each finished piece enters the
//! manifest between two flushes.

mod clean_up;
mod command;
pub mod commit_log;
mod effect;
mod indexes;
mod jobs;
mod loss_budget;
mod merge_state;
mod repair;
mod row_sizes;
#[cfg(test)]
mod scripts;
mod seals;
#[cfg(test)]
mod shard_scripts;
mod surveys;
mod waiting_read;
mod waiting_siblings;

use crate::{
    ApplyOp, FlushReport, ReadOp, ReadRange, RunCommand, ShardStatistics, SnapshotPart, SnapshotTables, Steer,
    StorageError, WritesChecked,
    engine::{
        BlockId, Done, Flushed, IncompleteReads, Job, JobError, LossStep, OwnedTokens, PageBudget, PageRead, ReadStep,
        Scrubbed, Shard, Siblings, SpaceStatus,
        compaction::{Merge, Piece},
        sstable::FileId,
    },
    limits,
};
use clean_up::CleanUp;
use command::RunningCommand;
pub use effect::{Effect, Wake};
use jobs::table_bytes_max;
use kula_actor::Reply;
use kula_disk::log::Position;
use kula_fault::{Mutant, planted};
use kula_lattice::{Basis, Mutation};
use kula_types::{Mono, Overload, TableId, TableSettings, Timestamp};
use loss_budget::{BlindChecks, LossBudget};
use merge_state::MergeState;
use repair::Scrubber;
use row_sizes::RowSizes;
use seals::SealState;
use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
    time::Duration,
};
use surveys::Surveys;
pub use waiting_read::WaitingRead;
use waiting_siblings::WaitingSiblings;

/// Sizes that merges aim for.
#[derive(Clone, Copy, Debug)]
pub struct MergeConfig {
    /// Size up to which an SSTable belongs to the lowest level.
    pub level_bytes: u64,
    /// Size at which a piece of a merge ends. Only whole pieces enter the manifest.
    pub piece_bytes: u64,
    /// Disk space that the merges of all shards may take beside their inputs and a tenth of the data.
    pub extra_bytes: u64,
}

impl MergeConfig {
    pub fn of(shard: &Shard) -> MergeConfig {
        let flush_bytes = u64::try_from(shard.flush_bytes()).unwrap_or(u64::MAX);
        // A flush writes one SSTable for each table of the schema, and a table with few writes gets a tiny one. The
        // lowest level stays small, because each merge on it rewrites all that it holds.
        let level_bytes = (flush_bytes / 64).max(1);
        let (piece_bytes, extra_bytes) = (limits::MERGE_PIECE_BYTES / 2, limits::MERGE_EXTRA_BYTES);
        MergeConfig { level_bytes, piece_bytes, extra_bytes }
    }
}

pub struct ShardMachine {
    shard: Shard,
    /// Path of the actor, for refusals.
    path: Arc<str>,
    mutation_bytes_max: usize,
    merges: MergeConfig,
    /// Writes that wait for the log: one entry for each `Effect::Append`, oldest first.
    pending: VecDeque<Vec<Pending>>,
    pending_bytes: usize,
    /// Replies that wait for the appends that were pending when they came, with the number of those that are left.
    settling: VecDeque<(usize, Reply<()>)>,
    waiting_siblings: WaitingSiblings,
    loss_budget: LossBudget,
    blind_checks: BlindChecks,
    /// Number of flushes begun since the start. The running flush has this number.
    flushes_begun: u64,
    /// Another flush must follow as soon as the manifest is free.
    flush_again: bool,
    flush_waiters: Vec<FlushWaiter>,
    /// Delay before the next retry on a full disk. Doubles with each failure.
    retry: Duration,
    /// Error that holds up the running flush, such as a full disk.
    flush_waits: Option<StorageError>,
    merge: MergeState,
    command: Option<RunningCommand>,
    clean_up: Option<CleanUp>,
    /// Whether the operator's command or an ordinary merge gets the next step. They alternate.
    is_commands_turn: bool,
    /// Damaged blocks that the last scrub reported. Only these can be given up.
    known_damage: BTreeSet<BlockId>,
    /// Snapshots that wait for the manifest, oldest first.
    snapshots: VecDeque<SnapshotTables>,
    /// Reply to the snapshot whose hard links are being made.
    linking: Option<Reply<Result<SnapshotPart, StorageError>>>,
    /// A `Wake::Expiry` timer is running.
    waits_for_expiry: bool,
    /// Largest input of an ordinary merge, in bytes. Lowered for a while when a merge finds too little disk space.
    merge_bytes_max: u64,
    /// Free disk space as the commit log last measured it.
    space: SpaceStatus,
    /// Time of the last flush that scarce disk space caused.
    scarce_flush_at: Option<Mono>,
    /// SSTables that no merge may touch, because of a damaged block or a row that would become too large. Their
    /// readable blocks still serve reads. A scrub that mends the file releases it.
    damaged: BTreeMap<FileId, StorageError>,
    /// SSTables in which a read met a damaged block.
    misread: BTreeSet<FileId>,
    scrubber: Scrubber,
    seals: SealState,
    surveys: Surveys,
    /// Whether a `Job::Index` is running.
    is_indexing: bool,
    row_sizes: RowSizes,
    /// Acknowledgements that are delayed to slow writers down, oldest first. Each `Wake::HeldBack` sends one entry.
    held_back: VecDeque<Vec<Reply<Result<(), StorageError>>>>,
    /// Tables that were dropped from the schema and whose files must be deleted.
    dropped: BTreeSet<TableId>,
    is_stopping: bool,
    /// The node is stopping and its merges were told first. No merge begins any more.
    merges_end: bool,
}

struct Pending {
    mutation: Mutation,
    encoded_bytes: usize,
    /// Upper bound for the siblings that the write adds to a cell.
    siblings: Siblings,
    basis: Option<Basis>,
    /// Whether the client gave a timestamp and no context.
    is_blind: bool,
    reply: Reply<Result<(), StorageError>>,
}

struct FlushWaiter {
    /// Number of the flush that contains all writes the waiter asked for.
    flush: u64,
    reply: Reply<Result<FlushReport, StorageError>>,
}

impl ShardMachine {
    pub fn new(shard: Shard, path: Arc<str>, mutation_bytes_max: usize, merges: MergeConfig) -> Self {
        ShardMachine {
            shard,
            path,
            mutation_bytes_max,
            merges,
            pending: VecDeque::new(),
            pending_bytes: 0,
            settling: VecDeque::new(),
            waiting_siblings: WaitingSiblings::default(),
            loss_budget: LossBudget::default(),
            blind_checks: BlindChecks::default(),
            flushes_begun: 0,
            flush_again: false,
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
            space: SpaceStatus::default(),
            scarce_flush_at: None,
            damaged: BTreeMap::new(),
            misread: BTreeSet::new(),
            scrubber: Scrubber::default(),
            seals: SealState::default(),
            surveys: Surveys::default(),
            is_indexing: false,
            row_sizes: RowSizes::default(),
            held_back: VecDeque::new(),
            dropped: BTreeSet::new(),
            is_stopping: false,
            merges_end: false,
        }
    }

    pub fn shard(&self) -> &Shard {
        &self.shard
    }

    /// Begins the jobs that are already due. `lowest_clock` is a time that every clock of the cluster has passed; None
    /// while some member's clock is unknown.
    pub fn start(&mut self, lowest_clock: Option<Timestamp>, effects: &mut Vec<Effect>) {
        self.notice_seals();
        self.next_job(lowest_clock, effects);
    }

    /// Accepts or refuses each write. Returns the number of refusals.
    pub fn apply(&mut self, ops: Vec<ApplyOp>, effects: &mut Vec<Effect>) -> usize {
        let (mut batch, mut encoded) = (Vec::with_capacity(ops.len()), Vec::with_capacity(ops.len()));
        let mut refused = 0;
        for op in ops {
            let siblings = Siblings::most_in(&op.mutation.delta);
            let refusal = self.refusal(&op, siblings, &batch);
            if let Some(error) = refusal.or_else(|| op.sibling_cap.then(|| self.check_row_sizes(&op.mutation).err())?) {
                refused += 1;
                if planted(Mutant::RefusalIsAck) {
                    op.reply.send(Ok(()));
                    continue;
                }
                op.reply.send(Err(error));
                continue;
            }
            let op = if op.is_hint && self.shard.hides_hint(&op.mutation) { op.without_operation() } else { op };
            self.pending_bytes += op.encoded.len();
            self.waiting_siblings.add(op.mutation.token, siblings);
            let is_blind = op.began.is_none() && op.basis == Some(Basis::Nothing);
            let ApplyOp { mutation, basis, reply, .. } = op;
            batch.push(Pending { mutation, encoded_bytes: op.encoded.len(), siblings, basis, is_blind, reply });
            encoded.push(op.encoded);
        }
        self.shard.count_memory(self.pending_bytes);
        if !batch.is_empty() {
            self.pending.push_back(batch);
            effects.push(Effect::Append { encoded });
        }
        refused
    }

    /// Answers once every write that was accepted so far is in the memtable, or refused.
    pub fn settle(&mut self, reply: Reply<()>) {
        match self.pending.len() {
            0 => reply.send(()),
            appends => self.settling.push_back((appends, reply)),
        }
    }

    /// The error, if any, that refuses a write which adds up to `siblings` to a cell. `batch` holds the writes accepted
    /// before it in the same message.
    fn refusal(&self, op: &ApplyOp, siblings: Siblings, batch: &[Pending]) -> Option<StorageError> {
        if self.is_stopping {
            return Some(StorageError::ShuttingDown);
        }
        let is_full = if op.is_repair { self.space.is_exhausted } else { self.space.is_scarce };
        if is_full && op.mutation.delta.has_values() {
            return Some(StorageError::DiskFull { wrote: false });
        }
        let overlap = self.shard.overlap();
        if overlap >= limits::OVERLAP_REFUSES {
            let full = Overload::count(&"storage/compaction".into(), overlap, limits::OVERLAP_REFUSES);
            return Some(StorageError::Overloaded(full));
        }
        let why = (&self.path, self.flush_waits.as_ref());
        let refusal = self.shard.refuses(&op.incoming(), self.mutation_bytes_max, self.pending_bytes, why);
        let is_capped = op.sibling_cap && siblings != Siblings::default();
        refusal.or_else(|| if is_capped { self.crowded(&op.mutation, batch) } else { None })
    }

    /// Refuses a put whose cell has too many siblings, counting those that wait for the log.
    fn crowded(&self, put: &Mutation, batch: &[Pending]) -> Option<StorageError> {
        let most = self.waiting_siblings.at(put.token);
        let waiting = self.pending.iter().flatten().chain(batch).map(|pending| &pending.mutation);
        let is_of_key = |write: &&Mutation| (write.token, write.table, &write.key) == (put.token, put.table, &put.key);
        // A long list is not searched in vain.
        let waiting = waiting.take(if most.count == 0 { 0 } else { usize::MAX }).filter(is_of_key);
        let Siblings { count, bytes } = self.shard.crowded(put, most, waiting)?;
        Some(StorageError::SiblingCap { siblings: count, bytes })
    }

    /// The log did not take the last `Effect::Append`. Returns the number of writes that were refused with it.
    pub fn append_refused(&mut self, why: &StorageError) -> usize {
        let batch = self.pending.pop_back().unwrap_or_default();
        let refused = batch.len();
        self.seals.append_refused(self.pending.len());
        for Pending { mutation, encoded_bytes, siblings, reply, .. } in batch {
            self.pending_bytes -= encoded_bytes;
            self.waiting_siblings.remove(mutation.token, siblings);
            reply.send(Err(why.clone()));
        }
        self.shard.count_memory(self.pending_bytes);
        refused
    }

    /// The log's answer to the oldest `appends` appends. `Ok` means that they are as durable as the log's mode
    /// promises, and has a position before which no record of this shard is still unanswered. Returns the number of
    /// writes.
    pub fn logged(
        &mut self,
        appends: usize,
        outcome: &Result<Position, StorageError>,
        now: Mono,
        effects: &mut Vec<Effect>,
    ) -> usize {
        assert!(appends <= self.pending.len(), "the log answers what was asked");
        let batches: Vec<Vec<Pending>> = self.pending.drain(..appends).collect();
        let delay = if outcome.is_ok() && !self.is_stopping { ack_delay(self.shard.overlap()) } else { Duration::ZERO };
        let (mut writes, mut held_back) = (0, Vec::new());
        let mut checked = WritesChecked::default();
        for Pending { mutation, encoded_bytes, siblings, basis, is_blind, reply } in batches.into_iter().flatten() {
            writes += 1;
            self.pending_bytes -= encoded_bytes;
            self.waiting_siblings.remove(mutation.token, siblings);
            let mut until = outcome.as_ref().ok();
            if planted(Mutant::JoinsFirstOnly) && writes > 1 {
                until = None;
            }
            if let Some(until) = until {
                let basis = basis.filter(|_| !is_blind || self.blind_checks.admit(mutation.table, now));
                if basis.is_some_and(|basis| self.search_loss(&mutation, basis, now, &mut checked, effects)) && is_blind
                {
                    self.blind_checks.charge(mutation.table, now);
                }
                self.row_sizes.joined(&mutation);
                self.shard.join(*until, mutation, encoded_bytes, now);
            }
            if !delay.is_zero() {
                held_back.push(reply);
                continue;
            }
            if planted(Mutant::RefusalIsAck) {
                reply.send(Ok(()));
                continue;
            }
            reply.send(outcome.clone().map(drop));
        }
        for (left, _) in &mut self.settling {
            *left = left.saturating_sub(appends);
        }
        while let Some((_, reply)) = self.settling.pop_front_if(|(left, _)| *left == 0) {
            reply.send(());
        }
        if checked != WritesChecked::default() {
            effects.push(Effect::Checked { checked });
        }
        if !held_back.is_empty() {
            self.held_back.push_back(held_back);
            effects.push(Effect::Wake { wake: Wake::HeldBack, after: delay });
        }
        self.shard.count_memory(self.pending_bytes);
        if self.shard.wants_flush() {
            self.begin_flush(effects);
        }
        self.seals.logged(appends, outcome);
        self.advance_seals(effects);
        writes
    }

    /// Looks for a write that is lost to this one, before it is joined. Returns whether there is or may be one.
    fn search_loss(
        &mut self,
        write: &Mutation,
        basis: Basis,
        now: Mono,
        checked: &mut WritesChecked,
        effects: &mut Vec<Effect>,
    ) -> bool {
        match self.shard.search_loss(write, basis) {
            LossStep::Done(None) => return false,
            LossStep::Done(Some(finding)) => checked.findings.push(finding),
            LossStep::Waits(search) if self.loss_budget.take(now) => effects.push(Effect::SearchLoss { search }),
            LossStep::Waits(_) => checked.unchecked += 1,
        }
        true
    }

    /// A timer that the machine asked for has fired.
    pub fn woken(&mut self, wake: Wake, lowest_clock: Option<Timestamp>, effects: &mut Vec<Effect>) {
        match wake {
            Wake::HeldBack => self.held_back.pop_front().into_iter().flatten().for_each(|reply| reply.send(Ok(()))),
            Wake::Merge => {
                self.merge_bytes_max = u64::MAX;
                if let Some(command) = &mut self.command {
                    command.resumed();
                }
                self.next_job(lowest_clock, effects);
            }
            Wake::Expiry => {
                self.waits_for_expiry = false;
                self.next_job(lowest_clock, effects);
            }
            Wake::Flush => self.resume_flush(effects),
        }
    }

    fn resume_flush(&mut self, effects: &mut Vec<Effect>) {
        effects.push(match self.shard.resume_flush() {
            Some(flush) => Effect::Run { job: Job::Flush(flush), after: Duration::ZERO },
            None => Effect::Wake { wake: Wake::Flush, after: limits::FLUSH_RETRY_MIN },
        });
    }

    /// New measurement of the free disk space, repeated while space is scarce.
    pub fn disk_has(
        &mut self,
        space: SpaceStatus,
        now: Mono,
        lowest_clock: Option<Timestamp>,
        effects: &mut Vec<Effect>,
    ) {
        self.space = space;
        self.shard.flush_at_most(table_bytes_max(space).try_into().unwrap_or(usize::MAX));
        let is_flush_due = self.scarce_flush_at.is_none_or(|last| now.since(last) >= limits::SCARCE_FLUSH_EVERY);
        if space.is_scarce && is_flush_due {
            // A delete frees space only when its tombstone is in an SSTable and merged with the data below it.
            self.scarce_flush_at = Some(now);
            self.begin_flush(effects);
        }
        self.next_job(lowest_clock, effects);
    }

    /// Answers a read from memory and cached blocks. Returns the read if it must wait for the device. An error has
    /// been answered and remembered already, and is returned for the log.
    pub fn read(&mut self, op: ReadOp) -> Result<Option<WaitingRead>, StorageError> {
        let ReadOp { table, key, slice, limit, reply } = op;
        match self.shard.begin_read(table, &key, &slice, limit) {
            Ok(ReadStep::Done(page)) => reply.send(Ok(page)),
            Ok(ReadStep::Waits(read)) => return Ok(Some(WaitingRead::Slice { read, reply })),
            Err(error) => {
                self.met(&error);
                reply.send(Err(error.clone()));
                return Err(error);
            }
        }
        Ok(None)
    }

    /// Prepares the read of a page of partitions for a thread that may wait for the device. None if the read already
    /// failed, and its error was sent.
    pub fn read_range(&self, read: ReadRange) -> Option<WaitingRead> {
        self.begin_read_range(read, IncompleteReads::Refused)
    }

    fn begin_read_range(&self, read: ReadRange, incomplete: IncompleteReads) -> Option<WaitingRead> {
        let ReadRange { table, after, within, through, partitions_max, bytes_max, reply } = read;
        let waiting = match within {
            Some(from) => self.shard.begin_read_part(table, after, from, incomplete).map(PageRead::Part),
            None => {
                let budget = PageBudget::of(partitions_max, bytes_max);
                self.shard.begin_read_range(table, after, through, budget, incomplete).map(PageRead::Whole)
            }
        };
        match waiting {
            Ok(read) => Some(WaitingRead::Range { read, reply }),
            Err(error) => {
                reply.send(Err(error));
                None
            }
        }
    }

    /// Flushes everything that was acknowledged so far, then answers.
    pub fn flush(&mut self, reply: Reply<Result<FlushReport, StorageError>>, effects: &mut Vec<Effect>) {
        if self.shard.is_clean() {
            return reply.send(Ok(FlushReport { generation: self.shard.generation(), ..FlushReport::default() }));
        }
        self.begin_flush(effects);
        let is_under_way_enough = self.shard.is_active_empty();
        self.flush_again |= !is_under_way_enough;
        let flush = if is_under_way_enough { self.flushes_begun } else { self.flushes_begun + 1 };
        self.flush_waiters.push(FlushWaiter { flush, reply });
    }

    /// Flushes because the commit log is too long and its oldest segment has records of this shard.
    pub fn flush_for_log(&mut self, effects: &mut Vec<Effect>) {
        self.flush_again |= !self.shard.is_active_empty() && !self.shard.is_flushing();
        self.begin_flush(effects);
    }

    /// Starts an operator's command. Refused while another command runs.
    pub fn run_command(&mut self, run: RunCommand, lowest_clock: Option<Timestamp>, effects: &mut Vec<Effect>) {
        if self.is_stopping {
            return run.reply.send(Err(StorageError::ShuttingDown));
        }
        if self.command.is_some() {
            return run.reply.send(Err(StorageError::Overloaded(Overload::count(&self.path, 1, 1))));
        }
        let mut command = RunningCommand::new(run, &self.shard, &self.known_damage);
        self.damaged.iter().for_each(|(file, damage)| command.leave_out(*file, damage));
        if !matches!(self.merge, MergeState::Idle) {
            command.await_merge();
        }
        self.command = Some(command);
        self.next_job(lowest_clock, effects);
    }

    pub fn steer_command(&mut self, steer: Steer, lowest_clock: Option<Timestamp>, effects: &mut Vec<Effect>) {
        if let Some(command) = &mut self.command {
            command.steer(steer);
            self.next_job(lowest_clock, effects);
        }
    }

    /// Adds the live SSTables to a snapshot as soon as no other job holds the manifest.
    pub fn take_snapshot(
        &mut self,
        take: impl Into<SnapshotTables>,
        lowest_clock: Option<Timestamp>,
        effects: &mut Vec<Effect>,
    ) {
        let take = take.into();
        if self.is_stopping {
            return take.reply.send(Err(StorageError::ShuttingDown));
        }
        self.snapshots.push_back(take);
        self.next_job(lowest_clock, effects);
    }

    /// New merge and storage settings of the schema's tables.
    pub fn set_tables(
        &mut self,
        settings: Arc<BTreeMap<TableId, TableSettings>>,
        lowest_clock: Option<Timestamp>,
        effects: &mut Vec<Effect>,
    ) {
        self.shard.set_tables(settings);
        self.notice_seals();
        self.next_job(lowest_clock, effects);
    }

    /// Deletes the data of tables that were dropped from the schema. Their ids are never used again.
    pub fn drop_tables(
        &mut self,
        tables: impl IntoIterator<Item = TableId>,
        lowest_clock: Option<Timestamp>,
        effects: &mut Vec<Effect>,
    ) {
        for table in tables {
            self.dropped.insert(table);
            self.shard.drop_tree(table);
        }
        self.next_job(lowest_clock, effects);
    }

    /// Drops the data outside of these tokens from the SSTables of before.
    pub fn clean_up(&mut self, owned: OwnedTokens, lowest_clock: Option<Timestamp>, effects: &mut Vec<Effect>) {
        self.shard.keep_owned(owned);
        let last = self.clean_up.take().unwrap_or_default();
        self.clean_up = Some(last.with(self.shard.not_covered()));
        self.next_job(lowest_clock, effects);
    }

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
            Ok(Done::Edited(edited)) => {
                self.retry = limits::FLUSH_RETRY_MIN;
                self.flush_waits = None;
                let added = edited.added.as_ref().map(|table| *table.meta());
                let removed = edited.removed.clone();
                let also_added: Vec<_> = edited.also_added.iter().map(|table| *table.meta()).collect();
                let bytes = added.iter().chain(&also_added).map(|meta| meta.data_bytes).sum();
                effects.push(Effect::Merged { tables: removed.len(), bytes, purged: edited.purged });
                if let Some(clean_up) = &mut self.clean_up {
                    clean_up.count(self.shard.live(), &removed, added.as_ref());
                }
                for meta in &also_added {
                    self.clean_up.iter_mut().for_each(|clean_up| clean_up.count(&[], &[], Some(meta)));
                    self.command.iter_mut().for_each(|command| command.took_other(Some(meta), false));
                }
                let replaced = self.shard.replace_sstables(*edited);
                if let Job::Edit(mut edit) = job {
                    edit.replaced = replaced;
                    effects.push(Effect::Free { flushed: Job::Edit(edit) });
                }
                let merge = match std::mem::replace(&mut self.merge, MergeState::Idle) {
                    MergeState::Editing { merge } => merge,
                    MergeState::Idle | MergeState::Writing | MergeState::Written { .. } => None,
                };
                match &mut self.command {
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
                if let Some(reply) = self.linking.take() {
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
                let retry = self.retry;
                self.retry = (retry * 2).min(limits::FLUSH_RETRY_MAX);
                effects.push(Effect::Waits { what, cause: error.to_string(), retry });
                let refused = StorageError::refused(&error, what);
                if let Some(command) = self.command.as_ref().filter(|command| command.is_working()) {
                    command.wait_for(&error.to_string());
                }
                if !job.is_background() {
                    // The waiters of the next flush fail as well, because that flush cannot begin before this job ends.
                    self.flush_waiters.drain(..).for_each(|waiter| waiter.reply.send(Err(refused.clone())));
                    self.flush_waits = Some(refused);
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
                self.merge = MergeState::Idle;
                if let Some(command) = &mut self.command {
                    command.leave_out(file, &error);
                }
                self.damaged.insert(file, error);
            }
            Err(JobError::Stopped) => {
                self.merge = MergeState::Idle;
                self.merges_end = true;
            }
            Err(JobError::Failed(why)) => return effects.push(Effect::Fence { why }),
        }
        self.next_job(lowest_clock, effects);
    }

    /// A piece is durable, or a clean-up or a purge found too little to drop.
    fn written(&mut self, piece: Piece, merge: Merge, effects: &mut Vec<Effect>) {
        if piece.is_nothing() {
            self.merge = MergeState::Idle;
            if let Some(clean_up) = self.clean_up.as_mut().filter(|_| merge.is_clean_up()) {
                clean_up.pass_over(&merge);
            }
            if let Some(command) = &mut self.command {
                command.took_other(None, true);
            }
            return;
        }
        if let Some(clean_up) = self.clean_up.as_mut().filter(|_| merge.is_clean_up()) {
            clean_up.begin(effects);
        }
        self.seals.written(&piece, &merge);
        self.merge = MergeState::Written { piece, merge: Some(merge) };
    }

    /// Ends a merge that found no room. Smaller ones may begin at once, and as large a one after a while.
    fn put_off(&mut self, job: Job, free_bytes: u64, cause: &str, effects: &mut Vec<Effect>) {
        let Job::Merge(merge) = job else { unreachable!("only a merge leaves space free") };
        let retry = self.retry;
        self.retry = (retry * 2).min(limits::FLUSH_RETRY_MAX);
        effects.push(Effect::Waits { what: "storage/compaction", cause: cause.to_owned(), retry });
        // Finished pieces stay. The next plan merges the data that now exists twice.
        self.merge = MergeState::Idle;
        match self.command.as_mut().filter(|command| command.is_working()) {
            Some(command) => command.interrupted(merge, cause),
            None => {
                if let Some(command) = &mut self.command {
                    command.took_other(None, true);
                }
                let smaller = merge.input_bytes().saturating_sub(1);
                self.merge_bytes_max = free_bytes.saturating_sub(self.keep_free_bytes()).min(smaller);
            }
        }
        effects.push(Effect::Wake { wake: Wake::Merge, after: retry });
    }

    fn scrubbed(&mut self, file: FileId, scrubbed: Scrubbed, effects: &mut Vec<Effect>) {
        self.merge = MergeState::Idle;
        let Some(command) = &mut self.command else { return };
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
                self.merge = MergeState::Written { piece, merge: None };
            }
        }
    }

    fn flushed(&mut self, flushed: Flushed, effects: &mut Vec<Effect>) {
        let report = flushed.report;
        self.keep_flushed_sizes();
        let until = self.shard.install(flushed);
        // This shard may get no further write, and the others need the memory.
        self.shard.count_memory(self.pending_bytes);
        self.retry = limits::FLUSH_RETRY_MIN;
        self.flush_waits = None;
        effects.push(Effect::Flushed { until, report });
        let ended = self.flushes_begun;
        for waiter in self.flush_waiters.extract_if(.., |waiter| waiter.flush <= ended) {
            waiter.reply.send(Ok(report));
        }
    }

    /// The highest timestamp of a table's data.
    pub fn newest(&self, table: TableId) -> Option<Timestamp> {
        self.shard.newest(table)
    }

    pub fn statistics(&self) -> ShardStatistics {
        let pending_bytes = u64::try_from(self.pending_bytes).unwrap_or(u64::MAX);
        let statistics = self.shard.statistics();
        let live = self.shard.live().iter().filter(|meta| self.is_damaged(meta.file)).count();
        ShardStatistics { pending_bytes, damaged_sstables: statistics.damaged_sstables + live, ..statistics }
    }

    /// Remembers the damaged SSTable that made a read fail. The error of a `WaitingRead` must be reported here.
    pub fn met(&mut self, error: &StorageError) {
        if let StorageError::IndexUnusable { file, .. } = error {
            self.shard.detach_index(*file);
        }
        if let StorageError::Damaged { file: Some(file), .. } = error {
            self.misread.retain(|file| self.shard.live().iter().any(|meta| meta.file == *file));
            self.misread.insert(*file);
        }
    }

    /// Refuses new requests from now on, and sends the acknowledgements that were held back.
    pub fn stop(&mut self) {
        self.is_stopping = true;
        self.held_back.drain(..).flatten().for_each(|reply| reply.send(Ok(())));
    }

    pub fn is_drained(&self) -> bool {
        self.pending.is_empty()
    }
}

/// Delay of acknowledgements when `overlap` SSTables share a token. The delay slows all writers down evenly, so that
/// merges can catch up.
fn ack_delay(overlap: usize) -> Duration {
    let past = overlap.saturating_sub(limits::OVERLAP_SLOWS);
    let steps = u32::try_from(limits::OVERLAP_REFUSES - limits::OVERLAP_SLOWS).unwrap_or(u32::MAX);
    limits::ACK_DELAY_MAX * u32::try_from(past).unwrap_or(u32::MAX).min(steps) / steps
}
