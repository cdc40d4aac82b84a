//! The catalogue actor: passes messages and gossip events to the machine, and carries out its effects.
//!
//! A change is synced inside the handler, so the actor must run on a thread where nothing urgent waits. A panic fences
//! the node.

use crate::{
    CatalogError, Changed, Effect, Event, Forced, Get, Machine, OperationId, Peer, PeerMessage, Pull, SchemaChanged,
    SchemaHandle, SetState, StepContext, Submit, Subscribe, limits, machine::Live, peer_messages::Unanswered,
};
use actix::prelude::{Actor, AsyncContext, Handler};
use kula_actor::{
    ActorRef, ActorThread, ChildSpec, KulaContext, MailboxConfig, Message, OnPanic, Registry, Reply, Subscriber, child,
    supervised,
};
use kula_clock::{Clock, Hlc};
use kula_disk::Disk;
use kula_fault::DrillMutant;
use kula_gossip::{FactKey, Gossip, GossipEvent, Membership};
use kula_placement::Ring;
use kula_ring::{Commit, RingActor, RingChange, RingHandle};
use kula_schema::{Schema, SchemaDigest};
use kula_transport::{Inbound, InboundBatch, Peers, UnknownVerb};
use kula_types::NodeId;
use kula_wire::Service;
use std::{collections::BTreeMap, sync::Arc};

pub struct CatalogActor {
    machine: Machine,
    file: crate::StateFile,
    parts: Parts,
    subscribers: Vec<Subscriber<SchemaChanged>>,
    before_store: Option<crate::messages::StoreHook>,
    replies: BTreeMap<OperationId, Reply<Result<Changed, CatalogError>>>,
    operations: u64,
}

/// The parts that every restart of the actor gets again.
#[derive(Clone)]
struct Parts {
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    hlc: Arc<Hlc>,
    ring: RingHandle,
    ring_actor: ActorRef<RingActor>,
    handle: SchemaHandle,
    gossip: Gossip,
    peers: Peers,
    registry: Registry,
    log: slog::Logger,
}

/// The parts of a node that the catalogue actor needs.
pub struct Spawn {
    pub disk: Arc<dyn Disk>,
    /// The schema that `open` returned, which is durable.
    pub schema: Schema,
    pub ring: RingHandle,
    pub ring_actor: ActorRef<RingActor>,
    pub clock: Arc<dyn Clock>,
    /// Gives the timestamps of creations.
    pub hlc: Arc<Hlc>,
    pub gossip: Gossip,
    pub peers: Peers,
    pub thread: ActorThread,
    pub log: slog::Logger,
}

/// An event that returns to the machine through the mailbox.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct MachineEvent(Event);

/// Makes the actor at path `catalog`, and the handle from which others read the schema. Call it before the actors run:
/// it registers `Service::Catalog`.
pub fn spawn(spawn: Spawn, registry: &Registry) -> (ActorRef<CatalogActor>, SchemaHandle, ChildSpec) {
    let Spawn { disk, schema, ring, ring_actor, clock, hlc, gossip, peers, thread, log } = spawn;
    let handle = SchemaHandle::new(Arc::new(schema));
    let parts = Parts {
        disk,
        clock,
        hlc,
        ring,
        ring_actor,
        handle: handle.clone(),
        gossip: gossip.clone(),
        peers: peers.clone(),
        registry: registry.clone(),
        log,
    };
    let factory = move || CatalogActor {
        machine: Machine::new(parts.handle.load()),
        file: crate::StateFile::default(),
        parts: parts.clone(),
        subscribers: Vec::new(),
        before_store: None,
        replies: BTreeMap::new(),
        operations: 0,
    };
    let mailbox = MailboxConfig { cap: limits::MAILBOX };
    let (actor, spec) = child(registry, "catalog", mailbox, OnPanic::Fence, thread, factory);
    peers.register(Service::Catalog, Subscriber::from(&actor));
    gossip.subscribe(Subscriber::from(&actor));
    (actor, handle, spec)
}

