//! Deliberate bugs, each of which the model must find. Only this crate's tests can plant one.

kula_fault::test_mutants!(Mutant {
    HoleIgnored,
    HoleForgottenAtOnce,
    HoleNeverForgotten,
    DepartureIsNoHole,
    FormerReplicasIgnored,
    FormerReplicasNeverSettle,
    MembersCounted,
    NewerRingBelieved,
    HeadNotAwaited,
    WholeWaitCounted,
    GuestsIgnored,
    LogsNotReadAgain,
});
