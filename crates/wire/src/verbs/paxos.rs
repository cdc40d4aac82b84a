//! The messages of conditional writes (`docs/mechanism/paxos.md`).

use crate::{
    Blob,
    verb::{Lane, Verb},
    verbs::replica::NamedCells,
};
use kula_types::{SealVersion, TableId, Timestamp};
use serde::{Deserialize, Serialize};
use std::ops::Bound;

/// The fields are in the order of their weight, so a later epoch or ring outbids any clock.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ballot {
    /// Epoch of the table's seal.
    pub epoch: u32,
    pub ring_version: u64,
    /// The proposer's clock in microseconds, or one more than the number that has outbid it.
    pub number: u64,
    /// Random for each start of a proposer.
    pub proposer: u64,
    /// Whether only the replicas of one data centre vote.
    pub is_local: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Proposal {
    /// Encoded by `Mutation::encode`; `None` after reads and unmet conditions.
    pub mutation: Option<Blob>,
    /// The highest timestamp of this mutation and of those decided before it.
    pub timestamp: Option<Timestamp>,
    /// For each recent proposer, the ballot that made its last mutation; the newest is last. An outbid proposer learns its
    /// outcome from them.
    #[serde(deserialize_with = "crate::list::grown")]
    pub origins: Vec<Ballot>,
    /// Upper bound of the ballots that `origins` no longer tells about.
    pub forgotten: Ballot,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    pub ballot: Ballot,
    pub proposal: Proposal,
}

/// A replica's Paxos state for one partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Register {
    /// Invariant: at least the ballot of the vote.
    pub promised: Ballot,
    pub vote: Option<Vote>,
    /// Ballot of the latest decision whose mutation is in this replica's table.
    pub committed: Ballot,
}

/// A range of clustering keys.
pub type Bounds = (Bound<Blob>, Bound<Blob>);

/// The rows at one end of a range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    pub bounds: Bounds,
    pub rows_max: u32,
    pub bytes_max: u32,
    pub is_reverse: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Step {
    /// Reads the register and the rows, and changes nothing.
    Peek(#[serde(deserialize_with = "crate::list::grown")] Vec<Selection>),
    /// As `Peek`, with a promise.
    Prepare(#[serde(deserialize_with = "crate::list::grown")] Vec<Selection>),
    Accept(Proposal),
    /// Applies a proposal that a quorum has accepted under this ballot.
    Commit(Proposal),
    /// As `Peek` and `Prepare`, with large rows narrowed to some cells.
    PeekCells(#[serde(deserialize_with = "crate::list::grown")] Vec<Selection>, NamedCells),
    PrepareCells(#[serde(deserialize_with = "crate::list::grown")] Vec<Selection>, NamedCells),
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskAcceptor {
    pub table: TableId,
    pub key: Blob,
    pub ballot: Ballot,
    pub seal: SealVersion,
    pub step: Step,
}

/// All but the flag is empty after `Accept` and `Commit`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Answer {
    /// Whether the replica may have forgotten promises or votes, so that it counts for no majority.
    pub has_lost_votes: bool,
    /// The state before this request.
    pub register: Register,
    /// Encoded by `lattice::codec::encode_partition`.
    pub partition: Blob,
    /// For each selection, the range of which `partition` has everything.
    #[serde(deserialize_with = "crate::list::grown")]
    pub covers: Vec<Bounds>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    Outbid(Ballot),
    /// The proposer has an older ring or schema.
    Stale,
    /// The replica has an older ring or schema.
    Behind,
    Overloaded {
        waiting: u64,
        max: u64,
    },
    DiskFull,
    TooLarge {
        bytes: u64,
        max: u64,
    },
    /// The replica is out of reach, is stopping, or lacks data or votes.
    Unavailable,
    /// No answer came, so the step may have been carried out.
    Lost,
}

/// The sender has lost votes. The answer says whether all registers that the two nodes share are decided anew under this
/// ring or a later one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatchUp {
    pub ring_version: u64,
}

impl Verb for AskAcceptor {
    const CODE: u16 = 0x0f01;
    const NAME: &'static str = "paxos";
    const LANE: Lane = Lane::Request;
    type Answer = Result<Answer, Refusal>;
}

impl Verb for CatchUp {
    const CODE: u16 = 0x0f02;
    const NAME: &'static str = "paxos_catch_up";
    const LANE: Lane = Lane::Bulk;
    type Answer = bool;
}
