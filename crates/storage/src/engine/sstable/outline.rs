//! Outlines of blocks with a large row, from which a read takes only the cells that it needs.
//!
//! A row lies in one block, so its first read unpacks all of it. The cache then keeps an outline: the block's small entries,
//! an index of the large ones, and the pieces of those that reads have needed. Further pieces come from the cached block.
//! The reader gets a small block in the stored format, and need not know of outlines.

use super::{
    block::{Block, BlockBuilder, Segment},
    error::{SstableError, TokenSpan},
    frame::Extent,
    large::BlockTerms,
    limits::LARGE_BLOCK_BYTES,
    reader::Sstable,
};
use crate::{
    engine::page_parts::side,
    limits::{OUTLINE_KEPT_BYTES_MAX, OUTLINE_PIECE_BYTES, OUTLINE_PIECES_MAX, OUTLINED_BLOCK_BYTES},
};
use bytes::Bytes;
use kula_lattice::{
    Columns, Slice,
    codec::{RowIndex, encode_row},
};
use kula_types::{ClusteringKey, DecoratedKey, PartitionKey};
use std::{collections::BTreeMap, ops::Range, sync::Arc};

/// The rows that a read wants of a block.
#[derive(Clone, Copy)]
pub(super) struct Sought<'a> {
    pub key: &'a DecoratedKey,
    pub slice: &'a Slice,
    pub terms: &'a BlockTerms,
    /// Whether the cache gets the partition in place of its block.
    pub is_cached_alone: bool,
}

/// A writer ends a block before a large entry, unless that is the first row of a partition. So only the header and the last
/// row of the last partition can be large.
#[derive(Clone, Debug)]
pub(super) struct Outline {
    /// The block without the bytes of its large rows.
    small: Bytes,
    /// The last partition.
    key: DecoratedKey,
    /// A large static row, with its offset in the header.
    statics: Option<(usize, LargeRow)>,
    row: Option<(ClusteringKey, LargeRow)>,
    /// Copies of pieces, by their offset in the block.
    kept: BTreeMap<usize, Bytes>,
}

#[derive(Clone, Debug)]
struct LargeRow {
    /// Position in the block.
    offset: usize,
    index: RowIndex,
}

/// A large row of which a read needs the pieces with these numbers.
struct Needed<'a> {
    row: &'a LargeRow,
    columns: &'a Columns,
    pieces: Vec<usize>,
}

impl Sstable {
    /// A data block, or a smaller one that has all that the read wants of it. Waits as `uncached_block` does.
    #[inline]
    pub(super) fn block_for(
        &self,
        extent: Extent,
        tokens: TokenSpan,
        may_wait: bool,
        sought: Sought<'_>,
    ) -> Result<Bytes, SstableError> {
        let cached = match self.cached_block(extent) {
            Some(block) if block.len() <= OUTLINED_BLOCK_BYTES => return Ok(block),
            cached => cached,
        };
        let known = self.cache.as_ref().and_then(|share| share.cache.outline(self.meta.file, extent.offset));
        if let Some(small) = known.as_ref().and_then(|outline| outline.block_for(sought, cached.as_ref())) {
            return Ok(small);
        }
        let block = cached.map_or_else(
            || {
                self.uncached_block(
                    extent,
                    tokens,
                    may_wait,
                    (sought.terms, sought.is_cached_alone.then_some(sought.key)),
                )
            },
            Ok,
        )?;
        if sought.is_cached_alone && block.len() <= super::limits::PARTED_BLOCK_BYTES_MAX {
            return Ok(block);
        }
        let is_new = known.is_none();
        let Some(outline) = known.or_else(|| Outline::of(&block, sought).map(Arc::new)) else { return Ok(block) };
        let small = outline.block_for(sought, Some(&block));
        if let Some(share) = self.cache.as_ref().filter(|_| is_new || small.is_some()) {
            share.put_outline(extent.offset, if small.is_some() { outline.keeping(sought, &block) } else { outline });
        }
        Ok(small.unwrap_or(block))
    }
}

