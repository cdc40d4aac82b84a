//! The coordinator's shell, which decides nothing: it connects the machine with the mailbox, replicas, peers and
//! clients.
//!
//! The actor owns no data, so it restarts after a panic. Each start draws a new actor id, so that no dot is minted
//! twice. Clients of requests that were open learn that their outcome is unknown. The sends of one mailbox poll become
//! one batch for each shard and peer.

use crate::{
    announcing::Announcements,
    config::{CoordinatorConfig, RetryBudget},
    error::CoordinatorError,
    events::Operation,
    inbox::Inbox,
    limits,
    machine::{Effect, Event, HintAnswer, Machine, ReplicaAnswer, Tag, View, coordinator_of, index_of},
    messages::{IndexSearch, KeyRead, KeyWrite, KeysScan, ReadForm, RowsScan, ScanPosition},
    metrics::Metrics,
    pauses::Pauses,
    peers::PeerSender,
    remote::suspect_of,
    submitted,
    table_usage::TableUsage,
};
use actix::prelude::{Actor, AsyncContext, Handler, SpawnHandle};
use kula_actor::{
    ActorRef, ActorThread, ChildSpec, FanIn, KulaContext, Latencies, Lost, MailboxConfig, MailboxError, OnPanic,
    Pending, Registry, Reply, Subscriber, Tunables, child, supervised,
};
use kula_catalog::{CatalogActor, Command, SchemaHandle, Submit};
use kula_clock::{Clock, Entropy, Hlc};
use kula_fault::{Site, buggify};
use kula_gossip::{Gossip, GossipEvent};
use kula_handoff::{Handoff, HandoffError, Kept, StoreHint};
use kula_replica::{ReplicaRequest, Replicas, ResponseReply};
use kula_resources::{PartitionLimit, Turns};
use kula_ring::{RingActor, RingHandle};
use kula_schema::Table;
use kula_types::{Actor as Minting, Map, Mono, NodeId, PartitionKey, Timestamp, Token};
use kula_usage::Access;
use std::{
    mem,
    sync::{Arc, OnceLock},
    time::Duration,
};

pub struct CoordinatorActor {
    usage: TableUsage,
    machine: Machine,
    parts: Parts,
    inbox: Arc<Inbox>,
    /// An empty buffer, which takes turns with that of the inbox, so that neither grows anew for each batch.
    spare_answers: Vec<Event>,
    effects: Vec<Effect>,
    /// By replica: the batch of the current mailbox poll.
    batches: Vec<Vec<ReplicaRequest>>,
    to_peers: Map<NodeId, Vec<(Token, ReplicaRequest)>>,
    to_handoff: Vec<StoreHint>,
    /// The only timer, and the time at which it fires.
    timer: Option<(Mono, SpawnHandle)>,
    pauses: Pauses,
    announcements: Announcements,
}

/// The parts that a coordinator keeps across restarts.
#[derive(Clone)]
struct Parts {
    me: NodeId,
    ring: RingHandle,
    schema: SchemaHandle,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    replicas: Replicas,
    peers: Arc<dyn PeerSender>,
    handoff: Handoff,
    ring_actor: ActorRef<RingActor>,
    catalog: ActorRef<CatalogActor>,
    siblings: Siblings,
    retry_budget: RetryBudget,
    tunables: Arc<Tunables>,
    metrics: Metrics,
    log: slog::Logger,
}

/// All coordinators of the node, this one included. One of them receives gossip's events and forwards them to all.
type Siblings = Arc<OnceLock<Arc<[ActorRef<CoordinatorActor>]>>>;

/// The parts of a node that its coordinators need.
pub struct Spawn {
    pub me: NodeId,
    pub ring: RingHandle,
    pub schema: SchemaHandle,
    pub hlc: Arc<Hlc>,
    pub clock: Arc<dyn Clock>,
    /// The source of actor ids.
    pub entropy: Arc<dyn Entropy>,
    pub replicas: Replicas,
    pub peers: Arc<dyn PeerSender>,
    /// Keeps hints for owners that miss a write.
    pub handoff: Handoff,
    /// Reports suspected nodes.
    pub gossip: Gossip,
    /// Fetches a newer ring from a node that has it.
    pub ring_actor: ActorRef<RingActor>,
    /// Fetches a newer seal, which is part of the schema.
    pub catalog: ActorRef<CatalogActor>,
    /// The thread of each coordinator.
    pub threads: Vec<ActorThread>,
    pub mailbox: MailboxConfig,
    pub config: CoordinatorConfig,
    /// Gets the latency of each read and write, to which transfers yield.
    pub latencies: Latencies,
    pub log: slog::Logger,
}

