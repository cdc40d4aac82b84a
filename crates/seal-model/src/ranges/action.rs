//! The actions of the model, and which of them a scenario allows.

use super::{
    scenario::{Change, Fault, Setup},
    world::{Seal, World},
};
use crate::{
    cell::Epoch,
    cell::{Cell, Stamp},
    invariants::Violation,
    node::{NODES, NodeId, NodeSet},
    search::Model,
    search::require,
};
use std::hash::Hash;

/// A `usize` is the place of one of the two rounds.
#[derive(Clone, Copy, Debug)]
pub enum Action {
    Write { write: u8, epoch: Epoch, to: NodeId },
    StoreQueued,
    LearnOpened,
    BeginRequest,
    EndRequest,
    Answer(NodeId),
    SendRepair(NodeId),
    DeliverState(NodeId),
    LearnFence(NodeId, Epoch),
    LearnSeal(NodeId),
    LearnRing(NodeId),
    BeginRound(NodeId, Epoch),
    ResumeRound(usize),
    TakeSnapshot(NodeId),
    Compare(usize, [NodeId; 2]),
    BeginMove,
    EnterBoth(NodeId),
    Stream(NodeId),
    FinishMove,
    AbortMove,
    GiveUp,
    ProposeVoter,
    ChangeVoters,
    Fail(Fault),
    ConfirmSchema,
    Pull(NodeId),
}

impl Model for Setup<'_> {
    type Action = Action;
    type World = World;

    fn start(&self) -> World {
        World::first(self)
    }

    fn actions(&self) -> Vec<Action> {
        let scenario = self.scenario;
        let (has_moves, has_faults) = (!scenario.moves.is_empty(), !scenario.faults.is_empty());
        let nodes: NodeSet = scenario.moves.iter().filter_map(|it| it.to).chain(scenario.owners.clone()).collect();
        let mut actions = Vec::from_iter(scenario.faults.iter().copied().map(Action::Fail));
        let mut allow = |is_allowed: bool, more: &[Action]| actions.extend(more.iter().filter(|_| is_allowed));
        for node in nodes.iter() {
            for (write, _) in (0..).zip(&scenario.writes) {
                (0..=scenario.write_epoch_max)
                    .for_each(|epoch| allow(true, &[Action::Write { write, epoch, to: node }]));
            }
            allow(true, &[Action::LearnSeal(node)]);
            allow(scenario.has_read, &[Action::Answer(node)]);
            allow(scenario.has_repair, &[Action::SendRepair(node)]);
            allow(scenario.has_repair || scenario.has_late_page, &[Action::DeliverState(node)]);
            allow(scenario.has_snapshots, &[Action::TakeSnapshot(node)]);
            allow(has_moves, &[Action::LearnRing(node)]);
            allow(has_moves, &[Action::EnterBoth(node), Action::Stream(node)]);
            allow(has_faults, &[Action::Pull(node)]);
        }
        for (node, horizon) in NODES.into_iter().flat_map(|node| (1..=scenario.horizons).map(move |at| (node, at))) {
            allow(nodes.contains(node) || self.relies_on_voters(), &[Action::LearnFence(node, horizon)]);
            allow(true, &[Action::BeginRound(node, horizon)]);
        }
        for place in 0..usize::from(scenario.rounds.min(2)) {
            nodes.pairs().for_each(|pair| allow(true, &[Action::Compare(place, pair)]));
            allow(scenario.may_resume, &[Action::ResumeRound(place)]);
        }
        allow(has_moves, &[Action::BeginMove, Action::FinishMove]);
        allow(scenario.has_slow_storage, &[Action::StoreQueued]);
        allow(scenario.has_drain, &[Action::LearnOpened, Action::BeginRequest, Action::EndRequest]);
        allow(scenario.may_abort, &[Action::AbortMove]);
        allow(scenario.may_give_up, &[Action::GiveUp]);
        allow(scenario.has_new_voter, &[Action::ProposeVoter, Action::ChangeVoters]);
        allow(scenario.has_new_voter, &NODES.map(Action::LearnRing));
        allow(has_faults, &[Action::ConfirmSchema]);
        actions
    }

    fn after(&self, world: &World, action: Action) -> Option<World> {
        let (mut next, Seal { fenced, sealed }) = (*world, world.published);
        match action {
            // A node without a replica is absent, unless a round needs its vote.
            Action::LearnFence(node, _) | Action::LearnSeal(node) | Action::LearnRing(node)
                if world.is_stranger(node) && !self.relies_on_voters() =>
            {
                return None;
            }
            Action::Write { write, epoch, to } => next.write(self, Stamp { epoch, write }, to)?,
            Action::StoreQueued => next.store_queued(self)?,
            Action::LearnOpened => next.coordinator.opened = self.scenario.horizons.min(fenced + 1),
            Action::BeginRequest => next.begin_request(self)?,
            Action::EndRequest => next.coordinator.request = None,
            Action::Answer(node) => next.answer(self, node)?,
            Action::SendRepair(node) => next.send_repair(self, node)?,
            Action::DeliverState(node) => next.deliver_state(self, node)?,
            Action::LearnFence(node, at) => next.learn(self, node, Seal { fenced: at.min(fenced), sealed: 0 }),
            Action::LearnSeal(node) => next.learn(self, node, Seal { fenced: sealed, sealed }),
            Action::LearnRing(node) => next.learn_ring(self, node)?,
            Action::BeginRound(leader, horizon) => next.begin_round(self, leader, horizon)?,
            Action::ResumeRound(place) => next.resume_round(self, place)?,
            Action::TakeSnapshot(node) => world[node].snapshot.map(|_| next.take_snapshot(self, node))?,
            Action::Compare(place, pair) => next.compare(self, place, pair)?,
            Action::BeginMove => next.begin_move(self)?,
            Action::EnterBoth(source) => next.enter_both(self, source)?,
            Action::Stream(source) => next.stream(self, source)?,
            Action::FinishMove => next.finish_move(self)?,
            Action::AbortMove => next.abort_move()?,
            Action::GiveUp => next.give_up(self)?,
            Action::ProposeVoter => next.propose_voter()?,
            Action::ChangeVoters => next.change_voters(self)?,
            Action::Fail(fault) => next.fail(self, fault)?,
            Action::ConfirmSchema => next.confirm_schema(self)?,
            Action::Pull(source) => next.pull(self, source)?,
        }
        require(next != *world)?;
        next.advance_rounds(self);
        Some(next)
    }

    fn check(&self, world: &World) -> Result<(), Violation> {
        world.check()
    }

    /// The last horizon is sealed and a tombstone is purged, although all moves and a fault have happened.
    fn is_goal(&self, world: &World) -> bool {
        let has_purged = world.purged != Cell::default() || self.scenario.writes == [Change::Put];
        let has_healed = (world.has_had_fault || self.scenario.faults.is_empty()) && world.is_whole(NodeId::C);
        world.has_made_all_moves(self) && has_healed && has_purged && world.published.sealed == self.scenario.horizons
    }

    fn canonical(world: World) -> impl Hash {
        world
    }
}
