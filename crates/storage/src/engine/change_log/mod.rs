//! The change log: the node's copy of the commit log's records of tables with `cdc = true`.
//!
#![doc = include_str!("../../../../../docs/format/change-log.md")]
//!
//! No failure of this log fails a write or the node. Whatever may have lost a record deletes the whole log, so that every
//! reader finds a hole at its place.

mod bulk;
mod past;
mod read;
mod readers;
mod recopy;
mod record;
#[cfg(test)]
mod tests;

use super::{Change, ChangeKind, CommitLog, SpaceRule, layout};
use crate::{config::Reserve, limits};
use bulk::BulkFiles;
use bytes::Bytes;
use kula_disk::{
    Disk, DiskError,
    log::{Entry, LogConfig, LogError, Position, SegmentLog},
};
use kula_types::{Mono, TableId, Timestamp};
pub use past::PastPage;
pub use read::{ChangePage, ChangeQuery, ChangesFrom};
use readers::Readers;
pub(super) use recopy::Recopy;
use record::Header;
pub use record::LostRows;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Kind of the segment log.
const KIND: u16 = 3;

/// The `[changes]` section of the configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
#[non_exhaustive]
pub struct ChangeLogConfig {
    /// Time for which a write stays in the log.
    #[serde(with = "kula_types::span")]
    pub keep: Duration,
    /// Bytes of the log on disk, to which restores and repairs may add an eighth. It never takes more than a tenth of the disk, or less than two segments.
    #[serde(deserialize_with = "kula_types::size::deserialize")]
    pub total: u64,
}

impl Default for ChangeLogConfig {
    fn default() -> Self {
        ChangeLogConfig { keep: limits::CHANGES_KEEP_DEFAULT, total: limits::CHANGES_TOTAL_DEFAULT }
    }
}

/// A record of one node's change log. Records of one log compare by their positions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct LogPlace {
    segment: u64,
    offset: u32,
    run: u64,
}

impl LogPlace {
    pub fn new(Position { segment, offset }: Position, run: u64) -> Self {
        LogPlace { segment, offset, run }
    }

    pub fn segment(self) -> u64 {
        self.segment
    }

    /// A number that changes whenever the log is opened or begun anew.
    pub fn run(self) -> u64 {
        self.run
    }

    fn position(self) -> Position {
        Position { segment: self.segment, offset: self.offset }
    }
}

/// The extent of a change log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ChangeLogStatus {
    /// Bytes on disk; 0 if there is no log.
    pub bytes: u64,
    /// Time of the oldest record.
    pub since: Option<Timestamp>,
    /// Segments that this process deleted before their time, for the bound in bytes or for the disk.
    pub trimmed: u64,
    /// Times that this process deleted the whole log, because a record may have been lost.
    pub breaks: u64,
}

pub struct ChangeLog {
    disk: Arc<dyn Disk>,
    layout: LogConfig,
    config: ChangeLogConfig,
    space_rule: SpaceRule,
    open: Option<Open>,
    bulk: BulkFiles,
    /// Bytes that the bulk files may take, as of the last trim.
    bulk_bytes_max: u64,
    readers: Readers,
    /// Whether a write may have been logged in this directory. A log that begins after that is not whole.
    was_begun: bool,
    status: ChangeLogStatus,
    /// Cause of the latest break, until `take_break` has fetched it.
    unreported: Option<String>,
}

/// A log that has a record.
struct Open {
    log: SegmentLog,
    run: u64,
    /// The last record, and the last one that is synced.
    last: LogPlace,
    durable: LogPlace,
    copied: Position,
    /// Whether the newest segment has a mutation, and since when that is known.
    has_changes: bool,
    changes_since: Option<Timestamp>,
    /// The oldest segment, and the time before which all its records were written.
    oldest: Option<(u64, Timestamp)>,
    /// For each table that has a change in a record of this run, a record after which it has none.
    latest: BTreeMap<TableId, LogPlace>,
}

