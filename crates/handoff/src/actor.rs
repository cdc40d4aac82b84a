//! The hand-off actor: stores hints and sends them to their targets, as the service decides.
//!
//! The handlers wait for the disk, so the actor has its own thread. A failed write or sync fences the node. A full disk
//! only causes refusals.

use crate::{
    config::HandoffConfig,
    dispatcher::{Dispatcher, Order},
    error::HandoffError,
    event_log::EventLog,
    guests::GuestEpochs,
    handle::{Handoff, Queue},
    limits,
    machine::Window,
    messages::{Drain, FindHinted, FindOwed, Healed, HintCounts, ServeOwn, StoreBatch, TargetHints},
    metrics::Metrics,
    outcome,
    record::Hint,
    request::{Request, request},
    route::{FirstStep, NextStep, OwnHint, Parcel, has_left, route_here},
    service::{Committed, HintReply, HintService, View, reaches, target_of},
    shares::Senders,
    step::{Outcome, Ticket},
    store::HintStore,
    target_log::{LogFailure, Sizes},
};
use actix::{Actor, AsyncContext, Handler, SpawnHandle};
use kula_actor::{
    ActorThread, ChildSpec, KulaContext, Lost, MailboxConfig, Message, Registry, Reply, Snapshot, Subscriber,
    child_once, supervised,
};
use kula_clock::Clock;
use kula_disk::Disk;
use kula_gossip::{Gossip, GossipEvent, Membership};
use kula_ring::RingHandle;
use kula_schema::Schema;
use kula_transport::{InboundBatch, LinkEvent, LinkState, Peers, TransportError};
use kula_types::{Mono, NodeId};
use kula_wire::{Service, Verb, verbs::handoff::AskHintRate};
use slog::Logger;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

const PATH: &str = "handoff";

/// The parts of a node that the hand-off actor needs.
pub struct Spawn {
    pub disk: Arc<dyn Disk>,
    pub ring: RingHandle,
    pub schema: Snapshot<Schema>,
    pub gossip: Gossip,
    pub peers: Peers,
    pub clock: Arc<dyn Clock>,
    pub config: HandoffConfig,
    /// The actor's own thread, because each sync blocks it.
    pub thread: ActorThread,
    pub log: Logger,
}

/// Opens the hints on disk and creates the actor `handoff`. Blocks on the disk, so it must be called before the actors
/// run.
pub fn spawn(spawn: Spawn, registry: &Registry) -> Result<(Handoff, Vec<ChildSpec>), HandoffError> {
    let Spawn { disk, ring, schema, gossip, peers, clock, config, thread, log } = spawn;
    config.check()?;
    let mut store = HintStore::open(disk, Sizes::of(&config))?;
    let event_log = EventLog::new(log, ring.clone());
    for (target, log) in store.targets_mut() {
        log.take_findings().iter().for_each(|finding| event_log.found(target, finding));
    }
    let (queue, counts) = (Arc::new(Queue::new(registry.memory().hints.clone())), Snapshot::new(Arc::default()));
    let guests = Snapshot::new(Arc::default());
    let dispatcher = Dispatcher::new(store, Window::default(), config.rate).paced_by(registry.pacer().clone());
    let mut actor = HandoffActor {
        service: HintService::new(dispatcher, spread(peers.me().node)),
        counts: counts.clone(),
        guests: guests.clone(),
        is_published: true,
        queue: Arc::clone(&queue),
        peers: peers.clone(),
        ring,
        schema,
        own: None,
        senders: Senders::default(),
        membership: gossip.membership(),
        timer: None,
        metrics: Metrics::new(registry),
        tunables: registry.tunables().clone(),
        event_log,
        clock,
    };
    actor.publish();
    actor.event_log.opened(&counts.load());
    let mailbox = MailboxConfig { cap: limits::MAILBOX };
    let (handle, spec) = child_once(registry, PATH, mailbox, thread, move || actor);
    peers.listen(Subscriber::from(&handle));
    peers.register(Service::Handoff, Subscriber::from(&handle));
    gossip.subscribe(Subscriber::from(&handle));
    let drained = handle.clone();
    let spec = spec.drain(move || async move {
        let (reply, done) = Reply::pair();
        if drained.tell_forced(Drain { reply }).is_ok() {
            match done.await {
                // `Lost` means that the actor has stopped already.
                Ok(()) | Err(Lost) => {}
            }
        }
    });
    Ok((Handoff::new(handle, queue, counts, guests), vec![spec]))
}