/// The coordinators of a node.
#[derive(Clone)]
pub struct Coordinators {
    me: NodeId,
    peers: Arc<dyn PeerSender>,
    handles: Arc<[ActorRef<CoordinatorActor>]>,
    replicas: Replicas,
    ring: RingHandle,
    schema: SchemaHandle,
    clock: Arc<dyn Clock>,
    config: CoordinatorConfig,
    tunables: Arc<Tunables>,
    registry: Registry,
    metrics: Metrics,
}

/// Announces that `Inbox` has answers.
#[derive(actix::Message)]
#[rtype(result = "()")]
struct AnswersArrived;

/// Gossip suspects this node.
#[derive(actix::Message)]
#[rtype(result = "()")]
struct Suspected(NodeId);

/// As `Coordinators::avoided`.
#[derive(actix::Message)]
#[rtype(result = "()")]
struct GetAvoided(Reply<Vec<NodeId>>);

/// As `Event::Barrier`.
#[derive(actix::Message)]
#[rtype(result = "()")]
struct Barrier(Reply<()>);

/// Announces that the node is stopping: answered writes that some owner lacks become hints.
#[derive(actix::Message)]
#[rtype(result = "()")]
struct Drain;

/// Creates the actors at paths `coordinator/i`.
pub fn spawn(spawn: Spawn, registry: &Registry) -> (Coordinators, Vec<ChildSpec>) {
    let Spawn { me, ring, schema, hlc, clock, entropy, replicas, peers, handoff, gossip, ring_actor, .. } = spawn;
    let Spawn { catalog, threads, mailbox, config, latencies, log, .. } = spawn;
    assert!(!threads.is_empty(), "a node has a coordinator");
    let bounds = crate::machine::Bounds::within(&registry.memory().coordinator, threads.len());
    let siblings = Siblings::default();
    let metrics = Metrics::new(registry, latencies.clone(), "coordinator/0");
    let each = |(index, thread): (usize, ActorThread)| {
        let path: Arc<str> = format!("coordinator/{index}").into();
        let parts = Parts {
            me,
            ring: ring.clone(),
            schema: schema.clone(),
            clock: Arc::clone(&clock),
            entropy: Arc::clone(&entropy),
            replicas: replicas.clone(),
            peers: Arc::clone(&peers),
            handoff: handoff.clone(),
            ring_actor: ring_actor.clone(),
            catalog: catalog.clone(),
            siblings: Arc::clone(&siblings),
            retry_budget: config.retry_budget,
            tunables: registry.tunables().clone(),
            metrics: Metrics::new(registry, latencies.clone(), &path),
            log: log.new(slog::o!("actor" => path.to_string())),
        };
        let (hlc, name, meters) = (Arc::clone(&hlc), Arc::clone(&path), registry.clone());
        let (handle, spec) = child(registry, &path, mailbox, OnPanic::Restart, thread, move || CoordinatorActor {
            usage: TableUsage::new(&meters, parts.clock.clone()),
            machine: Machine::new(
                Arc::clone(&name),
                Arc::clone(&hlc),
                Minting::of(parts.me, draw(&*parts.entropy)),
                draw(&*parts.entropy),
            )
            .with_retry_budget(parts.retry_budget)
            .within(&meters.memory().coordinator)
            .with_bounds(bounds),
            batches: (0..parts.replicas.count()).map(|_| Vec::new()).collect(),
            parts: parts.clone(),
            inbox: Arc::new(Inbox::new(meters.memory().coordinator_answers.clone())),
            spare_answers: Vec::new(),
            effects: Vec::new(),
            to_peers: Map::default(),
            to_handoff: Vec::new(),
            timer: None,
            pauses: Pauses::default(),
            announcements: Announcements::default(),
        });
        let stopping = handle.clone();
        let spec = spec.drain(move || async move { stopping.ask_forced(Drain).await.unwrap_or_default() });
        (handle, spec)
    };
    let (handles, specs): (Vec<_>, Vec<_>) = threads.into_iter().enumerate().map(each).unzip();
    gossip.subscribe(Subscriber::from(&handles[0]));
    let handles: Arc<[_]> = handles.into();
    assert!(siblings.set(Arc::clone(&handles)).is_ok(), "set once");
    let (tunables, registry) = (registry.tunables().clone(), registry.clone());
    (Coordinators { me, peers, handles, replicas, ring, schema, clock, config, tunables, registry, metrics }, specs)
}