impl ChangeLog {
    /// Opens the directory's change log, if it has one. Its segments are as large as those of the commit log.
    pub(super) fn open(disk: Arc<dyn Disk>, commits: &CommitLog, reserve: Reserve) -> ChangeLog {
        let record_bytes_max = commits.mutation_bytes_max() + record::HEADER_BYTES + record::LENGTH_BYTES;
        let layout = LogConfig {
            segment_bytes: u32::try_from(commits.segment_bytes()).unwrap_or(u32::MAX),
            // A spare would keep users' writes past their time.
            spares_max: 0,
            ..LogConfig::new(KIND, u32::try_from(record_bytes_max).unwrap_or(u32::MAX))
        };
        let exists = |name| disk.exists(name).unwrap_or(true);
        let was_begun = exists(layout::CHANGE_LOG) || exists(layout::CHANGE_LOG_BEGUN);
        let (config, status) = (ChangeLogConfig::default(), ChangeLogStatus::default());
        let space_rule = SpaceRule::new(reserve, commits.segment_bytes());
        let mut log = ChangeLog {
            bulk: BulkFiles::new(disk.clone()),
            bulk_bytes_max: config.total,
            readers: Readers::default(),
            disk,
            layout,
            config,
            space_rule,
            open: None,
            was_begun,
            status,
            unreported: None,
        };
        if was_begun {
            log.bulk.find();
            match log.find_last() {
                Ok(Some(open)) => log.open = Some(open),
                Ok(None) => log.start_anew("its files are missing or damaged"),
                Err(error) => log.start_anew(error),
            }
        }
        log
    }

    /// Reads the newest segment that has records. Damage after the last of them may hide others, so it gives None.
    fn find_last(&self) -> Result<Option<Open>, LogError> {
        let (log, _) = SegmentLog::open(self.disk.clone(), layout::CHANGE_LOG, self.layout)?;
        let (mut last, mut has_changes) = (None, false);
        for segment in log.segments().rev() {
            let mut records = log.read_from(Position { segment, offset: 0 });
            let mut is_empty = true;
            loop {
                last = match records.next_entry()? {
                    Entry::Record { position, payload } => record::decode(payload).map(|(header, mutations)| {
                        has_changes |= !mutations.is_empty();
                        (LogPlace::new(position, header.run), header.copied)
                    }),
                    Entry::Damage => None,
                    Entry::End => break,
                };
                is_empty = false;
            }
            if !is_empty {
                break;
            }
        }
        let Some((last, copied)) = last else { return Ok(None) };
        let run = self.disk.salt().map_err(LogError::Disk)?;
        Ok(Some(Open {
            log,
            run,
            last,
            durable: last,
            copied,
            has_changes,
            changes_since: None,
            oldest: None,
            latest: BTreeMap::new(),
        }))
    }

    pub(crate) fn config(&self) -> ChangeLogConfig {
        self.config
    }

    pub fn configure(&mut self, config: ChangeLogConfig) {
        self.config = config;
    }

    pub(super) fn was_begun(&self) -> bool {
        self.was_begun
    }

    /// Position in the commit log from which this log may lack records; None if there is no log.
    pub(super) fn copied(&self) -> Option<Position> {
        self.open.as_ref().map(|open| open.copied)
    }

    pub fn status(&self) -> ChangeLogStatus {
        ChangeLogStatus {
            bytes: self.open.as_ref().map_or(0, |open| open.log.bytes()) + self.bulk.bytes(),
            ..self.status
        }
    }

    /// The cause of a break that happened since the last call.
    pub fn take_break(&mut self) -> Option<String> {
        self.unreported.take()
    }

    /// Deletes the log, because it may lack a record. The next append begins another.
    pub fn start_anew(&mut self, cause: impl ToString) {
        // Attempts that fail on a full disk are one break.
        if self.open.take().is_some() || self.status.breaks == 0 {
            self.status = ChangeLogStatus { since: None, breaks: self.status.breaks + 1, ..self.status };
            self.unreported = Some(cause.to_string());
        }
        self.was_begun = true;
        self.bulk.delete_before(u64::MAX);
        // `create` tries both again, and begins no log unless they succeed.
        drop(self.note_begun().and_then(|()| self.delete_files()));
    }

    fn note_begun(&self) -> Result<(), DiskError> {
        match self.disk.create(layout::CHANGE_LOG_BEGUN) {
            // The directory of the change log says the same while it exists.
            Err(error) if error.is_temporary() => Ok(()),
            Ok(_) | Err(DiskError::Exists { .. }) => self.disk.sync_dir(layout::COMMIT_LOG),
            Err(error) => Err(error),
        }
    }

    /// The oldest segments go first, so that a crash leaves no log that passes for whole.
    fn delete_files(&self) -> Result<(), DiskError> {
        if !self.disk.exists(layout::CHANGE_LOG)? {
            return Ok(());
        }
        for name in self.disk.list(layout::CHANGE_LOG)? {
            self.disk.unlink(&format!("{}/{name}", layout::CHANGE_LOG))?;
        }
        self.disk.sync_dir(layout::CHANGE_LOG)
    }

    /// Appends the changes that the commit log has before `until`. They are durable after `sync`.
    pub fn append(&mut self, changes: Vec<Change>, until: Position, now: Option<Timestamp>) {
        // The commit log keeps whole segments, so a position in the same one is not worth a record.
        if changes.is_empty() && self.copied().is_some_and(|copied| copied.segment == until.segment) {
            return;
        }
        if let Err(error) = self.try_append(changes, until, now) {
            self.start_anew(error);
        }
    }

