//! The searches of the model of a restore below the seal.

use crate::verdicts::{assert_safe, assert_violated, safe, without};
use kula_seal_model::{
    Violation,
    restore::{Promise, Rule, Scenario, search},
};

fn round() -> Scenario {
    Scenario { attempts: 1, rounds: 1, ..Scenario::default() }
}

fn fault() -> Scenario {
    Scenario { attempts: 1, has_fault: true, ..Scenario::default() }
}

fn slow_clock() -> Scenario {
    Scenario { has_slow_clock: true, ..round() }
}

fn all_in_one_attempt() -> Scenario {
    Scenario { has_fault: true, may_abandon: true, ..slow_clock() }
}

/// One round may be in flight when the restore begins, and the other makes the seal agreed again.
fn two_rounds_and_fault() -> Scenario {
    Scenario { rounds: 2, ..fault() }
}

fn repeated_with_round() -> Scenario {
    Scenario { attempts: 2, may_abandon: true, ..slow_clock() }
}

fn repeated_with_fault() -> Scenario {
    Scenario { attempts: 2, may_abandon: true, ..fault() }
}

fn deleted_row() -> Scenario {
    Scenario { rounds: 2, has_deleted_row: true, ..round() }
}

fn deleted_row_and_fault_without_restore() -> Scenario {
    Scenario { attempts: 0, has_fault: true, ..deleted_row() }
}

/// The naive design skips the absent node. A participant that heals from it later takes the restored row for deleted.
#[test]
fn skipping_the_absent_node_loses_rows() {
    let scenario = Scenario { promise: Promise::NoLoss, ..fault() };
    assert_violated(search(&scenario, &[Rule::MarkGivenUp, Rule::ListedIsIncomplete]), Violation::Lost);
}

safe! {
    all_in_one_attempt,
    two_rounds_and_fault,
    repeated_with_round,
    repeated_with_fault,
    deleted_row,
    deleted_row_and_fault_without_restore,
}

without! {
    ledger_before_mark: LedgerBeforeMark, round() => Diverged;
    ledger_fails_check: LedgerFailsCheck, round() => Diverged;
    ledger_counts_as_loss: LedgerCountsAsLoss, slow_clock() => Diverged;
    healing_waits_for_finish: HealingWaitsForFinish, fault() => Lost;
    mark_given_up: MarkGivenUp, round() => Diverged;
    mark_each_attempt: MarkEachAttempt, repeated_with_round() => Diverged;
    mark_covers_opened: MarkCoversOpened, slow_clock() => Diverged;
    all_schemas_before_rows: AllSchemasBeforeRows, fault() => Lost;
    any_schema_before_rows: OwnSchemaBeforeRows AllSchemasBeforeRows, fault() => Lost;
    same_given_up: SameGivenUp, round() => Diverged;
    no_tombstones_unless_agreed: NoTombstonesUnlessAgreed, fault() => Lost;
    compare_all_unless_agreed: CompareAllUnlessAgreed, round() => Diverged;
    finish_after_all: FinishAfterAll, round() => Lost;
    listed_is_incomplete: ListedIsIncomplete, round() => FalselyWhole;
    listing_restarts_healing: ListingRestartsHealing, fault() => FalselyWhole;
    two_sources: TwoSources, fault() => Lost;
}

/// Rules that another rule covers, as far as the invariants go.
mod redundant {
    use super::*;

    /// The wait for all schemas includes a participant's own. A ledger record or an incomplete range that appears after the
    /// check changes the loss counter, and an incomplete member is in no comparison.
    #[test]
    fn three_rules_are_never_needed_alone() {
        let rules = [Rule::OwnSchemaBeforeRows, Rule::LedgerFailsConfirm, Rule::IncompleteFailsRound];
        assert_safe(search(&all_in_one_attempt(), &rules));
    }
}

/// Promises that the design does not keep with all its rules.
mod known_gap {
    use super::*;

    /// Healing gives no tombstones until the seal is agreed again, so a disk from before the delete keeps its row.
    #[test]
    fn a_rolled_back_disk_brings_a_deleted_row_back() {
        assert_violated(search(&Scenario { rounds: 1, has_fault: true, ..deleted_row() }, &[]), Violation::Resurrected);
    }

    /// The absent member is incomplete already, so a single fault leaves one whole replica where healing needs two.
    #[test]
    fn a_fault_beside_an_absent_member_needs_an_operator() {
        assert_violated(search(&Scenario { promise: Promise::HealsUnaided, ..fault() }, &[]), Violation::Stuck);
    }

    /// The second restore counts the incomplete member of the first towards its quorum, and lists another.
    #[test]
    fn two_restores_with_different_absent_members_need_an_operator() {
        let scenario = Scenario { attempts: 2, promise: Promise::HealsUnaided, ..Scenario::default() };
        assert_violated(search(&scenario, &[]), Violation::Stuck);
    }
}
