//! Reads a page of a partition with one seek for each block: backwards, of several slices, or of a few rows with dots.

use super::{
    block::{Block, Segment},
    error::{DamageKind, SstableError},
    outline::Sought,
    position::{clustering_at, put_slice_end, put_slice_start},
    reader::{Sstable, copy_rows, own, read_header, take_rows},
    walk::Walk,
};
use crate::{
    engine::page_parts::{PageParts, side},
    limits::FEW_ROWS_MAX,
};
use bytes::Bytes;
use kula_lattice::{Join, Partition, RowsBuilder, Slice, SliceLimit, SlicePage, Slices};
use kula_types::ClusteringKey;
use std::{mem, ops::Bound};

impl Sstable {
    /// Whether a page ends within its block. Rows with dots are decoded, so those of a whole block cost far more than a few.
    pub(super) fn decodes_few(&self, limit: SliceLimit) -> bool {
        limit.rows <= FEW_ROWS_MAX && self.has_causal()
    }

    /// `partition` has the partition's header and the range deletes of its first block, and `position` is that of the header.
    pub(super) fn page_by_seeks(
        &self,
        mut walk: Walk<'_>,
        sought: Sought<'_>,
        position: &[u8],
        limit: SliceLimit,
        mut partition: Partition,
    ) -> Result<SlicePage, SstableError> {
        let (Sought { key, slice, terms, .. }, is_reverse) = (sought, limit.is_reverse);
        let (first_ranges, mut parts) = (mem::take(&mut partition.ranges), PageParts::new(limit));
        let (mut rest, mut covers, mut bound) = (Some(slice.clone()), slice.clone(), Vec::new());
        while let Some(unread) = rest.filter(|rest| !rest.is_void()) {
            let Some(next) = next_slice(terms.slices.as_ref(), &unread, is_reverse) else { break };
            match is_reverse {
                true => put_slice_end(&mut bound, position, &next.to),
                false => put_slice_start(&mut bound, position, &next.from),
            }
            walk.seek_on(&bound, is_reverse)?;
            let (block, damaged) = (walk.block_for(sought)?, |why| walk.damaged(why));
            let segment = Block::parse(&block).and_then(|block| block.find(key.token, key.key.as_bytes()));
            let segment = segment.map_err(damaged)?.ok_or_else(|| damaged(DamageKind::Order))?;
            // A block that ends before the slice would be read again and again.
            let read = reach(&walk, &segment, position).map(|reach| unread.through(&reach, is_reverse));
            let mut read = read.filter(|read| !read.is_void()).ok_or_else(|| damaged(DamageKind::Order))?;
            if terms.slices.is_none() && self.decodes_few(limit) {
                read = first_rows(&segment, read, parts.room()).map_err(damaged)?;
            }
            let mut ranges = first_ranges.within(&read);
            if !segment.start {
                ranges.join(read_header(&block, &segment).map_err(damaged)?.ranges.clip(&read));
            }
            let mut rows = RowsBuilder::default();
            match &terms.slices {
                Some(slices) => {
                    take_slices(&block, &segment, slices.within(&read), &mut rows).map_err(damaged)?;
                    ranges = slices.ranges_of(&ranges, &read);
                }
                None => drop(take_rows(&block, &segment, &read, usize::MAX, &mut rows).map_err(damaged)?),
            }
            parts.push(rows, ranges);
            if parts.is_full() {
                covers = slice.through(&read, is_reverse);
                break;
            }
            rest = unread.after(&read, is_reverse);
        }
        let (rows, ranges) = parts.finish();
        let rows = rows.finish().ok_or_else(|| self.data.damaged(0, self.data.tokens, DamageKind::Order))?;
        Ok(SlicePage { partition: Partition { rows, ranges, ..partition }, covers })
    }
}

/// The slice with which the read of `unread` begins.
fn next_slice(slices: Option<&Slices>, unread: &Slice, is_reverse: bool) -> Option<Slice> {
    let Some(mut named) = slices.map(|slices| slices.within(unread)) else { return Some(unread.clone()) };
    if is_reverse { named.next_back() } else { named.next() }
}

/// The rows of its partition that the current block may have, by the index. None if the index contradicts the segment.
fn reach(walk: &Walk<'_>, segment: &Segment, position: &[u8]) -> Option<Slice> {
    let from =
        if segment.start { Bound::Unbounded } else { Bound::Included(clustering_at(walk.separator(), position)?) };
    let to =
        if segment.continues { Bound::Excluded(clustering_at(walk.below()?, position)?) } else { Bound::Unbounded };
    Some(Slice { from, to })
}

/// The end of a slice at which the reader begins, with as many of the segment's rows as the limit allows.
fn first_rows(segment: &Segment, slice: Slice, limit: SliceLimit) -> Result<Slice, DamageKind> {
    let keys = segment.rows().map(|row| row.map(|row| row.clustering));
    let keys = keys.filter(|key| key.as_ref().map_or(true, |key| side(&slice, key).is_eq()));
    let wanted = limit.rows.max(1);
    let mut keys: Vec<_> =
        keys.take(if limit.is_reverse { usize::MAX } else { wanted + 1 }).collect::<Result<_, _>>()?;
    if limit.is_reverse {
        keys.reverse();
    }
    // The page ends as one of a memtable does, because the digests that replicas compare include its bounds.
    let last = (keys.len() > wanted).then(|| Slice::row(ClusteringKey::copy_from(keys[wanted - 1])));
    Ok(last.map_or_else(|| slice.clone(), |last| slice.through(&last, limit.is_reverse)))
}

/// Adds the rows of the segment that are in one of the slices, which ascend.
fn take_slices(
    block: &Bytes,
    segment: &Segment,
    slices: impl Iterator<Item = Slice>,
    rows: &mut RowsBuilder,
) -> Result<(), DamageKind> {
    let mut slices = slices.peekable();
    for row in segment.rows() {
        let row = row?;
        while slices.next_if(|slice| side(slice, row.clustering).is_gt()).is_some() {}
        match slices.peek() {
            Some(slice) if side(slice, row.clustering).is_eq() => copy_rows(block, row.whole, own, rows)?,
            Some(_) => {}
            None => break,
        }
    }
    Ok(())
}