impl Sought<'_> {
    fn has_row(&self, clustering: &[u8]) -> bool {
        let is_named = |slices: &kula_lattice::Slices| {
            slices.within(&Slice::row(ClusteringKey::copy_from(clustering))).next().is_some()
        };
        side(self.slice, clustering).is_eq() && self.terms.slices.as_ref().is_none_or(is_named)
    }
}

impl LargeRow {
    /// The row at the start of a part of the block, if that part is large and the row has no dots.
    fn of(block: &[u8], part: Range<usize>) -> Option<LargeRow> {
        (part.len() > OUTLINED_BLOCK_BYTES / 4).then_some(())?;
        let piece_bytes = OUTLINE_PIECE_BYTES.max(part.len() / OUTLINE_PIECES_MAX);
        Some(LargeRow { offset: part.start, index: RowIndex::of(&block[part], piece_bytes)? })
    }

    /// The pieces for a read; None if it needs so much of the row that the stored block serves it better.
    fn needed<'a>(&'a self, sought: Sought<'a>) -> Option<Needed<'a>> {
        let columns = sought.terms.columns.as_ref()?;
        let needed = Needed { row: self, columns, pieces: self.index.needed(columns) };
        let bytes: usize = needed.extents().map(|(_, extent)| extent.len()).sum();
        (bytes <= LARGE_BLOCK_BYTES.min(self.index.bytes / 2)).then_some(needed)
    }
}

impl Needed<'_> {
    /// The number of each piece, and its position in the block.
    fn extents(&self) -> impl Iterator<Item = (usize, Range<usize>)> {
        let LargeRow { offset, index } = self.row;
        self.pieces.iter().map(move |at| (*at, offset + index.extent(*at).start..offset + index.extent(*at).end))
    }
}

impl Outline {
    /// The outline of a block; None if no large row can be indexed, or if this read wants all of it.
    /// Damage is left to the reader.
    fn of(block: &Bytes, sought: Sought<'_>) -> Option<Outline> {
        let parsed = Block::parse(block).ok().filter(|_| block.len() > OUTLINED_BLOCK_BYTES)?;
        let last = parsed.segment(parsed.count() - 1).ok()?;
        let last_row = last.rows().last().transpose().ok()?;
        let key = DecoratedKey::new(last.token, PartitionKey::copy_from(last.key));
        let wants_row = last_row.as_ref().is_none_or(|row| sought.has_row(row.clustering));
        if sought.terms.columns.is_none() && key == *sought.key && wants_row {
            return None;
        }
        let row = last_row.and_then(|it| {
            let row = LargeRow::of(block, it.row.clone()).filter(|row| row.index.bytes == it.row.len())?;
            Some((ClusteringKey::copy_from(it.clustering), row))
        });
        let statics = last.header.clone().and_then(|header| {
            let offset = RowIndex::statics_in(&block.slice(header.clone()))?;
            Some((offset, LargeRow::of(block, header.start + offset..header.end)?))
        });
        (row.is_some() || statics.is_some()).then_some(())?;
        let mut builder = BlockBuilder::default();
        for number in 0..parsed.count() - 1 {
            copy_segment(&mut builder, block, &parsed.segment(number).ok()?, None, None)?;
        }
        let header = statics.as_ref().map(|(offset, row)| (*offset..offset + row.index.bytes, &[][..]));
        copy_segment(&mut builder, block, &last, header, row.as_ref().map(|(at, _)| (at, &[][..])))?;
        Some(Outline { small: Bytes::copy_from_slice(builder.finish()), key, statics, row, kept: BTreeMap::new() })
    }

