//! Writes a segment log: appends and syncs records, begins new segments and retires old ones.
//!
//! No acknowledged record is lost, for these reasons. Records are only appended and never changed, so old bytes never follow
//! a new record. A segment gets its name after its header is durable, and its first record after the name is durable and
//! counted in the log's span.
//! The header of the next segment says where the records end, and is written after those records are durable. After a
//! failed write or sync the file is uncertain, so the log accepts nothing more.

use super::{
    LiveRecords, LogConfig, LogError, Payload, Position, Replay,
    format::{HEADER_COPIES_AT, NewRecord, RECORDS_AT, RecordKind, Seed, SegmentHeader, encode_record, record_bytes},
    replay::segment_name,
    segments::{self, Found, Span, spare_name},
};
use crate::{Access, Disk, DiskError, File, limits};
use kula_fault::{Mutant, Site, buggify, planted};
use std::{collections::VecDeque, fmt, sync::Arc};

/// A log with one owner, used by one thread. Dropping the value loses nothing that was synced.
pub struct SegmentLog {
    disk: Arc<dyn Disk>,
    dir: String,
    config: LogConfig,
    /// Older segments, ascending.
    sealed: VecDeque<Sealed>,
    active: Option<Active>,
    spares: Vec<String>,
    /// The segments without which a start reports a loss. None if no file tells them yet.
    span: Option<Span>,
    /// Number above those of all segments.
    next_segment: u64,
    /// A file was renamed or deleted since the last sync of the directory. Invariant: meanwhile no spare is written to,
    /// and the active segment has no record if its own name is not durable.
    has_unsynced_name: bool,
    poisoned: bool,
    is_direct: bool,
    buffer: Vec<u8>,
}

struct Sealed {
    segment: u64,
    /// `None` if its header is damaged.
    end: Option<u32>,
    file_bytes: u64,
}

struct Active {
    segment: u64,
    file: Box<dyn File>,
    seed: Seed,
    /// Invariant: `synced <= records_end <= end`; `end` is where the next record goes.
    end: u32,
    /// The end of the last record that is not a marker.
    records_end: u32,
    synced: u32,
    /// Highest `synced_upto` in a record of the segment.
    noted: u32,
    /// A write failed for lack of space. The bytes after `end` are unknown, so no record may follow.
    is_closed: bool,
}

impl SegmentLog {
    /// Opens or creates the log in the directory `dir`. The records of the returned replay are durable. Opening takes
    /// no disk space, because the first append creates a new segment.
    pub fn open(disk: Arc<dyn Disk>, dir: &str, config: LogConfig) -> Result<(SegmentLog, Replay), LogError> {
        let LogConfig { segment_bytes, record_bytes_max, .. } = config;
        if u64::from(RECORDS_AT) + record_bytes(record_bytes_max) > u64::from(segment_bytes) {
            return Err(LogError::SegmentTooSmall { segment_bytes, record_bytes_max });
        }
        let Found { segments, span } = segments::find(&*disk, dir, &config)?;
        let newest = segments.last().map(|segment| segment.id).max(span.map(|span| span.last));
        let after_newest = newest.map_or(1, |newest| newest.saturating_add(1));
        let sealed = segments.iter().map(|segment| Sealed {
            segment: segment.id,
            end: segment.end,
            file_bytes: segment.file_bytes,
        });
        let log = SegmentLog {
            disk: disk.clone(),
            dir: dir.to_owned(),
            sealed: sealed.collect(),
            active: None,
            spares: Vec::new(),
            span,
            next_segment: after_newest.max(config.first_segment),
            has_unsynced_name: false,
            poisoned: false,
            is_direct: false,
            buffer: Vec::new(),
            config,
        };
        Ok((log, Replay::new(disk, dir, segments, span)))
    }

    /// Bypasses the page cache from now on, which suits a log that syncs each batch and is read only after a restart.
    pub fn append_directly(&mut self) {
        self.is_direct = true;
        self.active.iter_mut().for_each(|active| active.file.append_directly());
    }

