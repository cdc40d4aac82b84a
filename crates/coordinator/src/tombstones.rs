//! The tombstones that the reads of one statement pass. It travels beside a read, whose answer cannot gain a field.

use kula_lattice::Partition;
use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering::Relaxed},
};

/// A count that its clones share. The default counts nothing, and costs nothing.
#[derive(Clone, Debug, Default)]
pub struct TombstoneCount(Option<Arc<AtomicUsize>>);

impl TombstoneCount {
    pub fn counting() -> Self {
        TombstoneCount(Some(Arc::default()))
    }

    /// The sum over the reads that have answered.
    pub fn get(&self) -> usize {
        self.0.as_ref().map_or(0, |count| count.load(Relaxed))
    }

    /// The tombstones of a page, unless nobody asks for them.
    pub(crate) fn of(&self, page: &Partition) -> usize {
        self.0.as_ref().map_or(0, |_| page.tombstones())
    }

    pub fn add(&self, tombstones: usize) {
        if let Some(count) = self.0.as_ref().filter(|_| tombstones > 0) {
            count.fetch_add(tombstones, Relaxed);
        }
    }
}
