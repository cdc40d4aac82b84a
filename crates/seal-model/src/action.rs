//! All that can happen, and the function that carries each action out.

use crate::{
    disk::Fault,
    node::{NODES, NodeId, NodeSet},
    replica::Message,
    scenario::{Level, Scenario},
    world::{Setup, World, require},
};

/// A `u8` is the place of a write in the scenario.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    BeginRound,
    Compare([NodeId; 2]),
    LeaderDies,
    Learn(NodeId),
    FetchSchema { node: NodeId, from: NodeId },

    BeginWrite(u8),
    EndWrite(u8),
    Deliver(Message, NodeId),
    Enqueue(Message, NodeId),
    StoreQueued,

    StoreHint(u8),
    StoreGuest(u8),
    HandOff(u8),
    DropGuest(u8),

    BeginRead,
    Reply(NodeId),
    SendState(NodeId),
    Retry(u8),

    Merge(NodeId),
    Fail(NodeId, Fault),
    Restart(NodeId),
    Pull { node: NodeId, source: NodeId },

    BeginTransfer,
    Stream,
    FinishTransfer,
    AbortTransfer,
    CleanUp(NodeId),
}

impl World {
    /// The world after `action`, and after all steps of the round that members can then answer. `None` if the action cannot
    /// happen, or changes nothing.
    pub(crate) fn after(&self, setup: &Setup, action: Action) -> Option<World> {
        let mut next = *self;
        next.carry_out(setup, action)?;
        require(next != *self)?;
        next.advance_round(setup);
        next.note_purged(setup);
        Some(next)
    }

    fn carry_out(&mut self, setup: &Setup, action: Action) -> Option<()> {
        match action {
            Action::BeginRound => self.begin_round(setup),
            Action::Compare(pair) => self.compare(setup, pair),
            Action::LeaderDies => self.round.take().map(drop),
            Action::Learn(node) => self.learn(node),
            Action::FetchSchema { node, from } => self.fetch_schema(setup, node, from),
            Action::BeginWrite(write) => self.begin_write(setup, write),
            Action::EndWrite(write) => self.end_write(write),
            Action::Deliver(message, node) => self.deliver(setup, message, node),
            Action::Enqueue(message, node) => self.enqueue(setup, message, node),
            Action::StoreQueued => self.store_queued(),
            Action::StoreHint(write) => self.store_hint(write),
            Action::StoreGuest(write) => self.store_guest(setup, write),
            Action::HandOff(write) => self.hand_off(setup, write),
            Action::DropGuest(write) => self.drop_guest(write),
            Action::BeginRead => self.begin_read(setup),
            Action::Reply(node) => self.reply(setup, node),
            Action::SendState(node) => self.send_state(setup, node),
            Action::Retry(write) => self.retry(setup, write),
            Action::Merge(node) => self.merge(setup, node),
            Action::Fail(node, fault) => self.fail(setup, node, fault),
            Action::Restart(node) => self.restart(setup, node),
            Action::Pull { node, source } => self.pull(setup, node, source),
            Action::BeginTransfer => self.begin_transfer(setup),
            Action::Stream => self.stream(setup),
            Action::FinishTransfer => self.finish_transfer(),
            Action::AbortTransfer => self.abort_transfer(),
            Action::CleanUp(node) => self.clean_up(node),
        }
    }
}

impl Scenario {
    /// The actions that the search tries in each state.
    pub(crate) fn actions(&self) -> Vec<Action> {
        let mut actions = vec![Action::BeginRound];
        actions.extend(NodeSet::from_iter(NODES).pairs().map(Action::Compare));
        actions.extend(NODES.map(Action::Learn));
        actions.extend(NODES.map(Action::Merge));
        if self.rounds > 1 {
            actions.push(Action::LeaderDies);
        }
        if self.slow_read_at.is_some() {
            actions.push(Action::BeginRead);
            actions.extend(NODES.map(Action::Reply));
        }
        if self.has_late_state {
            actions.extend(NODES.map(Action::SendState));
        }
        if self.transfers > 0 {
            actions.extend([Action::BeginTransfer, Action::Stream, Action::FinishTransfer, Action::AbortTransfer]);
            actions.extend(NODES.map(Action::CleanUp));
        }
        actions.extend(self.restarting_nodes.iter().copied().map(Action::Restart));
        if self.is_n_joining {
            actions.extend(NODES.map(|from| Action::FetchSchema { node: NodeId::N, from }));
        }
        for &node in &self.faulty_nodes {
            actions.extend(self.faults.iter().map(|fault| Action::Fail(node, *fault)));
            actions.extend(NODES.map(|from| Action::FetchSchema { node, from }));
            actions.extend(NODES.map(|source| Action::Pull { node, source }));
        }
        actions.extend(self.actions_of_writes());
        actions.extend(self.actions_of_messages());
        actions
    }

    fn actions_of_writes(&self) -> Vec<Action> {
        let mut actions = Vec::new();
        for (write, plan) in (0..).zip(&self.writes) {
            actions.extend([Action::BeginWrite(write), Action::EndWrite(write)]);
            if plan.hint_for.is_some() {
                actions.extend([Action::StoreHint(write), Action::HandOff(write)]);
            }
            if plan.level == Level::Any {
                actions.extend([Action::StoreGuest(write), Action::DropGuest(write)]);
            }
            actions.extend(plan.is_retried.then_some(Action::Retry(write)));
        }
        actions
    }

    fn actions_of_messages(&self) -> Vec<Action> {
        let mut messages = vec![Message::State];
        for (write, plan) in (0..).zip(&self.writes) {
            messages.push(Message::Write(write));
            messages.extend(plan.hint_for.map(|_| Message::Hint(write)));
        }
        let mut actions = Vec::new();
        for message in messages {
            actions.extend(NODES.map(|node| Action::Deliver(message, node)));
            if self.has_slow_storage {
                actions.extend(NODES.map(|node| Action::Enqueue(message, node)));
            }
        }
        actions.extend(self.has_slow_storage.then_some(Action::StoreQueued));
        actions
    }
}
