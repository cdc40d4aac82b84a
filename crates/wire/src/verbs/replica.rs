//! Requests of coordinators to replicas. They correspond to the messages of `kula_replica`; keys, mutations and
//! partitions are encoded by `lattice`.

use crate::{
    blob::Blob,
    verb::{Lane, Verb},
};
use kula_types::{Actor, ColumnId, Dot, Horizon, NodeId, SealVersion, TableId, Timestamp, Token};
use serde::{Deserialize, Serialize};
use std::ops::Bound;

/// The rings under which a request goes to the right nodes: that with which the sender planned, and those before it in which the
/// key had the same owners (`docs/mechanism/ring.md`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fence {
    pub ring_version: u64,
    /// The first of these rings.
    pub since: u64,
}

/// Joins a mutation durably.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Apply {
    pub fence: Fence,
    /// Token of the key, by which the receiver finds the shard without decoding. The replica checks it.
    pub token: Token,
    /// Encoded by `Mutation::encode`.
    pub mutation: Blob,
    pub origin: Origin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Origin {
    Client {
        /// Earlier versions refused a write at the sibling cap by this. Owners look at the write itself now, so it is
        /// always false.
        contextless: bool,
        /// Microseconds from the beginning of the write until this was sent, so that clocks need not agree. None if the
        /// timestamp must not be refused.
        age_us: Option<u64>,
    },
    Hint,
    /// Read repair of a table without a fence.
    Repair,
    Stream,
    /// Read repair, with the version of the table's seal from before the read.
    RepairUnder(SealVersion),
    Comparison(SealVersion),
}

/// `Apply` to the one owner that looks for lost writes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApplyWatched {
    pub apply: Apply,
    /// The version that the client had read. None if it gave no context.
    pub read: Option<VersionKey>,
}

/// A client's write for one owner in the receiver's data centre, which the receiver passes on. The requests for all
/// owners there follow each other, and only the first one has the mutation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Forward {
    /// An id that all requests for one write share. The sender counts on from a random number, so its processes differ.
    pub write: u64,
    /// Number of requests for this write that follow.
    pub following: u8,
    /// The owner, which may be the receiver.
    pub owner: NodeId,
    /// The mutation is empty in all requests but the first.
    pub apply: Apply,
    /// `ApplyWatched::read`, if this owner looks for lost writes.
    pub watched: Option<Option<VersionKey>>,
}

/// The answer to `Forward`. If it is lost, the owner may have the write.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Forwarded {
    /// The owner's answer.
    Answered(ReplicaResult),
    /// The owner was not asked: the receiver has no link to it, or lacks the mutation.
    NotSent,
}

/// A key of the order of last-writer-wins, in the form of `kula_types::Key::parts`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionKey {
    pub date: Timestamp,
    /// The mutation; None for a delete.
    pub mid: Option<(Actor, u32, u64)>,
}

/// Reads a slice of one partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Read {
    pub fence: Fence,
    pub table: TableId,
    pub token: Token,
    /// The partition key.
    pub key: Blob,
    /// Range of clustering keys. The static row is always included.
    pub from: Bound<Blob>,
    pub to: Bound<Blob>,
    pub answer: Wanted,
    /// The coordinator's time, by which values expire.
    pub now: Timestamp,
}

/// A `Read` whose answer lacks the other columns of large rows (`kula_lattice::Columns`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadColumns {
    pub read: Read,
    #[serde(deserialize_with = "crate::list::grown")]
    pub columns: Vec<ColumnId>,
    /// Size up to which a row is sent whole. The sender names it, so that all replicas narrow the same rows.
    pub whole_bytes_max: u64,
}

/// Keeps a mutation for an owner that is away, where `ReadGuests` finds it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeepGuest {
    pub fence: Fence,
    pub owner: NodeId,
    pub token: Token,
    /// Encoded by `Mutation::encode`.
    pub mutation: Blob,
}

/// Reads a slice of what the receiver keeps for owners of the key that are away.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadGuests {
    pub read: Read,
}

/// Reads a page of the receiver's partitions of a table, ordered by token and key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadRange {
    pub fence: Fence,
    pub table: TableId,
    /// The page begins after this token and partition key. An empty key is before all keys of its token.
    pub after: (Token, Blob),
    /// The last token.
    pub through: Token,
    /// The receiver has bounds of its own.
    pub partitions_max: u64,
    pub bytes_max: u64,
}

