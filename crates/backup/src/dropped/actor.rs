//! The shell of `backup/snapshots`: links the files of dropped tables, serves them to restores, and deletes them.

use super::keeper::Keeper;
use crate::{
    Spawn, limits,
    table::{ending, ledger},
};
use actix::prelude::{Actor, ActorFutureExt, AsyncContext, Handler, WrapFuture};
use kula_actor::{ActorRef, ChildSpec, Gauge, KulaContext, MailboxConfig, Message, OnPanic, Reply, child, supervised};
use kula_catalog::BeforeStore;
use kula_clock::Clock;
use kula_gossip::FactKey;
use kula_schema::Schema;
use kula_storage::SnapshotId;
use kula_wire::verbs::backup::{
    AskDropped, AskTableRestore, DroppedBytes, DroppedTables, KeepDropped, ReadDropped, TableRestoreState,
};
use std::sync::Arc;

/// The handle to this node's snapshots of dropped tables.
#[derive(Clone)]
pub(crate) struct Kept(ActorRef<SnapshotsActor>);

/// The requests of members, this one included.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) enum Serve {
    List(AskDropped, Reply<DroppedTables>),
    Read(ReadDropped, Reply<DroppedBytes>),
    Keep(KeepDropped, Reply<()>),
    Restore(AskTableRestore, Reply<Result<TableRestoreState, String>>),
}

/// A drop was recorded.
#[derive(Message)]
#[rtype(result = "()")]
struct Recorded;

pub(crate) struct SnapshotsActor {
    keeper: Arc<Keeper>,
    bytes: Gauge,
    /// The snapshot whose links are being made.
    linking: Option<SnapshotId>,
    /// Whether `ending::follow` is under way.
    is_following: bool,
}

/// Creates the actor. Call it before the actors run, so that no shard deletes what a killed process has not linked.
pub(crate) fn spawn(parts: &Spawn) -> (Kept, ChildSpec) {
    let (node, keeper) = (&parts.node, Arc::new(Keeper::open(parts)));
    let bytes =
        node.registry.gauge("kula_auto_snapshot_bytes", "Bytes of the snapshots of dropped and truncated tables.", &[]);
    let own = keeper.clone();
    let factory =
        move || SnapshotsActor { keeper: own.clone(), bytes: bytes.clone(), linking: None, is_following: false };
    let (mailbox, thread) = (MailboxConfig { cap: limits::MAILBOX }, parts.snapshot_thread.clone());
    let (actor, spec) = child(&node.registry, "backup/snapshots", mailbox, OnPanic::Restart, thread, factory);
    let woken = actor.clone();
    let hook = Box::new(move |stored: &Schema, next: &Schema| {
        if keeper.record(stored, next) {
            // A full mailbox only leaves the work to the next tick.
            drop(woken.tell(Recorded));
        }
    });
    assert!(node.catalog.tell(BeforeStore(hook)).is_ok(), "a catalog that does not run yet takes a message");
    (Kept(actor), spec)
}

impl Kept {
    /// A request that the mailbox refuses is answered as lost.
    pub fn serve(&self, request: Serve) {
        drop(self.0.tell(request));
    }
}

impl SnapshotsActor {
    fn tick(&mut self, ctx: &mut KulaContext<Self>) {
        ctx.run_later(self.keeper.node().clock.mono().until_tick(limits::AUTO_SNAPSHOT_TICK), Self::tick);
        ledger::forget_abandoned(&*self.keeper.node().disk, &self.keeper.node().schema);
        if !std::mem::replace(&mut self.is_following, true) {
            let keeper = self.keeper.clone();
            let followed = async move { ending::follow(&keeper.node, |table| keeper.set_wanted(table, false)).await };
            ctx.spawn(followed.into_actor(self).map(|(), actor, _| actor.is_following = false));
        }
        self.keeper.spread_wanted();
        self.keeper.expire(self.linking);
        self.link_next(ctx);
        self.publish();
    }

    fn link_next(&mut self, ctx: &mut KulaContext<Self>) {
        let Some((id, dropped)) = self.keeper.next_to_link().filter(|_| self.linking.is_none()) else { return };
        self.linking = Some(id);
        let keeper = self.keeper.clone();
        ctx.spawn(async move { keeper.finish(id, dropped).await }.into_actor(self).map(|is_linked, actor, ctx| {
            actor.linking = None;
            actor.publish();
            if is_linked {
                actor.link_next(ctx);
            }
        }));
    }

    fn publish(&self) {
        let bytes = self.keeper.bytes();
        if self.bytes.set(bytes.cast_signed()) != bytes.cast_signed() {
            self.keeper.node().gossip.announce(FactKey::AUTO_SNAPSHOTS, bytes.to_le_bytes().to_vec().into());
        }
    }
}

impl Actor for SnapshotsActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.tick(ctx);
    }
}

supervised!(SnapshotsActor);

impl Handler<Recorded> for SnapshotsActor {
    type Result = ();

    /// The schema is stored after the record, so the catalog is asked for it first.
    fn handle(&mut self, _: Recorded, ctx: &mut Self::Context) {
        let (reply, stored) = Reply::pair();
        drop(self.keeper.node().catalog.tell(kula_catalog::Get { reply }));
        ctx.spawn(stored.into_actor(self).map(|_, actor, ctx| actor.link_next(ctx)));
    }
}

impl Handler<Serve> for SnapshotsActor {
    type Result = ();

    fn handle(&mut self, request: Serve, ctx: &mut Self::Context) {
        match request {
            Serve::List(ask, reply) => reply.send(self.keeper.list(&ask)),
            Serve::Read(read, reply) => {
                if let Some(bytes) = self.keeper.read(read) {
                    reply.send(bytes);
                }
            }
            Serve::Keep(KeepDropped { table }, reply) => {
                self.keeper.set_wanted(table, true);
                reply.send(());
            }
            Serve::Restore(ask, reply) => {
                let node = self.keeper.node.clone();
                let answer = async move { reply.send(ledger::answer(&node, ask).await.map_err(|it| it.to_string())) };
                ctx.spawn(answer.into_actor(self));
            }
        }
    }
}
