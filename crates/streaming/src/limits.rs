//! Bounds of streaming, each with its reason.

use kula_types::limits::{KEY_BYTES_MAX, MUTATION_BYTES_MAX, VALUE_BYTES_MAX};
use std::time::Duration;

/// Partitions that a node fetches at the same time. Small partitions overlap their round trips and syncs; large ones
/// each keep one page in memory.
pub const FETCHES_MAX: usize = 8;
/// Factor on `FETCHES_MAX` for another data centre, because even an empty partition costs a round trip for each keyspace.
pub const DISTANT_FETCHES_FACTOR: usize = 4;
/// Pages that a node reads for others at the same time: those of two receivers. Further requests are answered `NotYet`.
pub const SERVED_MAX: usize = 2 * FETCHES_MAX;
/// Memory of the partitions in one page, not counting the last. A client's request waits behind a page in a shard, so a
/// page is only some milliseconds of work.
pub const PAGE_BYTES: usize = 128 << 10;
/// The same for a receiver in another data centre, which stores such a page in portions of `PAGE_BYTES`. The pages under way
/// then fill 100 ms at 160 MB/s.
pub const DISTANT_PAGE_BYTES: usize = 512 << 10;
/// While the pacer limits the rate, a portion has the bytes of this time, and at least so many: each one costs a sync.
pub(crate) const PORTION_SPAN: Duration = Duration::from_millis(4);
pub(crate) const PORTION_BYTES_MIN: usize = PAGE_BYTES / 4;
/// Longest time between the starts of two partitions meanwhile. Otherwise each wave makes the sources read all first pages at once.
pub(crate) const STARTS_APART_MAX: Duration = Duration::from_millis(10);
/// Reads of shards for one page. With many tables and shards most of them may be empty, and a page must not outlast its deadline.
pub const PAGE_READS_MAX: usize = 512;
/// Bytes of the pages that are stored at the same time on a node that does nothing else.
pub const STORING_BYTES_MAX: usize = FETCHES_MAX * PAGE_BYTES;
/// Time that a page may wait for other work before fewer are stored.
pub const DELAY_MAX: Duration = Duration::from_millis(15);
/// Bounds of the pauses between pages on a node that is busy with other work. At the longest one a gigabyte takes half an hour.
pub const PAUSE_MIN: Duration = Duration::from_millis(2);
pub const PAUSE_MAX: Duration = Duration::from_millis(200);
/// Interval over which the shortest time of a page is remembered. A value is kept for one to two intervals.
pub const SHORTEST_OVER: Duration = Duration::from_secs(20);
/// Interval at which arrivals are made durable. Each store costs syncs.
pub const STORE_EVERY: Duration = Duration::from_millis(200);
/// Bytes that are applied between two checkpoints. After a crash these are fetched again, and the pages under way.
pub const CHECKPOINT_BYTES: u64 = 16 << 20;
/// Size from which a partition is sent in parts. Each part must fit one mutation.
pub const PART_BYTES: usize = 8 << 20;
/// Encoded size at which a page takes no further part. With its last part the page still fits a frame.
pub const PAGE_CUT_BYTES: usize = 4 << 20;
/// Longest time that a page may take. Distant pages thus need a link of 300 kB/s.
pub const FETCH_TIMEOUT: Duration = Duration::from_secs(60);
/// Time without an answer after which a partition begins again at other sources. A link that only flaps costs no progress.
pub const SOURCE_PATIENCE: Duration = Duration::from_secs(10);
/// Wait before a page is asked for again, or applied again.
pub const RETRY: Duration = Duration::from_millis(100);
/// Interval at which one member asks the others for their progress, and the ring may go on.
pub const TICK: Duration = Duration::from_millis(250);
/// Longest wait for a member's progress: four ticks. A member that does not answer in time has no known progress.
pub const PROGRESS_TIMEOUT: Duration = TICK.saturating_mul(4);
/// Messages in the actor's mailbox: answers to the few requests under way, and those of other nodes.
pub const MAILBOX: usize = 1_024;
/// Partitions that may move at the same time, to all new owners together; more where a ring has more than 1,024. The ring changes for each wave of them.
pub const MOVING_MIN: usize = 64;
/// Bytes of the partitions that move to one new owner at the same time, unless one alone is larger.
pub const MOVING_BYTES_MAX: u64 = 64_000_000_000;
/// Bytes of a transfer below which a new owner's partitions count as nearly empty: one page for each of the first wave.
pub const LIGHT_BYTES: u64 = (FETCHES_MAX * PAGE_BYTES) as u64;
/// Time, per member, for which a step waits for the other moving partitions. A step goes to all members, so this keeps
/// its proposer's rate of messages the same in a cluster of any size.
pub const WAVE_WAIT_PER_MEMBER: Duration = Duration::from_millis(50);
/// Time from the commit until the first partitions move: members make links to the new nodes.
pub const MEETS_WITHIN: Duration = Duration::from_millis(500);
/// Time after which partitions that went back, because their new owner was down, may move again. Members may disagree
/// about a node for some seconds.
pub const CALM_AFTER: Duration = Duration::from_secs(4);
/// Time after a strain on the clients during which ring changes and clean-ups are spaced out. The span outlasts all
/// clean-ups of a transfer.
pub const RESTRAINED_FOR: Duration = Duration::from_secs(30);
/// Least time between two steps of the ring meanwhile. A step delays the requests of about 10 ms, which then stay below 1 %.
pub const RESTRAINED_STEP_EVERY: Duration = Duration::from_secs(2);
/// Time between the clean-ups of two members meanwhile, which covers a flush, and the number of such places.
pub const CLEAN_UP_APART: Duration = Duration::from_millis(1_500);
pub const CLEAN_UP_PLACES: u32 = 8;
/// Bounds of the time after which leftovers that are still there get another clean-up. Each one costs a flush.
pub const LEFTOVERS_RETRY_MIN: Duration = Duration::from_secs(1);
pub const LEFTOVERS_RETRY_MAX: Duration = Duration::from_secs(30);
/// Interval at which the progress of a transfer is logged.
pub const LOG_EVERY: Duration = Duration::from_secs(10);

