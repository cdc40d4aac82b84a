//! Counts the clients' requests of this node that have become slow. Pure.
//!
//! A request is slow if it takes over a quarter longer than the 99th percentile before the background work began, which the
//! code calls a transfer. Without any effect of that work fewer than 1 % are.

use kula_actor::HistogramCounts;
use kula_resources::{has_p99_risen, limits, sum};
use kula_wire::verbs::streaming::Foreground;

/// Time over which the clients' 99th percentile is taken, and the fewest requests that have one.
const BASELINE_SECONDS: u32 = 4;
const BASELINE_REQUESTS_MIN: u64 = 100;

pub struct LatencyWatch {
    /// The histogram at the last tick.
    last: HistogramCounts,
    window: Window,
    /// Latency above which a request is slow; None until there were enough requests.
    limit_ns: Option<u64>,
    /// The limit from before the transfer.
    original_ns: u64,
}

/// The ticks from which the next limit may be taken.
struct Window {
    first: HistogramCounts,
    has_transfer: bool,
    ticks: u32,
    /// The requests of the current second.
    second: Foreground,
    /// Whether the 99th percentile was past its limit in each of the seconds so far.
    stayed_slow: bool,
}

const TICKS_A_SECOND: u32 = 4;
const _: () = assert!(limits::TICK.as_millis() * TICKS_A_SECOND as u128 == 1_000);

impl Window {
    fn new(first: HistogramCounts) -> Window {
        Window { first, has_transfer: false, ticks: 0, second: Foreground::default(), stayed_slow: true }
    }

    fn add(&mut self, foreground: Foreground, has_transfer: bool) {
        self.has_transfer |= has_transfer;
        self.ticks += 1;
        self.second = sum(self.second, foreground);
        if self.ticks.is_multiple_of(TICKS_A_SECOND) {
            self.stayed_slow &= has_p99_risen(std::mem::take(&mut self.second));
        }
    }
}

impl LatencyWatch {
    pub fn new(counts: HistogramCounts) -> LatencyWatch {
        LatencyWatch { window: Window::new(counts.clone()), last: counts, limit_ns: None, original_ns: 0 }
    }

    /// The requests since the last tick. `counts` are those of all requests so far.
    pub fn tick(&mut self, counts: HistogramCounts, has_transfer: bool) -> Foreground {
        let recent = counts.since(&self.last);
        let foreground = Foreground { requests: recent.total(), slow: self.limit_ns.map_or(0, |ns| recent.above(ns)) };
        self.window.add(foreground, has_transfer);
        if self.window.ticks >= BASELINE_SECONDS * TICKS_A_SECOND {
            let window = std::mem::replace(&mut self.window, Window::new(counts.clone()));
            self.renew_limit(&window, &counts.since(&window.first));
        }
        self.last = counts;
        foreground
    }

    fn renew_limit(&mut self, window: &Window, within: &HistogramCounts) {
        if within.total() < BASELINE_REQUESTS_MIN {
            return;
        }
        // The 99th percentile is the upper edge of its bucket, and `above` begins with the next bucket. Each of the two
        // adds a twentieth on average, so an eighth more makes a quarter.
        let p99_ns = within.quantile(0.99);
        let measured_ns = p99_ns + p99_ns / 8;
        self.limit_ns = Some(match self.limit_ns.filter(|_| window.has_transfer) {
            None => {
                self.original_ns = measured_ns;
                measured_ns
            }
            // Strain that outlasts the throttling has another cause, so it becomes the baseline until it ends.
            Some(_) if window.stayed_slow => measured_ns,
            Some(limit_ns) => limit_ns.min(measured_ns.max(self.original_ns)),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_actor::Latencies;
    use kula_resources::is_strained;
    use std::time::Duration;

    #[test]
    fn requests_are_slow_by_the_time_before_the_transfer_unless_they_stay_slow() {
        let latencies = Latencies::default();
        let mut watch = LatencyWatch::new(latencies.counts());
        // Number of the ticks in which clients suffer, if a tenth of their requests take this time.
        let mut strained = |ticks: usize, slowest_us: u64, has_transfer: bool| {
            let tick = |_: &usize| {
                (0..100).for_each(|at| latencies.record(Duration::from_micros(if at < 10 { slowest_us } else { 500 })));
                is_strained(watch.tick(latencies.counts(), has_transfer))
            };
            (0..ticks).filter(tick).count()
        };
        assert_eq!(strained(32, 2_000, false), 0);
        assert_eq!(strained(32, 2_200, true), 0, "a tenth more is no strain, and no new baseline");
        assert_eq!(strained(8, 2_700, true), 8);
        assert_eq!(strained(24, 2_000, true), 0);
        assert_eq!(strained(32, 9_000, true), 16, "the first window sets a new baseline");
        assert_eq!(strained(16, 2_000, true), 0);
        assert_eq!(strained(8, 2_700, true), 8, "the baseline has come down again");
    }

    #[test]
    fn a_few_slow_requests_of_another_cause_do_not_hold_a_transfer_down() {
        let latencies = Latencies::default();
        let mut watch = LatencyWatch::new(latencies.counts());
        let mut tick = |slow: u32, has_transfer: bool| {
            (0..1_000).for_each(|at| latencies.record(Duration::from_millis(if at < slow { 9 } else { 1 })));
            has_p99_risen(watch.tick(latencies.counts(), has_transfer))
        };
        assert_eq!((0..16).filter(|_| tick(0, false)).count(), 0);
        assert_eq!((0..64).filter(|_| tick(15, true)).count(), 16);
    }
}
