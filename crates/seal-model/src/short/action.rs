//! All that can happen, as the search sees it.

use super::{
    healing::Fault,
    moves::Change,
    scenario::Setup,
    world::{NODE_COUNT, World},
};
use crate::{invariants::Violation, search::Model};
use std::hash::Hash;

/// A number is a node.
#[derive(Clone, Copy, Debug)]
pub enum Action {
    /// The scenario's `Wrong`.
    BecomeWrong(usize),
    Fail(usize, Fault),
    Ask(usize),
    Heal,
    BeginMove(Change),
    Copy(usize),
    Compare(usize),
    EndMove,
    Round,
    BeginRestore,
    Restore(usize),
    Abandon(usize),
    StopOrReturn(usize),
    WriteLater(usize),
    Sweep(usize, usize),
}

impl Model for Setup<'_> {
    type Action = Action;
    type World = World;

    fn start(&self) -> World {
        World::first(self)
    }

    fn actions(&self) -> Vec<Action> {
        let mut actions = vec![
            Action::Heal,
            Action::BeginMove(Change::AddCopy),
            Action::EndMove,
            Action::Round,
            Action::BeginRestore,
        ];
        for node in 0..NODE_COUNT {
            let of_node =
                [Action::BecomeWrong, Action::Ask, Action::Copy, Action::Compare, Action::Restore, Action::Abandon];
            actions.extend(of_node.map(|action| action(node)));
            actions.extend([Fault::Block, Fault::WentBack, Fault::Emptied].map(|fault| Action::Fail(node, fault)));
            actions.extend([Change::HandOver(node), Change::Replace(node)].map(Action::BeginMove));
            actions.extend(self.scenario.has_outage.then_some(Action::StopOrReturn(node)));
            actions.extend(self.scenario.has_later_write.then_some(Action::WriteLater(node)));
            actions.extend((0..node).filter(|_| self.scenario.has_sweep).map(|other| Action::Sweep(other, node)));
        }
        actions
    }

    fn after(&self, world: &World, action: Action) -> Option<World> {
        let mut next = *world;
        match action {
            Action::BecomeWrong(node) => next.lose_unnoticed(self, node),
            Action::Fail(node, fault) => next.fail(self, node, fault),
            Action::Ask(source) => next.ask(self, source),
            Action::Heal => next.heal(self),
            Action::BeginMove(change) => next.begin_move(self, change),
            Action::Copy(source) => next.copy(self, source),
            Action::Compare(second) => next.compare(self, second),
            Action::EndMove => next.end_move(self),
            Action::Round => next.round(self),
            Action::BeginRestore => next.begin_restore(self),
            Action::Restore(node) => next.restore(node),
            Action::Abandon(node) => next.abandon(node),
            Action::StopOrReturn(node) => next.toggle_outage(node),
            Action::WriteLater(node) => next.write_later(node),
            Action::Sweep(one, other) => next.sweep(self, one, other),
        }?;
        (next != *world).then_some(next)
    }

    fn check(&self, world: &World) -> Result<(), Violation> {
        world.check(self)
    }

    fn is_goal(&self, world: &World) -> bool {
        world.has_recovered(self)
    }

    fn canonical(mut world: World) -> impl Hash {
        world.nodes.sort_unstable();
        world
    }
}