/// Default of `streaming.sstables_from`. Less data moves faster as rows, because a piece costs each shard several syncs.
pub const SSTABLES_FROM_DEFAULT: u64 = 256 << 10;
/// Size from which an SSTable is copied whole, as a multiple of that setting: 4 MiB by default.
pub const WHOLE_FACTOR: u64 = 16;
/// Bytes for each shard below which a table's data is not divided among threads, likewise: 32 MiB by default. Smaller pieces
/// would leave SSTables that compaction merges again.
pub const PIECE_FACTOR: u64 = 128;
/// Bytes for each shard at which a piece ends with its current range. A crash repeats the open pieces, and each cut makes a merge of the SSTables over it.
pub const PIECE_BYTES_MAX: u64 = 2 << 30;
/// Pieces into which one range of a ring partition is cut, whatever size its source claims.
pub const PIECES_OF_RANGE_MAX: u64 = 1 << 10;
/// Runs of SSTables that a piece writes, to keep time windows and sealed data apart. More would pass the bound on a read's SSTables.
pub const RUNS_MAX: usize = 24;
/// SSTables over one token that a shard may have after a piece. The rest below its refusal of writes is left to flushes.
pub const OVERLAP_MAX: usize = kula_storage::limits::OVERLAP_REFUSES - 8;
/// Inputs of a merge whose first bytes are asked for before the merge has reached them.
pub const INPUTS_AHEAD: usize = 8;
/// Fewest threads that run pieces; a node has one for every two request threads. With two, one works while the other waits.
pub const MOVERS_MIN: usize = 2;
/// Pieces that wait for a mover. A transfer and a healing each give it one at a time.
pub const MOVER_MAILBOX: usize = 16;
/// Wait before a piece is repeated that lacked disk space or a source.
pub const PIECE_RETRY: Duration = Duration::from_secs(1);
/// Longest wait for a source's sizes, which need no disk.
pub const SIZES_TIMEOUT: Duration = Duration::from_secs(5);
/// Bounds of one read of another node's SSTable. While the pacer limits the rate, the upper one is `PAGE_BYTES`.
pub const READ_BYTES_MIN: u64 = 16 << 10;
pub const READ_BYTES_MAX: u64 = 512 << 10;
/// Size of such a read in a simulation that wants frames to be cut.
pub(crate) const READ_BYTES_SHORT: u64 = 61;
/// Memory that a piece needs and can use for reading ahead. The upper bound fills 100 ms at 80 MB/s.
pub const READ_AHEAD_BYTES: std::ops::RangeInclusive<usize> = 1 << 20..=8 << 20;
/// Reads that a piece has asked for ahead and that have no answer yet.
pub const READS_UNANSWERED_MAX: usize = 16;
/// Pieces for which a node keeps SSTables readable: those of eight receivers with 16 cores.
pub const OFFERS_MAX: usize = 64;
/// Time after which an unused offer ends, because it holds the disk space of SSTables that compaction has replaced.
pub const OFFER_IDLE: Duration = Duration::from_secs(60);
/// Interval at which a piece tells its sources that it still needs their offers.
pub const OFFER_KEPT_EVERY: Duration = Duration::from_secs(15);

// A part may be a single value, and has the keys of its partition, row and element beside it.
const _: () = assert!(VALUE_BYTES_MAX <= PART_BYTES);
const _: () = assert!(PAGE_CUT_BYTES + PART_BYTES + 4 * KEY_BYTES_MAX <= MUTATION_BYTES_MAX);
