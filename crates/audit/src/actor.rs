//! The shell of `audit`: the operator's commands, peers and a timer → the log of all nodes → peers and `GET /v1/audit`.

use crate::{
    CompareLog, Entries, Entry, EntryId,
    machine::{Log, TEXT_BYTES_MAX},
};
use actix::prelude::{Actor, AsyncContext, Handler};
use kula_actor::{KulaContext, Lost, MailboxConfig, Message, OnPanic, Reply, Subscriber, child, supervised};
use kula_extension::{Connected, Extension, Node, RouteError, RouteRequest};
use kula_operator::CommandDone;
use kula_transport::{Inbound, InboundBatch, TransportError};
use kula_types::NodeId;
use kula_wire::Verb;
use serde_json::json;
use std::{
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

/// Added to every node by a line in `crates/node/src/extensions.rs`.
pub const EXTENSION: Extension = Extension { name: "audit", connect };

/// Interval between comparisons of the log with another node's. A node that was away has all entries after one round.
const COMPARE_EVERY: Duration = Duration::from_secs(5);

pub struct AuditActor {
    node: Node,
    /// The list outlasts a restart of the actor, so that an operator cannot erase it.
    log: Arc<Mutex<Log>>,
    process: u64,
    /// Commands that this process entered.
    entered: u64,
}

/// Another node's answer to `CompareLog`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct Compared(Entries);

fn connect(node: &Node) -> Connected {
    let parts = node.clone();
    let log = Arc::new(Mutex::new(Log::default()));
    let factory = move || AuditActor {
        // Without entropy two processes of this node may share it; then their times differ.
        process: parts.entropy.draw().unwrap_or_default(),
        node: parts.clone(),
        log: Arc::clone(&log),
        entered: 0,
    };
    let mailbox = MailboxConfig::default();
    let (handle, child) = child(&node.registry, "audit", mailbox, OnPanic::Restart, node.thread.clone(), factory);
    node.peers.register(Entries::SERVICE, Subscriber::from(&handle));
    node.operator.subscribe(Subscriber::from(&handle));
    Connected { child, route: Some(Subscriber::from(&handle)) }
}

impl AuditActor {
    fn log(&self) -> MutexGuard<'_, Log> {
        self.log.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn others(&self) -> Vec<NodeId> {
        let membership = self.node.gossip.membership().load();
        membership.up().map(|(peer, _)| peer).filter(|peer| *peer != self.node.id).collect()
    }

    /// Asks one other node, chosen at random, for what it knows more.
    fn compare(&mut self, ctx: &mut KulaContext<Self>) {
        ctx.run_later(COMPARE_EVERY, Self::compare);
        let others = self.others();
        let chosen =
            self.node.entropy.draw().map_or(0, |drawn| drawn % u64::try_from(others.len().max(1)).unwrap_or(1));
        let Some(peer) = usize::try_from(chosen).ok().and_then(|chosen| others.get(chosen)) else { return };
        let handle = ctx.actor_ref().clone();
        let reply = Reply::new(move |answer: Result<Result<Entries, TransportError>, Lost>| {
            if let Ok(Ok(entries)) = answer {
                // A full mailbox: the next round brings them again.
                drop(handle.tell(Compared(entries)));
            }
        });
        let deadline = self.node.clock.mono().after(COMPARE_EVERY);
        self.node.peers.ask(*peer, &CompareLog { digest: self.log().digest() }, deadline, reply);
    }

    fn heard(&mut self, inbound: Inbound) {
        if let Ok(Entries { entries }) = inbound.read() {
            self.log().join(entries);
        } else if let Ok(CompareLog { digest }) = inbound.read() {
            inbound.reply_of::<CompareLog>().send(Entries { entries: self.log().answer(digest) });
        }
    }
}

impl Actor for AuditActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.compare(ctx);
    }
}

supervised!(AuditActor);

impl Handler<CommandDone> for AuditActor {
    type Result = ();

    fn handle(&mut self, done: CommandDone, _: &mut Self::Context) {
        let CommandDone { command, status, code, from, role, trace } = done;
        self.entered += 1;
        let entry = Entry {
            id: EntryId { at: self.node.clock.wall(), node: self.node.id, process: self.process, number: self.entered },
            node: cut(&self.node.name),
            command: cut(&command),
            status,
            code: code.map(cut),
            from: from.as_deref().map(cut),
            role: role.as_deref().map(cut),
            trace: trace.as_deref().map(cut),
        };
        slog::info!(self.node.log, "{}: {status}", entry.command; "event" => "audit", "command" => &entry.command, "status" => status,
            "code" => code, "from" => &entry.from, "role" => &entry.role, "trace" => &entry.trace);
        let news = Entries { entries: vec![entry.clone()] };
        self.log().join([entry]);
        self.others().into_iter().for_each(|peer| self.node.peers.tell(peer, &news));
    }
}

/// The beginning of a text with control characters escaped, so that no client can forge a line of the log.
fn cut(text: &str) -> String {
    let escaped =
        |letter: char| if letter.is_control() { letter.escape_default().collect() } else { String::from(letter) };
    let text: String = text.chars().take(TEXT_BYTES_MAX).map(escaped).collect();
    text[..text.floor_char_boundary(TEXT_BYTES_MAX)].to_owned()
}

impl Handler<InboundBatch> for AuditActor {
    type Result = ();

    fn handle(&mut self, InboundBatch { frames }: InboundBatch, _: &mut Self::Context) {
        frames.into_iter().for_each(|inbound| self.heard(inbound));
    }
}

impl Handler<Compared> for AuditActor {
    type Result = ();

    fn handle(&mut self, Compared(Entries { entries }): Compared, _: &mut Self::Context) {
        self.log().join(entries);
    }
}

impl Handler<RouteRequest> for AuditActor {
    type Result = ();

    fn handle(&mut self, request: RouteRequest, _: &mut Self::Context) {
        let RouteRequest { is_command, query, reply, .. } = request;
        if is_command {
            return reply.send(Err(RouteError::NotACommand { name: EXTENSION.name }));
        }
        let limit = match query.get("limit").map(|limit| limit.parse::<usize>()) {
            None => usize::MAX,
            Some(Ok(limit)) => limit,
            Some(Err(_)) => {
                let accepts = "limit is how many commands to show, newest first".to_owned();
                return reply.send(Err(RouteError::Query { accepts }));
            }
        };
        let log = self.log();
        let shown = log.newest().take(limit).map(|entry| {
            json!({
                "at": entry.id.at.to_rfc3339(),
                "node": entry.node,
                "command": entry.command,
                "status": entry.status,
                "code": entry.code,
                "from": entry.from,
                "role": entry.role,
                "trace": entry.trace,
            })
        });
        reply.send(Ok(json!({ "commands": shown.collect::<Vec<_>>() })));
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_text_of_a_client_cannot_forge_a_line() {
        assert_eq!(super::cut("müller\n\u{1b}[2J"), "müller\\n\\u{1b}[2J");
    }
}
