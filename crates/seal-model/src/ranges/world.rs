//! The state of the range on four nodes.

use super::{
    drain::Coordinator,
    requests::{LateState, Read},
    round::Round,
    scenario::{Rule, Setup},
    transfer::Ring,
};
use crate::{
    cell::Epoch,
    cell::{Cell, Stamp, Stamps},
    node::{NODE_COUNT, NODES, NodeId, NodeSet},
};
use std::{fmt, ops};

/// The range's seal. The owners learn `opened` in the action that publishes `fenced`.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub(super) struct Seal {
    pub fenced: Epoch,
    pub sealed: Epoch,
}

impl Seal {
    pub fn join(self, other: Seal) -> Seal {
        Seal { fenced: self.fenced.max(other.fenced), sealed: self.sealed.max(other.sealed) }
    }
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct Node {
    pub(super) seal: Seal,
    /// The highest horizon whose fence has waited for this node to know that it is opened.
    pub(super) opened: Epoch,
    pub(super) ring: Ring,
    pub(super) stored: Cell,
    /// The data that comparisons hash, in a scenario with snapshots.
    pub(super) snapshot: Option<Cell>,
    /// While the range is incomplete: the owners that it has been pulled from.
    pub(super) healing: Option<NodeSet>,
    /// Whether ring and schema have gone back, and are not confirmed yet.
    pub(super) is_restored: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) struct Write {
    pub epoch: Epoch,
    pub delta: Cell,
    /// The dots that the client has seen. A watermark may cover more.
    pub replaces: Stamps,
}

#[derive(Clone, Copy, PartialEq, Eq, Hash, Default)]
pub struct World {
    pub(super) nodes: [Node; NODE_COUNT],
    /// The latest ring that was decided.
    pub(super) ring: Ring,
    pub(super) moves_begun: u8,
    /// The sources that the receivers have copied in this phase.
    pub(super) copied: NodeSet,
    /// The join of all that leaders have published.
    pub(super) published: Seal,
    pub(super) rounds: [Option<Round>; 2],
    pub(super) rounds_begun: u8,
    pub(super) writes: [Option<Write>; 3],
    pub(super) read: Option<Read>,
    pub(super) late_state: Option<LateState>,
    /// Data that a replica has admitted and its storage does not have yet.
    pub(super) queued: Option<(NodeId, Cell)>,
    pub(super) coordinator: Coordinator,
    pub(super) has_had_fault: bool,
    /// The latest round that C knew as opened at its fault.
    pub(super) spent: Epoch,
    /// The values that were acknowledged at `ONE`. Only the invariants read this and the following fields.
    pub(super) acknowledged: Stamps,
    /// All tombstones that a whole owner has purged.
    pub(super) purged: Cell,
    pub(super) has_read_deleted: bool,
}

impl World {
    pub(super) fn first(setup: &Setup) -> World {
        let ring = Ring::first(setup);
        let mut world = World { ring, nodes: [Node { ring, ..Node::default() }; NODE_COUNT], ..World::default() };
        if setup.scenario.starts_with_value {
            let delta = Cell { puts: Stamps::of(Stamp { epoch: 0, write: 0 }), ..Cell::default() };
            world.writes[0] = Some(Write { epoch: 0, delta, replaces: Stamps::default() });
            world.acknowledged = delta.puts;
            ring.owners.iter().for_each(|owner| world[owner].stored = delta);
        }
        world
    }

    pub(super) fn is_whole(&self, node: NodeId) -> bool {
        self[node].healing.is_none()
    }

    pub(super) fn whole_owners(&self) -> NodeSet {
        self.ring.sources().iter().filter(|owner| self.is_whole(*owner)).collect()
    }

    /// Joins data into a node's own, and drops what its seal lets go.
    pub(super) fn store(&mut self, setup: &Setup, node: NodeId, data: Cell) {
        let joined = self[node].stored.join(data);
        let stored = joined.compacted();
        let sealed = setup.by_token(Rule::PurgeByToken, self[node].seal.sealed);
        let is_kept = setup.obeys(Rule::KeepCellWithLaterDots) && stored.has_later_dots(sealed);
        let purged = if is_kept { Cell::default() } else { stored.tombstones_below(sealed) };
        self[node].stored =
            if setup.obeys(Rule::MergeAllOlderData) { stored } else { joined }.without_tombstones(purged);
        if self.ring.sources().contains(node) && self.is_whole(node) {
            self.purged = self.purged.join(purged);
        }
    }

    /// With slow storage, the first data that a replica admits waits. Its sender gets no acknowledgement.
    pub(super) fn admit(&mut self, setup: &Setup, node: NodeId, data: Cell) -> bool {
        let waits = setup.scenario.has_slow_storage && self.queued.is_none();
        if waits {
            self.queued = Some((node, data));
        } else {
            self.store(setup, node, data);
        }
        !waits
    }

    pub(super) fn has_queued(&self, node: NodeId) -> bool {
        self.queued.is_some_and(|(at, _)| at == node)
    }

    pub(super) fn store_queued(&mut self, setup: &Setup) -> Option<()> {
        self.queued.take().map(|(node, data)| self.store(setup, node, data))
    }

    pub(super) fn learn(&mut self, setup: &Setup, node: NodeId, seal: Seal) {
        if setup.obeys(Rule::FlushBeforeDrop) && seal.sealed > self[node].seal.sealed && self.has_queued(node) {
            self.store_queued(setup);
        }
        self[node].seal = self[node].seal.join(seal);
        self.store(setup, node, Cell::default());
    }

    /// Whether two nodes pass each other's check of ring and seal, as the two sides of a comparison must.
    pub(super) fn have_same_scope(&self, one: NodeId, other: NodeId) -> bool {
        self[one].seal == self[other].seal && self[one].ring.since == self[other].ring.since
    }
}

impl ops::Index<NodeId> for World {
    type Output = Node;
    fn index(&self, node: NodeId) -> &Node {
        &self.nodes[node as usize]
    }
}

impl ops::IndexMut<NodeId> for World {
    fn index_mut(&mut self, node: NodeId) -> &mut Node {
        &mut self.nodes[node as usize]
    }
}

/// One line of a trace: the owners, then each node with its ring's version, its seal and what it stores.
impl fmt::Display for World {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        write!(f, "{:?}", self.ring.owners)?;
        NODES.into_iter().try_for_each(|id| {
            let Node { seal: Seal { fenced, sealed }, ring, stored, .. } = self[id];
            let incomplete = if self.is_whole(id) { "" } else { " incomplete" };
            write!(f, "  {id:?} ring {} {fenced}/{fenced}/{sealed} {stored}{incomplete}", ring.version)
        })
    }
}
