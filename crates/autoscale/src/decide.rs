//! Decides which change of nodes the load needs, if any. Pure: the same minutes, ring and policy give the same
//! decision.
//!
//! Noise around a target changes nothing. A cluster grows when the median minute is above a target, far enough that a
//! load 20 % higher stays below the target. The cluster shrinks when one node fewer would leave every load at half of
//! its target at most. The gap between the two thresholds is wider than noise of 20 % (`limits::AIM`,
//! `limits::SHRINK_BELOW`).

use crate::{AutoscaleConfig, ProvisionerKind, limits};
use kula_types::span;
use serde::{Deserialize, Serialize};
use std::{fmt, time::Duration};

/// The load of one node in one minute.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Minute {
    /// Requests answered in a second.
    pub operations: f64,
    /// Share of the cores that the process kept busy, 0 to 1.
    pub cpu: f64,
    /// 99th percentile of the time that requests took, in µs; 0 without any.
    pub p99_us: f64,
    /// Share of the disk that data fills, 0 to 1: data divided by the sum of data and free space.
    pub disk: f64,
}

/// The last minutes of a node, the latest last.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct NodeMinutes {
    pub node: String,
    pub minutes: Vec<Minute>,
}

/// The measurements of the members that are up.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Signals {
    pub nodes: Vec<NodeMinutes>,
}

/// A member of the ring.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    pub name: String,
    /// Time for which the member has been down; `None` while it is up.
    pub down_for: Option<Duration>,
}

/// The ring, as far as a decision depends on it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RingView {
    /// The members that stay and own data.
    pub members: Vec<Member>,
    /// The members that leave or have weight 0. One that was given up does not count as down, because nothing waits for it.
    pub uncounted: Vec<Member>,
    /// Highest replication factor of all keyspaces.
    pub copies: u32,
    pub datacentres: usize,
    /// Whether data is being moved to new owners.
    pub is_moving: bool,
    /// Whether a member can be replaced while a transfer is under way.
    pub replaces_while_moving: bool,
    /// Time since the members changed last.
    pub rested: Duration,
}

impl RingView {
    pub(crate) fn all_members(&self) -> impl Iterator<Item = &Member> + Clone {
        self.members.iter().chain(&self.uncounted)
    }

    pub(crate) fn can_replace(&self) -> bool {
        !self.is_moving || self.replaces_while_moving
    }
}

/// A change of the cluster's nodes. New nodes have names that follow from the ring.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Change {
    Add { nodes: Vec<String> },
    Remove { node: String },
    Replace { node: String, by: String },
}

/// A change or none, and the reason.
#[derive(Clone, Debug, PartialEq)]
pub struct Decision {
    pub change: Option<Change>,
    pub why: DecisionReason,
}

/// The reason of a decision; its text is a sentence for the operator.
#[derive(Clone, Debug, PartialEq)]
pub enum DecisionReason {
    NoRing,
    SeveralDatacentres {
        datacentres: usize,
    },
    Moving,
    /// A node is down, and is not replaced yet.
    Down {
        node: String,
        down_for: Duration,
        replaced_after: Duration,
    },
    /// Kubernetes starts a pod of the same name again, and can remove none but the last.
    StartsAgainItself {
        node: String,
        down_for: Duration,
    },
    MostAreDown {
        down: usize,
        members: usize,
    },
    Lost {
        node: String,
        down_for: Duration,
    },
    TooFew {
        members: usize,
        min: usize,
    },
    TooMany {
        members: usize,
        max: usize,
    },
    Rests {
        rested: Duration,
        rest: Duration,
    },
    NoTargets,
    TooFewMinutes {
        minutes: usize,
        window: usize,
    },
    Above {
        load: Load,
    },
    AboveAtMost {
        load: Load,
        max: usize,
    },
    /// The load that forbids to remove a node.
    Fits {
        load: Load,
    },
    /// The highest load would still be far below its target with one node fewer.
    Idle {
        load: Load,
    },
    IdleAtLeast {
        load: Load,
        min: usize,
    },
}

