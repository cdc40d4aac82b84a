//! Bounds of gossip, each with its reason.

use kula_wire::limits::TEXT_BYTES_MAX;
use std::time::Duration;

/// Known nodes: as many as `transport` keeps links to. Further ones are refused and counted.
pub const NODES_MAX: usize = 256;
/// Facts of one node. Each crate that announces needs one kind.
pub const FACTS_MAX: usize = 16;
/// Value of a fact: a number or a digest, not a document.
pub const FACT_BYTES_MAX: usize = 256;
/// Suspicions that one node may publish: it may suspect all others.
pub const SUSPICIONS_MAX: usize = NODES_MAX;
/// Name of a data centre or a rack.
pub const LOCATION_BYTES_MAX: usize = TEXT_BYTES_MAX;
/// Body of one message: small enough that an urgent frame behind it does not wait long on a slow link.
pub const BODY_BYTES_MAX: usize = 64 << 10;
/// An encoded digest: an id and two numbers.
pub const DIGEST_BYTES_MAX: usize = 17 + 9 + 9;
/// An encoded node state: introduction, description, counters, facts and suspicions, each with its version.
pub const NODE_STATE_BYTES_MAX: usize = (3 * (TEXT_BYTES_MAX + 12) + 96)
    + (TEXT_BYTES_MAX + 2 * LOCATION_BYTES_MAX + 64)
    + 64
    + FACTS_MAX * (FACT_BYTES_MAX + 24)
    + SUSPICIONS_MAX * (17 + 9 + 9 + 5);
/// Bytes of a delta without its entries: an id, three numbers and a length.
pub const DELTA_HEADER_BYTES_MAX: usize = 17 + 4 * 9;
/// The encoded lengths of a message's lists.
pub const LENGTHS_BYTES: usize = 32;
/// Highest valid generation. Generations are wall-clock times in microseconds, or one above a known generation, so a
/// higher value is forged.
pub const GENERATION_MAX: u64 = 1 << 62;
/// Highest valid version. Versions count the changes of one process, so a higher value is forged.
pub const VERSION_MAX: u64 = 1 << 62;

pub const INTERVAL_DEFAULT: Duration = Duration::from_secs(1);
pub const INTERVAL_MIN: Duration = Duration::from_millis(100);
pub const INTERVAL_MAX: Duration = Duration::from_secs(10);
pub const DOWN_SOURCES_DEFAULT: u32 = 2;
/// With more sources, a small cluster would never declare a dead node down.
pub const DOWN_SOURCES_MAX: u32 = 5;
/// Largest deviation of a round's start from the interval, as a fraction: nodes must not gossip in step.
pub const JITTER: f64 = 0.1;
/// Longest time until a peer's answer to a `Syn`.
pub const EXCHANGE_TIMEOUT: Duration = Duration::from_secs(1);
/// Number of peers that get a change of this node's own state at once: all of them in a small cluster.
pub const FANOUT_OWN: usize = 8;
/// Number of peers that a change of another node's state is passed on to at once: enough to reach everybody in a few
/// hops, few enough to die out.
pub const FANOUT_FORWARDED: usize = 2;
/// Shortest time between two rounds that spread this node's own changes, so that changes in quick succession travel
/// together.
pub const SPREAD_EVERY: Duration = Duration::from_millis(20);
/// As `SPREAD_EVERY`, for changes of other nodes. Longer, because many nodes change at once when a cluster starts.
pub const FORWARD_EVERY: Duration = Duration::from_millis(100);
/// Pause after a push to all peers, for each of them: a node pushes at most 250 messages a second.
pub const PUSH_PAUSE_PER_PEER: Duration = Duration::from_millis(4);
/// On average, one round in this many gossips with a connected peer that does not answer.
pub const SILENT_PEER_ONE_IN: f64 = 8.0;

