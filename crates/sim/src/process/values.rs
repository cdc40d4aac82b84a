//! The actors of gossip, ring and catalogue (`gossip/src/actor.rs`, `ring/src/actor.rs`, `catalog/src/actor.rs`), and the
//! wiring that tells transport and gossip who belongs (`node/src/membership.rs`).

use super::{Message, Observation, Out, Process, Step, Timer, fence, roll};
use crate::time::micros;
use bytes::Bytes;
use kula_actor::Reply;
use kula_catalog::{CatalogError, Changed, Command, OperationId, StepContext};
use kula_gossip::{
    FactKey,
    machine::{Effect as GossipEffect, Event as GossipEvent, Machine as Gossip},
};
use kula_placement::Ring;
use kula_replica::SchemaCommands;
use kula_ring::{Changes, ClusterView, CommitId, Members, RingChange, RingError, ToStore};
use kula_transport::Inbound;
use std::{collections::BTreeMap, sync::Arc};

pub struct GossipHost {
    pub machine: Gossip,
    peer_requests: kula_gossip::PeerRequests,
}

/// Ring and catalogue: they share a thread.
pub struct Values {
    pub ring: kula_ring::Machine,
    commits: BTreeMap<CommitId, Reply<Result<Arc<Ring>, RingError>>>,
    ring_requests: kula_ring::PeerRequests,
    pub catalog: kula_catalog::Machine,
    schema_file: kula_catalog::StateFile,
    replies: BTreeMap<OperationId, Reply<Result<Changed, CatalogError>>>,
    numbers: u64,
    /// Whether a schema of this process has had a sealed table.
    has_sealed: bool,
}

impl GossipHost {
    pub fn new(machine: Gossip) -> GossipHost {
        GossipHost { machine, peer_requests: kula_gossip::PeerRequests::default() }
    }
}

impl Values {
    pub fn new(ring: kula_ring::Machine, catalog: kula_catalog::Machine) -> Values {
        let ring_requests = kula_ring::PeerRequests::default();
        Values {
            ring,
            commits: BTreeMap::new(),
            ring_requests,
            catalog,
            schema_file: kula_catalog::StateFile::default(),
            replies: BTreeMap::new(),
            numbers: 0,
            has_sealed: false,
        }
    }
}

impl Process {
    pub(super) fn start_values(&mut self, step: &mut Step) {
        self.announce(self.values.ring.announcement());
        self.ring_tick(step);
        self.tell_shards(step);
        self.announce(self.values.catalog.announcement());
        self.catalog_tick(step);
    }

    // Gossip.

    pub(super) fn gossip(&mut self, event: GossipEvent, step: &mut Step) {
        let mut effects = Vec::new();
        let now = self.now();
        self.gossip.machine.step(now, &mut || roll(step.random), event, &mut effects);
        for effect in effects {
            self.gossip_effect(effect, step);
        }
        let due = self.gossip.machine.due();
        self.arm(Timer::Gossip, due, step);
    }

    fn gossip_effect(&mut self, effect: GossipEffect, step: &mut Step) {
        match effect {
            GossipEffect::Dial(seed) => self.dial(&seed, step),
            GossipEffect::Send { to, message } => self.send_message(message.encode(to), step),
            GossipEffect::Reply { ask, reply } => self.gossip.peer_requests.reply(ask, reply),
            GossipEffect::Membership(shown) => self.membership = shown,
            GossipEffect::Event(event) => self.tell_gossip_event(event),
            GossipEffect::Log(_) => {}
        }
    }

    pub(super) fn gossip_heard(&mut self, inbound: Inbound, step: &mut Step) {
        if let Some(event) = self.gossip.peer_requests.receive(inbound) {
            self.gossip(event, step);
        }
    }

    // Ring.

