//! The one way to keep a rate: the generic cell rate algorithm (ITU-T I.371). Pure.
//!
//! Each use moves a time forward at which all past use is paid off. The user goes on while that time is near enough. So an
//! amount may be charged after the work, when its size is known, and the average holds for amounts of any size.

use kula_types::Mono;
use std::time::Duration;

#[derive(Clone, Copy, Debug, Default)]
pub struct RateLimiter {
    paid_until: Mono,
}

impl RateLimiter {
    /// Charges `amount` at a rate of `per_second`. A rate of 0 means no bound.
    pub fn charge(&mut self, now: Mono, amount: u64, per_second: u64) {
        if per_second > 0 {
            self.paid_until = self.paid_until.max(now).after(nanos(u128::from(amount) * 1_000_000_000, per_second));
        }
    }

    /// Time until all past use is paid off.
    pub fn debt(&self, now: Mono) -> Duration {
        self.paid_until.since(now)
    }

    /// Time until the debt is no more than `burst`.
    pub fn wait(&self, now: Mono, burst: Duration) -> Duration {
        self.debt(now).saturating_sub(burst)
    }

    /// Converts the debt to a new rate, so that a large amount from a slow time does not hold up a fast one.
    pub fn change_rate(&mut self, now: Mono, from: u64, to: u64) {
        self.paid_until = now.after(nanos(self.debt(now).as_nanos() * u128::from(from), to.max(1)));
    }
}

fn nanos(dividend: u128, divisor: u64) -> Duration {
    Duration::from_nanos(u64::try_from(dividend.div_ceil(divisor.into())).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_average_holds_for_amounts_of_any_size_and_idle_time_earns_only_the_burst() {
        let burst = Duration::from_millis(100);
        for amount in [1, 70, 5_000] {
            let (mut limiter, mut now, mut spent) = (RateLimiter::default(), Mono::from_millis(60_000), 0);
            while now < Mono::from_millis(160_000) {
                limiter.charge(now, amount, 1_000);
                (now, spent) = (now.after(limiter.wait(now, burst)), spent + amount);
            }
            assert!((100_000..=100_100 + amount).contains(&spent), "{spent} in steps of {amount}");
        }
    }

    #[test]
    fn a_debt_follows_a_change_of_the_rate_and_no_rate_makes_none() {
        let (mut limiter, now) = (RateLimiter::default(), Mono::default());
        limiter.charge(now, u64::MAX, 0);
        limiter.charge(now, 8_000, 1_000);
        limiter.change_rate(now, 1_000, 4_000);
        assert_eq!(limiter.debt(now), Duration::from_secs(2));
    }
}
