//! One session: the requests of one connected peer, and their answers. Pure.
//!
//! A peer must begin with a hello, within `limits::HANDSHAKE_TIMEOUT`. After it is accepted, each of its requests gets
//! exactly one answer or fault. At most `limits::SERVING_MAX` requests with `limits::SERVING_BYTES_MAX` bytes are
//! served at a time; further ones are refused.

use crate::{error::Disconnect, lanes::Lanes, limits, parts::LargeAnswers};
use bytes::Bytes;
use kula_fault::{Site, buggify};
use kula_resources::{Account, Grant};
use kula_types::{Load, Map, Mono, Overload};
use kula_wire::{
    Frame, Kind, Lane, Service, Verb, encode,
    verbs::link::{Fault, Hello, Ping},
};
use std::time::Duration;

/// The actor's task after a frame.
#[derive(Debug, PartialEq, Eq)]
pub enum FrameAction {
    /// Check the hello in `body`, then call `answer_hello`.
    Hello { request: u64, body: Bytes },
    /// Handle the contents of a ping, which is answered already.
    Pinged { body: Bytes },
    /// Pass the frame to the crate of this service.
    Inbound { service: Service, frame: Frame },
    /// Nothing.
    Done,
}

enum State {
    Handshaking {
        until: Mono,
    },
    /// The peer is refused. The connection ends once the refusal is sent.
    Parting {
        until: Mono,
    },
    Up,
}

/// A request that a crate is serving.
struct Serving {
    lane: Lane,
    verb: u16,
    bytes: usize,
    _memory: Option<Grant>,
}

pub struct Machine {
    state: State,
    heard: Mono,
    /// End of the rest that the peer's last ping announced. Its silence counts only from then on.
    rests_until: Mono,
    /// This node's own link to the peer was up during that rest.
    was_linked: bool,
    ticked: Mono,
    lanes: Lanes<Frame>,
    large: LargeAnswers,
    serving: Map<u64, Serving>,
    serving_bytes: usize,
    /// This peer's share of the memory for requests that are neither small nor urgent.
    memory: Account,
    path: String,
}

impl Machine {
    pub fn new(path: &str, now: Mono) -> Self {
        let state = State::Handshaking { until: now.after(limits::HANDSHAKE_TIMEOUT) };
        let (lanes, serving, path) = (Lanes::new(), Map::default(), path.to_owned());
        let memory = Account::separate(&path, limits::SERVING_BYTES_MAX);
        Machine {
            state,
            heard: now,
            rests_until: now,
            was_linked: false,
            ticked: now,
            lanes,
            large: LargeAnswers::default(),
            serving,
            serving_bytes: 0,
            memory,
            path,
        }
    }

    /// The session of a node with this account for the requests of all peers.
    pub fn within(self, of_all: &Account) -> Self {
        Machine { memory: of_all.share(of_all.name(), limits::SERVING_BYTES_MAX), ..self }
    }

    pub fn hear(&mut self, now: Mono, frame: Frame) -> Result<FrameAction, Disconnect> {
        self.heard = now;
        match self.state {
            State::Handshaking { .. } if frame.kind == Kind::Request && frame.verb == Hello::CODE => {
                Ok(FrameAction::Hello { request: frame.request, body: frame.body })
            }
            State::Handshaking { .. } => Err(Disconnect::Garbage("it did not begin with a hello".to_owned())),
            State::Parting { .. } => Ok(FrameAction::Done),
            State::Up => self.hear_peer(frame),
        }
    }

    /// Answers a hello. `welcome` says whether the peer was accepted.
    pub fn answer_hello(&mut self, now: Mono, request: u64, body: Bytes, welcome: bool) {
        self.state = if welcome { State::Up } else { State::Parting { until: now.after(limits::HANDSHAKE_TIMEOUT) } };
        self.push(Frame {
            kind: Kind::Response,
            lane: Lane::Urgent,
            verb: Hello::CODE,
            request,
            deadline_ms: 0,
            trace: 0,
            body,
        });
    }

