//! A simulated process: the machines of all crates and the real storage engine, joined as their actors join them.
//!
//! Each crate's file does with its machine's effects what the crate's `actor.rs` does, over messages of this process
//! instead of mailboxes; a mailbox is a queue in the order of sending, and so is each crate's queue here. Decisions
//! belong in the machines; a decision that is repeated here is marked with the actor it is taken from.

mod coordinator;
mod handoff;
mod mailboxes;
mod moves;
mod paxos;
mod peers;
mod repair;
mod replica;
mod start;
mod storage;
mod streaming;
mod values;

pub use paxos::PaxosEvent;
pub use start::{Host, StartFailure, start};

use crate::{
    net::{ConnectionId, Piece, ProcessId},
    refused::RefusalKind,
    time::{Micros, SimClock, micros},
};
use bytes::Bytes;
use kula_actor::Reply;
use kula_catalog::CatalogError;
use kula_clock::{Clock, ClusterClock, Hlc, Random};
use kula_disk::log::Position;
use kula_gossip::{GossipEvent, Membership};
use kula_handoff::{StoreHint, step};
use kula_placement::{Ring, RingNode};
use kula_replica::{ReplicaBatch, ReplicaRequest};
use kula_ring::{MemberTracker, RingChange, RingError};
use kula_schema::Schema;
use kula_storage::{
    IdentityFile, ReadRange, ShardRead, ShardSearch, ShardWrite, StorageError,
    engine::{Done, Job, JobError, Sharding, SpaceStatus},
    machine::{WaitingRead, Wake, commit_log::CommitLogEvent},
};
use kula_transport::{Inbound, LinkEvent};
use kula_types::{ClusterId, DirectoryAge, Mono, NodeId, Timestamp};
use kula_wire::{Service, verbs::link::Fault};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, PoisonError},
};

