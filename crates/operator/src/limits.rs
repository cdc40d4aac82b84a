//! Bounds of the crate `operator`, each with its reason.

use std::time::Duration;

/// Longest wait for a member's figures of use. It waits for its shards first.
pub const USAGE_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for which the sizes of tables are reused, so that many observers cost the shards no more than one.
pub const FOOTPRINTS_KEPT: Duration = Duration::from_secs(3);
/// Hottest and largest partitions of a table, and costliest and slowest statements, that are shown.
pub const USAGE_KEYS_MAX: usize = 5;
pub const USAGE_STATEMENTS_MAX: usize = 10;

/// Time for which a status waits for one part of its own node. A slower part is shown as silent.
pub const PART_TIMEOUT: Duration = Duration::from_secs(1);
/// Time for which a status waits for the view of another node. A person waits for the slowest one.
pub const VIEW_TIMEOUT: Duration = Duration::from_millis(500);
/// Time in which a majority must show this node's schema before a role creates something, and the pause between two looks.
pub const SCHEMA_MAJORITY_TIMEOUT: Duration = Duration::from_secs(3);
pub const SCHEMA_MAJORITY_PAUSE: Duration = Duration::from_millis(50);
/// Time for the parts of this node when another node asks for its view. The answer must arrive within `VIEW_TIMEOUT`.
pub const PART_TIMEOUT_OF_A_VIEW: Duration = Duration::from_millis(350);
/// Nodes that may wait for the view that is being made: more than a ring has. Further ones get no answer.
pub const ASKERS_MAX: usize = 1_024;
/// Batches of frames that wait for the operator's actor: a peer sends one request a second at most.
pub const MAILBOX: usize = 256;
/// Free bytes below which a disk counts as full: a log segment and the tables of one flush must fit.
pub const FREE_BYTES_MIN: u64 = 64 << 20;
/// Difference between two nodes' views of the cluster's time from which a status reports it. Below QUORUM the order of
/// writes depends on this time.
pub const CLOCK_SKEW_MAX: Duration = Duration::from_millis(500);
/// Actors named in one verdict. Another command lists all of them.
pub const NAMED_ACTORS_MAX: usize = 3;
/// Reasons named in one verdict, so that it remains one sentence.
pub const REASONS_MAX: usize = 4;
/// Keyspaces named as the reason why no node may fail.
pub const NAMED_KEYSPACES_MAX: usize = 3;
/// Differences listed in a status. A cluster in pieces has thousands.
pub const DIFFERENCES_MAX: usize = 64;
/// Bytes of a software version, which must fit a column of the status.
pub const VERSION_BYTES_MAX: usize = 64;

/// Interval of the samples, and so the width of the narrowest point of a plot.
pub const SAMPLE_EVERY: Duration = Duration::from_secs(10);
/// Samples that a node keeps: one hour, in less than 64 KiB. The oldest makes room for a new one.
pub const SAMPLES_MAX: usize = 360;
/// Shortest pause between two samples, for a timer that fires just before a sample's time.
pub const SAMPLE_PAUSE_MIN: Duration = Duration::from_secs(1);
/// Time after which every node has taken a sample that was due. A point that is shown earlier would lack some nodes.
pub const SAMPLE_SETTLES: Duration = Duration::from_secs(2);
/// The ranges of the plots: name, seconds of a point, and points. A node keeps one slot for each point. A slot has
/// 16 bytes for each latency bucket in use, of at most 304, so all ranges take less than 3 MiB.
pub const SERIES_RANGES: [(&str, i64, usize); 5] =
    [("10m", 10, 60), ("1h", 30, 120), ("6h", 180, 120), ("24h", 600, 144), ("7d", 3_600, 168)];
/// Longest wait for a member's series or clients, which it has in memory. A slower member is shown as a gap.
pub const GATHER_TIMEOUT: Duration = Duration::from_secs(1);
/// Longest wait for another node's part of a bundle. It leaves a busy node time to encode the part after its status.
pub const DIAGNOSTICS_TIMEOUT: Duration = Duration::from_secs(10);
/// Time after which a part of a bundle goes without its status. A status may wait for frozen members twice.
pub const DIAGNOSTICS_STATUS_TIMEOUT: Duration = Duration::from_secs(5);
/// Parts of bundles that a node makes or relays at once. Each has a node's metrics, and up to 4 MiB of its log.
pub const DIAGNOSTICS_MAX: usize = 32;
/// Age of the newest restorable time from which a status warns. A follower reports every few seconds.
pub const RESTORABLE_OLD: Duration = Duration::from_secs(300);
/// Groups of CQL connections that a node lists. The connections of the quietest further ones are counted.
pub const CLIENT_GROUPS_MAX: usize = 128;

