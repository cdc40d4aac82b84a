//! The gossip protocol as a pure state machine: time and random numbers are arguments; messages, log lines and events
//! are returned as effects.
//!
//! `node_state`, `cluster_state` and `exchange` implement Scuttlebutt; `probes` and `watch` implement SWIM. From both,
//! `down_rule` and `judge` derive whether a peer is UP, SLOW, SUSPECT or DOWN. Input from peers is checked before use.
//! `limits::NODES_MAX` bounds all state that grows with the cluster.

mod cluster_state;
mod down_rule;
mod exchange;
mod judge;
mod large;
mod node_state;
mod probes;
mod watch;

#[cfg(test)]
mod large_simulation;
#[cfg(test)]
mod laws;
#[cfg(test)]
mod scripts;
#[cfg(test)]
mod simulation;
#[cfg(test)]
mod world;

pub use probes::{ProbeId, RequestId};

use crate::{About, FactKey, GossipConfig, GossipEvent, Membership, limits, log_line::LogLine};
use bytes::Bytes;
use cluster_state::ClusterState;
use down_rule::{DownRule, PeerHealth};
use exchange::Exchanges;
use kula_types::{Mono, NodeId};
use kula_wire::verbs::{
    gossip::{Ack, Delta, Digest, Push, StateEntry, Summary, Syn},
    link::Introduction,
};
use node_state::NodeState;
use probes::Probes;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

#[derive(Clone, Debug)]
pub enum Event {
    /// The time returned by `Machine::due` has come.
    Tick,
    /// The connection that this node opened to a peer is up.
    Linked {
        node: NodeId,
    },
    Unlinked {
        node: NodeId,
    },
    /// A peer sends its digests and waits for a `PeerReply::Ack`.
    Syn {
        from: NodeId,
        ask: RequestId,
        digests: Vec<Digest>,
    },
    Push {
        from: NodeId,
        deltas: Vec<Delta>,
    },
    /// A peer sends the hash of all that it knows and waits for a `PeerReply::Summary`.
    Summary {
        from: NodeId,
        ask: RequestId,
        hash: u64,
    },
    /// The answer to a `PeerMessage::Summary`.
    SummaryAnswered {
        by: NodeId,
        is_same: bool,
    },
    /// A peer probed this node. The shell has answered.
    Probed {
        from: NodeId,
    },
    /// A peer asks this node to probe a target and waits for a `PeerReply::IndirectProbe`.
    IndirectProbe {
        from: NodeId,
        target: NodeId,
        ask: RequestId,
    },
    /// The answer to a `PeerMessage::Syn`, or None if there was none in time.
    Acked {
        to: NodeId,
        ack: Option<Ack>,
    },
    /// The result of a `PeerMessage::Probe`.
    ProbeEnded {
        id: ProbeId,
        alive: bool,
    },
    /// The result of a `PeerMessage::IndirectProbe`.
    IndirectProbeEnded {
        id: ProbeId,
        helper: NodeId,
        heard: bool,
    },
    Announce {
        key: FactKey,
        value: Bytes,
    },
    Voters {
        members: Vec<NodeId>,
    },
    Leave,
}

#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    Dial(String),
    Send {
        to: NodeId,
        message: PeerMessage,
    },
    /// Answers a peer's request.
    Reply {
        ask: RequestId,
        reply: PeerReply,
    },
    /// The new membership, always emitted before the events that describe the change.
    Membership(Membership),
    Event(GossipEvent),
    Log(LogLine),
}

#[derive(Clone, Debug, PartialEq)]
pub enum PeerMessage {
    Syn(Syn),
    Push(Push),
    Summary(Summary),
    Probe { id: ProbeId, within: Duration },
    IndirectProbe { id: ProbeId, target: NodeId },
}

#[derive(Clone, Debug, PartialEq)]
pub enum PeerReply {
    Ack(Ack),
    /// Whether this node has the same hash.
    Summary(bool),
    /// Whether the target answered this node's probe.
    IndirectProbe(bool),
}

/// The initial state of a machine.
pub struct Init {
    pub me: Introduction,
    pub about: About,
    /// Microseconds of the wall clock at the start: higher than any earlier process's, unless the clock went back.
    pub generation: u64,
    pub seeds: Vec<String>,
    pub config: GossipConfig,
}

