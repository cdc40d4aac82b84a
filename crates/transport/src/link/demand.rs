//! Whether a side link has enough requests to be worth a connection. An idle node keeps none. Pure.

use crate::limits::{HEARTBEAT_EVERY, SIDE_LINK_IDLE_MAX, SIDE_LINK_REQUESTS_MIN};
use kula_types::Mono;

#[derive(Default)]
pub(super) struct Demand {
    /// Requests in the interval that ends at `counts_until`.
    requests: u32,
    counts_until: Mono,
    lasts_until: Mono,
}

impl Demand {
    pub fn count_request(&mut self, now: Mono) {
        if self.counts_until <= now {
            (self.requests, self.counts_until) = (0, now.after(HEARTBEAT_EVERY));
        }
        self.requests = self.requests.saturating_add(1);
        if self.requests == SIDE_LINK_REQUESTS_MIN {
            self.lasts_until = now.after(SIDE_LINK_IDLE_MAX);
        }
    }

    pub fn lasts(&self, now: Mono) -> bool {
        now < self.lasts_until
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_trickle_of_requests_neither_opens_a_connection_nor_keeps_it() {
        let (mut demand, mut open) = (Demand::default(), Vec::new());
        for now in (0..60_000).step_by(100) {
            if now % 500 == 0 || (5_000..30_000).contains(&now) {
                demand.count_request(Mono::from_millis(now));
            }
            open.extend(demand.lasts(Mono::from_millis(now)).then_some(now));
        }
        assert_eq!(open, Vec::from_iter((5_700..39_700).step_by(100)));
    }
}
