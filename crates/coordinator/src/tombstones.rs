//! The tombstones that the reads of one statement pass. It travels beside a read, whose answer cannot gain a field.

use kula_lattice::Partition;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

/// A count that its clones share. The default counts nothing, and costs nothing.
#[derive(Clone, Debug, Default)]
pub struct TombstoneCount {
    count: Option<Arc<AtomicUsize>>,
    /// Whether the answer has the tombstones too, and the rows that hold nothing else.
    pub(crate) are_kept: bool,
}

impl TombstoneCount {
    pub fn counting() -> Self {
        TombstoneCount { count: Some(Arc::default()), are_kept: false }
    }

    /// No count: the read answers with its tombstones and expired values, for a reader that merges them into a copy.
    pub fn keeping() -> Self {
        TombstoneCount { count: None, are_kept: true }
    }

    /// The sum over the reads that have answered.
    pub fn get(&self) -> usize {
        self.count.as_ref().map_or(0, |count| count.load(Relaxed))
    }

    /// The tombstones of a page, unless nobody asks for them.
    pub(crate) fn of(&self, page: &Partition) -> usize {
        self.count.as_ref().map_or(0, |_| page.tombstones())
    }

    pub fn add(&self, tombstones: usize) {
        if let Some(count) = self.count.as_ref().filter(|_| tombstones > 0) {
            count.fetch_add(tombstones, Relaxed);
        }
    }
}
