//! The commit log of the node: its records, and which of them each shard still needs.
//!
#![doc = include_str!("../../../../docs/format/commit-log-record.md")]
//!
//! A segment is deleted only when every record in it is in durable SSTables (the write-ahead rule of Gray & Reuter). A
//! shard needs the log from its first record that is not in an SSTable.

use super::{
    layout,
    records::{ChangeKind, Records},
    space::{SpaceRule, SpaceStatus},
};
use crate::{StorageError, config::Reserve, limits};
use kula_disk::{
    Disk, Space,
    limits::LOG_SPARES_DEFAULT,
    log::{LogConfig, LogError, Payload, Position, Replay, SegmentLog},
};
use kula_fault::{Mutant, planted};
use kula_types::{Overload, limits::MUTATION_BYTES_MAX};
use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, PoisonError},
};

/// Kind of the segment log. A directory with a log of another kind is refused.
const KIND: u16 = 1;
/// Kind of an empty record, whose only purpose is to begin a new segment.
const MARK: u8 = 0;
/// Kind of a record with a mutation. A record of unknown kind is an error and is never skipped.
const MUTATION: u8 = 1;
/// Kind of a record with a mutation that the change log gets too.
const CHANGE: u8 = 2;
/// The same for `ChangeKind::Bulk`.
const BULK_CHANGE: u8 = 3;
pub(super) const HEADER_BYTES: usize = 3;
#[allow(clippy::cast_possible_truncation, reason = "a constant far below 4 Gi, checked below")]
const RECORD_BYTES_MAX: u32 = (MUTATION_BYTES_MAX + HEADER_BYTES) as u32;
const _: () = assert!(RECORD_BYTES_MAX as usize == MUTATION_BYTES_MAX + HEADER_BYTES);
/// Upper bound for the bytes of a segment that are not records. The segment log checks it.
const SEGMENT_OVERHEAD_MAX: u32 = 9 << 10;
const _: () = assert!(limits::COMMITLOG_SEGMENT_MIN > SEGMENT_OVERHEAD_MAX as u64);
const _: () = assert!((RECORD_BYTES_MAX + SEGMENT_OVERHEAD_MAX) as u64 <= limits::COMMITLOG_SEGMENT_DEFAULT);

/// Bounds of a commit log, in bytes.
#[derive(Clone, Copy, Debug)]
pub struct CommitLogConfig {
    pub total: u64,
    pub segment: u32,
    /// The log's extent according to the identity file, even if the log's files are missing.
    pub extent: LogExtent,
    /// Free disk space that is kept for deletes, flushes and merges.
    pub reserve: Reserve,
}

impl CommitLogConfig {
    /// Size of a segment: as configured, but at most a sixteenth of a small disk, and always enough for the largest
    /// mutation. The log always has two segments, whose space merges cannot use.
    pub fn segment_for(disk: &dyn Disk, configured: u64) -> u32 {
        let least = u64::from(RECORD_BYTES_MAX + SEGMENT_OVERHEAD_MAX);
        let suits_disk = disk.space().map_or(u64::MAX, |space| (space.total_bytes / 16).max(least));
        u32::try_from(configured.min(suits_disk)).unwrap_or(u32::MAX)
    }
}

pub struct CommitLog {
    log: SegmentLog,
    disk: Arc<dyn Disk>,
    total: u64,
    segment: u64,
    space_rule: SpaceRule,
    space: SpaceStatus,
    mutation_bytes_max: usize,
    shards: Vec<Held>,
    /// Position from which the change log may lack records. None if the directory has no change log.
    copied: Option<Position>,
    extent: SharedExtent,
}

/// The part of the log that certainly existed. The identity file has a copy of it, so that a start notices missing
/// segments: a log without its first segments looks as if they had been retired, and one without its last segments as
/// if they had never been written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogExtent {
    /// Position before which all records are durable.
    pub synced: Position,
    /// The oldest write that is in no SSTable.
    pub oldest: Option<Unflushed>,
}

