//! The movers and the offers of streaming (`streaming/src/sstables/actor.rs`). All their tasks share the queue of streaming.

use super::{Message, Observation, Out, Post, Process, Step, fence};
use crate::time::{SimClock, micros};
use bytes::Bytes;
use futures::{StreamExt, future::LocalBoxFuture, stream::FuturesUnordered};
use kula_actor::Reply;
use kula_clock::Clock;
use kula_disk::{Disk, SimDisk};
use kula_lattice::Mutation;
use kula_placement::Ring;
use kula_replica::{Adopt, ReplicaBatch, ReplicaRequest, Restoring};
use kula_resources::{Buffer, Memory};
use kula_schema::Schema;
use kula_storage::{
    Flush, MoveRequest,
    engine::{
        Sharding, Staged,
        sstable::{ScanLimits, Sstable},
    },
};
use kula_streaming::sstables::{Control, Copied, Failure, Host, Offers, Piece, copy};
use kula_transport::{Inbound, Outbound};
use kula_types::{Actor, Dot, Mono, NodeId};
use kula_wire::Lane;
use std::{
    cell::RefCell,
    ops::Bound,
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

pub enum MoveEvent {
    Woken,
    Send { to: NodeId, verb: (Lane, u16), body: Bytes, timeout: Duration, reply: Reply<Bytes> },
    Sleep { time: Duration, reply: Reply<()> },
    Settle { reply: Reply<bool> },
    Fence { why: String },
}

/// A request of a move to one shard.
pub enum ShardMove {
    Request(MoveRequest),
    Flush(Flush),
}

pub struct Moves {
    host: Rc<PostingHost>,
    offers: Rc<Offers>,
    tasks: FuturesUnordered<LocalBoxFuture<'static, ()>>,
    waker: Waker,
}

struct PostingHost {
    me: NodeId,
    post: Post,
    clock: Arc<SimClock>,
    disk: SimDisk,
    sharding: Sharding,
    memory: Memory,
    /// The ring and the schema of the current step.
    catalog: RefCell<(Arc<Ring>, Arc<Schema>)>,
    restoring: RefCell<Arc<Restoring>>,
}

struct Wakes(Post);

impl Wake for Wakes {
    fn wake(self: Arc<Self>) {
        self.0.message(MoveEvent::Woken);
    }
}

impl From<MoveEvent> for Message {
    fn from(event: MoveEvent) -> Self {
        Message::Move { event: Box::new(event) }
    }
}

impl Process {
    fn moves(&mut self) -> &mut Moves {
        let (catalog, restoring) = ((self.ring.clone(), self.schema.clone()), self.restoring());
        let moves = self.moves.get_or_insert_with(|| {
            let (post, clock, disk) = (self.post.clone(), self.clock.clone(), self.storage.disk.clone());
            let (me, sharding, memory) = (self.node, self.sharding, Memory::default());
            let host = Rc::new(PostingHost {
                me,
                post,
                clock,
                disk,
                sharding,
                memory,
                catalog: catalog.clone().into(),
                restoring: RefCell::default(),
            });
            let waker = Arc::new(Wakes(self.post.clone())).into();
            Moves { offers: Offers::new(host.clone()), host, tasks: FuturesUnordered::new(), waker }
        });
        moves.host.catalog.replace(catalog);
        moves.host.restoring.replace(restoring);
        moves
    }

    /// Returns a request that is not about SSTables.
    pub(super) fn offers_heard(&mut self, inbound: Inbound) -> Option<Inbound> {
        match self.moves().offers.serve(inbound) {
            Ok(task) => self.spawn_move(task),
            Err(other) => return Some(*other),
        }
        None
    }

    pub(super) fn copy_piece(&mut self, piece: Piece, control: Arc<Control>, reply: Reply<Result<Copied, Failure>>) {
        let host = self.moves().host.clone();
        self.spawn_move(Some(Box::pin(async move {
            let outcome = copy(&*host, &piece, &control).await;
            match &outcome {
                Ok(copied) => host.post.seen(Observation::Copied { copied: *copied, heals: !piece.is_transfer() }),
                Err(Failure::Disk(why)) => host.post.message(MoveEvent::Fence { why: why.clone() }),
                Err(Failure::Later(_) | Failure::Unanswered(_) | Failure::NeedsRows(_)) => {}
            }
            reply.send(outcome);
        })));
    }

    fn spawn_move(&mut self, task: Option<LocalBoxFuture<'static, ()>>) {
        if let Some(task) = task {
            self.moves().tasks.push(task);
            self.post.message(MoveEvent::Woken);
        }
    }

    pub(super) fn move_event(&mut self, event: MoveEvent, step: &mut Step) {
        match event {
            MoveEvent::Woken => {
                let Moves { tasks, waker, .. } = self.moves();
                while tasks.poll_next_unpin(&mut Context::from_waker(waker)) == Poll::Ready(Some(())) {}
            }
            MoveEvent::Send { to, verb: (lane, verb), body, timeout, reply } => {
                let reply = Some(Reply::new(move |answer| {
                    if let Ok(Ok(body)) = answer {
                        reply.send(body);
                    }
                }));
                let deadline = Some(self.now().after(timeout));
                self.send(to, Outbound { lane, verb, body, deadline, trace: 0, reply }, step);
            }
            MoveEvent::Sleep { time, reply } => step.later.push((1 + micros(time), Message::Slept { reply })),
            MoveEvent::Settle { reply } => {
                let all = kula_actor::FanIn::new(reply);
                let settle = |shard| (0, Message::SettleReplica { shard, reply: all.reply(|()| true) });
                step.later.extend((0..self.replicas.len()).map(settle));
            }
            MoveEvent::Fence { why } => fence(step, why),
        }
    }

    pub(super) fn shard_move(&mut self, shard: usize, request: ShardMove, step: &mut Step) {
        let mut read = None;
        self.shard(shard, step, |machine, lowest, effects| match request {
            ShardMove::Request(request) => read = machine.serve_move(request, lowest, effects),
            ShardMove::Flush(Flush { reply }) => machine.flush(reply, effects),
        });
        step.later.extend(read.map(|read| (0, Message::RunRead { read: Box::new(read) })));
    }

    /// The replica's part. The oracle hears of each adopted partition as of a write.
    pub(super) fn adopt(&mut self, Adopt { staged, terms, reply }: Adopt, step: &mut Step) {
        let (shard, post) = (usize::from(staged.shard), self.post.clone());
        let Some(mutations) = mutations_in(&self.storage.disk, &staged) else {
            // The shard could not open them either.
            return step.outs.push(Out::Fence { cause: "a staged sstable cannot be read".into() });
        };
        let reply = reply.inspect(move |answer| {
            let adopted = mutations.into_iter().filter(|_| answer.is_ok());
            adopted.for_each(|mutation| post.seen(Observation::Applied { mutation }));
        });
        let checked = Adopt { staged, terms, reply }.checked(&self.ring, &self.schema);
        step.later
            .extend(checked.map(|it| (0, Message::ShardMove { shard, request: Box::new(ShardMove::Request(it)) })));
    }
}

fn mutations_in(disk: &SimDisk, staged: &Staged) -> Option<Vec<Bytes>> {
    let (directory, mid) = (format!("shard-{:03}", staged.shard), Dot::new(Actor(1), 0, 1).ok()?);
    let mut mutations = Vec::new();
    for meta in &staged.sstables {
        for scanned in Sstable::open(disk, &directory, meta).ok()?.scan(Bound::Unbounded, ScanLimits::all()) {
            let (key, delta) = scanned.ok()?;
            let mutation = Mutation { table: staged.table, token: key.token, key: key.key, mid, previous: 0, delta };
            mutations.push(mutation.encode());
        }
    }
    Some(mutations)
}

impl PostingHost {
    fn to_shard(&self, shard: u16, request: ShardMove) {
        self.post.message(Message::ShardMove { shard: usize::from(shard), request: Box::new(request) });
    }
}

impl Host for PostingHost {
    fn me(&self) -> NodeId {
        self.me
    }

    fn now(&self) -> Mono {
        self.clock.mono()
    }

    fn sleep(&self, time: Duration) -> LocalBoxFuture<'static, ()> {
        let (reply, slept) = Reply::pair();
        self.post.message(MoveEvent::Sleep { time, reply });
        Box::pin(async move { slept.await.unwrap_or_default() })
    }

    fn ring(&self) -> Arc<Ring> {
        self.catalog.borrow().0.clone()
    }

    fn schema(&self) -> Arc<Schema> {
        self.catalog.borrow().1.clone()
    }

    fn restoring(&self) -> Arc<Restoring> {
        self.restoring.borrow().clone()
    }

    fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(self.disk.clone())
    }

    fn sharding(&self) -> Sharding {
        self.sharding
    }

    fn request(&self, to: NodeId, verb: (Lane, u16), body: Bytes, timeout: Duration, reply: Reply<Bytes>) {
        self.post.message(MoveEvent::Send { to, verb, body, timeout, reply });
    }

    fn tell_shard(&self, shard: u16, request: MoveRequest) {
        self.to_shard(shard, ShardMove::Request(request));
    }

    fn flush(&self, shard: u16, flush: Flush) {
        self.to_shard(shard, ShardMove::Flush(flush));
    }

    fn settle(&self, reply: Reply<bool>) {
        self.post.message(MoveEvent::Settle { reply });
    }

    fn adopt(&self, adopt: Adopt) {
        self.post.message(Message::Adopt { adopt: Box::new(adopt) });
    }

    fn submit(&self, shard: u16, requests: Vec<ReplicaRequest>) {
        self.post.message(Message::Replica { shard: usize::from(shard), batch: ReplicaBatch { requests } });
    }

    fn admit(&self, _: u64) -> Result<(), Duration> {
        Ok(())
    }

    fn is_paced(&self) -> bool {
        false
    }

    fn buffer(&self) -> Buffer {
        Buffer::new(&self.memory.open("streaming/buffers"))
    }
}
