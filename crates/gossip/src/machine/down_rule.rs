//! The health of each peer as this node sees it, and the rule that declares a peer down.
//!
//! A suspicion is first-hand: its source probed one process of the target, under one incarnation, and got no answer.
//! Suspicions that a node merely forwards do not count, so two sources are two independent witnesses. A peer that was
//! declared down stays down until it is heard, raises its incarnation, or restarts.

use crate::{State, limits};
use kula_types::{Mono, NodeId};
use std::{collections::BTreeSet, time::Duration};

/// This node's first-hand knowledge of a peer, and the state derived from it. Local: peers never receive it.
#[derive(Clone, Debug)]
pub(crate) struct PeerHealth {
    /// Last sign of life of the peer's current process, received directly or through a helper.
    pub last_heard: Option<Mono>,
    /// The peer restarted and has not been heard since.
    pub restarted: bool,
    /// Last message that the peer sent unasked.
    pub last_contact: Option<Mono>,
    /// Last loss of a connection to the peer.
    pub link_lost: Option<Mono>,
    /// Probes in a row that were answered neither to this node nor to its helpers.
    pub missed: u32,
    /// Incarnation of the peer at the last missed probe.
    pub missed_incarnation: u64,
    /// Last sign of life before the first missed probe.
    pub silent_since: Mono,
    /// Time of the first missed probe.
    pub suspected_since: Mono,
    pub known_since: Mono,
    /// Time at which the peer last sent its own list of suspicions.
    pub suspicions_received: Mono,
    latency: Option<Duration>,
    slow: bool,
    pub down: Option<Down>,
    /// No voter of the peer's data centre is heard.
    pub is_cut: bool,
    /// Time at which `is_cut` last became false.
    cut_ended: Option<Mono>,
    /// Earliest time at which the peer may be declared down, after it raised its incarnation.
    hold_until: Mono,
    /// Number of times that the peer raised its incarnation lately.
    incarnations: u32,
    incarnation_at: Mono,
    pub state: State,
    /// Start of `state`.
    pub since: Mono,
    pub seen_by: Vec<NodeId>,
}

/// The evidence on which a peer was declared down.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Down {
    pub sources: Vec<NodeId>,
    /// The peer's heartbeat when it was declared down.
    pub heartbeat: u64,
}

/// The nodes that may declare a peer down, and the number that must agree.
#[derive(Clone, Debug)]
pub(crate) struct DownRule {
    pub me: NodeId,
    pub voters: BTreeSet<NodeId>,
    /// This node is cut off from most voters, or was until just now.
    pub cut_off: bool,
    pub down_sources: u32,
    /// Last signs of life of the other voters that this node does not suspect.
    pub heard: Vec<Mono>,
    /// Number of other voters that this node suspects, or has not heard yet.
    pub silent: usize,
    /// The times in `heard` of the voters that another node suspects. The list is empty if each round probes all peers.
    pub doubted: Vec<Mono>,
}

/// The conditions for declaring a peer down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Threshold {
    /// Nodes that must suspect the peer.
    pub sources: usize,
    /// Probes in a row that each of them must have missed.
    pub missed: u32,
}

/// The facts about a peer at the moment of judgement.
pub(crate) struct Evidence<'a> {
    pub target: NodeId,
    pub heartbeat: u64,
    pub left: bool,
    /// Other nodes that suspect the peer's process under its current incarnation, with the probes they missed.
    pub suspected_by: &'a [(NodeId, u32)],
    /// The peer's data centre, if it is not this node's and has several voters.
    pub remote: Option<RemoteDatacentre>,
}

/// Another data centre, as far as this node hears its voters.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RemoteDatacentre {
    /// Voters that have not announced a stop.
    pub voters: usize,
    /// Last sign of life of any of them that this node does not suspect. None if all are silent.
    pub last_heard: Option<Mono>,
}

