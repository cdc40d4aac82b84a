//! A row that a memtable keeps by itself: one buffer with its clustering key and the bytes that an SSTable would have.
//!
//! The structs of a decoded row and its cells take several times the memory of a small value. A row that writes extend
//! piece by piece is decoded once it is large or a cell has several entries, so that a write does not copy it.

use super::{decoded_row::DecodedRow, siblings::Siblings};
use crate::limits::{ENCODED_ROW_HEAP_BYTES_MAX, ENCODED_ROW_WITHOUT_DOTS_BYTES_MAX};
use kula_lattice::{
    Cell, CellId, Columns, EncodedRow, Join, PlainRow, Row, RowsBuilder, SliceLimit, SortedMap,
    limits::ENCODED_ROW_BYTES_MAX,
};
use kula_types::{ClusteringKey, Key};

/// Allowance for the allocator's rounding of a buffer.
const ROUNDING_BYTES: usize = 8;

#[derive(Clone)]
pub(super) enum StoredRow {
    Encoded(EncodedRow),
    Decoded(Box<(ClusteringKey, DecodedRow)>),
}

/// A row of a write.
pub(super) enum NewRow<'a> {
    Plain(PlainRow<'a>),
    Decoded(ClusteringKey, Row),
}

impl NewRow<'_> {
    #[inline]
    pub fn clustering(&self) -> &[u8] {
        match self {
            NewRow::Plain(row) => row.clustering(),
            NewRow::Decoded(clustering, _) => clustering.as_bytes(),
        }
    }
}

/// The structs of a row, whose small values do not keep their whole buffer of `encoded_bytes` alive.
fn detached((clustering, mut row): (ClusteringKey, Row), encoded_bytes: usize) -> (ClusteringKey, Row) {
    super::memtable::detach_row(&mut row, encoded_bytes);
    (clustering, row)
}

/// Joins a plain row into one that is plain too and stays encoded. Returns false, and changes nothing, in any other case.
fn try_join(held: &mut EncodedRow, new: &PlainRow<'_>) -> bool {
    let Some(old) = held.plain() else { return false };
    if new.supersedes(&old) {
        held.overwrite(new);
        return true;
    }
    let joined = old.join(new).filter(|joined| joined.page_bytes() <= ENCODED_ROW_WITHOUT_DOTS_BYTES_MAX);
    joined.map(|joined| *held = joined).is_some()
}

impl StoredRow {
    /// The join of a write with the row that is held, and the most siblings that one of its cells has.
    pub fn joined(mut held: Option<StoredRow>, new: NewRow<'_>) -> (StoredRow, Siblings) {
        let (clustering, mut row) = match new {
            NewRow::Plain(new) => {
                let needs_no_structs = match &mut held {
                    // A read of one column would pass over all cells of such a row.
                    _ if new.encoded_bytes() > ENCODED_ROW_BYTES_MAX + new.clustering().len() => false,
                    None => true,
                    Some(StoredRow::Encoded(held)) => try_join(held, &new),
                    Some(StoredRow::Decoded(_)) => false,
                };
                if needs_no_structs {
                    return (held.unwrap_or_else(|| StoredRow::Encoded(new.copy())), Siblings::default());
                }
                detached(new.decode(), new.encoded_bytes())
            }
            NewRow::Decoded(clustering, row) => (clustering, row),
        };
        match held {
            Some(StoredRow::Decoded(mut held)) => {
                let siblings = held.1.join(row);
                if held.1.as_one_leaf().is_none_or(|cells| is_kept_decoded(cells, page_bytes_of(&held))) {
                    return (StoredRow::Decoded(held), siblings);
                }
                row = held.1.into_row();
            }
            Some(held) => {
                let new = std::mem::replace(&mut row, held.into_row());
                row.join(new);
            }
            None => {}
        }
        let siblings = Siblings::most_in_row(&row);
        (StoredRow::of(&clustering, row), siblings)
    }

    fn of(clustering: &ClusteringKey, mut row: Row) -> StoredRow {
        let page_bytes = SliceLimit::bytes_of(clustering, &row);
        if is_kept_decoded(&row.cells, page_bytes) {
            // The key is copied, because it outlives its buffer once the values are overwritten.
            let clustering = ClusteringKey::copy_from(clustering.as_bytes());
            return StoredRow::Decoded(Box::new((clustering, DecodedRow::of(row))));
        }
        if !has_dots(&row) {
            // A row stays encoded on its way out only if it hides nothing.
            row.compact(None, None);
        }
        StoredRow::Encoded(EncodedRow::of(clustering.as_bytes(), &row))
    }

