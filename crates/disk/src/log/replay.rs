//! Replay of a log: delivers every record in order, and reports what is missing.

use super::{
    Damage, DamageKind, LogError, Position,
    format::{BadHeader, HEADER_BYTES, HEADER_COPIES_AT, RECORDS_AT, RecordHeader, RecordKind, SegmentHeader},
    reader::{SegmentReader, Step},
    segments::Span,
};
use crate::{Access, Disk, DiskError, File, limits, name::inside};
use kula_fault::{Mutant, planted};
use std::{fmt, sync::Arc};

/// A segment found when the log was opened.
#[derive(Clone, Debug)]
pub(super) struct Segment {
    pub id: u64,
    /// The segment's header; None if no copy of it can be read.
    pub header: Option<SegmentHeader>,
    /// End of the records; None without a header.
    pub end: Option<u32>,
    pub file_bytes: u64,
}

pub(super) fn segment_name(dir: &str, id: u64) -> String {
    inside(dir, &format!("{id:020}.log"))
}

/// Reads the header from whichever copy is intact; None if neither is.
pub(super) fn read_header(file: &dyn File, segment: u64) -> Result<Option<SegmentHeader>, LogError> {
    for at in HEADER_COPIES_AT {
        let mut bytes = [0; HEADER_BYTES];
        // A file that ends here leaves zeros in the buffer, which do not decode as a header.
        file.read_at(&mut bytes, u64::from(at)).map_err(LogError::Disk)?;
        match SegmentHeader::decode(&bytes) {
            Ok(header) if header.segment == segment => return Ok(Some(header)),
            Err(BadHeader::Newer { found }) => {
                return Err(LogError::Newer { segment, found, known: super::format::VERSION });
            }
            Ok(_) | Err(BadHeader::Damaged) => {}
        }
    }
    Ok(None)
}

/// The treatment of damaged durable records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Loss {
    /// Stop at the damage with `LogError::Corrupt`.
    Refuse,
    /// Deliver the rest and list it in `Replayed::damage`.
    Accept,
}

/// The result of a replay.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Replayed {
    /// Records delivered.
    pub records: u64,
    /// Bytes of their payloads.
    pub payload_bytes: u64,
    /// Damaged places, in order, with `Loss::Accept`. At most `limits::LOG_DAMAGE_LISTED_MAX` are listed.
    pub damage: Vec<Damage>,
    /// Number of all damaged places.
    pub damage_count: u64,
}

/// The records that were in the log when it was opened. A replay can run while new records are appended, but only until
/// its segments are retired.
pub struct Replay {
    disk: Arc<dyn Disk>,
    dir: String,
    segments: Vec<Segment>,
    /// Number of a segment at or before which the log must begin.
    needed: Option<u64>,
    /// Number of the last segment that the log had.
    last: Option<u64>,
}

impl fmt::Debug for Replay {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Replay").field("segments", &self.segments).finish()
    }
}

impl Replay {
    pub(super) fn new(disk: Arc<dyn Disk>, dir: &str, segments: Vec<Segment>, span: Option<Span>) -> Replay {
        let (needed, last) = (span.map(|span| span.first), span.map(|span| span.last));
        Replay { disk, dir: dir.to_owned(), segments, needed, last }
    }

    /// Requires this segment: if the log begins after it, it counts as missing. For directories of earlier versions, whose
    /// logs cannot tell whether their first segments were retired or lost.
    pub fn need(&mut self, segment: u64) {
        self.needed = Some(self.needed.map_or(segment, |needed| needed.min(segment)));
    }

    /// Bytes of the records from `from` to the end of the log, with their headers.
    pub fn bytes_from(&self, from: Position) -> u64 {
        let bytes = |segment: &Segment| {
            let start = if segment.id == from.segment { from.offset.max(RECORDS_AT) } else { RECORDS_AT };
            u64::from(segment.end.unwrap_or(0).saturating_sub(start))
        };
        self.segments.iter().filter(|segment| segment.id >= from.segment).map(bytes).sum()
    }

