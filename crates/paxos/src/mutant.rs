//! Deliberate bugs, each of which the tests must find. They are apart from `kula_fault`, whose mutants the main simulator
//! must find. A release build has none.

macro_rules! mutants {
    ($($name:ident),+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub(crate) enum Mutant { $($name),+ }

        #[cfg(any(test, debug_assertions))]
        pub(crate) const ALL: &[Mutant] = &[$(Mutant::$name),+];
    };
}

mutants!(
    AcceptsAnyBallot,
    PromiseNotStored,
    VoteNotFinished,
    OneCommitSuffices,
    PeekIgnoresPromises,
    UnmetNotProposed,
    OutcomeNotLookedUp,
    TimestampOfClock,
    ReadNotRepaired,
    CommitNotSynced,
    OldRingServed,
    OldEpochServed,
    NewOwnersNotCounted,
    LostVotesCount,
    MoveNotSwept,
    SealNotSwept,
    StuckVoteNotReported,
    HighestFenceForgets,
    CatchUpNotSwept,
    OneVoteSuffices
);

#[cfg(any(test, debug_assertions))]
thread_local! {
    /// The mutant of this thread. The variable `PAXOS_MUTANT` plants one in a whole process.
    pub(crate) static PLANTED: std::cell::Cell<Option<Mutant>> = {
        let name = std::env::var("PAXOS_MUTANT").unwrap_or_default();
        ALL.iter().copied().find(|mutant| format!("{mutant:?}") == name).into()
    };
}

#[cfg(any(test, debug_assertions))]
pub(crate) fn planted(mutant: Mutant) -> bool {
    PLANTED.get() == Some(mutant)
}

#[cfg(not(any(test, debug_assertions)))]
pub(crate) const fn planted(_: Mutant) -> bool {
    false
}
