//! One link: this node's connection to one peer, with its lanes, requests and deadlines. Pure.
//!
//! While there is no connection, requests are refused at once. When a connection ends, requests that were given to the
//! socket fail with `Lost` (outcome unknown), and requests that still waited in a lane fail with `NotConnected` (not
//! sent). `W` is the type of replies.

use crate::{
    error::{Disconnect, TransportError},
    lanes::{Full, Lanes},
    limits,
    parts::Assembly,
};
use bytes::Bytes;
use kula_actor::Backoff;
use kula_fault::{Site, buggify};
use kula_types::{Map, Mono, NodeId, Overload};
use kula_wire::{
    Frame, Kind, Lane, Verb, decode,
    verbs::{
        link::{Fault, Hello, Ping},
        replica::is_read_by_key,
    },
};
use std::{sync::Arc, time::Duration};

/// A message to a peer: a request if it has a `reply`, otherwise one-way.
#[derive(Debug)]
pub struct Outbound<W> {
    pub lane: Lane,
    pub verb: u16,
    pub body: Bytes,
    pub deadline: Option<Mono>,
    pub trace: u64,
    pub reply: Option<W>,
}

#[derive(Debug)]
pub enum Event<W> {
    Tick,
    Connected {
        /// The body of a `Hello`.
        hello: Bytes,
    },
    /// The peer's answer to the hello was accepted.
    Welcomed {
        node: NodeId,
    },
    Broken(Disconnect),
    /// The peer has just connected to this node.
    PeerConnected,
    /// The answer to an `Effect::Ping`.
    Pinging {
        /// The body of a `Ping`.
        ping: Bytes,
    },
    Send {
        to: NodeId,
        outbound: Outbound<W>,
    },
    Received(Frame),
}

#[derive(Debug)]
pub enum Effect<W> {
    Connect,
    /// Checks the peer's answer to the hello. Answered by `Welcomed` or `Broken`.
    Judge(Bytes),
    /// A ping is due. Answered by `Pinging`.
    Ping,
    /// Closes the connection, if there is one. The next attempt follows after `again`.
    Disconnect {
        why: Disconnect,
        was_up: bool,
        again: Duration,
    },
    Answer(W, Result<Bytes, TransportError>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Waiting { until: Mono },
    Connecting { until: Mono },
    Handshaking { until: Mono },
    Up { since: Mono, node: NodeId },
}

pub struct Machine<W> {
    /// Path of the link actor, named in refusals.
    path: Arc<str>,
    /// Name of the peer, which precedes the paths of its actors in refusals.
    peer: Arc<str>,
    backoff: Backoff,
    state: State,
    failures: usize,
    heard: Mono,
    ping_at: Mono,
    /// End of the rest that the last ping announced. Until then an idle link sends no ping.
    rests_until: Mono,
    /// Nothing has arrived since the last request or ping was sent.
    is_unanswered: bool,
    /// Invariant: at most `limits::SWEEP_EVERY` after each deadline in `asked`.
    sweep_at: Mono,
    lanes: Lanes<Outbound<W>>,
    next_request: u64,
    /// Requests that wait for an answer, with their deadlines, by request id.
    asked: Map<u64, (Mono, W)>,
    assembly: Assembly,
    hello_trace: u64,
}

/// Deadline for requests without one, so that no request waits for ever.
const DEADLINE_DEFAULT: Duration = Duration::from_millis(kula_types::limits::DEADLINE_MS_MAX);

/// The waits between attempts to connect. `roll` returns random numbers from 0 to 1, so that nodes do not reconnect in
/// step.
pub fn backoff(roll: impl Fn() -> f64 + Send + Sync + 'static) -> Backoff {
    Backoff::new(limits::RECONNECT_FIRST, limits::RECONNECT_MAX).with_jitter(0.5, roll)
}

impl<W> Machine<W> {
    /// A link that connects at its first tick.
    pub fn new(path: Arc<str>, peer: Arc<str>, backoff: Backoff, now: Mono) -> Self {
        Machine {
            path,
            peer,
            backoff,
            state: State::Waiting { until: now },
            failures: 0,
            heard: now,
            ping_at: now,
            rests_until: now,
            is_unanswered: false,
            sweep_at: now,
            lanes: Lanes::new(),
            next_request: 1,
            asked: Map::default(),
            assembly: Assembly::default(),
            hello_trace: 0,
        }
    }

    /// The link of a node with this account for its peers' requests. It queues no more than a peer of that size takes at once.
    pub fn within(self, account: &kula_resources::Account) -> Self {
        Machine { lanes: Lanes::within((account.large_max() / 2).max(limits::LANE_LARGE_BYTES_MIN)), ..self }
    }

