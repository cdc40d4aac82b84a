//! The spreading of announcements in a large cluster, where an exchange costs a digest of every node (ADR 0055).
//!
//! This is direct mail with anti-entropy by checksums (Demers et al. 1987). A member pushes each of its changes to all peers
//! itself, and a round begins an exchange only if the two nodes' hashes differ. Nothing is announced merely because time has
//! passed, neither heartbeats nor unchanged suspicions, so the hashes of an idle cluster agree.

use super::{Effect, Machine, PeerMessage, PeerReply, RequestId, Step};
use crate::limits;
use kula_types::NodeId;
use kula_wire::verbs::gossip::{Delta, Push, Summary};

impl Machine {
    /// Whether the rules of this module apply: the node is a member, and its exchanges cannot reach all others at once.
    pub(super) fn is_large(&self) -> bool {
        self.voters.len() > limits::FANOUT_OWN + 1 && self.voters.contains(&self.me)
    }

    /// Pushes the changes since the last push to all connected peers. The others get them by the exchange of a new link.
    pub(super) fn push_changes(&mut self, turn: &mut Step) {
        let mine = self.cluster_state.mine();
        let pushed = self.pushed.replace(mine.digest()).filter(|pushed| pushed.generation == mine.generation);
        let delta = mine.since(pushed.map_or(0, |pushed| pushed.version));
        if !delta.entries.is_empty() {
            let message = PeerMessage::Push(Push { deltas: vec![delta] });
            turn.effects.extend(self.links.iter().map(|to| Effect::Send { to: *to, message: message.clone() }));
        }
    }

    /// Joins a push. If the sender's own changes follow some that this node has missed, an exchange fetches all of them.
    pub(super) fn push_received(&mut self, turn: &mut Step, from: NodeId, mut deltas: Vec<Delta>) {
        let known = self.cluster_state.get(from).map(|state| (state.generation, state.version));
        let leaves_gap = |it: &mut Delta| it.node == from && it.base > 0 && known < Some((it.generation, it.base));
        if deltas.extract_if(.., leaves_gap).count() > 0 && self.links.contains(&from) {
            self.exchange(turn, from);
        }
        self.join_deltas(turn, from, deltas);
        self.record_contact(turn, from);
    }

    pub(super) fn send_summary(&self, turn: &mut Step, to: NodeId) {
        let message = PeerMessage::Summary(Summary { hash: self.cluster_state.hash() });
        turn.effects.push(Effect::Send { to, message });
    }

    pub(super) fn summary_received(&mut self, turn: &mut Step, from: NodeId, ask: RequestId, hash: u64) {
        turn.effects.push(Effect::Reply { ask, reply: PeerReply::Summary(hash == self.cluster_state.hash()) });
        self.record_contact(turn, from);
    }

    pub(super) fn summary_answered(&mut self, turn: &mut Step, by: NodeId, is_same: bool) {
        self.record_life(turn, by);
        if !is_same {
            self.exchange(turn, by);
        }
    }
}
