//! The session actor: owns a socket that a peer opened, passes its requests to the crates, and sends their answers.
//!
//! The frames of one socket read that are for the same crate are passed on as one message.

use super::machine::{FrameAction, Machine};
use crate::{
    error::Disconnect,
    framed_socket::FramedSocket,
    handshake::{JudgedHello, judge_hello},
    limits,
    messages::{Inbound, InboundBatch, LinkState, RefusedPeer},
    preface::PeersOnly,
    route::thread_in_trace,
    shared::{Registration, Shared, Slot},
    timer::{StallDetector, Timer},
};
use actix::prelude::{Actor, ActorContext, ActorFuture, AsyncContext, Handler, Message};
use bytes::Bytes;
use kula_actor::{ActorRef, ChildSpec, KulaContext, MailboxConfig, MailboxError, child_passing, supervised};
use kula_clock::Clock;
use kula_fault::{Site, buggify};
use kula_net::Socket;
use kula_tls::PeerName;
use kula_types::{Mono, NodeId};
use kula_wire::{
    Frame, Kind, Service, decode,
    verbs::link::{Fault, Hello, Introduction, Refusal},
};
use slog::{debug, info, warn};
use std::{
    pin::Pin,
    sync::{Arc, Mutex, PoisonError},
    task::{Context, Poll},
};

/// Announces that `Answers` is no longer empty.
#[derive(Debug, Message)]
#[rtype(result = "()")]
struct Respond;

/// The crates' answers by request, on their way from any thread. A shard answers many requests at once, so they share a message.
struct Answers {
    /// At most `limits::SERVING_MAX`.
    waiting: Mutex<Vec<(u64, Result<Bytes, Fault>)>>,
    session: ActorRef<SessionActor>,
}

impl Answers {
    fn put(&self, request: u64, answer: Result<Bytes, Fault>) {
        let mut waiting = self.waiting.lock().unwrap_or_else(PoisonError::into_inner);
        waiting.push((request, answer));
        if waiting.len() == 1 {
            drop(waiting);
            drop(self.session.tell_forced(Respond));
        }
    }
}

/// Empty once its session has moved to another thread.
struct SessionActor(Option<Session>);

struct Session {
    machine: Machine,
    socket: FramedSocket,
    certified: PeerName,
    shared: Arc<Shared>,
    slot: Slot,
    /// The number of the thread, as for `Shared::thread`.
    thread: usize,
    /// The thread for which the peer's hello has asked. Invariant: no reply holds this actor's handle yet.
    moves_to: Option<usize>,
    /// The waiting answers; None until the first request, after which the session keeps its thread.
    answers: Option<Arc<Answers>>,
    registration: Option<Registration>,
    hello: Option<Hello>,
    from: String,
    timer: Timer,
    stall_detector: StallDetector,
    /// The frames of the current read, by crate.
    batches: Vec<(Service, Vec<Inbound>)>,
    /// The id and verb of each of those frames, for the faults if a crate refuses its batch.
    gathered: Vec<(u64, u16)>,
}

/// The session of a socket that was accepted from address `from`, at `transport/session/<slot>`.
pub(crate) fn spec(shared: &Arc<Shared>, slot: Slot, socket: Socket, from: String) -> ChildSpec {
    let (socket, certified) = layered(shared, socket, &from);
    let session = Session {
        machine: Machine::new(&path_of(&slot), shared.clock.mono()).within(&shared.registry.memory().peer_requests),
        socket: FramedSocket::new(socket),
        certified,
        shared: Arc::clone(shared),
        thread: slot.number,
        moves_to: None,
        answers: None,
        slot,
        registration: None,
        hello: None,
        from,
        timer: Timer::default(),
        stall_detector: StallDetector::default(),
        batches: Vec::new(),
        gathered: Vec::new(),
    };
    session.into_spec(shared)
}

fn path_of(slot: &Slot) -> String {
    format!("transport/session/{}", slot.number)
}

/// The socket with its preface and TLS. It follows the session to its thread, and a client to that of its front end.
fn layered(shared: &Shared, socket: Socket, from: &str) -> (Socket, PeerName) {
    let socket = kula_net::movable(socket);
    let socket = match shared.clients.get() {
        Some(clients) => PeersOnly::wrap(socket, from, clients),
        None => socket,
    };
    match &shared.tls {
        Some(tls) => tls.accept_peer(socket),
        None => (socket, PeerName::default()),
    }
}

