//! The breadth-first search. The first violation that it finds has a shortest trace.
//!
//! Visited states are remembered by a 64-bit fingerprint, as in TLC (Yu, Manolios and Lamport, *Model Checking TLA+
//! Specifications*). The chance that two of a million states share one is below 1 in 10 million.

use crate::{
    action::Action,
    cell::{ROUNDS_MAX, WRITES_MAX},
    invariants::Violation,
    rule::Rule,
    scenario::Scenario,
    world::{Setup, World},
};
use std::{
    collections::{HashSet, VecDeque},
    fmt,
    hash::{BuildHasher, BuildHasherDefault, Hasher},
};

/// A scenario past this is too large for a test, and its search ends as `Outcome::TooLarge`.
const STATES_MAX: usize = 1_500_000;

pub enum Outcome {
    /// All reachable states keep the invariants.
    Safe {
        state_count: usize,
        /// States in which a tombstone has been purged. A scenario without any proves nothing.
        purged_count: usize,
    },
    Violated(Counterexample),
    TooLarge,
}

pub struct Counterexample {
    pub violation: Violation,
    /// The actions after the prelude, each with the world that it leaves.
    pub trace: Vec<(Action, World)>,
}

/// The last action of a shortest way to a state.
struct Edge {
    /// Place of the edge before; `None` for an action in the first state.
    parent: Option<usize>,
    action: Action,
}

/// Visits every state that `scenario` can reach under all rules but `removed_rules`.
pub fn search(scenario: &Scenario, removed_rules: &[Rule]) -> Outcome {
    let setup = set_up(scenario, removed_rules);
    let actions = scenario.actions();
    let fingerprints = BuildHasherDefault::<Fingerprint>::default();
    let mut visited = HashSet::with_hasher(fingerprints.clone());
    visited.insert(fingerprints.hash_one(setup.backup));
    let mut edges = Vec::new();
    let mut frontier = VecDeque::from([(None, setup.backup)]);
    let mut purged_count = 0;
    while let Some((parent, world)) = frontier.pop_front() {
        for &action in &actions {
            let Some(next) = world.after(&setup, action) else { continue };
            if !visited.insert(fingerprints.hash_one(next)) {
                continue;
            }
            edges.push(Edge { parent, action });
            if let Err(violation) = next.check(&setup) {
                return Outcome::Violated(Counterexample { violation, trace: trace_to_last(&setup, &edges) });
            }
            purged_count += usize::from(next.purged != setup.backup.purged);
            frontier.push_back((Some(edges.len() - 1), next));
        }
        if visited.len() > STATES_MAX {
            return Outcome::TooLarge;
        }
    }
    Outcome::Safe { state_count: visited.len(), purged_count }
}

fn set_up<'a>(scenario: &'a Scenario, removed_rules: &'a [Rule]) -> Setup<'a> {
    assert!(scenario.writes.len() <= WRITES_MAX && scenario.rounds <= ROUNDS_MAX, "the scenario has too many stamps");
    let mut setup = Setup { scenario, removed_rules, backup: World::default() };
    for &action in &scenario.prelude {
        let Some(next) = setup.backup.after(&setup, action) else { panic!("the prelude cannot do {action:?}") };
        setup.backup = next;
    }
    setup
}

fn trace_to_last(setup: &Setup, edges: &[Edge]) -> Vec<(Action, World)> {
    let backwards = std::iter::successors(edges.last(), |edge| edge.parent.map(|parent| &edges[parent]));
    let actions: Vec<Action> = backwards.map(|edge| edge.action).collect();
    let replay = |world: &mut World, action: Action| {
        *world = world.after(setup, action)?;
        Some((action, *world))
    };
    actions.into_iter().rev().scan(setup.backup, replay).collect()
}

impl fmt::Display for Counterexample {
    fn fmt(&self, f: &mut fmt::Formatter) -> fmt::Result {
        writeln!(f, "{:?} after {} actions (a seal reads opened/fenced/sealed):", self.violation, self.trace.len())?;
        self.trace.iter().try_for_each(|(action, world)| writeln!(f, "  {:36} {world}", format!("{action:?}")))
    }
}

/// A fixed hasher that is quick on many small fields: a folded multiplication for each, as in wyhash.
#[derive(Default)]
struct Fingerprint(u64);

impl Hasher for Fingerprint {
    fn write_u64(&mut self, field: u64) {
        let product = u128::from(self.0 ^ field ^ 0xa076_1d64_78bd_642f) * 0xe703_7ed1_a0b4_28db;
        self.0 = u64::try_from((product >> 64) ^ (product & u128::from(u64::MAX))).unwrap_or_default();
    }

    fn write_u16(&mut self, field: u16) {
        self.write_u64(field.into());
    }

    fn write_usize(&mut self, field: usize) {
        self.write_u64(field as u64);
    }

    fn write(&mut self, bytes: &[u8]) {
        bytes.iter().for_each(|byte| self.write_u64((*byte).into()));
    }

    fn finish(&self) -> u64 {
        self.0
    }
}
