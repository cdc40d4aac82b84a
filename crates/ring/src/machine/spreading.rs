//! Brings a decided ring to the members that lack it: its proposer sends it, and a node that hears of a higher version
//! pulls it. Versions may be skipped, because every published ring was decided.

use super::{Effect, Machine, Notice, PeerMessage, PeerReply, Reason, RequestId};
use crate::{NotAdopted, Removed, RingError, adopt, limits, patch::Unfit, state};
use bytes::Bytes;
use kula_placement::Ring;
use kula_types::NodeId;
use kula_wire::verbs::ring::{Learn, PulledRing};
use std::sync::Arc;

impl Machine {
    /// Sends a decided ring to all other members. Those of the ring `before` it most likely have that one.
    pub(super) fn send_to_all(&mut self, before: &Ring, ring: &Ring, effects: &mut Vec<Effect>) {
        let Ok(bytes) = state::to_bytes(ring) else { return };
        for to in ring.nodes.iter().map(|node| node.id).filter(|id| *id != self.me.id) {
            let ring = self.patches.pack(bytes.clone(), before.node(to).map_or(0, |_| before.decree())).into();
            effects.push(Effect::Send { to, message: PeerMessage::Learn(Learn { ring }) });
        }
    }

    pub(super) fn send_to(&mut self, to: NodeId, have: u64, effects: &mut Vec<Effect>) {
        let message = PeerMessage::Learn(Learn { ring: self.ring_for(have).into() });
        effects.push(Effect::Send { to, message });
    }

    /// Pulls the ring of nodes that announce a newer one.
    pub(super) fn look_for_newer(&mut self, effects: &mut Vec<Effect>) {
        let nodes = self.cluster_view.nodes.clone();
        self.not_adopted.retain(|id, _| nodes.iter().any(|node_view| node_view.node.id == *id));
        for node_view in nodes.iter().filter(|node_view| node_view.up) {
            self.pull_if_newer(node_view.node.id, Some(node_view.ring_version), effects);
        }
    }

    /// Pulls a node's ring if it is newer. `version` is None if the node is known to have a newer ring, but not which
    /// one.
    pub(super) fn pull_if_newer(&mut self, node: NodeId, version: Option<u64>, effects: &mut Vec<Effect>) {
        let is_known = version.is_some_and(|version| {
            version <= self.ring.version || self.not_adopted.get(&node).is_some_and(|(passed, _)| *passed >= version)
        });
        let has_room = self.pulling.len() < limits::PULLS_MAX;
        if !is_known && has_room && node != self.me.id && self.pulling.insert(node) {
            let message = PeerMessage::Pull { have: self.ring.decree() };
            effects.push(Effect::Send { to: node, message });
        }
    }

    pub(super) fn pulled(&mut self, from: NodeId, answer: Option<PulledRing>, effects: &mut Vec<Effect>) {
        self.pulling.remove(&from);
        match answer {
            None | Some(PulledRing::Nothing) => (),
            Some(PulledRing::Newer { ring }) => self.received(from, &ring.0, effects),
            Some(PulledRing::NotAMember { cluster, version, .. })
                if cluster == self.ring.cluster && !self.ring.is_none() && version > self.ring.version =>
            {
                self.removed(version, effects);
            }
            Some(PulledRing::NotAMember { cluster, version, members }) => {
                let why = match self.ring.is_none() || cluster == self.ring.cluster {
                    true => NotAdopted::NotAMember { members },
                    false => NotAdopted::OtherCluster { found: cluster, ours: self.ring.cluster },
                };
                self.refuse(from, version, why, effects);
            }
        }
    }

    /// Ends this node's membership, because the ring of this version does not contain it.
    pub(super) fn removed(&mut self, version: u64, effects: &mut Vec<Effect>) {
        self.end(Removed { version, has_left: self.ring.is_leaving(self.me.id) }, effects);
    }

    /// Ends this node's membership, because the ring of this version names it as lost. The ring is not stored: it may
    /// make this node the owner of data that it never got.
    pub(super) fn given_up(&mut self, version: u64, effects: &mut Vec<Effect>) {
        self.end(Removed { version, has_left: false }, effects);
    }

    fn end(&mut self, removed: Removed, effects: &mut Vec<Effect>) {
        self.fenced = true;
        self.view.removed = Some(removed);
        effects.push(Effect::View { view: self.view.clone() });
    }

    /// Adopts a peer's ring if it is newer and this node is a member.
    pub(super) fn received(&mut self, from: NodeId, sent: &Bytes, effects: &mut Vec<Effect>) {
        let bytes = match self.patches.unpack(sent) {
            Ok(bytes) => bytes,
            Err(Unfit::NoBase(base)) => return self.pull_if_newer(from, Some(base.saturating_add(1)), effects),
            // A node that claims to have no ring gets no patch.
            Err(Unfit::Mismatch) => {
                return effects.push(Effect::Send { to: from, message: PeerMessage::Pull { have: 0 } });
            }
        };
        let ring = match state::from_bytes(&bytes) {
            Ok(ring) => ring,
            // An older cluster has made this node a member, and waits for it. The end tells the operator so.
            Err(cause @ RingError::TooOld { .. }) if self.ring.is_none() => {
                self.fenced = true;
                return effects.push(Effect::Fence { cause });
            }
            Err(error) => {
                let why = NotAdopted::Malformed(error.to_string());
                effects.push(Effect::Notice { notice: Notice::NotAdopted { from, why } });
                return;
            }
        };
        match adopt::check(&self.ring, self.me.id, &ring) {
            Ok(()) if self.fenced || self.storing.is_some() => (),
            Ok(()) if ring.is_lost(self.me.id) => self.given_up(ring.version, effects),
            Ok(()) => self.store(Arc::new(ring), Reason::Learned),
            Err(NotAdopted::NotNewer) => (),
            Err(why) => self.refuse(from, ring.version, why, effects),
        }
    }

    /// Remembers a ring that this node cannot adopt, so that it is pulled and logged only once.
    fn refuse(&mut self, from: NodeId, version: u64, why: NotAdopted, effects: &mut Vec<Effect>) {
        let before = self.not_adopted.insert(from, (version, why.clone()));
        if before != Some((version, why.clone())) {
            effects.push(Effect::Notice { notice: Notice::NotAdopted { from, why } });
        }
    }

    pub(super) fn asked_for_ring(&mut self, id: RequestId, from: NodeId, have: u64, effects: &mut Vec<Effect>) {
        // The ring contains secrets, so only members get it.
        let answer = if self.ring.decree() <= have {
            PulledRing::Nothing
        } else if self.ring.node(from).is_some() {
            PulledRing::Newer { ring: self.ring_for(have).into() }
        } else {
            PulledRing::NotAMember {
                cluster: self.ring.cluster,
                version: self.ring.version,
                members: self.ring.nodes.len() as u64,
            }
        };
        effects.push(Effect::Reply { id, reply: PeerReply::Pulled(answer) });
    }
}
