//! The state machine of a shard: decides which writes to accept, and when to flush, merge, retry and answer.
//!
//! The machine is pure: events are method calls, and effects are returned. The actor (`actor/shard.rs`), the simulation
//! and the crash test all drive this same code.
//!
//! `writes` has the path of a write. `jobs` has all maintenance that waits, and chooses what runs next; `ended` takes the results.
//!
//! At most one job at a time may change the shard's manifest. Writes wait for the memory that a flush frees, so a flush
//! must not wait for a whole merge. A merge therefore writes its output in *pieces*, and each finished piece enters the
//! manifest between two flushes.

mod clean_up;
mod command;
pub mod commit_log;
mod effect;
mod ended;
mod future;
mod indexes;
mod jobs;
mod loss_budget;
mod merge_state;
mod moves;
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
mod write_rates;
mod writes;

use crate::{
    FlushReport, ReadRange, RunCommand, ShardRead, ShardStatistics, SnapshotTables, Steer, StorageError,
    engine::{
        IncompleteReads, Job, OwnedTokens, PageBudget, PageRead, ReadStep, Shard, SpaceStatus,
        sstable::{BlockTerms, FileId},
    },
    limits,
};
use command::RunningCommand;
pub use effect::{Effect, Wake};
use future::FutureTombstones;
use jobs::{FlushWaiter, Jobs, table_bytes_max};
use kula_actor::Reply;
use kula_types::{Mono, Overload, TableId, Timestamp};
use merge_state::MergeState;
use moves::Adoptions;
use repair::Scrubber;
use row_sizes::RowSizes;
use seals::SealState;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};
use surveys::Surveys;
pub use waiting_read::WaitingRead;
use writes::Writes;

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
    merges: MergeConfig,
    writes: Writes,
    jobs: Jobs,
    adoptions: Adoptions,
    /// As in `Offer`.
    healings: u64,
    /// Free disk space as the commit log last measured it.
    space: SpaceStatus,
    /// SSTables that no merge may touch, because of a damaged block or a row that would become too large. Their
    /// readable blocks still serve reads. A scrub that mends the file releases it.
    damaged: BTreeMap<FileId, StorageError>,
    /// SSTables in which a read met a damaged block.
    misread: BTreeSet<FileId>,
    scrubber: Scrubber,
    seals: SealState,
    future: FutureTombstones,
    surveys: Surveys,
    row_sizes: RowSizes,
    is_stopping: bool,
}

