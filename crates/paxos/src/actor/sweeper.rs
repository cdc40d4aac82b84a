//! The actor that starts sweeps for seals, moves and other members, and has this node catch up after a loss of votes.

use super::{Shared, host::NodeHost};
use crate::{
    limits, lost_votes,
    machine::{
        host::{Host, Later},
        sweep::{Goal, sweep},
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
use kula_types::{Horizon, NodeId};
use kula_wire::verbs::paxos::CatchUp;
use std::{
    collections::BTreeMap,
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
    /// The last sweep of each asker. A sweep may outlast a request, and the repeated request joins it.
    sweeps: BTreeMap<Option<NodeId>, (Goal, future::Shared<Later<bool>>)>,
    catching_up: Option<SpawnHandle>,
}

#[derive(Message)]
#[rtype(result = "()")]
pub(super) struct Sweep {
    /// `None` for this node's part in a seal round.
    pub asker: Option<NodeId>,
    pub goal: Goal,
    pub reply: Reply<bool>,
}

#[derive(Message)]
#[rtype(result = "()")]
struct MarkLost(Reply<bool>);

/// A refused message drops its reply, and the caller asks again.
struct Sweeper {
    actor: ActorRef<SweeperActor>,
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
                sweeps: BTreeMap::new(),
                catching_up: None,
            }
        });
    crate::metrics::votes_lost(&parts.registry).set(0);
    let are_lost = shared.has_lost_votes.clone();
    parts.replicas.set_votes(Box::new(Sweeper { actor: actor.clone(), moved_through, are_lost }));
    let subscribed = parts.ring_actor.tell(kula_ring::Subscribe(Subscriber::from(&actor)));
    assert!(subscribed.is_ok(), "a ring that does not run yet takes a message");
    (actor, spec)
}

impl Votes for Sweeper {
    fn settle(&self, horizon: Horizon, reply: Reply<bool>) {
        drop(self.actor.tell(Sweep { asker: None, goal: Goal::Seal(horizon), reply }));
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
    slog::warn!(parts.log, "this node counts for no conditional write until it has caught up with all members"; "event" => "votes_lost");
    let mut renewed = None;
    while !has_caught_up(&host, &mut renewed).await {
        tokio::time::sleep(limits::SWEEP_RETRY).await;
    }
    // A mark that stays only makes the next process catch up again.
    drop(lost_votes::clear(&*parts.disk));
    host.shared.has_lost_votes.store(false, SeqCst);
    gauge.set(0);
    slog::info!(parts.log, "this node counts for conditional writes again"; "event" => "votes_restored");
}

/// `renewed` keeps the version of the new ring between attempts.
async fn has_caught_up(host: &NodeHost, renewed: &mut Option<u64>) -> bool {
    let (state, ring) = (host.schema_state(), host.ring());
    let others: Vec<NodeId> =
        ring.nodes.iter().map(|node| node.id).filter(|id| *id != host.me() && !ring.is_lost(*id)).collect();
    if state == SchemaState::Restored || ring.is_none() {
        return false;
    }
    if others.is_empty() || !ring.has_epochs() {
        return true;
    }
    if renewed.is_none() && others.iter().all(|node| host.reaches(*node)) {
        let (reply, decided) = Reply::pair();
        drop(host.parts().ring_actor.tell(Commit { change: RingChange::Renew, reply }));
        *renewed = decided.await.ok().and_then(Result::ok).map(|ring| ring.version);
    }
    let Some(ring_version) = renewed.filter(|version| *version <= ring.version) else { return false };
    let answers = host
        .parts()
        .peers
        .ask_all(others, &CatchUp { ring_version }, host.now().after(limits::BACKGROUND_TIMEOUT))
        .await;
    answers.values().all(|answer| *answer == Ok(true))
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

    fn handle(&mut self, Sweep { asker, goal, reply }: Sweep, _: &mut Self::Context) {
        let known = self.sweeps.get(&asker).filter(|(known, outcome)| *known == goal && outcome.peek() != Some(&false));
        let outcome =
            known.map_or_else(|| sweep(self.host.clone(), goal.clone()).boxed_local().shared(), |(_, it)| it.clone());
        let ring = self.host.ring();
        self.sweeps.retain(|asker, _| asker.is_none_or(|node| ring.node(node).is_some()));
        self.sweeps.insert(asker, (goal, outcome.clone()));
        self.host.spawn(Box::pin(outcome.map(|is_done| reply.send(is_done))));
    }
}

impl Handler<MarkLost> for SweeperActor {
    type Result = ();

    fn handle(&mut self, MarkLost(reply): MarkLost, ctx: &mut Self::Context) {
        self.host.shared.has_lost_votes.store(true, SeqCst);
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
