//! The record of acknowledged writes, against which reads are checked. Pure.
//!
//! Writes are numbered. Write `n` stores `n` under key `n % KEYS_MAX`, so a read must find at least the highest number that
//! was acknowledged for its key before the read began.

use super::limits::KEYS_MAX;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub acknowledged: usize,
    pub checked: usize,
    /// Keys that lacked an acknowledged write at some read.
    pub lost: usize,
    /// Requests that no node carried out in time.
    pub failed: usize,
}

#[derive(Default)]
pub struct Ledger {
    pub totals: Totals,
    /// The highest acknowledged write of each key.
    latest: BTreeMap<usize, usize>,
    lost: BTreeSet<usize>,
}

impl Ledger {
    pub fn acknowledge(&mut self, write: usize) {
        let latest = self.latest.entry(write % KEYS_MAX).or_default();
        *latest = write.max(*latest);
        self.totals.acknowledged += 1;
    }

    /// The writes that a read must find from now on, one for each key.
    pub fn expected(&self) -> Vec<usize> {
        self.latest.values().copied().collect()
    }

    /// One of the expected writes.
    pub fn pick(&self, random: usize) -> Option<usize> {
        let (last, _) = self.latest.last_key_value()?;
        self.latest.range(random % (last + 1)..).next().map(|(_, write)| *write)
    }

    /// Judges a read that began after the write `expected` was acknowledged.
    pub fn check(&mut self, expected: usize, found: Option<usize>) {
        if found.is_none_or(|found| found < expected || found % KEYS_MAX != expected % KEYS_MAX) {
            self.lost.insert(expected % KEYS_MAX);
        }
        self.totals.checked += 1;
        self.totals.lost = self.lost.len();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_missing_older_or_foreign_value_is_a_loss_and_a_later_one_is_not() {
        let latest = KEYS_MAX + 7;
        for (found, lost) in
            [(Some(latest), 0), (Some(latest + KEYS_MAX), 0), (None, 1), (Some(7), 1), (Some(latest + 1), 1)]
        {
            let mut ledger = Ledger::default();
            ledger.acknowledge(latest);
            ledger.acknowledge(7);
            assert_eq!((ledger.expected(), ledger.pick(12_345)), (vec![latest], Some(latest)));
            ledger.check(latest, found);
            ledger.check(latest, found);
            assert_eq!(ledger.totals.lost, lost, "{found:?}");
        }
    }
}