/// A message to a crate of one process, from its actor's mailbox or from one of its timers.
pub enum Message {
    // Storage.
    Apply {
        shard: usize,
        ops: Vec<ShardWrite>,
    },
    Read {
        shard: usize,
        ops: Vec<ShardRead>,
    },
    ReadRange {
        shard: usize,
        question: Box<ReadRange>,
    },
    Search {
        shard: usize,
        question: Box<ShardSearch>,
    },
    Log {
        event: CommitLogEvent,
    },
    Logged {
        shard: usize,
        appends: usize,
        outcome: Result<Position, StorageError>,
    },
    FlushForLog {
        shard: usize,
    },
    ShardWoken {
        shard: usize,
        wake: Wake,
    },
    SpaceChanged {
        shard: usize,
        space: SpaceStatus,
    },
    RunJob {
        job: Box<Job>,
    },
    /// A read that waits for the device.
    RunRead {
        read: Box<WaitingRead>,
    },
    JobEnded {
        job: Box<Job>,
        outcome: Result<Done, JobError>,
    },
    LogTick,
    LeaseTick,
    Bind {
        cluster: ClusterId,
    },
    // Replica.
    Replica {
        shard: usize,
        batch: ReplicaBatch,
    },
    // Coordinators.
    Coordinator {
        index: usize,
        event: Box<kula_coordinator::machine::Event>,
    },
    Paxos {
        event: Box<PaxosEvent>,
    },
    // Gossip.
    Gossip {
        event: Box<kula_gossip::machine::Event>,
    },
    // Ring and catalogue.
    Ring {
        event: Box<kula_ring::Event>,
    },
    RingTick,
    /// Gossip has news on which the first ring may depend.
    RingLook,
    RingPull {
        from: NodeId,
    },
    RingCommit {
        change: RingChange,
        reply: Reply<Result<Arc<Ring>, RingError>>,
    },
    Catalog {
        event: Box<kula_catalog::Event>,
    },
    CatalogTick,
    CatalogPull {
        from: NodeId,
    },
    CatalogAsk {
        change: kula_catalog::Command,
        reply: Reply<Result<kula_catalog::Changed, CatalogError>>,
    },
    SetTables {
        shard: usize,
        commands: kula_replica::SchemaCommands,
    },
    // Hand-off.
    StoreHints {
        hints: Vec<StoreHint>,
    },
    HintAnswered {
        target: NodeId,
        ticket: step::Ticket,
        outcome: step::Outcome,
    },
    HintsLook {
        target: NodeId,
    },
    HintsTick,
    FindHinted {
        reply: Reply<Vec<kula_handoff::Hinted>>,
    },
    // Streaming.
    Streaming {
        event: Box<kula_streaming::machine::Event>,
    },
    Move {
        event: Box<moves::MoveEvent>,
    },
    ShardMove {
        shard: usize,
        request: Box<moves::ShardMove>,
    },
    Adopt {
        adopt: Box<kula_replica::Adopt>,
    },
    SettleReplica {
        shard: usize,
        reply: Reply<()>,
    },
    Settle {
        shard: usize,
        reply: Reply<()>,
    },
    DeliverHint {
        target: NodeId,
        ticket: step::Ticket,
        parcel: Box<kula_handoff::route::Parcel>,
    },
    // Anti-entropy.
    Repair {
        event: Box<kula_repair::machine::Event>,
    },
    RepairTick,
    /// The end of a wait, also of one in Paxos.
    Slept {
        reply: Reply<()>,
    },
    ForRound {
        shard: usize,
        request: Box<kula_storage::ClosedRequest>,
    },
    ForRepair {
        shard: usize,
        request: Box<kula_storage::RepairRequest>,
    },
    /// A read has met damage.
    Misread {
        error: StorageError,
    },
    // Transport.
    Inbound {
        service: Service,
        inbound: Inbound,
    },
    Respond {
        connection: ConnectionId,
        request: u64,
        answer: Result<Bytes, Fault>,
    },
    Accepted {
        connection: ConnectionId,
    },
    Connected {
        attempt: u64,
        accepted: bool,
        connection: ConnectionId,
    },
    Arrived {
        connection: ConnectionId,
        piece: Piece,
    },
    // Messages of the wiring.
    Members,
    /// A timer of a crate: an earlier one may have taken its place.
    Timer(Timer),
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Timer {
    Coordinator(usize),
    Gossip,
    Handoff,
    Streaming,
    Link(String),
    Session(ConnectionId),
    RingWake(u64),
    CatalogWake(u64),
}

/// The queue in which a message waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Queue {
    Shard(usize),
    Log,
    Flush,
    Compaction,
    Reader,
    Identity,
    Replica(usize),
    Coordinator(usize),
    Paxos,
    Gossip,
    Values,
    Handoff,
    Streaming,
    Repair,
    Transport,
    Members,
    /// Peers' requests to replicas.
    InboundReplica,
}

