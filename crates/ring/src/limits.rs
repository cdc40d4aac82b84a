//! Bounds of the ring actor, each with its reason.

use kula_wire::limits::BODY_BYTES_MAX;
use std::time::Duration;

/// Changes that may wait while one is being made. Operators change rings by hand; only a runaway loop fills the queue.
pub const COMMITS_WAITING_MAX: usize = 64;
/// Messages in the ring actor's mailbox: the waiting changes, and as many look-ups. Peers' votes are forced past this
/// bound.
pub const MAILBOX: usize = 2 * COMMITS_WAITING_MAX;
/// Subscribers are actors of this node.
pub const SUBSCRIBERS_MAX: usize = 32;
/// Longest time that a change may take. After that the answer says whether the ring may still change.
pub const COMMIT_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which a change is tried although gossip misses the majority, because members may just be returning.
pub const MAJORITY_AWAITED: Duration = Duration::from_millis(500);
/// Longest time that each phase of an attempt waits for members: about a hundred times two disk syncs and a round trip.
pub const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// First wait after a failed attempt: several syncs long, so that the competing proposer succeeds. Doubles up to
/// `BACKOFF_MAX`, with a random factor from 0.5 to 1.5.
pub const BACKOFF_FIRST: Duration = Duration::from_millis(20);
pub const BACKOFF_MAX: Duration = Duration::from_secs(1);
/// Interval at which the view of the other nodes is updated; `TICK_WAITING` while there is no ring.
pub const TICK: Duration = Duration::from_secs(1);
pub const TICK_WAITING: Duration = Duration::from_millis(100);
/// Time that a candidate waits for seeds that are not connected yet: a connection may take 2 s (`transport`), and its
/// handshake tells whether there is a ring.
pub const SETTLE: Duration = Duration::from_millis(2_500);
/// Time that a founder waits after each new node for further ones, if `expect` does not give their number. A node that
/// started before its seed connects within 2 s (`transport`), and gossip spreads it within two intervals.
pub const NEWCOMER_TIMEOUT: Duration = Duration::from_secs(4);
/// Peers that are asked for their ring at once. Their rings are mostly equal.
pub const PULLS_MAX: usize = 3;
/// Interval at which a member proposes its new name and address, and the longer one once that was refused.
pub const SELF_UPDATE_EVERY: Duration = Duration::from_secs(5);
pub const SELF_UPDATE_REFUSED: Duration = Duration::from_secs(300);
/// Encoded size of a ring, which must fit one frame. The largest possible ring (64 data centres with 65,536 partitions
/// each) is larger; only a cluster of one member can have it.
pub const RING_BYTES_MAX: usize = BODY_BYTES_MAX - (1 << 10);
/// Latest rings against which a patch can be made or read. A peer that is further behind gets the whole ring, compressed.
pub const PATCH_BASES_MAX: usize = 4;
/// Zstandard's level for patches. One patch goes to all members, so it is worth more time than a block of data.
pub const PATCH_LEVEL: i32 = 9;
/// Most node names in the sentence that tells operators what a node waits for. Further ones are only counted.
pub const NAMES_SHOWN_MAX: usize = 16;

const _: () = assert!(BACKOFF_FIRST.as_millis() < BACKOFF_MAX.as_millis());
const _: () = assert!(2 * REQUEST_TIMEOUT.as_millis() < COMMIT_TIMEOUT.as_millis());
const _: () = assert!(kula_placement::limits::MEMBERS_MAX <= kula_gossip::limits::NODES_MAX);
