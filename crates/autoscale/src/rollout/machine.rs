//! Chooses the pods that a rollout restarts next. Pure.
//!
//! The machine remembers only since when nothing has changed, so a successor is as safe and merely waits longer.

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
    Given { ok: bool, idle: bool, why: String },
    Missing { why: String },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step<'a> {
    Done,
    Wait(String),
    /// The caller adds the answer for this pod, looks at the pods again, and repeats the step.
    Ask(&'a Pod),
    Restart(&'a Pod),
}

pub struct Machine {
    pause: Duration,
    /// By pod: its uid, whether it terminates, and whether it is updated and ready.
    progress: Vec<(String, bool, bool)>,
    changed: Duration,
}

impl Machine {
    /// A running node is restarted only after the rollout has stood still for `pause`.
    pub fn new(pause: Duration) -> Machine {
        Machine { pause, progress: Vec::new(), changed: Duration::ZERO }
    }

    /// `answers` has the answers since the last step that was no `Ask`, by the pods' names.
    pub fn step<'a>(&mut self, now: Duration, pods: &'a Pods, answers: &BTreeMap<String, Answer>) -> Step<'a> {
        // Probes of outdated pods are left out, because the update may be the cure for their flapping.
        let of_pod = |pod: &Pod| (pod.uid.clone(), pod.state == State::Terminating, pod.is_finished());
        let progress = Vec::from_iter(pods.all.iter().map(of_pod));
        if progress != self.progress {
            (self.progress, self.changed) = (progress, now);
        }
        let outdated = |state| pods.all.iter().filter(move |pod| pod.is_outdated && pod.state == state);
        if let Some(down) = outdated(State::Down).next() {
            return Step::Restart(down);
        }
        if pods.all.iter().all(|pod| !pod.is_outdated) {
            return Step::Done;
        }
        let awaited = pods.awaited();
        if now.saturating_sub(self.changed) < self.pause {
            return Step::Wait(awaited.unwrap_or_else(|| "the pause before a restart has not passed".into()));
        }
        let is_any_ready = pods.all.iter().any(|pod| pod.state == State::Ready);
        let mut obstacle = None;
        // Every pod is tried, because a node with a fault is the only one that its partners can spare.
        for pod in outdated(State::Unready).chain(outdated(State::Ready).filter(|_| awaited.is_none())) {
            let (may_stop, why) = match answers.get(&pod.name) {
                None => return Step::Ask(pod),
                Some(Answer::Given { ok, idle, why }) => {
                    ((*ok && awaited.is_none()) || (*idle && pod.state == State::Unready), why)
                }
                Some(Answer::Missing { why }) => (!is_any_ready, why),
            };
            if may_stop {
                return Step::Restart(pod);
            }
            obstacle.get_or_insert_with(|| format!("{} cannot stop: {why}", pod.name));
        }
        Step::Wait(awaited.or(obstacle).unwrap_or_default())
    }
}

impl Pod {
    fn is_finished(&self) -> bool {
        !self.is_outdated && self.state == State::Ready
    }
}

impl Pods {
    /// The reason why the earlier restarts are not over.
    fn awaited(&self) -> Option<String> {
        let of_pod = |pod: &Pod| match pod.state {
            State::Terminating => Some(format!("{} is terminating", pod.name)),
            State::Down | State::Unready if !pod.is_outdated => Some(format!("{} does not serve yet", pod.name)),
            State::Down | State::Unready | State::Ready => None,
        };
        let count = self.all.len();
        let unequal = || (count != self.replicas).then(|| format!("there are {count} pods, not {}", self.replicas));
        self.all.iter().find_map(of_pod).or_else(unequal)
    }
}
