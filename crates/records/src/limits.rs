//! Bounds of formats, imports, read-backs and exports, each with its reason.

use std::time::Duration;

pub use kula_types::limits::{CONTENT_TYPE_BYTES_MAX, HTTP_KEY_BYTES_MAX as KEY_BYTES_MAX, VALUE_BYTES_MAX};

/// Bytes of one record in a file: the largest value in base64 with its key and names. A longer record is refused
/// at this length, without being held in memory.
pub const RECORD_BYTES_MAX: usize = 12 << 20;
/// Fields of one record and columns of a csv. Names are compared with each other, so their number must be small.
/// Package indexes have about 60.
pub const FIELDS_MAX: usize = 1_024;

/// Rows above the header of a csv. Reports have a title and a few remarks.
pub const TITLE_ROWS_MAX: usize = 32;

/// Length in bytes from which a text is written in base64 if its escapes take more room than that.
pub const TEXT_BYTES_MAX: usize = 1 << 20;
const _: () = assert!(RECORD_BYTES_MAX > VALUE_BYTES_MAX / 3 * 4 + KEY_BYTES_MAX);

/// Longest lifetime of a value that a node takes: 20 years.
pub const TTL_SECONDS_MAX: u64 = 630_720_000;

/// Records of one request. 100 to 1,000 are equally fast, and a node works on 64 at a time.
pub const BATCH_RECORDS_MAX: usize = 128;
/// Bytes of values in one request; one value may exceed it. The request is at most 16 MiB in base64.
pub const BATCH_BYTES_MAX: usize = 512 << 10;
/// Records of one request into a bucket. Their present values are read first and must fit an answer of 64 MiB.
pub const BATCH_CAUSAL_MAX: usize = 16;
/// Requests in flight for each node of the cluster, so that the next one is there when a node is done with one.
pub const LANES_PER_NODE: usize = 3;
/// Requests in flight, however many nodes there are.
pub const LANES_MAX: usize = 24;
/// Records that wait for one lane, so that the other lanes can continue while its node hangs.
pub const LANE_RECORDS_MAX: usize = 4_096;
/// Records between the first one without acknowledgement and the last one read. A lane that waits stops the others only
/// after this many.
pub const WINDOW_RECORDS_MAX: usize = 32 << 10;
/// Bytes of records that were read and are not acknowledged yet.
pub const WINDOW_BYTES_MAX: usize = 32 << 20;

/// Deadline of one batch with the client's own retries, unless the caller's timeout is shorter. A batch takes
/// milliseconds, so there is no reason to wait longer for nodes that hang.
pub const BATCH_DEADLINE: Duration = Duration::from_millis(2_500);
/// Time after the deadline of any other request in which its answer is still awaited. A node keeps the deadline itself, so this cuts off only a node that hangs.
pub const GRACE: Duration = Duration::from_secs(2);
/// Time for which a batch is retried, counted from the last acknowledged record.
pub const BATCH_TIMEOUT: Duration = Duration::from_secs(30);
/// Time for which a page is retried.
pub const PAGE_TIMEOUT: Duration = Duration::from_secs(15);
/// First wait before a retry, doubled each time.
pub const RETRY_FIRST: Duration = Duration::from_millis(20);
pub const RETRY_MOST: Duration = Duration::from_secs(1);
/// First time for which a silent node gets no requests, doubled each time.
pub const BACKOFF_FIRST: Duration = Duration::from_millis(250);
pub const BACKOFF_MOST: Duration = Duration::from_secs(8);
/// Time for a node to say whether it is ready.
pub const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Time for a change of a table's columns, which may wait 10 s for other nodes.
pub const DEFINE_TIMEOUT: Duration = Duration::from_secs(15);

/// Entries of a page: the most that a node returns.
pub const PAGE_ENTRIES: usize = 1_000;

/// Interval at which an import saves its state. After a crash, the records of one interval are sent again.
pub const STATE_EVERY: Duration = Duration::from_millis(250);
/// Number of skipped records that the observer is told one by one. The others are only counted.
pub const LEFT_OUT_NAMED_MAX: u64 = 20;

/// Bytes at the start of a file that are checked before the first write. That takes a fraction of a second.
pub const SURVEY_BYTES: u64 = 4 << 20;

/// Bytes of a file's buffer.
pub const FILE_BUFFER_BYTES: usize = 256 << 10;

/// Parts of a ledger. At the end one part at a time is in memory.
pub const LEDGER_PARTS: usize = 64;
/// Entries of a part that are held in memory: 40 bytes each, 8 MiB for all parts.
pub const LEDGER_PART_ENTRIES: usize = 3_276;
/// Keys and static values of which an import finds a repetition at its record, in 36 MiB. It finds later ones at its end.
pub const REMEMBERED_KEYS_MAX: usize = 1_800_000;
