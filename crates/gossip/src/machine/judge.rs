//! Derives the state of every peer from this node's probes and the other nodes' suspicions, and removes dead nodes that
//! are not in the ring.

use super::{
    Machine,
    down_rule::{Evidence, RemoteDatacentre},
};
use crate::{FactKey, GossipEvent, Membership, PeerView, State, limits, log_line::LogLine};
use kula_types::{Mono, NodeId};
use std::collections::BTreeMap;

impl Machine {
    pub(super) fn judge(&mut self, now: Mono) {
        self.look_for_cut(now);
        let (down_rule, suspicions) = (self.down_rule(now), self.suspicions(now));
        let remotes = self.remote_datacentres();
        for (target, health) in &mut self.healths {
            let Some(state) = self.cluster_state.get(*target) else { continue };
            let suspected_by = suspicions.get(target).map_or(&[][..], Vec::as_slice);
            let (node, left, heartbeat) = (*target, state.is_leaving(), state.heartbeat());
            let before = health.state;
            let remote = remotes.get(&state.about().dc).copied().filter(|remote| remote.voters > 1);
            let evidence = Evidence { target: node, heartbeat, left, suspected_by, remote };
            self.changed |= health.judge(now, &evidence, &down_rule);
            match health.state {
                state if state == before => {}
                State::Down => {
                    let silent = now.since(health.silent_since);
                    let sources = health.seen_by.clone();
                    self.log_lines.push(if left {
                        LogLine::Left { node }
                    } else if self.dismissed.contains(&node) {
                        LogLine::Dismissed { node }
                    } else {
                        LogLine::Down { node, sources, silent }
                    });
                    self.events.push(GossipEvent::PeerDown { node });
                }
                State::Slow => self.log_lines.push(LogLine::Slow { node }),
                State::Up | State::Suspect => {}
            }
        }
    }

    /// The other data centres that have members of the ring, by name.
    fn remote_datacentres(&self) -> BTreeMap<String, RemoteDatacentre> {
        let mut remotes: BTreeMap<String, RemoteDatacentre> = BTreeMap::new();
        for node in &self.voters {
            let (Some(state), Some(health)) = (self.cluster_state.get(*node), self.healths.get(node)) else { continue };
            if state.about().dc != self.cluster_state.mine().about().dc && !state.is_leaving() {
                let remote = remotes.entry(state.about().dc.clone()).or_default();
                remote.voters += 1;
                remote.last_heard = remote.last_heard.max(health.last_heard.filter(|_| !health.is_suspected()));
            }
        }
        remotes
    }

    /// For each suspected node, the nodes that suspect it and the number of probes that each has missed. A source
    /// counts only while this node hears it and its suspicions have not expired. In a large cluster they never do.
    fn suspicions(&self, now: Mono) -> BTreeMap<NodeId, Vec<(NodeId, u32)>> {
        let mut suspicions: BTreeMap<NodeId, Vec<(NodeId, u32)>> = BTreeMap::new();
        // With a long gossip interval suspicions are renewed less often, so they must live longer.
        let time_to_live = limits::SUSPICION_TTL.max(self.config.interval * limits::SUSPICION_TTL_ROUNDS);
        for (source, state) in self.cluster_state.all() {
            let Some(health) = self.healths.get(&source) else { continue };
            let is_fresh = self.is_large() || now.since(health.suspicions_received) < time_to_live;
            if !is_fresh || health.is_suspected() || state.is_leaving() {
                continue;
            }
            for suspicion in state.suspicions() {
                let target = self.cluster_state.get(suspicion.target);
                let current = target.is_some_and(|target| {
                    target.generation == suspicion.generation && target.incarnation() <= suspicion.incarnation
                });
                if current && suspicion.target != source {
                    suspicions.entry(suspicion.target).or_default().push((source, suspicion.missed));
                }
            }
        }
        suspicions
    }

    fn look_for_cut(&mut self, now: Mono) {
        let down_rule = self.down_rule(now);
        let (heard, of) = (down_rule.heard_count(), down_rule.voters.len());
        if !down_rule.is_minority() {
            if self.cut_off.since.take().is_some() {
                self.cut_off.ended = Some(now);
                self.changed = true;
            }
            if std::mem::take(&mut self.cut_off.logged) {
                self.log_lines.push(LogLine::CutOffEnded { heard, of });
            }
            return;
        }
        self.changed |= self.cut_off.since.is_none();
        let since = *self.cut_off.since.get_or_insert(now);
        if !self.cut_off.logged && now.since(since) >= limits::CUT_OFF_LOGGED {
            self.cut_off.logged = true;
            self.log_lines.push(LogLine::CutOff { heard, of });
        }
    }

    /// Removes nodes that have no vote and are down for `limits::FORGET_AFTER`, or whose address a later node has
    /// taken.
    pub(super) fn remove_dead_strangers(&mut self, now: Mono) {
        let mut latest: BTreeMap<&str, (u64, NodeId)> = BTreeMap::new();
        for (node, state) in self.cluster_state.all() {
            let entry = latest.entry(&state.introduction().address).or_insert((state.generation, node));
            *entry = (*entry).max((state.generation, node));
        }
        let mut gone = Vec::new();
        for (node, health) in &self.healths {
            let Some(state) = self.cluster_state.get(*node) else { continue };
            let heir = latest.get(state.introduction().address.as_str()).map(|(_, heir)| *heir);
            let heir = heir.filter(|heir| heir != node && !health.state.is_up());
            let long = health.state == State::Down && now.since(health.since) >= limits::FORGET_AFTER;
            if !self.voters.contains(node) && (long || heir.is_some()) {
                gone.push((*node, state.introduction().name.clone(), heir));
            }
        }
        for (node, name, heir) in gone {
            self.cluster_state.remove(node, now.after(limits::FORGET_AFTER.saturating_mul(2)), now);
            self.healths.remove(&node);
            self.again.remove(&node);
            self.log_lines.push(LogLine::Removed { name, node });
            let heir = heir.filter(|heir| *heir != self.me);
            self.events.extend(heir.map(|node| GossipEvent::Discovered { node }));
            self.changed = true;
        }
    }

    pub(super) fn membership(&self) -> Membership {
        let view = |(node, state): (NodeId, &super::NodeState)| {
            let mut view = PeerView::up(state.introduction().clone(), state.about().clone());
            view.since = self.since;
            view.left = state.is_leaving();
            view.incarnation = state.incarnation();
            view.facts = state.facts().map(|(key, value)| (FactKey(key), value.clone())).collect();
            if let Some(health) = self.healths.get(&node) {
                (view.state, view.since) = (health.state, health.since);
                view.seen_by = health.seen_by.clone();
                view.suspected_here = health.is_suspected();
                view.is_cut = health.is_cut;
            }
            (node, view)
        };
        let nodes = std::collections::BTreeMap::from_iter(self.cluster_state.all().map(view));
        let has_roles = |node: &NodeId| nodes.get(node).is_some_and(|it| it.facts.contains_key(&FactKey::HAS_ROLES));
        let lacks_roles_of = self.voters.iter().copied().find(has_roles).filter(|_| !has_roles(&self.me));
        Membership { me: self.me, cut_off: self.cut_off.since.is_some(), lacks_roles_of, nodes }
    }
}
