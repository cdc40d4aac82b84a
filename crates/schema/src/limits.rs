//! Bounds of a schema, each with its reason.

/// Keyspaces alive at once: each has a line in every ring version.
pub const KEYSPACES_MAX: usize = 1_024;
/// Tables alive at once: each costs every shard of every node a memtable and files.
pub const TABLES_MAX: usize = 16_384;
/// Stored definitions with the tombstones of dropped ones, which stay until every member has heard of them.
pub const FACTS_MAX: usize = 4 * (KEYSPACES_MAX + TABLES_MAX);
/// As above, for the join of two schemas: two nodes that could not reach each other may each have reached the bound.
pub const FACTS_JOINED_MAX: usize = 2 * FACTS_MAX;
/// Columns of the partition key, and clustering columns, more than any real table needs.
pub const CLUSTERING_MAX: usize = 32;
/// Columns of a table, and fields of a user type.
pub const COLUMNS_MAX: usize = 1_024;
/// Columns of a table with the dropped ones, until those are forgotten.
pub const COLUMN_FACTS_MAX: usize = 4 * COLUMNS_MAX;
/// Dropped columns of a stored table: those of era 0, and those of two nodes that have each reached the bound.
pub const COLUMN_FACTS_JOINED_MAX: usize = 3 * COLUMN_FACTS_MAX;
/// User types alive at once.
pub const TYPES_MAX: usize = 16_384;
/// Size of a stored schema, which must fit one state file, and in Base64 the head of an archive's batch.
pub const FORM_BYTES_MAX: usize = 90 << 20;
/// Ended generations that a table lists, by which their guests and Paxos state are found.
pub const GENERATIONS_KEPT: usize = 1_024;
/// Rounds that a table remembers within its grace. A tombstone stays for up to this fraction of the grace longer.
pub const ROUNDS_PER_GRACE: u32 = 4;
/// Rounds that a table remembers at all, also if they follow each other without their interval.
pub const ROUNDS_MAX: usize = 16;

/// Indexes of a table. Each costs every write an entry in memory.
pub const INDEXES_MAX: usize = 64;

/// Names of a table's indexes, with the dropped ones, until those are forgotten. The same holds for views.
pub const INDEX_FACTS_MAX: usize = 4_096;

/// Materialized views of a table. Each costs every write an entry in memory.
pub const VIEWS_MAX: usize = 64;

/// Stored bytes of a view's definition, most of which are the constants of its conditions.
pub const VIEW_BYTES_MAX: usize = 256 << 10;
