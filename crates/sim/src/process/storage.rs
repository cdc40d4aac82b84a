//! Storage's actors (`storage/src/actor`): shards, the commit log with its group commit, flushes, the clock's lease.
//!
//! A batch is written at one moment and synced at a later one, so that a crash may come between; what the log's thread is
//! sent meanwhile waits, as it does for the actor.

use super::{Message, Observation, Out, Process, Step, fence};
use crate::time::{MILLISECOND, Micros, SECOND, micros};
use kula_actor::Reply;
use kula_clock::{Clock, Random};
use kula_disk::{Disk, SimDisk};
use kula_fault::{Mutant, planted};
use kula_storage::{
    Command, Progress, RunCommand, ShardRead, StorageError, SyncMode,
    engine::{CommitLog, Job, Shard},
    limits,
    machine::{
        Effect, MergeConfig, ShardMachine, WaitingRead,
        commit_log::{CommitLogEffect, CommitLogEvent, CommitLogMachine},
    },
    renew_identity,
};
use kula_types::{ClusterId, DecoratedKey, Mono, Timestamp};
use std::{collections::VecDeque, mem, ops::ControlFlow};

pub struct Storage {
    pub disk: SimDisk,
    pub shards: Vec<ShardMachine>,
    log: CommitLogMachine,
    /// The log's thread is in a sync.
    is_syncing: bool,
    /// Messages that wait for the log's thread.
    deferred: VecDeque<Message>,
    /// The device answers nothing before this.
    pub stalled_until: Micros,
}

impl Storage {
    pub fn new(disk: SimDisk, shards: Vec<Shard>, log: CommitLog, sync: SyncMode, now: Mono) -> Storage {
        let bytes_max = log.mutation_bytes_max();
        let machine = |shard: Shard| {
            let path = format!("storage/shard/{}", shard.index()).into();
            // Small pieces: crashes fall between them.
            let merges = MergeConfig { piece_bytes: 2 << 10, extra_bytes: 16 << 10, ..MergeConfig::of(&shard) };
            ShardMachine::new(shard, path, bytes_max, merges)
        };
        Storage {
            disk,
            shards: shards.into_iter().map(machine).collect(),
            log: CommitLogMachine::new(log, sync, now),
            is_syncing: false,
            deferred: VecDeque::new(),
            stalled_until: 0,
        }
    }

    /// Time that the device takes for one call that waits for it.
    fn latency(random: &mut Random) -> Micros {
        let tail = match random.next() % 2_000 {
            0 => SECOND / 2 + random.next() % SECOND,
            1..20 => 20 * MILLISECOND + random.next() % (80 * MILLISECOND),
            _ => 0,
        };
        200 + random.next() % 2_000 + tail
    }

    /// Time until the device is looked at again; None if it does not stall. A stall may end early.
    fn stall(&self, now: Mono) -> Option<Micros> {
        let left = self.stalled_until.saturating_sub(micros(now.0));
        (left > 0).then_some(left.min(50 * MILLISECOND))
    }
}

impl Process {
    pub(super) fn start_storage(&mut self, step: &mut Step) {
        for shard in 0..self.storage.shards.len() {
            self.step_log(CommitLogEvent::Attached { shard: number(shard) }, step);
        }
        for shard in 0..self.storage.shards.len() {
            self.shard(shard, step, |machine, lowest, effects| machine.start(lowest, effects));
        }
        self.log_tick(step);
        self.lease_tick(step);
    }

