//! `Peers`: the handle through which other crates send messages to peers, and the start of the crate's actors.

use crate::{
    acceptance::RefusedBy,
    admission::{Admission, LocalNode},
    directory::{Admit, Dial, DirectoryActor},
    encoded_message::{BodyReply, EncodedMessage, answer_in, body_of},
    error::TransportError,
    limits,
    link::{
        Send,
        machine::{Outbound, backoff},
    },
    listener::{ListenerActor, Port},
    messages::{InboundBatch, LinkEvent, LinkState, PeerState, RefusedPeer, SeedState},
    preface::ClientHandler,
    shared::{Parts, Shared},
};
use bytes::Bytes;
use futures::future::join_all;
use kula_actor::{
    ActorThread, Backoff, ChildSpec, MailboxConfig, MailboxError, Nursery, OnPanic, Registry, Reply, Subscriber, child,
};
use kula_clock::{Clock, ClusterClock, DirectoryAges};
use kula_net::{Listener, Net};
use kula_tls::NodeTls;
use kula_types::{Mono, NodeId, Set, Token};
use kula_wire::{Lane, Service, Verb};
use slog::Logger;
use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex},
};

/// The parts of a node that its transport needs.
pub struct Spawn {
    pub me: LocalNode,
    pub admission: Admission,
    pub net: Arc<dyn Net>,
    /// With it, all connections are encrypted, and non-members may only gossip and ask for the ring.
    pub tls: Option<NodeTls>,
    /// The open peer port: the start of the node must fail if the port is taken.
    pub listener: Box<dyn Listener>,
    /// Gives the time in the frames that are sent, and takes the peers' time from those that arrive.
    pub clock: Arc<ClusterClock>,
    /// The ages of this node's data directory and of its peers'.
    pub ages: Arc<DirectoryAges>,
    /// Random numbers from 0 to 1, which spread reconnects.
    pub roll: Arc<dyn Fn() -> f64 + Sync + std::marker::Send>,
    /// Threads over which links and sessions are spread.
    pub threads: Vec<ActorThread>,
    pub log: Logger,
}

/// The answers of the peers that were asked the same question.
pub type PeerAnswers<T> = BTreeMap<NodeId, Result<T, TransportError>>;

/// Sends messages to peers. Cheap to clone, usable from any thread.
#[derive(Clone)]
pub struct Peers {
    shared: Arc<Shared>,
}

/// Makes the handle and the actors of transport, in the order in which they start.
pub fn spawn(spawn: Spawn, registry: &Registry) -> (Peers, Vec<ChildSpec>) {
    let Spawn { me, admission, net, tls, listener, clock, ages, roll, threads, log } = spawn;
    assert!(!threads.is_empty(), "links and sessions run somewhere");
    crate::route::number_threads(&threads);
    let restarts = Backoff::new(limits::RECONNECT_FIRST, limits::RECONNECT_MAX);
    let (nursery, children) = Nursery::new("transport/peers", limits::NURSERY_CAP, restarts, log.clone());
    let backoff = backoff(move || roll());
    let registry_of_it = registry.clone();
    let parts =
        Parts { me, net, tls, clock, ages, backoff, threads, registry: registry_of_it, nursery, log, admission };
    let shared = Arc::new(Shared::new(parts));

    let own = Arc::clone(&shared);
    let mailbox = MailboxConfig { cap: limits::MAILBOX_DIRECTORY };
    let (directory, directory_spec) =
        child(registry, "transport/directory", mailbox, OnPanic::Restart, ActorThread::Local, move || {
            DirectoryActor::new(Arc::clone(&own))
        });
    assert!(shared.directory.set(directory).is_ok(), "one directory");

    let port: Port = Arc::new(Mutex::new(listener));
    let own = Arc::clone(&shared);
    let (_, listener_spec) = child(
        registry,
        "transport/listener",
        MailboxConfig::default(),
        OnPanic::Restart,
        ActorThread::Local,
        move || ListenerActor { port: Arc::clone(&port), shared: Arc::clone(&own), pause: None },
    );
    (Peers { shared }, vec![children.into_spec(), directory_spec, listener_spec])
}

