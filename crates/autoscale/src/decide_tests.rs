//! Laws of a decision, over minutes of a whole cluster whose nodes share its load evenly.

use super::*;
use crate::Targets;
use proptest::prelude::*;

/// A cluster that does what is decided, at once and without moving data.
struct Cluster {
    ring: RingView,
    policy: AutoscaleConfig,
    /// Load of the whole cluster in each minute: cores in nodes, requests, disks; the p99 is of no size.
    minutes: Vec<Minute>,
    changes: Vec<Change>,
}

impl Cluster {
    fn new(members: usize, policy: AutoscaleConfig) -> Cluster {
        let member = |number| Member { name: format!("n{number}"), down_for: None };
        let ring = RingView {
            members: (1..=members).map(member).collect(),
            copies: 3,
            datacentres: 1,
            rested: Duration::from_secs(86_400),
            ..RingView::default()
        };
        Cluster { ring, policy, minutes: Vec::new(), changes: Vec::new() }
    }

    fn size(&self) -> usize {
        self.ring.members.len()
    }

    /// One minute with this load, and the decision after it.
    fn minute(&mut self, load: Minute) -> Decision {
        self.minutes.push(load);
        self.ring.rested += limits::MINUTE;
        let nodes = self.size() as f64;
        let of_a_node = |load: &Minute| Minute {
            operations: load.operations / nodes,
            cpu: load.cpu / nodes,
            p99_us: load.p99_us,
            disk: load.disk / nodes,
        };
        let window = self.minutes.len().saturating_sub(self.policy.window_minutes());
        let minutes: Vec<Minute> = self.minutes[window..].iter().map(of_a_node).collect();
        let node = |member: &Member| NodeMinutes { node: member.name.clone(), minutes: minutes.clone() };
        let up = self.ring.members.iter().filter(|member| member.down_for.is_none());
        let decision = decide(&Signals { nodes: up.map(node).collect() }, &self.ring, &self.policy);
        if let Some(change) = decision.change.clone() {
            self.carry_out(change);
        }
        decision
    }

    fn carry_out(&mut self, change: Change) {
        let (gone, new) = match change.clone() {
            Change::Add { nodes } => (None, nodes),
            Change::Remove { node } => (Some(node), Vec::new()),
            Change::Replace { node, by } => (Some(node), vec![by]),
        };
        self.ring.members.retain(|member| Some(&member.name) != gone.as_ref());
        for name in new {
            assert!(self.ring.members.iter().all(|member| member.name != name), "{name} is there already");
            self.ring.members.push(Member { name, down_for: None });
        }
        self.ring.rested = Duration::ZERO;
        self.changes.push(change);
    }
}

fn cpu_of(cores: f64) -> Minute {
    Minute { cpu: cores, ..Minute::default() }
}

#[test]
fn no_policy_asks_for_more_nodes_than_a_cluster_can_have() {
    let cluster = Cluster::new(3, AutoscaleConfig { min_nodes: 300, max_nodes: 1_000, ..AutoscaleConfig::default() });
    assert_eq!(bounds(&cluster.ring, &cluster.policy), (256, 256));
}

fn wide() -> AutoscaleConfig {
    AutoscaleConfig { max_nodes: 100, ..AutoscaleConfig::default() }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(96))]

    /// An hour of noise around a target makes at most one change of size, whatever the size and the rest.
    #[test]
    fn an_hour_of_noise_around_a_target_makes_at_most_one_change(
        members in 3..60usize,
        noise in prop::collection::vec((0.8..1.2f64, 0.8..1.2f64, 0.8..1.2f64, 0.8..1.2f64), 60),
        rest_minutes in 1..60u64,
        window_minutes in 1..20u64,
        p99_ms in prop::sample::select(vec![0, 10]),
    ) {
        let targets = Targets { operations: 1_000, p99: Duration::from_millis(p99_ms), ..Targets::default() };
        let (rest, window) = (Duration::from_secs(60 * rest_minutes), Duration::from_secs(60 * window_minutes));
        let mut cluster = Cluster::new(members, AutoscaleConfig { targets, rest, window, ..wide() });
        let nodes = members as f64;
        for (operations, cpu, p99, disk) in noise {
            cluster.minute(Minute {
                operations: operations * 1_000.0 * nodes,
                cpu: cpu * 0.6 * nodes,
                p99_us: p99 * 10_000.0,
                disk: disk * 0.7 * nodes,
            });
        }
        prop_assert!(cluster.changes.len() <= 1, "{:?}", cluster.changes);
    }

    /// Under any load the size stays between the fewest and the most nodes, and each key has its copies.
    #[test]
    fn the_size_stays_within_its_bounds(
        members in 1..12usize,
        min_nodes in 1..6u32,
        more in 0..6u32,
        load in prop::collection::vec(0.0..20.0f64, 1..200),
    ) {
        let policy = AutoscaleConfig {
            min_nodes,
            max_nodes: min_nodes + more,
            rest: limits::MINUTE,
            window: limits::MINUTE,
            ..AutoscaleConfig::default()
        };
        let mut cluster = Cluster::new(members, policy);
        let (min, max) = bounds(&cluster.ring, &cluster.policy);
        for cores in load {
            let before = cluster.size();
            cluster.minute(cpu_of(cores));
            let after = cluster.size();
            prop_assert!(after >= min.min(before) && after <= max.max(before), "{before} nodes became {after}");
            prop_assert!(after >= 3.min(before), "fewer nodes than copies");
        }
        prop_assert!(cluster.minutes.len() < 20 || (min..=max).contains(&cluster.size()));
    }

    /// A load that rises and stays is met, without a node more than the next fifth needs.
    #[test]
    fn a_rising_load_gets_the_nodes_that_it_needs(cores in 3.0..50.0f64, minutes in 1..120u32) {
        let mut cluster = Cluster::new(3, wide());
        for minute in 0..minutes {
            cluster.minute(cpu_of(cores * f64::from(minute) / f64::from(minutes)));
        }
        for _ in 0..120 {
            cluster.minute(cpu_of(cores));
        }
        let share = cores / cluster.size() as f64;
        prop_assert!(share <= 0.6, "{} nodes are {share} busy", cluster.size());
        prop_assert!(cluster.size() as f64 <= cores / 0.6 / limits::AIM + 1.0);
    }

    /// Nodes may list the same members in any order.
    #[test]
    fn the_order_of_members_decides_nothing(rotated in 0..5usize, cores in 0.0..9.0f64, down in prop::option::of(0..5usize)) {
        let decided = |rotated: usize| {
            let mut cluster = Cluster::new(5, AutoscaleConfig { window: limits::MINUTE, ..wide() });
            if let Some(down) = down {
                cluster.ring.members[down].down_for = Some(Duration::from_secs(3_600));
            }
            cluster.ring.members.rotate_left(rotated);
            cluster.minute(cpu_of(cores))
        };
        prop_assert_eq!(decided(rotated), decided(0));
    }
}

