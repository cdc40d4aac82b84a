//! Bounds of the catalogue actor, each with its reason.

use std::time::Duration;

/// Operations that may wait while one is running. Further ones get `CatalogError::Overloaded`.
pub const OPERATIONS_WAITING_MAX: usize = 64;
/// Messages in the catalogue's mailbox: the waiting operations, and as many look-ups and answers of the ring.
pub const MAILBOX: usize = 2 * OPERATIONS_WAITING_MAX;
/// Subscribers are actors of this node.
pub const SUBSCRIBERS_MAX: usize = 64;
/// Changes that are durable here and wait until the other nodes have them. Further operations get `CatalogError::Overloaded`.
pub const AGREEING_MAX: usize = 64;
/// Longest time that a change waits for the other live nodes. After that the answer names those that lack it.
pub const AGREE_TIMEOUT: Duration = Duration::from_secs(10);
/// Interval at which nodes that lack a change are notified again while an operation waits for them: several disk syncs
/// long.
pub const NOTIFY_AGAIN: Duration = Duration::from_millis(100);
/// Interval between comparisons of the other nodes' announced digests with this node's.
pub const TICK: Duration = Duration::from_secs(1);
/// Longest time until a peer's answer.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// Schemas that are pulled at once. The next tick pulls further ones.
pub const PULLS_MAX: usize = 4;
/// Time that the creation of a keyspace waits if the ring already has other settings under its name. Either they are
/// left over from a dropped keyspace, or another node is creating the keyspace right now and has done only the first of
/// its two steps. The steps are several disk syncs apart.
pub const SETTLE: Duration = Duration::from_secs(1);
/// `Schema::bytes` up to which definitions can be added: 4 KiB for each of the most tables.
pub const DEFINED_BYTES_MAX: usize = 64 << 20;
/// The same for a join, because two nodes may have added definitions at the same time.
pub const JOINED_BYTES_MAX: usize = 72 << 20;
/// Tombstones that start a new era. An era costs two small changes, and this many tombstones take about 10 kB.
pub const TOMBSTONES_PER_ERA: usize = 64;
/// Changes of which a node can send a patch. A peer that is further behind gets the whole schema.
pub const CHANGES_KEPT: usize = 256;
/// Ids in those changes, at 16 bytes each: a seal round of the most tables, and as many again.
pub const CHANGED_IDS_KEPT: usize = 6 * kula_schema::limits::TABLES_MAX;
/// Versions that a pull names, so that one is usually common to two nodes that change the schema at the same time.
pub const DIGESTS_PER_PULL: usize = 8;
/// Bytes of a page, which crosses a link of 2 Mbit/s within `REQUEST_TIMEOUT`.
pub const PAGE_BYTES: usize = if cfg!(test) { 4 << 10 } else { 256 << 10 };
/// Answers of several pages that a node keeps at once. Peers that ask for the same changes share one.
pub const LONG_ANSWERS_MAX: usize = 4;
/// Time for which such an answer outlasts the last request for it, so that a peer's next attempt finds it.
pub const LONG_ANSWER_KEPT: Duration = Duration::from_secs(5);
/// Time without an answer after which another peer is asked for the same version.
pub const PULL_ELSEWHERE: Duration = Duration::from_millis(500);
/// Time for which a peer's schema may differ, with neither changing, before it is pulled whole.
pub const APART_MAX: Duration = Duration::from_secs(30);

/// The largest encoded schema that a full disk must still take: this one, with the seals of its tables and with the borders
/// of the ranges that the node then holds. The steps are coarse, so that few changes resize the reserve.
pub(crate) fn reserved_bytes(schema: &kula_schema::Schema, partitions: u32) -> usize {
    let bytes = schema.bytes() + (schema.definitions() << 10) + 16 * partitions as usize + (8 << 10);
    bytes.next_multiple_of(32 << 10).min(JOINED_BYTES_MAX)
}

// A table's seal and remembered rounds take up to 1 KiB, which `Schema::bytes` leaves out.
const _: () = assert!(JOINED_BYTES_MAX + (kula_schema::limits::TABLES_MAX << 10) < kula_schema::limits::FORM_BYTES_MAX);
const _: () = assert!(kula_schema::limits::FORM_BYTES_MAX <= kula_disk::limits::STATE_BYTES_MAX);

/// The wait of a change for members to confirm this node's schema. The change is refused at the next `TICK` after that.
pub const CONFIRM_TIMEOUT: Duration = Duration::from_secs(3);
/// Longest wait for a majority that gossip shows as up to report this node's schema: time for a pull of several pages.
pub const MAJORITY_TIMEOUT: Duration = Duration::from_secs(5);
/// Time after which a statement is not proposed any more, because others have come first all the time.
pub const STATEMENT_TIMEOUT: Duration = Duration::from_secs(10);
/// Longest pause of a proposer that has won among several: time for some decrees, and little of `STATEMENT_TIMEOUT`.
pub const WINNER_PAUSE_MAX: Duration = Duration::from_secs(2);
/// Size of a delta from which further statements wait for the next proposal. The ring keeps the delta until then.
pub const PROPOSED_BYTES: usize = 64 << 10;