    /// Lets a shard's machine decide, and does what it says, as `ShardActor` does.
    pub(super) fn shard(
        &mut self,
        shard: usize,
        step: &mut Step,
        event: impl FnOnce(&mut ShardMachine, Option<Timestamp>, &mut Vec<Effect>),
    ) {
        let (mut effects, lowest) = (Vec::new(), self.time.lowest());
        event(&mut self.storage.shards[shard], lowest, &mut effects);
        for effect in effects {
            match effect {
                Effect::Append { encoded, .. } => {
                    let event = CommitLogEvent::Append {
                        records: kula_storage::engine::Records::new(number(shard), &encoded, &[]),
                    };
                    step.later.push((0, Message::Log { event }));
                }
                Effect::Run { job, after } => step.later.push((micros(after), Message::RunJob { job: Box::new(job) })),
                Effect::Wake { wake, after } => step.later.push((micros(after), Message::ShardWoken { shard, wake })),
                Effect::Flushed { until, report, .. } => {
                    step.outs.push(Out::Observation(Observation::Flushed { bytes: report.bytes }));
                    let event = CommitLogEvent::Flushed { shard: number(shard), until };
                    step.later.push((0, Message::Log { event }));
                }
                Effect::Merged { tables, purged, .. } => {
                    step.outs.push(Out::Observation(Observation::Merged { tables, purged }))
                }
                Effect::Checked { .. } | Effect::SearchLoss { .. } | Effect::IndexFailed { .. } => {}
                Effect::Adopted { .. } | Effect::CleanUpBegan | Effect::CleanUpEnded { .. } => {}
                Effect::Free { .. } | Effect::Scrubbed { .. } | Effect::Waits { .. } => {}
                Effect::Fence { why } => fence(step, why),
            }
        }
    }

    /// Begins an operator's scrub of all tables in each shard.
    pub fn scrub(&mut self, accept_loss: bool, step: &mut Step) {
        let command = Command::Scrub { accept_loss };
        for shard in 0..self.storage.shards.len() {
            let run = RunCommand { command, table: None, progress: Progress::default(), reply: Reply::ignored() };
            self.shard(shard, step, |machine, lowest, effects| machine.run_command(run, lowest, effects));
        }
    }

    pub(super) fn shard_read(&mut self, shard: usize, ops: Vec<ShardRead>, step: &mut Step) {
        for op in ops {
            if planted(Mutant::NotFoundAfterStart) && micros(self.now().0) < self.born + 3 * SECOND {
                op.reply.send(Ok(kula_lattice::SlicePage::empty(op.slice)));
                continue;
            }
            let now = self.now();
            if let Ok(Some(read)) = self.storage.shards[shard].read(op, None, now) {
                step.later.push((step.random.next() % (5 * MILLISECOND), Message::RunRead { read: Box::new(read) }));
            }
        }
    }

    pub(super) fn run_read(&mut self, read: Box<WaitingRead>, step: &mut Step) {
        match self.storage.stall(self.now()) {
            Some(wait) => step.later.push((wait, Message::RunRead { read })),
            None => {
                let is_of_index = |error: &StorageError| matches!(error, StorageError::IndexUnusable { .. });
                let error = read.run().err().filter(|error| self.repair.is_some() || is_of_index(error));
                step.later.extend(error.map(|error| (0, Message::Misread { error })));
            }
        }
    }

    pub(super) fn run_job(&mut self, mut job: Box<Job>, step: &mut Step) {
        if let Some(wait) = self.storage.stall(self.now()) {
            return step.later.push((wait, Message::RunJob { job }));
        }
        let outcome = job.run(&self.storage.disk, &mut |_| ControlFlow::Continue(()));
        // Some syncs, one after the other.
        let takes = 2 * MILLISECOND + step.random.next() % (40 * MILLISECOND);
        step.later.push((takes, Message::JobEnded { job, outcome }));
    }

    // The commit log's thread.

    pub(super) fn log(&mut self, event: CommitLogEvent, step: &mut Step) {
        match event {
            CommitLogEvent::Sync => self.log_synced(step),
            // An append need not wait for the sync: the next batch gets it either way.
            CommitLogEvent::Append { .. } => self.step_log(event, step),
            event if self.storage.is_syncing => self.storage.deferred.push_back(Message::Log { event }),
            event => self.step_log(event, step),
        }
    }

    fn log_synced(&mut self, step: &mut Step) {
        if let Some(wait) = self.storage.stall(self.now()) {
            return step.later.push((wait, Message::Log { event: CommitLogEvent::Sync }));
        }
        self.storage.is_syncing = false;
        self.step_log(CommitLogEvent::Sync, step);
        for message in mem::take(&mut self.storage.deferred) {
            self.handle(message, step);
        }
    }

