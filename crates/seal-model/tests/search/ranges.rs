//! The searches of the model of the seal by token.

use kula_seal_model::{
    NodeId::{A, B, C, N},
    Outcome, Violation,
    ranges::{Change, Fault, Move, Rule, Scenario, search},
};
use std::fmt::{Debug, Display};

const THERE: Move = Move { from: Some(C), to: Some(N) };
const BACK: Move = Move { from: Some(N), to: Some(C) };

pub fn assert_safe(outcome: Outcome<impl Debug, impl Display>) {
    match outcome {
        Outcome::Safe { state_count, goal_count } => {
            println!("{state_count} states");
            assert!(goal_count > 0, "no run of this scenario comes to its end");
        }
        Outcome::Violated(counterexample) => panic!("{counterexample}"),
        Outcome::TooLarge => panic!("the scenario has too many states: make it smaller"),
    }
}

fn assert_violated(scenario: &Scenario, removed_rules: &[Rule], violation: Violation) {
    let Outcome::Violated(counterexample) = search(scenario, removed_rules) else {
        panic!("no violation without {removed_rules:?}")
    };
    println!("{counterexample}");
    assert_eq!(counterexample.violation, violation);
}

fn put_and_delete() -> Scenario {
    let (owners, writes) = (vec![A, B, C], vec![Change::Put, Change::Delete]);
    Scenario { owners, writes, horizons: 1, rounds: 1, ..Scenario::default() }
}

fn delete() -> Scenario {
    Scenario { starts_with_value: true, ..put_and_delete() }
}

fn of_two(scenario: Scenario) -> Scenario {
    Scenario { owners: vec![A, C], ..scenario }
}

/// The table's other ranges have gone on while this one was held.
fn behind(scenario: Scenario) -> Scenario {
    Scenario { sealed_elsewhere: 3, ..scenario }
}

fn two_leaders() -> Scenario {
    Scenario { horizons: 2, rounds: 2, write_epoch_max: 1, ..put_and_delete() }
}

fn read() -> Scenario {
    Scenario { has_read: true, write_epoch_max: 1, ..put_and_delete() }
}

fn repair() -> Scenario {
    Scenario { has_repair: true, write_epoch_max: 1, ..put_and_delete() }
}

fn snapshots() -> Scenario {
    Scenario { has_snapshots: true, write_epoch_max: 1, ..put_and_delete() }
}

fn siblings() -> Scenario {
    of_two(Scenario { writes: vec![Change::Sibling, Change::Sibling, Change::Replace], ..two_leaders() })
}

fn upgrade() -> Scenario {
    Scenario { has_upgrade: true, has_read: true, rounds: 2, ..delete() }
}

fn resumed_after_restart() -> Scenario {
    Scenario { faults: vec![Fault::Unsynced], rounds: 2, may_resume: true, ..put_and_delete() }
}

fn damage() -> Scenario {
    let writes = vec![Change::Put, Change::Delete, Change::Put];
    Scenario { faults: vec![Fault::Damaged, Fault::Restored], writes, may_resume: true, ..delete() }
}

fn restored_among_strangers() -> Scenario {
    of_two(Scenario { faults: vec![Fault::Restored], may_miss_owners: true, ..put_and_delete() })
}

fn restored_among_new_voters() -> Scenario {
    Scenario { has_new_voters: true, may_miss_owners: false, ..restored_among_strangers() }
}

fn move_beside_absent_owner() -> Scenario {
    Scenario { moves: vec![THERE], writes: vec![Change::Put], ..put_and_delete() }
}

fn removal() -> Scenario {
    of_two(Scenario { moves: vec![THERE], may_give_up: true, ..put_and_delete() })
}

fn there_and_back() -> Scenario {
    of_two(Scenario { moves: vec![THERE, BACK], ..delete() })
}

fn aborted_and_repeated() -> Scenario {
    of_two(Scenario { moves: vec![THERE, THERE], may_abort: true, ..delete() })
}

fn more_copies() -> Scenario {
    of_two(Scenario { moves: vec![Move { from: None, to: Some(N) }], rounds: 2, ..put_and_delete() })
}

fn fewer_copies() -> Scenario {
    Scenario { moves: vec![Move { from: Some(C), to: None }], may_abort: true, has_late_page: true, ..delete() }
}

fn read_meets_move() -> Scenario {
    of_two(Scenario { moves: vec![THERE], has_read: true, ..delete() })
}

fn repair_meets_damage() -> Scenario {
    Scenario { has_repair: true, faults: damage().faults, ..delete() }
}

fn repair_meets_move() -> Scenario {
    of_two(Scenario { moves: vec![THERE], has_repair: true, ..delete() })
}

fn damage_meets_move() -> Scenario {
    of_two(Scenario { moves: vec![THERE], faults: damage().faults, ..delete() })
}

fn healing_beside_former_owner() -> Scenario {
    Scenario { moves: vec![Move { from: Some(A), to: Some(N) }], ..damage_meets_move() }
}

/// With all rules, no state of these scenarios breaks an invariant.
mod safe {
    use super::{Scenario, assert_safe, search};

    macro_rules! tests {
        ($($scenario:ident,)*) => {$(
            #[test]
            fn $scenario() {
                assert_safe(search(&super::$scenario(), &[]));
            }
        )*};
    }

    tests! {
        two_leaders,
        read,
        repair,
        snapshots,
        siblings,
        upgrade,
        resumed_after_restart,
        damage,
        restored_among_strangers,
        restored_among_new_voters,
        move_beside_absent_owner,
        removal,
        there_and_back,
        aborted_and_repeated,
        more_copies,
        fewer_copies,
        read_meets_move,
        repair_meets_move,
        damage_meets_move,
        healing_beside_former_owner,
    }