impl CatalogActor {
    fn run(&mut self, event: Event, ctx: &mut KulaContext<Self>) {
        let mut effects = Vec::new();
        let ring = self.parts.ring.load();
        let live = live(&ring, &self.parts.gossip.membership().load());
        let context =
            StepContext { now: self.parts.clock.mono(), me: self.parts.peers.me().node, ring: &ring, live: &live };
        self.machine.step(&context, event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Commit { change } => self.commit(change, ctx),
                Effect::Publish { schema } => self.publish(schema),
                Effect::Announce { key, value } => self.parts.gossip.announce(key, value),
                Effect::Answer { id, answer } => {
                    if let Some(reply) = self.replies.remove(&id) {
                        reply.send(answer);
                    }
                }
                Effect::Send { to, message } => self.send(to, message, ctx),
                // Fails only while the node stops.
                Effect::PullRing { from } => drop(self.parts.ring_actor.tell_forced(kula_ring::Pull { from })),
                Effect::Wake { after } => {
                    ctx.run_later(after, |actor, ctx| actor.run(Event::Woken, ctx));
                }
                Effect::Notice { notice } => slog::warn!(self.parts.log, "{notice}"; "event" => "schema_notice"),
                Effect::Fence { cause } => ctx.fence(cause.to_string()),
            }
        }
        if let Some((hook, next)) = self.before_store.as_ref().zip(self.machine.to_store()) {
            hook(&self.parts.handle.load(), next);
        }
        if let Some(stored) = self.file.store(&*self.parts.disk, &self.machine) {
            self.run(stored, ctx);
        }
    }

    fn commit(&mut self, change: RingChange, ctx: &mut KulaContext<Self>) {
        let me = ctx.actor_ref().clone();
        // Delivery fails only while the node stops.
        let reply = Reply::new(move |answer| drop(me.tell_forced(MachineEvent(Event::committed(answer)))));
        // If the ring actor is gone, the reply is dropped, which reports `RingError::Closed`.
        drop(self.parts.ring_actor.tell_forced(Commit { change, reply }));
    }

    fn publish(&mut self, schema: Arc<Schema>) {
        let digest = self.machine.digest();
        let tables = crate::changed_tables::in_words(&self.parts.handle.load(), &schema);
        slog::info!(self.parts.log, "schema changed"; "event" => "schema_changed", "tables" => tables, "digest" => %digest);
        self.parts.handle.store(schema.clone());
        // Forced past the mailbox's bound, because no schema may be missed. Subscribers that stopped are removed.
        self.subscribers.retain(|subscriber| subscriber.publish_forced(SchemaChanged(schema.clone())).is_ok());
    }

    fn send(&self, to: NodeId, message: PeerMessage, ctx: &KulaContext<Self>) {
        let me = ctx.actor_ref().clone();
        // Delivery fails only while the node stops.
        self.parts.peers.send_message(message.encode(to), move |event| drop(me.tell_forced(MachineEvent(event))));
    }

    fn inbound(&mut self, inbound: Inbound, ctx: &mut KulaContext<Self>) {
        let log = &self.parts.log;
        match self.machine.receive(self.parts.ring.load().decree(), inbound) {
            Ok(Some(event)) => self.run(event, ctx),
            Ok(None) => {}
            Err(Unanswered::UnknownVerb(UnknownVerb(verb))) => {
                slog::warn!(log, "a verb that the catalogue does not know"; "verb" => verb);
            }
            Err(Unanswered::Schema(error)) => {
                slog::error!(log, "the schema cannot be sent to a peer"; "error" => %error);
            }
        }
    }

    fn tick(&mut self, ctx: &mut KulaContext<Self>) {
        self.run(Event::Tick, ctx);
        ctx.run_later(self.parts.clock.mono().until_tick(limits::TICK), Self::tick);
    }
}

