//! Bounds of the crate `storage`, each with its reason.

use std::time::Duration;

/// Most shards of a data directory. The default is one for each core.
pub const SHARDS_MAX: u16 = 64;
/// Number of top bits of a token that determine its shard in a directory without stripes (`engine/sharding.rs`).
pub const SHARD_BITS: u8 = 8;
/// Bytes of the memtables of all shards together, active and frozen. Shards share it, and refuse writes past it.
pub const MEMTABLE_HEAP_DEFAULT: u64 = 256 << 20;
pub const MEMTABLE_HEAP_MIN: u64 = 64 << 10;
/// Fraction of the memory for memtables at which flushes start: of all shards together, and of an equal share for the
/// shard that flushes. The rest is for writes during the flush.
pub const MEMTABLE_CLEANUP_THRESHOLD_DEFAULT: f64 = 0.4;
/// Size of the commit log on disk. At half of it, the shards with records in the oldest segment flush; at the full size
/// writes are refused. A start replays about 300 MB/s, so a full log takes a few seconds.
pub const COMMITLOG_TOTAL_DEFAULT: u64 = 1 << 30;
pub const COMMITLOG_SEGMENT_DEFAULT: u64 = 32 << 20;
/// Smallest segment, for tests. The largest mutation does not fit into it.
pub const COMMITLOG_SEGMENT_MIN: u64 = 12 << 10;
/// Least segments in a log: the current one, one that is being flushed and one to recycle.
pub const COMMITLOG_SEGMENTS_MIN: u64 = 4;
/// Default period of syncs in mode `periodic`. A power loss takes the writes of about this time.
pub const SYNC_PERIOD_MS_DEFAULT: u64 = 10;
/// Longest period of syncs in mode `periodic`.
pub const SYNC_PERIOD_MS_MAX: u64 = 60_000;

/// Largest batch of the log before a sync, in bytes. A larger one only adds latency.
pub const LOG_BATCH_BYTES_MAX: usize = 4 << 20;
/// Appends that share a message to the log. Further ones take a new message, so that a stalled log's mailbox fills up.
pub const LOG_MESSAGE_APPENDS_MAX: usize = 16;
/// Largest record that a shard copies next to the others of its message, and the bytes of all those copies. The log reads a
/// larger record as fast from where it lies.
pub const LOG_COPIED_RECORD_BYTES_MAX: usize = 4 << 10;
pub const LOG_COPIED_BYTES_MAX: usize = 32 << 10;
/// Most bytes of a shard that wait for the log: two of the largest mutations, or several thousand small ones.
pub const LOG_PENDING_BYTES_MAX: usize = 2 * kula_types::limits::MUTATION_BYTES_MAX;
/// Most rows of a partition that a memtable puts into any page, and from which it drops nothing for a tombstone.
pub const FEW_ROWS_MAX: usize = 32;
/// Most rows with buffers of their own in one leaf of a wide partition. A new row moves those after it.
pub const LEAF_ROWS_MAX: usize = 31;
/// Most cells in one leaf of a memtable's row. A write measures its leaf again, and a new cell moves those after it.
pub const LEAF_CELLS_MAX: usize = if cfg!(test) { 4 } else { 64 };
/// Most steps in one leaf of a partition's range tombstones. A range delete copies the leaves that it overlaps.
pub const LEAF_STEPS_MAX: usize = if cfg!(test) { 6 } else { 64 };
/// Most heap bytes of a row with dots, with its clustering key, that a memtable keeps encoded: a few cells, or a
/// value of about 500 bytes. Each write to such a row copies it, and a larger one would save a smaller share.
pub const ENCODED_ROW_HEAP_BYTES_MAX: usize = 1 << 10;
/// The same for a row without dots after a write to a part of it: about 30 small columns.
pub const ENCODED_ROW_WITHOUT_DOTS_BYTES_MAX: usize = 8 << 10;
/// Largest ratio between a mutation's buffer and a key, path or body that refers to it. A smaller part is copied, so
/// that it does not keep the whole buffer in memory. A memtable takes at most this many times the memory that it
/// counts.
pub const PINNED_RATIO_MAX: usize = 2;

