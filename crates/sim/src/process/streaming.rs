//! Streaming's actor (`streaming/src/actor.rs`).

use super::{Message, Observation, Out, Process, Step, Timer};
use kula_actor::{FanIn, Lost, Reply};
use kula_clock::Clock;
use kula_handoff::{HintCounts, TargetHints};
use kula_ring::Pull;
use kula_storage::{FlushReport, RangePage, StorageError};
use kula_streaming::{
    MutationIds,
    clean_up::Flushed,
    conductor::is_away,
    intake::{self, Ticket},
    limits,
    machine::{Effect, Event, Machine, View},
    source::Within,
    sstables::{CompareCopy, Copied, Failure},
};
use kula_transport::{Inbound, LinkState, Outbound, TransportError};
use kula_types::{Actor, NodeId};
use kula_wire::{
    Verb, decode, encode,
    verbs::streaming::{AskReport, FetchFromPart, FetchWithin, Foreground},
};
use std::{sync::Arc, time::Duration};

pub struct StreamingHost {
    pub machine: Machine,
    ids: MutationIds,
}

impl StreamingHost {
    pub fn new(machine: Machine, actor: Actor) -> StreamingHost {
        StreamingHost { machine, ids: MutationIds::new(actor) }
    }
}

impl From<Event> for Message {
    fn from(event: Event) -> Self {
        Message::Streaming { event: Box::new(event) }
    }
}

impl Process {
    pub(super) fn streaming(&mut self, event: Event, step: &mut Step) {
        self.streaming.machine.votes_moved_through = self.votes_moved_through();
        self.streaming.machine.restoring = self.restoring();
        let hints = self.hint_counts();
        let (peers, membership, schema) = (&self.peers, &self.membership, Arc::clone(&self.schema));
        let view = View {
            now: self.clock.mono(),
            schema: &schema,
            schema_state: self.repair.as_ref().map(|repair| repair.schema_state()).unwrap_or_default(),
            ring_version: self.ring.version,
            hints: &hints,
            // Latencies are not measured at this level: there are clients, and they fare well.
            foreground: Foreground { requests: 1, slow: 0 },
            reaches: &|node| matches!(peers.link_state(node), Some(LinkState::Up { .. })),
            is_down: &|node| is_away(&self.ring, membership, node),
        };
        let mut effects = Vec::new();
        self.streaming.machine.step(view, event, &mut effects);
        effects.into_iter().for_each(|effect| self.stream(effect, step));
        if self.streaming.machine.needs_ticks() {
            let next = self.now().after(limits::TICK);
            self.arm(Timer::Streaming, next, step);
        }
    }

    /// Whether a new owner has reported to this node that `source` cannot read its data.
    pub fn is_told_of_damage_at(&self, source: NodeId) -> bool {
        let cause = format!("{} cannot read", self.ring.name_of(source));
        let mut reports = self.streaming.machine.members().values().filter_map(|member| member.progress.as_ref());
        reports.any(|progress| progress.cause.starts_with(&cause))
    }

    pub fn hint_counts(&self) -> HintCounts {
        let now = self.wall();
        let targets = self.handoff.service.dispatcher.owed().map(|(target, owed)| TargetHints {
            target,
            count: owed.count,
            bytes: owed.bytes,
            oldest: owed.oldest.unwrap_or(now),
            not_kept: 0,
            has_guests: false,
        });
        HintCounts { targets: targets.collect() }
    }

