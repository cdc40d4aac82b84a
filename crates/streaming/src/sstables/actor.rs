//! The actors `streaming/mover/N`, which run pieces on threads that may wait for the disk, and the `Host` of a real node.

use super::{Control, Copied, Failure, Host, Piece, PieceRules, copy};
use crate::{Spawn, limits, metrics::Metrics};
use actix::prelude::{Actor, ActorFutureExt, AsyncContext, Handler, WrapFuture};
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use kula_actor::{
    ActorRef, ActorThread, ChildSpec, KulaContext, MailboxConfig, Message, OnPanic, Reply, Subscriber, child,
    supervised,
};
use kula_disk::Disk;
use kula_placement::Ring;
use kula_replica::{Adopt, ReplicaRequest};
use kula_resources::{Buffer, Work};
use kula_schema::Schema;
use kula_storage::{Flush, MoveRequest, engine::Sharding};
use kula_types::{Mono, NodeId};
use kula_wire::Lane;
use std::{
    sync::{Arc, OnceLock},
    time::Duration,
};

/// The handle of a node's movers.
#[derive(Clone)]
pub struct Movers {
    /// Each mover, and a value of which each of its unfinished pieces has a reference.
    movers: Arc<[(ActorRef<MoverActor>, Arc<()>)]>,
    /// Repair, which is a layer above this crate.
    comparer: Arc<OnceLock<Subscriber<CompareCopy>>>,
    pub rules: PieceRules,
}

/// Compares an adopted piece with a second whole owner, because its sealed data was read from one source. The error is the
/// cause for operators.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct CompareCopy {
    pub piece: Piece,
    pub control: Arc<Control>,
    pub reply: Reply<Result<(), String>>,
}

struct MoverActor {
    parts: Spawn,
    metrics: Metrics,
}

#[derive(Message)]
#[rtype(result = "()")]
struct CopyPiece {
    piece: Piece,
    control: Arc<Control>,
    reply: Reply<Result<Copied, Failure>>,
}

pub(crate) struct NodeHost(pub Spawn);

/// Creates a mover on each thread.
pub fn spawn_movers(parts: &Spawn, threads: Vec<ActorThread>, rules: PieceRules) -> (Movers, Vec<ChildSpec>) {
    let mover = |(number, thread)| {
        let (path, own) = (format!("streaming/mover/{number}"), parts.clone());
        let mailbox = MailboxConfig { cap: limits::MOVER_MAILBOX };
        let make = move || MoverActor { parts: own.clone(), metrics: Metrics::new(&own.registry) };
        let (handle, child) = child(&parts.registry, &path, mailbox, OnPanic::Restart, thread, make);
        ((handle, Arc::default()), child)
    };
    let (movers, children): (Vec<_>, Vec<_>) = threads.into_iter().enumerate().map(mover).unzip();
    (Movers { movers: movers.into(), comparer: Arc::default(), rules }, children)
}

impl Movers {
    /// Sets the actor that compares pieces, before the actors run.
    pub fn compare_by(&self, comparer: Subscriber<CompareCopy>) {
        assert!(self.comparer.set(comparer).is_ok(), "a node has one repair");
    }

    /// The reply is dropped if repair is overloaded or stops.
    pub(crate) fn compare(&self, compare: CompareCopy) {
        drop(self.comparer.get().map(|comparer| comparer.publish(compare)));
    }

    /// Gives a piece to the mover with the least to do. The reply is dropped if that one is overloaded or stops.
    pub fn copy(&self, piece: Piece, control: Arc<Control>, reply: Reply<Result<Copied, Failure>>) {
        let Some((mover, pieces)) = self.movers.iter().min_by_key(|(_, pieces)| Arc::strong_count(pieces)) else {
            return;
        };
        let unfinished = pieces.clone();
        drop(mover.tell(CopyPiece { piece, control, reply: reply.inspect(move |_| drop(unfinished)) }));
    }
}

impl Actor for MoverActor {
    type Context = KulaContext<Self>;
}

supervised!(MoverActor);

impl Handler<CopyPiece> for MoverActor {
    type Result = ();

    fn handle(&mut self, CopyPiece { piece, control, reply }: CopyPiece, ctx: &mut Self::Context) {
        let (host, table) = (NodeHost(self.parts.clone()), piece.table);
        let copying = async move { copy(&host, &piece, &control).await };
        ctx.spawn(copying.into_actor(self).map(move |outcome, actor: &mut Self, ctx| {
            match &outcome {
                Ok(copied) => actor.metrics.copied(copied),
                Err(Failure::Later(_) | Failure::Unanswered(_)) => {}
                Err(Failure::NeedsRows(_)) => {
                    let table = actor.parts.registry.table_name(table).unwrap_or_else(|| table.to_string());
                    slog::warn!(actor.parts.log, "a part of {table} cannot be copied as SSTables, and is read as rows";
                        "event" => "sstables_not_copied");
                }
                Err(Failure::Disk(why)) => ctx.fence(why.clone()),
            }
            reply.send(outcome);
        }));
    }
}

impl Host for NodeHost {
    fn me(&self) -> NodeId {
        self.0.me
    }

    fn now(&self) -> Mono {
        self.0.clock.mono()
    }

    fn sleep(&self, time: Duration) -> LocalBoxFuture<'static, ()> {
        Box::pin(actix::clock::sleep(time))
    }

    fn ring(&self) -> Arc<Ring> {
        self.0.ring.load()
    }

    fn schema(&self) -> Arc<Schema> {
        self.0.schema.load()
    }

    fn restoring(&self) -> Arc<kula_replica::Restoring> {
        self.0.replicas.restoring().load()
    }

    fn disk(&self) -> Arc<dyn Disk> {
        self.0.disk.clone()
    }

    fn sharding(&self) -> Sharding {
        self.0.storage.sharding()
    }

    fn request(&self, to: NodeId, (lane, verb): (Lane, u16), body: Bytes, timeout: Duration, reply: Reply<Bytes>) {
        let reply = Reply::new(move |answer| {
            if let Ok(Ok(body)) = answer {
                reply.send(body);
            }
        });
        self.0.peers.request(to, lane, verb, body, self.now().after(timeout), reply);
    }

    fn tell_shard(&self, shard: u16, request: MoveRequest) {
        drop(self.0.storage.shards[usize::from(shard)].tell(request));
    }

    fn flush(&self, shard: u16, flush: Flush) {
        drop(self.0.storage.shards[usize::from(shard)].tell(flush));
    }

    fn settle(&self, reply: Reply<bool>) {
        self.0.replicas.settle(reply);
    }

    fn adopt(&self, adopt: Adopt) {
        self.0.replicas.adopt(adopt);
    }

    fn submit(&self, shard: u16, requests: Vec<ReplicaRequest>) {
        self.0.replicas.submit(usize::from(shard), requests);
    }

    fn admit(&self, bytes: u64) -> Result<(), Duration> {
        let (registry, now) = (&self.0.registry, self.now());
        let wait = registry.rates().streaming.spend(now, 0);
        if !wait.is_zero() {
            return Err(wait);
        }
        registry.pacer().admit(Work::Streaming, now, bytes)?;
        registry.rates().streaming.spend(now, bytes);
        Ok(())
    }

    fn is_paced(&self) -> bool {
        self.0.registry.pacer().rate(Work::Streaming).is_some()
    }

    fn buffer(&self) -> Buffer {
        Buffer::new(&self.0.registry.memory().open("streaming/buffers"))
    }
}