/// Position of a write, or of a batch that has one of the shard's writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Unflushed {
    pub shard: u16,
    pub position: Position,
}

impl LogExtent {
    pub const NONE: LogExtent = LogExtent { synced: Position::START, oldest: None };

    /// Segment that must exist, given the positions up to which the shards have flushed.
    fn needed(&self, flushed: &[Position]) -> Option<u64> {
        let is_needed = |oldest: &Unflushed| {
            flushed.get(usize::from(oldest.shard)).is_some_and(|flushed| *flushed <= oldest.position)
        };
        self.oldest.filter(is_needed).map(|oldest| oldest.position.segment)
    }
}

/// The current extent of the log, shared with the thread that stores it.
#[derive(Clone, Debug)]
pub struct SharedExtent(Arc<Mutex<LogExtent>>);

impl SharedExtent {
    pub fn new(extent: LogExtent) -> Self {
        SharedExtent(Arc::new(Mutex::new(extent)))
    }

    pub fn get(&self) -> LogExtent {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn set(&self, extent: LogExtent) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = extent;
    }
}

/// The part of the log that one shard still needs.
#[derive(Clone)]
struct Held {
    /// First record that is not in an SSTable, or a position before it. None if the shard needs no record.
    first: Option<Position>,
    /// Position after all records of the shard.
    end: Position,
    /// Start of the shard's last batch in each segment that has records outside of SSTables. Ascending.
    batches: VecDeque<Position>,
}

impl Held {
    fn holds(&mut self, position: Position) {
        if self.batches.back().is_some_and(|last| last.segment == position.segment) {
            self.batches.pop_back();
        }
        self.batches.push_back(position);
    }
}

/// Errors of decoding a record whose checksum is valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RecordError {
    #[error("a record of {bytes} bytes")]
    TooShort { bytes: usize },
    #[error("a record of kind {kind}")]
    Kind { kind: u8 },
    #[error("a record of shard {shard} among {shards}")]
    Shard { shard: u16, shards: u16 },
}

impl CommitLog {
    /// Opens the log. `flushed` has for each shard the position before which all its records are in tables.
    pub fn open(
        disk: Arc<dyn Disk>,
        config: CommitLogConfig,
        flushed: &[Position],
    ) -> Result<(Self, Replay), LogError> {
        CommitLog::open_in(layout::COMMIT_LOG, disk, config, flushed)
    }

    /// Creates a log without mutations, and returns the number of its only segment. Even if SSTables have all data, a
    /// data directory that was in use must have a log.
    pub fn create_empty(disk: Arc<dyn Disk>, directory: &str) -> Result<u64, LogError> {
        let segment = limits::COMMITLOG_SEGMENT_MIN;
        let total = segment * limits::COMMITLOG_SEGMENTS_MIN;
        let segment = u32::try_from(segment).unwrap_or(u32::MAX);
        let config = CommitLogConfig { total, segment, extent: LogExtent::NONE, reserve: Reserve::Bytes(0) };
        let (mut log, _) = CommitLog::open_in(directory, disk, config, &[])?;
        log.start_segment()?;
        Ok(log.end().segment)
    }

    fn open_in(
        directory: &str,
        disk: Arc<dyn Disk>,
        config: CommitLogConfig,
        flushed: &[Position],
    ) -> Result<(Self, Replay), LogError> {
        let newest = flushed.iter().map(|position| position.segment).fold(config.extent.synced.segment, u64::max);
        // With the small segments of tests the largest record is smaller.
        let payload_bytes = config.segment.saturating_sub(SEGMENT_OVERHEAD_MAX);
        let record_bytes_max = if payload_bytes >= RECORD_BYTES_MAX { RECORD_BYTES_MAX } else { payload_bytes / 2 };
        let log_config = LogConfig {
            segment_bytes: config.segment,
            first_segment: newest + 1,
            synced: config.extent.synced,
            ..LogConfig::new(KIND, record_bytes_max)
        };
        let (log, mut replay) = SegmentLog::open(disk.clone(), directory, log_config)?;
        if let Some(segment) = config.extent.needed(flushed) {
            replay.need(segment);
        }
        let held = |position: &Position| Held { first: None, end: *position, batches: VecDeque::new() };
        let shards = flushed.iter().map(held).collect();
        let mutation_bytes_max = usize::try_from(record_bytes_max).unwrap_or(usize::MAX).saturating_sub(HEADER_BYTES);
        let extent = SharedExtent::new(LogExtent { synced: log.synced(), oldest: None });
        let segment = u64::from(config.segment);
        let mut log = CommitLog {
            log,
            disk,
            total: config.total,
            segment,
            space_rule: SpaceRule::new(config.reserve, segment),
            space: SpaceStatus::default(),
            mutation_bytes_max,
            shards,
            copied: None,
            extent,
        };
        log.look_at_disk();
        Ok((log, replay))
    }

