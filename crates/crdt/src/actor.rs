//! The actor that folds counters in the background. It owns no data, so it restarts after a panic.

use crate::{
    cluster::{CellAt, Target},
    fold::{FoldOutcome, fold},
    handle::{Crdts, Node, TimedCluster},
    limits,
    mint::Minter,
};
use actix::prelude::{Actor, ActorFutureExt, AsyncContext, Handler, WrapFuture};
use kula_actor::{ActorThread, ChildSpec, Counter, KulaContext, MailboxConfig, OnPanic, Registry, child, supervised};
use kula_coordinator::Coordinators;
use kula_types::{PartitionKey, Set, TableId};
use std::sync::{Arc, Mutex};

pub struct Spawn {
    pub coordinators: Coordinators,
    /// The id under which this process mints the dots of entries. It must be drawn anew for each start.
    pub actor: kula_types::Actor,
    pub thread: ActorThread,
    pub log: slog::Logger,
}

pub(crate) struct FolderActor {
    node: Node,
    /// The counters that are being folded, at most `limits::FOLDS_MAX`.
    folding: Set<(TableId, PartitionKey, CellAt)>,
    metrics: Metrics,
    log: slog::Logger,
}

#[derive(Clone)]
struct Metrics {
    folded: Counter,
    yielded: Counter,
    failed: Counter,
}

#[derive(actix::Message)]
#[rtype(result = "()")]
pub(crate) struct FoldCounter {
    pub target: Target,
    pub at: CellAt,
}

/// Creates the actor at the path `crdt`.
pub fn spawn(Spawn { coordinators, actor, thread, log }: Spawn, registry: &Registry) -> (Crdts, ChildSpec) {
    let node = Node { coordinators, minter: Arc::new(Mutex::new(Minter::new(actor))) };
    let help = "Folds of counters that this node has begun, by how they ended";
    let count = |outcome| registry.counter("kula_counter_folds", help, &[("outcome", outcome)]);
    let metrics = Metrics { folded: count("folded"), yielded: count("yielded"), failed: count("failed") };
    let shared = node.clone();
    let factory = move || FolderActor {
        node: shared.clone(),
        folding: Set::default(),
        metrics: metrics.clone(),
        log: log.clone(),
    };
    let (folder, spec) = child(registry, "crdt", MailboxConfig::default(), OnPanic::Restart, thread, factory);
    (Crdts { node, folder }, spec)
}

impl Actor for FolderActor {
    type Context = KulaContext<Self>;
}

supervised!(FolderActor);

impl Handler<FoldCounter> for FolderActor {
    type Result = ();

    fn handle(&mut self, FoldCounter { target, at }: FoldCounter, ctx: &mut Self::Context) {
        let counter = (target.table.id, target.key.clone(), at.clone());
        if self.folding.len() >= limits::FOLDS_MAX || !self.folding.insert(counter.clone()) {
            return;
        }
        let node = self.node.clone();
        let folding = async move {
            let deadline = node.coordinators.clock().mono().after(limits::FOLD_TIMEOUT);
            fold(&TimedCluster { node: &node, deadline }, &target, &at).await
        };
        ctx.spawn(folding.into_actor(self).map(move |outcome, actor, _| {
            actor.folding.remove(&counter);
            match outcome {
                Ok(FoldOutcome::Folded { .. }) => actor.metrics.folded.inc(),
                Ok(FoldOutcome::NotNeeded | FoldOutcome::Yielded) => actor.metrics.yielded.inc(),
                Ok(FoldOutcome::NoQuorum) => actor.metrics.failed.inc(),
                Err(error) => {
                    slog::debug!(actor.log, "a counter was not folded: {error}");
                    actor.metrics.failed.inc()
                }
            };
        }));
    }
}
