//! Messages of transport: the handshake and the heartbeat.
//!
//! `Hello` is the first frame of the side that connected, and is answered with a `Welcome` or a `Refusal`. It
//! identifies the cluster, the node, its data directory and its process (`docs/mechanism/transport.md`), so that a
//! copied or wiped node is not taken for a restarted one.

use crate::{
    limits::TEXT_BYTES_MAX,
    verb::{Lane, Verb},
};
use kula_types::{ClusterId, DirectoryAge, Life, NodeId};
use serde::{Deserialize, Serialize};

/// The identity of a node and its process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Introduction {
    /// The cluster's id; None before the node has a ring.
    pub cluster: Option<ClusterId>,
    pub cluster_name: String,
    pub node: NodeId,
    pub life: Life,
    /// Random, drawn when the process starts.
    pub boot: u64,
    pub name: String,
    /// Host and port where peers reach the node.
    pub address: String,
    /// Version of the node's ring; 0 if it has none.
    pub ring_version: u64,
    /// Age of the data directory when this process started, by which peers recognize one that was restored from an old
    /// state. None if the operator accepted such a loss.
    pub directory_age: Option<DirectoryAge>,
}

/// Opens a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hello {
    pub protocol_min: u8,
    pub protocol_max: u8,
    pub introduction: Introduction,
}

/// Accepts a connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Welcome {
    /// The protocol version of this connection.
    pub protocol: u8,
    pub introduction: Introduction,
}

/// The reason why one node refuses another. Both sides log it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    #[error("it belongs to cluster {theirs:?}, not to {ours:?}")]
    OtherCluster { ours: String, theirs: String },
    /// Another cluster has the same name.
    #[error("cluster {name:?} has id {ours} here and {theirs} there")]
    OtherClusterId { name: String, ours: ClusterId, theirs: ClusterId },
    /// The data directory was copied, or two processes use it.
    #[error("node {node} already runs, at {address}: this is a copy of its directory")]
    SameNodeIdOtherBoot { node: NodeId, address: String },
    /// The node's data directory was declared damaged since its peers last met it.
    #[error("node {node} is known with another life: its data is not what it was")]
    LifeChanged { node: NodeId },
    /// The data directory is older than the one the node had before, so acknowledged writes and votes are missing.
    #[error("node {node} came back with a directory from before: {} (restore the newest, or accept the loss: --accept-loss)", missing(*claimed, *known))]
    WentBack { node: NodeId, claimed: DirectoryAge, known: DirectoryAge },
    /// The node was wiped, or is a new one: replacing a member needs a command.
    #[error(
        "{address} belongs to member {member:?}, whose directory this is not; kula plan replace {member} gives this node its place (without a majority: kula plan recover)"
    )]
    StrangerAtMembersAddress { address: String, member: String },
    /// Another node answers at this address than was expected.
    #[error("{address} was expected to be node {expected} and is {found}")]
    AnotherNode { address: String, expected: NodeId, found: NodeId },
    /// The node connected to itself.
    #[error("this is the node itself")]
    Yourself,
    #[error(
        "it runs an earlier release, with protocol versions up to {theirs} in place of {ours}; upgrade it, and see kula explain K0634"
    )]
    ProtocolTooOld { ours: u8, theirs: u8 },
    #[error("their releases share no protocol versions: one ends at {ours}, and the other begins at {theirs}")]
    ProtocolTooNew { ours: u8, theirs: u8 },
    /// The first message was not a valid hello.
    #[error("its first message is not a valid introduction")]
    Malformed,
    /// A node without this member's data directory uses its name: it was wiped and moved, or two nodes were given one
    /// name.
    #[error(
        "member {member:?} has another directory than this node of the same name (an additional node needs another --name); kula plan replace {member} gives this node its place (without a majority: kula plan recover)"
    )]
    StrangerWithMembersName { member: String },
}

/// The verb of an empty frame, behind which its sender's bytes are compressed (`docs/format/frame.md`).
pub const COMPRESSED: u16 = 0x0103;

/// The heartbeat of a link.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Ping {
    /// Current age of the sender's data directory, which is durable.
    pub directory_age: DirectoryAge,
}

/// Answers a request that failed. Only after `Lost` is it unknown whether the request was carried out.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fault {
    /// The crate that handles the request is overloaded.
    Overloaded { path: String, depth: u64, cap: u64 },
    /// No crate handles this verb.
    UnknownVerb { verb: u16 },
    /// The deadline had passed when the request arrived.
    Expired,
    /// There was no answer, or it could not be sent.
    Lost,
    /// The sender is not a member of the receiver's ring, and only members may ask this.
    NotAMember,
}

fn missing(claimed: DirectoryAge, known: DirectoryAge) -> String {
    match known.renewals.saturating_sub(claimed.renewals) {
        _ if claimed == DirectoryAge::default() => "it had met nobody yet".into(),
        _ if claimed.losses_accepted < known.losses_accepted => "a loss was accepted since".into(),
        // An age is renewed once a second.
        1 => "about its last second is missing".into(),
        seconds => format!("about its last {seconds} s are missing"),
    }
}

impl Introduction {
    /// Whether the texts are not empty, within their bounds, and free of control characters.
    pub fn is_sound(&self) -> bool {
        let texts = [&self.cluster_name, &self.name, &self.address];
        texts.iter().all(|text| (1..=TEXT_BYTES_MAX).contains(&text.len()) && !text.contains(char::is_control))
    }
}

impl Verb for Hello {
    const CODE: u16 = 0x0101;
    const NAME: &'static str = "hello";
    const LANE: Lane = Lane::Urgent;
    type Answer = Result<Welcome, Refusal>;
}

impl Verb for Ping {
    const CODE: u16 = 0x0102;
    const NAME: &'static str = "ping";
    const LANE: Lane = Lane::Urgent;
    type Answer = ();
}
