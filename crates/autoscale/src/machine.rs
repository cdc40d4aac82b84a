//! The steps of a change: machines are started, their nodes awaited, the ring changed, machines of nodes that left stopped. Pure.
//!
//! Each look derives the next step from the ring and from the nodes that are up, so a member that takes over after a
//! crash goes on where the one before it stopped. Two members that act at once start the same machines and plan the
//! same change, which the ring takes once. A machine is stopped only when the ring no longer contains its node.

use crate::{
    AutoscaleConfig, Change, Decision, Minute, NodeMinutes, ProvisionerKind, RingView, Signals, decide,
    decide::numbered,
    limits,
    messages::{Measured, Pause, Report, ReportedEvent},
    size::Size,
};
use kula_types::{Mono, NodeId, Timestamp};
use std::{collections::BTreeMap, time::Duration};

/// One node's view of the cluster.
#[derive(Clone, Debug, Default)]
pub struct ClusterView {
    /// The member that acts: one of those that are up.
    pub acts: Option<String>,
    /// The ring without `rested`, which the machine fills in.
    pub ring: RingView,
    /// All nodes of the ring, also those that are leaving.
    pub in_ring: BTreeMap<NodeId, String>,
    /// Nodes in an orderly leave; empty while any member is lost or down.
    pub handing_over: Vec<NodeId>,
    /// Nodes that are up and not in the ring.
    pub waiting: BTreeMap<NodeId, String>,
    /// Changes that are planned and not committed.
    pub planned: Vec<Step>,
    /// Whether some node knows a later ring than this one.
    pub is_behind: bool,
    /// A founder of the cluster whose machine this node must start, because there is no ring yet.
    pub missing_founder: Option<String>,
}

/// A change of one node, as the ring takes it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    Join {
        node: String,
    },
    Leave {
        node: String,
    },
    Replace {
        node: String,
        by: String,
    },
    /// A step that only an operator plans.
    Other,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Effect {
    /// Start the machine of this node, unless it runs.
    Start { node: String },
    Stop {
        node: String,
        /// Whether the node was seen to leave in order. Otherwise it may hold the only copy of acknowledged writes.
        is_orderly: bool,
    },
    /// Plan these steps and commit them.
    Commit { steps: Vec<Step> },
    /// Drop the planned steps, which are no longer wanted.
    Clear,
}

#[derive(Debug)]
pub enum Event {
    /// This node has measured a minute.
    Minute(Minute),
    /// Another member sent its minutes.
    Measured {
        node: String,
        measured: Measured,
    },
    Paused(Pause),
    /// The report of another member, which is the acting one.
    Reported(Report),
    /// The size file was read. After an error nothing is decided, because the settings may name quite another size.
    Sized(Result<Size, String>),
    Look(ClusterView),
    /// The effect has ended; an error says what, why and what next.
    Ended {
        effect: Effect,
        outcome: Result<(), String>,
    },
}

pub struct Machine {
    me: String,
    policy: AutoscaleConfig,
    minutes: Vec<Minute>,
    peers: BTreeMap<String, PeerMinutes>,
    pause: Pause,
    /// The reason why the size file cannot be used.
    size_problem: Option<String>,
    in_ring: BTreeMap<NodeId, String>,
    /// Nodes in an orderly leave at the last look, with the time of that look.
    handing_over: BTreeMap<NodeId, Mono>,
    /// Time of the last change of members, as far as this process has seen; `None` before its first look.
    changed: Option<Mono>,
    /// Nodes that have left the ring lately, and whose machines may run.
    gone: BTreeMap<NodeId, DepartedNode>,
    begun: Option<PendingChange>,
    started: BTreeMap<String, Started>,
    /// Steps that this node planned, and that may not be committed.
    planned: Vec<Step>,
    /// Time when the ring last refused the change.
    refused: Option<Mono>,
    /// Time from which this member has acted, and so has asked the others.
    acting_since: Option<Mono>,
    /// Time when the pods of silent members were last asked for.
    pods_checked: Option<Mono>,
    /// One effect is carried out at a time.
    is_busy: bool,
    report: Report,
}

struct PeerMinutes {
    at: Mono,
    minutes: Vec<Minute>,
}

struct DepartedNode {
    name: String,
    since: Mono,
    is_orderly: bool,
    stops: u32,
    /// Time of the next attempt to stop the node's machine; `None` once it is stopped or given up.
    stop_at: Option<Mono>,
}

