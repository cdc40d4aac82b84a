//! Turns the positions that a replay passes into a `Progress`.

use crate::Progress;
use kula_disk::log::{Position, Replay};

/// Bytes of a segment between two updates, each of which looks at all segments.
const STEP_BYTES: u32 = 256 << 10;

pub struct ReplayMeter<'a> {
    replay: &'a Replay,
    progress: &'a Progress,
    bytes_left: u64,
    next_update: Position,
}

impl<'a> ReplayMeter<'a> {
    pub fn new(replay: &'a Replay, from: Position, progress: &'a Progress) -> Self {
        let bytes_left = replay.bytes_from(from);
        progress.expect(bytes_left);
        ReplayMeter { replay, progress, bytes_left, next_update: from }
    }

    /// Notes that all records before `position` are replayed.
    pub fn reached(&mut self, position: Position) {
        if position >= self.next_update {
            let bytes_left = self.replay.bytes_from(position);
            self.progress.advance(self.bytes_left.saturating_sub(bytes_left));
            self.bytes_left = bytes_left;
            self.next_update = Position { offset: position.offset.saturating_add(STEP_BYTES), ..position };
        }
    }

    pub fn finish(self) {
        self.progress.advance(self.bytes_left);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_disk::{
        SimDisk,
        log::{LogConfig, LogError, Loss, SegmentLog},
    };
    use std::sync::Arc;

    #[test]
    fn progress_follows_the_records_that_are_not_flushed() {
        let config = LogConfig { segment_bytes: 64 << 10, ..LogConfig::new(1, 16 << 10) };
        let disk = Arc::new(SimDisk::new(1));
        let (mut log, _) = SegmentLog::open(disk.clone(), "log", config).unwrap();
        let mut append = |records| {
            for _ in 0..records {
                log.append(&[&[7; 10_000]]).unwrap();
            }
            log.sync().unwrap();
            log.end()
        };
        let flushed = append(42);
        append(100);
        drop(log);
        let (replay, progress) = (SegmentLog::open(disk, "log", config).unwrap().1, Progress::default());
        let percent = || progress.report().bytes_done * 100 / progress.report().bytes_total;
        let (mut meter, mut records) = (ReplayMeter::new(&replay, flushed, &progress), 0);
        let each = |position, _: &[u8]| {
            meter.reached(position);
            assert!(percent().abs_diff(records) <= 6, "{}% after {records} records", percent());
            records += 1;
            Ok::<_, LogError>(())
        };
        replay.run(flushed, Loss::Refuse, each).unwrap();
        meter.finish();
        assert_eq!((records, percent()), (100, 100));
    }
}
