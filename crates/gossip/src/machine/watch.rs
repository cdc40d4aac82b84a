//! Decides which peers are probed and when, applies the outcomes, and publishes this node's suspicions.

use super::{
    Effect, Machine, PeerMessage, PeerReply, ProbeId, RequestId, Step,
    down_rule::PeerHealth,
    probes::{NextStep, ProbeOutcome},
};
use crate::{GossipEvent, State, limits, log_line::LogLine};
use kula_types::{Mono, NodeId};
use kula_wire::verbs::gossip::{StateEntry, Suspicion};
use std::collections::BTreeSet;

impl Machine {
    pub(super) fn linked(&mut self, turn: &mut Step, node: NodeId) {
        self.links.insert(node);
        self.exchanges.end(node);
        self.record_life(turn, node);
        self.exchange(turn, node);
    }

    /// A lost connection alone does not make a peer SUSPECT; the peer is probed at once.
    pub(super) fn unlinked(&mut self, turn: &mut Step, node: NodeId) {
        self.links.remove(&node);
        self.exchanges.end(node);
        if let Some(health) = self.healths.get_mut(&node) {
            health.link_lost = Some(turn.now);
            self.probe_again(turn, node);
        }
    }

    /// Abandons all probes if this process itself was stalled, because their timeouts then say nothing about the peers.
    pub(super) fn abandon_after_stall(&mut self, turn: &mut Step) {
        if turn.now.since(self.due()) >= limits::STALL_MIN {
            let asks = self.probes.abandon();
            turn.effects.extend(asks.into_iter().map(|ask| probe_result(ask, false)));
        }
    }

    /// Probes all peers, or `count` of them by turns in a larger cluster.
    pub(super) fn probe_some(&mut self, turn: &mut Step, count: usize) {
        let candidates: Vec<NodeId> = self.healths.keys().copied().collect();
        if candidates.len() <= count {
            return candidates.into_iter().for_each(|node| self.begin_probe(turn, node));
        }
        let last = self.last_probed.or_else(|| turn.shuffled(candidates.iter().copied()).first().copied());
        let (before, behind): (Vec<NodeId>, Vec<NodeId>) =
            candidates.into_iter().partition(|node| last.is_some_and(|last| *node <= last));
        // The second probe of a suspect keeps its time, or two misses in quick succession could make a live peer DOWN.
        let has_turn = |node: &NodeId| {
            !self.is_large() || self.healths.get(node).is_none_or(|it| it.missed != 1) || !self.again.contains_key(node)
        };
        for node in Vec::from_iter(behind.into_iter().chain(before).filter(has_turn).take(count)) {
            self.begin_probe(turn, node);
            self.last_probed = Some(node);
        }
    }

    /// Probes a peer out of turn. In a large cluster the probe waits for room, and for the end of a cut between data centres.
    pub(super) fn probe_again(&mut self, turn: &mut Step, to: NodeId) {
        let is_cut = self.healths.get(&to).is_some_and(|health| health.is_cut && health.missed >= limits::MISSED_FIRM);
        if self.is_large() && (is_cut || self.probes.is_full()) {
            self.again.insert(to, turn.now.after(turn.now.until_tick(limits::REPROBE_AFTER)));
        } else {
            self.begin_probe(turn, to);
        }
    }

    pub(super) fn begin_probe(&mut self, turn: &mut Step, to: NodeId) {
        let Some(health) = self.healths.get(&to) else { return };
        // A newly discovered peer is not probed yet, because its connection is still being made.
        let new = health.last_heard.is_none() && turn.now.since(health.known_since) < self.config.interval;
        let waiting = new && !self.links.contains(&to);
        let left = self.cluster_state.get(to).is_none_or(super::NodeState::is_leaving);
        if waiting || left || self.cluster_state.mine().is_leaving() {
            return;
        }
        self.again.remove(&to);
        if let Some(id) = self.probes.begin(turn.now, to) {
            let message = PeerMessage::Probe { id, within: limits::PROBE_TIMEOUT };
            turn.effects.push(Effect::Send { to, message });
        }
    }

