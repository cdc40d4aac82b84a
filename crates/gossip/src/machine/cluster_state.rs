//! The states of all nodes, compared with a peer's by digests and sent in messages of bounded size.
//!
//! Half of each message is for the nodes about which the peer is furthest behind. The other half is filled in
//! round-robin order, so that no node starves. A node's delta is sent whole or not at all, and the largest one fits
//! into any message. So a peer that knows version V of a node has all its entries up to V.

use super::node_state::{Changes, InvalidDelta, NodeState};
use crate::limits;
use kula_types::{Mono, NodeId};
use kula_wire::{
    encode,
    verbs::gossip::{Delta, Digest},
};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) struct ClusterState {
    me: NodeId,
    nodes: BTreeMap<NodeId, NodeState>,
    /// Removed nodes, which peers that still know them must not bring back.
    removed: BTreeMap<NodeId, Removed>,
    /// Node at which the round-robin half of the next message begins.
    next_node: NodeId,
    /// Nodes that were not added because `limits::NODES_MAX` are known.
    pub refused: u64,
}

struct Removed {
    /// Generation of the removed process. A later process of the node is added again.
    generation: u64,
    until: Mono,
}

/// A node about which a peer knows nothing, or not the latest state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Outdated {
    node: NodeId,
    /// Version that the peer knows; 0 for a process that it does not know.
    base: u64,
    /// Number of versions the peer is behind; `u64::MAX` for a process that it does not know.
    behind: u64,
}

impl ClusterState {
    pub fn new(me: NodeState) -> Self {
        let node = me.introduction().node;
        let nodes = BTreeMap::from([(node, me)]);
        ClusterState { me: node, nodes, removed: BTreeMap::new(), next_node: node, refused: 0 }
    }

    #[allow(clippy::expect_used, reason = "a node never removes itself")]
    pub fn mine(&self) -> &NodeState {
        self.nodes.get(&self.me).expect("the own state is always there")
    }

    #[allow(clippy::expect_used, reason = "a node never removes itself")]
    pub fn mine_mut(&mut self) -> &mut NodeState {
        self.nodes.get_mut(&self.me).expect("the own state is always there")
    }

    pub fn get(&self, node: NodeId) -> Option<&NodeState> {
        self.nodes.get(&node)
    }

    /// All known nodes, this one among them.
    pub fn all(&self) -> impl Iterator<Item = (NodeId, &NodeState)> {
        self.nodes.iter().map(|(node, state)| (*node, state))
    }

    pub fn digests(&self) -> Vec<Digest> {
        self.nodes.values().map(NodeState::digest).collect()
    }

    /// A hash of all known announcements, without heartbeats and renewed suspicions.
    pub fn hash(&self) -> u64 {
        let mut hasher = xxhash_rust::xxh3::Xxh3Default::new();
        for (node, state) in &self.nodes {
            hasher.update(node.0.as_bytes());
            hasher.update(&state.generation.to_le_bytes());
            hasher.update(&state.last_change().to_le_bytes());
            for suspicion in state.suspicions() {
                hasher.update(suspicion.target.0.as_bytes());
                let numbers = [suspicion.generation, suspicion.incarnation, suspicion.missed.into()];
                hasher.update(numbers.map(u64::to_le_bytes).as_flattened());
            }
        }
        hasher.digest()
    }

    /// Compares this state with all digests of a peer. Returns the nodes whose state the peer lacks, and the digests to
    /// request newer states with.
    pub fn compare(&mut self, theirs: &[Digest], now: Mono) -> (Vec<Outdated>, Vec<Digest>) {
        let listed: BTreeSet<NodeId> = theirs.iter().map(|digest| digest.node).collect();
        let unlisted = self.nodes.values().filter(|state| !listed.contains(&state.introduction().node));
        let mut lacking: Vec<Outdated> = unlisted.map(Outdated::all_of).collect();
        lacking.extend(self.lacking(theirs));
        let mut wants = Vec::new();
        let mut free = limits::NODES_MAX - self.nodes.len();
        for their in theirs.iter().filter(|digest| digest.node != self.me) {
            match self.nodes.get(&their.node).map(NodeState::digest) {
                Some(own) if (own.generation, own.version) < (their.generation, their.version) => wants.push(own),
                Some(_) => {}
                None if self.is_removed(their.node, their.generation, now) => {}
                None if free == 0 => self.refused += 1,
                None => {
                    free -= 1;
                    wants.push(Digest { node: their.node, generation: 0, version: 0 });
                }
            }
        }
        (lacking, wants)
    }

