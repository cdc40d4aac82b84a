//! The breadth-first search. The first violation that it finds has a shortest trace.
//!
//! Visited states are remembered by a 64-bit fingerprint, as in TLC (Yu, Manolios and Lamport, *Model Checking TLA+
//! Specifications*). The chance that two of a million states share one is below 1 in 10 million.

use crate::invariants::Violation;
use std::{
    collections::{HashSet, VecDeque},
    fmt,
    hash::{BuildHasher, BuildHasherDefault, Hash, Hasher},
};

/// A scenario past this is too large for a test, and its search ends as `Outcome::TooLarge`.
const STATES_MAX: usize = 1_500_000;

/// A state machine with invariants. All models implement it, so that they share the search.
pub(crate) trait Model {
    type Action: Copy;
    type World: Copy;

    fn start(&self) -> Self::World;
    fn actions(&self) -> Vec<Self::Action>;
    /// The next state; `None` if the action cannot happen.
    fn after(&self, world: &Self::World, action: Self::Action) -> Option<Self::World>;
    fn check(&self, world: &Self::World) -> Result<(), Violation>;
    fn is_goal(&self, world: &Self::World) -> bool;
    /// States with the same canonical form have the same future, so the search visits only one of them.
    fn canonical(world: Self::World) -> impl Hash;
}

pub enum Outcome<A, W> {
    /// All reachable states keep the invariants.
    Safe {
        state_count: usize,
        /// States in which the protocol has done its work, such as a purge. A scenario without any proves nothing.
        goal_count: usize,
    },
    Violated(Counterexample<A, W>),
    TooLarge,
}

pub struct Counterexample<A, W> {
    pub violation: Violation,
    /// The actions, each with the world that it leaves.
    pub trace: Vec<(A, W)>,
}

/// The last action of a shortest way to a state.
struct Edge<A> {
    /// Place of the edge before; `None` for an action in the first state.
    parent: Option<usize>,
    action: A,
}

/// The guard of an action: `require(..)?` ends an action that cannot happen.
pub(crate) fn require(condition: bool) -> Option<()> {
    condition.then_some(())
}

pub(crate) fn explore<M: Model>(model: &M) -> Outcome<M::Action, M::World> {
    let actions = model.actions();
    let fingerprints = BuildHasherDefault::<Fingerprint>::default();
    let mut visited = HashSet::with_hasher(fingerprints.clone());
    visited.insert(fingerprints.hash_one(M::canonical(model.start())));
    let mut edges = Vec::new();
    let mut frontier = VecDeque::from([(None, model.start())]);
    let mut goal_count = 0;
    while let Some((parent, world)) = frontier.pop_front() {
        for &action in &actions {
            let Some(next) = model.after(&world, action) else { continue };
            if !visited.insert(fingerprints.hash_one(M::canonical(next))) {
                continue;
            }
            edges.push(Edge { parent, action });
            if let Err(violation) = model.check(&next) {
                return Outcome::Violated(Counterexample { violation, trace: trace_to_last(model, &edges) });
            }
            goal_count += usize::from(model.is_goal(&next));
            frontier.push_back((Some(edges.len() - 1), next));
        }
        if visited.len() > STATES_MAX {
            return Outcome::TooLarge;
        }
    }
    Outcome::Safe { state_count: visited.len(), goal_count }
}

fn trace_to_last<M: Model>(model: &M, edges: &[Edge<M::Action>]) -> Vec<(M::Action, M::World)> {
    let backwards = std::iter::successors(edges.last(), |edge| edge.parent.map(|parent| &edges[parent]));
    let actions: Vec<M::Action> = backwards.map(|edge| edge.action).collect();
    let replay = |world: &mut M::World, action: M::Action| {
        *world = model.after(world, action)?;
        Some((action, *world))
    };
    actions.into_iter().rev().scan(model.start(), replay).collect()
}

impl<A: fmt::Debug, W: fmt::Display> fmt::Display for Counterexample<A, W> {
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
