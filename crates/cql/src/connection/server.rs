//! `CqlServer`: the handle of the CQL port, and the start of its workers.

use super::{
    actor::{WorkerActor, Workers},
    limits,
    service::Service,
    share::Share,
    shared::Shared,
};
use crate::protocol::Event;
use kula_actor::{ActorThread, ChildSpec, MailboxConfig, OnPanic, Registry, child};
use kula_net::Listener;
use kula_resources::{ClientMemory, Slots};
use slog::Logger;
use std::{
    collections::BTreeSet,
    net::SocketAddr,
    sync::{Arc, Weak},
    time::Duration,
};

/// Most connections at once.
#[derive(Clone, Copy, Debug)]
pub struct Bounds {
    pub all: usize,
    /// Connections from one address. Unlimited (None) behind a proxy, which brings many clients from one address.
    pub per_client: Option<usize>,
}

/// The parts of a node that its CQL port needs.
pub struct Spawn {
    /// The open port: the start of the node must fail if it is taken.
    pub listener: Box<dyn Listener>,
    pub tls: Option<super::PortTls>,
    pub bounds: Bounds,
    pub service: Arc<dyn Service>,
    /// One worker runs on each. Connections are spread over them.
    pub threads: Vec<ActorThread>,
    pub log: Logger,
}

/// Sends events to clients. Cheap to clone, usable from any thread.
#[derive(Clone)]
pub struct CqlServer {
    shared: Arc<Shared>,
}

/// Closes connections for an operator. Unlike `CqlServer`, it does not keep the port open.
pub struct Closer(Weak<Shared>);

impl Closer {
    /// Closes the connections from these addresses at once, and returns their number. Their open requests get no answer.
    pub fn close(&self, clients: &BTreeSet<SocketAddr>) -> u64 {
        self.0.upgrade().map_or(0, |shared| shared.close(clients))
    }
}

/// Makes the handle and the workers, in the order in which they start. They accept connections at once. In an ordered
/// shutdown, open requests are answered first.
pub fn spawn(spawn: Spawn, registry: &Registry) -> (CqlServer, Vec<ChildSpec>) {
    let Spawn { listener, tls, bounds, service, threads, log } = spawn;
    assert!(!threads.is_empty(), "connections run somewhere");
    let (Bounds { all, per_client }, memory) = (bounds, registry.memory());
    let bounds =
        kula_resources::Bounds { all, per_client, reserve: limits::REFUSING_MAX, has_logins: service.has_logins() };
    let of_all = ClientMemory { requests: memory.cql_requests.clone(), answers: memory.cql_answers.clone() };
    let slots =
        Slots::new(bounds, move || Share(per_client.map_or_else(|| of_all.clone(), |_| of_all.share("cql/client"))));
    let shared = Arc::new(Shared::new(listener, tls, service, slots, registry.clone(), log));
    let workers = Arc::new(Workers::default());
    let worker = |(number, thread): (usize, ActorThread)| {
        let (workers, shared) = (workers.clone(), shared.clone());
        let path = format!("cql/worker/{number}");
        child(registry, &path, MailboxConfig::default(), OnPanic::Restart, thread, move || {
            WorkerActor::new(number, workers.clone(), shared.clone())
        })
    };
    let (handles, mut specs): (Vec<_>, Vec<_>) = threads.into_iter().enumerate().map(worker).unzip();
    workers.set(handles);
    // The last worker is stopped first, so all of them still run while its hook waits.
    if let Some(last) = specs.pop() {
        let stopping = shared.clone();
        let drain = move || async move {
            tokio::time::timeout(limits::STOP_TIME_MAX, stopping.stop()).await.ok();
        };
        specs.push(last.drain(drain).stop_within(limits::STOP_TIME_MAX + Duration::from_secs(1)));
    }
    (CqlServer { shared }, specs)
}

impl CqlServer {
    pub fn closer(&self) -> Closer {
        Closer(Arc::downgrade(&self.shared))
    }

    /// Sends an event to all clients that registered for its kind. An answer that is sent after this call reaches each
    /// client behind the event.
    pub fn publish(&self, event: &Event) {
        self.shared.publish(event);
    }
}
