//! Bounds of the SSTable format, each with its reason. `docs/format/sstable.md` names those a reader must enforce.

/// Target size of a data block, uncompressed. A get unpacks a whole block, so larger ones cost more CPU; smaller ones
/// compress less and take more index.
pub const BLOCK_BYTES_DEFAULT: usize = 4 << 10;
/// Target size of a block with zstd, which makes tables of codes for each block: with blocks of 4 KiB a merge takes 1.4
/// times as long, and its result is a tenth larger.
pub const BLOCK_BYTES_ZSTD: usize = 16 << 10;
/// Size below which a row counts as small, and its block is dense. The layout of a larger one is a small share of it.
pub const DENSE_ROW_BYTES_MAX: usize = 768;
/// Plain bytes of a dense block with LZ4, as a multiple of the target. It takes about the room of another block on disk.
pub const DENSE_BLOCK_FACTOR: usize = 3;

/// Bytes of LZ4 that may be stored narrow. Fewer do not repay their alphabet, and more would need a buffer that the node's
/// memory does not count.
pub const NARROW_BYTES: std::ops::Range<usize> = 512..LARGE_BLOCK_BYTES;
/// A block is stored narrow only if that saves this share (1/8) of it, because each read pays for another pass.
pub const NARROW_GAIN_SHARE: usize = 8;
/// An alphabet is chosen from so many bytes of one block in so many, because the choice takes four passes and a sort.
pub const NARROW_SAMPLE_BYTES: usize = 16 << 10;
pub const NARROW_BLOCKS_PER_SAMPLE: usize = 64;

/// Slots that a table's statistics list. A table with more is never skipped for a newer row.
pub const SLOTS_MAX: usize = 1_024;

/// The smallest target that a writer accepts. Tests use it to get many blocks from little data.
pub const BLOCK_BYTES_MIN: usize = 64;
/// The largest target that a writer accepts. With larger blocks a point read would mostly read other rows.
pub const BLOCK_BYTES_MAX: usize = 1 << 20;
/// Uncompressed size that a frame may declare; checked before memory is allocated. The largest value fits into one
/// frame with its keys and framing. Longer blocks take several frames.
pub const FRAME_PLAIN_BYTES_MAX: usize = 16 << 20;
/// Highest compression ratio that a frame may declare. LZ4 cannot exceed 255; what zstd packs tighter is stored as LZ4.
pub const FRAME_RATIO_MAX: usize = 256;
/// A frame is stored compressed only if that saves at least this share (1/16) of it, because each read pays for the
/// decompression.
pub const COMPRESSION_GAIN_SHARE: usize = 16;
/// Entries of an index block, each for one data block. `Summary.db` has one entry for each index block and is held in
/// memory: about ten bytes for 2 MiB of data.
pub const INDEX_BLOCK_ENTRIES: usize = 128;
/// An index block ends earlier at this size. Separators inside a partition may be as long as keys.
pub const INDEX_BLOCK_BYTES_MAX: usize = 64 << 10;
/// Entries from one restart of an index block to the next, which a search reads one by one. With 16 this took half of
/// the time that a point read spends in the index. Four cost 0.01 % of the data in size.
pub const INDEX_RESTART_ENTRIES: usize = 4;
/// Partition keys in one part of a filter. Bounds the memory of the builder to about 10 MB.
pub const FILTER_PART_KEYS: usize = 1 << 18;
/// Bytes of a filter that are cached together if the filter has no room in memory. A key's three bytes lie within 12 KiB.
/// A filter of one page always stays in memory.
pub const FILTER_PAGE_BYTES: usize = 4 << 10;
/// Largest size of a `Statistics.db`: four keys of 64 KiB and the other fields.
pub const STATISTICS_BYTES_MAX: u64 = 512 << 10;
/// Bytes of one read of a file that is read from its beginning to its end.
pub const READ_BYTES: usize = 1 << 20;
/// A device that cannot read a byte cannot read the whole sector. This is the largest size of sectors, and that of a page
/// of the page cache.
pub const SECTOR_BYTES: usize = 4 << 10;
/// Bytes of the first read of a scan, which doubles with each read up to the second number: as much as a disk delivers
/// in the time that one read takes anyway.
pub const READ_AHEAD_BYTES_MIN: u64 = 16 << 10;
pub const READ_AHEAD_BYTES_MAX: u64 = 256 << 10;
/// Most bytes whose checksums are computed in search of the next block after a damaged one, and that the disk is asked for
/// in vain. Only a forged file has so many places that look like a block.
pub const SEARCH_BYTES_MAX: u64 = 1 << 30;
/// Level of zstd. Higher levels save some percent of the disk and take twice the time of a merge.
pub const ZSTD_LEVEL: i32 = 1;
/// Settings for blocks of 16 KiB. The hash table (4 bytes for each of 2^12 entries) fits the processor's first cache, and
/// matches below six bytes are not worth their time. Together they cost 2 to 3 % of the size of texts, and save a sixth of
/// the time to pack them.
pub const ZSTD_HASH_LOG: u32 = 12;
pub const ZSTD_MATCH_BYTES_MIN: u32 = 6;
/// Data bytes collected for one write: about twenty blocks in a system call.
pub const WRITE_BUFFER_BYTES: usize = 256 << 10;
/// A table is synced each time that so much of it was written. One sync of all of it would keep the disk busy for as long as
/// that takes, and the commit log, whose syncs clients wait for, would stand behind it.
pub const SYNC_BYTES: u64 = 4 << 20;
/// Largest encoded row or partition header. With its keys it fits the 32-bit lengths of a block.
pub const ENTRY_BYTES_MAX: usize = 1 << 30;
/// Unpacked size above which a block counts in the node's memory, and is never read on a request thread. A smaller one
/// takes less than a millisecond, and each thread reads one at a time.
pub const LARGE_BLOCK_BYTES: usize = 1 << 20;

/// The largest block that a request thread asks the device for. It bounds the memory of the reads in one io_uring to 16 MiB.
pub const FETCHED_BYTES_MAX: u64 = 64 << 10;
/// Blocks that one read fetches from one SSTable. Its page begins again after each, so a longer one goes on without fetches.
pub const FETCHES_PER_SSTABLE: usize = 3;
/// Clients' reads cache single partitions once the SSTables have so many times the bytes of the cache.
pub const PARTITIONS_CACHED_FROM: usize = 2;
/// The largest block of which they do so. A larger one may have a large row, of which the cache keeps an outline.
pub const PARTED_BLOCK_BYTES_MAX: usize = 16 << 10;

const _: () = assert!(kula_types::limits::MUTATION_BYTES_MAX <= FRAME_PLAIN_BYTES_MAX);
const _: () = assert!(BLOCK_BYTES_DEFAULT >= BLOCK_BYTES_MIN && BLOCK_BYTES_DEFAULT <= BLOCK_BYTES_MAX);
const _: () = assert!(BLOCK_BYTES_ZSTD >= BLOCK_BYTES_MIN && BLOCK_BYTES_ZSTD <= BLOCK_BYTES_MAX);
const _: () = assert!(BLOCK_BYTES_MAX <= FRAME_PLAIN_BYTES_MAX && INDEX_BLOCK_BYTES_MAX <= FRAME_PLAIN_BYTES_MAX);
const _: () = assert!(STATISTICS_BYTES_MAX > 5 * kula_types::limits::KEY_BYTES_MAX as u64);
const _: () = assert!(ENTRY_BYTES_MAX <= u32::MAX as usize / 2);
