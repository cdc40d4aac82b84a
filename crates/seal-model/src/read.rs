//! State that is read at one time and used at another: a quorum read with its repair, a comparison, a retry.

use crate::{
    cell::Cell,
    node::{NodeId, NodeSet, QUORUM},
    replica::Envelope,
    rule::Rule,
    world::{Setup, World, require},
};

/// A quorum read that waits for its replies.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Read {
    pub coordinator: NodeId,
    /// The versions from before the first reply.
    envelope: Envelope,
    replied: NodeSet,
    joined: Cell,
    /// Whether the read was in hand when the last step began that waits for requests.
    pub is_awaited: bool,
    /// The writes that a quorum had acknowledged when the read began. Only the invariants read this.
    acknowledged: Cell,
    /// The tombstones that were purged when the read began. Only the invariants read this.
    purged: Cell,
}

/// State on its way to any owner. A scenario has at most one such message.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct StateMessage {
    pub envelope: Envelope,
    pub state: Cell,
}

impl World {
    pub(crate) fn begin_read(&mut self, setup: &Setup) -> Option<()> {
        let coordinator = setup.scenario.slow_read_at?;
        require(self.read.is_none() && self.state_message.is_none() && !self[coordinator].awaits_schema)?;
        self.read = Some(Read {
            coordinator,
            envelope: Envelope::of(setup, self, coordinator),
            replied: NodeSet::default(),
            joined: Cell::default(),
            is_awaited: false,
            acknowledged: self.acknowledged_by_quorum(setup),
            purged: self.purged,
        });
        Some(())
    }

    /// A whole owner replies with its data, or a fallback with its guests. The second reply ends the read, and its repair
    /// sets out.
    pub(crate) fn reply(&mut self, setup: &Setup, node: NodeId) -> Option<()> {
        let mut read = self.read.take().filter(|read| read.envelope.ring_version == self.ring.version)?;
        require(!read.replied.contains(node))?;
        if self.whole_owners().contains(node) {
            read.joined = read.joined.join(self.view(setup, node));
        } else {
            require(self.guests(node) != Cell::default() && self.is_serving(setup, node))?;
            read.joined = read.joined.join(self.shown_guests(setup, node));
            // A sloppy read promises no overlap with a write.
            read.acknowledged = Cell::default();
        }
        read.replied = read.replied.with(node);
        if read.replied.count() < QUORUM {
            self.read = Some(read);
        } else {
            self.wrong_answer = self.check_answer(read.joined, read.acknowledged.join(read.purged)).err();
            self.state_message = Some(StateMessage { envelope: read.envelope, state: read.joined.compacted() });
        }
        Some(())
    }

    /// A whole owner reads its rows for a comparison that no round waits for.
    pub(crate) fn send_state(&mut self, setup: &Setup, node: NodeId) -> Option<()> {
        require(self.read.is_none() && self.state_message.is_none() && self.whole_owners().contains(node))?;
        let envelope = Envelope::of(setup, self, node);
        self.state_message = Some(StateMessage { envelope, state: self.view(setup, node) });
        Some(())
    }

    /// A coordinator finds the record of an earlier try, and sends that mutation again. The mutation may have been deleted
    /// since. The model sends it as state, which replicas admit wherever they admit a client's write.
    pub(crate) fn retry(&mut self, setup: &Setup, write: u8) -> Option<()> {
        let write = self.write(write).filter(|write| write.is_acknowledged)?;
        let coordinator = self[write.coordinator];
        require(self.read.is_none() && self.state_message.is_none() && !coordinator.awaits_schema)?;
        require(setup.allows(Rule::SkipFencedRetries, !write.delta.reaches_below(coordinator.seal.fenced)))?;
        let envelope = Envelope::of(setup, self, write.coordinator);
        self.state_message = Some(StateMessage { envelope, state: write.delta });
        Some(())
    }
}