/// The other members that are up according to gossip.
pub fn live(ring: &Ring, membership: &Membership) -> Live {
    let members = ring.nodes.iter().filter(|node| node.id != membership.me);
    let views = members.filter_map(|node| Some((node, membership.get(node.id)?)));
    let up = views.filter(|(_, view)| view.state.is_up() && !view.suspected_here);
    up.map(|(node, view)| {
        let fact = view.facts.get(&FactKey::SCHEMA).and_then(|fact| <[u8; 16]>::try_from(&fact[..]).ok());
        let digest = fact.map(|bytes| SchemaDigest(u128::from_le_bytes(bytes)));
        (node.id, Peer { name: node.name.clone(), digest })
    })
    .collect()
}

impl Actor for CatalogActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.count_as::<Submit>(|submit| submit.command.label());
        let (key, value) = self.machine.announcement();
        self.parts.gossip.announce(key, value);
        self.tick(ctx);
    }
}

supervised!(CatalogActor);

impl Handler<Submit> for CatalogActor {
    type Result = ();

    fn handle(&mut self, Submit { command, reply }: Submit, ctx: &mut Self::Context) {
        let Ok(now) = self.parts.hlc.stamp(self.parts.clock.wall()) else {
            return reply.send(Err(CatalogError::ClockLease));
        };
        let id = OperationId(self.operations);
        self.operations += 1;
        self.replies.insert(id, reply);
        let tunables = self.parts.registry.tunables();
        self.machine.set_forced(Forced {
            removals: tunables.force_removals.get() == Some(true)
                || DrillMutant::MinorityRemovesData.is_planted()
                || DrillMutant::RemovalIgnoresQuorums.is_planted(),
            changes: tunables.force_changes.get() == Some(true) || DrillMutant::MinorityChangesSchema.is_planted(),
        });
        self.run(Event::Request { id, now, change: command }, ctx);
    }
}

impl Handler<MachineEvent> for CatalogActor {
    type Result = ();

    fn handle(&mut self, MachineEvent(event): MachineEvent, ctx: &mut Self::Context) {
        self.run(event, ctx);
    }
}

impl Handler<InboundBatch> for CatalogActor {
    type Result = ();

    fn handle(&mut self, InboundBatch { frames }: InboundBatch, ctx: &mut Self::Context) {
        frames.into_iter().for_each(|inbound| self.inbound(inbound, ctx));
    }
}

impl Handler<GossipEvent> for CatalogActor {
    type Result = ();

    fn handle(&mut self, event: GossipEvent, ctx: &mut Self::Context) {
        if let Some(event) = Event::of_gossip(&event) {
            self.run(event, ctx);
        }
    }
}

impl Handler<Pull> for CatalogActor {
    type Result = ();

    fn handle(&mut self, pull: Pull, ctx: &mut Self::Context) {
        self.run(pull.into(), ctx);
    }
}

impl Handler<SetState> for CatalogActor {
    type Result = ();

    fn handle(&mut self, SetState(state): SetState, ctx: &mut Self::Context) {
        self.machine.set_state(state);
        self.run(Event::Woken, ctx);
    }
}

impl Handler<Get> for CatalogActor {
    type Result = ();

    fn handle(&mut self, Get { reply }: Get, _: &mut Self::Context) {
        reply.send(self.machine.schema().clone());
    }
}

impl Handler<crate::BeforeStore> for CatalogActor {
    type Result = ();

    fn handle(&mut self, crate::BeforeStore(hook): crate::BeforeStore, _: &mut Self::Context) {
        self.before_store = Some(hook);
    }
}

impl Handler<Subscribe> for CatalogActor {
    type Result = ();

    fn handle(&mut self, Subscribe(subscriber): Subscribe, _: &mut Self::Context) {
        assert!(self.subscribers.len() < limits::SUBSCRIBERS_MAX, "subscribers are actors of this node");
        let published = subscriber.publish_forced(SchemaChanged(self.machine.schema().clone()));
        if published.is_ok() {
            self.subscribers.push(subscriber);
        }
    }
}
