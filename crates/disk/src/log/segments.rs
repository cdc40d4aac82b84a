//! Finds and checks the segments in a log's directory when the log is opened.

use super::{
    LogConfig, LogError, Position,
    format::{RECORDS_AT, SegmentHeader},
    reader::{SegmentReader, find_end},
    replay::{Segment, read_header, segment_name},
};
use crate::{
    Access, Disk,
    name::{inside, parent_of},
};

pub(super) fn spare_name(dir: &str, number: u64) -> String {
    inside(dir, &format!("{number:020}.spare"))
}

/// The first and the last segment that a log must have, as the name of an empty file tells them. A rename changes it
/// without disk space. The name ends like that of a spare segment, because earlier releases delete spares at their start: they do
/// not keep the span, so it must not outlive them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Span {
    pub last: u64,
    pub first: u64,
}

impl Span {
    pub fn name(self, dir: &str) -> String {
        inside(dir, &format!("{:020}-{:020}.spare", self.first, self.last))
    }

    fn parse(name: &str) -> Option<Span> {
        let (first, last) = name.strip_suffix(".spare")?.split_once('-')?;
        let span = Span { first: first.parse().ok()?, last: last.parse().ok()? };
        (is_number(first) && is_number(last) && span.last <= u64::MAX / 2).then_some(span)
    }
}

/// Files in a log's directory.
pub(super) struct Found {
    /// Segments in the order of their numbers.
    pub segments: Vec<Segment>,
    /// First and last segment that the log must have. None in a directory of an earlier version.
    pub span: Option<Span>,
}

/// Whether this is a number as file names have it: 20 digits.
fn is_number(text: &str) -> bool {
    text.len() == 20 && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Parses a segment's file name. Rejects other spellings of the number, and numbers near the end of the range.
fn is_ours(id: u64, name: &str) -> bool {
    id <= u64::MAX / 2 && name.strip_suffix(".log").is_some_and(is_number)
}

/// Finds the segments. The newest one may have unsynced bytes. So it is synced first, and then read past the
/// page cache, which may differ from the disk.
pub(super) fn find(disk: &dyn Disk, dir: &str, config: &LogConfig) -> Result<Found, LogError> {
    if !disk.exists(dir).map_err(LogError::Disk)? {
        disk.create_dir(dir).map_err(LogError::Disk)?;
    }
    disk.sync_dir(parent_of(dir)).map_err(LogError::Disk)?;
    disk.sync_dir(dir).map_err(LogError::Disk)?;
    let (mut ids, mut spares, mut span) = (Vec::new(), Vec::new(), None);
    for name in disk.list(dir).map_err(LogError::Disk)? {
        match name.rsplit_once('.') {
            Some((number, "log")) => ids.extend(number.parse().ok().filter(|id| is_ours(*id, &name))),
            Some((_, "spare")) => match Span::parse(&name) {
                Some(named) => span = span.max(Some(named)),
                None => spares.push(inside(dir, &name)),
            },
            _ => {}
        }
    }
    let segments = find_segments(disk, dir, config, &ids)?;
    remove_spares(disk, &spares)?;
    Ok(Found { segments, span })
}

fn find_segments(disk: &dyn Disk, dir: &str, config: &LogConfig, ids: &[u64]) -> Result<Vec<Segment>, LogError> {
    let mut segments: Vec<Segment> = Vec::new();
    for (index, id) in ids.iter().enumerate() {
        let is_newest = index + 1 == ids.len();
        let name = segment_name(dir, *id);
        if is_newest {
            let file = disk.open(&name, Access::ReadWrite).map_err(LogError::Disk)?;
            file.sync_data().map_err(LogError::Disk)?;
        }
        let access = if is_newest { Access::ReadUncached } else { Access::Read };
        let file = disk.open(&name, access).map_err(LogError::Disk)?;
        let file_bytes = file.len().map_err(LogError::Disk)?;
        let header = read_header(&*file, *id)?;
        if let Some(header) = header.filter(|header| header.kind != config.kind) {
            return Err(LogError::WrongKind { segment: *id, found: header.kind, wanted: config.kind });
        }
        segments.push(Segment { id: *id, header, end: None, file_bytes });
    }
    for index in 0..segments.len() {
        segments[index].end = match &segments[index].header {
            Some(header) => Some(end_of(disk, dir, &segments[index], header, segments.get(index + 1), config.synced)?),
            None => None,
        };
    }
    Ok(segments)
}

/// End of a segment's records, from the header of the next segment or from the records themselves.
fn end_of(
    disk: &dyn Disk,
    dir: &str,
    segment: &Segment,
    header: &SegmentHeader,
    next: Option<&Segment>,
    synced: Position,
) -> Result<u32, LogError> {
    let recorded = next.and_then(|next| next.header).map(|header| header.previous);
    if let Some(recorded) = recorded.filter(|recorded| recorded.segment == segment.id && recorded.offset >= RECORDS_AT)
    {
        return Ok(recorded.offset);
    }
    // A segment has its full length before it gets its name. If it is shorter now, the amount of lost data is unknown.
    if segment.file_bytes < u64::from(header.segment_bytes) {
        return Ok(header.segment_bytes);
    }
    let access = if next.is_none() { Access::ReadUncached } else { Access::Read };
    let file = disk.open(&segment_name(dir, segment.id), access).map_err(LogError::Disk)?;
    let mut reader = SegmentReader::new(file, header, header.segment_bytes).map_err(LogError::Disk)?;
    let synced = if synced.segment == segment.id { synced.offset } else { RECORDS_AT };
    find_end(&mut reader, synced.clamp(RECORDS_AT, header.segment_bytes)).map_err(LogError::Disk)
}

/// Deletes spare segments of an earlier run. If their last sync failed, the page cache may show bytes that are not on
/// the disk.
fn remove_spares(disk: &dyn Disk, names: &[String]) -> Result<(), LogError> {
    names.iter().try_for_each(|name| disk.unlink(name)).map_err(LogError::Disk)
}
