//! The promises that the search checks in every state.

#[derive(Clone, Copy, PartialEq, Eq, Hash, Debug)]
pub enum Violation {
    /// A whole owner shows a value whose tombstone was purged. Or a quorum read shows a value whose tombstone was purged or
    /// acknowledged before the read began.
    Resurrected,
    /// A quorum read misses a value that a quorum had acknowledged and no write hides. Or a write at any level that was
    /// acknowledged is neither at an owner nor in a hint.
    Lost,
    /// Whole owners differ in a value below the seal, or could not agree even by exchanging all that they have.
    Diverged,
    /// A logged batch stays half done.
    HalfBatch,
    /// The fence has passed a client's write that a member of the round still has in hand.
    WriteRefused,
    /// An epoch has two dates in one range, or an earlier date than a lower epoch.
    Misdated,
    /// A round has a lower prior seal than an earlier one that is sealed, so a counter's watermark may cover a retry's rival.
    Miscounted,
    /// A range purges tombstones whose grace has not passed.
    PurgedEarly,
    /// A replica knows that a restore has finished and counts as whole, but lacks the restored row.
    FalselyWhole,
    /// Two incomplete replicas each need the other as a source, so only an operator can make them whole.
    Stuck,
}

pub(crate) fn ensure(condition: bool, violation: Violation) -> Result<(), Violation> {
    if condition { Ok(()) } else { Err(violation) }
}