/// Most partitions that a `ReadRange` reads, deleted ones included. Keeps the shard's thread busy for a few
/// milliseconds at most.
pub const RANGE_PARTITIONS_MAX: usize = 1_024;
/// Largest page, in partitions, whose blocks are added to the cache.
pub const SHORT_PAGE_PARTITIONS: usize = 128;
pub const RANGE_BYTES_MAX: usize = 1 << 20;
/// Most rows of a page of one partition, deleted ones included.
pub const SLICE_ROWS_MAX: usize = 10_000;
/// Steps of range tombstones at which a page of one memtable or SSTable ends. A page of few rows needs few of them.
pub(crate) fn steps_of_page(limit: kula_lattice::SliceLimit) -> usize {
    limit.rows.saturating_mul(8).max(64)
}
/// Whether a row of so many cells makes its partition wide by itself. A scan then reads only the cells that it names.
pub(crate) fn cells_are_wide(cells: usize, wide_bytes: usize) -> bool {
    cells.saturating_mul(size_of::<(kula_lattice::CellId, kula_lattice::Cell)>()) > wide_bytes
}
/// Size of a block from which reads of a part of it get an outline. Smaller rows stay encoded, which is cheap.
pub(crate) const OUTLINED_BLOCK_BYTES: usize = if cfg!(test) { 128 } else { 16 << 10 };
/// Size of the pieces of a row in an outline. A row with more than so many pieces gets longer ones.
pub(crate) const OUTLINE_PIECE_BYTES: usize = if cfg!(test) { 24 } else { 1 << 10 };
pub(crate) const OUTLINE_PIECES_MAX: usize = 1_024;
/// Bytes of pieces that an outline keeps for earlier reads.
pub(crate) const OUTLINE_KEPT_BYTES_MAX: usize = 256 << 10;
/// Additions that a counter with many entries takes between two counts of them. Each count copies the cell.
pub(crate) const ADDITIONS_BETWEEN_COUNTS: usize = 1_024;
/// Counters whose last count a shard remembers.
pub(crate) const COUNTED_CELLS_MAX: usize = 1_024;
/// Size from which a partition of several rows is *wide*: a page of partitions ends at it, and it is read in parts of this
/// size. Bounds the memory of a page, whatever the partitions hold. Less where a quarter of a shard's memory is less,
/// because a new owner takes each part as one write.
pub const WIDE_BYTES: usize = 256 << 10;
/// Snapshots that a shard keeps for readers. One is lost only if so many others were used between two of its requests.
pub(crate) const READ_SNAPSHOTS_MAX: usize = 4_096;
/// Time for which an unused one keeps its SSTables open: twice the default timeout of a read.
pub(crate) const READ_SNAPSHOT_IDLE_MAX: Duration = Duration::from_secs(10);
/// Partitions with an index or a view whose last write a shard knows at least, in up to 2 MiB.
pub(crate) const LAST_WRITES_MAX: usize = 8_192;
/// Most SSTables in which a shard's own thread looks for a wide partition. Each costs about as much as a read by key.
pub(crate) const GLANCED_SSTABLES_MAX: usize = 16;
/// Most rows that are read to find out whether something hides a write. The shard's thread waits meanwhile.
pub const OUTRANK_ROWS_MAX: usize = 256;
/// Largest rise of a write's timestamp for rows that were not read: about the difference between synchronised clocks.
pub const OUTRANK_GUESS_MAX: Duration = Duration::from_millis(10);
/// The same for a damaged block, which cannot be read instead. Beyond it the shard refuses the write, and other replicas decide.
pub const OUTRANK_DAMAGED_MAX: Duration = Duration::from_secs(60);

