//! The mistakes that `KULA_DRILL_MUTANT` plants in a debug build, each with a seed that finds it.
//!
//! A change of any draw changes the stories. `--mutant NAME --first 1 --seeds 100` then finds a new seed.

/// Runs of a stored seed before its mutant counts as surviving, because a race may go the other way.
pub const TRIES: usize = 5;

pub const MUTANTS: [(&str, u64); 12] = [
    ("KeysByPosition", 7),
    ("DamageStopsRestore", 16),
    ("PruneIgnoresClusters", 16),
    ("AdditionFollowsTruncate", 22),
    ("RestoreNeedsAllMembers", 33),
    ("OneSourceProvesDelete", 39),
    ("DriversGetShortPages", 1),
    ("MinorityRemovesData", 1),
    ("RemovalIgnoresQuorums", 1),
    ("MinorityChangesSchema", 1),
    ("FutureTombstoneHides", 1),
    ("ReplayStaysLocal", 1),
];
