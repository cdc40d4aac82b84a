//! Errors of the ring, one for each thing that a caller can do about it. Every variant says whether the ring changed.

use kula_disk::{DiskError, Operation, atomic::StateError};
use kula_placement::{Partitioner, RingValueError, TransferError, form::RingFormError};
use kula_types::{ClusterId, Name, NodeId, Overload};
use std::sync::Arc;

#[derive(Clone, Debug, thiserror::Error)]
pub enum RingError {
    // Errors of the start. Nothing has changed.
    /// Give the node its own data directory, or the configuration of the cluster that the directory belongs to.
    #[error(
        "this data directory belongs to cluster {found:?}, the configuration says {configured:?}; point it at another data directory, or set cluster = {found:?}"
    )]
    OtherName { found: String, configured: String },
    /// The ring file was copied here from another cluster's directory.
    #[error(
        "this data directory belongs to cluster {bound}, its ring to cluster {found}: one of them was copied from elsewhere; restore the directory as a whole"
    )]
    OtherCluster { found: ClusterId, bound: ClusterId },
    /// The ring file was copied here from another node's directory.
    #[error(
        "node {me} is not a member of the ring in its data directory (members: {}); restore the directory as a whole",
        list(members)
    )]
    NotAMember { me: NodeId, members: Vec<NodeId> },
    /// This directory once had a ring, and the file is gone. A new ring would orphan the data.
    #[error(
        "this data directory belongs to cluster {cluster}, but its ring is gone; restore the directory from a backup, or start once with --accept-loss"
    )]
    Missing { cluster: ClusterId },
    /// The partitioner is fixed with ring 1.
    #[error(
        "this cluster hashes keys with {found}, the configuration says {configured}; a cluster's partitioner never changes: set partitioner = \"{found}\""
    )]
    OtherPartitioner { found: Partitioner, configured: Partitioner },
    /// The cluster was not finalized under the last release.
    #[error(
        "the cluster has format {format}, and this release runs only in a cluster that was finalized under 0.5.0 or converted"
    )]
    TooOld { format: u8 },
    /// The file is damaged or was written by a newer version; the source says which.
    #[error("the ring cannot be read: {0}")]
    Unreadable(#[from] StateError),
    #[error("the stored ring does not parse: {0}")]
    Malformed(Arc<serde_json::Error>),
    #[error("the stored ring is damaged: {0}")]
    Invalid(#[from] RingFormError),
    /// The ring file is older than the promises beside it, so one of the two was restored alone.
    #[error(
        "this node voted on ring {version}, but its ring is number {ring}: one of the files was restored alone; restore the directory as a whole"
    )]
    BallotsAhead { version: u64, ring: u64 },
    #[error("no randomness from the operating system")]
    Entropy,

    // Answers to a commit.
    /// Nothing has changed: the result would not be a valid ring.
    #[error("the ring did not change, because the result would be invalid: {0}")]
    Refused(#[from] RingValueError),
    /// Nothing has changed: data would have to move between nodes.
    #[error("{what} moves data between nodes, and must be planned; the ring did not change")]
    MovesData { what: String },
    /// Nothing has changed: one node may give up members alone only if no majority is left.
    #[error("a majority of the members is up, and decides on the ring; it did not change")]
    MajorityLeft,
    /// Nothing has changed: the members cannot change in this way.
    #[error("{0}; the ring did not change")]
    Transfer(#[from] TransferError),
    /// Nothing has changed. Look at the plan again.
    #[error("the plan was shown for ring {shown}, and the ring is number {now} now; the ring did not change")]
    PlanChanged { shown: u64, now: u64 },
    /// Nothing has changed: another change set the keyspace first, with other settings.
    #[error("keyspace {keyspace} has other settings in the ring already")]
    KeyspaceDiffers { keyspace: Name },
    /// Nothing has changed: this node still waits for a ring.
    #[error("this node has no ring yet")]
    NoRing,
    /// Nothing has changed: the ring does not fit a frame.
    #[error(
        "a ring of {bytes} bytes is larger than members can send each other ({max} bytes); the ring did not change"
    )]
    TooLarge { bytes: usize, max: usize },
    /// Nothing has changed. Try again when more members are up.
    #[error(
        "a change of the ring needs {need} of its members, {answered} took part, this one included; the ring did not change"
    )]
    NoMajority { need: usize, answered: usize },
    /// Nothing has changed: changes of other members came first each time. Try again.
    #[error("other changes of the ring came first each time; this one was not made")]
    Contested,
    /// Whether the ring changed is unknown: too few members answered whether they accepted it. Trying again is safe.
    #[error(
        "a change of the ring needs {need} of its members; {answered} took part, this one included, and whether the ring changed is unknown"
    )]
    Undecided { need: usize, answered: usize },
    /// The ring changed, but this node's disk has no room for it. The node adopts it when there is room.
    #[error("the members agreed on ring {version}, but this node's disk has no room for it yet")]
    NotKept { version: u64 },
    /// Nothing has changed. Try again later.
    #[error("{0}; the ring did not change")]
    Overloaded(Overload),
    /// Nothing has changed. Try again when the disk has room.
    #[error("the disk is full; the ring did not change")]
    DiskFull,
    /// Nothing has changed: no file could be opened. Try again later.
    #[error("too many files are open; the ring did not change")]
    TooManyFiles,
    /// The new ring was written but not synced, so a restart may find either. The old ring stays in force; the next
    /// change decides.
    #[error("the change was written but not synced, a restart may find it or not: {0}")]
    NotSynced(DiskError),
    /// Whether the change survives a restart is unknown. The node stops: it must not use a ring that its disk may not
    /// have.
    #[error("the ring could not be made durable, whether it changed is unknown: {0}")]
    Disk(DiskError),
    /// Nothing has changed: the disk failed at an earlier change, and the node is stopping.
    #[error("the node is stopping after its disk failed; the ring did not change")]
    Fenced,
    /// Whether the change was made is unknown: the node is stopping.
    #[error("the ring actor is gone")]
    Closed,
}

impl RingError {
    /// Whether the ring may have changed in spite of the error.
    pub fn may_have_changed(&self) -> bool {
        matches!(
            self,
            RingError::Disk(_)
                | RingError::NotSynced(_)
                | RingError::Undecided { .. }
                | RingError::NotKept { .. }
                | RingError::Closed
        )
    }

    /// Whether the node must stop, because its disk failed permanently.
    pub fn fences(&self) -> bool {
        matches!(self, RingError::Disk(_))
    }
}

/// Classifies a failed write of a state file by the state of the file. After a rename without a sync, a power loss may
/// leave the old file or the new one.
impl From<DiskError> for RingError {
    fn from(error: DiskError) -> Self {
        match error {
            DiskError::Full { operation: Operation::SyncDir, .. }
            | DiskError::TooManyFiles { operation: Operation::SyncDir, .. } => RingError::NotSynced(error),
            DiskError::Full { .. } => RingError::DiskFull,
            DiskError::TooManyFiles { .. } => RingError::TooManyFiles,
            error => RingError::Disk(error),
        }
    }
}

impl From<serde_json::Error> for RingError {
    fn from(error: serde_json::Error) -> Self {
        RingError::Malformed(Arc::new(error))
    }
}

fn list(members: &[NodeId]) -> String {
    members.iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ")
}
