//! Shared helpers for tests: generators, models and settings, with one module for each crate that they serve. Never a
//! dependency of production code. Everything is deterministic from a seed, so a failure can be repeated.

pub mod fuzz;
pub mod lattice;

pub use kula_clock::Random;

use proptest::test_runner::{Config, FileFailurePersistence};

/// Default number of cases of a property test.
pub const PROPERTY_CASES: u32 = 64;

/// The proptest settings of all crates: 64 cases unless `PROPTEST_CASES` is set, and failures are stored in the crate's
/// `testdata/regressions.txt`.
pub fn property() -> Config {
    let cases = std::env::var("PROPTEST_CASES").ok().and_then(|text| text.parse().ok()).unwrap_or(PROPERTY_CASES);
    let failure_persistence = Some(Box::new(FileFailurePersistence::Direct("testdata/regressions.txt")) as _);
    Config { cases, failure_persistence, ..Config::default() }
}
