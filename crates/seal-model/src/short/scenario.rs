//! The inputs of a search: what may happen, which rules hold, and what is promised.

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// A healing reads the sealed data of every whole owner that is up, and not only that of the first.
    AskEveryOwner,
    /// A healing deletes a sealed value only if all of those owners lack it.
    AllMustLack,
    /// A value in which whole owners differ goes to all that were compared.
    Spread,
    /// Such a difference voids the seal, so that the next round also compares the rows that nobody has looked at.
    Void,
    /// A healing voids the seal only after it has judged all its rows, because it gives no tombstones under a void one.
    VoidLast,
    /// An owner that has replaced a sealed value by a later write does not lack it.
    LaterWriteIsNoDifference,
    /// A move that adds a copy compares it with a second whole owner, if one is up.
    CompareAddedCopy,
    /// A move also adds a copy if another source stands in for the owner that goes.
    StandInAddsCopy,
    /// A start notices a shard that is older than its node.
    NoticeOldShard,
    /// A restore voids the seal before its first row.
    RestoreVoids,
    /// A replica whose restore has not finished is no source of a healing.
    UnfinishedHealsNobody,
    /// Such a replica is no source of a move.
    UnfinishedMovesNothing,
    /// Such a replica holds its range back from rounds.
    UnfinishedHoldsRound,
    /// Such a replica counts for no read once another one has finished.
    UnfinishedServesNoRead,
}

/// The way in which a replica may become wrong.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Wrong {
    #[default]
    Never,
    /// It loses both live rows.
    LosesRows,
    /// It loses the tombstone, and keeps the value below it.
    LosesTombstone,
    /// Its shard goes back to before the live rows and the delete.
    OldShard,
    /// The live rows come by the restore of a cluster, which may stop on any nodes and may be abandoned.
    Restore,
}

/// The time from which on a replica may lose rows once more. By then the first loss must have been made good.
#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum SecondLoss {
    #[default]
    Never,
    /// The end of a healing or a move that has met the difference. The loss is of the row that every healing covers.
    OnceNoticed,
    /// The end of the round after that. The loss is of both rows.
    AfterNextRound,
}

#[derive(Clone, Copy, PartialEq, Eq, Default, Debug)]
pub enum Promise {
    #[default]
    Safety,
    /// Only the invariant that no live row is lost.
    NoLoss,
}

#[derive(Clone, Copy, Default, Debug)]
pub struct Scenario {
    /// The number of owners at first, from 2 to 4.
    pub copies: usize,
    pub wrong: Wrong,
    pub second_loss: SecondLoss,
    /// Number of faults that a node notices. Each begins only after the last one has healed.
    pub healings: u8,
    /// Number of joins, leaves, replacements and added copies. A replacement begins only while no node heals.
    pub moves: u8,
    /// Number of healings and moves together.
    pub events: u8,
    /// Whether one owner at a time may be down.
    pub has_outage: bool,
    /// Whether a write at `ONE` may replace a live row.
    pub has_later_write: bool,
    /// Whether two owners may exchange all their rows, as the sweep, `kula repair` and read repair do.
    pub has_sweep: bool,
    pub promise: Promise,
}

pub(super) type Setup<'a> = crate::setup::Setup<'a, Scenario, Rule>;
