//! The streaming actor: passes rings, peers' messages, storage's answers and ticks to the machine, and carries out its
//! effects.

use crate::{
    apply,
    arrived::Arrived,
    bulk::{self, MutationIds},
    clean_up::Flushed,
    conductor::{MemberView, is_away},
    inbound::event_of,
    intake::{self, Ticket},
    leftovers::Probe,
    limits,
    machine::{Effect, Event, Machine, PageId, View},
    metrics::Metrics,
    source::{ShardRead, Within},
    sstables::{Copied, Failure, Movers, NodeHost, Offers},
};
use actix::prelude::{Actor, AsyncContext, Handler, WrapFuture};
use kula_actor::{
    ActorRef, ActorThread, ChildSpec, KulaContext, Lost, MailboxConfig, Message, OnPanic, Registry, Reply, Snapshot,
    Subscriber, child, supervised,
};
use kula_catalog::SchemaHandle;
use kula_clock::{Clock, Entropy};
use kula_disk::{Disk, atomic::StateError};
use kula_gossip::{Gossip, Membership};
use kula_handoff::{Handoff, HintCounts, route::OwnHint};
use kula_placement::Phase;
use kula_replica::{ReplicaRequest, Replicas};
use kula_ring::{Commit, Pull, RingActor, RingChanged, RingHandle};
use kula_storage::{CleanUp, Flush, FlushReport, RangePage, StorageError, StorageHandles};
use kula_transport::{InboundBatch, LinkState, Peers, TransportError};
use kula_types::{Mono, NodeId, Token, span::millis};
use kula_wire::{
    Service, Verb,
    verbs::streaming::{AskForeground, AskReport, FetchFromPart, FetchWithin, Fetched, Report},
};
use slog::Logger;
use std::{
    collections::BTreeMap,
    rc::Rc,
    sync::{Arc, OnceLock},
};

/// The members' progress in the current transfer, as reported to this node. Empty if there is no transfer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TransferView {
    pub members: BTreeMap<NodeId, MemberView>,
    pub start: Option<TransferStart>,
}

/// The time when this node first knew of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TransferStart {
    /// As in `Transfer::begun`.
    pub begun: u64,
    pub at: Mono,
}

pub type TransferHandle = Snapshot<TransferView>;

/// Answers `true` once the node's open requests have ended. Coordinators are a layer above this crate, and set it later.
pub type DrainRequests = Arc<OnceLock<Box<dyn Fn(Reply<bool>) + Send + Sync>>>;

/// The parts of a node that streaming needs.
#[derive(Clone)]
pub struct Spawn {
    pub me: NodeId,
    pub disk: Arc<dyn Disk>,
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    pub ring: RingHandle,
    pub ring_actor: ActorRef<RingActor>,
    pub schema: SchemaHandle,
    pub gossip: Gossip,
    pub peers: Peers,
    pub storage: StorageHandles,
    pub replicas: Replicas,
    pub handoff: Handoff,
    pub drain_requests: DrainRequests,
    pub registry: Registry,
    pub log: Logger,
}

pub struct StreamingActor {
    parts: Spawn,
    machine: Machine,
    movers: Movers,
    offers: Rc<Offers>,
    membership: Snapshot<Membership>,
    hints: Snapshot<HintCounts>,
    view: TransferHandle,
    start: Option<TransferStart>,
    /// Time of the next log line about the progress.
    next_log: Mono,
    metrics: Metrics,
    ids: MutationIds,
}

/// Drops all keys outside of this node's ranges, however few they are.
#[derive(Message)]
#[rtype(result = "()")]
pub struct CleanUpExactly;

/// An event that returns to the machine through the mailbox.
#[derive(Message)]
#[rtype(result = "()")]
struct MachineEvent(Event);

