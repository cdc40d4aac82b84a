//! The gossip actor: passes messages, link events and the timer to the machine, and carries out its effects.

use crate::{
    About, Gossip, GossipConfig, GossipEvent, Membership,
    handle::SharedSettings,
    limits,
    machine::{Effect, Event, Init, Machine, PeerMessage, PeerReply},
    metrics::Metrics,
    peer_messages::PeerRequests,
};
use actix::prelude::{Actor, AsyncContext, Handler, Message, SpawnHandle};
use kula_actor::{
    ActorRef, ActorThread, ChildSpec, KulaContext, MailboxConfig, OnPanic, Registry, Snapshot, Subscriber, child,
    supervised,
};
use kula_clock::Clock;
use kula_fault::{Site, buggify};
use kula_transport::{Inbound, InboundBatch, LinkEvent, LinkState, Peers};
use kula_types::{Mono, NodeId};
use kula_wire::{Service, encode, verbs::link::Introduction};
use slog::{Logger, debug};
use std::{mem, sync::Arc};

/// The parts of a node that the gossip actor needs.
pub struct Spawn {
    pub me: Introduction,
    pub about: About,
    /// Addresses that are dialled at the start, and again while a member is not connected.
    pub seeds: Vec<String>,
    pub peers: Peers,
    pub clock: Arc<dyn Clock>,
    /// Random numbers from 0 to 1.
    pub roll: Arc<dyn Fn() -> f64 + Send + Sync>,
    pub config: GossipConfig,
    pub thread: ActorThread,
    pub log: Logger,
}

/// The parts that every restart of the actor gets again.
struct Parts {
    me: Introduction,
    about: About,
    seeds: Vec<String>,
    peers: Peers,
    clock: Arc<dyn Clock>,
    roll: Arc<dyn Fn() -> f64 + Send + Sync>,
    config: GossipConfig,
    log: Logger,
    settings: Arc<SharedSettings>,
    membership: Snapshot<Membership>,
    metrics: Metrics,
}

pub struct GossipActor {
    parts: Arc<Parts>,
    machine: Machine,
    effects: Vec<Effect>,
    peer_requests: PeerRequests,
    timer: Option<(Mono, SpawnHandle)>,
    subscribers: Vec<Subscriber<GossipEvent>>,
    /// Number of subscribers that have been brought up to date.
    greeted: usize,
    voters: Vec<NodeId>,
    /// Values of the machine's counters that the metrics already include.
    counted: Counted,
}

#[derive(Clone, Copy, Default)]
struct Counted {
    refused_nodes: u64,
    missed_probes: u64,
}

/// The actor at path `gossip`. Its drain tells the peers that this node leaves.
pub fn spawn(spawn: Spawn, registry: &Registry) -> (Gossip, ChildSpec) {
    let Spawn { me, about, seeds, peers, clock, roll, config, thread, log } = spawn;
    let membership = Snapshot::new(Arc::new(Membership::alone(me.clone(), about.clone())));
    let settings: Arc<SharedSettings> = Arc::default();
    let (shown, own, metrics) = (membership.clone(), Arc::clone(&settings), Metrics::new(registry));
    let network = peers.clone();
    let parts = Parts { me, about, seeds, peers, clock, roll, config, log, settings: own, membership: shown, metrics };
    let parts = Arc::new(parts);
    let mailbox = MailboxConfig { cap: limits::MAILBOX };
    let factory = move || GossipActor::new(Arc::clone(&parts));
    let (handle, spec) = child(registry, "gossip", mailbox, OnPanic::Restart, thread, factory);
    settings.open(handle.clone());
    network.register(Service::Gossip, Subscriber::from(&handle));
    network.listen(Subscriber::from(&handle));
    let leave = move || async move {
        // The farewell must be sent before the connections close, and they close after this actor.
        if handle.ask_forced(Leave).await.unwrap_or(false) {
            tokio::time::sleep(limits::FAREWELL_WAIT).await;
        }
    };
    (Gossip::new(membership, settings), spec.drain(leave))
}

/// The shared settings changed.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct SettingsChanged;

/// Tells the actor that this node stops. The answer is whether any peer was connected.
#[derive(Message)]
#[rtype(result = "bool")]
struct Leave;

/// A request to a peer ended.
#[derive(Message)]
#[rtype(result = "()")]
struct Ended(Event);

impl GossipActor {
    fn new(parts: Arc<Parts>) -> Self {
        let wall = u64::try_from(parts.clock.wall().micros()).unwrap_or(0);
        let (me, about, seeds) = (parts.me.clone(), parts.about.clone(), parts.seeds.clone());
        let init = Init { me, about, generation: wall, seeds, config: parts.config.clone() };
        GossipActor {
            machine: Machine::new(parts.clock.mono(), init),
            parts,
            effects: Vec::new(),
            peer_requests: PeerRequests::default(),
            timer: None,
            subscribers: Vec::new(),
            greeted: 0,
            voters: Vec::new(),
            counted: Counted::default(),
        }
    }

    fn step(&mut self, event: Event, ctx: &mut KulaContext<Self>) {
        assert!(!buggify(Site::GossipPanics), "a planted panic");
        let roll = Arc::clone(&self.parts.roll);
        self.machine.step(self.parts.clock.mono(), &mut || roll(), event, &mut self.effects);
        for effect in mem::take(&mut self.effects) {
            self.run(effect, ctx.actor_ref());
        }
        self.count();
        self.arm(ctx);
    }

