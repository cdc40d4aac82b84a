//! The rates of a node's background work, which an operator may change while the node runs.

use kula_resources::RateLimiter;
use kula_types::Mono;
use std::{
    sync::{
        Mutex, PoisonError,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};

/// Time for which work may use a rate that was left unused. The work itself takes some of the time that it pays for.
const BURST: Duration = Duration::from_millis(50);

#[derive(Debug, Default)]
pub struct Rates {
    pub compaction: Rate,
    pub repair: Rate,
    pub streaming: Rate,
}

/// Bytes a second, shared by the threads that do one kind of work.
#[derive(Debug, Default)]
pub struct Rate {
    /// The rate; 0 for no bound.
    bytes_per_second: AtomicU64,
    limiter: Mutex<RateLimiter>,
}

impl Rate {
    /// Lowest bound that an operator may set. Below it a single step of the work would wait for seconds.
    pub const MIN: u64 = 1 << 20;

    /// The rate in bytes a second; None if the work has no bound.
    pub fn get(&self) -> Option<u64> {
        Some(self.bytes_per_second.load(Ordering::Relaxed)).filter(|rate| *rate > 0)
    }

    /// 0 lifts the bound.
    pub fn set(&self, bytes_per_second: u64) {
        self.bytes_per_second.store(bytes_per_second, Ordering::Relaxed);
    }

    /// Counts work that was done. Returns the time for which its thread must wait.
    pub fn spend(&self, now: Mono, bytes: u64) -> Duration {
        let Some(rate) = self.get() else { return Duration::ZERO };
        let mut limiter = self.limiter.lock().unwrap_or_else(PoisonError::into_inner);
        limiter.charge(now, bytes, rate);
        limiter.wait(now, BURST)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workers_share_a_rate_and_wait_for_nothing_without_one() {
        let (rate, now) = (Rate::default(), Mono::default());
        assert_eq!(rate.spend(now, 1 << 30), Duration::ZERO);
        rate.set(1_000);
        assert_eq!([1_000, 1_000].map(|bytes| (rate.spend(now, bytes) + BURST).as_secs()), [1, 2]);
        assert_eq!(rate.spend(now.after(Duration::from_secs(60)), 500) + BURST, Duration::from_millis(500));
    }
}
