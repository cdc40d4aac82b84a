//! Hints and guests (`docs/mechanism/hints.md`). A write has at most one of each, and its coordinator keeps them.

use crate::{
    cell::Cell,
    node::{NodeId, NodeSet},
    rule::Rule,
    world::{Setup, World, require},
    write::Write,
};

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum Hint {
    /// The hint is on disk, and is sent again and again.
    Kept,
    /// The hint was delivered or lost. Copies that were sent under this version of the ring can still arrive.
    Gone { ring_version: u8 },
}

impl World {
    /// The coordinator keeps a hint for an owner that did not answer. It cannot know whether that owner would refuse.
    pub(crate) fn store_hint(&mut self, write: u8) -> Option<()> {
        let write = self.write_mut(write)?;
        require(write.request.is_some() && write.hint.is_none())?;
        write.hint = Some(Hint::Kept);
        Some(())
    }

    /// A guest is a hint that reads see, and that counts as an acknowledgement. It may arrive after its request has ended.
    pub(crate) fn store_guest(&mut self, setup: &Setup, write: u8) -> Option<()> {
        let keeper = setup.plan(write).coordinator;
        require(self.is_serving(setup, keeper))?;
        let opened = self[keeper].seal.opened;
        let write = self.write_mut(write)?;
        require(write.hint.is_none())?;
        require(setup.allows(Rule::RefuseGuests, !write.delta.reaches_below(opened)))?;
        write.hint = Some(Hint::Kept);
        write.is_guest = true;
        write.is_acknowledged |= write.request.is_some();
        Some(())
    }

    /// The hint is delivered and acknowledged.
    pub(crate) fn hand_off(&mut self, setup: &Setup, write: u8) -> Option<()> {
        require(self.write(write)?.hint == Some(Hint::Kept))?;
        for target in self.hint_targets(setup, write)?.iter() {
            self.store(target, self.admit_hint(setup, write, target)?);
        }
        self.write_mut(write)?.hint = Some(Hint::Gone { ring_version: self.ring.version });
        Some(())
    }

    pub(crate) fn drop_guest(&mut self, write: u8) -> Option<()> {
        let write = self.write_mut(write).filter(|write| write.hint != Some(Hint::Kept))?;
        write.is_guest = false;
        Some(())
    }

    /// The owner that the hint is for. If that one hands the key over, or has done so, the new owners get the hint too.
    pub(crate) fn hint_targets(&self, setup: &Setup, write: u8) -> Option<NodeSet> {
        let target = setup.plan(write).hint_for?;
        let targets =
            if self.ring.next_owners().contains(target) { NodeSet::default() } else { self.ring.next_owners() };
        Some(if self.ring.takes_writes(target) { targets.with(target) } else { targets })
    }

    /// The ring's version in the latest copy of a write's hint; `None` if there never was a hint.
    pub(crate) fn hint_ring_version(&self, write: &Write) -> Option<u8> {
        match write.hint? {
            Hint::Kept => Some(self.ring.version),
            Hint::Gone { ring_version } => Some(ring_version),
        }
    }

    /// The guests that a read gets from a node.
    pub(crate) fn shown_guests(&self, setup: &Setup, node: NodeId) -> Cell {
        let guests = self.writes_of(node).filter(|write| write.is_guest).map(|write| write.delta);
        guests
            .filter(|guest| setup.allows(Rule::HideFencedGuests, !self.is_fenced(node, *guest)))
            .fold(Cell::default(), Cell::join)
    }

    pub(crate) fn keeps_hint(&self, node: NodeId) -> bool {
        self.writes_of(node).any(|write| write.hint == Some(Hint::Kept))
    }

    /// The content of a node's guest tables.
    pub(crate) fn guests(&self, node: NodeId) -> Cell {
        self.writes_of(node).filter(|write| write.is_guest).map(|write| write.delta).fold(Cell::default(), Cell::join)
    }
}
