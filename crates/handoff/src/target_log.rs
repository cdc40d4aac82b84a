//! The hints of one target: a segment log, the position up to which it is delivered, and the number of remaining hints.
//!
//! Delivery proceeds in *runs*. A run begins by reopening the log. This freezes the existing segments for reading,
//! while new hints go to new segments. Each acknowledgement lowers the run's count of hints, so the count that
//! remains at the end is the number of hints that could not be read back from the disk.
//!
//! A crash loses no hint: a hint is synced before the coordinator is told that it is kept, and is deleted only after
//! the target has acknowledged it.

use crate::{
    config::HandoffConfig,
    extent::Extent,
    limits,
    record::{self, DELIVERED, Hint, RecordError},
};
use bytes::Bytes;
use kula_disk::{
    Disk, DiskError,
    atomic::{StateError, read_atomic, write_atomic},
    log::{Damage, LogConfig, LogError, Loss, Position, Replay, SegmentLog},
};
use kula_types::{NodeId, Timestamp};
use std::{mem, sync::Arc};

/// The directory of all hints.
pub(crate) const HINTS: &str = "hints";
const QUARANTINE: &str = "hints/damaged";

/// Sizes in bytes. Tests use small ones.
#[derive(Clone, Copy, Debug)]
pub struct Sizes {
    /// Upper bound for the hints kept for one target.
    pub owed_max: u64,
    pub segment: u32,
    /// Largest record in a segment of normal size.
    pub segment_record: u32,
    /// Size of a segment for larger records.
    pub large_segment: u32,
    pub large_record: u32,
}

impl Sizes {
    pub fn of(config: &HandoffConfig) -> Self {
        #[allow(clippy::cast_possible_truncation, reason = "a constant far below 4 Gi, checked below")]
        const LARGE_RECORD: u32 = record::RECORD_BYTES_MAX as u32;
        const _: () =
            assert!(LARGE_RECORD as usize == record::RECORD_BYTES_MAX && LARGE_RECORD < limits::LARGE_SEGMENT_BYTES);
        Sizes {
            owed_max: config.max_bytes,
            segment: limits::SEGMENT_BYTES,
            segment_record: limits::SEGMENT_RECORD_BYTES,
            large_segment: limits::LARGE_SEGMENT_BYTES,
            large_record: LARGE_RECORD,
        }
    }
}

/// Number, bytes and age of a set of hints.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Owed {
    pub count: u64,
    pub bytes: u64,
    /// Time at which the oldest hint was stored. After some hints were delivered this is a lower bound.
    pub oldest: Option<Timestamp>,
}

impl Owed {
    fn add(&mut self, stored: Timestamp, bytes: u64) {
        self.count += 1;
        self.bytes += bytes;
        self.oldest = self.oldest.or(Some(stored));
    }

    fn and(self, later: Owed) -> Owed {
        Owed { count: self.count + later.count, bytes: self.bytes + later.bytes, oldest: self.oldest.or(later.oldest) }
    }
}

/// Errors of an operation on a hint log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LogFailure {
    /// The disk is full, or no more files can be opened. The call can be repeated later.
    #[error("there is no room on the disk")]
    DiskFull,
    /// The disk failed. The contents of the log are unknown until a restart reads it again.
    #[error("the log of hints for {target} failed: {cause}")]
    Broken { target: NodeId, cause: LogError },
}

/// Damage found at the start or during a run. Each finding is logged once.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Finding {
    /// The log could not be opened. It was renamed, and an empty one was created.
    PutAside { dir: String, cause: LogError },
    /// Records are lost. The segment gets a hard link in the quarantine, unless the quarantine is full.
    Damaged(Damage),
    /// The rest of this segment cannot be read and is skipped.
    Unreadable { segment: u64, cause: LogError },
    /// A record is not a hint for this target. Its segment gets a hard link in the quarantine.
    NoHint { at: Position, why: RecordError },
    /// The delivered position cannot be read, so all hints are sent again.
    PositionLost { cause: String },
}