impl Message {
    pub fn queue(&self) -> Queue {
        match self {
            Message::Apply { shard, .. }
            | Message::Read { shard, .. }
            | Message::ReadRange { shard, .. }
            | Message::Search { shard, .. }
            | Message::Logged { shard, .. }
            | Message::FlushForLog { shard }
            | Message::Settle { shard, .. }
            | Message::SetTables { shard, .. }
            | Message::ForRepair { shard, .. }
            | Message::ForRound { shard, .. }
            | Message::ShardMove { shard, .. }
            | Message::ShardWoken { shard, .. }
            | Message::SpaceChanged { shard, .. } => Queue::Shard(*shard),
            Message::JobEnded { job, .. } => Queue::Shard(usize::from(job.shard())),
            Message::Log { .. } | Message::LogTick => Queue::Log,
            Message::RunJob { job } if job.is_background() => Queue::Compaction,
            Message::RunJob { .. } => Queue::Flush,
            Message::RunRead { .. } => Queue::Reader,
            Message::LeaseTick | Message::Bind { .. } => Queue::Identity,
            Message::Replica { shard, .. } | Message::SettleReplica { shard, .. } => Queue::Replica(*shard),
            Message::Adopt { adopt } => Queue::Replica(usize::from(adopt.staged.shard)),
            Message::Streaming { .. }
            | Message::Move { .. }
            | Message::Timer(Timer::Streaming)
            | Message::Inbound { service: Service::Streaming, .. } => Queue::Streaming,
            Message::Repair { .. }
            | Message::RepairTick
            | Message::Slept { .. }
            | Message::Misread { .. }
            | Message::Inbound { service: Service::Repair, .. } => Queue::Repair,
            Message::Coordinator { index, .. } | Message::Timer(Timer::Coordinator(index)) => {
                Queue::Coordinator(*index)
            }
            Message::Paxos { .. } | Message::Inbound { service: Service::Paxos, .. } => Queue::Paxos,
            Message::Gossip { .. } | Message::Timer(Timer::Gossip) => Queue::Gossip,
            Message::Ring { .. }
            | Message::RingTick
            | Message::RingLook
            | Message::RingPull { .. }
            | Message::RingCommit { .. }
            | Message::Catalog { .. }
            | Message::CatalogTick
            | Message::CatalogPull { .. }
            | Message::CatalogAsk { .. }
            | Message::Timer(Timer::RingWake(_) | Timer::CatalogWake(_)) => Queue::Values,
            Message::StoreHints { .. }
            | Message::HintAnswered { .. }
            | Message::HintsLook { .. }
            | Message::HintsTick
            | Message::FindHinted { .. }
            | Message::DeliverHint { .. }
            | Message::Timer(Timer::Handoff) => Queue::Handoff,
            Message::Inbound { service: Service::Gossip, .. } => Queue::Gossip,
            Message::Inbound { service: Service::Ring | Service::Catalog, .. } => Queue::Values,
            Message::Inbound { .. } => Queue::InboundReplica,
            Message::Respond { .. }
            | Message::Accepted { .. }
            | Message::Connected { .. }
            | Message::Arrived { .. }
            | Message::Timer(Timer::Link(_) | Timer::Session(_)) => Queue::Transport,
            Message::Members => Queue::Members,
        }
    }
}

impl From<kula_gossip::machine::Event> for Message {
    fn from(event: kula_gossip::machine::Event) -> Self {
        Message::Gossip { event: Box::new(event) }
    }
}

impl From<kula_ring::Event> for Message {
    fn from(event: kula_ring::Event) -> Self {
        Message::Ring { event: Box::new(event) }
    }
}

impl From<kula_catalog::Event> for Message {
    fn from(event: kula_catalog::Event) -> Self {
        Message::Catalog { event: Box::new(event) }
    }
}

/// An effect of a process on the world outside it.
pub enum Out {
    Connect {
        attempt: u64,
        address: String,
    },
    Send {
        connection: ConnectionId,
        bytes: Bytes,
    },
    Close {
        connection: ConnectionId,
    },
    /// The disk failed beside data: the process ends.
    Fence {
        cause: String,
    },
    /// An event for the oracle.
    Observation(Observation),
}