/// Peers that are probed in each interval: all of them in a small cluster, by turns in a larger one.
pub const PROBED_EACH_ROUND: usize = 8;
/// Further peers that a node of a large cluster probes for each new suspect. A rack is declared down only once as many other
/// peers were heard, and a node that is cut off must miss half of them to know it.
pub const PROBED_PER_SUSPECT: usize = 2;
/// Longest time until a probed peer's answer. A dead one must be noticed within 5 s.
pub const PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Longest time until the helpers' answers.
pub const INDIRECT_PROBE_TIMEOUT: Duration = Duration::from_millis(500);
/// Longest time that a helper waits for the target: its answer must be back within `INDIRECT_PROBE_TIMEOUT`.
pub const HELPER_TIMEOUT: Duration = Duration::from_millis(400);
pub const HELPERS: usize = 3;
/// Delay of a timer from which the process counts as stalled. A stalled process could not hear its peers either.
pub const STALL_MIN: Duration = Duration::from_millis(400);
/// Time from the beginning of a missed probe to the next one.
pub const REPROBE_AFTER: Duration = Duration::from_millis(500);
/// Own probes under way. Further ones wait for a later round.
pub const PROBES_MAX: usize = 64;
/// Probes under way for peers. Further requests are answered "not reached"; the peer has other helpers.
pub const INDIRECT_PROBES_MAX: usize = 64;
/// A failed probe does not count as missed if the peer sent a message of its own within this many intervals.
pub const CONTACT_INTERVALS: f64 = 1.5;
/// Missed probes in a row after which a node's suspicion counts for DOWN.
pub const MISSED_FIRM: u32 = 2;
/// As `MISSED_FIRM`, where one node decides alone.
pub const MISSED_ALONE: u32 = 3;
/// Higher counts of missed probes are not sent: they would change nothing.
pub const MISSED_SENT_MAX: u32 = MISSED_ALONE;
/// Time for which a suspicion counts without being renewed.
pub const SUSPICION_TTL: Duration = Duration::from_secs(10);
/// As `SUSPICION_TTL`, in gossip intervals. The longer of the two applies.
pub const SUSPICION_TTL_ROUNDS: u32 = 5;
/// Interval at which a lasting suspicion is renewed: at least twice before it expires.
pub const SUSPICION_RENEWAL: Duration = Duration::from_secs(3);
/// Time for which a node that raised its incarnation is not declared down. Each further incarnation doubles it, up to
/// `INCARNATION_HOLD_MAX`. A node that only some can reach would otherwise flap.
pub const INCARNATION_HOLD: Duration = Duration::from_secs(1);
pub const INCARNATION_HOLD_MAX: Duration = Duration::from_secs(30);
/// After this time without a new incarnation the next one counts as the first.
pub const INCARNATION_FORGOTTEN: Duration = Duration::from_secs(60);
/// Number of new heartbeats that prove a node alive after it was declared down: more than can still be in flight when a
/// node dies.
pub const REVIVING_HEARTBEATS: u64 = 16;
/// Smoothed answer time from which a node counts as slow, and below which it no longer does: a half and a quarter of
/// `PROBE_TIMEOUT`.
pub const SLOW_FROM: Duration = Duration::from_millis(250);
pub const SLOW_UNTIL: Duration = Duration::from_millis(125);
/// A cut is logged when it lasts this long. A start, or a peer's restart, is shorter.
pub const CUT_OFF_LOGGED: Duration = Duration::from_secs(2);
/// Time for which a node declares nobody down after it was cut off: it must probe all peers anew first.
pub const CUT_OFF_AFTERMATH: Duration = Duration::from_secs(2);
/// A node without a vote is removed after it was down this long, and is not taken back from peers for twice as long.
pub const FORGET_AFTER: Duration = Duration::from_secs(600);

/// Time that a clean stop waits for the farewell to be sent.
pub const FAREWELL_WAIT: Duration = Duration::from_millis(50);
/// Subscribers are actors of this node.
pub const SUBSCRIBERS_MAX: usize = 64;
/// Messages that may wait for the actor.
pub const MAILBOX: usize = 1_024;

const _: () = assert!(HELPER_TIMEOUT.as_millis() < INDIRECT_PROBE_TIMEOUT.as_millis());
const _: () = assert!(SUSPICION_RENEWAL.as_millis() * 3 < SUSPICION_TTL.as_millis());
const _: () = assert!(MISSED_FIRM < MISSED_ALONE);
// The longest list of digests and the largest delta fit into one message together.
const _: () =
    assert!(NODES_MAX * DIGEST_BYTES_MAX + NODE_STATE_BYTES_MAX + DELTA_HEADER_BYTES_MAX + 64 <= BODY_BYTES_MAX);
