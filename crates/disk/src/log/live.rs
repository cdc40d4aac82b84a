//! Reads the durable records of a log that is being written.

use super::{
    LogError, Position,
    format::RecordKind,
    reader::{SegmentReader, Step},
    replay::{read_header, segment_name},
};
use crate::{Access, Disk, DiskError};
use std::{collections::VecDeque, sync::Arc};

/// The next part of a log.
#[derive(Debug, PartialEq, Eq)]
pub enum Entry<'a> {
    Record {
        position: Position,
        payload: &'a [u8],
    },
    /// Records are damaged or missing here. Later ones may follow.
    Damage,
    End,
}

/// A reader of the records that were durable when it was created. It holds one window of one segment.
pub struct LiveRecords {
    disk: Arc<dyn Disk>,
    dir: String,
    from: Position,
    /// The segments that are not opened yet, each with the end of its records if that is known.
    segments: VecDeque<(u64, Option<u32>)>,
    /// The segment that was opened last.
    segment: Option<u64>,
    reader: Option<SegmentReader>,
}

impl LiveRecords {
    pub(super) fn new(disk: Arc<dyn Disk>, dir: &str, from: Position, segments: VecDeque<(u64, Option<u32>)>) -> Self {
        LiveRecords { disk, dir: dir.to_owned(), from, segments, segment: None, reader: None }
    }

    pub fn next_entry(&mut self) -> Result<Entry<'_>, LogError> {
        let (offset, header) = loop {
            match self.reader.as_mut().map(SegmentReader::step).transpose().map_err(LogError::Disk)? {
                Some(Step::Record { offset, header }) if header.kind == RecordKind::Data => break (offset, header),
                Some(Step::Record { .. }) => {}
                Some(Step::Gap { .. }) => return Ok(Entry::Damage),
                Some(Step::End) | None => {
                    let Some((segment, end)) = self.segments.pop_front() else { return Ok(Entry::End) };
                    if !self.open(segment, end)? {
                        return Ok(Entry::Damage);
                    }
                }
            }
        };
        let (Some(segment), Some(reader)) = (self.segment, &self.reader) else { unreachable!("a record was read") };
        Ok(Entry::Record { position: Position { segment, offset }, payload: reader.payload(offset, &header) })
    }

    /// Moves on to a segment. Returns false if it cannot be read, or if its predecessor is missing.
    fn open(&mut self, segment: u64, end: Option<u32>) -> Result<bool, LogError> {
        let before = self.segment.replace(segment);
        self.reader = None;
        let file = match self.disk.open(&segment_name(&self.dir, segment), Access::Read) {
            Ok(file) => file,
            Err(DiskError::NotFound { .. }) => return Ok(false),
            Err(error) => return Err(LogError::Disk(error)),
        };
        let (Some(header), Some(end)) = (read_header(&*file, segment)?, end) else { return Ok(false) };
        let reader = self.reader.insert(SegmentReader::new(file, &header, end).map_err(LogError::Disk)?);
        if segment == self.from.segment {
            reader.seek(self.from.offset);
        }
        Ok(before.is_none_or(|before| header.previous.segment == before))
    }
}
