//! The operations on a partition's rows that work on both their forms, and leave encoded rows encoded.

use crate::{EncodedRows, Row, RowPart, Slice, SliceLimit, Slot, SortedMap};
use kula_types::{ClusteringKey, Key, Timestamp};
use std::ops::Bound;

impl SortedMap<ClusteringKey, Row> {
    /// The clustering key of the row at a position.
    pub fn key_at(&self, at: usize) -> Option<ClusteringKey> {
        match self.encoded() {
            Some(rows) => (at < rows.len()).then(|| ClusteringKey(rows.bytes().slice_ref(rows.key(at)))),
            None => self.as_slice().get(at).map(|(clustering, _)| clustering.clone()),
        }
    }

    pub fn last_key(&self) -> Option<ClusteringKey> {
        self.key_at(self.len().checked_sub(1)?)
    }

    /// The clustering key of each row, and its `SliceLimit::bytes_of`.
    pub fn sizes(&self) -> impl DoubleEndedIterator<Item = (&[u8], usize)> {
        let decoded = self.unless_encoded().iter().map(|(key, row)| (key.as_bytes(), SliceLimit::bytes_of(key, row)));
        self.encoded().into_iter().flat_map(EncodedRows::sizes).chain(decoded)
    }

    /// The sum of those sizes.
    pub fn page_bytes(&self) -> usize {
        self.encoded().map_or_else(|| self.sizes().map(|(_, bytes)| bytes).sum(), EncodedRows::page_bytes)
    }

    /// Keeps the rows of a slice.
    pub(crate) fn clip(&mut self, slice: &Slice) {
        match self.encoded().map(|rows| (rows, rows.range_of(slice))) {
            Some((rows, range)) if range.len() < rows.len() => *self = rows.part(range),
            Some(_) => {}
            None => self.retain(|clustering, _| slice.contains(clustering)),
        }
    }

    /// As `split_off`.
    pub(crate) fn split_at(&mut self, at: &ClusteringKey) -> Self {
        let Some(rows) = self.encoded() else { return self.split_off(at) };
        let later = rows.range_of(&Slice { from: Bound::Included(at.clone()), to: Bound::Unbounded });
        let (before, later) = (rows.part(0..later.start), rows.part(later));
        *self = before;
        later
    }

    /// Whether the only row hides all that an older version of it can hold in these slots, which are in order, if that has no
    /// dots and no timestamp above `highest`. The join then has the normal form of this row.
    pub fn hides(&self, slots: &[Slot], highest: Timestamp) -> bool {
        let Some(rows) = self.encoded().filter(|rows| rows.len() == 1) else { return false };
        let Some((_, mut row)) = rows.cursors().next() else { return false };
        let is_later = |key: Option<Key>| key.is_some_and(|key| key.ts() > highest);
        if is_later(row.floor) {
            return slots.first() != Some(&Slot::Head);
        }
        let mut hidden = 0;
        let mut hide = |slot: Slot| hidden += usize::from(slots.binary_search(&slot).is_ok());
        if is_later(row.marker.map(|marker| marker.key)) {
            hide(Slot::Marker);
        }
        for (column, _) in row.collections().filter(|(_, floor)| is_later(Some(*floor))) {
            [Slot::Collection(column), Slot::Value(column), Slot::CellFloor(column)].into_iter().for_each(&mut hide);
        }
        while let Some(cell) = row.next() {
            if cell.path.is_empty() && !is_later(row.floor_over(cell.column)) {
                if is_later(cell.floor) {
                    hide(Slot::CellFloor(cell.column));
                }
                if is_later(cell.floor) || is_later(cell.value.map(|value| value.key)) {
                    hide(Slot::Value(cell.column));
                }
            }
        }
        hidden == slots.len()
    }

    /// Whether the rows are encoded, and no part of them is one for which `holds` holds.
    pub(crate) fn are_encoded_without(&self, holds: impl Fn(&RowPart) -> bool) -> bool {
        self.encoded().is_some_and(|rows| !rows.any_part(holds))
    }
}