impl Finding {
    pub(crate) fn costs_hints(&self) -> bool {
        match self {
            Finding::PutAside { .. } | Finding::Damaged(_) | Finding::Unreadable { .. } | Finding::NoHint { .. } => {
                true
            }
            Finding::PositionLost { .. } => false,
        }
    }
}

/// Consecutive hints of a run.
#[derive(Debug)]
pub struct Chunk {
    pub hints: Vec<(Position, Hint)>,
    /// Position at which the next read continues.
    pub next: Position,
    /// Whether these are the last hints of the run.
    pub is_end: bool,
}

pub struct TargetLog {
    disk: Arc<dyn Disk>,
    target: NodeId,
    dir: String,
    /// Name of the file with the delivered position.
    delivered_file: String,
    sizes: Sizes,
    /// The open log; None if the disk was too full to open it. The next `append` tries again.
    log: Option<SegmentLog>,
    is_large: bool,
    /// Whether records were appended since the last sync.
    is_dirty: bool,
    /// The last batch is synced, but the log does not say so yet. Damage to it would pass for an unfinished write.
    is_unsealed: bool,
    /// All hints before this position are delivered.
    delivered: Position,
    /// The delivered position that is on disk.
    stored: Position,
    run: Option<FrozenLog>,
    /// Hints of the current run that are not acknowledged yet.
    in_run: Owed,
    /// Hints appended since the run began. Invariant: their segments come after those of the run.
    in_tail: Owed,
    /// The tokens of all hints of the run, and of those since.
    run_extent: Extent,
    tail_extent: Extent,
    buffer: Vec<u8>,
    findings: Vec<Finding>,
    /// Findings that were already returned, at most `QUARANTINE_MAX`. Each read of a damaged segment finds them again.
    reported: Vec<Finding>,
}

/// The extent of the log when the current run began.
struct FrozenLog {
    replay: Replay,
    end: Position,
    /// Oldest segment that is not deleted yet.
    segment: u64,
}

/// The reason why an iteration over a log's records stopped early.
enum Stop {
    Enough,
    Log(LogError),
}

impl From<LogError> for Stop {
    fn from(error: LogError) -> Self {
        Stop::Log(error)
    }
}

impl LogFailure {
    pub(crate) fn of(target: NodeId, cause: LogError) -> LogFailure {
        match cause {
            LogError::Full { .. } => LogFailure::DiskFull,
            LogError::Disk(error) if error.is_temporary() => LogFailure::DiskFull,
            cause => LogFailure::Broken { target, cause },
        }
    }
}

impl TargetLog {
    /// Opens or creates the log of `target` in the directory `HINTS`, and counts its hints. A log that cannot be opened
    /// is renamed, and an empty one takes its place: damaged hints must not keep a node from starting.
    pub fn open(disk: Arc<dyn Disk>, target: NodeId, sizes: Sizes) -> Result<TargetLog, LogFailure> {
        let (dir, delivered_file) = (format!("{HINTS}/{target}"), format!("{HINTS}/{target}.delivered"));
        let mut log = TargetLog {
            disk,
            target,
            dir,
            delivered_file,
            sizes,
            log: None,
            is_large: false,
            is_dirty: false,
            is_unsealed: false,
            delivered: Position::START,
            stored: Position::START,
            run: None,
            in_run: Owed::default(),
            in_tail: Owed::default(),
            run_extent: Extent::default(),
            tail_extent: Extent::default(),
            buffer: Vec::new(),
            findings: Vec::new(),
            reported: Vec::new(),
        };
        log.delivered = log.read_delivered()?;
        log.stored = log.delivered;
        let replay = match log.reopen(false) {
            Ok(replay) => replay,
            Err(LogFailure::DiskFull) => return Err(LogFailure::DiskFull),
            Err(LogFailure::Broken { cause, .. }) => {
                let dir = log.put_aside().map_err(|error| log.failure(error))?;
                log.findings.push(Finding::PutAside { dir, cause });
                log.reopen(false)?
            }
        };
        log.count(&replay);
        Ok(log)
    }

