//! The ids of prepared statements that one connection was told to prepare again. Pure.
//!
//! Cassandra's id depends only on the text, so its drivers expect the same id back. Kula's changes with the types of the markers.
//! The Node.js driver, and Python's in a batch, would then prepare and execute for ever.

use super::{limits, statement::StatementId};
use kula_types::{Map, Mono};

#[derive(Default)]
pub struct MissedIds {
    ids: Map<StatementId, Misses>,
    /// The connection's PREPAREs so far.
    prepares: u64,
}

/// A run of misses without a pause, during which no PREPARE gave the id.
#[derive(Clone, Copy)]
struct Misses {
    first: Mono,
    last: Mono,
    prepares_before: u64,
}

impl MissedIds {
    pub fn note_prepared(&mut self, id: &StatementId, now: Mono) {
        self.prepares += 1;
        if let Some(misses) = self.ids.get_mut(id) {
            *misses = Misses { first: now, last: now, prepares_before: self.prepares };
        }
    }

    /// Notes a miss. Returns whether the client has prepared in vain for so long that it must get another error.
    pub fn note_missed(&mut self, id: StatementId, now: Mono) -> bool {
        if self.ids.len() >= limits::REPREPARED_MAX {
            self.ids.clear();
        }
        let new = Misses { first: now, last: now, prepares_before: self.prepares };
        let misses = self.ids.entry(id).or_insert(new);
        *misses =
            if now.since(misses.last) > limits::PREPARING_TIME_MAX { new } else { Misses { last: now, ..*misses } };
        now.since(misses.first) >= limits::PREPARING_TIME_MAX
            && self.prepares - misses.prepares_before >= limits::PREPARES_IN_VAIN_MAX
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// The round at which a client is stopped that misses the id 1 and then prepares the id `gets`, with this pause.
    fn stopped_at(gets: u8, pause_ms: u64) -> Option<u64> {
        let mut missed = MissedIds::default();
        (0..1_000).find(|round| {
            let now = Mono::default().after(Duration::from_millis(round * pause_ms));
            let is_stopped = missed.note_missed([1; 16], now);
            missed.note_prepared(&[gets; 16], now);
            is_stopped
        })
    }

    #[test]
    fn only_a_client_that_keeps_getting_another_id_is_stopped() {
        assert_eq!([stopped_at(2, 10), stopped_at(2, 500)], [Some(100), Some(limits::PREPARES_IN_VAIN_MAX)]);
        assert_eq!([stopped_at(1, 10), stopped_at(2, 5_000)], [None, None]);
    }
}
