//! The rows of a memtable's partition that has more than one: the leaves of a B+ tree, under a map of their bounds.
//!
//! The rows of a write are sorted, so neighbours among them share one search for their leaf. The snapshots of readers share
//! the leaves, and a write copies one that is shared.

mod leaf;
#[cfg(test)]
mod tests;

use super::encoded_row::{NewRow, StoredRow};
use kula_lattice::{Columns, PackedRows, RowsBuilder, Slice, SliceLimit};
use kula_types::{ClusteringKey, Key};
use leaf::Leaf;
use std::{
    collections::{BTreeMap, btree_map},
    mem,
    ops::{Bound, Range},
    sync::Arc,
};

/// Bytes of a leaf's place in a tree whose nodes are half full, and of the rounding of its buffers.
const LEAF_BYTES: usize = 2 * size_of::<(Box<[u8]>, Leaf)>() + 256;

type Bounds<'a> = (Bound<&'a [u8]>, Bound<&'a [u8]>);

pub(super) struct WideRows {
    /// Invariant: no leaf is empty, and each has the rows up to its key that are above the key before.
    bounded: BTreeMap<Arc<[u8]>, Arc<Leaf>>,
    /// The rows above all keys of `bounded`. There may be none.
    last: Leaf,
    count: usize,
    heap_bytes: usize,
}

impl WideRows {
    /// `coming` more rows are about to be joined.
    pub fn of(row: StoredRow, coming: usize) -> WideRows {
        let mut last = Leaf::Packed(PackedRows::with_capacity(1 + coming, row.encoded_bytes() + 8));
        last.change(Err(0), |_| Some(row));
        WideRows { bounded: BTreeMap::new(), count: 1, heap_bytes: LEAF_BYTES + last.heap_bytes(), last }
    }

    pub fn count(&self) -> usize {
        self.count
    }

    pub fn heap_bytes(&self) -> usize {
        self.heap_bytes
    }

    /// Whether the first row has dots.
    pub fn begins_with_dots(&self) -> bool {
        let first = self.bounded.values().next().map_or(&self.last, |leaf| leaf);
        matches!(first, Leaf::Loose { rows, .. } if rows.first().is_some_and(StoredRow::has_dots))
    }

    /// Joins rows that strictly ascend. `joined` is asked for those that cannot simply be copied into their leaf.
    pub fn join<'a>(
        &mut self,
        mut rows: impl Iterator<Item = NewRow<'a>>,
        mut joined: impl FnMut(Option<StoredRow>, NewRow<'a>) -> StoredRow,
    ) {
        let mut next = rows.next();
        while let Some(first) = &next {
            let (bound, leaf) = leaf_of(&mut self.bounded, &mut self.last, first.clustering());
            let (count, heap_bytes) = (leaf.count(), leaf.heap_bytes());
            // A time series adds its rows at one end.
            let (mut low, mut guess) = (0, if bound.is_none() { usize::MAX } else { 0 });
            while let Some(new) = next.take_if(|new| bound.is_none_or(|bound| new.clustering() <= bound)) {
                let found @ (Ok(at) | Err(at)) = leaf.search(new.clustering(), low, guess);
                if !matches!(&new, NewRow::Plain(new) if leaf.try_pack(found, new)) {
                    leaf.change(found, |held| Some(joined(held, new)));
                }
                (low, guess, next) = (at + 1, 0, rows.next());
                if leaf.is_full() {
                    break;
                }
            }
            self.count += leaf.count() - count;
            let lower = leaf.is_full().then(|| split(leaf, low, bound.is_none()));
            self.heap_bytes = self.heap_bytes + leaf.heap_bytes() - heap_bytes;
            if let Some(lower) = lower {
                let bound = lower.clustering(lower.count() - 1);
                self.heap_bytes += LEAF_BYTES + bound.len() + lower.heap_bytes();
                self.bounded.insert(bound.into(), Arc::new(lower));
            }
        }
    }

