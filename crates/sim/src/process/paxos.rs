//! The actors of Paxos (`paxos/src/actor`): one proposer, one acceptor and the sweeps, on a `Host` that posts messages.

use super::{Message, Observation, Post, Process, Step};
use crate::time::micros;
use bytes::Bytes;
use futures::{FutureExt, StreamExt, stream::FuturesUnordered};
use kula_actor::{FanIn, Reply};
use kula_clock::Random;
use kula_coordinator::{Change, CoordinatorError, Delta, DeltaKind, KeyWrite, machine as coordinator};
use kula_lattice::{Mutation, Slice, SliceLimit, SlicePage};
use kula_paxos::{
    Decide,
    hosted::{self, Acceptor, Count, Goal, Host, Later, Proposer, Replicate, served, sweep, unswept},
    limits,
};
use kula_placement::Ring;
use kula_replica::{Fence, Origin, RangePage, ReplicaBatch, ReplicaError, ReplicaOp, ReplicaRequest, SchemaState};
use kula_schema::{Schema, Table};
use kula_storage::{
    ReadRange, ShardRead, ShardWrite,
    engine::Sharding,
    limits::{RANGE_BYTES_MAX, RANGE_PARTITIONS_MAX},
};
use kula_transport::{BodyReply, Inbound, Outbound, TransportError};
use kula_types::{
    Consistency, DecoratedKey, Horizon, Mono, NodeId, PartitionKey, SealVersion, TableId, TableRanges, Timestamp, Token,
};
use kula_wire::{
    Verb,
    verbs::paxos::{self, Answer, AskAcceptor, Refusal},
};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
    task::{Context, Poll, Wake, Waker},
    time::Duration,
};

/// Interval at which the sweep for moves looks for a new ring.
const RING_LOOK: Duration = Duration::from_millis(250);

pub enum PaxosEvent {
    Woken,
    Decide(Decide),
    Asked(hosted::Message),
    Settle { horizon: Horizon, scope: Vec<TableRanges>, reply: Reply<Vec<TableRanges>> },
}

pub struct PaxosActors {
    host: Rc<PostingHost>,
    proposer: Rc<Proposer>,
    acceptor: Rc<Acceptor>,
    tasks: FuturesUnordered<Later<()>>,
    waker: Waker,
}

/// The process as the tasks see it during one step.
struct View {
    now: Mono,
    wall: Timestamp,
    ring: Arc<Ring>,
    schema: Arc<Schema>,
    schema_state: SchemaState,
    reached: Vec<NodeId>,
}

struct PostingHost {
    me: NodeId,
    post: Post,
    sharding: Sharding,
    shards: usize,
    coordinators: usize,
    view: RefCell<View>,
    random: RefCell<Random>,
    moved_through: Cell<u64>,
    /// The effects of this step that are no message.
    spawned: RefCell<Vec<Later<()>>>,
    sleeps: RefCell<Vec<(Mono, Reply<()>)>>,
    sends: RefCell<Vec<(NodeId, Outbound<BodyReply>)>>,
}

impl From<PaxosEvent> for Message {
    fn from(event: PaxosEvent) -> Self {
        Message::Paxos { event: Box::new(event) }
    }
}

impl Wake for Post {
    fn wake(self: Arc<Self>) {
        self.message(PaxosEvent::Woken);
    }
}

impl Process {
    pub(super) fn with_paxos(mut self, seed: u64) -> Process {
        let host = Rc::new(PostingHost {
            me: self.node,
            post: self.post.clone(),
            sharding: self.sharding,
            shards: self.replicas.len(),
            coordinators: self.coordinators.len(),
            view: self.paxos_view().into(),
            random: Random::new(seed).into(),
            moved_through: Cell::new(0),
            spawned: RefCell::default(),
            sleeps: RefCell::default(),
            sends: RefCell::default(),
        });
        let (proposer, acceptor) = (Proposer::new(host.clone()), Acceptor::new(host.clone()));
        let tasks = FuturesUnordered::from_iter([follow_moves(host.clone()).boxed_local()]);
        self.paxos = Some(PaxosActors { host, proposer, acceptor, tasks, waker: Arc::new(self.post.clone()).into() });
        self.post.message(PaxosEvent::Woken);
        self
    }

    fn paxos_view(&self) -> View {
        View {
            now: self.now(),
            wall: self.wall(),
            ring: Arc::clone(&self.ring),
            schema: Arc::clone(&self.schema),
            schema_state: self.repair.as_ref().map(|repair| repair.schema_state()).unwrap_or_default(),
            reached: self.ring.nodes.iter().map(|node| node.id).filter(|node| self.reaches(*node)).collect(),
        }
    }

