//! Bounds and intervals of `kula top`, each with its reason.

use std::time::Duration;

/// Interval between two readings of tables and statements, for which the node asks every member.
pub const USAGE_EVERY: Duration = Duration::from_secs(3);
/// Tables of a sample.
pub const USAGE_TABLES_MAX: usize = 20;

/// Interval between samples, and between two readings of one node.
pub const SAMPLE_EVERY: Duration = Duration::from_secs(1);
/// Interval of the readings until there is something to show.
pub const FIRST_READINGS_EVERY: Duration = Duration::from_millis(250);
/// Age from which a reading is no longer shown as the present.
pub const STALE_AFTER: Duration = Duration::from_secs(3);
/// Longest wait for a key before the screen is brought up to date.
pub const FRAME_EVERY: Duration = Duration::from_millis(100);
/// Nodes that are read, each by a thread: as many as a ring has.
pub const NODES_MAX: usize = kula_placement::limits::MEMBERS_MAX;
/// Mailboxes of one node in a sample, the fullest and busiest. A node has two for each peer alone.
pub const MAILBOXES_MAX: usize = 8;
/// Seconds of the request rate that fit beside the totals in 80 columns.
pub const HISTORY_SECONDS: usize = 24;
/// Keys that wait for the screen; further ones stay in the terminal.
pub const KEYS_MAX: usize = 64;
/// Characters of a filter: a node's longest name.
pub const FILTER_CHARS_MAX: usize = 63;
/// Bytes of one sample in a recording, enough for hints between all pairs of `NODES_MAX` nodes.
pub const SAMPLE_BYTES_MAX: u64 = 16 << 20;
/// Samples that a replay can go back: a day.
pub const REWIND_MAX: usize = 86_400;
