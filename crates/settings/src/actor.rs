//! The actor `settings`: joins changes, puts them in force, stores them, and compares them with the other members.
//!
//! Gossip carries a digest of each node's changes. While a live node announces another digest, this one exchanges its changes
//! with such members in turn.

use crate::{
    Changes, Edits, InForce, Settings, Tuner,
    form::{self, Exchange, Exchanged},
    limits,
};
use actix::prelude::{Actor, ActorFutureExt, AsyncContext, Handler, Message, WrapFuture};
use kula_actor::{
    ActorThread, ChildSpec, KulaContext, MailboxConfig, OnPanic, Registry, Reply, Snapshot, Subscriber, child,
    supervised,
};
use kula_clock::Clock;
use kula_disk::Disk;
use kula_gossip::{FactKey, Gossip, GossipEvent};
use kula_ring::RingHandle;
use kula_transport::{InboundBatch, Peers};
use kula_types::NodeId;
use kula_wire::Service;
use slog::Logger;
use std::{collections::BTreeMap, sync::Arc, time::Duration};

/// The parts of a node that the settings need.
#[derive(Clone)]
pub struct Spawn {
    pub tuner: Arc<dyn Tuner>,
    pub disk: Arc<dyn Disk>,
    pub clock: Arc<dyn Clock>,
    pub ring: RingHandle,
    pub gossip: Gossip,
    pub peers: Peers,
    pub log: Logger,
}

/// The state that outlives a restart of the actor.
#[derive(Clone)]
pub(crate) struct Shared {
    pub parts: Spawn,
    changes: Snapshot<Changes>,
    /// The changes that the disk has.
    stored: Snapshot<Changes>,
    pub in_force: Snapshot<BTreeMap<String, InForce>>,
}

pub(crate) struct SettingsActor {
    shared: Shared,
    /// Whether a comparison is scheduled or under way.
    is_comparing: bool,
    /// The member of the last comparison. Taking turns keeps a frozen member from holding up the others.
    compared: Option<NodeId>,
    has_warned: bool,
}

/// Puts a command in force on this node, above the `earlier` changes of other members. The reply has all changes, and does
/// not wait for the disk.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Record {
    pub earlier: Vec<Changes>,
    pub edits: Edits,
    pub nodes: Vec<NodeId>,
    pub reply: Reply<Changes>,
}

/// Writes the changes to the disk. The reply says whether they are there.
#[derive(Message)]
#[rtype(result = "()")]
pub(crate) struct Store {
    pub reply: Reply<bool>,
}

/// Creates the actor, and puts the `stored` changes in force at once, so that no other actor starts without them.
pub fn spawn(parts: Spawn, stored: Changes, thread: ActorThread, registry: &Registry) -> (Settings, ChildSpec) {
    let shared = Shared {
        parts,
        changes: Snapshot::new(Arc::default()),
        stored: Snapshot::new(Arc::new(stored.clone())),
        in_force: Snapshot::new(Arc::default()),
    };
    shared.adopt(stored);
    let (own, mailbox) = (shared.clone(), MailboxConfig { cap: limits::MAILBOX });
    let (actor, spec) = child(registry, "settings", mailbox, OnPanic::Restart, thread, move || SettingsActor {
        shared: own.clone(),
        is_comparing: false,
        compared: None,
        has_warned: false,
    });
    shared.parts.peers.register(Service::SETTINGS, Subscriber::from(&actor));
    shared.parts.gossip.subscribe(Subscriber::from(&actor));
    (Settings { actor, shared }, spec)
}

impl Shared {
    fn me(&self) -> NodeId {
        self.parts.peers.me().node
    }

    fn join(&self, others: &Changes) {
        let (mut next, ring) = (Changes::clone(&self.changes.load()), self.parts.ring.load());
        next.join(others);
        next.retain_members(|node| ring.version == 0 || ring.node(node).is_some());
        if next.is_sound() {
            self.adopt(next);
        }
    }

    /// Applies the keys that a new command has decided, and announces the changes.
    fn adopt(&self, next: Changes) {
        if next == *self.changes.load() {
            return;
        }
        let (Spawn { tuner, gossip, log, .. }, before) = (&self.parts, self.in_force.load());
        let mut in_force = next.in_force(self.me());
        // A later release may have set a key or a value that this one lacks.
        in_force.retain(|key, now| tuner.check(key, now.value.as_ref().map(|(value, _)| value.as_str())).is_ok());
        for (key, now) in in_force.iter().filter(|(key, now)| before.get(*key) != Some(now)) {
            let value = now.value.as_ref().map(|(value, _)| value.as_str());
            tuner.apply(key, value);
            if value.is_some() || before.get(key).is_some_and(|before| before.value.is_some()) {
                slog::info!(log, "{key} is {}", value.unwrap_or("as configured again");
                    "event" => "setting_changed", "setting" => key, "value" => value);
            }
        }
        before.keys().filter(|key| !in_force.contains_key(*key)).for_each(|key| tuner.apply(key, None));
        self.in_force.store(Arc::new(in_force));
        gossip.announce(FactKey::SETTINGS, form::digest(&next));
        self.changes.store(Arc::new(next));
    }