    /// Probes a peer that another node suspects, unless it gave a sign of life just now.
    pub(super) fn probe_if_doubtful(&mut self, now: Mono, node: NodeId) {
        let Some(health) = self.healths.get(&node) else { return };
        let lately = health.last_heard.is_some_and(|heard| now.since(heard) < limits::REPROBE_AFTER);
        if health.missed == 0 && !lately {
            self.again.entry(node).or_insert(now);
        }
    }

    pub(super) fn help(&mut self, turn: &mut Step, from: NodeId, target: NodeId, ask: RequestId) {
        match self.probes.help(turn.now, target, ask) {
            Some(id) => {
                let message = PeerMessage::Probe { id, within: limits::HELPER_TIMEOUT };
                turn.effects.push(Effect::Send { to: target, message });
            }
            None => turn.effects.push(probe_result(ask, false)),
        }
        self.record_contact(turn, from);
    }

    pub(super) fn probe_ended(&mut self, turn: &mut Step, id: ProbeId, alive: bool) {
        if let Some(next) = self.probes.answered(turn.now, id, alive) {
            self.continue_probe(turn, next);
        }
    }

    pub(super) fn help_ended(&mut self, turn: &mut Step, id: ProbeId, helper: NodeId, heard: bool) {
        if let Some(outcome) = self.probes.helper_answered(id, helper, heard) {
            self.conclude(turn, outcome);
        }
    }

    pub(super) fn continue_probe(&mut self, turn: &mut Step, next: NextStep) {
        match next {
            NextStep::Over(outcome) => self.conclude(turn, outcome),
            NextStep::AskHelpers { id, target } => {
                let helps = |node: &&NodeId| {
                    let health = self.healths.get(node);
                    **node != target && health.is_some_and(|health| health.last_heard.is_some() && health.missed == 0)
                };
                let able: Vec<NodeId> = self.links.iter().filter(helps).copied().collect();
                let helpers: BTreeSet<NodeId> = turn.shuffled(able).into_iter().take(limits::HELPERS).collect();
                let message = PeerMessage::IndirectProbe { id, target };
                turn.effects.extend(helpers.iter().map(|to| Effect::Send { to: *to, message: message.clone() }));
                if let Some(outcome) = self.probes.helpers_asked(turn.now, id, helpers) {
                    self.conclude(turn, outcome);
                }
            }
        }
    }

    fn conclude(&mut self, turn: &mut Step, outcome: ProbeOutcome) {
        match outcome {
            ProbeOutcome::Answered { target, within } => {
                self.record_latency(target, within);
                self.record_life(turn, target);
            }
            ProbeOutcome::AnsweredHelper { target } => {
                self.record_latency(target, limits::PROBE_TIMEOUT);
                self.record_life(turn, target);
            }
            ProbeOutcome::Missed { target, began, helpers } => self.missed(turn, target, began, helpers),
            ProbeOutcome::ForPeer { ask, target, heard } => {
                turn.effects.push(probe_result(ask, heard));
                if heard {
                    self.record_life(turn, target);
                }
            }
        }
    }

    /// Whether the duration of a probe says anything about this peer. Members do not connect to a node that waits to join.
    fn is_timed(&self, node: NodeId) -> bool {
        self.voters.is_empty() || self.voters.contains(&node)
    }

    fn record_latency(&mut self, node: NodeId, took: std::time::Duration) {
        let is_timed = self.is_timed(node);
        if let Some(health) = self.healths.get_mut(&node) {
            let has_changed = is_timed && health.record_latency(took);
            // A judgement looks at all suspicions, and an answer is evidence only against a peer that is not down yet.
            let is_open = |health: &PeerHealth| health.state == State::Suspect && !health.is_cut;
            self.must_judge |= has_changed || !self.is_large() || self.healths.values().any(is_open);
        }
    }

