//! The bounds of a search, and the rules that it can remove.

pub const ATTEMPTS_MAX: usize = 3;
pub const WRITES_MAX: usize = 2;
/// The objection after this many raises ends a write as unknown.
pub const RAISES_MAX: usize = 2;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// A replica objects to a write without a key if earlier data hides it.
    Objection,
    /// A keyed write reads the highest timestamp at a quorum and rises above it.
    ReadHighest,
    /// The search waits until a quorum holds the announcement.
    AnnounceBeforeSearch,
    /// An announcement counts in objections and as a highest timestamp.
    AnnouncementsOutrank,
    /// An attempt that finds no record writes at the lowest announced timestamp.
    LowestAnnounced,
    /// An attempt that finds a record repeats that write.
    RepeatRecord,
    /// An attempt that finds no record, and an announcement that a seal round has passed, answers unknown.
    OutdatedIsUnknown,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Kind {
    Keyed,
    Unkeyed,
    ClientTimestamp,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    Put,
    Delete,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Start {
    AnyTime,
    /// The write waits until the other one is acknowledged or shown, because the invariants bind only such pairs.
    AfterOther,
}

/// The blocking quorum reads of a scenario.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Reads {
    None,
    /// One read that shows a keyed write. It takes one step, because a reader's pauses multiply the states.
    Showing,
    /// Any number of reads, each in one step.
    Unbounded,
    /// One read, which may pause before each answer and each repair.
    Stepwise,
}

#[derive(Clone, Copy, Debug)]
pub struct Write {
    pub kind: Kind,
    pub change: Change,
    pub start: Start,
    pub attempt_count: usize,
    /// The readings from which each attempt's clock chooses freely.
    pub clocks: &'static [u8],
}

#[derive(Clone, Copy, Debug)]
pub struct Scenario {
    /// The second write has the higher ids, so its puts win ties.
    pub writes: [Write; WRITES_MAX],
    pub reads: Reads,
    /// Whether an attempt goes on after its retry has begun. Otherwise it crashes then.
    pub attempts_overlap: bool,
    /// Whether mutations and announcements also arrive uncounted: as hints, late, or with their answers lost.
    pub has_hints: bool,
    /// Timestamp up to which a seal round may open. The fence and the purge belong to `kula-seal-model`.
    pub round: Option<u8>,
    pub removed_rules: &'static [Rule],
}

impl Scenario {
    pub fn of(writes: [Write; WRITES_MAX]) -> Scenario {
        Scenario {
            writes,
            reads: Reads::None,
            attempts_overlap: true,
            has_hints: false,
            round: None,
            removed_rules: &[],
        }
    }

    pub fn without(self, removed_rules: &'static [Rule]) -> Scenario {
        Scenario { removed_rules, ..self }
    }

    pub fn has(&self, rule: Rule) -> bool {
        !self.removed_rules.contains(&rule)
    }

    pub fn attempt_count(&self) -> usize {
        self.writes.iter().map(|write| write.attempt_count).sum()
    }

    pub fn write_of(&self, attempt: usize) -> usize {
        usize::from(attempt >= self.writes[0].attempt_count)
    }
}
