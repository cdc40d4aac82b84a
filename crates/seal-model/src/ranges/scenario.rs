//! The events that a search allows, and the rules that it can remove.

use crate::{cell::Epoch, node::NodeId};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// A coordinator dates its writes in the epoch of `opened`.
    StampAboveOpened,
    /// The fence waits until the coordinators within reach know `opened`.
    AwaitOpened,
    /// The fence waits for the requests that a coordinator began before it knew `opened`.
    DrainRequests,
    /// An owner settles only once it knows the fence.
    AwaitFenced,
    /// An owner settles only once the writes that it took before the fence are stored.
    Settle,
    /// Each pair of owners is compared. Without this, one pair may be missing.
    CompareAllPairs,
    /// A comparison leaves out only what is below `sealed`. Without this, it leaves out what is below `fenced`.
    CompareAllUnsealed,
    /// The version of a repair rises with `fenced`.
    VersionCountsFence,
    /// The version of a repair rises with `sealed`.
    VersionCountsSeal,
    /// A cell keeps its floor and its dead dots while it has a dot at or above the seal.
    KeepCellWithLaterDots,
    /// Only a merge that has all older data drops a tombstone.
    MergeAllOlderData,
    /// No merge drops a tombstone before all that the replica took earlier is stored.
    FlushBeforeDrop,
    /// A node whose disk went back takes no write until its schema is confirmed.
    ConfirmSchema,
    /// An incomplete range is pulled under the seal of its source.
    PullUnderSameSeal,
    /// A value below the seal that the source lacks gets a tombstone again.
    DeleteStaleValues,
    /// An incomplete range is pulled from enough owners to meet every quorum. Without this, one is enough.
    PullFromQuorum,
    /// An owner that is incomplete answers no step, and is in no comparison. Without this, the round goes on without it.
    HoldIncomplete,
    /// A node that may have a fence gets a range only while it has nothing of it.
    EmptyBeforeTransfer,
    /// A range with an absent owner is held.
    AwaitAllOwners,
    /// An owner answers no step for a range that moves under its own ring.
    HoldMoving,
    /// The owners have the ring of the round, as far as the range goes.
    SameOwners,
    /// An owner that knows of a later round answers no step of an earlier one.
    NoEarlierRound,
    /// An owner tests its ring and its data once more after all comparisons.
    ConfirmAgain,
    /// An owner that has lost data takes part only in rounds that were opened afterwards.
    NewEpochAfterLoss,
    /// A new owner knows which round was opened before it came.
    TakeOpened,
    /// A loss ends an owner's part in the rounds that it has settled for.
    LossVoidsRound,
    /// An owner that has lost data stays out of the round, even if a leader repeats the steps.
    VoidStaysVoid,
    /// A new round under an old horizon compares anew.
    CompareForEachRound,
    /// The files that a comparison hashes are chosen after the owner has settled.
    SnapshotAfterSettle,
    /// A comparison also hashes writes above the fence, which may hide older ones.
    HashLaterWrites,
    MajorityKnowsFence,
    /// A majority knows the fence before any owner confirms.
    MajorityBeforeConfirm,
    /// The voters change only once majorities of the old and the next ones know the same fence.
    HandOverFences,
    /// Meanwhile a round needs both majorities.
    JointMajority,
    /// A restored node has the schema of another owner before it takes writes.
    ConfirmWithOwner,
    /// A replica does not serve a read that began under a lower seal.
    TellHigherSeal,
    /// A repair is refused once the owners have changed.
    RepairUnderOneRing,
    /// A streamed page is refused after its phase.
    PageUnderOneRing,
    /// A new owner has the schema of an old one before the range moves.
    TakeSchema,
    /// That old owner knows the transfer.
    SourceKnowsTransfer,
    /// That old owner's schema has not gone back.
    SourceIsConfirmed,
    /// The search for leftovers follows that schema.
    LeftoversAfterSchema,
    /// A copy counts only if the receiver has the seal that its source has afterwards.
    SealArrivesWithData,
    /// An owner that goes stays an owner until its own data is copied.
    AwaitHandOver,
    /// This and the following rules take the seal of the key's token, and not that of another range.
    FenceByToken,
    PurgeByToken,
    ReadByToken,
    VersionByToken,
    HealByToken,
    WatermarkByToken,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Change {
    Put,
    Delete,
    /// A causal put without a context.
    Sibling,
    /// A causal put that replaces what one owner shows, with a watermark for the sealed epochs.
    Replace,
    /// A causal delete of what one owner shows. Its floor has the date of the plain value that it names.
    Remove,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Fault {
    /// The tombstones are lost, and the first value shows again.
    Damaged,
    /// Data, seal and ring are as at the start.
    Restored,
    /// A restart loses what a log with a periodic sync had acknowledged. The range still counts as whole.
    Unsynced,
}

/// A change of the owners. Without `to` there are fewer copies afterwards, and without `from` more.
#[derive(Clone, Copy)]
pub struct Move {
    pub from: Option<NodeId>,
    pub to: Option<NodeId>,
}

#[derive(Clone, Default)]
pub struct Scenario {
    /// The owners at the start.
    pub owners: Vec<NodeId>,
    pub writes: Vec<Change>,
    /// Whether all owners have the first write, a put, at the start. Its hints may still arrive.
    pub starts_with_value: bool,
    /// The highest epoch of a write.
    pub write_epoch_max: Epoch,
    pub horizons: Epoch,
    /// Rounds in all. Two may run at once, under one horizon or two.
    pub rounds: u8,
    /// Whether a leader may repeat the steps of a round, and keep its comparisons.
    pub may_resume: bool,
    /// Whether comparisons hash snapshots, and not the live data.
    pub has_snapshots: bool,
    pub has_read: bool,
    /// Whether one repair may be read at any time, and arrive at any later time.
    pub has_repair: bool,
    pub has_late_page: bool,
    /// Whether a write or a repair that a replica has admitted can wait on its way to storage.
    pub has_slow_storage: bool,
    /// Whether one coordinator takes part in the rounds.
    pub has_drain: bool,
    /// The transfers, in order.
    pub moves: Vec<Move>,
    pub may_abort: bool,
    /// Whether the owner that goes may be given up at any time of its transfer. It runs on under its old ring.
    pub may_give_up: bool,
    /// The faults of C, of which one happens.
    pub faults: Vec<Fault>,
    /// Whether N becomes a voter at any time, and is none before.
    pub has_new_voter: bool,
    /// Whether voters were given up for lost, so that a restored node's majority may miss that of a round.
    pub has_lost_voters: bool,
    /// Whether a restored node may reach none of the other owners.
    pub may_miss_owners: bool,
    /// The epoch that is sealed in another range of the table.
    pub sealed_elsewhere: Epoch,
}

pub(super) type Setup<'a> = crate::setup::Setup<'a, Scenario, Rule>;

impl Setup<'_> {
    /// The key's own horizon, or without the rule that of the other range.
    pub fn by_token(&self, rule: Rule, own: Epoch) -> Epoch {
        if self.obeys(rule) { own } else { self.scenario.sealed_elsewhere }
    }

    /// Whether a restored node relies on the voters alone. Elsewhere a search skips their answers, which only delay a seal.
    pub fn relies_on_voters(&self) -> bool {
        self.scenario.may_miss_owners && !self.scenario.has_lost_voters
    }
}
