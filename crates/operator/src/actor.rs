//! The operator's actor, which decides nothing: it answers other nodes that ask for this node's view, and forwards
//! their commands about tasks.
//!
//! Only one view is made at a time. It answers all requests that have arrived meanwhile.

use crate::{
    Operator,
    audit_pages::AskAudit,
    built_views::AskBuiltViews,
    diagnostics::AskDiagnostics,
    followers::AskFollowers,
    gather, limits,
    load::AskLoad,
    queries::{AskQueries, CancelQueries, DisconnectClients},
    settings::AskSettings,
    tasks::{ListSnapshots, RemoveOne, Start, SteerOne, TaskList},
};
use actix::prelude::{Actor, ActorFutureExt, AsyncContext, Handler, WrapFuture};
use kula_actor::{ActorThread, ChildSpec, KulaContext, MailboxConfig, OnPanic, Reply, Subscriber, child, supervised};
use kula_clock::Clock;
use kula_transport::{Inbound, InboundBatch};
use kula_wire::{
    Service,
    verbs::{
        status::{
            AskClients, AskFindings, AskHealing, AskIncomplete, AskLag, AskNewest, AskOverdue, AskSeries, AskSstables,
            AskUnusedSettings, AskUsage, AskView, IncompleteRanges, Newest, NodeView,
        },
        tasks::{AskSnapshots, AskTasks, RemoveSnapshot, StartTask, SteerTask},
    },
};

pub struct OperatorActor {
    operator: Operator,
    askers: Vec<Reply<NodeView>>,
    is_making: bool,
    /// Whether new nodes are being taken into the ring.
    is_taking: bool,
}

impl Operator {
    /// The actor at path `operator`, which receives the requests of peers.
    pub(crate) fn child(&self) -> ChildSpec {
        let operator = self.clone();
        let mailbox = MailboxConfig { cap: limits::MAILBOX };
        let factory = move || OperatorActor {
            operator: operator.clone(),
            askers: Vec::new(),
            is_making: false,
            is_taking: false,
        };
        let (handle, spec) =
            child(&self.parts().registry, "operator", mailbox, OnPanic::Restart, ActorThread::Local, factory);
        self.peers().register(Service::Status, Subscriber::from(&handle));
        spec
    }
}

impl OperatorActor {
    fn asked(&mut self, inbound: Inbound, ctx: &mut KulaContext<Self>) {
        // An invalid request, or one too many, is dropped, so the other node gets no answer.
        let tasks = self.operator.tasks_actor();
        if let Ok(task) = inbound.read::<StartTask>() {
            drop(tasks.tell(Start { task, reply: inbound.reply_of::<StartTask>() }));
        } else if let Ok(SteerTask { id, steer }) = inbound.read() {
            drop(tasks.tell(SteerOne { id, steer, reply: inbound.reply_of::<SteerTask>() }));
        } else if inbound.read::<AskTasks>().is_ok() {
            drop(tasks.tell(TaskList { reply: inbound.reply_of::<AskTasks>() }));
        } else if inbound.read::<AskSnapshots>().is_ok() {
            drop(tasks.tell(ListSnapshots { reply: inbound.reply_of::<AskSnapshots>() }));
        } else if let Ok(RemoveSnapshot { id }) = inbound.read() {
            drop(tasks.tell(RemoveOne { id, reply: inbound.reply_of::<RemoveSnapshot>() }));
        } else if let Ok(AskNewest { table }) = inbound.read() {
            // The mailboxes of the shards bound the number of these futures.
            let (operator, reply) = (self.operator.clone(), inbound.reply_of::<AskNewest>());
            let answered = async move {
                if let Ok(timestamp) = operator.own_newest(table, limits::NEWEST_TIMEOUT).await {
                    reply.send(Newest { timestamp });
                }
            };
            ctx.spawn(answered.into_actor(self));
        } else if inbound.read::<AskFindings>().is_ok() {
            let (operator, reply) = (self.operator.clone(), inbound.reply_of::<AskFindings>());
            ctx.spawn(async move { reply.send(operator.own_findings().await) }.into_actor(self));
        } else if inbound.read::<AskSstables>().is_ok() {
            let (operator, reply) = (self.operator.clone(), inbound.reply_of::<AskSstables>());
            ctx.spawn(async move { reply.send(operator.own_sstables().await) }.into_actor(self));
        } else if inbound.read::<AskOverdue>().is_ok() {
            let (operator, reply) = (self.operator.clone(), inbound.reply_of::<AskOverdue>());
            ctx.spawn(async move { reply.send(operator.own_overdue().await) }.into_actor(self));
        } else if inbound.read::<AskHealing>().is_ok() {
            let reply = inbound.reply_of::<AskHealing>();
            drop(self.operator.parts().repair.actor.tell(kula_repair::GetHealing { reply }));
        } else if inbound.read::<AskLag>().is_ok() {
            let (operator, reply) = (self.operator.clone(), inbound.reply_of::<AskLag>());
            ctx.spawn(async move { reply.send(operator.own_lag().await) }.into_actor(self));
        } else if let Ok(ask) = inbound.read::<AskUsage>() {
            let (operator, reply) = (self.operator.clone(), inbound.reply_of::<AskUsage>());
            let answered = async move {
                let json = serde_json::to_vec(&operator.own_usage(ask).await).unwrap_or_default();
                reply.send(kula_wire::Blob(json.into()));
            };
            ctx.spawn(answered.into_actor(self));
        } else if let Ok(ask) = inbound.read::<AskUnusedSettings>() {
            let (operator, reply) = (self.operator.clone(), inbound.reply_of::<AskUnusedSettings>());
            ctx.spawn(async move { reply.send(operator.are_settings_unused(&ask).await) }.into_actor(self));
        } else if let Ok(ask) = inbound.read::<AskSeries>() {
            inbound.reply_of::<AskSeries>().send(gather::encoded(&self.operator.own_series(ask)));
        } else if inbound.read::<AskClients>().is_ok() {
            inbound.reply_of::<AskClients>().send(gather::encoded(&self.operator.own_clients()));
        } else if inbound.read::<AskFollowers>().is_ok() {
            inbound.reply_of::<AskFollowers>().send(gather::encoded(&self.operator.sources.followers()));
        } else if inbound.read::<AskSettings>().is_ok() {
            inbound.reply_of::<AskSettings>().send(gather::encoded(&self.operator.settings_in_force()));
        } else if inbound.read::<AskQueries>().is_ok() {
            inbound.reply_of::<AskQueries>().send(gather::encoded(&self.operator.own_queries()));
        } else if let Ok(CancelQueries(ids)) = inbound.read() {
            inbound.reply_of::<CancelQueries>().send(gather::encoded(&self.operator.cancel_own(&ids)));
        } else if let Ok(DisconnectClients(clients)) = inbound.read() {
            inbound.reply_of::<DisconnectClients>().send(gather::encoded(&self.operator.disconnect_own(&clients)));
        } else if inbound.read::<AskBuiltViews>().is_ok() {
            let (operator, reply) = (self.operator.clone(), inbound.reply_of::<AskBuiltViews>());
            let answer =
                async move { reply.send(gather::encoded(&operator.own_built_views().await.unwrap_or_default())) };
            ctx.spawn(answer.into_actor(self));
        } else if inbound.read::<AskLoad>().is_ok() {
            let (operator, reply) = (self.operator.clone(), inbound.reply_of::<AskLoad>());
            ctx.spawn(async move { reply.send(gather::encoded(&operator.own_load().await)) }.into_actor(self));
        } else if let Ok(AskAudit(search)) = inbound.read() {
            // The mailboxes of the audit's actors bound the number of these futures.
            let (operator, reply) = (self.operator.clone(), inbound.reply_of::<AskAudit>());
            ctx.spawn(async move { reply.send(operator.own_audit_page(search).await) }.into_actor(self));
        } else if inbound.read::<AskDiagnostics>().is_ok() {
            let (operator, reply) = (self.operator.clone(), inbound.reply_of::<AskDiagnostics>());
            ctx.spawn(async move { reply.send(operator.own_diagnostics().await) }.into_actor(self));
        } else if inbound.read::<AskIncomplete>().is_ok() {
            let ranges = self.operator.parts().repair.incomplete.load();
            inbound.reply_of::<AskIncomplete>().send(IncompleteRanges::clone(&ranges));
        } else if inbound.read::<AskView>().is_ok() && self.askers.len() < limits::ASKERS_MAX {
            self.askers.push(inbound.reply_of::<AskView>());
        }
    }

