//! The cells that a read needs of large rows, and the size from which a row counts as large (`docs/mechanism/read.md`).

use crate::{
    Cell, CellId, Partition,
    codec::{CellRef, compare_paths},
    limits::{ENCODED_ROW_BYTES_MAX, OTHER_CELLS_MAX},
};
use bytes::Bytes;
use kula_types::{ColumnId, Key, Timestamp};
use std::sync::Arc;

/// The columns that a read needs. Clones are cheap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Columns(Arc<(Vec<ColumnId>, NamedCells)>);

/// The contents of `Columns`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NamedCells {
    /// In `Columns` these ascend, and have no cell in common.
    pub ranges: Vec<CellRange>,
    /// A row is narrowed if its paths and values have more bytes.
    pub whole_bytes_max: usize,
    /// A row is narrowed too if it has more cells that the read does not need.
    pub other_cells_max: usize,
    /// The timestamp from which the values and tombstones of all columns are needed.
    pub since: Option<Timestamp>,
}

/// The cells of one column from one path through another.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CellRange {
    pub first: CellId,
    /// The last path in the range; None for the end of the column.
    pub last_path: Option<Bytes>,
}

impl CellRange {
    pub const fn column(column: ColumnId) -> CellRange {
        CellRange { first: CellId::simple(column), last_path: None }
    }

    pub fn cell(id: CellId) -> CellRange {
        CellRange { last_path: Some(id.path.clone()), first: id }
    }

    /// Whether the range ends before this cell.
    #[inline]
    pub fn is_before(&self, column: ColumnId, path: &[u8]) -> bool {
        let ends_before = |last: &Bytes| compare_paths(last, path).is_lt();
        self.first.column < column || (self.first.column == column && self.last_path.as_ref().is_some_and(ends_before))
    }
}

impl NamedCells {
    /// Rows up to 16 KiB with few other cells travel whole, because that is cheaper than to take them apart.
    pub fn new(ranges: Vec<CellRange>) -> NamedCells {
        NamedCells { ranges, whole_bytes_max: ENCODED_ROW_BYTES_MAX, other_cells_max: OTHER_CELLS_MAX, since: None }
    }

    /// The cells that a mutation with this delta writes, and the tombstones over them.
    pub fn written_by(delta: &Partition) -> NamedCells {
        let rows = delta.statics.as_deref().into_iter().chain(delta.rows.values());
        let ids =
            rows.flat_map(|row| row.cells.keys().cloned().chain(row.collections.keys().copied().map(CellId::simple)));
        NamedCells::new(ids.map(CellRange::cell).collect())
    }
}

impl From<NamedCells> for Columns {
    fn from(mut named: NamedCells) -> Columns {
        // A slice with reversed bounds names nothing, and would break the order of the ranges' ends.
        named.ranges.retain(|range| !range.is_before(range.first.column, &range.first.path));
        named.ranges.sort_unstable_by(|one, other| one.first.cmp(&other.first));
        named.ranges.dedup_by(|next, last| {
            let overlaps = !last.is_before(next.first.column, &next.first.path);
            if overlaps {
                last.last_path = last.last_path.take().zip(next.last_path.take()).map(|(one, other)| one.max(other));
            }
            overlaps
        });
        let mut ids = Vec::from_iter(named.ranges.iter().map(|range| range.first.column));
        ids.dedup();
        Columns(Arc::new((ids, named)))
    }
}

impl Columns {
    /// Rows that are small enough to stay encoded travel whole, because that is cheaper than to take them apart.
    pub fn new(ids: Vec<ColumnId>) -> Columns {
        Columns::above(ids, ENCODED_ROW_BYTES_MAX)
    }

    /// The columns of a read that narrows rows whose paths and values exceed `whole_bytes_max`.
    pub fn above(ids: Vec<ColumnId>, whole_bytes_max: usize) -> Columns {
        let ranges = ids.into_iter().map(CellRange::column).collect();
        NamedCells { ranges, whole_bytes_max, other_cells_max: usize::MAX, since: None }.into()
    }