pub struct HandoffActor {
    service: HintService,
    counts: Snapshot<HintCounts>,
    guests: Snapshot<GuestEpochs>,
    /// Whether the published counts are current.
    is_published: bool,
    queue: Arc<Queue>,
    peers: Peers,
    ring: RingHandle,
    schema: Snapshot<Schema>,
    /// The receiver of hinted writes for keys that this node now owns itself.
    own: Option<Subscriber<OwnHint>>,
    senders: Senders,
    membership: Snapshot<Membership>,
    timer: Option<(Mono, SpawnHandle)>,
    metrics: Metrics,
    tunables: Arc<kula_actor::Tunables>,
    event_log: EventLog,
    clock: Arc<dyn Clock>,
}

/// A target answered a hint, or the request to it failed.
#[derive(Message)]
#[rtype(result = "()")]
struct HintAnswered {
    target: NodeId,
    ticket: Ticket,
    outcome: Outcome,
}

/// The new owners of a hint's key have the write; now its target gets it.
#[derive(Message)]
#[rtype(result = "()")]
struct Deliver {
    target: NodeId,
    ticket: Ticket,
    parcel: Parcel,
}

/// A target has named this node's share of its rate.
#[derive(Message)]
#[rtype(result = "()")]
struct Share {
    target: NodeId,
    bytes_per_second: u64,
}

impl HandoffActor {
    /// Asks a target that is getting hints for this node's share. The hints of an absent one go to other nodes, if anywhere.
    fn ask_for_share(&mut self, target: NodeId, ctx: &KulaContext<Self>) {
        let (now, dispatcher) = (self.clock.mono(), &mut self.service.dispatcher);
        let is_up = matches!(self.peers.link_state(target), Some(LinkState::Up { .. }));
        if !is_up {
            return dispatcher.set_share(now, target, u64::MAX);
        }
        if dispatcher.owed_to(target).count == 0 {
            return dispatcher.set_share(now, target, dispatcher.least_share());
        }
        let handle = ctx.actor_ref().clone();
        let reply = Reply::new(move |answer: Result<Result<bytes::Bytes, TransportError>, Lost>| {
            if let Ok(Ok(Ok(bytes_per_second))) = answer.map(|it| it.map(|body| kula_wire::decode(&body))) {
                drop(handle.tell(Share { target, bytes_per_second }));
            }
        });
        let deadline = now.after(limits::SHARE_KEPT_FOR);
        self.peers.request(target, AskHintRate::LANE, AskHintRate::CODE, bytes::Bytes::new(), deadline, reply);
    }

