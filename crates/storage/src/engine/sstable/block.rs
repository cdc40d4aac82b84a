//! Data blocks: whole entries of one or more partitions, in position order.
#![doc = include_str!("../../../../../docs/format/sstable-data.md")]

use super::{error::DamageKind, varint::ReadVarint};
use kula_lattice::codec::put_bytes;
use kula_types::{Cursor, Token, limits::KEY_BYTES_MAX};
use std::{cmp::Ordering, ops::Range};

const START: u8 = 1;
const CONTINUES: u8 = 2;
pub(super) const HEADER: u8 = 4;
pub(super) const RANGES: u8 = 8;
/// Bytes of a directory entry: the token of a segment and its offset.
const DIRECTORY_ENTRY_BYTES: usize = 8 + 4;
/// Bytes of the number of segments, at the end of the block.
const COUNT_BYTES: usize = 4;

/// Upper bound of the bytes that a segment's key and fixed fields take in a block.
pub(super) fn segment_bytes(key: &[u8]) -> usize {
    DIRECTORY_ENTRY_BYTES + 1 + 10 + key.len()
}

/// Upper bound of the bytes that a step of the range floors takes: with its length, a tag and a key.
pub(super) fn step_bytes(start: &[u8]) -> usize {
    40 + start.len()
}

/// Upper bound of the bytes that an entry takes in a block.
pub(super) fn entry_bytes(clustering: &[u8], encoded: usize) -> usize {
    20 + clustering.len() + encoded
}

/// Builds one block after another in the same buffers.
#[derive(Default)]
pub(super) struct BlockBuilder {
    bytes: Vec<u8>,
    directory: Vec<u8>,
    count: u32,
    open: Option<OpenSegment>,
}

/// The segment that is being built.
struct OpenSegment {
    flags_at: usize,
    rows_at: usize,
    /// Rows and steps of range floors.
    entries: usize,
    /// Upper bound of the bytes that the range floors will take.
    range_bytes: usize,
}

impl BlockBuilder {
    /// Bytes of the block so far, with its directory.
    pub fn len(&self) -> usize {
        let range_bytes = self.open.as_ref().map_or(0, |open| open.range_bytes);
        self.bytes.len() + range_bytes + self.directory.len() + COUNT_BYTES
    }

    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    pub fn is_open(&self) -> bool {
        self.open.is_some()
    }

    /// Whether the block may end here: the open segment has a row or a range.
    pub fn may_cut(&self) -> bool {
        self.open.as_ref().is_some_and(|open| open.entries > 0)
    }

    /// Opens a segment: the part of a partition in this block. `start` says that the partition begins here; only then
    /// may it have a header.
    pub fn begin(&mut self, token: Token, key: &[u8], start: bool, header: Option<&[u8]>) {
        assert!(self.open.is_none() && (start || header.is_none()));
        // Only the last entry of a block may be large, and ENTRY_BYTES_MAX bounds it, so offsets fit into 32 bits.
        let offset = u32::try_from(self.bytes.len()).unwrap_or_else(|_| unreachable!("entries are bounded"));
        self.directory.extend_from_slice(&token.to_ordered_bytes());
        self.directory.extend_from_slice(&offset.to_le_bytes());
        self.count += 1;
        let flags_at = self.bytes.len();
        self.bytes.push(if start { START } else { 0 } | if header.is_some() { HEADER } else { 0 });
        put_bytes(key, &mut self.bytes);
        if let Some(header) = header {
            put_bytes(header, &mut self.bytes);
        }
        self.open = Some(OpenSegment { flags_at, rows_at: self.bytes.len(), entries: 0, range_bytes: 0 });
    }

    /// Keeps room for a step of the range floors, which `end` adds.
    pub fn range(&mut self, bytes: usize) {
        let Some(open) = &mut self.open else { panic!("a range lies in a segment") };
        open.entries += 1;
        open.range_bytes += bytes;
    }

    pub fn row(&mut self, clustering: &[u8], row: &[u8]) {
        let Some(open) = &mut self.open else { panic!("a row lies in a segment") };
        open.entries += 1;
        put_bytes(clustering, &mut self.bytes);
        put_bytes(row, &mut self.bytes);
    }

