//! The coordinator of one attempt, as in `src/write/`. Each step is the answer of one replica.

use crate::{
    replica::{Partition, Records, Version},
    scenario::{ATTEMPTS_MAX, Change, Kind, RAISES_MAX, Rule, Scenario, Start},
    world::{QUORUM, REPLICAS, Step, Successors, World},
};

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Phase {
    #[default]
    Idle,
    ReadHighest(u8),
    Announce,
    Search(Records),
    Replicate,
    Acknowledged,
    Unknown,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Attempt {
    pub phase: Phase,
    pub announced: Version,
    pub sent: Version,
    /// The mutations that met an objection, and may still arrive elsewhere.
    pub replaced: [Version; RAISES_MAX],
}

impl Attempt {
    pub fn acknowledged(&self) -> Option<Version> {
        (self.phase == Phase::Acknowledged).then_some(self.sent)
    }
}

/// One step of an attempt, on a copy of the world.
#[derive(Clone, Copy)]
struct Turn<'a> {
    scenario: &'a Scenario,
    world: World,
    write: usize,
    attempt: usize,
    replica: Option<usize>,
}

impl World {
    pub fn coordinate(&self, scenario: &Scenario, attempt: usize, successors: &mut Successors) {
        let turn = Turn { scenario, world: *self, write: scenario.write_of(attempt), attempt, replica: None };
        for replica in (0..REPLICAS).filter(|replica| !self.replicas[*replica].has_answered[attempt]) {
            let asked = Turn { replica: Some(replica), ..turn };
            match self.attempts[attempt].phase {
                Phase::Idle => return turn.begin(successors),
                Phase::ReadHighest(highest) => asked.read_highest(replica, highest, successors),
                Phase::Announce => asked.announce(replica, successors),
                Phase::Search(found) => asked.search(replica, found, successors),
                Phase::Replicate => asked.replicate(replica, successors),
                Phase::Acknowledged | Phase::Unknown => return,
            }
        }
    }
}

