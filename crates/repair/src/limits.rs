//! Bounds of anti-entropy, each with its reason.

use std::time::Duration;

/// Default of `repair.interval`.
pub const INTERVAL_DEFAULT: Duration = Duration::from_secs(600);
/// Default of `repair.seal_every`: as long as an Idempotency-Key is remembered, so that no retry meets a fence.
pub const SEAL_EVERY_DEFAULT: Duration = Duration::from_secs(3_600);
/// Default of `repair.sweep_every`. At 2 TB the sweep reads 0.8 MB/s for each peer that shares the data.
pub const SWEEP_EVERY_DEFAULT: Duration = Duration::from_secs(30 * 24 * 3_600);
/// Intervals' worth of the ring that one pass sweeps at most, so that a sweep which has fallen behind catches up gently.
pub const SWEEP_INTERVALS_MAX: u32 = 2;
/// Intervals of the seal for which passes go on comparing the writes of a held range.
pub const RECENT_ROUNDS: u32 = 2;
/// The part (1/4) of a node's cores that hashing may take.
pub const CORES_SHARE: usize = 4;
/// Bytes on disk after which one read for hashes ends: some 5 ms of a reader's thread for small rows.
pub const HASH_READ_BYTES: usize = 256 << 10;
/// Bytes on disk of the largest partition that is hashed in one read: about a second for small rows.
pub const HASHED_WHOLE_BYTES_MAX: u64 = 32 << 20;
/// Bytes on disk from which a read for hashes counts against that share. A smaller one mostly waits for other threads.
pub const BUSY_READ_BYTES: usize = 16 << 10;
/// Memory of one part of a partition that is read for its digests. Each part reads two blocks again.
pub const WALK_PART_BYTES: usize = 1 << 20;
/// Differing rows of one part up to which each is read whole by itself. More are read with the rows between them.
pub const SINGLE_ROWS_MAX: usize = 32;
/// The time by which a round must be late before the status warns. It matters only with intervals of seconds.
pub const SEAL_LATE_SLACK: Duration = Duration::from_secs(10);
/// The pause between updates of the metrics of held ranges, each of which walks the ring.
pub const SEAL_GAUGES_EVERY: Duration = Duration::from_secs(5);
/// Longest time for which the leader's clock must have run without a jump before a round: enough for NTP to correct a
/// machine that booted with a wrong time.
pub const CLOCK_STEADY_MAX: Duration = Duration::from_secs(900);
/// Default of `repair.budget`, in bytes on disk a second: a core for small rows, and a tenth of one for values of a kilobyte.
pub const BUDGET_DEFAULT: u64 = 32 << 20;
/// Lowest `repair.budget`. At this rate `SERVED_MAX` answers still arrive within `ASK_TIMEOUT`.
pub const BUDGET_MIN: u64 = 1 << 20;
/// Interval at which links, damage and due comparisons are looked at.
pub const TICK: Duration = Duration::from_secs(1);
/// Time from a start or a change of links until the comparison that it causes. Hints are delivered meanwhile, which is cheaper.
pub const SOON: Duration = Duration::from_secs(10);
/// Shortest time between the beginnings of two comparisons with one peer, however often links change.
pub const GAP_MIN: Duration = Duration::from_secs(30);
/// Time from a start until incomplete ranges are compared: the default deadline of a write. A write that the last process
/// acknowledged has reached its other owners by then, or has failed.
pub const HEAL_AFTER: Duration = Duration::from_secs(5);
/// Wait before incomplete ranges are compared again, while too few owners can help.
pub const HEAL_RETRY: Duration = Duration::from_secs(5);
/// Longest time that a scrub waits for a shard to isolate its damaged blocks, or to note that they are restored.
pub const SHARD_WAIT_MAX: Duration = Duration::from_secs(120);
/// Comparisons that run in the background at a time. With two, a slow peer does not hold up all others.
pub const PASSES_MAX: usize = 2;
/// Requests of peers that are served at a time for each `BUDGET_MIN` of the budget. Further ones are answered `Busy`.
pub const SERVED_MAX: usize = 8;
/// Bound for that number with a large budget: the lanes of two peers in other data centres.
pub const SERVED_AT_ALL_MAX: usize = 2 * LANES_MAX;
/// Requests under way in one comparison with another data centre. Each brings up to `ROWS_BYTES`, so they fill 100 ms at
/// twice the default budget.
pub const LANES_MAX: usize = 64;
/// Time of a step from which the lanes are halved: the budget or large rows bound the rate then, and not the round trip.
pub const LANE_STEP_MAX: Duration = Duration::from_secs(2);
/// Narrowest range, in tokens, that is halved for a further lane: 1/65,536 of the ring.
pub const LANE_TOKENS_MIN: u64 = 1 << 48;
/// Interval at which a member stores how far it has compared for a round.
pub const PROGRESS_EVERY: Duration = Duration::from_secs(10);
/// Passes that run for rounds at a time, so that a slow peer does not hold up the ranges of the others.
pub const ROUND_PASSES_MAX: usize = 3;
/// Longest wait for the flush that closes a set. Without it the round compares the present data.
pub const CLOSING_MAX: Duration = Duration::from_secs(10);
/// Shortest time for which a closed set outlasts its last use: longer than a peer waits for an answer.
pub const CLOSED_UNUSED_MIN: Duration = Duration::from_secs(120);
/// The number of leaves at which a closed set joins neighbours. A leaf takes up to 100 bytes.
pub const CLOSED_LEAVES_MAX: usize = if cfg!(test) { 2_048 } else { 1 << 16 };
/// Memory for the runs of a closed set, which is enough for over a gigabyte of wide partitions. Past it they are forgotten.
pub const CLOSED_RUN_BYTES_MAX: usize = 4 << 20;
/// The largest mean size of a run. A difference makes each pair of owners read one or two runs again.
pub const RUN_BYTES: u64 = 128 << 10;
/// Size from which a run may be cut where the read's budget ends. Other owners may cut it at another row.
pub const RUN_BYTES_MAX: usize = 512 << 10;
/// The part (1/10) of `repair.seal_every` after which a round's comparison is behind.
pub const BEHIND_SHARE: u32 = 10;
/// The part (1/16) of the budget, and of the CPU time for hashing, that a pass of anti-entropy takes while a round is behind.
pub const BESIDE_ROUND_SHARE: u32 = 16;
/// Shortest comparison that is reported as too slow, however short `repair.seal_every` is.
pub const LAG_MIN: Duration = Duration::from_secs(10);
/// Bytes of this node's data that explain one more request for unsealed data, whose answers may all be empty.
pub const UNSEALED_STEP_BYTES: u64 = 64 << 10;
/// Longest time that a peer may take for an answer.
pub const ASK_TIMEOUT: Duration = Duration::from_secs(60);
/// Wait before a failed step is repeated. Doubles with each failure in a row.
pub const RETRY: Duration = Duration::from_millis(100);
/// Failures in a row after which a range is left out of a comparison, so that it does not hold up the ranges after it.
pub const FAILURES_MAX: u32 = 5;
/// Times in a row that a peer may be busy, or have another ring or schema, before the comparison is put off.
pub const WAITS_MAX: u32 = 50;
/// Requests that a peer can cause beyond what this node's own data explains. Ends a comparison with a tree that has no end.
pub const IDLE_STEPS_MAX: u64 = 1_000;
/// Further requests for ranges that one side cannot read: enough to divide the whole ring into its 4,096 narrowest ranges.
pub const UNREADABLE_STEPS_MAX: u64 = 4 * 4_096;
/// Ranges in one request.
pub const RANGES_MAX: usize = 64;
/// Times that a range is halved when its hashes differ: it has up to four children. More would waste bytes, fewer round trips.
pub const HALVINGS: u32 = 2;
/// Number of partitions up to which a range is listed and not divided further.
pub const LISTED_KEYS: u64 = 4;
/// `LISTED_KEYS` for an answer in which nearly all ranges differ. Their children would differ too, and each level reads the data again.
pub const DENSE_LISTED_KEYS: u64 = 128;
/// The same for a closed set, whose hashes cost no further read, while a listing does.
pub const DENSE_LISTED_KEYS_CLOSED: u64 = 16;
/// Fewest ranges of an answer, and the share of them in percent that must differ, for `DENSE_LISTED_KEYS` to apply.
pub const DENSE_RANGES_MIN: usize = 8;
pub const DENSE_PERCENT: usize = 90;
/// Times that the ring is halved into *sectors*, which each pair of owners takes in an order of its own.
pub const SECTOR_HALVINGS: u32 = 5;
/// Keys from which a root that differs is divided into sectors.
pub const SECTORS_FROM_KEYS: u64 = 4_096;
/// Reads of rows that are under way at once, because on a busy node each wake-up of the repair thread waits for a core. Their
/// sizes are not known before, so a request may hold this many values of the largest size.
pub const READS_AT_ONCE: usize = 8;
/// Time for which rows are read one by one after a read has passed `ROWS_BYTES`. Large rows are thus seldom read in vain.
pub const SINGLE_READS_FOR: Duration = Duration::from_secs(60);
/// Bytes that are read for one answer: on disk for hashes of ranges, else in memory. A wide partition may exceed it.
pub const READ_BYTES_MAX: usize = 4 << 20;
/// Time of `repair.budget` that the hash of one wide partition may take. Ten such reads at once still end within `ASK_TIMEOUT`.
pub const WIDE_HASH_TIME_MAX: Duration = Duration::from_secs(4);
/// Time for which a partition that was too large to hash is not tried again. The budget allows for at most 900 such
/// partitions in that time.
pub const TOO_LARGE_FOR: Duration = Duration::from_secs(3_600);
/// Partitions and bytes of one read of a shard, which holds up a client's read for about a millisecond.
pub const PAGE_PARTITIONS: usize = 256;
pub const PAGE_BYTES: usize = 256 << 10;
/// Size below which a read does not queue behind whole pages for the budget.
pub const SMALL_READ_BYTES: usize = PAGE_BYTES / 4;
/// Keys, and bytes of them, after which a listing ends.
pub const LIST_KEYS_MAX: usize = 512;
pub const LIST_BYTES_MAX: usize = 256 << 10;
/// Differences after which a step takes no further listing. A long step would push rows that another owner has sent meanwhile.
pub const STEP_DIFFERENCES: usize = 128;
/// Fetched differences in a row in which only the peer was behind, after which rows are pushed without a fetch. Where each
/// side is behind equally often, one step in 256 guesses so.
pub const PUSH_FIRST_AFTER: u32 = 8;
/// Steps in a row that one partition gets before it is set aside: some seconds of work, for up to 128 MiB.
pub const TURN_STEPS: u32 = if cfg!(test) { 4 } else { 32 };
/// Time after which a partition's turn ends with fewer steps, as under a small budget.
pub const TURN_TIME: Duration = Duration::from_secs(2);
/// Wide partitions that a pass sets aside before their first turn. Further ones get that turn at once, which finishes most.
pub const ASIDE_AT_ONCE_MAX: usize = 256;
/// Intervals without a complete comparison with a member after which the status says so.
pub const OVERDUE_INTERVALS: u32 = 3;
/// Sizes of the chunks of a wide partition: large ones find the region that differs, small ones its rows.
pub const CHUNK_BYTES_LARGE: u32 = 256 << 10;
pub const CHUNK_BYTES_SMALL: u32 = 4 << 10;
/// Bytes of rows in one answer or one push, beside the last part. Some milliseconds of work for a shard.
pub const ROWS_BYTES: usize = 128 << 10;
/// Size from which rows become several mutations.
pub const PART_BYTES: usize = 1 << 20;
/// Bytes of such parts in one answer: half a frame. Each answer reads the whole row again.
pub const SPLIT_ANSWER_BYTES: usize = 8 << 20;
/// Most bytes of a single row that is fetched in parts.
pub const SPLIT_BYTES_MAX: usize = 512 << 20;
/// Number of differences up to which a listing may show nothing but writes under way, and the time that those get to arrive.
pub const FEW_DIFFERENCES: usize = 16;
pub const SECOND_LOOK_AFTER: Duration = Duration::from_millis(20);
/// Time for which reads may use budget that was left unused before.
pub const BURST: Duration = Duration::from_millis(20);
/// Bytes that are read for the CPU time that storing one takes, with its log, flush and merges: an estimate. The pacer thus
/// leaves reads 4 MiB a second at least.
pub const READS_PER_STORE: u64 = 8;
/// Longest time that a member waits within one step of a round. Well below `ASK_TIMEOUT`, so that it can say what it waits for.
pub const SEAL_STEP_MAX: Duration = Duration::from_secs(30);
/// Time that a round waits for a logged batch before the batch holds its partitions. A healthy one takes milliseconds.
pub const BATCH_WAIT: Duration = Duration::from_secs(1);
/// The last pause of a listing that waits for a broken link. A peer that is still unreachable then counts as absent.
pub(crate) const RECONNECT_PAUSE_MAX: Duration = Duration::from_millis(400);
/// Clears of the batch log on their way to one peer, and the time for all. A silent peer delays a round by that much.
pub const CLEARS_AT_ONCE: usize = 256;
pub const CLEARS_TIME_MAX: Duration = Duration::from_secs(3);
/// Time after which a round goes on without a member's list of the batch log.
pub const BATCH_LIST_MAX: Duration = Duration::from_secs(8);
/// Ring partitions in such a list, 3 MiB. A member with more counts as absent until finders have caught up.
pub const UNFINISHED_PARTITIONS_MAX: usize = 1 << 17;
/// Rounds for which a leader collects lists. The tombstones of one that it forgets ripen with a later one.
pub const WAITING_ROUNDS_MAX: usize = 32;
/// Longest wait before a member that was not ready is asked for a step again.
pub const SEAL_POLL_MAX: Duration = Duration::from_secs(2);
/// Shortest time for which a round waits for a slow member. With less, a cluster that is busy all over divides each round
/// into several, which makes it busier.
pub const PATIENCE_MIN: Duration = Duration::from_secs(10);
/// Time without a sign of work after which the next member leads too. A second leader adds load to a cluster that is only busy.
pub const LEADER_SILENCE_MAX: Duration = Duration::from_secs(10);
/// Unfinished rounds that a member remembers. One more makes it forget the oldest, whose comparisons then begin again.
pub const JOINED_MAX: usize = 32;
/// Steps of rounds that are served at a time, beside the requests of comparisons: one for each round of two leaders.
pub const STEPS_SERVED_MAX: usize = 2 * JOINED_MAX;
/// Messages in the actor's mailbox: peers' requests and operators' commands.
pub const MAILBOX: usize = 256;