impl ShardMachine {
    pub fn new(shard: Shard, path: Arc<str>, mutation_bytes_max: usize, merges: MergeConfig) -> Self {
        ShardMachine {
            shard,
            path,
            merges,
            writes: Writes::new(mutation_bytes_max),
            jobs: Jobs::default(),
            adoptions: Adoptions::default(),
            healings: 0,
            space: SpaceStatus::default(),
            damaged: BTreeMap::new(),
            misread: BTreeSet::new(),
            scrubber: Scrubber::default(),
            seals: SealState::default(),
            future: FutureTombstones::default(),
            surveys: Surveys::default(),
            row_sizes: RowSizes::default(),
            is_stopping: false,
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

    /// A timer that the machine asked for has fired.
    pub fn woken(&mut self, wake: Wake, lowest_clock: Option<Timestamp>, effects: &mut Vec<Effect>) {
        match wake {
            Wake::HeldBack => self.writes.release_oldest(),
            Wake::Merge => {
                self.jobs.merge_bytes_max = u64::MAX;
                if let Some(command) = &mut self.jobs.command {
                    command.resumed();
                }
                self.next_job(lowest_clock, effects);
            }
            Wake::Expiry => {
                self.jobs.waits_for_expiry = false;
                self.next_job(lowest_clock, effects);
            }
            Wake::Flush => self.resume_flush(effects),
            Wake::NextJob => self.next_job(lowest_clock, effects),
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
        let is_flush_due = self.jobs.scarce_flush_at.is_none_or(|last| now.since(last) >= limits::SCARCE_FLUSH_EVERY);
        if space.is_scarce && is_flush_due {
            // A delete frees space only when its tombstone is in an SSTable and merged with the data below it.
            self.jobs.scarce_flush_at = Some(now);
            self.begin_flush(effects);
        }
        self.next_job(lowest_clock, effects);
    }

    /// Answers a read from memory and cached blocks. Returns the read if it must wait for the device. An error has
    /// been answered and remembered already, and is returned for the log.
    /// Reads that belong together pass the same `shared` terms.
    pub fn read(
        &mut self,
        read: ShardRead,
        shared: Option<&BlockTerms>,
        now: Mono,
    ) -> Result<Option<WaitingRead>, StorageError> {
        let ShardRead { table, key, slice, limit, columns, is_before_write, slices, as_of, age, reply } = read;
        if let Some(age) = age {
            age.get_or_init(|| self.shard.age_of_last_write(table, key.token, now));
        }
        let mut terms = shared.map_or_else(|| BlockTerms::counted(None), BlockTerms::clone);
        terms.columns = columns.filter(|_| !(is_before_write && self.may_have_full_row(table, &key)));
        terms.slices = slices;
        let step = match as_of {
            None => self.shard.begin_read_on(table, &key, &slice, limit, terms),
            Some(as_of) => self.shard.begin_read_as_of((table, &key), (&slice, limit), terms, (as_of, now)),
        };
        match step {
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
        self.jobs.flush_again |= !is_under_way_enough;
        let flush = if is_under_way_enough { self.jobs.flushes_begun } else { self.jobs.flushes_begun + 1 };
        self.jobs.flush_waiters.push(FlushWaiter { flush, reply });
    }

    /// Flushes because the commit log is too long and its oldest segment has records of this shard.
    pub fn flush_for_log(&mut self, effects: &mut Vec<Effect>) {
        self.jobs.is_log_waiting = !self.shard.is_clean();
        self.jobs.flush_again |= !self.shard.is_active_empty() && !self.shard.is_flushing();
        self.begin_flush(effects);
    }

    /// Starts an operator's command. Refused while another command runs.
    pub fn run_command(&mut self, run: RunCommand, lowest_clock: Option<Timestamp>, effects: &mut Vec<Effect>) {
        if self.is_stopping {
            return run.reply.send(Err(StorageError::ShuttingDown));
        }
        if self.jobs.command.is_some() {
            return run.reply.send(Err(StorageError::Overloaded(Overload::count(&self.path, 1, 1))));
        }
        let mut command = RunningCommand::new(run, &self.shard, &self.jobs.known_damage);
        self.damaged.iter().for_each(|(file, damage)| command.leave_out(*file, damage));
        if !matches!(self.jobs.merge, MergeState::Idle) {
            command.await_merge();
        }
        self.jobs.command = Some(command);
        self.next_job(lowest_clock, effects);
    }

    pub fn steer_command(&mut self, steer: Steer, lowest_clock: Option<Timestamp>, effects: &mut Vec<Effect>) {
        if let Some(command) = &mut self.jobs.command {
            command.steer(steer);
            self.next_job(lowest_clock, effects);
        }
    }

    /// Adds the live SSTables to a snapshot as soon as no other job holds the manifest.
    pub fn take_snapshot(&mut self, take: SnapshotTables, lowest_clock: Option<Timestamp>, effects: &mut Vec<Effect>) {
        if self.is_stopping {
            return take.reply.send(Err(StorageError::ShuttingDown));
        }
        self.jobs.snapshots.push_back(take);
        self.next_job(lowest_clock, effects);
    }

    /// New merge and storage settings of the schema's tables.
    pub fn set_tables(
        &mut self,
        settings: impl Into<crate::engine::SchemaSettings>,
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
            self.jobs.dropped.insert(table);
            self.shard.drop_tree(table);
        }
        self.next_job(lowest_clock, effects);
    }

    /// Marks the data that a new schema has dropped, for the jobs that `set_tables` starts next. Dropped tables of which
    /// nothing is left are forgotten.
    pub fn set_dropped(&mut self, crate::SetDropped { is_dropped, columns }: crate::SetDropped) {
        self.drop_columns(columns);
        let mut held = self.shard.held_tables();
        held.retain(|table| self.jobs.dropped.contains(table) || is_dropped(*table));
        held.iter().for_each(|table| self.shard.drop_tree(*table));
        self.jobs.dropped = held;
        self.jobs.is_dropped = Some(is_dropped);
    }

    /// Drops the data outside of these tokens from the SSTables of before.
    pub fn clean_up(&mut self, owned: OwnedTokens, lowest_clock: Option<Timestamp>, effects: &mut Vec<Effect>) {
        self.shard.keep_owned(owned);
        let last = self.jobs.clean_up.take().unwrap_or_default();
        self.jobs.clean_up = Some(last.with(self.shard.not_covered()));
        self.next_job(lowest_clock, effects);
    }

    /// The highest timestamp of a table's data.
    pub fn newest(&self, table: TableId) -> Option<Timestamp> {
        self.shard.newest(table)
    }

    pub fn statistics(&self) -> ShardStatistics {
        let pending_bytes = u64::try_from(self.writes.pending_bytes).unwrap_or(u64::MAX);
        let statistics = self.shard.statistics();
        let live = self.damaged_sstables().count();
        ShardStatistics { pending_bytes, damaged_sstables: statistics.damaged_sstables + live, ..statistics }
    }

    /// Remembers the damaged SSTable that made a read fail. The error of a `WaitingRead` must be reported here.
    pub fn met(&mut self, error: &StorageError) {
        if let StorageError::IndexUnusable { file, .. } = error {
            self.shard.detach_index(*file);
        }
        if let StorageError::Damaged { table, file: Some(file), .. } = error {
            // No scrub mends an SSTable that only a closed set still has.
            self.shard.unpin(*table);
            self.misread.retain(|file| self.shard.is_live(*file));
            self.misread.insert(*file);
        }
    }

    /// Refuses new requests from now on, and sends the acknowledgements that were held back.
    pub fn stop(&mut self) {
        self.is_stopping = true;
        self.writes.release_all();
    }

    pub fn is_drained(&self) -> bool {
        self.writes.open_appends() == 0
    }
}
