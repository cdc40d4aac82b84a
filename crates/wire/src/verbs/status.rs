//! The view that a node has of itself and of the other nodes. `kula status` compares the views of all nodes, so a view
//! contains only what its node knows at first hand.

use crate::{
    limits::TEXT_BYTES_MAX,
    verb::{Lane, Verb},
};
use kula_types::{NodeId, TableId, Timestamp};
use serde::{Deserialize, Serialize};

/// Nodes in one view. A ring has no more, and a view must fit a frame.
pub const MEMBERS_MAX: usize = 1_024;
/// Actors and refused peers in one view.
pub const NAMED_MAX: usize = 16;

/// Asks for a node's view.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskView;

/// The view of one node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeView {
    pub node: NodeId,
    pub name: String,
    pub stage: Stage,
    /// Bytes of data in memory and in tables; None while a shard does not answer.
    pub load_bytes: Option<u64>,
    /// Shards that did not answer in time.
    pub shards_silent: u32,
    /// Hints that this node keeps, by target.
    #[serde(deserialize_with = "crate::list::grown")]
    pub hints: Vec<HintsFor>,
    /// Digest of the node's schema.
    pub schema: u128,
    /// Version of the node's ring; 0 if it has none.
    pub ring_version: u64,
    /// The cluster's time according to this node when it made this view.
    pub clock: Timestamp,
    /// Milliseconds by which the machine's clock is ahead of that; negative if it is behind.
    pub clock_ahead_ms: i64,
    /// The node has read the clocks of too few members to know the cluster's time.
    pub time_unknown: bool,
    /// The clock has no durable lease, so no write can get a timestamp.
    pub lease_lost: bool,
    /// Free bytes on the disk of the data directory; None if unknown.
    pub free_bytes: Option<u64>,
    /// SSTables with damaged blocks that the node knows of: some of their keys cannot be read there.
    pub damaged_sstables: u32,
    /// The actor with the longest waits in its mailbox.
    pub slowest: Option<SlowestMailbox>,
    /// Actors that make no progress.
    #[serde(deserialize_with = "crate::list::grown")]
    pub stuck: Vec<String>,
    /// The node hears fewer than half of the members.
    pub cut_off: bool,
    /// The node's view of each other node.
    #[serde(deserialize_with = "crate::list::grown")]
    pub sees: Vec<PeerObservation>,
    /// Peers that refuse this node or are refused by it.
    #[serde(deserialize_with = "crate::list::grown")]
    pub refused: Vec<RefusedPeer>,
}

/// The stage of a node between start and stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    Starting,
    Ready,
    Stopping,
}

/// Hints that one node keeps for another.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HintsFor {
    pub target: NodeId,
    pub count: u64,
    pub bytes: u64,
    /// Hints that could not be kept.
    pub not_kept: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SlowestMailbox {
    pub path: String,
    /// The 99th percentile of the wait, microseconds.
    pub p99_us: u64,
}

/// The state of one node as another sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerObservation {
    pub node: NodeId,
    /// The node's own name, by which nodes outside the ring are identified.
    pub name: String,
    pub health: Health,
    /// Milliseconds since the state began.
    pub since_ms: u64,
}

/// The states of gossip (`docs/mechanism/gossip.md`).
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Health {
    Up,
    Slow,
    Suspect,
    Down,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RefusedPeer {
    /// Name of the peer, or its address if the name is unknown.
    pub peer: String,
    pub why: String,
}

impl NodeView {
    /// Whether the lists and texts are within their bounds. Other views are ignored.
    pub fn is_sound(&self) -> bool {
        let refused = self.refused.iter().flat_map(|refused| [&refused.peer, &refused.why]);
        let mut texts = self.stuck.iter().chain(self.sees.iter().map(|sight| &sight.name)).chain(refused);
        self.hints.len() <= MEMBERS_MAX
            && self.sees.len() <= MEMBERS_MAX
            && self.stuck.len() <= NAMED_MAX
            && self.refused.len() <= NAMED_MAX
            && self.name.len() <= TEXT_BYTES_MAX
            && self.slowest.as_ref().is_none_or(|slowest| slowest.path.len() <= TEXT_BYTES_MAX)
            && texts.all(|text| text.len() <= 2 * TEXT_BYTES_MAX)
    }
}

impl Health {
    pub const fn name(self) -> &'static str {
        match self {
            Health::Up => "up",
            Health::Slow => "slow",
            Health::Suspect => "suspect",
            Health::Down => "down",
        }
    }

    /// Whether the node can be expected to answer.
    pub const fn is_heard(self) -> bool {
        matches!(self, Health::Up | Health::Slow)
    }
}

/// Asks for the highest timestamp that a node has stored in a table, which a truncate must cover.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskNewest {
    pub table: TableId,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Newest {
    /// The newest date in the table; None if the node has nothing of the table.
    pub timestamp: Option<Timestamp>,
}

