//! The link actor: owns the socket to one peer, and carries out the machine's effects.
//!
//! In each poll of the actor the mailbox comes first and the socket after it, so the messages of many senders leave in
//! one write.

use super::{
    demand::Demand,
    machine::{Effect, Event, Machine, Outbound},
};
use crate::{
    directory::{Found, FoundAt, LinkedAt},
    encoded_message::BodyReply,
    error::{Disconnect, TransportError},
    framed_socket::FramedSocket,
    handshake::{Destination, hello, judge_welcome},
    limits,
    messages::LinkState,
    route,
    shared::{Registration, Shared},
    timer::{StallDetector, Timer},
};
use actix::prelude::{Actor, ActorFuture, AsyncContext, Handler, Message};
use futures::future::{BoxFuture, select_ok};
use kula_actor::{
    ActorRef, ActorThread, ChildSpec, KulaContext, MailboxConfig, MailboxError, OnPanic, child, supervised,
};
use kula_clock::Clock;
use kula_fault::{Site, buggify};
use kula_net::Socket;
use kula_tls::PeerName;
use kula_types::{Mono, NodeId};
use kula_wire::{
    decode,
    verbs::link::{Refusal, Welcome},
};
use slog::{debug, info, warn};
use smallvec::SmallVec;
use std::{
    io, mem,
    net::SocketAddr,
    pin::Pin,
    sync::Arc,
    task::{Context, Poll},
    time::Duration,
};

/// Sends messages to `to`. They are refused if another node answers at this link's address by now.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Send {
    pub to: NodeId,
    pub outbounds: SmallVec<[Outbound<BodyReply>; 1]>,
}

impl Send {
    /// Hands the messages to a link or side link. A refusal goes to their replies.
    pub fn over(self, link: &ActorRef<LinkActor>) {
        if let Err(refused) = link.try_tell(self) {
            refused.message.refuse(&match refused.error {
                MailboxError::Overloaded(overload) => TransportError::Overloaded(overload),
                MailboxError::Closed { .. } => TransportError::NotConnected,
            });
        }
    }

    pub fn refuse(self, error: &TransportError) {
        self.outbounds
            .into_iter()
            .filter_map(|outbound| outbound.reply)
            .for_each(|reply| reply.send(Err(error.clone())));
    }
}

/// The peer has just connected to this node, so it is up, and the link connects without further delay.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct PeerConnected {
    pub from: Option<SocketAddr>,
}

#[derive(Clone)]
pub(crate) enum Role {
    /// The connection whose state is that of the peer.
    Link,
    /// A further connection to the address of a link (`route.rs`). It has the link's handshake, and no state of the peer.
    /// A side link is open only on demand, and passes the requests that it cannot carry on to `link`.
    Side { thread: usize, link: ActorRef<LinkActor> },
}

pub struct LinkActor {
    role: Role,
    demand: Demand,
    machine: Machine<BodyReply>,
    address: String,
    /// The host of the peer's last connection with the port of `address`, if that is a name. A cached name can be stale.
    origin: Option<SocketAddr>,
    expected: Option<NodeId>,
    shared: Arc<Shared>,
    connecting: Option<BoxFuture<'static, io::Result<Socket>>>,
    socket: Option<FramedSocket>,
    certified: PeerName,
    registration: Option<Registration>,
    timer: Timer,
    stall_detector: StallDetector,
    effects: Vec<Effect<BodyReply>>,
    /// Reason of the last disconnect. The same reason is logged as a warning only once.
    last_cut: Option<Disconnect>,
}

