//! Bounds of the client, each with its reason.

use std::time::Duration;

/// Default wait for an answer. A change of the schema may wait 10 s for other nodes.
pub const TIMEOUT: Duration = Duration::from_secs(15);
/// Default rows of a page, as most drivers have it.
pub const PAGE_ROWS: u32 = 5_000;
/// Requests in flight: the protocol has no more streams. Further requests wait.
pub const STREAMS_MAX: usize = 1 << 15;
/// Requests that wait to be encoded. Further callers wait.
pub const QUEUED_MAX: usize = 1_024;
/// Encoded bytes from which no further request is taken until the socket has taken them.
pub const UNSENT_BYTES_MAX: usize = 256 << 10;
/// Bytes of one read from the socket.
pub const READ_BYTES: usize = 32 << 10;
/// Events that wait to be taken.
pub const EVENTS_MAX: usize = 1_024;
/// Times that one request prepares one statement again. An `ALTER` may come between PREPARE and EXECUTE.
pub const PREPARES_MAX: usize = 3;
