//! The state of the cluster, the steps that belong to no coordinator of a write, and the invariants.

use crate::{
    attempt::Attempt,
    replica::{Partition, Replica, Version},
    scenario::{ATTEMPTS_MAX, Kind, Reads, Scenario, WRITES_MAX},
};

pub const REPLICAS: usize = 3;
pub const QUORUM: usize = 2;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Violation {
    /// A cluster-stamped write is acknowledged below one that was acknowledged before it began.
    Order,
    /// An attempt of a keyed write lies above an acknowledged write that began after it was acknowledged or shown.
    Once,
    /// Three reads show a keyed write, another write, and the keyed write again.
    ShownAgain,
}

/// One line of a trace.
#[derive(Clone, Copy)]
pub struct Step {
    pub verb: &'static str,
    pub attempt: Option<usize>,
    pub replica: Option<usize>,
    pub timestamp: u8,
}

pub type Successors = Vec<(Step, World)>;

/// The facts about one write that the invariants need.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct History {
    /// Whether the other write was acknowledged or shown before the first attempt of this one.
    pub is_later: bool,
    /// The highest version of the other write that was acknowledged by then.
    pub must_exceed: Version,
    pub is_shown: bool,
    pub is_shown_replaced: bool,
    pub is_shown_again: bool,
}

#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct World {
    pub replicas: [Replica; REPLICAS],
    pub attempts: [Attempt; ATTEMPTS_MAX],
    pub histories: [History; WRITES_MAX],
    pub has_read: bool,
    /// The timestamp up to which a seal round has opened.
    pub opened: u8,
}

impl World {
    pub fn successors(&self, scenario: &Scenario, successors: &mut Successors) {
        for attempt in 0..scenario.attempt_count() {
            self.coordinate(scenario, attempt, successors);
            if scenario.has_hints {
                (0..REPLICAS).for_each(|replica| self.deliver(scenario, attempt, replica, successors));
            }
        }
        match scenario.reads {
            Reads::Showing if self.histories.iter().any(|history| history.is_shown) => {}
            Reads::Showing | Reads::Unbounded => {
                successors.extend((0..REPLICAS).filter_map(|absent| self.read_at_once(scenario, absent)))
            }
            Reads::Stepwise if !self.has_read => {
                successors.extend((0..REPLICAS).filter_map(|replica| self.read(scenario, replica)))
            }
            Reads::Stepwise | Reads::None => {}
        }
        if let Some(opened) = scenario.round {
            let step = Step { verb: "a seal round opens", attempt: None, replica: None, timestamp: opened };
            successors.push((step, World { opened, ..*self }));
        }
    }

    /// These deliveries cannot be refused and count for no quorum.
    fn deliver(&self, scenario: &Scenario, attempt: usize, replica: usize, successors: &mut Successors) {
        let Attempt { announced, sent, replaced, .. } = self.attempts[attempt];
        let step = |verb, timestamp| Step { verb, attempt: Some(attempt), replica: Some(replica), timestamp };
        if announced.exists() {
            let mut next = *self;
            next.replicas[replica].apply(scenario, Partition::of_announcement(announced));
            successors.push((step("announces uncounted", announced.timestamp), next));
        }
        for version in replaced.into_iter().chain([sent]).filter(|version| version.exists()) {
            let (mut next, delta) = (*self, Partition::of_mutation(scenario, version));
            if self.replicas[replica].partition.data.is_above(version) {
                next.replicas[replica].partition.join(delta);
                successors.push((step("hints without a record", version.timestamp), next));
            }
            next.replicas[replica].apply(scenario, delta);
            successors.push((step("hints", version.timestamp), next));
        }
    }

    /// A read takes a quorum of answers, repairs those replicas one by one, and then shows the join.
    fn read(&self, scenario: &Scenario, replica: usize) -> Option<(Step, World)> {
        let mut next = *self;
        let target = &mut next.replicas[replica];
        let (verb, held) = match (self.joined_answers(), target.read) {
            (None, None) => ("a reader reads", target.partition),
            (Some(joined), Some(held)) if held != joined => {
                target.repair(scenario, joined);
                ("a reader repairs", joined)
            }
            _ => return None,
        };
        target.read = Some(held);
        if next.replicas.iter().filter(|replica| replica.read == Some(held)).count() == QUORUM {
            next.has_read = true;
            next.show(scenario, held.data);
        }
        Some((Step { verb, attempt: None, replica: Some(replica), timestamp: held.data.timestamp }, next))
    }

    /// Reads that find no data are left to `Reads::Stepwise`, because they show nothing.
    fn read_at_once(&self, scenario: &Scenario, absent: usize) -> Option<(Step, World)> {
        let (mut next, mut joined) = (*self, Partition::default());
        let quorum = (0..REPLICAS).filter(|replica| *replica != absent);
        quorum.clone().for_each(|replica| joined.join(self.replicas[replica].partition));
        for replica in quorum.filter(|replica| self.replicas[*replica].partition != joined) {
            next.replicas[replica].repair(scenario, joined);
        }
        next.show(scenario, joined.data);
        let (verb, timestamp) = ("a reader reads and repairs the other two", joined.data.timestamp);
        let is_wanted =
            joined.data.exists() && (scenario.reads == Reads::Unbounded || next.histories != self.histories);
        is_wanted.then_some((Step { verb, attempt: None, replica: Some(absent), timestamp }, next))
    }

    fn joined_answers(&self) -> Option<Partition> {
        let answers = || self.replicas.iter().filter_map(|replica| replica.read);
        let mut joined = Partition::default();
        answers().for_each(|answer| joined.join(answer));
        (answers().count() == QUORUM).then_some(joined)
    }

    fn show(&mut self, scenario: &Scenario, data: Version) {
        self.replicas.iter_mut().for_each(|replica| replica.read = None);
        for (write, history) in self.histories.iter_mut().enumerate() {
            if data.exists() && data.write(scenario) == write && scenario.writes[write].kind == Kind::Keyed {
                history.is_shown = true;
                history.is_shown_again = history.is_shown_replaced;
            } else {
                history.is_shown_replaced = history.is_shown;
            }
        }
    }

    pub fn acknowledged(&self, scenario: &Scenario, write: usize) -> impl Iterator<Item = Version> {
        self.attempts.iter().filter_map(Attempt::acknowledged).filter(move |version| version.write(scenario) == write)
    }

    /// The lowest acknowledged version of a cluster-stamped write that began after the other write took effect.
    pub fn later_version(&self, scenario: &Scenario, write: usize) -> Option<Version> {
        let is_bound = self.histories[write].is_later && scenario.writes[write].kind != Kind::ClientTimestamp;
        self.acknowledged(scenario, write).min().filter(|_| is_bound)
    }

    pub fn violation(&self, scenario: &Scenario) -> Option<Violation> {
        self.histories.iter().enumerate().find_map(|(write, history)| {
            if history.is_shown_again {
                return Some(Violation::ShownAgain);
            }
            let (later, other) = (self.later_version(scenario, write)?, 1 - write);
            if history.must_exceed.is_above(later) {
                return Some(Violation::Order);
            }
            let mut stored = self.replicas.iter().map(|replica| replica.partition.data);
            let is_undone = stored.any(|data| data.write(scenario) == other && data.is_above(later));
            (is_undone && scenario.writes[other].kind == Kind::Keyed).then_some(Violation::Once)
        })
    }
}