    pub(super) fn ring(&mut self, event: kula_ring::Event, step: &mut Step) {
        use kula_ring::{Effect, Event};
        let mut effects = Vec::new();
        self.values.ring.step(self.now(), roll(step.random), event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Publish { ring } if ring.version == self.ring.version => self.ring = ring,
                Effect::Publish { ring } => {
                    step.outs.push(Out::Observation(Observation::RingChanged { ring: Arc::clone(&ring) }));
                    let is_new =
                        self.repair.as_ref().is_some_and(|it| it.schema_state() == kula_replica::SchemaState::New);
                    if is_new && ring.version == 1 {
                        step.later.push((0, kula_repair::machine::Event::Founded.into()));
                    }
                    self.ring = ring;
                    step.later.push((0, Message::Members));
                    step.later.push((0, kula_streaming::machine::Event::Ring(Arc::clone(&self.ring)).into()));
                }
                Effect::Announce { key, value } => self.announce((key, value)),
                Effect::Answer { id, answer } => {
                    if let Some(reply) = self.values.commits.remove(&id) {
                        reply.send(answer);
                    }
                }
                Effect::Send { to, message } => self.send_message(message.encode(to), step),
                Effect::Reply { id, reply } => self.values.ring_requests.reply(id, reply),
                Effect::Wake { after } => self.wake_after(after, Timer::RingWake, step),
                Effect::View { view } => {
                    let removed = view.removed.map(|removed| Observation::Left { has_left: removed.has_left });
                    step.outs.extend(removed.map(Out::Observation));
                }
                Effect::Notice { .. } => {}
                Effect::Fence { cause } => fence(step, cause),
            }
        }
        let promise = match self.values.ring.to_store() {
            Some(ToStore::Ballots(acceptor)) => Some(acceptor.clone()),
            Some(ToStore::Ring(_)) | None => None,
        };
        if let Some(stored) = self.values.ring.make_durable(&self.storage.disk) {
            if let (Some(acceptor), Event::Stored { outcome: Ok(()) }) = (promise, &stored) {
                self.post.seen(Observation::Promised { acceptor });
            }
            self.ring(stored, step);
        }
    }

    fn announce(&self, (key, value): (FactKey, Bytes)) {
        self.post.message(GossipEvent::Announce { key, value });
    }

    /// Shows the ring's machine the other nodes.
    pub(super) fn ring_look(&mut self, step: &mut Step) {
        let cluster_view = ClusterView::new(&self.membership, self.peers.known(), self.peers.directory.seeds());
        self.ring(kula_ring::Event::Tick { cluster_view }, step);
    }

    pub(super) fn ring_tick(&mut self, step: &mut Step) {
        self.ring_look(step);
        step.later.push((micros(self.values.ring.tick_after()), Message::RingTick));
    }

    pub(super) fn ring_commit(
        &mut self,
        change: RingChange,
        reply: Reply<Result<Arc<Ring>, RingError>>,
        step: &mut Step,
    ) {
        self.values.numbers += 1;
        let id = CommitId(self.values.numbers);
        self.values.commits.insert(id, reply);
        self.ring(kula_ring::Event::Commit { id, change }, step);
    }

    pub(super) fn ring_heard(&mut self, inbound: Inbound, step: &mut Step) {
        if let Ok(Some(event)) = self.values.ring_requests.receive(inbound) {
            self.ring(event, step);
        }
    }

    // Catalogue.

    pub(super) fn catalog_ask(
        &mut self,
        change: Command,
        reply: Reply<Result<Changed, CatalogError>>,
        step: &mut Step,
    ) {
        let Ok(now) = self.hlc.stamp(self.wall()) else { return reply.send(Err(CatalogError::ClockLease)) };
        self.values.numbers += 1;
        let id = OperationId(self.values.numbers);
        self.values.replies.insert(id, reply);
        self.catalog(kula_catalog::Event::Request { id, now, change }, step);
    }

    pub(super) fn catalog(&mut self, event: kula_catalog::Event, step: &mut Step) {
        use kula_catalog::Effect;
        let mut effects = Vec::new();
        let ring = Arc::clone(&self.ring);
        let live = kula_catalog::live(&ring, &self.membership);
        let context = StepContext { now: self.now(), me: self.membership.me, ring: &ring, live: &live };
        self.values.catalog.set_state(self.repair.as_ref().map(|it| it.schema_state()).unwrap_or_default());
        self.values.catalog.step(&context, event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Commit { change } => {
                    let post = self.post.clone();
                    let reply = Reply::new(move |answer| post.message(kula_catalog::Event::committed(answer)));
                    step.later.push((0, Message::RingCommit { change, reply }));
                }
                Effect::Publish { schema } => {
                    self.schema = Arc::clone(&schema);
                    step.outs.push(Out::Observation(Observation::SchemaChanged { ring: Arc::clone(&ring), schema }));
                    self.tell_shards(step);
                }
                Effect::Announce { key, value } => self.announce((key, value)),
                Effect::Answer { id, answer } => {
                    if let Some(reply) = self.values.replies.remove(&id) {
                        reply.send(answer);
                    }
                }
                Effect::Send { to, message } => self.send_message(message.encode(to), step),
                Effect::PullRing { from } => step.later.push((0, Message::RingPull { from })),
                Effect::Wake { after } => self.wake_after(after, Timer::CatalogWake, step),
                Effect::Notice { .. } => {}
                Effect::Fence { cause } => fence(step, cause),
            }
        }
        if let Some(stored) = self.values.schema_file.store(&self.storage.disk, &self.values.catalog) {
            self.catalog(stored, step);
        }
    }

    pub(super) fn catalog_tick(&mut self, step: &mut Step) {
        self.catalog(kula_catalog::Event::Tick, step);
        step.later.push((micros(kula_catalog::limits::TICK), Message::CatalogTick));
    }

    pub(super) fn catalog_heard(&mut self, inbound: Inbound, step: &mut Step) {
        if let Ok(Some(event)) = self.values.catalog.receive(self.ring.decree(), inbound) {
            self.catalog(event, step);
        }
    }

    // The wiring.

    fn tell_shards(&mut self, step: &mut Step) {
        let commands = SchemaCommands::for_shards(&self.schema, Default::default(), self.storage.shards.len());
        for (shard, commands) in commands.into_iter().enumerate() {
            // A seal waits behind the writes that the replica has checked without it. Nothing else depends on that order.
            let kula_storage::engine::SchemaSettings { tables, purged, .. } = &commands.set.settings;
            self.values.has_sealed |= !purged.is_empty() || tables.values().any(|settings| settings.sealed.is_some());
            if self.values.has_sealed {
                step.later.push((0, Message::SetTables { shard, commands }));
            } else {
                self.set_tables(shard, commands, step);
            }
        }
    }

    pub(super) fn set_tables(&mut self, shard: usize, commands: SchemaCommands, step: &mut Step) {
        self.shard(shard, step, |machine, lowest, effects| {
            machine.set_dropped(commands.dropped);
            machine.set_secondaries(commands.set_indexes.secondaries, effects);
            machine.set_tables(commands.set.settings, lowest, effects);
        });
    }

    pub(super) fn look_at_members(&mut self, step: &mut Step) {
        let Changes { admission, members, bind } = self.member_tracker.look(&self.ring, &self.membership);
        self.admit(admission, step);
        if let Some(Members { voters, others }) = members {
            step.later.push((0, GossipEvent::Voters { members: voters }.into()));
            self.time.set_members(others);
        }
        step.later.extend(bind.map(|cluster| (0, Message::Bind { cluster })));
    }
}