    /// The needed parts of the static row and of the last row. None if the read needs the stored block.
    fn needed<'a>(&'a self, sought: Sought<'a>) -> Option<[Option<Needed<'a>>; 2]> {
        let row = self.row.as_ref().filter(|(at, _)| sought.has_row(at.as_bytes())).map(|(_, row)| row);
        let needed = |row: Option<&'a LargeRow>| match row.filter(|_| self.key == *sought.key) {
            Some(row) => row.needed(sought).map(Some),
            None => Some(None),
        };
        Some([needed(self.statics.as_ref().map(|(_, row)| row))?, needed(row)?])
    }

    /// A block with the narrowed rows. Those that the read does not want stay empty, because it never decodes them.
    /// The result is None if the read needs the stored block, or a piece that is neither kept nor in `stored`.
    fn block_for(&self, sought: Sought<'_>, stored: Option<&Bytes>) -> Option<Bytes> {
        let encoded = |needed: Option<Needed<'_>>| {
            let mut encoded = Vec::new();
            let Some(needed) = needed else { return Some(encoded) };
            let piece = |(at, extent): (usize, Range<usize>)| {
                Some((
                    at,
                    stored
                        .map(|block| block.slice(extent.clone()))
                        .or_else(|| self.kept.get(&extent.start).cloned())?,
                ))
            };
            let pieces: Vec<_> = needed.extents().map(piece).collect::<Option<_>>()?;
            encode_row(&needed.row.index.narrowed(needed.columns, pieces.into_iter())?, &mut encoded);
            Some(encoded)
        };
        let [statics, row] = match self.needed(sought)? {
            [None, None] => return Some(self.small.clone()),
            [statics, row] => [encoded(statics)?, encoded(row)?],
        };
        let (parsed, mut builder) = (Block::parse(&self.small).ok()?, BlockBuilder::default());
        let header = self.statics.as_ref().map(|(offset, _)| (*offset..*offset, &statics[..]));
        let row = self.row.as_ref().map(|(at, _)| (at, &row[..]));
        copy_segment(&mut builder, &self.small, &parsed.segment(parsed.count() - 1).ok()?, header, row)?;
        Some(Bytes::copy_from_slice(builder.finish()))
    }

    /// This outline with copies of the pieces that a read needs.
    fn keeping(self: Arc<Self>, sought: Sought<'_>, stored: &[u8]) -> Arc<Outline> {
        let needed = self.needed(sought).into_iter().flatten().flatten();
        let extents = Vec::from_iter(needed.flat_map(|needed| Vec::from_iter(needed.extents())));
        let mut outline = Arc::unwrap_or_clone(self);
        let bytes = outline.kept.values().map(Bytes::len).chain(extents.iter().map(|(_, extent)| extent.len()));
        if bytes.sum::<usize>() > OUTLINE_KEPT_BYTES_MAX {
            outline.kept.clear();
        }
        outline.kept.extend(extents.into_iter().map(|(_, at)| (at.start, Bytes::copy_from_slice(&stored[at]))));
        Arc::new(outline)
    }

    pub fn heap_bytes(&self) -> usize {
        let rows = self.statics.iter().map(|(_, row)| row).chain(self.row.iter().map(|(_, row)| row));
        let kept = self.kept.values().map(|piece| 2 * size_of::<(usize, Bytes)>() + piece.len());
        size_of::<Outline>() + self.small.len() + rows.map(|row| row.index.heap_bytes()).chain(kept).sum::<usize>()
    }
}

/// Copies a segment, with other bytes for a part of its header and for one of its rows. None if its rows are invalid.
fn copy_segment(
    builder: &mut BlockBuilder,
    block: &[u8],
    segment: &Segment,
    in_header: Option<(Range<usize>, &[u8])>,
    other_row: Option<(&ClusteringKey, &[u8])>,
) -> Option<()> {
    let (part, other) = in_header.unwrap_or_default();
    let header =
        segment.header.clone().map(|at| [&block[at.start..][..part.start], other, &block[at][part.end..]].concat());
    builder.begin(segment.token, segment.key, segment.start, header.as_deref());
    for row in segment.rows() {
        let row = row.ok()?;
        let other = other_row.filter(|(at, _)| at.as_bytes() == row.clustering);
        builder.row(row.clustering, other.map_or(&block[row.row], |(_, bytes)| bytes));
    }
    builder.end(segment.continues, segment.ranges.clone().map(|ranges| &block[ranges]));
    Some(())
}
