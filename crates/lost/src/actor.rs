//! The shell of `lost`: findings of this node's shards → counts → metrics, other nodes and `GET /v1/lost`.

use crate::{
    AskLosses, Counts,
    page::{NodeReport, page},
};
use actix::prelude::{Actor, ActorFutureExt, AsyncContext, Handler, WrapFuture};
use kula_actor::{KulaContext, MailboxConfig, OnPanic, Subscriber, child, supervised};
use kula_extension::{Connected, Extension, Node, RouteError, RouteRequest};
use kula_kv::Coordinators;
use kula_storage::WritesChecked;
use kula_transport::InboundBatch;
use kula_types::{Mono, TableId, Timestamp};
use kula_wire::Verb;
use std::time::Duration;

/// Added to every node by a line in `crates/node/src/extensions.rs`.
pub const EXTENSION: Extension = Extension { name: "lost", connect };

/// The longest wait for another node's counts.
const ANSWER_WITHIN: Duration = Duration::from_secs(1);
const HELP: &str = "Writes that last-writer-wins destroyed, counted by one owner of each key.";

pub struct LostActor {
    node: Node,
    counts: Counts,
    since: Timestamp,
}

fn connect(node: &Node) -> Connected {
    let parts = node.clone();
    let factory = move || LostActor { counts: Counts::default(), since: parts.clock.wall(), node: parts.clone() };
    let mailbox = MailboxConfig::default();
    let (handle, child) = child(&node.registry, "lost", mailbox, OnPanic::Restart, node.thread.clone(), factory);
    node.peers.register(AskLosses::SERVICE, Subscriber::from(&handle));
    node.storage.losses.subscribe(Subscriber::from(&handle));
    Connected { child, route: Some(Subscriber::from(&handle)) }
}

impl LostActor {
    /// Asks the other members of the ring for their counts.
    fn ask_others(&self, deadline: Mono) -> impl Future<Output = Vec<NodeReport>> + use<> {
        let (ring, peers, me) = (self.node.ring.load(), self.node.peers.clone(), self.node.id);
        async move {
            let others = ring.nodes.iter().filter(|member| member.id != me);
            let mut answers = peers.ask_all(others.clone().map(|member| member.id), &AskLosses {}, deadline).await;
            let mut losses_of = |node| answers.remove(&node).and_then(Result::ok);
            others.map(|member| NodeReport { node: member.name.clone(), losses: losses_of(member.id) }).collect()
        }
    }

    fn own(&self) -> NodeReport {
        NodeReport { node: self.node.name.to_string(), losses: Some(self.counts.report(self.since)) }
    }

    fn table(&self, name: &str) -> Result<TableId, RouteError> {
        let schema = self.node.schema.load();
        let found = name.split_once('.').and_then(|(keyspace, table)| schema.resolve(keyspace, table).ok());
        let accepts = || format!("there is no table {name:?}: table is KEYSPACE.TABLE");
        found.map(|table| table.id).ok_or_else(|| RouteError::Query { accepts: accepts() })
    }
}

impl Actor for LostActor {
    type Context = KulaContext<Self>;
}

supervised!(LostActor);

impl Handler<WritesChecked> for LostActor {
    type Result = ();

    fn handle(&mut self, checked: WritesChecked, _: &mut Self::Context) {
        let counted = self.counts.take(checked);
        let schema = self.node.schema.load();
        if !counted.is_empty() {
            self.counts.retain_tables(|table| schema.table(table).is_some());
        }
        for same in counted.chunk_by(|one, other| one == other) {
            let Some(table) = schema.table(same[0].table) else { continue };
            let table = format!("{}.{}", table.keyspace, table.name);
            let labels = [("table", table.as_str()), ("kind", same[0].kind.name())];
            let more = u64::try_from(same.len()).unwrap_or(u64::MAX);
            self.node.registry.counter("kula_lost_writes", HELP, &labels).inc_by(more);
        }
    }
}

impl Handler<InboundBatch> for LostActor {
    type Result = ();

    fn handle(&mut self, InboundBatch { frames }: InboundBatch, _: &mut Self::Context) {
        for inbound in frames {
            if inbound.read::<AskLosses>().is_ok() {
                inbound.reply_of::<AskLosses>().send(self.counts.report(self.since));
            }
        }
    }
}

impl Handler<RouteRequest> for LostActor {
    type Result = ();

    fn handle(&mut self, request: RouteRequest, ctx: &mut Self::Context) {
        let RouteRequest { is_command, query, deadline, reply } = request;
        if is_command {
            return reply.send(Err(RouteError::NotACommand { name: EXTENSION.name }));
        }
        let only = match query.get("table").map(|name| self.table(name)).transpose() {
            Ok(only) => only,
            Err(error) => return reply.send(Err(error)),
        };
        let deadline = deadline.min(self.node.clock.mono().after(ANSWER_WITHIN));
        let answered = self.ask_others(deadline).into_actor(self).map(move |mut reports, actor, _| {
            reports.push(actor.own());
            let coordinators = Coordinators::of(&actor.node.ring.load());
            reply.send(Ok(page(&reports, &actor.node.schema.load(), only, &coordinators)));
        });
        ctx.spawn(answered);
    }
}
