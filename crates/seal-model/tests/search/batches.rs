//! The searches of the model of batches.

use kula_seal_model::{
    Outcome, Violation,
    batches::{Rule, Scenario, search},
};

fn three_rounds() -> Scenario {
    Scenario { rounds: 3, ..Scenario::default() }
}

fn purged_log() -> Scenario {
    Scenario { rounds: 2, log_rounds: 2, ..Scenario::default() }
}

fn without_quorum() -> Scenario {
    Scenario { rounds: 2, begins_without_quorum: true, ..Scenario::default() }
}

/// The first violation; None if all states are safe.
fn violation(scenario: Scenario, removed_rules: &[Rule]) -> Option<Violation> {
    match search(&scenario, removed_rules) {
        Outcome::Safe { state_count, goal_count } => {
            println!("{scenario:?} without {removed_rules:?}: {state_count} states");
            assert!(goal_count > 0, "no round of this scenario purges anything");
            None
        }
        Outcome::Violated(counterexample) => {
            println!("without {removed_rules:?}: {counterexample}");
            Some(counterexample.violation)
        }
        Outcome::TooLarge => panic!("the scenario has too many states: make it smaller"),
    }
}

#[test]
fn with_all_rules_no_state_breaks_an_invariant() {
    for scenario in [three_rounds(), purged_log(), without_quorum()] {
        assert_eq!(violation(scenario, &[]), None, "{scenario:?}");
    }
}

#[test]
fn each_rule_is_needed() {
    for (rule, scenario, expected) in [
        (Rule::NeverDiscard, three_rounds(), Violation::HalfBatch),
        (Rule::PinEpoch, three_rounds(), Violation::Resurrected),
        (Rule::PinEpochOfLog, purged_log(), Violation::Resurrected),
        (Rule::ReadAgain, three_rounds(), Violation::Resurrected),
        (Rule::ListAfterFence, three_rounds(), Violation::Resurrected),
        (Rule::SpreadClears, three_rounds(), Violation::Resurrected),
        (Rule::HoldListed, three_rounds(), Violation::Resurrected),
        (Rule::ListMajority, three_rounds(), Violation::Resurrected),
        (Rule::RememberFirstRound, three_rounds(), Violation::Resurrected),
        (Rule::PurgeInLaterRound, three_rounds(), Violation::Resurrected),
    ] {
        assert_eq!(violation(scenario, &[rule]), Some(expected), "{rule:?}");
    }
}

#[test]
fn a_record_that_no_quorum_had_may_become_a_late_write() {
    assert_eq!(
        violation(Scenario { forbids_late_writes: true, ..without_quorum() }, &[]),
        Some(Violation::Resurrected)
    );
}