/// The link to `address`, at `transport/link/<label>` or below it.
pub(crate) fn spec(
    shared: &Arc<Shared>,
    label: &str,
    address: &str,
    expected: Option<NodeId>,
    role: Role,
    thread: ActorThread,
) -> (ActorRef<LinkActor>, ChildSpec) {
    let path = match &role {
        Role::Link => format!("transport/link/{label}"),
        Role::Side { thread, .. } => format!("transport/link/{label}/{}", thread + 1),
    };
    let (name, peer): (Arc<str>, Arc<str>) = (path.as_str().into(), label.into());
    let (address, own) = (address.to_owned(), Arc::clone(shared));
    let mailbox = MailboxConfig { cap: limits::MAILBOX_LINK };
    child(&shared.registry, &path, mailbox, OnPanic::Restart, thread, move || LinkActor {
        role: role.clone(),
        demand: Demand::default(),
        machine: Machine::new(Arc::clone(&name), Arc::clone(&peer), own.backoff.clone(), own.clock.mono())
            .within(&own.registry.memory().peer_requests),
        address: address.clone(),
        origin: None,
        expected,
        shared: Arc::clone(&own),
        connecting: None,
        socket: None,
        certified: PeerName::default(),
        registration: None,
        timer: Timer::default(),
        stall_detector: StallDetector::default(),
        effects: Vec::new(),
        last_cut: None,
    })
}

struct Drive;

impl ActorFuture<LinkActor> for Drive {
    type Output = ();

    fn poll(
        self: Pin<&mut Self>,
        link: &mut LinkActor,
        _: &mut KulaContext<LinkActor>,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        link.drive(cx);
        Poll::Pending
    }
}

impl LinkActor {
    fn drive(&mut self, cx: &mut Context<'_>) {
        let now = self.shared.clock.mono();
        if self.socket.is_none() && self.connecting.is_none() && !self.is_wanted(now) {
            return;
        }
        self.poll_connect(cx);
        if self.machine.due() <= now {
            self.step(Event::Tick);
        }
        // The tick may have begun to connect. That future must be polled once, or it never wakes this task.
        self.poll_connect(cx);
        if let Some(registration) = &self.registration
            && let Err(why) = self.shared.check_member(&self.certified, registration.node)
        {
            self.step(Event::Broken(why));
        }
        self.read(cx);
        self.write(cx);
        let (has_output, written) =
            self.socket.as_ref().map_or((false, 0), |socket| (socket.has_output(), socket.written));
        let stall_at = self.stall_detector.check(now, has_output, written);
        if stall_at.is_some_and(|at| at <= now) {
            self.step(Event::Broken(Disconnect::Stalled));
        }
        let due = stall_at.map_or(self.machine.due(), |at| at.min(self.machine.due()));
        if self.timer.poll(now, due, cx).is_ready() {
            cx.waker().wake_by_ref();
        }
    }

    fn is_wanted(&self, now: Mono) -> bool {
        matches!(self.role, Role::Link) || self.demand.lasts(now)
    }

    /// Takes the connection that is made first: `named`, or one to the peer's origin.
    fn connect(&mut self, named: BoxFuture<'static, io::Result<Socket>>) {
        let to_origin = self.origin.map(|origin| self.shared.net.connect(&origin.to_string()));
        let first = select_ok([named].into_iter().chain(to_origin));
        self.connecting = Some(Box::pin(async { Ok(first.await?.0) }));
    }

    fn poll_connect(&mut self, cx: &mut Context<'_>) {
        if let Some(connecting) = &mut self.connecting
            && let Poll::Ready(connected) = connecting.as_mut().poll(cx)
        {
            self.connecting = None;
            self.connected(connected);
        }
    }

    fn connected(&mut self, connected: io::Result<Socket>) {
        match connected {
            Ok(socket) => {
                let (socket, certified) = match &self.shared.tls {
                    Some(tls) => {
                        let (net, address) = (self.shared.net.clone(), self.address.clone());
                        tls.connect_link(socket, move || net.connect(&address))
                    }
                    None => (socket, PeerName::default()),
                };
                (self.socket, self.certified) = (Some(FramedSocket::new(socket)), certified);
                let hello = hello(&self.shared.me, &self.shared.admission.load());
                if let Role::Side { thread, .. } = self.role {
                    let trace = route::trace_of_thread(thread, self.shared.threads.len());
                    self.machine.trace_hello(if self.shared.sharers() == 1 { trace } else { 0 });
                }
                self.step(Event::Connected { hello });
            }
            Err(error) => self.step(Event::Broken(Disconnect::Connect(error.to_string()))),
        }
    }

