//! A write that begins after another was acknowledged wins over it: whatever clocks show if they share a replica, else as
//! far as time is known.

use super::{Dated, KeyId};
use crate::world::World;
use kula_types::Key;

impl World {
    /// As `Oracle::must_follow`, and counts the write if the lag of its coordinator's time excuses it.
    pub(crate) fn must_follow(&mut self, key: &KeyId, write: Dated) -> Option<(Key, usize)> {
        let before = self.oracle.must_follow(key, write);
        if write.lag > 0 && before != self.oracle.must_follow(key, Dated { lag: 0, ..write }) {
            self.trace.count("forgiven: order within the delay of slow links");
        }
        before
    }

    pub(crate) fn judge_order(&mut self, index: usize, key: &KeyId, dated: Dated, before: Option<(Key, usize)>) {
        if let Some((operation, ahead)) = self.oracle.acknowledged(self.now, index, key, dated, before) {
            self.oracle.violated(format!(
                "write {index} began after {operation} was acknowledged, and lies below it by {ahead} us"
            ));
        }
    }
}
