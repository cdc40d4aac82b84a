//! Bounds of actors and supervisors, each with its reason.

use std::time::Duration;

/// Lines of one kind that strangers may cause within a window, such as cut connections or refused logins. Metrics count all.
pub const STRANGER_LINES_MAX: u32 = 20;
pub const STRANGER_LINES_WINDOW: Duration = Duration::from_secs(10);

/// Lines of the log that are kept for `/v1/events`: enough for a reader that reconnects, and at most 4 MiB.
pub const LOG_LINES_KEPT: usize = 1_024;
/// Bytes of one kept line. Most have 300; peers and clients choose some of the texts.
pub const LOG_LINE_BYTES_MAX: usize = 4 << 10;
/// Actors with a log level of their own. Each line of the log checks all of them for expiry.
pub const LEVEL_OVERRIDES_MAX: usize = 32;
/// Longest time of such a level, so that a forgotten one does not fill a disk.
pub const LEVEL_SPAN_MAX: Duration = Duration::from_secs(24 * 3_600);
/// Messages that are kept between two reads of a tap: one full turn of an actor.
pub const TAP_MESSAGES_MAX: usize = 256;

/// Default mailbox bound: one millisecond of work, if each message takes one microsecond.
pub const MAILBOX_CAP_DEFAULT: usize = 1_024;
/// The largest mailbox a configuration may ask for: more would only hide that the actor cannot keep up.
pub const MAILBOX_CAP_MAX: usize = 1 << 20;
/// Messages that an actor handles before other actors of the thread run. Also the largest batch of
/// `KulaContext::after_drain`.
pub const HANDLED_PER_POLL: u32 = 256;
/// Time after which an actor takes no further message before other actors and the sockets of the thread had their turn.
pub const TURN_MAX: Duration = Duration::from_millis(10);
/// One message in this many is timed, because reading the clock twice costs more than the rest of the meter.
pub const SAMPLE_ONE_IN: u64 = 16;
/// Restarts of one supervisor's children within `RESTARTS_WITHIN`; one more escalates.
pub const RESTARTS_MAX: u32 = 5;
/// The window of `RESTARTS_MAX`.
pub const RESTARTS_WITHIN: Duration = Duration::from_secs(30);
/// First wait before a restart: long enough for a brief fault to end, too short for a client to notice.
pub const BACKOFF_FIRST: Duration = Duration::from_millis(10);
/// Longest wait before a restart. A full mailbox refuses messages meanwhile.
pub const BACKOFF_MAX: Duration = Duration::from_secs(2);
/// Longest time until a child is up. After that the next one is started anyway.
pub const START_WITHIN: Duration = Duration::from_secs(10);
/// Longest time that one child's drain and stop may take together. After that the other children are stopped without
/// waiting for it.
pub const STOP_WITHIN: Duration = Duration::from_secs(5);
/// Longest time that a fenced tree waits for its children to end.
pub const KILL_WITHIN: Duration = Duration::from_secs(1);
/// Window of the figures in `/v1/actors` and the status.
pub const MEASURE_EVERY: Duration = Duration::from_secs(10);
/// Default interval of the mailbox log.
pub const MAILBOX_EVERY: Duration = Duration::from_secs(10);
/// Shortest window from which rates are computed. A younger one is replaced by the one before it.
pub const WINDOW_MIN: Duration = Duration::from_secs(1);

const _: () = assert!(MAILBOX_CAP_DEFAULT <= MAILBOX_CAP_MAX);
const _: () = assert!(SAMPLE_ONE_IN.is_power_of_two());
const _: () = assert!(KILL_WITHIN.as_millis() <= STOP_WITHIN.as_millis());
const _: () = assert!(BACKOFF_FIRST.as_millis() <= BACKOFF_MAX.as_millis());