    fn stream(&mut self, effect: Effect, step: &mut Step) {
        let post = self.post.clone();
        match effect {
            Effect::Fetch { ticket, from, fetch, within } => {
                let answered = move |answer| post.message(Event::Intake(intake::Event::Fetched { ticket, answer }));
                match within {
                    Some(Within::Part(start)) => {
                        self.ask(from, &FetchFromPart { fetch, from: start }, limits::FETCH_TIMEOUT, step, answered)
                    }
                    Some(Within::Row(row)) => {
                        self.ask(from, &FetchWithin { fetch, from: row }, limits::FETCH_TIMEOUT, step, answered)
                    }
                    None => self.ask(from, &fetch, limits::FETCH_TIMEOUT, step, answered),
                }
            }
            Effect::FetchRest { ticket, from, rest } => {
                self.ask(from, &rest, limits::FETCH_TIMEOUT, step, move |answer| {
                    post.message(Event::Intake(intake::Event::Fetched { ticket, answer }));
                })
            }
            Effect::AskSizes { ticket, from, ask } => self.ask(from, &ask, limits::SIZES_TIMEOUT, step, move |sizes| {
                post.message(Event::Intake(intake::Event::Sized { ticket, sizes }));
            }),
            Effect::Copy { ticket, piece, control } => {
                let reply = Reply::new(move |answer: Result<Result<Copied, Failure>, Lost>| {
                    let failure = answer.map_or(Some(Failure::silent()), Result::err);
                    post.message(Event::Intake(intake::Event::Copied { ticket, failure }));
                });
                self.copy_piece(piece, control, reply);
            }
            Effect::Compare { ticket, piece, control } => {
                let reply = Reply::new(move |outcome: Result<_, Lost>| {
                    let outcome = outcome.unwrap_or(Err(String::new()));
                    post.message(Event::Intake(intake::Event::Compared { ticket, outcome }));
                });
                match self.repair {
                    Some(_) => self
                        .repair(kula_repair::machine::Event::CompareCopy(CompareCopy { piece, control, reply }), step),
                    None => reply.send(Ok(())),
                }
            }
            Effect::Apply { ticket, rows, ring_version } => {
                step.outs.push(Out::Observation(Observation::Streamed { rows: rows.len() as u64 }));
                let reply = Reply::new(move |answer: Result<(Ticket, bool), Lost>| {
                    let is_durable = answer.is_ok_and(|(_, is_durable)| is_durable);
                    post.message(Event::Intake(intake::Event::Applied { ticket, is_durable }));
                });
                let deadline = self.now().after(limits::FETCH_TIMEOUT);
                let mint = || self.streaming.ids.mint();
                let requests = kula_streaming::requests(ticket, rows, ring_version, deadline, mint, reply);
                step.later
                    .extend(requests.into_iter().map(|(token, request)| (0, self.request_for_shard(token, request))));
            }
            Effect::Store(arrived) => {
                let is_durable = arrived.store(&self.storage.disk).is_ok();
                self.streaming(Event::Intake(intake::Event::Stored { is_durable }), step);
            }
            Effect::Wake { after } => {
                let after = kula_types::span::micros(after);
                step.later.push((after, Event::Woken.into()));
            }
            Effect::Settle { version } => {
                let all = FanIn::new(Reply::new(move |all| {
                    post.message(Event::Settled { version, is_settled: all == Ok(true) });
                }));
                for shard in 0..self.replicas.len() {
                    step.later.push((0, Message::SettleReplica { shard, reply: all.reply(|()| true) }));
                }
            }
            Effect::Read { page, read } => {
                let shard = read.shard;
                let reply = Reply::new(move |read: Result<Result<RangePage, StorageError>, Lost>| {
                    let outcome = read.unwrap_or(Err(StorageError::ShuttingDown));
                    post.message(Event::Read { page, outcome });
                });
                let question = Box::new(read.request(kula_storage::limits::RANGE_PARTITIONS_MAX, reply));
                step.later.push((0, Message::ReadRange { shard: usize::from(shard), question }));
            }
            Effect::Probe(probe) => {
                let request = Box::new(probe.request(Reply::new(move |read| {
                    post.message(Event::Probed { probe, outcome: read.unwrap_or(Err(StorageError::ShuttingDown)) });
                })));
                step.later.push((0, Message::ForRepair { shard: usize::from(probe.shard), request }));
            }
            Effect::AskReport { node } => self.ask(node, &AskReport, limits::PROGRESS_TIMEOUT, step, move |report| {
                post.message(Event::Reported { node, report });
            }),
            Effect::AskSchema { ticket, from, page } => {
                self.ask(from, &AskReport, limits::PROGRESS_TIMEOUT, step, move |report| {
                    post.message(Event::SourceSchema { ticket, page, schema: report.and_then(|report| report.schema) });
                })
            }
            Effect::DrainRequests { begun } => {
                let reply =
                    Reply::new(move |all| post.message(Event::RequestsDrained { begun, is_drained: all == Ok(true) }));
                self.drain_requests(reply, step);
            }
            Effect::PullRing { from } => self.ring(Pull { from }.into(), step),
            Effect::Commit { change } => {
                for (&node, _) in self.streaming.machine.members().iter().filter(|(_, member)| member.is_down) {
                    step.outs
                        .push(Out::Observation(Observation::StepWithout { node, ring_version: self.ring.version }));
                }
                let reply = Reply::new(move |_| post.message(Event::Committed));
                step.later.push((0, Message::RingCommit { change, reply }));
            }
            Effect::Flush { shard, ring_version } => {
                let reply = Reply::new(move |answer: Result<Result<FlushReport, StorageError>, Lost>| {
                    let generation = answer.ok().and_then(Result::ok).map(|report| report.generation);
                    post.message(Event::Flushed(Flushed { shard, ring_version, generation }));
                });
                self.shard(usize::from(shard), step, |machine, _, effects| machine.flush(reply, effects));
            }
            Effect::CleanUp { shard, owned } => {
                step.outs.push(Out::Observation(Observation::CleanUpOrdered {
                    node: self.node,
                    ring: Arc::clone(&self.ring),
                }));
                self.shard(usize::from(shard), step, |machine, lowest, effects| {
                    machine.clean_up(owned, lowest, effects);
                });
            }
        }
    }

    /// Asks a peer (`Peers::ask`).
    fn ask<V: Verb>(
        &mut self,
        to: NodeId,
        verb: &V,
        timeout: Duration,
        step: &mut Step,
        answered: impl FnOnce(Option<V::Answer>) + Send + 'static,
    ) {
        let reply = Reply::new(move |answer: Result<Result<bytes::Bytes, TransportError>, Lost>| {
            answered(answer.ok().and_then(Result::ok).and_then(|body| decode(&body).ok()));
        });
        let Ok(body) = encode(verb) else { return };
        let deadline = Some(self.now().after(timeout));
        self.send(to, Outbound { lane: V::LANE, verb: V::CODE, body, deadline, trace: 0, reply: Some(reply) }, step);
    }

    pub(super) fn streaming_heard(&mut self, inbound: Inbound, step: &mut Step) {
        if let Some(event) = self.offers_heard(inbound).and_then(kula_streaming::event_of) {
            self.streaming(event, step);
        }
    }
}
