//! The writes, reads and repairs of coordinators that take part in no round.
//!
//! A read begins with the latest seal that was published. A coordinator that knows less is only refused more often.

use super::{
    scenario::{Change, Rule, Setup},
    transfer::Ring,
    world::{Seal, World, Write},
};
use crate::{
    cell::Epoch,
    cell::{Cell, Stamp, Stamps},
    node::{NodeId, NodeSet},
    search::require,
};

/// A quorum read that has its first answer.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Read {
    ring: Ring,
    sealed: Epoch,
    answered: NodeSet,
    joined: Cell,
    /// The tombstones that a quorum had, or that were purged, when the read began.
    deleted: Cell,
}

/// Stored data on its way to any node, where it may arrive at any time and again.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct LateState {
    pub state: Cell,
    /// The value of `since` in the sender's ring.
    pub since: u8,
    /// The seal's version from before the read; None for a streamed page.
    pub version: Option<u8>,
}

impl World {
    fn takes_writes(&self, setup: &Setup, node: NodeId) -> bool {
        self[node].ring.serves(node) && setup.allows(Rule::ConfirmSchema, !self[node].is_restored)
    }

    /// A write or its hint reaches a node, under whatever ring that node has. The first arrival fixes its epoch.
    pub(super) fn write(&mut self, setup: &Setup, stamp: Stamp, node: NodeId) -> Option<()> {
        require(self.takes_writes(setup, node) && stamp.epoch <= self.published.fenced)?;
        require(stamp.epoch >= setup.by_token(Rule::FenceByToken, self[node].seal.fenced))?;
        let place = usize::from(stamp.write);
        let write = self.writes[place].or_else(|| self.new_write(setup, stamp, node))?;
        require(write.epoch == stamp.epoch)?;
        self.writes[place] = Some(write);
        let is_stored = self.admit(setup, node, write.delta);
        if is_stored && self[node].ring.sets().iter().all(|set| set.contains(node)) && !self.ring.lost.contains(node) {
            self.acknowledged = self.acknowledged | write.delta.shown();
        }
        Some(())
    }

    fn new_write(&self, setup: &Setup, stamp: Stamp, node: NodeId) -> Option<Write> {
        let (own, mut delta, mut replaces) = (Stamps::of(stamp), Cell::default(), Stamps::default());
        match setup.scenario.writes[usize::from(stamp.write)] {
            Change::Put => delta.puts = own,
            Change::Delete => delta.floors = own,
            Change::Sibling => delta.siblings = own,
            Change::Remove => {
                require(self.whole_owners().contains(node))?;
                replaces = self[node].stored.siblings;
                (delta.floors, delta.dead) = (self[node].stored.puts, replaces | own);
            }
            Change::Replace => {
                require(self.whole_owners().contains(node))?;
                let epochs = 0..setup.by_token(Rule::WatermarkByToken, self.published.sealed);
                let covered = epochs.flat_map(|epoch| (0..stamp.write).map(move |write| Stamp { epoch, write }));
                replaces = self[node].stored.siblings;
                (delta.siblings, delta.dead) = (own, covered.fold(replaces, |dead, stamp| dead | Stamps::of(stamp)));
            }
        }
        Some(Write { epoch: stamp.epoch, delta, replaces })
    }

    /// A node answers the read, or gives the first answer to a new one.
    pub(super) fn answer(&mut self, setup: &Setup, node: NodeId) -> Option<()> {
        let own = self[node];
        require(own.ring.serves(node) && self.is_whole(node))?;
        let mut read = self.read.take().unwrap_or_else(|| self.new_read(setup, own.ring));
        require(own.ring.since == read.ring.since && !read.answered.contains(node))?;
        require(setup.allows(Rule::TellHigherSeal, own.seal.sealed <= read.sealed))?;
        (read.answered, read.joined) = (read.answered.with(node), read.joined.join(own.stored));
        if read.ring.is_quorum(|node| read.answered.contains(node)) {
            self.has_read_deleted = !read.joined.shown_despite(read.deleted).is_empty();
        } else {
            self.read = Some(read);
        }
        Some(())
    }

    fn new_read(&self, setup: &Setup, ring: Ring) -> Read {
        let sealed = setup.by_token(Rule::ReadByToken, self.published.sealed);
        let has = |node: NodeId, delta: &Cell| !(self[node].stored.floors & delta.floors).is_empty();
        let is_at_quorum =
            |delta: &Cell| self.ring.is_quorum(|node| has(node, delta) && !self.ring.lost.contains(node));
        let deltas = self.writes.iter().flatten().map(|write| write.delta);
        let deleted = deltas.filter(is_at_quorum).fold(self.purged, Cell::join);
        Read { ring, sealed, answered: NodeSet::default(), joined: Cell::default(), deleted }
    }

    /// A node's data is read for a read repair or for anti-entropy. The node may be a former owner that does not know it.
    pub(super) fn send_repair(&mut self, setup: &Setup, node: NodeId) -> Option<()> {
        let (ring, state) = (self[node].ring, self[node].stored);
        require(self.late_state.is_none() && ring.serves(node) && self.is_whole(node) && state != Cell::default())?;
        let [fenced, sealed] =
            [self.published.fenced, self.published.sealed].map(|epoch| setup.by_token(Rule::VersionByToken, epoch));
        let version = version_of(setup, Seal { fenced, sealed });
        self.late_state = Some(LateState { state, since: ring.since, version: Some(version) });
        Some(())
    }

    pub(super) fn deliver_state(&mut self, setup: &Setup, node: NodeId) -> Option<()> {
        let (LateState { state, since, version }, seal) = (self.late_state?, self[node].seal);
        let rule = if version.is_some() { Rule::RepairUnderOneRing } else { Rule::PageUnderOneRing };
        require(self.takes_writes(setup, node) && setup.allows(rule, since == self[node].ring.since))?;
        require(version.is_none_or(|known| known >= version_of(setup, seal)) || !state.reaches_below(seal.fenced))?;
        self.admit(setup, node, state);
        Some(())
    }
}

fn version_of(setup: &Setup, seal: Seal) -> u8 {
    let counted = |rule: Rule, epoch: Epoch| if setup.obeys(rule) { epoch } else { 0 };
    counted(Rule::VersionCountsFence, seal.fenced) + counted(Rule::VersionCountsSeal, seal.sealed)
}