    /// Runs one step of the service and carries out its orders. Fences the node if the disk failed.
    fn attempt(
        &mut self,
        ctx: &mut KulaContext<Self>,
        act: impl FnOnce(&mut HintService, View<'_>, &mut Vec<Order>) -> Result<(), LogFailure>,
    ) {
        let now = self.clock.mono();
        let mut orders = Vec::new();
        let (peers, membership, ring) = (&self.peers, self.membership.peek(), self.ring.peek());
        let reaches = |node| reaches(&ring, &membership, node, peers.link_state(node).as_ref());
        let done = act(&mut self.service, View { now, reaches: &reaches }, &mut orders);
        drop((membership, ring));
        orders.into_iter().for_each(|order| self.carry_out(now, order, ctx));
        if let Err(failure) = done {
            ctx.fence(failure.to_string());
        }
    }

    /// Commits the batch, answers its hints, continues delivery, and sets the timer.
    fn settle(&mut self, ctx: &mut KulaContext<Self>) {
        let began = self.clock.mono();
        self.service.dispatcher.retune(began, &self.tunables);
        self.service.dispatcher.follow_ring(&self.ring.peek());
        match self.service.commit(self.clock.wall()) {
            Ok(committed) => self.answer(began, committed),
            Err(failure) => return ctx.fence(failure.to_string()),
        }
        self.attempt(ctx, HintService::deliver);
        self.arm(ctx);
    }

    fn answer(&mut self, began: Mono, Committed { answers, .. }: Committed) {
        if answers.is_empty() {
            return;
        }
        let now = self.clock.mono();
        let mut kept = BTreeMap::<NodeId, u64>::new();
        let mut refused = BTreeMap::<NodeId, (u64, &HandoffError)>::new();
        for HintReply { target, outcome, .. } in &answers {
            match outcome {
                Ok(_) => *kept.entry(*target).or_default() += 1,
                Err(error) => refused.entry(*target).or_insert((0, error)).0 += 1,
            }
        }
        for (target, (count, error)) in refused {
            self.metrics.not_kept(count);
            self.event_log.not_kept(now, target, count, error);
        }
        self.metrics.batch(kept.values().sum(), now.since(began));
        // The counts are published before the answers, so that an acknowledged hint is always counted.
        self.publish();
        answers.into_iter().for_each(|answer| answer.reply.send(answer.outcome));
        for target in kept.into_keys() {
            self.event_log.kept(now, target, self.service.dispatcher.owed_to(target));
        }
    }

    fn carry_out(&mut self, now: Mono, order: Order, ctx: &KulaContext<Self>) {
        match order {
            Order::Send { target, ticket, hint } => self.send(target, ticket, hint, ctx),
            Order::Delivered { count, bytes } => {
                self.metrics.delivered(count, bytes);
                self.is_published = false;
            }
            Order::GaveUp { target, hint, why } => {
                self.metrics.gave_up();
                self.event_log.gave_up(now, target, &hint, why);
            }
            Order::Lost { target, lost } => {
                self.metrics.lost(lost.count);
                self.event_log.lost(target, lost);
                self.is_published = false;
            }
            Order::Log { target, event } => self.event_log.delivery(target, &event),
            Order::Found { target, finding } => self.event_log.found(target, &finding),
        }
    }

    /// Sends a hint to its target, or passes it on if the target no longer owns the key.
    fn send(&self, target: NodeId, ticket: Ticket, hint: Hint, ctx: &KulaContext<Self>) {
        let handle = ctx.actor_ref().clone();
        // The mailbox's bound is ignored, as it is for the answers of targets.
        let then = move |next| match next {
            NextStep::Deliver(parcel) => drop(handle.tell_forced(Deliver { target, ticket, parcel })),
            NextStep::Conclude(outcome) => drop(handle.tell_forced(HintAnswered { target, ticket, outcome })),
        };
        let route = route_here(&self.ring.peek(), &self.schema.peek(), &self.membership.peek(), target, &hint);
        let (hints, own) = match route.begin(self.peers.me().node, hint, then) {
            FirstStep::Deliver(parcel) => return self.deliver(target, ticket, parcel, ctx),
            FirstStep::PassOn { hints, own } => (hints, own),
        };
        if !hints.is_empty() {
            drop(ctx.actor_ref().tell_forced(StoreBatch { hints }));
        }
        if let (Some(own), Some(subscriber)) = (own, &self.own) {
            // A refusal drops the reply, and the hint stays.
            drop(subscriber.publish_forced(own));
        }
    }

    fn deliver(&self, target: NodeId, ticket: Ticket, parcel: Parcel, ctx: &KulaContext<Self>) {
        let (handle, heir) = (ctx.actor_ref().clone(), parcel.heir);
        let reply = Reply::new(move |answer| {
            let outcome = outcome::of_delivery(heir, answer);
            // The mailbox's bound is ignored, because at most `limits::IN_FLIGHT_MAX` answers of each target are
            // outstanding.
            drop(handle.tell_forced(HintAnswered { target, ticket, outcome }));
        });
        match request(target, parcel, self.ring.peek().version, self.clock.mono()) {
            Ok(Request { to, lane, verb, body, deadline }) => {
                self.peers.request(to, lane, verb, body, deadline, reply);
            }
            Err(error) => reply.send(Err(error)),
        }
    }

    /// Checks a node whose reachability may have changed.
    fn peer_changed(&mut self, node: NodeId, ctx: &mut KulaContext<Self>) {
        self.attempt(ctx, |service, view, orders| service.heard_of(view, node, orders));
        ctx.after_drain(Self::settle);
    }

    fn tick(&mut self, ctx: &mut KulaContext<Self>) {
        self.count_shed(ctx);
        let ring = self.ring.load();
        match self.service.dispatcher.forget_departed(|node| has_left(&ring, node)) {
            Ok(has_changed) => self.is_published &= !has_changed,
            Err(failure) => return ctx.fence(failure.to_string()),
        }
        if !self.is_published {
            self.publish();
        }
        self.service.dispatcher.targets().into_iter().for_each(|target| self.ask_for_share(target, ctx));
        self.attempt(ctx, HintService::tick);
        self.settle(ctx);
        ctx.run_later(self.clock.mono().until_tick(limits::COUNTS_EVERY), Self::tick);
    }

    /// Sets the timer for the next wake-up that a delivery needs.
    fn arm(&mut self, ctx: &mut KulaContext<Self>) {
        let now = self.clock.mono();
        let wanted = self.service.dispatcher.wake_at(now);
        // A timer that is due must not be put off by each message, and an early wake-up does no harm.
        if self.timer.as_ref().zip(wanted).is_some_and(|((at, _), wanted)| *at <= wanted) {
            return;
        }
        if let Some((_, handle)) = self.timer.take() {
            ctx.cancel_future(handle);
        }
        self.timer = wanted.map(|at| (at, ctx.run_later(at.since(now), Self::wake)));
    }

    fn wake(&mut self, ctx: &mut KulaContext<Self>) {
        self.timer = None;
        self.attempt(ctx, |service, view, orders| service.dispatcher.wake(view.now, orders));
        self.settle(ctx);
    }

    /// Counts the hints that the full queue refused.
    fn count_shed(&mut self, ctx: &mut KulaContext<Self>) {
        let now = self.clock.mono();
        for (target, count) in self.queue.take_shed() {
            self.metrics.not_kept(count);
            self.event_log.not_kept(now, target, count, &"more hints wait to be kept than may");
            self.attempt(ctx, |service, _, _| service.dispatcher.refused(target, count));
            self.is_published = false;
        }
    }

    fn publish(&mut self) {
        let now = self.clock.wall();
        if **self.guests.peek() != *self.service.dispatcher.guests() {
            self.guests.store(Arc::new(self.service.dispatcher.guests().clone()));
        }
        let mut targets: BTreeMap<NodeId, TargetHints> = BTreeMap::new();
        let has_guests = |target| self.guests.peek().get(&target).is_some_and(|epochs| epochs.current.is_some());
        for (target, owed) in self.service.dispatcher.owed() {
            if owed.count > 0 {
                let (oldest, has_guests) = (owed.oldest.unwrap_or(now), has_guests(target));
                let hints =
                    TargetHints { target, count: owed.count, bytes: owed.bytes, oldest, not_kept: 0, has_guests };
                targets.insert(target, hints);
            }
        }
        for (target, not_kept) in self.service.dispatcher.not_kept() {
            let none =
                TargetHints { target, count: 0, bytes: 0, oldest: now, not_kept, has_guests: has_guests(target) };
            targets.entry(target).or_insert(none).not_kept = not_kept;
        }
        let counts = HintCounts { targets: targets.into_values().collect() };
        self.metrics.owed(&counts);
        self.counts.store(Arc::new(counts));
        self.is_published = true;
    }
}

/// This node's offset within `SCAN_SPREAD`, derived from its id.
fn spread(me: NodeId) -> Duration {
    limits::SCAN_SPREAD * u32::from(me.0.as_bytes()[15]) / 256
}

impl Actor for HandoffActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.attempt(ctx, |service, view, orders| service.dispatcher.start(view.now, orders));
        self.tick(ctx);
    }
}

