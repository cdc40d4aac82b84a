//! Tells the other actors who belongs to the cluster. The ring's members and the nodes that gossip knows determine whom
//! transport admits and whose suspicions gossip counts. The first ring binds the data directory to its cluster. The
//! node becomes ready once its clock is past the dates of its last run, and logs when that clock has no lease.
//!
//! Lower crates cannot receive events of higher ones, so this actor turns such events into commands (`CONTRIBUTING.md`,
//! "Layers").

use crate::config::PeerCompression;
use actix::prelude::{Actor, AsyncContext, Handler};
use kula_actor::{
    ActorRef, ActorThread, ChildSpec, KulaContext, MailboxConfig, OnPanic, Registry, Reply, child, supervised,
};
use kula_catalog::{SchemaChanged, SchemaHandle};
use kula_clock::{Clock, ClusterClock, Hlc};
use kula_fault::{Site, buggify};
use kula_gossip::{Gossip, GossipEvent};
use kula_operator::Readiness;
use kula_replica::Replicas;
use kula_ring::{Changes, MemberTracker, Members, RingChanged, RingHandle};
use kula_storage::{BindCluster, IdentityActor, RecordShards};
use kula_transport::{LinkState, Peers};
use kula_types::{Mono, NodeId};
use std::{sync::Arc, time::Duration};

/// Interval at which a starting node checks whether a member has admitted it.
const MEETING: Duration = Duration::from_millis(20);
/// Interval at which the clock's lease is looked at: two tries of its renewal.
const LEASE_WATCH: Duration = Duration::from_millis(500);
/// Rings and members change seldom.
const MAILBOX: usize = 256;

pub(crate) struct MembershipActor {
    parts: Parts,
    member_tracker: MemberTracker,
    records_shards: bool,
    /// Whether a timer is set that checks again if the node is ready.
    is_settling: bool,
    /// Whether the node had no ring when it last looked.
    lacked_ring: bool,
}

#[derive(Clone)]
pub(crate) struct Parts {
    pub ring: RingHandle,
    pub schema: SchemaHandle,
    pub gossip: Gossip,
    pub peers: Peers,
    pub compression: PeerCompression,
    pub identity: ActorRef<IdentityActor>,
    /// The way to the shards, which need the options of tables and the ids of dropped ones.
    pub replicas: Replicas,
    pub readiness: Readiness,
    /// The cluster's time, which needs the members whose clocks count.
    pub clock: Arc<ClusterClock>,
    /// Time from which the node no longer waits for members that might refuse it.
    pub met_by: Mono,
    pub hlc: Arc<Hlc>,
    pub log: slog::Logger,
}

/// The actor at path `membership`.
pub(crate) fn spawn(parts: Parts, thread: ActorThread, registry: &Registry) -> (ActorRef<MembershipActor>, ChildSpec) {
    let mailbox = MailboxConfig { cap: MAILBOX };
    child(registry, "membership", mailbox, OnPanic::Restart, thread, move || MembershipActor {
        parts: parts.clone(),
        member_tracker: MemberTracker::default(),
        is_settling: false,
        lacked_ring: false,
        records_shards: false,
    })
}

impl MembershipActor {
    fn look(&mut self, ctx: &mut KulaContext<Self>) {
        assert!(!buggify(Site::MembershipPanics), "a planted panic");
        let ring = self.parts.ring.load();
        if ring.records_shards() && !std::mem::replace(&mut self.records_shards, true) {
            // Fails only while the node is stopping.
            drop(self.parts.identity.tell_forced(RecordShards));
        }
        let membership = self.parts.gossip.membership().load();
        let Changes { admission, members, bind } = self.member_tracker.look(&ring, &membership);
        self.parts.peers.admit(admission);
        self.parts.peers.compress_to(self.parts.compression.peers(&ring, membership.me));
        if let Some(Members { voters, others }) = members {
            self.parts.gossip.set_voters(voters);
            self.parts.clock.set_members(others);
        }
        if let Some(cluster) = bind {
            // Fails only while the node is stopping.
            drop(self.parts.identity.tell_forced(BindCluster { cluster, reply: Reply::ignored() }));
        }
        // A first ring may come hours after the start, and the schema only after it. A node that was ready in between
        // would answer that no keyspace exists.
        if std::mem::replace(&mut self.lacked_ring, ring.version == 0) {
            self.parts.met_by = self.parts.clock.mono().after(kula_transport::limits::CONNECT_TIMEOUT);
        }
        if ring.version > 0 && !self.is_settling {
            self.settle(ctx);
        }
    }

