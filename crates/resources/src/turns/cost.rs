//! The cost of a request in small reads or writes. The ratios follow the CPU time of three replicas to within a few times,
//! which is enough to keep queues short.

/// Bytes that a write and a read move for the cost of a request.
const BYTES_WRITTEN: usize = 4 << 10;
const BYTES_READ: usize = 8 << 10;
/// Rows that a write changes, and cells that a read passes, for the cost of a request.
const ROWS_WRITTEN: usize = 8;
const CELLS_READ: usize = 256;
/// The cells whose cost a partition adds, and a row or a tombstone.
const PARTITION_CELLS: usize = 32;
const ROW_CELLS: usize = 2;

/// Paxos has several rounds, but only one of them is under way at a time.
pub const DECISION: u64 = 1;
/// A scan or a search asks for every range of the ring, even if it finds nothing.
pub const RANGES: u64 = 8;
/// A search for vectors, which reads the codes of all of them.
pub const RANKING: u64 = 128;

pub fn of_write(rows: usize, bytes: usize) -> u64 {
    (1 + rows / ROWS_WRITTEN + bytes / BYTES_WRITTEN) as u64
}

/// The size of what a read has passed.
#[derive(Clone, Copy, Debug, Default)]
pub struct Extent {
    pub partitions: usize,
    /// Rows and tombstones.
    pub rows: usize,
    pub cells: usize,
    pub bytes: usize,
}

pub fn of_read(Extent { partitions, rows, cells, bytes }: Extent) -> u64 {
    (1 + (partitions * PARTITION_CELLS + rows * ROW_CELLS + cells) / CELLS_READ + bytes / BYTES_READ) as u64
}
