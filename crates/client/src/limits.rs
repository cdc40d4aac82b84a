//! Bounds of the client, each with its reason.

use std::time::Duration;

/// Default time for a request: the node's own default deadline.
pub const TIMEOUT_DEFAULT: Duration = Duration::from_millis(kula_types::limits::DEADLINE_MS_DEFAULT);
/// Longest deadline that a node accepts.
pub const TIMEOUT_MAX: Duration = Duration::from_millis(kula_types::limits::DEADLINE_MS_MAX);
/// Time beyond the node's deadline in which the client still waits, because the node's own answer says more than a
/// timeout.
pub const ANSWER_GRACE: Duration = Duration::from_millis(500);
/// Time to open a connection. A reachable node accepts within milliseconds; a lost packet is sent again after 1 s.
pub const CONNECT_MAX: Duration = Duration::from_millis(1_500);
/// Time to open a connection and to finish its TLS handshake.
pub const CONNECT_WITH_TLS_MAX: Duration = Duration::from_secs(3);
/// Time to open a binary connection. The node knows the password from the request for the ring, so the login is quick.
pub const CONNECT_WITH_LOGIN_MAX: Duration = Duration::from_secs(5);
/// Time beyond a request's deadline after which its binary connection counts as dead. Much longer than `ANSWER_GRACE`,
/// because all other requests of the connection are lost with it.
pub const OVERDUE_MAX: Duration = Duration::from_secs(5);
/// Interval at which a binary connection looks for such requests.
pub const CHECK_EVERY: Duration = Duration::from_secs(1);
/// Buffer size of one read of a binary connection: the answers to a full pipeline of small requests.
pub const READ_BYTES: usize = 64 << 10;
/// Attempts of one request, including the first: one for each owner at the default replication factor.
pub const ATTEMPTS_MAX: usize = 3;
/// Number of requests that pay for one further attempt. So the client adds at most 10 % load when the cluster is in
/// trouble.
pub const REQUESTS_PER_RETRY: u32 = 10;
/// Most saved attempts: enough for the requests that one client has under way to a node when it dies.
pub const RETRIES_SAVED_MAX: u32 = 64;
/// First wait before an address is asked again. Doubled for each attempt, plus up to a half at random.
pub const RETRY_FIRST: Duration = Duration::from_millis(50);

/// Wait before the first hedge, while no latencies are known.
pub const HEDGE_AFTER_FIRST: Duration = Duration::from_millis(50);
/// Shortest wait before a hedge. An earlier one would cost more than it saves.
pub const HEDGE_AFTER_MIN: Duration = Duration::from_millis(1);
/// Time after which a write or a page of a scan is sent to another node as well, because the first one must be in
/// trouble.
pub const SLOW_AFTER_MAX: Duration = Duration::from_secs(1);

/// Number of consecutive reads that another node answered first, after which a node counts as silent. By chance this
/// happens once in 8,000 reads.
pub const OVERTAKEN_MAX: u32 = 3;
/// First time for which a silent node gets no requests. Doubled after each further failure.
pub const ASIDE_FIRST: Duration = Duration::from_millis(100);
pub const ASIDE_MAX: Duration = Duration::from_secs(10);

/// Interval between two requests for the same ring.
pub const RING_EVERY: Duration = Duration::from_secs(10);
/// Interval between fetches of the ring while no ring is known, or the known one proved outdated.
pub const RING_EVERY_MIN: Duration = Duration::from_secs(1);
/// Largest ring: 1,024 nodes with 65,536 partitions in two data centres, three copies each. With a larger one, requests
/// go to any node.
pub const RING_BYTES_MAX: usize = 4 << 20;
/// Keyspaces whose rings are remembered. Requests for other keyspaces go to any node.
pub const RINGS_MAX: usize = 64;
/// Members that are probed at the same time.
pub const PROBES_MAX: usize = 16;

/// Largest response in base64: two siblings of 8 MiB, 64 siblings of 16 MiB together, or a page of 8 MiB with one value
/// more.
pub const RESPONSE_BYTES_MAX: usize = 64 << 20;
/// Largest response to a batch: a node stops after 64 MiB of values, and the last may be one of 16 MiB more, all in
/// base64.
/// Keys of one request, as many as a node takes.
pub const BATCH_ITEMS_MAX: usize = 1_000;
/// Values of one request in base64, in bytes. With keys and the rest the request stays below the 16 MiB that a node takes.
pub const BATCH_VALUE_BYTES_MAX: usize = 12 << 20;
pub const BATCH_RESPONSE_BYTES_MAX: usize = 128 << 20;
/// Idle connections that are kept for each node.
pub const IDLE_CONNECTIONS_MAX: usize = 64;
/// Time for which an idle connection is kept. Shorter than the node's 75 s, so that no request meets a closing
/// connection.
pub const IDLE_TIME_MAX: Duration = Duration::from_secs(60);

const _: () = assert!(RESPONSE_BYTES_MAX > kula_types::limits::VALUE_BYTES_MAX * 2 / 3 * 4);
const _: () = assert!(BATCH_RESPONSE_BYTES_MAX > ((64 + 16) << 20) / 3 * 4);
const _: () = assert!(HEDGE_AFTER_MIN.as_micros() >= 512, "the estimate moves by 1/512 of itself, in microseconds");
/// Elements of a typed value in one page or one operation: as many as a node takes.
pub const ELEMENTS_AT_ONCE: usize = 10_000;
/// Silence after which a change feed counts as broken. Its marks come every second.
pub const FEED_SILENCE_MAX: Duration = Duration::from_secs(10);
/// Pause before a change feed is opened again.
pub const FEED_RETRY_AFTER: Duration = Duration::from_millis(250);
/// One event of a change feed: a row of 128 MiB each of whose bytes needs an escape.
pub const EVENT_BYTES_MAX: usize = 1 << 30;
/// Streams of a change feed that break without a new cursor, from which on each further break says so.
pub const FEED_FRUITLESS_MAX: u32 = 3;
/// Stalled marks in a row, after which a change feed is opened at another node.
pub const FEED_STALLED_MARKS_MAX: u32 = 10;
