//! The actors of storage: one for each shard, one each for the commit log and the identity file, and some for flushes,
//! merges and reads that wait for the device.
//!
//! A shard sends the writes that it accepts to the log, joins them into memory once they are durable, and answers. A
//! panic in any of these actors fences the node.

mod appends;
mod change_log;
mod commit_log;
mod fetching;
mod identity;
mod losses;
mod read_costs;
mod shard;
mod watches;
mod worker;

pub use commit_log::CommitLogActor;
pub use identity::IdentityActor;
pub use losses::Losses;
pub use shard::ShardActor;
pub use worker::WorkerActor;

use change_log::{Backlog, ChangeLogActor, Copier, ReadChanges};
use shard::{Actors, Reader};

use crate::{
    Drain, OpenedStorage,
    engine::{ChangeLogStatus, ChangePage, ChangeQuery, Engine, Sharding},
    limits,
    machine::{MergeConfig, ShardMachine},
    metrics::{LogMetrics, ShardMetrics},
};
use actix::Handler;
use kula_actor::{
    ActorRef, ActorThread, ChildSpec, KulaContext, Lost, MailboxConfig, Registry, Reply, Snapshot, child_once,
};
use kula_clock::Clock;
use kula_types::Token;
use std::sync::{Arc, atomic::AtomicBool};

/// The thread of each actor. A shard shares its thread with its replica.
pub struct StorageThreads {
    /// One for each shard, in order.
    pub shards: Vec<ActorThread>,
    /// A thread of its own, because a sync blocks.
    pub commit_log: ActorThread,
    /// A thread of its own, because a flush blocks.
    pub flush: ActorThread,
    /// A thread of its own, because a merge blocks.
    pub compaction: ActorThread,
    /// Threads for reads that wait for the device: each blocks one thread. At least one.
    pub readers: Vec<ActorThread>,
    pub identity: ActorThread,
}

/// Threads beside `StorageThreads::flush` and `compaction`. The shards are dealt out to them.
#[derive(Default)]
pub struct MoreThreads {
    pub flush: Vec<ActorThread>,
    pub compaction: Vec<ActorThread>,
    /// The threads that build indexes of existing SSTables; without any, those of compaction do.
    pub index: Vec<ActorThread>,
    /// The thread of the change log; without one it shares that of flushes.
    pub change_log: Option<ActorThread>,
}

/// The handles to the actors of storage.
#[derive(Clone)]
pub struct StorageHandles {
    pub shards: Vec<ActorRef<ShardActor>>,
    pub identity: ActorRef<IdentityActor>,
    pub commit_log: ActorRef<CommitLogActor>,
    /// Reports of lost writes in last-writer-wins tables.
    pub losses: Losses,
    change_log: Snapshot<ChangeLogStatus>,
    backlog: Arc<Backlog>,
    space: Arc<crate::engine::compaction::MergeSpace>,
    sharding: Sharding,
    sync: crate::SyncMode,
}

impl StorageHandles {
    /// The shard that owns a token. The assignment was fixed when the data directory was made.
    pub fn shard_of(&self, token: Token) -> usize {
        usize::from(self.sharding.shard_of(token))
    }

    /// Reads a page of the change log, whose head lies after every wanted write that was acknowledged before this call. The reply
    /// is dropped if the log is busy or cannot be read.
    pub fn read_changes(&self, query: ChangeQuery, reply: Reply<ChangePage>) {
        drop(self.commit_log.tell(ReadChanges { query, reply }));
    }

    /// Answers once this query for one table may find a change, and after `wait` at the latest. The reply is dropped if the
    /// log is busy.
    pub fn await_changes(&self, query: ChangeQuery, wait: std::time::Duration, reply: Reply<()>) {
        drop(self.commit_log.tell(watches::AwaitChanges { query, wait, reply }));
    }

    /// Whether a restore of this table should wait, because the change log or one of the table's readers is behind.
    pub fn holds_restore_of(&self, table: kula_types::TableId) -> bool {
        self.backlog.holds_restore_of(table)
    }

