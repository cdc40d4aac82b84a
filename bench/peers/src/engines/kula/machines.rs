//! The machines of one shard and of the commit log on the caller's thread. Flushes and merges run on a thread each, as in
//! a node, and what they end with is taken up between two calls.

use super::Write;
use anyhow::{Context, bail};
use futures::FutureExt;
use kula_actor::Reply;
use kula_clock::{Clock, SystemClock};
use kula_disk::Disk;
use kula_storage::{
    IdentityFile, OpenedStorage, ShardWrite,
    engine::{Done, Job, JobError, Shard},
    limits::OVERLAP_REFUSES,
    machine::{
        Effect, MergeConfig, ShardMachine, Wake,
        commit_log::{CommitLogEffect, CommitLogEvent, CommitLogMachine},
    },
};
use std::{
    collections::VecDeque,
    ops::ControlFlow,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc::{Receiver, SyncSender, sync_channel},
    },
    thread::{self, JoinHandle},
};

/// A shard has few jobs at a time.
const JOBS_MAX: usize = 8;

pub struct Machines {
    shard: ShardMachine,
    log: CommitLogMachine,
    clock: SystemClock,
    /// To the log.
    events: VecDeque<CommitLogEvent>,
    workers: Workers,
    /// Holds the directory's lock.
    _identity: IdentityFile,
}

struct Workers {
    /// For flushes and edits of the manifest.
    flush: Option<SyncSender<Job>>,
    merge: Option<SyncSender<Job>>,
    ended: Receiver<JobEnded>,
    /// Jobs that were sent and whose end was not taken up yet.
    running: usize,
    is_stopping: Arc<AtomicBool>,
    threads: Vec<JoinHandle<()>>,
}

struct JobEnded {
    job: Job,
    outcome: Result<Done, JobError>,
}

impl Machines {
    pub fn start(opened: OpenedStorage) -> anyhow::Result<Machines> {
        let (identity, sync, mut engine, _) = opened.into_parts();
        let shard = engine.shards.pop().context("a store without a shard")?;
        let (merges, bytes_max) = (MergeConfig::of(&shard), engine.commit_log.mutation_bytes_max());
        let clock = SystemClock::new();
        let mut machines = Machines {
            shard: ShardMachine::new(shard, "storage/shard/0".into(), bytes_max, merges),
            log: CommitLogMachine::new(engine.commit_log, sync, clock.mono()),
            clock,
            events: VecDeque::from([CommitLogEvent::Attached { shard: 0 }]),
            workers: Workers::start(&engine.disk),
            _identity: identity,
        };
        machines.step(|shard, effects| shard.start(None, effects))?;
        machines.run_log()?;
        Ok(machines)
    }

    /// The shard, with all that has ended until now.
    pub fn shard(&mut self) -> anyhow::Result<&Shard> {
        while let Ok(ended) = self.workers.ended.try_recv() {
            self.take_up(ended)?;
        }
        Ok(self.shard.shard())
    }

    /// Waits where a node would refuse the write and its client try again.
    pub fn apply(&mut self, write: Write) -> anyhow::Result<()> {
        let Write { mutation, encoded } = write;
        loop {
            let shard = self.shard()?;
            if !shard.is_full(encoded.len()) && shard.overlap() < OVERLAP_REFUSES {
                break;
            }
            self.wait_for_job()?;
        }
        let (reply, answer) = Reply::pair();
        let op = ShardWrite::new(mutation, encoded, reply);
        self.step(|shard, effects| shard.apply(vec![op], effects))?;
        self.run_log()?;
        Ok(answer.now_or_never().context("a write without an answer")???)
    }

    /// Flushes, and waits until no job is left.
    pub fn settle(&mut self) -> anyhow::Result<()> {
        self.step(|shard, effects| shard.flush(Reply::ignored(), effects))?;
        while self.workers.running > 0 {
            self.wait_for_job()?;
        }
        Ok(())
    }

    fn wait_for_job(&mut self) -> anyhow::Result<()> {
        let ended = self.workers.ended.recv().context("the workers have ended")?;
        self.take_up(ended)
    }

    fn take_up(&mut self, JobEnded { job, outcome }: JobEnded) -> anyhow::Result<()> {
        self.workers.running -= 1;
        self.step(|shard, effects| shard.ended(job, outcome, None, effects))?;
        self.run_log()
    }

    fn step<T>(&mut self, event: impl FnOnce(&mut ShardMachine, &mut Vec<Effect>) -> T) -> anyhow::Result<()> {
        let mut effects = Vec::new();
        event(&mut self.shard, &mut effects);
        self.carry_out(effects)
    }

