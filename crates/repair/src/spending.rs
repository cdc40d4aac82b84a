//! Shares `repair.budget`, and a quarter of the cores, among the reads of all comparisons. Pure.
//!
//! In one queue, each read of a small partition would wait for a whole page of every large one that is being compared.
//! So small reads may pass with up to half of the budget, and the others wait longer for that.

use crate::limits;
use kula_resources::RateLimiter;
use kula_types::Mono;
use std::time::Duration;

#[derive(Default)]
pub struct Spending {
    all: RateLimiter,
    passing: RateLimiter,
    cores: RateLimiter,
}

impl Spending {
    /// Counts a read, and returns the time until its reader may go on.
    pub fn charge(&mut self, now: Mono, bytes: usize, budget: u64) -> Duration {
        self.all.charge(now, bytes as u64, budget.max(1));
        let mut passing = self.passing;
        passing.charge(now, 2 * bytes as u64, budget.max(1));
        if bytes >= limits::SMALL_READ_BYTES || passing.debt(now) >= self.all.debt(now) {
            return self.all.debt(now);
        }
        self.passing = passing;
        passing.debt(now)
    }

    /// Counts the time for which a read kept a core busy, and returns the time until its reader may go on.
    pub fn charge_time(&mut self, now: Mono, busy: Duration, cores: usize) -> Duration {
        if busy.is_zero() {
            return Duration::ZERO;
        }
        self.cores.charge(now, kula_types::span::micros(busy), busy_micros_a_second(cores));
        self.cores.debt(now)
    }
}

fn busy_micros_a_second(cores: usize) -> u64 {
    (cores.max(1) * 1_000_000 / limits::CORES_SHARE) as u64
}

/// The pause after a read of a scheduled pass that leaves a round most of the budget and of the cores' share. Small rows use
/// up the cores first. `busy` may be a stall of the disk, so its pause is bounded.
pub fn pause_beside_round(bytes: usize, budget: u64, busy: Duration, cores: usize) -> Duration {
    let of_budget = bytes as u64 * 1_000_000 / budget.max(1);
    let of_cores = kula_types::span::micros(busy).saturating_mul(1_000_000) / busy_micros_a_second(cores);
    let pause = |micros| Duration::from_micros(micros) * limits::BESIDE_ROUND_SHARE;
    pause(of_budget).max(pause(of_cores).min(limits::GAP_MIN))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The percent of the budget that readers of these sizes get.
    fn shares<const N: usize>(sizes: [usize; N]) -> [u64; N] {
        let (mut spending, mut readers) = (Spending::default(), sizes.map(|bytes| (Mono::default(), bytes, 0)));
        while let Some((now, bytes, read)) = readers.iter_mut().min().filter(|it| it.0 < Mono::from_millis(100_000)) {
            (*now, *read) = (now.after(spending.charge(*now, *bytes, limits::BUDGET_MIN)), *read + *bytes as u64);
        }
        readers.map(|(_, _, read)| read / limits::BUDGET_MIN)
    }

    #[test]
    fn a_pass_beside_a_round_takes_a_sixteenth_of_whichever_bound_is_tighter() {
        let pause =
            |busy_ms, cores| pause_beside_round(1 << 20, 1 << 20, Duration::from_millis(busy_ms), cores).as_secs();
        assert_eq!([pause(0, 2), pause(400, 2), pause(750, 2), pause(750, 8), pause(10_000, 2)], [16, 16, 24, 16, 30]);
    }

    #[test]
    fn small_reads_get_half_of_the_budget_beside_pages_and_all_of_it_alone() {
        let [small, one, other] = shares([4_000, limits::PAGE_BYTES, limits::PAGE_BYTES]);
        assert!((49..=51).contains(&small) && (48..=51).contains(&(one + other)), "{small} {one} {other}");
        assert!((97..=100).contains(&shares([4_000; 3]).iter().sum::<u64>()));
    }
}