    /// `Votes::moved_through`.
    pub(super) fn votes_moved_through(&self) -> u64 {
        self.paxos.as_ref().map_or(u64::MAX, |paxos| paxos.host.moved_through.get())
    }

    pub(super) fn paxos_heard(&mut self, inbound: Inbound, step: &mut Step) {
        if let Ok(ask) = inbound.read::<AskAcceptor>() {
            let message = hosted::Message { from: inbound.from, ask, reply: inbound.reply_of::<AskAcceptor>() };
            self.paxos(PaxosEvent::Asked(message), step);
        }
    }

    pub(super) fn paxos(&mut self, event: PaxosEvent, step: &mut Step) {
        let view = self.paxos_view();
        let Some(PaxosActors { host, proposer, acceptor, tasks, waker }) = &mut self.paxos else {
            if let PaxosEvent::Settle { reply, .. } = event {
                reply.send(Vec::new());
            }
            return;
        };
        host.view.replace(view);
        match event {
            PaxosEvent::Woken => {}
            PaxosEvent::Decide(decide) => proposer.receive(decide.into()),
            PaxosEvent::Asked(message) => acceptor.receive(message),
            PaxosEvent::Settle { horizon, scope, reply } => {
                let left = unswept(host.clone(), Goal::Seal { horizon, scope });
                host.spawn(Box::pin(left.map(|left| reply.send(left))));
            }
        }
        loop {
            tasks.extend(host.spawned.take());
            let polled = tasks.poll_next_unpin(&mut Context::from_waker(waker));
            if polled != Poll::Ready(Some(())) && host.spawned.borrow().is_empty() {
                break;
            }
        }
        let timer = |(until, reply): (Mono, _)| (1 + micros(until.since(host.now())), Message::Slept { reply });
        step.later.extend(host.sleeps.take().into_iter().map(timer));
        host.sends.take().into_iter().for_each(|(to, outbound)| self.send(to, outbound, step));
    }
}

async fn follow_moves(host: Rc<PostingHost>) {
    loop {
        let (ring, after) = (host.ring(), host.moved_through.get());
        if ring.version > after && sweep(host.clone(), Goal::Move { ring: Arc::clone(&ring), after }).await {
            host.moved_through.set(ring.version);
        }
        host.sleep(host.now().after(RING_LOOK)).await;
    }
}

impl PostingHost {
    fn shard(&self, token: Token) -> usize {
        usize::from(self.sharding.shard_of(token))
    }

    fn ask_voter(&self, voter: NodeId, ask: &AskAcceptor, deadline: Mono) -> Later<Result<Answer, Refusal>> {
        if voter == self.me {
            let (reply, answer) = Reply::pair();
            self.post.message(PaxosEvent::Asked(hosted::Message { from: voter, ask: ask.clone(), reply }));
            return Box::pin(answer.map(|answer| answer.unwrap_or(Err(Refusal::Lost))));
        }
        let (body, (reply, answer)) = (kula_wire::encode(ask).unwrap_or_default(), Reply::pair());
        let (lane, verb, deadline, reply) = (AskAcceptor::LANE, AskAcceptor::CODE, Some(deadline), Some(reply));
        self.sends.borrow_mut().push((voter, Outbound { lane, verb, body, deadline, trace: 0, reply }));
        Box::pin(answer.map(|answer| match answer.unwrap_or(Err(TransportError::Lost)) {
            Ok(body) => kula_wire::decode_answer(&body).unwrap_or(Err(Refusal::Lost)),
            Err(TransportError::NotConnected) => Err(Refusal::Unavailable),
            Err(_) => Err(Refusal::Lost),
        }))
    }
}

impl Host for PostingHost {
    fn me(&self) -> NodeId {
        self.me
    }

    fn now(&self) -> Mono {
        self.view.borrow().now
    }

    fn wall(&self) -> Timestamp {
        self.view.borrow().wall
    }

    fn random(&self) -> u64 {
        self.random.borrow_mut().next()
    }

    fn ring(&self) -> Arc<Ring> {
        Arc::clone(&self.view.borrow().ring)
    }

    fn schema(&self) -> Arc<Schema> {
        Arc::clone(&self.view.borrow().schema)
    }

    fn schema_state(&self) -> SchemaState {
        self.view.borrow().schema_state
    }

    /// Plans with Paxos lose no data.
    fn has_lost_votes(&self) -> bool {
        false
    }

    fn sleep(&self, until: Mono) -> Later<()> {
        let (reply, slept) = Reply::pair();
        self.sleeps.borrow_mut().push((until, reply));
        Box::pin(slept.map(drop))
    }

    fn spawn(&self, task: Later<()>) {
        self.spawned.borrow_mut().push(task);
    }

    fn count(&self, _: &Table, _: Count) {}

    fn note_stuck(&self, _: &Table, _: Token, _: &CoordinatorError) {}