    /// Damage found since the last call.
    pub fn take_findings(&mut self) -> Vec<Finding> {
        let mut findings = mem::take(&mut self.findings);
        findings.retain(|finding| !self.reported.contains(finding));
        self.reported.extend(findings.iter().take(limits::QUARANTINE_MAX - self.reported.len()).cloned());
        findings
    }

    /// Whether the log is undamaged and its target is owed nothing.
    pub fn is_clean(&self) -> bool {
        self.owed() == Owed::default() && self.findings.is_empty()
    }

    /// Deletes the log.
    pub fn forget(self) -> Result<(), LogFailure> {
        let TargetLog { disk, target, dir, delivered_file, log, .. } = self;
        drop(log);
        let delete = || {
            // The delivered position is durably deleted first. A stale one would skip hints of the target's next log.
            if disk.exists(&delivered_file)? {
                disk.unlink(&delivered_file)?;
                disk.sync_dir(HINTS)?;
            }
            for name in disk.list(&dir)? {
                disk.unlink(&format!("{dir}/{name}"))?;
            }
            disk.remove_dir(&dir)
        };
        delete().map_err(|error: DiskError| LogFailure::of(target, LogError::Disk(error)))
    }

    /// Whether hints were lost according to the findings that `take_findings` will return.
    pub fn has_lost_hints(&self) -> bool {
        self.findings.iter().any(Finding::costs_hints)
    }

    /// Hints that are not acknowledged yet.
    pub fn owed(&self) -> Owed {
        self.in_run.and(self.in_tail)
    }

    /// The extents that have all hints which are not acknowledged yet.
    pub(crate) fn extents(&self) -> [&Extent; 2] {
        [&self.run_extent, &self.tail_extent]
    }

    /// Upper bound for the hints of this target, in bytes.
    pub fn owed_bytes_max(&self) -> u64 {
        self.sizes.owed_max
    }

    pub(crate) fn set_owed_bytes_max(&mut self, bytes: u64) {
        self.sizes.owed_max = bytes;
    }

    /// Size of the largest hint that fits, measured as `Hint::bytes`.
    pub fn hint_bytes_max(&self) -> usize {
        usize::try_from(self.sizes.large_record).unwrap_or(usize::MAX)
    }

    /// Appends hints, none larger than `hint_bytes_max`. They are durable after `sync`. After `DiskFull` the whole batch
    /// counts as refused, although some of its hints may be delivered.
    pub fn append(&mut self, hints: &[Hint]) -> Result<(), LogFailure> {
        let largest = hints.iter().map(Hint::bytes).max().unwrap_or(0);
        let is_large = self.is_large || largest as u64 > u64::from(self.sizes.segment_record);
        if self.log.is_none() || is_large != self.is_large {
            // Reopening reads the log from the disk, so everything written must be synced first.
            self.sync()?;
            self.reopen(is_large).map(drop)?;
        }
        self.buffer.clear();
        hints.iter().for_each(|hint| record::encode(self.target, hint, &mut self.buffer));
        let mut rest = &self.buffer[..];
        let payload = |hint: &Hint| {
            let (payload, tail) = rest.split_at(hint.bytes());
            rest = tail;
            payload
        };
        let payloads: Vec<&[u8]> = hints.iter().map(payload).collect();
        let Some(log) = &mut self.log else { return Err(LogFailure::DiskFull) };
        self.is_dirty = true;
        log.append(&payloads).map_err(|cause| LogFailure::of(self.target, cause))?;
        hints.iter().for_each(|hint| self.in_tail.add(hint.stored, hint.bytes() as u64));
        hints.iter().for_each(|hint| self.tail_extent.add(hint.token, &hint.mutation));
        if self.buffer.capacity() > limits::BATCH_BYTES_MAX {
            self.buffer = Vec::new();
        }
        Ok(())
    }