    pub fn step(&mut self, now: Mono, event: Event<W>, effects: &mut Vec<Effect<W>>) {
        match event {
            Event::Tick => self.tick(now, effects),
            Event::Connected { hello } => self.connected(now, hello),
            Event::Welcomed { node } => {
                self.state = State::Up { since: now, node };
                (self.ping_at, self.rests_until, self.sweep_at) = (now, now, now);
            }
            Event::Broken(why) => self.cut(now, why, effects),
            Event::PeerConnected => {
                if let State::Waiting { until } = &mut self.state {
                    *until = now;
                }
            }
            Event::Pinging { ping } => self.own(Ping::CODE, ping, 0),
            Event::Send { to, outbound } => self.send(to, outbound, effects),
            Event::Received(frame) => self.hear(now, frame, effects),
        }
    }

    /// Sets the trace id of later hellos, with which a side link asks for a thread.
    pub(super) fn trace_hello(&mut self, trace: u64) {
        self.hello_trace = trace;
    }

    /// Lets the link rest after the ping that is due, which tells the peer so.
    pub fn rest_until(&mut self, end: Mono) {
        self.rests_until = end;
    }

    /// Requests that wait to be sent or answered.
    pub(super) fn open_requests(&self) -> usize {
        self.asked.len() + self.lanes.len()
    }

    /// Whether a side link carries a request of this size itself, or leaves it to its link.
    pub(super) fn carries(&self, now: Mono, to: NodeId, bytes: usize) -> bool {
        matches!(self.state, State::Up { node, .. } if node == to)
            && now.since(self.heard) < limits::SIDE_LINK_SILENCE_MAX
            && (bytes <= limits::SMALL_REQUEST_BYTES || bytes * (self.open_requests() + 1) <= limits::SIDE_LINK_BYTES)
    }

    /// Time at which the next `Tick` is due.
    pub fn due(&self) -> Mono {
        match self.state {
            State::Waiting { until } | State::Connecting { until } | State::Handshaking { until } => until,
            State::Up { .. } => {
                let alive = self.ping_at.min(self.heard.after(limits::SILENCE_MAX));
                if self.asked.is_empty() { alive } else { alive.min(self.sweep_at) }
            }
        }
    }

    /// Takes the next frame for the socket. It counts as sent.
    pub fn next_frame(&mut self, now: Mono, effects: &mut Vec<Effect<W>>) -> Option<Frame> {
        if matches!(self.state, State::Up { .. }) && !self.lanes.is_empty() && buggify(Site::SocketFull) {
            return None;
        }
        loop {
            let Outbound { lane, verb, body, deadline, trace, reply } = self.lanes.pop()?;
            let left = deadline.map(|deadline| deadline.since(now));
            if left.is_some_and(|left| left.is_zero()) {
                effects.extend(reply.map(|reply| Effect::Answer(reply, Err(TransportError::Expired))));
                continue;
            }
            // A ping has no deadline, so that field of its frame carries the length of the link's rest.
            let left =
                left.or_else(|| (verb == Ping::CODE && now < self.rests_until).then(|| self.rests_until.since(now)));
            let deadline_ms = left.map_or(0, |left| u32::try_from(left.as_millis()).unwrap_or(u32::MAX).max(1));
            let (kind, request) = match reply {
                None if verb != Hello::CODE && verb != Ping::CODE => (Kind::OneWay, 0),
                reply => {
                    let request = self.next_request;
                    self.next_request += 1;
                    self.is_unanswered = true;
                    if let Some(reply) = reply {
                        let deadline = deadline.unwrap_or(now.after(DEADLINE_DEFAULT));
                        let sweep_at = deadline.after(limits::SWEEP_EVERY);
                        self.sweep_at = if self.asked.is_empty() { sweep_at } else { sweep_at.min(self.sweep_at) };
                        self.asked.insert(request, (deadline, reply));
                    }
                    (Kind::Request, request)
                }
            };
            return Some(Frame { kind, lane, verb, request, deadline_ms, trace, body });
        }
    }

    fn tick(&mut self, now: Mono, effects: &mut Vec<Effect<W>>) {
        match self.state {
            State::Waiting { until } if until <= now => {
                self.state = State::Connecting { until: now.after(limits::CONNECT_TIMEOUT) };
                effects.push(Effect::Connect);
            }
            State::Connecting { until } if until <= now => self.cut(now, Disconnect::ConnectLate, effects),
            State::Handshaking { until } if until <= now => self.cut(now, Disconnect::HandshakeLate, effects),
            State::Up { .. } if now.since(self.heard) >= limits::SILENCE_MAX => {
                self.cut(now, Disconnect::Silent, effects)
            }
            State::Up { .. } if self.asked.is_empty() && self.lanes.is_empty() && buggify(Site::IdleLinkCut) => {
                self.cut(now, Disconnect::Closed, effects);
            }
            State::Up { .. } => {
                if self.ping_at <= now {
                    self.ping_at = now.after(limits::HEARTBEAT_EVERY);
                    if now < self.rests_until && self.asked.is_empty() && !self.is_unanswered {
                        // A peer that was asked nothing owes no answer.
                        self.heard = now;
                    } else {
                        effects.push(Effect::Ping);
                    }
                }
                if self.sweep_at <= now {
                    let late = self.asked.extract_if(|_, (deadline, _)| *deadline <= now);
                    effects.extend(late.map(|(_, (_, late))| Effect::Answer(late, Err(TransportError::TimedOut))));
                    let earliest = self.asked.values().map(|(deadline, _)| *deadline).min();
                    self.sweep_at = earliest.unwrap_or(now).after(limits::SWEEP_EVERY);
                }
            }
            State::Waiting { .. } | State::Connecting { .. } | State::Handshaking { .. } => {}
        }
    }

