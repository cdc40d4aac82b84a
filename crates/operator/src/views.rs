//! The JSON of `/v1/*`: a documented contract (`docs/reference/http.md`). Fields may be added, never renamed.

use crate::verdict::Level;
use kula_actor::ActorReport;
use kula_types::{ClusterId, NodeId};
use serde::Serialize;
use std::{collections::BTreeMap, sync::Arc};

#[derive(Clone, Debug, Serialize)]
pub struct Status {
    pub verdict: Level,
    pub sentence: String,
    /// The code that explains the verdict, for `kula explain <code>`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub code: Option<&'static str>,
    pub nodes: Vec<NodeStatus>,
    /// Facts about which nodes disagree, and tables that lost their name to another one.
    pub disagreements: Vec<String>,
    /// Faults to come, which do not change the verdict yet, such as certificates that expire soon.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,
    /// Bytes of the snapshots of dropped and truncated tables, by the names of the nodes that have some.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub auto_snapshot_bytes: BTreeMap<String, u64>,
    /// The build of the node that answers.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub build: Option<crate::Build>,
    /// The cluster format that all members write; absent while the node has no ring.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub format: Option<u8>,
}

/// One node. Most fields are `null` if it did not answer.
#[derive(Clone, Debug, Serialize)]
pub struct NodeStatus {
    pub name: String,
    pub id: NodeId,
    /// `up`, `slow`, `suspect` or `down`, as this node sees it.
    pub state: &'static str,
    /// Time in this state, in ms, as this node sees it.
    pub since_ms: u64,
    /// Names of the nodes that see the same state.
    pub seen_by: Vec<String>,
    pub dc: String,
    pub rack: String,
    /// Version of the node's software, also while it is down; `null` if it has announced none.
    pub version: Option<String>,
    /// Bytes of data in memory and in tables; `null` while a shard does not answer.
    pub load_bytes: Option<u64>,
    /// The node's share of the partitions in its data centre, 0 to 1.
    pub owns: f64,
    /// Number of hints that the node keeps for others.
    pub hints: Option<u64>,
    /// The targets of these hints.
    pub hints_to: Option<Vec<HintsTo>>,
    /// The digest of the schema that the node knows.
    pub schema: Option<String>,
    /// The ring version that the node knows.
    pub ring: Option<u64>,
    /// `starting`, `ready` or `stopping`.
    pub stage: Option<&'static str>,
    /// The highest 99th percentile of waiting times in its mailboxes, in microseconds, and the actor with that mailbox.
    pub mailbox_p99_us: Option<u64>,
    pub mailbox: Option<String>,
    /// Free bytes on the disk of the data directory.
    pub free_bytes: Option<u64>,
    /// Long tasks that have not ended, such as `compact 62% 41 s left`.
    pub tasks: Vec<String>,
    /// Whether the node is a member of the ring. Other known nodes are listed too.
    pub is_member: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct HintsTo {
    pub target: String,
    pub count: u64,
}

/// The hints that this node keeps for others.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Hints {
    pub hints: Vec<HintsView>,
    pub total: u64,
}

#[derive(Clone, Debug, Serialize)]
pub struct HintsView {
    /// Name of the owner that the hints are for.
    pub target: String,
    pub count: u64,
    pub bytes: u64,
    /// Age of the oldest hint, in ms.
    pub oldest_ms: u64,
    /// Number of writes whose hint could not be kept or was lost. The target lacks them until an operator has repaired
    /// it.
    pub not_kept: u64,
    /// Whether this node keeps writes in place of the target, so that it may have their last copy.
    pub has_guests: bool,
}

#[derive(Clone, Debug, Serialize)]
pub struct RingView {
    /// The ring version; 0 while this node has no ring.
    pub version: u64,
    pub cluster: String,
    pub cluster_id: ClusterId,
    pub partitioner: String,
    /// Number of partitions in each data centre (Q).
    pub partitions: u32,
    pub rf_balanced: u32,
    pub nodes: Vec<RingNodeView>,
    pub datacentres: Vec<DatacentreView>,
}

#[derive(Clone, Debug, Serialize)]
pub struct RingNodeView {
    pub name: String,
    pub id: NodeId,
    pub address: String,
    pub dc: String,
    pub rack: String,
    pub weight: u32,
    pub owns: f64,
    /// Number of partitions in its data centre of which the node is the first owner.
    pub partitions: usize,
    /// `up`, `slow`, `suspect` or `down`, as this node sees it.
    pub state: &'static str,
}

#[derive(Clone, Debug, Serialize)]
pub struct DatacentreView {
    pub name: String,
    /// The first owner of each of the Q partitions in token order, as an index into `nodes`. Empty if there are no
    /// owners.
    pub owners: Vec<u16>,
    /// All owners of each partition for the requested keyspace, the most preferred first. With this list a client can
    /// send each request to an owner of the key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub replicas: Option<Vec<Vec<u16>>>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Actors {
    pub node: Arc<str>,
    pub actors: Vec<ActorReport>,
}

#[derive(Clone, Debug, Serialize)]
pub struct Keyspaces {
    pub keyspaces: Vec<KeyspaceView>,
}

#[derive(Clone, Debug, Serialize)]
pub struct KeyspaceView {
    pub name: String,
    /// Copies in each data centre: one number for all, or an object with one for each.
    pub rf: serde_json::Value,
    /// The copies after the change that is planned or under way, if there is one.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rf_planned: Option<serde_json::Value>,
    /// The class of the replication as CQL names it, now and after that change.
    pub strategy: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub strategy_planned: Option<&'static str>,
    /// The actual number of copies, which is at most the number of nodes.
    pub rf_effective: u32,
    pub mode: String,
    pub read_repair: String,
    pub hinted_handoff: bool,
    pub anti_entropy: bool,
    pub tables: Vec<TableView>,
}

#[derive(Clone, Debug, Serialize)]
pub struct TableView {
    pub name: String,
    pub keyspace: String,
    pub id: String,
    /// `causal` (a bucket) or `lww`.
    pub kind: &'static str,
    /// Every option with its value, in the form that commands accept.
    pub options: BTreeMap<&'static str, String>,
    /// `values` (a key has a value and its content type) or `rows` (the table has other or further columns).
    pub holds: &'static str,
    pub partition_key: Vec<KeyColumnView>,
    pub clustering: Vec<KeyColumnView>,
    /// The columns outside of the primary key, by name.
    pub columns: Vec<ColumnView>,
}

#[derive(Clone, Debug, Serialize)]
pub struct KeyColumnView {
    pub name: String,
    #[serde(rename = "type")]
    pub ty: String,
    /// `asc` or `desc`; None in the partition key.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub order: Option<&'static str>,
}

#[derive(Clone, Debug, Serialize)]
pub struct ColumnView {
    pub name: String,
    #[serde(rename = "type")]
    pub ty: String,
    pub kind: &'static str,
}