    fn try_append(&mut self, changes: Vec<Change>, until: Position, time: Option<Timestamp>) -> Result<(), LogError> {
        let room = limits::CHANGE_RECORD_BYTES.min(self.layout.record_bytes_max as usize) - record::HEADER_BYTES;
        let open = match self.open.take() {
            Some(open) => open,
            None => self.create(time)?,
        };
        let open = self.open.insert(open);
        self.status.since = self.status.since.or(time.filter(|_| open.log.segments().count() == 1));
        let (mut writes, mut tables) = (Vec::with_capacity(changes.len()), BTreeSet::new());
        let mut bulk = BTreeMap::<TableId, Vec<Bytes>>::new();
        for Change { mutation, kind, table, .. } in changes {
            tables.insert(table);
            match kind {
                ChangeKind::Write => writes.push(mutation),
                ChangeKind::Bulk => bulk.entry(table).or_default().push(mutation),
            }
        }
        for (table, mut mutations) in bulk {
            if mutations.iter().map(Bytes::len).sum::<usize>() <= limits::CHANGE_BULK_INLINE_BYTES {
                writes.append(&mut mutations);
                continue;
            }
            let file_bytes = u64::from(self.layout.segment_bytes).min(self.bulk_bytes_max / 4);
            // A reader gets whole records, so each pointer has one of its own.
            for pointer in self.bulk.store(table, &record::runs(&mutations, room), open.last.segment, file_bytes) {
                open.write(&[pointer.encode()], open.copied, time)?;
            }
            self.bulk.pointed_from(table, open.last.position());
        }
        let mut runs = record::runs(&writes, room);
        let last = runs.pop().unwrap_or_default();
        runs.into_iter().try_for_each(|run| open.write(run, open.copied, time))?;
        open.write(last, until, time)?;
        open.latest.extend(tables.into_iter().map(|table| (table, open.last)));
        Ok(())
    }

    /// Notes the position of a reader that asks for a page.
    pub fn heard(&mut self, query: &ChangeQuery, now: Mono) {
        self.open.iter().for_each(|open| self.readers.heard(query, open.durable.position(), now));
    }

    /// Gives up the readers that have made no progress for a while.
    pub fn age_readers(&mut self, now: Mono) {
        self.readers.tick(now);
    }

    /// The tables with a reader that further bulk changes would soon leave behind.
    pub fn lagging_tables(&self) -> Vec<TableId> {
        self.tables_far_past(|table| self.readers.slowest(table))
    }

    /// The tables that may soon lose bulk changes, and whose restore waits for no follower of the archive.
    pub fn unfollowed_tables(&self) -> Vec<TableId> {
        self.tables_far_past(|table| (!self.readers.archive_follows(table)).then_some(Position::START))
    }

    /// The tables that have filled half of their space with bulk changes after a position.
    fn tables_far_past(&self, read: impl Fn(TableId) -> Option<Position>) -> Vec<TableId> {
        let unread = |table| read(table).map_or(0, |read| self.bulk.bytes_after(table, read));
        // The largest table is trimmed first, so each is sure of an equal share only.
        let share = self.bulk_bytes_max / self.bulk.tables().count().max(1) as u64;
        self.bulk.tables().filter(|table| unread(*table) > share / 2).collect()
    }

    /// Begins a log with an empty record.
    fn create(&mut self, time: Option<Timestamp>) -> Result<Open, LogError> {
        let is_first = !std::mem::replace(&mut self.was_begun, true);
        self.note_begun().and_then(|()| self.delete_files()).map_err(LogError::Disk)?;
        let (mut log, _) = SegmentLog::open(self.disk.clone(), layout::CHANGE_LOG, self.layout)?;
        let (run, copied) = (self.disk.salt().map_err(LogError::Disk)?, Position::START);
        let mut record = Vec::new();
        record::encode(Header { is_first, run, time, copied }, &[], &mut record);
        let last = LogPlace::new(log.append(&[&record])?, run);
        log.sync()?;
        Ok(Open {
            log,
            run,
            last,
            durable: last,
            copied,
            has_changes: false,
            changes_since: None,
            oldest: None,
            latest: BTreeMap::new(),
        })
    }

    /// Makes the appended records durable, and shows them to readers.
    pub fn sync(&mut self) {
        let Some(open) = self.open.as_mut().filter(|open| open.durable != open.last) else { return };
        match open.log.sync() {
            Ok(()) => open.durable = open.last,
            Err(error) => self.start_anew(error),
        }
    }

