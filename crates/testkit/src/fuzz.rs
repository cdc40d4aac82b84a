//! Seeded inputs for fuzz targets that run as tests. Bolero's own test engine takes no seed for a whole run.

use crate::Random;
use proptest::test_runner::{Config, RngSeed};
use std::{
    fmt::Debug,
    ops::RangeInclusive,
    panic::{AssertUnwindSafe, catch_unwind},
};

/// Endless random byte strings with these `lengths`, from the seed of the property tests (`PROPTEST_RNG_SEED`).
pub fn byte_strings(lengths: RangeInclusive<usize>) -> impl Iterator<Item = Vec<u8>> {
    let mut random = Random::new(if let RngSeed::Fixed(seed) = Config::default().rng_seed { seed } else { 1 });
    std::iter::repeat_with(move || {
        let length = lengths.start() + random.below(lengths.end() - lengths.start() + 1);
        let mut bytes = vec![0; length.next_multiple_of(8)];
        bytes.as_chunks_mut().0.fill_with(|| random.next().to_le_bytes());
        bytes.truncate(length);
        bytes
    })
}

/// Runs `check` on each input, and names the input at which it panics.
pub fn check_each<T: Debug>(inputs: impl Iterator<Item = T>, check: impl Fn(&T)) {
    for input in inputs {
        assert!(catch_unwind(AssertUnwindSafe(|| check(&input))).is_ok(), "the failing input: {input:?}");
    }
}