impl Turn<'_> {
    fn begin(mut self, successors: &mut Successors) {
        let (write, other) = (self.scenario.writes[self.write], 1 - self.write);
        let acknowledged = self.world.acknowledged(self.scenario, other).max();
        let is_later = acknowledged.is_some() || self.world.histories[other].is_shown;
        if write.start == Start::AfterOther && !is_later {
            return;
        }
        let history = &mut self.world.histories[self.write];
        (history.is_later, history.must_exceed) = (is_later, acknowledged.unwrap_or_default());
        match write.kind {
            // An attempt that begins later equals one that pauses before its first read.
            Kind::Keyed => {
                for attempt in (0..self.scenario.attempt_count()).filter(|it| self.scenario.write_of(*it) == self.write)
                {
                    self.world.attempts[attempt].phase = Phase::ReadHighest(0);
                }
                self.emit("begins", 0, successors);
            }
            Kind::Unkeyed => {
                for replica in &mut self.world.replicas {
                    replica.highest_before[self.write] = replica.partition.highest(self.scenario);
                }
                self.stamp("begins", 0, successors);
            }
            Kind::ClientTimestamp => self.stamp("begins", 0, successors),
        }
    }

    fn read_highest(mut self, replica: usize, mut highest: u8, successors: &mut Successors) {
        if !self.scenario.attempts_overlap {
            self.crash_earlier_attempts();
        }
        if self.scenario.has(Rule::ReadHighest) {
            highest = highest.max(self.world.replicas[replica].partition.highest(self.scenario));
        }
        if self.count(replica) {
            self.stamp("reads the highest and chooses", highest, successors);
        } else {
            self.own().phase = Phase::ReadHighest(highest);
            self.emit("reads the highest", highest, successors);
        }
    }

    fn crash_earlier_attempts(&mut self) {
        for attempt in (0..self.attempt).filter(|attempt| self.scenario.write_of(*attempt) == self.write) {
            if self.world.attempts[attempt].phase != Phase::Acknowledged {
                self.world.attempts[attempt].phase = Phase::Unknown;
                self.world.replicas.iter_mut().for_each(|replica| replica.has_answered[attempt] = false);
            }
        }
    }

    /// Each reading of the clock gives a successor.
    fn stamp(mut self, verb: &'static str, above: u8, successors: &mut Successors) {
        let write = self.scenario.writes[self.write];
        let Ok(attempt) = u8::try_from(self.attempt) else { unreachable!("attempts are few") };
        let above = if write.kind == Kind::ClientTimestamp { 0 } else { above.max(self.world.opened) };
        for &clock in write.clocks {
            let timestamp = clock.max(above + 1);
            let version = Version { timestamp, is_tombstone: write.change == Change::Delete, attempt };
            if write.kind == Kind::Keyed {
                self.own().announced = version;
                let waits = self.scenario.has(Rule::AnnounceBeforeSearch);
                self.enter(if waits { Phase::Announce } else { Phase::Search(Records::default()) });
            } else {
                self.own().sent = version;
                self.enter(Phase::Replicate);
            }
            self.emit(verb, timestamp, successors);
        }
    }

    fn announce(mut self, replica: usize, successors: &mut Successors) {
        let Attempt { announced, sent, .. } = *self.own();
        self.world.replicas[replica].apply(self.scenario, Partition::of_announcement(announced));
        if self.count(replica) {
            self.enter(if sent.exists() { Phase::Replicate } else { Phase::Search(Records::default()) });
        }
        self.emit("announces", announced.timestamp, successors);
    }

    fn search(mut self, replica: usize, found: Records, successors: &mut Successors) {
        let held = self.world.replicas[replica].records[self.write];
        // The attempt knows its own announcement, so answers that differ only in it share a state.
        let announced = found.announced | held.announced | (1 << self.attempt);
        let found = Records { written: found.written.max(held.written), announced };
        if !self.count(replica) {
            self.own().phase = Phase::Search(found);
            self.emit("searches", 0, successors);
        } else if let Some(version) = self.choose(found) {
            self.own().sent = version;
            self.enter(if self.scenario.has(Rule::AnnounceBeforeSearch) { Phase::Replicate } else { Phase::Announce });
            self.emit("searches and chooses", version.timestamp, successors);
        } else {
            self.enter(Phase::Unknown);
            self.emit("searches and answers unknown", 0, successors);
        }
    }

    fn choose(&self, found: Records) -> Option<Version> {
        if found.written.exists() && self.scenario.has(Rule::RepeatRecord) {
            return Some(found.written);
        }
        let own = self.world.attempts[self.attempt].announced;
        let attempts = (0..ATTEMPTS_MAX).filter(|attempt| found.announced & (1 << attempt) != 0);
        let lower = attempts.map(|attempt| self.world.attempts[attempt].announced).filter(|version| *version < own);
        let is_outdated = |version: Version| version.timestamp <= self.world.opened;
        if self.scenario.has(Rule::OutdatedIsUnknown) && lower.clone().any(is_outdated) {
            return None;
        }
        let lowest = lower.filter(|version| !is_outdated(*version)).min();
        Some(lowest.filter(|_| self.scenario.has(Rule::LowestAnnounced)).unwrap_or(own))
    }

    fn replicate(mut self, replica: usize, successors: &mut Successors) {
        let (sent, held) = (self.own().sent, self.world.replicas[replica]);
        if self.scenario.writes[self.write].kind == Kind::Unkeyed && held.partition.outranks(self.scenario, sent) {
            self.raise(held.partition.highest(self.scenario), successors);
            // Data that arrived after the write began causes an objection only once it is flushed, so both may happen.
            if held.highest_before[self.write] >= sent.timestamp {
                return;
            }
        }
        self.world.replicas[replica].apply(self.scenario, Partition::of_mutation(self.scenario, sent));
        if self.count(replica) {
            self.enter(Phase::Acknowledged);
            self.world.replicas.iter_mut().for_each(|replica| replica.highest_before[self.write] = 0);
            self.emit("writes and acknowledges", sent.timestamp, successors);
        } else {
            self.emit("writes", sent.timestamp, successors);
        }
    }

    fn raise(mut self, held: u8, successors: &mut Successors) {
        let own = self.own();
        if let Some(free) = own.replaced.iter_mut().find(|version| !version.exists()) {
            *free = own.sent;
            self.stamp("meets an objection and rises", held, successors);
        }
    }

    /// Whether this answer completes the quorum.
    fn count(&mut self, replica: usize) -> bool {
        self.world.replicas[replica].has_answered[self.attempt] = true;
        self.world.replicas.iter().filter(|replica| replica.has_answered[self.attempt]).count() == QUORUM
    }

    fn enter(&mut self, phase: Phase) {
        self.own().phase = phase;
        self.world.replicas.iter_mut().for_each(|replica| replica.has_answered[self.attempt] = false);
    }

    fn own(&mut self) -> &mut Attempt {
        &mut self.world.attempts[self.attempt]
    }

    fn emit(&self, verb: &'static str, timestamp: u8, successors: &mut Successors) {
        successors.push((Step { verb, attempt: Some(self.attempt), replica: self.replica, timestamp }, self.world));
    }
}