    fn hear_peer(&mut self, frame: Frame) -> Result<FrameAction, Disconnect> {
        let Frame { lane, verb, request, .. } = frame;
        match (frame.kind, Service::of(verb)) {
            (Kind::Request, _) if verb == Ping::CODE => {
                let rest = Duration::from_millis(frame.deadline_ms.into()).min(limits::REST_MAX);
                (self.rests_until, self.was_linked) = (self.heard.after(rest), false);
                let body = frame.body.clone();
                self.push(Frame { kind: Kind::Response, body: Bytes::new(), ..frame });
                Ok(FrameAction::Pinged { body })
            }
            (Kind::Request, Some(service)) if service != Service::Link => {
                let bytes = frame.body.len();
                let _memory = match self.admit(lane, bytes) {
                    Ok(memory) => memory,
                    Err(fault) => {
                        self.push_fault(request, lane, verb, &fault);
                        return Ok(FrameAction::Done);
                    }
                };
                self.serving_bytes += bytes;
                if request == 0 || self.serving.insert(request, Serving { lane, verb, bytes, _memory }).is_some() {
                    return Err(Disconnect::Garbage(format!("request id {request} is 0 or already in use")));
                }
                Ok(FrameAction::Inbound { service, frame })
            }
            (Kind::Request, _) => {
                self.push_fault(request, lane, verb, &Fault::UnknownVerb { verb });
                Ok(FrameAction::Done)
            }
            (Kind::OneWay, Some(service)) if service != Service::Link => Ok(FrameAction::Inbound { service, frame }),
            // An unknown one-way message comes from a later version, and is ignored.
            (Kind::OneWay, _) => Ok(FrameAction::Done),
            (Kind::Response | Kind::Fault | Kind::Part, _) => {
                Err(Disconnect::Garbage("it answers what nobody asked".to_owned()))
            }
        }
    }

    /// Answers a request that is being served. Does nothing if it was answered already.
    pub fn respond(&mut self, request: u64, answer: Result<Bytes, Fault>) {
        let Some(Serving { lane, verb, bytes, .. }) = self.serving.remove(&request) else { return };
        self.serving_bytes -= bytes;
        match answer {
            Ok(body) => {
                let frame = Frame { kind: Kind::Response, lane, verb, request, deadline_ms: 0, trace: 0, body };
                let is_queued = match frame.body.len() {
                    bytes @ ..=kula_wire::limits::BODY_BYTES_MAX => {
                        self.lanes.push_unordered(lane, bytes, frame).is_ok()
                    }
                    _ => self.large.push(frame),
                };
                if !is_queued {
                    // The request was carried out, but its answer has no room, because the peer reads too slowly.
                    self.push_fault(request, lane, verb, &Fault::Lost);
                }
            }
            Err(fault) => self.push_fault(request, lane, verb, &fault),
        }
    }

    /// Takes the next frame for the socket.
    pub fn next_frame(&mut self) -> Option<Frame> {
        self.large.next_or(|| self.lanes.pop())
    }

    /// Whether requests may be read. False while the peer does not read its answers.
    pub fn reads(&self) -> bool {
        self.lanes.len() < limits::SERVING_MAX && self.lanes.bytes() < limits::ANSWERS_BYTES_MAX
    }

    /// Whether a refused peer has been sent its refusal.
    pub fn has_parted(&self, output: bool) -> bool {
        matches!(self.state, State::Parting { .. }) && self.lanes.is_empty() && !output
    }

    /// Whether only a rest keeps the session open.
    pub fn is_silent(&self, now: Mono) -> bool {
        now.since(self.heard) >= limits::SILENCE_MAX
    }

    /// Notes the state of this node's own link to the peer. Its loss ends the rest, because the session of a dead machine
    /// keeps the node's next process out.
    pub fn link_is(&mut self, is_up: bool) {
        if std::mem::replace(&mut self.was_linked, is_up) && !is_up {
            self.rests_until = self.heard;
        }
    }

    pub fn due(&self) -> Mono {
        match self.state {
            State::Handshaking { until } | State::Parting { until } => until,
            State::Up if self.is_silent(self.ticked) => self.ticked.after(limits::HEARTBEAT_EVERY),
            State::Up => self.heard.after(limits::SILENCE_MAX),
        }
    }

    pub fn tick(&mut self, now: Mono) -> Result<(), Disconnect> {
        self.ticked = now;
        match self.state {
            State::Handshaking { until } | State::Parting { until } if until <= now => Err(Disconnect::HandshakeLate),
            State::Up if !self.reads() => {
                // While this node reads nothing, silence does not mean that the peer is dead. `StallDetector` ends the
                // connection if the peer takes no answers.
                self.heard = now;
                Ok(())
            }
            State::Up if now.since(self.heard.max(self.rests_until)) >= limits::SILENCE_MAX => Err(Disconnect::Silent),
            State::Handshaking { .. } | State::Parting { .. } | State::Up => Ok(()),
        }
    }

