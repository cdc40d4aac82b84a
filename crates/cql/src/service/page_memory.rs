//! Bounds the memory of all pages that a node's `SELECT`s are still reading rows for.

use super::limits::OPEN_PAGES_BYTES_MAX;
use std::{
    cell::Cell,
    sync::atomic::{AtomicUsize, Ordering::Relaxed},
};

/// The part of one page in the node's total, given back on drop.
pub struct PageMemory<'a> {
    total_bytes: &'a AtomicUsize,
    own_bytes: Cell<usize>,
    bytes_max: usize,
}

impl<'a> PageMemory<'a> {
    /// `buffer_bytes` is that of the node's registry.
    pub fn new(total_bytes: &'a AtomicUsize, buffer_bytes: usize) -> Self {
        PageMemory { total_bytes, own_bytes: Cell::new(0), bytes_max: buffer_bytes.min(OPEN_PAGES_BYTES_MAX) }
    }

    /// Whether the page may have grown to `bytes`. A page that has not grown, such as one of a single read, always may,
    /// and so may the only one.
    pub fn grow_to(&self, bytes: usize) -> bool {
        let more = bytes.saturating_sub(self.own_bytes.get());
        self.own_bytes.update(|own| own + more);
        more == 0 || self.total_bytes.fetch_add(more, Relaxed) + more <= self.bytes_max.max(bytes)
    }
}

impl Drop for PageMemory<'_> {
    fn drop(&mut self) {
        if self.own_bytes.get() > 0 {
            self.total_bytes.fetch_sub(self.own_bytes.get(), Relaxed);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_share_one_bound_and_give_their_part_back() {
        let total = AtomicUsize::new(0);
        let [large, late, small] = [(); 3].map(|()| PageMemory::new(&total, usize::MAX));
        assert!(large.grow_to(OPEN_PAGES_BYTES_MAX / 2) && large.grow_to(OPEN_PAGES_BYTES_MAX));
        assert!(!late.grow_to(1) && small.grow_to(0));
        drop((large, late));
        assert!(small.grow_to(OPEN_PAGES_BYTES_MAX));
    }

    #[test]
    fn a_small_node_reads_a_page_beyond_its_bound_alone() {
        let total = AtomicUsize::new(0);
        let [first, second] = [(); 2].map(|()| PageMemory::new(&total, 100));
        assert!(first.grow_to(1_000) && !second.grow_to(1));
    }
}