/// An event that the oracle is told as it happens.
pub enum Observation {
    /// A replica answered that this mutation is durable.
    Applied {
        mutation: Bytes,
    },
    /// A replica answered that it keeps this mutation for an owner, and shows it to reads.
    GuestKept {
        mutation: Bytes,
    },
    /// An owner has acknowledged a hint below its fence, and has stored only its renewal, if any.
    HintFenced {
        hint: Bytes,
        renewed: Option<Bytes>,
    },
    /// An owner gives a guest that has missed a fence this new form.
    GuestRenewed {
        mutation: Bytes,
    },
    /// A proposer sends the commit of a conditional write.
    Committed {
        mutation: Bytes,
    },
    /// A coordinator sends this for a client's request.
    Sent {
        coordinator: usize,
        request: u64,
        mutation: Option<Bytes>,
    },
    /// A node's promises about its next ring are durable.
    Promised {
        acceptor: kula_ring::Acceptor,
    },
    /// The replica applied the write for a coordinator that planned under an older ring.
    AppliedStale {
        planned: u64,
        have: u64,
    },
    /// All that the log holds is durable now.
    LogSynced,
    /// A repair is sent.
    Repaired {
        mutation: Bytes,
    },
    HintKept {
        target: NodeId,
        mutation: Bytes,
    },
    /// A step of a transfer was proposed under this ring while its proposer had the node down.
    StepWithout {
        node: NodeId,
        ring_version: u64,
    },
    HintBequeathed {
        target: NodeId,
        mutation: Bytes,
    },
    HintDelivered {
        count: u64,
    },
    HintGivenUp {
        why: &'static str,
    },
    HintLost {
        count: u64,
    },
    /// A start found a log of hints damaged.
    HintsDamaged {
        what: String,
    },
    /// Streaming has told a shard to drop data, under this ring.
    CleanUpOrdered {
        node: NodeId,
        ring: Arc<Ring>,
    },
    RingChanged {
        ring: Arc<Ring>,
    },
    SchemaChanged {
        ring: Arc<Ring>,
        schema: Arc<Schema>,
    },
    Down {
        node: NodeId,
    },
    Hedged,
    Refused {
        what: RefusalKind,
    },
    Link {
        what: String,
    },
    /// This node's link to another is up; the other found its directory so old.
    Linked {
        node: NodeId,
        boot: u64,
        directory_age: Option<DirectoryAge>,
    },
    /// Another node's process said how old its directory is.
    HeardAge {
        node: NodeId,
        boot: u64,
        age: DirectoryAge,
    },
    /// The ages that were heard before are durable.
    AgesStored,
    /// This node's directory, or that of one it refuses, is from before.
    WentBack {
        node: NodeId,
    },
    /// The members have removed the node from the ring, after all its data had moved away if `has_left`.
    Left {
        has_left: bool,
    },
    /// Rows have arrived from their previous owners.
    Streamed {
        rows: u64,
    },
    /// A piece of a transfer or of a healing has been adopted.
    Copied {
        copied: kula_streaming::sstables::Copied,
        heals: bool,
    },
    Repair(kula_repair::machine::Note),
    /// A merge has replaced this number of SSTables.
    Merged {
        tables: usize,
        /// Tombstones that the merge dropped under a seal.
        purged: u64,
    },
    Flushed {
        bytes: u64,
    },
}

/// Messages that replies left while a step ran, in order.
#[derive(Clone, Default)]
pub struct Post(Arc<Mutex<Vec<Posted>>>);

/// The remains of a reply: a message, or something for the oracle.
pub enum Posted {
    Message(Message),
    Observation(Observation),
}

impl Post {
    pub fn message(&self, message: impl Into<Message>) {
        self.put(Posted::Message(message.into()));
    }

    pub fn messages(&self, messages: impl IntoIterator<Item = impl Into<Message>>) {
        messages.into_iter().for_each(|message| self.message(message));
    }

    pub fn seen(&self, seen: Observation) {
        self.put(Posted::Observation(seen));
    }

    fn put(&self, posted: Posted) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(posted);
    }

    pub fn take(&self) -> Vec<Posted> {
        std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The parts of the world that a step of a process may use, and its effects.
pub struct Step<'a> {
    pub random: &'a mut Random,
    pub outs: &'a mut Vec<Out>,
    /// Messages to be handled later, each with its delay.
    pub later: &'a mut Vec<(Micros, Message)>,
}

