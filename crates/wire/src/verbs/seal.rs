//! The messages of the rounds of a seal (`docs/mechanism/seal.md`).

use crate::verb::{Lane, Verb};
use kula_types::{Horizon, NodeId, TableId};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SealRound {
    pub ring_version: u64,
    pub horizon: Horizon,
    #[serde(deserialize_with = "crate::list::grown")]
    pub tables: Vec<TableId>,
}

/// The steps of a round, in their order. Each may be repeated.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    Check,
    /// Wait for the requests that began before the round was opened.
    DrainRequests,
    DrainBatches,
    DrainHints,
    /// Wait for the writes that replicas took before the fence.
    Settle,
    Compare,
    Confirm,
    /// Decide the conditional writes of earlier epochs. It follows `DrainRequests`, from cluster format 4 on.
    SettleVotes,
}

/// The leader of a round has a member do one step.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DoStep {
    pub round: SealRound,
    pub step: Step,
}

/// Changes whenever a member may have lost data: at a start that cannot rule that out, and with each damage that it finds.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LossCounter {
    pub process: u64,
    pub losses: u64,
}

/// The reason why a member has not done a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Blocker {
    Unreachable,
    OtherRing,
    /// The member knows a later round.
    OtherRound,
    /// The horizon's date is ahead of the member's clock.
    DateAhead,
    Incomplete,
    /// The member still stores data of ranges that it does not own.
    ForeignData,
    /// The member has restarted or found damage since the round began.
    MayHaveLostData,
    /// The member does not have the round's latest phase in its schema yet.
    SchemaBehind,
    Requests,
    Batches,
    Hints {
        target: NodeId,
    },
    Comparing,
    ComparisonFailed {
        peer: NodeId,
    },
    /// The member is busy, or its storage did not answer.
    Busy,
    /// The member has `repair.seal_every` off, or the upgrade is not finalized.
    RoundsOff,
    Votes,
}

/// The first thing in the way of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocked {
    pub member: NodeId,
    pub by: Blocker,
}

/// Asks the leader how its rounds are going, for an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskRounds;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rounds {
    /// `repair.seal_every`; None if it is off.
    pub interval_ms: Option<u64>,
    /// The last thing that held up a round since one was complete.
    pub blocked: Option<Blocked>,
}

impl Verb for AskRounds {
    const CODE: u16 = 0x0709;
    const NAME: &'static str = "ask_rounds";
    const LANE: Lane = Lane::Request;
    type Answer = Rounds;
}

impl Verb for DoStep {
    const CODE: u16 = 0x0908;
    const NAME: &'static str = "seal_step";
    const LANE: Lane = Lane::Bulk;
    type Answer = Result<LossCounter, Blocker>;
}
