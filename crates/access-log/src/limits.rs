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
/// Messages that wait for the writer: the first page of each search. The queue wakes it only while it is idle.
pub const MAILBOX: usize = SEARCHES_MAX;
/// Lines of refusals that a role may cause at once, and the time in which it earns another. A line of more than 1 KiB counts as several.
pub const REFUSALS_AT_ONCE: u32 = 200;
pub const REFUSAL_EVERY: Duration = Duration::from_secs(1);
/// The same for failures. Each follows a line of its request, so this budget can be large enough for a short outage.
pub const FAILURES_AT_ONCE: u32 = 10_000;
pub const FAILURE_EVERY: Duration = Duration::from_millis(10);
/// Characters of a refused statement. Its client needs no permission, so its lines must be short.
pub const REFUSED_CHARS_MAX: usize = 512;
/// Tables in a line of a refusal, a failure or a count. `*` stands for further ones.
pub const ATTEMPT_TABLES_MAX: usize = 16;
/// Pause between two lines that count what a role's budget has left out, and the least one while somebody reads the audit.
pub const COUNT_EVERY: Duration = Duration::from_secs(10);
pub const COUNT_EVERY_FOR_READERS: Duration = Duration::from_secs(1);
/// Bytes of the lines that wait for standard output. Further ones are counted, and are in the files only.
pub const STDOUT_BYTES_MAX: usize = 16 << 20;
/// Time for which a node that stops waits for the reader of its standard output.
pub const STDOUT_PATIENCE: Duration = Duration::from_secs(2);
/// Bytes of lines after which a page of a search ends. `kula audit` holds a page of each node.
pub const PAGE_BYTES: usize = 256 << 10;
/// Bytes of the files after which a page ends, even an empty one, so that searches take turns.
pub const PAGE_SCAN_BYTES: u64 = 16 << 20;
/// Bytes of one read of a file, and so of the longest line that a search finds.
pub const READ_BYTES: usize = 1 << 20;
/// A search skips a file whose first and last line lie this far outside its times. Lines are only nearly in order.
pub const TIME_SLACK: Duration = Duration::from_secs(60);
/// Searches that wait for the reader. Further ones are told that the node is busy.
pub const SEARCHES_MAX: usize = 8;
/// Time for a page, unless the request has a timeout. A full mailbox of searches on a slow disk fits.
pub const PAGE_TIMEOUT: Duration = Duration::from_secs(10);
