//! Bounds of hand-off, each with its reason.

use kula_types::limits::MUTATION_BYTES_MAX;
use std::time::Duration;

/// Default of `hints.max_bytes`: hours of a small cluster's writes, delivered in a minute.
pub const MAX_BYTES_DEFAULT: u64 = 1 << 30;
/// Default of `hints.rate`: 1 GiB in a minute, an eighth of a gigabit link.
pub const RATE_DEFAULT: u64 = 16 << 20;
/// Least `hints.rate`: the largest hint takes four minutes.
pub const RATE_MIN: u64 = 64 << 10;
/// Targets that may have a hint log: as many as a node has peers. Each log has one open file and a few hundred bytes of
/// memory.
pub const TARGETS_MAX: usize = 256;

/// Messages that may wait for the actor. A coordinator sends many hints in one message.
pub const MAILBOX: usize = 1_024;
/// Bytes of one batch, which is synced once. A larger one would only add latency.
pub const BATCH_BYTES_MAX: usize = 4 << 20;

/// Segment size for small hints. Opening a log reads its newest segment, and disk space is freed by whole segments, so
/// they are small.
pub const SEGMENT_BYTES: u32 = 4 << 20;
/// Largest record in a small segment.
pub const SEGMENT_RECORD_BYTES: u32 = 1 << 20;
/// Segment size for larger hints: the largest one, its header, and what the segment log needs.
pub const LARGE_SEGMENT_BYTES: u32 = 20 << 20;
/// Damaged segments that are put aside for an operator. Further ones are only logged.
pub const QUARANTINE_MAX: usize = 64;

/// Hints read ahead for one target. They are read again when its link is lost.
pub const READ_RECORDS: usize = 4_096;
/// Bytes read ahead for one target, or one record if that is larger.
pub const READ_BYTES: usize = 2 << 20;
/// Hints in flight to one target: half of a link's bulk lane, so that streams have the other half.
pub const IN_FLIGHT_MAX: usize = 4_096;
/// Hints in flight to a target that answers at once. Its clients' writes wait behind them.
pub const IN_FLIGHT_NEAR: usize = 128;
/// Part of the shortest round trip that earns `IN_FLIGHT_NEAR` hints in flight, because most are then on the network.
pub const IN_FLIGHT_ROUND_TRIP: Duration = Duration::from_micros(2_500);
/// Bytes in flight to one target, or one hint if that is larger.
pub const IN_FLIGHT_BYTES_MAX: usize = 8 << 20;
/// Time of `hints.rate` that may be used at once, so that coarse timers do not lower the rate.
pub const BURST: Duration = Duration::from_millis(125);

/// Longest time until a target's answer to one hint, in addition to the transfer at `DELIVER_RATE_MIN`.
pub const DELIVER_WITHIN: Duration = Duration::from_secs(5);
/// Slowest link, in bytes per second, on which the largest hint arrives before its deadline.
pub const DELIVER_RATE_MIN: u32 = 512 << 10;
/// First wait after the target refused a hint for a reason of its own, such as overload. Doubles up to `BACKOFF_MAX`.
pub const BACKOFF_FIRST: Duration = Duration::from_millis(100);
/// Longest such wait: a fraction of the 15 s within which a returned target must have its hints.
pub const BACKOFF_MAX: Duration = Duration::from_secs(3);
/// First wait after a refusal that concerns one hint only: its table is unknown there, or its range is damaged.
pub const STUCK_FIRST: Duration = Duration::from_secs(1);
/// Refusals after which a hint moves to the end of the log, behind the others.
pub const STUCK_TRIES: u32 = 3;
/// First wait before a log is retried that holds only hints which the target cannot apply. Doubles up to
/// `STUCK_RUN_MAX`.
pub const STUCK_RUN_FIRST: Duration = Duration::from_secs(5);
pub const STUCK_RUN_MAX: Duration = Duration::from_secs(300);

/// Interval at which the reachability of every target is checked, in case an event was missed. `SCAN_SPREAD` keeps the
/// nodes of a cluster from doing so at the same time.
pub const SCAN_EVERY: Duration = Duration::from_secs(2);
pub const SCAN_SPREAD: Duration = Duration::from_secs(1);
/// Interval at which changed counts are published.
pub const COUNTS_EVERY: Duration = Duration::from_millis(250);
/// Time for which a sender counts among those that share a node's rate. It asks again with each `COUNTS_EVERY`.
pub const SHARE_KEPT_FOR: Duration = Duration::from_secs(1);
/// Interval at which idle logs are sealed.
pub const SETTLE_EVERY: Duration = Duration::from_millis(500);
/// Least time between two log lines of one kind for one target.
pub const LOG_EVERY: Duration = Duration::from_secs(10);

const _: () = assert!(SEGMENT_RECORD_BYTES + (64 << 10) < SEGMENT_BYTES);
const _: () = assert!(MUTATION_BYTES_MAX + (1 << 20) < LARGE_SEGMENT_BYTES as usize);
const _: () = assert!(IN_FLIGHT_MAX * 2 <= kula_transport::limits::LANE_FRAMES_MAX[2]);
const _: () = assert!(IN_FLIGHT_BYTES_MAX * 2 <= kula_transport::limits::LANE_BYTES_MAX[2]);
const _: () = assert!(BACKOFF_MAX.as_secs() * 4 <= 15);