/// A flush is urgent once its shard's new memtable has this part (1/8) of the frozen one's size. Most of the room for writes
/// during a flush is then still free.
pub(crate) const FLUSH_URGENT_SHARE: usize = 8;
/// Time for which a thread's flushes may rest. A truncate or a snapshot waits at most so much longer.
pub(crate) const FLUSH_RESTS_FOR: Duration = Duration::from_secs(2);
/// Time without a flush after which a thread's next ones may rest again.
pub(crate) const FLUSH_RESTS_AGAIN_AFTER: Duration = Duration::from_secs(1);
/// First and longest delay before a flush is repeated after the disk was full.
pub const FLUSH_RETRY_MIN: Duration = Duration::from_millis(250);
pub const FLUSH_RETRY_MAX: Duration = Duration::from_secs(10);
/// Interval at which an idle log seals its last batch and prepares its spare segment.
pub const LOG_SETTLE: Duration = Duration::from_millis(250);
/// Time without a write after which the log deletes the spare segments that it kept for a steady load.
pub const LOG_IDLE: Duration = Duration::from_secs(5);
/// Spare segments of the log take at most this part (1/16) of the free disk space.
pub const SPARES_SHARE_MAX: u64 = 16;
/// Interval at which the identity actor checks whether the clock's lease must be renewed.
pub const LEASE_CHECK: Duration = Duration::from_millis(250);

/// Most damaged blocks that a shard logs until its damage is mended. Each is logged once.
pub const DAMAGE_SAID_MAX: usize = 64;

/// Most damaged blocks that a scrub of a shard reports. The next scrub reports the others.
pub const DAMAGED_BLOCKS_MAX: usize = 4_096;

/// Number of files that can still be opened after a flush. A merge of a few small tables needs 17 at once, and a start
/// needs some that a running node has closed.
pub const OPEN_FILES_SPARE: usize = 24;

/// File descriptors that must be left when a flush begins: for sockets, and for the files that a start opens.
pub const OPEN_FILES_LEFT: usize = 96;

/// Most inputs of a merge. Each takes up to 256 KiB of memory for what is read ahead, and two open files.
pub const MERGE_INPUTS_MAX: usize = 32;
/// Size below which an SSTable costs more as a file than a merge of it does.
pub const SMALL_SSTABLE_BYTES: u64 = 1 << 20;
/// SSTables below that size, of one table and time window, that a shard keeps although they do not overlap.
pub const SMALL_SSTABLES_MAX: usize = 4;
/// Size below which an SSTable counts against the next bound, as a multiple of a small one. Four fit into a merge's piece.
pub const MEDIUM_SSTABLE_FACTOR: u64 = 16;
/// SSTables below that size that a shard keeps of one table, in all time windows: as many as may overlap.
pub const MEDIUM_SSTABLES_MAX: usize = OVERLAP_MAX;
/// SSTables of a shard from which each table keeps only its equal share of this number in small ones.
pub const SSTABLES_SHARED: usize = 1 << 15;
/// SSTables of a shard above which the log and the status warn.
pub const SSTABLES_WARNS: usize = 3 << 14;
/// SSTables of a shard from which writes are refused, so that the manifest has room for the flushes that are left.
pub const SSTABLES_REFUSES: usize = 1 << 19;
/// SSTables after which a plan takes no further table, if a merge is due: enough to fill a change of the manifest.
pub const PLAN_SSTABLES: usize = 8 * EDIT_SSTABLES_MAX;
/// Input up to which a merge shares its change of the manifest with those of other tables.
pub const SMALL_MERGE_BYTES: u64 = 4 << 20;
/// SSTables that such a change removes, or one for dropped data. Each of them holds its descriptors meanwhile.
pub const EDIT_SSTABLES_MAX: usize = 128;