    /// Makes the appended hints durable.
    pub fn sync(&mut self) -> Result<(), LogFailure> {
        if let Some(log) = self.log.as_mut().filter(|_| self.is_dirty) {
            // Even a lack of space is fatal here: after a failed sync the contents of the file are unknown.
            log.sync().map_err(|cause| LogFailure::Broken { target: self.target, cause })?;
            self.is_dirty = false;
            self.is_unsealed = true;
        }
        Ok(())
    }

    /// Marks the last batch as durable, and stores the delivered position if the disk had no room for it before. Called
    /// when idle.
    pub fn settle(&mut self) -> Result<(), LogFailure> {
        self.pause(self.delivered)?;
        if let Some(log) = self.log.as_mut().filter(|_| mem::take(&mut self.is_unsealed)) {
            log.seal().map_err(|cause| LogFailure::of(self.target, cause))?;
        }
        Ok(())
    }

    /// Begins a run over the current contents of the log, and returns the position of its first hint. Panics if a
    /// run is under way.
    pub fn begin_run(&mut self) -> Result<Position, LogFailure> {
        assert!(self.run.is_none(), "one run after the other");
        // The log may contain unsynced records of a refused batch.
        self.sync()?;
        let replay = self.reopen(false)?;
        let end = self.log.as_ref().map_or(Position::START, SegmentLog::end);
        self.run = Some(FrozenLog { replay, end, segment: self.delivered.segment });
        self.in_run = mem::take(&mut self.in_tail);
        self.run_extent = mem::take(&mut self.tail_extent);
        Ok(self.delivered)
    }

    /// Reads hints of the run from position `from` on, until there are `count_max` hints or `bytes_max` bytes.
    pub fn read(&mut self, from: Position, count_max: usize, bytes_max: usize) -> Result<Chunk, LogFailure> {
        let mut chunk = Chunk { hints: Vec::new(), next: from, is_end: true };
        let Some(run) = &self.run else { return Ok(chunk) };
        let (mut bytes, target) = (0, self.target);
        let hints = &mut chunk.hints;
        let walked = walk(&run.replay, &mut chunk.next, run.end, &mut self.findings, |position, payload| {
            if hints.len() >= count_max || bytes >= bytes_max {
                return Err(Stop::Enough);
            }
            bytes += payload.len();
            // Records that are not hints for this target were reported when the log was opened.
            if let Ok((token, stored, mutation)) = record::parse(target, payload) {
                hints.push((position, Hint { token, stored, mutation: Bytes::copy_from_slice(mutation) }));
            }
            Ok(())
        });
        chunk.is_end = walked.map_err(|error| self.failure(error))?;
        self.link_findings();
        Ok(chunk)
    }

    /// Records that `count` more hints are acknowledged, which are all that remained before the position `before`.
    pub fn acknowledged(
        &mut self,
        before: Position,
        count: u64,
        bytes: u64,
        newest: Timestamp,
    ) -> Result<(), LogFailure> {
        self.in_run.count = self.in_run.count.saturating_sub(count);
        self.in_run.bytes = self.in_run.bytes.saturating_sub(bytes);
        self.in_run.oldest = self.in_run.oldest.filter(|_| self.in_run.count > 0).map(|oldest| oldest.max(newest));
        match &mut self.run {
            Some(run) if run.segment < before.segment => {
                run.segment = before.segment;
                self.retire(before)
            }
            Some(_) | None => Ok(()),
        }
    }

