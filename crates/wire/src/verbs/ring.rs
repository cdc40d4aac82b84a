//! Messages of the ring: votes on the next version (single-decree Paxos, Lamport, "Paxos Made Simple" §2), and the ring
//! itself.
//!
//! A ring is sent in the encoding in which it is stored and voted on. It contains the secrets that protect contexts, so
//! only members get it.

use crate::{
    blob::Blob,
    verb::{Lane, Verb},
};
use kula_types::{ClusterId, NodeId};
use serde::{Deserialize, Serialize};

/// The unique number of a Paxos proposal. A node never uses a round twice for one version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Ballot {
    pub round: u64,
    pub node: NodeId,
}

/// The ring that a member accepted, with its ballot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Vote {
    pub ballot: Ballot,
    /// The stored form of a ring.
    pub ring: Blob,
}

/// Asks for the promise to refuse lower ballots for this version (phase 1).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Prepare {
    pub cluster: ClusterId,
    /// The version to be decided: the one after the sender's.
    pub version: u64,
    pub ballot: Ballot,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Prepared {
    /// The promise is durable. `vote` is what the member accepted last.
    Promised {
        vote: Option<Vote>,
    },
    No(Rejection),
    /// As `Promised`, from a member that may have lost earlier promises and votes. It counts only if all members take part.
    PromisedAfterLoss {
        vote: Option<Vote>,
    },
}

/// Asks to accept a ring as this version (phase 2).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Accept {
    pub cluster: ClusterId,
    pub version: u64,
    pub ballot: Ballot,
    /// The stored form of a ring.
    pub ring: Blob,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Accepted {
    /// The vote is durable.
    Yes,
    No(Rejection),
    /// As `Yes`, from a member that may have lost earlier promises and votes. It counts only if all members take part.
    YesAfterLoss,
}

/// The reason why a member refuses a request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Rejection {
    /// The member promised this higher ballot.
    Promised { ballot: Ballot },
    /// The version is decided already. `ring` is the member's ring, of that version or a later one.
    Decided { ring: Blob },
    /// The member lacks the version before.
    Behind { have: u64 },
    /// The sender is not a member of the receiver's ring, or the proposed ring is invalid.
    Stranger,
    /// The member's disk cannot store the vote now.
    NotKept,
}

/// Sends a decided ring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Learn {
    /// The stored form of a ring.
    pub ring: Blob,
}

/// Asks for the receiver's ring, if it is newer than the sender's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PullRing {
    /// Version of the sender's ring; 0 if it has none.
    pub have: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum PulledRing {
    /// The receiver's ring is not newer.
    Nothing,
    Newer {
        ring: Blob,
    },
    /// The sender is not a member of the newer ring, so it does not get it.
    NotAMember {
        cluster: ClusterId,
        version: u64,
        members: u64,
    },
}

impl Verb for Prepare {
    const CODE: u16 = 0x0301;
    const NAME: &'static str = "ring_prepare";
    const LANE: Lane = Lane::Urgent;
    type Answer = Prepared;
}

impl Verb for Accept {
    const CODE: u16 = 0x0302;
    const NAME: &'static str = "ring_accept";
    const LANE: Lane = Lane::Urgent;
    type Answer = Accepted;
}

impl Verb for Learn {
    const CODE: u16 = 0x0303;
    const NAME: &'static str = "ring_learn";
    const LANE: Lane = Lane::Urgent;
    type Answer = ();
}

impl Verb for PullRing {
    const CODE: u16 = 0x0304;
    const NAME: &'static str = "ring_pull";
    const LANE: Lane = Lane::Urgent;
    type Answer = PulledRing;
}
