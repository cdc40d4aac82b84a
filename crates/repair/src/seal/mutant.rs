//! Deliberate bugs, each of which a test of this crate must find. They need races that are too rare for the simulator,
//! which hunts those of `kula_fault`.

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mutant {
    MovingRangeKept,
    ChangedOwnersKept,
    LossKeepsComparisons,
    ResumedRoundJoined,
    LossKeepsHorizon,
    OpenRangeOpenedAgain,
    WordsNotAwaited,
    WordsNotShared,
    EpochPromisedTwice,
    MinoritySuffices,
}

#[cfg(test)]
thread_local! {
    pub static PLANTED: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) };
}

#[cfg(test)]
pub fn planted(mutant: Mutant) -> bool {
    // The new horizon after a loss would make up for these two.
    let is_masked = matches!(PLANTED.get(), Some(Mutant::LossKeepsComparisons | Mutant::ResumedRoundJoined));
    PLANTED.get() == Some(mutant) || (is_masked && mutant == Mutant::LossKeepsHorizon)
}

#[cfg(not(test))]
pub const fn planted(_: Mutant) -> bool {
    false
}
