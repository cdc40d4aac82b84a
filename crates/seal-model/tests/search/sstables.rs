//! The searches of the model of a piece that moves as SSTables.

use crate::verdicts::{assert_safe, assert_violated};
use kula_seal_model::{
    Violation,
    sstables::{Rule, Scenario, search},
};

const ONE_SOURCE: Scenario = Scenario { sources: 1 };
const TWO_SOURCES: Scenario = Scenario { sources: 2 };

#[test]
fn a_piece_brings_every_write_and_no_value_without_its_tombstone() {
    for scenario in [ONE_SOURCE, TWO_SOURCES] {
        assert_safe(search(&scenario, &[]));
    }
}

#[test]
fn each_rule_is_needed() {
    for (rule, scenario, violation) in [
        (Rule::FlushBeforeOffer, ONE_SOURCE, Violation::Lost),
        (Rule::OfferOneMoment, ONE_SOURCE, Violation::Resurrected),
        (Rule::ForgetSealedOfFurtherSource, TWO_SOURCES, Violation::Resurrected),
        (Rule::AdoptTogether, ONE_SOURCE, Violation::Resurrected),
        (Rule::DeleteStagedAtStart, ONE_SOURCE, Violation::Resurrected),
        (Rule::ArriveAfterAdoption, ONE_SOURCE, Violation::Lost),
    ] {
        println!("{rule:?}");
        assert_violated(search(&scenario, &[rule]), violation);
    }
}
