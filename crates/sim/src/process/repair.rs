//! The actor of anti-entropy (`repair/src/actor.rs`).

use super::{Message, Observation, Out, Process, Step};
use kula_actor::FanIn;
use kula_repair::{
    incomplete, limits,
    machine::{Effect, Event, View},
};
use kula_replica::ReplicaBatch;
use kula_storage::{ClosedRequest, RepairRequest};
use kula_transport::{LinkState, Outbound};
use kula_types::span::micros;
use kula_wire::Lane;

impl From<Event> for Message {
    fn from(event: Event) -> Self {
        Message::Repair { event: Box::new(event) }
    }
}

impl Process {
    pub(super) fn repair_tick(&mut self, step: &mut Step) {
        if self.repair.is_some() {
            self.repair(Event::Tick, step);
            step.later.push((micros(limits::TICK), Message::RepairTick));
        }
    }

    pub(super) fn repair(&mut self, event: Event, step: &mut Step) {
        let (now, wall, hints, peers) = (self.now(), self.wall(), self.hint_counts(), &self.peers);
        let Some(machine) = &mut self.repair else { return };
        let linked_since = |node| match peers.link_state(node)? {
            LinkState::Up { since } => Some(since),
            LinkState::Connecting | LinkState::Refused(_) | LinkState::Down { .. } => None,
        };
        let view =
            View { now, wall, ring: &self.ring, schema: &self.schema, hints: &hints, linked_since: &linked_since };
        let mut effects = Vec::new();
        machine.step(view, event, &mut effects);
        effects.into_iter().for_each(|effect| self.repair_effect(effect, step));
    }

    pub fn restoring(&self) -> std::sync::Arc<kula_replica::Restoring> {
        self.repair.as_ref().map(|repair| repair.restoring()).unwrap_or_default()
    }

    fn repair_effect(&mut self, effect: Effect, step: &mut Step) {
        match effect {
            Effect::Ask { to, verb, body, deadline, reply } => {
                let (deadline, reply) = (Some(deadline), Some(reply));
                self.send(to, Outbound { lane: Lane::Bulk, verb, body, deadline, trace: 0, reply }, step);
            }
            Effect::Shard { shard, request } => {
                step.later.push((0, Message::ForRepair { shard: usize::from(shard), request: Box::new(request) }));
            }
            Effect::Closed { shard, request } => {
                step.later.push((0, Message::ForRound { shard: usize::from(shard), request: Box::new(request) }));
            }
            Effect::ListSstables { shard, reply } => {
                let request = Box::new(super::moves::ShardMove::Request(kula_storage::MoveRequest::List { reply }));
                step.later.push((0, Message::ShardMove { shard: usize::from(shard), request }));
            }
            Effect::FindCeiling { shard, range, reply } => reply.send(range.ceiling(&self.storage.disk, shard)),
            Effect::Copy { piece, control, reply } => self.copy_piece(piece, control, reply),
            Effect::Apply { shard, requests } => {
                step.later.push((0, Message::Replica { shard: usize::from(shard), batch: ReplicaBatch { requests } }));
            }
            Effect::Wake { after, reply } => step.later.push((micros(after), Message::Slept { reply })),
            Effect::Store(state) => drop(incomplete::store(&self.storage.disk, &state)),
            Effect::StoreProgress(stored) => {
                if let Err(error) = kula_repair::progress::store(&self.storage.disk, stored.as_deref()) {
                    super::fence(step, error);
                }
            }
            Effect::DrainRequests { reply } => self.drain_requests(reply, step),
            Effect::SettleVotes { horizon, scope, reply } => {
                step.later.push((0, super::PaxosEvent::Settle { horizon, scope, reply }.into()));
            }
            Effect::MarkVotesLost { reply } => reply.send(true),
            Effect::FindRestores { reply } => reply.send(Some(Default::default())),
            Effect::StorePledges { pledges, reply } => reply.send(pledges.store(&self.storage.disk)),
            Effect::SettleReplicas { reply } => {
                let all = FanIn::new(reply);
                for shard in 0..self.replicas.len() {
                    step.later.push((0, Message::SettleReplica { shard, reply: all.reply(|()| true) }));
                }
            }
            Effect::FindHinted { reply } => step.later.push((0, Message::FindHinted { reply })),
            Effect::CleanUp => step.later.push((0, kula_streaming::machine::Event::CleanUpExactly.into())),
            Effect::AdvanceSeals(advance) => {
                step.later.push((0, Message::CatalogAsk { change: advance.command, reply: advance.reply }))
            }
            Effect::Note(note) => step.outs.push(Out::Observation(Observation::Repair(note))),
            // The run asks the machine for its ranges, and `hint_counts` shows repair no hints as not kept.
            Effect::Publish(_) | Effect::CaughtUp { .. } => {}
        }
    }

    pub(super) fn for_round(&mut self, shard: usize, request: ClosedRequest, step: &mut Step) {
        let mut read = None;
        self.shard(shard, step, |machine, _, _| read = machine.closed(request));
        step.later.extend(read.map(|read| (0, Message::RunRead { read: Box::new(read) })));
    }

    pub(super) fn for_repair(&mut self, shard: usize, request: RepairRequest, step: &mut Step) {
        let mut read = None;
        self.shard(shard, step, |machine, lowest, effects| read = machine.repair(request, lowest, effects));
        step.later.extend(read.map(|read| (0, Message::RunRead { read: Box::new(read) })));
    }
}
