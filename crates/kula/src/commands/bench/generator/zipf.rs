//! Skewed keys. The workspace `bench/peers` includes this file, so it uses nothing of this crate.

use kula_clock::Random;

/// Numbers below `count`, the low ones most often (Zipf, exponent 0.99), by an integral in place of the sum.
pub struct Zipf {
    count: u64,
    exponent: f64,
    total: f64,
}

impl Zipf {
    #[allow(clippy::cast_precision_loss, reason = "a distribution")]
    pub fn new(count: u64) -> Zipf {
        let exponent = 1.0 - 0.99;
        Zipf { count, exponent, total: (count as f64 + 1.0).powf(exponent) - 1.0 }
    }

    #[allow(
        clippy::cast_precision_loss,
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "a distribution; the result is bounded"
    )]
    pub fn pick(&self, random: &mut Random) -> u64 {
        let share = (random.next() >> 11) as f64 / (1u64 << 53) as f64;
        let rank = (share * self.total + 1.0).powf(1.0 / self.exponent) - 1.0;
        (rank as u64).min(self.count - 1)
    }
}