    /// Only the first scenario runs without `KULA_LONG`.
    #[test]
    fn combinations() {
        let of_three = |scenario| Scenario { owners: super::delete().owners, ..scenario };
        let twice = |scenario| Scenario { horizons: 2, rounds: 2, ..scenario };
        let scenarios = [
            super::repair_meets_damage(),
            of_three(super::read_meets_move()),
            Scenario { moves: vec![super::THERE], may_abort: true, ..super::put_and_delete() },
            twice(super::read()),
            twice(super::repair()),
            twice(super::repair_meets_move()),
            twice(super::there_and_back()),
            twice(super::damage()),
            of_three(super::repair_meets_move()),
            of_three(super::damage_meets_move()),
            of_three(super::healing_beside_former_owner()),
            Scenario { has_repair: true, ..super::snapshots() },
            of_three(Scenario { starts_with_value: true, ..super::removal() }),
            twice(super::removal()),
        ];
        let count = if std::env::var_os("KULA_LONG").is_some() { scenarios.len() } else { 1 };
        scenarios[..count].iter().for_each(|scenario| assert_safe(search(scenario, &[])));
    }
}

/// Each rule is needed: a scenario that is safe with it breaks an invariant without it.
mod without {
    use super::*;

    macro_rules! tests {
        ($($name:ident: $rule:ident, $scenario:expr => $violation:ident;)*) => {$(
            #[test]
            fn $name() {
                assert_violated(&$scenario, &[Rule::$rule], Violation::$violation);
            }
        )*};
    }

    tests! {
        await_all_owners: AwaitAllOwners, delete() => Diverged;
        hold_moving: HoldMoving, there_and_back() => Resurrected;
        same_owners: SameOwners, there_and_back() => Diverged;
        no_earlier_round: NoEarlierRound, Scenario { has_repair: true, ..two_leaders() } => Resurrected;
        confirm_again: ConfirmAgain, there_and_back() => Resurrected;
        loss_voids_round: LossVoidsRound, resumed_after_restart() => Diverged;
        void_stays_void: VoidStaysVoid, resumed_after_restart() => Diverged;
        compare_for_each_round: CompareForEachRound, resumed_after_restart() => Diverged;
        snapshot_after_settle: SnapshotAfterSettle, snapshots() => Diverged;
        hash_later_writes: HashLaterWrites, repair() => Diverged;
        majority_knows_fence: MajorityKnowsFence, restored_among_strangers() => Diverged;
        majority_before_confirm: MajorityBeforeConfirm, restored_among_strangers() => Diverged;
        confirm_with_owner: ConfirmWithOwner, restored_among_new_voters() => Diverged;
        tell_higher_seal: TellHigherSeal, read() => Resurrected;
        old_read_knows_no_seal: OldReadKnowsNoSeal, upgrade() => Resurrected;
        owners_know_format: OwnersKnowFormat, upgrade() => Resurrected;
        repair_under_one_ring: RepairUnderOneRing, repair_meets_move() => Resurrected;
        page_under_one_ring: PageUnderOneRing, fewer_copies() => Resurrected;
        take_schema: TakeSchema, there_and_back() => Resurrected;
        source_knows_transfer: SourceKnowsTransfer, there_and_back() => Resurrected;
        source_is_confirmed: SourceIsConfirmed, damage_meets_move() => Resurrected;
        leftovers_after_schema: LeftoversAfterSchema, there_and_back() => Resurrected;
        seal_arrives_with_data: SealArrivesWithData, healing_beside_former_owner() => Resurrected;
        await_hand_over: AwaitHandOver, move_beside_absent_owner() => Lost;
        fence_by_token: FenceByToken, put_and_delete() => Diverged;
        purge_by_token: PurgeByToken, behind(delete()) => Resurrected;
        read_by_token: ReadByToken, behind(read()) => Resurrected;
        version_by_token: VersionByToken, behind(repair()) => Resurrected;
        heal_by_token_in_a_held_range: HealByToken, behind(damage()) => Lost;
        heal_by_token_beside_a_held_range: HealByToken, damage() => Resurrected;
        watermark_by_token: WatermarkByToken, behind(siblings()) => Lost;
    }
}

/// Promises that the design does not keep with all its rules.
mod known_gap {
    use super::*;

    #[test]
    fn a_repair_that_outlasts_the_healing_of_its_source_brings_a_lost_write_to_some_owners() {
        assert_violated(&Scenario { may_outlast_source: true, ..repair_meets_damage() }, &[], Violation::Diverged);
    }

    #[test]
    fn a_restart_with_a_periodic_sync_has_that_gap_too_and_a_new_fence_after_each_loss_would_close_it() {
        for fault in [Fault::Unsynced, Fault::Damaged, Fault::Restored] {
            let late = Scenario { may_outlast_source: true, faults: vec![fault], ..repair_meets_damage() };
            let late = of_two(Scenario { horizons: 2, rounds: 2, ..late });
            assert_violated(&late, &[], Violation::Diverged);
            assert_safe(search(&Scenario { fences_after_loss: true, ..late }, &[]));
        }
    }

    #[test]
    fn a_restored_node_misses_a_fence_that_neither_its_voters_nor_an_owner_within_reach_knows() {
        assert_violated(&Scenario { has_new_voters: true, ..restored_among_strangers() }, &[], Violation::Diverged);
    }
}
