//! Bounds of this crate, each with its reason.

use kula_types::limits::MUTATION_BYTES_MAX;
use std::time::Duration;

/// Requests that a proposer holds, and messages that an acceptor holds. It is also the bound of their mailboxes.
pub const HELD_MAX: usize = 16_384;
/// Requests that wait for one partition at one proposer, so that a hot key leaves room for the others.
pub const WAITING_MAX: usize = 4_096;

/// Ranges that the requests of one round read together. Each request reads one at least, and the first always fits.
pub const BATCH_RANGES_MAX: usize = 64;
/// Bytes of their changes, far enough below a mutation's bound for any encoding.
pub const BATCH_BYTES_MAX: usize = 1 << 20;
/// Rows and ranges that one request reads or changes. Each is a read at every replica.
pub const RANGES_MAX: usize = 4_096;
/// Rows of one range that a replica sends, deleted ones included.
pub const ROWS_MAX: usize = 10_000;
/// Bytes of the rows that a delete of a range reads for their timestamps: one page of an ordinary read.
pub const DELETED_BYTES_MAX: usize = 1 << 20;

/// Ranges that a replica reads before it checks their size.
pub const READ_AT_ONCE: usize = 8;
/// Bytes of the rows in a replica's answer, shared among its ranges. The last row may exceed them.
pub const ROWS_BYTES_MAX: usize = 32 << 20;
/// Bytes of a proposed mutation. The vote that holds it, with the key once more, must fit a mutation too.
pub const PROPOSAL_BYTES_MAX: usize = MUTATION_BYTES_MAX - (128 << 10);
/// Bytes of one part of a read repair.
pub const REPAIR_BYTES: usize = 4 << 20;

/// Proposers whose last mutation a proposal names. One that is overtaken by more reports *unknown*.
pub const ORIGINS_MAX: usize = if cfg!(test) { 3 } else { 32 };
/// Phases that a report lists.
pub const PHASES_MAX: usize = 32;

/// Time for which an acceptor keeps other proposers waiting after a step of a round: a round trip around the world.
pub const TURN: Duration = Duration::from_millis(300);
/// Shortest wait for further answers that would save a round, and unit of the pause before the next one.
pub const PAUSE: Duration = Duration::from_millis(2);
/// Doublings of that time, one for each failed round.
pub const PAUSE_DOUBLINGS_MAX: u32 = 6;
/// Shortest time between two requests for a newer ring and schema. Many refusals show the same gap at once.
pub const PULL_EVERY: Duration = Duration::from_millis(20);

/// Registers that a sweep decides at once: enough to share syncs, and few beside clients' requests.
pub const SWEPT_AT_ONCE: usize = 64;
/// Deadline of one register in a sweep, and of background requests.
pub const BACKGROUND_TIMEOUT: Duration = Duration::from_secs(10);
/// Pause after a sweep that failed.
pub const SWEEP_RETRY: Duration = Duration::from_secs(1);
/// Shortest time between two warnings of such sweeps.
pub const WARN_EVERY: Duration = Duration::from_secs(60);

/// Handles of metrics that an actor keeps. Past it they are looked up again, which leaves out those of dropped tables.
pub const COUNTERS_CACHED_MAX: usize = 4_096;
/// Time for which a finished sweep answers its repeated request, whose first one may have timed out just before.
pub const SWEEP_KEPT: Duration = Duration::from_secs(60);
/// Time for which a sweep with unswept tokens is kept. It is short, because it delays the next attempt at them.
pub const FAILED_SWEEP_KEPT: Duration = Duration::from_secs(2);