    /// Whether the change log may drop restored rows of this table while no follower of the archive reads them.
    pub fn outruns_archive(&self, table: kula_types::TableId) -> bool {
        self.backlog.outruns_archive(table)
    }

    /// The extent of the change log, at most a second old.
    pub fn change_log(&self) -> ChangeLogStatus {
        *self.change_log.load()
    }

    /// The size of the SSTables of all shards.
    pub fn stored_bytes(&self) -> u64 {
        self.space.data_bytes()
    }

    pub fn sync_mode(&self) -> crate::SyncMode {
        self.sync
    }

    pub fn sharding(&self) -> Sharding {
        self.sharding
    }
}

/// Makes the actors of an opened storage. They start in the order identity, log, workers, shards, and stop in the
/// opposite order, so that the last writes of a shard still reach the log.
pub fn spawn(
    opened: OpenedStorage,
    registry: &Registry,
    threads: StorageThreads,
    clock: Arc<dyn Clock>,
    log: &slog::Logger,
) -> (StorageHandles, Vec<ChildSpec>) {
    spawn_with(opened, registry, threads, MoreThreads::default(), clock, log)
}

/// As `spawn`, with several workers for flushes and for merges.
pub fn spawn_with(
    opened: OpenedStorage,
    registry: &Registry,
    threads: StorageThreads,
    more: MoreThreads,
    clock: Arc<dyn Clock>,
    log: &slog::Logger,
) -> (StorageHandles, Vec<ChildSpec>) {
    let OpenedStorage { identity, sync, engine, hlc, ages, replay, mended: _ } = opened;
    let Engine { disk, sharding, shards, commit_log, change_log, .. } = engine;
    assert_eq!(threads.shards.len(), shards.len(), "a thread for each shard");
    shards.iter().take(1).for_each(|shard| shard.count_in(registry.memory()));
    let mailbox = |cap| MailboxConfig { cap };
    let logger = |actor: &str| log.new(slog::o!("actor" => actor.to_owned()));
    slog::info!(logger("storage/commitlog"), "commit log replayed"; "event" => "replayed", "records" => replay.records,
        "bytes" => replay.bytes, "joined" => replay.joined, "damaged_places" => replay.damaged_places);
    for finding in &replay.tables {
        slog::warn!(logger(&format!("storage/shard/{}", finding.shard)), "{finding}"; "event" => finding.outcome.event(),
            "sstable" => %finding.file);
    }

    let path = "storage/identity";
    let (actor_clock, actor_log) = (clock.clone(), logger(path));
    let (identity_actor, identity_child) =
        child_once(registry, path, mailbox(limits::IDENTITY_MAILBOX), threads.identity, move || {
            IdentityActor::new(identity, hlc, ages, actor_clock, actor_log)
        });

    let path = "storage/changelog";
    let (backlog, change_status) = (Arc::<Backlog>::default(), Snapshot::new(Arc::default()));
    let thread = more.change_log.unwrap_or_else(|| threads.flush.clone());
    let (actor_clock, actor_log, meters) = (clock.clone(), logger(path), registry.clone());
    let (actor_backlog, actor_status) = (backlog.clone(), change_status.clone());
    let (change_actor, change_child) =
        child_once(registry, path, mailbox(limits::CHANGE_LOG_MAILBOX), thread, move || {
            ChangeLogActor::new(change_log, actor_clock, actor_backlog, actor_status, &meters, actor_log)
        });
    let copier = Copier::new(change_actor, backlog.clone());

    let path = "storage/commitlog";
    let log_clock = clock.clone();
    let mutation_bytes_max = commit_log.mutation_bytes_max();
    let (metrics, actor_log) = (LogMetrics::new(registry, &replay), logger(path));
    let (log_actor, log_child) =
        child_once(registry, path, mailbox(limits::COMMITLOG_MAILBOX), threads.commit_log, move || {
            CommitLogActor::new(commit_log, sync, copier, log_clock, metrics, actor_log)
        });

    let is_stopping = Arc::new(AtomicBool::new(false));
    let worker = |path: &str, thread| {
        let (disk, clock, is_stopping) = (disk.clone(), clock.clone(), is_stopping.clone());
        let (rates, pacer) = (registry.rates().clone(), registry.pacer().clone());
        child_once(registry, path, mailbox(limits::WORKER_MAILBOX), thread, move || {
            WorkerActor::new(disk, clock, is_stopping, rates, pacer)
        })
    };
    let pool = |path: &str, first, others: Vec<ActorThread>| -> (Vec<_>, Vec<_>) {
        let others = (1..).zip(others).map(|(number, thread)| worker(&format!("{path}/{number}"), thread));
        [worker(path, first)].into_iter().chain(others).unzip()
    };
    let (flushers, flush_children) = pool("storage/flush", threads.flush, more.flush);
    let (compactors, compaction_children) = pool("storage/compaction", threads.compaction, more.compaction);
    let index_workers =
        (0..).zip(more.index).map(|(number, thread)| worker(&format!("storage/index/{number}"), thread));
    let (indexers, index_children): (Vec<_>, Vec<_>) = index_workers.unzip();

    let (readers, reader_children): (Vec<Reader>, Vec<ChildSpec>) = (0..)
        .zip(threads.readers)
        .map(|(number, thread)| {
            let (worker, child) = worker(&format!("storage/reader/{number}"), thread);
            (Reader { worker, unfinished: Arc::default() }, child)
        })
        .unzip();

    let losses = Losses::default();
    let (identity, commit_log) = (identity_actor, log_actor.clone());
    let mut handles = StorageHandles {
        shards: Vec::new(),
        identity,
        commit_log,
        losses: losses.clone(),
        change_log: change_status,
        backlog,
        space: shards.first().map(|shard| shard.merge_space().clone()).unwrap_or_default(),
        sharding,
        sync,
    };
    let (log, flush, compaction) = (log_actor.clone(), flushers[0].clone(), compactors[0].clone());
    let shared_compaction = compaction.clone();
    let actors = Actors {
        log,
        flush,
        index: compaction.clone(),
        compaction,
        shared_compaction,
        readers,
        losses,
        usage: registry.usage().clone(),
        pacer: registry.pacer().clone(),
        disk,
        registry: registry.clone(),
        is_stopping,
    };
    let mut children = vec![identity_child, change_child, drained(log_child, log_actor)];
    children.extend(flush_children.into_iter().chain(compaction_children).chain(index_children).chain(reader_children));
    for (shard, thread) in shards.into_iter().zip(threads.shards) {
        let path = format!("storage/shard/{}", shard.index());
        let metrics = ShardMetrics::new(registry, shard.index());
        let merges = MergeConfig::of(&shard);
        let machine = ShardMachine::new(shard, path.as_str().into(), mutation_bytes_max, merges);
        let own = |pool: &[ActorRef<WorkerActor>]| pool[handles.shards.len() % pool.len()].clone();
        let index = own(if indexers.is_empty() { &compactors } else { &indexers });
        let actors = Actors { flush: own(&flushers), compaction: own(&compactors), index, ..actors.clone() };
        let (clock, actor_log) = (clock.clone(), logger(&path));
        let (handle, shard_child) = child_once(registry, &path, mailbox(limits::SHARD_MAILBOX), thread, move || {
            ShardActor::new(machine, clock, actors, metrics, actor_log)
        });
        handles.shards.push(handle.clone());
        children.push(drained(shard_child, handle));
    }
    (handles, children)
}

/// Lets the child answer its pending writes before an ordered stop.
fn drained<A>(child: ChildSpec, handle: ActorRef<A>) -> ChildSpec
where
    A: actix::Actor<Context = KulaContext<A>> + Handler<Drain>,
{
    child.drain(move || async move {
        let (reply, drained) = Reply::pair();
        if handle.tell_forced(Drain { reply }).is_ok() {
            match drained.await {
                // Lost: the actor has stopped already.
                Ok(()) | Err(Lost) => {}
            }
        }
    })
}
