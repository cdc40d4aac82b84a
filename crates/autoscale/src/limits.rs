//! Bounds of the autoscaler, each with its reason.

use std::time::Duration;

/// Interval at which the member that acts looks at the cluster. A change waits this long after each of its steps.
pub const LOOK_EVERY: Duration = Duration::from_secs(5);
/// Span of one sample.
pub const MINUTE: Duration = Duration::from_secs(60);
/// Samples that a node keeps of itself, and the longest `autoscale.window`.
pub const MINUTES_MAX: usize = 60;
/// Time after which a member that has sent no new minutes counts as silent. Some answers may be lost.
pub const SILENT_AFTER: Duration = Duration::from_secs(30);
/// Time for another node to answer.
pub const ASK_TIMEOUT: Duration = Duration::from_secs(3);

/// Load after growth, as a part of the target: noise must not reach the target again.
pub const AIM: f64 = 0.8;
/// A node is removed only if the load of the others would then be at most this part of the target.
pub const SHRINK_BELOW: f64 = 0.5;
/// The p99 counts as too high from this multiple of its target. More nodes lower it less surely than the load.
pub const P99_OVER: f64 = 1.25;

/// Longest time that a provisioner's program may take. Machines themselves may take longer: the node is awaited.
pub const PROGRAM_TIMEOUT: Duration = Duration::from_secs(60);
/// Bytes that are read of what a program writes.
pub const OUTPUT_BYTES_MAX: usize = 64 << 10;
/// Bytes that are read of a response of the Kubernetes API server. A pod takes about 20 KiB, and more with injected containers.
pub const API_RESPONSE_BYTES_MAX: usize = 4 << 20;
/// Pods in one response, so that it fits `API_RESPONSE_BYTES_MAX`.
pub const PODS_PER_PAGE: u64 = 25;
/// Interval at which `kula rollout` reads its StatefulSet: that of the pods' readiness probe.
pub const ROLLOUT_LOOK_EVERY: Duration = Duration::from_secs(2);
/// Ready pods that `kula rollout` tries for one answer. Each may cost a timeout.
pub const ROLLOUT_ASKED_MAX: usize = 3;
/// Time for one request to the Kubernetes API server, which normally answers within a second.
pub const API_TIMEOUT: Duration = Duration::from_secs(10);
/// Bytes that are kept of the API server's reason for a refusal, so that the next step fits into `TEXT_BYTES_MAX`.
pub const API_MESSAGE_BYTES_MAX: usize = 300;
/// Attempts to update a StatefulSet's scale. Every change of the set's status can make one conflict.
pub const SCALE_UPDATES_MAX: usize = 5;
/// Pods of a StatefulSet that are listed: ten times the largest `autoscale.max_nodes`.
pub const PODS_MAX: u64 = 10_000;
/// Time after which a machine that was started and whose node has not come is started again.
pub const COMES_WITHIN: Duration = Duration::from_secs(300);
/// Time for which a member is silent before its pod is asked for. Several looks may go unanswered on a busy node.
pub const POD_MISSED_AFTER: Duration = Duration::from_secs(30);
/// Wait before a step that failed is made again.
pub const RETRY: Duration = Duration::from_secs(60);
/// Time after which a change that was begun and is no longer asked for is dropped.
pub const CARRY_ON: Duration = Duration::from_secs(900);
/// Time in which a node that has left ends by itself, before its machine is stopped.
pub const ENDS_WITHIN: Duration = Duration::from_secs(30);
/// Times that a machine whose node has left is stopped. After that only the status names it.
pub const STOPS_MAX: u32 = 5;
/// Time for the ring to take a change. A majority of the members must sync it.
pub const PLAN_TIMEOUT: Duration = Duration::from_secs(10);

/// Bytes of `autoscale.size_file`, which holds two numbers.
pub const SIZE_FILE_BYTES_MAX: u64 = 64;
/// Events that the status lists, and bytes of a text in it.
pub const EVENTS_MAX: usize = 16;
pub const TEXT_BYTES_MAX: usize = 512;
/// Lines of a trace: a year of minutes.
pub const TRACE_LINES_MAX: usize = 366 * 24 * 60;

const _: () = assert!(AIM * 1.2 < 1.0, "after growth, noise of a fifth stays below the target");
// A load at its target with noise of +20 % grows the cluster to at most 1.2 / AIM times its nodes. Noise of −20 % must
// then not shrink it.
const _: () = assert!(0.8 / (1.2 / AIM) > SHRINK_BELOW);
/// Longest time between the two looks that show an orderly leave. A longer gap could hide the loss of the node.
pub const LEAVE_SEEN_WITHIN: Duration = LOOK_EVERY.saturating_mul(2);