impl Coordinators {
    /// The ring in force, as the coordinators see it.
    pub fn ring(&self) -> &RingHandle {
        &self.ring
    }

    pub fn schema(&self) -> &SchemaHandle {
        &self.schema
    }

    pub fn clock(&self) -> &dyn Clock {
        &*self.clock
    }

    /// A meter of tables for another actor that serves clients.
    pub fn table_usage(&self, registry: &Registry) -> TableUsage {
        TableUsage::new(registry, self.clock.clone())
    }

    /// The turns that front ends take for their clients' requests.
    #[inline]
    pub fn turns(&self) -> &Turns {
        self.registry.turns()
    }

    #[inline]
    pub fn has_partition_limits(&self) -> bool {
        self.registry.partition_limits().has_any()
    }

    /// Counts a client's request for a partition, or returns the guardrail that refuses it.
    #[inline]
    pub fn admit_partition(&self, table: &Table, key: &PartitionKey) -> Result<(), PartitionLimit> {
        if !self.has_partition_limits() {
            return Ok(());
        }
        let limits = self.registry.partition_limits();
        limits.admit(table.keyspace.as_str(), table.name.as_str(), self.ring.peek().token(key), self.clock.mono())
    }

    /// Asks each coordinator for the replicas that its reads avoid. A busy one drops the question.
    pub fn avoided(&self) -> Vec<Pending<Vec<NodeId>>> {
        let ask = |handle: &ActorRef<CoordinatorActor>| {
            let (reply, answer) = Reply::pair();
            drop(handle.tell(GetAvoided(reply)));
            answer
        };
        self.handles.iter().map(ask).collect()
    }

    /// The configuration of the node's start. An operator may have changed its timeouts since.
    pub fn config(&self) -> &CoordinatorConfig {
        &self.config
    }

    /// The timeout in force for a read whose client gives none.
    #[inline]
    pub fn read_timeout(&self) -> Duration {
        self.tunables.read_timeout.get().unwrap_or(self.config.read_timeout)
    }

    /// The timeout in force for a write whose client gives none.
    #[inline]
    pub fn write_timeout(&self) -> Duration {
        self.tunables.write_timeout.get().unwrap_or(self.config.write_timeout)
    }

    /// Whether this node reaches a majority of a key's replicas now.
    pub fn reaches_quorum(&self, table: &Table, key: &PartitionKey) -> bool {
        self.reaches_most(table, key, |_| true)
    }

    /// As `reaches_quorum`, among the replicas in this node's data centre.
    pub fn reaches_local_quorum(&self, table: &Table, key: &PartitionKey) -> bool {
        let ring = self.ring.peek();
        let dc = |node| ring.node(node).map(|node| &node.dc);
        self.reaches_most(table, key, |owner| dc(*owner) == dc(self.me))
    }

    /// Whether the table has replicas in this node's data centre.
    pub fn has_local_replicas(&self, table: &Table) -> bool {
        let ring = self.ring.peek();
        ring.settings(&table.keyspace).zip(ring.node(self.me)).is_none_or(|(settings, me)| settings.rf_in(&me.dc) > 0)
    }

    pub fn reaches(&self, node: NodeId) -> bool {
        node == self.me || self.peers.reaches(node)
    }

    /// Refuses a level that the key's replicas within reach cannot meet without fallbacks.
    pub fn check_available(
        &self,
        table: &Arc<Table>,
        key: &PartitionKey,
        level: kula_types::Consistency,
    ) -> Result<(), CoordinatorError> {
        self.with_view(|view| crate::plan::Plan::strict(view, table.clone(), key.clone(), level).map(drop))
    }

    /// As `check_available`, with the fallbacks that a write may use.
    pub fn check_writable(
        &self,
        table: &Arc<Table>,
        key: &PartitionKey,
        level: kula_types::Consistency,
    ) -> Result<(), CoordinatorError> {
        self.with_view(|view| crate::plan::Plan::new(view, table.clone(), key.clone(), level).map(drop))
    }

