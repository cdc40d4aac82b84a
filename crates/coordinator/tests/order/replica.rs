//! A replica's copy of the key, with its records and its objections.

use crate::scenario::{ATTEMPTS_MAX, Kind, Rule, Scenario, WRITES_MAX};

/// A mutation in LWW order. The default, with timestamp 0, stands for none.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Version {
    pub timestamp: u8,
    pub is_tombstone: bool,
    /// The attempt that minted the id. A raise changes the timestamp, so the pair identifies the new mutation.
    pub attempt: u8,
}

impl Version {
    pub fn exists(self) -> bool {
        self.timestamp > 0
    }

    /// Tombstones have no id, so two of one timestamp are the same.
    pub fn is_above(self, other: Version) -> bool {
        self > other && !(other.is_tombstone && self.timestamp == other.timestamp)
    }

    pub fn write(self, scenario: &Scenario) -> usize {
        scenario.write_of(self.attempt.into())
    }
}

/// The part of a replica that reads return and repairs carry.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Partition {
    pub data: Version,
    /// The highest announcement that no tombstone covers.
    pub marker: Version,
}

impl Partition {
    pub fn of_announcement(version: Version) -> Partition {
        Partition { marker: Version { is_tombstone: false, ..version }, ..Partition::default() }
    }

    /// A keyed put carries its announcement along.
    pub fn of_mutation(scenario: &Scenario, data: Version) -> Partition {
        let is_announced = scenario.writes[data.write(scenario)].kind == Kind::Keyed && !data.is_tombstone;
        Partition { data, marker: if is_announced { data } else { Version::default() } }
    }

    pub fn join(&mut self, other: Partition) {
        self.marker = self.marker.max(other.marker);
        if [self.data, other.data].iter().any(|data| data.is_tombstone && *data > self.marker) {
            self.marker = Version::default();
        }
        self.data = self.data.max(other.data);
    }

    fn announced(self, scenario: &Scenario) -> u8 {
        if scenario.has(Rule::AnnouncementsOutrank) { self.marker.timestamp } else { 0 }
    }

    pub fn highest(self, scenario: &Scenario) -> u8 {
        self.data.timestamp.max(self.announced(scenario))
    }

    pub fn outranks(self, scenario: &Scenario, version: Version) -> bool {
        scenario.has(Rule::Objection) && (self.data.is_above(version) || self.announced(scenario) >= version.timestamp)
    }
}

/// The records of one Idempotency-Key.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Records {
    pub written: Version,
    /// One bit for each attempt whose announcement is recorded.
    pub announced: u8,
}

/// All state that names a replica is here, so sorted replicas identify symmetric worlds.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Replica {
    pub partition: Partition,
    pub records: [Records; WRITES_MAX],
    /// The highest timestamp that had arrived when each write without a key began.
    pub highest_before: [u8; WRITES_MAX],
    /// Whether the current phase of each attempt has counted this replica.
    pub has_answered: [bool; ATTEMPTS_MAX],
    /// The answer to the running read, until a repair replaces it.
    pub read: Option<Partition>,
}

impl Replica {
    pub fn apply(&mut self, scenario: &Scenario, delta: Partition) {
        self.repair(scenario, delta);
        self.record(scenario, delta.data);
    }

    /// A tombstone covers the marker with its op-id, so its repair leaves no record.
    pub fn repair(&mut self, scenario: &Scenario, delta: Partition) {
        self.partition.join(delta);
        if delta.marker.exists() {
            self.records[delta.marker.write(scenario)].announced |= 1 << delta.marker.attempt;
        }
        if !delta.data.is_tombstone {
            self.record(scenario, delta.data);
        }
    }

    fn record(&mut self, scenario: &Scenario, data: Version) {
        let write = data.write(scenario);
        if scenario.writes[write].kind == Kind::Keyed {
            self.records[write].written = self.records[write].written.max(data);
        }
    }
}