/// Bytes that a merge reads between two waits for `storage.compaction_rate`, and the longest sleep, which a stop must wait for.
pub const COMPACTION_RATE_STEP_BYTES: u64 = 128 << 10;
pub const COMPACTION_SLEEP_MAX: Duration = Duration::from_millis(50);
/// Most SSTables over one token with the default scaling, which bounds the work of a read. Beyond this number some are
/// merged earlier than their levels require.
pub const OVERLAP_MAX_DEFAULT: usize = 12;
/// Density of a table's densest SSTable from which that bound grows. One shard with a few GB of the table stays below it.
pub const OVERLAP_GROWS_FROM: u64 = 16 << 30;
/// Fewest partitions of an SSTable whose first and last token say how dense it is. The error is then about a quarter.
pub const SPAN_PARTITIONS_MIN: u64 = 16;
/// The bound on overlapping SSTables with scalings that favour writes, and with windows.
pub const OVERLAP_MAX: usize = 28;
/// Disk space that all merges together may take beside their inputs: this number of bytes and this fraction (1/10) of
/// the data.
pub const MERGE_EXTRA_BYTES: u64 = 1 << 30;
pub const MERGE_EXTRA_SHARE: u64 = 10;
/// Size at which a piece of a merge ends. Bounds the work that a stop loses and the data that is on disk twice.
pub const MERGE_PIECE_BYTES: u64 = 256 << 20;
/// Size from which a piece ends with its slot, so that a large node sends and deletes most ring partitions as whole files.
/// A smaller piece would count against `MEDIUM_SSTABLES_MAX`, and be merged again.
pub const SLOT_PIECE_BYTES: u64 = MEDIUM_SSTABLE_FACTOR * SMALL_SSTABLE_BYTES;
/// The token range has 2^8 equal slots, at whose boundaries the pieces of merges end. So a ring partition can be sent
/// or deleted as whole files.
pub const TOKEN_SLOT_BITS: u32 = 8;

/// Number of SSTables over one token from which acknowledgements are delayed, the longer the more there are. Merges
/// that keep up leave fewer.
pub const OVERLAP_SLOWS: usize = 32;
/// Number of SSTables over one token from which writes are refused until merges have caught up.
pub const OVERLAP_REFUSES: usize = 64;
/// The same for tables that write little, whose writes are not delayed. They cause few flushes by themselves.
pub(crate) const OVERLAP_REFUSES_LIGHT: usize = 2 * OVERLAP_REFUSES;
/// A table writes little if a second of its writes takes at most this part (1/64) of the memtable at which a shard flushes.
pub(crate) const LIGHT_TABLE_SHARE: usize = 64;
/// Such tables may exceed the bounds of memory by this part (1/4) of that memtable, which lasts them 16 s.
pub(crate) const LIGHT_SPARE_SHARE: usize = 4;
/// Part (1/16) of the commit log that is kept for them.
pub(crate) const LIGHT_LOG_SHARE: u64 = 16;
/// Longest delay of an acknowledgement, just below `OVERLAP_REFUSES`. Far below the deadline of a request.
pub const ACK_DELAY_MAX: Duration = Duration::from_millis(200);

/// Memory for blocks, indexes and filters of SSTables, for all shards together. Other blocks are decompressed from the
/// page cache.
pub const CACHE_DEFAULT: u64 = 256 << 20;

