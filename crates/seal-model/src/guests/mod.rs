//! A model of a hint whose keeper may miss any number of rounds (`docs/mechanism/hints.md`).
//!
//! One write to one key is followed by a delete with a higher timestamp. The key's owners act as one. Two members own
//! nothing: the first keeps the hint, and may hand it to the second. A grace may end at any time, so it delays no purge here.

mod keeper;
mod round;
mod world;

pub use world::World;

use crate::search::{Outcome, explore};

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Rule {
    /// The fence of a sloppy keyspace waits for every member's word.
    WordsIfSloppy,
    /// The fence of a table without grace waits for every member's word once it is known to take writes at `ANY`.
    WordsWithoutGrace,
    /// A coordinator that reaches the others tells them that such a table takes writes at `ANY`, before it acknowledges one.
    Announce,
    /// The first round after a keyspace has turned strict waits for every member's word.
    WordsAfterSloppy,
    /// The first round after an upgrade waits for every member's word, because earlier guests have no mark.
    WordsAfterUpgrade,
    /// A fence waits for every member's word as long as no change of the schema has noted the upgrade.
    WordsBeforeEras,
    /// A member gives its word only once it knows that the round is open.
    WordKnowsOpened,
    /// A member gives its word only once it has no hint, because a hint may be a guest that was passed on.
    WordCoversHints,
    /// A keeper shows no guest below the seal that a read knows, which is that of any owner that answers it.
    HideBelowRead,
    /// A member takes no guest below the round that it knows.
    RefuseLateGuests,
    /// An owner gives a marked hint below its fence the present epoch.
    Renew,
    /// A renewed write keeps its timestamp.
    KeepTimestamp,
    /// Only a coordinator marks a guest. A hint that an heir keeps gets no mark.
    MarkOnlyGuests,
    /// A guest keeps its mark when it is handed over.
    KeepMark,
    /// No guest below a fence that had all words is renewed.
    RenewOnlyUnheard,
    /// A fence that has passed the awaited epoch does not count as one with all words.
    OnlyWordsProve,
}

#[derive(Clone, Copy, Default, Debug)]
pub struct Scenario {
    pub rounds: u8,
    pub is_sloppy: bool,
    /// Whether the cluster begins before format 6.
    pub is_old: bool,
    /// The number of times that the keyspace may change its mode.
    pub mode_changes: u8,
    /// Whether a node that has missed rounds may change the mode, and a leader or coordinator may miss that change.
    pub has_lagging_nodes: bool,
    /// Whether the first keeper's disk may go back to when it took the hint.
    pub has_restored_disk: bool,
    /// Whether no write may ever be late. The design does not promise that.
    pub forbids_late_writes: bool,
    /// Whether the table has no grace for good, no keeper misses a round before its write, and none is cut off then.
    pub is_calm_without_grace: bool,
    /// Whether no write is a guest, and no keeper ever gives its word.
    pub has_silent_keepers: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Action {
    /// With `is_guest` the keeper has the only copy. Otherwise the owners have the write too.
    Write {
        epoch: u8,
        is_guest: bool,
        /// Whether its coordinator cannot reach the leader.
        is_cut_off: bool,
    },
    Delete,
    Learn {
        keeper: usize,
    },
    GiveWord {
        keeper: usize,
    },
    /// The hint arrives. Its keeper forgets it if it hears the answer.
    Deliver {
        keeper: usize,
        is_heard: bool,
    },
    /// The guest's table is dropped, because its hint is delivered or has moved to the log of a new owner.
    Hide {
        keeper: usize,
    },
    Bequeath,
    RestoreDisk,
    Open,
    /// With `is_behind` the leader takes the keyspace for one that has always been strict.
    Fence {
        is_behind: bool,
    },
    Seal,
    /// The node that makes the change knows the rounds up to this one.
    ChangeMode {
        known: u8,
    },
    ChangeGrace,
    Upgrade,
}

type Setup<'a> = crate::setup::Setup<'a, Scenario, Rule>;

/// Visits every state that `scenario` can reach under all rules but `removed_rules`.
pub fn search(scenario: &Scenario, removed_rules: &[Rule]) -> Outcome<Action, World> {
    explore(&Setup::new(scenario, removed_rules))
}
