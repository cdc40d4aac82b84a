//! A node's storage: purging, the loss of data, and healing.

use crate::{
    cell::Cell,
    hint::Hint,
    node::{NodeId, NodeSet, QUORUM},
    rule::Rule,
    scenario::Level,
    seal::{Epoch, Seal},
    world::{Setup, World, require},
};

/// The node notices each of these faults.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// The disk is empty: no data, no hints, no seal.
    Lost,
    /// The disk is as it was after the prelude: data, hints, guests and seal.
    Restored,
    /// The blocks with the tombstones are damaged. The values that these hid remain, and so does the seal.
    Damaged,
}

/// The tombstones of `cell` that a seal lets go.
fn purgeable(setup: &Setup, cell: Cell, sealed: Epoch) -> Cell {
    let is_kept = setup.obeys(Rule::KeepCellWithLaterDots) && cell.has_later_dots(sealed);
    if is_kept { Cell::default() } else { cell.tombstones_below(sealed) }
}

/// `cell` without the tombstones that a seal lets go, and without all that these hide.
pub fn purge(setup: &Setup, cell: Cell, sealed: Epoch) -> Cell {
    cell.compacted().without_tombstones(purgeable(setup, cell, sealed))
}

impl World {
    pub(crate) fn store(&mut self, node: NodeId, data: Cell) {
        self[node].stored = self[node].stored.join(data);
    }

    /// The cell as reads, comparisons and transfers get it: purged as soon as the node has the seal.
    pub(crate) fn view(&self, setup: &Setup, node: NodeId) -> Cell {
        purge(setup, self[node].stored, self[node].seal.sealed)
    }

    /// Remembers, for the invariants, what whole owners purge now.
    pub(crate) fn note_purged(&mut self, setup: &Setup) {
        for owner in self.whole_owners().iter() {
            let tombstones = purgeable(setup, self[owner].stored.compacted(), self[owner].seal.sealed);
            self.purged = self.purged.join(tombstones);
        }
    }

    /// A merge drops tombstones from disk. From then on nothing hides a late copy of their values.
    pub(crate) fn merge(&mut self, setup: &Setup, node: NodeId) -> Option<()> {
        let stored = self[node].stored;
        let tombstones = purgeable(setup, stored, self[node].seal.sealed);
        require(tombstones != Cell::default() && setup.allows(Rule::FlushBeforeDrop, !self.has_queued(node)))?;
        let merged = if setup.obeys(Rule::MergeAllOlderData) { stored.compacted() } else { stored };
        self[node].stored = merged.without_tombstones(tombstones);
        Some(())
    }

    pub(crate) fn fail(&mut self, setup: &Setup, node: NodeId, fault: Fault) -> Option<()> {
        require(!self.has_had_fault)?;
        self.has_had_fault = true;
        match fault {
            Fault::Lost => self.go_back(node, &World::default()),
            Fault::Restored => self.go_back(node, &setup.backup),
            Fault::Damaged => self[node].stored = self[node].stored.without_tombstones(self[node].stored),
        }
        self[node].healing = self.ring.takes_writes(node).then(NodeSet::default);
        self.round.iter_mut().for_each(|round| round.reincarnated = round.reincarnated.with(node));
        for (write, plan) in self.writes.iter_mut().zip(&setup.scenario.writes) {
            let Some(write) = write else { continue };
            // A write at `Any` may have had its only copy here, and healing waits out the requests that this node answered.
            write.is_acknowledged &= plan.level == Level::Quorum;
            write.request.iter_mut().for_each(|request| request.acks = request.acks.without(node));
        }
        Some(())
    }

    /// The process is killed, and starts again on its own directory. Its requests end, and a write that waited for the log is lost.
    pub(crate) fn restart(&mut self, setup: &Setup, node: NodeId) -> Option<()> {
        for write in self.writes.iter_mut().flatten().filter(|write| write.coordinator == node) {
            write.request = None;
        }
        self.read.take_if(|read| read.coordinator == node);
        self.queued.take_if(|queued| queued.node == node);
        if !setup.obeys(Rule::KeepCounterOnlyIfDurable) && self.round.is_some() && !self.has_had_fault {
            self.has_had_fault = true;
            self[node].stored = setup.backup[node].stored;
            // Such a log promises nothing about a single acknowledgement.
            for write in self.writes.iter_mut().flatten() {
                write.is_acknowledged = false;
                write.request = None;
            }
        }
        Some(())
    }

    /// The node starts again, on the directory that it had in `past`.
    fn go_back(&mut self, node: NodeId, past: &World) {
        let ring_version = self.ring.version;
        for (write, past) in self.writes.iter_mut().zip(past.writes) {
            let Some(write) = write.as_mut().filter(|write| write.coordinator == node) else { continue };
            write.request = None;
            write.is_guest = past.is_some_and(|past| past.is_guest);
            if past.is_some_and(|past| past.hint == Some(Hint::Kept)) {
                write.hint = Some(Hint::Kept);
            } else if write.hint == Some(Hint::Kept) {
                write.hint = Some(Hint::Gone { ring_version });
            }
        }
        self.read.take_if(|read| read.coordinator == node);
        self.queued.take_if(|queued| queued.node == node);
        self[node] = past[node];
        self[node].awaits_schema = true;
    }

    /// An incomplete node pulls the range from one whole owner.
    pub(crate) fn pull(&mut self, setup: &Setup, node: NodeId, source: NodeId) -> Option<()> {
        let sources = self[node].healing?.with(source);
        require(self.whole_owners().contains(source) && !self[node].awaits_schema)?;
        let Seal { fenced, sealed, .. } = self[node].seal;
        let has_same_seal = fenced == self[source].seal.fenced && sealed == self[source].seal.sealed;
        require(setup.allows(Rule::PullUnderSameSeal, has_same_seal))?;
        let whole = self.view(setup, source);
        if setup.obeys(Rule::DeleteStaleValues) {
            self.store(node, self.view(setup, node).tombstones_for_stale(whole, sealed));
        }
        self.store(node, whole);
        let is_whole = setup.allows(Rule::PullFromQuorum, sources.count() >= QUORUM);
        self[node].healing = (!is_whole).then_some(sources);
        Some(())
    }
}
