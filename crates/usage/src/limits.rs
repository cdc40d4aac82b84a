//! Bounds of the meters, each with its reason.

use std::time::Duration;

/// Length of a window. Figures cover the current one and the one before.
pub const WINDOW: Duration = Duration::from_secs(30);
/// Requests of a window that are all measured, so that a quiet table has exact figures.
pub const EXACT_REQUESTS: u64 = 64;
/// Further requests of which one is measured. A measurement takes a lock, and looks through the rows of a read.
pub const SAMPLED_ONE_IN: u64 = 32;
/// Keys that a table's window tracks. Any key with more than a seventeenth of the requests is among them.
pub const HOT_KEYS_MAX: usize = 16;
/// Samples from which a key counts as hot. A single one stands for many requests, and may be chance.
pub const HOT_SAMPLES_MIN: u64 = 4;
/// Bytes of a key that are kept.
pub const KEY_BYTES_MAX: usize = 256;
/// Meters from which the idle ones are forgotten.
pub const TABLES_MAX: usize = 4_096;
/// Statements of a window. Past it the one with the least time goes.
pub const STATEMENTS_MAX: usize = 256;
/// Default of `log.slow_statement`, as in Cassandra.
pub const SLOW_DEFAULT: Duration = Duration::from_millis(500);