/// Creates the actor `streaming`, and the view of the transfer under way. Its thread syncs a small file now and then.
pub fn spawn(
    parts: Spawn,
    movers: Movers,
    thread: ActorThread,
    registry: &Registry,
) -> Result<(ActorRef<StreamingActor>, TransferHandle, ChildSpec), StateError> {
    // An unreadable state file must stop the start, not a later restart of the actor.
    Arrived::load(&*parts.disk)?;
    let view = Snapshot::new(Arc::default());
    let published = view.clone();
    let mailbox = MailboxConfig { cap: limits::MAILBOX };
    let (peers, handoff) = (parts.peers.clone(), parts.handoff.clone());
    let (handle, child) = child(registry, "streaming", mailbox, OnPanic::Restart, thread, move || {
        StreamingActor::new(parts.clone(), movers.clone(), published.clone())
    });
    peers.register(Service::Streaming, Subscriber::from(&handle));
    handoff.serve_own(Subscriber::from(&handle));
    Ok((handle, view, child))
}

impl StreamingActor {
    fn new(parts: Spawn, movers: Movers, view: TransferHandle) -> StreamingActor {
        let arrived = Arrived::load(&*parts.disk).unwrap_or_default();
        let metrics = Metrics::new(&parts.registry);
        let mut machine =
            Machine::with_pieces(parts.me, parts.storage.sharding(), parts.ring.load(), arrived, Some(movers.rules));
        machine.pace_by(parts.registry.pacer().clone());
        // Without entropy the ids may repeat those of an earlier actor. These ids are in no chain, so a repetition
        // would show in logs only.
        let actor = kula_types::Actor::of(parts.me, parts.entropy.draw().unwrap_or_default());
        let (membership, hints) = (parts.gossip.membership(), parts.handoff.counts());
        StreamingActor {
            offers: Offers::new(Rc::new(NodeHost(parts.clone()))),
            movers,
            parts,
            machine,
            membership,
            hints,
            view,
            start: None,
            next_log: Mono::default(),
            metrics,
            ids: MutationIds::new(actor),
        }
    }

    fn run(&mut self, event: Event, ctx: &mut KulaContext<Self>) {
        // The state comes first: a confirmation says nothing about a schema that was loaded before it.
        let schema_state = self.parts.replicas.schema_state();
        let (membership, schema, hints) = (self.membership.load(), self.parts.schema.load(), self.hints.load());
        let peers = &self.parts.peers;
        let view = View {
            now: self.parts.clock.mono(),
            schema: &schema,
            schema_state,
            ring_version: self.parts.ring.peek().version,
            hints: &hints,
            foreground: self.parts.registry.pacer().foreground(),
            reaches: &|node| matches!(peers.link_state(node), Some(LinkState::Up { .. })),
            is_down: &|node| is_away(&self.parts.ring.peek(), &membership, node),
        };
        let mut effects = Vec::new();
        self.machine.votes_moved_through = self.parts.replicas.votes().moved_through();
        // The flag is read second, because a sweep skips unreadable Paxos state only after the flag is set.
        self.machine.has_lost_votes = self.parts.replicas.votes().are_lost();
        self.machine.stored_bytes = self.parts.storage.stored_bytes();
        self.machine.restoring = self.parts.replicas.restoring().load();
        self.machine.set_rate(self.parts.registry.rates().streaming.get());
        self.machine.step(view, event, &mut effects);
        effects.into_iter().for_each(|effect| self.carry_out(effect, ctx));
        let begun = self.parts.ring.peek().transfer.as_ref().map(|transfer| transfer.begun);
        if self.start.map(|start| start.begun) != begun {
            self.log_change(begun);
            self.start = begun.map(|begun| TransferStart { begun, at: self.parts.clock.mono() });
        }
        let next = TransferView { members: self.machine.members().clone(), start: self.start };
        if **self.view.peek() != next {
            self.view.store(Arc::new(next));
        }
    }

    /// Logs that a transfer began or ended, and how long it took.
    fn log_change(&self, begun: Option<u64>) {
        let log = &self.parts.log;
        if let Some(start) = self.start {
            let seconds = self.parts.clock.mono().since(start.at).as_secs();
            slog::info!(log, "the data has moved"; "event" => "transfer_ended", "begun" => start.begun, "seconds" => seconds);
        }
        if let Some(begun) = begun {
            let ring = self.parts.ring.load();
            let names = |nodes: &[NodeId]| {
                let name = |node: &NodeId| ring.name_of(*node);
                nodes.iter().map(name).collect::<Vec<_>>().join(" ")
            };
            let transfer = ring.transfer.as_ref();
            let (joining, leaving) = transfer.map_or((String::new(), String::new()), |transfer| {
                (names(&transfer.joining), names(&transfer.leaving))
            });
            slog::info!(log, "data moves to other owners"; "event" => "transfer_begun", "begun" => begun,
                "joining" => joining, "leaving" => leaving);
        }
    }

