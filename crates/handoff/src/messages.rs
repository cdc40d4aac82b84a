//! The messages that hand-off accepts, and the counts that it publishes.

use crate::{error::HandoffError, guests::Epoch, route::OwnHint};
use bytes::Bytes;
use kula_actor::{Message, Reply, Subscriber};
use kula_types::{NodeId, Timestamp, Token};

/// Request to keep a write for a replica that missed it.
#[derive(Debug)]
pub struct StoreHint {
    /// Whether the write counts towards W, so that reads must find it here (`Kept::guests`).
    pub is_guest: bool,
    pub target: NodeId,
    pub token: Token,
    /// Encoded by `Mutation::encode`.
    pub mutation: Bytes,
    /// `Ok` when the hint is synced on this node.
    pub reply: Reply<Result<Kept, HandoffError>>,
}

/// The answer to a hint that is durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Kept {
    /// Epoch whose tables must store the guest. None if the hint is no guest.
    pub guests: Option<Epoch>,
}

/// The hints of this node by target, at most a second old.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HintCounts {
    /// Targets with hints that are kept or were not kept, ordered by node id.
    pub targets: Vec<TargetHints>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TargetHints {
    pub target: NodeId,
    /// Hints not acknowledged yet.
    pub count: u64,
    /// Bytes of their records.
    pub bytes: u64,
    /// Date of the oldest hint, by this node's wall clock; the time of publication if `count` is 0.
    pub oldest: Timestamp,
    /// Hints that will never be delivered: refused, given up, or lost by this node's disk. Counted until the target is
    /// healed, also across restarts.
    pub not_kept: u64,
    /// Some of the hints may be the last copies of acknowledged writes, because this node took them in the target's place.
    pub has_guests: bool,
}

impl HintCounts {
    /// Number of all hints of this node.
    pub fn total(&self) -> u64 {
        self.targets.iter().map(|target| target.count).sum()
    }

    pub fn of(&self, target: NodeId) -> Option<&TargetHints> {
        self.targets.iter().find(|hints| hints.target == target)
    }
}

/// The hints of one call of `Handoff::store`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct StoreBatch {
    pub hints: Vec<StoreHint>,
}

/// Durably resets the target's count of hints that were not kept, then answers.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Healed {
    pub target: NodeId,
    pub reply: Reply<()>,
}

/// Syncs the hints that wait, then answers as `HintService::first_owed`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct FindOwed {
    pub reply: Reply<Option<NodeId>>,
}

/// Syncs the hints that wait, then answers as `Dispatcher::hinted`.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct FindHinted {
    pub reply: Reply<Vec<crate::Hinted>>,
}

/// Sets the receiver of hinted writes for keys that this node now owns itself.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct ServeOwn(pub Subscriber<OwnHint>);

/// Syncs the hints that wait, then answers.
#[derive(Debug, Message)]
#[rtype(result = "()")]
pub(crate) struct Drain {
    pub reply: Reply<()>,
}
