//! The mistakes that `KULA_DRILL_MUTANT` plants in a debug build, each with a seed that finds it.
//!
//! A change of any draw changes the stories. `--mutant NAME --first 1 --seeds 100` then finds a new seed.

pub const MUTANTS: [(&str, u64); 5] = [
    ("KeysByPosition", 1),
    ("DamageStopsRestore", 1),
    ("PruneIgnoresClusters", 1),
    ("AdditionFollowsTruncate", 1),
    ("RestoreNeedsAllMembers", 1),
];
