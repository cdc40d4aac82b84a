//! Reasons why a replica did not serve a request, distinguished by what the coordinator can do next.

use kula_actor::MailboxError;
use kula_lattice::DecodeError;
use kula_storage::StorageError;
use kula_types::{Overload, TableId, Timestamp};

/// Nothing was written, except perhaps with `Fenced` and with `DiskFull { wrote: true }`.
#[derive(Clone, Debug, thiserror::Error)]
pub enum ReplicaError {
    /// The sender's ring is older than version `have`. It must fetch the new ring and plan again.
    #[error("the request was planned with an older ring; this replica has version {have}")]
    StaleRing { have: u64 },
    /// The sender's ring is newer than this node's, which is fetching it; or members have yet to confirm this
    /// node's ring and schema. A later attempt may succeed.
    #[error("this replica has not heard of the ring the request was planned with")]
    Behind,
    /// The mutation reaches below its key's fence, which its sender did not know. State must be read again.
    #[error("the mutation reaches below a seal that its sender did not know")]
    StaleSeal,
    #[error("table {table} is not known here")]
    UnknownTable { table: TableId },
    #[error(transparent)]
    Overloaded(Overload),
    #[error("the deadline had passed before the request was served")]
    Expired,
    /// Data that was here before the write began would hide it. The write needs a new timestamp, above `date`.
    #[error("a write of {date:?} is here already, later than this one")]
    Outranked { date: Timestamp },
    /// A new sibling, of a request of which another try is here already. The coordinator must search for that one.
    #[error("another try of this request is here already")]
    TriedBefore,
    /// If `wrote` is set, the write may be found after a restart.
    #[error("the disk is full")]
    DiskFull { wrote: bool },
    /// The mutation does not fit a segment of the commit log.
    #[error("a mutation of {bytes} bytes; the commit log takes at most {max}")]
    TooLarge { bytes: usize, max: usize },
    /// The key has too many siblings for a write that replaces none. The client must read first, and write with that
    /// context.
    #[error("{siblings} siblings of {bytes} bytes are in the way of a write that replaces none of them")]
    SiblingCap { siblings: usize, bytes: usize },
    /// The stored data is damaged, so what it was is *unknown*, not absent. The coordinator must ask other replicas.
    #[error("the data asked for is damaged here")]
    Damaged,
    /// The index does not cover all data here yet. Both sizes are 0 if it is about to begin, or to replace a damaged file.
    #[error("the index is being built here; {left_bytes} of {total_bytes} bytes are left")]
    IndexBuilding { left_bytes: u64, total_bytes: u64 },
    #[error("not a mutation: {0}")]
    InvalidMutation(#[from] DecodeError),
    /// A peer could not decode the request, and did not say why.
    #[error("the replica could not read the request")]
    Malformed,
    /// The request is well formed, but its token belongs to another shard or does not match its key.
    #[error("the request belongs to another shard, or its token is not its key's")]
    Misplaced,
    /// The replica's node is not connected, or does not know this kind of request. Nothing was applied.
    #[error("there is no way to the replica")]
    Unreachable,
    /// The replica is stopping or has stopped.
    #[error("the replica takes no more requests")]
    Closed,
    /// The commit log failed during the write, so whether the write survives is unknown.
    #[error("the replica's storage is fenced")]
    Fenced,
}

impl ReplicaError {
    /// Whether a write that was refused with this error is certainly not stored here.
    pub const fn refused_before_applying(&self) -> bool {
        !matches!(self, ReplicaError::Fenced | ReplicaError::DiskFull { wrote: true })
    }
}

impl From<StorageError> for ReplicaError {
    fn from(error: StorageError) -> Self {
        match error {
            StorageError::DiskFull { wrote } => ReplicaError::DiskFull { wrote },
            StorageError::TooLarge { bytes, bytes_max } => ReplicaError::TooLarge { bytes, max: bytes_max },
            StorageError::Overloaded(overload) => ReplicaError::Overloaded(overload),
            StorageError::Outranked { date } => ReplicaError::Outranked { date },
            StorageError::TriedBefore => ReplicaError::TriedBefore,
            StorageError::SiblingCap { siblings, bytes } => ReplicaError::SiblingCap { siblings, bytes },
            StorageError::Damaged { .. } => ReplicaError::Damaged,
            StorageError::IndexBuilding { left_bytes, total_bytes } => {
                ReplicaError::IndexBuilding { left_bytes, total_bytes }
            }
            StorageError::IndexUnusable { .. } => ReplicaError::IndexBuilding { left_bytes: 0, total_bytes: 0 },
            StorageError::ShuttingDown => ReplicaError::Closed,
            // The other storage errors stop the node, or occur only at its start.
            _ => ReplicaError::Fenced,
        }
    }
}

/// Nothing of the message was taken.
impl From<&MailboxError> for ReplicaError {
    fn from(error: &MailboxError) -> Self {
        match error {
            MailboxError::Overloaded(overload) => ReplicaError::Overloaded(overload.clone()),
            MailboxError::Closed { .. } => ReplicaError::Closed,
        }
    }
}
