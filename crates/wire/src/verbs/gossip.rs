//! Messages of gossip: digests (`Syn`), deltas (`Ack`, `Push`) and probes (`Probe`, `IndirectProbe`).
//!
//! Scuttlebutt (van Renesse et al. 2008 §3): every entry of a node's state has a version, so two nodes compare one
//! version for each node and send the entries above it. The probes are SWIM's (Das et al. 2002 §3.1).
//! `kula_gossip::limits` has the bounds of each field; the receiver checks them.

use super::link::Introduction;
use crate::{
    blob::Blob,
    verb::{Lane, Verb},
};
use kula_types::NodeId;
use serde::{Deserialize, Serialize};

/// A node's address for clients, and its position in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Default, Serialize, Deserialize)]
pub struct About {
    /// Host and port.
    pub http_address: String,
    pub dc: String,
    pub rack: String,
    pub weight: u32,
}

/// The part of one node's state that the sender has.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digest {
    pub node: NodeId,
    /// The node's process. A later process has a higher generation, which replaces the state of all earlier ones.
    pub generation: u64,
    /// The sender has all entries up to this version.
    pub version: u64,
}

/// An entry of a node's state. A later version replaces the entry of the same kind.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum StateEntry {
    Introduction(Introduction),
    About(About),
    /// Rises by one in each gossip round.
    Heartbeat(u64),
    /// Suspicions of this node under a lower incarnation are void (SWIM §4.2).
    Incarnation(u64),
    /// The node stops cleanly.
    Leaving,
    Fact {
        key: u16,
        value: Blob,
    },
    /// All nodes that this node cannot reach.
    Suspicions(#[serde(deserialize_with = "crate::list::grown")] Vec<Suspicion>),
}

/// The source cannot reach the target, and neither could the helpers it asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Suspicion {
    pub target: NodeId,
    /// Process of the target.
    pub generation: u64,
    /// Incarnation of the target, as far as the source knows it.
    pub incarnation: u64,
    /// Probes missed in a row.
    pub missed: u32,
}

/// The entries of a node's state above `base` and up to `version`, for a receiver that has everything up to `base`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Delta {
    pub node: NodeId,
    pub generation: u64,
    pub base: u64,
    pub version: u64,
    /// Each with its version, in rising order.
    #[serde(deserialize_with = "crate::list::grown")]
    pub entries: Vec<(u64, StateEntry)>,
}

/// Opens an exchange with what the sender has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Syn {
    #[serde(deserialize_with = "crate::list::grown")]
    pub digests: Vec<Digest>,
}

/// Answers a `Syn` with what the other side lacks, and with what this side wants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ack {
    #[serde(deserialize_with = "crate::list::grown")]
    pub deltas: Vec<Delta>,
    /// The answering side's digests of the nodes whose newer entries it wants.
    #[serde(deserialize_with = "crate::list::grown")]
    pub wants: Vec<Digest>,
}

/// Closes an exchange with the entries that the `Ack` wanted, or pushes a farewell.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Push {
    #[serde(deserialize_with = "crate::list::grown")]
    pub deltas: Vec<Delta>,
}

/// Asks the gossip actor for a sign of life; a connection alone would not show that it runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Probe;

/// Asks a helper to probe the target (SWIM's ping-req).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IndirectProbe {
    pub target: NodeId,
}

/// Asks whether the receiver knows the same announcements, so that no exchange is needed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// XXH3 over all known nodes, which heartbeats and renewed suspicions do not change.
    pub hash: u64,
}

impl Verb for Summary {
    const CODE: u16 = 0x0205;
    const NAME: &'static str = "summary";
    const LANE: Lane = Lane::Urgent;
    type Answer = bool;
}

impl Verb for Syn {
    const CODE: u16 = 0x0201;
    const NAME: &'static str = "syn";
    const LANE: Lane = Lane::Urgent;
    type Answer = Ack;
}

impl Verb for Push {
    const CODE: u16 = 0x0202;
    const NAME: &'static str = "push";
    const LANE: Lane = Lane::Urgent;
    type Answer = ();
}

impl Verb for Probe {
    const CODE: u16 = 0x0203;
    const NAME: &'static str = "probe";
    const LANE: Lane = Lane::Urgent;
    type Answer = ();
}

impl Verb for IndirectProbe {
    const CODE: u16 = 0x0204;
    const NAME: &'static str = "help";
    const LANE: Lane = Lane::Urgent;
    /// Whether the target answered.
    type Answer = bool;
}
