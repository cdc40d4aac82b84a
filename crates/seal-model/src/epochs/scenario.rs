//! The inputs of a search: what may happen, which rules hold, and what is promised.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// The purge horizon is an earlier sealed round, because a put may have a later epoch than its delete.
    FurtherRound,
    /// Replicas whose views differ also send their purged tombstones, which would otherwise swallow each repair.
    ExchangeUnpurged,
    /// Healing deletes stale values below `sealed`, because a purged tombstone hid values above the purge horizon too.
    HealBySealed,
    /// The tombstone of a stale value has that value's key. A delete at its timestamp would hide higher ids too.
    HealWithOwnKey,
    /// The fence judges the epoch. Without this rule, round k fences the timestamps up to k.
    FenceByEpoch,
    /// A round flushes all memtables before it is sealed.
    FlushAtConfirm,
    /// A compaction purges only after a flush of what the replica took before it had the horizon.
    FlushBeforePurge,
    /// An expired value is purged only by a round that opened a grace after the expiry.
    GraceFromExpiry,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Column {
    X,
    Y,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    Put(Column),
    PutWithTtl(Column),
    DeleteCell(Column),
    DeleteRow,
}

impl Change {
    pub(super) fn is_delete(self) -> bool {
        matches!(self, Change::DeleteCell(_) | Change::DeleteRow)
    }

    pub(super) fn column(self) -> Option<Column> {
        match self {
            Change::Put(column) | Change::PutWithTtl(column) | Change::DeleteCell(column) => Some(column),
            Change::DeleteRow => None,
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub struct WritePlan {
    pub change: Change,
    pub timestamp: u8,
    /// Whether the request reaches only one replica, and is not acknowledged.
    pub times_out: bool,
}

/// The promise about late writes. A write is *late* for a tombstone that hides it if its epoch is at least the round that
/// published the tombstone's purge.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Promise {
    /// A write that is late for any tombstone may take effect or not. The design keeps only this promise.
    #[default]
    LateIsUndefined,
    /// A write that is late for one tombstone is still hidden by another, for which it is not late.
    EachTombstoneHides,
    /// A late write that all replicas showed when it was sealed is safe from the tombstones for which it is late.
    SealedLateWriteStays,
}

#[derive(Clone, Default, Debug)]
pub struct Scenario {
    /// The writes begin in this order, each at any time. A write's place is its id.
    pub writes: Vec<WritePlan>,
    pub rounds: u8,
    /// `gc_grace_seconds`, as the number of rounds that fit into it.
    pub grace_rounds: u8,
    /// Number of replicas with a memtable. The others flush each write at once, which saves states.
    pub memtable_count: usize,
    pub has_failing_rounds: bool,
    /// Whether one replica's disk may be lost, restored or damaged.
    pub has_fault: bool,
    pub promise: Promise,
}

pub(super) type Setup<'a> = crate::setup::Setup<'a, Scenario, Rule>;
