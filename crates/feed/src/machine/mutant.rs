//! Deliberate bugs, each of which the model must find. Only this crate's tests can plant one.

macro_rules! mutants {
    ($($name:ident),+) => {
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum Mutant { $($name),+ }

        #[cfg(test)]
        pub const ALL: &[Mutant] = &[$(Mutant::$name),+];
    };
}

mutants!(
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
    LogsNotReadAgain
);

#[cfg(test)]
thread_local! {
    pub static PLANTED: std::cell::Cell<Option<Mutant>> = const { std::cell::Cell::new(None) };
}

#[cfg(test)]
pub fn planted(mutant: Mutant) -> bool {
    PLANTED.get() == Some(mutant)
}

#[cfg(not(test))]
pub const fn planted(_: Mutant) -> bool {
    false
}
