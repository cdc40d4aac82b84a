//! Bounds of backups and restores, each with its reason.

use std::time::Duration;

/// Bytes that are encrypted together, and so the unit of a read. Part of the format.
pub const SEGMENT_BYTES: usize = 512 << 10;
/// Plain bytes of one object. A larger one would hold up the commit log on the same disk for longer. Part of the format.
pub const OBJECT_BYTES: usize = 8 * SEGMENT_BYTES;
/// Bytes that are read, hashed or written before the thread offers its core.
pub(crate) const STEP_BYTES: usize = 64 << 10;
/// Rate of the pacer below which a backup sleeps between its steps. Threads that sleep so could not keep a much higher one.
pub(crate) const RESTS_BELOW_RATE: u64 = 64 << 20;
/// Segments that a restore requests ahead of its reads, for all open SSTables together, and at least and most for one.
/// Sixteen hide a round trip of 30 ms at 270 MB/s.
pub const SEGMENTS_AHEAD: usize = 128;
pub const SEGMENTS_AHEAD_EACH: std::ops::RangeInclusive<usize> = 1..=16;
/// Segments that an open SSTable keeps without reading ahead: the current one and the one before, of its index and its data.
pub const SEGMENTS_KEPT: usize = 4;
/// SSTables whose first segments are requested before a restore needs them.
pub const SSTABLES_AHEAD: usize = 16;
/// Requests that a job or a command has in flight, and whole objects among them.
pub const REQUESTS_IN_FLIGHT: usize = 32;
pub const OBJECTS_IN_FLIGHT: usize = 8;
/// Size of a body that is sent without asking the server first: it fits into the buffers of the sockets.
pub const UNANNOUNCED_BYTES_MAX: usize = 64 << 10;
/// Size of a part or a manifest. A part takes some 20 MB for each terabyte of its node.
pub const DOCUMENT_BYTES_MAX: u64 = 256 << 20;
/// Names in one directory of a store: the parts of 64 nodes for 15,000 backups.
pub const LISTED_MAX: usize = 1_000_000;
/// Size of a page of names, or of an error, from an S3 server.
pub const S3_ANSWER_BYTES_MAX: u64 = 4 << 20;
pub const URL_BYTES_MAX: usize = 512;

/// Costs of Argon2id, the second recommendation of RFC 9106 with one lane. Part of the format.
pub const PASSPHRASE_MEMORY_KIB: u32 = 64 << 10;
pub const PASSPHRASE_PASSES: u32 = 3;

/// Pauses between the attempts of a request, which double. The attempts go on until the store's timeout.
pub const RETRY_PAUSE_MIN: Duration = Duration::from_millis(250);
pub const RETRY_PAUSE_MAX: Duration = Duration::from_secs(8);
/// Time before the end of a token of Google's metadata service at which its renewal begins.
pub const RENEWAL_AHEAD: Duration = Duration::from_secs(300);
/// Time for which a role's keys are used while their renewal fails. The renewal begins five minutes before they end.
pub const OLD_KEYS_USED_FOR: Duration = Duration::from_secs(240);
/// Longest timeout of a store.
pub const STORE_TIMEOUT_MAX: Duration = Duration::from_secs(3_600);
/// Shortest lease of a lock in a store. A lease lasts three timeouts of the store otherwise.
pub const LEASE_MIN: Duration = Duration::from_secs(30);
/// Interval at which a waiting backup or prune reads the other's lock, and the longest wait for the release of its own.
pub const LOCK_POLL: Duration = Duration::from_millis(500);
pub const RELEASE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval at which a waiting job checks whether it may go on, or is cancelled.
pub const POLL: Duration = Duration::from_millis(20);
/// Time after which a restore that has filled the disk tries again, although no space was freed.
pub const ROOM_RETRY: Duration = Duration::from_secs(60);