    /// Stores the delivered position, so that a restart does not send earlier hints again.
    pub fn pause(&mut self, before: Position) -> Result<(), LogFailure> {
        self.delivered = self.delivered.max(before);
        if self.delivered <= self.stored {
            return Ok(());
        }
        let payload = record::encode_delivered(self.delivered);
        match write_atomic(&*self.disk, &self.delivered_file, DELIVERED, &payload) {
            Ok(()) => self.stored = self.delivered,
            // A later call stores the position. A restart before that sends some hints again.
            Err(error) if error.is_temporary() => {}
            Err(error) => return Err(self.failure(error)),
        }
        Ok(())
    }

    /// Ends the run, whose readable hints are all acknowledged. Returns the hints that could not be read and are
    /// lost.
    pub fn finish_run(&mut self) -> Result<Owed, LogFailure> {
        let Some(end) = self.run.as_ref().map(|run| run.end) else { return Ok(Owed::default()) };
        self.pause(end)?;
        (self.run, self.run_extent) = (None, Extent::default());
        self.retire(end)?;
        Ok(mem::take(&mut self.in_run))
    }

    fn failure(&self, error: DiskError) -> LogFailure {
        LogFailure::of(self.target, LogError::Disk(error))
    }

    fn retire(&mut self, before: Position) -> Result<(), LogFailure> {
        let Some(log) = &mut self.log else { return Ok(()) };
        match log.retire_before(before).map_err(|cause| LogFailure::of(self.target, cause)) {
            // A later call deletes the remaining segments.
            Ok(()) | Err(LogFailure::DiskFull) => Ok(()),
            Err(broken) => Err(broken),
        }
    }

    /// Reopens the log. The returned replay has its contents, and new hints go to a new segment.
    fn reopen(&mut self, is_large: bool) -> Result<Replay, LogFailure> {
        self.log = None;
        let Sizes { segment, segment_record, large_segment, large_record, .. } = self.sizes;
        let (segment_bytes, record_bytes_max) =
            if is_large { (large_segment, large_record) } else { (segment, segment_record) };
        let config = LogConfig {
            segment_bytes,
            // Segments are not reused, because a damaged one must keep its bytes for the quarantine.
            spares_max: 0,
            first_segment: self.delivered.segment + 1,
            ..LogConfig::new(record::KIND, record_bytes_max)
        };
        let opened = SegmentLog::open(Arc::clone(&self.disk), &self.dir, config);
        let (log, replay) = opened.map_err(|cause| LogFailure::of(self.target, cause))?;
        self.log = Some(log);
        self.is_large = is_large;
        self.is_unsealed = false;
        Ok(replay)
    }

    /// Reads the delivered position. If it is damaged, delivery starts from the beginning, which only repeats hints.
    fn read_delivered(&mut self) -> Result<Position, LogFailure> {
        let cause = match read_atomic(&*self.disk, &self.delivered_file, DELIVERED) {
            Ok(None) => return Ok(Position::START),
            Ok(Some(payload)) => match record::decode_delivered(&payload) {
                Some(position) => return Ok(position),
                None => format!("it holds {} bytes that are no position", payload.len()),
            },
            Err(StateError::Disk(error)) if error.is_temporary() => return Err(LogFailure::DiskFull),
            Err(error) => error.to_string(),
        };
        self.findings.push(Finding::PositionLost { cause });
        Ok(Position::START)
    }

    fn put_aside(&self) -> Result<String, DiskError> {
        let names = (1..).map(|number: u32| format!("{}.damaged-{number}", self.dir));
        for name in names {
            if !self.disk.exists(&name)? {
                self.disk.rename(&self.dir, &name)?;
                self.disk.sync_dir(HINTS)?;
                return Ok(name);
            }
        }
        unreachable!("a directory does not hold four thousand million names")
    }

