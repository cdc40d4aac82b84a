//! The judgement of a search's outcome, and the tables of tests, for all models.

use kula_seal_model::{Outcome, Violation};
use std::fmt::{Debug, Display};

/// Returns the number of states.
#[track_caller]
pub fn assert_safe(outcome: Outcome<impl Debug, impl Display>) -> usize {
    match outcome {
        Outcome::Safe { state_count, goal_count } => {
            println!("{state_count} states");
            assert!(goal_count > 0, "no run of this scenario reaches the model's goal");
            state_count
        }
        Outcome::Violated(counterexample) => panic!("{counterexample}"),
        Outcome::TooLarge => panic!("the scenario has too many states: make it smaller"),
    }
}

#[track_caller]
pub fn assert_violated(outcome: Outcome<impl Debug, impl Display>, violation: Violation) {
    let Outcome::Violated(counterexample) = outcome else { panic!("the search did not find {violation:?}") };
    println!("{counterexample}");
    assert_eq!(counterexample.violation, violation);
}

/// A test for each scenario: with all rules, none of its states breaks an invariant. The caller's `search` is the model.
macro_rules! safe {
    ($($scenario:ident,)*) => {
        mod safe {$(
            #[test]
            fn $scenario() {
                crate::verdicts::assert_safe(super::search(&super::$scenario(), &[]));
            }
        )*}
    };
}

/// A test for each line: a scenario that is safe with the rules breaks an invariant without them.
macro_rules! without {
    ($($name:ident: $($rule:ident)+, $scenario:expr => $violation:ident;)*) => {
        mod without {$(
            #[test]
            fn $name() {
                use super::*;
                crate::verdicts::assert_violated(search(&$scenario, &[$(Rule::$rule),+]), Violation::$violation);
            }
        )*}
    };
}

pub(crate) use {safe, without};
