//! A model of the seal by token (ADR 0056): one key in a range whose round involves only its owners.
//!
//! Coordinators are absent, except in `drain`. Nobody drains their requests, hints or retries, which have any epoch that was
//! ever opened. Nodes learn rings and seals when they will. A merge follows every change at once, so no tombstone that is
//! left on disk hides a fault. The model of `horizons` checks how ranges share epochs and graces.

mod action;
mod drain;
mod healing;
mod invariants;
mod requests;
mod round;
mod scenario;
mod transfer;
mod voters;
mod world;

pub use action::Action;
pub use scenario::{Change, Fault, Move, Rule, Scenario};
pub use world::World;

use crate::search::{Outcome, explore};

/// Visits every state that `scenario` can reach under all rules but `removed_rules`.
pub fn search(scenario: &Scenario, removed_rules: &[Rule]) -> Outcome<Action, World> {
    explore(&scenario::Setup::new(scenario, removed_rules))
}