    /// The memory of a request, or its refusal. A peer's request never waits, so no two nodes can wait for each other.
    fn admit(&self, lane: Lane, bytes: usize) -> Result<Option<Grant>, Fault> {
        let refusal =
            |path: &str, (depth, cap)| Fault::Overloaded { path: path.into(), depth: count(depth), cap: count(cap) };
        if let Some(full) = self.is_full() {
            return Err(refusal(&self.path, full));
        }
        let is_counted = lane != Lane::Urgent && bytes > limits::SMALL_REQUEST_BYTES;
        is_counted.then(|| self.memory.take(bytes)).transpose().map_err(|Overload { what, load }| {
            refusal(&what, if let Load::Bytes { held, max } = load { (held, max) } else { (0, 0) })
        })
    }

    /// Depth and bound of what is full, if this peer has too many requests or bytes being served.
    fn is_full(&self) -> Option<(usize, usize)> {
        let requests = (self.serving.len(), limits::SERVING_MAX);
        let bytes = (self.serving_bytes, limits::SERVING_BYTES_MAX);
        if buggify(Site::SessionFull) {
            return Some(requests);
        }
        [requests, bytes].into_iter().find(|(depth, cap)| depth >= cap)
    }

    fn push_fault(&mut self, request: u64, lane: Lane, verb: u16, fault: &Fault) {
        // Encoding plain fields does not fail. The peer would read an empty body as an unknown outcome.
        let body = encode(fault).unwrap_or_default();
        self.push(Frame { kind: Kind::Fault, lane, verb, request, deadline_ms: 0, trace: 0, body });
    }

    /// Queues a small frame past the lanes' bounds. There is at most one such frame for each frame that was read, and
    /// `reads` limits how many are read.
    fn push(&mut self, frame: Frame) {
        self.lanes.push_forced(frame.lane, frame.body.len(), frame);
    }
}

