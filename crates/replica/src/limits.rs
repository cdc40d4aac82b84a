//! Bounds of a replica, each with its reason.

use kula_types::limits::{MUTATION_BYTES_MAX, VALUE_BYTES_MAX};
use std::time::Duration;

/// Requests of one batch that are served. A coordinator never gathers more, so a larger batch is not genuine.
pub const BATCH_REQUESTS_MAX: usize = 4_096;
/// Batches that may wait for a replica. A coordinator has only a few in flight, and bounds their size itself.
pub const MAILBOX: usize = 1_024;
/// Batches of peers' requests that may wait to be decoded. A batch is one read of a socket: 64 KiB, or one larger
/// frame. Further requests are answered `Overloaded`.
pub const INBOUND_MAILBOX: usize = 256;
/// Mutations that are kept for further owners of this data centre, and their bytes. The requests for one write follow
/// each other, so few are needed. Past a bound the oldest is dropped, and its coordinator asks the owners itself.
pub const FORWARDED_MAX: usize = 256;
pub const FORWARDED_BYTES_MAX: usize = 2 * MUTATION_BYTES_MAX;
/// Shortest time between two attempts to fetch a newer ring or schema.
pub const PULL_EVERY: Duration = Duration::from_millis(20);
/// Shortest time between two warnings of a shard about late writes to one table.
pub const LATE_WARNING_EVERY: Duration = Duration::from_secs(10);

/// Bytes of values in one answer or one repair: the largest value and its surroundings. The other half of a frame is
/// for siblings without their bodies, about 40 bytes each.
pub const BODIES_BYTES_MAX: usize = VALUE_BYTES_MAX + (64 << 10);
/// Answers up to this size count in no account. Their number is bounded by that of the open requests.
pub const UNCOUNTED_ANSWER_BYTES: usize = kula_resources::limits::UNCOUNTED_BYTES;

const _: () = assert!(2 * BODIES_BYTES_MAX <= MUTATION_BYTES_MAX + (128 << 10));
const _: () = assert!(kula_actor::limits::HANDLED_PER_POLL as usize <= BATCH_REQUESTS_MAX);
