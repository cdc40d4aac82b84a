//! Scuttlebutt exchanges: when this node makes them and with which peers, and how it applies what it receives.
//!
//! At most one exchange runs with each peer. A change of this node's own state starts exchanges with up to `FANOUT_OWN`
//! peers at once, a change of another node's state with `FANOUT_FORWARDED`. So a change reaches all nodes in a few
//! hops, and then stops. One exchange per interval with a random peer repairs what was missed.
//! Large clusters need far fewer exchanges: see `large`.

use super::{
    Effect, Machine, PeerMessage, PeerReply, RequestId, Step,
    down_rule::PeerHealth,
    node_state::{self, Changes},
};
use crate::{FactKey, GossipEvent, limits, log_line::LogLine};
use kula_fault::{Site, buggify};
use kula_types::{Mono, NodeId};
use kula_wire::{
    encode,
    verbs::gossip::{Ack, Delta, Digest, Push, StateEntry, Suspicion, Syn},
};
use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(super) struct Exchanges {
    /// Peers with an exchange under way; true if another one must follow, because more changes came since it began.
    running: BTreeMap<NodeId, bool>,
    /// Time of the next exchanges that spread a change, and the number of peers to exchange with.
    waiting: Option<(Mono, usize)>,
    last: Option<Mono>,
    /// Time of the next push of this node's changes to all peers, and the earliest time for one.
    push_at: Option<Mono>,
    push_from: Mono,
}

impl Exchanges {
    pub fn due(&self) -> Option<Mono> {
        self.waiting.map(|(due, _)| due).into_iter().chain(self.push_at).min()
    }

    fn own_change(&mut self, now: Mono) {
        let due = self.last.map_or(now, |last| now.max(last.after(limits::SPREAD_EVERY)));
        self.want(due, limits::FANOUT_OWN);
    }

    pub fn forwarded_change(&mut self, now: Mono) {
        let due = self.last.map_or(now, |last| now.max(last.after(limits::FORWARD_EVERY)));
        self.want(due, limits::FANOUT_FORWARDED);
    }

    fn want(&mut self, due: Mono, fanout: usize) {
        let (before, wider) = self.waiting.unwrap_or((due, fanout));
        self.waiting = Some((due.min(before), fanout.max(wider)));
    }

    pub fn end(&mut self, node: NodeId) -> bool {
        self.running.remove(&node).unwrap_or(false)
    }
}

impl Machine {
    pub(super) fn spread_own_change(&mut self, now: Mono) {
        if self.is_large() {
            self.exchanges.push_at = Some(now.max(self.exchanges.push_from));
        } else {
            self.exchanges.own_change(now);
        }
    }

    pub(super) fn exchange_if_due(&mut self, turn: &mut Step) {
        if self.exchanges.push_at.take_if(|due| *due <= turn.now).is_some() {
            let peers = u32::try_from(self.links.len()).unwrap_or(u32::MAX);
            self.exchanges.push_from = turn.now.after(limits::PUSH_PAUSE_PER_PEER * peers);
            self.push_changes(turn);
        }
        let Some((_, fanout)) = self.exchanges.waiting.take_if(|(due, _)| *due <= turn.now) else { return };
        self.exchanges.last = Some(turn.now);
        for node in turn.shuffled(self.links.iter().copied()).into_iter().take(fanout) {
            self.exchange(turn, node);
        }
    }

    /// Begins an exchange with a random connected peer: mostly one that answers, now and then one that does not.
    pub(super) fn exchange_with_random_peer(&mut self, turn: &mut Step) {
        let answers = |node: &NodeId| self.healths.get(node).is_some_and(|health| !health.is_suspected());
        let (answering, silent): (Vec<NodeId>, Vec<NodeId>) = self.links.iter().partition(|node| answers(node));
        let try_silent =
            !silent.is_empty() && (answering.is_empty() || (turn.roll)() * limits::SILENT_PEER_ONE_IN < 1.0);
        let partner = turn.shuffled(if try_silent { silent } else { answering }).first().copied();
        match partner {
            Some(node) if self.is_large() && self.voters.contains(&node) => self.send_summary(turn, node),
            Some(node) => self.exchange(turn, node),
            None => {}
        }
    }

    pub(super) fn exchange(&mut self, turn: &mut Step, to: NodeId) {
        if let Some(more) = self.exchanges.running.get_mut(&to) {
            *more = true;
            return;
        }
        self.exchanges.running.insert(to, false);
        let syn = Syn { digests: self.cluster_state.digests() };
        turn.effects.push(Effect::Send { to, message: PeerMessage::Syn(syn) });
    }

    pub(super) fn syn(&mut self, turn: &mut Step, from: NodeId, ask: RequestId, digests: &[Digest]) {
        if digests.len() > limits::NODES_MAX {
            let why = "it lists more nodes than a cluster may have".to_owned();
            self.log_lines.push(LogLine::Invalid { from, of: from, why });
            let nothing = Ack { deltas: Vec::new(), wants: Vec::new() };
            return turn.effects.push(Effect::Reply { ask, reply: PeerReply::Ack(nothing) });
        }
        if let Some(own) = digests.iter().find(|digest| digest.node == self.me) {
            self.raise_generation(turn.now, own.generation, own.version);
        }
        let (lacking, wants) = self.cluster_state.compare(digests, turn.now);
        let taken = encode(&wants).map_or(limits::BODY_BYTES_MAX, |body| body.len());
        let room = limits::BODY_BYTES_MAX.saturating_sub(taken + limits::LENGTHS_BYTES);
        let lacking = if buggify(Site::GossipSaysNothing) { Default::default() } else { lacking };
        let ack = Ack { deltas: self.cluster_state.pack(lacking, room), wants };
        turn.effects.push(Effect::Reply { ask, reply: PeerReply::Ack(ack) });
        self.record_contact(turn, from);
    }

