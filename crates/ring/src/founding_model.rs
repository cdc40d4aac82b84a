//! Nodes start together or one after another, with their seeds in any order, and hear of each other late and at
//! different times. They must form exactly one ring.

use crate::{
    Acceptor, ClusterView, Effect, Event, FoundingRandoms, Join, Machine, MachineInit, NodeView, PeerMessage, limits,
    scripts::{drawn, join, node, none},
    state,
};
use kula_gossip::FactKey;
use kula_testkit::Random;
use kula_transport::SeedState;
use kula_types::{ClusterId, Mono, NodeId};
use kula_wire::verbs::ring::PulledRing;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

const STEP_MS: u64 = 10;
/// Longest time until gossip announces a node.
const GOSSIP_MS: u64 = 1_000;

/// A node's announcement by gossip.
#[derive(Clone, Copy, Default)]
struct Announcement {
    founder: Option<NodeId>,
    ring_version: u64,
}

struct World {
    random: Random,
    machines: Vec<Machine>,
    /// Start time of each node.
    starts: Vec<u64>,
    announced: Vec<Announcement>,
    /// The announcement of each node that each other node knows: none before they met, then a possibly outdated one.
    known: BTreeMap<(usize, usize), Announcement>,
    /// Time at which each pair of nodes meets.
    meets: BTreeMap<(usize, usize), u64>,
    formed: BTreeSet<ClusterId>,
}

fn machine(at: usize, join: Join) -> Machine {
    let (me, ring, acceptor) = (node(at as u128 + 1), Arc::new(none()), Acceptor::of(1));
    // Each node has drawn another cluster id, so the test notices if two nodes form a ring.
    let drawn = FoundingRandoms { cluster: ClusterId(me.id.0), ..drawn() };
    Machine::new(MachineInit { me, join, drawn, ring, acceptor })
}

/// All paths from one node through a second to a third, grouped by the second.
fn triples(size: usize) -> impl Iterator<Item = (usize, usize, usize)> {
    let pairs = move |through| (0..size).flat_map(move |one| (0..size).map(move |other| (through, one, other)));
    (0..size).flat_map(pairs).filter(|(through, one, other)| one != other && through != one && through != other)
}

impl World {
    fn new(seed: u64) -> World {
        let mut random = Random::new(seed);
        let size = 2 + random.below(4);
        // At most as many seeds as nodes, and each node's list begins with another seed.
        let seeds = 1 + random.below(size);
        let expect = [None, Some(1), u32::try_from(size).ok()][random.below(3)];
        let start = |at: usize| {
            let mut join = Join { expect, ..join(1, 1, seeds as u128) };
            join.seeds.rotate_left(at % seeds);
            machine(at, join)
        };
        let machines = (0..size).map(start).collect();
        let settle = u64::try_from(limits::SETTLE.as_millis()).unwrap();
        let pairs = (0..size).flat_map(|one| (0..size).map(move |other| (one, other)));
        let meets = pairs.map(|pair| (pair, random.next() % (settle - 500))).collect();
        World::of(random, machines, vec![0; size], meets)
    }

    /// Every node has one seed: the first node, or the one before it. Each starts at most `apart` before its seed.
    fn one_after_the_other(seed: u64, apart: u64) -> World {
        let mut random = Random::new(seed);
        let size = 2 + random.below(4);
        let is_chain = random.percent(50);
        let seed_of = |at: usize| if is_chain { at.saturating_sub(1) } else { 0 };
        let expect = seed.is_multiple_of(2).then_some(1);
        let machines =
            (0..size).map(|at| machine(at, Join { expect, ..join(seed_of(at) as u128 + 1, 1, 1) })).collect();
        let latest = size as u64 * apart;
        let mut starts = vec![latest];
        for at in 1..size {
            starts.push(starts[seed_of(at)] - random.next() % (apart + 1));
        }
        // A seed that did not run yet is tried again within 2 s, and gossip then spreads who exists.
        let mut meets = BTreeMap::new();
        for at in 1..size {
            let met = starts[at].max(starts[seed_of(at)]) + random.next() % 2_000;
            meets.insert((at, seed_of(at)), met);
            meets.insert((seed_of(at), at), met + random.next() % GOSSIP_MS);
        }
        for (through, one, other) in triples(size) {
            let (Some(first), Some(second)) = (meets.get(&(one, through)), meets.get(&(through, other))) else {
                continue;
            };
            let told = first.max(second) + random.next() % GOSSIP_MS;
            let met = meets.entry((one, other)).or_insert(told);
            *met = told.min(*met);
        }
        World::of(random, machines, starts, meets)
    }