supervised!(HandoffActor);

impl Handler<StoreBatch> for HandoffActor {
    type Result = ();

    fn handle(&mut self, StoreBatch { hints }: StoreBatch, ctx: &mut Self::Context) {
        if self.service.store(hints) { self.settle(ctx) } else { ctx.after_drain(Self::settle) }
    }
}

impl Handler<HintAnswered> for HandoffActor {
    type Result = ();

    fn handle(&mut self, HintAnswered { target, ticket, outcome }: HintAnswered, ctx: &mut Self::Context) {
        self.attempt(ctx, |service, view, orders| service.answered(view.now, target, ticket, outcome, orders));
        ctx.after_drain(Self::settle);
    }
}

impl Handler<Deliver> for HandoffActor {
    type Result = ();

    fn handle(&mut self, Deliver { target, ticket, parcel }: Deliver, ctx: &mut Self::Context) {
        self.deliver(target, ticket, parcel, ctx);
    }
}

impl Handler<Share> for HandoffActor {
    type Result = ();

    fn handle(&mut self, Share { target, bytes_per_second }: Share, ctx: &mut Self::Context) {
        self.service.dispatcher.set_share(self.clock.mono(), target, bytes_per_second);
        ctx.after_drain(Self::settle);
    }
}

impl Handler<InboundBatch> for HandoffActor {
    type Result = ();

