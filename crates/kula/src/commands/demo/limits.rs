//! Bounds and intervals of `kula demo`, each with its reason.

use std::time::Duration;

/// Nodes of a demo: each has a digit key, and all fit 24 lines.
pub const NODES_MAX: u8 = 9;
/// Requests a second. One thread relays all traffic between the nodes; `kula bench` measures.
pub const LOAD_PER_SECOND_MAX: u32 = 5_000;
/// Keys that the load writes in turn, so that a forgotten demo fills neither disk nor memory.
pub const KEYS_MAX: usize = 50_000;
/// Keys that are written before the load begins, in one request.
pub const KEYS_AT_START: usize = 200;
/// Requests under way. On a slow machine the load then slows down; more would time out, and their retries add load.
pub const IN_FLIGHT_MAX: usize = 24;
/// Each answer that takes longer lowers that bound, down to `IN_FLIGHT_MIN`, so that hints and joins get their share of the CPU.
pub const SLOW_AFTER: Duration = Duration::from_millis(50);
pub const IN_FLIGHT_MIN: usize = 3;
/// Interval at which the load sends the requests that are due.
pub const SEND_EVERY: Duration = Duration::from_millis(2);
/// Deadline of a request at one node, and the number of nodes that are tried.
pub const REQUEST_MAX: Duration = Duration::from_secs(1);
pub const ATTEMPTS_MAX: usize = 4;
/// Time for which the load avoids a node after a failure.
pub const AVOID_FOR: Duration = Duration::from_secs(2);
/// Requests under way at one node from which the load prefers others.
pub const BACKLOG_MAX: usize = 4;
/// Deadline of the requests that prepare the table, and of reading all keys back.
pub const BULK_MAX: Duration = Duration::from_secs(30);
/// Pause before all keys are read back again after a failure.
pub const CHECK_AGAIN_AFTER: Duration = Duration::from_millis(500);
/// Deadline of reading all keys back at the end, when a person waits for the prompt.
pub const LAST_CHECK_MAX: Duration = Duration::from_secs(3);
/// Connections through one port of a relay; further ones wait to be accepted.
pub const RELAYED_MAX: usize = 256;
/// Time in which a node sends its hello through a relay.
pub const HELLO_MAX: Duration = Duration::from_secs(5);
/// Events on the screen.
pub const EVENTS_SHOWN: usize = 4;

// All attempts of a write end long before its key is written again, so a late attempt never looks like a loss.
const _: () = assert!(2 * ATTEMPTS_MAX as u64 * REQUEST_MAX.as_secs() * (LOAD_PER_SECOND_MAX as u64) < KEYS_MAX as u64);
