//! Bounds and intervals of development clusters, each with its reason.

use std::time::Duration;

/// Processes on one machine: each is a whole node with its threads and files. More nodes than this are a test of the
/// machine.
pub const NODES_MAX: u32 = 64;
/// The default number of nodes: the smallest cluster that keeps a quorum when it loses one.
pub const NODES_DEFAULT: u32 = 3;
/// Free disk space that a node keeps (`storage.reserve`), 1 GiB. The default, a share of the disk, suits machines that
/// serve nothing else. On a large disk that is rather full it would refuse the first value.
pub const RESERVE_BYTES: u64 = 1 << 30;
/// The longest that `up` waits. A start replays at most the commit log that the configuration allows.
pub const UP_MAX: Duration = Duration::from_secs(60);
/// The longest that `start` and `resume` wait.
pub const START_MAX: Duration = Duration::from_secs(30);
/// The longest that `down` waits: a node finishes requests under way for up to 10 s.
pub const DOWN_MAX: Duration = Duration::from_secs(30);
/// The longest that SIGKILL may take: a process that waits for a disk cannot die before the disk answers.
pub const KILL_MAX: Duration = Duration::from_secs(10);
/// Interval between two checks of a node: a small part of the time that a start takes.
pub const LOOK_EVERY: Duration = Duration::from_millis(20);
/// A node whose status takes longer counts as silent. It waits up to half a second for other nodes itself.
pub const ANSWER_MAX: Duration = Duration::from_millis(1500);
/// Bytes of a log that are looked at from its end.
pub const LOG_TAIL_BYTES: u64 = 4 << 20;
/// Characters of a log line in an error.
pub const LOG_LINE_CHARS: usize = 400;
/// Longest time until a new process shows its command line. The kernel causes the delay, not the node.
pub const NAMED_MAX: Duration = Duration::from_secs(1);
/// Sentences in an error about what is missing: a person reads no more.
pub const MISSING_SHOWN_MAX: usize = 6;
/// Time without any progress after which a change of the cluster's size is given up: a node that is down holds it up.
pub const STANDSTILL_MAX: Duration = Duration::from_secs(60);
/// Interval between two checks of a cluster that serves clients, as during a transfer.
pub const TRANSFER_LOOK_EVERY: Duration = Duration::from_millis(250);
