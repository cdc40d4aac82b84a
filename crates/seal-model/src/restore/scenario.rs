//! The inputs of a search: what may happen, which rules hold, and what is promised.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// All participants have their ledger record before `given_up` is set, or a later round could pass its check.
    LedgerBeforeMark,
    /// A member with an unfinished record fails a round's check, because it may still write below that round's seal.
    LedgerFailsCheck,
    /// A member with an unfinished record fails a round's confirm step too.
    LedgerFailsConfirm,
    /// A new record changes the loss counter, because the date of a round in flight may be ahead of a slow clock.
    LedgerCountsAsLoss,
    /// A member whose schema has an unfinished restore does not heal, because its sources may not have the rows yet.
    HealingWaitsForFinish,
    /// The restore sets `given_up`, because replicas are about to differ below the seal.
    MarkGivenUp,
    /// Each repetition sets `given_up` anew, because a round may have made the seal agreed since the last attempt.
    MarkEachAttempt,
    /// `given_up` is no earlier than any round that a participant knows, whatever the clock says.
    MarkCoversOpened,
    /// A participant writes only once it has the mark, or its own healing could delete the row.
    OwnSchemaBeforeRows,
    /// No participant writes until all have the mark, because read repair carries the row to replicas that lack it.
    AllSchemasBeforeRows,
    /// Pulls and comparisons need the same `given_up` on both sides, and not only the same rounds.
    SameGivenUp,
    /// Healing gives no tombstones while the seal is not agreed, because a source may lack the restored row.
    NoTombstonesUnlessAgreed,
    /// A round compares sealed data too while the seal is not agreed, because the restored row lies there.
    CompareAllUnlessAgreed,
    /// The restore finishes only when all participants are done, so that a quorum has the row.
    FinishAfterAll,
    /// A member that the finished restore lists as absent marks the table incomplete.
    ListedIsIncomplete,
    /// That mark voids the pulls of a healing that is under way, because they may predate the rows.
    ListingRestartsHealing,
    /// A member is whole only after pulls from both other replicas, because one of them may have been absent.
    TwoSources,
    /// An incomplete member fails a round's check and confirm step.
    IncompleteFailsRound,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Promise {
    /// All invariants that the design keeps.
    #[default]
    Safety,
    /// Only the invariant that no restored row is lost, so that a trace goes on from the first difference to the loss.
    NoLoss,
    /// Healing never needs an operator. The design does not keep this promise.
    HealsUnaided,
}

#[derive(Clone, Copy, Default, Debug)]
pub struct Scenario {
    /// Number of times that the command may begin. Each attempt interrupts the one before, or repeats a finished one.
    pub attempts: u8,
    /// Number of rounds that may begin, after the one that gave the table its seal.
    pub rounds: u8,
    /// Whether one replica's disk may be damaged or rolled back.
    pub has_fault: bool,
    /// Whether an operator may delete the ledger records of an unfinished restore.
    pub may_abandon: bool,
    /// Whether the clock that dates `given_up` may be behind the dates of earlier rounds.
    pub has_slow_clock: bool,
    /// Whether the table has a second row, whose delete has reached two replicas. The next round purges its tombstone.
    pub has_deleted_row: bool,
    pub promise: Promise,
}

pub(super) type Setup<'a> = crate::setup::Setup<'a, Scenario, Rule>;