    fn count(&mut self) {
        let now = Counted { refused_nodes: self.machine.refused(), missed_probes: self.machine.missed_probes() };
        let before = mem::replace(&mut self.counted, now);
        self.parts.metrics.no_room.inc_by(now.refused_nodes - before.refused_nodes);
        self.parts.metrics.probes_missed.inc_by(now.missed_probes - before.missed_probes);
    }

    fn run(&mut self, effect: Effect, handle: &ActorRef<Self>) {
        let Parts { peers, metrics, membership, log, .. } = &*self.parts;
        match effect {
            Effect::Dial(seed) => peers.dial(&seed),
            Effect::Send { to, message } => self.send(to, message, handle),
            Effect::Reply { ask, reply } => {
                if let PeerReply::Ack(ack) = &reply {
                    metrics.bytes_out.inc_by(encode(ack).map_or(0, |body| bytes(body.len())));
                }
                self.peer_requests.reply(ask, reply);
            }
            Effect::Membership(shown) => {
                metrics.show(&shown);
                membership.store(Arc::new(shown));
            }
            Effect::Event(event) => {
                // Forced past the mailbox's bound, because no event may be missed. Subscribers that stopped are
                // removed.
                self.subscribers.retain(|subscriber| subscriber.publish_forced(event).is_ok());
            }
            Effect::Log(entries) => {
                entries.count(metrics);
                entries.tell(log, &membership.load());
            }
        }
    }

    fn send(&self, to: NodeId, message: PeerMessage, handle: &ActorRef<Self>) {
        let (message, handle) = (message.encode(to), handle.clone());
        self.parts.metrics.bytes_out.inc_by(bytes(message.bytes()));
        self.parts.peers.send_message(message, move |event| {
            // The mailbox's bound is ignored, because answers end work. The send fails only while the node stops.
            drop(handle.tell_forced(Ended(event)));
        });
    }

    fn hear(&mut self, inbound: Inbound, ctx: &mut KulaContext<Self>) {
        let (from, length) = (inbound.from, bytes(inbound.body.len()));
        self.parts.metrics.bytes_in.inc_by(length);
        match self.peer_requests.receive(inbound) {
            Some(event) => self.step(event, ctx),
            None => {
                self.parts.metrics.unsound.inc();
                debug!(self.parts.log, "a message that gossip cannot read"; "event" => "gossip_refused",
                    "peer" => self.parts.membership.load().name_of(from), "bytes" => length);
            }
        }
    }

    /// Sets the one timer to the machine's next due time. A timer that fires too early does no harm.
    fn arm(&mut self, ctx: &mut KulaContext<Self>) {
        let due = self.machine.due();
        match self.timer {
            Some((fires, _)) if fires <= due => return,
            Some((_, handle)) => drop(ctx.cancel_future(handle)),
            None => {}
        }
        let after = due.since(self.parts.clock.mono());
        let handle = ctx.run_later(after, |actor, ctx| {
            actor.timer = None;
            actor.step(Event::Tick, ctx);
        });
        self.timer = Some((due, handle));
    }

    fn apply_settings(&mut self, ctx: &mut KulaContext<Self>) {
        let settings = self.parts.settings.settings().clone();
        for (key, value) in settings.facts {
            self.step(Event::Announce { key, value }, ctx);
        }
        if settings.voters != self.voters {
            self.voters.clone_from(&settings.voters);
            self.step(Event::Voters { members: settings.voters }, ctx);
        }
        if settings.leaving {
            self.step(Event::Leave, ctx);
        }
        for subscriber in settings.subscribers.into_iter().skip(self.greeted) {
            self.greeted += 1;
            let greeting = self.machine.greeting();
            if greeting.into_iter().all(|event| subscriber.publish_forced(event).is_ok()) {
                self.subscribers.push(subscriber);
            }
        }
    }
}

fn bytes(length: usize) -> u64 {
    u64::try_from(length).unwrap_or(u64::MAX)
}

impl Actor for GossipActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.apply_settings(ctx);
        // A restarted actor finds connections that are already up.
        let up = self.parts.peers.known().into_iter().filter(|peer| matches!(peer.link, LinkState::Up { .. }));
        for node in up.filter_map(|peer| peer.node).collect::<Vec<_>>() {
            self.step(Event::Linked { node }, ctx);
        }
        self.step(Event::Tick, ctx);
    }
}

supervised!(GossipActor);

impl Handler<SettingsChanged> for GossipActor {
    type Result = ();

    fn handle(&mut self, _: SettingsChanged, ctx: &mut Self::Context) {
        self.apply_settings(ctx);
    }
}

impl Handler<Leave> for GossipActor {
    type Result = bool;

    fn handle(&mut self, _: Leave, ctx: &mut Self::Context) -> bool {
        self.step(Event::Leave, ctx);
        self.machine.is_connected()
    }
}

impl Handler<Ended> for GossipActor {
    type Result = ();

    fn handle(&mut self, ended: Ended, ctx: &mut Self::Context) {
        self.step(ended.0, ctx);
    }
}

impl Handler<InboundBatch> for GossipActor {
    type Result = ();

    fn handle(&mut self, batch: InboundBatch, ctx: &mut Self::Context) {
        for inbound in batch.frames {
            self.hear(inbound, ctx);
        }
    }
}

impl Handler<LinkEvent> for GossipActor {
    type Result = ();

    fn handle(&mut self, event: LinkEvent, ctx: &mut Self::Context) {
        self.step(Event::from(&event), ctx);
    }
}