    /// As `SegmentLog::append_directly`.
    pub fn append_directly(&mut self) {
        self.log.append_directly();
    }

    /// The log's extent as it changes.
    pub fn extent(&self) -> SharedExtent {
        self.extent.clone()
    }

    fn note_extent(&self) {
        let oldest = (0..).zip(&self.shards).filter_map(|(shard, held)| Some((*held.batches.front()?, shard))).min();
        let oldest = oldest.map(|(position, shard)| Unflushed { shard, position });
        self.extent.set(LogExtent { synced: self.log.synced(), oldest });
    }

    /// Notes that a shard needs a record which the replay found.
    pub fn replayed(&mut self, shard: u16, position: Position) {
        let held = &mut self.shards[usize::from(shard)];
        held.first = held.first.or(Some(position));
        held.end = after(position);
        held.holds(position);
    }

    /// Appends all records, and returns the position behind them. They are durable after `sync`. A write takes about
    /// `limits::LOG_BATCH_BYTES_MAX` of them, because it needs a copy in memory.
    pub fn append(&mut self, batch: &[Records]) -> Result<Position, LogError> {
        let mut rest = batch.iter().flat_map(Records::payloads).peekable();
        let first = self.append_some(&mut rest)?;
        while rest.peek().is_some() {
            self.append_some(&mut rest).map_err(|error| match error {
                LogError::Full { source, .. } => LogError::Full { wrote: true, source },
                error => error,
            })?;
        }
        let end = self.log.end();
        if batch.iter().any(|records| !records.changes.is_empty()) {
            self.copied.get_or_insert(first);
        }
        for records in batch {
            let held = &mut self.shards[usize::from(records.shard)];
            assert!(held.end <= end, "the log only grows");
            held.first = held.first.or(Some(first));
            held.end = end;
            // If the batch spans two segments, it is unknown in which of them the shard's records are.
            if first.segment == end.segment {
                held.holds(first);
            }
        }
        Ok(end)
    }

