//! The part of a feed's progress that its cursor holds, in both versions (`docs/format/cursor.md`).

use kula_storage::engine::ChangesFrom;
use kula_types::{Name, NodeId, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Places {
    /// The ring whose members `logs` has.
    pub(super) ring_version: u64,
    pub(super) logs: BTreeMap<NodeId, Place>,
    /// Whether `logs` has all members of that ring, so that any other log is that of a new node.
    pub(super) follows_all: bool,
    /// The standing of each group of keyspaces. An empty set of names means all keyspaces.
    pub(super) standings: BTreeMap<BTreeSet<Name>, Standing>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Place {
    pub from: ChangesFrom,
    /// The transfer in which the node leaves, if its log was read to its very end.
    pub finished: Option<u64>,
}

/// The facts about the unread writes of a keyspace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Standing {
    /// The nodes whose logs lack unread writes, each with a time after those. None while the feed has no place in the log.
    pub holes: BTreeMap<NodeId, Option<Timestamp>>,
    /// The first ring whose replicas may have unread quorum writes.
    pub settled: u64,
    /// A later ring, and a time at which it was in force.
    pub settling: Option<(u64, Timestamp)>,
    /// The number of logs that any range can do without. It is used only where the former replicas are unknown.
    pub tolerance: u32,
    /// A lower tolerance that held for writes which may be unread, and a time after those.
    pub lower: Option<(u32, Timestamp)>,
    /// Whether unread writes may be sloppy ones.
    pub is_sloppy: bool,
    /// A time before which no unread quorum write was acknowledged.
    pub whole_until: Option<Timestamp>,
}

/// The form of cluster format 5, which has all members and one standing. It is only read.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct PlacesV1 {
    ring_version: u64,
    logs: BTreeMap<NodeId, Place>,
    holes: BTreeMap<NodeId, Option<Timestamp>>,
    tolerance: u32,
    lower: Option<(u32, Timestamp)>,
    is_sloppy: bool,
}

impl Places {
    pub fn ring_version(&self) -> u64 {
        self.ring_version
    }
}

impl Place {
    pub fn at(from: ChangesFrom) -> Place {
        Place { from, finished: None }
    }
}

impl Standing {
    /// The standing of a keyspace that has no unread write from before this ring and this time.
    pub fn new(settled: u64, whole_until: Option<Timestamp>) -> Standing {
        let (holes, tolerance) = (BTreeMap::new(), u32::MAX);
        Standing { holes, settled, settling: None, tolerance, lower: None, is_sloppy: false, whole_until }
    }

    /// `between` are the tolerances that held since the last call.
    pub fn set_tolerance(&mut self, tolerance: u32, between: impl Iterator<Item = u32>, now: Timestamp) {
        let lowest = between.fold(std::mem::replace(&mut self.tolerance, tolerance), u32::min);
        if lowest < tolerance {
            self.lower = Some((self.lowest_tolerance().min(lowest), now));
        }
    }

    pub fn lowest_tolerance(&self) -> u32 {
        self.lower.map_or(self.tolerance, |(lower, _)| lower.min(self.tolerance))
    }
}

impl From<PlacesV1> for Places {
    fn from(PlacesV1 { ring_version, logs, holes, tolerance, lower, is_sloppy }: PlacesV1) -> Places {
        // The cursor does not tell how far its consumer lagged, so the unread writes may be those of any ring.
        let standing = Standing { holes, tolerance, lower, is_sloppy, ..Standing::new(1, None) };
        Places { ring_version, logs, follows_all: true, standings: [(BTreeSet::new(), standing)].into() }
    }
}
