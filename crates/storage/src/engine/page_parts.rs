//! A page of one memtable or SSTable that is read in parts: block by block, or slice by slice.
//!
//! The parts come in reading order and are joined in ascending order, because rows and range tombstones can only be
//! appended cheaply.

use crate::limits::steps_of_page;
use kula_lattice::{Join, RangeFloors, RowsBuilder, Slice, SliceLimit};
use std::{cmp::Ordering, ops::Bound};

pub(super) struct PageParts {
    limit: SliceLimit,
    parts: Vec<(RowsBuilder, RangeFloors)>,
    rows: usize,
    /// Steps of the range tombstones, which bound a page without rows.
    steps: usize,
    bytes: usize,
}

impl PageParts {
    pub fn new(limit: SliceLimit) -> PageParts {
        PageParts { limit, parts: Vec::new(), rows: 0, steps: 0, bytes: 0 }
    }

    pub fn push(&mut self, rows: RowsBuilder, ranges: RangeFloors) {
        let of_ranges = ranges.iter().map(|(start, floor)| start.len() + size_of_val(&floor)).sum::<usize>();
        (self.rows, self.steps) = (self.rows + rows.len(), self.steps + ranges.iter().len());
        self.bytes += rows.page_bytes() + of_ranges;
        if !rows.is_empty() || !ranges.is_empty() {
            self.parts.push((rows, ranges));
        }
    }

    /// The limit for the next part.
    pub fn room(&self) -> SliceLimit {
        let SliceLimit { rows, bytes, is_reverse } = self.limit;
        SliceLimit { rows: rows.saturating_sub(self.rows), bytes: bytes.saturating_sub(self.bytes), is_reverse }
    }

    pub fn is_full(&self) -> bool {
        self.rows >= self.limit.rows || self.bytes > self.limit.bytes || self.steps >= steps_of_page(self.limit)
    }

    pub fn finish(mut self) -> (RowsBuilder, RangeFloors) {
        if self.limit.is_reverse {
            self.parts.reverse();
        }
        let joined = self.parts.into_iter().reduce(|mut all, (rows, ranges)| {
            all.0.append(rows);
            all.1.join(ranges);
            all
        });
        joined.unwrap_or_default()
    }
}

/// Whether a clustering key is before, in (`Equal`) or after a slice.
#[inline]
pub(super) fn side(slice: &Slice, clustering: &[u8]) -> Ordering {
    let before = match &slice.from {
        Bound::Unbounded => false,
        Bound::Included(from) => clustering < from.as_bytes(),
        Bound::Excluded(from) => clustering <= from.as_bytes(),
    };
    let after = match &slice.to {
        Bound::Unbounded => false,
        Bound::Included(to) => clustering > to.as_bytes(),
        Bound::Excluded(to) => clustering >= to.as_bytes(),
    };
    match (before, after) {
        (true, _) => Ordering::Less,
        (false, true) => Ordering::Greater,
        (false, false) => Ordering::Equal,
    }
}