    fn handle(&mut self, InboundBatch { frames }: InboundBatch, _: &mut Self::Context) {
        let (now, rate, members) = (self.clock.mono(), self.service.dispatcher.rate(), self.ring.peek().nodes.len());
        for inbound in frames.into_iter().filter(|inbound| inbound.verb == AskHintRate::CODE) {
            let share = self.senders.share_of(now, inbound.from, rate, members);
            inbound.reply_of::<AskHintRate>().send(share);
        }
    }
}

impl Handler<ServeOwn> for HandoffActor {
    type Result = ();

    fn handle(&mut self, ServeOwn(subscriber): ServeOwn, _: &mut Self::Context) {
        self.own = Some(subscriber);
    }
}

impl Handler<LinkEvent> for HandoffActor {
    type Result = ();

    fn handle(&mut self, event: LinkEvent, ctx: &mut Self::Context) {
        let dispatcher = &mut self.service.dispatcher;
        dispatcher.set_share(self.clock.mono(), event.node(), dispatcher.least_share());
        self.peer_changed(event.node(), ctx);
    }
}

impl Handler<GossipEvent> for HandoffActor {
    type Result = ();

    fn handle(&mut self, event: GossipEvent, ctx: &mut Self::Context) {
        if let Some(node) = target_of(&event) {
            self.peer_changed(node, ctx);
        }
    }
}

impl Handler<Drain> for HandoffActor {
    type Result = ();

    fn handle(&mut self, Drain { reply }: Drain, ctx: &mut Self::Context) {
        self.attempt(ctx, HintService::stop);
        self.settle(ctx);
        self.count_shed(ctx);
        self.attempt(ctx, |service, _, _| service.dispatcher.seal());
        reply.send(());
    }
}

impl Handler<FindOwed> for HandoffActor {
    type Result = ();

    fn handle(&mut self, FindOwed { reply }: FindOwed, ctx: &mut Self::Context) {
        self.settle(ctx);
        // Replicas stop showing the guests of an ended epoch only once it is published.
        self.publish();
        reply.send(self.service.first_owed());
    }
}

impl Handler<FindHinted> for HandoffActor {
    type Result = ();

    fn handle(&mut self, FindHinted { reply }: FindHinted, ctx: &mut Self::Context) {
        self.settle(ctx);
        self.publish();
        reply.send(self.service.dispatcher.hinted());
    }
}

impl Handler<Healed> for HandoffActor {
    type Result = ();

    fn handle(&mut self, Healed { target, reply }: Healed, ctx: &mut Self::Context) {
        self.attempt(ctx, |service, _, _| service.dispatcher.healed(target));
        self.publish();
        reply.send(());
    }
}