/// A load with its target, as the median of the window.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Load {
    pub kind: LoadKind,
    pub value: f64,
    pub target: f64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoadKind {
    Operations,
    Cpu,
    Disk,
    P99,
}

/// Decides on the next change.
pub fn decide(signals: &Signals, ring: &RingView, policy: &AutoscaleConfig) -> Decision {
    let members = ring.members.len();
    let none = |why| Decision { change: None, why };
    match ring {
        RingView { members, .. } if members.is_empty() => return none(DecisionReason::NoRing),
        RingView { datacentres, .. } if *datacentres > 1 => {
            return none(DecisionReason::SeveralDatacentres { datacentres: *datacentres });
        }
        _ => {}
    }
    if let Some(decision) = replacement(ring, policy).filter(|_| ring.can_replace()) {
        return decision;
    }
    if ring.is_moving {
        return none(DecisionReason::Moving);
    }
    let (min, max) = bounds(ring, policy);
    if members < min {
        let change = Change::Add { nodes: new_names(ring, min - members) };
        return Decision { change: Some(change), why: DecisionReason::TooFew { members, min } };
    }
    if members > max {
        return Decision { change: last_member(ring), why: DecisionReason::TooMany { members, max } };
    }
    if ring.rested < policy.rest {
        return none(DecisionReason::Rests { rested: ring.rested, rest: policy.rest });
    }
    let (minutes, window) = (together(signals, members), policy.window_minutes());
    if minutes.len() < window {
        return none(DecisionReason::TooFewMinutes { minutes: minutes.len(), window });
    }
    let loads = loads(&minutes[minutes.len() - window..], policy);
    by_load(&loads, ring, min, max)
}

/// Fewest and most nodes. Each copy of a key needs a node of its own, whatever the policy says.
fn bounds(ring: &RingView, policy: &AutoscaleConfig) -> (usize, usize) {
    let whole = |count: u32| usize::try_from(count).unwrap_or(usize::MAX).min(kula_placement::limits::MEMBERS_MAX);
    let min = whole(policy.min_nodes.max(ring.copies));
    (min, whole(policy.max_nodes).max(min))
}

/// The decision about the member that has been down longest; `None` if all are up.
fn replacement(ring: &RingView, policy: &AutoscaleConfig) -> Option<Decision> {
    let down = ring.all_members().filter_map(|member| Some((member.down_for?, member)));
    let count = ring.members.iter().filter(|member| member.down_for.is_some()).count();
    let (down_for, member) = down.max_by(|(a, one), (b, other)| a.cmp(b).then_with(|| other.name.cmp(&one.name)))?;
    let node = member.name.clone();
    let none = |why| Some(Decision { change: None, why });
    if count * 2 >= ring.members.len() {
        return none(DecisionReason::MostAreDown { down: count, members: ring.members.len() });
    }
    if policy.provisioner == ProvisionerKind::Kubernetes {
        return none(DecisionReason::StartsAgainItself { node, down_for });
    }
    if down_for < policy.replace_after {
        return none(DecisionReason::Down { node, down_for, replaced_after: policy.replace_after });
    }
    let by = new_names(ring, 1).remove(0);
    Some(Decision {
        change: Some(Change::Replace { node: node.clone(), by }),
        why: DecisionReason::Lost { node, down_for },
    })
}

/// The minutes of the whole cluster that all members have measured, the latest last.
fn together(signals: &Signals, members: usize) -> Vec<Minute> {
    let shortest = signals.nodes.iter().map(|node| node.minutes.len()).min().unwrap_or(0);
    if signals.nodes.len() < members {
        return Vec::new();
    }
    let of_all = |ago: usize| signals.nodes.iter().map(move |node| node.minutes[node.minutes.len() - ago]);
    let mean = |ago: usize, value: fn(Minute) -> f64| of_all(ago).map(value).sum::<f64>() / members as f64;
    let minute = |ago: usize| Minute {
        operations: mean(ago, |minute| minute.operations),
        cpu: mean(ago, |minute| minute.cpu),
        // One node with a bad disk or network is no reason to grow.
        p99_us: median(of_all(ago).map(|minute| minute.p99_us)),
        // The fullest node refuses writes first.
        disk: of_all(ago).map(|minute| minute.disk).fold(0.0, f64::max),
    };
    (1..=shortest).rev().map(minute).collect()
}