    pub(super) fn log_tick(&mut self, step: &mut Step) {
        if self.storage.is_syncing {
            return self.storage.deferred.push_back(Message::LogTick);
        }
        self.step_log(CommitLogEvent::Sync, step);
        self.step_log(CommitLogEvent::Settle, step);
        step.later.push((micros(self.storage.log.settle_every()), Message::LogTick));
    }

    /// Lets the log's machine decide, and does what it says, as `CommitLogActor` does.
    fn step_log(&mut self, event: CommitLogEvent, step: &mut Step) {
        let (now, mut effects) = (self.now(), Vec::new());
        self.storage.log.step(now, event, &mut effects);
        for effect in effects {
            match effect {
                CommitLogEffect::Write => step.later.push((0, Message::Log { event: CommitLogEvent::Write })),
                CommitLogEffect::Sync => {
                    self.storage.is_syncing = true;
                    let takes = Storage::latency(step.random);
                    step.later.push((takes, Message::Log { event: CommitLogEvent::Sync }));
                }
                CommitLogEffect::Logged { shard, appends, outcome } => {
                    step.later.push((0, Message::Logged { shard: usize::from(shard), appends, outcome }));
                }
                CommitLogEffect::SpaceMeasured { space } => {
                    for shard in 0..self.storage.shards.len() {
                        self.post.message(Message::SpaceChanged { shard, space });
                    }
                }
                CommitLogEffect::AskToFlush { shard } => {
                    self.post.message(Message::FlushForLog { shard: usize::from(shard) });
                }
                CommitLogEffect::Synced => self.post.seen(Observation::LogSynced),
                CommitLogEffect::Appended { .. } | CommitLogEffect::NoSpare { .. } | CommitLogEffect::Copy { .. } => {}
                CommitLogEffect::Drained { reply } => reply.send(()),
                CommitLogEffect::Fence { cause } => fence(step, cause),
            }
        }
    }

    // The identity actor.

    pub(super) fn lease_tick(&mut self, step: &mut Step) {
        if let Some(wait) = self.storage.stall(self.now()) {
            return step.later.push((wait, Message::LeaseTick));
        }
        if self.ring.records_shards() {
            self.identity.record_shards();
        }
        let renewed = renew_identity(&mut self.identity, &self.hlc, &self.peers.ages, &*self.time);
        if let Ok(true) = renewed {
            self.post.seen(Observation::AgesStored);
        }
        fence_if_fatal(renewed.map(|_| ()), step);
        step.later.push((micros(limits::LEASE_CHECK), Message::LeaseTick));
    }

    pub(super) fn bind(&mut self, cluster: ClusterId, step: &mut Step) {
        let bound = self.identity.bind_cluster(cluster);
        fence_if_fatal(bound, step);
    }

    /// This process's content of a partition: memory and tables.
    pub fn holds(
        &self,
        table: kula_types::TableId,
        key: &kula_types::PartitionKey,
    ) -> Result<kula_lattice::Partition, StorageError> {
        let key = DecoratedKey::new(self.ring.token(key), key.clone());
        let shard = usize::from(self.sharding.shard_of(key.token));
        self.storage.shards[shard].shard().read(table, &key, &kula_lattice::Slice::all())
    }

    /// The clock as `storage::open` takes it.
    pub fn clock_of(&self) -> &dyn Clock {
        &*self.clock
    }

    pub fn disk(&self) -> &dyn Disk {
        &self.storage.disk
    }
}

fn fence_if_fatal(stored: Result<(), StorageError>, step: &mut Step) {
    if let Some(error) = stored.err().filter(StorageError::is_fatal_for_identity) {
        fence(step, format!("the identity could not be stored: {error}"));
    }
}

/// A shard's number as it is on disk.
fn number(shard: usize) -> u16 {
    u16::try_from(shard).unwrap_or(u16::MAX)
}
