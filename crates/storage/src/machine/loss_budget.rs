//! Bounds how often a shard reads SSTables to find lost writes.

use crate::limits::{LOSS_BLIND_CHECKS_BURST, LOSS_BLIND_CHECKS_PER_SECOND, LOSS_READS_BURST, LOSS_READS_PER_SECOND};
use kula_types::Mono;
use std::time::Duration;

const INTERVAL: Duration = Duration::from_micros(1_000_000 / LOSS_READS_PER_SECOND as u64);

/// A token bucket in the form of one time (the generic cell rate algorithm).
#[derive(Debug)]
pub(super) struct LossBudget {
    interval: Duration,
    burst: u32,
    /// Time at which the bucket is full again.
    full_at: Mono,
}

impl Default for LossBudget {
    fn default() -> Self {
        LossBudget { interval: INTERVAL, burst: LOSS_READS_BURST, full_at: Mono::default() }
    }
}

impl LossBudget {
    pub fn of_blind_checks() -> Self {
        let interval = Duration::from_secs(1) / LOSS_BLIND_CHECKS_PER_SECOND;
        LossBudget { interval, burst: LOSS_BLIND_CHECKS_BURST, full_at: Mono::default() }
    }

    pub fn has_some(&self, now: Mono) -> bool {
        self.full_at.since(now) + self.interval <= self.interval * self.burst
    }

    /// Whether another search may read SSTables now.
    pub fn take(&mut self, now: Mono) -> bool {
        let is_allowed = self.has_some(now);
        if is_allowed {
            self.full_at = self.full_at.max(now).after(self.interval);
        }
        is_allowed
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_burst_is_followed_by_the_steady_rate() {
        let mut budget = LossBudget::default();
        let taken = |budget: &mut LossBudget, now| (0..20_000).filter(|_| budget.take(now)).count();
        assert_eq!(taken(&mut budget, Mono::from_millis(7)), 5_000);
        assert_eq!(taken(&mut budget, Mono::from_millis(1_007)), 500);
        assert_eq!(taken(&mut budget, Mono::from_millis(60_000)), 5_000);
    }
}
