//! Storage's machines on one thread: what their actors tell each other is handled at once. Only jobs (flushes,
//! merges) wait until they are run.

use crate::workload::Batch;
use futures::FutureExt;
use kula_actor::{Pending, Reply};
use kula_disk::SimDisk;
use kula_lattice::{Partition, Slice};
use kula_storage::{
    Command, IdentityFile, OpenedStorage, Progress, RangePage, ReadRange, RepairRequest, RunCommand, ShardWrite,
    SnapshotId, SnapshotTables, Steer, StorageError,
    engine::{CommitLog, Job, OwnedTokens, PageBudget, Sharding, TokenSet, sstable::SstableMeta},
    machine::{
        Effect, MergeConfig, ShardMachine, Wake,
        commit_log::{CommitLogEffect, CommitLogEvent, CommitLogMachine},
    },
    snapshot::{self, SnapshotAbout},
};
use kula_types::{DecoratedKey, Mono, TableId, Timestamp, Token};
use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    ops::ControlFlow,
    sync::Arc,
    time::Duration,
};

pub struct OneThread {
    disk: SimDisk,
    sharding: Sharding,
    shards: Vec<ShardMachine>,
    log: CommitLogMachine,
    /// To the log.
    events: VecDeque<CommitLogEvent>,
    jobs: VecDeque<Job>,
    /// Rises by a second with each `settle`.
    now: Mono,
    lowest_clock: Option<Timestamp>,
    /// Jobs and merges that wait for the next `settle`.
    later_jobs: Vec<Job>,
    later_wakes: Vec<(u16, Wake)>,
    /// Shards that hold back acknowledgements. These are sent at once here.
    held_back: VecDeque<u16>,
    /// The delay by which the last acknowledgement would have been held back.
    pub last_delay: Duration,
    /// Number of tombstones that merges have purged.
    pub purged: u64,
    /// Blocks that jobs may still read before they are told that the node stops.
    pub blocks_until_stop: usize,
    /// Holds the directory's lock.
    identity: IdentityFile,
}

impl OneThread {
    pub fn start(disk: &SimDisk, opened: OpenedStorage) -> Result<OneThread, StorageError> {
        OneThread::start_with_pieces(disk, opened, u64::MAX)
    }

    /// The pieces of merges end at this size, if it is below the usual one.
    pub fn start_with_pieces(
        disk: &SimDisk,
        opened: OpenedStorage,
        piece_bytes: u64,
    ) -> Result<OneThread, StorageError> {
        let (identity, sync, engine, _) = opened.into_parts();
        let bytes_max = engine.commit_log.mutation_bytes_max();
        let machine = |shard| {
            let merges = MergeConfig::of(&shard);
            let merges = MergeConfig { piece_bytes: merges.piece_bytes.min(piece_bytes), ..merges };
            ShardMachine::new(shard, "storage/shard".into(), bytes_max, merges)
        };
        let mut storage = OneThread {
            disk: disk.clone(),
            sharding: engine.sharding,
            shards: engine.shards.into_iter().map(machine).collect(),
            log: CommitLogMachine::new(engine.commit_log, sync, Mono::default()),
            events: VecDeque::new(),
            jobs: VecDeque::new(),
            now: Mono::default(),
            later_jobs: Vec::new(),
            later_wakes: Vec::new(),
            held_back: VecDeque::new(),
            last_delay: Duration::ZERO,
            purged: 0,
            blocks_until_stop: usize::MAX,
            lowest_clock: None,
            identity,
        };
        for shard in 0..storage.sharding.shards() {
            storage.events.push_back(CommitLogEvent::Attached { shard });
            storage.shard(shard, |machine, effects| machine.start(None, effects))?;
        }
        storage.run_log()?;
        Ok(storage)
    }

    /// All of these mutations are acknowledged when it returns.
    pub fn apply(&mut self, batch: Batch) -> Result<(), StorageError> {
        let answers = self.accept(batch)?;
        self.last_delay = Duration::ZERO;
        self.run_log()?;
        for answer in answers {
            answer.now_or_never().unwrap().unwrap()?;
        }
        Ok(())
    }

