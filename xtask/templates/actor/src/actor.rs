//! The shell of `__name__`: mailbox, timer and peers → machine → log, metric, peers. Nothing to decide.

use crate::{
    Greet,
    machine::{Effect, Event, Machine},
};
#+peers
use crate::CountIs;
#-
use actix::prelude::{Actor, AsyncContext, Handler};
use kula_actor::{Counter, KulaContext, MailboxConfig, OnPanic, child, supervised};
#+asked
use kula_actor::Subscriber;
#-
use kula_extension::{Connected, Extension, Node};
#+http
use kula_extension::{RouteError, RouteRequest};
#-
#+peers
use kula_transport::InboundBatch;
use kula_wire::Verb;
#-
#+http
use serde_json::json;
#-
use std::time::Duration;

/// Added to every node by a line in `crates/node/src/extensions.rs`.
pub const EXTENSION: Extension = Extension { name: "__name__", connect };

const TICK: Duration = Duration::from_secs(1);

pub struct __Name__Actor {
    node: Node,
    machine: Machine,
    greetings: Counter,
}

fn connect(node: &Node) -> Connected {
    let help = "Greetings that this node was given";
    let greetings = node.registry.counter("kula___name___greetings", help, &[]);
    let parts = node.clone();
    // After a panic this makes a fresh actor, which takes what waits in the mailbox.
    let factory = move || __Name__Actor {
        node: parts.clone(),
        machine: Machine::default(),
        greetings: greetings.clone(),
    };
    let mailbox = MailboxConfig::default();
#+asked
    let (handle, child) = child(&node.registry, "__name__", mailbox, OnPanic::Restart, node.thread.clone(), factory);
#-
#!asked
    let (_, child) = child(&node.registry, "__name__", mailbox, OnPanic::Restart, node.thread.clone(), factory);
#-
#+peers
    node.peers.register(CountIs::SERVICE, Subscriber::from(&handle));
#-
#+http
    Connected { child, route: Some(Subscriber::from(&handle)) }
#-
#!http
    Connected { child, route: None }
#-
}

impl __Name__Actor {
    fn step(&mut self, event: Event) {
        let mut effects = Vec::new();
        self.machine.step(event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Log { greetings } => {
                    slog::info!(self.node.log, "{greetings} greetings"; "event" => "greeted", "greetings" => greetings);
                }
#+peers
                Effect::Tell { greetings } => {
                    let membership = self.node.gossip.membership().load();
                    for (peer, _) in membership.up().filter(|(peer, _)| *peer != self.node.id) {
                        self.node.peers.tell(peer, &CountIs { greetings });
                    }
                }
#-
            }
        }
    }

    fn tick(&mut self, ctx: &mut KulaContext<Self>) {
        self.step(Event::Tick);
        ctx.run_later(TICK, Self::tick);
    }
}

impl Actor for __Name__Actor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.run_later(TICK, Self::tick);
    }
}

supervised!(__Name__Actor);

impl Handler<Greet> for __Name__Actor {
    type Result = ();

    fn handle(&mut self, Greet { times }: Greet, _: &mut Self::Context) {
        self.greetings.inc_by(times);
        self.step(Event::Greeted { times });
    }
}
#+peers

impl Handler<InboundBatch> for __Name__Actor {
    type Result = ();

    fn handle(&mut self, InboundBatch { frames }: InboundBatch, _: &mut Self::Context) {
        for inbound in frames {
            // An unreadable message comes from a newer version.
            if let Ok(CountIs { greetings }) = inbound.read() {
                self.step(Event::Reported { from: inbound.from, greetings });
            }
        }
    }
}
#-
#+http

impl Handler<RouteRequest> for __Name__Actor {
    type Result = ();

    fn handle(&mut self, request: RouteRequest, ctx: &mut Self::Context) {
        let RouteRequest { is_command, query, reply, .. } = request;
        if is_command {
            let Some(times) = query.get("times").and_then(|times| times.parse().ok()) else {
                let accepts = "times is a whole number: POST /v1/__name__?times=3".to_owned();
                return reply.send(Err(RouteError::Query { accepts }));
            };
            self.handle(Greet { times }, ctx);
        }
#+peers
        let others: u64 = self.machine.others().values().sum();
        reply.send(Ok(json!({ "node": &*self.node.name, "greetings": self.machine.greetings(), "others": others })));
#-
#!peers
        reply.send(Ok(json!({ "node": &*self.node.name, "greetings": self.machine.greetings() })));
#-
    }
}
#-