    /// Logs how far this node is, while there is a transfer.
    fn log_progress(&mut self) {
        let now = self.parts.clock.mono();
        let ring = self.parts.ring.load();
        let Some(transfer) = ring.transfer.as_ref().filter(|_| now >= self.next_log) else { return };
        self.next_log = now.after(limits::LOG_EVERY);
        let left = transfer.phases.iter().filter(|phase| **phase != Phase::New).count();
        let own = self.machine.members().get(&self.parts.me).and_then(|view| view.progress.as_ref());
        let (bytes, cause) = own.map_or((0, ""), |own| (own.bytes, own.cause.as_str()));
        let elapsed_ms = self.start.map_or(0, |start| millis(now.since(start.at)));
        let bytes_s = bytes.saturating_mul(1_000).checked_div(elapsed_ms).unwrap_or(0);
        let bytes_left = self.machine.bytes_left();
        slog::info!(self.parts.log, "data moves"; "event" => "transfer_progress", "begun" => transfer.begun,
            "partitions_left" => left, "fetched_bytes" => bytes, "total_bytes" => bytes_left.map(|rest| bytes + rest),
            "bytes_s" => bytes_s, "left_s" => bytes_left.and_then(|rest| rest.checked_div(bytes_s)), "cause" => cause);
    }

    fn carry_out(&mut self, effect: Effect, ctx: &mut KulaContext<Self>) {
        match effect {
            Effect::Fetch { ticket, from, fetch, within: None } => self.fetch(ticket, from, &fetch, ctx),
            Effect::Fetch { ticket, from, fetch, within: Some(Within::Row(row)) } => {
                self.fetch(ticket, from, &FetchWithin { fetch, from: row }, ctx);
            }
            Effect::Fetch { ticket, from, fetch, within: Some(Within::Part(start)) } => {
                self.fetch(ticket, from, &FetchFromPart { fetch, from: start }, ctx);
            }
            Effect::FetchRest { ticket, from, rest } => self.fetch(ticket, from, &rest, ctx),
            Effect::AskSizes { ticket, from, ask } => {
                let reply = back(ctx, move |answer: Result<Result<_, TransportError>, Lost>| {
                    Event::Intake(intake::Event::Sized { ticket, sizes: answer.ok().and_then(Result::ok) })
                });
                self.parts.peers.ask(from, &ask, self.parts.clock.mono().after(limits::SIZES_TIMEOUT), reply);
            }
            Effect::Copy { ticket, piece, control } => {
                let reply = back(ctx, move |answer: Result<Result<Copied, Failure>, Lost>| {
                    let failure = answer.map_or(Some(Failure::silent()), Result::err);
                    Event::Intake(intake::Event::Copied { ticket, failure })
                });
                self.movers.copy(piece, control, reply);
            }
            Effect::Compare { ticket, piece, control } => {
                let reply = back(ctx, move |outcome| {
                    Event::Intake(intake::Event::Compared { ticket, outcome: outcome.unwrap_or(Err(String::new())) })
                });
                self.movers.compare(crate::sstables::CompareCopy { piece, control, reply });
            }
            Effect::Apply { ticket, rows, ring_version } => {
                // The intake has kept the rate for these rows. Pieces get what they leave of it.
                self.parts.registry.rates().streaming.spend(self.parts.clock.mono(), self.metrics.fetched(&rows));
                let reply = back(ctx, move |answer: Result<(Ticket, bool), Lost>| {
                    let is_durable = answer.is_ok_and(|(_, is_durable)| is_durable);
                    Event::Intake(intake::Event::Applied { ticket, is_durable })
                });
                let deadline = self.parts.clock.mono().after(limits::FETCH_TIMEOUT);
                let requests = apply::requests(ticket, rows, ring_version, deadline, || self.ids.mint(), reply);
                self.apply(requests);
            }
            Effect::Store(arrived) => {
                let is_durable = match arrived.store(&*self.parts.disk) {
                    Ok(()) => true,
                    Err(error) => {
                        slog::warn!(self.parts.log, "the progress of a transfer could not be stored: {error}";
                            "event" => "streaming_not_stored");
                        false
                    }
                };
                self.run(Event::Intake(intake::Event::Stored { is_durable }), ctx);
            }
            Effect::Wake { after } => {
                ctx.run_later(after, |actor, ctx| actor.run(Event::Woken, ctx));
            }
            Effect::Settle { version } => {
                let reply = back(ctx, move |all| Event::Settled { version, is_settled: all == Ok(true) });
                self.parts.replicas.settle(reply);
            }
            Effect::Read { page, read } => self.read(page, read, ctx),
            Effect::Probe(probe) => self.probe(probe, ctx),
            Effect::AskReport { node } => self.ask_report(node, ctx),
            Effect::AskSchema { ticket, from, page } => self.ask_schema(ticket, from, page, ctx),
            Effect::DrainRequests { begun } => self.drain_requests(begun, ctx),
            Effect::PullRing { from } => drop(self.parts.ring_actor.tell(Pull { from })),
            Effect::Commit { change } => {
                let log = self.parts.log.clone();
                let reply = back(ctx, move |answer: Result<Result<_, kula_ring::RingError>, Lost>| {
                    if let Ok(Err(error)) = answer {
                        slog::warn!(log, "the transfer waits: {error}"; "event" => "transfer_waits");
                    }
                    Event::Committed
                });
                // A refused message is answered as lost, and the next tick tries again.
                drop(self.parts.ring_actor.tell(Commit { change, reply }));
            }
            Effect::Flush { shard, ring_version } => {
                let reply = back(ctx, move |answer: Result<Result<FlushReport, StorageError>, Lost>| {
                    let generation = answer.ok().and_then(Result::ok).map(|report| report.generation);
                    Event::Flushed(Flushed { shard, ring_version, generation })
                });
                // A refused message is answered as lost, and a later tick tries again.
                drop(self.parts.storage.shards[usize::from(shard)].tell(Flush { reply }));
            }
            Effect::CleanUp { shard, owned } => {
                // The bound is ignored, because this is sent once after a flush. The send fails only while the node stops.
                drop(self.parts.storage.shards[usize::from(shard)].tell_forced(CleanUp { owned }));
            }
        }
    }

