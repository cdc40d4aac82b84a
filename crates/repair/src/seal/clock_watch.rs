//! Keeps a clock that has jumped from opening a round. A seal never falls, so a horizon in the future would refuse clients'
//! dates until then. Members check a horizon against their own clocks, but a single node has no second opinion.

use crate::limits;
use kula_types::{Mono, Timestamp};
use std::time::Duration;

#[derive(Default)]
pub struct ClockWatch {
    last: Option<Reading>,
    /// Time of the first reading, or of the latest jump ahead.
    steady_since: Mono,
}

struct Reading {
    now: Mono,
    wall: Timestamp,
}

impl ClockWatch {
    /// Notes the time, and says whether the wall clock has run without a jump ahead for a whole `interval`, or for
    /// `limits::CLOCK_STEADY_MAX`. Jumps below half an interval leave a horizon in the past, and do not count.
    pub fn is_steady(&mut self, now: Mono, wall: Timestamp, interval: Duration) -> bool {
        let follows = |last: Reading| wall <= last.wall.saturating_add(now.since(last.now) + interval / 2);
        if !self.last.replace(Reading { now, wall }).is_some_and(follows) {
            self.steady_since = now;
        }
        now.since(self.steady_since) >= interval.min(limits::CLOCK_STEADY_MAX)
    }
}
