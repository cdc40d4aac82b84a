//! The causes that hold up a round of the seal (`docs/mechanism/seal.md`).

use kula_types::NodeId;
use serde::{Deserialize, Serialize};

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
    /// The member has `repair.seal_every` off.
    RoundsOff,
    Votes,
}

/// The first thing in the way of a round.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocked {
    pub member: NodeId,
    pub by: Blocker,
}
