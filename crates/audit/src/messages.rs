//! The messages of `audit` to the same actor on other nodes.

use kula_types::{NodeId, Timestamp};
use kula_wire::{Lane, Service, Verb, grown};
use serde::{Deserialize, Serialize};

/// An operator's command, as the node that took it saw it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub id: EntryId,
    /// The name of the node that took it.
    pub node: String,
    /// Method and path, such as `POST /v1/keyspaces`.
    pub command: String,
    /// The HTTP status of its answer.
    pub status: u16,
    /// The error code of a refused command, such as `K0403`; `None` for a command that was done.
    pub code: Option<String>,
    /// The address from which the command came.
    pub from: Option<String>,
    /// The role that gave the command, or that a refused login claimed.
    pub role: Option<String>,
    pub trace: Option<String>,
}

/// Orders entries by time. No two commands share one: a process of a node numbers its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct EntryId {
    /// Time of the command's answer, by the time of the cluster.
    pub at: Timestamp,
    pub node: NodeId,
    /// Drawn when the actor starts.
    pub process: u64,
    pub number: u64,
}

/// New entries, to everybody who is up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entries {
    #[serde(deserialize_with = "grown")]
    pub entries: Vec<Entry>,
}

/// "My log has this digest: what does yours hold?" The answer is empty if it is the same log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompareLog {
    pub digest: u64,
}

/// Chosen for this actor alone: its messages go to the same actor of the other node.
const NUMBER: u8 = 0xdb;

// Verbs 1 and 2 carried entries without role and trace.
impl Verb for Entries {
    const CODE: u16 = Service::added_code(NUMBER, 3);
    const NAME: &'static str = "audit_entries";
    const LANE: Lane = Lane::Bulk;
    type Answer = ();
}

impl Verb for CompareLog {
    const CODE: u16 = Service::added_code(NUMBER, 4);
    const NAME: &'static str = "audit_compare";
    const LANE: Lane = Lane::Bulk;
    type Answer = Entries;
}
