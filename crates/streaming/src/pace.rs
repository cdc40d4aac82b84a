//! Paces the storing of fetched data, so that clients notice little of it. Pure.
//!
//! As in LEDBAT (RFC 6817), the delay is the signal: a page that takes longer than the quickest one did had to wait for other
//! work, and so does a client's request. While pages wait too long, fewer are stored at a time, and at last there are pauses
//! between single pages.

use crate::limits;
use kula_types::Mono;
use std::time::Duration;

#[derive(Debug)]
pub struct Pace {
    /// Bytes of pages that may be stored at the same time.
    window: usize,
    /// Wait between two pages, while one alone delays others too much.
    pause: Duration,
    /// Earliest time at which the next page may be stored.
    next: Mono,
    /// The shortest time that a page took, in the last interval and in this one.
    shortest: [Option<Duration>; 2],
    interval_ends: Mono,
}

impl Default for Pace {
    fn default() -> Pace {
        Pace::new()
    }
}

impl Pace {
    pub fn new() -> Pace {
        Pace {
            window: limits::PAGE_BYTES,
            pause: Duration::ZERO,
            next: Mono::default(),
            shortest: [None; 2],
            interval_ends: Mono::default(),
        }
    }

    /// Earliest time to store a page of `bytes` beside pages of `busy` bytes; None if one of those must end first.
    pub fn begins(&self, now: Mono, busy: usize, bytes: usize) -> Option<Mono> {
        let has_room = busy == 0 || busy + bytes <= self.window;
        has_room.then(|| self.next.max(now))
    }

    /// Records the time that storing a page took.
    pub fn ended(&mut self, now: Mono, took: Duration) {
        if now >= self.interval_ends {
            self.interval_ends = now.after(limits::SHORTEST_OVER);
            self.shortest = [self.shortest[1], None];
        }
        let shortest = self.shortest[1].map_or(took, |shortest| shortest.min(took));
        self.shortest[1] = Some(shortest);
        let shortest = self.shortest[0].map_or(shortest, |earlier| earlier.min(shortest));
        if took <= shortest + limits::DELAY_MAX {
            if self.pause.is_zero() {
                self.window = (self.window + limits::PAGE_BYTES / 2).min(limits::STORING_BYTES_MAX);
            }
            self.pause = if self.pause < limits::PAUSE_MIN { Duration::ZERO } else { self.pause * 3 / 4 };
        } else if self.window > limits::PAGE_BYTES {
            self.window = (self.window / 2).max(limits::PAGE_BYTES);
        } else {
            self.pause = (self.pause * 2).clamp(limits::PAUSE_MIN, limits::PAUSE_MAX);
        }
        self.next = now.after(self.pause);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_idle_node_stores_many_pages_at_a_time_and_a_busy_one_seldom() {
        let (mut pace, page) = (Pace::new(), limits::PAGE_BYTES);
        let at = Mono::from_millis;
        (0..100).for_each(|number| pace.ended(at(number * 10), Duration::from_millis(10)));
        assert_eq!(pace.begins(at(1_000), limits::STORING_BYTES_MAX - page, page), Some(at(1_000)));
        assert_eq!(pace.begins(at(1_000), limits::STORING_BYTES_MAX, page), None);
        // Clients come, and each page waits behind their requests.
        (100..120).for_each(|number| pace.ended(at(number * 10), Duration::from_millis(90)));
        assert_eq!(pace.begins(at(1_200), page, page), None, "one at a time");
        assert_eq!(pace.begins(at(1_200), 0, page), Some(at(1_190).after(limits::PAUSE_MAX)));
        // The clients stop.
        (120..200).for_each(|number| pace.ended(at(number * 10), Duration::from_millis(10)));
        assert_eq!(pace.begins(at(2_000), page, page), Some(at(2_000)));
    }
}