    fn with_view<T>(&self, read: impl FnOnce(&View<'_>) -> T) -> T {
        let (ring, schema, reaches) = (self.ring.peek(), self.schema.peek(), |node| self.peers.reaches(node));
        let (now, wall) = (self.clock.mono(), self.clock.wall());
        read(&View { now, wall, me: self.me, ring: &ring, schema: &schema, reaches: &reaches })
    }

    fn reaches_most(&self, table: &Table, key: &PartitionKey, counts: impl Fn(&NodeId) -> bool) -> bool {
        let ring = self.ring.peek();
        ring.settings(&table.keyspace).is_none_or(|settings| {
            let mut owners = ring.owners(settings, ring.token(key)).owners;
            owners.retain(counts);
            let mut reached = owners.iter().filter(|owner| **owner == self.me || self.peers.reaches(**owner));
            reached.nth(owners.len() / 2).is_some()
        })
    }

    /// Counts a request that a front end refused before any coordinator saw it.
    pub fn count_refused(&self, operation: Operation) {
        self.metrics.count_refused(operation);
    }

    /// Answers `true` once all requests that were submitted before have ended, with their hints and repairs; `false` if a
    /// coordinator has restarted.
    pub fn drain(&self, reply: Reply<bool>) {
        let all = FanIn::new(reply);
        for handle in &*self.handles {
            // Past the mailbox's bound, because a round of the seal asks for it twice.
            drop(handle.tell_forced(Barrier(all.reply(|()| true))));
        }
    }

    /// Hands a write to the coordinator of its key. The write's reply carries the answer or the refusal.
    pub fn write_key(&self, write: KeyWrite) {
        let message = submitted::Write { at: self.clock.mono(), write: Box::new(write) };
        if let Err(refused) = self.handle_of(&message.write.key).try_tell(message) {
            refused.message.write.reply.send(Err(refusal(refused.error)));
        }
    }

    /// As `write_key`.
    pub fn read_key(&self, read: KeyRead) {
        let message = submitted::Read { at: self.clock.mono(), read: Box::new(read) };
        if let Err(refused) = self.handle_of(&message.read.key).try_tell(message) {
            refused.message.read.refuse(refusal(refused.error));
        }
    }

    /// As `write_key`. First pages of a table are spread over the coordinators by submission time.
    pub fn list_keys(&self, scan: KeysScan) {
        let message = submitted::Scan { at: self.clock.mono(), scan };
        let handle = message.scan.after.as_ref().map_or_else(|| self.handle_at(message.at), |key| self.handle_of(key));
        if let Err(refused) = handle.try_tell(message) {
            refused.message.scan.reply.send(Err(refusal(refused.error)));
        }
    }

    /// As `list_keys`.
    pub fn list_rows(&self, scan: RowsScan) {
        let message = submitted::ScanRows { at: self.clock.mono(), scan };
        let handle = match &message.scan.from {
            ScanPosition::From(_) => self.handle_at(message.at),
            ScanPosition::After(key) | ScanPosition::Within { key, .. } => self.handle_of(key),
        };
        if let Err(refused) = handle.try_tell(message) {
            refused.message.scan.reply.send(Err(refusal(refused.error)));
        }
    }

    /// As `list_keys`.
    pub fn search(&self, search: IndexSearch) {
        let message = submitted::SearchRows { at: self.clock.mono(), search };
        if let Err(refused) = self.handle_at(message.at).try_tell(message) {
            refused.message.search.reply.send(Err(refusal(refused.error)));
        }
    }

    fn handle_at(&self, submitted: Mono) -> &ActorRef<CoordinatorActor> {
        &self.handles[index_of(u64::from(submitted.0.subsec_nanos()), self.handles.len())]
    }

    /// The coordinator of a key. With one for each shard it is the one on the thread of the key's shard.
    fn handle_of(&self, key: &kula_types::PartitionKey) -> &ActorRef<CoordinatorActor> {
        if let [only] = &*self.handles {
            return only;
        }
        let token = self.ring.peek().token(key);
        if self.handles.len() == self.replicas.count() {
            return &self.handles[self.replicas.index_of(token)];
        }
        &self.handles[coordinator_of(token, self.handles.len())]
    }
}

/// The error of a message that the mailbox did not take.
fn refusal(error: MailboxError) -> CoordinatorError {
    match error {
        MailboxError::Overloaded(overload) => overload.into(),
        MailboxError::Closed { .. } => CoordinatorError::Stopping,
    }
}

/// Draws a random number. Without randomness there is no safe actor id, so the actor panics: its supervisor restarts
/// it, and gives up in the end.
fn draw(entropy: &dyn Entropy) -> u64 {
    entropy.draw().unwrap_or_else(|error| panic!("{error}"))
}

impl CoordinatorActor {
    fn step(&mut self, event: Event, ctx: &mut KulaContext<Self>) {
        self.step_at(self.clocks(), event, ctx);
    }

