//! Bounds of transport, each with its reason.

use std::time::Duration;

/// Links that a node keeps. A larger cluster would need another topology than full mesh.
pub const PEERS_MAX: usize = 256;
/// Other members up to which each request thread has its own side link to each. With more, a thread has too few
/// requests for one member to share a system call.
pub const OWN_SIDE_LINKS_MEMBERS_MAX: usize = 8;
/// Such side links of one node: what 64 threads have for two members, and a quarter of the sessions.
pub const OWN_SIDE_LINKS_MAX: usize = 128;
/// Side links to one member where threads share them.
pub const SHARED_SIDE_LINKS_MAX: usize = 16;
/// Requests within `HEARTBEAT_EVERY` from which a side link saves more wake-ups than its pings cost.
pub const SIDE_LINK_REQUESTS_MIN: u32 = 8;
/// Time for which a side link stays open with fewer requests.
pub const SIDE_LINK_IDLE_MAX: Duration = Duration::from_secs(10);
/// A side link takes a large request if its size times the number of open requests is within this. So a backlog of
/// large requests forms at the link alone, whose session bounds the memory that they take at the peer.
pub const SIDE_LINK_BYTES: usize = 512 << 10;
/// Silence after which a side link takes no requests, because its peer may have closed it behind a partition.
pub const SIDE_LINK_SILENCE_MAX: Duration = Duration::from_secs(2);
/// Inbound connections: two for each peer, for the moment when a new one replaces an old one.
pub const SESSIONS_MAX: usize = 2 * PEERS_MAX;
/// Inbound connections without a finished handshake. A further one replaces the oldest of the host with most.
pub const HANDSHAKING_MAX: usize = 64;
/// Children of the nursery: links, side links, and twice the sessions, because an ended session counts until its task is gone.
pub const NURSERY_CAP: usize = PEERS_MAX + 3 * SESSIONS_MAX;
/// Longest time for making a connection.
pub const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
/// Longest time for the two frames of a handshake (`docs/internals/promises.md`, P24).
pub const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(5);
/// Interval between a link's pings.
pub const HEARTBEAT_EVERY: Duration = Duration::from_secs(1);
/// Idle links that a node pings in that interval. With more members, the links rest between their turns.
pub const IDLE_PINGS_MAX: u32 = 12;
/// Longest rest that a ping can announce: a little more than a link of the largest cluster needs.
pub const REST_MAX: Duration = Duration::from_secs(25);
/// A connection on which nothing arrives for this long is closed: a dead node must be noticed within 5 s.
pub const SILENCE_MAX: Duration = Duration::from_millis(4_500);
/// A connection whose peer reads nothing for this long is closed, while there is something to send.
pub const STALL_MAX: Duration = Duration::from_secs(5);
/// First wait before a reconnect. Doubles up to `RECONNECT_MAX`.
pub const RECONNECT_FIRST: Duration = Duration::from_millis(50);
pub const RECONNECT_MAX: Duration = Duration::from_secs(2);
/// Shortest interval between checks of the requests' deadlines, and so the most by which a timeout is late. Clients' deadlines are seconds.
pub const SWEEP_EVERY: Duration = Duration::from_millis(25);
/// Requests of one link that wait to be sent or answered: as many as the fastest measured peer answers in 400 ms,
/// and the hints for a distant one.
pub const REQUESTS_MAX: usize = 8_192 + 4_096;
/// Requests of one session that are being served. Further ones are answered with `Overloaded`.
pub const SERVING_MAX: usize = REQUESTS_MAX;
/// Bytes of those requests: as many as the peer's request lane may hold.
pub const SERVING_BYTES_MAX: usize = LANE_BYTES_MAX[1];
/// Requests up to this size are served also while large ones fill the memory of a small node.
pub const SMALL_REQUEST_BYTES: usize = 4 << 10;
/// Messages to a link that wait for its thread. A coordinator's message can have all requests of one turn.
pub const MAILBOX_LINK: usize = 8_192;
/// Messages to a session. Answers wait beside the mailbox; there are at most `SERVING_MAX`.
pub const MAILBOX_SESSION: usize = 8_192;
/// Messages to the directory: admissions and dials.
pub const MAILBOX_DIRECTORY: usize = 256;
/// Refused nodes that are remembered for operators.
pub const REFUSALS_MAX: usize = 64;
/// Time for which a refused node is remembered. One that still tries connects every `RECONNECT_MAX`.
pub const REFUSAL_FORGOTTEN_AFTER: Duration = Duration::from_secs(60);
/// Bytes of answers that may wait for a peer. Above this the peer's requests are not read, and back up in its own
/// socket buffers.
pub const ANSWERS_BYTES_MAX: usize = 8 << 20;
/// Bytes of one part of a large answer, and of other answers that may pass between two parts.
pub const PART_BYTES: usize = 256 << 10;
/// Bytes of large answers that may wait for a peer. An empty queue takes an answer of any size.
pub const LARGE_ANSWERS_BYTES_MAX: usize = 256 << 20;
/// Frames that may wait in the lanes: urgent, request, bulk.
pub const LANE_FRAMES_MAX: [usize; 3] = [1_024, 8_192, 8_192];
/// Bytes that may wait in the lanes. An empty lane takes a frame of any size.
pub const LANE_BYTES_MAX: [usize; 3] = [8 << 20, 64 << 20, 32 << 20];
/// Bytes of frames above `SMALL_REQUEST_BYTES` that a lane takes however little memory its node has: two of the largest values, with their keys.
pub const LANE_LARGE_BYTES_MIN: usize = 17 << 20;
/// Bytes in the request lane from which small reads and answers overtake. A busy peer takes seconds for a full lane.
pub const OVERTAKEN_BYTES_MIN: usize = 1 << 20;
/// Frames that overtake in a row. Together they are no larger than `OVERTAKEN_BYTES_MIN`.
pub const OVERTAKING_MAX: usize = 256;
/// Number of request frames after which one bulk frame is sent, so that requests cannot starve bulk transfers.
pub const BULK_ONE_IN: u32 = 8;
/// Bytes that are taken out of the lanes before the socket accepts them. An urgent frame waits for at most these bytes
/// and one more frame.
pub const OUTPUT_BYTES: usize = 128 << 10;
/// Bodies shorter than this are copied behind their header. Longer ones are written without a copy.
pub const COPIED_BELOW: usize = 4 << 10;
/// Bytes that a connection compresses before other tasks of the thread run.
pub(crate) const COMPRESSED_PER_POLL: usize = OUTPUT_BYTES / 2;
/// The window of a compressed connection, as a power of two. It holds the field names of recent requests, and a larger one
/// would take more memory for each peer.
pub(crate) const WINDOW_LOG: u32 = 14;
/// The largest window that a peer may choose, which leaves room for later releases.
pub(crate) const WINDOW_LOG_MAX: u32 = 17;
/// Buffer size of one read.
pub const READ_BYTES: usize = 64 << 10;
/// Room that is enough for a read while frames still hold the front of the buffer.
pub const READ_BYTES_MIN: usize = 16 << 10;
/// Buffer size of one read before the handshake is finished.
pub const READ_BYTES_HANDSHAKE: usize = 4 << 10;
/// Reads of one connection before other tasks of the thread run.
pub const READS_PER_POLL: usize = 8;
/// Pause of the listener after a failed accept, for example for lack of file descriptors.
pub const ACCEPT_PAUSE: Duration = Duration::from_millis(100);
/// Connections that are accepted before other tasks of the thread run.
pub const ACCEPTS_PER_POLL: usize = 16;

const _: () = assert!(HEARTBEAT_EVERY.as_millis() * 4 <= SILENCE_MAX.as_millis());
const _: () = assert!(HANDSHAKING_MAX <= SESSIONS_MAX);
const _: () = assert!(RECONNECT_MAX.as_millis() * 4 <= REFUSAL_FORGOTTEN_AFTER.as_millis());
