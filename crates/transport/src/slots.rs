//! The slots of inbound connections. Pure.
//!
//! Connections without a finished handshake may hold only a few of the slots, and a new one evicts the oldest of the
//! host that has most. So a flood of half-open connections from a few hosts evicts only its own, and keeps no peer out.

use crate::limits::{HANDSHAKING_MAX, SESSIONS_MAX};
use futures::channel::oneshot;
use std::collections::{BTreeMap, VecDeque};

#[derive(Default)]
pub(crate) struct Slots {
    taken: Vec<bool>,
    /// Connections without a finished handshake, oldest first.
    strangers: VecDeque<Stranger>,
}

struct Stranger {
    number: usize,
    host: String,
    /// Dropping it evicts the connection.
    _evict: oneshot::Sender<()>,
}

/// Resolves when the connection is evicted.
pub(crate) type Eviction = oneshot::Receiver<()>;

impl Slots {
    /// Takes the lowest free slot, or None if there are too many sessions.
    pub fn take(&mut self, host: &str) -> Option<(usize, Eviction)> {
        let number = self.taken.iter().position(|taken| !taken).unwrap_or(self.taken.len());
        if number >= SESSIONS_MAX {
            return None;
        }
        match self.taken.get_mut(number) {
            Some(taken) => *taken = true,
            None => self.taken.push(true),
        }
        if self.strangers.len() >= HANDSHAKING_MAX {
            self.evict();
        }
        let (evict, evicted) = oneshot::channel();
        self.strangers.push_back(Stranger { number, host: host.into(), _evict: evict });
        Some((number, evicted))
    }

    fn evict(&mut self) {
        let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
        for stranger in &self.strangers {
            *counts.entry(&stranger.host).or_default() += 1;
        }
        let most = counts.values().max();
        if let Some(oldest) = self.strangers.iter().position(|stranger| counts.get(stranger.host.as_str()) == most) {
            self.strangers.remove(oldest);
        }
    }

    /// The handshake of this connection is finished.
    pub fn introduced(&mut self, number: usize) {
        self.strangers.retain(|stranger| stranger.number != number);
    }

    pub fn give_back(&mut self, number: usize) {
        self.introduced(number);
        if let Some(taken) = self.taken.get_mut(number) {
            *taken = false;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn is_evicted(eviction: &mut Eviction) -> bool {
        !matches!(eviction.try_recv(), Ok(None))
    }

    #[test]
    fn sessions_are_bounded_and_a_place_given_back_is_taken_again() {
        let mut slots = Slots::default();
        for number in 0..SESSIONS_MAX {
            assert_eq!(slots.take("a").unwrap().0, number);
            slots.introduced(number);
        }
        assert!(slots.take("a").is_none());
        slots.give_back(7);
        assert_eq!(slots.take("a").unwrap().0, 7);
        assert!(slots.take("a").is_none());
    }

    #[test]
    fn one_stranger_too_many_evicts_the_oldest_stranger_and_no_peer() {
        let mut slots = Slots::default();
        let (peer, mut peers) = slots.take("a").unwrap();
        let mut strangers: Vec<_> = (1..HANDSHAKING_MAX).map(|_| slots.take("a").unwrap().1).collect();
        assert!(!is_evicted(&mut peers));
        slots.introduced(peer);
        strangers.push(slots.take("a").unwrap().1);
        assert!(!strangers.iter_mut().any(is_evicted), "as many as may be");
        strangers.push(slots.take("a").unwrap().1);
        let evicted: Vec<usize> = (0..strangers.len()).filter(|at| is_evicted(&mut strangers[*at])).collect();
        assert_eq!(evicted, [0]);
    }

    #[test]
    fn a_flood_from_one_host_evicts_no_connection_of_another() {
        let mut slots = Slots::default();
        let (_, mut slow_peer) = slots.take("peer").unwrap();
        for _ in 0..3 * HANDSHAKING_MAX {
            drop(slots.take("flood").unwrap());
        }
        assert!(!is_evicted(&mut slow_peer));
    }
}
