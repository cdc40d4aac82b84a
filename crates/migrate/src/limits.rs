//! Bounds of a migration, each with its reason.

use std::time::Duration;

/// Size that a page aims at. CQL pages by rows, so their number follows from the pages before.
pub const PAGE_BYTES: usize = 512 << 10;
/// Rows of a range's first page, whose size is unknown, and of any page. Each page has at most four times the rows of the last.
pub const PAGE_ROWS_FIRST: u32 = 4;
pub const PAGE_ROWS_MAX: u32 = 2_000;
/// Size from which an answer is skipped and asked for in smaller pages. A single row may be larger.
pub const ANSWER_BYTES_MAX: usize = 4 << 20;
/// Repetitions of a partition's key in a page, in bytes, that are worth a request of its own for that partition.
pub const REPEATED_KEY_BYTES_MAX: usize = 512;
/// Partitions that are then listed at a time, and the bytes of their keys, which the checkpoint holds.
pub const LISTED_PARTITIONS_MAX: usize = 64;
pub const LISTING_BYTES: usize = 32 << 10;
/// Pieces in a row that fail although they cannot be cut. The next ones are not cut, until a read succeeds.
pub const DEAD_ENDS_IN_A_ROW_MAX: u32 = 2;
/// Unread pieces of a table from which no further one is cut, because the checkpoint lists them.
pub const UNREAD_PIECES_MAX: usize = 4_096;
/// Cuts of one column without a row between them: enough for a text of 100 letters. Text and lists could be cut for ever.
pub const CUTS_MAX: u16 = 1_024;
/// Rows of one range that are written or compared at a time.
pub const ROWS_IN_FLIGHT: usize = 64;
/// Size from which a row is written in several requests, far below the 16 MiB that either database takes.
pub const REQUEST_BYTES: usize = 1 << 20;
/// Statements of one request. Each cell of a row may have a timestamp of its own.
pub const REQUEST_STATEMENTS_MAX: usize = 256;

/// Locks for the static lists and counters of a table: a prime above the rows in flight.
pub const STATIC_LOCKS: usize = 1_031;

/// Estimated size of a token range, and the most ranges of a table, which the checkpoint lists.
pub const RANGE_BYTES: u64 = 32 << 20;
pub const RANGES_MAX: u64 = 4_096;
/// Most ranges in flight: with the bounds above their pages fit into 256 MiB.
pub const PARALLEL_MAX: u32 = 16;
pub const CHECKPOINT_EVERY: Duration = Duration::from_millis(500);

/// Memory of the rows of one range that wait for their counterpart in the other cluster.
pub const UNMATCHED_BYTES_MAX: usize = 4 << 20;
/// Pauses before the further reads of a row that differs. A write to both clusters reaches them at different times.
pub const RECHECK_PAUSES: [Duration; 2] = [Duration::from_millis(250), Duration::from_secs(1)];
/// Difference in µs up to which two expiries are equal: two seconds, and half of the second to which each TTL is rounded.
pub const EXPIRY_TOLERANCE_MICROS: u64 = 2_500_000;
/// Further reads of a differing row with a cell that is about to expire, and the pause before each.
pub const EXPIRY_RECHECKS: u32 = 3;
pub const EXPIRY_PAUSE: Duration = Duration::from_millis(1_500);
/// Differing or refused rows that are printed. A file has all of them.
pub const NAMED_ROWS_MAX: usize = 100;
/// Characters of a key in a message.
pub const KEY_CHARS_MAX: usize = 200;

/// Longest wait for a node's connection, and for an answer.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(5);
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Time for which a node that has failed gets no requests while others answer.
pub const NODE_RESTS: Duration = Duration::from_secs(10);
/// Pauses between the attempts of a request, which double.
pub const RETRY_PAUSE_MIN: Duration = Duration::from_millis(20);
pub const RETRY_PAUSE_MAX: Duration = Duration::from_secs(2);
/// Time for which a read is repeated that replicas fail. Tombstones and damage do not pass as an outage does.
pub const READ_FAILURE_PATIENCE: Duration = Duration::from_secs(5);
/// Pause after an addition or a list whose outcome is unknown, so that the next read sees it. Kula gives a write up after 5 s.
pub const UNKNOWN_SETTLES: Duration = Duration::from_secs(6);

/// Columns of a table in Kula.
pub const COLUMNS_MAX: usize = 1_024;
/// The longest TTL of both databases, in seconds.
pub const TTL_MAX: u32 = 630_720_000;

/// `gc_grace_seconds` of a table while it is copied. The odd second tells it from a user's ten days.
pub const GRACE_DURING_COPY: u64 = 864_001;

/// Parts of the ring in which `check` seeks hidden TTLs, and the rows that it reads of each.
pub const SAMPLED_RANGES: u32 = 8;
pub const SAMPLED_ROWS: u64 = 2_500;
