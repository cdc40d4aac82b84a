//! The quorum rule: a set of logs has all quorum writes unless the missing logs are a quorum of some range.
//!
//! That must hold for the present replicas, and for the former ones until their writes are read. A node refuses the writes of
//! former replicas once it knows of the move. So they are *settled* when enough of their logs were read past that moment.

use super::{
    mutant::{Mutant, planted},
    places::Standing,
};
use crate::limits;
use kula_placement::{Pool, ReplicaSets};
use kula_storage::engine::LogPlace;
use kula_types::{NodeId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// A time for each log that has one.
pub(super) type Times = BTreeMap<NodeId, Timestamp>;

/// The logs that are followed.
pub(super) type Readings = BTreeMap<NodeId, Reading>;

/// The knowledge of one log that ends with the connection.
#[derive(Clone, Copy, Default)]
pub(super) struct Reading {
    pub read: Extent,
    /// The log's head at some time, and what is read when the feed gets there.
    pub sample: Option<(LogPlace, Extent)>,
    /// The extent that was read under a ring which the feed does not know yet, and in which a write may have other replicas.
    early: Option<Extent>,
    pub has_guests: bool,
}

/// The writes of a log that were sent to the consumer, or lie in a hole.
#[derive(Clone, Copy, Default)]
pub(super) struct Extent {
    /// The extent has all writes that the node acknowledged before this time.
    pub until: Option<Timestamp>,
    /// The latest such time at which it kept no write for another replica.
    pub clear_until: Option<Timestamp>,
    /// The extent has all writes that the node took for sets of replicas from before this ring version.
    pub settled: u64,
    /// The node's ring after the read.
    pub ring_version: u64,
}

/// The promise of a mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Completeness {
    pub until: Timestamp,
    /// Whether it holds for writes at any level, and not only for quorum writes.
    pub is_of_all: bool,
}

/// The sets of nodes whose quorums may have unread writes of a keyspace.
#[derive(Default)]
pub(super) struct Quorums {
    pub present: ReplicaSets,
    pub former: Vec<Pool>,
    /// Whether `former` is one pool of all nodes, because the ring does not remember the former replicas.
    pub counts_members: bool,
}

impl Reading {
    /// Counts an extent as read, at once or when the feed has its ring.
    pub fn reach(&mut self, extent: Extent, ring_version: u64) {
        if extent.ring_version > ring_version {
            // The earliest ring is kept, so that marks advance although the feed is always a ring behind.
            self.early = self.early.filter(|early| early.ring_version < extent.ring_version).or(Some(extent));
            return;
        }
        self.read = Extent {
            until: self.read.until.max(extent.until),
            clear_until: self.read.clear_until.max(extent.clear_until),
            settled: self.read.settled.max(extent.settled),
            ring_version,
        };
    }

    pub fn follow(&mut self, ring_version: u64) {
        self.early.take().into_iter().for_each(|early| self.reach(early, ring_version));
    }
}

impl Quorums {
    pub fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.present.nodes().iter().copied().chain(self.former.iter().flat_map(Pool::nodes))
    }

    /// Whether the logs that have no hole and are read meet every quorum. With `of`, only those of that node's ranges count.
    pub fn are_met(
        &self,
        standing: &Standing,
        readings: &Readings,
        of: Option<NodeId>,
        is_read: &dyn Fn(NodeId) -> bool,
    ) -> bool {
        let mut pools = self.former.iter().filter(|pool| of.is_none_or(|of| pool.nodes().any(|node| node == of)));
        self.present.meet_quorums(of, &|node| !standing.holes.contains_key(&node) && is_read(node))
            && pools.all(|pool| is_pool_met(pool, standing, readings, is_read))
    }

    /// The latest time up to which all logs were read, or else enough of them for every quorum. The time of all logs is
    /// used only if it is no earlier than `least`.
    pub fn latest(
        &self,
        standing: &Standing,
        readings: &Readings,
        times: &Times,
        least: Option<Timestamp>,
    ) -> Option<Completeness> {
        let sorted = Vec::from_iter(BTreeSet::from_iter(times.values().copied()));
        let is_met = |time: &Timestamp| self.are_met(standing, readings, None, &|node| times.get(&node) >= Some(time));
        let of_quorum = sorted[sorted.partition_point(is_met).checked_sub(1)?];
        let least = least.max(Some(of_quorum.saturating_sub(limits::LAG_OF_ALL_MAX)));
        let is_of_all = standing.holes.is_empty() && times.len() == readings.len() && Some(sorted[0]) >= least;
        Some(Completeness { until: if is_of_all { sorted[0] } else { of_quorum }, is_of_all })
    }

    /// Forgets the former replicas and the holes whose quorum writes were all sent. `proven` is the time of the last mark.
    pub fn forget_covered(
        &mut self,
        standing: &mut Standing,
        readings: &Readings,
        ring_version: u64,
        proven: Option<Timestamp>,
        now: Timestamp,
    ) {
        let is_past =
            |time: Timestamp, until: Option<Timestamp>| until >= Some(time.saturating_add(limits::WRITE_SPAN));
        standing.lower.take_if(|(_, ended)| is_past(*ended, proven));
        if let Some((version, _)) = standing.settling.take_if(|(_, seen)| is_past(*seen, proven)) {
            standing.settled = standing.settled.max(version);
        }
        self.former.retain(|pool| pool.until > standing.settled && !is_pool_met(pool, standing, readings, &|_| false));
        match self.former.iter().map(|pool| pool.until).min() {
            None => (standing.settled, standing.settling, self.counts_members) = (ring_version, None, false),
            Some(until) => {
                standing.settled = if self.counts_members { standing.settled } else { until - 1 };
                standing.settling.get_or_insert((ring_version, now));
            }
        }
        let is_covered = |node: NodeId, ended: Timestamp| {
            if planted(Mutant::HoleForgottenAtOnce) {
                return true;
            }
            if planted(Mutant::HoleNeverForgotten) {
                return false;
            }
            if standing.is_sloppy {
                return is_past(ended, proven);
            }
            let is_read = |other| readings.get(&other).is_some_and(|reading| is_past(ended, reading.read.until));
            // A member without ranges may get some while a write in its hole is still under way.
            (!readings.contains_key(&node) || is_past(ended, Some(now)))
                && self.are_met(standing, readings, Some(node), &is_read)
        };
        let open = standing.holes.iter().filter(|(node, ended)| !ended.is_some_and(|ended| is_covered(**node, ended)));
        standing.holes = open.map(|(node, ended)| (*node, *ended)).collect();
    }
}

/// A node that is not followed has left. Without a hole its writes were all sent.
fn is_pool_met(pool: &Pool, standing: &Standing, readings: &Readings, is_read: &dyn Fn(NodeId) -> bool) -> bool {
    let is_settled = |reading: &Reading| {
        if planted(Mutant::FormerReplicasNeverSettle) {
            return false;
        }
        // A fallback delivers its writes under any later ring.
        !standing.is_sloppy && reading.read.settled >= pool.until
    };
    pool.meets_quorums(&|node| {
        !standing.holes.contains_key(&node) && (is_read(node) || readings.get(&node).is_none_or(is_settled))
    })
}
