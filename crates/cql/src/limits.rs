//! Bounds of a single statement.

/// Combinations of the values in `IN` lists of a statement: each is a row of its own. A page of 10,000 rows is
/// twice what drivers ask for, and more of them hold up everybody else.
pub const KEYS_MAX: usize = 10_000;
/// Bytes of these combinations together: no more than a request could have sent one by one.
pub const KEYS_BYTES_MAX: usize = kula_types::limits::MUTATION_BYTES_MAX;

/// Assignments of one statement that add to one list or remove values from it. Each may pass over the whole list.
pub const LIST_CHANGES_MAX: usize = 128;
/// Bytes from which a batch over several partitions gets a warning: Cassandra's `batch_size_warn_threshold`.
pub const BATCH_WARNING_BYTES: usize = 5 << 10;

/// Partitions of an unlogged batch without a warning: Cassandra's `unlogged_batch_across_partitions_warn_threshold`.
pub const UNLOGGED_PARTITIONS_WARNED_ABOVE: usize = 10;

/// Lifetime of a value in seconds: 20 years, as in Cassandra, whose clients may rely on the error.
pub const TTL_SECONDS_MAX: i32 = 20 * 365 * 24 * 60 * 60;

/// Wait for a change of the schema. The catalog itself gives up on other nodes after 10 s, and then says which lack the
/// change, so this wait is a little longer.
pub const SCHEMA_CHANGE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(12);

/// Bytes of values after which a short page of a `SELECT` ends. The usual 5,000 rows fit if they have 1.6 KB each.
pub const PAGE_BYTES: usize = 8 << 20;
/// Bytes of the rows of one page, above which it is refused: the protocol's bound, less room for the columns' names.
pub const RESULT_BYTES_MAX: usize = crate::protocol::limits::RESPONSE_BYTES_MAX - (1 << 20);
/// Part (1/4) of `node.memory` that one page may take. A page is in memory twice while its buffer grows.
pub const RESULT_MEMORY_SHARE: usize = 4;
/// Bytes of the lists that one statement reads before it changes them.
pub const LISTS_BYTES_MAX: usize = 64 << 20;
/// Rows and bytes that a `SELECT` asks the coordinator for at once. They are in memory beside the page.
pub const READ_ROWS_MAX: usize = 10_000;
pub const READ_BYTES_MAX: usize = 4 << 20;
/// Rows of a page's first read if a filter may reject some. Each further read asks for twice as many.
pub const FILTERED_READ_ROWS_MIN: usize = 128;
/// Rows that filters may reject before a short page ends with what it has, well within the timeout of its client.
pub const REJECTED_ROWS_MAX: usize = 50_000;
/// Reads that each go on where another one stopped, after which a short page ends with what it has, for the same reason.
pub const CONTINUED_READS_MAX: usize = 32;
/// Tries of a page that trust the candidates of an index or a view. Later ones read the candidates' partitions whole.
pub(crate) const SEARCHING_TRIES_MAX: usize = 2;
/// Tries of a page in all. The last one fails if a replica of its snapshot does.
pub(crate) const PAGE_TRIES_MAX: usize = SEARCHING_TRIES_MAX + 2;
/// Partitions of an `IN` list that are read at the same time, if each has at most one row to give.
pub const READS_AT_ONCE: usize = 16;
/// Partitions of one statement or batch that are written, or lists that are read, at once. More could fill the coordinator's
/// mailbox.
pub const PARTITIONS_AT_ONCE: usize = 64;
/// Attempts of a logged batch whose changes meet a new fence. A node that was away needs two; after the last a finder takes over.
pub const BATCH_ATTEMPTS_MAX: usize = 3;
/// Failed changes after which a coordinator leaves the rest of a logged batch to a finder. Each may have cost a timeout, and the
/// coordinator must end before the record is old.
pub const BATCH_FAILURES_MAX: usize = 2 * PARTITIONS_AT_ONCE;
/// Tries of each request of a finder. After the last one the batch waits for the next search.
pub(crate) const REPLAY_TRIES_MAX: usize = 3;
/// Time for which the record of a finished batch waits for the next batch of its slot, which clears it without a write of its own.
/// A seal round waits ten times as long for a record.
pub(crate) const BATCH_CLEAR_AFTER: std::time::Duration = std::time::Duration::from_millis(100);

const _: () = assert!(PAGE_BYTES + kula_types::limits::MUTATION_BYTES_MAX <= RESULT_BYTES_MAX);

/// Comparisons after one `IF`. Each assembles the value of its column on a request thread.
pub const COMPARISONS_MAX: usize = 1_000;
/// Rows among which an unmet static condition looks for one to show, so that it never scans a large partition.
pub const FIRST_ROWS_MAX: usize = 100;

pub use kula_index::limits::{INDEXED_BYTES_MAX, SAI_INDEXED_BYTES_MAX};

/// Candidates that a query asks an index for at once.
pub const CANDIDATES_AT_ONCE: usize = 1_024;

/// Rows and bytes of a slice that cost about as much as one read of a single row.
pub const SLICE_ROWS_PER_READ: usize = 64;
pub const SLICE_BYTES_PER_READ: usize = 32 << 10;

/// Rows of a view's partition from which a read sorts the table's partition, if both have the same key.
pub const RESORTED_ROWS_MIN: usize = 256;
/// Rows that such a read assumes to match when it decides whether to go on, because they may all lie at the end of the table's partition.
pub const RESORTED_ROWS_ASSUMED: usize = 2_048;
/// Bytes of rows that such a read gives to an aggregate. It holds up to twice as many while it reads.
pub const RESORTED_BYTES_MAX: usize = 8 << 20;

/// Rows up to which `ANN OF` reads a named partition whole, which is cheaper than a search.
pub const RANKED_WHOLE_ROWS_MAX: usize = 256;

/// `LIMIT` of a query with `ANN OF`, as in Cassandra.
pub const NEAREST_ROWS_MAX: usize = 1_000;

/// Rows that a page reads for each one that it returns, from which the client gets a warning.
pub const READ_PER_ROW_WARNED: usize = 100;

/// Tombstones that one page may pass without a warning: Cassandra's `tombstone_warn_threshold`.
pub const TOMBSTONES_WARNED_ABOVE: usize = 1_000;

/// Elements of one collection in JSON. Each takes memory beside its text while the value is read.
pub const JSON_ELEMENTS_MAX: usize = 1 << 20;

/// Positions that one `ALTER TYPE .. ADD` tries while other statements take them.
pub const FIELD_CLAIMS_MAX: usize = 32;
/// Times that a schema statement is resolved. Each further one follows a conflicting statement that came first.
pub const SCHEMA_ATTEMPTS_MAX: usize = 32;
/// Longest wait of a schema statement that changes nothing for the other nodes to have the schema that made it void.
pub const VOID_AGREE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(1);

/// Indexes that one query searches. Further conditions are only tested on the rows.
pub const LOOKUPS_MAX: usize = 8;

/// Bytes of one JSON text that a function writes; or of the texts and values that a function or the `INSERT JSON`s of a request read.
pub const JSON_BYTES_MAX: usize = 64 << 20;

/// Operators in a row, and operators and functions within each other. A term is evaluated by recursion, on a thread's stack.
pub const TERM_DEPTH_MAX: usize = 256;