/// Default share of the disk that is kept free of values.
pub const RESERVE_PERCENT_DEFAULT: u8 = 5;
pub const RESERVE_PERCENT_MAX: u8 = 50;
/// Least size of the reserve, in log segments: two that are being written, and room for the SSTables that replace them.
pub const RESERVE_SEGMENTS_MIN: u64 = 4;
/// The reserve is at most this fraction (1/4) of the disk, so that a small disk takes values at all.
pub const RESERVE_SHARE_MAX: u64 = 4;
/// Fraction (1/16) of the reserve after which the free disk space is measured again, so that fast writers cannot use up
/// the reserve unnoticed.
pub const SPACE_LOOKS_PER_RESERVE: u64 = 16;
/// Lower bound for the size limit of an SSTable on a small disk.
pub const TABLE_BYTES_MIN: u64 = 32 << 10;
/// Interval at which a shard flushes while disk space is scarce, so that its deletes can take effect in merges.
pub const SCARCE_FLUSH_EVERY: Duration = Duration::from_secs(2);
/// Shortest and longest wait before a shard checks whether all values of an SSTable have expired.
pub const EXPIRY_WAKE_MIN: Duration = Duration::from_secs(10);
pub const EXPIRY_WAKE_MAX: Duration = Duration::from_mins(10);
/// Keys by which a merge estimates how much of an SSTable this node gave up, or how much may be purged.
pub const MERGE_SAMPLES: u64 = 64;
/// Least share (1/20) of these keys that was given up, if the SSTable is rewritten for that alone. A cluster of 20 nodes
/// gives that much to one that joins.
pub const CLEAN_UP_SHARE: usize = 20;
/// Least share (1/5) of sealed tombstones among the rows of a merge that is run for them alone: Cassandra's
/// `tombstone_threshold`.
pub const PURGE_SHARE: u64 = 5;
/// Lead over the purge horizon from which a timestamp is taken for one in another unit: more than any usual grace.
pub const PURGE_FAR_AHEAD: Duration = Duration::from_secs(365 * 24 * 3_600);
/// A merge reads a wide partition in pieces of this size from each input. It holds two pieces of each, and small rows
/// take some ten times their encoded size in memory: 40 MiB with `MERGE_INPUTS_MAX` inputs.
pub const MERGE_READ_BYTES: usize = 64 << 10;
/// Bytes that a merge writes between two checks of the free disk space.
pub const MERGE_SPACE_CHECK_BYTES: u64 = 8 << 20;

/// Mailbox of a shard. A message may have many writes.
pub const SHARD_MAILBOX: usize = 1_024;
pub const COMMITLOG_MAILBOX: usize = 1_024;
/// Reads that a reader may have in hand and still take a search for a lost write. Clients' reads come first.
pub const LOSS_READS_BESIDE: usize = 4;
/// Searches for lost writes that read SSTables, in one shard. A search costs about a fifth of a put's CPU, so that clients
/// which overwrite cold data as fast as they can would notice it.
pub const LOSS_READS_PER_SECOND: u32 = 500;
/// Searches that a shard which had none for a while may begin at once.
pub const LOSS_READS_BURST: u32 = 5_000;
/// Overwrites with a client's timestamp and no context that a shard checks in a second for each table. They are the
/// ordinary work of CQL drivers, and a check costs about as much as a put.
pub const LOSS_BLIND_CHECKS_PER_SECOND: u32 = 50;
/// Such checks that a shard which had none for a while may make at once.
pub const LOSS_BLIND_CHECKS_BURST: u32 = 1_000;
/// Reports of a shard's findings, each of which wakes a thread, and the time for which a quiet shard saves them up.
pub const LOSS_REPORTS_PER_SECOND: u64 = 5;
pub const LOSS_REPORTS_BURST: Duration = Duration::from_secs(10);

/// Fewest threads, by default, for reads that wait for the device.
pub const READERS: usize = 4;
/// Reader threads for each request thread. A disk of 1 ms then gives a core up to 16,000 cold reads a second.
pub const READERS_PER_THREAD: usize = 16;
/// Share (1/8) of the readers that linear searches may take, because these need a core and no disk.
pub const LINEAR_READERS_SHARE: usize = 8;
/// Shards for each thread of flushes, and for each of merges, by default.
pub const SHARDS_PER_WORKER: usize = 4;
/// Most threads of one kind.
pub const POOL_THREADS_MAX: usize = 256;
pub const WORKER_MAILBOX: usize = 2 * SHARDS_MAX as usize;
pub const IDENTITY_MAILBOX: usize = 256;

