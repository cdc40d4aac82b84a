//! The requests that a replica takes, and its answers. It publishes nothing: each request carries its reply.

use crate::ReplicaError;
use bytes::Bytes;
use kula_actor::{MailboxError, Reply};
use kula_index::{CandidatePage, IndexQuery};
use kula_lattice::{Basis, Columns, Digest, Partition, Slice, SliceLimit, SlicePage, Slices};
use kula_storage::{RangePage, engine::SearchSpan};
use kula_types::{DecoratedKey, Dot, Horizon, Mono, NodeId, PartitionKey, SealVersion, TableId, Timestamp, Token};

/// The rings under which a request goes to the right nodes: that with which the sender planned, and those before it in which the
/// key had the same owners (`docs/mechanism/ring.md`).
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Fence {
    pub ring_version: u64,
    /// The first of these rings.
    pub since: u64,
}

impl Fence {
    /// This ring alone.
    pub fn of(ring_version: u64) -> Fence {
        Fence { ring_version, since: ring_version }
    }
}

/// The requests that a coordinator gathered for one shard. At most `limits::BATCH_REQUESTS_MAX` of them are served; the
/// rest are answered `Overloaded`.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
pub struct ReplicaBatch {
    pub requests: Vec<ReplicaRequest>,
}

impl ReplicaBatch {
    /// Answers all requests after a mailbox refused the batch.
    pub fn refuse(self, error: &MailboxError) {
        self.requests.into_iter().for_each(|request| request.reply.send(Err(error.into())));
    }
}

/// Answered once every write that this replica accepted before is in the shard's tables, or refused.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
pub(crate) struct Settle {
    pub reply: Reply<()>,
}

/// One request. A reply that is dropped without an answer means *unknown*.
#[derive(Debug)]
#[non_exhaustive]
pub struct ReplicaRequest {
    /// The peer whose coordinator sent the request; None for this node's own coordinators.
    pub from: Option<NodeId>,
    pub fence: Fence,
    /// Time from which the request is answered `Expired` instead of being served.
    pub deadline: Mono,
    pub op: ReplicaOp,
    pub reply: ResponseReply,
}

impl ReplicaRequest {
    /// A request from this node.
    #[inline]
    pub fn new(fence: Fence, deadline: Mono, op: ReplicaOp, reply: ResponseReply) -> Self {
        ReplicaRequest { from: None, fence, deadline, op, reply }
    }
}

#[derive(Debug)]
pub enum ReplicaOp {
    /// Join this mutation. Answered as `Response::Applied` once it is durable.
    Apply {
        /// Encoded by `Mutation::encode`.
        mutation: Bytes,
        origin: Origin,
    },
    /// Keep this mutation for an owner that is down, and show it to reads of its guests until the owner has it.
    /// Answered as `Response::Applied` once it is durable.
    KeepGuest {
        owner: NodeId,
        /// Encoded by `Mutation::encode`.
        mutation: Bytes,
    },
    Read(ReplicaRead),
    /// A page of a table's partitions, in (token, key) order, from all shards of this replica's node.
    ReadRange {
        table: TableId,
        /// The page begins right after this key, which need not exist.
        after: DecoratedKey,
        /// Last token of the range.
        through: Token,
        /// Size of the page, at most `kula_storage::limits::RANGE_PARTITIONS_MAX` and `RANGE_BYTES_MAX`.
        partitions_max: usize,
        bytes_max: usize,
        /// Values of `Table::sealed_digest` that some node had before the scan's pages were asked for. A replica with
        /// other seals answers `Response::OtherSeals`. None for a reader of one replica.
        seals: Option<Vec<u64>>,
    },
    /// Candidates of an index, from all shards of this replica's node. Answered as `Response::Candidates`.
    Search(Box<(IndexQuery, SearchSpan)>),
}