struct Drive;

impl ActorFuture<SessionActor> for Drive {
    type Output = ();

    fn poll(
        self: Pin<&mut Self>,
        actor: &mut SessionActor,
        ctx: &mut KulaContext<SessionActor>,
        cx: &mut Context<'_>,
    ) -> Poll<()> {
        let Some(session) = &mut actor.0 else { return Poll::Ready(()) };
        match (session.drive(ctx, cx), session.moves_to) {
            (Ok(()), None) => return Poll::Pending,
            (Ok(()), Some(thread)) => actor.0.take().into_iter().for_each(|session| session.move_to(thread)),
            (Err(cut), _) => session.cut(&cut),
        }
        ctx.stop();
        Poll::Ready(())
    }
}

impl Session {
    fn into_spec(self, shared: &Shared) -> ChildSpec {
        let (path, thread) = (path_of(&self.slot), shared.thread(self.thread));
        let mailbox = MailboxConfig { cap: limits::MAILBOX_SESSION };
        child_passing(&shared.registry, &path, mailbox, thread, move || SessionActor(Some(self))).1
    }

    /// Goes on as a new actor of the same path. The timer stays behind, because it belongs to this thread's runtime.
    fn move_to(self, thread: usize) {
        let shared = Arc::clone(&self.shared);
        let moved = Session { thread, moves_to: None, timer: Timer::default(), ..self };
        // A refusal closes the connection, which the peer opens again.
        drop(shared.nursery.start(moved.into_spec(&shared)));
    }

    fn drive(&mut self, ctx: &mut KulaContext<SessionActor>, cx: &mut Context<'_>) -> Result<(), Disconnect> {
        if self.slot.poll_evicted(cx).is_ready() {
            return Err(Disconnect::Evicted);
        }
        self.read(ctx, cx)?;
        if self.moves_to.is_some() {
            // The new thread sends the welcome, so that no request waits for the move.
            return Ok(());
        }
        let deaf = !self.machine.reads();
        self.write(cx)?;
        if deaf && self.machine.reads() {
            // Reading was paused, and may go on now that the socket has taken the output. Nothing else would wake this
            // task.
            cx.waker().wake_by_ref();
        }
        if self.machine.has_parted(self.socket.has_output()) {
            return Err(Disconnect::Closed);
        }
        let now = self.shared.clock.mono();
        if self.machine.is_silent(now) {
            self.look_at_link();
        }
        self.machine.tick(now)?;
        let stall_at = self.stall_detector.check(now, self.socket.has_output(), self.socket.written);
        if stall_at.is_some_and(|at| at <= now) {
            return Err(Disconnect::Stalled);
        }
        let due = stall_at.map_or(self.machine.due(), |at| at.min(self.machine.due()));
        if self.timer.poll(now, due, cx).is_ready() {
            cx.waker().wake_by_ref();
        }
        Ok(())
    }

    fn read(&mut self, ctx: &mut KulaContext<SessionActor>, cx: &mut Context<'_>) -> Result<(), Disconnect> {
        for turn in 1.. {
            // Reading is paused until the peer takes its answers. `drive` wakes this task once there is room, because
            // the socket does not.
            if !self.machine.reads() {
                return Ok(());
            }
            match self.socket.poll_read(cx) {
                Poll::Pending => return Ok(()),
                Poll::Ready(read) => read?,
            }
            let heard = self.take_frames(ctx);
            self.hand_over();
            heard?;
            if turn == limits::READS_PER_POLL {
                cx.waker().wake_by_ref();
                return Ok(());
            }
        }
        Ok(())
    }

    fn take_frames(&mut self, ctx: &mut KulaContext<SessionActor>) -> Result<(), Disconnect> {
        let (now, mut last_clock) = (self.shared.clock.mono(), None);
        while let Some((frame, clock)) = self.socket.next_frame()? {
            if let Some(registration) = &self.registration {
                registration.hear_clock(clock, &mut last_clock);
            }
            assert!(!buggify(Site::SessionPanics), "a planted panic");
            let trace = frame.trace;
            match self.machine.hear(now, frame)? {
                FrameAction::Done => {}
                FrameAction::Hello { request, body } => {
                    self.judge(request, &body)?;
                    self.moves_to = self.peer().and(thread_in_trace(trace, self.shared.threads.len()));
                }
                FrameAction::Pinged { body } => self.pinged(&body)?,
                FrameAction::Inbound { service, frame } => self.gather(now, service, frame, ctx)?,
            }
        }
        Ok(())
    }

