//! A model of a logged batch beside rounds that wait for no absent node (`docs/mechanism/batch.md`).
//!
//! The batch changes two partitions, and a later delete hides its change of the first. The replicas of a partition act as
//! one, and there is no grace. The record's slot has three owners, of which any may miss any step. A message has no state:
//! once sent, it can arrive at any time and again.

mod round;
mod worker;
mod world;

pub use world::World;

use crate::search::{Outcome, explore};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// A record is cleared only when all its changes are stored, also if a fence has passed its date.
    NeverDiscard,
    /// The epoch of the changes is fixed before the record is stored or read.
    PinEpoch,
    /// A finder fixes the log's epoch too, under which it stores the record again.
    PinEpochOfLog,
    /// A node whose epoch is fenced reads the record again before it takes a new one.
    ReadAgain,
    /// The owners of the log list their records after the fence.
    ListAfterFence,
    /// A list counts once a majority has the clear that its owner has.
    SpreadClears,
    /// A listed record keeps the round from sealing its partitions.
    HoldListed,
    /// A round is remembered once a majority of the slot's owners has listed.
    ListMajority,
    /// Lists of several rounds let the first of those rounds be remembered, and not the last.
    RememberFirstRound,
    /// A round that is remembered late still needs a further round to be purged.
    PurgeInLaterRound,
}

#[derive(Clone, Copy, Default, Debug)]
pub struct Scenario {
    /// Rounds of the batch's table.
    pub rounds: u8,
    /// Rounds of the log itself, of which two purge a clear.
    pub log_rounds: u8,
    /// Whether one copy of the record lets the coordinator begin, as at the level `ONE` while the quorum is away.
    pub begins_without_quorum: bool,
    /// Whether a deleted value must stay deleted even if no quorum had the record before the delete. The design does not promise that.
    pub forbids_late_writes: bool,
}

/// The numbers are those of workers, of the slot's owners, or of the batch's partitions.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    Begin,
    Find {
        worker: usize,
        unasked: usize,
    },
    Store {
        worker: usize,
    },
    Send {
        worker: usize,
    },
    Retry {
        worker: usize,
    },
    Clear {
        worker: usize,
    },
    GiveUp {
        worker: usize,
    },
    RecordArrives {
        owner: usize,
    },
    ClearArrives {
        owner: usize,
    },
    ChangeArrives {
        partition: usize,
    },
    Delete,
    Open,
    Fence,
    List {
        owner: usize,
        peer: usize,
    },
    /// `are_others_listed` stands for the log's other ranges.
    Seal {
        are_others_listed: bool,
    },
    RoundOfLog,
}

type Setup<'a> = crate::setup::Setup<'a, Scenario, Rule>;

/// Visits every state that `scenario` can reach under all rules but `removed_rules`.
pub fn search(scenario: &Scenario, removed_rules: &[Rule]) -> Outcome<Action, World> {
    explore(&Setup::new(scenario, removed_rules))
}