    /// The live nodes that announce other changes than this one holds, in the order of their ids.
    fn differing(&self) -> Vec<NodeId> {
        let (membership, own) = (self.parts.gossip.membership().load(), form::digest(&self.changes.load()));
        let differs = |node: &NodeId| membership.fact(*node, FactKey::SETTINGS).cloned().unwrap_or_default() != own;
        membership.up().map(|(node, _)| node).filter(|node| *node != self.me()).filter(differs).collect()
    }
}

impl SettingsActor {
    /// Writes the file if it is outdated. Returns whether the disk has all changes.
    fn store(&mut self) -> bool {
        let Shared { parts, changes, stored, .. } = &self.shared;
        let changes = changes.load();
        if changes == stored.load() {
            return true;
        }
        let written = form::store(&*parts.disk, &changes);
        match &written {
            Ok(()) => stored.store(changes),
            Err(error) if !self.has_warned => {
                slog::warn!(parts.log, "changed settings are in force, but not stored yet: {error}"; "event" => "settings_not_stored");
            }
            Err(_) => {}
        }
        self.has_warned = written.is_err();
        written.is_ok()
    }

    fn exchanged(&mut self, ctx: &mut KulaContext<Self>) -> Exchanged {
        self.compare_after(limits::COMPARE_EVERY, ctx);
        Exchanged { is_stored: self.store(), changes: Changes::clone(&self.shared.changes.load()) }
    }

    fn compare_after(&mut self, pause: Duration, ctx: &mut KulaContext<Self>) {
        if !std::mem::replace(&mut self.is_comparing, true) {
            ctx.run_later(pause, Self::compare);
        }
    }

    fn compare(&mut self, ctx: &mut KulaContext<Self>) {
        let (is_stored, differing, ring) = (self.store(), self.shared.differing(), self.shared.parts.ring.load());
        let mut members = differing.iter().copied().filter(|node| ring.node(*node).is_some());
        // The turns begin after this node's own id, so that the members do not all ask the same one.
        let last = self.compared.unwrap_or(self.shared.me());
        let Some(peer) = members.clone().find(|node| *node > last).or_else(|| members.next()) else {
            self.is_comparing = false;
            // A node that differs may become a member, and no event of gossip would tell that.
            if !is_stored || !differing.is_empty() {
                self.compare_after(limits::COMPARE_EVERY, ctx);
            }
            return;
        };
        self.compared = Some(peer);
        let Spawn { peers, clock, .. } = &self.shared.parts;
        let ((reply, answer), own) = (Reply::pair(), Changes::clone(&self.shared.changes.load()));
        peers.ask(peer, &Exchange(own), clock.mono().after(limits::CONFIRM_TIMEOUT), reply);
        ctx.spawn(answer.into_actor(self).map(|answer, actor, ctx| {
            if let Ok(Ok(Exchanged { changes, .. })) = answer {
                actor.shared.join(&changes);
                actor.store();
            }
            ctx.run_later(limits::COMPARE_EVERY, Self::compare);
        }));
    }

    fn compare_if_different(&mut self, ctx: &mut KulaContext<Self>) {
        if !self.is_comparing && !self.shared.differing().is_empty() {
            self.compare_after(Duration::ZERO, ctx);
        }
    }
}

impl Actor for SettingsActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        if !self.store() {
            self.compare_after(limits::COMPARE_EVERY, ctx);
        }
        self.compare_if_different(ctx);
    }
}

supervised!(SettingsActor);

impl Handler<Record> for SettingsActor {
    type Result = ();

    fn handle(&mut self, Record { earlier, edits, nodes, reply }: Record, ctx: &mut Self::Context) {
        let (shared, mut all) = (&self.shared, Changes::clone(&self.shared.changes.load()));
        earlier.iter().for_each(|changes| all.join(changes));
        let stamp = all.next_stamp(shared.parts.clock.wall().micros(), shared.me());
        all.join(&Changes::of_command(&edits, &nodes, stamp));
        shared.join(&all);
        reply.send(all);
        self.compare_after(limits::COMPARE_EVERY, ctx);
    }
}

impl Handler<Store> for SettingsActor {
    type Result = ();

    fn handle(&mut self, Store { reply }: Store, _: &mut Self::Context) {
        reply.send(self.store());
    }
}

impl Handler<InboundBatch> for SettingsActor {
    type Result = ();

    fn handle(&mut self, batch: InboundBatch, ctx: &mut Self::Context) {
        for inbound in batch.frames {
            if let Ok(Exchange(changes)) = inbound.read() {
                self.shared.join(&changes);
                inbound.reply_of::<Exchange>().send(self.exchanged(ctx));
            }
        }
    }
}

impl Handler<GossipEvent> for SettingsActor {
    type Result = ();

    fn handle(&mut self, event: GossipEvent, ctx: &mut Self::Context) {
        if !matches!(event, GossipEvent::FactChanged { key, .. } if key != FactKey::SETTINGS) {
            self.compare_if_different(ctx);
        }
    }
}
