//! The searches of the model of batches.

use crate::verdicts::{assert_safe, assert_violated};
use kula_seal_model::{
    Violation,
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

#[test]
fn with_all_rules_no_state_breaks_an_invariant() {
    for scenario in [three_rounds(), purged_log(), without_quorum()] {
        println!("{scenario:?}");
        assert_safe(search(&scenario, &[]));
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
        println!("{rule:?}");
        assert_violated(search(&scenario, &[rule]), expected);
    }
}

#[test]
fn a_record_that_no_quorum_had_may_become_a_late_write() {
    assert_violated(search(&Scenario { forbids_late_writes: true, ..without_quorum() }, &[]), Violation::Resurrected);
}
