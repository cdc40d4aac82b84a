//! A feed's place in each log, and what that proves (`docs/mechanism/changes.md`).
//!
//! A quorum write is in the logs of more than half of its replicas. So a feed can do without half as many logs as there are
//! replicas, rounded down: its *tolerance*. A log that is merely unread holds the time of marks back. A log that has lost
//! unread records is a *hole*, and more holes than the tolerance are a gap.

use crate::{limits, verbs::PageFacts};
use kula_placement::{KeyspaceSettings, Mode, Ring};
use kula_storage::engine::{ChangesFrom, LogPlace};
use kula_types::{Name, NodeId, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The nodes whose logs a feed needs.
#[derive(Clone, Copy)]
pub struct Members<'a> {
    pub ring: &'a Ring,
    /// The keyspaces of the feed's tables. The one with the fewest replicas sets the tolerance.
    pub keyspaces: &'a [Name],
    /// The only data centre that counts.
    pub dc: Option<&'a str>,
}

/// The part of a feed's progress that its cursor holds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Places {
    /// The ring whose members `logs` has.
    ring_version: u64,
    logs: BTreeMap<NodeId, Place>,
    /// The nodes whose logs lack unread writes, each with a time after those. None while the feed has no place in the log.
    holes: BTreeMap<NodeId, Option<Timestamp>>,
    /// The tolerance under that ring.
    tolerance: u32,
    /// A lower tolerance that held for writes which may be unread, and a time after those.
    lower: Option<(u32, Timestamp)>,
    /// Whether unread writes may be sloppy ones.
    is_sloppy: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Place {
    from: ChangesFrom,
    /// The transfer in which the node leaves, if its log was read to its very end.
    finished: Option<u64>,
}

/// The knowledge of one log that ends with the connection.
#[derive(Clone, Copy, Default)]
struct Reading {
    /// Time before which every write that the node acknowledged was sent to the consumer, or lies in a hole.
    until: Option<Timestamp>,
    /// The log's head at some time, which becomes `until` when the feed gets there.
    sample: Option<(LogPlace, Timestamp)>,
    has_guests: bool,
}

/// The promise of a mark.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Completeness {
    pub until: Timestamp,
    /// Whether it holds for writes at any level, and not only for quorum writes.
    pub is_of_all: bool,
}

pub struct Progress {
    places: Places,
    readings: BTreeMap<NodeId, Reading>,
    /// The time since which the keyspace is known to be strict.
    strict_since: Option<Timestamp>,
    /// In a sloppy keyspace: a time at which no fallback kept a write, and when that was known. The replicas' logs must be read
    /// once more after that.
    without_guests: Option<(Completeness, Timestamp)>,
    proven: Option<Completeness>,
}

impl Places {
    pub fn ring_version(&self) -> u64 {
        self.ring_version
    }

    /// `lowest` is the lowest tolerance that held since the last call.
    fn set_tolerance(&mut self, tolerance: u32, lowest: u32, now: Timestamp) {
        self.tolerance = tolerance;
        if lowest < tolerance {
            self.lower = Some((self.lower.map_or(lowest, |(lower, _)| lower.min(lowest)), now));
        }
    }
}

impl Members<'_> {
    fn tolerance(&self) -> u32 {
        self.settings().filter_map(|settings| self.ring.fewest_copies(settings, self.dc)).min().unwrap_or(0) / 2
    }

    fn settings(&self) -> impl Iterator<Item = &KeyspaceSettings> {
        self.keyspaces.iter().filter_map(|name| self.ring.settings(name))
    }

    fn has_dc(&self, dc: &str) -> bool {
        self.dc.is_none_or(|only| only == dc)
    }
}

impl Progress {
    /// The progress of a new feed, which has no place in any log yet.
    pub fn new(members: Members<'_>) -> Progress {
        let nodes = || members.ring.nodes.iter().filter(|node| members.has_dc(&node.dc)).map(|node| node.id);
        Progress::resume(Places {
            ring_version: members.ring.version,
            logs: nodes().map(|node| (node, Place { from: ChangesFrom::End, finished: None })).collect(),
            holes: nodes().map(|node| (node, None)).collect(),
            tolerance: members.tolerance(),
            lower: None,
            is_sloppy: false,
        })
    }

