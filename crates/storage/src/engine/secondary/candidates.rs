//! The memory of the candidates of searches for vectors. Their number is bounded, but each has a whole primary key.
//!
//! Searches whose candidates grow large take turns on their reader threads. The one that has the turn waits only for the device.

use crate::limits::CANDIDATES_BYTES_TOGETHER;
use kula_resources::{Account, Grant, Memory, Size, limits::UNCOUNTED_BYTES};
use kula_types::DecoratedKey;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// Shared by all shards of a node.
#[derive(Debug)]
pub(in crate::engine) struct CandidateMemory {
    account: Account,
    turn: Mutex<()>,
}

/// The part of one search.
pub(super) struct Held<'a> {
    of_all: &'a CandidateMemory,
    grant: Grant,
    turn: Option<MutexGuard<'a, ()>>,
}

impl CandidateMemory {
    pub fn new(memory: &Memory) -> Self {
        CandidateMemory { account: memory.open("storage/candidates"), turn: Mutex::default() }
    }

    pub(super) fn begin(&self) -> Held<'_> {
        Held { of_all: self, grant: self.account.empty_grant(Size::Large), turn: None }
    }
}

impl Held<'_> {
    /// Charges the candidates so far. With `may_wait`, large ones wait for their turn.
    pub fn set(&mut self, bytes: usize, may_wait: bool) {
        if bytes > self.grant.bytes() + UNCOUNTED_BYTES {
            self.grant.set(bytes);
        }
        if may_wait && bytes > CANDIDATES_BYTES_TOGETHER && self.turn.is_none() {
            self.turn = Some(self.of_all.turn.lock().unwrap_or_else(PoisonError::into_inner));
        }
    }

    /// Ends the turn. The answer stays charged while it waits for those of the other shards.
    pub fn pass_to(self, answer: &mut [DecoratedKey]) {
        if let Some(first) = answer.first_mut().filter(|_| self.grant.bytes() > 0) {
            first.key.0 = self.grant.attach(first.key.0.clone());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_types::{PartitionKey, Token};

    #[test]
    fn large_candidates_hold_the_turn_until_the_search_ends_and_their_memory_until_they_are_dropped() {
        let memory = CandidateMemory::new(&Memory::default());
        let state = || (memory.account.held(), memory.turn.try_lock().is_ok());
        let (mut large, mut small) = (memory.begin(), memory.begin());
        large.set(9_000_000, true);
        small.set(50_000, true);
        assert_eq!(state(), (9_050_000, false));
        let mut answer = vec![DecoratedKey::new(Token(1), PartitionKey::copy_from(b"key"))];
        large.pass_to(&mut answer);
        assert_eq!((state(), answer[0].key.as_bytes()), ((9_050_000, true), &b"key"[..]));
        drop((answer, small));
        assert_eq!(state(), (0, true));
    }
}
