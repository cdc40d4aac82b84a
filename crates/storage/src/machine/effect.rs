//! The instructions of a shard's machine to its actor.

use crate::{
    FlushReport, StorageError, WritesChecked,
    engine::{ChangeKind, Job, LossSearch},
};
use bytes::Bytes;
use kula_disk::log::Position;
use std::time::Duration;

/// An instruction to the actor.
pub enum Effect {
    /// Append these mutations to the commit log. The answer is `logged`, or `append_refused` if the log took none.
    /// The change log also gets those at the positions `changes`.
    Append { encoded: Vec<Bytes>, changes: Vec<(usize, ChangeKind)> },
    /// Run this job after a delay. The answer is `ended`.
    Run { job: Job, after: Duration },
    /// Tell the commit log that this shard no longer needs its records before `until`. `tables` got new SSTables.
    Flushed { until: Position, report: FlushReport, tables: Vec<kula_types::TableId> },
    /// Tell what the writes that were joined have found at their keys.
    Checked { checked: WritesChecked },
    /// Finish this search on a thread that may wait for the device.
    SearchLoss { search: Box<LossSearch> },
    /// Drop the job on another thread: it owns the flushed memtable, whose many small allocations take long to free,
    /// or deleted SSTables, whose closing waits for the device.
    Free { flushed: Job },
    /// Count the SSTables that a merge replaced, and the tombstones that it purged.
    Merged { tables: usize, bytes: u64, purged: u64 },
    /// Count the staged SSTables that have become live.
    Adopted { bytes: u64 },
    /// Log that this shard drops data of ranges that the node gave up.
    CleanUpBegan,
    /// Log that no SSTable has much of such data any more, and the disk space that merges have freed meanwhile.
    CleanUpEnded { freed_bytes: u64 },
    /// Log what a scrub found.
    Scrubbed { found: String },
    /// Log that the indexes of an SSTable could not be built.
    IndexFailed { error: StorageError },
    /// Call `woken` after a delay.
    Wake { wake: Wake, after: Duration },
    /// Log that a job waits for disk space or file descriptors.
    Waits { what: &'static str, cause: String, retry: Duration },
    /// Stop the node, because the contents of the disk are uncertain.
    Fence { why: String },
}

/// The purpose of a timer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Wake {
    /// Acknowledge the writes that have been held back longest.
    HeldBack,
    /// Plan merges of any size again, after one of them needed more disk space than there was.
    Merge,
    /// Check whether all values of an SSTable have expired.
    Expiry,
    /// Retry a flush that found no room on the disk.
    Flush,
    /// Begin the flush or the merge that a refused write waits for.
    NextJob,
}
