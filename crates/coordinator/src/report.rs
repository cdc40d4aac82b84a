//! Each owner's part in a request, for answers and errors.

use kula_lattice::Digest;
use kula_replica::ReplicaError;
use kula_types::NodeId;
use std::time::Duration;

/// One owner's part in a request.
#[derive(Clone, Debug)]
pub struct ReplicaReport {
    pub node: NodeId,
    pub name: String,
    pub outcome: ReplicaOutcome,
    /// Time from the first send until the last answer, or until the client was answered.
    pub wait: Duration,
    /// Digest of the state that the owner sent to a read.
    pub digest: Option<Digest>,
    /// Whether this read repaired the owner.
    pub repaired: bool,
}

#[derive(Clone, Debug)]
pub enum ReplicaOutcome {
    /// Enough other nodes were asked.
    NotAsked,
    /// The owner was out of reach, and nothing was sent.
    Unreachable,
    /// The request was sent and not answered yet, so whether it was served is unknown.
    Waiting,
    Applied,
    Data,
    Digest,
    /// The owner answered that it did not serve the request.
    Refused(ReplicaError),
    /// The connection or the answer was lost, so whether the request was served is unknown.
    Lost,
    /// The node is a fallback that keeps the write for an owner and shows it to reads. Counts for the level in sloppy
    /// mode.
    Guest,
    /// The owner has not acknowledged, and a hint for it is durable on this node. Never counts for the level.
    Hinted,
}

impl ReplicaOutcome {
    /// The outcome at one replica in a few words, for errors and traces.
    pub fn words(&self) -> &'static str {
        match self {
            ReplicaOutcome::NotAsked => "not asked",
            ReplicaOutcome::Unreachable => "unreachable",
            ReplicaOutcome::Waiting => "no answer yet",
            ReplicaOutcome::Applied => "applied",
            ReplicaOutcome::Data => "data",
            ReplicaOutcome::Digest => "digest",
            ReplicaOutcome::Lost => "answer lost",
            ReplicaOutcome::Hinted => "hinted",
            ReplicaOutcome::Guest => "guest",
            ReplicaOutcome::Refused(error) => match error {
                ReplicaError::StaleRing { .. } => "refused: our ring is older",
                ReplicaError::Behind => "refused: its ring is older",
                ReplicaError::UnknownTable { .. } => "refused: it does not know the table",
                ReplicaError::Overloaded { .. } => "refused: overloaded",
                ReplicaError::Expired => "refused: deadline passed",
                ReplicaError::Outranked { .. } => "refused: it holds a later write",
                ReplicaError::StaleSeal => "refused: below its seal",
                ReplicaError::TriedBefore => "refused: it has another try of the request",
                ReplicaError::DiskFull { .. } => "refused: disk full",
                ReplicaError::SiblingCap { .. } => "refused: too many siblings",
                ReplicaError::TooLarge { .. } => "refused: too large",
                ReplicaError::Damaged => "damaged",
                ReplicaError::IndexBuilding { .. } => "index building",
                ReplicaError::InvalidMutation(_) | ReplicaError::Malformed | ReplicaError::Misplaced => {
                    "refused: malformed"
                }
                ReplicaError::Unreachable => "unreachable",
                ReplicaError::Closed => "refused: shutting down",
                ReplicaError::Fenced => "failed",
            },
        }
    }
}
