//! The rate at which a node stores fetched data while the cluster has clients. Pure.
//!
//! The rate begins low, grows while the clients of all members fare as before, and falls as soon as they suffer. Their
//! latency is the signal, because a transfer also costs the sources and the network, which this node cannot see.

use crate::{
    foreground::{has_p99_risen, is_strained},
    limits,
};
use kula_types::{Mono, span::millis};
use kula_wire::verbs::streaming::Foreground;
use std::time::Duration;

#[derive(Debug)]
pub struct Throttle {
    bytes_s: u64,
    /// Start of the last page, and its bytes. The next page waits until the rate has paid for them.
    last: (Mono, u64),
    /// Bytes since the last adjustment.
    recent_bytes: u64,
    is_yielding: bool,
    /// Whether an adjustment has lowered the rate since the last tick without clients.
    has_yielded: bool,
}

impl Default for Throttle {
    fn default() -> Throttle {
        Throttle::new()
    }
}

impl Throttle {
    pub fn new() -> Throttle {
        Throttle {
            bytes_s: limits::RATE_MIN,
            last: (Mono::default(), 0),
            recent_bytes: 0,
            is_yielding: false,
            has_yielded: false,
        }
    }

    /// Adjusts the rate to the requests of all members in the last tick.
    pub fn adjust(&mut self, foreground: Foreground) {
        let used_bytes_s = std::mem::take(&mut self.recent_bytes) * 1_000 / millis(limits::TICK);
        self.is_yielding = has_p99_risen(foreground);
        self.has_yielded = foreground.requests > 0 && (self.has_yielded || self.is_yielding);
        let bytes_s = if foreground.requests == 0 {
            limits::RATE_MAX
        } else if is_strained(foreground) {
            self.bytes_s.min(used_bytes_s) / 2
        } else if self.is_yielding {
            self.bytes_s.min(used_bytes_s) / 8 * 7
        } else {
            self.bytes_s + self.bytes_s / 8
        };
        self.bytes_s = bytes_s.clamp(limits::RATE_MIN, limits::RATE_MAX);
    }

    /// Earliest time of the next page.
    pub fn opens_at(&self) -> Mono {
        let (began, bytes) = self.last;
        if self.bytes_s == limits::RATE_MAX {
            return began;
        }
        began.after(Duration::from_micros(bytes * 1_000_000 / self.bytes_s))
    }

    /// As `opens_at`, with an operator's bound on the rate.
    pub fn opens_within(&self, bytes_s_max: Option<u64>) -> Mono {
        let (began, bytes) = self.last;
        let paid = bytes_s_max.map(|rate| began.after(Duration::from_micros(bytes * 1_000_000 / rate.max(1))));
        self.opens_at().max(paid.unwrap_or(began))
    }

    /// Partitions that may be fetched at the same time. Once clients have suffered, they are as many as the rate stores pages in a
    /// tick: more would only make the sources read them in one burst.
    pub fn fetches(&self) -> usize {
        let pages =
            usize::try_from(self.bytes_s * millis(limits::TICK) / 1_000).unwrap_or(usize::MAX) / limits::PAGE_BYTES;
        if self.has_yielded { pages.clamp(1, limits::FETCHES_MAX) } else { limits::FETCHES_MAX }
    }

    pub fn begun(&mut self, now: Mono, bytes: u64) {
        self.last = (now, bytes);
        self.recent_bytes += bytes;
    }

    /// Whether the last adjustment lowered the rate.
    pub fn is_yielding(&self) -> bool {
        self.is_yielding
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_suffer_leave_one_fetch_at_a_time() {
        let mut throttle = Throttle::new();
        throttle.adjust(Foreground { requests: 100, slow: 50 });
        assert_eq!(throttle.fetches(), 1);
        (0..40).for_each(|_| throttle.adjust(Foreground { requests: 100, slow: 0 }));
        assert_eq!(throttle.fetches(), limits::FETCHES_MAX);
    }

    #[test]
    fn the_rate_begins_low_grows_while_clients_fare_well_and_halves_when_they_suffer() {
        let (mut throttle, mut now) = (Throttle::new(), Mono::default());
        // KiB that are stored in the tick after this report, on a node that could store 64 MiB a second.
        let mut after = |requests, slow| {
            throttle.adjust(Foreground { requests, slow });
            let (end, mut kib) = (now.after(limits::TICK), 0);
            while now.max(throttle.opens_at()) < end {
                throttle.begun(now.max(throttle.opens_at()), 16 << 10);
                now = throttle.last.0.after(Duration::from_micros(250));
                kib += 16;
            }
            now = end;
            kib
        };
        assert!(after(1_000, 10) < 200);
        assert_eq!((0..100).map(|_| after(1_000, 10)).last(), Some(16_000));
        assert!((7_900..8_100).contains(&after(1_000, 50)));
        assert!(
            (0..20).map(|_| after(1_000, 50)).last().is_some_and(|kib| (112..=144).contains(&kib)),
            "it never stops"
        );
        assert_eq!(after(0, 0), 16_000, "nobody is there to yield to");
        assert_eq!(after(50, 1), 16_000, "one slow request is chance");
        assert!((13_900..14_100).contains(&after(1_000, 15)), "the 99th percentile is past its limit");
    }
}
