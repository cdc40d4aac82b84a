//! Messages with which two owners compare a table and send each other what differs (`docs/mechanism/repair.md`).
//!
//! The receiver keeps no state between requests. It may answer only the beginning of a request, and is then asked for
//! the rest.

use crate::{
    blob::Blob,
    verb::{Lane, Verb},
};
use kula_types::{Seal, TableId, Timestamp, Token};
use serde::{Deserialize, Serialize};

/// The facts on which two nodes must agree before their data can be compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    /// A version under which the tokens of the request have the owners of today.
    pub ring_version: u64,
    pub table: TableId,
    /// Time of the table's latest truncate.
    pub truncated: Option<Timestamp>,
    /// The seal of all tokens of the request.
    pub seal: Seal,
}

/// The reason why a request was not served. Nothing has changed, except perhaps after a `Push`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refused {
    /// The receiver has another ring or another definition of the table.
    OtherScope,
    /// The receiver serves as many requests as it can.
    Busy,
    /// The data is damaged or incomplete at the receiver.
    Unknown,
    /// The receiver's storage failed to read or to write.
    Storage,
    /// The request breaks a bound, or pushes rows that the receiver does not own.
    Invalid,
}

/// Tokens from `first` to `last`, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tokens {
    pub first: Token,
    pub last: Token,
}

/// Asks for the hashes of ranges: nodes of the hash tree.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HashRanges {
    pub scope: Scope,
    #[serde(deserialize_with = "crate::list::grown")]
    pub ranges: Vec<Tokens>,
    /// Whether these are the roots of a comparison, which will be asked for again. The receiver keeps their leaves.
    pub are_roots: bool,
}

/// One hash for each of the first ranges. Only the last one may be of a part of its range.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeHashes {
    #[serde(deserialize_with = "crate::list::grown")]
    pub hashes: Vec<RangeHash>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RangeHash {
    /// The last token that the hash covers, if that is not the last one of the range.
    pub through: Option<Token>,
    /// The range's hash; None if its tokens are damaged or incomplete at the receiver.
    pub hash: Option<u128>,
    /// Number of partitions.
    pub keys: u64,
}

/// A position in a table. An empty key is before all keys of its token.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Position {
    pub token: Token,
    pub key: Blob,
}

/// The partitions after a position, through the token `last`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyRange {
    pub after: Position,
    pub last: Token,
}

/// Asks for the key and the hash of each partition in some ranges.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListKeys {
    pub scope: Scope,
    #[serde(deserialize_with = "crate::list::grown")]
    pub ranges: Vec<KeyRange>,
}

/// One list for each of the first ranges.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyLists {
    #[serde(deserialize_with = "crate::list::grown")]
    pub lists: Vec<KeyList>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyList {
    #[serde(deserialize_with = "crate::list::grown")]
    pub keys: Vec<KeyHash>,
    /// The last position that the list covers, if more may follow.
    pub through: Option<Position>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyHash {
    /// The partition key.
    pub key: Blob,
    /// The partition's hash; None for a wide partition, which is compared by `HashRows`.
    pub hash: Option<u128>,
}

/// The rows of a partition from the clustering position `from` up to but not including `to`. The partition's floor and its
/// static row belong to the range that begins at the empty position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RowRange {
    pub key: Blob,
    pub from: Blob,
    pub to: Option<Blob>,
}

/// Asks for the hashes of consecutive chunks of a wide partition.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HashRows {
    pub scope: Scope,
    pub rows: RowRange,
    /// Size of a chunk in memory.
    pub chunk_bytes: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkHashes {
    #[serde(deserialize_with = "crate::list::grown")]
    pub chunks: Vec<ChunkHash>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkHash {
    /// Start of the next chunk; None if this one ends with the range.
    pub to: Option<Blob>,
    pub hash: u128,
}

/// Asks for rows, with the floors above them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchRows {
    pub scope: Scope,
    #[serde(deserialize_with = "crate::list::grown")]
    pub ranges: Vec<RowRange>,
    /// Parts of the first range that the sender has already.
    pub skip_parts: u32,
}