    #[cold]
    fn announce(&mut self, write: &mut KeyWrite, ctx: &mut KulaContext<Self>) {
        let due = self.announcements.hold(&self.parts.ring.peek(), &self.parts.schema.peek(), write);
        let Some((table, announcement)) = due else { return };
        let (command, overdue) =
            (Command::AwaitGuests { tables: vec![table], is_for_good: true }, announcement.clone());
        drop(self.parts.catalog.tell(Submit { command, reply: Reply::new(move |_| announcement.end()) }));
        let half_left = write.deadline.since(self.parts.clock.mono()) / 2;
        ctx.run_later(half_left.min(limits::ANNOUNCEMENT_WAIT_MAX), move |_, _| overdue.end());
    }

    fn clocks(&self) -> (Mono, Timestamp) {
        (self.parts.clock.mono(), self.parts.clock.wall())
    }

    fn step_at(&mut self, (now, wall): (Mono, Timestamp), event: Event, ctx: &mut KulaContext<Self>) {
        assert!(!buggify(Site::CoordinatorPanics), "a planted panic");
        let parts = &self.parts;
        let (ring, schema) = (parts.ring.peek(), parts.schema.peek());
        let reaches = |node| parts.peers.reaches(node);
        let view = View { now, wall, me: parts.me, ring: &ring, schema: &schema, reaches: &reaches };
        self.machine.step(&view, event, &mut self.effects);
        drop((ring, schema));
        let mut effects = mem::take(&mut self.effects);
        effects.drain(..).for_each(|effect| self.run(effect, ctx));
        self.effects = effects;
        ctx.after_drain(Self::drained);
    }

    fn run(&mut self, effect: Effect, ctx: &mut KulaContext<Self>) {
        self.parts.metrics.count(&effect, self.parts.me);
        match effect {
            Effect::Send { to, token, tag, fence, deadline, op } => {
                let request = ReplicaRequest::new(fence, deadline, op, self.reply(tag, ctx));
                self.queue(to, token, request);
            }
            Effect::StoreHint { request, target, token, mutation } => {
                let reply = self.hint_reply(request, target, ctx);
                self.to_handoff.push(StoreHint { is_guest: false, target, token, mutation, reply });
            }
            // If the ring actor is busy, the next request that meets the newer ring asks again.
            Effect::PullRing { from } => drop(self.parts.ring_actor.tell(kula_ring::Pull { from })),
            Effect::PullSchema { from } => drop(self.parts.catalog.tell(kula_catalog::Pull { from })),
            Effect::BarrierPassed { reply } => reply.send(()),
            Effect::AnswerWrite { reply, answer, .. } => reply.send(answer),
            Effect::AnswerRead { reply, answer, .. } => reply.send(answer),
            Effect::AnswerRows { reply, answer, .. } => reply.send(answer),
            Effect::AnswerScan { reply, answer, .. } => reply.send(answer),
            Effect::AnswerScanRows { reply, answer, .. } => reply.send(answer),
            Effect::AnswerSearch { reply, answer, .. } => reply.send(answer),
            Effect::ManySiblings { table, key, values, say: true } => {
                // Any role that monitors can follow the log, without a line in the audit.
                let key = (table.options.audit() != kula_schema::Audit::All).then(|| format!("{key:?}"));
                slog::warn!(self.parts.log, "a key has {} siblings: somebody writes it without its context", values;
                    "event" => "many_siblings", "keyspace" => %table.keyspace, "table" => %table.name, "key" => key,
                    "siblings" => values);
            }
            Effect::ManySiblings { say: false, .. }
            | Effect::Hinted(_)
            | Effect::OtherRing
            | Effect::Redated
            | Effect::Repeated
            | Effect::SiblingsGivenUp { .. }
            | Effect::Hedged
            | Effect::CrowdedOut
            | Effect::OwnerBehind { .. }
            | Effect::Repaired
            | Effect::Late => {}
        }
    }

