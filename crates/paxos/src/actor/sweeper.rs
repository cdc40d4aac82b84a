//! The actor that starts sweeps for seals, moves and other members, and has this node catch up after a loss of votes.

use super::{Shared, host::NodeHost};
use crate::{
    limits, lost_votes,
    machine::{
        host::{Host, Later},
        sweep::{Goal, everything, fellow_voters, sweep, unswept},
    },
};
use actix::prelude::{Actor, AsyncContext, Handler, SpawnHandle, fut::wrap_future};
use futures::{FutureExt, future};
use kula_actor::{
    ActorRef, ActorThread, ChildSpec, KulaContext, MailboxConfig, Message, OnPanic, Reply, Subscriber, child,
    supervised,
};
use kula_replica::{SchemaState, Votes};
use kula_ring::{Commit, RingChange, RingChanged};
use kula_types::{Horizon, Mono, NodeId, TableRanges};
use kula_wire::verbs::paxos::CatchUp;
use std::{
    collections::BTreeSet,
    rc::Rc,
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
};
use tokio::sync::Notify;

pub(super) struct SweeperActor {
    host: Rc<NodeHost>,
    moved_through: Arc<AtomicU64>,
    ring_changed: Rc<Notify>,
    /// The running sweeps, and those that have just ended. A sweep may outlast a request, and the repeated request joins it.
    sweeps: Vec<(Goal, future::Shared<Later<Swept>>)>,
    catching_up: Option<SpawnHandle>,
}

#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Sweep {
    goal: Goal,
    /// Gets the tokens for which the goal is not reached.
    reply: Reply<Vec<TableRanges>>,
}

impl Sweep {
    /// A sweep whose reply says whether all of its goal is reached.
    pub fn whole(goal: Goal, reply: Reply<bool>) -> Sweep {
        let reply = Reply::new(move |left: Result<Vec<TableRanges>, _>| reply.send(left.is_ok_and(|it| it.is_empty())));
        Sweep { goal, reply }
    }
}

#[derive(Clone)]
struct Swept {
    unswept: Vec<TableRanges>,
    at: Mono,
}

#[derive(Message)]
#[rtype(result = "()")]
struct MarkLost(Reply<bool>);

/// A refused message drops its reply, and the caller asks again.
struct Sweeper {
    actor: ActorRef<SweeperActor>,
    schema: kula_catalog::SchemaHandle,
    moved_through: Arc<AtomicU64>,
    are_lost: Arc<AtomicBool>,
}

pub(super) fn spawn(shared: &Arc<Shared>, thread: ActorThread) -> (ActorRef<SweeperActor>, ChildSpec) {
    let moved_through = Arc::new(AtomicU64::new(0));
    let (own, moved, parts) = (shared.clone(), moved_through.clone(), &shared.parts);
    let (actor, spec) =
        child(&parts.registry, "paxos/sweeper", MailboxConfig::default(), OnPanic::Restart, thread, move || {
            SweeperActor {
                host: NodeHost::new(own.clone()),
                moved_through: moved.clone(),
                ring_changed: Rc::default(),
                sweeps: Vec::new(),
                catching_up: None,
            }
        });
    crate::metrics::votes_lost(&parts.registry).set(0);
    let (are_lost, schema) = (shared.has_lost_votes.clone(), parts.coordinators.schema().clone());
    parts.replicas.set_votes(Box::new(Sweeper { actor: actor.clone(), schema, moved_through, are_lost }));
    let subscribed = parts.ring_actor.tell(kula_ring::Subscribe(Subscriber::from(&actor)));
    assert!(subscribed.is_ok(), "a ring that does not run yet takes a message");
    (actor, spec)
}

impl Votes for Sweeper {
    fn settle(&self, horizon: Horizon, reply: Reply<bool>) {
        drop(self.actor.tell(Sweep::whole(Goal::Seal { horizon, scope: everything(&self.schema.peek()) }, reply)));
    }

    fn settle_within(&self, horizon: Horizon, scope: Vec<TableRanges>, reply: Reply<Vec<TableRanges>>) {
        drop(self.actor.tell(Sweep { goal: Goal::Seal { horizon, scope }, reply }));
    }

    fn mark_lost(&self, reply: Reply<bool>) {
        drop(self.actor.tell(MarkLost(reply)));
    }

    fn moved_through(&self) -> u64 {
        self.moved_through.load(SeqCst)
    }

    fn are_lost(&self) -> bool {
        self.are_lost.load(SeqCst)
    }
}

async fn follow_moves(host: Rc<NodeHost>, moved_through: Arc<AtomicU64>, ring_changed: Rc<Notify>) {
    let mut has_warned = false;
    loop {
        let (ring, after) = (host.ring(), moved_through.load(SeqCst));
        if sweep(host.clone(), Goal::Move { ring: ring.clone(), after }).await {
            moved_through.store(ring.version, SeqCst);
            has_warned = false;
            ring_changed.notified().await;
        } else {
            if !std::mem::replace(&mut has_warned, true) {
                slog::warn!(host.parts().log, "the transfer waits for the votes of this node"; "event" => "transfer_waits");
            }
            tokio::time::sleep(limits::SWEEP_RETRY).await;
        }
    }
}

