//! Bounds of indexes, each with its reason.

/// Bytes of a value that its term keeps. A longer one ends with a hash, so an index stays small whatever it is about.
pub const TERM_PREFIX_BYTES: usize = 120;

/// Ranges of terms in one search. More are replaced by one range that covers them.
pub const RANGES_MAX: usize = 256;

/// Candidates of one search. Each costs the query a read.
pub const CANDIDATES_MAX: usize = 4_096;

/// Largest magnitude of an element of an indexed vector, as in Cassandra. The squares of larger ones could overflow.
pub const ELEMENT_MAX: f32 = 1e17;

/// Bytes of a view's terms from which a search ends. They are whole keys, so their number alone is no bound.
pub const LEADING_BYTES_MAX: usize = 512 << 10;