    fn ask_report(&self, node: NodeId, ctx: &KulaContext<Self>) {
        let reply = back(ctx, move |answer: Result<Result<Report, TransportError>, Lost>| Event::Reported {
            node,
            report: answer.ok().and_then(Result::ok),
        });
        self.parts.peers.ask(node, &AskReport, self.parts.clock.mono().after(limits::PROGRESS_TIMEOUT), reply);
    }

    fn ask_schema(&self, ticket: Ticket, from: NodeId, page: Fetched, ctx: &KulaContext<Self>) {
        let reply = back(ctx, move |answer: Result<Result<Report, TransportError>, Lost>| {
            let schema = answer.ok().and_then(|report| report.ok()?.schema);
            Event::SourceSchema { ticket, page, schema }
        });
        self.parts.peers.ask(from, &AskReport, self.parts.clock.mono().after(limits::PROGRESS_TIMEOUT), reply);
    }

    fn drain_requests(&self, begun: u64, ctx: &KulaContext<Self>) {
        let counted = back(ctx, move |answer: Result<Option<NodeId>, Lost>| Event::RequestsDrained {
            begun,
            is_drained: answer.is_ok(),
        });
        let handoff = self.parts.handoff.clone();
        // Hand-off publishes its counts before it answers. A dropped reply makes the next tick try again.
        let ended = Reply::new(move |has_ended| {
            if has_ended == Ok(true) {
                handoff.find_owed(counted);
            }
        });
        match self.parts.drain_requests.get() {
            Some(drain) => drain(ended),
            None => ended.send(true),
        }
    }