/// The rows of each of the first ranges.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchedRanges {
    #[serde(deserialize_with = "crate::list::grown")]
    pub ranges: Vec<FetchedRange>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchedRange {
    /// Partitions that join to the rows, each encoded by `lattice::codec::encode_partition`.
    #[serde(deserialize_with = "crate::list::grown")]
    pub parts: Vec<Blob>,
    /// Set if the parts take several answers, because one row is larger than a frame.
    pub split: Option<Split>,
    /// Start of the rows that are still to be fetched; None if the range was read to its end.
    pub rest: Option<Blob>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Split {
    /// Number of all parts.
    pub parts: u32,
    /// Hash of all parts. Parts of answers with different hashes do not belong together.
    pub hash: u128,
}

/// Sends rows that the receiver lacks. Answered when they are durable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Push {
    pub scope: Scope,
    /// Each encoded by `Mutation::encode`.
    #[serde(deserialize_with = "crate::list::grown")]
    pub mutations: Vec<Blob>,
}

/// Asks for the receiver's ring and schema, after the sender has lost data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskVersions;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Versions {
    pub ring_version: u64,
    /// Digest of the schema.
    pub schema: u128,
}

/// Tells the receiver that it has missed writes for which no hint exists. The answer is whether it has compared all its
/// tables with all other owners since then. If not, it begins to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CatchUp {
    /// Time since the last of these writes.
    pub missed_ms_ago: u64,
}

/// The same question about the data that is not below the seal of its scope. The scope need have no agreed seal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unsealed<V>(pub V);

/// The same question about the present data that is not below the agreed seal of its scope.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Recent<V> {
    /// Data with an earlier timestamp is left out too.
    pub since: Option<Timestamp>,
    pub verb: V,
}

/// The same question about data that the sender has just copied from another owner. The copy has kept `streaming.rate`, so the
/// reads for the answer do not count towards `repair.budget`. From cluster format 8 on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OfCopy<V>(pub V);

/// Has the receiver forget the hashes that it keeps of these tokens in all tables, so that the next question about them reads
/// the data.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ForgetHashes {
    #[serde(deserialize_with = "crate::list::grown")]
    pub ranges: Vec<Tokens>,
}

/// A member's comparison for a seal round that takes, or took, longer than `repair.seal_every`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lag {
    pub took_ms: u64,
    /// Bytes that all comparisons read at the member in that time, as they are on disk.
    pub read_bytes: u64,
    pub cause: LagCause,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LagCause {
    /// More is written than `repair.budget` can read.
    Budget,
    /// The owners lack many of each other's writes, which the round has to send.
    Differences,
    /// A disk, a processor or a link of the member or of its peers is slow, or a peer has a lower budget.
    Machine,
}

macro_rules! verbs {
    ($($verb:ty = $code:literal, $name:literal, $answer:ty;)*) => {$(
        impl Verb for $verb {
            const CODE: u16 = $code;
            const NAME: &'static str = $name;
            const LANE: Lane = Lane::Bulk;
            type Answer = $answer;
        }
    )*};
}

verbs! {
    HashRanges = 0x0901, "hash_ranges", Result<RangeHashes, Refused>;
    ListKeys = 0x0902, "list_keys", Result<KeyLists, Refused>;
    HashRows = 0x0903, "hash_rows", Result<ChunkHashes, Refused>;
    FetchRows = 0x0904, "fetch_rows", Result<FetchedRanges, Refused>;
    Push = 0x0905, "push_rows", Result<(), Refused>;
    AskVersions = 0x0906, "ask_versions", Versions;
    CatchUp = 0x0907, "catch_up", bool;
    Unsealed<HashRanges> = 0x0909, "hash_unsealed_ranges", Result<RangeHashes, Refused>;
    Unsealed<ListKeys> = 0x090a, "list_unsealed_keys", Result<KeyLists, Refused>;
    Unsealed<HashRows> = 0x090b, "hash_unsealed_rows", Result<ChunkHashes, Refused>;
    Recent<HashRanges> = 0x0930, "hash_recent_ranges", Result<RangeHashes, Refused>;
    Recent<ListKeys> = 0x0931, "list_recent_keys", Result<KeyLists, Refused>;
    Recent<HashRows> = 0x0932, "hash_recent_rows", Result<ChunkHashes, Refused>;
    Recent<FetchRows> = 0x0933, "fetch_recent_rows", Result<FetchedRanges, Refused>;
    ForgetHashes = 0x0934, "forget_hashes", ();
    OfCopy<HashRanges> = 0x0935, "hash_copied_ranges", Result<RangeHashes, Refused>;
}