/// A read by key that began after the key was sealed at this epoch. The verbs without an epoch stand for epoch 0.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadUnder {
    pub sealed: u32,
    pub read: AnyRead,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AnyRead {
    Whole(Read),
    Columns(ReadColumns),
    Guests(ReadGuests),
    Parts(ReadParts),
    /// A read for a page that takes several requests. From cluster format 8 on.
    Isolated {
        parts: ReadParts,
        as_of: Option<AsOf>,
        /// Whether the answer is a `Served::Aged`.
        wants_age: bool,
    },
}

/// As `kula_replica::AsOf`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AsOf {
    SnapshotIfCut(u64),
    NewSnapshot(u64),
    Snapshot(u64),
}

/// A `Read` of several slices, or of some cells of large rows.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadParts {
    pub read: Read,
    /// As in `ReadGuests`.
    pub of_guests: bool,
    /// The parts of the read's range that are wanted, ascending; empty for all of it.
    #[serde(deserialize_with = "crate::list::grown")]
    pub slices: Vec<(Bound<Blob>, Bound<Blob>)>,
    pub cells: Option<NamedCells>,
}

/// As `kula_lattice::NamedCells`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedCells {
    /// Each has a column, its first path, and its last one unless that is the column's end.
    #[serde(deserialize_with = "crate::list::grown")]
    pub ranges: Vec<(ColumnId, Blob, Option<Blob>)>,
    pub whole_bytes_max: u64,
    pub other_cells_max: u64,
    pub since: Option<Timestamp>,
}

/// A `ReadRange` of a scan that began after some node had each of these seals.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadRangeUnder {
    /// Values of `kula_schema::Table::sealed_digest`.
    #[serde(deserialize_with = "crate::list::grown")]
    pub seals: Vec<u64>,
    pub read: ReadRange,
}

/// Searches a secondary index of the receiver. The answer is a `Served::Range` whose keys are the candidates (`kula_index`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SearchIndex {
    pub fence: Fence,
    pub table: TableId,
    pub index: u64,
    pub sought: Sought,
    /// As in `ReadRange`, with the key of a candidate.
    pub after: (Token, Blob),
    pub through: Token,
    /// The receiver has a bound of its own.
    pub candidates_max: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sought {
    /// Ranges of terms, each without its end.
    Terms(#[serde(deserialize_with = "crate::list::grown")] Vec<(Blob, Blob)>),
    Nearest(Blob),
    Narrowed {
        goal: Goal,
        /// The fingerprints of the rows that are wanted (`docs/format/sstable-secondary.md`).
        among: Option<Blob>,
        /// The time by which values have expired.
        now: Option<Timestamp>,
    },
}

/// As `Sought`, or the fingerprints of the rows with these terms.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Goal {
    Terms(#[serde(deserialize_with = "crate::list::grown")] Vec<(Blob, Blob)>),
    Nearest(Blob),
    Fingerprints(#[serde(deserialize_with = "crate::list::grown")] Vec<(Blob, Blob)>),
}

/// The part of the partition that the coordinator wants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Wanted {
    /// Everything. The receiver leaves out bodies of siblings that do not fit.
    Data,
    Digest,
    /// These siblings with their bodies, in the order of dots, as many as fit.
    Part(#[serde(deserialize_with = "crate::list::grown")] Vec<Dot>),
    /// The rows at one end of the slice. The receiver has bounds of its own.
    Page {
        rows_max: u64,
        bytes_max: u64,
        is_reverse: bool,
    },
    /// The digest of that page and of the slice that it covers.
    PageDigest {
        rows_max: u64,
        bytes_max: u64,
        is_reverse: bool,
    },
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Served {
    Applied,
    /// Encoded by `lattice::codec::encode_partition`: an outline or a part.
    Data(Blob),
    Digest {
        digest: u128,
        /// Always 0. The field keeps the bytes of the first release.
        seal: u64,
    },
    Range(RangePage),
    Page(SlicePage),
    /// A page that ends at a partition too wide for it. `resume` is the key of that partition, which `rows` lacks.
    RangeUntilWide(RangePage),
    /// The key's seal, in place of data, because the read began with a lower one.
    Sealed(Horizon),
    /// The digest of the table's seals, in place of a page, because the scan did not name it.
    OtherSeals(u64),
    /// The answer to a read, with the microseconds since the partition's last write. From cluster format 8 on.
    Aged(u64, Aged),
}

/// As the variants of `Served` with these names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Aged {
    Data(Blob),
    Page(SlicePage),
    Digest(u128),
}

/// The rows at one end of a slice, and the part of it that they cover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlicePage {
    /// Encoded by `lattice::codec::encode_partition`: an outline.
    pub partition: Blob,
    pub from: Bound<Blob>,
    pub to: Bound<Blob>,
}

/// Partitions, deleted ones included, ordered by token and key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangePage {
    #[serde(deserialize_with = "crate::list::grown")]
    pub rows: Vec<RangeRow>,
    /// The position to read on from; None if the range was read to its end.
    pub resume: Option<(Token, Blob)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeRow {
    pub token: Token,
    pub key: Blob,
    /// As `lattice::codec::encode_partition` made it: an outline.
    pub partition: Blob,
}

/// A replica's refusal of a request, as `kula_replica::ReplicaError`. Nothing was written, but after `Fenced` and
/// `DiskFull { wrote: true }` that is unknown.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refused {
    StaleRing {
        have: u64,
    },
    Behind,
    UnknownTable {
        table: TableId,
    },
    Overloaded {
        path: String,
        depth: u64,
        cap: u64,
    },
    Expired,
    Outranked {
        date: Timestamp,
    },
    DiskFull {
        wrote: bool,
    },
    TooLarge {
        bytes: u64,
        max: u64,
    },
    SiblingCap {
        siblings: u64,
        bytes: u64,
    },
    Damaged,
    InvalidMutation,
    Misplaced,
    Closed,
    Fenced,
    TriedBefore,
    StaleSeal,
    /// Only in answer to `SearchIndex`.
    IndexBuilding {
        left_bytes: u64,
        total_bytes: u64,
    },
}