/// A change whose machines are being started.
struct PendingChange {
    change: Change,
    reason: String,
    since: Mono,
}

/// The last start of a machine.
#[derive(Clone, Copy)]
struct Started {
    at: Mono,
    is_refused: bool,
    times: u32,
}

impl Machine {
    pub fn new(me: String, policy: AutoscaleConfig) -> Machine {
        Machine {
            me,
            policy,
            minutes: Vec::new(),
            peers: BTreeMap::new(),
            pause: Pause::default(),
            size_problem: None,
            in_ring: BTreeMap::new(),
            handing_over: BTreeMap::new(),
            changed: None,
            gone: BTreeMap::new(),
            begun: None,
            started: BTreeMap::new(),
            planned: Vec::new(),
            refused: None,
            acting_since: None,
            pods_checked: None,
            is_busy: false,
            report: Report::default(),
        }
    }

    /// Takes an event at `now`, which is `at` by the time of the cluster. An effect must be followed by its `Ended`.
    pub fn step(&mut self, now: Mono, at: Timestamp, event: Event) -> Option<Effect> {
        match event {
            Event::Minute(minute) => {
                self.minutes.push(minute);
                let surplus = self.minutes.len().saturating_sub(limits::MINUTES_MAX);
                self.minutes.drain(..surplus);
            }
            Event::Measured { node, measured } if measured.is_sound() => {
                self.pause = self.pause.max(measured.pause);
                self.peers.insert(node, PeerMinutes { at: now, minutes: measured.minutes });
            }
            Event::Measured { .. } => {}
            Event::Paused(pause) => self.pause = self.pause.max(pause),
            Event::Reported(report) if report.is_sound() => self.report = report,
            Event::Reported(_) => {}
            Event::Sized(Ok(Size { min_nodes, max_nodes })) => {
                (self.policy.min_nodes, self.policy.max_nodes, self.size_problem) = (min_nodes, max_nodes, None);
            }
            Event::Sized(Err(problem)) => self.size_problem = Some(problem),
            Event::Look(seen) => return self.look(now, at, &seen),
            Event::Ended { effect, outcome } => self.ended(now, at, effect, outcome),
        }
        None
    }

    pub fn measured(&self) -> Measured {
        Measured { minutes: self.minutes.clone(), pause: self.pause }
    }

    pub fn pause(&self) -> Pause {
        self.pause
    }

    /// The settings, with the size that was read last.
    pub fn policy(&self) -> &AutoscaleConfig {
        &self.policy
    }

    /// The acting member's report; that of its predecessor until its first look.
    pub fn report(&self) -> &Report {
        &self.report
    }

    fn look(&mut self, now: Mono, at: Timestamp, seen: &ClusterView) -> Option<Effect> {
        self.note_members(now, seen);
        if seen.acts.as_ref() != Some(&self.me) && seen.missing_founder.is_none() {
            (self.begun, self.refused, self.acting_since) = (None, None, None);
            self.started.clear();
            return None;
        }
        if self.is_busy {
            return None;
        }
        (self.report.node, self.report.at) = (self.me.clone(), Some(at));
        let effect = match (&seen.missing_founder, self.hindrance(now, seen)) {
            (Some(founder), _) => {
                self.report.reason = format!("the first ring needs {founder}");
                self.next_start(now, at, &[founder])
            }
            (None, Some(reason)) => {
                self.say(None, reason, self.size_problem.as_deref().map(cut));
                None
            }
            (None, None) => self.next_stop(now).or_else(|| self.next_step(now, at, seen)),
        };
        let effect = effect.or_else(|| self.next_pod(now, seen));
        self.is_busy = effect.is_some();
        effect
    }