    /// The ids, ascending.
    pub fn ids(&self) -> &[ColumnId] {
        &self.0.0
    }

    pub fn whole_bytes_max(&self) -> usize {
        self.named().whole_bytes_max
    }

    pub fn contains(&self, column: ColumnId) -> bool {
        self.ids().binary_search(&column).is_ok()
    }

    pub fn named(&self) -> &NamedCells {
        &self.0.1
    }

    /// The same cells, with another `NamedCells::since`.
    #[must_use]
    pub fn since(&self, since: Option<Timestamp>) -> Columns {
        NamedCells { since, ..self.named().clone() }.into()
    }

    /// Whether `above` can make these columns.
    pub fn are_whole_columns(&self) -> bool {
        let NamedCells { ranges, other_cells_max, since, .. } = self.named();
        let is_whole = |range: &CellRange| range.first.path.is_empty() && range.last_path.is_none();
        *other_cells_max == usize::MAX && since.is_none() && ranges.iter().all(is_whole)
    }

    /// Whether a row with these sizes is narrowed.
    pub fn narrows(&self, whole_bytes: usize, other_cells: usize) -> bool {
        whole_bytes > self.named().whole_bytes_max || other_cells > self.named().other_cells_max
    }

    /// The `SliceLimit::bytes_of` a row up to which `narrows` is false, so that a small row needs no closer look.
    #[inline]
    pub(crate) fn page_bytes_never_narrowed(&self) -> usize {
        let NamedCells { whole_bytes_max, other_cells_max, .. } = *self.named();
        whole_bytes_max.min(other_cells_max.saturating_mul(size_of::<(CellId, Cell)>()))
    }

    /// Whether the read names this cell.
    #[inline]
    pub fn names(&self, column: ColumnId, path: &[u8]) -> bool {
        let ranges = &self.named().ranges;
        let next = ranges.get(ranges.partition_point(|range| range.is_before(column, path)));
        next.is_some_and(|CellRange { first, .. }| first.column == column && compare_paths(&first.path, path).is_le())
    }

    /// Whether the read needs the parts with this timestamp in all columns.
    #[inline]
    pub fn is_recent(&self, timestamp: Option<Timestamp>) -> bool {
        self.named().since.is_some_and(|since| timestamp >= Some(since))
    }

    pub fn needs(&self, id: &CellId, cell: &Cell) -> bool {
        self.names(id.column, &id.path) || (self.named().since.is_some() && self.is_recent(cell.extent().highest))
    }

    #[inline]
    pub(crate) fn needs_encoded(&self, cell: &CellRef<'_>) -> bool {
        self.names(cell.column, cell.path) || (self.named().since.is_some() && self.is_recent(cell.highest()))
    }

    /// Whether the read needs the tombstone of a whole collection.
    pub fn needs_floor(&self, column: ColumnId, floor: Key) -> bool {
        self.contains(column) || self.is_recent(Some(floor.ts()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::{collection::vec, option, prelude::*};

    proptest! {
        #![proptest_config(kula_testkit::property())]

        #[test]
        fn a_cell_is_named_if_any_range_has_it(ranges in vec((0..3_u64, 0..8_u8, option::of(0..8_u8)), 0..6)) {
            let range = |&(column, first, last): &(u64, u8, Option<u8>)| CellRange {
                first: CellId::element(ColumnId(column), vec![first].into()),
                last_path: last.map(|last| vec![last].into()),
            };
            let columns = Columns::from(NamedCells::new(ranges.iter().map(range).collect()));
            for (column, path) in (0..3).flat_map(|column| (0..8).map(move |path| (column, path))) {
                let has = |&(of, first, last): &(_, _, Option<u8>)| of == column && (first..=last.unwrap_or(8)).contains(&path);
                prop_assert_eq!(columns.names(ColumnId(column), &[path]), ranges.iter().any(has));
            }
        }
    }
}
