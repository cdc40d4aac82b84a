//! The settings that `kula config set` may replace while the node runs. Their users read them whenever they need them, so
//! an actor that restarts keeps the new value.

use std::{
    marker::PhantomData,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::Duration,
};

/// One field for each setting. The rates of `kula rate` are in `Rates`.
#[derive(Debug, Default)]
#[non_exhaustive]
pub struct Tunables {
    pub read_timeout: Tunable<Duration>,
    pub write_timeout: Tunable<Duration>,
    pub retry_percent: Tunable<u64>,
    pub hints_max_bytes: Tunable<u64>,
    pub hints_rate: Tunable<u64>,
    pub repair_interval: Tunable<Duration>,
    pub changes_keep: Tunable<Duration>,
    pub changes_total: Tunable<u64>,
    pub auto_snapshot: Tunable<Option<Duration>>,
    pub mailbox_every: Tunable<Duration>,
    pub short_pages: Tunable<bool>,
    pub force_changes: Tunable<bool>,
    pub force_removals: Tunable<bool>,
    pub statement_timeout: Tunable<Option<Duration>>,
    /// Whether any of `guardrails.*` differs from its default. Statements skip the checks otherwise.
    pub has_guardrails: Tunable<bool>,
}

/// A value that replaces the configured one. It fits one word, because every request reads its timeout.
#[derive(Debug, Default)]
pub struct Tunable<T> {
    /// The packed value plus one; 0 until a value is set.
    word: AtomicU64,
    kind: PhantomData<T>,
}

/// A value that fits one word. Values near the top of the word, such as spans of 584 years, are rounded down.
pub trait Packed {
    fn pack(self) -> u64;
    fn unpack(word: u64) -> Self;
}

impl<T: Packed> Tunable<T> {
    /// The value in force; None while the configured one holds.
    pub fn get(&self) -> Option<T> {
        self.word.load(Relaxed).checked_sub(1).map(T::unpack)
    }

    pub fn set(&self, value: T) {
        self.word.store(value.pack().saturating_add(1), Relaxed);
    }
}

impl Packed for u64 {
    fn pack(self) -> u64 {
        self
    }

    #[inline]
    fn unpack(word: u64) -> u64 {
        word
    }
}

impl Packed for bool {
    fn pack(self) -> u64 {
        self.into()
    }

    #[inline]
    fn unpack(word: u64) -> bool {
        word != 0
    }
}

impl Packed for Duration {
    fn pack(self) -> u64 {
        u64::try_from(self.as_nanos()).unwrap_or(u64::MAX)
    }

    #[inline]
    fn unpack(word: u64) -> Duration {
        Duration::from_nanos(word)
    }
}

impl Packed for Option<Duration> {
    fn pack(self) -> u64 {
        self.map_or(0, |span| span.pack().saturating_add(1))
    }

    fn unpack(word: u64) -> Self {
        word.checked_sub(1).map(Duration::unpack)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn unset_off_zero_and_a_huge_span_stay_apart() {
        let tunable = Tunable::<Option<Duration>>::default();
        assert_eq!(tunable.get(), None);
        for value in [None, Some(Duration::ZERO), Some(Duration::from_micros(7))] {
            tunable.set(value);
            assert_eq!(tunable.get(), Some(value));
        }
        tunable.set(Some(Duration::MAX));
        assert!(tunable.get().flatten() > Some(Duration::from_secs(500 * 365 * 86_400)));
    }
}
