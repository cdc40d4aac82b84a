//! Bounds of backups and restores, each with its reason.

use std::time::Duration;

/// Bytes that are encrypted together, and so the unit of a read. Part of the format.
pub const SEGMENT_BYTES: usize = 512 << 10;
/// Plain bytes of one object. A larger one would hold up the commit log on the same disk for longer. Part of the format.
pub const OBJECT_BYTES: usize = 8 * SEGMENT_BYTES;
/// Segments that an open SSTable keeps: one of its index, and the two of its data that a read may span.
pub const SEGMENTS_CACHED: usize = 3;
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

/// Attempts of one request to a store. The pause between two doubles, so they span 16 s.
pub const ATTEMPTS_MAX: u32 = 7;
pub const RETRY_PAUSE_MIN: Duration = Duration::from_millis(250);
/// Longest timeout of a store, and the lifetime of a request's signature.
pub const STORE_TIMEOUT_MAX: Duration = Duration::from_secs(3_600);
/// Interval at which a waiting job checks whether it may go on, or is cancelled.
pub const POLL: Duration = Duration::from_millis(20);

/// Longest wait for a member's answer to the start of a job.
pub const MEMBER_TIMEOUT: Duration = Duration::from_secs(10);
/// Snapshots that a node makes until neither the ring nor a seal has changed during one.
pub const SNAPSHOT_ATTEMPTS_MAX: usize = 20;
/// Time after a node's start for which it keeps the snapshot of an interrupted backup.
pub const SNAPSHOT_KEPT: Duration = Duration::from_secs(3_600);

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

/// Messages in the actor's mailbox: a question of each member in each tick.
pub const MAILBOX: usize = 1_024;

const _: () = assert!(BATCH_MUTATIONS <= kula_replica::limits::BATCH_REQUESTS_MAX);
const _: () = assert!(PIECE_BYTES <= kula_streaming::limits::PART_BYTES);