pub struct Machine {
    me: NodeId,
    cluster: String,
    seeds: Vec<String>,
    config: GossipConfig,
    cluster_state: ClusterState,
    /// One entry for each node of `cluster_state` except this one.
    healths: BTreeMap<NodeId, PeerHealth>,
    /// Peers to which this node's own connection is up.
    links: BTreeSet<NodeId>,
    /// Members of the ring; empty before there is one, when all known nodes vote.
    voters: BTreeSet<NodeId>,
    /// Known nodes that were voters and are none now. Their end is expected, and their farewell is no longer admitted.
    dismissed: BTreeSet<NodeId>,
    exchanges: Exchanges,
    /// This node's own state at its last push to all peers.
    pushed: Option<Digest>,
    probes: Probes,
    /// Peers that are probed again before the next round, with the time of that probe.
    again: BTreeMap<NodeId, Mono>,
    /// Last peer that was probed, in clusters too large to probe every peer in each round.
    last_probed: Option<NodeId>,
    next_round: Mono,
    suspicions_sent: Mono,
    missed_probes: u64,
    cut_off: CutOff,
    /// Number of times this process raised its generation above one that peers knew, and the time of the last.
    generation_raises: u32,
    generation_raised: Option<Mono>,
    since: Mono,
    /// Some peer's state may have changed, so `judge` must run at the end of this step.
    must_judge: bool,
    /// The published membership is out of date.
    changed: bool,
    events: Vec<GossipEvent>,
    log_lines: Vec<LogLine>,
}

#[derive(Clone, Copy, Debug, Default)]
struct CutOff {
    since: Option<Mono>,
    logged: bool,
    ended: Option<Mono>,
}

/// Time, randomness and effects of one step.
struct Step<'a> {
    now: Mono,
    roll: &'a mut dyn FnMut() -> f64,
    effects: &'a mut Vec<Effect>,
}

impl Step<'_> {
    /// The nodes in random order.
    fn shuffled(&mut self, nodes: impl IntoIterator<Item = NodeId>) -> Vec<NodeId> {
        let mut keyed: Vec<(f64, NodeId)> = nodes.into_iter().map(|node| ((self.roll)(), node)).collect();
        keyed.sort_by(|one, other| one.0.total_cmp(&other.0).then(one.1.cmp(&other.1)));
        keyed.into_iter().map(|(_, node)| node).collect()
    }
}

impl Machine {
    pub fn new(now: Mono, init: Init) -> Self {
        let Init { me, about, generation, seeds, config } = init;
        let (node, cluster) = (me.node, me.cluster_name.clone());
        let seeds = seeds.into_iter().filter(|seed| *seed != me.address).collect();
        Machine {
            me: node,
            cluster,
            seeds,
            config,
            cluster_state: ClusterState::new(NodeState::new(generation.min(limits::GENERATION_MAX), me, about)),
            healths: BTreeMap::new(),
            links: BTreeSet::new(),
            voters: BTreeSet::new(),
            dismissed: BTreeSet::new(),
            exchanges: Exchanges::default(),
            pushed: None,
            probes: Probes::default(),
            again: BTreeMap::new(),
            last_probed: None,
            next_round: now,
            suspicions_sent: now,
            missed_probes: 0,
            cut_off: CutOff::default(),
            generation_raises: 0,
            generation_raised: None,
            since: now,
            must_judge: true,
            changed: true,
            events: Vec::new(),
            log_lines: Vec::new(),
        }
    }

    /// Time at which the next `Tick` is due.
    pub fn due(&self) -> Mono {
        let again = self.again.values().min().copied();
        let others = [again, self.exchanges.due(), self.probes.due()];
        others.into_iter().flatten().fold(self.next_round, Mono::min)
    }

    /// Handles one event. `roll` returns random numbers from 0 to 1.
    pub fn step(&mut self, now: Mono, roll: &mut dyn FnMut() -> f64, event: Event, effects: &mut Vec<Effect>) {
        let mut turn = Step { now, roll, effects };
        self.abandon_after_stall(&mut turn);
        match event {
            Event::Tick => self.tick(&mut turn),
            Event::Linked { node } => self.linked(&mut turn, node),
            Event::Unlinked { node } => self.unlinked(&mut turn, node),
            Event::Syn { from, ask, digests } => self.syn(&mut turn, from, ask, &digests),
            Event::Push { from, deltas } => self.push_received(&mut turn, from, deltas),
            Event::Summary { from, ask, hash } => self.summary_received(&mut turn, from, ask, hash),
            Event::SummaryAnswered { by, is_same } => self.summary_answered(&mut turn, by, is_same),
            Event::Probed { from } => self.record_contact(&mut turn, from),
            Event::IndirectProbe { from, target, ask } => self.help(&mut turn, from, target, ask),
            Event::Acked { to, ack } => self.acked(&mut turn, to, ack),
            Event::ProbeEnded { id, alive } => self.probe_ended(&mut turn, id, alive),
            Event::IndirectProbeEnded { id, helper, heard } => self.help_ended(&mut turn, id, helper, heard),
            Event::Announce { key, value } => self.announce(now, key, value),
            Event::Voters { members } => {
                self.dismissed.extend(std::mem::replace(&mut self.voters, members.into_iter().collect()));
                self.dismissed.retain(|node| !self.voters.contains(node) && self.healths.contains_key(node));
                self.must_judge = true;
            }
            Event::Leave => self.leave(&mut turn),
        }
        self.exchange_if_due(&mut turn);
        if std::mem::take(&mut self.must_judge) {
            self.judge(now);
        }
        self.show(&mut turn);
    }