/// Asks for the ranges that count for no read at the receiver.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskIncomplete;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct IncompleteRanges {
    /// The ring partitions in which some table is incomplete, ascending.
    #[serde(deserialize_with = "crate::list::grown")]
    pub partitions: Vec<u32>,
    /// The reason why the ranges are incomplete and what they wait for, as text for operators.
    pub cause: String,
}

impl IncompleteRanges {
    /// Whether the list and the text are within their bounds. Other answers are ignored.
    pub fn is_sound(&self) -> bool {
        self.partitions.len() <= 1 << 16 && self.partitions.is_sorted() && self.cause.len() <= 2 * TEXT_BYTES_MAX
    }
}

/// Asks for the progress of the receiver's healing. The answer is None unless it copies SSTables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskHealing;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Healing {
    pub bytes_done: u64,
    pub bytes_total: u64,
    /// Milliseconds since the attempt began.
    pub age_ms: u64,
}

impl Verb for AskHealing {
    const CODE: u16 = 0x0721;
    const NAME: &'static str = "ask_healing";
    const LANE: Lane = Lane::Request;
    type Answer = Option<Healing>;
}

impl Verb for AskIncomplete {
    const CODE: u16 = 0x0708;
    const NAME: &'static str = "ask_incomplete";
    const LANE: Lane = Lane::Request;
    type Answer = IncompleteRanges;
}

impl Verb for AskNewest {
    const CODE: u16 = 0x0707;
    const NAME: &'static str = "ask_newest";
    const LANE: Lane = Lane::Request;
    type Answer = Newest;
}

impl Verb for AskView {
    const CODE: u16 = 0x0701;
    const NAME: &'static str = "ask_view";
    const LANE: Lane = Lane::Request;
    type Answer = NodeView;
}

/// Asks for the findings of a status that `NodeView` has no room for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskFindings;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Findings {
    /// Whether the node has begun a restore and not finished it.
    pub is_restoring: bool,
    /// The largest rows and partitions, at most `NAMED_MAX`: their bytes, and their names as text for operators.
    #[serde(deserialize_with = "crate::list::grown")]
    pub large: Vec<(u64, String)>,
}

/// Asks for the recent use of all tables, or of one. The answer is JSON, so that later releases can add figures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskUsage {
    pub table: Option<TableId>,
}

impl Verb for AskUsage {
    const CODE: u16 = 0x070c;
    const NAME: &'static str = "ask_usage";
    const LANE: Lane = Lane::Request;
    type Answer = crate::Blob;
}

/// Asks for the number of SSTables in the receiver's fullest shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskSstables;

impl Verb for AskSstables {
    const CODE: u16 = 0x0719;
    const NAME: &'static str = "ask_sstables";
    const LANE: Lane = Lane::Request;
    type Answer = u64;
}

impl Verb for AskFindings {
    const CODE: u16 = 0x070b;
    const NAME: &'static str = "ask_findings";
    const LANE: Lane = Lane::Request;
    type Answer = Findings;
}

/// Asks for the members with which the receiver's repair is overdue.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskOverdue;

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overdue {
    /// Each member with the milliseconds since all data was last compared with it.
    #[serde(deserialize_with = "crate::list::grown")]
    pub members: Vec<(kula_types::NodeId, u64)>,
}

impl Verb for AskOverdue {
    const CODE: u16 = 0x070d;
    const NAME: &'static str = "ask_overdue";
    const LANE: Lane = Lane::Request;
    type Answer = Overdue;
}

/// Asks for the receiver's figures over time, in slots of `step_ms` that end after `after_ms` (ms since 1970). The answer
/// is JSON, so that later releases can add figures.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskSeries {
    pub step_ms: i64,
    pub after_ms: i64,
}

impl Verb for AskSeries {
    const CODE: u16 = 0x070e;
    const NAME: &'static str = "ask_series";
    const LANE: Lane = Lane::Request;
    type Answer = crate::Blob;
}

/// Asks for the receiver's CQL clients, as JSON.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskClients;

impl Verb for AskClients {
    const CODE: u16 = 0x070f;
    const NAME: &'static str = "ask_clients";
    const LANE: Lane = Lane::Request;
    type Answer = crate::Blob;
}

/// Asks whether the receiver has this ring, and neither has nor creates a keyspace of this name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskUnusedSettings {
    pub keyspace: String,
    pub ring_version: u64,
}

impl Verb for AskUnusedSettings {
    const CODE: u16 = 0x0718;
    const NAME: &'static str = "ask_unused_settings";
    const LANE: Lane = Lane::Request;
    type Answer = bool;
}

/// Asks why the receiver's comparison for a seal round is late, if it is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AskLag;

impl Verb for AskLag {
    const CODE: u16 = 0x0720;
    const NAME: &'static str = "ask_lag";
    const LANE: Lane = Lane::Request;
    type Answer = Option<super::repair::Lag>;
}
