//! A model of the purge in tables whose timestamps come from clients: one row of two columns on three replicas.
//!
//! A timestamp says which write wins, and only the epoch says how old a write is. The steps that the model of `ranges` has checked
//! are atomic here: a write reaches its quorum at once, the drain and the fence are one action, and so is an exchange.

mod action;
mod invariants;
mod replica;
mod round;
mod row;
mod scenario;
mod world;

pub use action::Action;
pub use row::Entries;
pub use scenario::{Change, Column, Promise, Rule, Scenario, WritePlan};
pub use world::World;

use crate::search::{Outcome, explore};

/// Visits every state that `scenario` can reach under all rules but `removed_rules`.
pub fn search(scenario: &Scenario, removed_rules: &[Rule]) -> Outcome<Action, World> {
    assert!(
        scenario.writes.len() <= row::WRITES_MAX && scenario.rounds <= round::ROUNDS_MAX,
        "the scenario is too long"
    );
    explore(&scenario::Setup::new(scenario, removed_rules))
}
