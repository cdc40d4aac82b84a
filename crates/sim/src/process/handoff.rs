//! Hand-off's actor (`handoff/src/actor.rs`).

use super::{Message, Observation, Out, Process, Step, Timer, fence};
use crate::{refused, time::micros};
use bytes::Bytes;
use kula_actor::Reply;
use kula_handoff::{
    HandoffError, LogFailure, StoreHint,
    dispatcher::{Dispatcher, Order},
    limits, outcome,
    record::Hint,
    request::{Request, request},
    route::{FirstStep, NextStep, Parcel, route_here},
    service::{HintReply, HintService, View, reaches},
    step::{Outcome, Ticket},
};
use kula_transport::Outbound;
use kula_types::NodeId;
use std::{
    collections::{BTreeMap, VecDeque},
    mem,
};

pub struct HandoffHost {
    pub service: HintService,
    /// The mutations of the hints that wait, for the oracle.
    waiting: VecDeque<Bytes>,
    /// Hints that the full mailbox has refused since the last tick, by target.
    shed: BTreeMap<NodeId, u64>,
}

impl HandoffHost {
    pub fn new(dispatcher: Dispatcher) -> HandoffHost {
        let service = HintService::new(dispatcher, limits::SCAN_SPREAD / 2);
        HandoffHost { service, waiting: VecDeque::new(), shed: BTreeMap::new() }
    }

    /// Refuses hints that found the mailbox full, as `Handoff::store` does. The next tick records them as not kept.
    pub(super) fn shed(&mut self, hints: Vec<StoreHint>, error: &HandoffError) {
        hints.iter().for_each(|hint| *self.shed.entry(hint.target).or_default() += 1);
        kula_handoff::refuse(hints, error);
    }

    /// Hints not acknowledged yet.
    pub fn owed(&self) -> u64 {
        self.service.dispatcher.owed().map(|(_, owed)| owed.count).sum()
    }
}

impl Process {
    pub(super) fn start_handoff(&mut self, step: &mut Step) {
        self.attempt(step, |service, view, orders| service.dispatcher.start(view.now, orders));
        self.hints_tick(step);
    }