    fn reaches(&self, node: NodeId) -> bool {
        node == self.me || self.view.borrow().reached.contains(&node)
    }

    fn ask(&self, voters: &[NodeId], ask: AskAcceptor, deadline: Mono) -> Vec<Later<Result<Answer, Refusal>>> {
        if let paxos::Step::Commit(proposal) = &ask.step
            && let Some(mutation) = &proposal.mutation
        {
            self.post.seen(Observation::Committed { mutation: mutation.0.clone() });
        }
        voters.iter().map(|voter| self.ask_voter(*voter, &ask, deadline)).collect()
    }

    fn pull(&self, from: NodeId) {
        if from != self.me {
            self.post.messages([Message::RingPull { from }, Message::CatalogPull { from }]);
        }
    }

    fn check_available(&self, _: &Arc<Table>, _: &PartitionKey, _: Consistency) -> Result<(), CoordinatorError> {
        unreachable!("the clients commit at the level of their serial quorum")
    }

    fn replicate(&self, write: Replicate) -> Later<Result<(), CoordinatorError>> {
        let Replicate { table, key, delta, seal, read_under, level, deadline } = write;
        let (index, (reply, answer)) =
            (coordinator::coordinator_of(self.ring().token(&key), self.coordinators), Reply::pair());
        let change = Change::Delta(Box::new(Delta { partition: delta, kind: DeltaKind::Strict(seal) }));
        let mut write = KeyWrite::new(table, key, change, level, deadline, reply);
        write.read_under = read_under;
        let event = Box::new(coordinator::Event::Write { write: Box::new(write), submitted: self.now() });
        self.post.message(Message::Coordinator { index, event });
        Box::pin(answer.map(|answer| answer.unwrap_or(Err(CoordinatorError::Stopping)).map(drop)))
    }

    fn read(
        &self,
        table: TableId,
        key: &DecoratedKey,
        slices: Vec<(Slice, SliceLimit)>,
        columns: Option<&kula_lattice::Columns>,
    ) -> Later<Result<Vec<SlicePage>, Refusal>> {
        let op = |(slice, limit)| {
            let (reply, page) = Reply::pair();
            let mut read = ShardRead::new(table, key.clone(), slice, limit, reply);
            (read.columns, read.is_before_write) = (columns.cloned(), true);
            (read, page.map(served))
        };
        let (ops, pages): (Vec<_>, Vec<_>) = slices.into_iter().map(op).unzip();
        self.post.message(Message::Read { shard: self.shard(key.token), ops });
        Box::pin(futures::future::try_join_all(pages))
    }

    fn store(&self, mutation: Mutation, takes_reserve: bool) -> Later<Result<(), Refusal>> {
        let (shard, encoded, (reply, stored)) = (self.shard(mutation.token), mutation.encode(), Reply::pair());
        let mut write = ShardWrite::new(mutation, encoded, reply);
        write.is_repair = takes_reserve;
        self.post.message(Message::Apply { shard, ops: vec![write] });
        Box::pin(stored.map(served))
    }

    fn apply(&self, mutation: Bytes, token: Token, ring_version: u64) -> Later<Result<(), Refusal>> {
        let (op, (reply, applied)) =
            (ReplicaOp::Apply { mutation, origin: Origin::Repair(SealVersion(0)) }, Reply::pair());
        let request =
            ReplicaRequest::new(Fence::of(ring_version), self.now().after(limits::BACKGROUND_TIMEOUT), op, reply);
        self.post
            .message(Message::Replica { shard: self.shard(token), batch: ReplicaBatch { requests: vec![request] } });
        Box::pin(applied.map(|applied| match applied {
            Ok(Err(ReplicaError::StaleSeal)) => Ok(()),
            applied => served(applied).map(drop),
        }))
    }

    fn syncs_every_write(&self) -> bool {
        true
    }

    fn barrier(&self) -> Later<bool> {
        let (reply, passed) = Reply::pair();
        let all = FanIn::new(reply);
        self.post.messages((0..self.shards).map(|shard| Message::Settle { shard, reply: all.reply(|()| true) }));
        Box::pin(passed.map(|passed| passed == Ok(true)))
    }

    fn shards(&self) -> usize {
        self.shards
    }

    fn scan(&self, shard: usize, table: TableId, after: DecoratedKey) -> Later<Result<RangePage, Refusal>> {
        let (partitions_max, bytes_max, (reply, page)) = (RANGE_PARTITIONS_MAX, RANGE_BYTES_MAX, Reply::pair());
        let read = ReadRange { table, after, within: None, through: Token::MAX, partitions_max, bytes_max, reply };
        self.post.message(Message::ReadRange { shard, question: Box::new(read) });
        Box::pin(page.map(served))
    }
}