    fn of(random: Random, machines: Vec<Machine>, starts: Vec<u64>, meets: BTreeMap<(usize, usize), u64>) -> World {
        let announced = vec![Announcement::default(); machines.len()];
        World { random, machines, starts, announced, known: BTreeMap::new(), meets, formed: BTreeSet::new() }
    }

    fn cluster_view(&self, at: usize) -> ClusterView {
        let others = (0..self.machines.len()).filter(|other| *other != at);
        let nodes = others.filter_map(|other| {
            let Announcement { founder, ring_version } = *self.known.get(&(at, other))?;
            Some(NodeView { node: node(other as u128 + 1), up: true, down: false, ring_version, founder })
        });
        let answers = |other: usize| {
            let node = node(other as u128 + 1);
            let is_met = other == at || self.known.contains_key(&(at, other));
            SeedState {
                seed: node.address.clone(),
                answers: BTreeMap::from([(node.address, is_met.then_some(node.id))]),
            }
        };
        let seeds = (0..self.machines.len()).map(answers).collect();
        ClusterView { nodes: nodes.collect(), links: Vec::new(), seeds }
    }

    fn step(&mut self, at: usize, now: Mono, event: Event) {
        let mut effects = Vec::new();
        self.machines[at].step(now, 0.5, event, &mut effects);
        for effect in effects {
            match effect {
                Effect::Announce { key: FactKey::FOUNDER, value } => {
                    self.announced[at].founder = uuid::Uuid::from_slice(&value).ok().map(NodeId);
                }
                Effect::Publish { ring } => {
                    self.announced[at].ring_version = ring.version;
                    self.formed.insert(ring.cluster);
                }
                Effect::Send { to: from, message: PeerMessage::Pull { .. } } => {
                    let ring = self.machines[usize::try_from(from.0.as_u128() - 1).unwrap()].ring();
                    let ring = state::to_bytes(ring).unwrap();
                    self.step(at, now, Event::Pulled { from, answer: Some(PulledRing::Newer { ring: ring.into() }) });
                }
                _ => {}
            }
        }
        if self.machines[at].to_store().is_some() {
            self.step(at, now, Event::Stored { outcome: Ok(()) });
        }
    }

    fn run(&mut self, steps: u64) {
        for step in 0..steps {
            let now = step * STEP_MS;
            for (pair, at) in &self.meets {
                if pair.0 != pair.1 && *at <= now && self.random.percent(20) {
                    self.known.insert(*pair, self.announced[pair.1]);
                }
            }
            for at in 0..self.machines.len() {
                if self.starts[at] <= now && self.random.percent(30) {
                    let cluster_view = self.cluster_view(at);
                    self.step(at, Mono::from_millis(now), Event::Tick { cluster_view });
                }
            }
        }
    }
}

#[test]
fn nodes_that_start_together_form_one_ring_whatever_the_order_of_seeds_and_news() {
    for seed in 0..100 {
        let mut world = World::new(seed);
        world.run(1_000);
        assert_eq!(world.formed.len(), 1, "seed {seed}");
    }
}

#[test]
fn nodes_that_start_before_their_seed_are_all_in_the_first_ring() {
    for seed in 0..100 {
        let mut world = World::one_after_the_other(seed, 2_000);
        world.run(2_000);
        let size = world.machines.len();
        assert_eq!(world.formed.len(), 1, "seed {seed}");
        assert!(world.machines.iter().all(|machine| machine.ring().nodes.len() == size), "seed {seed}");
    }
}
