//! Bounds of connections, each with its reason.

use std::time::Duration;

/// Open connections of all workers together. Drivers keep some to every node, and an idle one costs a few KiB.
pub const CONNECTIONS_MAX: usize = 8_192;
/// Connections past the bounds, which get an error message or may log in. A further one cuts one of them.
pub const REFUSING_MAX: usize = 64;
/// Requests of one connection without an answer: as many as there are numbers for streams.
pub const STREAMS_MAX: usize = 1 << 15;
/// Messages before the first statement may be sent. Drivers need five; each answer takes memory until it is read.
pub const STARTUP_MESSAGES_MAX: u32 = 32;
/// Time for the first messages, up to STARTUP and the login.
pub const STARTUP_TIME_MAX: Duration = Duration::from_secs(10);
/// Longest pause within a message.
pub const MESSAGE_GAP_MAX: Duration = Duration::from_secs(10);
/// Longest time for a whole message, whatever its pace.
pub const MESSAGE_TIME_MAX: Duration = Duration::from_secs(60);
/// Time after which a client that reads nothing of its answers is cut off, because they hold memory that others need.
pub const ANSWER_GAP_MAX: Duration = Duration::from_secs(10);
/// Silence after which a client is taken for gone. Drivers send a heartbeat every 30 s or so.
pub const IDLE_TIME_MAX: Duration = Duration::from_secs(3_600);
/// Time for which a connection stays half open after an error, so that the client can still read why.
pub const PARTING_TIME_MAX: Duration = Duration::from_secs(1);
/// Time for which a stop waits for the answers to open requests.
pub const STOP_TIME_MAX: Duration = Duration::from_secs(10);
/// Silence of a client after which a node that stops refuses its waiting requests and ends the connection, and the longest wait
/// for that. The latter is well below the drivers' timeouts.
pub const STOP_SILENCE: Duration = Duration::from_millis(50);
pub const STOP_REFUSALS_WAIT_MAX: Duration = Duration::from_millis(500);
/// Messages up to this size are read without a wait for memory.
pub const SMALL_BYTES: usize = kula_resources::limits::SMALL_BYTES;
/// Encoded bytes that wait for the socket. Past them nothing more is encoded, and nothing more is read.
pub const OUTPUT_BYTES: usize = 256 << 10;
/// Memory of a request beside its own bytes while it waits for its turn: its task, its plan's state and its reply.
pub const OPEN_REQUEST_BYTES: usize = 9 << 10;
/// Bytes of one read.
pub const READ_BYTES: usize = 16 << 10;
/// Bytes of one read while memory is short. The client's further requests wait in the socket.
pub const SHORT_READ_BYTES: usize = 512;
/// Interval at which a connection with a long request looks whether memory is still short. Thousands may do so at once.
pub const SHORT_LOOK_EVERY: Duration = Duration::from_millis(500);
/// Reads of one connection before others of its thread run.
pub const READS_PER_POLL: usize = 8;
/// Events that wait for a client. One more cuts it off: after a gap in the events, a driver must look at everything
/// anew, which it does when it connects.
pub const EVENTS_WAITING_MAX: usize = 1_024;
/// Connections that are accepted before other tasks of the thread run.
pub const ACCEPTS_PER_POLL: usize = 16;
/// Pause after a failed accept, for example for lack of file descriptors.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

const _: () = assert!(crate::protocol::limits::REQUEST_BYTES_MAX <= kula_resources::limits::SENDER_BYTES_MAX);

/// Options of a STARTUP that are kept for `system_views.clients`, and the characters of each. Drivers send fewer than ten.
pub const OPTIONS_KEPT_MAX: usize = 16;
pub const OPTION_CHARS_MAX: usize = 128;