    pub(super) fn acked(&mut self, turn: &mut Step, to: NodeId, ack: Option<Ack>) {
        let more = self.exchanges.end(to);
        let Some(Ack { deltas, wants }) = ack else { return };
        self.join_deltas(turn, to, deltas);
        self.record_life(turn, to);
        if wants.len() <= limits::NODES_MAX {
            let lacking = self.cluster_state.lacking(&wants);
            // The peer lists a node that it does not know with generation 0, which is lower than any real one.
            let deltas = self.cluster_state.pack(lacking, limits::BODY_BYTES_MAX - limits::LENGTHS_BYTES);
            if !deltas.is_empty() {
                turn.effects.push(Effect::Send { to, message: PeerMessage::Push(Push { deltas }) });
            }
        }
        if more && self.links.contains(&to) {
            self.exchange(turn, to);
        }
    }

    pub(super) fn join_deltas(&mut self, turn: &mut Step, from: NodeId, deltas: Vec<Delta>) {
        let mut unsound = None;
        for delta in deltas {
            let of = delta.node;
            if of == self.me {
                self.raise_generation(turn.now, delta.generation, delta.version);
                continue;
            }
            let before = self.cluster_state.get(of).map(|state| state.suspicions().to_vec());
            let sound = node_state::check(&delta, &self.cluster);
            match sound.and_then(|()| self.cluster_state.join(delta, turn.now)) {
                Ok(changes) => self.apply(turn.now, of, &changes, &before.unwrap_or_default()),
                Err(why) => unsound = Some(LogLine::Invalid { from, of, why: why.to_string() }),
            }
        }
        // One log line for each message, however many of its deltas are invalid.
        self.log_lines.extend(unsound);
    }

    fn apply(&mut self, now: Mono, node: NodeId, changes: &Changes, before: &[Suspicion]) {
        if *changes == Changes::default() {
            return;
        }
        let known = self.healths.contains_key(&node);
        let health = self.healths.entry(node).or_insert_with(|| PeerHealth::new(now));
        if changes.process {
            if known {
                health.restart(now);
            }
            self.events.push(GossipEvent::Discovered { node });
        }
        if changes.leaving {
            // A node that leaves must be heard anew before it counts as up.
            health.last_heard = None;
        }
        if changes.incarnation {
            health.record_incarnation(now);
            self.log_lines.push(LogLine::PeerIncarnationRaised { node });
        }
        let changed = |key: &u16| GossipEvent::FactChanged { node, key: FactKey(*key) };
        self.events.extend(changes.facts.iter().map(changed));
        let accuses = changes.suspicions && self.hear_suspicions(now, node, before);
        let Changes { process, about, incarnation, leaving, facts, .. } = changes;
        let is_of_liveness = *process || *about || *incarnation || *leaving;
        let shown = is_of_liveness || !facts.is_empty();
        self.changed |= shown;
        self.must_judge |= is_of_liveness || changes.suspicions;
        // A member's new process may be at an address to which few peers have a link yet.
        let is_pushed = self.is_large() && self.voters.contains(&node) && !process;
        if (shown || accuses) && !is_pushed {
            self.exchanges.forwarded_change(now);
        }
    }

    /// Handles the suspicions that a peer published. True if they differ from `before`; an unchanged list only renews
    /// them.
    fn hear_suspicions(&mut self, now: Mono, source: NodeId, before: &[Suspicion]) -> bool {
        if let Some(health) = self.healths.get_mut(&source) {
            health.suspicions_received = now;
        }
        let list = self.cluster_state.get(source).map(|state| state.suspicions().to_vec()).unwrap_or_default();
        for suspicion in &list {
            if suspicion.target == self.me {
                self.raise_incarnation(now, source, suspicion);
            } else {
                self.probe_if_doubtful(now, suspicion.target);
            }
        }
        list != before
    }

    /// Answers a suspicion of this node with a higher incarnation (SWIM §4.2).
    fn raise_incarnation(&mut self, now: Mono, by: NodeId, suspicion: &Suspicion) {
        let mine = self.cluster_state.mine();
        let current = suspicion.generation == mine.generation && suspicion.incarnation >= mine.incarnation();
        let Some(incarnation) = suspicion.incarnation.checked_add(1).filter(|_| current) else { return };
        self.cluster_state.mine_mut().say(StateEntry::Incarnation(incarnation));
        self.log_lines.push(LogLine::IncarnationRaised { by, incarnation });
        self.spread_own_change(now);
        self.changed = true;
    }

    /// Raises this process's generation above a higher one that peers know. The first time, the likely cause is an
    /// earlier process whose clock was ahead. A second time means that another process runs with this node's id.
    fn raise_generation(&mut self, now: Mono, generation: u64, version: u64) {
        let mine = self.cluster_state.mine();
        let lately =
            self.generation_raised.is_some_and(|generation_raised| now.since(generation_raised) < self.config.interval);
        let known = (generation, version) <= (mine.generation, mine.version);
        if known || lately || generation >= limits::GENERATION_MAX {
            return;
        }
        self.cluster_state.mine_mut().generation = generation + 1;
        self.generation_raises += 1;
        self.generation_raised = Some(now);
        let above = generation;
        self.log_lines.push(if self.generation_raises > 1 {
            LogLine::DuplicateNode { above }
        } else {
            LogLine::GenerationRaised { above }
        });
        self.spread_own_change(now);
    }
}
