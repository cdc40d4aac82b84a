//! `Gossip`: the handle that other crates hold. The handle keeps their announcements, so that a restarted actor
//! announces them again.

use crate::{
    FactKey, GossipEvent, Membership,
    actor::{GossipActor, SettingsChanged},
    limits,
};
use bytes::Bytes;
use kula_actor::{ActorRef, Snapshot, Subscriber};
use kula_types::NodeId;
use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
};

/// Reads the membership and announces facts. Cheap to clone; usable from any thread, also before the actor runs.
#[derive(Clone)]
pub struct Gossip {
    membership: Snapshot<Membership>,
    /// The settings shared with the actor; None in tests without an actor.
    settings: Option<Arc<SharedSettings>>,
}

/// The other crates' settings for gossip, shared with the actor.
#[derive(Default)]
pub(crate) struct SharedSettings {
    settings: Mutex<Settings>,
    handle: OnceLock<ActorRef<GossipActor>>,
}

#[derive(Clone, Default)]
pub(crate) struct Settings {
    pub facts: BTreeMap<FactKey, Bytes>,
    pub voters: Vec<NodeId>,
    pub subscribers: Vec<Subscriber<GossipEvent>>,
    pub leaving: bool,
}

impl Gossip {
    pub(crate) fn new(membership: Snapshot<Membership>, settings: Arc<SharedSettings>) -> Self {
        Gossip { membership, settings: Some(settings) }
    }

    /// A handle without an actor, for tests of other crates. The test sets `membership`; announcements and
    /// subscriptions are dropped.
    pub fn without_actor(membership: Snapshot<Membership>) -> Self {
        Gossip { membership, settings: None }
    }

    /// Announces `value` under `key` to all nodes until it is replaced.
    pub fn announce(&self, key: FactKey, value: Bytes) {
        assert!(value.len() <= limits::FACT_BYTES_MAX, "a fact of {} bytes", value.len());
        self.tell(|settings| {
            settings.facts.insert(key, value);
            assert!(settings.facts.len() <= limits::FACTS_MAX, "more than {} kinds of facts", limits::FACTS_MAX);
        });
    }

    /// Sets the nodes whose suspicions count: the ring's members. While the list is empty, all known nodes vote.
    pub fn set_voters(&self, members: Vec<NodeId>) {
        self.tell(|settings| settings.voters = members);
    }

    /// Sends all later events to a subscriber, after a `Discovered` for each known peer and a `PeerUp` for each that is
    /// up.
    pub fn subscribe(&self, subscriber: Subscriber<GossipEvent>) {
        self.tell(|settings| {
            assert!(settings.subscribers.len() < limits::SUBSCRIBERS_MAX, "subscribers are actors of this node");
            settings.subscribers.push(subscriber);
        });
    }

    /// The state of all nodes as this node sees them; every call returns the same shared snapshot.
    pub fn membership(&self) -> Snapshot<Membership> {
        self.membership.clone()
    }

    /// Tells the peers that this node stops, so that they need not detect it by probes. The actor's drain does the
    /// same.
    pub fn leave(&self) {
        self.tell(|settings| settings.leaving = true);
    }

    fn tell(&self, change: impl FnOnce(&mut Settings)) {
        if let Some(settings) = &self.settings {
            change(&mut settings.settings());
            settings.notify();
        }
    }
}

impl SharedSettings {
    pub fn settings(&self) -> MutexGuard<'_, Settings> {
        // Each change is one assignment, so a panic leaves the value consistent.
        self.settings.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn open(&self, handle: ActorRef<GossipActor>) {
        assert!(self.handle.set(handle).is_ok(), "one gossip");
    }

    fn notify(&self) {
        if let Some(handle) = self.handle.get() {
            // The mailbox's bound is ignored: changes are rare and must arrive. The send fails only while the node
            // stops.
            drop(handle.tell_forced(SettingsChanged));
        }
    }
}

impl fmt::Debug for Gossip {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Gossip({})", self.membership.load().me)
    }
}
