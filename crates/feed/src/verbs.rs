//! The messages between a feed and the nodes whose logs it follows.

use kula_storage::engine::{ChangeLogStatus, ChangesFrom, LogPlace, PastPage};
use kula_types::{TableId, Timestamp, Token};
use kula_wire::{Blob, Lane, Verb};
use serde::{Deserialize, Serialize};

/// The definition of a table as far as a feed depends on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Definition {
    /// The id of the present generation, which a truncate changes.
    pub id: TableId,
    /// As `OptionRegisters::cdc_since`.
    pub since: Timestamp,
    /// A hash of the columns and their types.
    pub columns: u64,
    /// As `Table::columns_revision`, which tells an earlier definition from a later one.
    pub revision: u64,
}

/// The writes that a reader wants.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Wanted {
    pub tables: Tables,
    pub first_token: Token,
    pub last_token: Token,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Tables {
    One(Definition),
    /// All tables that are archived. The node must have the reader's schema, of which this is the digest.
    Archived {
        schema: u128,
    },
}

/// Asks for the next page of a node's change log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadPage {
    /// A number that tells this feed from others.
    pub reader: u64,
    /// Whether the consumer was sent a cursor that has all of this node's log, which leaves.
    pub has_finished: bool,
    pub wanted: Wanted,
    pub from: ChangesFrom,
    pub bytes_max: u32,
    /// Time for which the node may wait for a write to the one table, if it has none.
    pub wait_ms: u16,
    /// As `ChangeQuery::until`, for the archive.
    pub until: Option<Timestamp>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimedPage {
    pub page: LogPage,
    /// A ring that the node had before the read. No write that it took under an earlier one follows the head. 0 if unknown.
    pub settled: u64,
    /// Time from the request's arrival to the read.
    pub waited_ms: u16,
    /// The answer to `until`. With it, `has_guests` says whether the node may have had any at that time.
    pub past: Option<PastPage>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogPage {
    pub about: PageFacts,
    /// Encoded mutations.
    #[serde(deserialize_with = "kula_wire::grown")]
    pub changes: Vec<Blob>,
}

/// All of a page but its mutations.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PageFacts {
    /// These four are those of `ChangePage`.
    pub last: LogPlace,
    pub head: LogPlace,
    pub time: Option<Timestamp>,
    pub has_hole: bool,
    /// The node's ring after the read.
    pub ring_version: u64,
    /// Whether the node kept writes for other replicas before the read. No log has those yet.
    pub has_guests: bool,
    /// Start of the transfer in which the node leaves, if it had handed all its data over before the read. No write follows the head then.
    pub handed_over: Option<u64>,
}

/// The reason why a node gives no page now.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NoPage {
    /// The node has an earlier or a later definition of the table.
    OtherSchema,
    /// The node has too many readers, or its log cannot be read or written.
    Busy,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskLogStatus;

impl Verb for AskLogStatus {
    const CODE: u16 = 0x1002;
    const NAME: &'static str = "change_log_status";
    const LANE: Lane = Lane::Request;
    type Answer = ChangeLogStatus;
}

impl Verb for ReadPage {
    const CODE: u16 = 0x1004;
    const NAME: &'static str = "read_change_page";
    const LANE: Lane = Lane::Bulk;
    type Answer = Result<TimedPage, NoPage>;
}