    /// Closes the open segment, if there is one, and returns its size in bytes. `continues` says that the partition goes
    /// on in the next block. `ranges` are the encoded range floors over the segment.
    pub fn end(&mut self, continues: bool, ranges: Option<&[u8]>) -> usize {
        let Some(open) = self.open.take() else { return 0 };
        if continues {
            self.bytes[open.flags_at] |= CONTINUES;
        }
        if let Some(ranges) = ranges {
            self.bytes[open.flags_at] |= RANGES;
            let end = self.bytes.len();
            put_bytes(ranges, &mut self.bytes);
            // The range deletes are known only after the last row, but are stored before the first.
            let added = self.bytes.len() - end;
            self.bytes[open.rows_at..].rotate_right(added);
        }
        self.bytes.len() - open.flags_at
    }

    /// The finished block. Call `clear` before building the next one.
    pub fn finish(&mut self) -> &[u8] {
        assert!(self.open.is_none() && self.count > 0, "a segment is open, or there is none");
        self.bytes.append(&mut self.directory);
        self.bytes.extend_from_slice(&self.count.to_le_bytes());
        &self.bytes
    }

    pub fn clear(&mut self) {
        self.bytes.clear();
        self.directory.clear();
        self.count = 0;
    }
}

/// A block with a checked directory. Its segments are checked when they are read.
#[derive(Clone, Copy)]
pub(super) struct Block<'a> {
    bytes: &'a [u8],
    count: usize,
    /// Offset of the directory, which is the end of the last segment.
    directory: usize,
}

/// The part of one partition in one block.
#[derive(Clone, Debug)]
pub(super) struct Segment<'a> {
    pub token: Token,
    pub key: &'a [u8],
    /// The partition begins here.
    pub start: bool,
    /// The partition goes on in the next block.
    pub continues: bool,
    /// Position of the encoded header in the block, if the partition has one.
    pub header: Option<Range<usize>>,
    /// Position of the encoded range floors over this segment, if there are any.
    pub ranges: Option<Range<usize>>,
    pub bytes: usize,
    rows: Range<usize>,
    block: &'a [u8],
}

impl<'a> Block<'a> {
    pub fn parse(bytes: &'a [u8]) -> Result<Self, DamageKind> {
        let tail = bytes.len().checked_sub(COUNT_BYTES).ok_or(DamageKind::Truncated)?;
        let count = usize::try_from(Cursor::starting(bytes, tail).u32()?).map_err(|_| DamageKind::Truncated)?;
        let directory = count
            .checked_mul(DIRECTORY_ENTRY_BYTES)
            .and_then(|bytes| tail.checked_sub(bytes))
            .ok_or(DamageKind::Truncated)?;
        if count == 0 { Err(DamageKind::Contradiction) } else { Ok(Block { bytes, count, directory }) }
    }

    /// Segments in the block.
    pub fn count(&self) -> usize {
        self.count
    }

    fn token(&self, number: usize) -> Result<Token, DamageKind> {
        let token = Cursor::starting(self.bytes, self.directory + number * DIRECTORY_ENTRY_BYTES).array()?;
        Ok(Token::from_ordered_bytes(token))
    }

    /// Offset of a segment. For the number after the last one, the offset of the directory.
    fn offset(&self, number: usize) -> Result<usize, DamageKind> {
        if number == self.count {
            return Ok(self.directory);
        }
        let offset = Cursor::starting(self.bytes, self.directory + number * DIRECTORY_ENTRY_BYTES + 8).u32()?;
        usize::try_from(offset).map_err(|_| DamageKind::Truncated)
    }

