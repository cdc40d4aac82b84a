//! The meter of CQL statements, by their text without values.

use crate::{Recent, Timings, limits, window::Windowed};
use kula_types::{Mono, TableId};
use std::{
    collections::BTreeMap,
    sync::{
        Arc,
        atomic::{AtomicU64, Ordering::Relaxed},
    },
    time::Duration,
};

/// The most tombstones that one page of a statement has passed, by its table and text.
pub type MostTombstones = BTreeMap<(TableId, Arc<str>), u64>;

/// Executions by their table, if it is known, and their text.
type Executions = BTreeMap<(Option<TableId>, Arc<str>), Timings>;

pub struct StatementMeter {
    by_text: Windowed<Executions>,
    tombstones: Windowed<MostTombstones>,
    /// The threshold of slow statements in nanoseconds; `u64::MAX` for never.
    slow_from: AtomicU64,
}

impl Default for StatementMeter {
    fn default() -> Self {
        let slow_from = AtomicU64::new(nanos(Some(limits::SLOW_DEFAULT)));
        StatementMeter { by_text: Windowed::default(), tombstones: Windowed::default(), slow_from }
    }
}

fn nanos(threshold: Option<Duration>) -> u64 {
    threshold.and_then(|span| span.as_nanos().try_into().ok()).unwrap_or(u64::MAX)
}

impl StatementMeter {
    /// Sets the time from which a statement is slow; None for never.
    pub fn set_slow_from(&self, threshold: Option<Duration>) {
        self.slow_from.store(nanos(threshold), Relaxed);
    }

    /// Counts an execution. Returns the text of a slow one, none of which is left to sampling.
    pub fn record(&self, took: Duration, now: Mono, text: impl FnOnce() -> Arc<str>) -> Option<Arc<str>> {
        self.record_on(took, now, || (None, text()))
    }

    /// As `record`, where `statement` also gives the table that the execution reads or writes.
    pub fn record_on(
        &self,
        took: Duration,
        now: Mono,
        statement: impl FnOnce() -> (Option<TableId>, Arc<str>),
    ) -> Option<Arc<str>> {
        let is_slow = took.as_nanos() >= u128::from(self.slow_from.load(Relaxed));
        let weight = if is_slow { 1 } else { self.by_text.sample(now)? };
        let key = statement();
        self.by_text.record(now, |all| {
            if all.len() >= limits::STATEMENTS_MAX
                && !all.contains_key(&key)
                && let Some(cheapest) = all.iter().min_by_key(|(_, it)| it.total_us).map(|(key, _)| key.clone())
            {
                all.remove(&cheapest);
            }
            all.entry(key.clone()).or_default().record(took, weight);
        });
        is_slow.then_some(key.1)
    }

    /// Notes a page that has passed many tombstones. These are rare, so none is left to sampling.
    pub fn record_tombstones(&self, table: TableId, text: Arc<str>, tombstones: u64, now: Mono) {
        self.tombstones.record(now, |all| {
            keep_most(all, (table, text), tombstones);
            if all.len() > limits::STATEMENTS_MAX
                && let Some(fewest) = all.iter().min_by_key(|(_, count)| **count).map(|(key, _)| key.clone())
            {
                all.remove(&fewest);
            }
        });
    }

    pub fn recent_tombstones(&self, now: Mono) -> MostTombstones {
        let add = |sum: &mut MostTombstones, earlier: &MostTombstones| {
            earlier.iter().for_each(|(key, count)| keep_most(sum, key.clone(), *count));
        };
        self.tombstones.recent(now, add).summary
    }

    pub fn recent(&self, now: Mono) -> Recent<BTreeMap<Arc<str>, Timings>> {
        self.recent_where(now, |_| true)
    }

    /// As `recent`, for the statements on one table.
    pub fn recent_on(&self, table: TableId, now: Mono) -> Recent<BTreeMap<Arc<str>, Timings>> {
        self.recent_where(now, |on| on == Some(table))
    }

    fn recent_where(&self, now: Mono, counts: impl Fn(Option<TableId>) -> bool) -> Recent<BTreeMap<Arc<str>, Timings>> {
        let Recent { summary: all, span } = self.by_text.recent(now, |sum, earlier| {
            earlier.iter().for_each(|(key, timings)| sum.entry(key.clone()).or_default().add(timings));
        });
        let mut summary = BTreeMap::<Arc<str>, Timings>::new();
        for ((_, text), timings) in all.into_iter().filter(|((table, _), _)| counts(*table)) {
            summary.entry(text).or_default().add(&timings);
        }
        Recent { summary, span }
    }
}

fn keep_most(all: &mut MostTombstones, key: (TableId, Arc<str>), tombstones: u64) {
    let most = all.entry(key).or_default();
    *most = tombstones.max(*most);
}
