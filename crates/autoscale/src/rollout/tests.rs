//! Rollouts in a model of Kubernetes, with bad templates, rollbacks, crashes and probes that fail on working nodes.

use super::{Answer, Machine, Pod, Pods, State, Step};
use proptest::prelude::*;
use std::{collections::BTreeMap, time::Duration};

const PAUSE: u64 = 4;
/// Nodes of these two templates never work.
const CRASHES: usize = 2;
const HANGS: usize = 3;
/// A good template that no history uses.
const CURE: usize = 4;

struct Node {
    created: u64,
    template: usize,
    state: State,
    /// Whether the node answers as a replica, whatever its probe says.
    works: bool,
    ready_since: u64,
    last_ready: u64,
}

/// Every node holds every range.
struct Model {
    now: u64,
    template: usize,
    nodes: Vec<Node>,
    machine: Machine,
    /// The time of one look at which all probes and questions time out.
    stall: u64,
}

fn machine() -> Machine {
    Machine::new(Duration::from_secs(PAUSE))
}

impl Model {
    fn new(count: usize, template: usize) -> Model {
        let node = |_| Node { created: 0, template, state: State::Down, works: false, ready_since: 0, last_ready: 0 };
        let mut model = Model { now: 0, template, nodes: (0..count).map(node).collect(), machine: machine(), stall: 0 };
        (0..count).for_each(|at| model.kubelet(at));
        model
    }

    fn kubelet(&mut self, at: usize) {
        let (node, now) = (&mut self.nodes[at], self.now);
        match (node.state, node.template) {
            (State::Terminating, _) => (node.state, node.template, node.created) = (State::Down, self.template, now),
            (State::Down, HANGS) => node.state = State::Unready,
            (State::Down, CRASHES) | (State::Ready | State::Unready, _) => {}
            (State::Down, _) => (node.state, node.works, node.ready_since) = (State::Ready, true, now),
        }
    }

    fn happen(&mut self, event: u8, number: usize) {
        let at = number % self.nodes.len();
        let node = &mut self.nodes[at];
        match (event, node.state) {
            (0, _) => self.template = number % CURE,
            (1, _) => self.machine = machine(),
            (2, State::Ready) => (node.state, node.works) = (State::Down, false),
            (3, State::Ready) => (node.state, node.works) = (State::Unready, false),
            (4, State::Ready) => node.state = State::Unready,
            (5, _) => (node.state, node.works) = (State::Terminating, false),
            (6..=9, _) if self.stall < self.now => self.stall = self.now + 1,
            _ => self.kubelet(at),
        }
    }

    fn has_quorum(&self, without: Option<usize>) -> bool {
        let working = self.nodes.iter().enumerate().filter(|(at, node)| node.works && Some(*at) != without);
        2 * working.count() > self.nodes.len()
    }

    fn answer(&self, at: usize) -> Answer {
        if self.stall == self.now || self.nodes.iter().all(|node| !node.works) {
            return Answer::Missing { why: String::new() };
        }
        let idle = !self.nodes[at].works || !self.has_quorum(None);
        Answer::Given { ok: self.has_quorum(Some(at)), idle, why: String::new() }
    }

    fn look(&mut self) {
        self.now += 1;
        self.nodes.iter_mut().filter(|node| node.state == State::Ready).for_each(|node| node.last_ready = self.now);
        let pod = |(at, node): (usize, &Node)| Pod {
            name: at.to_string(),
            uid: format!("{at}/{}", node.created),
            state: if self.stall == self.now && node.state == State::Ready { State::Unready } else { node.state },
            is_outdated: node.template != self.template,
        };
        let pods = Pods { replicas: self.nodes.len(), all: self.nodes.iter().enumerate().map(pod).collect() };
        let mut answers = BTreeMap::new();
        loop {
            match self.machine.step(Duration::from_secs(self.now), &pods, &answers) {
                Step::Ask(pod) => drop(answers.insert(pod.name.clone(), self.answer(pod.name.parse().unwrap()))),
                Step::Restart(pod) => return self.restart(pod.name.parse().unwrap()),
                Step::Done | Step::Wait(_) => break,
            }
        }
        let stays_down = |node: &&Node| node.state == State::Down && node.last_ready + PAUSE <= self.now;
        assert!(
            self.nodes.iter().filter(stays_down).all(|node| node.template == self.template),
            "a pod that is down waits"
        );
    }

    fn restart(&mut self, at: usize) {
        assert_ne!(self.nodes[at].template, self.template);
        if self.nodes[at].works && self.has_quorum(None) {
            assert!(self.has_quorum(Some(at)), "the restart takes the quorum");
            for node in &self.nodes {
                let has_served = node.state == State::Ready && node.ready_since + PAUSE <= self.now;
                assert!(node.state != State::Terminating && (node.template != self.template || has_served));
            }
        }
        (self.nodes[at].state, self.nodes[at].works) = (State::Terminating, false);
    }
}

proptest! {
    #[test]
    fn no_restart_takes_a_quorum_and_a_good_template_reaches_all_pods(
        count in 3..8_usize,
        first in 0..CURE,
        history in prop::collection::vec((0..40_u8, 0..420_usize), 0..150),
    ) {
        let mut model = Model::new(count, first);
        for (event, number) in history {
            model.happen(event, number);
            model.look();
        }
        model.template = CURE;
        for _ in 0..150 {
            (0..count).for_each(|at| model.kubelet(at));
            model.look();
        }
        prop_assert!(model.nodes.iter().all(|node| node.template == CURE && node.state == State::Ready));
    }
}

#[test]
fn a_cluster_that_serves_is_left_alone_without_an_answer_or_while_a_pod_is_missing() {
    let pod = |name: &str, state| Pod { name: name.into(), uid: name.into(), state, is_outdated: true };
    let given = Answer::Given { ok: true, idle: false, why: String::new() };
    for (replicas, answer) in [(2, Answer::Missing { why: String::new() }), (3, given)] {
        let pods = Pods { replicas, all: vec![pod("a", State::Unready), pod("b", State::Ready)] };
        let answers = BTreeMap::from([("a".into(), answer.clone()), ("b".into(), answer)]);
        assert!(matches!(Machine::new(Duration::ZERO).step(Duration::ZERO, &pods, &answers), Step::Wait(_)));
    }
}

/// An updated pod that is down, and an outdated one.
fn beside_failed_update(state: State) -> Pods {
    let pod = |name: &str, state| Pod { name: name.into(), uid: name.into(), state, is_outdated: name == "old" };
    Pods { replicas: 2, all: vec![pod("new", State::Down), pod("old", state)] }
}

#[test]
fn only_a_member_is_awaited() {
    let (pods, yes) = (beside_failed_update(State::Ready), Answer::Given { ok: true, idle: false, why: String::new() });
    let restarts = [Answer::NoMember, yes.clone()].map(|answer| {
        let answers = BTreeMap::from([("new".into(), answer), ("old".into(), yes.clone())]);
        Machine::new(Duration::ZERO).step(Duration::ZERO, &pods, &answers) == Step::Restart(&pods.all[1])
    });
    assert_eq!(restarts, [true, false]);
}

#[test]
fn one_crash_does_not_spread_a_bad_template() {
    let mut machine = machine();
    let restarts = [(0, State::Ready), (1, State::Down), (PAUSE, State::Down)].map(|(now, state)| {
        let pods = beside_failed_update(state);
        matches!(machine.step(Duration::from_secs(now), &pods, &BTreeMap::new()), Step::Restart(_))
    });
    assert_eq!(restarts, [false, false, true]);
}