    fn judge(&mut self, request: u64, body: &[u8]) -> Result<(), Disconnect> {
        if let Ok(Hello { introduction, .. }) = decode(body) {
            self.shared.check_certified(&self.certified, &introduction)?;
        }
        let JudgedHello { hello, refusal, answer } = self.shared.judge(|context| judge_hello(context, body));
        match (&refusal, &hello) {
            (_, Some(hello)) if hello.introduction.boot == crate::dry_run::BOOT => self.note_dry_run(refusal.as_ref()),
            (None, Some(hello)) => {
                let peer = &hello.introduction;
                self.registration = Some(Registration::taken(peer.node, &self.shared));
                self.socket.trust();
                self.socket.compress_by(&self.shared.compression, peer.node);
                self.slot.introduced();
                self.shared.refusals().forget(peer.node);
                self.shared.peer_connected(peer.node, &self.from);
                debug!(self.shared.log, "a peer connected"; "event" => "session_up", "peer" => &peer.name, "from" => &self.from);
            }
            (Some(refusal), hello) => self.refused(refusal, hello.as_ref()),
            (None, None) => unreachable!("a hello that cannot be read is refused"),
        }
        self.hello = hello;
        self.machine.answer_hello(self.shared.clock.mono(), request, answer, self.registration.is_some());
        Ok(())
    }

    /// A check before a start must neither degrade the cluster's status nor raise an alert. It is still logged, because
    /// any peer can claim a dry run.
    fn note_dry_run(&self, refusal: Option<&Refusal>) {
        if let Some(refusal) = refusal {
            self.shared.count_cut("in", &Disconnect::Refusing(refusal.clone()));
        }
        if self.shared.logs_stranger() {
            let answer = refusal.map_or_else(|| "welcome".to_owned(), Refusal::to_string);
            info!(self.shared.log, "answered a dry run of the handshake"; "event" => "handshake_dry_run",
                "from" => &self.from, "answer" => answer);
        }
    }

    fn look_at_link(&mut self) {
        let Some(peer) = self.peer() else { return };
        self.machine.link_is(matches!(self.shared.links_by_node.peek().get(&peer), Some(LinkState::Up { .. })));
    }

    fn pinged(&mut self, body: &[u8]) -> Result<(), Disconnect> {
        self.look_at_link();
        let Some(peer) = self.peer() else { return Ok(()) };
        self.shared.judge(|context| context.pinged(peer, body)).inspect_err(|cut| {
            if let Disconnect::Refusing(refusal) = cut {
                self.refused(refusal, self.hello.as_ref());
            }
        })
    }

    fn refused(&self, refusal: &Refusal, hello: Option<&Hello>) {
        if *refusal == Refusal::Yourself {
            // The seed list may contain this node.
            return;
        }
        self.shared.count_cut("in", &Disconnect::Refusing(refusal.clone()));
        // Only the host is kept, because the port differs with each attempt.
        let from = self.from.rsplit_once(':').map_or(self.from.as_str(), |(host, _)| host);
        let they = hello.map(|hello| &hello.introduction);
        let text = |text: fn(&Introduction) -> &String| they.filter(|they| they.is_sound()).map(text).cloned();
        let refused = RefusedPeer {
            node: they.map(|they| they.node),
            name: text(|they| &they.name).unwrap_or_default(),
            address: text(|they| &they.address).unwrap_or_default(),
            from: from.to_owned(),
            why: refusal.clone(),
            times: 1,
            last: self.shared.clock.mono(),
        };
        let (name, address) = (refused.name.clone(), refused.address.clone());
        if self.shared.note_refusal(refused) {
            warn!(self.shared.log, "refused a node"; "event" => "peer_refused", "from" => from, "peer" => name,
                "address" => address, "why" => %refusal);
        } else {
            debug!(self.shared.log, "refused a node again"; "event" => "peer_refused", "from" => from, "peer" => name,
                "address" => address, "why" => %refusal);
        }
    }

