//! Bounds of a coordinator, each with its reason.

use std::time::Duration;

/// Open client requests of a coordinator. Further ones are answered `Overloaded`, and nothing is sent. At 100,000
/// requests a second, 8,192 open requests mean that the replicas have already stalled for 80 ms.
pub const IN_FLIGHT_MAX: usize = 8_192;
/// Large reads that wait for memory at one coordinator. More would not get their turn within a timeout, so they try once and get the refusal.
pub const LINE_MAX: usize = 256;
/// Keys of buckets whose last dot of this epoch a coordinator remembers: up to 4 MiB. A write to a forgotten key adds an
/// interval to its context, until a watermark covers it.
pub const REMEMBERED_KEYS: usize = 7 << 15;
/// Interval at which a waiting write looks for a new lease of the clock.
pub const LEASE_LOOK: Duration = Duration::from_millis(50);
/// A coordinator draws a new actor id when fewer sequences than this are left: more than one request can use.
pub const SEQUENCES_SPARE: u64 = 1 << 20;
/// First wait before a retry where two nodes know different rings or schemas, because one of them is fetching the newer
/// one. Doubled up to `RETRY_DOUBLINGS` times, plus up to a half at random, so that requests do not all come back at
/// once. Also the shortest interval at which a node is asked for its ring or its schema.
pub const RING_RETRY: Duration = Duration::from_millis(20);
pub const RETRY_DOUBLINGS: u32 = 4;
/// Answered writes of a coordinator that some owner has not acknowledged yet. They take no room from clients. At 5,000
/// writes a second on two coordinators, a paused node leaves 12,500 on each before its link is cut. Past the bound the
/// oldest become hints at once.
pub const STRAGGLERS_MAX: usize = 16_384;
/// Encoded bytes of those answered writes.
pub const STRAGGLERS_BYTES_MAX: usize = 32 << 20;
/// New dates that one write may get: one for each owner that holds something later, and as many again in case that
/// tables are flushed meanwhile.
pub const REDATED_MAX: u32 = 8;
/// Intervals of sealed epochs that a write's context may have. Beyond that the write reads its key and replaces them by one.
pub const SEALED_INTERVALS_MAX: usize = 4;
/// Wait before a hint is sent again to a hand-off that was busy.
pub const HINT_RETRY: Duration = Duration::from_millis(100);
/// Time after a request's deadline in which its hints are still sent again. Afterwards they are lost, and hand-off
/// counts them.
pub const HINT_TIMEOUT: Duration = Duration::from_secs(2);
/// Bytes of mutations in one message to hand-off, or one larger mutation. Hand-off accepts or refuses a message as a
/// whole.
pub const HINT_BATCH_BYTES: usize = 1 << 20;
/// Answers for which a buffer keeps its memory between batches: more than a usual group commit brings.
pub const SPARE_ANSWERS_MAX: usize = 512;
/// Requests that must be likely to come before an unused timer fires, or it is cancelled. The margin covers uneven arrivals.
pub const TIMER_SHARERS_MIN: u32 = 8;
/// Wait before the first hedge, while no latencies are known.
pub const HEDGE_FIRST: Duration = Duration::from_millis(20);
/// Bounds of the wait before a hedge. A shorter wait would hedge reads whose answers are on their way; a longer one
/// would be felt by clients.
pub const HEDGE_MIN: Duration = Duration::from_millis(2);
pub const HEDGE_MAX: Duration = Duration::from_millis(200);
/// Time within which answers count as one batch, and lower that wait once.
pub const HEDGE_STEPS_APART: Duration = Duration::from_micros(100);
/// Hedges for each 100 reads, by default: load that a busy cluster can still bear.
pub const RETRY_BUDGET_PERCENT_DEFAULT: u8 = 10;
/// Reads whose unspent budget is saved, by default 200 hedges. That is twice the number of reads under way to one node
/// when it stops answering, at 5,000 reads a second and `HEDGE_FIRST`.
pub const READS_SAVED_MAX: u32 = 2_000;
/// A read that has waited this long, or a quarter of its time, hedges without budget. So a node that hangs makes reads
/// slower for a moment and fails none.
pub const HEDGE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for which an owner's measured latency is trusted. Then one read measures it again.
pub const SPEED_BELIEVED: Duration = Duration::from_secs(10);
/// Hedge delays for which a near owner must lag before data comes from a farther one. Hedges cover shorter pauses.
pub(crate) const LAG_DELAYS: u32 = 2;
/// Answers of the own rack, each slower than `HEDGE_MIN`, after which one read measures another rack.
pub(crate) const OTHER_RACK_ONE_IN: u32 = 256;
/// Nodes whose latency is remembered: as many as there are peers.
pub const SPEEDS_MAX: usize = kula_transport::limits::PEERS_MAX;
/// Bytes of siblings in one answer; two siblings are always shown, however large. Bounds what a client must hold at
/// once.
pub const SHOWN_BYTES_MAX: usize = 2 * kula_types::limits::VALUE_BYTES_MAX;
/// Siblings named in one request to an owner.
pub const NAMED_MAX: usize = 1_024;
/// Bytes of rows in one answer, or one larger row. Bounds what a client must hold at once.
pub const ROWS_ANSWER_BYTES_MAX: usize = 8 << 20;
/// Bytes of range tombstones from which an answer with `Tombstones::OfRanges` takes none of further pages.
pub(crate) const ANSWER_RANGES_BYTES: usize = 256 << 10;
/// Rows, deleted ones included, and bytes that a read asks an owner for at once. A replica serves no more.
pub const ROWS_PAGE_MAX: usize = 10_000;
pub const ROWS_PAGE_BYTES_MAX: usize = 1 << 20;
/// Wanted rows from which the first request asks for a snapshot. A smaller page that comes too short is cheap to read again.
pub(crate) const SNAPSHOT_ROWS_MIN: usize = 1_000;
/// Time after which a write that one replica has is taken to be at the others, unless they have missed it.
pub(crate) const WRITE_SPREADS_WITHIN: Duration = Duration::from_secs(1);
/// Times that a read begins again because a replica of its snapshot has failed.
pub(crate) const SNAPSHOT_LOSSES_MAX: u32 = 2;
/// Bytes of the bounds of the slices that one request to a replica names.
pub(crate) const SLICES_BYTES_MAX: usize = 1 << 20;
/// Time before the oldest difference from which a read of some columns fetches the others. Writes that are under way during
/// that second read then need no third.
pub(crate) const REPAIRED_BEFORE: Duration = Duration::from_millis(20);
/// Wait for the repair of narrowed rows. No other replica can take it in a slow one's place, so the read then begins again.
pub(crate) const NARROWED_REPAIR_TIMEOUT: Duration = Duration::from_millis(200);
/// Entries of one page of a scan.
pub const SCAN_ENTRIES_MAX: usize = 1_000;
/// Bytes of values in one page of a scan, or one larger entry. Bounds what a client must hold at once.
pub const SCAN_ANSWER_BYTES_MAX: usize = 8 << 20;
/// Approximate bytes of one dot in the text of a context. The contexts in a page count towards its size.
pub const CONTEXT_DOT_BYTES: usize = 4;
/// Open scans of a coordinator. Each may hold a page and R answers. Further ones wait.
pub const SCANS_MAX: usize = 8;
/// Scans that wait for their turn, so that clients which ask at the same moment are all served. Further ones are refused.
pub(crate) const SCANS_QUEUED_MAX: usize = 256;
/// Bytes of one copy of the rows that a scan expects in a window, and the most that it asks one node for.
pub const SCAN_BYTES_MAX: usize = 1 << 20;
/// Partitions in one request of a scan, deleted ones included. A storage shard reads no more.
pub const SCAN_PARTITIONS_MAX: usize = 1_024;
/// Runs of a window that are asked for one by one. Bounds the open requests.
pub const SCAN_RUNS_MAX: usize = 16;
/// The factor by which a request to a node that has failed may grow, in runs, with each answer. After six answers it
/// can span the largest ring again.
pub(crate) const SCAN_RUNS_GROWTH: usize = 8;
/// The number of partitions that suffices to estimate a table's density to within about a fifth.
pub(crate) const SCAN_SAMPLE_MIN: usize = 32;
/// Bytes for each wanted row in a request that may be in vain. Without it, ten rows could cost ten large partitions of later runs.
pub(crate) const SCAN_PROBE_ROW_BYTES: usize = 8 << 10;
/// Bytes of rows in memory that a scan may read in vain to save one request: a few small rows.
pub(crate) const SCAN_REQUEST_BYTES: usize = 2 << 10;
/// Pairs of a replication and a level whose layout a coordinator keeps, at up to about 150 bytes for each run.
pub(crate) const SCAN_LAYOUTS_MAX: usize = 16;
/// Wait for an owner's page of a scan before another owner is asked as well. Pages take longer than reads, so the
/// latencies of reads say nothing about them.
pub const SCAN_HEDGE_AFTER: Duration = Duration::from_millis(200);
/// The same for a search for vectors, which reads all of them and is slow on every owner.
pub const RANKED_HEDGE_AFTER: Duration = Duration::from_secs(2);
/// Time for which a write that can no longer succeed waits for further refusals, to say `applied: no` for certain. A
/// healthy owner refuses within a few milliseconds.
pub const REFUSAL_LINGER: Duration = Duration::from_millis(50);
/// Time for which a write at `ANY` waits for the owners within reach, before it makes a guest for one that is away.
pub const GUEST_AFTER: Duration = Duration::from_millis(500);
/// Longest search for an earlier try of a write that is not repeated before the write. After a longer one, be it that owners
/// are slow or that this process stood still, another try may have been answered. Clients seldom try again sooner.
pub const SEARCH_SLOW: Duration = Duration::from_millis(20);
/// Time after which a write that is sent again is searched for first, for the same reason.
pub const SEARCH_VALID: Duration = Duration::from_millis(500);
/// Different seals of a table that one page of a scan accepts. Nodes differ only until they have fetched each other's schema.
/// A seal that was forgotten is told again.
pub const SCAN_SEALS_MAX: usize = 32;
/// Longest deadline of any request.
pub const DEADLINE_MAX: Duration = Duration::from_millis(kula_types::limits::DEADLINE_MS_MAX);
/// Shortest interval between log lines about keys with many siblings. A counter has all of them.
pub const SIBLING_WARNING_EVERY: Duration = Duration::from_secs(10);

const _: () = assert!(HEDGE_MIN.as_nanos() < HEDGE_FIRST.as_nanos() && HEDGE_FIRST.as_nanos() < HEDGE_MAX.as_nanos());
const _: () = assert!(kula_types::limits::MUTATION_BYTES_MAX <= STRAGGLERS_BYTES_MAX);

/// Longest time for which the answer to a table's first write at `ANY` waits until the members know of such writes.
pub(crate) const ANNOUNCEMENT_WAIT_MAX: Duration = Duration::from_secs(1);