    /// Appends payloads in order, with one `write_at` for each segment, and returns the position of the first. They are
    /// durable after `sync`. If the batch does not fit the active segment, that segment is synced and a new one begins.
    pub fn append(&mut self, payloads: &[&[u8]]) -> Result<Position, LogError> {
        self.append_payloads(&payloads.iter().map(|payload| Payload::new(&[], payload)).collect::<Vec<_>>())
    }

    /// As `append`, for payloads that have their checksums.
    pub fn append_payloads(&mut self, payloads: &[Payload<'_>]) -> Result<Position, LogError> {
        self.check_poison()?;
        let bytes_max = self.config.record_bytes_max;
        if let Some(bytes) = payloads.iter().map(Payload::bytes).find(|bytes| *bytes as u64 > u64::from(bytes_max)) {
            return Err(LogError::RecordTooLarge { bytes, bytes_max });
        }
        if self.active.as_ref().is_some_and(|active| active.end > RECORDS_AT) && buggify(Site::SegmentRolledEarly) {
            self.next_segment()?;
        }
        let at_once = if buggify(Site::BatchSplit) { 1 } else { usize::MAX };
        let mut first = None;
        let mut rest = payloads;
        while !rest.is_empty() {
            let wanted = rest.len().min(at_once);
            let fitting = self.fitting(&rest[..wanted]);
            let is_fresh = self.active.as_ref().is_some_and(|active| active.end == RECORDS_AT && !active.is_closed);
            let written = if fitting == wanted || is_fresh {
                let (batch, later) = rest.split_at(fitting);
                rest = later;
                self.write(RecordKind::Data, batch).map(|position| first = first.or(Some(position)))
            } else {
                self.next_segment()
            };
            written.map_err(|error| match error {
                LogError::Full { wrote, source } => LogError::Full { wrote: wrote || first.is_some(), source },
                error => error,
            })?;
        }
        Ok(first.unwrap_or_else(|| self.end()))
    }

    /// Makes the appended records durable, with at most one `sync_data`.
    pub fn sync(&mut self) -> Result<(), LogError> {
        self.check_poison()?;
        let Some(active) = self.active.as_mut().filter(|active| active.synced < active.end) else { return Ok(()) };
        if planted(Mutant::NoSync) {
            active.synced = active.end;
            return Ok(());
        }
        if let Err(error) = active.file.sync_data() {
            self.poisoned = true;
            return Err(LogError::Disk(error));
        }
        active.synced = active.end;
        Ok(())
    }

    /// Records in the log that the last batch is durable, so that later damage to it does not pass for an unfinished
    /// write. The next batch would record it too, so this call is useful only when the log is idle. Needs no sync.
    pub fn seal(&mut self) -> Result<(), LogError> {
        self.check_poison()?;
        let Some(active) = &self.active else { return Ok(()) };
        let is_noted = active.noted >= active.records_end || active.synced < active.records_end;
        if is_noted || self.bytes_left() < record_bytes(0) {
            // Without room for this record, the header of the next segment will carry the information.
            return Ok(());
        }
        self.write(RecordKind::Marker, &[Payload::new(&[], &[])]).map(drop)
    }

    /// Prepares a spare segment, so that the next change of segments allocates no disk space.
    pub fn prepare_spare(&mut self) -> Result<(), LogError> {
        self.check_poison()?;
        if self.spares.is_empty() {
            let (name, _) = self.make_spare()?;
            self.spares.push(name);
        }
        Ok(())
    }

    /// Sets the number of spare segments to keep, and deletes those beyond it.
    pub fn keep_spares(&mut self, spares_max: usize) -> Result<(), LogError> {
        self.check_poison()?;
        self.config.spares_max = spares_max;
        while self.spares.len() > spares_max {
            let Some(oldest) = self.spares.first() else { break };
            self.disk.unlink(oldest).map_err(|error| self.failed(error))?;
            self.spares.remove(0);
        }
        Ok(())
    }

    /// A position after every record appended so far and not after any later one.
    pub fn end(&self) -> Position {
        match (&self.active, self.sealed.back()) {
            (Some(active), _) => Position { segment: active.segment, offset: active.end },
            (None, Some(newest)) => Position { segment: newest.segment, offset: newest.end.unwrap_or(u32::MAX) },
            (None, None) => Position::START,
        }
    }

    /// Position before which everything is durable.
    pub fn synced(&self) -> Position {
        match (&self.active, self.sealed.back()) {
            (Some(active), _) => Position { segment: active.segment, offset: active.synced },
            // All that was found at the start. Where the records end is unknown without a header.
            (None, Some(newest)) => Position { segment: newest.segment, offset: newest.end.unwrap_or(0) },
            (None, None) => Position::START,
        }
    }

    /// Start of the oldest segment. A caller that needs earlier records has lost them.
    pub fn begin(&self) -> Position {
        let oldest = self.sealed.front().map(|sealed| sealed.segment);
        let segment = oldest.or(self.active.as_ref().map(|active| active.segment));
        segment.map_or(Position::START, |segment| Position { segment, offset: RECORDS_AT })
    }

    /// Deletes every segment that is completely before `position`, except the newest one, whose number must survive.
    /// After `Full` the call can be repeated later; any other error makes the log unusable.
    pub fn retire_before(&mut self, position: Position) -> Result<(), LogError> {
        self.check_poison()?;
        self.sync_names()?;
        let kept = usize::from(self.active.is_none());
        let retired = self.sealed.iter().take(self.sealed.len().saturating_sub(kept));
        let retired = retired.take_while(|sealed| sealed.segment < position.segment).count();
        if retired > 0 {
            self.tell_span(retired)?;
        }
        while self.sealed.len() > kept {
            let Some(oldest) = self.sealed.front().filter(|oldest| oldest.segment < position.segment) else { break };
            let (segment, file_bytes) = (oldest.segment, oldest.file_bytes);
            let is_reusable = file_bytes == u64::from(self.config.segment_bytes);
            let name = segment_name(&self.dir, segment);
            let has_room = self.spares.len() < self.config.spares_max && !buggify(Site::SpareNotRecycled);
            let is_wanted = is_reusable && has_room;
            // A spare keeps the number under which it was created or retired. A spare created for this very number may
            // still exist, and two files cannot share a name.
            let spare = is_wanted.then(|| spare_name(&self.dir, segment)).filter(|spare| !self.spares.contains(spare));
            let retired = match &spare {
                Some(spare) => self.disk.rename(&name, spare),
                None => self.disk.unlink(&name),
            };
            retired.map_err(|error| self.failed(error))?;
            self.sealed.pop_front();
            self.spares.extend(spare);
            self.has_unsynced_name = true;
            // Each deletion is made durable before the next one. Otherwise a crash could leave a gap that looks like a
            // lost segment.
            self.sync_names()?;
        }
        Ok(())
    }

    /// The numbers of the segments, ascending.
    pub fn segments(&self) -> impl DoubleEndedIterator<Item = u64> {
        self.sealed.iter().map(|sealed| sealed.segment).chain(self.active.as_ref().map(|active| active.segment))
    }

    /// The durable records from `from` on. No segment may be retired while they are read.
    pub fn read_from(&self, from: Position) -> LiveRecords {
        let sealed = self.sealed.iter().map(|sealed| (sealed.segment, sealed.end));
        let all = sealed.chain(self.active.as_ref().map(|active| (active.segment, Some(active.synced))));
        LiveRecords::new(self.disk.clone(), &self.dir, from, all.filter(|(id, _)| *id >= from.segment).collect())
    }

    /// Lets the next record begin a new segment, so that the records so far can be retired.
    pub fn close_segment(&mut self) {
        self.active.iter_mut().for_each(|active| active.is_closed = true);
    }

    /// Bytes of disk the log's segments take, spares left out.
    pub fn bytes(&self) -> u64 {
        let active = self.active.as_ref().map_or(0, |_| u64::from(self.config.segment_bytes));
        self.sealed.iter().map(|sealed| sealed.file_bytes).sum::<u64>() + active
    }

    /// Bytes of disk held in spare segments.
    pub fn spare_bytes(&self) -> u64 {
        self.spares.len() as u64 * u64::from(self.config.segment_bytes)
    }

    fn check_poison(&self) -> Result<(), LogError> {
        if self.poisoned { Err(LogError::Poisoned) } else { Ok(()) }
    }

    /// Syncs the directory if names have changed. The call can be repeated after a refusal.
    fn sync_names(&mut self) -> Result<(), LogError> {
        if self.has_unsynced_name {
            self.disk.sync_dir(&self.dir).map_err(|error| self.failed(error))?;
            self.has_unsynced_name = false;
        }
        Ok(())
    }

    /// Makes durable which segments the log has, without its `retired` oldest ones, which may be gone from then on.
    fn tell_span(&mut self, retired: usize) -> Result<(), LogError> {
        let mut kept = self.sealed.iter().map(|sealed| sealed.segment).chain(self.active.as_ref().map(|it| it.segment));
        let Some(first) = kept.nth(retired) else { return Ok(()) };
        let span = Span { first, last: kept.last().unwrap_or(first) };
        if self.span == Some(span) {
            return Ok(());
        }
        let name = span.name(&self.dir);
        match self.span {
            Some(stored) => self.disk.rename(&stored.name(&self.dir), &name).map_err(|error| self.failed(error))?,
            None => match self.disk.create(&name) {
                Ok(_) | Err(DiskError::Exists { .. }) => {}
                // Without space for the file the log goes on, and a later call makes it.
                Err(error) if error.is_temporary() => return Ok(()),
                Err(error) => return Err(self.failed(error)),
            },
        }
        self.span = Some(span);
        self.has_unsynced_name = true;
        self.sync_names()
    }

    /// Translates a failed disk call, and marks the log as unusable unless the error is temporary.
    fn failed(&mut self, error: DiskError) -> LogError {
        if error.is_temporary() {
            return LogError::Full { wrote: false, source: error };
        }
        self.poisoned = true;
        LogError::Disk(error)
    }

    /// Bytes left for records in the active segment.
    fn bytes_left(&self) -> u64 {
        let active = self.active.as_ref().filter(|active| !active.is_closed);
        active.map_or(0, |active| u64::from(self.config.segment_bytes - active.end))
    }

    /// Number of the payloads that fit the active segment.
    fn fitting(&self, payloads: &[Payload<'_>]) -> usize {
        let mut bytes_left = self.bytes_left();
        let fits = |payload: &&Payload<'_>| {
            let bytes = stored_bytes(payload);
            let fits = bytes <= bytes_left;
            bytes_left = bytes_left.saturating_sub(bytes);
            fits
        };
        payloads.iter().take_while(fits).count()
    }

    /// Writes records, which fit, in one call; the first of a segment once its name is durable.
    fn write(&mut self, kind: RecordKind, payloads: &[Payload<'_>]) -> Result<Position, LogError> {
        if self.active.as_ref().is_some_and(|active| active.end == RECORDS_AT) {
            self.sync_names()?;
            self.tell_span(0)?;
        }
        let Some(active) = &mut self.active else { unreachable!("there is space only in an active segment") };
        let first = active.end;
        let mut end = first;
        self.buffer.clear();
        let bytes: u64 = payloads.iter().map(stored_bytes).sum();
        self.buffer.reserve(usize::try_from(bytes).unwrap_or(0));
        for &payload in payloads {
            let record = NewRecord { kind, payload, synced_upto: active.synced };
            encode_record(&mut self.buffer, record, active.seed, end);
            end += u32::try_from(record_bytes(record.payload_bytes())).unwrap_or(u32::MAX);
        }
        assert!(end <= self.config.segment_bytes && self.buffer.len() == (end - first) as usize, "records fit");
        if let Err(error) = active.file.write_at(&self.buffer, u64::from(first)) {
            active.is_closed = true;
            return Err(match self.failed(error) {
                LogError::Full { source, .. } => LogError::Full { wrote: true, source },
                error => error,
            });
        }
        active.end = end;
        active.noted = active.noted.max(active.synced);
        if kind == RecordKind::Data {
            active.records_end = end;
        }
        if self.buffer.capacity() > limits::LOG_BUFFER_KEPT_BYTES {
            self.buffer = Vec::new();
        }
        Ok(Position { segment: active.segment, offset: first })
    }

    /// Moves on to a new segment, whose name `write` makes durable. On `Full` nothing has changed.
    fn next_segment(&mut self) -> Result<(), LogError> {
        self.sync()?;
        // A spare is not overwritten while a crash could still bring it back under its old name.
        self.sync_names()?;
        let (spare, mut file) = match self.spares.last() {
            Some(name) => (name.clone(), self.disk.open(name, Access::ReadWrite).map_err(|e| self.failed(e))?),
            None => {
                let (name, file) = self.make_spare()?;
                self.spares.push(name.clone());
                (name, file)
            }
        };
        let segment = self.next_segment;
        let previous = match (&self.active, self.sealed.back()) {
            (Some(active), _) => Position { segment: active.segment, offset: active.end },
            (None, Some(newest)) => Position { segment: newest.segment, offset: newest.end.unwrap_or(0) },
            (None, None) => Position::START,
        };
        let salt = self.disk.salt().map_err(|error| self.failed(error))?;
        let LogConfig { kind, segment_bytes, .. } = self.config;
        let header = SegmentHeader { kind, segment, salt, segment_bytes, previous };
        self.name_segment(&mut *file, &spare, &header).map_err(|error| self.failed(error))?;
        self.has_unsynced_name = true;
        self.spares.pop();
        self.next_segment = segment + 1;
        if self.is_direct {
            file.append_directly();
        }
        let fresh = Active {
            segment,
            file,
            seed: header.seed(),
            end: RECORDS_AT,
            records_end: RECORDS_AT,
            synced: RECORDS_AT,
            noted: RECORDS_AT,
            is_closed: false,
        };
        if let Some(old) = self.active.replace(fresh) {
            let file_bytes = u64::from(self.config.segment_bytes);
            self.sealed.push_back(Sealed { segment: old.segment, end: Some(old.end), file_bytes });
        }
        Ok(())
    }

    /// Writes both copies of the header durably, then gives the file its name, which is not durable yet.
    fn name_segment(&self, file: &mut dyn File, spare: &str, header: &SegmentHeader) -> Result<(), DiskError> {
        let mut blocks = vec![0; RECORDS_AT as usize];
        for at in HEADER_COPIES_AT {
            let encoded = header.encode();
            blocks[at as usize..at as usize + encoded.len()].copy_from_slice(&encoded);
        }
        file.begin_anew();
        file.write_at(&blocks, 0)?;
        file.sync_all()?;
        self.disk.rename(spare, &segment_name(&self.dir, header.segment))
    }

    /// Creates a file and reserves its space. On `Full` the file is deleted, now or by the next attempt.
    fn make_spare(&mut self) -> Result<(String, Box<dyn File>), LogError> {
        let name = spare_name(&self.dir, self.next_segment);
        let created = match self.disk.create(&name) {
            // `spares` is empty, so this file is left over from an earlier attempt that could not remove it.
            Err(DiskError::Exists { .. }) => self.disk.unlink(&name).and_then(|()| self.disk.create(&name)),
            created => created,
        };
        let file = created.map_err(|error| self.failed(error))?;
        if let Err(error) = file.allocate(u64::from(self.config.segment_bytes)) {
            drop(file);
            drop(self.disk.unlink(&name));
            return Err(self.failed(error));
        }
        Ok((name, file))
    }
}

/// Bytes that a payload takes in a segment.
fn stored_bytes(payload: &Payload<'_>) -> u64 {
    u32::try_from(payload.bytes()).map_or(u64::MAX, record_bytes)
}

impl fmt::Debug for SegmentLog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut shown = f.debug_struct("SegmentLog");
        shown.field("dir", &self.dir).field("begin", &self.begin()).field("end", &self.end());
        shown.field("synced", &self.synced()).field("poisoned", &self.poisoned).finish()
    }
}
