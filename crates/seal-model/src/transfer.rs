//! A change of owners (`docs/mechanism/streaming.md`): C and N exchange their places.
//!
//! All nodes see a new ring at once. Rings that arrive late are the subject of `crates/streaming/src/model.rs`.

use crate::{
    cell::Cell,
    node::{NodeId, NodeSet},
    rule::Rule,
    world::{Setup, World, require},
};

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Ring {
    /// Rises when a transfer begins, and again when it ends.
    pub version: u8,
    /// The nodes that reads ask. During a transfer these are the old owners.
    pub owners: NodeSet,
    pub transfer: Option<Transfer>,
}

/// The phase `Both`.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub struct Transfer {
    from: NodeId,
    to: NodeId,
    has_arrived: bool,
}

impl Default for Ring {
    fn default() -> Ring {
        Ring { version: 0, owners: NodeSet::from_iter([NodeId::A, NodeId::B, NodeId::C]), transfer: None }
    }
}

impl Ring {
    /// The owners after the transfer that is under way.
    pub fn next_owners(&self) -> NodeSet {
        self.transfer.map_or(self.owners, |transfer| self.owners.without(transfer.from).with(transfer.to))
    }

    pub fn takes_writes(&self, node: NodeId) -> bool {
        self.owners.contains(node) || self.next_owners().contains(node)
    }
}

impl World {
    /// No round holds a transfer up: the round fails instead, unless it is confirmed.
    pub(crate) fn begin_transfer(&mut self, setup: &Setup) -> Option<()> {
        require(self.ring.transfer.is_none() && self.ring.version < 2 * setup.scenario.transfers)?;
        let (from, to) =
            if self.ring.owners.contains(NodeId::C) { (NodeId::C, NodeId::N) } else { (NodeId::N, NodeId::C) };
        let may_have_fence = self[to].seal.fenced > 0 || self[to].awaits_schema;
        require(setup.allows(Rule::EmptyBeforeTransfer, !may_have_fence || self[to].stored == Cell::default()))?;
        if setup.scenario.is_n_joining && self.ring.version == 0 {
            self[NodeId::N].awaits_schema = true;
        }
        self.ring.transfer = Some(Transfer { from, to, has_arrived: false });
        self.ring.version += 1;
        Some(())
    }

    /// The new owner joins the old owner's data into whatever it still has, under any seal.
    pub(crate) fn stream(&mut self, setup: &Setup) -> Option<()> {
        let transfer = self.ring.transfer.filter(|transfer| !transfer.has_arrived)?;
        require(self[transfer.from].is_whole() && !self.has_queued(transfer.from))?;
        self.store(transfer.to, self.view(setup, transfer.from));
        self.ring.transfer = Some(Transfer { has_arrived: true, ..transfer });
        Some(())
    }

    pub(crate) fn finish_transfer(&mut self) -> Option<()> {
        require(self.ring.transfer?.has_arrived)?;
        self.ring = Ring { version: self.ring.version + 1, owners: self.ring.next_owners(), transfer: None };
        Some(())
    }

    /// The new owner keeps what has arrived.
    pub(crate) fn abort_transfer(&mut self) -> Option<()> {
        self.ring.transfer.take()?;
        self.ring.version += 1;
        Some(())
    }

    /// SSTables are rewritten one by one, in the worst order: the tombstones go first, and the values with the next call.
    pub(crate) fn clean_up(&mut self, node: NodeId) -> Option<()> {
        require(!self.ring.takes_writes(node))?;
        let stored = self[node].stored;
        let values = stored.without_tombstones(stored);
        self[node].stored = if values == stored { Cell::default() } else { values };
        self[node].healing = None;
        Some(())
    }
}