    fn make(&mut self, ctx: &mut KulaContext<Self>) {
        if self.is_making || self.askers.is_empty() {
            return;
        }
        self.is_making = true;
        let operator = self.operator.clone();
        let view = async move { operator.own_view(limits::PART_TIMEOUT_OF_A_VIEW).await };
        let made = view.into_actor(self).map(|view, actor, _| {
            actor.is_making = false;
            actor.askers.drain(..).for_each(|asker| asker.send(view.clone()));
        });
        ctx.spawn(made);
    }

    fn remove_unused_settings(&mut self, ctx: &mut KulaContext<Self>) {
        let operator = self.operator.clone();
        let removed = async move { operator.remove_unused_settings().await };
        ctx.spawn(removed.into_actor(self).map(|(), _, ctx| {
            ctx.run_later(limits::UNUSED_EVERY, Self::remove_unused_settings);
        }));
    }

    fn tick_turns(&mut self, ctx: &mut KulaContext<Self>) {
        ctx.run_later(self.operator.clock().mono().until_tick(kula_resources::limits::TURNS_TICK), Self::tick_turns);
        if self.operator.tick_turns() {
            let operator = self.operator.clone();
            ctx.spawn(async move { operator.look_for_neighbours().await }.into_actor(self));
        }
    }

    fn take_newcomers(&mut self, ctx: &mut KulaContext<Self>) {
        ctx.run_later(limits::NEWCOMERS_EVERY, Self::take_newcomers);
        if self.is_taking || !self.operator.has_newcomers_to_take() {
            return;
        }
        self.is_taking = true;
        let operator = self.operator.clone();
        let taken = async move { operator.take_newcomers().await };
        ctx.spawn(taken.into_actor(self).map(|(), actor, _| actor.is_taking = false));
    }
}

impl Actor for OperatorActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.run_later(limits::UNUSED_EVERY, Self::remove_unused_settings);
        self.tick_turns(ctx);
        if self.operator.parts().auto_commit {
            self.take_newcomers(ctx);
        }
    }
}

supervised!(OperatorActor);

impl Handler<InboundBatch> for OperatorActor {
    type Result = ();

    fn handle(&mut self, batch: InboundBatch, ctx: &mut Self::Context) {
        batch.frames.into_iter().for_each(|inbound| self.asked(inbound, ctx));
        self.make(ctx);
    }
}
