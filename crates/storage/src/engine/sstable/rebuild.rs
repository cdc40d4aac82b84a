//! Rebuilds a table from its `Data.db` when one of its other files is damaged.
//!
//! Nothing is lost, because all other files are derived from the data. The new table has its own id, so its files never
//! mix with the old ones. `Data.db` is read in pieces.

use super::{
    block::{Block, Segment},
    error::{DamageKind, SstableError, TokenSpan},
    frame::FILE_HEADER_BYTES,
    name::{Component, FileId},
    ranges::Taken,
    reader::{decode_rows, read_header},
    sequence::{BlockSequence, Unread},
    statistics::SstableMeta,
    writer::{SstableWriter, WriteOptions},
};
use bytes::Bytes;
use kula_disk::{Access, Disk};
use kula_lattice::SortedMap;
use kula_types::{DecoratedKey, PartitionKey, Token};

/// The result of a rebuild.
#[derive(Debug)]
pub struct Rebuilt {
    /// The new table, or None if no entry could be read.
    pub table: Option<SstableMeta>,
    /// Damaged places of the data, in order. The new table has what was readable of their tokens, which is not all.
    pub damage: Vec<SstableError>,
    /// `Data.db` is missing or shorter than it was.
    pub is_cut: bool,
}

/// The parameters of a rebuild.
#[derive(Clone, Copy)]
pub struct Rebuild<'a> {
    pub disk: &'a dyn Disk,
    pub prefix: &'a str,
    pub file: FileId,
    pub generation: u64,
    pub options: WriteOptions,
}

/// A part of the data that cannot be read.
struct Gap {
    offset: u64,
    why: DamageKind,
    /// The lowest token that the part may have.
    first: Token,
}

impl Rebuild<'_> {
    /// Writes a table from the readable data of `damaged`, which stays unchanged. Data that a merge has consumed is
    /// left out. The new file names are not durable yet. After an error the caller deletes the new files.
    pub fn run(self, damaged: &SstableMeta) -> Result<Rebuilt, SstableError> {
        // A merge may have used up all that a gap had.
        let unknown = |gap: Gap, last: Token| {
            (gap.first <= last).then_some(SstableError::Damaged {
                file: damaged.file,
                component: Component::Data,
                block: gap.offset,
                tokens: TokenSpan { first: gap.first, last },
                why: gap.why,
            })
        };
        let begin = FILE_HEADER_BYTES as u64;
        let file = match self.disk.open(&Component::Data.file_name(self.prefix, damaged.file), Access::Read) {
            Err(error) if error.is_not_found() => {
                let gap = Gap { offset: begin, why: DamageKind::Missing, first: damaged.first };
                return Ok(Rebuilt {
                    table: None,
                    damage: unknown(gap, damaged.last).into_iter().collect(),
                    is_cut: true,
                });
            }
            opened => opened?,
        };
        let mut sequence = BlockSequence::open(&*file, damaged)?;
        let from = damaged.first;
        let mut copy = Copy { to: self, from, writer: None, last: None, end: None, is_after_gap: false };
        let (mut at, mut gap, mut damage) = (begin, None::<Gap>, Vec::new());
        while at < sequence.end() {
            let added = sequence.block(at).and_then(|(block, end)| Ok((copy.add_block(&block)?, end)));
            match added {
                Ok((first, end)) => {
                    damage.extend(gap.take().and_then(|gap| unknown(gap, first)));
                    at = end;
                }
                Err(Unread::Damaged(why)) => {
                    let first = copy.last.as_ref().map_or(damaged.first, |key| key.token);
                    let offset = gap.get_or_insert(Gap { offset: at, why, first }).offset;
                    copy.is_after_gap = true;
                    at = sequence.find(offset, at + 1)?.unwrap_or(sequence.end());
                }
                Err(Unread::Failed(error)) => return Err(error),
            }
        }
        let is_cut = sequence.end() < damaged.data_bytes;
        if is_cut {
            let why = DamageKind::FileLength { expected: damaged.data_bytes, actual: sequence.end() };
            let first = copy.last.as_ref().map_or(damaged.first, |key| key.token);
            gap.get_or_insert(Gap { offset: at, why, first });
        }
        damage.extend(gap.and_then(|gap| unknown(gap, damaged.last)));
        Ok(Rebuilt { table: copy.writer.map(SstableWriter::finish).transpose()?, damage, is_cut })
    }
}

struct Copy<'a> {
    to: Rebuild<'a>,
    /// First token that is copied.
    from: Token,
    writer: Option<SstableWriter<'a>>,
    /// Key of the last added partition.
    last: Option<DecoratedKey>,
    /// The lowest position that more of it may have. None if it has neither rows nor range deletes yet.
    end: Option<Bytes>,
    /// The data before the next block is damaged.
    is_after_gap: bool,
}

impl Copy<'_> {
    /// Adds the entries of a block and returns their first token.
    fn add_block(&mut self, block: &Bytes) -> Result<Token, Unread> {
        let parsed = Block::parse(block)?;
        for segment in parsed.segments() {
            let segment = segment?;
            if segment.token >= self.from {
                self.add(block, &segment)?;
            }
            self.is_after_gap = false;
        }
        Ok(parsed.segment(0)?.token)
    }

    /// Adds a segment. The order is checked here, because the writer asserts it and a valid checksum does not prove it.
    fn add(&mut self, block: &Bytes, segment: &Segment) -> Result<(), Unread> {
        let here = DecoratedKey::new(segment.token, PartitionKey::copy_from(segment.key));
        let mut partition = read_header(block, segment)?;
        let mut rows = Vec::new();
        decode_rows(&block.slice(segment.rows_extent()), &mut rows)?;
        partition.rows = SortedMap::from_sorted(rows).ok_or(DamageKind::Order)?;
        let taken = Taken::of(&partition);
        let is_above = self.last.as_ref().is_none_or(|last| *last < here);
        let continues = self.last.as_ref() == Some(&here)
            && taken.as_ref().is_none_or(|taken| self.end.as_ref().is_none_or(|end| *end <= taken.first));
        // After a gap a partition may go on whose beginning is lost.
        let is_in_order = if segment.start { is_above } else { continues || is_above && self.is_after_gap };
        if !is_in_order {
            return Err(DamageKind::Order.into());
        }
        let end = taken.map(|taken| taken.end);
        self.end = if is_above { end } else { end.or(self.end.take()) };
        let Rebuild { disk, prefix, file, generation, options } = self.to;
        let writer = match &mut self.writer {
            Some(writer) => writer,
            None => self
                .writer
                .insert(SstableWriter::create(disk, prefix, file, generation, options).map_err(Unread::Failed)?),
        };
        writer.add(&here, &partition).map_err(Unread::Failed)?;
        self.last = Some(here);
        Ok(())
    }
}
