//! Decides whether this node adopts a ring that a peer has. Pure.

use kula_placement::{Partitioner, Ring};
use kula_types::{ClusterId, NodeId};

/// Reason a peer's ring is not adopted. Nothing has changed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotAdopted {
    #[error("it is not newer")]
    NotNewer,
    #[error("it belongs to cluster {found:?}, this node to {ours:?}")]
    OtherName { found: String, ours: String },
    #[error("it belongs to cluster {found}, this node to {ours}: another cluster of the same name")]
    OtherCluster { found: ClusterId, ours: ClusterId },
    #[error("it hashes keys with {found}, this node with {ours}")]
    OtherPartitioner { found: Partitioner, ours: Partitioner },
    #[error("the ring has {} member{}, and this node is not among them", members, if *members == 1 { "" } else { "s" })]
    NotAMember { members: u64 },
    /// The bytes are not a valid ring.
    #[error("it cannot be read: {0}")]
    Malformed(String),
}

/// Compares this node's ring with a peer's. `mine` may be ring 0, which belongs to no cluster yet.
pub(crate) fn check(mine: &Ring, me: NodeId, theirs: &Ring) -> Result<(), NotAdopted> {
    if theirs.decree() <= mine.decree() {
        return Err(NotAdopted::NotNewer);
    }
    if theirs.name != mine.name {
        return Err(NotAdopted::OtherName { found: theirs.name.clone(), ours: mine.name.clone() });
    }
    if !mine.is_none() && theirs.cluster != mine.cluster {
        return Err(NotAdopted::OtherCluster { found: theirs.cluster, ours: mine.cluster });
    }
    if theirs.partitioner != mine.partitioner {
        return Err(NotAdopted::OtherPartitioner { found: theirs.partitioner, ours: mine.partitioner });
    }
    match theirs.node(me) {
        Some(_) => Ok(()),
        None => Err(NotAdopted::NotAMember { members: theirs.nodes.len() as u64 }),
    }
}
