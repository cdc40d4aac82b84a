//! Bounds of the change feed, each with its reason.

use std::time::Duration;

/// Pause between two marks.
pub const MARK_EVERY: Duration = Duration::from_secs(1);
/// The most events between two marks, which a consumer gets again after a break, and their number at a stream's start.
pub const EVENTS_BETWEEN_MARKS: usize = 500;
pub const EVENTS_BEFORE_FIRST_MARK: usize = 16;
/// A larger event counts as several, so that about 1 MiB lies between two marks.
pub const BYTES_OF_AN_EVENT: usize = 2 << 10;
/// The largest event. A row of 128 MiB fits even if each of its bytes needs an escape.
pub const EVENT_BYTES_MAX: usize = 1 << 30;
/// The size from which the changes of one write go on in a further event.
pub const WRITE_EVENT_BYTES: usize = 16 << 20;
/// Pause between two reads of a log that was read to its end. A read that finds new writes costs its node a sync, so
/// the feeds of one node read at the same moments.
pub const POLL_EVERY: Duration = Duration::from_millis(40);
/// Pause after a page without writes, if the node cannot hold the request until a write comes.
pub const IDLE_POLL_EVERY: Duration = Duration::from_millis(120);
/// Time before a mark at which the nodes that wait for a write answer without one.
pub const ANSWER_BEFORE_MARK: Duration = Duration::from_millis(100);
/// Longest time for which a node lets a reader wait.
pub const WAIT_MAX: Duration = Duration::from_secs(2);
/// The lag from which a mark counts as stalled by a fault. A single late answer stays below it.
pub const STALL_MIN: Duration = Duration::from_secs(2);
/// Pause before a failed read is repeated.
pub const RETRY_AFTER: Duration = Duration::from_millis(200);
/// Time for a node to answer with a page. Other nodes' pages do not wait for it.
pub const PAGE_TIMEOUT: Duration = Duration::from_secs(10);
/// Times for the attempts at a read that keeps timing out.
pub const READ_TIMEOUTS: [Duration; 3] = [Duration::from_secs(4), Duration::from_secs(16), Duration::from_secs(60)];
/// Pause between two marks during a long read. Clients give up after ten silent seconds.
pub const SILENCE_MAX: Duration = Duration::from_secs(5);
/// Time for which a log waits for another's page in order to stay level with it, and the pause between two checks.
pub const LEVEL_WAIT_MAX: Duration = Duration::from_millis(500);
pub const LEVEL_CHECK_EVERY: Duration = Duration::from_millis(2);
/// Time for which a new feed waits for the place of a node within reach, which may not know `cdc = true` yet.
pub const START_TIMEOUT: Duration = Duration::from_secs(3);
/// Time in which a resumed feed reads sent writes again, and their greatest number, copies included.
pub const RECALL_TIMEOUT: Duration = Duration::from_secs(4);
pub const RECALLED_MAX: usize = 4 * SEEN_MAX;
/// Larger writes shorten the stretches that are read again, to about 25 MiB for each of three logs.
pub const RECALLED_BYTES_OF_A_WRITE: usize = 256;
/// Rows of which a stream remembers at least the last event. Twice as many take about 2 MiB.
pub const SENT_ROWS_MAX: usize = 25_000;
/// Pages for which a stream remembers the log's head. A row that was read for an earlier page is read again.
pub const HEADS_MAX: usize = 512;
/// Replaced ranges that a stream remembers, and the wide ones among them that its cursor has.
pub const RANGES_MAX: usize = 256;
pub const RANGES_IN_CURSOR: usize = 6;
/// Unfinished writes in a cursor. A second one arises only if a log fails within the first.
pub const PARTIALS_MAX: usize = 4;
/// Finished writes with many events in a cursor.
pub const LARGE_WRITES_MAX: usize = 8;
/// A write reaches its replicas within this time, or is not acknowledged: the longest deadline, and some.
pub const WRITE_SPAN: Duration = Duration::from_millis(kula_types::limits::DEADLINE_MS_MAX + 5_000);
/// A mark covers all writes unless one log lags behind a quorum of them by more than this. An idle log is read once for each mark.
pub const LAG_OF_ALL_MAX: Duration = Duration::from_millis(1_500);
/// Mutations in the pages of all nodes together, unless single records are larger.
pub const PAGES_BYTES: usize = 2 << 20;
/// Reads of rows in flight. The number shrinks for large rows, so that their answers stay near `WINDOW_BYTES`.
pub const WINDOW_MAX: usize = 128;
pub const WINDOW_BYTES: usize = 4 << 20;
/// Rows of a partition in one read, and so in one replacement, and their bytes.
pub const ROWS_OF_A_READ: usize = 400;
pub const BYTES_OF_A_READ: usize = 256 << 10;
/// Memory of a set, a map or a cart, which one event shows whole.
pub const TYPED_VALUE_BYTES_MAX: usize = 64 << 20;
/// Keys in one page of a snapshot.
pub const SNAPSHOT_KEYS: usize = 512;
/// Writes of which a feed remembers at least that it has sent them. Twice as many take about 4 MiB.
pub const SEEN_MAX: usize = 100_000;
/// A feed's full share of `feed/state`, for `SEEN_MAX` writes and `SENT_ROWS_MAX` rows. With a smaller share those shrink, and so
/// do `PAGES_BYTES` and `WINDOW_BYTES`, which other accounts pay for.
pub const FEED_BYTES_MAX: usize = 10 << 20;
/// The least memory of a feed. Its pages then still have about ten writes of 1 KiB each.
pub const FEED_BYTES_MIN: usize = 256 << 10;
/// The least memory of all feeds together, which 64 of them take anyway. A restore's buffers can use all that the node can spare,
/// just when feeds meet most copies.
pub(crate) const FEEDS_BYTES_MIN: usize = 64 * FEED_BYTES_MIN;
/// Longest wait for room for a large write. Then a feed takes it, because the room may be held by a consumer that has stalled.
pub const ROOM_WAIT_MAX: Duration = Duration::from_secs(15);
/// Characters of a cursor. That of 256 nodes has about 13,000 without its trail, which is cut to fit.
pub const CURSOR_BYTES_MAX: usize = 24 << 10;
/// The most characters of the archive's cursor, which also names its keyspaces.
pub const ARCHIVE_CURSOR_BYTES_MAX: usize = 1 << 20;
/// Reads of the log that a node serves at once. They pass through the commit log's mailbox, which the shards need.
pub const SERVED_MAX: usize = 256;
/// A reader that has been silent for this long holds up no leaving node.
pub const READER_SILENCE: Duration = Duration::from_secs(5);
/// Longest time for which a leaving node waits for readers to finish its log.
pub const LINGER_MAX: Duration = Duration::from_secs(60);
/// Readers that a node remembers for that.
pub const READERS_MAX: usize = 4_096;
/// The assumed duration of a finished restore, because the schema has only its start.
pub const RESTORE_SPAN: Duration = Duration::from_secs(24 * 3_600);
/// Pause between two reads of a log for the archive, and so between two times that can be restored.
pub const ARCHIVE_POLL_EVERY: Duration = Duration::from_millis(250);
/// Writes in the archive's pages of all nodes together, and in a batch from which it takes no further page.
pub const ARCHIVE_PAGES_BYTES: usize = 4 << 20;
/// Time for which the archive's feed remembers at least that it has sent a write. It forgets it within three times that, so
/// a replay that begins a little before a backup meets every write that was logged after it.
pub const ARCHIVE_SEEN_FOR: Duration = Duration::from_secs(8);
/// The archive's marks go on without a keyspace once both its lag and the duration of that lag exceed this time.
pub const KEYSPACE_LAG_MAX: Duration = Duration::from_millis(1_500);

const _: () = assert!(ROWS_OF_A_READ + 2 <= EVENTS_BETWEEN_MARKS);
const _: () = assert!(WAIT_MAX.as_secs() < READER_SILENCE.as_secs() && WAIT_MAX.as_secs() < PAGE_TIMEOUT.as_secs());
const _: () = assert!(WRITE_SPAN.as_secs() <= kula_storage::limits::CHANGES_SINCE_MARGIN.as_secs());
