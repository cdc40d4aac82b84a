//! The searches of the model of the seal by token.

use crate::verdicts::{assert_safe, assert_violated, safe, without};
use kula_seal_model::{
    NodeId::{A, B, C, N},
    Violation,
    ranges::{Change, Fault, Move, Rule, Scenario, search},
};

const THERE: Move = Move { from: Some(C), to: Some(N) };
const BACK: Move = Move { from: Some(N), to: Some(C) };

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

fn drain() -> Scenario {
    of_two(Scenario { has_drain: true, ..two_leaders() })
}

fn slow_storage() -> Scenario {
    Scenario { has_slow_storage: true, has_repair: true, ..put_and_delete() }
}

fn siblings_are_removed() -> Scenario {
    Scenario { writes: vec![Change::Sibling, Change::Replace, Change::Remove], write_epoch_max: 1, ..put_and_delete() }
}

fn plain_value_is_removed() -> Scenario {
    Scenario { writes: vec![Change::Put, Change::Remove], ..two_leaders() }
}

fn siblings_meet_damage() -> Scenario {
    Scenario { writes: vec![Change::Sibling, Change::Replace], faults: damage().faults, ..put_and_delete() }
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

fn restored_after_lost_voters() -> Scenario {
    Scenario { has_lost_voters: true, may_miss_owners: false, ..restored_among_strangers() }
}

fn restored_beside_new_voter() -> Scenario {
    Scenario { has_new_voter: true, writes: vec![Change::Put], ..restored_among_strangers() }
}

fn repair_outlasts(faults: &[Fault]) -> Scenario {
    of_two(Scenario { faults: faults.to_vec(), horizons: 2, rounds: 2, ..repair_meets_damage() })
}

fn repair_outlasts_any_loss() -> Scenario {
    repair_outlasts(&[Fault::Unsynced, Fault::Damaged, Fault::Restored])
}

fn repair_outlasts_loss_of_new_owner() -> Scenario {
    let moves = vec![Move { from: None, to: Some(C) }];
    Scenario { owners: vec![A], moves, horizons: 1, ..repair_outlasts(&[Fault::Unsynced]) }
}

fn move_beside_absent_owner() -> Scenario {
    Scenario { moves: vec![THERE], writes: vec![Change::Put], ..put_and_delete() }
}

fn removal() -> Scenario {
    of_two(Scenario { moves: vec![THERE], may_give_up: true, ..put_and_delete() })
}

fn repair_outlasts_removal() -> Scenario {
    Scenario { moves: vec![THERE], may_give_up: true, horizons: 1, ..repair_outlasts(&[]) }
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

fn read_meets_damage() -> Scenario {
    Scenario { has_read: true, faults: damage().faults, ..delete() }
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

safe! {
    two_leaders,
    read,
    repair,
    snapshots,
    siblings,
    drain,
    slow_storage,
    siblings_are_removed,
    plain_value_is_removed,
    siblings_meet_damage,
    resumed_after_restart,
    damage,
    restored_among_strangers,
    restored_after_lost_voters,
    restored_beside_new_voter,
    repair_outlasts_any_loss,
    repair_outlasts_loss_of_new_owner,
    move_beside_absent_owner,
    removal,
    repair_outlasts_removal,
    there_and_back,
    aborted_and_repeated,
    more_copies,
    fewer_copies,
    read_meets_move,
    read_meets_damage,
    repair_meets_move,
    damage_meets_move,
    healing_beside_former_owner,
}

/// Only the first scenario runs without `KULA_LONG`.
#[test]
fn combinations() {
    let of_three = |scenario| Scenario { owners: delete().owners, ..scenario };
    let twice = |scenario| Scenario { horizons: 2, rounds: 2, ..scenario };
    let scenarios = [
        repair_meets_damage(),
        of_three(read_meets_move()),
        Scenario { moves: vec![THERE], may_abort: true, ..put_and_delete() },
        twice(read()),
        twice(repair()),
        twice(repair_meets_move()),
        twice(there_and_back()),
        twice(damage()),
        of_three(repair_meets_move()),
        of_three(damage_meets_move()),
        of_three(healing_beside_former_owner()),
        Scenario { has_repair: true, ..snapshots() },
        of_three(Scenario { starts_with_value: true, ..removal() }),
        twice(removal()),
    ];
    let count = if std::env::var_os("KULA_LONG").is_some() { scenarios.len() } else { 1 };
    scenarios[..count].iter().for_each(|scenario| _ = assert_safe(search(scenario, &[])));
}

without! {
    stamp_above_opened: StampAboveOpened, drain() => WriteRefused;
    await_opened: AwaitOpened, drain() => WriteRefused;
    drain_requests: DrainRequests, drain() => WriteRefused;
    await_fenced: AwaitFenced, put_and_delete() => Diverged;
    settle: Settle, slow_storage() => Diverged;
    compare_all_pairs: CompareAllPairs, put_and_delete() => Diverged;
    compare_all_unsealed: CompareAllUnsealed, put_and_delete() => Diverged;
    version_counts_fence: VersionCountsFence, repair_meets_damage() => Diverged;
    version_counts_seal: VersionCountsSeal, repair() => Resurrected;
    keep_cell_with_later_dots: KeepCellWithLaterDots, siblings_are_removed() => Resurrected;
    merge_all_older_data: MergeAllOlderData, delete() => Resurrected;
    flush_before_drop: FlushBeforeDrop, slow_storage() => Resurrected;
    confirm_schema: ConfirmSchema, damage() => Lost;
    pull_under_same_seal: PullUnderSameSeal, damage() => Resurrected;
    delete_stale_values: DeleteStaleValues, damage() => Resurrected;
    pull_from_quorum: PullFromQuorum, read_meets_damage() => Resurrected;
    hold_incomplete: HoldIncomplete, damage() => Diverged;
    empty_before_transfer: EmptyBeforeTransfer, there_and_back() => Resurrected;
    await_all_owners: AwaitAllOwners, delete() => Diverged;
    hold_moving: HoldMoving, there_and_back() => Resurrected;
    same_owners: SameOwners, there_and_back() => Diverged;
    no_earlier_round: NoEarlierRound, Scenario { has_repair: true, ..two_leaders() } => Resurrected;
    confirm_again: ConfirmAgain, there_and_back() => Resurrected;
    new_epoch_after_restart: NewEpochAfterLoss, repair_outlasts(&[Fault::Unsynced]) => Diverged;
    new_epoch_after_damage: NewEpochAfterLoss, repair_outlasts(&[Fault::Damaged]) => Diverged;
    new_epoch_after_restore: NewEpochAfterLoss, repair_outlasts(&[Fault::Restored]) => Diverged;
    take_opened: TakeOpened, repair_outlasts_loss_of_new_owner() => Diverged;
    loss_voids_round: LossVoidsRound NewEpochAfterLoss, resumed_after_restart() => Diverged;
    void_stays_void: VoidStaysVoid NewEpochAfterLoss, resumed_after_restart() => Diverged;
    compare_for_each_round: CompareForEachRound NewEpochAfterLoss, resumed_after_restart() => Diverged;
    snapshot_after_settle: SnapshotAfterSettle, snapshots() => Diverged;
    hash_later_writes: HashLaterWrites, repair() => Diverged;
    majority_knows_fence: MajorityKnowsFence, restored_among_strangers() => Diverged;
    majority_before_confirm: MajorityBeforeConfirm, restored_among_strangers() => Diverged;
    hand_over_fences: HandOverFences, restored_beside_new_voter() => Diverged;
    joint_majority: JointMajority, restored_beside_new_voter() => Diverged;
    confirm_with_owner: ConfirmWithOwner, restored_after_lost_voters() => Diverged;
    tell_higher_seal: TellHigherSeal, read() => Resurrected;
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

#[test]
fn without_a_late_repair_a_new_comparison_makes_up_for_a_loss() {
    for scenario in [resumed_after_restart(), damage()] {
        assert_safe(search(&scenario, &[Rule::NewEpochAfterLoss]));
    }
}

/// Lost members hand nothing over, so their loss and that of the restored node are one fault too many.
#[test]
fn a_restored_node_misses_a_fence_if_all_others_who_knew_it_are_lost_or_away() {
    assert_violated(
        search(&Scenario { has_lost_voters: true, ..restored_among_strangers() }, &[]),
        Violation::Diverged,
    );
}