/// The median; of two middle values the lower one, so that a load must last for more than half of the time.
fn median(values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len().saturating_sub(1) / 2).copied().unwrap_or(0.0)
}

/// The median loads that have a target.
fn loads(minutes: &[Minute], policy: &AutoscaleConfig) -> Vec<Load> {
    let targets = &policy.targets;
    let of =
        |kind, target: f64, value: fn(&Minute) -> f64| Load { kind, value: median(minutes.iter().map(value)), target };
    let all = [
        of(LoadKind::Operations, f64::from(targets.operations), |minute| minute.operations),
        of(LoadKind::Cpu, targets.cpu.part(), |minute| minute.cpu),
        of(LoadKind::Disk, targets.disk.part(), |minute| minute.disk),
        of(LoadKind::P99, targets.p99.as_secs_f64() * 1e6, |minute| minute.p99_us),
    ];
    all.into_iter().filter(|load| load.target > 0.0).collect()
}

fn by_load(loads: &[Load], ring: &RingView, min: usize, max: usize) -> Decision {
    let members = ring.members.len();
    let none = |why| Decision { change: None, why };
    let highest = |than: fn(&Load, usize) -> f64| {
        loads.iter().copied().max_by(|a, b| than(a, members).total_cmp(&than(b, members)))
    };
    let Some(load) = highest(|load, _| load.pressure()) else { return none(DecisionReason::NoTargets) };
    if load.pressure() > 1.0 {
        if members >= max {
            return none(DecisionReason::AboveAtMost { load, max });
        }
        let wanted = loads.iter().map(|load| load.nodes_wanted(members)).max().unwrap_or(members);
        let more = wanted.clamp(members + 1, max) - members;
        return Decision {
            change: Some(Change::Add { nodes: new_names(ring, more) }),
            why: DecisionReason::Above { load },
        };
    }
    let Some(load) = highest(Load::with_one_fewer) else { return none(DecisionReason::NoTargets) };
    if load.with_one_fewer(members) > limits::SHRINK_BELOW {
        return none(DecisionReason::Fits { load });
    }
    if members <= min {
        return none(DecisionReason::IdleAtLeast { load, min });
    }
    Decision { change: last_member(ring), why: DecisionReason::Idle { load } }
}

impl Load {
    /// The load divided by its target. Above 1 the cluster must grow.
    fn pressure(&self) -> f64 {
        let over = if self.kind == LoadKind::P99 { limits::P99_OVER } else { 1.0 };
        self.value / (self.target * over)
    }

    /// The load as a part of its target if one of `members` were gone.
    fn with_one_fewer(&self, members: usize) -> f64 {
        let part = self.value / self.target;
        match self.kind {
            // The effect of fewer nodes on latency is unknown.
            LoadKind::P99 => part,
            LoadKind::Operations | LoadKind::Cpu | LoadKind::Disk if members < 2 => f64::INFINITY,
            LoadKind::Operations | LoadKind::Cpu | LoadKind::Disk => part * members as f64 / (members - 1) as f64,
        }
    }

    /// Number of nodes among which the load is `limits::AIM` of its target.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "casts from f64 saturate")]
    fn nodes_wanted(&self, members: usize) -> usize {
        match self.kind {
            LoadKind::P99 if self.pressure() > 1.0 => members + 1,
            LoadKind::P99 => members,
            LoadKind::Operations | LoadKind::Cpu | LoadKind::Disk => {
                (self.value / self.target * members as f64 / limits::AIM).ceil() as usize
            }
        }
    }
}

/// The member with the highest number: the one that was added last, and the only one that a StatefulSet can remove.
fn last_member(ring: &RingView) -> Option<Change> {
    let last = ring.members.iter().map(|member| member.name.as_str()).max_by_key(|name| numbered(name));
    last.map(|node| Change::Remove { node: node.into() })
}