    /// Writes the next records, and returns the position of the first.
    fn append_some<'a>(&mut self, rest: &mut impl Iterator<Item = Payload<'a>>) -> Result<Position, LogError> {
        let (mut payloads, mut bytes) = (Vec::new(), 0);
        while bytes < limits::LOG_BATCH_BYTES_MAX
            && let Some(payload) = rest.next()
        {
            bytes += payload.bytes();
            payloads.push(payload);
        }
        self.log.append_payloads(&payloads)
    }

    /// Makes the appended records durable.
    pub fn sync(&mut self) -> Result<(), LogError> {
        self.log.sync()?;
        self.note_extent();
        Ok(())
    }

    /// Begins a new segment, so that all earlier ones can be deleted. For a log that was just opened.
    pub fn start_segment(&mut self) -> Result<(), LogError> {
        self.log.append(&[&[MARK]])?;
        self.sync()
    }

    /// Seals the last batch and prepares a spare segment. Called when idle.
    pub fn settle(&mut self) -> Result<(), LogError> {
        self.log.seal()?;
        self.keep_suitable_spares()?;
        self.log.prepare_spare()
    }

    /// Notes that all records of `shard` before `position` are in durable tables. The next `release` retires segments.
    pub fn flushed(&mut self, shard: u16, position: Position) {
        let held = &mut self.shards[usize::from(shard)];
        held.first = if held.end <= position { None } else { held.first.map(|first| first.max(position)) };
        while held.batches.pop_front_if(|batch| *batch < position).is_some() {}
    }

    /// Notes that the change log has durable copies of its records before `position`. The segments from there on are kept.
    pub fn copied(&mut self, position: Position) {
        self.copied = self.copied.max(Some(position));
    }

    /// The latest `copied`, or the first record for the change log. None if there was neither.
    pub fn copied_until(&self) -> Option<Position> {
        self.copied
    }

    /// Position before which all records are durable.
    pub fn synced(&self) -> Position {
        self.log.synced()
    }

    /// Size of a segment, in bytes.
    pub fn segment_bytes(&self) -> u64 {
        self.segment
    }

    /// Retires the segments that no shard needs. Call it only after the replay of the whole log.
    pub fn release(&mut self) -> Result<(), LogError> {
        self.note_extent();
        // A change log that lags must not fill this log. Its copies are in memory, and a start notices if they were lost.
        let copied = self.copied.filter(|_| self.log.bytes() < self.total - self.total / 4);
        let mut needed = self.shards.iter().filter_map(|held| held.first).chain(copied).min();
        if planted(Mutant::LogReleasedEarly) {
            needed = None;
        }
        self.log.retire_before(needed.unwrap_or_else(|| self.log.end()))
    }

    /// Measures the free disk space. If the disk gives no answer, the last measurement stays.
    pub fn look_at_disk(&mut self) -> SpaceStatus {
        if let Ok(Space { free_bytes, total_bytes }) = self.disk.space() {
            // The space of a missing spare segment counts as used, because deletes will need that segment once the disk
            // is full.
            let spare_to_come = if self.log.spare_bytes() == 0 { self.segment } else { 0 };
            let space = Space { free_bytes: free_bytes.saturating_sub(spare_to_come), total_bytes };
            self.space = self.space_rule.judge(space, self.space.is_scarce);
        }
        self.space
    }

    /// Sets the number of retired segments that are kept for reuse. A log that is being written keeps all that it will fill
    /// again: deleting one holds up writes for tens of milliseconds, and a reused one syncs faster.
    fn keep_suitable_spares(&mut self) -> Result<(), LogError> {
        if self.space.is_tight {
            return self.log.keep_spares(1);
        }
        let within_disk = self.space.free_bytes.saturating_add(self.log.spare_bytes()) / limits::SPARES_SHARE_MAX;
        let spares = usize::try_from(within_disk.min(self.total / 2) / self.segment).unwrap_or(usize::MAX);
        self.log.keep_spares(spares.max(LOG_SPARES_DEFAULT))
    }

    /// Deletes up to `count` of the spare segments that an idle log does not need.
    pub fn drop_spares(&mut self, count: usize) -> Result<(), LogError> {
        let spares = usize::try_from(self.log.spare_bytes() / self.segment).unwrap_or(usize::MAX);
        if spares <= LOG_SPARES_DEFAULT {
            return Ok(());
        }
        self.log.keep_spares(spares.saturating_sub(count).max(LOG_SPARES_DEFAULT))
    }

    pub fn space(&self) -> SpaceStatus {
        self.space
    }

    /// Size of the log at which flushes begin: half of its bound. On a small disk it is lower, so that there is still
    /// room for the SSTables that replace the segments.
    fn flush_at(&self) -> u64 {
        let SpaceStatus { free_bytes, reserve_bytes, .. } = self.space;
        let within_disk = self.log.bytes().saturating_add(free_bytes.saturating_sub(reserve_bytes)) / 2;
        (self.total / 2).min(within_disk.max(2 * self.segment))
    }

    /// Shards that must flush so that the oldest segment can be deleted. Empty while the log is short.
    pub fn shards_to_flush(&self) -> Vec<u16> {
        if self.log.bytes() <= self.flush_at() {
            return Vec::new();
        }
        let Some(oldest) = self.shards.iter().filter_map(|held| held.first).min() else { return Vec::new() };
        let holds = |held: &Held| held.first.is_some_and(|first| first.segment == oldest.segment);
        (0..).zip(&self.shards).filter(|(_, held)| holds(held)).map(|(shard, _)| shard).collect()
    }

    /// Whether the log has reached its bound and accepts nothing until segments are deleted.
    pub fn is_full(&self) -> bool {
        self.log.bytes() >= self.total
    }

    /// The refusal for tables that write much, once only the room for the others is left. A log of few segments keeps none.
    pub(crate) fn nearly_full(&self) -> Option<kula_types::Overload> {
        let kept = self.total / crate::limits::LIGHT_LOG_SHARE;
        let [held, max] =
            [self.log.bytes(), self.total - kept].map(|bytes| usize::try_from(bytes).unwrap_or(usize::MAX));
        (kept >= self.segment && held >= max)
            .then(|| kula_types::Overload::bytes(&"storage/commitlog".into(), held, max))
    }

    /// Refuses while the log is full: flushes make room.
    pub fn check_not_full(&self) -> Result<(), StorageError> {
        if !self.is_full() {
            return Ok(());
        }
        let bytes = |bytes: u64| usize::try_from(bytes).unwrap_or(usize::MAX);
        let what = "storage/commitlog".into();
        Err(StorageError::Overloaded(Overload::bytes(&what, bytes(self.log.bytes()), bytes(self.total))))
    }

    /// Largest mutation, in bytes.
    pub fn mutation_bytes_max(&self) -> usize {
        self.mutation_bytes_max
    }

    /// Bytes of the log's segments on disk, without spares.
    pub fn bytes(&self) -> u64 {
        self.log.bytes()
    }

    /// Position of the first record that is still there, or before it.
    pub fn begin(&self) -> Position {
        self.log.begin()
    }

    /// Position behind the last record.
    pub fn end(&self) -> Position {
        self.log.end()
    }
}

