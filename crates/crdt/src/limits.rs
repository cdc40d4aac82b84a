//! Bounds of this crate; each with its reason.

use std::time::Duration;

/// Levels of maps within maps, the outermost included.
pub const MAP_LEVELS_MAX: usize = 8;
/// Elements that one operation adds to. Its delta then takes a few MiB of memory.
pub const ADDITIONS_MAX: usize = 10_000;
/// Elements or fields that one operation removes. Each takes a read, or a copy of the context's dots.
pub const REMOVALS_MAX: usize = 1_000;
/// An operation as JSON.
pub const BODY_BYTES_MAX: usize = 4 << 20;
/// The elements of an operation together: half of a mutation, so that their dots fit too.
pub(crate) const ELEMENTS_BYTES_MAX: usize = 8 << 20;
/// Elements of a page, unless the reader asks for another number.
pub const PAGE_ELEMENTS: usize = 1_000;
pub const PAGE_ELEMENTS_MAX: usize = 10_000;
/// Memory of the rows of a page, or of one step of a removal.
pub(crate) const PAGE_BYTES_MAX: usize = 4 << 20;
/// Cells of a large removal that are written as one mutation.
pub(crate) const REMOVED_AT_ONCE: usize = 4_096;
/// Intervals of a context times the elements that are removed with it. Each element gets a copy: 8 MiB in all.
pub(crate) const REMOVED_RUNS_MAX: usize = 1 << 18;
/// Reads that one retry has under way.
pub(crate) const READS_AT_ONCE: usize = 32;
/// Counters and keys of one epoch whose last dot a minter remembers: up to 17 MiB. An addition to a forgotten one costs a
/// few bytes in its cell, until a watermark covers them.
pub(crate) const REMEMBERED_CHAINS: usize = 7 << 17;
/// Intervals of dead dots from which a cell gets a watermark although it has few entries.
pub(crate) const OLD_INTERVALS_MIN: usize = 8;
/// Average number of additions between two folds. A fold costs two reads and two writes, and an addition keeps some 40
/// bytes.
pub(crate) const FOLD_ONE_IN: u64 = 64;
/// Entries below which a fold saves too little.
pub(crate) const FOLD_ENTRIES_MIN: usize = 8;
/// Time without an addition after which a read starts a fold. Until then the additions do.
pub(crate) const FOLD_IDLE: Duration = Duration::from_secs(1);
/// Time for which a proposal keeps other folds of its counter from starting: far more than three round trips.
pub(crate) const PROPOSAL_RESPECTED: Duration = Duration::from_millis(250);
/// Proposals of one fold. Each but the first follows a collision, which ends the other folds.
pub(crate) const FOLD_PROPOSALS_MAX: usize = 3;
/// Folds that a node has under way. Further ones wait.
pub(crate) const FOLDS_MAX: usize = 32;
/// Memory of the folds that wait or run: room for all counters of the largest operation. Others are left to later additions.
pub(crate) const FOLDS_BYTES_MAX: usize = 16 << 20;
/// Folds that one removal of a large map asks for: about what `FOLDS_BYTES_MAX` holds. Others wait for a read.
pub(crate) const FOLDS_OF_OPERATION_MAX: usize = 1 << 16;
/// Counters that are looked at once more after their fold, in case their additions have ended. Others wait for a read.
pub(crate) const SECOND_LOOKS_MAX: usize = 256;
/// Time for one fold.
pub(crate) const FOLD_TIMEOUT: Duration = Duration::from_secs(5);
/// Memory of the last subtotals in one of two generations: about 40,000 counters. Each counter that a node forgets leaves
/// a subtotal until the next seal.
pub(crate) const SUBTOTALS_BYTES_MAX: usize = 16 << 20;
/// Entries of a process below which it writes no subtotal. It costs one write, and may stay until the next seal.
pub(crate) const SUBTOTAL_ENTRIES_MIN: usize = 2;
/// Slots for the end of forgotten subtotals: 32 MiB. Counters that share one leave some additions until the next seal.
pub(crate) const FORGOTTEN_SLOTS: usize = 1 << 22;
/// Epochs in which an operation is tried. A node that returns needs two, and a third if a round overtakes it at once.
pub const EPOCHS_OF_OPERATION_MAX: usize = 3;
/// Additions to one row that a node writes by themselves at a time. A fold lasts some eight round trips, so each node adds
/// about eight times as many entries to a hot counter.
pub(crate) const ADDITIONS_ALONE_MAX: usize = 8;
/// Slots in which those are counted: enough that the rows of an even load seldom share one.
pub(crate) const OPEN_ADDITION_SLOTS: usize = 4_096;
/// Time for which further additions are summed up before their write.
pub(crate) const SUMMED_FOR: Duration = Duration::from_millis(1);
/// Largest amount that is summed up with others. The sum of all open additions thus fits 64 bits.
pub(crate) const SUMMED_AMOUNT_MAX: u64 = 1 << 32;
/// Largest difference between the deadlines of additions that share a write.
pub(crate) const DEADLINES_APART_MAX: Duration = Duration::from_millis(50);
