//! Stories of machines beside one model of a ring: members that decide at once, die during a change, or have a
//! provisioner that lies.

use super::*;
use crate::{Member, ProvisionerKind};
use proptest::prelude::*;
use std::collections::BTreeSet;

/// The steps of `Effect::Commit` at the ring. Other nodes' steps may come between them.
#[derive(Clone)]
enum RingStep {
    Stage(Step),
    Commit { steps: Vec<Step>, version: Option<u64> },
}

/// A member that runs its machine.
struct Node {
    name: String,
    machine: Machine,
    is_dead: bool,
    pending: Vec<RingStep>,
}

/// A ring, machines, and a provisioner that may fail or lie.
struct World {
    policy: AutoscaleConfig,
    now: Duration,
    nodes: Vec<Node>,
    version: u64,
    in_ring: BTreeMap<NodeId, String>,
    leaving: BTreeSet<String>,
    staged: Vec<Step>,
    moving_until: Option<Duration>,
    transfers: usize,
    /// Machines that run, with the time at which their nodes come.
    machines: BTreeMap<String, Duration>,
    dead_since: BTreeMap<String, Duration>,
    /// The provisioner's answer to a start.
    start: fn(&str) -> Result<bool, String>,
    stops: Vec<String>,
}

fn id_of(name: &str) -> NodeId {
    let number: u128 = name.trim_start_matches('n').parse().unwrap();
    NodeId(format!("00000000-0000-0000-0000-{number:012}").parse().unwrap())
}

impl World {
    fn new(members: usize, policy: &AutoscaleConfig) -> World {
        let names: Vec<String> = (1..=members).map(|number| format!("n{number}")).collect();
        let node = |name: &String| Node {
            name: name.clone(),
            machine: Machine::new(name.clone(), policy.clone()),
            is_dead: false,
            pending: Vec::new(),
        };
        World {
            policy: policy.clone(),
            now: Duration::from_secs(1_000),
            nodes: names.iter().map(node).collect(),
            version: 1,
            in_ring: names.iter().map(|name| (id_of(name), name.clone())).collect(),
            leaving: BTreeSet::new(),
            staged: Vec::new(),
            moving_until: None,
            transfers: 0,
            machines: names.iter().map(|name| (name.clone(), Duration::ZERO)).collect(),
            dead_since: BTreeMap::new(),
            start: |_| Ok(true),
            stops: Vec::new(),
        }
    }

    fn mono(&self) -> Mono {
        Mono(self.now)
    }

    fn at(&self) -> Timestamp {
        Timestamp::from_micros(i64::try_from(self.now.as_micros()).unwrap()).unwrap()
    }

    fn members(&self) -> Vec<&str> {
        self.in_ring.values().map(String::as_str).collect()
    }

    fn kill(&mut self, name: &str) {
        self.nodes.iter_mut().filter(|node| node.name == name).for_each(|node| {
            node.is_dead = true;
            node.pending.clear();
        });
        self.dead_since.insert(name.into(), self.now);
    }

    /// The node comes back as a new process, which remembers nothing.
    fn restart(&mut self, name: &str) {
        for node in self.nodes.iter_mut().filter(|node| node.name == name) {
            (node.machine, node.is_dead) = (Machine::new(name.into(), self.policy.clone()), false);
        }
        self.dead_since.remove(name);
    }

    fn seen(&self, acts: Option<String>) -> ClusterView {
        let member = |name: &String| Member {
            name: name.clone(),
            down_for: self.dead_since.get(name).map(|since| self.now - *since),
        };
        let stays = self.in_ring.values().filter(|name| !self.leaving.contains(*name));
        let waits = |(name, comes): (&String, &Duration)| {
            let is_new = *comes <= self.now && !self.in_ring.contains_key(&id_of(name));
            is_new.then(|| (id_of(name), name.clone()))
        };
        ClusterView {
            acts,
            ring: RingView {
                members: stays.map(member).collect(),
                uncounted: self.leaving.iter().map(member).collect(),
                copies: 3,
                datacentres: 1,
                is_moving: self.moving_until.is_some(),
                replaces_while_moving: true,
                rested: Duration::ZERO,
            },
            in_ring: self.in_ring.clone(),
            waiting: self.machines.iter().filter_map(waits).collect(),
            handing_over: Vec::new(),
            planned: self.staged.clone(),
            is_behind: false,
            missing_founder: None,
        }
    }

