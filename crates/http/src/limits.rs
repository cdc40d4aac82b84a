//! Bounds of the front end, each with its reason (`docs/internals/promises.md`, P24).

use std::time::Duration;

/// Bytes of request line and headers together: the longest escaped key and the longest context, with room for a proxy's
/// headers. The HTTP library itself stops at 128 KiB and 96 headers.
pub const HEAD_BYTES_MAX: usize = 32 << 10;
/// Memory of an open request beside its body, as measured with 1,000 reads that wait for their replicas.
pub(crate) const OPEN_REQUEST_BYTES: usize = 11 << 10;
/// Time for a complete head, counted from the opening of the connection, and for later requests from their first byte.
pub const HEAD_TIME_MAX: Duration = Duration::from_secs(5);
/// Time for which an idle connection is kept: a little more than the usual 60 s of proxies, so that they close first.
pub const IDLE_TIME_MAX: Duration = Duration::from_secs(75);
/// Open connections of all workers together, each of which costs a few KiB. Less where file descriptors are few.
pub const CONNECTIONS_MAX: usize = 1_024;
/// Default for the connections of one client. Four clients at this bound fill a node.
pub const CONNECTIONS_PER_CLIENT_DEFAULT: usize = 256;
/// Connections in the reserve. Each carries one request: health and status are answered, others learn why they are
/// refused.
pub const CONNECTIONS_RESERVE: usize = 64;
/// Shortest interval between log lines about refused connections.
pub const CONNECTIONS_WARNING_EVERY: Duration = Duration::from_secs(10);
/// Accepted connections of one thread that have no slot yet.
pub const CONNECTIONS_ARRIVING: usize = 16;
/// Connections a second without a slot that are answered at once: so many of all clients, and beyond that so many of each
/// address, which covers its health checks.
pub(crate) const REFUSALS_PROMPT: u32 = 32;
pub(crate) const REFUSALS_PROMPT_PER_CLIENT: u32 = 4;
/// Further connections wait: at most so many for each slot, because the kernel buffers their requests, and so many in all.
pub(crate) const DELAYED_PER_SLOT: usize = 3;
pub(crate) const DELAYED_MAX: usize = 3_000;
/// Waiting connections take at most this part (1/8) of the file descriptors beyond those that a small node needs.
pub(crate) const DELAYED_DESCRIPTORS_SHARE: u64 = 8;
pub(crate) const DELAYED_DESCRIPTORS_FROM: u64 = 2_048;
/// Connections that end their wait each second while all places are taken, so that `BACKLOG` empties in half a second.
pub(crate) const DELAYED_A_SECOND: u32 = 2_000;
/// Connections that wait to be accepted.
pub const BACKLOG: i32 = 1_024;
/// Time after which a client that reads nothing of its response is cut, because the response holds memory that others
/// need.
pub const ANSWER_GAP_MAX: Duration = Duration::from_secs(10);
/// Bytes of a response that the HTTP library copies at a time. A response within one piece needs no permit: all
/// connections together hold at most 64 MiB of those.
pub const ANSWER_PIECE_BYTES: usize = 64 << 10;
/// Open streams of `/v1/events`: one for each operations page and each `kula log follow`.
pub const EVENT_STREAMS_MAX: usize = 64;
/// Open taps. They are fewer, because each may format thousands of messages a second on a request thread.
pub const TAPS_MAX: usize = 8;
/// Open change feeds. Each polls every node, and has a share of the account `feed/state`.
pub const FEEDS_MAX: usize = 64;
/// Interval at which a stream reads its source and checks its permission; too short for a person to notice.
pub const STREAM_READ_EVERY: Duration = Duration::from_millis(100);
/// Longest silence of a stream. Only a write shows that the client has gone, and frees the stream's place.
pub const STREAM_HEARTBEAT_EVERY: Duration = Duration::from_secs(1);
/// Recent lines with which a new stream of events begins.
pub const EVENTS_AT_START: u64 = 100;
/// Lines of one read, which a slow client holds in memory: usually 40 KiB, at most 512 KiB.
pub const EVENTS_PER_READ: usize = 128;
/// Time for which a log level holds if the command names none.
pub const LEVEL_SPAN_DEFAULT: Duration = Duration::from_secs(600);
/// Wait after a failed accept, as when the process has no file descriptor left.
pub const ACCEPT_RETRY: Duration = Duration::from_millis(100);
/// Longest pause within a body.
pub const BODY_GAP_MAX: Duration = Duration::from_secs(5);
/// Time for which a body may be slower than `BODY_BYTES_PER_SECOND_MIN`.
pub const BODY_GRACE: Duration = Duration::from_secs(5);
pub const BODY_BYTES_PER_SECOND_MIN: usize = 1_024;
/// Longest time for a whole body, whatever its pace.
pub const BODY_TIME_MAX: Duration = Duration::from_secs(60);
/// Bytes of a refused request's body that are read to keep the connection. For more, a new connection is cheaper.
pub const SETTLE_BYTES_MAX: usize = 64 << 10;
pub const SETTLE_TIME_MAX: Duration = Duration::from_secs(1);
/// Default deadline for a change of the schema: the ring decides within 10 s, then the catalogue waits 10 s for every
/// live node. A shorter deadline would end before the client learns which nodes lack the change.
pub const CHANGE_TIMEOUT: Duration = Duration::from_secs(22);
/// The JSON of a command of an operator: names and settings.
pub const COMMAND_BYTES_MAX: usize = 64 << 10;
/// Bytes of all files of the operations page. They compress to less than half, so that its first view stays below 150 kB.
pub const PAGE_FILES_BYTES_MAX: usize = 160_000;
/// Items of a batch, whose answers all wait in memory for the slowest.
pub const BATCH_ITEMS_MAX: usize = 1_000;
pub const BATCH_BYTES_MAX: usize = 16 << 20;
/// Items of one batch under way at the same time, so that the mailboxes have room for other clients.
pub const BATCH_IN_FLIGHT_MAX: usize = 64;
/// Requests of one client's binary connections that coordinators hold at once: an eighth of what one of them can.
pub const PIPELINED_PER_CLIENT: usize = 1_024;
/// Batches that one client has under way. Further ones wait, because each takes several times the memory of its values.
pub const BULK_PER_CLIENT: usize = 2;
/// Bytes of one client's large writes under way; further ones wait, because a shard refuses what its commit log cannot take.
pub const WRITE_BYTES_PER_CLIENT: u32 = 8 << 20;
/// Largest write that counts as small.
pub const SMALL_WRITE_BYTES: usize = kula_resources::limits::SMALL_BYTES;
/// Bytes of values in the response of one batch. Further items get status 413, and the client can get them alone.
pub const BATCH_ANSWER_BYTES_MAX: usize = 64 << 20;
/// Time after a request's deadline in which the front end still waits for the coordinator's own answer, which knows
/// more.
pub const DEADLINE_GRACE: Duration = Duration::from_millis(100);
/// Longest lifetime of a value: twenty years, as in Cassandra. Later expiry dates do not fit other formats.
pub const TTL_SECONDS_MAX: u64 = 630_720_000;
/// `Retry-After` of a refused request. Mailboxes drain within milliseconds, but clients that all return at once would
/// fill them again.
pub const RETRY_AFTER_SECONDS: u32 = 1;
/// Time for which a stop waits for open requests.
pub const STOP_TIME_MAX: Duration = Duration::from_secs(10);

const _: () = assert!(kula_types::limits::HTTP_KEY_BYTES_MAX * 3 < HEAD_BYTES_MAX);
const _: () = assert!(kula_types::limits::VALUE_BYTES_MAX < BATCH_BYTES_MAX);
const _: () = assert!(BATCH_ANSWER_BYTES_MAX / 3 * 4 < kula_resources::limits::ANSWER_BYTES_MAX / 2);
