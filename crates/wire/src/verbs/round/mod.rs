//! The messages of seal rounds that cover some ranges (`docs/mechanism/seal.md`).

mod scope;
#[cfg(test)]
mod tests;

pub use scope::Scope;

use super::seal::Blocker;
use crate::verb::{Lane, Verb};
use kula_types::{Horizon, NodeId, TableId, Timestamp, Token};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Round {
    /// The name under which members keep what they have compared. One horizon may have several.
    pub id: u64,
    /// The ring under which the id was made. Tokens whose owners have changed since then leave the round.
    pub ring_version: u64,
    pub horizon: Horizon,
    pub scope: Scope,
}

/// The steps of a round, in their order. Each may be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// The check of a new horizon, whose epoch the member promises to this proposer alone.
    Propose {
        proposer: u64,
        /// The highest epoch in the leader's schema.
        known_epoch: u32,
    },
    /// The check of a horizon that is open already.
    Check,
    DrainRequests,
    SettleVotes,
    Settle {
        /// The member's `Done::process` at the check, if the round's id is new. Only that process may join the round.
        joining: Option<u64>,
    },
    Compare {
        /// Whether the tokens that are compared go on without the others.
        in_parts: bool,
    },
    Confirm,
}

/// The leader has a member do one step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakeStep {
    pub round: Round,
    pub step: Step,
}

/// A member has done a step for all tokens of the scope that it does not hold.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Done {
    /// A number that changes when the member forgets the rounds that it has joined.
    pub process: u64,
    pub ring_version: u64,
    #[serde(deserialize_with = "crate::list::grown")]
    pub holds: Vec<Hold>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NotDone {
    Blocked(Blocker),
    /// The member has promised this horizon, whose epoch is no lower than the proposed one.
    Outbid(Horizon),
}

/// Tokens whose seal stays as it is, because of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold {
    pub member: NodeId,
    pub cause: Cause,
    pub scope: Scope,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    Step(Blocker),
    /// The member gets the tokens in a transfer, gives them up, or has seen their owners change.
    Moving,
    Restoring,
    /// The member may keep guests, and has not said that they are delivered.
    NoWord,
    /// The member leads, and too few voters answer it.
    NoMajority,
    /// The member's part of the batch log was not listed. Seals go on, and purges wait.
    BatchLog,
}

/// These members knew that the horizon was open, and had no guest below it in this scope. That stays true.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Word {
    pub horizon: Horizon,
    pub scope: Scope,
    /// The latest ring under which one of them said so.
    pub ring_version: u64,
    #[serde(deserialize_with = "crate::list::grown")]
    pub members: Vec<NodeId>,
}

/// The leader asks a member for its word, and gives it those of others to keep for the next leader.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskWords {
    pub horizon: Horizon,
    pub scope: Scope,
    #[serde(deserialize_with = "crate::list::grown")]
    pub known: Vec<Word>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Words {
    pub ring_version: u64,
    /// The member's word covers the scope without these tokens.
    #[serde(deserialize_with = "crate::list::grown")]
    pub holds: Vec<Hold>,
    /// The words that the member keeps, and the leader did not name.
    #[serde(deserialize_with = "crate::list::grown")]
    pub others: Vec<Word>,
}

/// A leader that was away asks for the unfinished rounds of a member, so that it can resume them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskJoined {
    /// The ids of the rounds that the leader has already.
    #[serde(deserialize_with = "crate::list::grown")]
    pub known: Vec<u64>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinedRounds {
    #[serde(deserialize_with = "crate::list::grown")]
    pub rounds: Vec<Round>,
}

/// Asks a member with a lower id whether it is able to lead.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CanLead;

/// Asks the leader what holds ranges, for an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskHolds {
    /// The only token of interest.
    pub about: Option<(TableId, Token)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Holds {
    pub leader: NodeId,
    /// The leader's `repair.seal_every`; None if it is off.
    pub interval_ms: Option<u64>,
    /// The holds, with the largest share first. Several members may hold one range.
    #[serde(deserialize_with = "crate::list::grown")]
    pub held: Vec<Held>,
    /// The age of the oldest attempt under way.
    pub running_ms: Option<u64>,
    /// The duration of the last attempt that sealed something.
    pub last_ms: Option<u64>,
}

/// The summary of a `Hold`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    pub member: NodeId,
    pub cause: Cause,
    #[serde(deserialize_with = "crate::list::grown")]
    pub keyspaces: Vec<String>,
    /// The share of the tokens, in the table where it is largest.
    pub millionths: u32,
    /// The date of the oldest seal among them; None if some were never sealed.
    pub sealed: Option<Timestamp>,
}

impl From<Blocker> for NotDone {
    fn from(blocker: Blocker) -> NotDone {
        NotDone::Blocked(blocker)
    }
}

impl From<Blocker> for Cause {
    fn from(blocker: Blocker) -> Cause {
        Cause::Step(blocker)
    }
}

impl Verb for TakeStep {
    const CODE: u16 = 0x0920;
    const NAME: &'static str = "round_step";
    const LANE: Lane = Lane::Bulk;
    type Answer = Result<Done, NotDone>;
}

impl Verb for AskWords {
    const CODE: u16 = 0x0921;
    const NAME: &'static str = "ask_words";
    const LANE: Lane = Lane::Bulk;
    type Answer = Result<Words, Blocker>;
}

impl Verb for CanLead {
    const CODE: u16 = 0x0922;
    const NAME: &'static str = "can_lead";
    const LANE: Lane = Lane::Bulk;
    type Answer = bool;
}

impl Verb for AskHolds {
    const CODE: u16 = 0x0923;
    const NAME: &'static str = "ask_holds";
    const LANE: Lane = Lane::Bulk;
    type Answer = Holds;
}

impl Verb for AskJoined {
    const CODE: u16 = 0x0924;
    const NAME: &'static str = "ask_joined_rounds";
    const LANE: Lane = Lane::Bulk;
    type Answer = JoinedRounds;
}