pub struct Process {
    pub id: ProcessId,
    pub node: NodeId,
    pub me: RingNode,
    pub clock: Arc<SimClock>,
    /// The cluster's time, as this node knows it.
    pub time: Arc<ClusterClock>,
    pub hlc: Arc<Hlc>,
    pub sharding: Sharding,
    pub ring: Arc<Ring>,
    pub schema: Arc<Schema>,
    pub membership: Membership,
    pub post: Post,
    identity: IdentityFile,
    pub storage: storage::Storage,
    replicas: Vec<kula_replica::machine::Machine>,
    coordinators: Vec<kula_coordinator::machine::Machine>,
    /// The machines; None in a seed without conditional writes.
    paxos: Option<paxos::PaxosActors>,
    gossip: values::GossipHost,
    values: values::Values,
    pub handoff: handoff::HandoffHost,
    streaming: streaming::StreamingHost,
    /// The offers and running pieces; None until streaming gets a request or runs a piece.
    moves: Option<moves::Moves>,
    /// The machine; None in a seed without anti-entropy.
    pub repair: Option<kula_repair::machine::Machine>,
    pub peers: peers::Peers,
    member_tracker: MemberTracker,
    timers: BTreeMap<Timer, Micros>,
    timer_numbers: u64,
    /// Start of the process, on its own clock.
    born: Micros,
    /// The promises about the next ring that the process found when it started.
    pub recalled: kula_ring::Acceptor,
}

impl Process {
    pub fn now(&self) -> Mono {
        self.clock.mono()
    }

    pub fn wall(&self) -> Timestamp {
        self.time.wall()
    }