impl Peers {
    /// Hands every later connection that begins with a client's preface to `handler`. Called at most once.
    pub fn serve_clients(&self, handler: ClientHandler) {
        assert!(self.shared.clients.set(handler).is_ok(), "one front end at the peer port");
    }

    /// Sends a request to a peer. The answer is the body of its response. Refused at once if there is no connection.
    pub fn request(&self, to: NodeId, lane: Lane, verb: u16, body: Bytes, deadline: Mono, reply: BodyReply) {
        let deadline = Some(deadline);
        self.send(to, Outbound { lane, verb, body, deadline, trace: 0, reply: Some(reply) });
    }

    /// Sends a request to a peer and decodes its answer. If the reply is dropped, the outcome is unknown, as after
    /// `TransportError::Lost`.
    pub fn ask<V: Verb>(&self, to: NodeId, verb: &V, deadline: Mono, reply: Reply<Result<V::Answer, TransportError>>)
    where
        V::Answer: std::marker::Send + 'static,
    {
        let body = match body_of(verb) {
            Ok(body) => body,
            Err(error) => return reply.send(Err(error)),
        };
        let reply = Reply::new(move |answer: Result<Result<Bytes, TransportError>, kula_actor::Lost>| {
            let answer = answer.unwrap_or(Err(TransportError::Lost));
            reply.send(answer.and_then(|body| answer_in::<V>(&body)));
        });
        self.request(to, V::LANE, V::CODE, body, deadline, reply);
    }

    /// Asks several peers at the same time, and waits for each of them until `deadline`.
    pub async fn ask_all<V: Verb>(
        &self,
        nodes: impl IntoIterator<Item = NodeId>,
        verb: &V,
        deadline: Mono,
    ) -> PeerAnswers<V::Answer>
    where
        V::Answer: std::marker::Send + 'static,
    {
        let asked = nodes.into_iter().map(|node| async move {
            let (reply, answer) = Reply::pair();
            self.ask(node, verb, deadline, reply);
            (node, answer.await.unwrap_or(Err(TransportError::Lost)))
        });
        join_all(asked).await.into_iter().collect()
    }

    /// Sends a one-way message to a peer, if it is connected and its lane has room.
    pub fn tell<V: Verb>(&self, to: NodeId, verb: &V) {
        if let Ok(body) = body_of(verb) {
            let (lane, verb) = (V::LANE, V::CODE);
            self.send(to, Outbound { lane, verb, body, deadline: None, trace: 0, reply: None });
        }
    }

