//! The searches behind `docs/mechanism/seal-model.md`. `--nocapture` shows counts and traces.

mod batches;
mod epochs;
mod guests;
mod horizons;
mod ranges;
mod restore;
mod scenarios;
mod short;
mod sstables;
mod verdicts;

use kula_seal_model::{Rule, Violation, search};
use scenarios::*;
use verdicts::{assert_safe, safe, without};

safe! {
    late_writes,
    late_state,
    slow_read,
    two_rounds,
    siblings,
    causal_delete_of_plain_value,
    hints,
    guest,
    late_guest_is_read,
    owner_fails,
    owner_of_siblings_fails,
    restarts,
    delete_after_a_seal,
    hint_is_lost,
    guest_is_restored,
    two_transfers,
    node_joins,
    retry_meets_transfer,
    restored_hint_meets_transfer,
    restored_hint_meets_join,
}

without! {
    check_no_transfer: CheckNoTransfer, two_transfers() => Diverged;
    check_whole: CheckWhole, owner_fails() => Diverged;
    empty_before_transfer: EmptyBeforeTransfer, two_transfers() => Resurrected;
    await_opened: AwaitOpened, late_writes() => WriteRefused;
    drain_requests: DrainRequests, late_writes() => WriteRefused;
    drain_hints_and_guests: DrainHints DrainGuests, guest() => Lost;
    await_fenced: AwaitFenced, late_writes() => Diverged;
    settle: Settle, late_state() => Diverged;
    compare_all_pairs: CompareAllPairs, late_writes() => Diverged;
    confirm_requests: ConfirmRequests, slow_read() => Resurrected;
    same_ring: SameRing, two_transfers() => Diverged;
    same_loss_counter: SameLossCounter, owner_fails() => Diverged;
    keep_counter_only_if_durable: KeepCounterOnlyIfDurable, restarts() => Diverged;
    compare_all_unsealed: CompareAllUnsealed, late_writes() => Diverged;
    stamp_above_opened: StampAboveOpened, late_writes() => WriteRefused;
    fence_writes: FenceWrites, late_writes() => Diverged;
    confirm_schema_of_owner: ConfirmSchema, owner_fails() => Diverged;
    confirm_schema_of_fallback: ConfirmSchema, guest_is_restored() => Resurrected;
    confirm_schema_of_new_node: ConfirmSchema, restored_hint_meets_join() => Resurrected;
    refuse_guests: RefuseGuests, late_guest_is_read() => Diverged;
    hide_fenced_guests: HideFencedGuests, guest_is_restored() => Resurrected;
    drop_fenced_hints: DropFencedHints, hints() => Resurrected;
    skip_fenced_retries: SkipFencedRetries, retry_meets_transfer() => Resurrected;
    version_state: VersionState, late_state() => Resurrected;
    version_counts_fence: VersionCountsFence, owner_fails() => Diverged;
    version_counts_seal: VersionCountsSeal, late_state() => Resurrected;
    keep_cell_with_later_dots: KeepCellWithLaterDots, siblings() => Diverged;
    merge_all_older_data: MergeAllOlderData, late_writes() => Resurrected;
    flush_before_drop: FlushBeforeDrop, late_state() => Resurrected;
    pull_under_same_seal: PullUnderSameSeal, owner_fails() => Resurrected;
    delete_stale_values: DeleteStaleValues, owner_fails() => Resurrected;
    pull_from_quorum: PullFromQuorum, owner_fails() => Resurrected;
}

/// Rules that another rule covers, as far as the invariants go.
mod redundant {
    use super::*;

    /// A guest table outlives its hints, and the comparison makes up for all other hints.
    #[test]
    fn waiting_for_hints_or_for_guests_is_enough() {
        assert_safe(search(&scenarios::hints(), &[Rule::DrainHints]));
        assert_safe(search(&scenarios::guest(), &[Rule::DrainHints]));
        assert_safe(search(&scenarios::guest(), &[Rule::DrainGuests]));
    }

    /// A node drops such data before it gets the range back. The check makes it do so early, so that transfers seldom wait.
    #[test]
    fn data_of_other_ranges_never_serves_again() {
        assert_safe(search(&scenarios::two_transfers(), &[Rule::CheckNoForeignData]));
    }
}

/// Faults that the protocol has with all its rules. The page lists them, and a mend must move its test to `safe`.
mod known_gap {}
