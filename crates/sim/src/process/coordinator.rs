//! The coordinator's actor (`coordinator/src/actor.rs`) and its way to other nodes (`remote.rs`).

use crate::refused;

use super::{Message, Observation, Out, Process, Step, Timer};
use kula_actor::{FanIn, Reply};
use kula_coordinator::machine::{Effect, Event, HintAnswer, ReplicaAnswer, Tag, View};
use kula_handoff::{HandoffError, StoreHint};
use kula_replica::{Origin, ReplicaOp, ReplicaRequest, ResponseReply, verbs};
use kula_types::{Actor, NodeId, Token};
use std::sync::Arc;

impl Process {
    pub(super) fn coordinator(&mut self, index: usize, event: Event, step: &mut Step) {
        let (now, wall) = (self.now(), self.wall());
        let (ring, schema) = (Arc::clone(&self.ring), Arc::clone(&self.schema));
        let mut effects = Vec::new();
        // Taken out: the machine asks this process whom it reaches.
        let mut machine = self.coordinators.swap_remove(index);
        let reaches = |node| self.reaches(node);
        let view = View { now, wall, me: self.node, ring: &ring, schema: &schema, reaches: &reaches };
        let request = machine.upcoming_request();
        machine.step(&view, event, &mut effects);
        // A write that waits for the clock's lease sends nothing yet, and the oracle must learn now whose it is.
        if effects.is_empty() && machine.upcoming_request() != request {
            step.outs.push(Out::Observation(Observation::Sent { coordinator: index, request, mutation: None }));
        }
        machine.renew_if_spent(|| Actor(step.random.next()));
        let wake_at = machine.wake_at();
        self.coordinators.push(machine);
        let last = self.coordinators.len() - 1;
        self.coordinators.swap(index, last);
        for effect in effects {
            self.coordinate(index, effect, step);
        }
        if let Some(at) = wake_at {
            self.arm(Timer::Coordinator(index), at, step);
        }
    }

    /// `Coordinators::drain`.
    pub(super) fn drain_requests(&self, reply: Reply<bool>, step: &mut Step) {
        let all = FanIn::new(reply);
        for index in 0..self.coordinators.len() {
            let event = Box::new(Event::Barrier { reply: all.reply(|()| true) });
            step.later.push((0, Message::Coordinator { index, event }));
        }
    }

    fn coordinate(&mut self, index: usize, effect: Effect, step: &mut Step) {
        match effect {
            Effect::Send { to, token, tag, fence, deadline, op } => {
                step.outs.push(Out::Observation(seen(index, tag, &op)));
                let reply = self.reply(index, tag);
                let request = ReplicaRequest::new(fence, deadline, op, reply);
                if to == self.node {
                    step.later.push((0, self.request_for_shard(token, request)));
                } else {
                    self.send_remote(to, token, request, step);
                }
            }
            Effect::StoreHint { request, target, token, mutation } => {
                let post = self.post.clone();
                let reply = Reply::new(move |answer| {
                    if let Ok(Err(error @ HandoffError::Overloaded { .. })) = &answer {
                        post.seen(Observation::Refused { what: refused::handoff(error) });
                    }
                    let event = Event::Hinted { request, target, answer: HintAnswer::from(answer) };
                    post.message(Message::Coordinator { index, event: Box::new(event) });
                });
                step.later.push((
                    0,
                    Message::StoreHints { hints: vec![StoreHint { is_guest: false, target, token, mutation, reply }] },
                ));
            }
            Effect::PullRing { from } => step.later.push((0, Message::RingPull { from })),
            Effect::PullSchema { from } => step.later.push((0, Message::CatalogPull { from })),
            Effect::BarrierPassed { reply } => reply.send(()),
            Effect::AnswerWrite { reply, answer, .. } => reply.send(answer),
            Effect::AnswerRead { reply, answer, .. } => reply.send(answer),
            Effect::AnswerRows { reply, answer, .. } => reply.send(answer),
            Effect::AnswerScan { reply, answer, .. } => reply.send(answer),
            Effect::AnswerScanRows { reply, answer, .. } => reply.send(answer),
            Effect::AnswerSearch { reply, answer, .. } => reply.send(answer),
            Effect::Hedged => step.outs.push(Out::Observation(Observation::Hedged)),
            Effect::ManySiblings { .. }
            | Effect::Hinted(_)
            | Effect::OtherRing
            | Effect::Redated
            | Effect::Repeated
            | Effect::SiblingsGivenUp { .. }
            | Effect::CrowdedOut
            | Effect::OwnerBehind { .. }
            | Effect::Repaired
            | Effect::Late => {}
        }
    }

    fn reply(&self, index: usize, tag: Tag) -> ResponseReply {
        let post = self.post.clone();
        Reply::new(move |answer| {
            if let Ok(Err(error)) = &answer {
                post.seen(Observation::Refused { what: refused::replica(error) });
            }
            let event = Event::Replied { tag, answer: ReplicaAnswer::from(answer) };
            post.message(Message::Coordinator { index, event: Box::new(event) });
        })
    }

    fn send_remote(&mut self, to: NodeId, token: Token, request: ReplicaRequest, step: &mut Step) {
        let name = self.membership.name_of(to).into();
        if let Some(outbound) = verbs::outbound(request, token, name, self.now()) {
            self.send(to, outbound, step);
        }
    }
}

fn seen(coordinator: usize, tag: Tag, op: &ReplicaOp) -> Observation {
    let request = tag.request;
    match op {
        ReplicaOp::Apply { mutation, origin: Origin::Client { .. } } | ReplicaOp::KeepGuest { mutation, .. } => {
            Observation::Sent { coordinator, request, mutation: Some(kula_handoff::mark::without(mutation)) }
        }
        ReplicaOp::Apply {
            mutation,
            origin: Origin::Hint | Origin::Repair(_) | Origin::Comparison(_) | Origin::Stream,
        } => Observation::Repaired { mutation: mutation.clone() },
        ReplicaOp::Read(_) | ReplicaOp::ReadRange { .. } | ReplicaOp::Search(_) => {
            Observation::Sent { coordinator, request, mutation: None }
        }
    }
}