#[test]
fn a_dead_node_is_replaced_after_its_time_and_once() {
    let mut cluster = Cluster::new(4, wide());
    for minute in 0..120 {
        if let Some(dead) = cluster.ring.members.iter_mut().find(|member| member.name == "n2") {
            dead.down_for = Some(Duration::from_secs(60 * minute));
        }
        let decision = cluster.minute(cpu_of(1.8));
        assert_eq!(decision.change.is_some(), minute == 30, "minute {minute}: {}", decision.why);
    }
    assert_eq!(cluster.changes, [Change::Replace { node: "n2".into(), by: "n5".into() }]);
}

#[test]
fn a_cluster_that_is_cut_in_two_replaces_nobody() {
    let mut cluster = Cluster::new(4, wide());
    for member in &mut cluster.ring.members[..2] {
        member.down_for = Some(Duration::from_secs(86_400));
    }
    assert_eq!(cluster.minute(cpu_of(9.0)).why, DecisionReason::MostAreDown { down: 2, members: 4 });
}

#[test]
fn new_names_count_on_from_the_highest_number() {
    let names = |members: &[&str]| {
        let members = members.iter().map(|name| Member { name: (*name).into(), down_for: None }).collect();
        new_names(&RingView { members, ..RingView::default() }, 2).join(" ")
    };
    let all =
        [names(&["n1", "n10", "n9"]), names(&["kula-0", "kula-1"]), names(&["alpha", "beta"]), names(&["db-9.eu"])];
    assert_eq!(all, ["n11 n12", "kula-2 kula-3", "beta1 beta2", "db-9.eu1 db-9.eu2"]);
}

#[test]
fn every_reason_is_a_sentence() {
    let minutes = |minutes: u64| Duration::from_secs(60 * minutes);
    let load = |kind, value, target| Load { kind, value, target };
    let (cpu, p99) = (load(LoadKind::Cpu, 0.71, 0.6), load(LoadKind::P99, 31_000.0, 20_000.0));
    let (operations, disk) = (load(LoadKind::Operations, 812.0, 5_000.0), load(LoadKind::Disk, 0.31, 0.7));
    let reasons = [
        DecisionReason::NoRing,
        DecisionReason::SeveralDatacentres { datacentres: 2 },
        DecisionReason::Moving,
        DecisionReason::Down { node: "n2".into(), down_for: minutes(4), replaced_after: minutes(30) },
        DecisionReason::StartsAgainItself { node: "kula-1".into(), down_for: minutes(4) },
        DecisionReason::MostAreDown { down: 2, members: 3 },
        DecisionReason::Lost { node: "n2".into(), down_for: minutes(30) },
        DecisionReason::TooFew { members: 2, min: 3 },
        DecisionReason::TooMany { members: 10, max: 9 },
        DecisionReason::Rests { rested: minutes(12), rest: minutes(30) },
        DecisionReason::NoTargets,
        DecisionReason::TooFewMinutes { minutes: 3, window: 10 },
        DecisionReason::Above { load: cpu },
        DecisionReason::AboveAtMost { load: p99, max: 9 },
        DecisionReason::Fits { load: operations },
        DecisionReason::Idle { load: disk },
        DecisionReason::IdleAtLeast { load: operations, min: 3 },
    ];
    insta::assert_snapshot!(reasons.map(|why| why.to_string()).join("\n"));
}