    /// Calls `each` with every record from `from` on, in order, until it returns an error. Memory is bounded by one
    /// read window or one record. Segments before `from` are not read, and damage in them is not reported.
    pub fn run<E: From<LogError>>(
        &self,
        from: Position,
        loss: Loss,
        mut each: impl FnMut(Position, &[u8]) -> Result<(), E>,
    ) -> Result<Replayed, E> {
        let mut account = Account { from, loss, records_seen: 0, replayed: Replayed::default() };
        for (index, segment) in self.segments.iter().enumerate() {
            if let Some(missing) = self.missing_before(index, from) {
                account.damaged(DamageKind::Missing, missing, RECORDS_AT, 0);
            }
            if segment.id < from.segment {
                continue;
            }
            match (&segment.header, segment.end) {
                (Some(header), Some(end)) => {
                    self.run_segment(segment.id, header, end, &mut account, &mut each)?;
                    if planted(Mutant::ReplayStopsAtRecycled) && self.is_recycled(segment.id, end) {
                        break;
                    }
                }
                _ => account.damaged(DamageKind::Header, segment.id, 0, segment.file_bytes),
            }
        }
        if let Some(last) = self.last.filter(|last| self.segments.last().is_none_or(|newest| newest.id < *last)) {
            account.damaged(DamageKind::Missing, last, RECORDS_AT, 0);
        }
        Ok(account.close()?)
    }

    /// Whether old bytes follow the records of a segment.
    fn is_recycled(&self, segment: u64, end: u32) -> bool {
        let mut behind = [0; 16];
        let file = self.disk.open(&segment_name(&self.dir, segment), Access::Read);
        file.and_then(|file| file.read_at(&mut behind, u64::from(end))).is_ok() && behind != [0; 16]
    }

    /// The predecessor that a segment names, if that one is missing. The predecessor of the oldest segment was retired,
    /// unless it is required.
    fn missing_before(&self, index: usize, from: Position) -> Option<u64> {
        let Some(before) = index.checked_sub(1) else {
            let first = self.segments.first()?;
            // A missing segment matters only if it is at or after `from`.
            return self.needed.map(|needed| needed.max(from.segment)).filter(|needed| *needed < first.id);
        };
        let before = self.segments.get(before)?;
        let named = self.segments.get(index)?.header?.previous.segment;
        (named > before.id).then_some(named)
    }

    fn run_segment<E: From<LogError>>(
        &self,
        segment: u64,
        header: &SegmentHeader,
        end: u32,
        account: &mut Account,
        each: &mut impl FnMut(Position, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let disk_error = |error: DiskError| E::from(LogError::Disk(error));
        let file = self.disk.open(&segment_name(&self.dir, segment), Access::Read).map_err(disk_error)?;
        let mut reader = SegmentReader::new(file, header, end).map_err(disk_error)?;
        loop {
            match reader.step().map_err(disk_error)? {
                Step::Record { header: RecordHeader { kind: RecordKind::Marker, .. }, .. } => {}
                Step::Record { offset, header } => {
                    let position = Position { segment, offset };
                    if account.delivers(position) {
                        let payload = reader.payload(offset, &header);
                        each(position, payload)?;
                        account.replayed.records += 1;
                        account.replayed.payload_bytes += payload.len() as u64;
                    }
                }
                Step::Gap { from, to, .. } => {
                    account.damaged(DamageKind::Records, segment, from, u64::from(to - from));
                }
                Step::End => return Ok(()),
            }
        }
    }
}

/// The counts of one replay.
struct Account {
    from: Position,
    loss: Loss,
    /// Valid records met from `from` on, delivered or not.
    records_seen: u64,
    /// Invariant: until `close`, each damage's `records_after` is the number of records seen before it.
    replayed: Replayed,
}

impl Account {
    fn delivers(&mut self, position: Position) -> bool {
        if position < self.from {
            return false;
        }
        self.records_seen += 1;
        self.loss == Loss::Accept || self.replayed.damage_count == 0
    }

    fn damaged(&mut self, kind: DamageKind, segment: u64, offset: u32, bytes: u64) {
        let end = Position { segment, offset: u32::try_from(u64::from(offset) + bytes).unwrap_or(u32::MAX) };
        // Damage before `from` does not matter. If the length is unknown, all of the segment may be lost.
        if segment < self.from.segment || (kind == DamageKind::Records && end <= self.from) {
            return;
        }
        self.replayed.damage_count += 1;
        if self.replayed.damage.len() < limits::LOG_DAMAGE_LISTED_MAX {
            self.replayed.damage.push(Damage { kind, segment, offset, bytes, records_after: self.records_seen });
        }
    }

    fn close(mut self) -> Result<Replayed, LogError> {
        for damage in &mut self.replayed.damage {
            damage.records_after = self.records_seen - damage.records_after;
        }
        match (self.loss, self.replayed.damage.first()) {
            (Loss::Refuse, Some(first)) => Err(LogError::Corrupt(first.clone())),
            (Loss::Refuse | Loss::Accept, _) => Ok(self.replayed),
        }
    }
}