    /// Drops what a floor hides in the rows between two bounds.
    pub fn drop_below(&mut self, bounds: Bounds<'_>, floor: Option<Key>) {
        let firsts = self.within(bounds).filter(|(_, range)| !range.is_empty());
        let firsts: Vec<_> = firsts.map(|(leaf, range)| (leaf.clustering(range.start).to_vec(), range)).collect();
        for (first, range) in firsts {
            let (bound, leaf) = leaf_of(&mut self.bounded, &mut self.last, &first);
            let (count, heap_bytes) = (leaf.count(), leaf.heap_bytes());
            range.rev().for_each(|at| leaf.change(Ok(at), |held| held?.above(floor)));
            if leaf.count() == 0 {
                *leaf = Leaf::Packed(PackedRows::default());
            }
            self.count -= count - leaf.count();
            self.heap_bytes = self.heap_bytes + leaf.heap_bytes() - heap_bytes;
            if let Some(bound) = bound.filter(|_| leaf.count() == 0).map(<[u8]>::to_vec) {
                self.heap_bytes -= LEAF_BYTES + bound.len();
                self.bounded.remove(&bound[..]);
            }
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
        let (bounded, has_last) = self.bounded_within((from, to));
        let leaves = bounded.map(|(_, leaf)| &**leaf).chain(has_last.then_some(&self.last));
        leaves.map(move |leaf| (leaf, leaf.within(from, to)))
    }

    /// The leaves of `bounded` that may have rows between two bounds, and whether `last` may.
    fn bounded_within<'a>(&'a self, (from, to): Bounds<'a>) -> (btree_map::Range<'a, Arc<[u8]>, Arc<Leaf>>, bool) {
        let end = match to {
            Bound::Included(to) | Bound::Excluded(to) => {
                self.bounded.range::<[u8], _>((Bound::Included(to), Bound::Unbounded)).next().map(|(bound, _)| &**bound)
            }
            Bound::Unbounded => None,
        };
        (self.bounded.range::<[u8], _>((from, end.map_or(Bound::Unbounded, Bound::Included))), end.is_none())
    }

    /// A copy for reads of a slice, which must not be void. It shares the leaves, and counts only its own memory.
    pub fn share(&self, slice: &Slice) -> WideRows {
        let (bounded, has_last) = self.bounded_within(bounds_of(slice));
        let bounded = BTreeMap::from_iter(bounded.map(|(bound, leaf)| (Arc::clone(bound), Arc::clone(leaf))));
        let last = if has_last { self.last.clone() } else { Leaf::Packed(PackedRows::default()) };
        let heap_bytes = bounded.len() * size_of::<(Arc<[u8]>, Arc<Leaf>)>() + last.heap_bytes();
        WideRows { bounded, last, count: self.count, heap_bytes }
    }

    /// The part of the shared leaves' memory that falls to this holder, by a sample of them.
    pub fn shared_bytes(&self) -> usize {
        const SAMPLES: usize = 64;
        let step = 1 + self.bounded.len() / SAMPLES;
        self.bounded.values().step_by(step).map(|leaf| step * leaf.heap_bytes() / Arc::strong_count(leaf)).sum()
    }
}

fn bounds_of(slice: &Slice) -> Bounds<'_> {
    (slice.from.as_ref().map(ClusteringKey::as_bytes), slice.to.as_ref().map(ClusteringKey::as_bytes))
}

/// The leaf for a key, with its bound.
fn leaf_of<'a>(
    bounded: &'a mut BTreeMap<Arc<[u8]>, Arc<Leaf>>,
    last: &'a mut Leaf,
    key: &[u8],
) -> (Option<&'a [u8]>, &'a mut Leaf) {
    if bounded.last_key_value().is_none_or(|(bound, _)| **bound < *key) {
        return (None, last);
    }
    let found = bounded.range_mut::<[u8], _>((Bound::Included(key), Bound::Unbounded)).next();
    found.map_or((None, last), |(bound, leaf)| (Some(&**bound), Arc::make_mut(leaf)))
}

/// Removes the lower rows of a full leaf, whose last write ended before the position `end`. The spare room stays on the side
/// of that write, so rows that come in either order leave full buffers behind.
fn split(leaf: &mut Leaf, end: usize, is_last: bool) -> Leaf {
    let count = leaf.count();
    if is_last && end == count {
        leaf.take(0..count)
    } else if end > count / 2 {
        leaf.take(0..count / 2)
    } else {
        let upper = leaf.take(count / 2..count);
        mem::replace(leaf, upper)
    }
}