    fn gather(
        &mut self,
        now: Mono,
        service: Service,
        frame: Frame,
        ctx: &mut KulaContext<SessionActor>,
    ) -> Result<(), Disconnect> {
        let Some(from) = self.peer() else { return Ok(()) };
        let is_member = self.shared.may_receive(&self.certified, from, frame.verb)?;
        if !is_member {
            let help = "Messages that were refused because their sender is not a member";
            self.shared.registry.counter("kula_transport_from_non_members", help, &[]).inc();
        }
        // The sender treats this fault like a missing connection.
        if !is_member || self.shared.withholds(service) {
            if frame.kind == Kind::Request {
                self.machine.respond(frame.request, Err(Fault::NotAMember));
            }
            return Ok(());
        }
        self.moves_to = None;
        let first = || Arc::new(Answers { waiting: Mutex::default(), session: ctx.actor_ref().clone() });
        let (request, answers) = (frame.request, Arc::downgrade(self.answers.get_or_insert_with(first)));
        let inbound = Inbound::of_frame(from, frame, now, move |answer| {
            // A slow request must not keep the answers of a session that has ended.
            if let Some(answers) = answers.upgrade() {
                answers.put(request, answer);
            }
        });
        self.gathered.push((request, inbound.verb));
        match self.batches.iter_mut().find(|(known, _)| *known == service) {
            Some((_, frames)) => frames.push(inbound),
            None => self.batches.push((service, vec![inbound])),
        }
        Ok(())
    }

    fn peer(&self) -> Option<NodeId> {
        self.registration.as_ref().map(|registration| registration.node)
    }

    /// Sends each crate its frames. Frames that a crate refuses are answered with a fault.
    fn hand_over(&mut self) {
        for (service, frames) in self.batches.drain(..) {
            let refused = match self.shared.service(service, self.thread) {
                None => None,
                Some(subscriber) => match subscriber.try_publish(InboundBatch { frames }) {
                    Ok(()) => continue,
                    Err(refused) => Some(refused.error),
                },
            };
            // The replies of the refused batch were dropped, and will report `Lost`. Those reports come later and are
            // ignored, because the requests are answered here.
            for (request, verb) in self.gathered.iter().filter(|(_, verb)| Service::of(*verb) == Some(service)) {
                self.machine.respond(*request, Err(fault(refused.as_ref(), *verb)));
            }
        }
        self.gathered.clear();
    }

    fn write(&mut self, cx: &mut Context<'_>) -> Result<(), Disconnect> {
        // One reading of the clock is enough, because all frames of this write are in the lanes already.
        let clock = self.shared.clock.own();
        loop {
            while self.socket.wants()
                && let Some(frame) = self.machine.next_frame()
            {
                self.socket.push(&frame, clock);
            }
            if !self.socket.has_output() {
                return Ok(());
            }
            match self.socket.poll_write(cx) {
                Poll::Pending => return Ok(()),
                Poll::Ready(written) => written?,
            }
        }
    }

    fn cut(&mut self, why: &Disconnect) {
        self.shared.count_cut("in", why);
        if matches!(why, Disconnect::Closed) || (self.registration.is_none() && !self.shared.logs_stranger()) {
            debug!(self.shared.log, "a connection ended"; "event" => "session_down", "from" => &self.from);
        } else {
            info!(self.shared.log, "a connection was cut"; "event" => "session_cut", "from" => &self.from, "why" => %why);
        }
    }
}

fn fault(refused: Option<&MailboxError>, verb: u16) -> Fault {
    match refused {
        None => Fault::UnknownVerb { verb },
        Some(MailboxError::Overloaded(overload)) => {
            let (depth, cap) = overload.counts();
            Fault::Overloaded { path: overload.what.to_string(), depth, cap }
        }
        // The node is stopping.
        Some(MailboxError::Closed { path }) => Fault::Overloaded { path: path.to_string(), depth: 0, cap: 0 },
    }
}

impl Actor for SessionActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.spawn(Drive);
    }
}

supervised!(SessionActor);

impl Handler<Respond> for SessionActor {
    type Result = ();

    fn handle(&mut self, Respond: Respond, _: &mut Self::Context) {
        let Some(Session { machine, answers: Some(answers), .. }) = &mut self.0 else { return };
        let waiting = std::mem::take(&mut *answers.waiting.lock().unwrap_or_else(PoisonError::into_inner));
        waiting.into_iter().for_each(|(request, answer)| machine.respond(request, answer));
    }
}