pub(super) fn record_header(shard: u16, change: Option<ChangeKind>) -> [u8; HEADER_BYTES] {
    let [low, high] = shard.to_le_bytes();
    let kind = match change {
        None => MUTATION,
        Some(ChangeKind::Write) => CHANGE,
        Some(ChangeKind::Bulk) => BULK_CHANGE,
    };
    [kind, low, high]
}

/// The shard of a record and its encoded mutation; None for an empty record.
pub fn parse_record(record: &[u8], shards: u16) -> Result<Option<(u16, &[u8])>, RecordError> {
    if record == [MARK] {
        return Ok(None);
    }
    let Some(([kind, low, high], encoded)) = record.split_first_chunk::<HEADER_BYTES>() else {
        return Err(RecordError::TooShort { bytes: record.len() });
    };
    let shard = u16::from_le_bytes([*low, *high]);
    match *kind {
        MUTATION | CHANGE | BULK_CHANGE if shard < shards => Ok(Some((shard, encoded))),
        MUTATION | CHANGE | BULK_CHANGE => Err(RecordError::Shard { shard, shards }),
        kind => Err(RecordError::Kind { kind }),
    }
}

/// The mutation of a record that the change log gets too.
pub fn change_of(record: &[u8]) -> Option<(&[u8], ChangeKind)> {
    match record.split_first_chunk::<HEADER_BYTES>()? {
        ([CHANGE, ..], encoded) => Some((encoded, ChangeKind::Write)),
        ([BULK_CHANGE, ..], encoded) => Some((encoded, ChangeKind::Bulk)),
        _ => None,
    }
}