/// The new ring ends all rounds that count on a forgotten promise, and the others' sweeps replace the forgotten votes.
async fn catch_up(host: Rc<NodeHost>) {
    let parts = host.parts();
    let gauge = crate::metrics::votes_lost(&parts.registry);
    gauge.set(1);
    slog::warn!(parts.log, "this node counts for no conditional write until it has caught up with the other replicas of its ranges"; "event" => "votes_lost");
    let mut progress = CatchingUp::default();
    while !has_caught_up(&host, &mut progress).await {
        tokio::time::sleep(limits::SWEEP_RETRY).await;
    }
    // A mark that stays only makes the next process catch up again.
    drop(lost_votes::clear(&*parts.disk));
    host.shared.has_lost_votes.store(false, SeqCst);
    gauge.set(0);
    slog::info!(parts.log, "this node counts for conditional writes again"; "event" => "votes_restored");
}

/// The progress of catching up. A sweep stays valid, so the members need not be up together.
#[derive(Default)]
struct CatchingUp {
    /// The version of the new ring.
    renewed: Option<u64>,
    /// The members that have swept under it.
    swept: BTreeSet<NodeId>,
    /// `fellow_voters` with its ring's version, because finding them walks the whole ring.
    fellows: (u64, BTreeSet<NodeId>),
}

async fn has_caught_up(host: &NodeHost, CatchingUp { renewed, swept, fellows }: &mut CatchingUp) -> bool {
    let (state, ring) = (host.schema_state(), host.ring());
    if state == SchemaState::Restored || ring.is_none() {
        return false;
    }
    let others = || ring.nodes.iter().map(|node| node.id).filter(|id| *id != host.me() && !ring.is_lost(*id));
    if others().next().is_none() {
        return true;
    }
    if renewed.is_none() && others().any(|node| host.reaches(node)) {
        let (reply, decided) = Reply::pair();
        drop(host.parts().ring_actor.tell(Commit { change: RingChange::Renew, reply }));
        *renewed = decided.await.ok().and_then(Result::ok).map(|ring| ring.version);
    }
    let Some(ring_version) = renewed.filter(|version| *version <= ring.version) else { return false };
    if fellows.0 != ring.version {
        *fellows = (ring.version, fellow_voters(&ring, host.me()));
    }
    let reached = Vec::from_iter(fellows.1.difference(swept).copied().filter(|node| host.reaches(*node)));
    let deadline = host.now().after(limits::BACKGROUND_TIMEOUT);
    let answers = host.parts().peers.ask_all(reached, &CatchUp { ring_version }, deadline).await;
    swept.extend(answers.into_iter().filter(|(_, answer)| *answer == Ok(true)).map(|(node, _)| node));
    fellows.1.is_subset(swept)
}

impl SweeperActor {
    /// An earlier attempt is cancelled, because its ring is from before the latest loss.
    fn catch_up(&mut self, ctx: &mut KulaContext<Self>) {
        if let Some(earlier) = self.catching_up.take() {
            ctx.cancel_future(earlier);
        }
        self.catching_up = Some(ctx.spawn(wrap_future(catch_up(self.host.clone()))));
    }
}

impl Actor for SweeperActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.host.spawn(Box::pin(follow_moves(
            self.host.clone(),
            self.moved_through.clone(),
            self.ring_changed.clone(),
        )));
        self.host.tasks.run(ctx);
        if self.host.has_lost_votes() {
            self.catch_up(ctx);
        }
    }
}

supervised!(SweeperActor);

impl Handler<Sweep> for SweeperActor {
    type Result = ();

    fn handle(&mut self, Sweep { goal, reply }: Sweep, _: &mut Self::Context) {
        let (host, now) = (self.host.clone(), self.host.now());
        let is_fresh = |it: &Swept| {
            now.since(it.at) < if it.unswept.is_empty() { limits::SWEEP_KEPT } else { limits::FAILED_SWEEP_KEPT }
        };
        self.sweeps.retain(|(_, outcome)| outcome.peek().is_none_or(is_fresh));
        let known = self.sweeps.iter().find(|(known, _)| known.covers(&goal)).map(|(_, outcome)| outcome.clone());
        let outcome = known.unwrap_or_else(|| {
            let swept = unswept(host.clone(), goal.clone()).map(move |unswept| Swept { unswept, at: host.now() });
            let outcome = swept.boxed_local().shared();
            self.sweeps.push((goal.clone(), outcome.clone()));
            outcome
        });
        self.host.spawn(Box::pin(outcome.map(move |swept| reply.send(goal.part_of(swept.unswept)))));
    }
}

impl Handler<MarkLost> for SweeperActor {
    type Result = ();

    fn handle(&mut self, MarkLost(reply): MarkLost, ctx: &mut Self::Context) {
        self.host.shared.has_lost_votes.store(true, SeqCst);
        self.sweeps.clear();
        self.catch_up(ctx);
        reply.send(lost_votes::mark(&*self.host.parts().disk).is_ok());
    }
}

impl Handler<RingChanged> for SweeperActor {
    type Result = ();

    fn handle(&mut self, _: RingChanged, _: &mut Self::Context) {
        self.ring_changed.notify_one();
    }
}
