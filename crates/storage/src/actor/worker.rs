//! A worker: runs one job after another on its own thread, so that neither reads nor writes wait for it.

use super::ShardActor;
use crate::{
    StorageError,
    engine::{Done, Job, JobError, sstable::Meter},
    limits,
    machine::WaitingRead,
};
use actix::{Actor, Handler, Message};
use kula_actor::{ActorRef, KulaContext, Rates};
use kula_clock::Clock;
use kula_disk::Disk;
use kula_resources::{Pacer, Work, courtesy};
use kula_types::Mono;
use std::{
    ops::ControlFlow,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
};

/// Bounded by its senders: a shard has few jobs at a time.
pub struct WorkerActor {
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    /// Set when the node stops. A running merge then ends and deletes its unfinished piece.
    is_stopping: Arc<AtomicBool>,
    rates: Arc<Rates>,
    pacer: Pacer,
    /// End of the last flush, and of the time in which the flushes that follow each other may rest.
    flushed: Option<Mono>,
    rests_until: Mono,
}

/// Runs a job. Answered by `JobEnded`.
pub(super) struct RunJob {
    pub job: Job,
    pub shard: ActorRef<ShardActor>,
}

/// The result of a job. The job comes back so that it can be repeated.
pub(super) struct JobEnded {
    pub job: Job,
    pub outcome: Result<Done, JobError>,
}

/// Runs a read that waits for the device. Answered by `ReadEnded`.
pub(super) struct RunRead {
    pub read: WaitingRead,
    pub shard: ActorRef<ShardActor>,
    /// Reads that were given to this worker and have not ended.
    pub unfinished: Arc<AtomicUsize>,
}

/// Frees memory or files on the worker's thread.
pub(super) struct Free {
    pub flushed: Job,
}

/// The client has its answer. The result is for logs and metrics.
pub(super) struct ReadEnded {
    /// The number of partitions in a page of them.
    pub outcome: Result<Option<usize>, StorageError>,
}

impl Message for RunRead {
    type Result = ();
}

impl Message for Free {
    type Result = ();
}

impl Message for ReadEnded {
    type Result = ();
}

impl Message for RunJob {
    type Result = ();
}

impl Message for JobEnded {
    type Result = ();
}

impl WorkerActor {
    pub(super) fn new(
        disk: Arc<dyn Disk>,
        clock: Arc<dyn Clock>,
        is_stopping: Arc<AtomicBool>,
        rates: Arc<Rates>,
        pacer: Pacer,
    ) -> Self {
        WorkerActor { disk, clock, is_stopping, rates, pacer, flushed: None, rests_until: Mono::default() }
    }

    /// Lets the flush that begins now sleep between its steps, while it is not urgent.
    fn rest_during_flush(&mut self) -> courtesy::Resting {
        let now = self.clock.mono();
        if self.flushed.is_none_or(|ended| now.since(ended) >= limits::FLUSH_RESTS_AGAIN_AFTER) {
            self.rests_until = now.after(limits::FLUSH_RESTS_FOR);
        }
        let (clock, until) = (self.clock.clone(), self.rests_until);
        let (pacer, is_stopping) = (self.pacer.clone(), self.is_stopping.clone());
        courtesy::rest_while(move || {
            clock.mono() < until && pacer.lets_flushes_rest() && !is_stopping.load(Ordering::Relaxed)
        })
    }

    /// Waits until `storage.compaction_rate` allows the bytes on disk and the pacer those in memory, or the node stops.
    #[allow(clippy::disallowed_methods, reason = "a worker has its own thread, which may block")]
    fn keep_rate(&self, work: Work, stored_bytes: u64, bytes: u64) {
        let mut left = self.rates.compaction.spend(self.clock.mono(), stored_bytes);
        while !self.is_stopping.load(Ordering::Relaxed) {
            let wait = if left.is_zero() { self.pacer.admit(work, self.clock.mono(), bytes).err() } else { Some(left) };
            let Some(sleep) = wait.map(|wait| wait.min(limits::COMPACTION_SLEEP_MAX)) else { return };
            std::thread::sleep(sleep);
            left = left.saturating_sub(sleep);
        }
    }
}

impl Actor for WorkerActor {
    type Context = KulaContext<Self>;
}

kula_actor::supervised!(WorkerActor);

impl Handler<RunJob> for WorkerActor {
    type Result = ();

    fn handle(&mut self, RunJob { mut job, shard }: RunJob, _ctx: &mut Self::Context) {
        let resting = matches!(job, Job::Flush(_)).then(|| self.rest_during_flush());
        let (work, mut unpaid_bytes, mut meter) = (job.work(), 0, Meter::start());
        let mut pace = |bytes: usize| {
            unpaid_bytes += bytes as u64;
            if let Some(work) = work.filter(|_| unpaid_bytes >= limits::COMPACTION_RATE_STEP_BYTES) {
                self.keep_rate(work, meter.take(), std::mem::take(&mut unpaid_bytes));
            }
            courtesy::offer();
            if self.is_stopping.load(Ordering::Relaxed) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
        };
        let outcome = job.run(&*self.disk, &mut pace);
        if resting.is_some() {
            self.flushed = Some(self.clock.mono());
        }
        // Fails if the shard has stopped. The log still has all data, and the next start replays it.
        drop(shard.tell_forced(JobEnded { job, outcome }));
    }
}

impl Handler<RunRead> for WorkerActor {
    type Result = ();

    fn handle(&mut self, RunRead { read, shard, unfinished }: RunRead, _ctx: &mut Self::Context) {
        // No client waits for hashes, so they yield the core as a merge does.
        let _yielding = matches!(read, WaitingRead::Hash { .. }).then(courtesy::yield_meanwhile);
        let outcome = read.run();
        unfinished.fetch_sub(1, Ordering::Relaxed);
        // Most reads have nothing for logs and metrics.
        if !matches!(outcome, Ok(None)) {
            drop(shard.tell_forced(ReadEnded { outcome }));
        }
    }
}

impl Handler<Free> for WorkerActor {
    type Result = ();

    fn handle(&mut self, Free { flushed }: Free, _ctx: &mut Self::Context) {
        if let Job::Flush(flush) = flushed {
            flush.free(courtesy::offer);
        }
    }
}
