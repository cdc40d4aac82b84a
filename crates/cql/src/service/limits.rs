//! Bounds of the service, each with its reason.

use std::time::Duration;

/// Requests of one connection that are served at once. Further ones wait in the socket, so a driver that sends thousands
/// at once is slowed down and not refused. A quarter of a coordinator's mailbox.
pub const REQUESTS_PER_CONNECTION: usize = 256;
/// Rate at which one connection of a role with limits may prepare statements and read the nodes and the schema, and the bytes of
/// text that count as one such request. A driver connects with about twenty.
pub const CONNECTING_PER_SECOND: u64 = 100;
pub const CONNECTING_BYTES: usize = 1 << 10;
/// Memory of prepared statements. Past it, those that were not used lately are dropped, and drivers prepare them again.
pub const PREPARED_BYTES_MAX: usize = 64 << 20;
/// Interval between two lines about prepared statements that were dropped for lack of room, as in Cassandra.
pub const EVICTIONS_LOGGED_EVERY: Duration = Duration::from_secs(60);
/// Prepared statements from which each new one has two others checked against the schema, so that those of dropped tables go.
pub const PREPARED_CHECKED_FROM: usize = 256;
/// Estimated memory of a plan for each byte of its text, and beyond that.
pub const PLAN_BYTES_PER_TEXT_BYTE: usize = 32;
pub const PLAN_BYTES_MIN: usize = 1_024;
/// Longest text that can be prepared, so that one statement does not push out all others.
pub const PREPARED_TEXT_BYTES_MAX: usize = 256 << 10;
/// Statements with changed columns of which a connection remembers that it prepared them again.
pub const REPREPARED_MAX: usize = 4_096;
/// PREPAREs that give another id than the missed one, and the time that they take, after which the execution is refused for good.
/// After a restart, a driver may prepare many other statements first.
pub const PREPARES_IN_VAIN_MAX: u64 = 16;
pub const PREPARING_TIME_MAX: Duration = Duration::from_secs(1);
/// Events of one trace. A statement may make thousands of requests to coordinators.
pub const TRACE_EVENTS_MAX: usize = 256;
/// Characters of a statement that its trace keeps.
pub const TRACE_TEXT_CHARS_MAX: usize = 4_096;
/// Lifetime of a trace in seconds, as in Cassandra.
pub const TRACE_TTL_SECONDS: u32 = 86_400;
/// Interval at which a starting node checks whether it can tell drivers that it is up.
pub const READY_CHECK_EVERY: Duration = Duration::from_millis(50);
/// Interval at which host names of members are looked up again, and the time that one lookup may take.
pub const RESOLVE_EVERY: Duration = Duration::from_secs(5);
pub const RESOLVE_TIME_MAX: Duration = Duration::from_secs(2);
/// Lookups in flight: a quarter of what the process allows, because links to peers need theirs too.
pub const RESOLVES_AT_ONCE: usize = 16;
/// Characters of a statement in statistics and in the log of slow ones.
pub const SHOWN_TEXT_CHARS_MAX: usize = 400;
/// Interval at which a node looks for logged batches that were left unfinished.
pub const BATCH_SEARCH_EVERY: Duration = Duration::from_secs(30);
/// Time that a stop waits until the records of finished batches are cleared. Those that stay are replayed.
pub const LAST_CLEARS_TIME_MAX: Duration = Duration::from_secs(2);

/// Time for which the record of a batch that has met a truncate stays in the log. The snapshots read the log within 5 s.
pub const RECORD_AWAITED_FOR: Duration = Duration::from_secs(20);
/// Pause before the first search. A node that starts may be the owner for which a batch has waited.
pub const BATCH_SEARCH_FIRST: Duration = Duration::from_secs(2);
/// Unreadable ranges of the batch log that one warning names. It counts the others.
pub const UNREAD_RANGES_NAMED_MAX: usize = 8;

const _: () = assert!(PREPARED_TEXT_BYTES_MAX * PLAN_BYTES_PER_TEXT_BYTE <= PREPARED_BYTES_MAX / 8);

/// Bytes that an index has left to read on a replica, up to which a query waits for it. They take a few seconds.
pub const INDEX_AWAITED_BYTES_MAX: u64 = 256 << 20;

/// Pause of a query that waits for an index. It doubles from the first to the second.
pub const INDEX_PAUSE_MIN: std::time::Duration = std::time::Duration::from_millis(5);
pub const INDEX_PAUSE_MAX: std::time::Duration = std::time::Duration::from_millis(100);

/// Pause before a query whose reads were refused together sends them one by one. The reads that filled the account can end meanwhile.
pub const PAUSE_AFTER_CROWDED_READS: Duration = Duration::from_millis(200);

/// Time for which `kula queries` lists a read after one of its pages. A client that pauses longer is no load.
pub const BETWEEN_PAGES_SHOWN: Duration = Duration::from_secs(10);
/// Age from which a read is listed between its pages.
pub const PAGED_AGE_MIN: Duration = Duration::from_secs(1);
/// Reads with several pages that a node remembers for that list, at least. Their texts take up to 1 MiB.
pub const PAGED_READS_MAX: usize = 1_024;
/// Cancelled reads whose later pages a node refuses. Each takes an operator's command.
pub const CANCELLED_READS_MAX: usize = 256;
/// Rows of `system_views.queries`, those of the oldest statements.
pub const QUERY_ROWS_MAX: usize = 4_096;
