//! The actor that folds counters in the background, and sums up the additions to hot ones. It owns no data, so it restarts after a panic.

use crate::{
    cluster::{CellAt, Target},
    error::CrdtError,
    fold::{FoldOutcome, fold, fold_if_idle},
    handle::{Crdts, Shared, TimedCluster},
    limits,
    mint::Minter,
    together::{self, OpenAdditions, Sum, Sums},
};
use actix::prelude::{Actor, ActorFutureExt, AsyncContext, Handler, WrapFuture};
use kula_actor::{ActorThread, ChildSpec, Counter, KulaContext, MailboxConfig, OnPanic, Registry, child, supervised};
use kula_coordinator::Coordinators;
use kula_types::{PartitionKey, Set, TableId};
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex},
};

pub struct Spawn {
    pub coordinators: Coordinators,
    /// The id under which this process mints the dots of entries. It must be drawn anew for each start.
    pub actor: kula_types::Actor,
    pub thread: ActorThread,
    pub log: slog::Logger,
}

pub(crate) struct FoldActor {
    shared: Shared,
    waiting: VecDeque<Fold>,
    /// The counters that wait or are being folded, and the sum of their `Fold::bytes`.
    counters: Set<CounterId>,
    bytes: usize,
    /// Timers that will look at a counter again.
    second_looks: usize,
    /// Invariant: a timer is set unless they are empty.
    sums: Sums,
    metrics: Metrics,
    log: slog::Logger,
}

type CounterId = (TableId, PartitionKey, CellAt);

#[derive(Clone)]
struct Fold {
    target: Target,
    at: CellAt,
    /// Whether the counter is folded only if its additions have ended. Such a fold takes the additions that came after the last one.
    is_second_look: bool,
}

#[derive(Clone)]
struct Metrics {
    folded: Counter,
    yielded: Counter,
    failed: Counter,
}

#[derive(actix::Message)]
#[rtype(result = "()")]
pub(crate) struct FoldCounters {
    pub target: Target,
    pub counters: Vec<CellAt>,
}

#[derive(actix::Message)]
#[rtype(result = "()")]
pub(crate) struct AddTogether(pub Sum);

/// Creates the actor at the path `crdt`.
pub fn spawn(Spawn { coordinators, actor, thread, log }: Spawn, registry: &Registry) -> (Crdts, ChildSpec) {
    let shared = Shared { coordinators, minter: Arc::new(Mutex::new(Minter::new(actor))) };
    let help = "Folds of counters that this node has begun, by how they ended";
    let count = |outcome| registry.counter("kula_counter_folds", help, &[("outcome", outcome)]);
    let metrics = Metrics { folded: count("folded"), yielded: count("yielded"), failed: count("failed") };
    let of_actor = shared.clone();
    let factory = move || FoldActor {
        shared: of_actor.clone(),
        waiting: VecDeque::new(),
        counters: Set::default(),
        bytes: 0,
        second_looks: 0,
        sums: Sums::default(),
        metrics: metrics.clone(),
        log: log.clone(),
    };
    let (folder, spec) = child(registry, "crdt", MailboxConfig::default(), OnPanic::Restart, thread, factory);
    (Crdts { shared, folder, open: Arc::new(OpenAdditions::new()) }, spec)
}

impl Actor for FoldActor {
    type Context = KulaContext<Self>;
}

supervised!(FoldActor);

impl Handler<FoldCounters> for FoldActor {
    type Result = ();

    fn handle(&mut self, FoldCounters { target, counters }: FoldCounters, ctx: &mut Self::Context) {
        for at in counters {
            self.enqueue(Fold { target: target.clone(), at, is_second_look: false }, ctx);
        }
    }
}

impl Handler<AddTogether> for FoldActor {
    type Result = ();

    fn handle(&mut self, AddTogether(addition): AddTogether, ctx: &mut Self::Context) {
        if self.sums.is_empty() {
            ctx.run_later(limits::SUMMED_FOR, |actor, ctx| actor.sums.take().for_each(|sum| actor.write(sum, ctx)));
        }
        self.sums.add(addition);
    }
}

impl Fold {
    fn id(&self) -> CounterId {
        (self.target.table.id, self.target.key.clone(), self.at.clone())
    }

    fn bytes(&self) -> usize {
        2 * size_of::<Fold>()
            + self.at.row.as_ref().map_or(0, |row| row.as_bytes().len())
            + self.target.key.as_bytes().len()
    }

    async fn run(self, shared: Shared) -> Result<FoldOutcome, CrdtError> {
        let deadline = shared.coordinators.clock().mono().after(limits::FOLD_TIMEOUT);
        let cluster = TimedCluster::new(&shared, deadline);
        if self.is_second_look {
            fold_if_idle(&cluster, &self.target, &self.at).await
        } else {
            fold(&cluster, &self.target, &self.at).await
        }
    }
}

impl FoldActor {
    fn write(&self, Sum { request, deadline, replies }: Sum, ctx: &mut KulaContext<Self>) {
        let (shared, target) = (self.shared.clone(), request.target.clone());
        let written = async move { shared.write(&request, deadline, true).await };
        ctx.spawn(written.into_actor(self).map(move |(outcome, counters), actor, ctx| {
            together::answer(replies, &outcome);
            actor.handle(FoldCounters { target, counters }, ctx);
        }));
    }

    fn enqueue(&mut self, fold: Fold, ctx: &mut KulaContext<Self>) {
        if self.bytes + fold.bytes() <= limits::FOLDS_BYTES_MAX && self.counters.insert(fold.id()) {
            self.bytes += fold.bytes();
            self.waiting.push_back(fold);
            self.begin_next(ctx);
        }
    }

    fn begin_next(&mut self, ctx: &mut KulaContext<Self>) {
        let running = self.counters.len() - self.waiting.len();
        let Some(fold) = self.waiting.pop_front_if(|_| running < limits::FOLDS_MAX) else { return };
        let folding = fold.clone().run(self.shared.clone());
        ctx.spawn(folding.into_actor(self).map(|outcome, actor, ctx| actor.ended(fold, outcome, ctx)));
    }

    fn ended(&mut self, fold: Fold, outcome: Result<FoldOutcome, CrdtError>, ctx: &mut KulaContext<Self>) {
        self.counters.remove(&fold.id());
        self.bytes -= fold.bytes();
        self.begin_next(ctx);
        match outcome {
            Ok(FoldOutcome::NotNeeded) => return,
            Ok(FoldOutcome::Folded { .. }) => self.metrics.folded.inc(),
            Ok(FoldOutcome::Yielded) => self.metrics.yielded.inc(),
            Ok(FoldOutcome::NoQuorum) => self.metrics.failed.inc(),
            Err(error) => {
                slog::debug!(self.log, "a counter was not folded: {error}"; "event" => "fold_failed");
                self.metrics.failed.inc()
            }
        };
        if !fold.is_second_look && self.second_looks < limits::SECOND_LOOKS_MAX {
            self.second_looks += 1;
            ctx.run_later(2 * limits::FOLD_IDLE, |actor, ctx| {
                actor.second_looks -= 1;
                actor.enqueue(Fold { is_second_look: true, ..fold }, ctx);
            });
        }
    }
}