/// Time in which the backups of a node read every object that they reuse. A nightly one reads a fourteenth.
pub const REUSED_VERIFIED_WITHIN: Duration = Duration::from_secs(14 * 86_400);
/// Bytes of reused objects that each backup of a node reads besides, on average. A smaller node has all of them read.
pub const REUSED_VERIFIED_MIN_BYTES: u64 = 64 << 20;
/// Damaged places that an order names. Past it, the node with the most of them is left out as a whole.
pub const LEFT_OUT_MAX: usize = 50_000;
/// Size of an order over HTTP, with room for those places.
pub const ORDER_BYTES_MAX: usize = 8 << 20;
/// Damaged objects that one node names in its report.
pub const FINDINGS_MAX: usize = 1_000;

/// Longest wait for a change of the schema, above the 10 s after which the catalog names the members that lack it.
pub const SCHEMA_TIMEOUT: Duration = Duration::from_secs(15);
/// Longest wait for a member's answer to the start of a job.
pub const MEMBER_TIMEOUT: Duration = Duration::from_secs(10);
/// The first pause between polls for the other members' end of a restore. A member that dies during the pause holds all
/// seals.
pub const RESTORE_SETTLED_POLL: Duration = Duration::from_millis(250);
/// Time for which members start no other job while a table's restore is checked. It has room for two waits for them.
pub const RESERVED_FOR: Duration = Duration::from_secs(30);
/// Snapshots that a node makes until neither the ring nor a seal has changed during one.
pub const SNAPSHOT_ATTEMPTS_MAX: usize = 20;
/// The wait for the members' ring versions before a snapshot. It is short, because a seal in that time costs an attempt.
pub const RING_VERSIONS_TIMEOUT: Duration = Duration::from_secs(1);
/// Time after a node's start for which it keeps the snapshot of an interrupted backup.
pub const SNAPSHOT_KEPT: Duration = Duration::from_secs(3_600);

/// Longest wait of a backup for a member that answers, and has yet to keep the batch log's records or to take its snapshot.
pub const STEP_WAIT_MAX: Duration = Duration::from_secs(300);
/// Longest wait for a page of the node's own change log, which gives none while it is busy or has no room.
pub const CHANGE_LOG_WAIT_MAX: Duration = Duration::from_secs(2);
/// Memory for the records that a node's batch log has at one moment. Past it, the node counts as lacking them.
pub const OPEN_RECORDS_BYTES_MAX: usize = 128 << 20;
/// Time after a drop for which its snapshot waits until the other members know of it, and so accept no more parts of batches.
pub const DROP_HEARD_WITHIN: Duration = Duration::from_secs(5);
/// Chunks after its mark in which a restore looks for the records of batches. They span the longest lag of a restorable mark.
pub const LATER_CHUNKS_MAX: usize = 64;
/// SSTables whose timestamps give the time windows of a restored table. More would hardly move the borders of 24 runs.
pub const WINDOW_SAMPLES_MAX: usize = 256;
/// Bytes of each window in a shard for which a further thread restores a table. Compaction would mix smaller SSTables.
pub const WINDOW_BYTES_OF_THREAD: u64 = 64 << 20;
/// Threads that restore a table with windows. Each has an open SSTable for every window and shard.
pub const WINDOW_THREADS_MAX: usize = 4;

/// Size from which a partition is read and applied in pieces.
pub const PIECE_BYTES: usize = 256 << 10;
/// Bounds of a batch of restored mutations, not counting the last mutation's bytes.
pub const BATCH_BYTES: usize = 512 << 10;
pub const BATCH_MUTATIONS: usize = 512;
/// Batches at the replicas while the next one is read. They share the syncs of the commit log.
pub const BATCHES_IN_FLIGHT: usize = 4;
/// Longest time that a restore waits for the backup's schema, or for a replica that is overloaded.
pub const RESTORE_WAIT_MAX: Duration = Duration::from_secs(300);
/// Partitions of each table and range that a scratch node is asked for.
pub const SAMPLED_PER_RANGE: usize = 4;