    /// Records the nodes that have left, and the time of the last change of members.
    fn note_members(&mut self, now: Mono, seen: &ClusterView) {
        if self.changed.is_none() || self.in_ring.keys().ne(seen.in_ring.keys()) {
            self.changed = Some(now);
        }
        let left = self.in_ring.iter().filter(|(id, _)| !seen.in_ring.contains_key(id));
        let stop_at = Some(now.after(limits::ENDS_WITHIN));
        let gone = |(id, name): (&NodeId, &String)| {
            let is_orderly = self.handing_over.get(id).is_some_and(|at| now.since(*at) <= limits::LEAVE_SEEN_WITHIN);
            (*id, DepartedNode { name: name.clone(), since: now, is_orderly, stops: 0, stop_at })
        };
        self.gone.extend(left.map(gone));
        self.handing_over = seen.handing_over.iter().filter(|_| !seen.is_behind).map(|id| (*id, now)).collect();
        // The first name is kept, because the ring renames a node that is replaced by one of the same name.
        let names = seen.in_ring.iter().map(|(id, name)| (*id, self.in_ring.get(id).unwrap_or(name).clone()));
        self.in_ring = names.collect();
        let is_member = |name: &String| seen.in_ring.values().any(|member| member == name);
        self.peers.retain(|name, peer| is_member(name) || now.since(peer.at) <= limits::SILENT_AFTER);
        self.gone.retain(|id, gone| !seen.in_ring.contains_key(id) && now.since(gone.since) < limits::CARRY_ON);
        // A new node may have the name, and so the machine, of one that left.
        let (gone_ids, others) =
            (self.gone.keys().copied().collect::<Vec<_>>(), seen.waiting.iter().chain(&seen.in_ring));
        for (_, name) in others.filter(|(id, _)| !gone_ids.contains(id)) {
            self.gone.values_mut().filter(|gone| gone.name == *name).for_each(|gone| gone.stop_at = None);
        }
    }

    /// Whether a new node of this name is up. A node that has left does not count, though it may still be up for a
    /// moment.
    fn is_waiting(&self, seen: &ClusterView, name: &str) -> bool {
        seen.waiting.iter().any(|(id, waiting)| waiting == name && !self.gone.contains_key(id))
    }

    /// The reason why nothing may be decided now, if there is one.
    fn hindrance(&self, now: Mono, seen: &ClusterView) -> Option<String> {
        if let Pause { since: Some(since), is_paused: true } = self.pause {
            return Some(format!("paused by an operator at {}", since.to_rfc3339()));
        }
        if self.size_problem.is_some() {
            return Some("the wanted number of nodes is unknown".into());
        }
        if seen.is_behind {
            return Some("another node knows a later ring, which this one is fetching".into());
        }
        let is_silent = |name: &&String| {
            **name != self.me && self.peers.get(*name).is_none_or(|peer| now.since(peer.at) > limits::SILENT_AFTER)
        };
        let up = seen.ring.members.iter().filter(|member| member.down_for.is_none()).map(|member| &member.name);
        up.filter(is_silent).min().map(|name| format!("{name} is up and has not told its load yet"))
    }

    /// Stops the next machine whose node has left the ring.
    fn next_stop(&self, now: Mono) -> Option<Effect> {
        let due = self.gone.values().find(|gone| gone.stop_at.is_some_and(|at| now >= at))?;
        // An earlier node's orderly leave says nothing about a successor of the same name.
        let is_orderly = self.gone.values().filter(|gone| gone.name == due.name).all(|gone| gone.is_orderly);
        Some(Effect::Stop { node: due.name.clone(), is_orderly })
    }

    fn next_step(&mut self, now: Mono, at: Timestamp, seen: &ClusterView) -> Option<Effect> {
        let rested = self.changed.map_or(Duration::ZERO, |changed| now.since(changed));
        let ring = RingView { rested, ..seen.ring.clone() };
        let Decision { change, why } = decide(&self.signals(seen), &ring, &self.policy);
        self.begun = self.begun.take().filter(|begun| begun.goes_on(now, &ring));
        if self.begun.is_none() {
            self.started.clear();
            self.begun = change.map(|change| PendingChange { change, reason: why.to_string(), since: now });
        }
        let Some(PendingChange { change, reason, .. }) = &self.begun else {
            self.say(None, why.to_string(), None);
            return self.next_clear(seen, &[]);
        };
        let (change, reason, problem) = (change.clone(), reason.clone(), self.report.problem.take());
        self.say(Some(change.to_string()), reason, problem);
        let missing: Vec<&String> = change.new_nodes().iter().filter(|node| !self.is_waiting(seen, node)).collect();
        if let Some(start) = self.next_start(now, at, &missing) {
            return Some(start);
        }
        let is_given_up =
            |node: &&String| self.started.get(*node).is_some_and(|start| start.is_refused || start.times > 1);
        let steps: Vec<Step> =
            change.steps().into_iter().filter(|step| !missing.iter().any(|node| step.adds(node))).collect();
        // New nodes that are up need not wait for one that cannot be started.
        if steps.is_empty() || !missing.iter().all(is_given_up) {
            return None;
        }
        if let Some(clear) = self.next_clear(seen, &steps) {
            return Some(clear);
        }
        if seen.planned.iter().any(|planned| !steps.contains(planned)) {
            let problem = "an operator's plan waits; next: kula plan show: what it is, to be committed; kula plan clear: drops it";
            self.report.problem = Some(problem.into());
            return None;
        }
        let may_ask = self.refused.is_none_or(|refused| now.since(refused) >= limits::RETRY);
        if !may_ask {
            return None;
        }
        self.planned.clone_from(&steps);
        Some(Effect::Commit { steps })
    }