    pub fn handle(&mut self, message: Message, step: &mut Step) {
        match message {
            Message::Apply { shard, ops } => {
                let now = self.now();
                self.shard(shard, step, |machine, _, effects| _ = machine.apply(ops, now, effects));
            }
            Message::Read { shard, ops } => self.shard_read(shard, ops, step),
            Message::ReadRange { shard, question } => {
                let read = self.storage.shards[shard].read_range(*question);
                step.later.extend(read.map(|read| (0, Message::RunRead { read: Box::new(read) })));
            }
            Message::Search { shard, question } => {
                let post = self.post.clone();
                let back = move |question| post.message(Message::Search { shard, question: Box::new(question) });
                let read = self.storage.shards[shard].search(*question, back);
                step.later.extend(read.map(|read| (0, Message::RunRead { read: Box::new(read) })));
            }
            Message::Log { event } => self.log(event, step),
            Message::Logged { shard, appends, outcome } => {
                let now = self.now();
                self.shard(shard, step, |machine, _, effects| {
                    machine.logged(appends, &outcome, now, effects);
                });
            }
            Message::FlushForLog { shard } => {
                self.shard(shard, step, |machine, _, effects| machine.flush_for_log(effects));
            }
            Message::ShardWoken { shard, wake } => {
                self.shard(shard, step, |machine, lowest, effects| machine.woken(wake, lowest, effects));
            }
            Message::SpaceChanged { shard, space } => {
                let now = self.now();
                self.shard(shard, step, |machine, lowest, effects| machine.disk_has(space, now, lowest, effects));
            }
            Message::RunJob { job } => self.run_job(job, step),
            Message::RunRead { read } => self.run_read(read, step),
            Message::JobEnded { job, outcome } => {
                let shard = usize::from(job.shard());
                self.shard(shard, step, |machine, lowest, effects| machine.ended(*job, outcome, lowest, effects));
            }
            Message::LogTick => self.log_tick(step),
            Message::LeaseTick => self.lease_tick(step),
            Message::Bind { cluster } => self.bind(cluster, step),
            Message::Replica { shard, batch } => self.replica(shard, batch, step),
            Message::Coordinator { index, event } => self.coordinator(index, *event, step),
            Message::Paxos { event } => self.paxos(*event, step),
            Message::Gossip { event } => self.gossip(*event, step),
            Message::Ring { event } => self.ring(*event, step),
            Message::RingTick => self.ring_tick(step),
            Message::RingLook => self.ring_look(step),
            Message::RingPull { from } => self.ring(kula_ring::Pull { from }.into(), step),
            Message::RingCommit { change, reply } => self.ring_commit(change, reply, step),
            Message::Catalog { event } => self.catalog(*event, step),
            Message::CatalogTick => self.catalog_tick(step),
            Message::CatalogPull { from } => self.catalog(kula_catalog::Pull { from }.into(), step),
            Message::CatalogAsk { change, reply } => self.catalog_ask(change, reply, step),
            Message::SetTables { shard, commands } => self.set_tables(shard, commands, step),
            Message::StoreHints { hints } => self.store_hints(hints, step),
            Message::HintAnswered { target, ticket, outcome } => self.hint_answered(target, ticket, outcome, step),
            Message::HintsLook { target } => self.hints_look(target, step),
            Message::FindHinted { reply } => reply.send(self.handoff.service.dispatcher.hinted()),
            Message::HintsTick => self.hints_tick(step),
            Message::Streaming { event } => self.streaming(*event, step),
            Message::Move { event } => self.move_event(*event, step),
            Message::ShardMove { shard, request } => self.shard_move(shard, *request, step),
            Message::Adopt { adopt } => self.adopt(*adopt, step),
            Message::SettleReplica { shard, reply } => step.later.push((0, Message::Settle { shard, reply })),
            Message::Settle { shard, reply } => self.storage.shards[shard].settle(reply),
            Message::DeliverHint { target, ticket, parcel } => self.deliver_hint(target, ticket, *parcel, step),
            Message::Inbound { service, inbound } => self.inbound(service, inbound, step),
            Message::Respond { connection, request, answer } => self.respond(connection, request, answer, step),
            Message::Accepted { connection } => self.accepted(connection, step),
            Message::Connected { attempt, accepted, connection } => self.connected(attempt, accepted, connection, step),
            Message::Arrived { connection, piece } => self.arrived(connection, piece, step),
            Message::Repair { event } => self.repair(*event, step),
            Message::RepairTick => self.repair_tick(step),
            Message::Slept { reply } => reply.send(()),
            Message::ForRound { shard, request } => self.for_round(shard, *request, step),
            Message::ForRepair { shard, request } => self.for_repair(shard, *request, step),
            Message::Misread { error } => {
                for shard in 0..self.storage.shards.len() {
                    self.shard(shard, step, |machine, _, effects| {
                        machine.met(&error);
                        machine.begin_indexing(effects);
                    });
                }
            }
            Message::Members => self.look_at_members(step),
            Message::Timer(timer) => self.timer(timer, step),
        }
    }

    /// Runs the actors' `started`.
    pub fn started(&mut self, step: &mut Step) {
        self.start_values(step);
        self.start_storage(step);
        self.start_handoff(step);
        self.streaming(kula_streaming::machine::Event::Tick, step);
        self.repair_tick(step);
        self.look_at_members(step);
        self.gossip(kula_gossip::machine::Event::Tick, step);
    }

    fn inbound(&mut self, service: Service, inbound: Inbound, step: &mut Step) {
        match service {
            Service::Gossip => self.gossip_heard(inbound, step),
            Service::Ring => self.ring_heard(inbound, step),
            Service::Catalog => self.catalog_heard(inbound, step),
            Service::Replica => self.replica_heard(inbound, step),
            Service::Streaming => self.streaming_heard(inbound, step),
            Service::Repair => self.repair(kula_repair::machine::Event::Inbound(inbound), step),
            Service::Paxos => self.paxos_heard(inbound, step),
            Service::Link
            | Service::Handoff
            | Service::Status
            | Service::Access
            | Service::Backup
            | Service::Client
            | Service::Added(_) => drop(inbound),
        }
    }