fn count(number: usize) -> u64 {
    u64::try_from(number).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn frame(kind: Kind, verb: u16, request: u64) -> Frame {
        Frame { kind, lane: Lane::Request, verb, request, deadline_ms: 0, trace: 0, body: Bytes::new() }
    }

    fn up() -> Machine {
        let mut machine = Machine::new("session", Mono::default());
        let hello = machine.hear(Mono::default(), frame(Kind::Request, Hello::CODE, 1)).unwrap();
        assert!(matches!(hello, FrameAction::Hello { request: 1, .. }));
        machine.answer_hello(Mono::default(), 1, Bytes::new(), true);
        assert_eq!(machine.next_frame().map(|frame| frame.verb), Some(Hello::CODE));
        machine
    }

    fn ask(machine: &mut Machine, request: u64) -> FrameAction {
        machine.hear(Mono::default(), frame(Kind::Request, 0x0501, request)).unwrap()
    }

    // Promise: P9
    #[test]
    fn requests_in_service_are_bounded() {
        let mut machine = up();
        let cap = count(limits::SERVING_MAX);
        (2..cap + 2).for_each(|request| assert!(matches!(ask(&mut machine, request), FrameAction::Inbound { .. })));
        assert_eq!(ask(&mut machine, cap + 2), FrameAction::Done);
        let fault = machine.next_frame().unwrap();
        assert_eq!((fault.kind, fault.request), (Kind::Fault, cap + 2));
        let path = "session".to_owned();
        assert_eq!(kula_wire::decode(&fault.body), Ok(Fault::Overloaded { path, depth: cap, cap }));
        machine.respond(2, Ok(Bytes::new()));
        assert!(matches!(ask(&mut machine, cap + 3), FrameAction::Inbound { .. }));
    }

    #[test]
    fn a_small_node_takes_fewer_large_requests_and_still_all_small_ones() {
        let mut machine = up().within(&Account::separate("transport/requests", 8 << 20));
        let mut is_taken = |request: u64, bytes: usize| {
            let asked = Frame { body: vec![0; bytes].into(), ..frame(Kind::Request, 0x0501, request) };
            matches!(machine.hear(Mono::default(), asked), Ok(FrameAction::Inbound { .. }))
        };
        assert_eq!((2..99).take_while(|request| is_taken(*request, 1 << 20)).count(), 4);
        assert!(is_taken(99, limits::SMALL_REQUEST_BYTES));
    }

    // Promise: P9
    #[test]
    fn bytes_in_service_are_bounded() {
        let mut machine = up();
        let body = Bytes::from(vec![0; 1 << 20]);
        let mut ask = |request: u64| {
            let asked = Frame { body: body.clone(), ..frame(Kind::Request, 0x0501, request) };
            machine.hear(Mono::default(), asked).unwrap()
        };
        let taken = (2..).take_while(|request| matches!(ask(*request), FrameAction::Inbound { .. })).count();
        assert_eq!(taken << 20, limits::SERVING_BYTES_MAX);
        machine.respond(2, Ok(Bytes::new()));
        let asked = frame(Kind::Request, 0x0501, 1_000);
        assert!(matches!(machine.hear(Mono::default(), asked), Ok(FrameAction::Inbound { .. })), "room again");
    }

    #[test]
    fn a_peer_that_takes_no_answers_is_read_no_more_and_what_waits_for_it_is_bounded() {
        let mut machine = up();
        let answer = Bytes::from(vec![0; 1 << 20]);
        (2..500).for_each(|request| assert!(matches!(ask(&mut machine, request), FrameAction::Inbound { .. })));
        for request in 2..500 {
            machine.respond(request, Ok(answer.clone()));
            assert_eq!(machine.reads(), machine.lanes.bytes() < limits::ANSWERS_BYTES_MAX);
        }
        // Every request gets an answer. Once the lane's bytes are used up, that answer is a small fault.
        let faults = 498 * 64;
        assert!(machine.lanes.bytes() <= limits::LANE_BYTES_MAX[1] + faults, "{} bytes wait", machine.lanes.bytes());
        assert_eq!((machine.lanes.len(), machine.serving.len()), (498, 0));
        let late = Mono::default().after(limits::SILENCE_MAX);
        assert_eq!(machine.tick(late), Ok(()), "it is not silent: we do not listen");
        while machine.next_frame().is_some() {}
        assert!(machine.reads());
        assert_eq!(machine.tick(late.after(limits::SILENCE_MAX)), Err(Disconnect::Silent));
    }

    #[test]
    fn a_ping_is_answered_and_what_it_says_is_handed_on() {
        let mut machine = up();
        let body = Bytes::from_static(b"leased");
        let ping = Frame { body: body.clone(), ..frame(Kind::Request, Ping::CODE, 2) };
        assert_eq!(machine.hear(Mono::default(), ping), Ok(FrameAction::Pinged { body }));
        let answer = machine.next_frame().unwrap();
        assert_eq!((answer.kind, answer.request, answer.body.len()), (Kind::Response, 2, 0));
    }

    #[test]
    fn an_announced_rest_is_bounded_and_ends_with_the_own_link_to_the_peer() {
        let cut_at = |deadline_ms: u32, linked_ms: u64| {
            let (mut machine, mut now) = (up(), Mono::default());
            machine.hear(now, Frame { deadline_ms, ..frame(Kind::Request, Ping::CODE, 2) }).unwrap();
            loop {
                machine.link_is(now < Mono::from_millis(linked_ms));
                if machine.tick(now).is_err() {
                    return now.0.as_millis();
                }
                now = machine.due();
            }
        };
        assert_eq!([0, 20_000, u32::MAX].map(|rest| cut_at(rest, 99_000)), [4_500, 24_500, 29_500]);
        assert_eq!([1_000, 6_000].map(|linked| cut_at(20_000, linked)), [4_500, 6_500]);
        assert_eq!(cut_at(20_000, 0), 24_500, "a peer that this node never reaches may rest too");
    }

    #[test]
    fn a_stranger_says_hello_in_time_and_nothing_else() {
        for kind in [Kind::Request, Kind::OneWay, Kind::Response, Kind::Fault] {
            let mut machine = Machine::new("session", Mono::default());
            assert!(
                matches!(machine.hear(Mono::default(), frame(kind, 0x0501, 1)), Err(Disconnect::Garbage(_))),
                "{kind:?}"
            );
        }
        let mut machine = Machine::new("session", Mono::default());
        assert_eq!(machine.tick(Mono::default().after(limits::HANDSHAKE_TIMEOUT)), Err(Disconnect::HandshakeLate));
    }
}
