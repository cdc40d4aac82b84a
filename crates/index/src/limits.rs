//! Bounds of indexes, each with its reason.

/// Bytes of a value that its term keeps. A longer one ends with a hash, so an index stays small whatever it is about.
pub const TERM_PREFIX_BYTES: usize = 120;

/// Bytes of a value that is written to a column with a plain index, as in Cassandra.
pub const INDEXED_BYTES_MAX: usize = 65_535;

/// The same for an SAI. Cassandra takes more, but leaves a value above 8 KiB out of the index.
pub const SAI_INDEXED_BYTES_MAX: usize = 512 << 10;

/// Ranges of terms in one search. More are replaced by one range that covers them.
pub const RANGES_MAX: usize = 256;

/// Candidates of one search. Each costs the query a read.
pub const CANDIDATES_MAX: usize = 4_096;

/// Largest magnitude of an element of an indexed vector, as in Cassandra. The squares of larger ones could overflow.
pub const ELEMENT_MAX: f32 = 1e17;

/// Bytes of a view's terms from which a search ends. They are whole keys, so their number alone is no bound.
pub const LEADING_BYTES_MAX: usize = 512 << 10;

/// Vectors on a node from which `search_mode = auto` uses the codes. Each shard judges by its equal share of this.
pub const APPROXIMATE_VECTORS_MIN: usize = 65_536;

/// Elements of a vector from which `search_mode = auto` keeps codes. Shorter codes tell too little, and save little.
pub const APPROXIMATE_ELEMENTS_MIN: usize = 128;

/// Vectors of a shard that an approximate search scores in the order of their bounds, beside `SHORTLIST_PER_CANDIDATE`. If
/// more can be candidates, it scans the codes again.
pub const SHORTLIST_BASE: usize = 2_048;

/// Further vectors on that list for each candidate that is asked for.
pub const SHORTLIST_PER_CANDIDATE: usize = 8;

/// Fingerprints of one search: 1 MiB. A filter that passes more rows is applied to one range of tokens after the other.
pub const FINGERPRINTS_MAX: usize = 128 << 10;

/// Rows that a filter may pass for all their vectors to be scored, which costs about as much as a scan of the codes.
pub const EXACT_AMONG_MAX: usize = 1_024;
