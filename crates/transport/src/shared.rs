//! State that the actors of transport and `Peers` share. Locks are held briefly, and never across an await or another
//! lock.

use crate::{
    acceptance::{AcceptanceChange, RefusedBy},
    admission::{Admission, LocalNode},
    certified,
    compression::Compression,
    directory::DirectoryActor,
    error::Disconnect,
    handshake::HandshakeContext,
    link::PeerConnected,
    messages::{InboundBatch, LinkEvent, LinkState, PeerState, RefusedPeer, SeedState},
    preface::ClientHandler,
    processes::Processes,
    refusals::Refusals,
    route::Route,
    slots::{Eviction, Slots},
};
use futures::FutureExt;
use kula_actor::{ActorRef, ActorThread, Backoff, NurseryRef, Registry, Snapshot, Subscriber};
use kula_clock::{Clock, ClusterClock, DirectoryAges};
use kula_net::Net;
use kula_tls::{NodeTls, PeerName};
use kula_types::{Map, Mono, NodeId, Timestamp};
use kula_wire::{
    Service,
    verbs::link::{Introduction, Refusal},
};
use slog::{Logger, info, warn};
use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError},
    task::{Context, Poll},
};

pub(crate) struct Shared {
    pub me: LocalNode,
    pub net: Arc<dyn Net>,
    pub tls: Option<NodeTls>,
    pub compression: Compression,
    pub clock: Arc<ClusterClock>,
    pub ages: Arc<DirectoryAges>,
    pub backoff: Backoff,
    pub threads: Vec<ActorThread>,
    pub registry: Registry,
    pub nursery: NurseryRef,
    pub log: Logger,
    pub admission: Snapshot<Admission>,
    /// Links by the node that they lead to. Written by the directory only.
    pub routes: Snapshot<Map<NodeId, Route>>,
    pub directory: OnceLock<ActorRef<DirectoryActor>>,
    /// The front end for clients, if the node has one.
    pub clients: OnceLock<ClientHandler>,
    processes: Mutex<Processes>,
    /// Copy of `Acceptance::refused_by`, for readers without a lock.
    pub refused_by: Snapshot<Option<RefusedBy>>,
    /// States of the links by address.
    link_states: Mutex<BTreeMap<String, PeerState>>,
    /// The same by node, for requests, which must not wait for a lock of the whole node.
    pub links_by_node: Snapshot<Map<NodeId, LinkState>>,
    seeds: Mutex<Vec<SeedState>>,
    services: Snapshot<Map<Service, Vec<Subscriber<InboundBatch>>>>,
    listeners: Mutex<Vec<Subscriber<LinkEvent>>>,
    slots: Mutex<Slots>,
    stranger_lines: Mutex<kula_actor::LineBudget>,
    refusals: Mutex<Refusals>,
}

/// The parts of `Shared` that do not start empty.
pub(crate) struct Parts {
    pub me: LocalNode,
    pub net: Arc<dyn Net>,
    pub tls: Option<NodeTls>,
    pub clock: Arc<ClusterClock>,
    pub ages: Arc<DirectoryAges>,
    pub backoff: Backoff,
    pub threads: Vec<ActorThread>,
    pub registry: Registry,
    pub nursery: NurseryRef,
    pub log: Logger,
    pub admission: Admission,
}

impl Shared {
    pub fn new(parts: Parts) -> Self {
        let Parts { me, net, tls, clock, ages, backoff, threads, registry, nursery, log, admission } = parts;
        Shared {
            me,
            net,
            tls,
            compression: Compression::new(&registry),
            clock,
            ages,
            backoff,
            threads,
            registry,
            nursery,
            log,
            admission: Snapshot::new(Arc::new(admission)),
            routes: Snapshot::new(Arc::default()),
            directory: OnceLock::new(),
            clients: OnceLock::new(),
            processes: Mutex::default(),
            refused_by: Snapshot::new(Arc::new(None)),
            link_states: Mutex::default(),
            links_by_node: Snapshot::new(Arc::default()),
            seeds: Mutex::default(),
            services: Snapshot::new(Arc::default()),
            listeners: Mutex::default(),
            slots: Mutex::default(),
            stranger_lines: Mutex::default(),
            refusals: Mutex::default(),
        }
    }