    /// Marks the node as ready once it knows the cluster's time, has the schema of the members that it reaches, and none of them is
    /// expected to refuse it any more.
    fn settle(&mut self, ctx: &mut KulaContext<Self>) {
        let now = self.parts.clock.mono();
        // A member may know that this directory is a copy or an old backup.
        let is_meeting = now < self.parts.met_by
            && (self.parts.peers.is_meeting(self.member_tracker.members()) || self.is_catching_up());
        let rest = self.parts.clock.settles_in().max(if is_meeting { MEETING } else { Duration::ZERO });
        self.is_settling = !rest.is_zero();
        if self.is_settling {
            ctx.run_later(rest, Self::settle);
        } else {
            self.parts.readiness.set_ready();
        }
    }

    /// Logs the beginning and the end of a time without a lease. The actor that renews it cannot, while it hangs in a sync.
    fn watch_lease(&mut self, misses: u32, ctx: &mut KulaContext<Self>) {
        let Parts { hlc, clock, log, .. } = &self.parts;
        let has_run_out = hlc.has_run_out(clock.wall());
        // A single miss may follow a jump of the clock or a pause of the process.
        match (has_run_out, misses) {
            (true, 1) => slog::warn!(log, "the clock's lease has run out: writes wait for the disk";
                "event" => "lease_ran_out", "code" => "K0306"),
            (false, 2..) => slog::info!(log, "the clock has a lease again"; "event" => "lease_renewed"),
            _ => {}
        }
        let misses = if has_run_out { misses.saturating_add(1) } else { 0 };
        ctx.run_later(clock.mono().until_tick(LEASE_WATCH), move |actor, ctx| actor.watch_lease(misses, ctx));
    }

    /// Whether the schema of some member within reach is unknown or another one. A table that was dropped meanwhile would take
    /// writes that vanish with it.
    fn is_catching_up(&self) -> bool {
        let (membership, schema) = (self.parts.gossip.membership().load(), self.parts.schema.load());
        let own = schema.digest().0;
        let others = self.member_tracker.members().iter().filter(|member| **member != membership.me);
        let is_reached = |member: &&NodeId| matches!(self.parts.peers.link_state(**member), Some(LinkState::Up { .. }));
        others.filter(is_reached).any(|member| !membership.nodes.get(member).is_some_and(|view| view.has_schema(own)))
    }
}

impl Actor for MembershipActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.look(ctx);
        self.watch_lease(0, ctx);
    }
}

supervised!(MembershipActor);

impl Handler<RingChanged> for MembershipActor {
    type Result = ();

    fn handle(&mut self, _: RingChanged, ctx: &mut Self::Context) {
        self.look(ctx);
    }
}

impl Handler<SchemaChanged> for MembershipActor {
    type Result = ();

    /// Passes the options of tables to the shards, which also delete the files of dropped tables.
    fn handle(&mut self, SchemaChanged(schema): SchemaChanged, _: &mut Self::Context) {
        self.parts.replicas.tell_shards(&schema);
    }
}

impl Handler<GossipEvent> for MembershipActor {
    type Result = ();

    fn handle(&mut self, event: GossipEvent, ctx: &mut Self::Context) {
        if MemberTracker::may_change(&event) {
            self.look(ctx);
        }
    }
}
