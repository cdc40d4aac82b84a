//! The addresses that requests may go to, and which of them are silent now.
//!
//! The caller's addresses may always be used. A member of a ring gets requests only after it has answered at its own
//! address as a node of the same cluster. Behind a load balancer or a tunnel, that address may lead nowhere or to
//! another server.

use crate::limits::{ASIDE_FIRST, ASIDE_MAX, OVERTAKEN_MAX};
use kula_types::Mono;
use std::{collections::BTreeMap, sync::Arc};

/// `host:port`.
pub type Address = Arc<str>;

#[derive(Debug)]
pub struct Addresses {
    all: BTreeMap<Address, State>,
}

#[derive(Debug, Default)]
struct State {
    is_given: bool,
    is_proven: bool,
    /// Number of consecutive reads that another address answered first.
    overtaken: u32,
    /// Number of failures since the last answer.
    failures: u32,
    aside_until: Option<Mono>,
}

impl Addresses {
    pub fn new(given: impl IntoIterator<Item = Address>) -> Self {
        let state = || State { is_given: true, ..State::default() };
        Addresses { all: given.into_iter().map(|address| (address, state())).collect() }
    }

    /// Whether requests may go to this address.
    pub fn is_usable(&self, address: &str) -> bool {
        self.all.get(address).is_some_and(State::is_usable)
    }

    pub fn is_given(&self, address: &str) -> bool {
        self.all.get(address).is_some_and(|state| state.is_given)
    }

    pub fn is_aside(&self, address: &str, now: Mono) -> bool {
        self.all.get(address).and_then(|state| state.aside_until).is_some_and(|until| now < until)
    }

    /// All usable addresses, starting with another one each `turn`.
    pub fn usable(&self, turn: usize) -> impl Iterator<Item = &Address> {
        let first = turn % self.all.len().max(1);
        let rotated = self.all.iter().skip(first).chain(self.all.iter().take(first));
        rotated.filter(|(_, state)| state.is_usable()).map(|(address, _)| address)
    }

    /// Replaces the members. Returns those that must be probed first.
    pub fn set_members<'a>(&mut self, members: impl Iterator<Item = &'a Address>) -> Vec<Address> {
        let mut old = std::mem::take(&mut self.all);
        for address in members {
            let state = old.remove(address).unwrap_or_default();
            self.all.insert(address.clone(), state);
        }
        self.all.extend(old.into_iter().filter(|(_, state)| state.is_given));
        self.all.iter().filter(|(_, state)| !state.is_usable()).map(|(address, _)| address.clone()).collect()
    }

    /// Records that this address belongs to a node of the cluster.
    pub fn prove(&mut self, address: &str) {
        if let Some(state) = self.all.get_mut(address) {
            state.is_proven = true;
        }
    }

    pub fn answered(&mut self, address: &str) {
        if let Some(state) = self.all.get_mut(address) {
            (state.overtaken, state.failures, state.aside_until) = (0, 0, None);
        }
    }

    pub fn failed(&mut self, address: &str, now: Mono) {
        if let Some(state) = self.all.get_mut(address) {
            let wait = ASIDE_FIRST.saturating_mul(1 << state.failures.min(10)).min(ASIDE_MAX);
            state.failures = state.failures.saturating_add(1);
            state.aside_until = Some(now.after(wait));
        }
    }

    /// Records that another address answered first, although it was asked later.
    pub fn was_overtaken(&mut self, address: &str, now: Mono) {
        let Some(state) = self.all.get_mut(address) else { return };
        state.overtaken = state.overtaken.saturating_add(1);
        if state.overtaken >= OVERTAKEN_MAX {
            self.failed(address, now);
        }
    }
}

impl State {
    const fn is_usable(&self) -> bool {
        self.is_given || self.is_proven
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addresses(words: &str) -> Vec<Address> {
        words.split_whitespace().map(Address::from).collect()
    }

    #[test]
    fn members_get_requests_once_they_have_proved_who_they_are() {
        let mut all = Addresses::new(addresses("balancer"));
        assert_eq!(all.set_members(addresses("n1 n2").iter()), addresses("n1 n2"));
        all.prove("n2");
        assert_eq!(all.usable(0).cloned().collect::<Vec<_>>(), addresses("balancer n2"));
        assert_eq!(all.usable(1).cloned().collect::<Vec<_>>(), addresses("n2 balancer"));
        assert_eq!(all.set_members(addresses("n2 n3").iter()), addresses("n3"), "n2 is known, n1 is forgotten");
        assert!(all.is_usable("n2") && !all.is_usable("n1") && all.is_usable("balancer"));
    }

    #[test]
    fn a_silent_node_steps_aside_for_longer_each_time_until_it_answers() {
        let mut all = Addresses::new(addresses("n1"));
        let now = Mono::from_millis(1_000);
        all.failed("n1", now);
        assert!(all.is_aside("n1", now) && !all.is_aside("n1", now.after(ASIDE_FIRST)));
        all.failed("n1", now);
        assert!(all.is_aside("n1", now.after(ASIDE_FIRST)));
        (0..100).for_each(|_| all.failed("n1", now));
        assert!(!all.is_aside("n1", now.after(ASIDE_MAX)));
        all.answered("n1");
        assert!(!all.is_aside("n1", now));
        (1..OVERTAKEN_MAX).for_each(|_| all.was_overtaken("n1", now));
        assert!(!all.is_aside("n1", now), "by chance");
        all.was_overtaken("n1", now);
        assert!(all.is_aside("n1", now));
    }
}
