//! Bounds how often a shard reads SSTables to find lost writes.

use crate::limits::{LOSS_BLIND_CHECKS_BURST, LOSS_BLIND_CHECKS_PER_SECOND, LOSS_READS_BURST, LOSS_READS_PER_SECOND};
use kula_resources::RateLimiter;
use kula_types::{Mono, TableId};
use std::{collections::BTreeMap, time::Duration};

#[derive(Debug)]
pub(super) struct LossBudget {
    per_second: u32,
    burst: u32,
    limiter: RateLimiter,
}

impl Default for LossBudget {
    fn default() -> Self {
        LossBudget { per_second: LOSS_READS_PER_SECOND, burst: LOSS_READS_BURST, limiter: RateLimiter::default() }
    }
}

impl LossBudget {
    fn has_some(&self, now: Mono) -> bool {
        self.limiter.wait(now, Duration::from_secs(1) * (self.burst - 1) / self.per_second).is_zero()
    }

    /// Whether another search may read SSTables now.
    pub fn take(&mut self, now: Mono) -> bool {
        let is_allowed = self.has_some(now);
        if is_allowed {
            self.limiter.charge(now, 1, self.per_second.into());
        }
        is_allowed
    }
}

/// Bounds the checks of overwrites with a client's timestamp. Each table has a budget, so that a busy one hides no loss in another.
#[derive(Debug, Default)]
pub(super) struct BlindChecks {
    budgets: BTreeMap<TableId, LossBudget>,
    /// Writes that were left unchecked since the last report.
    unchecked: u64,
}

impl BlindChecks {
    /// Whether a write may be checked. It counts as unchecked otherwise.
    pub fn admit(&mut self, table: TableId, now: Mono) -> bool {
        let is_admitted = self.budgets.get(&table).is_none_or(|budget| budget.has_some(now));
        self.unchecked += u64::from(!is_admitted);
        is_admitted
    }

    /// Charges a check that met an older version.
    pub fn charge(&mut self, table: TableId, now: Mono) {
        let (per_second, burst) = (LOSS_BLIND_CHECKS_PER_SECOND, LOSS_BLIND_CHECKS_BURST);
        let full = LossBudget { per_second, burst, limiter: RateLimiter::default() };
        self.budgets.entry(table).or_insert(full).take(now);
    }

    /// The unchecked writes since the last call.
    pub fn report(&mut self, now: Mono) -> u64 {
        self.budgets.retain(|_, budget| !budget.limiter.debt(now).is_zero());
        std::mem::take(&mut self.unchecked)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_busy_table_uses_up_its_own_checks_alone() {
        let (mut checks, now, [busy, quiet]) =
            (BlindChecks::default(), Mono::from_millis(7), [1, 2].map(|id| TableId([id; 16])));
        for _ in 0..1_500 {
            if checks.admit(busy, now) {
                checks.charge(busy, now);
            }
        }
        assert!(checks.admit(quiet, now));
        assert_eq!([checks.report(now), checks.report(now)], [500, 0]);
        assert!(checks.admit(busy, Mono::from_millis(27)));
    }

    #[test]
    fn a_burst_is_followed_by_the_steady_rate() {
        let mut budget = LossBudget::default();
        let taken = |budget: &mut LossBudget, now| (0..20_000).filter(|_| budget.take(now)).count();
        assert_eq!(taken(&mut budget, Mono::from_millis(7)), 5_000);
        assert_eq!(taken(&mut budget, Mono::from_millis(1_007)), 500);
        assert_eq!(taken(&mut budget, Mono::from_millis(60_000)), 5_000);
    }
}
