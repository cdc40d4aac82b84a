//! Decides whether a coordinator without requests keeps its timer. Pure.
//!
//! Each read needs a timer for its hedge, and nearly all reads end before it. A timer that fires for nothing wakes the
//! thread, while a new one costs only two system calls. So a timer stays only while many more reads are likely to share it.

use crate::limits::TIMER_SHARERS_MIN;
use kula_types::Mono;

/// The times at which a coordinator runs out of requests.
#[derive(Default)]
pub(crate) struct Pauses {
    last: Mono,
}

impl Pauses {
    /// Notes a pause, and returns whether a timer that is set for `fires_at` stays.
    pub fn keeps_timer(&mut self, now: Mono, fires_at: Mono) -> bool {
        let interval = now.since(std::mem::replace(&mut self.last, now));
        fires_at.since(now) > interval.saturating_mul(TIMER_SHARERS_MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[test]
    fn no_timer_fires_between_steady_requests_and_frequent_ones_share_theirs() {
        for (every_ms, wait_ms, timers_max) in [(1, 2, 1_000), (50, 2, 1_000), (1, 20, 84), (1, 2_000, 1)] {
            let (mut pauses, mut timer, mut timers) = (Pauses::default(), None, 0);
            for now in (1..=1_000).map(|request| Mono::from_millis(request * every_ms)) {
                timers += usize::from(timer.is_none());
                let fires_at = timer.unwrap_or(now.after(Duration::from_millis(wait_ms)));
                assert!(now < fires_at);
                timer = pauses.keeps_timer(now, fires_at).then_some(fires_at);
            }
            assert!(timers <= timers_max, "{timers} timers of {wait_ms} ms");
        }
    }
}
