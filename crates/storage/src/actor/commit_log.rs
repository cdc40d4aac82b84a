//! The commit log's thread: a sync blocks it. All decisions are in the machine (`machine/commit_log.rs`).

use super::ShardActor;
use super::appends::Append;
use super::change_log::{Copier, ReadChanges};
use super::shard::{FlushForLog, Logged, SpaceChanged};
use super::watches::{AwaitChanges, Watch, Watches, is_idle};
use crate::{
    Drain, SyncMode,
    engine::{CommitLog, SpaceStatus},
    machine::commit_log::{CommitLogEffect, CommitLogEvent, CommitLogMachine},
    metrics::LogMetrics,
};
use actix::{Actor, AsyncContext, Handler, Message};
use kula_actor::{ActorRef, KulaContext, Lost, Reply};
use kula_clock::Clock;
use kula_disk::log::Position;
use slog::Logger;
use std::{collections::BTreeMap, sync::Arc};

pub struct CommitLogActor {
    machine: CommitLogMachine,
    clock: Arc<dyn Clock>,
    shards: BTreeMap<u16, ActorRef<ShardActor>>,
    copier: Copier,
    watches: Watches,
    /// As it was logged last.
    is_disk_scarce: bool,
    /// As the shards were told last.
    is_nearly_full: bool,
    metrics: LogMetrics,
    logger: Logger,
}

/// A shard has started: its answers, and requests to flush, go to this handle.
pub(super) struct Attach {
    pub shard: u16,
    pub handle: ActorRef<ShardActor>,
}

/// The change log has durable copies of its records before `until`.
#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Copied {
    pub until: Position,
}

/// All records of this shard before `until` are in tables.
pub(super) struct ShardFlushed {
    pub shard: u16,
    pub until: Position,
}

impl Message for Attach {
    type Result = ();
}

impl Message for ShardFlushed {
    type Result = ();
}

impl Message for Drain {
    type Result = ();
}

impl CommitLogActor {
    pub(super) fn new(
        log: CommitLog,
        sync: SyncMode,
        copier: Copier,
        clock: Arc<dyn Clock>,
        metrics: LogMetrics,
        logger: Logger,
    ) -> Self {
        let machine = CommitLogMachine::new(log, sync, clock.mono());
        let (shards, watches) = (BTreeMap::new(), Watches::default());
        CommitLogActor {
            machine,
            clock,
            shards,
            copier,
            watches,
            is_disk_scarce: false,
            is_nearly_full: false,
            metrics,
            logger,
        }
    }

    fn step(&mut self, event: CommitLogEvent, ctx: &mut KulaContext<Self>) {
        let began = self.clock.mono();
        if !self.machine.holds_changes() {
            self.copier.since = began;
        }
        let mut effects = Vec::new();
        self.machine.step(began, event, &mut effects);
        let nearly_full = self.machine.log().nearly_full();
        if std::mem::replace(&mut self.is_nearly_full, nearly_full.is_some()) != nearly_full.is_some() {
            self.shards.keys().for_each(|shard| self.tell(*shard, super::shard::LogNearlyFull(nearly_full.clone())));
        }
        for effect in effects {
            match effect {
                CommitLogEffect::Write => ctx.after_drain(Self::write),
                CommitLogEffect::Sync => self.step(CommitLogEvent::Sync, ctx),
                CommitLogEffect::Logged { shard, appends, outcome } => self.tell(shard, Logged { appends, outcome }),
                CommitLogEffect::AskToFlush { shard } => self.tell(shard, FlushForLog),
                CommitLogEffect::SpaceMeasured { space } => self.publish_space(space),
                CommitLogEffect::Appended { records, bytes } => {
                    self.metrics.appended(records, bytes, self.machine.log().bytes());
                }
                CommitLogEffect::Copy { changes, until } => self.copier.copy(changes, until, ctx.actor_ref()),
                CommitLogEffect::Synced => self.metrics.synced(self.clock.mono().since(began)),
                CommitLogEffect::NoSpare { cause } => {
                    slog::warn!(self.logger, "no room for a spare log segment"; "event" => "log_full", "cause" => %cause);
                }
                CommitLogEffect::Drained { reply } => reply.send(()),
                CommitLogEffect::Fence { cause } => ctx.fence(cause),
            }
        }
    }