    /// Leaves the mutations on their way to the log, until the next job ends or a second passes.
    pub fn accept(&mut self, batch: Batch) -> Result<Vec<Pending<Result<(), StorageError>>>, StorageError> {
        let mut of_shard: Vec<Vec<ShardWrite>> = self.shards.iter().map(|_| Vec::new()).collect();
        let mut answers = Vec::new();
        for (mutation, encoded) in batch {
            let (reply, answer) = Reply::pair();
            answers.push(answer);
            let ops = &mut of_shard[usize::from(self.sharding.shard_of(mutation.token))];
            ops.push(ShardWrite::new(mutation, encoded, reply));
        }
        for (shard, ops) in (0..).zip(of_shard) {
            self.shard(shard, |machine, effects| {
                machine.apply(ops, kula_types::Mono::default(), effects);
            })?;
        }
        Ok(answers)
    }

    /// Runs the jobs that the shards asked for, and those that follow from them.
    pub fn run_jobs(&mut self) -> Result<(), StorageError> {
        self.run_jobs_that(|_| true)
    }

    /// Leaves the others to a later call.
    pub fn run_jobs_that(&mut self, runs: impl Fn(&Job) -> bool) -> Result<(), StorageError> {
        while let Some(index) = self.jobs.iter().position(&runs) {
            self.run_one_job(index)?;
        }
        Ok(())
    }

