//! The ring actor: passes messages, gossip and timers to the machine, and carries out its effects.
//!
//! A change is synced inside the handler, so the actor must run on a thread where nothing urgent waits. A panic fences
//! the node.

use crate::{
    Acceptor, ClusterView, Commit, CommitId, Effect, Event, FoundingRandoms, Get, Join, JoinHandle, JoinView, Machine,
    MachineInit, PeerMessage, PeerRequests, Pull, RingChanged, RingError, RingHandle, Subscribe, ballots, limits,
};
use actix::prelude::{Actor, AsyncContext, Handler};
use kula_actor::{
    ActorRef, ActorThread, ChildSpec, KulaContext, MailboxConfig, Message, OnPanic, Registry, Reply, Subscriber, child,
    supervised,
};
use kula_clock::{Clock, Entropy};
use kula_disk::Disk;
use kula_gossip::{FactKey, Gossip, GossipEvent};
use kula_placement::{Ring, RingNode, Secret};
use kula_transport::{Inbound, InboundBatch, LinkEvent, Peers, UnknownVerb};
use kula_types::{ClusterId, NodeId};
use kula_wire::Service;
use std::{collections::BTreeMap, sync::Arc};

type CommitReply = Reply<Result<Arc<Ring>, RingError>>;

pub struct RingActor {
    parts: Parts,
    machine: Machine,
    subscribers: Vec<Subscriber<RingChanged>>,
    commits: BTreeMap<CommitId, CommitReply>,
    /// Number of commits so far.
    commits_begun: u64,
    peer_requests: PeerRequests,
    /// The promises on disk cannot be read, so this member must not vote.
    unreadable: Option<RingError>,
}

/// The parts that every restart of the actor gets again.
#[derive(Clone)]
struct Parts {
    disk: Arc<dyn Disk>,
    me: RingNode,
    join: Join,
    drawn: FoundingRandoms,
    handle: RingHandle,
    view: JoinHandle,
    gossip: Gossip,
    peers: Peers,
    clock: Arc<dyn Clock>,
    roll: Arc<dyn Fn() -> f64 + Send + Sync>,
    log: slog::Logger,
}

/// The parts of a node that the ring actor needs.
pub struct Spawn {
    pub disk: Arc<dyn Disk>,
    /// The ring that `open` returned: a durable one, or ring 0.
    pub ring: Ring,
    /// This node as configured; `address` is where peers reach it.
    pub me: RingNode,
    pub join: Join,
    /// Used if this node forms ring 1.
    pub drawn: FoundingRandoms,
    pub gossip: Gossip,
    pub peers: Peers,
    pub clock: Arc<dyn Clock>,
    /// Random numbers from 0 to 1, which spread the retries of competing proposers.
    pub roll: Arc<dyn Fn() -> f64 + Send + Sync>,
    pub thread: ActorThread,
    pub log: slog::Logger,
}

/// Draws the random numbers of a new cluster.
pub fn draw(entropy: &dyn Entropy) -> Result<FoundingRandoms, RingError> {
    let (mut cluster, mut secret) = ([0; 16], [0; 32]);
    entropy.fill(&mut cluster).and_then(|()| entropy.fill(&mut secret)).map_err(|_| RingError::Entropy)?;
    let cluster = ClusterId(uuid::Builder::from_random_bytes(cluster).into_uuid());
    Ok(FoundingRandoms { cluster, context_secret: Secret::new(secret) })
}

