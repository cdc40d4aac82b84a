//! Deliberate bugs, each of which the model in `absent.rs` must find. They are apart from `kula_fault`, whose mutants the
//! simulator must find, because they show only if a request outlasts a whole round.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SealMutant {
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
}

#[cfg(test)]
thread_local! {
    pub(crate) static PLANTED: std::cell::Cell<Option<SealMutant>> = const { std::cell::Cell::new(None) };
}

impl SealMutant {
    #[cfg(test)]
    pub fn is_planted(self) -> bool {
        PLANTED.get() == Some(self)
    }

    #[cfg(not(test))]
    pub const fn is_planted(self) -> bool {
        false
    }
}