/// A read of a slice of one partition.
#[derive(Debug)]
#[non_exhaustive]
pub struct ReplicaRead {
    /// Whether this node is asked in the place of an owner: only what it keeps for the key's owners is read.
    pub of_guests: bool,
    pub table: TableId,
    pub key: PartitionKey,
    pub slice: Slice,
    /// The parts of `slice` that are wanted; None for all of it.
    pub slices: Option<Slices>,
    pub wanted: Wanted,
    /// Whether a `Wanted::Page` is answered by its digest.
    pub digests_page: bool,
    /// The coordinator's time for deciding visibility. A replica never uses its own clock for that.
    pub now: Timestamp,
    /// The columns to which large rows may be narrowed; None for all. A replica that sends them whole is right too.
    pub columns: Option<Columns>,
    /// The epoch at which the key was sealed before any replica was asked. A replica with a higher one answers
    /// `Response::Sealed`. None for a reader of one replica.
    pub sealed: Option<u32>,
    /// The snapshot to begin or to read; None reads the present state and keeps nothing. Peers understand `as_of` and
    /// `wants_age` from cluster format 8 on.
    pub as_of: Option<crate::AsOf>,
    /// Whether the answer is a `Response::Aged`.
    pub wants_age: bool,
}

impl ReplicaRead {
    #[inline]
    pub fn new(table: TableId, key: PartitionKey, slice: Slice, wanted: Wanted, now: Timestamp) -> Self {
        ReplicaRead {
            of_guests: false,
            table,
            key,
            slice,
            slices: None,
            wanted,
            digests_page: false,
            now,
            columns: None,
            sealed: None,
            as_of: None,
            wants_age: false,
        }
    }
}

/// Source of a mutation. Only a client's write may be refused for its timestamp or for too many siblings.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Origin {
    Client {
        /// Start of the write, by this node's monotonic clock. The write is refused as `Outranked` if data that had
        /// arrived by then would hide it. None if the client chose the timestamp, or if the write is already
        /// acknowledged.
        began: Option<Mono>,
        /// The version that the client had read. One owner gets it and checks whether this write destroys an unseen
        /// one; the others get None.
        basis: Option<Basis>,
    },
    Hint,
    /// Read repair. The version is that of the key's seal before the sender began to read.
    Repair(SealVersion),
    /// Anti-entropy, with the same version.
    Comparison(SealVersion),
    Stream,
}

impl Origin {
    pub const fn basis(self) -> Option<Basis> {
        match self {
            Origin::Client { basis, .. } => basis,
            Origin::Hint | Origin::Repair(_) | Origin::Comparison(_) | Origin::Stream => None,
        }
    }

    pub const fn began(self) -> Option<Mono> {
        match self {
            Origin::Client { began, .. } => began,
            Origin::Hint | Origin::Repair(_) | Origin::Comparison(_) | Origin::Stream => None,
        }
    }
}

/// The form in which a read wants its result.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Wanted {
    /// The partition as an outline: without the siblings' bodies that exceed `limits::BODIES_BYTES_MAX`.
    Data,
    Digest,
    /// These siblings with their bodies, in dot order: as many as fit `limits::BODIES_BYTES_MAX`, but at least one.
    Part(Vec<Dot>),
    /// An outline of the rows at one end of the slice. The replica also applies limits of its own.
    Page(SliceLimit),
}

/// Carries a replica's answer to the coordinator.
pub type ResponseReply = Reply<Result<Response, ReplicaError>>;

/// Answer to a request that was served.
#[derive(Debug)]
pub enum Response {
    Applied,
    /// An outline or a part, as requested by `Wanted`.
    Data(Partition),
    /// Rows at one end of the slice. The replica may have more.
    Page(SlicePage),
    /// Digest of the normal form.
    Digest {
        digest: Digest,
    },
    Range(RangePage),
    Candidates(CandidatePage),
    /// The key's seal, in place of data. This replica may have purged a tombstone that the read's other answers need.
    Sealed(Horizon),
    /// This replica's `Table::sealed_digest`, in place of a page, because the scan did not name it.
    OtherSeals(u64),
    /// Data, a page or a digest, with the time for which the partition had not been written when it was read.
    Aged(std::time::Duration, Box<Response>),
}
