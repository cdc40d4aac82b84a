//! Bounds how often a shard reads SSTables to find lost writes.

use crate::limits::{LOSS_BLIND_CHECKS_BURST, LOSS_BLIND_CHECKS_PER_SECOND, LOSS_READS_BURST, LOSS_READS_PER_SECOND};
use kula_types::{Mono, TableId};
use std::{collections::BTreeMap, time::Duration};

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
    fn has_some(&self, now: Mono) -> bool {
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
        let interval = Duration::from_secs(1) / LOSS_BLIND_CHECKS_PER_SECOND;
        let full = LossBudget { interval, burst: LOSS_BLIND_CHECKS_BURST, full_at: now };
        self.budgets.entry(table).or_insert(full).take(now);
    }

    /// The unchecked writes since the last call.
    pub fn report(&mut self, now: Mono) -> u64 {
        self.budgets.retain(|_, budget| budget.full_at > now);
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
