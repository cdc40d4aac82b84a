//! Chooses the pods that a rollout restarts next. Pure.
//!
//! The machine remembers only times, so a successor needs no stored state and begins with a pause.

use std::{collections::BTreeMap, time::Duration};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// No node runs: the pod is pending, or its container has ended.
    Down,
    /// The node fails its readiness probe. Other nodes may still depend on its replicas.
    Unready,
    Ready,
    Terminating,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Pod {
    pub name: String,
    pub uid: String,
    pub state: State,
    pub is_outdated: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Pods {
    /// The number of pods that should exist.
    pub replicas: usize,
    /// The pods in the order of their restarts.
    pub all: Vec<Pod>,
}

/// The cluster's judgement of one pod's stop.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    Given {
        ok: bool,
        idle: bool,
        why: String,
    },
    /// The pod has not joined, or has left, so nothing waits for it.
    NoMember,
    Missing {
        why: String,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<'a> {
    Done,
    Wait(String),
    /// The caller adds the answer for this pod, looks at the pods again, and repeats the step.
    Ask(&'a Pod),
    Restart(&'a Pod),
}

#[derive(Default)]
pub struct Machine {
    pause: Duration,
    /// By pod: its uid, whether it is outdated, and whether it is awaited.
    progress: Vec<(String, bool, bool)>,
    changed: Duration,
    /// By uid: the last time at which the pod was ready.
    last_ready: BTreeMap<String, Duration>,
    /// By uid: the time since which an unready pod has been in no quorum. One such answer may come from a short stall.
    idle_since: BTreeMap<String, Duration>,
}

impl Machine {
    /// A running node is restarted only after the rollout has stood still for `pause`.
    pub fn new(pause: Duration) -> Machine {
        Machine { pause, ..Machine::default() }
    }

    /// `answers` has the answers since the last step that was no `Ask`, by the pods' names.
    pub fn step<'a>(&mut self, now: Duration, pods: &'a Pods, answers: &BTreeMap<String, Answer>) -> Step<'a> {
        self.observe(now, pods, answers);
        let has_lasted = |since: &Duration| now.saturating_sub(*since) >= self.pause;
        let outdated = |state| pods.all.iter().filter(move |pod| pod.is_outdated && pod.state == state);
        // While the update may be bad, a node that has just crashed gets time to return with its old template.
        let is_doubtful = pods.all.iter().any(Pod::is_awaited);
        let stays_down = |pod: &&Pod| !is_doubtful || self.last_ready.get(&pod.uid).is_none_or(has_lasted);
        if let Some(down) = outdated(State::Down).find(stays_down) {
            return Step::Restart(down);
        }
        if pods.all.iter().all(|pod| !pod.is_outdated) {
            return Step::Done;
        }
        let awaited = pods.all.iter().find(|pod| pod.is_awaited() && answers.get(&pod.name) != Some(&Answer::NoMember));
        let unfinished = pods.unfinished(awaited);
        if !has_lasted(&self.changed) {
            return Step::Wait(unfinished.unwrap_or_else(|| "the pause before a restart has not passed".into()));
        }
        if let Some(pod) = awaited.filter(|pod| !answers.contains_key(&pod.name)) {
            return Step::Ask(pod);
        }
        let mut obstacle = None;
        // Every pod is tried, because a node with a fault is the only one that its partners can spare.
        for pod in outdated(State::Unready).chain(outdated(State::Ready).filter(|_| unfinished.is_none())) {
            let Some(answer) = answers.get(&pod.name) else { return Step::Ask(pod) };
            let is_spare = unfinished.is_none() && matches!(answer, Answer::Given { ok: true, .. });
            if is_spare || self.idle_since.get(&pod.uid).is_some_and(has_lasted) {
                return Step::Restart(pod);
            }
            obstacle.get_or_insert_with(|| format!("{} cannot stop: {}", pod.name, answer.why()));
        }
        Step::Wait(unfinished.or(obstacle).unwrap_or_else(|| "a node that has just crashed may return".into()))
    }

    fn observe(&mut self, now: Duration, pods: &Pods, answers: &BTreeMap<String, Answer>) {
        // Probes of outdated pods are left out, because the update may be the cure for their flapping.
        let of_pod = |pod: &Pod| (pod.uid.clone(), pod.is_outdated, pod.is_awaited());
        let progress = Vec::from_iter(pods.all.iter().map(of_pod));
        if progress != self.progress {
            (self.progress, self.changed) = (progress, now);
            self.last_ready.retain(|uid, _| pods.all.iter().any(|pod| pod.uid == *uid));
            self.idle_since.clear();
        }
        let is_any_ready = pods.all.iter().any(|pod| pod.state == State::Ready);
        for pod in &pods.all {
            if pod.state == State::Ready {
                self.last_ready.insert(pod.uid.clone(), now);
            }
            let is_idle = match answers.get(&pod.name) {
                _ if pod.state != State::Unready => false,
                None => continue,
                Some(Answer::Given { idle, .. }) => *idle,
                Some(Answer::NoMember) => true,
                Some(Answer::Missing { .. }) => !is_any_ready,
            };
            if is_idle {
                self.idle_since.entry(pod.uid.clone()).or_insert(now);
            } else {
                self.idle_since.remove(&pod.uid);
            }
        }
    }
}

impl Answer {
    pub fn why(&self) -> &str {
        match self {
            Answer::Given { why, .. } | Answer::Missing { why } => why,
            Answer::NoMember => "the cluster has no member of this name",
        }
    }
}

impl Pod {
    /// Whether the pod's restart has begun and is not over.
    fn is_awaited(&self) -> bool {
        self.state == State::Terminating || (!self.is_outdated && self.state != State::Ready)
    }
}

impl Pods {
    /// The reason why the earlier restarts are not over.
    fn unfinished(&self, awaited: Option<&Pod>) -> Option<String> {
        let count = self.all.len();
        match awaited {
            Some(pod) if pod.state == State::Terminating => Some(format!("{} is terminating", pod.name)),
            Some(pod) => Some(format!("{} does not serve yet", pod.name)),
            None => (count < self.replicas).then(|| format!("only {count} of {} pods exist", self.replicas)),
        }
    }
}