    /// One look of every node. `acting` nodes believe that they are the acting member.
    fn look(&mut self, acting: usize) {
        self.now += limits::LOOK_EVERY;
        self.move_data();
        let alive: Vec<usize> = (0..self.nodes.len()).filter(|index| !self.nodes[*index].is_dead).collect();
        let (now, at) = (self.mono(), self.at());
        for (place, index) in alive.iter().copied().enumerate() {
            let first = if place < acting { index } else { alive[0] };
            for other in &alive {
                let (node, measured) = (self.nodes[*other].name.clone(), self.nodes[*other].machine.measured());
                self.nodes[index].machine.step(now, at, Event::Measured { node, measured });
            }
            let seen = self.seen(Some(self.nodes[first].name.clone()));
            if let Some(effect) = self.nodes[index].machine.step(now, at, Event::Look(seen)) {
                self.carry_out(index, effect);
            }
        }
    }

    fn carry_out(&mut self, index: usize, effect: Effect) {
        let outcome = match &effect {
            Effect::Start { node } => (self.start)(node).map(|is_true| {
                if is_true {
                    let comes = self.now + Duration::from_secs(20);
                    self.machines.entry(node.clone()).or_insert(comes);
                }
            }),
            Effect::Stop { node, .. } => {
                assert!(!self.in_ring.values().any(|member| member == node), "{node} still owns data");
                self.machines.remove(node);
                self.stops.push(node.clone());
                Ok(())
            }
            Effect::Commit { steps } => {
                let node = &mut self.nodes[index];
                node.pending = steps.iter().cloned().map(RingStep::Stage).collect();
                node.pending.push(RingStep::Commit { steps: steps.clone(), version: None });
                return;
            }
            Effect::Clear => {
                self.staged.clear();
                self.version += 1;
                Ok(())
            }
        };
        let (now, at) = (self.mono(), self.at());
        self.nodes[index].machine.step(now, at, Event::Ended { effect, outcome });
    }

    /// The next step at the ring of one node.
    fn ring_step(&mut self, index: usize) {
        if self.nodes[index].pending.is_empty() {
            return;
        }
        match self.nodes[index].pending.remove(0) {
            RingStep::Stage(step) => {
                if !self.staged.contains(&step) {
                    self.staged.push(step);
                }
                self.version += 1;
                if let Some(RingStep::Commit { version, .. }) = self.nodes[index].pending.last_mut() {
                    *version = Some(self.version);
                }
            }
            RingStep::Commit { steps, version } => {
                let only_replaces = self.staged.iter().all(|step| matches!(step, Step::Replace { .. }));
                let outcome = if (self.moving_until.is_some() && !only_replaces) || version != Some(self.version) {
                    Err("the plan is another one by now".into())
                } else {
                    self.begin_transfer();
                    Ok(())
                };
                let (now, at) = (self.mono(), self.at());
                let ended = Event::Ended { effect: Effect::Commit { steps }, outcome };
                self.nodes[index].machine.step(now, at, ended);
            }
        }
    }

    fn begin_transfer(&mut self) {
        self.version += 1;
        self.transfers += 1;
        self.moving_until = Some(self.now + Duration::from_secs(60));
        for step in std::mem::take(&mut self.staged) {
            let (new, old) = match step {
                Step::Join { node } => (Some(node), None),
                Step::Leave { node } => (None, Some(node)),
                Step::Replace { node, by } => {
                    self.dead_since.remove(&node);
                    self.leaving.extend(self.leaving.contains(&node).then(|| by.clone()));
                    (Some(by), Some(node))
                }
                Step::Other => (None, None),
            };
            if let Some(name) = new {
                self.in_ring.insert(id_of(&name), name.clone());
                let machine = Machine::new(name.clone(), self.policy.clone());
                self.nodes.push(Node { name, machine, is_dead: false, pending: Vec::new() });
            }
            self.leaving.extend(old);
        }
    }

