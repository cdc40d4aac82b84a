//! A row as a memtable keeps it: one buffer with its clustering key and the bytes that an SSTable would have.
//!
//! The structs of a decoded row and its cells take several times the memory of a small value. A row that writes extend
//! piece by piece is decoded once it is large, so that a write does not copy it.

use super::siblings::Siblings;
use crate::limits::{ENCODED_ROW_HEAP_BYTES_MAX, ENCODED_ROW_WITHOUT_DOTS_BYTES_MAX};
use kula_lattice::{EncodedRow, Join, Row, RowsBuilder, SliceLimit};
use kula_types::{ClusteringKey, Key};
use std::{borrow::Borrow, cmp::Ordering, ops::Deref};

/// Allowance for the allocator's rounding of a buffer.
const ROUNDING_BYTES: usize = 8;

pub(super) enum StoredRow {
    Encoded(EncodedRow),
    Decoded(Box<(ClusteringKey, Row)>),
}

/// A row of a write.
pub(super) enum NewRow {
    /// A copy from `EncodedRows`.
    Plain(EncodedRow),
    Decoded(ClusteringKey, Row),
}

impl NewRow {
    pub fn clustering(&self) -> &[u8] {
        match self {
            NewRow::Plain(row) => row.clustering(),
            NewRow::Decoded(clustering, _) => clustering.as_bytes(),
        }
    }
}

/// The structs of a row, whose small values do not keep the whole buffer alive.
fn detached(encoded: &EncodedRow) -> (ClusteringKey, Row) {
    let (clustering, mut row) = encoded.decode();
    super::memtable::detach_row(&mut row, encoded.encoded_bytes());
    (clustering, row)
}

impl StoredRow {
    /// The join of a write with the row that is held, and the most siblings that one of its cells has.
    pub fn joined(held: Option<StoredRow>, new: NewRow) -> (StoredRow, Siblings) {
        let (clustering, mut row) = match new {
            NewRow::Plain(new) if held.as_ref().is_none_or(|held| held.is_superseded_by(&new)) => {
                return (StoredRow::Encoded(new), Siblings::default());
            }
            NewRow::Plain(new) => detached(&new),
            NewRow::Decoded(clustering, row) => (clustering, row),
        };
        if let Some(held) = held {
            let new = std::mem::replace(&mut row, held.into_row());
            row.join(new);
        }
        let siblings = Siblings::most_in_row(&row);
        (StoredRow::of(clustering.as_bytes(), row), siblings)
    }

    fn is_superseded_by(&self, new: &EncodedRow) -> bool {
        matches!(self, StoredRow::Encoded(held) if new.supersedes(held))
    }

    fn of(clustering: &[u8], mut row: Row) -> StoredRow {
        let has_dots = has_dots(&row);
        let bytes_max = if has_dots { ENCODED_ROW_HEAP_BYTES_MAX } else { ENCODED_ROW_WITHOUT_DOTS_BYTES_MAX };
        if clustering.len() + row.heap_bytes() > bytes_max {
            // The key is copied, because it outlives its buffer once the values are overwritten.
            return StoredRow::Decoded(Box::new((ClusteringKey::copy_from(clustering), row)));
        }
        if !has_dots {
            // A row stays encoded on its way out only if it hides nothing.
            row.compact(None, None);
        }
        StoredRow::Encoded(EncodedRow::of(clustering, &row))
    }

    fn into_row(self) -> Row {
        match self {
            StoredRow::Encoded(encoded) => detached(&encoded).1,
            StoredRow::Decoded(decoded) => decoded.1,
        }
    }

    /// The row without what a floor over it hides; None if nothing is left.
    pub fn above(self, floor: Option<Key>) -> Option<StoredRow> {
        let clustering = ClusteringKey::copy_from(self.clustering());
        let mut row = self.into_row();
        row.compact(None, floor);
        (!row.is_bottom()).then(|| StoredRow::of(clustering.as_bytes(), row))
    }

    pub fn clustering(&self) -> &[u8] {
        match self {
            StoredRow::Encoded(encoded) => encoded.clustering(),
            StoredRow::Decoded(decoded) => decoded.0.as_bytes(),
        }
    }

    pub fn decoded(&self) -> Option<&(ClusteringKey, Row)> {
        if let StoredRow::Decoded(decoded) = self { Some(decoded) } else { None }
    }

    pub fn has_dots(&self) -> bool {
        match self {
            StoredRow::Encoded(encoded) => has_dots(&encoded.decode().1),
            StoredRow::Decoded(decoded) => has_dots(&decoded.1),
        }
    }

    pub fn heap_bytes(&self) -> usize {
        match self {
            StoredRow::Encoded(encoded) => encoded.encoded_bytes() + ROUNDING_BYTES,
            StoredRow::Decoded(decoded) => size_of_val(&**decoded) + ROUNDING_BYTES + self.page_bytes(),
        }
    }

    pub fn encoded_bytes(&self) -> usize {
        if let StoredRow::Encoded(encoded) = self { encoded.encoded_bytes() } else { 0 }
    }

    /// As `SliceLimit::bytes_of`.
    pub fn page_bytes(&self) -> usize {
        match self {
            StoredRow::Encoded(encoded) => encoded.page_bytes(),
            StoredRow::Decoded(decoded) => SliceLimit::bytes_of(&decoded.0, &decoded.1),
        }
    }

    pub fn copy_to(&self, rows: &mut RowsBuilder) {
        match self {
            StoredRow::Encoded(encoded) => encoded.copy_to(rows),
            StoredRow::Decoded(decoded) => rows.push(decoded.0.clone(), decoded.1.clone()),
        }
    }
}

fn has_dots(row: &Row) -> bool {
    row.cells.values().any(|cell| cell.dots.is_some())
}

/// A row in the tree of its partition, ordered by its clustering key alone.
pub(super) struct TreeRow {
    /// The key's first bytes, filled up with zeros. They settle most comparisons without a visit to the row's buffer.
    prefix: u64,
    pub row: StoredRow,
}

impl From<StoredRow> for TreeRow {
    fn from(row: StoredRow) -> Self {
        let mut prefix = [0; 8];
        prefix.iter_mut().zip(row.clustering()).for_each(|(to, from)| *to = *from);
        TreeRow { prefix: u64::from_be_bytes(prefix), row }
    }
}

impl Deref for TreeRow {
    type Target = StoredRow;

    fn deref(&self) -> &StoredRow {
        &self.row
    }
}

impl Borrow<[u8]> for TreeRow {
    fn borrow(&self) -> &[u8] {
        self.clustering()
    }
}

impl Ord for TreeRow {
    fn cmp(&self, other: &Self) -> Ordering {
        self.prefix.cmp(&other.prefix).then_with(|| self.clustering().cmp(other.clustering()))
    }
}

impl PartialOrd for TreeRow {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for TreeRow {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for TreeRow {}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, prelude::*, sample::select};

    proptest! {
        #![proptest_config(kula_testkit::property())]

        #[test]
        fn rows_are_ordered_as_their_keys(
            shared in vec(select(&[0u8, 255][..]), 0..9),
            ends in [vec(select(&[0u8, 1, 255][..]), 0..4), vec(select(&[0u8, 1, 255][..]), 0..4)],
        ) {
            let keys = ends.map(|end| [&shared[..], &end].concat());
            let [one, other] = keys.each_ref().map(|key| TreeRow::from(StoredRow::of(key, Row::default())));
            prop_assert_eq!(one.cmp(&other), keys[0].cmp(&keys[1]));
        }
    }
}