/// Most SSTables in a manifest, so that it fits a state file. Writes are refused long before (`SSTABLES_REFUSES`).
pub const MANIFEST_TABLES_MAX: usize = 700_000;
/// Most damaged ranges in a manifest. A start that finds more is refused, because the disk is at its end.
pub const MANIFEST_DAMAGED_MAX: usize = 1 << 12;
/// Most ring partitions with fences in a manifest.
pub const MANIFEST_FENCES_MAX: usize = 1 << 16;

/// Most bytes of a table's name in a snapshot: keyspace and table, each perhaps with its id.
pub const SNAPSHOT_TABLE_BYTES_MAX: usize = 512;
/// Default lifetime of the snapshot of a dropped or truncated table: long enough for a mistake of the night to be noticed.
pub const AUTO_SNAPSHOT_DEFAULT: Duration = Duration::from_secs(24 * 3_600);

const _: () = assert!(MEMTABLE_HEAP_MIN < MEMTABLE_HEAP_DEFAULT);
const _: () = assert!(COMMITLOG_SEGMENTS_MIN * COMMITLOG_SEGMENT_DEFAULT < COMMITLOG_TOTAL_DEFAULT);
const _: () = assert!((1 << SHARD_BITS) >= SHARDS_MAX as usize);
const _: () = assert!(LEASE_CHECK.as_millis() * 2 < kula_clock::limits::LEASE_RENEW_BELOW.as_millis());

/// Most leaves of the hash trees of all shards together. A leaf takes up to 80 bytes of memory, so that is 60 MiB.
pub const TREE_LEAVES_MAX: usize = 3 << 18;
/// Bytes before compression from which merges keep an SSTable apart from those of other seal rounds. Reading a smaller one
/// again costs a round less than a further file costs the clients.
pub const KEPT_APART_BYTES_MIN: u64 = 64 << 10;
/// Share (1/10) of a table in SSTables without epochs, from which a round uses the ordinary hash trees.
pub const WITHOUT_EPOCHS_SHARE: u64 = 10;
/// Size of the data under one leaf, as it is in memory. A write costs a read of that much at the next comparison.
pub const TREE_LEAF_BYTES_MIN: usize = 64 << 10;
/// Size up to which leaves grow on a node with so much data that it has `TREE_LEAVES_MAX`.
pub const TREE_LEAF_BYTES_MAX: usize = 64 << 20;
/// Most partitions that one read hashes: some milliseconds of a reader's thread.
pub const HASHED_PARTITIONS_MAX: usize = 4_096;
/// Most leaves that one request adds up. Keeps the shard's thread busy for some 50 µs.
pub const TREE_STEP_LEAVES_MAX: usize = 4_096;
/// Most reads of marked ranges at a time in a shard: more than repair makes. A further one takes the place of the oldest.
pub const TREE_CLAIMS_MAX: usize = 128;
/// Most tokens that may be written in a range while it is read. Past it the leaves of that read are not kept.
pub const TREE_CLAIM_WRITES_MAX: usize = 4_096;
/// Hash trees are stored only if they take at most this part (1/100) of the shard's SSTables.
pub const TREE_FILE_SHARE: u64 = 100;
/// Every block is read once in this time, so that damage is found while other owners still have the data.
pub const SCRUB_EVERY: Duration = Duration::from_secs(14 * 24 * 60 * 60);

