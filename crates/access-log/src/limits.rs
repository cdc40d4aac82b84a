//! Bounds of the audit of data access, each with its reason.

use std::time::Duration;

/// Bytes of the lines that wait for the disk. Some 30,000 lines fit, which outlasts a sync of 100 ms on a large node.
pub const QUEUE_BYTES_MAX: usize = 8 << 20;
/// Further bytes for clients with few lines, so that one client's flood refuses only its own requests.
pub const LIGHT_BYTES_MAX: usize = 1 << 20;
/// Further bytes for superusers' changes of the audit, which must pass while the queue is full.
pub const CHANGES_BYTES_MAX: usize = 1 << 20;
/// Characters of a statement in a line. The generated statements of a table with some hundred columns fit.
pub const STATEMENT_CHARS_MAX: usize = 8_192;
/// Characters of a name that a client has sent. No table has a longer one.
pub const NAME_CHARS_MAX: usize = 256;
/// Pause between two writes while lines arrive. Waking the thread for each line would cost more than the request.
pub const WRITE_EVERY: Duration = Duration::from_millis(20);
/// Pause between two syncs, and between two attempts after a failure.
pub const SYNC_EVERY: Duration = Duration::from_secs(1);
/// Files into which `audit.total` is divided, so that a deletion takes only a small part of the history.
pub const FILES: u64 = 16;
/// Default and least value of `audit.total`.
pub const TOTAL_BYTES_DEFAULT: u64 = 4 << 30;
pub const TOTAL_BYTES_MIN: u64 = 1 << 20;
/// Files in the data directory take at most this part (1/10) of its disk, so that they never stop writes.
pub const DATA_DISK_SHARE: u64 = 10;
/// Messages that wait for the actor. The queue wakes it only while it is idle.
pub const MAILBOX: usize = 4;
