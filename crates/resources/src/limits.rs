//! Bounds of memory and of background work, each with its reason.

use std::time::Duration;

/// Largest message that needs no room of its own. Mailboxes bound the number of such messages, and ports count each open request.
pub const UNCOUNTED_BYTES: usize = 4 << 10;
/// Largest message that counts as small. Larger ones are refused first.
pub const SMALL_BYTES: usize = 64 << 10;
/// Size of a replica's answer above which a read without room waits for its turn. A smaller one is cheap to ask for elsewhere.
pub const LARGE_READ_BYTES: usize = 2 << 20;
/// Times that a row is in memory during a read: as a block, decoded, encoded for a peer, and as another replica's answer.
pub const COPIES_OF_A_ROW: usize = 4;
/// Memory of the process before it serves anything: its code, its threads, and the buffers of flushes and of its logs.
pub const PROCESS_BYTES: usize = 96 << 20;
/// Least memory for all messages together. It applies only where settings give nearly all of `node.memory` to storage.
pub const MESSAGE_BYTES_MIN: usize = 24 << 20;
/// Large answers that wait for the clients of one port: 32 of the largest values.
pub const ANSWER_BYTES_MAX: usize = 256 << 20;
/// Large requests of one client or one peer that are in memory. More would only wait for the disk.
pub const SENDER_BYTES_MAX: usize = 64 << 20;
/// Pages that CQL queries are still reading rows for: four of the largest results.
pub const PAGE_BYTES_MAX: usize = 256 << 20;
/// Hints that wait for their sync.
pub const HINT_BYTES_MAX: usize = 64 << 20;

/// Interval at which the pacer adjusts its rates to the clients' latency.
pub const TICK: Duration = Duration::from_millis(250);
/// Slow requests in one tick that are not taken for chance.
pub const SLOW_REQUESTS_MIN: u64 = 3;
/// Rate, in bytes a second, from which work is not paced at all.
pub const RATE_MAX: u64 = 1 << 30;
/// Debt up to which work goes on without a wait. A timer takes a millisecond, which is more than a single row is worth.
pub const BURST: Duration = Duration::from_millis(8);
/// Time after its last step for which work counts as running. The span is longer than the gaps within a repair.
pub const RUNNING_FOR: Duration = Duration::from_secs(2);
/// Time without work after which its rate falls back to its floor. The span outlasts the pause between two waves of a transfer.
pub const RATE_KEPT_FOR: Duration = Duration::from_secs(10);

/// Least work of a background thread between two yields, each of which is a system call.
pub const WORK_BEFORE_YIELD: Duration = Duration::from_micros(100);
/// Yields take at most this part (1/5) of a thread's time. On a saturated core each costs a whole slice, and flushes must keep up.
pub(crate) const YIELD_SHARE: u32 = 5;
/// Time whose share a thread may use in advance. A slow yield means that a request is on its way, and needs the next yield too.
pub(crate) const YIELD_CREDIT: Duration = Duration::from_millis(100);
/// Work and sleep of a thread that rests, which thus takes about a fifth of a core.
pub(crate) const WORK_BEFORE_REST: Duration = Duration::from_micros(200);
pub(crate) const REST: Duration = Duration::from_micros(800);
/// Time after which the floor of a move, a backup or a cleanup doubles, and how often it does. A move then gets 8 MiB/s,
/// at which 2 TB take three days.
pub const FLOOR_DOUBLES_EVERY: Duration = Duration::from_secs(300);
pub const FLOOR_DOUBLINGS: u64 = 4;

/// Small requests that run at once for each request thread, by default. They take a few milliseconds, and fill the batches
/// of the commit log and of the links.
pub const TURNS_DEFAULT: u64 = 64;
/// Most of the budget that one request holds, whatever its cost. It can keep only one thread busy, which needs two at a time.
pub(crate) const HELD_MAX: u64 = 32;
/// Factor of the budget for a client that is alone. Six of its largest pages then run on each request thread.
pub(crate) const ALONE_FACTOR: u64 = 3;
/// Eighths of a small request that a read or write by key of such a client holds. By default 768 then run on each request thread,
/// which leaves room in the coordinator's mailbox for a newcomer.
pub(crate) const HELD_ALONE: u64 = 2;
/// Requests to other data centres that hold as much as one local request, because they spend their time on the way.
pub(crate) const FAR_FACTOR: u64 = 8;
/// Cost for which a client that begins to wait may have to let others go first: that of the largest request. Requests within
/// its share add to its debt without a bound.
pub(crate) const DEBT_MAX: u64 = 4_096;
/// Assumed cost of a flow's reads until its first answer.
pub(crate) const FIRST_ESTIMATE: u64 = 8;
/// Interval of `Turns::tick`.
pub const TURNS_TICK: Duration = Duration::from_secs(1);
/// Ticks of one window of the clients' counts, which cover the current window and the one before.
pub(crate) const WINDOW_TICKS: u32 = 5;
/// Ticks without a request after which a client no longer counts as a neighbour. Its counts are empty by then.
pub(crate) const IDLE_TICKS_MAX: u32 = 2 * WINDOW_TICKS;
/// Flows above which one is forgotten after a single idle tick. Each takes about 400 bytes.
pub(crate) const FLOWS_MAX: usize = 16_384;
/// Time for which a partition with a rate saves up its requests.
pub(crate) const PARTITION_BURST: Duration = Duration::from_secs(1);

/// Shortest and longest time between two refusals of a connection that retries at once. The longest is far below clients' timeouts.
pub(crate) const REFUSAL_PAUSE_MIN: Duration = Duration::from_millis(4);
pub(crate) const REFUSAL_PAUSE_MAX: Duration = Duration::from_millis(256);