/// A position behind the record at `position` and before the next record.
pub fn after(position: Position) -> Position {
    Position { segment: position.segment, offset: position.offset.saturating_add(1) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_disk::{SimDisk, log::Loss};

    fn open(disk: &SimDisk, total: u64, flushed: &[Position]) -> (CommitLog, Vec<(Position, Vec<u8>)>) {
        let config = CommitLogConfig { total, segment: 12 << 10, extent: LogExtent::NONE, reserve: Reserve::Bytes(0) };
        let (log, replay) = CommitLog::open(Arc::new(disk.clone()), config, flushed).unwrap();
        let mut records = Vec::new();
        let each = |position, record: &[u8]| {
            records.push((position, record.to_vec()));
            Ok::<_, LogError>(())
        };
        replay.run(Position::START, Loss::Refuse, each).unwrap();
        (log, records)
    }

    fn append(log: &mut CommitLog, shard: u16, count: usize) -> Position {
        let encoded = vec![bytes::Bytes::from(vec![shard.to_le_bytes()[0]; 400]); count];
        let until = log.append(&[Records::new(shard, &encoded, &[])]).unwrap();
        log.sync().unwrap();
        until
    }

    #[test]
    fn a_batch_of_several_writes_is_replayed_whole_and_is_unknown_if_a_later_one_finds_no_space() {
        let encoded = Vec::from_iter((0..12).map(|number| bytes::Bytes::from(vec![number; 1 << 20])));
        let batch = [Records::new(0, &encoded[..5], &[]), Records::new(1, &encoded[5..], &[(1, ChangeKind::Write)])];
        let config =
            CommitLogConfig { total: 64 << 20, segment: 6 << 20, extent: LogExtent::NONE, reserve: Reserve::Bytes(0) };
        let replayed = |disk: &SimDisk| {
            let (log, replay) = CommitLog::open(Arc::new(disk.clone()), config, &[Position::START; 2]).unwrap();
            let mut found = Vec::new();
            let each = |_, record: &[u8]| {
                found.extend(parse_record(record, 2).unwrap().map(|(shard, bytes)| (shard, bytes[0])));
                Ok::<_, LogError>(())
            };
            replay.run(Position::START, Loss::Refuse, each).unwrap();
            (log, found)
        };
        let disk = SimDisk::new(1);
        let (mut log, _) = replayed(&disk);
        log.append(&batch).unwrap();
        log.sync().unwrap();
        assert_eq!(replayed(&disk).1, Vec::from_iter((0..12).map(|number| (u16::from(number >= 5), number))));

        let small = SimDisk::new(1);
        small.set_space(Some(14 << 20));
        assert!(matches!(replayed(&small).0.append(&batch), Err(LogError::Full { wrote: true, .. })));
    }

    #[test]
    fn the_last_sixteenth_of_a_log_is_kept_for_light_tables_if_it_holds_a_segment() {
        for (segments, kept) in [(32, 2), (16, 1), (15, 0)] {
            let (mut log, _) = open(&SimDisk::new(1), segments * (12 << 10), &[Position::START]);
            let mut since = None;
            while !log.is_full() {
                since = since.or(log.nearly_full().map(|_| log.log.bytes()));
                assert_eq!(since.is_some(), log.nearly_full().is_some());
                append(&mut log, 0, 1);
            }
            assert_eq!(since.map_or(0, |bytes| (log.total - bytes).div_ceil(log.segment)), kept);
        }
    }

    #[test]
    fn a_small_disk_has_small_segments_that_take_the_largest_mutation() {
        let disk = SimDisk::new(1);
        let segment = |disk_mebibytes: u64| {
            disk.set_space(Some(disk_mebibytes << 20));
            CommitLogConfig::segment_for(&disk, 32 << 20)
        };
        let least = RECORD_BYTES_MAX + SEGMENT_OVERHEAD_MAX;
        assert_eq!([segment(128), segment(256), segment(400), segment(1 << 10)], [least, least, 25 << 20, 32 << 20]);
        assert_eq!(CommitLogConfig::segment_for(&disk, 1 << 20), 1 << 20);
    }

    #[test]
    fn a_record_says_whose_it_is_and_what_is_unknown_is_refused() {
        assert_eq!(parse_record(&[1, 3, 0, 7, 8], 4), Ok(Some((3, &[7u8, 8][..]))));
        assert_eq!(parse_record(&[0], 4), Ok(None));
        assert_eq!(parse_record(&[1, 4, 0, 7], 4), Err(RecordError::Shard { shard: 4, shards: 4 }));
        assert_eq!(parse_record(&[9, 0, 0, 7], 4), Err(RecordError::Kind { kind: 9 }));
        assert_eq!(parse_record(&[1, 0], 4), Err(RecordError::TooShort { bytes: 2 }));
        assert_eq!(parse_record(&[], 4), Err(RecordError::TooShort { bytes: 0 }));
    }

    #[test]
    fn what_was_appended_is_replayed_with_its_shard_and_lies_before_what_append_said() {
        let disk = SimDisk::new(1);
        let (mut log, _) = open(&disk, 1 << 20, &[Position::START; 2]);
        let first = append(&mut log, 0, 2);
        let second = append(&mut log, 1, 1);
        let (_, records) = open(&disk, 1 << 20, &[Position::START; 2]);
        let shards: Vec<_> = records.iter().map(|(_, record)| parse_record(record, 2).unwrap().unwrap().0).collect();
        assert_eq!(shards, [0, 0, 1]);
        assert!(records[1].0 < first && first <= records[2].0 && records[2].0 < second);
    }

    #[test]
    fn a_segment_goes_when_no_shard_needs_a_record_in_it() {
        let disk = SimDisk::new(2);
        let (mut log, _) = open(&disk, 1 << 20, &[Position::START; 2]);
        let early = append(&mut log, 1, 1);
        let late = (0..10).map(|_| append(&mut log, 0, 5)).next_back().unwrap();
        let full = log.bytes();
        log.flushed(0, late);
        log.release().unwrap();
        assert_eq!(log.bytes(), full, "shard 1 needs the oldest segment");
        log.flushed(1, early);
        log.release().unwrap();
        assert_eq!(log.bytes(), 12 << 10, "only the newest stays");
        // A later append keeps the log from its own position on.
        append(&mut log, 1, 1);
        log.release().unwrap();
        let (_, records) = open(&disk, 1 << 20, &[late, early]);
        assert!(records.iter().any(|(position, record)| *position >= late && record[1] == 1));
    }

    #[test]
    fn past_half_its_bound_the_holders_of_the_oldest_segment_are_asked_and_past_it_it_is_full() {
        let disk = SimDisk::new(3);
        let (mut log, _) = open(&disk, 48 << 10, &[Position::START; 3]);
        append(&mut log, 2, 1);
        append(&mut log, 0, 1);
        assert!(log.shards_to_flush().is_empty());
        while !log.is_full() {
            append(&mut log, 1, 5);
        }
        assert_eq!(log.shards_to_flush(), [0, 1, 2]);
        let end = log.end();
        log.flushed(0, end);
        log.flushed(2, end);
        log.release().unwrap();
        assert_eq!(log.shards_to_flush(), [1]);
        log.flushed(1, end);
        log.release().unwrap();
        assert!(log.shards_to_flush().is_empty() && !log.is_full());
    }

    #[test]
    fn a_flush_deletes_no_segment_that_the_log_will_fill_again_and_an_idle_log_gives_them_up_one_by_one() {
        let disk = SimDisk::new(2);
        let segments = || disk.files().into_iter().filter(|(_, bytes)| *bytes == 12 << 10).count();
        let (mut log, _) = open(&disk, 2 << 20, &[Position::START]);
        let end = (0..50).map(|_| append(&mut log, 0, 5)).last().unwrap();
        log.settle().unwrap();
        let before = segments();
        log.flushed(0, end);
        log.release().unwrap();
        assert!(before > 20 && segments() == before, "{before} became {}", segments());
        log.drop_spares(1).unwrap();
        assert_eq!(segments(), before - 1);
        log.drop_spares(usize::MAX).unwrap();
        assert_eq!(segments(), 1 + LOG_SPARES_DEFAULT);
    }
}
