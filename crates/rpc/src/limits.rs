//! Bounds of the front end, each with its reason. Clients must know those of `kula_wire` too.

pub use kula_http::limits::{ANSWER_GAP_MAX, IDLE_TIME_MAX, STOP_TIME_MAX};
pub use kula_wire::limits::{CLIENT_BODY_BYTES_MAX, CLIENT_IN_FLIGHT_MAX};
use std::time::Duration;

/// Sockets on the way to their threads, which have no slot yet. Further ones are closed.
pub const CONNECTIONS_ARRIVING: usize = 64;
/// Time for TLS, hello and login together: 5 s for TLS, and 4 s in which a password may wait for its check.
pub const HANDSHAKE_TIME_MAX: Duration = Duration::from_secs(10);
/// Bytes of one connection's requests in flight, past which no further one is read: a full pipeline of 2 KiB each.
pub const IN_FLIGHT_BYTES_MAX: usize = 512 << 10;
/// Bytes of answers that may wait for a client outside of the node's budget, as at an HTTP connection. Past them no
/// further request is read.
pub const OUTPUT_BYTES: usize = kula_http::limits::ANSWER_PIECE_BYTES;
/// Bytes of values in one answer. Larger ones are read over HTTP, where they delay no other request.
pub const ANSWER_VALUE_BYTES_MAX: usize = 1 << 20;
/// Requests in flight on a new connection, and after a large value. So many of the largest values are a client's share of
/// the budget of answers.
pub const WINDOW_MIN: usize = 16;
/// Buffer size of one read: a full pipeline of gets.
pub const READ_BYTES: usize = 32 << 10;
/// Interval at which a connection checks its login and its time limits, all of which are many seconds.
pub const CHECK_EVERY: Duration = Duration::from_secs(1);