    fn attempt(
        &mut self,
        step: &mut Step,
        act: impl FnOnce(&mut HintService, View<'_>, &mut Vec<Order>) -> Result<(), LogFailure>,
    ) {
        let mut orders = Vec::new();
        let (now, peers, membership) = (self.now(), &self.peers, &self.membership);
        let ring = &self.ring;
        let reaches = |node| reaches(ring, membership, node, peers.link_state(node).as_ref());
        let done = act(&mut self.handoff.service, View { now, reaches: &reaches }, &mut orders);
        for order in orders {
            self.obey(order, step);
        }
        if let Err(failure) = done {
            fence(step, failure);
        }
    }

    pub(super) fn store_hints(&mut self, hints: Vec<StoreHint>, step: &mut Step) {
        self.handoff.waiting.extend(hints.iter().map(|hint| hint.mutation.clone()));
        self.handoff.service.store(hints);
        self.settle_hints(step);
    }

    fn settle_hints(&mut self, step: &mut Step) {
        let stored = self.wall();
        self.handoff.service.dispatcher.follow_ring(&self.ring);
        match self.handoff.service.commit(stored) {
            Ok(committed) => committed.answers.into_iter().for_each(|answer| self.answer_hint(answer, step)),
            // The replies are dropped, because it is unknown what was written.
            Err(failure) => return fence(step, failure),
        }
        self.attempt(step, HintService::deliver);
        let now = self.now();
        if let Some(at) = self.handoff.service.dispatcher.wake_at(now) {
            self.arm(Timer::Handoff, at, step);
        }
    }

    fn answer_hint(&mut self, HintReply { target, reply, outcome }: HintReply, step: &mut Step) {
        let mutation = self.handoff.waiting.pop_front().unwrap_or_default();
        step.outs.push(Out::Observation(match &outcome {
            // The oracle must learn of the hint now: a delivery run may begin at once and find that the disk lost it.
            Ok(_) => Observation::HintKept { target, mutation: kula_handoff::mark::without(&mutation) },
            Err(error) => Observation::Refused { what: refused::handoff(error) },
        }));
        reply.send(outcome);
    }

    fn obey(&mut self, order: Order, step: &mut Step) {
        match order {
            Order::Send { target, ticket, hint } => self.send_hint(target, ticket, hint, step),
            Order::Delivered { count, .. } => step.outs.push(Out::Observation(Observation::HintDelivered { count })),
            Order::GaveUp { why, .. } => step.outs.push(Out::Observation(Observation::HintGivenUp { why })),
            Order::Lost { lost, .. } => step.outs.push(Out::Observation(Observation::HintLost { count: lost.count })),
            Order::Found { finding, .. } => {
                step.outs.push(Out::Observation(Observation::HintsDamaged { what: format!("{finding:?}") }));
            }
            Order::Log { .. } => {}
        }
    }

    fn send_hint(&mut self, target: NodeId, ticket: Ticket, hint: Hint, step: &mut Step) {
        let post = self.post.clone();
        let then = move |next| match next {
            NextStep::Deliver(parcel) => {
                post.message(Message::DeliverHint { target, ticket, parcel: Box::new(parcel) })
            }
            NextStep::Conclude(outcome) => post.message(Message::HintAnswered { target, ticket, outcome }),
        };
        let (hints, own) =
            match route_here(&self.ring, &self.schema, &self.membership, target, &hint).begin(self.node, hint, then) {
                FirstStep::Deliver(parcel) => return self.deliver_hint(target, ticket, parcel, step),
                FirstStep::PassOn { hints, own } => (hints, own),
            };
        if !hints.is_empty() {
            step.later.push((0, Message::StoreHints { hints }));
        }
        if let Some(own) = own {
            let (token, request) = kula_streaming::own_request(own, self.ring.version, self.now());
            step.later.push((0, self.request_for_shard(token, request)));
        }
    }

    pub(super) fn deliver_hint(&mut self, target: NodeId, ticket: Ticket, parcel: Parcel, step: &mut Step) {
        let (post, heir, mutation) =
            (self.post.clone(), parcel.heir, kula_handoff::mark::without(&parcel.hint.mutation));
        let reply = Reply::new(move |answer| {
            let outcome = outcome::of_delivery(heir, answer);
            if heir.is_some() && outcome == Outcome::Applied {
                post.seen(Observation::HintBequeathed { target, mutation });
            }
            post.message(Message::HintAnswered { target, ticket, outcome });
        });
        match request(target, parcel, self.ring.version, self.now()) {
            Ok(Request { to, lane, verb, body, deadline }) => {
                let (deadline, reply) = (Some(deadline), Some(reply));
                self.send(to, Outbound { lane, verb, body, deadline, trace: 0, reply }, step);
            }
            Err(error) => reply.send(Err(error)),
        }
    }

    pub(super) fn hint_answered(&mut self, target: NodeId, ticket: Ticket, outcome: Outcome, step: &mut Step) {
        self.attempt(step, |service, view, orders| service.answered(view.now, target, ticket, outcome, orders));
        self.settle_hints(step);
    }

    pub(super) fn hints_look(&mut self, target: NodeId, step: &mut Step) {
        self.attempt(step, |service, view, orders| service.heard_of(view, target, orders));
        self.settle_hints(step);
    }

    fn count_shed(&mut self, step: &mut Step) {
        for (target, count) in mem::take(&mut self.handoff.shed) {
            self.attempt(step, |service, _, _| service.dispatcher.refused(target, count));
        }
    }

    pub(super) fn hints_tick(&mut self, step: &mut Step) {
        self.count_shed(step);
        self.attempt(step, HintService::tick);
        self.settle_hints(step);
        step.later.push((micros(limits::COUNTS_EVERY), Message::HintsTick));
    }

    pub fn has_guests_with_lost_hints(&mut self) -> bool {
        let dispatcher = &mut self.handoff.service.dispatcher;
        let hinted = dispatcher.hinted();
        dispatcher.not_kept().any(|(target, _)| hinted.iter().any(|it| it.target == target && it.has_guests))
    }

    /// Handles `Healed` for every target with hints that were not kept.
    pub fn hints_healed(&mut self, step: &mut Step) {
        self.count_shed(step);
        let targets: Vec<NodeId> = self.handoff.service.dispatcher.not_kept().map(|(target, _)| target).collect();
        for target in targets {
            self.attempt(step, |service, _, _| service.dispatcher.healed(target));
        }
    }

    pub(super) fn hints_wake(&mut self, step: &mut Step) {
        self.attempt(step, |service, view, orders| service.dispatcher.wake(view.now, orders));
        self.settle_hints(step);
    }
}