    fn reply(&self, tag: Tag, ctx: &KulaContext<Self>) -> ResponseReply {
        self.event_reply(ctx, move |answer| Event::Replied { tag, answer: ReplicaAnswer::from(answer) })
    }

    fn hint_reply(&self, request: u64, target: NodeId, ctx: &KulaContext<Self>) -> Reply<Result<Kept, HandoffError>> {
        self.event_reply(ctx, move |answer| Event::Hinted { request, target, answer: HintAnswer::from(answer) })
    }

    fn event_reply<T: Send + 'static>(
        &self,
        ctx: &KulaContext<Self>,
        event: impl FnOnce(Result<T, Lost>) -> Event + Send + 'static,
    ) -> Reply<T> {
        let (inbox, handle) = (Arc::clone(&self.inbox), ctx.actor_ref().clone());
        Reply::new(move |answer: Result<T, Lost>| {
            if inbox.put(event(answer)) {
                // Fails only if this coordinator has ended for good, and then no client waits.
                drop(handle.tell_forced(AnswersArrived));
            }
        })
    }

    fn queue(&mut self, to: NodeId, token: Token, request: ReplicaRequest) {
        if to != self.parts.me {
            return self.to_peers.entry(to).or_default().push((token, request));
        }
        let index = self.parts.replicas.index_of(token);
        let batch = &mut self.batches[index];
        batch.push(request);
        if batch.len() >= kula_replica::limits::BATCH_REQUESTS_MAX {
            self.send(index);
        }
    }

    fn send(&mut self, index: usize) {
        let requests = mem::take(&mut self.batches[index]);
        self.parts.replicas.submit(index, requests);
    }

    /// Sends hints in batches, because hand-off accepts or refuses each message as a whole.
    fn send_hints(&mut self) {
        let (mut batch, mut bytes) = (Vec::new(), 0);
        for hint in self.to_handoff.drain(..) {
            if bytes + hint.mutation.len() > limits::HINT_BATCH_BYTES && !batch.is_empty() {
                self.parts.handoff.store(mem::take(&mut batch));
                bytes = 0;
            }
            bytes += hint.mutation.len();
            batch.push(hint);
        }
        if !batch.is_empty() {
            self.parts.handoff.store(batch);
        }
    }

    /// Called when the mailbox is empty: sends the collected batches and sets the timer.
    fn drained(&mut self, ctx: &mut KulaContext<Self>) {
        for index in 0..self.batches.len() {
            if !self.batches[index].is_empty() {
                self.send(index);
            }
        }
        self.parts.peers.send_all(&mut self.to_peers);
        self.send_hints();
        self.machine.renew_if_spent(|| Minting::of(self.parts.me, draw(&*self.parts.entropy)));
        if let Some(percent) = self.parts.tunables.retry_percent.get().and_then(|percent| percent.try_into().ok()) {
            self.machine.set_retry_percent(percent);
        }
        self.parts.metrics.in_hand(self.machine.in_flight(), self.machine.straggling());
        self.arm(ctx);
    }

    /// Sets the one timer to the earliest wake. A timer that would fire too early is kept while requests are open.
    fn arm(&mut self, ctx: &mut KulaContext<Self>) {
        let Some(wake_at) = self.machine.wake_at() else {
            let now = self.parts.clock.mono();
            if let Some((_, unused)) = self.timer.take_if(|(fires_at, _)| !self.pauses.keeps_timer(now, *fires_at)) {
                ctx.cancel_future(unused);
            }
            return;
        };
        match self.timer {
            Some((fires_at, _)) if fires_at <= wake_at => return,
            Some((_, handle)) => drop(ctx.cancel_future(handle)),
            None => {}
        }
        let after = wake_at.since(self.parts.clock.mono());
        let handle = ctx.run_later(after, |actor, ctx| {
            actor.timer = None;
            actor.step(Event::Woken, ctx);
        });
        self.timer = Some((wake_at, handle));
    }
}

impl Actor for CoordinatorActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.count_as(submitted::Read::label);
    }
}

supervised!(CoordinatorActor);

impl Handler<submitted::Write> for CoordinatorActor {
    type Result = ();