    fn missed(&mut self, turn: &mut Step, node: NodeId, began: Mono, helpers: usize) {
        self.missed_probes += 1;
        let incarnation = self.cluster_state.get(node).map_or(0, super::NodeState::incarnation);
        let firm = self.down_rule(turn.now).threshold(node).missed;
        let is_timed = self.is_timed(node);
        let Some(health) = self.healths.get_mut(&node) else { return };
        let soon = turn.now.max(began.after(limits::REPROBE_AFTER));
        if health.last_heard.is_some_and(|heard| heard > began) {
            // Another message of the peer came while the probe was under way.
            self.again.insert(node, soon);
            return;
        }
        let Some(missed) = health.record_miss(turn.now, incarnation, self.config.interval) else {
            // The peer still sends messages of its own, so it is slow, not dead.
            if is_timed {
                health.record_latency(limits::PROBE_TIMEOUT);
            }
            self.again.insert(node, soon);
            return;
        };
        if missed == 1 {
            self.events.push(GossipEvent::PeerSuspected { node });
            self.log_lines.push(LogLine::Suspected { node, helpers });
            self.changed = true;
        }
        if missed < firm {
            self.again.insert(node, soon);
        } else if health.state != State::Down {
            self.again.insert(node, turn.now.max(began.after(self.config.interval)));
        }
        if missed == 1 && self.is_large() {
            self.probe_some(turn, limits::PROBED_PER_SUSPECT);
        }
        self.publish_suspicions(turn.now);
        self.must_judge = true;
    }

    /// Records a sign of life of a peer: an answer, a message, or an answer to a helper.
    pub(super) fn record_life(&mut self, turn: &mut Step, node: NodeId) {
        if self.cluster_state.get(node).is_none_or(super::NodeState::is_leaving) {
            return;
        }
        let Some(health) = self.healths.get_mut(&node) else { return };
        let (first, suspected) = (health.last_heard.is_none() && health.missed == 0, health.missed > 0);
        let silent_since = health.silent_since;
        if !health.record_life(turn.now) {
            return;
        }
        let anew = std::mem::take(&mut health.restarted);
        let away = (!first).then(|| turn.now.since(silent_since));
        self.log_lines.push(if anew { LogLine::Restarted { node } } else { LogLine::Up { node, away } });
        self.events.push(GossipEvent::PeerUp { node });
        self.again.remove(&node);
        if suspected {
            self.publish_suspicions(turn.now);
        }
        (self.must_judge, self.changed) = (true, true);
    }

    /// Records a message that the peer sent of its own accord, not as an answer.
    pub(super) fn record_contact(&mut self, turn: &mut Step, node: NodeId) {
        match self.healths.get_mut(&node) {
            Some(health) => {
                health.last_contact = Some(turn.now);
                self.record_life(turn, node);
            }
            None if self.links.contains(&node) => self.exchange(turn, node),
            None => {}
        }
    }

    /// Publishes the list of peers that this node suspects, if it changed or is due for renewal.
    pub(super) fn publish_suspicions(&mut self, now: Mono) {
        let missed_max =
            if self.is_large() && self.config.down_sources > 1 { limits::MISSED_FIRM } else { limits::MISSED_SENT_MAX };
        let suspected = self.healths.iter().filter(|(_, health)| health.is_suspected());
        let list: Vec<Suspicion> = suspected
            .filter_map(|(target, health)| {
                let generation = self.cluster_state.get(*target)?.generation;
                let (incarnation, missed) = (health.missed_incarnation, health.missed.min(missed_max));
                Some(Suspicion { target: *target, generation, incarnation, missed })
            })
            .collect();
        let same = list == self.cluster_state.mine().suspicions();
        let again = !list.is_empty() && now.since(self.suspicions_sent) >= limits::SUSPICION_RENEWAL;
        if same && (!again || self.is_large()) {
            return;
        }
        self.suspicions_sent = now;
        self.cluster_state.mine_mut().say(StateEntry::Suspicions(list));
        if !same {
            self.spread_own_change(now);
        }
    }
}

fn probe_result(ask: RequestId, heard: bool) -> Effect {
    Effect::Reply { ask, reply: PeerReply::IndirectProbe(heard) }
}