    /// Sends a state machine's message. `deliver` passes the event made from the answer to the machine.
    pub fn send_message<E: 'static>(
        &self,
        message: EncodedMessage<E>,
        deliver: impl FnOnce(E) + std::marker::Send + 'static,
    ) {
        let to = message.to;
        if let Some(outbound) = message.outbound(self.shared.clock.mono(), deliver) {
            self.send(to, outbound);
        }
    }

    /// Keeps a link to whichever node answers at this address, or at each address of a host name. `LinkEvent::Up` tells
    /// which node answered. Each call resolves the host name again.
    pub fn dial(&self, address: &str) {
        self.direct(|directory| directory.tell_forced(Dial(address.to_owned())));
    }

    /// Replaces the admission, and starts and stops links accordingly.
    pub fn admit(&self, admission: Admission) {
        self.direct(|directory| directory.tell_forced(Admit(Arc::new(admission))));
    }

    /// Compresses what is sent to these peers. A connection that is compressed stays so.
    pub fn compress_to(&self, peers: Set<NodeId>) {
        self.shared.compression.peers.store(Arc::new(peers));
    }

    /// Sends the messages for a crate to its subscriber. Call it before the actors run.
    pub fn register(&self, service: Service, subscriber: Subscriber<InboundBatch>) {
        self.register_pool(service, vec![subscriber]);
    }

    /// As `register`, with several subscribers. Each session keeps to one: that of its own thread, if each thread of
    /// transport has one, in their order.
    pub fn register_pool(&self, service: Service, subscribers: Vec<Subscriber<InboundBatch>>) {
        self.shared.register(service, subscribers);
    }

    /// Sends link events to a subscriber. Call it before the actors run.
    pub fn listen(&self, subscriber: Subscriber<LinkEvent>) {
        self.shared.listen(subscriber);
    }

    /// The states of all links, ordered by address.
    pub fn known(&self) -> Vec<PeerState> {
        self.shared.link_states()
    }

    /// The states of all seeds that were dialled.
    pub fn seeds(&self) -> Vec<SeedState> {
        self.shared.seeds().clone()
    }

    /// Nodes that this one refused within the last minute, oldest first.
    pub fn refused(&self) -> Vec<RefusedPeer> {
        self.shared.refusals().list(self.shared.clock.mono())
    }

    /// The state of the link to a node, if there is one.
    pub fn link_state(&self, node: NodeId) -> Option<LinkState> {
        self.with_link_state(node, |link| link.cloned())
    }

    /// As `link_state`, but without the copy, which allocates while the link is down.
    pub fn with_link_state<T>(&self, node: NodeId, look: impl FnOnce(Option<&LinkState>) -> T) -> T {
        look(self.shared.links_by_node.peek().get(&node))
    }

    /// The member that refuses this node because of its data directory, if that refusal counts (`acceptance`). Then
    /// this node must not serve.
    pub fn refused_by(&self) -> Option<RefusedBy> {
        self.shared.refused_by.peek().as_ref().clone()
    }

    /// Whether no member was reached yet, but the first attempt to connect to some member is still running. Where links rest,
    /// one member is not enough, because it may not know the last age of this node's directory.
    pub fn is_meeting(&self, members: &[NodeId]) -> bool {
        let others = members.iter().filter(|node| **node != self.shared.me.node);
        let links: Vec<Option<LinkState>> = others.map(|node| self.link_state(*node)).collect();
        let needs_all = members.len() > limits::IDLE_PINGS_MAX as usize;
        links.iter().any(|link| matches!(link, None | Some(LinkState::Connecting)))
            && (needs_all || !links.iter().any(|link| matches!(link, Some(LinkState::Up { .. }))))
    }

    pub fn me(&self) -> &LocalNode {
        &self.shared.me
    }

    /// Sends a message that is encoded already. A request is refused at once if there is no connection.
    pub fn send(&self, to: NodeId, outbound: Outbound<BodyReply>) {
        self.route(None, Send { to, outbounds: [outbound].into() });
    }

    /// As `send`, for a request about the partition with this token. It may overtake other messages, and be overtaken,
    /// because a node with several threads spreads such requests over several connections.
    pub fn send_by_token(&self, to: NodeId, token: Token, outbound: Outbound<BodyReply>) {
        self.send_together(to, token, [outbound]);
    }

    /// As `send_by_token`, for several requests that take the connection of this token in one message.
    pub fn send_together(&self, to: NodeId, token: Token, outbounds: impl IntoIterator<Item = Outbound<BodyReply>>) {
        let outbounds = outbounds.into_iter();
        let mut send = Send { to, outbounds: smallvec::SmallVec::with_capacity(outbounds.size_hint().1.unwrap_or(0)) };
        send.outbounds.extend(outbounds);
        self.route(Some(token), send);
    }

    fn route(&self, token: Option<Token>, send: Send) {
        let may_send = |outbound: &Outbound<BodyReply>| self.shared.may_send(send.to, outbound.verb);
        match self.shared.routes.peek().get(&send.to).filter(|_| send.outbounds.iter().all(may_send)) {
            Some(route) => send.over(route.link_for(token)),
            None => send.refuse(&TransportError::NotConnected),
        }
    }

    fn direct(&self, order: impl FnOnce(&kula_actor::ActorRef<DirectoryActor>) -> Result<(), MailboxError>) {
        if let Some(directory) = self.shared.directory.get() {
            // Fails only while the node stops.
            drop(order(directory));
        }
    }
}

impl fmt::Debug for Peers {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Peers({})", self.shared.me.name)
    }
}