    pub fn resume(places: Places) -> Progress {
        Progress { places, readings: BTreeMap::new(), strict_since: None, without_guests: None, proven: None }
    }

    pub fn places(&self) -> &Places {
        &self.places
    }

    /// The logs that are followed, each with the start of its next page.
    pub fn logs(&self) -> impl Iterator<Item = (NodeId, ChangesFrom)> {
        self.places.logs.iter().map(|(node, place)| (*node, place.from))
    }

    pub fn finished(&self) -> impl Iterator<Item = NodeId> {
        self.places.logs.iter().filter(|(_, place)| place.finished.is_some()).map(|(node, _)| *node)
    }

    pub fn holes(&self) -> impl Iterator<Item = NodeId> {
        self.places.holes.keys().copied()
    }

    /// Whether the holes could hide a quorum write.
    pub fn has_gap(&self) -> bool {
        self.places.holes.len() > self.tolerance()
    }

    /// Whether unread writes may have had fewer replicas than new ones have.
    pub fn had_fewer_replicas(&self) -> bool {
        self.places.lower.is_some_and(|(lower, _)| lower < self.places.tolerance)
    }

    pub fn has_guests(&self) -> bool {
        self.places.is_sloppy && self.readings.values().any(|reading| reading.has_guests)
    }

    /// Whether a log was read up to this time.
    pub fn is_read(&self, node: NodeId, until: Timestamp) -> bool {
        self.readings.get(&node).is_some_and(|reading| reading.until >= Some(until))
    }

    fn tolerance(&self) -> usize {
        self.places.lower.map_or(u32::MAX, |(lower, _)| lower).min(self.places.tolerance) as usize
    }

    /// Takes a place that a node gave before the feed was opened, so that nothing is missing before it.
    pub fn begin_at(&mut self, node: NodeId, head: LogPlace) {
        self.places.holes.remove(&node);
        self.places.logs.insert(node, Place { from: ChangesFrom::After(head), finished: None });
    }

    /// Follows the members of a ring. Returns false if the ring has forgotten who left since the cursor.
    pub fn follow(&mut self, members: Members<'_>, now: Timestamp) -> bool {
        let (ring, places) = (members.ring, &mut self.places);
        let is_sloppy = members.settings().any(|settings| settings.mode == Mode::Sloppy);
        places.is_sloppy |= is_sloppy;
        self.strict_since = self.strict_since.or(Some(now)).filter(|_| !is_sloppy);
        if ring.version <= places.ring_version {
            return true;
        }
        let Some(turnovers) = ring.history().since(places.ring_version) else { return false };
        let new = Place { from: ChangesFrom::Beginning, finished: None };
        let mut lowest = places.tolerance;
        for turnover in turnovers {
            let copies = members.keyspaces.iter().filter_map(|name| turnover.copies.get(name));
            lowest = copies.fold(lowest, |lowest, copies| lowest.min(copies / 2));
            for (node, dc) in &turnover.left {
                if members.has_dc(dc) {
                    places.logs.entry(*node).or_insert(new);
                }
                // A node that has only moved to another data centre still has its log.
                let is_gone = ring.node(*node).is_none();
                let Some(place) = places.logs.get(node).filter(|_| is_gone) else { continue };
                if place.finished.is_none() || place.finished != turnover.begun || places.holes.get(node) == Some(&None)
                {
                    places.holes.insert(*node, Some(now));
                }
                places.logs.remove(node);
                self.readings.remove(node);
            }
        }
        for node in ring.nodes.iter().filter(|node| members.has_dc(&node.dc)) {
            places.logs.entry(node.id).or_insert(new);
        }
        places.ring_version = ring.version;
        places.set_tolerance(members.tolerance(), lowest, now);
        true
    }

