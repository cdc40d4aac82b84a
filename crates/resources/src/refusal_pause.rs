//! Slows down a connection that retries at once, whose refusals would take the CPU of the requests that can succeed.
//!
//! Such a client retries as fast as it is refused, so the node backs off in its place: a refusal is answered no sooner than a
//! pause after the one before. Each refusal doubles the pause, and each success halves it.

use crate::limits::{REFUSAL_PAUSE_MAX, REFUSAL_PAUSE_MIN};
use kula_types::Mono;
use std::{cell::Cell, time::Duration};

/// The pause of one connection, which its requests share.
#[derive(Debug, Default)]
pub struct RefusalPause {
    /// Zero, or between `REFUSAL_PAUSE_MIN` and `REFUSAL_PAUSE_MAX`.
    pause: Cell<Duration>,
    not_before: Cell<Mono>,
}

impl RefusalPause {
    /// Counts a refusal, and waits until it may be answered.
    pub async fn wait(&self, now: Mono) {
        let wait = self.refuse(now);
        if !wait.is_zero() {
            tokio::time::sleep(wait).await;
        }
    }

    /// Counts a refusal, and returns the wait before its answer. Clients that pause by themselves, and slow timeouts, have none.
    fn refuse(&self, now: Mono) -> Duration {
        let pause = self.pause.get();
        // Requests that are open together wait side by side, and not one after the other.
        let wait = self.not_before.get().since(now).min(pause);
        self.not_before.set(now.after(wait + pause));
        self.pause.set((pause * 2).clamp(REFUSAL_PAUSE_MIN, REFUSAL_PAUSE_MAX));
        wait
    }

    /// Counts a request that was served. One such must not end the pause, because a client at its rate limit has many.
    #[inline]
    pub fn relax(&self) {
        let pause = self.pause.get();
        if !pause.is_zero() {
            self.pause.set(if pause > REFUSAL_PAUSE_MIN { pause / 2 } else { Duration::ZERO });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const REFUSAL: Duration = Duration::from_micros(100);

    #[test]
    fn only_a_connection_that_fails_again_and_again_without_a_pause_waits() {
        // The tries in ten seconds, and those of them that waited.
        let tries = |own_pause: Duration, succeeds_every: u32| {
            let (pause, mut now, mut tries, mut waits) = (RefusalPause::default(), Mono::default(), 0u32, 0);
            while now < Mono::from_millis(10_000) {
                tries += 1;
                let mut wait = Duration::ZERO;
                if tries.is_multiple_of(succeeds_every) {
                    pause.relax()
                } else {
                    wait = pause.refuse(now)
                }
                (now, waits) = (now.after(wait + own_pause), waits + u32::from(!wait.is_zero()));
            }
            (tries, waits)
        };
        assert_eq!(tries(REFUSAL, u32::MAX), (47, 45));
        assert_eq!(tries(Duration::from_secs(1), u32::MAX), (10, 0));
        assert_eq!(tries(REFUSAL, 2), (100_000, 0));
    }

    #[test]
    fn many_open_requests_at_a_rate_limit_get_their_rate_and_few_refusals() {
        for per_second in [10, 1_000, 10_000] {
            let (pause, mut limit) = (RefusalPause::default(), crate::RateLimiter::default());
            let mut open = BTreeSet::from_iter((0..256).map(|stream| (Mono::default(), stream)));
            let (mut served, mut refused) = (0, 0);
            while let Some((now, stream)) = open.pop_first().filter(|(now, _)| *now < Mono::from_millis(10_000)) {
                let mut wait = Duration::ZERO;
                if limit.wait(now, Duration::from_secs(1)).is_zero() {
                    limit.charge(now, 1, per_second);
                    pause.relax();
                    served += 1;
                } else {
                    wait = pause.refuse(now);
                    refused += 1;
                }
                assert!(wait <= REFUSAL_PAUSE_MAX);
                open.insert((now.after(wait + REFUSAL), stream));
            }
            assert!(served >= 10 * per_second && refused <= served + 11_000, "{served} served, {refused} refused");
        }
    }
}
