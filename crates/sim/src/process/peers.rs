//! Transport's actors (`transport/src/{link,session,directory}`): the machines of links and sessions over the simulated
//! network. Sockets take all that is written; what waits, waits in the network.

use super::{Message, Observation, Out, Process, Step, Timer};
use crate::{
    net::{ConnectionId, Piece},
    refused,
};
use bytes::{Bytes, BytesMut};
use kula_actor::Backoff;
use kula_clock::DirectoryAges;
use kula_transport::{
    Admission, BodyReply, Disconnect, EncodedMessage, Inbound, LinkState, LocalNode, Outbound, PeerState,
    TransportError,
    directory::{Found, Machine as Directory, Order},
    handshake::{Destination, HandshakeContext, JudgedHello, hello, judge_hello, judge_welcome},
    link::machine::{Effect, Event, Machine as Link},
    processes::Processes,
    session::machine::{FrameAction, Machine as Session},
};
use kula_types::{NodeId, Timestamp};
use kula_wire::{
    Frame, FrameDecoder, Service, decode,
    limits::{FRAME_BYTES_MAX, HANDSHAKE_FRAME_BYTES_MAX},
    verbs::link::{Fault, Ping, Refusal},
};
use std::{collections::BTreeMap, sync::Arc};
use tokio_util::codec::Decoder;

pub struct Peers {
    pub me: LocalNode,
    pub ages: Arc<DirectoryAges>,
    /// The time in the last frame of each node, for the oracle.
    pub clocks: BTreeMap<NodeId, kula_types::Timestamp>,
    admission: Admission,
    processes: Processes,
    pub directory: Directory,
    links: BTreeMap<String, Kept>,
    sessions: BTreeMap<ConnectionId, Visitor>,
    attempts: u64,
    backoff: Backoff,
}

/// A link as it is kept.
struct Kept {
    machine: Link<BodyReply>,
    attempt: Option<u64>,
    connection: Option<ConnectionId>,
    input: Input,
    /// The node whose place among the connected processes the link holds.
    process: Option<NodeId>,
    /// The node that was expected at this address when the link was made.
    expected: Option<NodeId>,
    peer: PeerState,
}

struct Visitor {
    machine: Session,
    input: Input,
    peer: Option<NodeId>,
    /// The boot id of the peer's process.
    boot: u64,
}

struct Input {
    bytes: BytesMut,
    decoder: FrameDecoder,
}

impl Input {
    fn new() -> Input {
        Input { bytes: BytesMut::new(), decoder: FrameDecoder::new(HANDSHAKE_FRAME_BYTES_MAX) }
    }

    fn frame(&mut self) -> Result<Option<(Frame, Timestamp)>, Disconnect> {
        self.decoder.decode(&mut self.bytes).map_err(|error| Disconnect::Garbage(error.to_string()))
    }
}

impl Peers {
    pub fn new(me: LocalNode, ages: Arc<DirectoryAges>, backoff: Backoff) -> Peers {
        const _: () = assert!(HANDSHAKE_FRAME_BYTES_MAX <= FRAME_BYTES_MAX);
        Peers {
            directory: Directory::new(me.node, &me.address),
            me,
            ages,
            clocks: BTreeMap::new(),
            admission: Admission::default(),
            processes: Processes::default(),
            links: BTreeMap::new(),
            sessions: BTreeMap::new(),
            attempts: 0,
            backoff,
        }
    }

    /// The link to this node, if one is kept.
    pub fn link_state(&self, node: NodeId) -> Option<LinkState> {
        PeerState::link_to(node, self.links.values().map(|link| &link.peer)).cloned()
    }

    /// Whether its cluster refuses this process, which then serves nobody.
    pub fn is_refused(&self) -> bool {
        self.processes.acceptance.refused_by().is_some()
    }

    pub fn known(&self) -> Vec<PeerState> {
        self.links.values().map(|link| link.peer.clone()).collect()
    }

    fn judge<T>(&mut self, judge: impl FnOnce(&mut HandshakeContext) -> T) -> T {
        let Peers { me, admission, processes, ages, .. } = self;
        judge(&mut HandshakeContext { me, admission, processes, ages })
    }

    fn route(&self, to: NodeId) -> Option<String> {
        self.directory.routes().get(&to).map(|address| (*address).to_owned())
    }
}