    /// Events that bring a new subscriber up to date.
    pub fn greeting(&self) -> Vec<GossipEvent> {
        let known = self.healths.keys().map(|node| GossipEvent::Discovered { node: *node });
        let up = self.healths.iter().filter(|(_, health)| health.state.is_up());
        known.chain(up.map(|(node, _)| GossipEvent::PeerUp { node: *node })).collect()
    }

    /// Number of nodes that were refused because `limits::NODES_MAX` are known.
    pub fn refused(&self) -> u64 {
        self.cluster_state.refused
    }

    /// Number of probes that were answered neither to this node nor to its helpers.
    pub fn missed_probes(&self) -> u64 {
        self.missed_probes
    }

    /// Whether this node has a connection to any peer.
    pub fn is_connected(&self) -> bool {
        !self.links.is_empty()
    }

    fn tick(&mut self, turn: &mut Step) {
        for next in self.probes.overdue(turn.now) {
            self.continue_probe(turn, next);
        }
        let again: Vec<NodeId> = self.again.extract_if(.., |_, at| *at <= turn.now).map(|(node, _)| node).collect();
        for node in again {
            self.probe_again(turn, node);
        }
        if self.next_round <= turn.now {
            self.round(turn);
        }
    }

    fn round(&mut self, turn: &mut Step) {
        let jitter = limits::JITTER * (2.0 * (turn.roll)() - 1.0);
        self.next_round = turn.now.after(self.config.interval.mul_f64(1.0 + jitter));
        if self.cluster_state.mine().is_leaving() {
            return;
        }
        if !self.is_large() {
            let beats = self.cluster_state.mine().heartbeat() + 1;
            self.cluster_state.mine_mut().say(StateEntry::Heartbeat(beats));
        }
        if self.lacks_member() {
            turn.effects.extend(self.seeds.iter().cloned().map(Effect::Dial));
        }
        self.exchange_with_random_peer(turn);
        self.probe_some(turn, limits::PROBED_EACH_ROUND);
        self.publish_suspicions(turn.now);
        self.remove_dead_strangers(turn.now);
        self.must_judge = true;
    }

    /// Whether to dial the seeds: a member without a connection may have moved to an address that a seed knows. Without
    /// a ring the members are unknown, so the seeds are always dialled.
    fn lacks_member(&self) -> bool {
        let is_linked = |node: &NodeId| *node == self.me || self.links.contains(node);
        self.links.is_empty() || self.voters.is_empty() || !self.voters.iter().all(is_linked)
    }

    fn announce(&mut self, now: Mono, key: FactKey, value: Bytes) {
        if self.cluster_state.mine().fact(key.0) != Some(&value) {
            self.cluster_state.mine_mut().say(StateEntry::Fact { key: key.0, value: value.into() });
            self.spread_own_change(now);
            self.changed = true;
        }
    }

    /// Pushes the farewell to all peers at once: the process ends soon.
    fn leave(&mut self, turn: &mut Step) {
        if self.cluster_state.mine().is_leaving() {
            return;
        }
        self.cluster_state.mine_mut().say(StateEntry::Leaving);
        let push = Push { deltas: vec![self.cluster_state.mine().since(0)] };
        let message = PeerMessage::Push(push);
        turn.effects.extend(self.links.iter().map(|to| Effect::Send { to: *to, message: message.clone() }));
        self.changed = true;
    }

    fn show(&mut self, turn: &mut Step) {
        if std::mem::take(&mut self.changed) {
            turn.effects.push(Effect::Membership(self.membership()));
        }
        turn.effects.extend(self.log_lines.drain(..).map(Effect::Log));
        turn.effects.extend(self.events.drain(..).map(Effect::Event));
    }

    fn down_rule(&self, now: Mono) -> DownRule {
        let voters = if self.voters.is_empty() {
            self.cluster_state.all().filter(|(_, state)| !state.is_leaving()).map(|(node, _)| node).collect()
        } else {
            self.voters.clone()
        };
        let last_heard = |node: &NodeId| {
            let health = self.healths.get(node)?;
            if health.is_suspected() { None } else { health.last_heard }
        };
        let others = voters.iter().filter(|node| **node != self.me);
        let heard: Vec<Mono> = others.clone().filter_map(last_heard).collect();
        let probes_by_turns = self.healths.len() > limits::PROBED_EACH_ROUND;
        let is_doubted = |node: &&NodeId| probes_by_turns && self.healths.get(node).is_some_and(|it| !it.state.is_up());
        let doubted = others.clone().filter(is_doubted).filter_map(last_heard).collect();
        let silent = others.count() - heard.len();
        // Suspicions from the time of the cut prove nothing, so each peer must be probed and missed again.
        let lately = self.cut_off.ended.is_some_and(|ended| now.since(ended) < limits::CUT_OFF_AFTERMATH);
        let cut_off = self.cut_off.since.is_some() || lately;
        DownRule { me: self.me, voters, cut_off, down_sources: self.config.down_sources, heard, silent, doubted }
    }
}