    fn handle(&mut self, submitted::Write { mut write, at }: submitted::Write, ctx: &mut Self::Context) {
        write.reply = self.usage.watch(write.table.id, Access::Write, Some(write.key.as_bytes()), at, write.reply);
        if write.consistency == kula_types::Consistency::Any {
            self.announce(&mut write, ctx);
        }
        self.step(Event::Write { write, submitted: at }, ctx);
    }
}

impl Handler<submitted::Read> for CoordinatorActor {
    type Result = ();

    fn handle(&mut self, submitted::Read { mut read, at }: submitted::Read, ctx: &mut Self::Context) {
        if read.is_metered {
            let (table, key) = (read.table.id, Some(read.key.as_bytes()));
            read.form = match read.form {
                ReadForm::Whole(reply) => ReadForm::Whole(self.usage.watch(table, Access::Read, key, at, reply)),
                ReadForm::Rows(rows, reply) => {
                    ReadForm::Rows(rows, self.usage.watch(table, Access::Read, key, at, reply))
                }
            };
        }
        self.step(Event::Read { read, submitted: at }, ctx);
    }
}

impl Handler<submitted::Scan> for CoordinatorActor {
    type Result = ();

    fn handle(&mut self, submitted::Scan { mut scan, at }: submitted::Scan, ctx: &mut Self::Context) {
        scan.reply = self.usage.watch(scan.table.id, Access::Read, None, at, scan.reply);
        self.step(Event::Scan { scan, submitted: at }, ctx);
    }
}

impl Handler<submitted::SearchRows> for CoordinatorActor {
    type Result = ();

    fn handle(&mut self, submitted::SearchRows { mut search, at }: submitted::SearchRows, ctx: &mut Self::Context) {
        search.reply = self.usage.watch(search.table.id, Access::Read, None, at, search.reply);
        self.step(Event::SearchRows { search, submitted: at }, ctx);
    }
}

impl Handler<submitted::ScanRows> for CoordinatorActor {
    type Result = ();

    fn handle(&mut self, submitted::ScanRows { mut scan, at }: submitted::ScanRows, ctx: &mut Self::Context) {
        scan.reply = self.usage.watch(scan.table.id, Access::Read, None, at, scan.reply);
        self.step(Event::ScanRows { scan, submitted: at }, ctx);
    }
}

impl Handler<AnswersArrived> for CoordinatorActor {
    type Result = ();

    fn handle(&mut self, _: AnswersArrived, ctx: &mut Self::Context) {
        let (inbox, mut spare, mut clocks) = (Arc::clone(&self.inbox), mem::take(&mut self.spare_answers), None);
        inbox.drain(&mut spare, |answer| {
            // One reading of the clocks serves the batch, because all its answers came earlier.
            let clocks = *clocks.get_or_insert_with(|| self.clocks());
            self.step_at(clocks, answer, ctx);
        });
        self.spare_answers = spare;
    }
}

impl Handler<GossipEvent> for CoordinatorActor {
    type Result = ();

    fn handle(&mut self, event: GossipEvent, _: &mut Self::Context) {
        if let Some(node) = suspect_of(&event) {
            self.parts.peers.suspected(node);
            // Forced past the mailbox's bound, because the message relieves coordinators that are full.
            self.parts.siblings.get().iter().flat_map(|handles| handles.iter()).for_each(|handle| {
                drop(handle.tell_forced(Suspected(node)));
            });
        }
    }
}

impl Handler<Suspected> for CoordinatorActor {
    type Result = ();

    fn handle(&mut self, Suspected(node): Suspected, ctx: &mut Self::Context) {
        self.step(Event::Suspected { node }, ctx);
    }
}

impl Handler<GetAvoided> for CoordinatorActor {
    type Result = ();

    fn handle(&mut self, GetAvoided(reply): GetAvoided, _: &mut Self::Context) {
        reply.send(self.machine.avoided(self.parts.clock.mono()));
    }
}

impl Handler<Barrier> for CoordinatorActor {
    type Result = ();

    fn handle(&mut self, Barrier(reply): Barrier, ctx: &mut Self::Context) {
        self.step(Event::Barrier { reply }, ctx);
    }
}

impl Handler<Drain> for CoordinatorActor {
    type Result = ();

    fn handle(&mut self, _: Drain, ctx: &mut Self::Context) {
        self.step(Event::Draining, ctx);
        // Hints are sent before the reply, so that hand-off has them before it is stopped itself.
        self.send_hints();
    }
}
