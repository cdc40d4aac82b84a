//! The searches of the model of two ranges under two leaders.

use crate::verdicts::{assert_safe, assert_violated};
use kula_seal_model::{
    Violation,
    horizons::{Rule, Scenario, search},
};

const TWO_LEADERS: Scenario = Scenario { leaders: 2, epochs: 3, ticks: 1, lag: 1, has_counters: false };
const LONG_HOLD: Scenario = Scenario { leaders: 1, epochs: 3, ticks: 4, lag: 0, has_counters: false };
const GRACE_UNDER_TWO_LEADERS: Scenario = Scenario { leaders: 2, epochs: 2, ticks: 2, lag: 0, has_counters: false };
const COUNTERS: Scenario = Scenario { leaders: 2, epochs: 3, ticks: 0, lag: 0, has_counters: true };

#[test]
fn ranges_keep_their_dates_prior_seals_and_graces() {
    for scenario in [TWO_LEADERS, LONG_HOLD, GRACE_UNDER_TWO_LEADERS, COUNTERS] {
        assert_safe(search(&scenario, &[]));
    }
}

#[test]
fn each_rule_is_needed() {
    for (rule, scenario, violation) in [
        (Rule::PromiseOnce, TWO_LEADERS, Violation::Misdated),
        (Rule::StorePromise, TWO_LEADERS, Violation::Misdated),
        (Rule::DateAfterPromise, TWO_LEADERS, Violation::Misdated),
        (Rule::AwaitWords, COUNTERS, Violation::Miscounted),
        (Rule::WordForLatest, COUNTERS, Violation::Miscounted),
        (Rule::RememberOwnRounds, LONG_HOLD, Violation::PurgedEarly),
        (Rule::RememberOwnEnd, LONG_HOLD, Violation::PurgedEarly),
    ] {
        println!("{rule:?}");
        assert_violated(search(&scenario, &[rule]), violation);
    }
}