pub type ReplicaResult = Result<Served, Refused>;

impl Verb for Apply {
    const CODE: u16 = 0x0501;
    const NAME: &'static str = "apply";
    const LANE: Lane = Lane::Request;
    type Answer = ReplicaResult;
}

impl Verb for Read {
    const CODE: u16 = 0x0502;
    const NAME: &'static str = "read";
    const LANE: Lane = Lane::Request;
    type Answer = ReplicaResult;
}

impl Verb for ReadRange {
    const CODE: u16 = 0x0503;
    const NAME: &'static str = "read_range";
    const LANE: Lane = Lane::Request;
    type Answer = ReplicaResult;
}

impl Verb for KeepGuest {
    const CODE: u16 = 0x0504;
    const NAME: &'static str = "keep_guest";
    const LANE: Lane = Lane::Request;
    type Answer = ReplicaResult;
}

impl Verb for ApplyWatched {
    const CODE: u16 = 0x0506;
    const NAME: &'static str = "apply_watched";
    const LANE: Lane = Lane::Request;
    type Answer = ReplicaResult;
}

impl Verb for ReadGuests {
    const CODE: u16 = 0x0505;
    const NAME: &'static str = "read_guests";
    const LANE: Lane = Lane::Request;
    type Answer = ReplicaResult;
}

impl Verb for Forward {
    const CODE: u16 = 0x0507;
    const NAME: &'static str = "forward";
    const LANE: Lane = Lane::Request;
    type Answer = Forwarded;
}

impl Verb for SearchIndex {
    const CODE: u16 = 0x0508;
    const NAME: &'static str = "search_index";
    const LANE: Lane = Lane::Request;
    type Answer = ReplicaResult;
}

/// Whether a verb is one of the encodings of a read by key.
pub fn is_read_by_key(verb: u16) -> bool {
    matches!(verb, Read::CODE | ReadGuests::CODE | ReadColumns::CODE | ReadUnder::CODE)
}

impl Verb for ReadColumns {
    const CODE: u16 = 0x0509;
    const NAME: &'static str = "read_columns";
    const LANE: Lane = Lane::Request;
    type Answer = ReplicaResult;
}

impl Verb for ReadUnder {
    const CODE: u16 = 0x050A;
    const NAME: &'static str = "read_under";
    const LANE: Lane = Lane::Request;
    type Answer = ReplicaResult;
}

impl Verb for ReadRangeUnder {
    const CODE: u16 = 0x050B;
    const NAME: &'static str = "read_range_under";
    const LANE: Lane = Lane::Request;
    type Answer = ReplicaResult;
}
