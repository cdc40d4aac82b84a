//! Says why the comparison of a round takes longer than the time between two rounds. Pure.

use crate::limits;
use kula_types::span::millis;
use kula_wire::verbs::repair::{Lag, LagCause};
use std::time::Duration;

/// The work of all comparisons while a closed set was in use. A wait for an absent owner does not count.
#[derive(Clone, Copy, Default)]
pub struct Effort {
    pub time: Duration,
    pub read_bytes: u64,
    pub mended_bytes: u64,
}

impl Effort {
    pub fn plus(self, other: Effort) -> Effort {
        Effort {
            time: self.time + other.time,
            read_bytes: self.read_bytes + other.read_bytes,
            mended_bytes: self.mended_bytes + other.mended_bytes,
        }
    }

    pub fn lag(self, interval: Duration, budget: u64) -> Option<Lag> {
        let Effort { time, read_bytes, mended_bytes } = self;
        let cause = if read_bytes >= budget.saturating_mul(time.as_secs()) / 2 {
            LagCause::Budget
        } else if mended_bytes > read_bytes / limits::READS_PER_STORE {
            LagCause::Differences
        } else {
            LagCause::Machine
        };
        (time > interval.max(limits::LAG_MIN)).then(|| Lag { took_ms: millis(time), read_bytes, cause })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_cause_is_what_took_the_time() {
        let cause = |seconds, read_bytes, mended_bytes| {
            let effort = Effort { time: Duration::from_secs(seconds), read_bytes, mended_bytes };
            effort.lag(Duration::from_secs(60), 10).map(|lag| lag.cause)
        };
        assert_eq!(cause(60, 600, 0), None);
        assert_eq!(cause(100, 900, 0), Some(LagCause::Budget));
        assert_eq!(cause(100, 200, 80), Some(LagCause::Differences));
        assert_eq!(cause(100, 200, 1), Some(LagCause::Machine));
    }
}