    fn timer(&mut self, timer: Timer, step: &mut Step) {
        // A timer that was set again meanwhile fires at its new time instead.
        let due = self.timers.get(&timer).copied();
        if due.is_none_or(|due| due > micros(self.now().0)) {
            return;
        }
        self.timers.remove(&timer);
        match timer {
            Timer::Coordinator(index) => self.coordinator(index, kula_coordinator::machine::Event::Woken, step),
            Timer::Gossip => self.gossip(kula_gossip::machine::Event::Tick, step),
            Timer::Handoff => self.hints_wake(step),
            Timer::Streaming => self.streaming(kula_streaming::machine::Event::Tick, step),
            Timer::Link(address) => self.link_tick(&address, step),
            Timer::Session(connection) => self.session_tick(connection, step),
            Timer::RingWake(_) => self.ring(kula_ring::Event::Woken, step),
            Timer::CatalogWake(_) => self.catalog(kula_catalog::Event::Woken, step),
        }
    }

    /// One timer of a kind: an earlier one stays and fires too early, which costs nothing.
    fn arm(&mut self, timer: Timer, at: Mono, step: &mut Step) {
        let (now, at) = (micros(self.now().0), micros(at.0));
        let at = at.max(now + 1);
        if self.timers.get(&timer).is_some_and(|armed| *armed <= at && *armed > now) {
            return;
        }
        self.timers.insert(timer.clone(), at);
        step.later.push((at - now, Message::Timer(timer)));
    }

    /// A timer that fires once, beside others of its kind.
    fn wake_after(&mut self, after: std::time::Duration, timer: fn(u64) -> Timer, step: &mut Step) {
        self.timer_numbers += 1;
        self.arm(timer(self.timer_numbers), self.now().after(after), step);
    }

    /// Index of the coordinator that a key is handed to.
    pub fn coordinator_of(&self, key: &kula_types::PartitionKey) -> usize {
        kula_coordinator::machine::coordinator_of(self.ring.token(key), self.coordinators.len())
    }

    fn reaches(&self, node: NodeId) -> bool {
        kula_coordinator::reaches(&self.membership, node, self.peers.link_state(node).as_ref())
    }

    fn request_for_shard(&self, token: kula_types::Token, request: ReplicaRequest) -> Message {
        let shard = usize::from(self.sharding.shard_of(token));
        Message::Replica { shard, batch: ReplicaBatch { requests: vec![request] } }
    }

    /// A link came up or went down: its subscribers hear of it.
    fn tell_link_event(&mut self, event: &LinkEvent) {
        self.post.message(kula_gossip::machine::Event::from(event));
        self.post.messages(kula_ring::Event::of_link(event));
        self.post.message(Message::HintsLook { target: event.node() });
    }

    /// Passes an event of gossip to its subscribers.
    fn tell_gossip_event(&mut self, event: GossipEvent) {
        let post = &self.post;
        post.messages(MemberTracker::may_change(&event).then_some(Message::Members));
        post.messages(self.values.ring.is_urgent(&event).then_some(Message::RingLook));
        if let Some(node) = kula_coordinator::suspect_of(&event) {
            for index in 0..self.coordinators.len() {
                let event = Box::new(kula_coordinator::machine::Event::Suspected { node });
                post.message(Message::Coordinator { index, event });
            }
        }
        post.messages(kula_handoff::service::target_of(&event).map(|target| Message::HintsLook { target }));
        post.messages(kula_catalog::Event::of_gossip(&event));
        post.messages(kula_ring::Event::of_gossip(&event, &self.membership));
        if let GossipEvent::PeerDown { node } = event {
            self.post.seen(Observation::Down { node });
        }
    }
}

/// A number from 0 to 1.
#[allow(clippy::cast_precision_loss, reason = "a random number")]
fn roll(random: &mut Random) -> f64 {
    (random.next() >> 11) as f64 / (1u64 << 53) as f64
}

fn fence(step: &mut Step, cause: impl std::fmt::Display) {
    step.outs.push(Out::Fence { cause: cause.to_string() });
}