/// Makes the actor at path `ring`. Returns it with the handle from which others read the ring, and the one that shows
/// what a node without a ring waits for. Call it before the actors run: it registers `Service::Ring`.
pub fn spawn(spawn: Spawn, registry: &Registry) -> (ActorRef<RingActor>, RingHandle, JoinHandle, ChildSpec) {
    let Spawn { disk, ring, me, join, drawn, gossip, peers, clock, roll, thread, log } = spawn;
    let handle = RingHandle::new(Arc::new(ring));
    let view =
        JoinHandle::new(Arc::new(JoinView { expect: join.expect.unwrap_or(1), visible: 1, ..JoinView::default() }));
    let parts = Parts {
        disk,
        me,
        join,
        drawn,
        handle: handle.clone(),
        view: view.clone(),
        gossip: gossip.clone(),
        peers: peers.clone(),
        clock,
        roll,
        log,
    };
    let factory = move || RingActor::new(parts.clone());
    let mailbox = MailboxConfig { cap: limits::MAILBOX };
    let (actor, spec) = child(registry, "ring", mailbox, OnPanic::Fence, thread, factory);
    peers.register(Service::Ring, Subscriber::from(&actor));
    peers.listen(Subscriber::from(&actor));
    gossip.subscribe(Subscriber::from(&actor));
    (actor, handle, view, spec)
}

/// An event that returns to the machine through the mailbox.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct MachineEvent(Event);

impl RingActor {
    fn new(parts: Parts) -> Self {
        let ring = parts.handle.load();
        let (me, join, drawn) = (parts.me.clone(), parts.join.clone(), parts.drawn.clone());
        let (acceptor, unreadable) = match ballots::load(&*parts.disk, ring.decree()) {
            Ok(acceptor) => (acceptor, None),
            Err(error) => (Acceptor::of(ring.decree() + 1), Some(error)),
        };
        RingActor {
            machine: Machine::new(MachineInit { me, join, drawn, ring, acceptor }),
            parts,
            subscribers: Vec::new(),
            commits: BTreeMap::new(),
            commits_begun: 0,
            peer_requests: PeerRequests::default(),
            unreadable,
        }
    }

    fn run(&mut self, event: Event, ctx: &mut KulaContext<Self>) {
        let mut effects = Vec::new();
        self.machine.step(self.parts.clock.mono(), (self.parts.roll)(), event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Publish { ring } => self.publish(ring),
                Effect::Announce { key, value } => self.parts.gossip.announce(key, value),
                Effect::Answer { id, answer } => {
                    if let Some(reply) = self.commits.remove(&id) {
                        reply.send(answer);
                    }
                }
                Effect::Send { to, message } => self.send(to, message, ctx),
                Effect::Reply { id, reply } => self.peer_requests.reply(id, reply),
                Effect::Wake { after } => {
                    ctx.run_later(after, |actor, ctx| actor.run(Event::Woken, ctx));
                }
                Effect::View { view } => self.show(view),
                Effect::Notice { notice } => slog::warn!(self.parts.log, "{notice}"; "event" => "ring_notice"),
                Effect::Fence { cause } => ctx.fence(cause.to_string()),
            }
        }
        if let Some(stored) = self.machine.make_durable(&*self.parts.disk) {
            self.run(stored, ctx);
        }
    }

    fn publish(&mut self, ring: Arc<Ring>) {
        // A decree without a new version concerns only the catalog, which reads the handle.
        if ring.version == self.parts.handle.load().version {
            return self.parts.handle.store(ring);
        }
        slog::info!(self.parts.log, "ring changed"; "event" => "ring_changed", "version" => ring.version);
        self.parts.handle.store(ring.clone());
        // Forced past the mailbox's bound, because no ring may be missed. Subscribers that stopped are removed.
        self.subscribers.retain(|subscriber| subscriber.publish_forced(RingChanged(ring.clone())).is_ok());
    }

    fn show(&self, view: JoinView) {
        if !view.sentence.is_empty() {
            slog::info!(self.parts.log, "{}", view.sentence; "event" => "ring_waits");
        }
        self.parts.view.store(Arc::new(view));
    }

    fn send(&self, to: NodeId, message: PeerMessage, ctx: &KulaContext<Self>) {
        let me = ctx.actor_ref().clone();
        // Delivery fails only while the node stops.
        self.parts.peers.send_message(message.encode(to), move |event| drop(me.tell_forced(MachineEvent(event))));
    }

    fn inbound(&mut self, inbound: Inbound, ctx: &mut KulaContext<Self>) {
        match self.peer_requests.receive(inbound) {
            Ok(Some(event)) => self.run(event, ctx),
            Ok(None) => {}
            Err(UnknownVerb(verb)) => slog::warn!(self.parts.log, "a verb that the ring does not know"; "verb" => verb),
        }
    }

    fn update_view(&mut self, ctx: &mut KulaContext<Self>) {
        let Parts { gossip, peers, .. } = &self.parts;
        let membership = gossip.membership().load();
        self.machine.see_formats(membership.up().filter_map(|(_, view)| view.format_newest()));
        self.machine.see_keys(&membership);
        let cluster_view = ClusterView::new(&membership, peers.known(), peers.seeds());
        self.run(Event::Tick { cluster_view }, ctx);
    }

    fn tick(&mut self, ctx: &mut KulaContext<Self>) {
        self.update_view(ctx);
        ctx.run_later(self.machine.tick_after(), Self::tick);
    }
}