    fn move_data(&mut self) {
        if self.moving_until.is_some_and(|until| until <= self.now) {
            self.moving_until = None;
            let left = std::mem::take(&mut self.leaving);
            self.in_ring.retain(|_, name| !left.contains(name));
            self.nodes.retain(|node| !left.contains(&node.name));
            self.version += 1;
        }
    }

    /// Runs for so long, in which `acting` nodes believe to be the first.
    fn run(&mut self, span: Duration, acting: usize) {
        let end = self.now + span;
        while self.now < end {
            self.look(acting);
            while self.nodes.iter().any(|node| !node.pending.is_empty()) {
                (0..self.nodes.len()).for_each(|index| self.ring_step(index));
            }
        }
    }

    fn report(&self) -> &Report {
        self.nodes.iter().find(|node| !node.is_dead).unwrap().machine.report()
    }
}

/// Long enough for any change, and for a node to be replaced.
const LONG: Duration = Duration::from_secs(1_200);

fn policy(min_nodes: u32, max_nodes: u32) -> AutoscaleConfig {
    let replace_after = Duration::from_secs(300);
    let provisioner = ProvisionerKind::Process;
    AutoscaleConfig { provisioner, min_nodes, max_nodes, replace_after, ..AutoscaleConfig::default() }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(48))]

    /// Nodes that decide at once make one change, in any order in which their steps reach the ring.
    #[test]
    fn nodes_that_decide_at_once_make_one_change(
        acting in 2..4usize,
        more in 1..3u32,
        order in prop::collection::vec(0..3usize, 0..80),
    ) {
        let mut world = World::new(3, &policy(3 + more, 9));
        let mut order = order.into_iter();
        for _ in 0..120 {
            world.look(acting);
            if let Some(index) = order.next() {
                world.ring_step(index);
            } else {
                (0..3).for_each(|index| world.ring_step(index));
            }
        }
        world.run(LONG, 1);
        prop_assert_eq!((world.transfers, world.members().len()), (1, 3 + more as usize), "{:?}", world.report());
        prop_assert!(world.staged.is_empty(), "{:?}", world.staged);
    }

    /// The member that acts dies at any moment of a change and comes back, or another one does: the change is the same.
    #[test]
    fn one_that_dies_over_a_change_is_followed_by_another(seconds in 0..120u64, away in 1..290u64, dies in 1..4usize) {
        let mut world = World::new(3, &policy(4, 9));
        world.run(Duration::from_secs(seconds), 1);
        world.kill(&format!("n{dies}"));
        world.run(Duration::from_secs(away), 1);
        world.restart(&format!("n{dies}"));
        world.run(LONG, 1);
        prop_assert_eq!((world.transfers, world.members()), (1, vec!["n1", "n2", "n3", "n4"]), "{:?}", world.report());
        prop_assert_eq!((world.machines.len(), world.stops.len()), (4, 0));
    }

    /// If the acting member stays dead, the machine that it started replaces it.
    #[test]
    fn one_that_dies_for_good_over_a_change_is_replaced_too(seconds in 0..120u64) {
        let mut world = World::new(3, &policy(4, 9));
        world.run(Duration::from_secs(seconds), 1);
        world.kill("n1");
        world.run(2 * LONG, 1);
        prop_assert_eq!(world.members().len(), 4, "{:?}", world.report());
        prop_assert!(!world.members().contains(&"n1"));
        prop_assert_eq!(world.transfers, 2);
    }
}

#[test]
fn a_dead_node_is_replaced_once_and_its_machine_stopped_when_the_ring_is_without_it() {
    let mut world = World::new(4, &policy(3, 9));
    world.run(Duration::from_secs(60), 1);
    world.kill("n3");
    world.run(Duration::from_secs(290), 1);
    assert_eq!((world.transfers, world.members().len()), (0, 4));
    world.run(LONG, 1);
    assert_eq!((world.transfers, world.members()), (1, vec!["n1", "n2", "n4", "n5"]));
    assert_eq!(world.stops, ["n3"]);
}