/// Interval at which a shard looks for SSTables to survey.
pub const SURVEY_EVERY: Duration = Duration::from_secs(2);
/// Uncompressed size below which an SSTable is left to ordinary merges, because its files take whole pages anyway.
pub const SURVEY_BYTES_MIN: u64 = 64 << 10;
/// Rows drawn from an SSTable. The standard error of its dead share is then at most 6 points.
pub const SURVEY_DRAWS: u64 = 64;
/// SSTables of one job, so that merges do not wait long for the thread.
pub const SURVEY_FILES_MAX: usize = 16;
/// Bytes that a shard reads in a second to repeat surveys, and the least that one lookup counts for.
pub const SURVEY_BYTES_PER_SECOND: u64 = 512 << 10;
pub const SURVEY_READ_BYTES_MIN: u64 = 4 << 10;
/// Time after which a quiet shard flushes, because a tombstone in a memtable frees no disk.
pub const QUIET_FLUSH_AFTER: Duration = Duration::from_secs(600);
/// Dead share from which an SSTable is rewritten: a half, less the error of the sample.
pub const RECLAIM_DEAD_PERCENT: u64 = 45;
/// Bytes of another SSTable that such a merge rewrites for each byte that this SSTable frees.
pub const RECLAIM_REWRITE_RATIO: u64 = 4;
/// Size of a row or partition in one memtable or SSTable from which it is remembered.
pub const SIZE_NOTED_FROM: u64 = 1 << 20;
/// Rows and partitions in a sum of sizes.
pub const SIZES_MAX: usize = 1_024;
/// Sizes from which a status names a row or a partition. Reads of such a row take tens of milliseconds.
pub const LARGE_ROW_BYTES: u64 = 16 << 20;
pub const LARGE_PARTITION_BYTES: u64 = 100 << 20;
/// Time for which the measured size of a nearly full row holds. A measurement reads the row on the shard's thread.
pub const ROW_MEASURED_FOR: Duration = Duration::from_secs(60);
/// Measurements of such rows that may follow each other at once. One more is allowed with each `SURVEY_EVERY`.
pub const ROW_MEASUREMENTS_MAX: u32 = 2;

/// Memory of a shard's candidates up to which searches for vectors run side by side: 4,096 keys of about 200 bytes.
pub const CANDIDATES_BYTES_TOGETHER: usize = 1 << 20;
/// Memory for the terms of the segments that one build has open, for all indexes of the SSTable together.
pub const INDEX_BUILD_BYTES: usize = 16 << 20;

/// Size from which a block of terms ends. A search for one term reads one block of each segment.
pub const INDEX_BLOCK_BYTES: usize = 16 << 10;

/// Bytes of terms in a view's block for each byte of its separator, which stays in memory and may hold a whole partition key.
pub const VIEW_BLOCK_PER_SEPARATOR: usize = 64;

/// Size from which a block of vectors ends. It stays in the processor's cache from its read to its last score.
pub const VECTOR_BLOCK_BYTES: usize = 128 << 10;

/// Bytes between two wanted vectors up to which one read takes both. Reading so many costs as much as another call.
pub const VECTOR_GAP_BYTES: usize = 4 << 10;

/// Size from which a segment of vectors with codes ends. Its codes are one block of the cache, about 170 KiB.
pub const CODED_SEGMENT_BYTES: usize = 4 << 20;

/// The same in vectors, because the code of a short vector is not much smaller than the vector.
pub const CODED_SEGMENT_VECTORS: usize = 8_192;

/// Periods of `SURVEY_EVERY` after which a failed build of an index is tried again, such as one on a full disk.
pub const INDEX_RETRY_TICKS: u32 = 5;

/// The same for an SSTable with a damaged block, which usually lasts until a repair replaces the SSTable.
pub const INDEX_DAMAGE_RETRY_TICKS: u32 = 150;

/// Terms from which a run of a memtable's index is sorted and closed. A search reads all of the open run, and bisects each other.
pub const INDEX_RUN_POSTINGS: usize = 2_048;

/// The sample of a page of n candidates has `CHECKED_AT_LEAST + n / CHECKED_ONE_IN`. If any is stale, the shard checks all n.
pub const CHECKED_AT_LEAST: usize = 3;
pub const CHECKED_ONE_IN: usize = 32;

/// Candidates up to which the shard's own thread compares them, if their rows are in memory.
pub const CHECKED_INLINE_MAX: usize = 48;

/// Bytes of rows from which a step compares no more candidates.
pub const CHECKED_BYTES_MAX: usize = 4 << 20;

/// Pages that one search checks. It then answers with stale candidates, and the next search goes on where it ended.
pub const SEARCH_ROUNDS_MAX: u32 = 64;