impl PeerHealth {
    pub fn new(now: Mono) -> Self {
        PeerHealth {
            last_heard: None,
            restarted: false,
            last_contact: None,
            link_lost: None,
            missed: 0,
            missed_incarnation: 0,
            silent_since: now,
            suspected_since: now,
            known_since: now,
            suspicions_received: now,
            latency: None,
            slow: false,
            down: None,
            is_cut: false,
            cut_ended: None,
            hold_until: Mono::default(),
            incarnations: 0,
            incarnation_at: Mono::default(),
            state: State::Suspect,
            since: now,
            seen_by: Vec::new(),
        }
    }

    pub fn is_suspected(&self) -> bool {
        self.missed > 0
    }

    /// Records a sign of life. True if the peer was new, suspected or down.
    pub fn record_life(&mut self, now: Mono) -> bool {
        let changes = self.last_heard.is_none() || self.missed > 0 || self.down.is_some();
        (self.last_heard, self.missed, self.down) = (Some(now), 0, None);
        changes
    }

    /// Counts a missed probe, and returns the number missed in a row. None if the peer sent a message of its own
    /// recently: the peer is slow, not dead, and the probe does not count.
    pub fn record_miss(&mut self, now: Mono, incarnation: u64, interval: Duration) -> Option<u32> {
        let contact = self.last_contact.filter(|contact| self.link_lost.is_none_or(|lost| lost < *contact));
        if contact.is_some_and(|contact| now.since(contact) <= interval.mul_f64(limits::CONTACT_INTERVALS)) {
            return None;
        }
        if self.missed == 0 {
            self.silent_since = self.last_heard.unwrap_or(self.known_since);
            self.suspected_since = now;
        }
        self.missed_incarnation = incarnation;
        self.missed = self.missed.saturating_add(1);
        Some(self.missed)
    }

    /// Records the duration of a probe. Smoothing, and a lower threshold for leaving SLOW than for entering it, keep
    /// the state from flapping. True if the peer became slow, or ceased to be.
    pub fn record_latency(&mut self, took: Duration) -> bool {
        let smoothed = self.latency.map_or(took, |before| before.mul_f64(0.75) + took.mul_f64(0.25));
        self.latency = Some(smoothed);
        let slow = smoothed >= if self.slow { limits::SLOW_UNTIL } else { limits::SLOW_FROM };
        std::mem::replace(&mut self.slow, slow) != slow
    }

    /// Records that the peer was suspected and raised its incarnation. Each further incarnation protects the peer from
    /// DOWN for twice as long.
    pub fn record_incarnation(&mut self, now: Mono) {
        let lately = self.incarnations > 0 && now.since(self.incarnation_at) < limits::INCARNATION_FORGOTTEN;
        self.incarnations = if lately { self.incarnations.saturating_add(1) } else { 1 };
        self.incarnation_at = now;
        let hold = limits::INCARNATION_HOLD.saturating_mul(1 << (self.incarnations - 1).min(10));
        self.hold_until = now.after(hold.min(limits::INCARNATION_HOLD_MAX));
        self.down = None;
    }

    /// Resets the health for a new process of the peer. Only the connection times and the current state are kept.
    pub fn restart(&mut self, now: Mono) {
        let PeerHealth { last_contact, link_lost, state, since, .. } = *self;
        *self = PeerHealth { restarted: true, last_contact, link_lost, state, since, ..PeerHealth::new(now) };
    }