#[test]
fn a_node_that_dies_during_a_transfer_is_replaced_before_its_end() {
    let stories =
        [(5, "n2", "n1 n3 n4 n5 n6"), (5, "n5", "n1 n2 n3 n4 n6"), (3, "n2", "n1 n3 n5"), (3, "n4", "n1 n2 n3")];
    for (size, dies, expected) in stories {
        let mut world = World::new(4, &policy(size, size));
        world.run(Duration::from_secs(50), 1);
        assert!(world.moving_until.replace(Duration::MAX).is_some(), "the transfer waits for the dead node");
        world.kill(dies);
        world.run(LONG, 1);
        assert_eq!((world.transfers, world.members().join(" ").as_str()), (2, expected));
        assert!(world.machines.keys().eq(world.in_ring.values()));
    }
}

#[test]
fn a_pause_holds_at_all_nodes_and_outlives_the_one_that_was_told() {
    let mut world = World::new(3, &policy(4, 9));
    let (now, at) = (world.mono(), world.at());
    let pause = |at, is_paused| Event::Paused(Pause { since: Some(at), is_paused });
    world.nodes[1].machine.step(now, at, pause(at, true));
    world.run(Duration::from_secs(300), 1);
    assert_eq!(world.transfers, 0);
    assert!(world.report().reason.starts_with("paused by an operator"), "{:?}", world.report());
    let (now, at) = (world.mono(), world.at());
    world.nodes[2].machine.step(now, at, pause(at, false));
    world.run(Duration::from_secs(300), 1);
    assert_eq!(world.transfers, 1);
}

#[test]
fn a_provisioner_that_fails_or_lies_is_reported_and_the_others_join() {
    let report_after = |start: fn(&str) -> Result<bool, String>| {
        let mut world = World::new(3, &policy(5, 9));
        world.start = start;
        world.run(Duration::from_secs(900), 1);
        let events = world.report().events.iter().map(|event| format!("  {}\n", event.what)).collect::<String>();
        let problem = world.report().problem.as_deref().unwrap_or("none");
        format!("{}\nproblem: {problem}\n{events}", world.members().join(" "))
    };
    let fails = report_after(|_| Err("no machine is free; next: buy one".into()));
    let fails_once =
        report_after(|node| if node == "n5" { Err("no machine is free; next: buy one".into()) } else { Ok(true) });
    let lies = report_after(|_| Ok(false));
    insta::assert_snapshot!([fails, fails_once, lies].join("\n"));
}

#[test]
fn a_plan_of_an_operator_is_left_alone() {
    let mut world = World::new(3, &policy(4, 9));
    world.staged = vec![Step::Leave { node: "n2".into() }];
    world.run(Duration::from_secs(300), 1);
    assert_eq!((world.transfers, world.staged.len()), (0, 1));
    assert!(world.report().problem.as_ref().unwrap().contains("an operator's plan waits"));
}

/// Whether the stop of n4 is orderly. Each of `looks` says whether n4 hands over; `gap` after the last one it is gone.
fn is_orderly_after(looks: &[bool], gap: Duration) -> bool {
    let policy = AutoscaleConfig { provisioner: ProvisionerKind::Kubernetes, ..policy(3, 9) };
    let world = World::new(4, &policy);
    let mut machine = Machine::new("n1".into(), policy);
    for is_handing_over in looks {
        let handing_over = if *is_handing_over { vec![id_of("n4")] } else { Vec::new() };
        machine.note_members(world.mono(), &ClusterView { handing_over, ..world.seen(None) });
    }
    machine.note_members(world.mono().after(gap), &World::new(3, &world.policy).seen(None));
    let due = world.mono().after(gap + limits::ENDS_WITHIN);
    let stop = machine.next_stop(due).unwrap();
    let is_orderly = matches!(stop, Effect::Stop { is_orderly: true, .. });
    machine.ended(due, world.at(), stop, Ok(()));
    assert_ne!(machine.report().events[0].what.contains("kept its volume claim"), is_orderly);
    is_orderly
}

#[test]
fn data_is_kept_unless_an_orderly_leave_was_seen() {
    assert!(is_orderly_after(&[false, true], limits::LOOK_EVERY));
    assert!(!is_orderly_after(&[false], limits::LOOK_EVERY), "removed");
    assert!(!is_orderly_after(&[true, false], limits::LOOK_EVERY), "lost while leaving");
    assert!(!is_orderly_after(&[true], LONG), "the observer was frozen");
}

