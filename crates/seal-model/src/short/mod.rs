//! A model of a replica that is wrong without knowing it, while other nodes heal, join, leave or are replaced.
//!
//! One range has three sealed rows. Two are live and lie in different blocks, and the third was deleted and purged. The other
//! models check a round and the spreading of a schema, so here a round is one action, and all nodes learn of a void together.

mod action;
mod healing;
mod invariants;
mod moves;
mod scenario;
mod world;

pub use action::Action;
pub use healing::Fault;
pub use moves::Change;
pub use scenario::{Promise, Rule, Scenario, SecondLoss, Wrong};
pub use world::World;

use crate::search::{Outcome, explore};

/// Visits every state that `scenario` can reach under all rules but `removed_rules`.
pub fn search(scenario: &Scenario, removed_rules: &[Rule]) -> Outcome<Action, World> {
    explore(&scenario::Setup::new(scenario, removed_rules))
}
