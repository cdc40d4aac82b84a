//! Bounds of what one statement may ask for.

/// Combinations of the values in `IN` lists of a statement that writes: each is a row of its own. A page of 10,000 rows is
/// twice what drivers ask for, and more of them hold up everybody else.
pub const KEYS_MAX: usize = 10_000;

/// Lifetime of a value in seconds: 20 years, as in Cassandra, whose clients may rely on the error.
pub const TTL_SECONDS_MAX: i32 = 20 * 365 * 24 * 60 * 60;

/// Wait for a change of the schema. The catalog itself gives up on other nodes after 10 s, and then says which lack the
/// change, so this wait is a little longer.
pub const SCHEMA_CHANGE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(12);
