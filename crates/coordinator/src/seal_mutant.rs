//! Deliberate bugs, each of which the model in `absent.rs` must find. They are apart from `kula_fault`, whose mutants the
//! simulator must find, because they show only if a request outlasts a whole round.

kula_fault::test_mutants!(SealMutant {
    /// A read claims a seal that it has not seen, so no replica makes it begin again.
    ReadIsNotTold,
    /// No replica makes a scan begin again under a newer seal.
    ScanIsNotTold,
    /// A key has the highest seal of its table.
    HighestSealUsed,
    /// A sibling is put again although a replica may have the first one.
    StoredSiblingRenewed,
    /// A write gets a new epoch although its caller has fixed one.
    FixedEpochRenewed,
});

impl SealMutant {
    pub fn is_planted(self) -> bool {
        planted(self)
    }
}