    /// Starts the pods of members that do not answer, because the StatefulSet lacks them after it was scaled down or made
    /// anew. Gossip's verdict would not do: a node that hears no other declares none of them down.
    fn next_pod(&mut self, now: Mono, seen: &ClusterView) -> Option<Effect> {
        let acting_since = *self.acting_since.get_or_insert(now);
        let is_due = self.pods_checked.is_none_or(|checked| now.since(checked) >= limits::RETRY);
        if self.policy.provisioner != ProvisionerKind::Kubernetes || !is_due || self.pause.is_paused || seen.is_behind {
            return None;
        }
        let heard = |name: &String| self.peers.get(name).map_or(acting_since, |peer| peer.at.max(acting_since));
        let is_missed = |name: &&String| **name != self.me && now.since(heard(name)) >= limits::POD_MISSED_AFTER;
        let last = seen.in_ring.values().filter(is_missed).max_by_key(|name| numbered(name))?;
        self.pods_checked = Some(now);
        Some(Effect::Start { node: last.clone() })
    }

    /// Clears a leftover plan: this node made it and now wants another one, or other members have carried it out. An
    /// operator's plan is left alone.
    fn next_clear(&self, seen: &ClusterView, wanted: &[Step]) -> Option<Effect> {
        let is_left = |step: &Step| !wanted.contains(step) && (self.planned.contains(step) || step.is_done(seen));
        (!seen.planned.is_empty() && seen.planned.iter().all(is_left)).then_some(Effect::Clear)
    }

    /// Starts the next machine whose node is missing.
    fn next_start(&mut self, now: Mono, at: Timestamp, missing: &[&String]) -> Option<Effect> {
        for node in missing {
            match self.started.get(*node).copied() {
                None => {}
                Some(start) if start.is_refused && now.since(start.at) >= limits::RETRY => {}
                Some(start) if !start.is_refused && now.since(start.at) >= limits::COMES_WITHIN => {
                    let waited = limits::COMES_WITHIN.as_secs() / 60;
                    let problem = format!(
                        "the {} provisioner started {node}, and no node of this name came within {waited} min; next: read its log",
                        self.policy.provisioner.word()
                    );
                    self.tell(at, &problem);
                    self.report.problem = Some(cut(&problem));
                }
                Some(_) => continue,
            }
            return Some(Effect::Start { node: (*node).clone() });
        }
        None
    }

    /// The minutes of all members that are up.
    fn signals(&self, seen: &ClusterView) -> Signals {
        let minutes = |name: &String| match self.peers.get(name) {
            _ if *name == self.me => self.minutes.clone(),
            peer => peer.map_or_else(Vec::new, |peer| peer.minutes.clone()),
        };
        let up = seen.ring.members.iter().filter(|member| member.down_for.is_none());
        let node = |name: &String| NodeMinutes { node: name.clone(), minutes: minutes(name) };
        Signals { nodes: up.map(|member| node(&member.name)).collect() }
    }

    fn ended(&mut self, now: Mono, at: Timestamp, effect: Effect, outcome: Result<(), String>) {
        self.is_busy = false;
        let is_refused = outcome.is_err();
        let mut is_solved = true;
        let done = match effect {
            Effect::Start { node }
                if self.policy.provisioner == ProvisionerKind::Kubernetes
                    && self.in_ring.values().any(|member| *member == node) =>
            {
                format!("made sure that the StatefulSet has a pod for {node}, which is a member and does not answer")
            }
            Effect::Start { node } => {
                let times = self.started.get(&node).map_or(1, |start| start.times + 1);
                // A repeated start means that the last successful one did not bring the node.
                is_solved = times == 1;
                let done = format!("started the machine of {node}");
                self.started.insert(node, Started { at: now, is_refused, times });
                done
            }
            Effect::Stop { node, is_orderly } => {
                self.stopped(now, &node, is_refused);
                if is_orderly || !matches!(self.policy.provisioner, ProvisionerKind::Kubernetes) {
                    format!("stopped the machine of {node}, which has left")
                } else {
                    format!(
                        "stopped the machine of {node} and kept its volume claim: no orderly leave was seen; next: once its data is not needed, kubectl delete pvc data-{node}"
                    )
                }
            }
            Effect::Commit { steps } => {
                self.refused = is_refused.then_some(now);
                if !is_refused {
                    self.begun = None;
                    self.planned.clear();
                    // A leave with little data ends before the next look. It is committed only while all members are up.
                    let leaves = |name: &String| steps.contains(&Step::Leave { node: name.clone() });
                    self.handing_over
                        .extend(self.in_ring.iter().filter(|(_, name)| leaves(name)).map(|(id, _)| (*id, now)));
                }
                format!("committed: {}", steps.iter().map(Step::to_string).collect::<Vec<_>>().join(", "))
            }
            Effect::Clear => "dropped a plan that nobody wants any more".into(),
        };
        match outcome {
            Ok(()) => {
                self.tell(at, &done);
                self.report.problem.take_if(|_| is_solved);
            }
            Err(problem) => {
                self.tell(at, &problem);
                self.report.problem = Some(cut(&problem));
            }
        }
    }