    /// The nodes in `theirs` whose state is newer here.
    pub fn lacking(&self, theirs: &[Digest]) -> Vec<Outdated> {
        let behind = |their: &Digest| {
            let state = self.nodes.get(&their.node)?;
            if their.generation < state.generation {
                return Some(Outdated::all_of(state));
            }
            let behind = their.generation == state.generation && their.version < state.version;
            behind.then(|| Outdated { node: their.node, base: their.version, behind: state.version - their.version })
        };
        theirs.iter().filter_map(behind).collect()
    }

    /// Deltas for these nodes, as many as fit into `bytes_max`.
    pub fn pack(&mut self, mut lacking: Vec<Outdated>, bytes_max: usize) -> Vec<Delta> {
        lacking.sort_by_key(|entry| (std::cmp::Reverse(entry.behind), entry.node));
        let mut packed = Packed { left: bytes_max / 2, deltas: Vec::new() };
        let at = lacking.iter().position(|entry| !packed.take(self, entry)).unwrap_or(lacking.len());
        let mut rest = lacking.split_off(at);
        packed.left += bytes_max - bytes_max / 2;
        // Round robin: the rest begins with the node for which the last message had no room.
        rest.sort_by_key(|entry| (entry.node < self.next_node, entry.node));
        if let Some(missed) = rest.iter().find(|entry| !packed.take(self, entry)) {
            self.next_node = missed.node;
        }
        packed.deltas
    }

    /// Joins a delta about another node that passed `node_state::check`.
    pub fn join(&mut self, delta: Delta, now: Mono) -> Result<Changes, InvalidDelta> {
        let (node, generation) = (delta.node, delta.generation);
        if let Some(known) = self.nodes.get_mut(&node) {
            return match known.generation {
                newer if newer > generation => Ok(Changes::default()),
                same if same == generation => known.join(delta),
                _ => {
                    *known = NodeState::first(delta)?;
                    Ok(Changes::all_of(known))
                }
            };
        }
        if self.is_removed(node, generation, now) {
            return Ok(Changes::default());
        }
        if self.nodes.len() >= limits::NODES_MAX {
            self.refused += 1;
            return Ok(Changes::default());
        }
        let state = NodeState::first(delta)?;
        let changes = Changes::all_of(&state);
        self.nodes.insert(node, state);
        self.removed.remove(&node);
        Ok(changes)
    }

    /// Removes a node. Until `until`, the state of its last process is not accepted from peers again.
    pub fn remove(&mut self, node: NodeId, until: Mono, now: Mono) {
        assert!(node != self.me, "a node does not remove itself");
        self.removed.retain(|_, removed| removed.until > now);
        if self.removed.len() >= limits::NODES_MAX {
            self.removed.pop_first();
        }
        if let Some(state) = self.nodes.remove(&node) {
            self.removed.insert(node, Removed { generation: state.generation, until });
        }
    }

    fn is_removed(&self, node: NodeId, generation: u64, now: Mono) -> bool {
        self.removed.get(&node).is_some_and(|removed| generation <= removed.generation && now < removed.until)
    }
}

impl Outdated {
    fn all_of(state: &NodeState) -> Self {
        Outdated { node: state.introduction().node, base: 0, behind: u64::MAX }
    }
}

struct Packed {
    left: usize,
    deltas: Vec<Delta>,
}

impl Packed {
    /// Adds the node's delta. False if it does not fit any more.
    fn take(&mut self, cluster_state: &ClusterState, entry: &Outdated) -> bool {
        let Some(delta) = cluster_state.get(entry.node).map(|state| state.since(entry.base)) else { return true };
        let Ok(bytes) = encode(&delta).map(|body| body.len()) else { return true };
        assert!(bytes <= limits::NODE_STATE_BYTES_MAX + limits::DELTA_HEADER_BYTES_MAX, "a delta of {bytes} bytes");
        let fits = bytes <= self.left;
        if fits {
            self.left -= bytes;
            self.deltas.push(delta);
        }
        fits
    }
}
