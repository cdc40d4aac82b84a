//! Messages with which new owners of a range fetch its data, and nodes compare how far a transfer is
//! (`docs/mechanism/streaming.md`).

use crate::{
    blob::Blob,
    verb::{Lane, Verb},
};
use kula_types::{ColumnId, Dot, NodeId, TableId, Token};
use serde::{Deserialize, Serialize};

/// Asks for a page of a keyspace's partitions that the sender is about to own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetch {
    /// Ring version since which the sender gets all writes to the range. The receiver answers only when it has everything
    /// that it took under earlier versions.
    pub since: u64,
    pub keyspace: String,
    /// First and last token of the range.
    pub first: Token,
    pub last: Token,
    /// End of the last page; None for the first one.
    pub after: Option<Cursor>,
}

/// As `Fetch`, after a page that ended within a wide partition: the one that `fetch.after` names.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchWithin {
    pub fetch: Fetch,
    /// The clustering position at which the page begins.
    pub from: Blob,
}

/// As `FetchWithin`, after a page that was cut because it would not fit a frame. The cut may lie within a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchFromPart {
    pub fetch: Fetch,
    pub from: Box<PartStart>,
}

/// A position in a partition. The default is its beginning.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartStart {
    /// The clustering position; None for the static row, which comes before all others.
    pub row: Option<Blob>,
    /// The position in the row; None for its beginning.
    pub cell: Option<CellStart>,
}

/// A position in a row.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CellStart {
    pub column: ColumnId,
    /// The element of a collection; empty for other columns.
    pub path: Blob,
    /// The sibling; None for the cell's register, which comes before its siblings.
    pub sibling: Option<Dot>,
}

/// A position in a range: tables are read one after another, and their shards too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    pub table: TableId,
    pub shard: u16,
    pub token: Token,
    /// The partition key. An empty one is before all keys of the token.
    pub key: Blob,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fetched {
    Page {
        #[serde(deserialize_with = "crate::list::grown")]
        rows: Vec<FetchedRow>,
        /// Start of the next page; None at the end of the range.
        next: Option<Cursor>,
    },
    /// The receiver has an older ring, or writes of before are still on their way to its log.
    NotYet,
    /// Part of the range cannot be read.
    Damaged,
    /// A page that ends within the partition that `next` names. `FetchWithin` gets the next one.
    PageWithin {
        #[serde(deserialize_with = "crate::list::grown")]
        rows: Vec<FetchedRow>,
        next: Cursor,
        /// The first clustering position of that partition that is still to be fetched.
        from: Blob,
    },
    /// A page that was cut within the partition that `next` names. `FetchFromPart` gets the next one.
    PageCut {
        #[serde(deserialize_with = "crate::list::grown")]
        rows: Vec<FetchedRow>,
        next: Cursor,
        /// The first position of that partition that is still to be fetched.
        from: Box<PartStart>,
    },
}

/// A partition, or a part of a large one.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchedRow {
    pub table: TableId,
    pub token: Token,
    /// The partition key.
    pub key: Blob,
    /// Encoded by `lattice::codec::encode_partition`, with all bodies.
    pub partition: Blob,
}

#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct Progress {
    /// Version of the receiver's ring, which is durable. While the receiver has old data of ranges that it will get, this
    /// is the version before the transfer.
    pub ring_version: u64,
    /// Partitions whose data the receiver has fetched, in order.
    #[serde(deserialize_with = "crate::list::grown")]
    pub arrived: Vec<ArrivedRun>,
    /// Bytes that the receiver has fetched in this transfer.
    pub bytes: u64,
    /// Hints that the receiver keeps, by target. Targets without hints are left out. A leaving node also names itself,
    /// until its last request has ended.
    #[serde(deserialize_with = "crate::list::grown")]
    pub hints: Vec<(NodeId, u64)>,
    /// The reason why the receiver waits, as text for operators; empty if it does not wait.
    pub cause: String,
}

/// Asks a member for its progress, and whether it has lost Paxos state. The member that advances the ring sends it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskReport;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub progress: Progress,
    /// Whether the receiver's sweep may have missed Paxos votes that it once gave.
    pub has_lost_votes: bool,
    /// Digest of the receiver's seals and restores in the ranges that move; None if its schema may have gone back.
    pub schema: Option<u128>,
}

/// Consecutive partitions that arrived under the same ring version.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArrivedRun {
    pub first: u32,
    pub count: u32,
    pub since: u64,
}

/// Asks how the receiver's clients have fared lately, so that the sender's transfer can yield to them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskForeground;

/// The clients' requests that a node has answered in its last quarter of a second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Foreground {
    pub requests: u64,
    /// Requests that took over a quarter longer than the 99th percentile before the transfer.
    pub slow: u64,
}

impl Verb for Fetch {
    const CODE: u16 = 0x0801;
    const NAME: &'static str = "fetch_range";
    const LANE: Lane = Lane::Bulk;
    type Answer = Fetched;
}

impl Verb for FetchWithin {
    const CODE: u16 = 0x0803;
    const NAME: &'static str = "fetch_within";
    const LANE: Lane = Lane::Bulk;
    type Answer = Fetched;
}

impl Verb for FetchFromPart {
    const CODE: u16 = 0x0804;
    const NAME: &'static str = "fetch_from_part";
    const LANE: Lane = Lane::Bulk;
    type Answer = Fetched;
}

impl Verb for AskForeground {
    const CODE: u16 = 0x0805;
    const NAME: &'static str = "ask_foreground";
    const LANE: Lane = Lane::Urgent;
    type Answer = Foreground;
}

impl Verb for AskReport {
    const CODE: u16 = 0x0806;
    const NAME: &'static str = "ask_report";
    const LANE: Lane = Lane::Urgent;
    type Answer = Report;
}
