//! A page of a slice: the rows from one end of it, and how far they reach.

use crate::{Join, Partition, Row, Slice};
use kula_types::ClusteringKey;
use std::{iter, ops::Bound};

/// The limit on a read of a slice, counted from one end.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct SliceLimit {
    /// Deleted rows count as well.
    pub rows: usize,
    /// Size of the rows in memory. One row is always read.
    pub bytes: usize,
    /// Whether the page begins with the last row of the slice.
    pub is_reverse: bool,
}

impl SliceLimit {
    /// The whole slice.
    pub const NONE: SliceLimit = SliceLimit { rows: usize::MAX, bytes: usize::MAX, is_reverse: false };

    /// The bytes that a row counts towards the limit.
    pub fn bytes_of(clustering: &ClusteringKey, row: &Row) -> usize {
        clustering.as_bytes().len() + row.heap_bytes()
    }

    /// The part of `slice` that a page covers. `rows` are the rows of the slice in ascending order.
    pub fn covered<'a>(
        &self,
        slice: &Slice,
        rows: impl DoubleEndedIterator<Item = (&'a ClusteringKey, &'a Row)>,
    ) -> Slice {
        self.covered_by(slice, rows.map(|(key, row)| (key.as_bytes(), SliceLimit::bytes_of(key, row))))
    }

    /// As `covered`, by the clustering key and `bytes_of` each row.
    pub fn covered_by<'a>(&self, slice: &Slice, rows: impl DoubleEndedIterator<Item = (&'a [u8], usize)>) -> Slice {
        self.covered_by_key(slice, rows, |key| key)
    }

    /// As `covered_by`, for rows whose keys cost a visit to memory. Only the last row of the page is asked for its key.
    pub fn covered_by_key<'a, R: Copy>(
        &self,
        slice: &Slice,
        mut rows: impl DoubleEndedIterator<Item = (R, usize)>,
        key_of: impl Fn(R) -> &'a [u8],
    ) -> Slice {
        let mut covers = slice.clone();
        if *self == SliceLimit::NONE {
            return covers;
        }
        let in_reading_order = iter::from_fn(|| if self.is_reverse { rows.next_back() } else { rows.next() });
        let (mut last, mut bytes) = (None, 0_usize);
        for (count, (row, row_bytes)) in in_reading_order.enumerate() {
            bytes = bytes.saturating_add(row_bytes);
            if let Some(last) = last
                && (count >= self.rows || bytes > self.bytes)
            {
                let end = if self.is_reverse { &mut covers.from } else { &mut covers.to };
                *end = Bound::Included(ClusteringKey::copy_from(key_of(last)));
                break;
            }
            last = Some(row);
        }
        covers
    }
}

/// A part of a partition that was read from one end of a slice.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SlicePage {
    pub partition: Partition,
    /// The slice of which the partition has everything. The next page is the rest of the requested slice.
    pub covers: Slice,
}

impl SlicePage {
    /// A page that covers a slice of which nothing is known.
    pub fn empty(covers: Slice) -> Self {
        SlicePage { partition: Partition::default(), covers }
    }

    /// Joins what another source has of `self.covers`, or of a part of it. The page then covers that part.
    pub fn join(&mut self, other: SlicePage) {
        if other.covers != self.covers {
            self.partition = std::mem::take(&mut self.partition).clip(&other.covers);
            self.covers = other.covers;
        }
        self.partition.join(other.partition);
    }

    /// Leaves out the rows beyond the limit: the sources of a page may each have had as many.
    pub fn trim(&mut self, limit: SliceLimit) {
        let rows = &self.partition.rows;
        if limit == SliceLimit::NONE || (rows.len() <= limit.rows && rows.page_bytes() <= limit.bytes) {
            return;
        }
        let covers = limit.covered_by(&self.covers, rows.sizes());
        if covers != self.covers {
            self.partition = std::mem::take(&mut self.partition).clip(&covers);
            self.covers = covers;
        }
    }
}

impl Slice {
    /// The rest of this slice after a page of it. None if the page covers all of it.
    pub fn after(&self, covers: &Slice, is_reverse: bool) -> Option<Slice> {
        let turned = |bound: &Bound<ClusteringKey>| match bound {
            Bound::Included(key) => Bound::Excluded(key.clone()),
            Bound::Excluded(key) => Bound::Included(key.clone()),
            Bound::Unbounded => Bound::Unbounded,
        };
        if self == covers {
            None
        } else if is_reverse {
            Some(Slice { from: self.from.clone(), to: turned(&covers.from) })
        } else {
            Some(Slice { from: turned(&covers.to), to: self.to.clone() })
        }
    }
}