    fn stopped(&mut self, now: Mono, node: &str, is_refused: bool) {
        for gone in self.gone.values_mut().filter(|gone| gone.name == node) {
            gone.stops += 1;
            let is_over = !is_refused || gone.stops >= limits::STOPS_MAX;
            gone.stop_at = (!is_over).then(|| now.after(limits::RETRY));
        }
    }

    /// Adds an event to the report. A repeated event is listed once.
    fn tell(&mut self, at: Timestamp, what: &str) {
        let (what, events) = (cut(what), &mut self.report.events);
        if events.last().is_none_or(|last| last.what != what) {
            events.push(ReportedEvent { at, what });
            let surplus = events.len().saturating_sub(limits::EVENTS_MAX);
            events.drain(..surplus);
        }
    }

    fn say(&mut self, change: Option<String>, reason: String, problem: Option<String>) {
        let Report { change: shown, reason: because, problem: held_up, .. } = &mut self.report;
        (*shown, *because, *held_up) = (change.map(|change| cut(&change)), cut(&reason), problem);
    }
}

impl PendingChange {
    /// Whether the change's machines are still awaited, regardless of the load meanwhile.
    fn goes_on(&self, now: Mono, ring: &RingView) -> bool {
        let member = |name: &String| ring.all_members().find(|member| member.name == *name);
        let is_asked_for = match &self.change {
            Change::Add { nodes } => !ring.is_moving && !nodes.iter().any(|node| member(node).is_some()),
            Change::Replace { node, .. } => {
                ring.can_replace() && member(node).is_some_and(|member| member.down_for.is_some())
            }
            // Nothing is awaited: the next look decides anew.
            Change::Remove { .. } => false,
        };
        is_asked_for && now.since(self.since) < limits::CARRY_ON
    }
}

impl Change {
    fn new_nodes(&self) -> &[String] {
        match self {
            Change::Add { nodes } => nodes,
            Change::Remove { .. } => &[],
            Change::Replace { by, .. } => std::slice::from_ref(by),
        }
    }

    fn steps(&self) -> Vec<Step> {
        match self.clone() {
            Change::Add { nodes } => nodes.into_iter().map(|node| Step::Join { node }).collect(),
            Change::Remove { node } => vec![Step::Leave { node }],
            Change::Replace { node, by } => vec![Step::Replace { node, by }],
        }
    }
}

impl Step {
    fn adds(&self, name: &str) -> bool {
        match self {
            Step::Join { node } | Step::Replace { by: node, .. } => node == name,
            Step::Leave { .. } | Step::Other => false,
        }
    }

    fn is_done(&self, seen: &ClusterView) -> bool {
        let is_member = |name: &String| seen.in_ring.values().any(|member| member == name);
        match self {
            Step::Join { node } | Step::Replace { by: node, .. } => is_member(node),
            Step::Leave { node } => !is_member(node),
            Step::Other => false,
        }
    }
}

impl std::fmt::Display for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Step::Join { node } => write!(f, "{node} joins"),
            Step::Leave { node } => write!(f, "{node} leaves"),
            Step::Replace { node, by } => write!(f, "{by} takes the place of {node}"),
            Step::Other => f.write_str("another change"),
        }
    }
}

fn cut(text: &str) -> String {
    text[..text.floor_char_boundary(limits::TEXT_BYTES_MAX)].to_owned()
}

#[cfg(test)]
#[path = "machine_tests.rs"]
mod tests;