    fn into_row(self) -> Row {
        match self {
            StoredRow::Encoded(encoded) => detached(encoded.decode(), encoded.encoded_bytes()).1,
            StoredRow::Decoded(decoded) => decoded.1.into_row(),
        }
    }

    /// The row without what a floor over it hides; None if nothing is left.
    pub fn above(self, floor: Option<Key>) -> Option<StoredRow> {
        let clustering = ClusteringKey::copy_from(self.clustering());
        let mut row = self.into_row();
        row.compact(None, floor);
        (!row.is_bottom()).then(|| StoredRow::of(&clustering, row))
    }

    pub fn clustering(&self) -> &[u8] {
        match self {
            StoredRow::Encoded(encoded) => encoded.clustering(),
            StoredRow::Decoded(decoded) => decoded.0.as_bytes(),
        }
    }

    pub fn decoded(&self) -> Option<(&ClusteringKey, &DecodedRow)> {
        if let StoredRow::Decoded(decoded) = self { Some((&decoded.0, &decoded.1)) } else { None }
    }

    pub fn plain(&self) -> Option<PlainRow<'_>> {
        if let StoredRow::Encoded(encoded) = self { encoded.plain() } else { None }
    }

    pub fn has_dots(&self) -> bool {
        match self {
            StoredRow::Encoded(encoded) => has_dots(&encoded.decode().1),
            StoredRow::Decoded(decoded) => decoded.1.has_dots(),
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

    /// As `SliceLimit::bytes_of`, and for a row in several leaves their places too.
    pub fn page_bytes(&self) -> usize {
        match self {
            StoredRow::Encoded(encoded) => encoded.page_bytes(),
            StoredRow::Decoded(decoded) => page_bytes_of(decoded),
        }
    }

    /// `columns` are as in `DecodedRow::copy`.
    pub fn copy_to(&self, rows: &mut RowsBuilder, columns: Option<&Columns>) {
        match self {
            StoredRow::Encoded(encoded) => match columns.and_then(|columns| encoded.narrowed(columns)) {
                Some(narrowed) => rows.push(ClusteringKey::copy_from(encoded.clustering()), narrowed),
                None => encoded.copy_to(rows),
            },
            StoredRow::Decoded(decoded) => decoded.1.copy_to(&decoded.0, rows, columns),
        }
    }
}

fn page_bytes_of((clustering, row): &(ClusteringKey, DecodedRow)) -> usize {
    clustering.as_bytes().len() + row.heap_bytes()
}

/// Whether a row is large, or has a cell that collects entries, as a counter that is in use does.
fn is_kept_decoded(cells: &SortedMap<CellId, Cell>, page_bytes: usize) -> bool {
    match cells.values().filter_map(|cell| cell.dots.as_ref()).map(|dots| dots.live.len()).max() {
        Some(entries) => entries > 1 || page_bytes > ENCODED_ROW_HEAP_BYTES_MAX,
        None => page_bytes > ENCODED_ROW_WITHOUT_DOTS_BYTES_MAX,
    }
}

fn has_dots(row: &Row) -> bool {
    row.cells.values().any(|cell| cell.dots.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_lattice::{Body, Dots, Live};
    use kula_types::{Actor, ColumnId, Dot, Timestamp};

    /// A write with one entry, which replaces those after `prev`.
    fn entry(seq: u64, prev: u64) -> NewRow<'static> {
        let live = Live { hlc: Timestamp::MAX, op_id: None, exp: None, body: Body::Full("1".into()), prev };
        let dots = Some(Box::new(Dots::one(Dot::new(Actor(1), 0, seq).unwrap(), live)));
        NewRow::Decoded(
            ClusteringKey::default(),
            Row::of_cell(CellId::simple(ColumnId(1)), Cell { dots, ..Cell::default() }),
        )
    }

    #[test]
    fn a_row_is_not_encoded_again_for_each_entry_that_it_collects() {
        let mut held = None;
        for (seq, prev, entries) in [(1, 0, 1), (2, 1, 2), (3, 2, 3), (4, 0, 1)] {
            let (row, siblings) = StoredRow::joined(held, entry(seq, prev));
            assert_eq!((siblings.count, row.decoded().is_some()), (entries, entries > 1));
            held = Some(row);
        }
    }
}
