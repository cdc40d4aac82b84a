//! Bounds of this crate; each with its reason. Bounds that several crates share are in `kula_types::limits`.

use kula_types::limits::{KEY_BYTES_MAX, MUTATION_BYTES_MAX};
use std::time::Duration;

/// Time that a value keeps its body after its expiry, measured on the slowest replica clock that gossip knows: readers
/// whose clock lags must still be shown it (`docs/mechanism/cell.md`, "What may be dropped").
pub const STUB_AFTER: Duration = Duration::from_secs(600);
/// Time for which a repeated request is recognised by its Idempotency-Key.
pub const OPERATION_KEPT: Duration = Duration::from_secs(3_600);
/// Lifetime of the record of a request that is known by its driver's time. Each write of a driver leaves
/// such a record, and drivers try again within seconds. Merges drop the record `STUB_AFTER` later.
pub const REQUEST_KEPT: Duration = Duration::from_secs(120);
/// Longest record of a delete. It has the key and the dots of a context.
pub const RECORD_BYTES_MAX: usize = 256 << 10;
/// A context token as text: it must fit one HTTP header line of every common proxy.
pub const CONTEXT_TEXT_BYTES_MAX: usize = 4 << 10;
/// Longest context before base64: three bytes for every four characters.
pub const CONTEXT_BYTES_MAX: usize = CONTEXT_TEXT_BYTES_MAX / 4 * 3;
/// Entries of a counter or a quantity from which an owner refuses additions. Such a cell takes 2 MiB of memory. A counter
/// gets there only while no quorum of its owners can fold it.
pub const ENTRIES_MAX: usize = 16_384;
/// Entries of a cell in one memtable or SSTable from which its owner counts them all.
pub const ENTRIES_MANY: usize = ENTRIES_MAX / 4;
/// Amount from which an owner computes a cell's sum before it takes an addition. A million smaller ones fit 64 bits.
pub(crate) const AMOUNT_LARGE: u128 = 1 << 43;
/// Entries that a map takes one by one; more are merged in one pass. Below this, shifting is cheaper than a new vector.
pub(crate) const INSERT_ONE_BY_ONE_MAX: usize = 8;
/// Siblings past which a view groups op-ids by hash map instead of by looking at each.
pub(crate) const GROUP_BY_SCAN_MAX: usize = 16;
/// A step of a range floor may start just after a clustering key: one byte more than a key.
pub(crate) const STEP_BYTES_MAX: usize = KEY_BYTES_MAX + 1;

const _: () = assert!(CONTEXT_BYTES_MAX < MUTATION_BYTES_MAX);

/// Largest row of few cells that stays encoded. Such rows are copied, while the values of larger ones are shared with their buffer.
pub const ENCODED_ROW_BYTES_MAX: usize = 16 << 10;
/// Largest row that stays encoded because it has many cells.
pub const ENCODED_CELLS_BYTES_MAX: usize = 64 << 10;

/// Largest row of so many cells that stays encoded. The structs of a cell cost more than a copy of 512 bytes.
pub fn encoded_bytes_max(cells: usize) -> usize {
    cells.saturating_mul(512).clamp(ENCODED_ROW_BYTES_MAX, ENCODED_CELLS_BYTES_MAX)
}

/// Cells of a row that a read carries along although it does not need them. Leaving fewer out costs more than it saves.
pub const OTHER_CELLS_MAX: usize = 64;

/// Bytes of the encoded rows of one partition, whose offsets have 32 bits.
pub const ENCODED_ROWS_BYTES_MAX: usize = 1 << 30;

/// Bytes of one buffer of `PackedRows`. A row that is added in the middle moves all later ones.
pub const PACKED_BYTES_MAX: usize = 4 << 10;
/// Largest row of `PackedRows`, with its key. A buffer of its own adds little to a larger one.
pub const PACKED_ROW_BYTES_MAX: usize = 512;
