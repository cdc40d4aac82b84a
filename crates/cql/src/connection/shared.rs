//! State that the workers and `CqlServer` share. Locks are held briefly, and never across an await or another lock.

use super::{disconnect::Disconnect, outbox::Outbox, service::Service, share::Share, task::Accepted};
use crate::protocol::Event;
use kula_actor::{Gauge, LineBudget, Registry};
use kula_net::{Listener, Socket};
use kula_resources::{Cut, Slots};
use kula_types::{Map, Mono};
use slog::{Logger, debug, info, warn};
use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
    sync::{
        Arc, Mutex, MutexGuard, PoisonError,
        atomic::{AtomicBool, AtomicUsize, Ordering::Relaxed},
    },
};
use tokio::{sync::Notify, time::Instant};

pub struct Shared {
    /// Polled by one worker at a time, so that each accepted socket belongs to the thread that serves it.
    pub port: Mutex<Box<dyn Listener>>,
    /// Number of the worker that accepts the next connection.
    pub turn: AtomicUsize,
    pub tls: Option<super::PortTls>,
    pub log: Logger,
    service: Arc<dyn Service>,
    registry: Registry,
    slots: Arc<Slots<Share>>,
    /// Clients and outboxes of the open connections, by their numbers.
    open: Mutex<Map<u64, (SocketAddr, Arc<Outbox>)>>,
    open_count: Gauge,
    is_stopping: AtomicBool,
    all_ended: Notify,
    cuts_logged: Mutex<LineBudget>,
    /// Origin of the times that `cuts_logged` gets.
    opened: Instant,
}

/// The registration of one connection, which lasts until it is dropped.
pub struct Registration {
    number: u64,
    shared: Arc<Shared>,
}

impl Shared {
    pub fn new(
        port: Box<dyn Listener>,
        tls: Option<super::PortTls>,
        service: Arc<dyn Service>,
        slots: Arc<Slots<Share>>,
        registry: Registry,
        log: Logger,
    ) -> Self {
        Shared {
            port: Mutex::new(port),
            turn: AtomicUsize::new(0),
            tls,
            log,
            service,
            slots,
            open: Mutex::default(),
            open_count: registry.gauge("kula_cql_connections", "Open connections of CQL clients", &[]),
            registry,
            is_stopping: AtomicBool::new(false),
            all_ended: Notify::new(),
            cuts_logged: Mutex::default(),
            opened: Instant::now(),
        }
    }

    /// Registers a new connection.
    pub fn admit(self: &Arc<Self>, number: u64, socket: Socket, from: &str) -> (Accepted, Cut, Registration) {
        // A socket without an address has been closed by its client already.
        let client = from.parse().unwrap_or(SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0)));
        let (slot, cut) = self.slots.enter(client.ip());
        let outbox = Arc::new(Outbox::new(slot.share().clone()));
        lock(&self.open).insert(number, (client, outbox.clone()));
        self.open_count.inc();
        if self.is_stopping() {
            outbox.stop();
        }
        let accepted = Accepted {
            socket,
            client,
            certificate: None,
            is_encrypted: false,
            first: None,
            slot,
            outbox,
            service: self.service.clone(),
        };
        (accepted, cut, Registration { number, shared: self.clone() })
    }

    pub fn ended(&self, from: &str, why: &Disconnect) {
        if *why == Disconnect::Crowded {
            let help = "Connections of CQL clients that were refused because there were too many";
            self.registry.counter("kula_cql_refused", help, &[]).inc();
        }
        let help = "Connections of CQL clients that ended, by reason";
        self.registry.counter("kula_cql_cuts", help, &[("why", why.word())]).inc();
        if why.is_ordinary() || !lock(&self.cuts_logged).admits(Mono(self.opened.elapsed())) {
            debug!(self.log, "a connection ended"; "event" => "connection_down", "from" => from, "why" => %why);
        } else {
            info!(self.log, "a connection was cut"; "event" => "connection_cut", "from" => from, "why" => %why);
        }
    }

    pub fn panicked(&self, cause: &dyn std::fmt::Display) {
        warn!(self.log, "a connection panicked; the others go on"; "event" => "actor_failed", "cause" => %cause);
    }

    pub fn publish(&self, event: &Event) {
        lock(&self.open).values().for_each(|(_, outbox)| outbox.publish(event));
    }

    /// As `Closer::close`.
    pub fn close(&self, clients: &BTreeSet<SocketAddr>) -> u64 {
        let (open, mut count) = (lock(&self.open), 0);
        for (_, outbox) in open.values().filter(|(client, _)| clients.contains(client)) {
            outbox.close();
            count += 1;
        }
        count
    }

    pub fn is_stopping(&self) -> bool {
        self.is_stopping.load(Relaxed)
    }

    /// Takes no more connections and requests, and waits for the answers to those that are open.
    pub async fn stop(&self) {
        self.is_stopping.store(true, Relaxed);
        lock(&self.open).values().for_each(|(_, outbox)| outbox.stop());
        loop {
            let ended = self.all_ended.notified();
            if lock(&self.open).is_empty() {
                return;
            }
            ended.await;
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        let mut open = lock(&self.shared.open);
        open.remove(&self.number);
        self.shared.open_count.dec();
        if open.is_empty() {
            self.shared.all_ended.notify_waiters();
        }
    }
}

/// Locks, ignoring poison: no panic leaves these values half changed.
pub fn lock<T: ?Sized>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