#[test]
fn a_leave_that_ends_before_the_next_look_is_orderly_for_the_member_that_committed_it() {
    let is_orderly = |outcome: Result<(), String>, gap: Duration| {
        let world = World::new(4, &policy(3, 3));
        let mut machine = Machine::new("n1".into(), world.policy.clone());
        machine.note_members(world.mono(), &world.seen(None));
        machine.ended(
            world.mono(),
            world.at(),
            Effect::Commit { steps: vec![Step::Leave { node: "n4".into() }] },
            outcome,
        );
        machine.note_members(world.mono().after(gap), &World::new(3, &world.policy).seen(None));
        machine.next_stop(world.mono().after(gap + limits::ENDS_WITHIN))
            == Some(Effect::Stop { node: "n4".into(), is_orderly: true })
    };
    assert!(is_orderly(Ok(()), limits::LOOK_EVERY));
    assert!(!is_orderly(Ok(()), LONG) && !is_orderly(Err("refused".into()), limits::LOOK_EVERY));
}

#[test]
fn the_cluster_follows_its_size_file_and_stands_still_while_that_is_unreadable() {
    let mut world = World::new(3, &policy(3, 3));
    let mut members_after = |size: Result<u32, &str>| {
        let size = size.map(|nodes| Size { min_nodes: nodes, max_nodes: nodes }).map_err(str::to_owned);
        for _ in 0..LONG.as_secs() / limits::LOOK_EVERY.as_secs() {
            let (now, at) = (world.mono(), world.at());
            world.nodes.iter_mut().for_each(|node| drop(node.machine.step(now, at, Event::Sized(size.clone()))));
            world.run(limits::LOOK_EVERY, 1);
        }
        (world.members().len(), world.machines.len(), world.report().problem.clone())
    };
    assert_eq!(members_after(Ok(6)), (6, 6, None));
    assert_eq!(members_after(Err("no file")), (6, 6, Some("no file".into())));
    assert_eq!(members_after(Ok(4)), (4, 4, None));
    assert_eq!(members_after(Ok(1)), (3, 3, None), "each of three replicas needs a node");
}

#[test]
fn a_node_without_a_ring_starts_the_last_founder_until_that_succeeds() {
    let world = World::new(0, &policy(3, 3));
    let mut machine = Machine::new("n1".into(), world.policy.clone());
    let seen = ClusterView { missing_founder: Some("n3".into()), ..world.seen(None) };
    let mut starts = Vec::new();
    for look in 0..30 {
        let now = world.mono().after(limits::LOOK_EVERY * look);
        if let Some(effect) = machine.step(now, world.at(), Event::Look(seen.clone())) {
            assert_eq!(effect, Effect::Start { node: "n3".into() });
            let outcome = if starts.is_empty() { Err("forbidden".into()) } else { Ok(()) };
            machine.step(now, world.at(), Event::Ended { effect, outcome });
            starts.push(limits::LOOK_EVERY * look);
        }
    }
    assert_eq!(starts, [Duration::ZERO, limits::RETRY]);
}

#[test]
fn in_kubernetes_a_member_whose_pod_was_scaled_away_gets_it_back() {
    for (provisioner, is_declared_down, is_back) in [
        (ProvisionerKind::Kubernetes, true, true),
        (ProvisionerKind::Kubernetes, false, true),
        (ProvisionerKind::Systemd, true, false),
    ] {
        let mut world = World::new(3, &AutoscaleConfig { provisioner, ..policy(3, 3) });
        world.run(LONG, 1);
        for name in ["n2", "n3"] {
            world.kill(name);
            world.machines.remove(name);
        }
        world.dead_since.retain(|_, _| is_declared_down);
        world.run(limits::POD_MISSED_AFTER - limits::LOOK_EVERY, 1);
        assert_eq!(world.machines.len(), 1);
        world.run(limits::LOOK_EVERY, 1);
        assert_eq!((world.machines.contains_key("n3"), world.transfers), (is_back, 0));
    }
}