    pub fn segment(&self, number: usize) -> Result<Segment<'a>, DamageKind> {
        assert!(number < self.count);
        let (begin, end) = (self.offset(number)?, self.offset(number + 1)?);
        if begin > end || end > self.directory || number == 0 && begin != 0 {
            return Err(DamageKind::Contradiction);
        }
        let mut fields = Cursor::starting(&self.bytes[..end], begin);
        let flags = fields.u8()?;
        if flags & !(START | CONTINUES | HEADER | RANGES) != 0 || flags & (START | HEADER) == HEADER {
            return Err(DamageKind::Unsupported);
        }
        let (start, continues) = (flags & START != 0, flags & CONTINUES != 0);
        // Only the last partition of a block can go on in the next block, and only the first can have begun earlier.
        if continues && number + 1 != self.count || !start && number != 0 {
            return Err(DamageKind::Contradiction);
        }
        let key_length = fields.length()?;
        if key_length > KEY_BYTES_MAX {
            return Err(DamageKind::Truncated);
        }
        let key = fields.take(key_length)?;
        let mut part = |flag| -> Result<Option<Range<usize>>, DamageKind> {
            if flags & flag == 0 {
                return Ok(None);
            }
            let length = fields.length()?;
            fields.take(length)?;
            Ok(Some(fields.position() - length..fields.position()))
        };
        let (header, ranges) = (part(HEADER)?, part(RANGES)?);
        let rows = fields.position()..end;
        let (token, bytes) = (self.token(number)?, end - begin);
        Ok(Segment { token, key, start, continues, header, ranges, bytes, rows, block: self.bytes })
    }

    pub fn segments(self) -> impl Iterator<Item = Result<Segment<'a>, DamageKind>> {
        (0..self.count).map(move |number| self.segment(number))
    }

    /// The segment of a partition, if the block has it. Reads only the directory and the segments of that token.
    pub fn find(&self, token: Token, key: &[u8]) -> Result<Option<Segment<'a>>, DamageKind> {
        let (mut low, mut high) = (0, self.count);
        // Invariant: segments before `low` have lower tokens, and those from `high` on do not.
        while low < high {
            let middle = usize::midpoint(low, high);
            if self.token(middle)? < token { low = middle + 1 } else { high = middle }
        }
        for number in low..self.count {
            if self.token(number)? != token {
                break;
            }
            let segment = self.segment(number)?;
            match segment.key.cmp(key) {
                Ordering::Less => {}
                Ordering::Equal => return Ok(Some(segment)),
                Ordering::Greater => break,
            }
        }
        Ok(None)
    }
}

impl Segment<'_> {
    /// A block that has only this segment.
    pub fn alone(&self) -> Vec<u8> {
        let own = &self.block[self.rows.end - self.bytes..self.rows.end];
        [own, &self.token.to_ordered_bytes(), &0_u32.to_le_bytes(), &1_u32.to_le_bytes()].concat()
    }
}

/// Position of a row in its block.
#[derive(Clone, Debug)]
pub(super) struct RowExtent<'a> {
    pub clustering: &'a [u8],
    pub clustering_extent: Range<usize>,
    /// The encoded row.
    pub row: Range<usize>,
    /// From the clustering key's length to the row's end.
    pub whole: Range<usize>,
}

/// Reads a segment's rows in order. Ends after the first error.
pub(super) struct Rows<'a> {
    fields: Cursor<'a>,
    before: Option<&'a [u8]>,
    failed: bool,
}

impl<'a> Segment<'a> {
    /// Position of the rows in the block.
    pub fn rows_extent(&self) -> Range<usize> {
        self.rows.clone()
    }

    pub fn rows(&self) -> Rows<'a> {
        let fields = Cursor::starting(&self.block[..self.rows.end], self.rows.start);
        Rows { fields, before: None, failed: false }
    }
}

impl<'a> Rows<'a> {
    /// Reads successive rows that fill `bytes` completely.
    pub fn of(bytes: &'a [u8]) -> Self {
        Rows { fields: Cursor::new(bytes), before: None, failed: false }
    }

    /// As `next`, for a caller that checks the order of the rows itself.
    #[inline(always)]
    pub fn next_in_any_order(&mut self) -> Option<Result<RowExtent<'a>, DamageKind>> {
        self.before = None;
        self.next()
    }

    #[inline(always)]
    fn read(&mut self) -> Result<RowExtent<'a>, DamageKind> {
        let begin = self.fields.position();
        let length = self.fields.length()?;
        if length > KEY_BYTES_MAX {
            return Err(DamageKind::Truncated);
        }
        let clustering = self.fields.take(length)?;
        let clustering_end = self.fields.position();
        let row_length = self.fields.length()?;
        self.fields.take(row_length)?;
        let end = self.fields.position();
        if self.before.is_some_and(|before| before >= clustering) {
            return Err(DamageKind::Order);
        }
        self.before = Some(clustering);
        let clustering_extent = clustering_end - length..clustering_end;
        Ok(RowExtent { clustering, clustering_extent, row: end - row_length..end, whole: begin..end })
    }
}

impl<'a> Iterator for Rows<'a> {
    type Item = Result<RowExtent<'a>, DamageKind>;

    #[inline(always)]
    fn next(&mut self) -> Option<Self::Item> {
        if self.failed || self.fields.is_at_end() {
            return None;
        }
        let row = self.read();
        self.failed = row.is_err();
        Some(row)
    }
}
