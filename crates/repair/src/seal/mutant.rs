//! Deliberate bugs, each of which a test of this crate must find. They need races that are too rare for the simulator,
//! which hunts those of `kula_fault`.

kula_fault::test_mutants!(Mutant {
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
});