    /// Deletes the segments that are too old or too many, and one more while the disk is tight.
    pub fn trim(&mut self, now: Timestamp) {
        match self.try_trim(now) {
            // The next call tries again.
            Ok(()) | Err(LogError::Full { wrote: false, .. }) => {}
            Err(LogError::Disk(error)) if error.is_temporary() => {}
            Err(error) => self.start_anew(error),
        }
        self.sync();
    }

    fn try_trim(&mut self, now: Timestamp) -> Result<(), LogError> {
        let Some(open) = &mut self.open else { return Ok(()) };
        let ChangeLogConfig { keep, mut total, .. } = self.config;
        let mut is_tight = false;
        if let Ok(space) = self.disk.space() {
            total = total.min(space.total_bytes / limits::CHANGES_SHARE_MAX);
            is_tight = self.space_rule.judge(space, false).is_tight;
        }
        self.bulk_bytes_max = total.saturating_sub(open.log.bytes()).max(total / limits::CHANGE_BULK_SHARE);
        // Bulk changes give their space up before clients' writes do.
        if is_tight && !self.bulk.delete_of_largest(|_| None) {
            total = total.min(open.log.bytes().saturating_sub(1));
        }
        while let Some(excess @ 1..) = self.bulk.bytes().checked_sub(self.bulk_bytes_max) {
            let spares_unread = excess <= limits::CHANGE_BULK_OVERDRAFT_BYTES;
            if !self.bulk.delete_of_largest(|table| self.readers.needed(table).filter(|_| spares_unread)) {
                break;
            }
        }
        // A reader at the end of one segment must still find its place once the next has begun.
        let total = total.max(2 * u64::from(self.layout.segment_bytes));
        while let Some((next, ended)) = open.second_segment(now)? {
            let is_old = ended.saturating_add(keep) < now;
            if !is_old && open.log.bytes() <= total {
                break;
            }
            open.log.retire_before(Position { segment: next, offset: 0 })?;
            self.status.trimmed += u64::from(!is_old);
            self.status.since = None;
            open.latest.retain(|_, place| place.segment >= next);
        }
        self.bulk.delete_before(open.log.begin().segment);
        if self.status.since.is_none() {
            self.status.since = open.first_time(Position::START)?;
        }
        let since = open.has_changes.then(|| *open.changes_since.get_or_insert(now));
        if since.is_some_and(|since| since.saturating_add(keep / limits::CHANGES_SEGMENTS_BY_AGE) < now) {
            open.log.close_segment();
            open.write(&[], open.copied, Some(now))?;
        }
        Ok(())
    }
}

impl Open {
    fn write(&mut self, changes: &[Bytes], copied: Position, time: Option<Timestamp>) -> Result<(), LogError> {
        let bytes: usize = changes.iter().map(|change| record::LENGTH_BYTES + change.len()).sum();
        let mut record = Vec::with_capacity(record::HEADER_BYTES + bytes);
        record::encode(Header { is_first: false, run: self.run, time, copied }, changes, &mut record);
        let place = LogPlace::new(self.log.append(&[&record])?, self.run);
        if place.segment != self.last.segment {
            (self.has_changes, self.changes_since) = (false, None);
        }
        self.has_changes |= !changes.is_empty();
        (self.last, self.copied) = (place, copied);
        Ok(())
    }

    /// The second segment, with the time before which the first was written. None unless it has a durable record.
    fn second_segment(&mut self, now: Timestamp) -> Result<Option<(u64, Timestamp)>, LogError> {
        let (first, second) = {
            let mut segments = self.log.segments();
            (segments.next(), segments.next())
        };
        let (Some(first), Some(second)) = (first, second.filter(|second| *second <= self.durable.segment)) else {
            return Ok(None);
        };
        let ended = match self.oldest.filter(|(segment, _)| *segment == first) {
            Some((_, ended)) => ended,
            // A clock that was ahead must not keep the segment for ever.
            None => self.first_time(Position { segment: second, offset: 0 })?.map_or(now, |time| time.min(now)),
        };
        self.oldest = Some((first, ended));
        Ok(Some((second, ended)))
    }

    /// The first time that a record from this position on tells.
    fn first_time(&self, from: Position) -> Result<Option<Timestamp>, LogError> {
        let mut records = self.log.read_from(from);
        loop {
            match records.next_entry()? {
                Entry::Record { payload, .. } => {
                    if let Some((Header { time: Some(time), .. }, _)) = record::decode(payload) {
                        return Ok(Some(time));
                    }
                }
                Entry::Damage => {}
                Entry::End => return Ok(None),
            }
        }
    }
}
