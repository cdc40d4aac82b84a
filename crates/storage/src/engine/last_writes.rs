//! The times at which partitions with an index or a view were last written. A reader learns from them whether the
//! candidates of its search still hold (`docs/mechanism/read.md`).

use crate::limits::LAST_WRITES_MAX;
use kula_types::{Mono, TableId, Token};
use std::{collections::BTreeMap, mem};

#[derive(Default)]
pub(super) struct LastWrites {
    newer: BTreeMap<(Token, TableId), Mono>,
    /// The content of `newer` when it was last full.
    older: BTreeMap<(Token, TableId), Mono>,
    /// The latest time that is in neither map any more.
    forgotten: Mono,
}

impl LastWrites {
    pub fn note(&mut self, table: TableId, token: Token, now: Mono) {
        if self.newer.len() == LAST_WRITES_MAX {
            let dropped = mem::replace(&mut self.older, mem::take(&mut self.newer));
            self.forgotten = dropped.into_values().fold(self.forgotten, Mono::max);
        }
        self.newer.insert((token, table), now);
    }

    /// A time after which the partition was not written.
    pub fn of(&self, table: TableId, token: Token) -> Mono {
        [&self.newer, &self.older].into_iter().find_map(|it| it.get(&(token, table)).copied()).unwrap_or(self.forgotten)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_exact_for_recent_writes_and_never_too_early() {
        let (mut writes, table, count) = (LastWrites::default(), TableId([1; 16]), 3 * LAST_WRITES_MAX as u64 + 1);
        let token = Token::from_unsigned;
        (0..count).for_each(|at| writes.note(table, token(at), Mono::from_millis(at)));
        assert!((0..count).all(|at| writes.of(table, token(at)) >= Mono::from_millis(at)));
        assert!((0..count).rev().take(LAST_WRITES_MAX).all(|at| writes.of(table, token(at)) == Mono::from_millis(at)));
        assert!(writes.of(TableId([2; 16]), token(count - 1)) < Mono::from_millis(count - 1));
    }
}
