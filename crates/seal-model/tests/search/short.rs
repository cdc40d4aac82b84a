//! The searches of the model of a replica that is wrong without knowing it.

use crate::verdicts::{assert_safe, assert_violated, safe, without};
use kula_seal_model::{
    Violation,
    short::{Promise, Rule, Scenario, SecondLoss, Wrong, search},
};

/// One healing or one move.
fn one_event(wrong: Wrong) -> Scenario {
    Scenario { copies: 3, wrong, healings: 1, moves: 1, events: 1, ..Scenario::default() }
}

fn events(count: u8, scenario: Scenario) -> Scenario {
    Scenario { healings: count, moves: count, events: count, ..scenario }
}

fn no_loss(scenario: Scenario) -> Scenario {
    Scenario { promise: Promise::NoLoss, ..scenario }
}

fn short_replica() -> Scenario {
    Scenario { has_sweep: true, has_later_write: true, ..one_event(Wrong::LosesRows) }
}

fn short_replica_of_four() -> Scenario {
    Scenario { copies: 4, has_outage: true, ..one_event(Wrong::LosesRows) }
}

fn short_replica_and_three_events() -> Scenario {
    no_loss(events(3, one_event(Wrong::LosesRows)))
}

fn second_loss_once_noticed() -> Scenario {
    Scenario { second_loss: SecondLoss::OnceNoticed, ..one_event(Wrong::LosesRows) }
}

fn second_loss_after_next_round() -> Scenario {
    Scenario { second_loss: SecondLoss::AfterNextRound, ..one_event(Wrong::LosesRows) }
}

/// No deleted row returns after any losses that the nodes notice.
fn noticed_losses() -> Scenario {
    events(3, Scenario { has_sweep: true, has_later_write: true, has_outage: true, ..one_event(Wrong::Never) })
}

fn old_shard() -> Scenario {
    events(2, Scenario { has_sweep: true, ..one_event(Wrong::OldShard) })
}

fn old_shard_of_two() -> Scenario {
    Scenario { copies: 2, ..old_shard() }
}

fn restore() -> Scenario {
    events(2, one_event(Wrong::Restore))
}

safe! {
    short_replica,
    short_replica_of_four,
    short_replica_and_three_events,
    second_loss_once_noticed,
    second_loss_after_next_round,
    noticed_losses,
    old_shard,
    old_shard_of_two,
    restore,
}

without! {
    ask_every_owner: AskEveryOwner, no_loss(short_replica()) => Lost;
    all_must_lack: AllMustLack, no_loss(short_replica()) => Lost;
    spread: Spread, second_loss_once_noticed() => Lost;
    void: Void, second_loss_after_next_round() => Lost;
    void_last: VoidLast, short_replica() => Resurrected;
    later_write_is_no_difference: LaterWriteIsNoDifference, noticed_losses() => Resurrected;
    compare_added_copy: CompareAddedCopy, short_replica() => Lost;
    stand_in_adds_copy: StandInAddsCopy, short_replica_and_three_events() => Lost;
    notice_old_shard: NoticeOldShard, old_shard() => Resurrected;
    notice_old_shard_of_two: NoticeOldShard, no_loss(old_shard_of_two()) => Lost;
    restore_voids: RestoreVoids, no_loss(restore()) => Lost;
    unfinished_heals_nobody: UnfinishedHealsNobody, no_loss(restore()) => Lost;
    unfinished_moves_nothing: UnfinishedMovesNothing, no_loss(restore()) => Lost;
    unfinished_holds_round: UnfinishedHoldsRound, no_loss(restore()) => Lost;
    unfinished_serves_no_read: UnfinishedServesNoRead, no_loss(restore()) => Lost;
}

/// Promises that the design does not keep with all its rules. Each test first shows that one fault alone is not enough.
mod known_gap {
    use super::*;

    fn assert_needs_second_fault(alone: Scenario, second: Scenario, violation: Violation) {
        assert_safe(search(&alone, &[]));
        assert_violated(search(&second, &[]), violation);
    }

    #[test]
    fn a_healing_with_only_one_source_believes_it() {
        let alone = events(0, Scenario { copies: 2, has_sweep: true, ..one_event(Wrong::LosesRows) });
        assert_needs_second_fault(alone, Scenario { healings: 1, events: 1, ..alone }, Violation::Lost);
    }

    /// The other owners cannot tell it from a live row that they have lost.
    #[test]
    fn a_healing_spreads_the_row_of_a_tombstone_that_a_source_has_lost_unnoticed() {
        let alone = events(0, one_event(Wrong::LosesTombstone));
        assert_needs_second_fault(alone, Scenario { healings: 1, events: 1, ..alone }, Violation::Resurrected);
    }

    /// This way needs no second fault, and no rule of healing has a part in it.
    #[test]
    fn a_repair_spreads_that_row_too() {
        let scenario = events(0, Scenario { has_sweep: true, ..one_event(Wrong::LosesTombstone) });
        assert_violated(search(&scenario, &[]), Violation::Resurrected);
    }

    /// A healing gives no tombstones from the void until the next round.
    #[test]
    fn a_disk_that_goes_back_under_a_void_seal_keeps_its_deleted_row() {
        assert_needs_second_fault(short_replica(), events(2, short_replica()), Violation::Resurrected);
    }
}