impl Process {
    /// Sends a machine's message (`Peers::send_message`).
    pub(super) fn send_message<E: Into<Message> + 'static>(&mut self, message: EncodedMessage<E>, step: &mut Step) {
        let (to, post) = (message.to, self.post.clone());
        if let Some(outbound) = message.outbound(self.now(), move |event: E| post.message(event)) {
            self.send(to, outbound, step);
        }
    }

    pub(super) fn send(&mut self, to: NodeId, outbound: Outbound<BodyReply>, step: &mut Step) {
        let Some(address) = self.peers.route(to) else {
            self.post.seen(Observation::Refused { what: refused::transport(&TransportError::NotConnected) });
            return outbound.reply.map_or((), |reply| reply.send(Err(TransportError::NotConnected)));
        };
        self.link(&address, Event::Send { to, outbound }, step);
    }

    // The directory.

    pub(super) fn dial(&mut self, address: &str, step: &mut Step) {
        let orders = self.peers.directory.dial(address, vec![address.to_owned()]);
        self.rearrange(orders, step);
    }

    pub(super) fn admit(&mut self, admission: Admission, step: &mut Step) {
        self.peers.admission = admission;
        self.peers.judge(|context| context.recheck_refusals());
        let orders = self.peers.directory.admit(&self.peers.admission);
        self.rearrange(orders, step);
    }

    fn rearrange(&mut self, orders: Vec<Order>, step: &mut Step) {
        for order in orders {
            match order {
                Order::Close { address } => self.close_link(&address, step),
                Order::Open { address, name, member, .. } => self.open_link(&address, &name, member, step),
                Order::TooManyPeers => {}
                Order::Tell(event) => self.tell_link_event(&event),
            }
        }
    }

    fn open_link(&mut self, address: &str, name: &str, node: Option<NodeId>, step: &mut Step) {
        let path: Arc<str> = format!("transport/link/{name}").into();
        let machine = Link::new(path, name.into(), self.peers.backoff.clone(), self.now());
        let link = Kept {
            machine,
            attempt: None,
            connection: None,
            input: Input::new(),
            process: None,
            expected: node,
            peer: PeerState { address: address.to_owned(), node, name: name.to_owned(), link: LinkState::Connecting },
        };
        self.peers.links.insert(address.to_owned(), link);
        self.arm(Timer::Link(address.to_owned()), self.now(), step);
    }

    /// Requests that wait on the link are lost with it.
    fn close_link(&mut self, address: &str, step: &mut Step) {
        if let Some(link) = self.peers.links.remove(address) {
            self.peers.processes.acceptance.forget(address);
            step.outs.extend(link.connection.map(|connection| Out::Close { connection }));
            if let Some(process) = link.process {
                self.peers.processes.remove(process);
            }
        }
    }

    // Links.

    pub(super) fn link_tick(&mut self, address: &str, step: &mut Step) {
        self.link(address, Event::Tick, step);
    }

    fn link(&mut self, address: &str, event: Event<BodyReply>, step: &mut Step) {
        let now = self.now();
        let Some(link) = self.peers.links.get_mut(address) else { return };
        let mut effects = Vec::new();
        link.machine.step(now, event, &mut effects);
        self.write_link(address, &mut effects, step);
        for effect in effects {
            self.link_effect(address, effect, step);
        }
        if let Some(link) = self.peers.links.get(address) {
            let due = link.machine.due();
            self.arm(Timer::Link(address.to_owned()), due, step);
        }
    }

    fn write_link(&mut self, address: &str, effects: &mut Vec<Effect<BodyReply>>, step: &mut Step) {
        let (now, clock) = (self.now(), self.time.own());
        let Some(link) = self.peers.links.get_mut(address) else { return };
        let Some(connection) = link.connection else { return };
        while let Some(frame) = link.machine.next_frame(now, effects) {
            step.outs.push(Out::Send { connection, bytes: bytes_of(&frame, clock) });
        }
    }

    fn link_effect(&mut self, address: &str, effect: Effect<BodyReply>, step: &mut Step) {
        match effect {
            Effect::Connect => {
                self.peers.attempts += 1;
                let attempt = self.peers.attempts;
                if let Some(link) = self.peers.links.get_mut(address) {
                    link.attempt = Some(attempt);
                }
                step.outs.push(Out::Connect { attempt, address: address.to_owned() });
            }
            Effect::Judge(body) => self.check_welcome(address, &body, step),
            Effect::Ping => {
                let peer = self.peers.links.get(address).and_then(|link| link.process);
                let event = self.peers.judge(|context| context.ping(peer));
                self.link(address, event, step);
            }
            Effect::Answer(reply, answer) => {
                if let Err(error) = &answer {
                    self.post.seen(Observation::Refused { what: refused::transport(error) });
                }
                reply.send(answer);
            }
            Effect::Disconnect { why, was_up, again: _ } => self.cut_link(address, &why, was_up, step),
        }
    }

    pub(super) fn connected(&mut self, attempt: u64, accepted: bool, connection: ConnectionId, step: &mut Step) {
        let link = self.peers.links.iter_mut().find(|(_, link)| link.attempt == Some(attempt));
        let Some((address, link)) = link else {
            // The attempt was given up meanwhile.
            return step.outs.push(Out::Close { connection });
        };
        let address = address.clone();
        link.attempt = None;
        if !accepted {
            return self.link(&address, Event::Broken(Disconnect::Connect("connection refused".into())), step);
        }
        link.connection = Some(connection);
        link.input = Input::new();
        let hello = hello(&self.peers.me, &self.peers.admission);
        self.link(&address, Event::Connected { hello }, step);
    }

    fn check_welcome(&mut self, address: &str, body: &[u8], step: &mut Step) {
        let now = self.now();
        let Some(link) = self.peers.links.get(address) else { return };
        let is_seed = self.peers.directory.is_seed(address);
        let destination = Destination { address, member: link.expected, is_seed };
        let peer = match self.peers.judge(|context| judge_welcome(context, now, destination, body)) {
            Ok(peer) => peer,
            Err(why) => return self.link(address, Event::Broken(why), step),
        };
        if let Some(link) = self.peers.links.get_mut(address) {
            link.process = Some(peer.node);
            link.input.decoder.trust();
            link.peer.welcomed(&peer, now);
        }
        self.link(address, Event::Welcomed { node: peer.node }, step);
        self.post.seen(Observation::Link { what: format!("link up to {}", peer.name) });
        self.post.seen(Observation::Linked { node: peer.node, boot: peer.boot, directory_age: peer.directory_age });
        let orders = self.peers.directory.linked(address, peer);
        self.rearrange(orders, step);
    }

    fn cut_link(&mut self, address: &str, why: &Disconnect, was_up: bool, step: &mut Step) {
        self.post.seen(Observation::Refused { what: refused::cut(why) });
        let Some(link) = self.peers.links.get_mut(address) else { return };
        link.attempt = None;
        step.outs.extend(link.connection.take().map(|connection| Out::Close { connection }));
        link.input = Input::new();
        link.peer.link = LinkState::after(why);
        let (process, name) = (link.process.take(), link.peer.name.clone());
        // The refusal may concern a process that is gone. A refused node checks its own log.
        if let Disconnect::Refused(Refusal::WentBack { node, .. }) = why {
            self.post.seen(Observation::WentBack { node: *node });
        }
        if let Some(node) = process {
            self.peers.processes.remove(node);
        }
        if was_up || matches!(why, Disconnect::Refused(_) | Disconnect::Refusing(_)) {
            self.post.seen(Observation::Link { what: format!("link to {name}: {why}") });
        }
        if let Some(found) = Found::after(why, was_up) {
            let orders = self.peers.directory.found(address, found);
            self.rearrange(orders, step);
        }
    }

    // Sessions.

    pub(super) fn accepted(&mut self, connection: ConnectionId, step: &mut Step) {
        let machine = Session::new("transport/session", self.now());
        self.peers.sessions.insert(connection, Visitor { machine, input: Input::new(), peer: None, boot: 0 });
        self.after_session(connection, step);
    }

    pub(super) fn session_tick(&mut self, connection: ConnectionId, step: &mut Step) {
        let now = self.now();
        let Some(visitor) = self.peers.sessions.get_mut(&connection) else { return };
        match visitor.machine.tick(now) {
            Ok(()) => self.after_session(connection, step),
            Err(_) => self.end_session(connection, step),
        }
    }

    /// Writes what waits, ends it if it is over, asks for the next tick.
    fn after_session(&mut self, connection: ConnectionId, step: &mut Step) {
        let clock = self.time.own();
        let Some(visitor) = self.peers.sessions.get_mut(&connection) else { return };
        while let Some(frame) = visitor.machine.next_frame() {
            step.outs.push(Out::Send { connection, bytes: bytes_of(&frame, clock) });
        }
        if visitor.machine.has_parted(false) {
            return self.end_session(connection, step);
        }
        let due = visitor.machine.due();
        self.arm(Timer::Session(connection), due, step);
    }

    fn end_session(&mut self, connection: ConnectionId, step: &mut Step) {
        if let Some(visitor) = self.peers.sessions.remove(&connection) {
            step.outs.push(Out::Close { connection });
            if let Some(peer) = visitor.peer {
                self.peers.processes.remove(peer);
            }
        }
    }

    pub(super) fn respond(
        &mut self,
        connection: ConnectionId,
        request: u64,
        answer: Result<Bytes, Fault>,
        step: &mut Step,
    ) {
        if let Some(visitor) = self.peers.sessions.get_mut(&connection) {
            visitor.machine.respond(request, answer);
            self.after_session(connection, step);
        }
    }

    fn session_heard(&mut self, connection: ConnectionId, frame: Frame, step: &mut Step) -> Result<(), Disconnect> {
        let now = self.now();
        let Some(visitor) = self.peers.sessions.get_mut(&connection) else { return Ok(()) };
        match visitor.machine.hear(now, frame)? {
            FrameAction::Done => {}
            FrameAction::Hello { request, body } => self.check_hello(connection, request, &body, step),
            FrameAction::Pinged { body } => self.pinged(connection, &body)?,
            FrameAction::Inbound { service, frame } => self.gather(connection, service, frame, step),
        }
        Ok(())
    }

    fn pinged(&mut self, connection: ConnectionId, body: &[u8]) -> Result<(), Disconnect> {
        let Some(Visitor { peer: Some(node), boot, .. }) = self.peers.sessions.get(&connection) else { return Ok(()) };
        let (node, boot) = (*node, *boot);
        if let Ok(Ping { directory_age: age }) = decode(body) {
            self.post.seen(Observation::HeardAge { node, boot, age });
        }
        self.peers.judge(|context| context.pinged(node, body))
    }

    fn check_hello(&mut self, connection: ConnectionId, request: u64, body: &[u8], step: &mut Step) {
        let JudgedHello { hello, refusal, answer } = self.peers.judge(|context| judge_hello(context, body));
        if let Some(refusal) = &refusal {
            self.post.seen(Observation::Link { what: format!("refused a node: {refusal}") });
        }
        let now = self.now();
        let Some(visitor) = self.peers.sessions.get_mut(&connection) else { return };
        let mut peer_connected = None;
        if let (None, Some(hello)) = (&refusal, &hello) {
            (visitor.peer, visitor.boot) = (Some(hello.introduction.node), hello.introduction.boot);
            visitor.input.decoder.trust();
            peer_connected = Some(hello.introduction.node);
        }
        visitor.machine.answer_hello(now, request, answer, refusal.is_none());
        if let Some(address) = peer_connected.and_then(|node| self.peers.route(node)) {
            self.link(&address, Event::PeerConnected, step);
        }
    }

    fn gather(&mut self, connection: ConnectionId, service: Service, frame: Frame, step: &mut Step) {
        let Some(from) = self.peers.sessions.get(&connection).and_then(|visitor| visitor.peer) else { return };
        let (request, post) = (frame.request, self.post.clone());
        let inbound = Inbound::of_frame(from, frame, self.now(), move |answer| {
            post.message(Message::Respond { connection, request, answer });
        });
        step.later.push((0, Message::Inbound { service, inbound }));
    }

    // Bytes from the network.

    pub(super) fn arrived(&mut self, connection: ConnectionId, piece: Piece, step: &mut Step) {
        if self.peers.sessions.contains_key(&connection) {
            let heard = match piece {
                Piece::Bytes(bytes) => self.session_bytes(connection, &bytes, step),
                Piece::End => Err(Disconnect::Closed),
            };
            match heard {
                Ok(()) => self.after_session(connection, step),
                Err(_) => self.end_session(connection, step),
            }
            return;
        }
        let link = self.peers.links.iter().find(|(_, link)| link.connection == Some(connection));
        let Some(address) = link.map(|(address, _)| address.clone()) else { return };
        match piece {
            Piece::Bytes(bytes) => self.link_bytes(&address, connection, &bytes, step),
            Piece::End => self.link(&address, Event::Broken(Disconnect::Closed), step),
        }
    }

    fn session_bytes(&mut self, connection: ConnectionId, bytes: &[u8], step: &mut Step) -> Result<(), Disconnect> {
        if let Some(visitor) = self.peers.sessions.get_mut(&connection) {
            visitor.input.bytes.extend_from_slice(bytes);
        }
        while let Some(visitor) = self.peers.sessions.get_mut(&connection) {
            match visitor.input.frame()? {
                Some((frame, clock)) => {
                    if let Some(peer) = visitor.peer {
                        self.time.heard(peer, clock);
                        self.peers.clocks.insert(peer, clock);
                    }
                    self.session_heard(connection, frame, step)?;
                }
                None => break,
            }
        }
        Ok(())
    }

    fn link_bytes(&mut self, address: &str, connection: ConnectionId, bytes: &[u8], step: &mut Step) {
        if let Some(link) = self.peers.links.get_mut(address) {
            link.input.bytes.extend_from_slice(bytes);
        }
        while let Some(link) = self.peers.links.get_mut(address).filter(|link| link.connection == Some(connection)) {
            match link.input.frame() {
                Ok(Some((frame, clock))) => {
                    if let Some(peer) = link.process {
                        self.time.heard(peer, clock);
                        self.peers.clocks.insert(peer, clock);
                    }
                    self.link(address, Event::Received(frame), step);
                }
                Ok(None) => return,
                Err(cut) => return self.link(address, Event::Broken(cut), step),
            }
        }
    }
}

fn bytes_of(frame: &Frame, clock: Timestamp) -> Bytes {
    let mut bytes = BytesMut::with_capacity(frame.wire_bytes());
    frame.write(clock, &mut bytes);
    bytes.freeze()
}
