//! Slows down clients that reconnect at once, whose refusals would otherwise take the CPU of the requests that can succeed. Pure.
//!
//! Such a client retries as fast as it is refused, so the node waits in its place. Requests on an open connection have a
//! `kula_resources::RefusalPause`.

use crate::limits;
use kula_types::{Map, Mono};
use std::{net::IpAddr, time::Duration};

/// The new connections that have found no slot in the current second.
#[derive(Default)]
pub struct Redials {
    mean_delay: Duration,
    second_ends: Mono,
    all: u32,
    by_client: Map<IpAddr, u32>,
}

/// The number of connections that may wait beside so many slots, under this limit of open files.
pub fn delayed_max(slots: usize, descriptors: Option<u64>) -> usize {
    let spare = descriptors.unwrap_or(u64::MAX).saturating_sub(limits::DELAYED_DESCRIPTORS_FROM);
    let share = usize::try_from(spare / limits::DELAYED_DESCRIPTORS_SHARE).unwrap_or(usize::MAX);
    share.min(slots.saturating_mul(limits::DELAYED_PER_SLOT)).min(limits::DELAYED_MAX)
}

impl Redials {
    pub fn new(delayed_max: usize) -> Redials {
        Redials { mean_delay: Duration::from_secs(delayed_max as u64) / limits::DELAYED_A_SECOND, ..Redials::default() }
    }

    /// Counts a connection that has found no slot, and returns the time for which it is left unread.
    pub fn delay(&mut self, now: Mono, client: IpAddr) -> Duration {
        if now >= self.second_ends {
            (self.second_ends, self.all, self.by_client) = (now.after(Duration::from_secs(1)), 0, Map::default());
        }
        let own = self.by_client.entry(client).or_default();
        (self.all, *own) = (self.all.saturating_add(1), own.saturating_add(1));
        if self.all <= limits::REFUSALS_PROMPT || *own <= limits::REFUSALS_PROMPT_PER_CLIENT {
            return Duration::ZERO;
        }
        // Delays vary by a third, or connections that came together would crowd each other out of the reserve.
        self.mean_delay * (200 + self.all % 200) / 300
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const REFUSAL: Duration = Duration::from_micros(100);

    #[test]
    fn clients_that_redial_at_once_are_refused_about_once_a_second_and_another_address_never_waits() {
        for addresses in [1, 20] {
            let (mut redials, mut refusals, mut probe_at) =
                (Redials::new(delayed_max(1_024, None)), 0, Mono::default());
            let mut dials = BTreeSet::from_iter((0..2_000u32).map(|client| (Mono::default(), client)));
            while let Some((now, client)) = dials.pop_first().filter(|(now, _)| *now < Mono::from_millis(10_000)) {
                let delay = redials.delay(now, (client % addresses).to_be_bytes().into());
                assert!(delay < Duration::from_secs(2));
                dials.insert((now.after(delay + REFUSAL), client));
                refusals += 1;
                if now >= probe_at {
                    probe_at = now.after(Duration::from_millis(300));
                    assert!(redials.delay(now, [10, 0, 0, 1].into()).is_zero());
                }
            }
            assert!((10_000..20_000).contains(&refusals), "{refusals}");
        }
    }

    #[test]
    fn few_slots_or_few_descriptors_let_few_connections_wait() {
        let nodes = [(1_024, 1_024), (1_024, 4_096), (256, 1 << 20), (50_000, 1 << 20)];
        assert_eq!(nodes.map(|(slots, descriptors)| delayed_max(slots, Some(descriptors))), [0, 256, 768, 3_000]);
    }
}