impl Actor for RingActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if let Some(error) = self.unreadable.take() {
            return ctx.fence(error.to_string());
        }
        self.parts.gossip.announce(FactKey::FORMAT, vec![kula_placement::form::FORMAT_NEWEST].into());
        let (key, value) = self.machine.announcement();
        self.parts.gossip.announce(key, value);
        self.tick(ctx);
    }
}

supervised!(RingActor);

impl Handler<MachineEvent> for RingActor {
    type Result = ();

    fn handle(&mut self, MachineEvent(event): MachineEvent, ctx: &mut Self::Context) {
        self.run(event, ctx);
    }
}

impl Handler<InboundBatch> for RingActor {
    type Result = ();

    fn handle(&mut self, InboundBatch { frames }: InboundBatch, ctx: &mut Self::Context) {
        frames.into_iter().for_each(|inbound| self.inbound(inbound, ctx));
    }
}

impl Handler<LinkEvent> for RingActor {
    type Result = ();

    fn handle(&mut self, event: LinkEvent, ctx: &mut Self::Context) {
        if let Some(event) = Event::of_link(&event) {
            self.run(event, ctx);
        }
    }
}

impl Handler<GossipEvent> for RingActor {
    type Result = ();

    fn handle(&mut self, event: GossipEvent, ctx: &mut Self::Context) {
        if let Some(event) = Event::of_gossip(&event, &self.parts.gossip.membership().load()) {
            return self.run(event, ctx);
        }
        if self.machine.is_urgent(&event) {
            self.update_view(ctx);
        }
    }
}

impl Handler<Pull> for RingActor {
    type Result = ();

    fn handle(&mut self, pull: Pull, ctx: &mut Self::Context) {
        self.run(pull.into(), ctx);
    }
}

impl Handler<Commit> for RingActor {
    type Result = ();

    fn handle(&mut self, Commit { change, reply }: Commit, ctx: &mut Self::Context) {
        self.commits_begun += 1;
        let id = CommitId(self.commits_begun);
        self.commits.insert(id, reply);
        self.run(Event::Commit { id, change }, ctx);
    }
}

impl Handler<Get> for RingActor {
    type Result = ();

    fn handle(&mut self, Get { reply }: Get, _: &mut Self::Context) {
        reply.send(self.machine.ring().clone());
    }
}

impl Handler<Subscribe> for RingActor {
    type Result = ();

    fn handle(&mut self, Subscribe(subscriber): Subscribe, _: &mut Self::Context) {
        assert!(self.subscribers.len() < limits::SUBSCRIBERS_MAX, "subscribers are actors of this node");
        let ring = self.machine.ring().clone();
        let answer = if ring.is_none() { Ok(()) } else { subscriber.publish_forced(RingChanged(ring)) };
        if answer.is_ok() {
            self.subscribers.push(subscriber);
        }
    }
}
