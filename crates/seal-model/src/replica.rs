//! The messages that a replica admits , and their way to storage.

use crate::{
    cell::Cell,
    node::NodeId,
    rule::Rule,
    world::{Setup, World, require},
};

/// A `u8` is the place of a write in the scenario.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Message {
    Write(u8),
    /// A copy of a hint whose acknowledgement does not reach the sender.
    Hint(u8),
    /// The rows of a read repair, a comparison or a retry.
    State,
}

/// The versions that a sender knew.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Envelope {
    pub seal_version: u8,
    pub ring_version: u8,
}

impl Envelope {
    pub fn of(setup: &Setup, world: &World, sender: NodeId) -> Envelope {
        let seal = world[sender].seal;
        let fenced = if setup.obeys(Rule::VersionCountsFence) { seal.fenced } else { 0 };
        let sealed = if setup.obeys(Rule::VersionCountsSeal) { seal.sealed } else { 0 };
        Envelope { seal_version: fenced + sealed, ring_version: world.ring.version }
    }
}

/// Data that a replica has admitted and its storage does not have yet.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Queued {
    pub node: NodeId,
    data: Cell,
}

impl World {
    pub(crate) fn deliver(&mut self, setup: &Setup, message: Message, node: NodeId) -> Option<()> {
        self.store(node, self.admit(setup, message, node)?);
        if let Message::Write(write) = message {
            self.acknowledge(setup, write, node);
        }
        Some(())
    }

    /// Like `deliver`, but storage is so slow that the sender gets no acknowledgement.
    pub(crate) fn enqueue(&mut self, setup: &Setup, message: Message, node: NodeId) -> Option<()> {
        require(self.queued.is_none())?;
        self.queued = Some(Queued { node, data: self.admit(setup, message, node)? });
        Some(())
    }

    pub(crate) fn store_queued(&mut self) -> Option<()> {
        let queued = self.queued.take()?;
        self.store(queued.node, queued.data);
        Some(())
    }

    pub(crate) fn has_queued(&self, node: NodeId) -> bool {
        self.queued.is_some_and(|queued| queued.node == node)
    }

    /// The data that the replica passes on to storage; `None` if the message was never sent, or is refused.
    fn admit(&self, setup: &Setup, message: Message, node: NodeId) -> Option<Cell> {
        match message {
            Message::Write(write) => {
                let write = self.write(write)?;
                require(self.serves(setup, node, write.sent_under))?;
                require(setup.allows(Rule::FenceWrites, !self.is_fenced(node, write.delta)))?;
                Some(write.delta)
            }
            Message::Hint(write) => {
                require(self.hint_targets(setup, write)?.contains(node))?;
                self.admit_hint(setup, write, node)
            }
            Message::State => {
                let message = self.state_message?;
                self.admits_state(setup, node, message.state, message.envelope).then_some(message.state)
            }
        }
    }

    pub(crate) fn admit_hint(&self, setup: &Setup, write: u8, node: NodeId) -> Option<Cell> {
        let write = self.write(write)?;
        require(self.serves(setup, node, self.hint_ring_version(&write)?))?;
        let is_dropped = setup.obeys(Rule::DropFencedHints) && self.is_fenced(node, write.delta);
        Some(if is_dropped { Cell::default() } else { write.delta })
    }

    pub(crate) fn admits_state(&self, setup: &Setup, node: NodeId, state: Cell, envelope: Envelope) -> bool {
        self.serves(setup, node, envelope.ring_version)
            && setup.allows(Rule::VersionState, !self.is_outdated(setup, node, state, envelope))
    }

    pub(crate) fn is_fenced(&self, node: NodeId, data: Cell) -> bool {
        data.reaches_below(self[node].seal.fenced)
    }

    fn is_outdated(&self, setup: &Setup, node: NodeId, data: Cell, envelope: Envelope) -> bool {
        envelope.seal_version < Envelope::of(setup, self, node).seal_version && self.is_fenced(node, data)
    }

    /// A replica refuses every message that was sent under another ring, with or without a seal.
    fn serves(&self, setup: &Setup, node: NodeId, ring_version: u8) -> bool {
        ring_version == self.ring.version && self.ring.takes_writes(node) && self.is_serving(setup, node)
    }
}
