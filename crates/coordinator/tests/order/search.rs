//! Breadth-first search over all worlds of a scenario, so the first violation has a shortest trace.

use crate::{
    scenario::{Scenario, WRITES_MAX},
    world::{Step, Violation, World},
};
use std::{
    collections::{BTreeMap, VecDeque},
    hash::{Hash, Hasher},
};

/// The bound keeps a scenario that is too large from exhausting memory.
const STATES_MAX: usize = 2_000_000;

pub enum Outcome {
    /// `judged_count` counts the states with an acknowledged later write.
    Safe {
        state_count: usize,
        judged_count: usize,
    },
    Violated {
        violation: Violation,
        trace: String,
    },
}

/// FNV-1a. A hash only finds candidates; whole worlds are compared, so a collision loses no state.
struct Fnv(u64);

impl Hasher for Fnv {
    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u8(*byte));
    }

    fn write_u8(&mut self, byte: u8) {
        self.write_usize(byte.into());
    }

    fn write_usize(&mut self, word: usize) {
        self.0 = (self.0 ^ word as u64).wrapping_mul(0x100_0000_01b3);
    }

    fn finish(&self) -> u64 {
        self.0
    }
}

/// The worlds found so far, up to a permutation of the replicas.
#[derive(Default)]
struct Seen(BTreeMap<u64, Vec<World>>);

impl Seen {
    fn insert(&mut self, mut world: World) -> bool {
        world.replicas.sort_unstable();
        let mut hasher = Fnv(0xcbf2_9ce4_8422_2325);
        world.hash(&mut hasher);
        let candidates = self.0.entry(hasher.finish()).or_insert_with(|| Vec::with_capacity(1));
        let is_new = !candidates.contains(&world);
        candidates.extend(is_new.then_some(world));
        is_new
    }
}

struct Edge {
    parent: Option<usize>,
    step: Step,
}

pub fn search(scenario: &Scenario) -> Outcome {
    let (mut seen, mut edges, mut successors, mut judged_count) = (Seen::default(), Vec::new(), Vec::new(), 0);
    // The queue holds unsorted worlds, so a replica keeps its number throughout a trace.
    let mut queue = VecDeque::from([(None, World::default())]);
    while let Some((parent, world)) = queue.pop_front() {
        world.successors(scenario, &mut successors);
        for (step, next) in successors.drain(..).filter(|(_, next)| *next != world && seen.insert(*next)) {
            queue.push_back((Some(edges.len()), next));
            edges.push(Edge { parent, step });
            if let Some(violation) = next.violation(scenario) {
                return Outcome::Violated { violation, trace: trace(scenario, &edges) };
            }
            judged_count += usize::from((0..WRITES_MAX).any(|write| next.later_version(scenario, write).is_some()));
        }
        assert!(edges.len() < STATES_MAX, "the scenario has too many states: make it smaller");
    }
    Outcome::Safe { state_count: edges.len(), judged_count }
}

fn trace(scenario: &Scenario, edges: &[Edge]) -> String {
    let path: Vec<&Edge> = std::iter::successors(edges.last(), |edge| edges.get(edge.parent?)).collect();
    let mut text = String::new();
    for (number, Edge { step, .. }) in (1..).zip(path.into_iter().rev()) {
        text += &format!("\n{number:3}. ");
        if let Some(attempt) = step.attempt {
            let write = scenario.writes[scenario.write_of(attempt)];
            text += &format!("attempt {attempt} ({:?} {:?}) ", write.kind, write.change);
        }
        text += step.verb;
        text.extend((step.timestamp > 0).then(|| format!(", timestamp {}", step.timestamp)));
        text.extend(step.replica.map(|replica| format!(", replica {replica}")));
    }
    text
}
