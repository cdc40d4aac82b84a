#![doc = include_str!("../../../../docs/format/segment-log.md")]

mod error;
mod format;
mod live;
mod payload;
mod reader;
mod replay;
mod segment_log;
mod segments;

pub use error::{Damage, DamageKind, LogError};
pub use live::{Entry, LiveRecords};
pub use payload::{Checksum, Payload};
pub use replay::{Loss, Replay, Replayed};
pub use segment_log::SegmentLog;

use crate::limits;

/// A position in a log: the start of a record, or the end of the last record. Later records have greater positions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Position {
    pub segment: u64,
    pub offset: u32,
}

impl Position {
    /// The position before all records of any log.
    pub const START: Position = Position { segment: 0, offset: 0 };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogConfig {
    /// Kind of the records. A directory with records of another kind is refused.
    pub kind: u16,
    /// Length of each segment file in bytes, of which 8 KiB are for headers.
    pub segment_bytes: u32,
    /// Largest payload in bytes. Must fit a segment.
    pub record_bytes_max: u32,
    /// Number of retired segments to keep for reuse. Further ones are deleted.
    pub spares_max: usize,
    /// Lowest number for a new segment. Must be above every position that the caller has stored. Otherwise a position
    /// could be used twice after the directory was emptied.
    pub first_segment: u64,
    /// Position up to which the log was durable, as the caller has stored it. Without it, damage at the very end of the
    /// log looks like a batch that was never acknowledged.
    pub synced: Position,
}

impl LogConfig {
    pub fn new(kind: u16, record_bytes_max: u32) -> LogConfig {
        LogConfig {
            kind,
            segment_bytes: limits::LOG_SEGMENT_BYTES_DEFAULT,
            record_bytes_max,
            spares_max: limits::LOG_SPARES_DEFAULT,
            first_segment: 1,
            synced: Position::START,
        }
    }
}