    /// Derives the state from the evidence. True if the state or the list of sources changed.
    pub fn judge(&mut self, now: Mono, evidence: &Evidence, down_rule: &DownRule) -> bool {
        let is_cut = self.missed > 0 && evidence.remote.is_some_and(|remote| remote.last_heard.is_none());
        let was_cut = std::mem::replace(&mut self.is_cut, is_cut);
        if was_cut && !is_cut {
            self.cut_ended = Some(now);
        }
        let beats = |down: &Down| evidence.heartbeat.saturating_sub(down.heartbeat);
        self.down.take_if(|down| beats(down) >= limits::REVIVING_HEARTBEATS);
        if self.down.is_none() && !evidence.left && now >= self.hold_until {
            self.down = down_rule.declare(now, self, evidence);
        }
        let state = if evidence.left || self.down.is_some() {
            State::Down
        } else if self.last_heard.is_none() || self.missed > 0 || !evidence.suspected_by.is_empty() {
            State::Suspect
        } else if self.slow {
            State::Slow
        } else {
            State::Up
        };
        let mut seen_by: BTreeSet<NodeId> = evidence.suspected_by.iter().map(|(source, _)| *source).collect();
        seen_by.extend(self.down.iter().flat_map(|down| down.sources.iter().copied()));
        if self.missed > 0 {
            seen_by.insert(down_rule.me);
        }
        let seen_by: Vec<NodeId> = seen_by.into_iter().collect();
        let changed = state != self.state || seen_by != self.seen_by || was_cut != self.is_cut;
        if state != self.state {
            (self.state, self.since) = (state, now);
        }
        self.seen_by = seen_by;
        changed
    }
}

impl DownRule {
    /// The conditions for declaring this peer down. If one source suffices, because no other node can judge or because
    /// the operator configured it, that source must have missed more probes.
    pub fn threshold(&self, target: NodeId) -> Threshold {
        let others = self.voters.iter().filter(|node| **node != target && **node != self.me).count();
        match usize::try_from(self.down_sources).unwrap_or(usize::MAX).min(others + 1) {
            0 | 1 => Threshold { sources: 1, missed: limits::MISSED_ALONE },
            sources => Threshold { sources, missed: limits::MISSED_FIRM },
        }
    }

    /// Declares a peer down if enough sources suspect it. This node must be among those whose probes failed. A node
    /// that is cut off declares nobody down, because the fault is probably its own.
    fn declare(&self, now: Mono, health: &PeerHealth, evidence: &Evidence) -> Option<Down> {
        if self.cut_off || health.missed == 0 || !self.hears_enough(health.suspected_since) {
            return None;
        }
        // A data centre that falls silent as a whole has more likely lost its network link than all of its nodes.
        if evidence.remote.is_some_and(|remote| remote.last_heard.is_none_or(|heard| heard < health.suspected_since)) {
            return None;
        }
        // After a partition heals, the data centre's nodes are heard again one by one, so a silent one may be alive.
        if health.cut_ended.is_some_and(|ended| now.since(ended) < limits::CUT_OFF_AFTERMATH) {
            return None;
        }
        let needed = self.threshold(evidence.target);
        let counts = |(source, missed): &&(NodeId, u32)| *missed >= needed.missed && self.voters.contains(source);
        let mut sources: Vec<NodeId> = evidence.suspected_by.iter().filter(counts).map(|(source, _)| *source).collect();
        if health.missed >= needed.missed {
            sources.push(self.me);
        }
        sources.sort_unstable();
        (sources.len() >= needed.sources).then_some(Down { sources, heartbeat: evidence.heartbeat })
    }

    /// Whether enough voters were heard since a peer's first missed probe. In a network partition all nodes on the
    /// other side fall silent together, but this node misses their probes one after another. Without the wait, the
    /// first of them would be taken for a single dead node.
    fn hears_enough(&self, since: Mono) -> bool {
        let fresh = 1 + self.heard.iter().filter(|heard| **heard >= since).count();
        // In a network partition, a node that probes in turn hears its own side long before it has missed all of the other side.
        let doubted = self.doubted.iter().filter(|heard| **heard < since).count();
        fresh >= self.silent + doubted && fresh + self.silent >= self.voters.len().min(limits::PROBED_EACH_ROUND)
    }

    /// Whether this node hears fewer than half of the voters.
    pub fn is_minority(&self) -> bool {
        2 * self.heard_count() < self.voters.len()
    }

    /// Number of voters that are heard, this node among them.
    pub fn heard_count(&self) -> usize {
        self.heard.len() + usize::from(self.voters.contains(&self.me))
    }
}
