//! A model of the restore of one table that already has a seal: one restored row and one deleted row on three replicas.
//!
//! The restored row has an old epoch, so it lies below every seal, where healing takes a missing value for a deleted one.
//! The steps that the model of `ranges` has checked are atomic here: opening and fencing are one action, and so is a comparison.
//! No replica is ever marked as down, because an absent one is simply one that takes no action for a while.

mod action;
mod command;
mod healing;
mod invariants;
mod replica;
mod round;
mod scenario;
mod world;

pub use action::Action;
pub use healing::Fault;
pub use scenario::{Promise, Rule, Scenario};
pub use world::World;

use crate::search::{Outcome, explore};

/// Visits every state that `scenario` can reach under all rules but `removed_rules`.
pub fn search(scenario: &Scenario, removed_rules: &[Rule]) -> Outcome<Action, World> {
    explore(&scenario::Setup::new(scenario, removed_rules))
}