/// Memory for the stale index entries of one table in one shard. Each takes two bytes at most, and a bit where they are dense.
pub const STALE_BYTES_MAX: usize = 4 << 20;

/// Terms of a view that the delete of a partition marks as stale, on the shard's thread. Searches find the others.
pub const DELETED_TERMS_MAX: usize = 32_768;

/// Conditions on collections for which a table's stale entries are remembered.
pub const STALE_SCOPES_MAX: usize = 32;

/// Readers that take searches for vectors. The others stay free for reads of single partitions.
pub const VECTOR_READERS: usize = READERS / 2;

/// Time for which the change log keeps a write: a weekend and a day.
pub const CHANGES_KEEP_DEFAULT: Duration = Duration::from_secs(72 * 3600);
pub const CHANGES_TOTAL_DEFAULT: u64 = 16 << 30;
/// The change log takes at most one in this many bytes of the disk.
pub const CHANGES_SHARE_MAX: u64 = 10;
/// A segment of the change log takes writes for one in this many parts of their lifetime, which they exceed by no more.
pub const CHANGES_SEGMENTS_BY_AGE: u32 = 8;
/// Mutations in one record of the change log, unless one alone is larger. A reader gets whole records.
pub const CHANGE_RECORD_BYTES: usize = 128 << 10;
/// Mutations that the commit log gathers for the change log. Each such batch costs a sync.
pub const CHANGE_BATCH_BYTES: usize = 2 << 20;
/// Mutations that wait for the change log's thread. Past it the change log starts anew, because writes never wait for it.
pub const CHANGE_QUEUE_BYTES_MAX: usize = 128 << 20;
/// Records that one read of the change log looks at, so that a reader of a quiet table holds up no other.
pub const CHANGE_SCAN_BYTES_MAX: usize = 4 << 20;
/// Pause between two checks of the change log's age and size.
pub const CHANGE_TRIM_EVERY: Duration = Duration::from_secs(1);
/// Reads that wait for the change log. Each reader has one at most.
pub const CHANGE_LOG_MAILBOX: usize = 1_024;
/// The most readers that may wait for a write. Each idle feed of the cluster counts as one.
pub const CHANGE_WATCHES_MAX: usize = 4_096;
/// The margin by which `ChangesFrom::Since` begins early: the longest deadline of a write, plus an allowance for clock skew.
pub const CHANGES_SINCE_MARGIN: Duration = Duration::from_millis(kula_types::limits::DEADLINE_MS_MAX + 5_000);
/// Bulk changes of one table and batch that stay in the change log itself, because a pointer would save little.
pub const CHANGE_BULK_INLINE_BYTES: usize = 256;
/// Bulk changes may take one in this many bytes of the change log's bound in addition, if clients' writes have filled it.
pub const CHANGE_BULK_SHARE: u64 = 8;
/// Bulk changes beyond their bound that are kept for running readers. A restore has less in flight when it is told to wait.
pub const CHANGE_BULK_OVERDRAFT_BYTES: u64 = 64 << 20;
/// Mutations that wait for the change log's thread, from which on a restore waits too.
pub const CHANGE_QUEUE_BYTES_OF_RESTORE: usize = 8 << 20;
/// Time for which an open feed that takes no further page holds up a restore. A slow consumer needs minutes for a page.
pub const CHANGE_FEED_PATIENCE: Duration = Duration::from_secs(600);
/// The same for the archive, and for a feed whose stream has closed. A reader that reconnects needs less.
pub const CHANGE_READER_PATIENCE: Duration = Duration::from_secs(30);
/// Rows of a page that is read to compare a copy with a shard's data.
pub const COMPARED_ROWS: std::ops::RangeInclusive<usize> = 16..=1_024;
/// Such pages of one source. Only a copy of a wide range's tombstone needs more, and the rest of it is then logged.
pub const COMPARED_PAGES_MAX: usize = 128;

/// Tables that the log line of a flush names. It counts the others.
pub const FLUSHED_NAMES_MAX: usize = 8;
