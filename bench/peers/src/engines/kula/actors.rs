//! All actors of storage, as in a node, for writers that wait for stable storage.

use super::{Stamps, Write, open};
use crate::{
    data::Records,
    engines::StoreOptions,
    meter::{histogram, nanoseconds},
    writers::{SyncedWrites, WRITERS},
};
use actix_rt::{Arbiter, System};
use futures::future::{join, try_join_all};
use hdrhistogram::Histogram;
use kula_actor::{ActorThread, Backoff, Intensity, Registry, Reply, Strategy, Supervisor};
use kula_clock::SystemClock;
use kula_storage::{ShardWrite, ShardWrites, StorageHandles, StorageThreads, SyncMode, spawn};
use std::{cell::RefCell, sync::Arc, time::Instant};

pub fn write_synced(store: &StoreOptions, writes: &SyncedWrites<'_>) -> anyhow::Result<Histogram<u64>> {
    let opened = open(store, SyncMode::Group {})?;
    System::new().block_on(async {
        let log = slog::Logger::root(slog::Discard, slog::o!());
        let thread = || ActorThread::Arbiter(Arbiter::new().handle());
        let threads = StorageThreads {
            shards: vec![thread()],
            commit_log: thread(),
            flush: thread(),
            compaction: thread(),
            readers: vec![thread()],
            identity: thread(),
        };
        let (handles, children) = spawn(opened, &Registry::new(), threads, Arc::new(SystemClock::new()), &log);
        let mut supervisor =
            Supervisor::new("storage", Strategy::OneForOne, Intensity::default(), Backoff::default(), log);
        children.into_iter().for_each(|child| supervisor.add(child));
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let work = async {
            let (stamps, latency) = (RefCell::new(Stamps::new()?), RefCell::new(histogram()?));
            let written = try_join_all((0..WRITERS).map(|_| writer(&handles, writes, &stamps, &latency))).await;
            drop(stop);
            written.map(|_| latency.into_inner())
        };
        let (ended, latency) = join(supervisor.run(stopped), work).await;
        ended?;
        latency
    })
}

/// One writer: each write waits for its acknowledgement.
async fn writer(
    handles: &StorageHandles,
    writes: &SyncedWrites<'_>,
    stamps: &RefCell<Stamps>,
    latency: &RefCell<Histogram<u64>>,
) -> anyhow::Result<()> {
    let began = Instant::now();
    while began.elapsed() < writes.span {
        let (number, sent) = (writes.take_number(), Instant::now());
        let write = stamps.borrow_mut().put(&Records::key(number), writes.records.value(number));
        let Write { mutation, encoded } = write?;
        let (reply, answer) = Reply::pair();
        let handle = &handles.shards[handles.shard_of(mutation.token)];
        handle.tell(ShardWrites::new(vec![ShardWrite::new(mutation, encoded, reply)]))?;
        answer.await??;
        latency.borrow_mut().saturating_record(nanoseconds(sent.elapsed()));
    }
    Ok(())
}
