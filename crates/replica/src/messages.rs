//! The requests that a replica takes, and its answers. It publishes nothing: each request carries its reply.

use crate::ReplicaError;
use bytes::Bytes;
use kula_actor::{MailboxError, Reply};
use kula_index::Search;
use kula_lattice::{Basis, Digest, Partition, Slice, SliceLimit, SlicePage};
use kula_storage::{RangePage, engine::SearchSpan};
use kula_types::{DecoratedKey, Dot, Mono, NodeId, PartitionKey, SealVersion, TableId, Timestamp, Token};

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
    pub requests: Vec<Request>,
}

impl ReplicaBatch {
    /// Answers all requests after a mailbox refused the batch.
    pub fn refuse(self, error: &MailboxError) {
        self.requests.into_iter().for_each(|request| request.reply.send(Err(error.into())));
    }
}

/// Reads whose large rows are narrowed to some columns. The columns travel beside a `Request`, which cannot gain a field.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
pub(crate) struct ColumnBatch {
    pub requests: Vec<(Request, kula_lattice::Columns)>,
}

/// Answered once every write that this replica accepted before is in the shard's tables, or refused.
#[derive(Debug, kula_actor::Message)]
#[rtype(result = "()")]
pub(crate) struct Settle {
    pub reply: Reply<()>,
}

/// One request. A reply that is dropped without an answer means *unknown*.
#[derive(Debug)]
pub struct Request {
    /// The peer whose coordinator sent the request; None for this node's own coordinators.
    pub from: Option<NodeId>,
    pub fence: Fence,
    /// Time from which the request is answered `Expired` instead of being served.
    pub deadline: Mono,
    pub op: Op,
    pub reply: OutcomeReply,
}

#[derive(Debug)]
pub enum Op {
    /// Join this mutation. Answered as `Outcome::Applied` once it is durable.
    Apply {
        /// Encoded by `Mutation::encode`.
        mutation: Bytes,
        origin: Origin,
    },
    /// Keep this mutation for an owner that is down, and show it to reads of its guests until the owner has it.
    /// Answered as `Outcome::Applied` once it is durable.
    KeepGuest {
        owner: NodeId,
        /// Encoded by `Mutation::encode`.
        mutation: Bytes,
    },
    Read {
        /// Whether this node is asked in the place of an owner: only what it keeps for the key's owners is read.
        of_guests: bool,
        table: TableId,
        key: PartitionKey,
        slice: Slice,
        wanted: Wanted,
        /// The coordinator's time for deciding visibility. A replica never uses its own clock for that.
        now: Timestamp,
    },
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
    },
    /// Candidates of an index, from all shards of this replica's node. Answered as `Outcome::Range`.
    Search(Box<(Search, SearchSpan)>),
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
    /// Read repair. The version is that of the table's seal before the sender began to read.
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
pub type OutcomeReply = Reply<Result<Outcome, ReplicaError>>;

/// Answer to a request that was served.
#[derive(Debug)]
pub enum Outcome {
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
}