    /// Runs the waiting job with this index, or the last one if fewer wait.
    pub fn run_one_job(&mut self, index: usize) -> Result<(), StorageError> {
        let Some(mut job) = self.jobs.remove(index).or_else(|| self.jobs.pop_back()) else { return Ok(()) };
        let outcome = job.run(&self.disk, &mut |_| {
            self.blocks_until_stop = self.blocks_until_stop.saturating_sub(1);
            if self.blocks_until_stop == 0 { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        });
        let lowest_clock = self.lowest_clock;
        self.shard(job.shard(), |machine, effects| machine.ended(job, outcome, lowest_clock, effects))?;
        self.run_log()
    }

    pub fn set_tables(
        &mut self,
        settings: impl Into<kula_storage::engine::SchemaSettings>,
    ) -> Result<(), StorageError> {
        let settings = settings.into();
        self.each_shard(|machine, effects| machine.set_tables(settings.clone(), None, effects))
    }

    /// Surveys the SSTables a minute later, and runs the merges that follow.
    pub fn survey(&mut self, lowest_clock: Timestamp) -> Result<(), StorageError> {
        let now = self.now.after(Duration::from_secs(60));
        (self.now, self.lowest_clock) = (now, Some(lowest_clock));
        self.each_shard(|machine, effects| machine.survey(now, Some(lowest_clock), effects))?;
        self.run_jobs()
    }

    pub fn shards(&self) -> &[ShardMachine] {
        &self.shards
    }

    pub fn first_shard(&mut self) -> &mut ShardMachine {
        &mut self.shards[0]
    }

    /// Begins `kula compact`, unless it is running.
    pub fn compact(&mut self) -> Result<(), StorageError> {
        self.each_shard(|machine, effects| {
            let (progress, reply) = (Progress::default(), Reply::ignored());
            machine.run_command(RunCommand { command: Command::Compact, table: None, progress, reply }, None, effects);
        })
    }

    pub fn set_incomplete(&mut self, incomplete: kula_storage::engine::Incomplete) {
        let request = || RepairRequest::SetIncomplete(incomplete.clone().into());
        self.each_shard(|machine, effects| drop(machine.repair(request(), None, effects))).unwrap();
    }

    pub fn steer(&mut self, steer: Steer) -> Result<(), StorageError> {
        self.each_shard(|machine, effects| machine.steer_command(steer, None, effects))
    }

    /// The narrow partitions of a table, read in pages of this many.
    pub fn scan(&self, table: TableId, partitions: usize) -> Vec<(DecoratedKey, Partition)> {
        let mut rows = Vec::new();
        for machine in &self.shards {
            let mut resume = Some(DecoratedKey::before(Token::MIN));
            while let Some(after) = resume {
                let budget = PageBudget { partitions, ..PageBudget::default() };
                let page = machine.shard().read_range(table, after, Token::MAX, budget).unwrap();
                rows.extend(page.rows);
                resume = page.resume;
            }
        }
        rows
    }

    /// Writes out all that is in memory.
    pub fn flush(&mut self) -> Result<(), StorageError> {
        self.ask_to_flush()?;
        self.run_jobs()
    }

    /// Makes a snapshot of all that was written.
    pub fn snapshot(&mut self, id: SnapshotId) -> Result<(), StorageError> {
        self.flush()?;
        let mut parts = Vec::new();
        for shard in 0..self.sharding.shards() {
            let (reply, part) = Reply::pair();
            parts.push(part);
            let take = SnapshotTables { id, tables: None, reply };
            self.shard(shard, |machine, effects| machine.take_snapshot(take, None, effects))?;
        }
        self.run_jobs()?;
        let mut about = SnapshotAbout { made: Timestamp::from_micros(1).unwrap(), bytes: 0, table: None };
        for part in parts {
            about.bytes += part.now_or_never().unwrap().unwrap()?.bytes;
        }
        snapshot::seal(&self.identity, id, &about, &[])
    }

    /// Drops a table, as after a change of the schema. Its files go with the jobs that follow.
    pub fn drop_table(&mut self, table: TableId) -> Result<(), StorageError> {
        for shard in 0..self.sharding.shards() {
            self.shard(shard, |machine, effects| machine.drop_tables([table], None, effects))?;
        }
        Ok(())
    }

    /// By shard: what is written from now on is in SSTables of a higher generation.
    pub fn generations(&self) -> Vec<u64> {
        self.shards.iter().map(|shard| shard.shard().generation()).collect()
    }

    /// Lets the shards drop what this node does not own from the SSTables up to these generations.
    pub fn clean_up(
        &mut self,
        generations: &[u64],
        by_table: &Arc<BTreeMap<TableId, Arc<TokenSet>>>,
    ) -> Result<(), StorageError> {
        let owned = |&through| OwnedTokens { through, by_table: Arc::clone(by_table), is_exact: false };
        self.keep_owned(generations.iter().map(owned))
    }

    /// Tells each shard in turn which tokens to keep.
    pub fn keep_owned(&mut self, of_shards: impl IntoIterator<Item = OwnedTokens>) -> Result<(), StorageError> {
        for (shard, owned) in (0..).zip(of_shards) {
            self.shard(shard, |machine, effects| machine.clean_up(owned, None, effects))?;
        }
        Ok(())
    }

    pub fn read(&self, table: TableId, key: &DecoratedKey) -> Result<Partition, StorageError> {
        self.shards[usize::from(self.sharding.shard_of(key.token))].shard().read(table, key, &Slice::all())
    }

    pub fn first_page(&self, table: TableId, key: &DecoratedKey, limit: kula_lattice::SliceLimit) -> Partition {
        let shard = self.shards[usize::from(self.sharding.shard_of(key.token))].shard();
        shard.read_page(table, key, &Slice::all(), limit).unwrap().partition
    }

    /// The first stored key of a token, by `RepairRequest::ReadStored`.
    pub fn read_stored(&mut self, table: TableId, token: Token) -> RangePage {
        let (after, (reply, answer)) = (DecoratedKey::before(token), Reply::pair());
        let read = ReadRange { table, after, within: None, through: token, partitions_max: 1, bytes_max: 1, reply };
        let shard = &mut self.shards[usize::from(self.sharding.shard_of(token))];
        shard.repair(RepairRequest::ReadStored(read), None, &mut Vec::new()).unwrap().run().unwrap();
        answer.now_or_never().unwrap().unwrap().unwrap()
    }

    /// Disk space of all SSTables.
    pub fn sstable_bytes(&self) -> u64 {
        self.shards.iter().flat_map(|shard| shard.shard().live()).map(SstableMeta::bytes).sum()
    }

    pub fn has_files_of(&self, table: TableId) -> bool {
        self.shards.iter().any(|shard| shard.shard().live().iter().any(|meta| meta.table == table))
    }

    pub fn ask_to_flush(&mut self) -> Result<(), StorageError> {
        for shard in 0..self.sharding.shards() {
            self.shard(shard, |machine, effects| machine.flush(Reply::pair().0, effects))?;
        }
        Ok(())
    }

    /// Lets a second pass. Work that waited for the disk is tried again.
    pub fn settle(&mut self) -> Result<(), StorageError> {
        self.now = self.now.after(Duration::from_secs(1));
        self.jobs.extend(self.later_jobs.drain(..));
        for (shard, wake) in mem::take(&mut self.later_wakes) {
            self.shard(shard, |machine, effects| machine.woken(wake, None, effects))?;
        }
        self.events.push_back(CommitLogEvent::Settle);
        self.run_log()
    }

    /// Whether some shard has a flush that is not finished.
    pub fn is_flushing(&self) -> bool {
        self.shards.iter().any(|shard| shard.shard().is_flushing())
    }

    pub fn log(&self) -> &CommitLog {
        self.log.log()
    }

    pub fn each_shard(&mut self, event: impl Fn(&mut ShardMachine, &mut Vec<Effect>)) -> Result<(), StorageError> {
        (0..self.sharding.shards()).try_for_each(|shard| self.shard(shard, &event))
    }

    fn shard(
        &mut self,
        shard: u16,
        event: impl FnOnce(&mut ShardMachine, &mut Vec<Effect>),
    ) -> Result<(), StorageError> {
        let mut effects = Vec::new();
        event(&mut self.shards[usize::from(shard)], &mut effects);
        for effect in effects {
            match effect {
                Effect::Append { encoded, .. } => self.events.push_back(CommitLogEvent::Append {
                    records: kula_storage::engine::Records::new(shard, &encoded, &[]),
                }),
                Effect::Flushed { until, .. } => self.events.push_back(CommitLogEvent::Flushed { shard, until }),
                Effect::Run { job, after } if after.is_zero() => self.jobs.push_back(job),
                Effect::Run { job, .. } => self.later_jobs.push(job),
                Effect::Wake { wake: wake @ (Wake::Merge | Wake::Flush | Wake::NextJob), .. } => {
                    self.later_wakes.push((shard, wake))
                }
                Effect::Wake { wake: Wake::HeldBack, after } => {
                    self.last_delay = after;
                    self.held_back.push_back(shard);
                }
                Effect::Wake { wake: Wake::Expiry, .. } | Effect::Free { .. } => {}
                Effect::Checked { .. } | Effect::SearchLoss { .. } => {}
                Effect::Adopted { .. } | Effect::CleanUpBegan | Effect::CleanUpEnded { .. } => {}
                Effect::Merged { purged, .. } => self.purged += purged,
                Effect::Scrubbed { .. } | Effect::Waits { .. } | Effect::IndexFailed { .. } => {}
                Effect::Fence { why } => return Err(StorageError::Fenced { cause: why.into() }),
            }
        }
        Ok(())
    }

    fn run_log(&mut self) -> Result<(), StorageError> {
        let now = self.now;
        while let Some(event) = self.events.pop_front() {
            let mut effects = Vec::new();
            self.log.step(now, event, &mut effects);
            for effect in effects {
                match effect {
                    CommitLogEffect::Write => self.events.push_back(CommitLogEvent::Write),
                    CommitLogEffect::Sync => self.events.push_front(CommitLogEvent::Sync),
                    CommitLogEffect::Logged { shard, appends, outcome } => {
                        self.shard(shard, |machine, effects| {
                            machine.logged(appends, &outcome, now, effects);
                        })?;
                    }
                    CommitLogEffect::SpaceMeasured { space } => {
                        for shard in 0..self.sharding.shards() {
                            self.shard(shard, |machine, effects| machine.disk_has(space, now, None, effects))?;
                        }
                    }
                    CommitLogEffect::AskToFlush { shard } => self.shard(shard, ShardMachine::flush_for_log)?,
                    CommitLogEffect::Appended { .. }
                    | CommitLogEffect::Synced
                    | CommitLogEffect::Copy { .. }
                    | CommitLogEffect::NoSpare { .. }
                    | CommitLogEffect::Drained { .. } => {}
                    CommitLogEffect::Fence { cause } => return Err(StorageError::Fenced { cause: cause.into() }),
                }
            }
        }
        while let Some(shard) = self.held_back.pop_front() {
            self.shard(shard, |machine, effects| machine.woken(Wake::HeldBack, None, effects))?;
        }
        Ok(())
    }
}