    fn read(&mut self, cx: &mut Context<'_>) {
        for turn in 1.. {
            let Some(socket) = &mut self.socket else { return };
            match socket.poll_read(cx) {
                Poll::Pending => return,
                Poll::Ready(Err(cut)) => return self.step(Event::Broken(cut)),
                Poll::Ready(Ok(())) => self.take_frames(),
            }
            if turn == limits::READS_PER_POLL {
                return cx.waker().wake_by_ref();
            }
        }
    }

    fn take_frames(&mut self) {
        let (now, mut last_clock) = (self.shared.clock.mono(), None);
        while let Some(socket) = &mut self.socket {
            match socket.next_frame() {
                Ok(Some((frame, clock))) => {
                    if let Some(registration) = &self.registration {
                        registration.hear_clock(clock, &mut last_clock);
                    }
                    self.step_at(now, Event::Received(frame));
                }
                Ok(None) => return,
                Err(cut) => return self.step(Event::Broken(cut)),
            }
        }
    }

    fn write(&mut self, cx: &mut Context<'_>) {
        // One reading of the clock is enough, because all frames of this write are in the lanes already.
        let (now, clock) = (self.shared.clock.mono(), self.shared.clock.own());
        while let Some(socket) = &mut self.socket {
            while socket.wants()
                && let Some(frame) = self.machine.next_frame(now, &mut self.effects)
            {
                socket.push(&frame, clock);
            }
            if !socket.has_output() {
                break;
            }
            match socket.poll_write(cx) {
                Poll::Pending => break,
                Poll::Ready(Ok(())) => {}
                Poll::Ready(Err(cut)) => self.step(Event::Broken(cut)),
            }
        }
        self.run_effects();
    }

    fn step(&mut self, event: Event<BodyReply>) {
        self.step_at(self.shared.clock.mono(), event);
    }

    fn step_at(&mut self, now: Mono, event: Event<BodyReply>) {
        assert!(!buggify(Site::LinkPanics), "a planted panic");
        self.machine.step(now, event, &mut self.effects);
        self.run_effects();
    }

    fn run_effects(&mut self) {
        let mut effects = mem::take(&mut self.effects);
        for effect in effects.drain(..) {
            match effect {
                Effect::Connect => self.connect(self.shared.net.connect(&self.address)),
                Effect::Judge(body) => self.judge(&body),
                Effect::Ping => self.ping(),
                Effect::Answer(reply, answer) => reply.send(answer),
                Effect::Disconnect { why, was_up, again } => self.cut(why, was_up, again),
            }
        }
        debug_assert!(self.effects.is_empty(), "a nested step runs its own effects");
        self.effects = effects;
    }

    /// An idle link may rest, and an idle side link closes: one that rested would keep a restarted peer out.
    fn ping(&mut self) {
        if !self.is_wanted(self.shared.clock.mono()) && self.machine.open_requests() == 0 {
            return self.step(Event::Broken(Disconnect::Closed));
        }
        let peer = self.registration.as_ref().map(|registration| registration.node);
        if let (Role::Link, Some(turn)) = (&self.role, peer.and_then(|peer| self.shared.next_turn(peer))) {
            self.machine.rest_until(turn);
        }
        self.step(self.shared.judge(|context| context.ping(peer)));
    }

    fn judge(&mut self, body: &[u8]) {
        let certified = match decode::<Result<Welcome, Refusal>>(body) {
            Ok(Ok(Welcome { introduction, .. })) => self.shared.check_certified(&self.certified, &introduction),
            Ok(Err(refusal)) if !self.shared.may_refuse(&self.certified) => {
                Err(Disconnect::Garbage(format!("a node that is no member refuses: {refusal}")))
            }
            Ok(Err(_)) | Err(_) => Ok(()),
        };
        if let Err(why) = certified {
            return self.step(Event::Broken(why));
        }
        let now = self.shared.clock.mono();
        let is_seed = self.shared.is_seed(&self.address) && self.origin.is_none();
        let destination = Destination { address: &self.address, member: self.expected, is_seed };
        let judged = self.shared.judge(|context| judge_welcome(context, now, destination, body));
        let peer = match judged {
            Ok(peer) => peer,
            Err(why) => return self.step(Event::Broken(why)),
        };
        self.registration = Some(Registration::taken(peer.node, &self.shared));
        if let Some(socket) = &mut self.socket {
            socket.trust();
            socket.compress_by(&self.shared.compression, peer.node);
        }
        self.last_cut = None;
        if matches!(self.role, Role::Side { .. }) {
            return self.step(Event::Welcomed { node: peer.node });
        }
        info!(self.shared.log, "connected"; "event" => "link_up", "peer" => &peer.name, "address" => &self.address);
        self.shared.change_link_states(|states| {
            if let Some(state) = states.get_mut(&self.address) {
                state.welcomed(&peer, now);
            }
        });
        self.step(Event::Welcomed { node: peer.node });
        if let Some(directory) = self.shared.directory.get() {
            // Fails only while the node stops.
            drop(directory.tell_forced(LinkedAt { address: self.address.clone(), peer }));
        }
    }