    /// Runs a rule of the handshake on the current state. Logs a change in whether the cluster accepts this node.
    pub fn judge<T>(&self, judge: impl FnOnce(&mut HandshakeContext) -> T) -> T {
        let admission = self.admission.load();
        let mut processes = lock(&self.processes);
        let judged = judge(&mut HandshakeContext {
            me: &self.me,
            admission: &admission,
            processes: &mut processes,
            ages: &self.ages,
        });
        let refused_by = processes.acceptance.refused_by();
        if self.refused_by.peek().as_ref().as_ref() != refused_by {
            self.refused_by.store(Arc::new(refused_by.cloned()));
        }
        match processes.acceptance.take_change() {
            Some(AcceptanceChange::Refused(by)) => {
                warn!(self.log, "the cluster refuses this node, which serves nobody until a member welcomes it";
                    "event" => "refused_by_cluster", "peer" => by.peer, "why" => %by.why)
            }
            Some(AcceptanceChange::AcceptedAgain) => {
                info!(self.log, "a member welcomes this node again"; "event" => "welcome_again")
            }
            None => {}
        }
        judged
    }

    /// Under TLS, compares a peer's introduction with its certificate.
    pub fn check_certified(&self, name: &PeerName, they: &Introduction) -> Result<(), Disconnect> {
        match self.tls {
            Some(_) => certified::check_name(&self.admission.load(), name.get().unwrap_or_default(), they),
            None => Ok(()),
        }
    }

    /// Under TLS, checks that a connected peer has not taken the id of a node that has become a member since.
    pub fn check_member(&self, name: &PeerName, peer: NodeId) -> Result<(), Disconnect> {
        name.get().map_or(Ok(()), |name| certified::check_member(&self.admission.peek(), name, peer))
    }

    /// Whether a refusal from this peer counts. Without TLS every one does.
    pub fn may_refuse(&self, name: &PeerName) -> bool {
        self.tls.is_none() || certified::may_refuse(&self.admission.peek(), name.get().unwrap_or_default())
    }

    /// Whether a peer's message is passed to its crate. An error ends the session.
    pub fn may_receive(&self, name: &PeerName, peer: NodeId, verb: u16) -> Result<bool, Disconnect> {
        // In this order, an id that becomes a member's in between is refused by one of the two.
        let may = self.tls.is_none() || certified::may_receive(&self.admission.peek(), peer, verb);
        self.check_member(name, peer).map(|()| may)
    }

    pub fn may_send(&self, peer: NodeId, verb: u16) -> bool {
        self.tls.is_none() || certified::may_send(&self.admission.peek(), peer, verb)
    }

    pub fn register(&self, service: Service, subscribers: Vec<Subscriber<InboundBatch>>) {
        let mut services = (*self.services.load()).clone();
        services.insert(service, subscribers);
        self.services.store(Arc::new(services));
    }

    /// The subscriber for a session on the thread with this number.
    pub fn service(&self, service: Service, thread: usize) -> Option<Subscriber<InboundBatch>> {
        let services = self.services.peek();
        let subscribers = services.get(&service)?;
        subscribers.get(thread.checked_rem(subscribers.len())?).cloned()
    }

    pub fn listen(&self, subscriber: Subscriber<LinkEvent>) {
        lock(&self.listeners).push(subscriber);
    }

    pub fn publish(&self, event: &LinkEvent) {
        // Fails if the subscriber has stopped.
        lock(&self.listeners).iter().for_each(|listener| drop(listener.publish_forced(event.clone())));
    }

    /// The time until which an idle link to this peer may rest. A new link does not, until the peer has had time to connect
    /// back: the loss of that connection is what ends the rest if this machine dies.
    pub fn next_turn(&self, peer: NodeId) -> Option<Mono> {
        let now = self.clock.mono();
        let is_settled = matches!(self.links_by_node.peek().get(&peer),
            Some(LinkState::Up { since }) if now.since(*since) >= crate::limits::RECONNECT_MAX);
        let turn = || crate::rests::next_turn(&self.admission.peek(), peer, now);
        is_settled.then(turn)
    }

    /// Whether a peer's request is turned away because this node's directory went back. Where links rest, only some members
    /// know its last age, and the others must not count this node for a quorum either.
    pub fn withholds(&self, service: Service) -> bool {
        matches!(**self.refused_by.peek(), Some(RefusedBy { why: Refusal::WentBack { .. }, .. }))
            && !matches!(service, Service::Gossip | Service::Status)
    }

    pub fn link_states(&self) -> Vec<PeerState> {
        lock(&self.link_states).values().cloned().collect()
    }