    fn count(&mut self, replay: &Replay) {
        let mut at = self.delivered.max(self.log.as_ref().map_or(Position::START, SegmentLog::begin));
        let end = Position { segment: u64::MAX, offset: u32::MAX };
        let (mut no_hints, target) = (Vec::new(), self.target);
        let walked = walk(replay, &mut at, end, &mut self.findings, |position, payload| {
            match record::parse(target, payload) {
                Ok((token, stored, mutation)) => {
                    self.in_tail.add(stored, payload.len() as u64);
                    self.tail_extent.add(token, mutation);
                }
                Err(why) if no_hints.len() < limits::QUARANTINE_MAX => {
                    no_hints.push(Finding::NoHint { at: position, why });
                }
                Err(_) => {}
            }
            Ok(())
        });
        if let Err(error) = walked {
            // The count is now too low. Delivery does not depend on it.
            self.findings.push(Finding::Unreadable { segment: at.segment, cause: LogError::Disk(error) });
        }
        self.findings.append(&mut no_hints);
        self.link_findings();
    }

    /// Gives each damaged segment a hard link in the quarantine. A failure is ignored, because it does not affect
    /// delivery.
    fn link_findings(&self) {
        for finding in &self.findings {
            match finding {
                Finding::Damaged(Damage { segment, .. })
                | Finding::NoHint { at: Position { segment, .. }, .. }
                | Finding::Unreadable { segment, .. } => drop(self.link_aside(*segment)),
                Finding::PutAside { .. } | Finding::PositionLost { .. } => {}
            }
        }
    }

    fn link_aside(&self, segment: u64) -> Result<(), DiskError> {
        if !self.disk.exists(QUARANTINE)? {
            self.disk.create_dir(QUARANTINE)?;
            self.disk.sync_dir(HINTS)?;
        }
        let aside = format!("{QUARANTINE}/{}-{segment:020}.log", self.target);
        let from = format!("{}/{segment:020}.log", self.dir);
        let is_wanted = self.disk.exists(&from)? && !self.disk.exists(&aside)?;
        if is_wanted && self.disk.list(QUARANTINE)?.len() < limits::QUARANTINE_MAX {
            self.disk.link(&from, &aside)?;
            self.disk.sync_dir(QUARANTINE)?;
        }
        Ok(())
    }
}

/// Calls `each` for every record from `next` on, and advances `next` past it. If a segment becomes unreadable, its rest
/// is skipped. Returns whether the end was reached. An error is temporary.
fn walk(
    replay: &Replay,
    next: &mut Position,
    end: Position,
    findings: &mut Vec<Finding>,
    mut each: impl FnMut(Position, &[u8]) -> Result<(), Stop>,
) -> Result<bool, DiskError> {
    loop {
        let from = *next;
        let walked = replay.run(from, Loss::Accept, |position, payload| {
            each(position, payload)?;
            *next = after(position);
            Ok(())
        });
        match walked {
            Ok(replayed) => {
                findings.extend(replayed.damage.into_iter().map(Finding::Damaged));
                *next = end;
                return Ok(true);
            }
            Err(Stop::Enough) => return Ok(*next >= end),
            Err(Stop::Log(LogError::Disk(error))) if error.is_temporary() => return Err(error),
            Err(Stop::Log(cause)) => {
                findings.push(Finding::Unreadable { segment: next.segment, cause });
                *next = Position { segment: next.segment.saturating_add(1), offset: 0 };
                if next.segment > end.segment {
                    return Ok(true);
                }
            }
        }
    }
}

/// A position after the record at `position` and not after the next record.
pub(crate) fn after(position: Position) -> Position {
    Position { segment: position.segment, offset: position.offset.saturating_add(1) }
}

/// The target whose id, with `suffix` behind it, is this name in the directory `HINTS`. None for any other name.
pub(crate) fn target_named(name: &str, suffix: &str) -> Option<NodeId> {
    let id = name.strip_suffix(suffix)?;
    let target = uuid::Uuid::try_parse(id).map(NodeId).ok()?;
    // Only the canonical spelling of an id names a target's file.
    (target.to_string() == id).then_some(target)
}
