//! The commands of operators' tasks, and their results.

use kula_actor::{Message, Reply};
use kula_storage::{Progress, Steer};
use kula_types::{TableId, Token};
use kula_wire::verbs::{repair::Refused, round::Holds};
use std::{fmt, ops::AddAssign};

/// Compares a table, or all of them, now, even where `anti_entropy` is off. The owner with the lower id leads each
/// pair, so the command must go to every node. One runs at a time.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct RunRepair {
    pub table: Option<TableId>,
    pub progress: Progress,
    pub reply: Reply<RepairEnd>,
}

/// Pauses, resumes or cancels the running `RunRepair`. Has no effect if none is running.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct SteerRepair {
    pub steer: Steer,
}

/// Makes damaged and incomplete ranges whole now, as far as other owners can help. Answered when the shards know it.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct Heal {
    /// The table; None for all tables.
    pub table: Option<TableId>,
    /// Whether incomplete ranges count as whole afterwards, even if too few owners could help.
    pub accepts_loss: bool,
    pub reply: Reply<Result<Healed, HealError>>,
}

/// Marks this node's ranges of a table as incomplete, so that it copies them from the other owners. The answer is whether
/// the mark is durable.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct MarkIncomplete {
    pub table: TableId,
    pub reply: Reply<bool>,
}

/// Tells which restores this node has not finished.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct SetRestoring(pub kula_replica::Restoring);

/// Takes the tables of a restore that begins now out of the running rounds, whose comparisons would miss its rows. Without a
/// restore it takes all tables out.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub struct EndRound {
    pub reply: Reply<()>,
}

/// Asks the leader of the rounds, through this node, which members hold ranges. The reply is None if the leader does
/// not answer.
#[derive(Debug, Message)]
#[rtype(result = "()")]
#[non_exhaustive]
pub struct GetHolds {
    /// The only token of interest.
    pub about: Option<(TableId, Token)>,
    pub reply: Reply<Option<Holds>>,
}

impl GetHolds {
    pub fn new(about: Option<(TableId, Token)>, reply: Reply<Option<Holds>>) -> GetHolds {
        GetHolds { about, reply }
    }
}

/// The reason why a loss was not accepted. Nothing was given up.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HealError {
    #[error(
        "nothing is given up, because {owner} may have the data and cannot be reached; start it, or replace it if it is gone \
         (without a quorum: `kula plan recover`)"
    )]
    OwnerAway { owner: String },
    #[error(
        "nothing is given up, because a comparison with a replica that may have the data failed: {0}; run it again"
    )]
    Comparison(CompareError),
    #[error(
        "nothing is given up, because too few members have confirmed which ranges this node owns; start them, or accept the \
         loss for all tables"
    )]
    OwnersUnknown,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Healed {
    /// Number of incomplete ring partitions that were given up.
    pub given_up: usize,
    /// Whether the table still has damaged blocks.
    pub has_damage: bool,
}

/// The result of a `RunRepair`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RepairEnd {
    pub totals: Totals,
    /// Names of the nodes with which this one has compared everything.
    pub peers: Vec<String>,
    /// The other nodes by name, each with the reason.
    pub unfinished: Vec<(String, CompareError)>,
    pub is_cancelled: bool,
}

/// The work of comparisons.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Partitions of this node that were compared.
    pub keys: u64,
    /// Partitions, or ranges of rows of a wide one, that still differed when their rows were read.
    pub differences: u64,
    /// Bytes of the mutations that this node stored, and that the peer stored.
    pub fetched_bytes: u64,
    pub pushed_bytes: u64,
    /// Bytes of all requests and answers, hashes included.
    pub traffic_bytes: u64,
}

/// Errors of one step of a comparison.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CompareError {
    #[error("it cannot be reached")]
    Unreachable,
    #[error("it did not answer")]
    Silent,
    #[error("it has another ring or schema")]
    OtherScope,
    #[error("it is busy with other comparisons")]
    Busy,
    #[error("some ranges are damaged or incomplete on one of the two nodes")]
    Unknown,
    #[error("one of the two nodes could not read or store data")]
    Storage,
    #[error("its messages break the protocol")]
    Invalid,
    #[error("its hashes differ where its data does not")]
    Endless,
    #[error("the task was cancelled")]
    Cancelled,
}

impl From<Refused> for CompareError {
    fn from(refused: Refused) -> CompareError {
        match refused {
            Refused::OtherScope => CompareError::OtherScope,
            Refused::Busy => CompareError::Busy,
            Refused::Unknown => CompareError::Unknown,
            Refused::Storage => CompareError::Storage,
            Refused::Invalid => CompareError::Invalid,
        }
    }
}

impl AddAssign for Totals {
    fn add_assign(&mut self, other: Totals) {
        self.keys += other.keys;
        self.differences += other.differences;
        self.fetched_bytes += other.fetched_bytes;
        self.pushed_bytes += other.pushed_bytes;
        self.traffic_bytes += other.traffic_bytes;
    }
}

impl fmt::Display for Totals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Totals { keys, differences, fetched_bytes, pushed_bytes, traffic_bytes } = self;
        write!(
            f,
            "{keys} partitions compared, {differences} differences, {fetched_bytes} bytes fetched, {pushed_bytes} sent, \
             {traffic_bytes} on the network"
        )
    }
}
