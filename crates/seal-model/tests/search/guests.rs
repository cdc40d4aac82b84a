//! The searches of the model of guests.

use crate::verdicts::{assert_safe, assert_violated};
use kula_seal_model::{
    Violation,
    guests::{Rule, Scenario, search},
};

fn strict() -> Scenario {
    Scenario { rounds: 3, has_restored_disk: true, ..Scenario::default() }
}

fn sloppy() -> Scenario {
    Scenario { is_sloppy: true, ..strict() }
}

fn turns_strict() -> Scenario {
    Scenario { mode_changes: 1, ..sloppy() }
}

fn upgrade() -> Scenario {
    Scenario { is_old: true, ..strict() }
}

fn turns_sloppy() -> Scenario {
    Scenario { mode_changes: 1, ..strict() }
}

fn lagging() -> Scenario {
    Scenario { rounds: 2, mode_changes: 2, has_lagging_nodes: true, ..strict() }
}

/// No write is late here, because the leader knows of writes at `ANY` before any is acknowledged.
fn without_grace() -> Scenario {
    Scenario { is_calm_without_grace: true, forbids_late_writes: true, ..strict() }
}

/// A safe search has also reached its goal, which is the purge of the delete.
#[test]
fn a_table_without_grace_and_without_writes_at_any_waits_for_no_keeper() {
    assert_safe(search(&Scenario { has_silent_keepers: true, ..without_grace() }, &[]));
}

#[test]
fn with_all_rules_no_state_breaks_an_invariant() {
    for scenario in [strict(), sloppy(), turns_strict(), upgrade(), turns_sloppy(), lagging(), without_grace()] {
        println!("{scenario:?}");
        assert_safe(search(&scenario, &[]));
    }
}

#[test]
fn each_rule_is_needed() {
    for (rule, scenario, expected) in [
        (Rule::WordsIfSloppy, sloppy(), Violation::Resurrected),
        (Rule::WordsWithoutGrace, without_grace(), Violation::Resurrected),
        (Rule::Announce, without_grace(), Violation::Resurrected),
        (Rule::WordsAfterSloppy, turns_strict(), Violation::Resurrected),
        (Rule::WordsAfterUpgrade, upgrade(), Violation::Lost),
        (Rule::WordKnowsOpened, sloppy(), Violation::Lost),
        (Rule::WordCoversHints, sloppy(), Violation::Lost),
        (Rule::HideBelowRead, turns_sloppy(), Violation::Resurrected),
        (Rule::RefuseLateGuests, sloppy(), Violation::Lost),
        (Rule::Renew, strict(), Violation::Lost),
        (Rule::KeepTimestamp, strict(), Violation::Resurrected),
        (Rule::MarkOnlyGuests, strict(), Violation::Resurrected),
        (Rule::KeepMark, strict(), Violation::Lost),
        (Rule::RenewOnlyUnheard, sloppy(), Violation::Resurrected),
        (Rule::OnlyWordsProve, lagging(), Violation::Lost),
        (Rule::WordsBeforeEras, upgrade(), Violation::Lost),
    ] {
        println!("{rule:?}");
        assert_violated(search(&scenario, &[rule]), expected);
    }
}

#[test]
fn a_write_at_any_whose_keeper_misses_a_fence_may_become_a_late_write() {
    assert_violated(search(&Scenario { forbids_late_writes: true, ..strict() }, &[]), Violation::Resurrected);
}