    fn cut(&mut self, why: Disconnect, was_up: bool, again: Duration) {
        (self.socket, self.connecting) = (None, None);
        // Behind NAT the origin may be another node, whose answer says nothing about this link's address.
        if !was_up && self.origin.take().is_some() {
            return self.machine.step(self.shared.clock.mono(), Event::PeerConnected, &mut self.effects);
        }
        self.stall_detector = StallDetector::default();
        if let Role::Side { thread, .. } = self.role {
            self.registration = None;
            // Failed attempts to connect are reported by the link.
            if was_up && self.is_wanted(self.shared.clock.mono()) {
                self.shared.count_cut("out", &why);
                info!(self.shared.log, "a side link was cut"; "event" => "link_down",
                    "address" => &self.address, "side_link" => thread + 1, "why" => %why);
            }
            return;
        }
        self.shared.count_cut("out", &why);
        self.shared.show(&self.address, LinkState::after(&why));
        let again_ms = kula_types::span::millis(again);
        let is_expected = matches!(why, Disconnect::Refused(Refusal::Yourself));
        if is_expected || self.last_cut.as_ref() == Some(&why) {
            debug!(self.shared.log, "no connection"; "event" => "link_down", "address" => &self.address, "why" => %why,
                "again_ms" => again_ms);
        } else {
            warn!(self.shared.log, "no connection"; "event" => "link_down", "address" => &self.address, "why" => %why,
                "again_ms" => again_ms);
        }
        self.registration = None;
        if let (Some(found), Some(directory)) = (Found::after(&why, was_up), self.shared.directory.get()) {
            // Fails only while the node stops.
            drop(directory.tell_forced(FoundAt { address: self.address.clone(), found }));
        }
        self.last_cut = Some(why);
    }
}

impl Actor for LinkActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.spawn(Drive);
    }
}

supervised!(LinkActor);

impl Handler<Send> for LinkActor {
    type Result = ();

    fn handle(&mut self, Send { to, outbounds }: Send, _: &mut Self::Context) {
        let now = self.shared.clock.mono();
        for outbound in outbounds {
            if let Role::Side { link, .. } = &self.role {
                self.demand.count_request(now);
                if !self.machine.carries(now, to, outbound.body.len()) {
                    Send { to, outbounds: [outbound].into() }.over(link);
                    continue;
                }
            }
            self.step_at(now, Event::Send { to, outbound });
        }
    }
}

impl Handler<PeerConnected> for LinkActor {
    type Result = ();

    fn handle(&mut self, PeerConnected { from }: PeerConnected, _: &mut Self::Context) {
        let is_named = self.expected.is_some() && self.address.parse::<SocketAddr>().is_err();
        let port = self.address.rsplit_once(':').and_then(|(_, port)| port.parse().ok()).filter(|_| is_named);
        let origin = from.zip(port).map(|(from, port)| SocketAddr::new(from.ip(), port));
        // Each of the peer's connections is announced to each side link, which needs only one attempt for all of them.
        let is_news = mem::replace(&mut self.origin, origin) != origin || matches!(self.role, Role::Link);
        if let Some(named) = self.connecting.take_if(|_| origin.is_some() && is_news) {
            self.connect(named);
        }
        self.step(Event::PeerConnected);
    }
}
