//! The actor `pacer`, which tells the node's pacer how the clients fare (`docs/mechanism/pacer.md`).

mod latency_watch;
mod sample;

use actix::prelude::{Actor, AsyncContext};
use kula_actor::{
    ActorThread, ChildSpec, KulaContext, Latencies, MailboxConfig, OnPanic, Registry, Reply, child, supervised,
};
use kula_clock::Clock;
use kula_resources::{Work, limits::TICK};
use kula_ring::RingHandle;
use kula_transport::{LinkState, Peers};
use kula_wire::verbs::streaming::AskForeground;
use latency_watch::LatencyWatch;
use sample::Sample;
use std::sync::{Arc, Mutex, PoisonError};

#[derive(Clone)]
pub(crate) struct Parts {
    pub registry: Registry,
    /// The latencies of this node's clients.
    pub latencies: Latencies,
    pub clock: Arc<dyn Clock>,
    pub ring: RingHandle,
    pub peers: Peers,
}

struct PacerActor {
    parts: Parts,
    watch: LatencyWatch,
    /// The answers arrive on other threads.
    sample: Arc<Mutex<Sample>>,
}

pub(crate) fn spawn(parts: Parts, thread: ActorThread) -> ChildSpec {
    let registry = parts.registry.clone();
    let actor = move || PacerActor {
        watch: LatencyWatch::new(parts.latencies.counts()),
        sample: Arc::default(),
        parts: parts.clone(),
    };
    child(&registry, "pacer", MailboxConfig::default(), OnPanic::Restart, thread, actor).1
}

impl PacerActor {
    /// Runs also without background work, because the latency before it is the measure for the latency during it.
    fn tick(&mut self, ctx: &mut KulaContext<Self>) {
        let Parts { registry, latencies, clock, ring, peers } = &self.parts;
        let (pacer, now, ring) = (registry.pacer(), clock.mono(), ring.load());
        let has_transfer = ring.transfer.is_some();
        pacer.tick(now, self.watch.tick(latencies.counts(), has_transfer || pacer.is_disturbed(now)));
        // A joining node has no clients of its own, and a backup costs all members that share a network or a store.
        if has_transfer || pacer.is_running(Work::Backup, now) {
            let me = peers.me().node;
            let is_reached = |node: &_| *node != me && matches!(peers.link_state(*node), Some(LinkState::Up { .. }));
            let others = ring.nodes.iter().map(|node| node.id).filter(is_reached).collect();
            let asked = self.sample.lock().unwrap_or_else(PoisonError::into_inner).choose(me, others);
            asked.into_iter().for_each(|member| self.ask(member));
        }
        for work in Work::ALL {
            let rate = pacer.rate(work).filter(|_| pacer.is_running(work, now)).unwrap_or(0);
            let help =
                "Bytes a second that the pacer allows a kind of background work; 0 while it is idle or not paced";
            registry.gauge("kula_pacer_rate_bytes", help, &[("work", work.name())]).set(rate.cast_signed());
        }
        ctx.run_later(now.until_tick(TICK), Self::tick);
    }

    fn ask(&self, member: kula_types::NodeId) {
        let Parts { registry, clock, peers, .. } = &self.parts;
        let (pacer, sample) = (registry.pacer().clone(), self.sample.clone());
        let reply = Reply::new(move |answer| {
            if let Ok(Ok(foreground)) = answer {
                pacer.hear(foreground);
                sample.lock().unwrap_or_else(PoisonError::into_inner).hear(member, foreground);
            }
        });
        peers.ask(member, &AskForeground, clock.mono().after(4 * TICK), reply);
    }
}

impl Actor for PacerActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.tick(ctx);
    }
}

supervised!(PacerActor);
