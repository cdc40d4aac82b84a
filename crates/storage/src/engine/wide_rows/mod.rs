//! The rows of a memtable's partition that has more than one, in `Leaves`.
//!
//! The rows of a write are sorted, so neighbours among them share one search for their leaf.

mod leaf;
#[cfg(test)]
mod tests;

use super::{
    encoded_row::{NewRow, StoredRow},
    leaves::{Leaf as _, Leaves},
};
use kula_lattice::{Columns, PackedRows, RowsBuilder, Slice, SliceLimit};
use kula_types::{ClusteringKey, Key};
use leaf::{Cursor, Leaf};
use std::ops::{Bound, Range};

type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

pub(super) struct WideRows(Leaves<Leaf>);

impl WideRows {
    /// `coming` more rows are about to be joined.
    pub fn of(row: StoredRow, coming: usize) -> WideRows {
        let mut leaf = Leaf::Packed(PackedRows::with_capacity(1 + coming, row.encoded_bytes() + 8));
        leaf.change(Err(0), |_| Some(row));
        WideRows(Leaves::of(leaf))
    }

    pub fn count(&self) -> usize {
        self.0.weight()
    }

    pub fn heap_bytes(&self) -> usize {
        size_of::<WideRows>() + self.0.heap_bytes()
    }

    /// Whether the first row has dots.
    pub fn begins_with_dots(&self) -> bool {
        matches!(self.0.iter().next(), Some(Leaf::Loose { rows, .. }) if rows.first().is_some_and(StoredRow::has_dots))
    }

    /// Joins rows that strictly ascend. `joined` is asked for those that cannot simply be copied into their leaf.
    pub fn join<'a>(
        &mut self,
        mut rows: impl Iterator<Item = NewRow<'a>>,
        mut joined: impl FnMut(Option<StoredRow>, NewRow<'a>) -> StoredRow,
    ) {
        let mut next = rows.next();
        while let Some(first) = &next {
            // The key must outlive its row, which the leaf takes.
            let decoded;
            let key = match first {
                NewRow::Plain(row) => row.clustering(),
                NewRow::Decoded(clustering, _) => {
                    decoded = clustering.clone();
                    decoded.as_bytes()
                }
            };
            self.0.change(key, |leaf, bound| {
                // A time series adds its rows at one end.
                let (mut low, mut guess) = (0, if bound.is_none() { usize::MAX } else { 0 });
                while let Some(new) = next.take_if(|new| bound.is_none_or(|bound| new.clustering() < &**bound)) {
                    let found @ (Ok(at) | Err(at)) = leaf.search(new.clustering(), low, guess);
                    if !matches!(&new, NewRow::Plain(new) if leaf.try_pack(found, new)) {
                        leaf.change(found, |held| Some(joined(held, new)));
                    }
                    (low, guess, next) = (at + 1, 0, rows.next());
                    if leaf.is_full() {
                        break;
                    }
                }
                Cursor { end: low, is_in_last_leaf: bound.is_none() }
            });
        }
    }

    /// Drops what a floor hides in the rows between two bounds.
    pub fn drop_below(&mut self, bounds: Bounds<'_>, floor: Option<Key>) {
        let firsts = self.within(bounds).filter(|(_, range)| !range.is_empty());
        let firsts: Vec<_> = firsts.map(|(leaf, range)| (leaf.clustering(range.start).to_vec(), range)).collect();
        for (first, range) in firsts {
            self.0.change(&first, |leaf, _| {
                range.rev().for_each(|at| leaf.change(Ok(at), |held| held?.above(floor)));
                if leaf.count() == 0 {
                    *leaf = Leaf::default();
                }
                Cursor::default()
            });
        }
    }

    /// The part of a slice that a page covers. The slice must not be void.
    pub fn covered(&self, slice: &Slice, limit: SliceLimit) -> Slice {
        let leaves = self.within(bounds_of(slice));
        let rows = leaves.flat_map(|(leaf, range)| range.map(move |at| ((leaf, at), leaf.page_bytes(at))));
        limit.covered_by_key(slice, rows, |(leaf, at)| leaf.clustering(at))
    }

    /// The rows of a slice, which must not be void.
    pub fn range(&self, slice: &Slice, columns: Option<&Columns>) -> RowsBuilder {
        let leaves = self.within(bounds_of(slice));
        let sizes = leaves.clone().map(|(leaf, range)| (range.len(), leaf.encoded_bytes(range)));
        let (count, bytes) = sizes.fold((0, 1), |sum, size| (sum.0 + size.0, sum.1 + size.1));
        let mut found = RowsBuilder::with_capacity(bytes);
        found.reserve_rows(count);
        leaves.for_each(|(leaf, range)| leaf.copy_to(range, &mut found, columns));
        found
    }

    /// The leaves that may have rows between two bounds, each with the positions of those.
    fn within<'a>(
        &'a self,
        (from, to): Bounds<'a>,
    ) -> impl DoubleEndedIterator<Item = (&'a Leaf, Range<usize>)> + Clone {
        self.0.within((from, to)).map(move |leaf| (leaf, leaf.within(from, to)))
    }

    /// As `Leaves::share`. The slice must not be void.
    pub fn share(&self, slice: &Slice) -> WideRows {
        WideRows(self.0.share(bounds_of(slice)))
    }

    pub fn shared_bytes(&self) -> usize {
        self.0.shared_bytes()
    }
}

fn bounds_of(slice: &Slice) -> Bounds<'_> {
    (slice.from.as_ref().map(ClusteringKey::as_bytes), slice.to.as_ref().map(ClusteringKey::as_bytes))
}
