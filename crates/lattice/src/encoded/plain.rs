//! A plain row in a buffer that it does not own, and the join of two versions of it without structs.

use super::{EncodedRow, Facts, decode_entry, open, row::Known, split};
use crate::{
    Row,
    codec::{CellRef, RowHead, UniformRow, ValueRef, compare_paths, put_bytes},
};
use bytes::Bytes;
use kula_types::{ClusteringKey, ColumnId, Key};
use smallvec::SmallVec;
use std::cmp::{Ordering, Reverse};

/// A plain row with its clustering key.
#[derive(Clone, Copy)]
pub struct PlainRow<'a> {
    pub(super) entry: &'a [u8],
    pub(super) page_bytes: u32,
    pub(super) facts: Facts,
}

impl<'a> PlainRow<'a> {
    /// The row of a valid entry, if it is plain.
    pub(super) fn of(entry: &'a [u8]) -> Option<Self> {
        let ((clustering, row), mut facts) = (split(entry), Facts::default());
        let (_, heap) = facts.inspect(row)?;
        Some(PlainRow { entry, page_bytes: (clustering.len() + heap).try_into().ok()?, facts })
    }

    #[inline]
    pub fn clustering(&self) -> &'a [u8] {
        split(self.entry).0
    }

    pub fn encoded_bytes(&self) -> usize {
        self.entry.len()
    }

    pub fn copy(&self) -> EncodedRow {
        EncodedRow { entry: self.entry.into(), page_bytes: self.page_bytes, known: Known::of(self.facts, self.entry) }
    }

    /// As `EncodedRow::decode`.
    pub fn decode(&self) -> (ClusteringKey, Row) {
        let entry = Bytes::copy_from_slice(self.entry);
        decode_entry(&entry, split(&entry))
    }

    /// Whether the join with `old` has this row as its normal form.
    pub fn supersedes(&self, old: &PlainRow<'_>) -> bool {
        let (new, old) = (split(self.entry).1, split(old.entry).1);
        UniformRow::overwrites(new, old) || open(new).supersedes(open(old))
    }

    /// The normal form of the join. None if it is too large to be plain, or if two values of a cell have one timestamp,
    /// whose order only the structs know.
    pub fn join(&self, other: &PlainRow<'_>) -> Option<EncodedRow> {
        let (mut mine, mut theirs) = (open(split(self.entry).1), open(split(other.entry).1));
        let floor = mine.floor.max(theirs.floor);
        let marker = later(mine.marker, theirs.marker)?.filter(|marker| Some(marker.key) > floor);
        let mut collections: SmallVec<[(ColumnId, Key); 4]> =
            mine.collections().chain(theirs.collections()).filter(|(_, key)| Some(*key) > floor).collect();
        collections.sort_unstable_by_key(|(column, key)| (*column, Reverse(*key)));
        collections.dedup_by_key(|(column, _)| *column);

        let mut cells = SmallVec::<[CellRef<'_>; 32]>::new();
        let (mut left, mut right) = (mine.next(), theirs.next());
        loop {
            let (mut cell, order) = match (left, right) {
                (None, None) => break,
                (Some(one), None) => (one, Ordering::Less),
                (None, Some(other)) => (other, Ordering::Greater),
                (Some(one), Some(other)) => {
                    match one.column.cmp(&other.column).then_with(|| compare_paths(one.path, other.path)) {
                        Ordering::Less => (one, Ordering::Less),
                        Ordering::Greater => (other, Ordering::Greater),
                        Ordering::Equal => {
                            let (value, floor) = (later(one.value, other.value)?, one.floor.max(other.floor));
                            (CellRef { value, floor, ..one }, Ordering::Equal)
                        }
                    }
                }
            };
            if order.is_le() {
                left = mine.next();
            }
            if order.is_ge() {
                right = theirs.next();
            }
            let of_collection = collections.binary_search_by_key(&cell.column, |(column, _)| *column);
            let enclosing = of_collection.map_or(floor, |at| Some(collections[at].1));
            cell.floor = cell.floor.filter(|own| Some(*own) > enclosing);
            cell.value = cell.value.filter(|value| Some(value.key) > cell.floor.or(enclosing));
            if cell.value.is_some() || cell.floor.is_some() {
                cells.push(cell);
            }
        }
        let mut entry = Vec::with_capacity(self.entry.len() + 2 * other.entry.len());
        put_bytes(self.clustering(), &mut entry);
        RowHead { floor, marker, collections: &collections }.encode_with(cells.iter().copied(), &mut entry);
        PlainRow::of(&entry).map(|row| row.copy())
    }
}

/// The value with the later timestamp, if there is a value. None for a tie.
#[inline]
fn later<'a>(one: Option<ValueRef<'a>>, other: Option<ValueRef<'a>>) -> Option<Option<ValueRef<'a>>> {
    match one.map(|it| it.key.ts()).cmp(&other.map(|it| it.key.ts())) {
        Ordering::Greater => Some(one),
        Ordering::Less => Some(other),
        Ordering::Equal => one.is_none().then_some(None),
    }
}