    fn publish_space(&mut self, space: SpaceStatus) {
        let SpaceStatus { free_bytes, reserve_bytes, is_scarce, .. } = space;
        match (std::mem::replace(&mut self.is_disk_scarce, is_scarce), is_scarce) {
            (false, true) => slog::warn!(self.logger, "values are refused: less than storage.reserve is free";
                "event" => "disk_scarce", "free_bytes" => free_bytes, "reserve_bytes" => reserve_bytes),
            (true, false) => slog::info!(self.logger, "values are taken again"; "event" => "disk_roomy",
                "free_bytes" => free_bytes),
            (false, false) | (true, true) => {}
        }
        self.shards.keys().for_each(|shard| self.tell(*shard, SpaceChanged { space }));
    }

    fn tell<M>(&self, shard: u16, message: M)
    where
        M: Message<Result = ()> + Send + 'static,
        ShardActor: Handler<M>,
    {
        if let Some(handle) = self.shards.get(&shard) {
            // A shard that is gone took its replies with it.
            drop(handle.tell_forced(message));
        }
    }

    fn write(&mut self, ctx: &mut KulaContext<Self>) {
        self.step(CommitLogEvent::Write, ctx);
        self.watches.written();
    }

    fn tick(&mut self, ctx: &mut KulaContext<Self>) {
        self.step(CommitLogEvent::Sync, ctx);
        self.step(CommitLogEvent::Settle, ctx);
        ctx.run_later(self.machine.settle_every(), Self::tick);
    }
}

impl Actor for CommitLogActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.tick(ctx);
    }
}

kula_actor::supervised!(CommitLogActor);

impl Handler<Attach> for CommitLogActor {
    type Result = ();

    fn handle(&mut self, Attach { shard, handle }: Attach, ctx: &mut Self::Context) {
        self.shards.insert(shard, handle);
        self.step(CommitLogEvent::Attached { shard }, ctx);
        self.tell(shard, super::shard::LogNearlyFull(self.machine.log().nearly_full()));
    }
}

impl Handler<Append> for CommitLogActor {
    type Result = ();

    fn handle(&mut self, append: Append, ctx: &mut Self::Context) {
        let records = append.take();
        if self.watches.gathered(&records.changes) {
            ctx.after_drain(Self::write);
        }
        self.step(CommitLogEvent::Append { records }, ctx);
    }
}

impl Handler<ReadChanges> for CommitLogActor {
    type Result = ();

    fn handle(&mut self, read: ReadChanges, ctx: &mut Self::Context) {
        // The reader of a quiet table must not cost the writes of the others a sync.
        if !read.query.follows_one().is_some_and(|table| self.machine.has_passed_on(table)) || self.copier.has_dropped()
        {
            self.step(CommitLogEvent::PassOnChanges, ctx);
        }
        self.copier.read(read);
    }
}

impl Handler<AwaitChanges> for CommitLogActor {
    type Result = ();

    fn handle(&mut self, AwaitChanges { mut query, wait, reply }: AwaitChanges, ctx: &mut Self::Context) {
        let Some(watch) = self.watches.add(&query, reply) else { return };
        ctx.run_later(wait, move |actor, _| actor.watches.end(watch));
        // The watch sees only later appends, so a read looks for the earlier ones.
        if self.machine.gathers_change_of(query.table) {
            self.write(ctx);
        }
        let me = ctx.actor_ref().clone();
        let reply = Reply::new(move |page: Result<_, Lost>| {
            if !page.as_ref().is_ok_and(is_idle) {
                drop(me.tell_forced(watch));
            }
        });
        query.bytes_max = 1;
        self.handle(ReadChanges { query, reply }, ctx);
    }
}

impl Handler<Watch> for CommitLogActor {
    type Result = ();

    fn handle(&mut self, watch: Watch, _: &mut Self::Context) {
        self.watches.end(watch);
    }
}

impl Handler<Copied> for CommitLogActor {
    type Result = ();

    fn handle(&mut self, Copied { until }: Copied, ctx: &mut Self::Context) {
        self.step(CommitLogEvent::Copied { until }, ctx);
        self.metrics.released(self.machine.log().bytes());
    }
}

impl Handler<ShardFlushed> for CommitLogActor {
    type Result = ();

    fn handle(&mut self, ShardFlushed { shard, until }: ShardFlushed, ctx: &mut Self::Context) {
        self.step(CommitLogEvent::Flushed { shard, until }, ctx);
        self.metrics.released(self.machine.log().bytes());
    }
}

impl Handler<Drain> for CommitLogActor {
    type Result = ();

    fn handle(&mut self, Drain { reply }: Drain, ctx: &mut Self::Context) {
        self.step(CommitLogEvent::Drain { reply }, ctx);
    }
}
