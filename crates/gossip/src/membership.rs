//! The published view of all nodes. Other crates read it without sending a message.

use crate::{FactKey, RingFact};
use bytes::Bytes;
use kula_types::{ClusterId, Map, Mono, NodeId};
use kula_wire::verbs::{gossip::About, link::Introduction};
use std::collections::BTreeMap;

/// The liveness of a node as this node sees it. Nothing about data may depend on it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum State {
    /// The node was heard, and nobody suspects it.
    Up,
    /// The node answers late.
    Slow,
    /// A node suspects it, or this node has not heard it yet.
    Suspect,
    /// Enough independent sources suspect it, or it left.
    Down,
}

/// All nodes that this node knows.
#[derive(Clone, Debug, PartialEq)]
pub struct Membership {
    pub me: NodeId,
    /// This node hears fewer than half of the voters, and so declares nobody down.
    pub cut_off: bool,
    /// A voter whose clients log in, while those of this node do not.
    pub lacks_roles_of: Option<NodeId>,
    /// All known nodes, this one among them.
    pub nodes: BTreeMap<NodeId, PeerView>,
}

/// One node, as this node sees it.
#[derive(Clone, Debug, PartialEq)]
pub struct PeerView {
    /// The node's introduction at the start of its process. Its current ring is in `FactKey::RING`.
    pub introduction: Introduction,
    pub about: About,
    pub state: State,
    /// Start of `state`.
    pub since: Mono,
    /// Nodes that suspect it, or did when it was declared down, ordered by id.
    pub seen_by: Vec<NodeId>,
    /// This node's own probes of it fail.
    pub suspected_here: bool,
    /// The node is in another data centre, none of whose members this node hears. Such a node is not declared down.
    pub is_cut: bool,
    /// The node announced a clean stop.
    pub left: bool,
    pub incarnation: u64,
    pub facts: Map<FactKey, Bytes>,
}

impl State {
    pub const ALL: [State; 4] = [State::Up, State::Slow, State::Suspect, State::Down];

    pub const fn name(self) -> &'static str {
        match self {
            State::Up => "up",
            State::Slow => "slow",
            State::Suspect => "suspect",
            State::Down => "down",
        }
    }

    /// Whether the node answers, even if slowly.
    pub const fn is_up(self) -> bool {
        match self {
            State::Up | State::Slow => true,
            State::Suspect | State::Down => false,
        }
    }
}

impl PeerView {
    /// A node that is up and announced no facts.
    pub fn up(introduction: Introduction, about: About) -> Self {
        PeerView {
            introduction,
            about,
            state: State::Up,
            since: Mono::default(),
            seen_by: Vec::new(),
            suspected_here: false,
            is_cut: false,
            left: false,
            incarnation: 0,
            facts: Map::default(),
        }
    }

    /// Whether nothing should wait for the node: it is down, or its data centre is cut off.
    pub fn is_away(&self) -> bool {
        self.state == State::Down || self.is_cut
    }

    /// Version of the ring that the node holds; 0 if it has none.
    pub fn ring_version(&self) -> u64 {
        self.ring().map_or(0, |ring| ring.version)
    }

    /// The newest cluster format that the node's release knows; None if nothing is known of its ring yet.
    pub fn format_newest(&self) -> Option<u8> {
        let announced = self.facts.get(&FactKey::FORMAT).and_then(|fact| fact.first().copied());
        announced.or(self.ring().map(|_| 1))
    }

    /// Whether the node announced the schema with this digest.
    pub fn has_schema(&self, digest: u128) -> bool {
        self.facts.get(&FactKey::SCHEMA).is_some_and(|fact| fact[..] == digest.to_le_bytes())
    }

    /// The cluster that the node belongs to; None before it has a ring.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.ring().filter(|ring| ring.version > 0).map(|ring| ring.cluster).or(self.introduction.cluster)
    }

    /// Whether the node's data directory is encrypted; None while its facts are unknown. A node announces its key before its format.
    pub fn is_encrypted(&self) -> Option<bool> {
        let has_key = self.facts.contains_key(&FactKey::MASTER_KEY);
        (has_key || self.format_newest().is_some()).then_some(has_key)
    }

    /// Whether the node may get the data of encrypted nodes: it is encrypted, or its operator has allowed that it is not.
    pub fn may_join_encrypted(&self) -> bool {
        self.is_encrypted() == Some(true) || self.facts.contains_key(&FactKey::ALLOWS_PLAIN)
    }

    /// The node that may form the first ring, according to this one.
    pub fn founder(&self) -> Option<NodeId> {
        let id = uuid::Uuid::from_slice(self.facts.get(&FactKey::FOUNDER)?).ok()?;
        Some(NodeId(id))
    }

    fn ring(&self) -> Option<RingFact> {
        RingFact::from_bytes(self.facts.get(&FactKey::RING)?)
    }
}

impl Membership {
    /// A membership of this node only.
    pub fn alone(introduction: Introduction, about: About) -> Self {
        let me = introduction.node;
        Membership {
            me,
            cut_off: false,
            lacks_roles_of: None,
            nodes: BTreeMap::from([(me, PeerView::up(introduction, about))]),
        }
    }

    pub fn get(&self, node: NodeId) -> Option<&PeerView> {
        self.nodes.get(&node)
    }

    /// Name of the node, or its id if it is unknown.
    pub fn name_of(&self, node: NodeId) -> String {
        self.nodes.get(&node).map_or_else(|| node.to_string(), |view| view.introduction.name.clone())
    }

    /// Version of the ring that `node` holds; 0 if it has none or is unknown.
    pub fn ring_version_of(&self, node: NodeId) -> u64 {
        self.nodes.get(&node).map_or(0, PeerView::ring_version)
    }

    pub fn fact(&self, node: NodeId, key: FactKey) -> Option<&Bytes> {
        self.nodes.get(&node)?.facts.get(&key)
    }

    /// Whether the node is known, not down and not suspected by this node's own probes.
    pub fn is_trusted(&self, node: NodeId) -> bool {
        self.nodes.get(&node).is_some_and(|view| !view.suspected_here && view.state != State::Down)
    }

    /// All nodes that are up, this one among them, ordered by id.
    pub fn up(&self) -> impl Iterator<Item = (NodeId, &PeerView)> {
        self.nodes.iter().filter(|(_, view)| view.state.is_up()).map(|(node, view)| (*node, view))
    }
}
