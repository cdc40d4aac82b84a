//! The steps and rules of `docs/mechanism/seal.md`, cut into the smallest parts that can be taken away.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// Check and confirm: no transfer is under way.
    CheckNoTransfer,
    /// Check and confirm: no range is incomplete. Without this, incomplete owners are left out of the comparisons.
    CheckWhole,
    /// Check and confirm: no node has data of a range that it does not own.
    CheckNoForeignData,
    /// A node that may have a fence gets a range only while it has nothing of it.
    EmptyBeforeTransfer,
    /// The round waits until all members know `opened`.
    AwaitOpened,
    /// The round then waits for the requests that began before.
    DrainRequests,
    /// The round waits until hints are delivered.
    DrainHints,
    /// The round waits until guest tables are dropped.
    DrainGuests,
    /// The round waits until all members know `fenced`.
    AwaitFenced,
    /// The round then waits for the writes that replicas took before.
    Settle,
    /// Each pair of owners is compared. Without this, two of the three pairs are enough.
    CompareAllPairs,
    /// Confirm waits for the requests that began before.
    ConfirmRequests,
    /// Each step wants the ring of the check.
    SameRing,
    /// Each step wants the loss counters of the check.
    SameLossCounter,
    /// A restart keeps the loss counter only if every stored write was durable. Without this, one restart loses all that came
    /// after the prelude, as with a log that is synced by periods.
    KeepCounterOnlyIfDurable,
    /// A comparison leaves out only what is below `sealed`. Without this, it leaves out what is below `fenced`.
    CompareAllUnsealed,
    /// Coordinators stamp writes in the epoch of `opened`.
    StampAboveOpened,
    /// Replicas refuse a client's write below `fenced`.
    FenceWrites,
    /// A node that is new, or whose disk went back, serves nothing until it has the schema of a member.
    ConfirmSchema,
    /// No guest below `opened` is stored.
    RefuseGuests,
    /// Reads leave out the guests below `fenced`.
    HideFencedGuests,
    /// Replicas acknowledge and drop hints below `fenced`.
    DropFencedHints,
    /// A retry below `fenced` is not sent.
    SkipFencedRetries,
    /// Replicas refuse state below `fenced` that has a lower version.
    VersionState,
    /// The version rises with `fenced`.
    VersionCountsFence,
    /// The version rises with `sealed`.
    VersionCountsSeal,
    /// A cell keeps its floor and its dead dots while it has a dot at or above the seal.
    KeepCellWithLaterDots,
    /// Only a merge that has all older data drops a tombstone.
    MergeAllOlderData,
    /// No merge drops a tombstone before all that the replica took earlier is stored.
    FlushBeforeDrop,
    /// An incomplete range is pulled under the seal of its source.
    PullUnderSameSeal,
    /// A value below the seal that the source lacks gets a tombstone again.
    DeleteStaleValues,
    /// An incomplete range is pulled from two owners. Without this, one is enough.
    PullFromQuorum,
}