/// Names of new nodes, which continue the members' numbering. The names depend on the ring alone.
fn new_names(ring: &RingView, count: usize) -> Vec<String> {
    let names = ring.all_members().map(|member| numbered(&member.name));
    let last = names.max().unwrap_or(Numbered { number: 0, stem: "n" });
    (1..=count as u64).map(|more| format!("{}{}", last.stem, last.number.saturating_add(more))).collect()
}

/// A name such as `n4` or `kula-4`, ordered by its number.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Numbered<'a> {
    /// The number at the end of the name; 0 if there is none.
    number: u64,
    stem: &'a str,
}

pub(crate) fn numbered(name: &str) -> Numbered<'_> {
    let stem = name.trim_end_matches(|letter: char| letter.is_ascii_digit());
    Numbered { number: name[stem.len()..].parse().unwrap_or(0), stem }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Change::Add { nodes } => write!(f, "add {}", nodes.join(", ")),
            Change::Remove { node } => write!(f, "remove {node}"),
            Change::Replace { node, by } => write!(f, "replace {node} by {by}"),
        }
    }
}

impl fmt::Display for Load {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Load { kind, value, target } = self;
        match kind {
            LoadKind::Operations => write!(f, "a node answers {value:.0} requests/s (target {target:.0})"),
            LoadKind::Cpu => write!(f, "a node's cores are {:.0}% busy (target {:.0}%)", value * 100.0, target * 100.0),
            LoadKind::Disk => write!(f, "the fullest disk is at {:.0}% (target {:.0}%)", value * 100.0, target * 100.0),
            LoadKind::P99 => write!(f, "the p99 is {:.1} ms (target {:.1} ms)", value / 1e3, target / 1e3),
        }
    }
}

impl fmt::Display for DecisionReason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            DecisionReason::NoRing => f.write_str("this node has no ring yet"),
            DecisionReason::SeveralDatacentres { datacentres } => {
                write!(f, "the ring has {datacentres} data centres, and only the size of a single one is decided")
            }
            DecisionReason::Moving => {
                f.write_str("data is being moved to new owners: the next change waits for its end")
            }
            DecisionReason::Down { node, down_for, replaced_after } => {
                write!(
                    f,
                    "{node} is down for {}: it is replaced after {}",
                    span::text(*down_for),
                    span::text(*replaced_after)
                )
            }
            DecisionReason::StartsAgainItself { node, down_for } => {
                write!(
                    f,
                    "{node} is down for {}: Kubernetes starts it again, nobody takes its place",
                    span::text(*down_for)
                )
            }
            DecisionReason::MostAreDown { down, members } => {
                write!(f, "{down} of {members} members are down: too few are left to change the ring")
            }
            DecisionReason::Lost { node, down_for } => write!(f, "{node} is down for {}", span::text(*down_for)),
            DecisionReason::TooFew { members, min } => {
                write!(f, "there are {members} nodes, and at least {min} are needed")
            }
            DecisionReason::TooMany { members, max } => {
                write!(f, "there are {members} nodes, and at most {max} are allowed")
            }
            DecisionReason::Rests { rested, rest } if *rested < limits::MINUTE => {
                write!(f, "the nodes have just changed: the next change of size comes after {}", span::text(*rest))
            }
            DecisionReason::Rests { rested, rest } => {
                write!(
                    f,
                    "the nodes changed {} ago: the next change of size comes after {}",
                    span::text(*rested),
                    span::text(*rest)
                )
            }
            DecisionReason::NoTargets => f.write_str("no target is set"),
            DecisionReason::TooFewMinutes { minutes, window } => {
                write!(f, "{minutes} of the {window} minutes that a decision needs are measured at all nodes")
            }
            DecisionReason::Above { load } => write!(f, "{load}"),
            DecisionReason::AboveAtMost { load, max } => {
                write!(f, "{load}, and there are {max} nodes, the most allowed")
            }
            DecisionReason::Fits { load } => write!(f, "the size fits: {load}"),
            DecisionReason::Idle { load } => write!(f, "one node fewer is enough: {load}"),
            DecisionReason::IdleAtLeast { load, min } => {
                write!(f, "{load}, and there are {min} nodes, the fewest allowed")
            }
        }
    }
}

#[cfg(test)]
#[path = "decide_tests.rs"]
mod tests;