    /// Takes the tolerance of other keyspaces than before.
    pub fn change_keyspaces(&mut self, members: Members<'_>, now: Timestamp) {
        self.places.set_tolerance(members.tolerance(), self.places.tolerance, now);
    }

    /// A page has arrived, and none of its events was sent yet.
    pub fn received(&mut self, node: NodeId, page: &PageFacts, now: Timestamp) {
        let Some(place) = self.places.logs.get(&node) else { return };
        if page.has_hole || place.from == ChangesFrom::End {
            self.places.holes.insert(node, Some(now));
            self.readings.entry(node).or_default().sample = None;
        }
    }

    /// All events of a page were sent. The page was asked for at `asked`.
    pub fn sent(&mut self, node: NodeId, page: &PageFacts, asked: Timestamp) {
        let Some(place) = self.places.logs.get_mut(&node) else { return };
        let is_at_head = page.last == page.head;
        *place = Place { from: ChangesFrom::After(page.last), finished: page.handed_over.filter(|_| is_at_head) };
        let reading = self.readings.entry(node).or_default();
        reading.has_guests = page.has_guests;
        // Under a ring that this feed does not know yet, a write may have other replicas.
        let is_evidence = page.ring_version <= self.places.ring_version && !(self.places.is_sloppy && page.has_guests);
        if is_evidence && (is_at_head || reading.sample.is_none()) {
            reading.sample = Some((page.head, asked));
        }
        if let Some((_, time)) = reading.sample.take_if(|(head, _)| *head <= page.last) {
            reading.until = reading.until.max(Some(time));
        }
    }

    /// The promise that a mark can make now. Its time never falls.
    pub fn prove(&mut self, now: Timestamp) -> Option<Completeness> {
        self.forget_covered();
        let mut found = self.found();
        if self.places.is_sloppy {
            let read = found.filter(|_| !self.has_guests());
            let before = self.without_guests.take_if(|(_, known)| read.is_some_and(|read| read.until >= *known));
            found = before
                .zip(read)
                .map(|((before, _), read)| Completeness { is_of_all: before.is_of_all && read.is_of_all, ..before });
            self.without_guests = self.without_guests.or(read.map(|read| (read, now)));
        }
        if let Some(found) = found.filter(|found| self.proven.is_none_or(|proven| proven.until <= found.until)) {
            self.proven = Some(found);
            self.places.is_sloppy &=
                self.strict_since.is_none_or(|since| found.until < since.saturating_add(limits::WRITE_SPAN));
        }
        self.proven
    }

    /// The latest time up to which all logs were read, or else all but as many as the tolerance.
    fn found(&self) -> Option<Completeness> {
        let Places { logs, holes, .. } = &self.places;
        let whole = logs.keys().filter(|node| !holes.contains_key(node));
        let read = whole.map(|node| self.readings.get(node).and_then(|reading| reading.until));
        let mut times: Vec<Option<Timestamp>> = read.chain(holes.keys().map(|_| None)).collect();
        times.sort_unstable();
        let of_quorum = (*times.get(self.tolerance())?)?;
        let least = self.proven.map(|proven| proven.until).max(Some(of_quorum.saturating_sub(limits::LAG_OF_ALL_MAX)));
        let of_all = times[0].filter(|_| times[0] >= least);
        Some(Completeness { until: of_all.unwrap_or(of_quorum), is_of_all: of_all.is_some() })
    }

    /// Forgets the holes whose quorum writes were found in the other logs, and a tolerance of the past.
    fn forget_covered(&mut self) {
        let Progress { places: Places { logs, holes, lower, .. }, readings, .. } = self;
        let is_passed = |time: Timestamp, but: Option<&NodeId>| {
            let mut others = logs.keys().filter(|node| Some(*node) != but);
            let time = Some(time.saturating_add(limits::WRITE_SPAN));
            others.all(|node| readings.get(node).is_some_and(|reading| reading.until >= time))
        };
        holes.retain(|node, ended| !ended.is_some_and(|ended| is_passed(ended, Some(node))));
        lower.take_if(|(_, ended)| is_passed(*ended, None));
    }
}