/// Snapshots of dropped and truncated tables on a node. Past it, one goes that is unlikely to keep a mistake.
pub const AUTO_SNAPSHOTS_MAX: usize = 512;
/// Their number at which a node warns of that.
pub const AUTO_SNAPSHOTS_WARNED: usize = AUTO_SNAPSHOTS_MAX / 4 * 3;
/// Interval at which a node checks their ages and its free space.
pub const AUTO_SNAPSHOT_TICK: Duration = Duration::from_secs(1);
/// Age of its links to a majority from which a node lets snapshots expire. By then it has heard which of them are wanted.
pub const WANTED_HEARD_WITHIN: Duration = Duration::from_secs(5);
/// Time after which a node forgets a drop whose schema it could not store.
pub const DROP_STORED_WITHIN: Duration = Duration::from_secs(60);
/// Longest wait for snapshots that are being made, within the timeout of the command that wants to restore them.
pub const SNAPSHOT_WAIT_MAX: Duration = Duration::from_secs(20);
/// Snapshots from after its source in which a table's restore looks for masks. Each costs a request to every member.
pub const LATER_SNAPSHOTS_READ: usize = 8;
/// Longest wait for a segment of another member's snapshot, with the repetitions.
pub const SEGMENT_TIMEOUT: Duration = Duration::from_secs(60);

/// Longest time for which a follower keeps writes before it stores them. Each chunk costs a request.
pub const CHUNK_EVERY: Duration = Duration::from_secs(4);
/// Plain bytes from which a chunk ends at the next mark, and the most that it can have then.
pub const CHUNK_BYTES: usize = 8 << 20;
pub const CHUNK_BYTES_MAX: usize = 48 << 20;
/// Size of a mark on its way to the follower, with the largest schema in base64.
pub const BATCH_HEAD_BYTES_MAX: usize = 128 << 20;
/// Chunks of a volume. With up to 100 catalogs they fit into one page of S3's lists.
pub const VOLUME_CHUNKS: u64 = 900;
/// Stored bytes of the chunks that are read ahead.
pub const CHUNKS_AHEAD_BYTES: u64 = 32 << 20;
/// Age up to which the last chunk of a follower counts as its present place. It covers a restart.
pub const TIP_CURRENT_FOR: Duration = Duration::from_secs(60);
/// The most followers that can divide an archive. Each asks the replicas of its tokens four times a second.
pub const ARCHIVE_PARTS_MAX: u8 = 64;
/// The newest volumes with chunks among which a follower looks for its place.
pub const RESUME_VOLUMES: usize = 8;
/// The most by which a restored time may lie before the one that was asked for. A longer pause ends an interval.
pub const PAUSE_MAX: Duration = Duration::from_secs(15);
/// The most by which a mark that stands in for a backup may lie after that backup's start. With an archive,
/// a backup takes at least as long.
pub const STAND_IN_LATER_MAX: Duration = Duration::from_secs(2);
/// The cluster format from which stored backups have taken that long.
pub const STAND_IN_FORMAT: u8 = 6;
/// Age of a mark's first time from which a fault counts as its cause.
pub const STALL_MIN: Duration = Duration::from_secs(3);
/// Time before the start of a backup from which a restore replays the archive. A write that was under way then may be in the
/// archive only from a node that the backup lacks, and a follower may have dropped later copies of it.
pub const OVERLAP: Duration = Duration::from_secs(90);
/// Memory in which a restore sorts the archive's writes, and the sorted runs that it merges into one.
pub const SORT_BYTES: usize = 48 << 20;
pub const RUNS_MERGED: usize = 32;
/// Memory for that sort on a node that can spare none. Smaller runs would mostly be merged again.
pub const SORT_BYTES_MIN: usize = 8 << 20;

/// Messages in the actor's mailbox: a question of each member in each tick.
pub const MAILBOX: usize = 1_024;

const _: () = assert!(2 * AUTO_SNAPSHOTS_MAX <= kula_wire::verbs::tasks::SNAPSHOTS_MAX);
const _: () = assert!(128 * LEFT_OUT_MAX < ORDER_BYTES_MAX && ORDER_BYTES_MAX < kula_wire::limits::BODY_BYTES_MAX);
const _: () = assert!(BATCH_MUTATIONS <= kula_replica::limits::BATCH_REQUESTS_MAX);
const _: () = assert!(PIECE_BYTES <= kula_streaming::limits::PART_BYTES);
const _: () = assert!(
    kula_feed::limits::WRITE_SPAN.as_secs() + 3 * kula_feed::limits::ARCHIVE_SEEN_FOR.as_secs() <= OVERLAP.as_secs()
);