    /// Changes the states of links by address.
    pub fn change_link_states(&self, change: impl FnOnce(&mut BTreeMap<String, PeerState>)) {
        let mut states = lock(&self.link_states);
        change(&mut states);
        let mut by_node: Map<Option<NodeId>, Vec<&PeerState>> = Map::default();
        states.values().for_each(|state| by_node.entry(state.node).or_default().push(state));
        let links = by_node
            .into_iter()
            .filter_map(|(node, its)| Some((node?, PeerState::link_to(node?, its.into_iter())?.clone())));
        self.links_by_node.store(Arc::new(links.collect()));
    }

    pub fn seeds(&self) -> MutexGuard<'_, Vec<SeedState>> {
        lock(&self.seeds)
    }

    /// Whether the address is a seed's, where any node may answer.
    pub fn is_seed(&self, address: &str) -> bool {
        self.seeds().iter().any(|seed| seed.answers.contains_key(address))
    }

    pub fn show(&self, address: &str, link: LinkState) {
        self.change_link_states(|states| {
            if let Some(state) = states.get_mut(address) {
                state.link = link;
            }
        });
    }

    pub fn count_cut(&self, side: &'static str, why: &Disconnect) {
        let help = "Connections between nodes that ended, by the side that counts and by reason";
        self.registry.counter("kula_transport_cuts", help, &[("side", side), ("why", why.word())]).inc();
    }

    /// Whether a dry run, or the cut of a connection that never introduced itself, gets a line at level info.
    pub fn logs_stranger(&self) -> bool {
        lock(&self.stranger_lines).admits(self.clock.mono())
    }

    /// A slot for a new session with the address `from`, or None if there are too many.
    pub fn take_slot(self: &Arc<Self>, from: &str) -> Option<Slot> {
        let (number, eviction) = lock(&self.slots).take(from.rsplit_once(':').map_or(from, |(host, _)| host))?;
        Some(Slot { number, eviction: Some(eviction), shared: Arc::clone(self) })
    }

    /// Tells the links to a peer that the peer has just connected to this node.
    pub fn peer_connected(&self, node: NodeId, from: &str) {
        let routes = self.routes.peek();
        for link in routes.get(&node).into_iter().flat_map(Route::connections) {
            // Fails if the link has stopped.
            drop(link.tell_forced(PeerConnected { from: from.parse().ok() }));
        }
    }

    pub fn refusals(&self) -> MutexGuard<'_, Refusals> {
        lock(&self.refusals)
    }

    /// Remembers a refused node. True if it must be logged.
    pub fn note_refusal(&self, refused: RefusedPeer) -> bool {
        lock(&self.refusals).note(refused)
    }

    /// The number of request threads that share a side link to a member.
    pub fn sharers(&self) -> usize {
        let others = self.admission.peek().members.keys().filter(|member| **member != self.me.node).count();
        crate::route::sharers(self.threads.len(), others)
    }

    /// The thread of the link or session with this number.
    pub fn thread(&self, number: usize) -> ActorThread {
        self.threads[number % self.threads.len()].clone()
    }
}

/// The slot of a session, given back on drop.
pub(crate) struct Slot {
    pub number: usize,
    eviction: Option<Eviction>,
    shared: Arc<Shared>,
}

impl Slot {
    /// The handshake is finished.
    pub fn introduced(&mut self) {
        self.eviction = None;
        lock(&self.shared.slots).introduced(self.number);
    }

    /// Ready if this session must make room for a newer one before its handshake is finished.
    pub fn poll_evicted(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        self.eviction.as_mut().map_or(Poll::Pending, |eviction| eviction.poll_unpin(cx).map(drop))
    }
}

impl Drop for Slot {
    fn drop(&mut self) {
        lock(&self.shared.slots).give_back(self.number);
    }
}

/// A connection that the handshake registered; removed on drop.
pub(crate) struct Registration {
    pub node: NodeId,
    shared: Arc<Shared>,
}

impl Registration {
    pub fn taken(node: NodeId, shared: &Arc<Shared>) -> Self {
        Registration { node, shared: Arc::clone(shared) }
    }

    /// Passes the time in a frame on to the cluster's clock, unless it is `last`, that of the frame before it in this read.
    /// The frames of one write carry the same time, and the clock has one lock for the whole node.
    #[inline]
    pub fn hear_clock(&self, time: Timestamp, last: &mut Option<Timestamp>) {
        if last.replace(time) != Some(time) {
            self.shared.clock.heard(self.node, time);
        }
    }
}

impl Drop for Registration {
    fn drop(&mut self) {
        lock(&self.shared.processes).remove(self.node);
    }
}

/// Locks, ignoring poison: no panic leaves these values half changed.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
