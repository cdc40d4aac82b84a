//! Lifetimes of imported values. A file says when a value expires, a write says in how many seconds.

use crate::limits::TTL_SECONDS_MAX;
use kula_clock::stopwatch::now;
use kula_types::{Timestamp, span::signed_micros};
use std::time::Instant;

/// The cluster's time, as a node gave it at the beginning, carried on by this machine's monotonic clock.
pub struct Lifetimes {
    begun_at: i64,
    since: Instant,
}

impl Lifetimes {
    /// `begun_at` is the cluster's time now, in microseconds.
    pub fn new(begun_at: i64) -> Self {
        Lifetimes { begun_at, since: now() }
    }

    pub fn now_us(&self) -> i64 {
        self.begun_at.saturating_add(signed_micros(self.since.elapsed()))
    }

    pub fn is_over(&self, expires: Option<Timestamp>) -> bool {
        expires.is_some_and(|expires| expires.micros() <= self.now_us())
    }

    /// Seconds until a value expires, rounded up; at least one.
    pub fn left(&self, expires: Timestamp) -> u64 {
        seconds(expires.micros().saturating_sub(self.now_us()))
    }
}

fn seconds(micros: i64) -> u64 {
    u64::try_from(micros).unwrap_or(0).div_ceil(1_000_000).clamp(1, TTL_SECONDS_MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_value_lives_until_its_time_and_less_than_a_second_longer() {
        assert_eq!([seconds(-5), seconds(0), seconds(1), seconds(1_000_000), seconds(1_000_001)], [1, 1, 1, 1, 2]);
        assert_eq!(seconds(i64::MAX), TTL_SECONDS_MAX);
        let lifetimes = Lifetimes::new(5_000_000);
        let at = |micros| Timestamp::from_micros(micros).ok();
        assert!(lifetimes.is_over(at(5_000_000)) && !lifetimes.is_over(at(500_000_000)) && !lifetimes.is_over(None));
    }
}