    fn connected(&mut self, now: Mono, hello: Bytes) {
        self.state = State::Handshaking { until: now.after(limits::HANDSHAKE_TIMEOUT) };
        self.heard = now;
        self.own(Hello::CODE, hello, self.hello_trace);
    }

    /// Queues a hello or a ping of the link itself. They are too few to need a bound.
    fn own(&mut self, verb: u16, body: Bytes, trace: u64) {
        let outbound = Outbound { lane: Lane::Urgent, verb, body, deadline: None, trace, reply: None };
        self.lanes.push_forced(Lane::Urgent, 0, outbound);
    }

    fn send(&mut self, to: NodeId, outbound: Outbound<W>, effects: &mut Vec<Effect<W>>) {
        // By now another node may answer at this link's address than when the sender chose the link.
        let refused = if !matches!(self.state, State::Up { node, .. } if node == to) {
            (outbound.reply, TransportError::NotConnected)
        } else if self.open_requests() >= limits::REQUESTS_MAX {
            let full = Overload::count(&self.path, self.open_requests(), limits::REQUESTS_MAX);
            (outbound.reply, TransportError::Overloaded(full))
        } else {
            let push = if is_read_by_key(outbound.verb) { Lanes::push_unordered } else { Lanes::push };
            match push(&mut self.lanes, outbound.lane, outbound.body.len(), outbound) {
                Ok(()) => return,
                Err(Full { item, load }) => {
                    (item.reply, TransportError::Overloaded(Overload { what: Arc::clone(&self.path), load }))
                }
            }
        };
        let (reply, error) = refused;
        effects.extend(reply.map(|reply| Effect::Answer(reply, Err(error))));
    }

    fn hear(&mut self, now: Mono, frame: Frame, effects: &mut Vec<Effect<W>>) {
        (self.heard, self.is_unanswered) = (now, false);
        match (frame.kind, self.state) {
            (Kind::Response, State::Handshaking { .. }) if frame.verb == Hello::CODE => {
                effects.push(Effect::Judge(frame.body));
            }
            (Kind::Part, State::Up { .. }) if self.assembly.add(&frame) => {}
            (Kind::Response, State::Up { .. }) => {
                let body = self.assembly.complete(frame.request, frame.body);
                // An answer without an entry belongs to a ping, or to a request whose deadline has passed.
                if let Some((_, reply)) = self.asked.remove(&frame.request) {
                    effects.push(Effect::Answer(reply, Ok(body)));
                }
            }
            (Kind::Fault, State::Up { .. }) => {
                if let Some((_, reply)) = self.asked.remove(&frame.request) {
                    effects.push(Effect::Answer(reply, Err(self.meaning(&frame.body))));
                }
            }
            (kind, _) => {
                let why = Disconnect::Garbage(format!("{kind:?} of verb {:#06x} out of place", frame.verb));
                self.cut(now, why, effects);
            }
        }
    }

    fn meaning(&self, fault: &[u8]) -> TransportError {
        match decode(fault) {
            Ok(Fault::Overloaded { path, depth, cap }) => {
                TransportError::Overloaded(Overload::at_peer(&self.peer, &path, depth, cap))
            }
            Ok(Fault::UnknownVerb { verb }) => TransportError::UnknownVerb { verb },
            Ok(Fault::Expired) => TransportError::Expired,
            Ok(Fault::Lost) => TransportError::Lost,
            Ok(Fault::NotAMember) => TransportError::NotConnected,
            Err(_) => TransportError::Malformed,
        }
    }

    fn cut(&mut self, now: Mono, why: Disconnect, effects: &mut Vec<Effect<W>>) {
        let up_since = match self.state {
            // The connection was closed already.
            State::Waiting { .. } => return,
            State::Connecting { .. } | State::Handshaking { .. } => None,
            State::Up { since, .. } => Some(since),
        };
        let lasted = up_since.is_some_and(|since| now.since(since) > limits::SILENCE_MAX);
        self.failures = if lasted { 1 } else { self.failures.saturating_add(1) };
        let again = self.backoff.delay(self.failures);
        self.state = State::Waiting { until: now.after(again) };
        self.assembly = Assembly::default();
        let mut lost: Vec<_> = self.asked.drain().collect();
        lost.sort_unstable_by_key(|(request, _)| *request);
        effects.extend(lost.into_iter().map(|(_, (_, lost))| Effect::Answer(lost, Err(TransportError::Lost))));
        let unsent = self.lanes.drain().filter_map(|outbound| outbound.reply);
        effects.extend(unsent.map(|unsent| Effect::Answer(unsent, Err(TransportError::NotConnected))));
        effects.push(Effect::Disconnect { why, was_up: up_since.is_some(), again });
    }
}
