//! The searches of the model with timestamps apart from epochs.

use crate::verdicts::{assert_safe, assert_violated, safe, without};
use kula_seal_model::{
    Violation,
    epochs::{
        Change::{self, DeleteCell, DeleteRow, Put, PutWithTtl},
        Column::{X, Y},
        Promise, Rule, Scenario, WritePlan, search,
    },
};

/// Acknowledged writes with their timestamps, in three rounds: two purge a tombstone, and the third seals a late write.
fn writes(writes: &[(Change, u8)]) -> Scenario {
    let writes = writes.iter().map(|&(change, timestamp)| WritePlan { change, timestamp, times_out: false }).collect();
    Scenario { writes, rounds: 3, ..Scenario::default() }
}

fn put_and_delete() -> Scenario {
    writes(&[(Put(X), 10), (DeleteRow, 20)])
}

/// The put's timestamp is older than every round.
fn backfill() -> Scenario {
    writes(&[(DeleteRow, 20), (Put(X), 1)])
}

fn compaction_races_late_write() -> Scenario {
    Scenario { memtable_count: 3, ..backfill() }
}

fn two_levels() -> Scenario {
    writes(&[(DeleteCell(X), 30), (DeleteRow, 20), (Put(X), 25), (Put(Y), 10)])
}

fn hidden_tombstone() -> Scenario {
    writes(&[(DeleteRow, 30), (DeleteCell(X), 20), (Put(X), 10)])
}

fn retried_delete() -> Scenario {
    writes(&[(DeleteRow, 20), (Put(X), 20), (DeleteRow, 20)])
}

fn expiry() -> Scenario {
    Scenario { memtable_count: 1, ..writes(&[(PutWithTtl(X), 20), (Put(X), 10)]) }
}

fn grace_and_failing_rounds() -> Scenario {
    Scenario { rounds: 5, grace_rounds: 1, has_failing_rounds: true, ..backfill() }
}

fn timeouts() -> Scenario {
    let mut scenario = writes(&[(Put(X), 10), (DeleteRow, 20), (Put(X), 15)]);
    scenario.writes.iter_mut().for_each(|write| write.times_out = true);
    scenario
}

fn healing() -> Scenario {
    Scenario { has_fault: true, ..writes(&[(Put(X), 15), (DeleteRow, 20), (Put(X), 10)]) }
}

fn healing_of_backfill() -> Scenario {
    Scenario { has_fault: true, memtable_count: 1, ..backfill() }
}

fn healing_of_expired() -> Scenario {
    Scenario { has_fault: true, ..writes(&[(Put(X), 10), (PutWithTtl(X), 10), (Put(X), 10)]) }
}

#[test]
fn every_pair_of_writes_is_safe_in_every_order_of_timestamps() {
    let changes = [Put(X), PutWithTtl(X), DeleteCell(X), DeleteRow];
    let pairs = changes.into_iter().flat_map(|first| changes.map(|second| [first, second]));
    let mut state_count = 0;
    // Two plain puts leave nothing to purge.
    for [first, second] in pairs.filter(|pair| *pair != [Put(X); 2]) {
        for timestamp in [10, 20, 30] {
            let scenario = Scenario { has_fault: true, ..writes(&[(first, 20), (second, timestamp)]) };
            state_count += assert_safe(search(&scenario, &[]));
        }
    }
    println!("{state_count} states");
}

safe! {
    put_and_delete,
    backfill,
    compaction_races_late_write,
    two_levels,
    hidden_tombstone,
    retried_delete,
    expiry,
    grace_and_failing_rounds,
    timeouts,
    healing,
    healing_of_backfill,
    healing_of_expired,
}

without! {
    further_round: FurtherRound, put_and_delete() => Resurrected;
    exchange_unpurged: ExchangeUnpurged, backfill() => Diverged;
    heal_by_sealed: HealBySealed, healing() => Resurrected;
    heal_with_own_key: HealWithOwnKey, healing_of_expired() => Lost;
    fence_by_epoch_for_future_timestamps: FenceByEpoch, put_and_delete() => Resurrected;
    fence_by_epoch_for_old_timestamps: FenceByEpoch, backfill() => WriteRefused;
    both_flushes: FlushAtConfirm FlushBeforePurge, compaction_races_late_write() => Resurrected;
    grace_from_expiry: GraceFromExpiry, expiry() => Resurrected;
}

/// Rules that another rule covers, as far as the invariants go.
mod redundant {
    use super::*;

    /// A write that is not late is fenced before either flush. The model of `ranges`, which has delayed state, needs the later one.
    #[test]
    fn either_flush_is_enough() {
        assert_safe(search(&healing_of_backfill(), &[Rule::FlushAtConfirm]));
        assert_safe(search(&healing_of_backfill(), &[Rule::FlushBeforePurge]));
    }
}

/// Promises that the design does not keep with all its rules.
mod known_gap {
    use super::*;

    /// The join drops the lower tombstone although its epoch is later, so its grace ends with that of the higher one.
    #[test]
    fn a_hidden_tombstone_loses_its_grace() {
        assert_violated(
            search(&Scenario { promise: Promise::EachTombstoneHides, ..hidden_tombstone() }, &[]),
            Violation::Resurrected,
        );
    }

    /// A restored disk brings the purged tombstone back, and the exchange of unpurged rows spreads it.
    #[test]
    fn a_restored_tombstone_deletes_a_sealed_late_write() {
        let scenario = Scenario { promise: Promise::SealedLateWriteStays, rounds: 4, memtable_count: 1, ..backfill() };
        assert_safe(search(&scenario, &[]));
        assert_violated(search(&Scenario { has_fault: true, memtable_count: 0, ..scenario }, &[]), Violation::Lost);
    }
}
