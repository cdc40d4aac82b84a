//! Streaming's throttle, for the comparisons that this node leads: they slow down while its clients' latency rises. Pure.

use crate::limits;
use kula_streaming::{Throttle, limits::TICK};
use kula_types::Mono;
use kula_wire::verbs::streaming::Foreground;
use std::time::Duration;

#[derive(Default)]
pub struct RepairThrottle {
    /// The rate; None until the first report about clients.
    throttle: Option<Throttle>,
    /// Bytes that were admitted without a wait. Invariant: below `limits::THROTTLE_STEP_BYTES`.
    uncounted_bytes: u64,
    /// End of `limits::THROTTLE_KEPT_FOR`.
    in_use_until: Mono,
}

impl RepairThrottle {
    /// Whether comparisons have worked or waited lately.
    pub fn is_in_use(&self, now: Mono) -> bool {
        now < self.in_use_until
    }

    /// Adjusts the rate to the clients' requests of the last `TICK`. An unused rate proves nothing, so it does not grow.
    pub fn adjust(&mut self, now: Mono, foreground: Foreground) {
        if !self.is_in_use(now) {
            self.throttle = None;
        }
        self.throttle.get_or_insert_default().adjust(foreground);
    }

    /// Counts work of so many bytes, if it may begin now.
    ///
    /// # Errors
    /// The time after which to ask again: at most `TICK`, because the rate may change. Nothing was counted.
    pub fn admit(&mut self, now: Mono, bytes: u64) -> Result<(), Duration> {
        let Some(throttle) = &mut self.throttle else { return Ok(()) };
        let bytes = self.uncounted_bytes + bytes;
        if bytes < limits::THROTTLE_STEP_BYTES {
            self.uncounted_bytes = bytes;
            return Ok(());
        }
        self.in_use_until = now.after(limits::THROTTLE_KEPT_FOR);
        if throttle.opens_at() > now {
            return Err(throttle.opens_at().since(now).min(TICK));
        }
        throttle.begun(now, bytes);
        self.uncounted_bytes = 0;
        Ok(())
    }
}