    fn fetch<V: Verb<Answer = Fetched>>(&self, ticket: Ticket, from: NodeId, fetch: &V, ctx: &KulaContext<Self>) {
        let reply = back(ctx, move |answer: Result<Result<Fetched, TransportError>, Lost>| {
            Event::Intake(intake::Event::Fetched { ticket, answer: answer.ok().and_then(Result::ok) })
        });
        self.parts.peers.ask(from, fetch, self.parts.clock.mono().after(limits::FETCH_TIMEOUT), reply);
    }

    fn apply(&self, requests: Vec<(Token, ReplicaRequest)>) {
        let batches = bulk::by_shard(requests, |token| self.parts.replicas.index_of(token));
        batches.into_iter().for_each(|(index, requests)| self.parts.replicas.submit(index, requests));
    }

    fn read(&self, page: PageId, read: ShardRead, ctx: &KulaContext<Self>) {
        let reply = back(ctx, move |read: Result<Result<RangePage, StorageError>, Lost>| Event::Read {
            page,
            outcome: read.unwrap_or(Err(StorageError::ShuttingDown)),
        });
        let (shard, read) = (read.shard, read.request(kula_storage::limits::RANGE_PARTITIONS_MAX, reply));
        if let Err(back) = self.parts.storage.shards[usize::from(shard)].try_tell(read) {
            back.message.refuse(&back.error);
        }
    }

    fn probe(&self, probe: Probe, ctx: &KulaContext<Self>) {
        let reply =
            back(ctx, move |read| Event::Probed { probe, outcome: read.unwrap_or(Err(StorageError::ShuttingDown)) });
        // A refused message is answered as lost, and the next tick tries again.
        drop(self.parts.storage.shards[usize::from(probe.shard)].tell(probe.request(reply)));
    }

    fn tick(&mut self, ctx: &mut KulaContext<Self>) {
        self.run(Event::Tick, ctx);
        self.log_progress();
        ctx.run_later(self.parts.clock.mono().until_tick(limits::TICK), Self::tick);
    }
}

/// A reply that returns its answer to the machine.
fn back<T: Send + 'static>(
    ctx: &KulaContext<StreamingActor>,
    event: impl FnOnce(Result<T, Lost>) -> Event + Send + 'static,
) -> Reply<T> {
    let handle = ctx.actor_ref().clone();
    // The mailbox's bound is ignored, because few requests are open. The send fails only while the node stops.
    Reply::new(move |answer| drop(handle.tell_forced(MachineEvent(event(answer)))))
}

impl Actor for StreamingActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.tick(ctx);
    }
}

supervised!(StreamingActor);

impl Handler<MachineEvent> for StreamingActor {
    type Result = ();

    fn handle(&mut self, MachineEvent(event): MachineEvent, ctx: &mut Self::Context) {
        self.run(event, ctx);
    }
}

impl Handler<RingChanged> for StreamingActor {
    type Result = ();

    fn handle(&mut self, RingChanged(ring): RingChanged, ctx: &mut Self::Context) {
        self.run(Event::Ring(ring), ctx);
    }
}

impl Handler<CleanUpExactly> for StreamingActor {
    type Result = ();

    fn handle(&mut self, CleanUpExactly: CleanUpExactly, ctx: &mut Self::Context) {
        self.run(Event::CleanUpExactly, ctx);
    }
}

impl Handler<OwnHint> for StreamingActor {
    type Result = ();

    fn handle(&mut self, hint: OwnHint, _: &mut Self::Context) {
        let ring_version = self.parts.ring.peek().version;
        self.apply(vec![apply::own_request(hint, ring_version, self.parts.clock.mono())]);
    }
}

impl Handler<InboundBatch> for StreamingActor {
    type Result = ();

    fn handle(&mut self, InboundBatch { frames }: InboundBatch, ctx: &mut Self::Context) {
        if frames.iter().any(|frame| frame.verb == AskForeground::CODE) {
            self.parts.registry.pacer().asked(self.parts.clock.mono());
        }
        for frame in frames {
            match self.offers.serve(frame) {
                Ok(task) => task.into_iter().for_each(|task| _ = ctx.spawn(task.into_actor(self))),
                Err(other) => event_of(*other).into_iter().for_each(|event| self.run(event, ctx)),
            }
        }
    }
}