const _: () = assert!(PART_TIMEOUT.as_millis() < SAMPLE_SETTLES.as_millis());

/// Tasks that a node remembers: the commands of some days. An ended task is removed when its place is needed.
pub const TASKS_MAX: usize = kula_wire::verbs::tasks::TASKS_MAX;
/// Bytes of a text in a task, such as the table's name.
pub const TASK_TEXT_BYTES_MAX: usize = kula_wire::limits::TEXT_BYTES_MAX;
/// Interval at which a running task is measured, and the window of its rate. Parts of a merge end every few seconds.
pub const TASK_MEASURE_EVERY: Duration = Duration::from_secs(1);
pub const TASK_RATE_OVER: Duration = Duration::from_secs(20);
/// Time for another node to answer a command or a question about tasks, neither of which has to wait for anything.
pub const TASK_TIMEOUT: Duration = Duration::from_secs(2);

/// Time for the members to agree on pausing, resuming or aborting a transfer.
pub const STEER_TRANSFER_TIMEOUT: Duration = Duration::from_secs(10);

/// Time for a node to remove a snapshot. Deleting one large file takes tens of milliseconds.
pub const REMOVE_TIMEOUT: Duration = Duration::from_secs(30);

const _: () = assert!(PART_TIMEOUT_OF_A_VIEW.as_millis() < VIEW_TIMEOUT.as_millis());

/// Interval at which a member looks for new nodes that it may take into a ring without user data.
pub const NEWCOMERS_EVERY: Duration = Duration::from_millis(500);
/// Time for the ring to change when new nodes are taken in. A later attempt follows anyway.
pub const TAKE_TIMEOUT: Duration = Duration::from_secs(5);

/// Bytes of moving data that a node sends or stores in a second, for estimates.
pub const MOVED_PER_SECOND: u64 = 30 << 20;
/// Seconds that the steps of a transfer take beside its data, for estimates.
pub const TRANSFER_STEPS_SECONDS: u64 = 3;

/// Time for the members to report a table's highest timestamp before a truncate. Each shard scans its memory.
pub const NEWEST_TIMEOUT: Duration = Duration::from_secs(5);
/// Token ranges that a sentence names. The plan's JSON has all of them.
pub const RANGES_NAMED: usize = 4;

/// Pause between two looks for settings that dropped keyspaces have left in the ring, and the time for each step of their removal.
pub const UNUSED_EVERY: Duration = Duration::from_secs(10);
pub const UNUSED_TIMEOUT: Duration = Duration::from_secs(5);
/// Running statements that one node reports, the oldest first. With the bound on their texts, the answer stays small enough for
/// the urgent lane.
pub const QUERIES_MAX: usize = 100;

/// Wait for the members' signs of life before data is removed. A busy member must not be taken for an absent one.
pub const PRESENCE_TIMEOUT: Duration = Duration::from_secs(5);

/// Wait of a plan until gossip knows whether its new nodes are encrypted. A refused successor connects again within 2 s.
pub const KEYS_TIMEOUT: Duration = Duration::from_secs(4);
pub const KEYS_PAUSE: Duration = Duration::from_millis(50);
/// Wait of a commit for the ring that it names, which another member has shown. Gossip announces a ring within two intervals.
pub const PLAN_RING_TIMEOUT: Duration = Duration::from_secs(4);
pub const PLAN_RING_PAUSE: Duration = Duration::from_millis(50);
/// Time for the members to say whether the keyspaces that a plan puts at risk have data. After it they count as having some.
pub const HAS_DATA_TIMEOUT: Duration = Duration::from_secs(2);

/// Time for which `/healthz/replica` repeats its answer. Anybody may probe, and an answer can cost a question to each member.
pub const PROBE_KEPT: Duration = Duration::from_secs(1);

/// Clients that a node tells its load by, and the entries of each list of the cluster's load.
pub(crate) const LOAD_CLIENTS_MAX: usize = 256;
pub(crate) const LOAD_ROWS_MAX: usize = 100;
/// Mean wait for a turn from which a client counts as the cause of an overload. Bursts cause shorter waits.
pub(crate) const OVERLOAD_WAIT: Duration = Duration::from_millis(20);
/// Shortest interval between two log lines about an overload.
pub(crate) const OVERLOAD_LOGGED_EVERY: Duration = Duration::from_secs(30);
/// Cost a second, in small requests, from which a client that is alone at a node may disturb those of other nodes.
pub(crate) const BUSY_COST_MIN: f64 = 100.0;