    fn carry_out(&mut self, effects: Vec<Effect>) -> anyhow::Result<()> {
        for effect in effects {
            match effect {
                Effect::Append { encoded, .. } => {
                    self.events.push_back(CommitLogEvent::Append { shard: 0, encoded, changes: Vec::new() })
                }
                Effect::Flushed { until, .. } => {
                    self.events.push_back(CommitLogEvent::Flushed { shard: 0, until });
                }
                Effect::Run { job, .. } => self.workers.run(job)?,
                Effect::Wake { wake: Wake::HeldBack, after } => {
                    // The one writer waits for its acknowledgement.
                    thread::sleep(after);
                    let mut effects = Vec::new();
                    self.shard.woken(Wake::HeldBack, None, &mut effects);
                    self.carry_out(effects)?;
                }
                Effect::Free { flushed } => drop(thread::spawn(move || drop(flushed))),
                Effect::Wake { wake: Wake::Merge | Wake::Expiry | Wake::Flush, .. }
                | Effect::Merged { .. }
                | Effect::Checked { .. }
                | Effect::SearchLoss { .. }
                | Effect::CleanUpBegan
                | Effect::CleanUpEnded { .. }
                | Effect::Scrubbed { .. } => {}
                Effect::Waits { what, cause, .. } => bail!("{what} has no room: {cause}"),
                Effect::IndexFailed { error } => bail!("an index has failed: {error}"),
                Effect::Fence { why } => bail!("the store has stopped: {why}"),
            }
        }
        Ok(())
    }

    fn run_log(&mut self) -> anyhow::Result<()> {
        while let Some(event) = self.events.pop_front() {
            let now = self.clock.mono();
            let mut effects = Vec::new();
            self.log.step(now, event, &mut effects);
            for effect in effects {
                match effect {
                    CommitLogEffect::Write => self.events.push_back(CommitLogEvent::Write),
                    CommitLogEffect::Sync => self.events.push_front(CommitLogEvent::Sync),
                    CommitLogEffect::Logged { appends, outcome, .. } => {
                        self.step(|shard, effects| shard.logged(appends, &outcome, now, effects))?;
                    }
                    CommitLogEffect::SpaceMeasured { space } => {
                        self.step(|shard, effects| shard.disk_has(space, now, None, effects))?;
                    }
                    CommitLogEffect::AskToFlush { .. } => self.step(ShardMachine::flush_for_log)?,
                    CommitLogEffect::Appended { .. }
                    | CommitLogEffect::Synced
                    | CommitLogEffect::Copy { .. }
                    | CommitLogEffect::NoSpare { .. }
                    | CommitLogEffect::Drained { .. } => {}
                    CommitLogEffect::Fence { cause } => bail!("the store has stopped: {cause}"),
                }
            }
        }
        Ok(())
    }
}

impl Workers {
    fn start(disk: &Arc<dyn Disk>) -> Workers {
        let (to_ended, ended) = sync_channel(JOBS_MAX);
        let is_stopping = Arc::new(AtomicBool::new(false));
        let mut threads = Vec::new();
        let mut worker = || {
            let (jobs, inbox) = sync_channel(JOBS_MAX);
            let (disk, ended, is_stopping) = (disk.clone(), to_ended.clone(), is_stopping.clone());
            threads.push(thread::spawn(move || run_jobs(&*disk, &inbox, &ended, &is_stopping)));
            Some(jobs)
        };
        let (flush, merge) = (worker(), worker());
        Workers { flush, merge, ended, running: 0, is_stopping, threads }
    }

    fn run(&mut self, job: Job) -> anyhow::Result<()> {
        let worker = if job.is_background() { &self.merge } else { &self.flush };
        let sent = worker.as_ref().is_some_and(|worker| worker.send(job).is_ok());
        self.running += 1;
        if sent { Ok(()) } else { bail!("a worker has ended") }
    }
}

fn run_jobs(disk: &dyn Disk, inbox: &Receiver<Job>, ended: &SyncSender<JobEnded>, is_stopping: &AtomicBool) {
    for mut job in inbox {
        let mut pace = |_| match is_stopping.load(Ordering::Relaxed) {
            true => ControlFlow::Break(()),
            false => ControlFlow::Continue(()),
        };
        let outcome = job.run(disk, &mut pace);
        if ended.send(JobEnded { job, outcome }).is_err() {
            return;
        }
    }
}

impl Drop for Workers {
    /// Ends a running job early. No data is lost: the log or the tables that it would have replaced still have it.
    fn drop(&mut self) {
        self.is_stopping.store(true, Ordering::Relaxed);
        self.flush = None;
        self.merge = None;
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                eprintln!("a worker of storage panicked");
            }
        }
    }
}
