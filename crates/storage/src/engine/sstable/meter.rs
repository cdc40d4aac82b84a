//! Counts the data blocks that each thread reads, by their size on disk.
//!
//! `repair.budget` and `storage.compaction_rate` charge a job with the rise of its thread's count, so no reader passes a
//! counter along. Cached blocks count too, because most of a read's CPU is spent after the cache.

use std::cell::Cell;

thread_local! {
    static BYTES_READ: Cell<u64> = const { Cell::new(0) };
}

/// Counts a whole block, as a read by key does.
pub(super) fn count(bytes: u64) {
    BYTES_READ.set(BYTES_READ.get().wrapping_add(bytes));
}

/// The count of a scan, which is charged only for the partitions that it takes from a block. The many small ranges of a
/// comparison would otherwise each pay for the same block.
#[derive(Default)]
pub(super) struct BlockShare {
    /// Bytes on disk for 2^16 bytes of the block.
    ratio: u64,
    /// The fraction of a byte that is not counted yet, in the same unit.
    rest: u64,
}

impl BlockShare {
    pub fn new(stored_bytes: u64, plain_bytes: usize) -> BlockShare {
        BlockShare { ratio: (stored_bytes << 16).div_ceil(plain_bytes.max(1) as u64), rest: 0 }
    }

    pub fn count(&mut self, plain_bytes: usize) {
        let share = self.rest + plain_bytes as u64 * self.ratio;
        self.rest = share & 0xffff;
        count(share >> 16);
    }
}

/// The reads of the thread that started it.
pub(crate) struct Meter(u64);

impl Meter {
    pub fn start() -> Meter {
        Meter(BYTES_READ.get())
    }

    pub fn bytes(&self) -> u64 {
        BYTES_READ.get().wrapping_sub(self.0)
    }

    /// As `bytes`, and starts again.
    pub fn take(&mut self) -> u64 {
        std::mem::replace(self, Meter::start()).bytes()
    }
}
