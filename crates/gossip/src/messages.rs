//! Events that gossip publishes, and the keys of the facts that crates announce.

use bytes::Bytes;
use kula_actor::Message;
use kula_types::{ClusterId, NodeId};

/// The kind of a fact. A node announces one value for each.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct FactKey(pub u16);

impl FactKey {
    /// The ring that a node holds, encoded as `RingFact`.
    pub const RING: FactKey = FactKey(1);
    /// The digest of the schema that a node holds.
    pub const SCHEMA: FactKey = FactKey(2);
    /// Status figures of a node, for the crate `operator`.
    pub const USER: FactKey = FactKey(3);
    /// The node that may form the first ring, according to the announcing node: a node id, 16 bytes.
    pub const FOUNDER: FactKey = FactKey(4);
    /// The port at which a node serves CQL, 2 bytes, little endian. Announced once the node takes requests.
    pub const CQL: FactKey = FactKey(5);
    /// The version of a node's software as ASCII text, such as `0.1.0`.
    pub const VERSION: FactKey = FactKey(10);
    /// The end of a node's certificate in seconds since 1970, 8 bytes, little endian. Absent without TLS.
    pub const CERTIFICATE: FactKey = FactKey(7);
    /// The newest cluster format that a node's release knows, 1 byte.
    pub const FORMAT: FactKey = FactKey(8);
    /// The last CQL clients with wrong clocks that a node has served, as `kula_operator::client_clocks` encodes them.
    pub const CLIENT_CLOCKS: FactKey = FactKey(11);
    /// The time from which a node's certificate needs renewal, in the form of `CERTIFICATE`.
    pub const RENEWAL_DUE: FactKey = FactKey(12);
    /// The IP address that CQL drivers are given for a node, as text. Absent if it is that of the peer port.
    pub const CQL_ADDRESS: FactKey = FactKey(13);
    /// Bytes of a node's snapshots of dropped and truncated tables, 8 bytes, little endian. Absent until it has one.
    pub const AUTO_SNAPSHOTS: FactKey = FactKey(14);
    /// The digest of the changes of `kula config set` that a node holds, 16 bytes. Absent or empty if it holds none.
    pub const SETTINGS: FactKey = FactKey(15);
    /// The id of the master key of a node's data directory, 4 bytes. Absent if the directory is not encrypted.
    pub const MASTER_KEY: FactKey = FactKey(16);
    /// One byte while a node cannot write its audit files. Otherwise absent or empty.
    pub const AUDIT_FAILS: FactKey = FactKey(17);
    /// One byte if a node runs with `encryption.allow_plain`. Otherwise absent.
    pub const ALLOWS_PLAIN: FactKey = FactKey(18);
    /// The end of a connected client's certificate that needs renewal, in the form of `CERTIFICATE`, and then its name.
    pub const EXPIRING_CLIENT: FactKey = FactKey(19);
    /// One byte if a node runs with `auth.roles`. Otherwise absent.
    pub const HAS_ROLES: FactKey = FactKey(20);
}

/// The ring that a node holds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RingFact {
    /// 0 if the node has no ring.
    pub version: u64,
    pub cluster: ClusterId,
}

impl RingFact {
    /// 24 bytes: the version, little endian, then the cluster's id.
    pub fn to_bytes(self) -> Bytes {
        self.version.to_le_bytes().into_iter().chain(*self.cluster.0.as_bytes()).collect()
    }

    pub fn from_bytes(bytes: &[u8]) -> Option<RingFact> {
        let (version, cluster) = bytes.split_first_chunk()?;
        let cluster = ClusterId(uuid::Uuid::from_slice(cluster).ok()?);
        Some(RingFact { version: u64::from_le_bytes(*version), cluster })
    }
}

/// The value of `FactKey::FOUNDER`; empty for no founder.
pub fn founder_fact(founder: Option<NodeId>) -> Bytes {
    founder.map(|founder| Bytes::copy_from_slice(founder.0.as_bytes())).unwrap_or_default()
}

/// A change of a peer, never of this node itself. The membership that shows the change is published before the event.
/// Events are forced past the bounds of the subscribers' mailboxes, which is safe because they are few.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Message)]
#[rtype(result = "()")]
pub enum GossipEvent {
    /// A node that is new or restarted, or that took over the address of an older node, which was removed.
    Discovered {
        node: NodeId,
    },
    /// This node hears the peer, for the first time or again.
    PeerUp {
        node: NodeId,
    },
    /// This node's own probes of the peer fail.
    PeerSuspected {
        node: NodeId,
    },
    /// This node declared the peer down, or the peer left.
    PeerDown {
        node: NodeId,
    },
    FactChanged {
        node: NodeId,
        key: FactKey,
    },
}
