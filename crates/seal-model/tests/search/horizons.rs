//! The searches of the model of two ranges under two leaders.

use kula_seal_model::{
    Outcome, Violation,
    horizons::{Rule, Scenario, search},
};

const TWO_LEADERS: Scenario = Scenario { leaders: 2, epochs: 3, ticks: 1, lag: 1 };
const LONG_HOLD: Scenario = Scenario { leaders: 1, epochs: 3, ticks: 4, lag: 0 };
const GRACE_UNDER_TWO_LEADERS: Scenario = Scenario { leaders: 2, epochs: 2, ticks: 2, lag: 0 };

#[test]
fn ranges_keep_their_dates_prior_seals_and_graces() {
    for scenario in [TWO_LEADERS, LONG_HOLD, GRACE_UNDER_TWO_LEADERS] {
        crate::ranges::assert_safe(search(scenario, None));
    }
}

#[test]
fn each_rule_is_needed() {
    for (rule, scenario, violation) in [
        (Rule::PromiseOnce, TWO_LEADERS, Violation::Misdated),
        (Rule::StorePromise, TWO_LEADERS, Violation::Misdated),
        (Rule::DateAfterPromise, TWO_LEADERS, Violation::Misdated),
        (Rule::FinishOpened, TWO_LEADERS, Violation::Miscounted),
        (Rule::KnowOwnersFence, TWO_LEADERS, Violation::Miscounted),
        (Rule::RememberOwnRounds, LONG_HOLD, Violation::PurgedEarly),
        (Rule::RememberOwnEnd, LONG_HOLD, Violation::PurgedEarly),
    ] {
        let Outcome::Violated(found) = search(scenario, Some(rule)) else { panic!("no violation without {rule:?}") };
        println!("without {rule:?}: {found}");
        assert_eq!(found.violation, violation, "{rule:?}");
    }
}
