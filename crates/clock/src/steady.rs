//! A wall clock that follows a jump ahead only after it has lasted, so that a jump destroys no values with a TTL.

use kula_types::{Mono, Timestamp, span::signed_micros};
use std::time::Duration;

/// A jump counts after one to two of these periods. Expired values keep their bytes that much longer after a right jump.
const PERIOD: Duration = Duration::from_secs(24 * 3_600);

/// The lowest lead of the wall clock over the monotonic one, in this period and in the last, in microseconds.
pub(crate) struct Steady {
    since: Mono,
    current: i64,
    previous: i64,
}

fn lead(now: Mono, wall: Timestamp) -> i64 {
    wall.micros().saturating_sub(signed_micros(now.0))
}

impl Steady {
    pub fn new(now: Mono, wall: Timestamp) -> Steady {
        Steady { since: now, current: lead(now, wall), previous: lead(now, wall) }
    }

    /// `wall` without its recent jumps ahead.
    pub fn at(&mut self, now: Mono, wall: Timestamp) -> Timestamp {
        if now.since(self.since) >= PERIOD {
            *self = Steady { previous: self.current, ..Steady::new(now, wall) };
        }
        self.current = self.current.min(lead(now, wall));
        let micros = self.current.min(self.previous).saturating_add(signed_micros(now.0));
        Timestamp::from_micros(micros).unwrap_or(Timestamp::MIN)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_jump_back_counts_at_once_and_a_jump_ahead_after_a_whole_period() {
        let at = |hours: i64| Timestamp::from_micros(hours * 3_600_000_000).unwrap();
        let mut steady = Steady::new(Mono::default(), at(100));
        for (mono, wall, expected) in
            [(1, 101, 101), (2, 902, 102), (24, 924, 124), (47, 947, 147), (48, 948, 948), (49, 149, 149)]
        {
            assert_eq!(steady.at(Mono(Duration::from_secs(mono * 3_600)), at(wall)), at(expected));
        }
    }
}
