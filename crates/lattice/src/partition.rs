//! A partition: rows in clustering order, the static row, range floors and the partition's floor.

use crate::{
    Body, Cell, CellId, Context, Dots, EncodedRows, Join, RangeFloors, Row, Slice, SortedMap, entry::EntryCell,
};
use kula_fault::{Mutant, planted};
use kula_types::{ClusteringKey, ColumnId, Dot, Key};
use std::ops::Bound;

/// The state of a partition. The default is the bottom of the lattice.
///
/// Floors enclose each other: table ⊇ partition ⊇ range of rows ⊇ row ⊇ collection ⊇ cell. The table's floor is in the
/// schema and is passed as an argument. Ranges do not enclose the static row.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct Partition {
    /// The floor of a delete of the whole partition, including the static row.
    pub floor: Option<Key>,
    pub statics: Option<Box<Row>>,
    pub ranges: RangeFloors,
    pub rows: SortedMap<ClusteringKey, Row>,
}

impl Partition {
    pub fn of_row(clustering: ClusteringKey, row: Row) -> Self {
        Partition { rows: SortedMap::one(clustering, row), ..Partition::default() }
    }

    /// A partition with one cell, which is the form of all keys in buckets.
    pub fn of_cell(clustering: ClusteringKey, id: CellId, cell: Cell) -> Self {
        Partition::of_row(clustering, Row::of_cell(id, cell))
    }

    /// Whether the partition is the bottom of the lattice: nothing was ever written to it.
    pub fn is_empty(&self) -> bool {
        self.floor.is_none() && self.statics.is_none() && self.ranges.is_empty() && self.rows.is_empty()
    }

    /// Whether it holds the body of a value. A delta without one only deletes.
    pub fn has_values(&self) -> bool {
        let mut cells =
            self.statics.as_deref().into_iter().chain(self.rows.values()).flat_map(|row| row.cells.values());
        cells.any(|cell| {
            let is_full = |body: &Body| body.bytes().is_some();
            cell.lww.as_ref().is_some_and(|lww| is_full(&lww.body))
                || cell.dots.as_ref().is_some_and(|dots| dots.live.values().any(|live| is_full(&live.body)))
        })
    }

    pub fn cell(&self, clustering: &ClusteringKey, id: &CellId) -> Option<&Cell> {
        self.rows.get(clustering)?.cells.get(id)
    }

    /// A row, or with `None` the static row.
    pub fn row(&self, clustering: Option<&ClusteringKey>) -> Option<&Row> {
        clustering.map_or(self.statics.as_deref(), |clustering| self.rows.get(clustering))
    }

    /// Removes all traces of dropped columns, given in order. This needs no seal, because their ids never return.
    pub fn forget_columns(&mut self, dropped: &[ColumnId]) {
        self.forget(&crate::ColumnSet::of(dropped));
    }

    /// As `forget_columns`, for any set of ids.
    pub fn forget(&mut self, dropped: &crate::ColumnSet) {
        if dropped.is_empty() {
            return;
        }
        let is_dropped = |column| dropped.contains(column);
        let has_dropped = !self.rows.are_encoded_without(|part| part.slot.column().is_some_and(is_dropped));
        let rows = has_dropped.then(|| self.rows.iter_mut().map(|(_, row)| row));
        for row in self.statics.as_deref_mut().into_iter().chain(rows.into_iter().flatten()) {
            row.cells.retain(|id, _| !is_dropped(id.column));
            row.collections.retain(|column, _| !is_dropped(*column));
        }
        self.prune();
    }

    /// The dots of a cell of a row, or with `clustering` None of the static row.
    pub fn dots(&self, clustering: Option<&ClusteringKey>, id: &CellId) -> Option<&Dots> {
        self.row(clustering)?.cells.get(id)?.dots.as_deref()
    }

    /// The static row and the rows, but for some that have no dots.
    pub fn rows_with_dots(&self) -> impl Iterator<Item = &Row> {
        self.statics.as_deref().into_iter().chain(self.rows.unless_encoded().iter().map(|(_, row)| row))
    }

    /// Whether some cell holds entries: the partition is of a counter, a set or another type that merges.
    pub fn has_entries(&self) -> bool {
        let mut cells = self.rows_with_dots().flat_map(|row| row.cells.iter());
        cells.any(|(id, cell)| cell.dots.is_some() && EntryCell::of(id).is_some())
    }

    /// The latest key that decides what a cell's register shows: that of the register, shown or not, or of a floor over
    /// it. A later write of the register is shown if its key is above this one.
    pub fn latest_key(&self, clustering: &ClusteringKey, id: &CellId) -> Option<Key> {
        let over_row = self.floor_over(clustering, self.floor_over_all(None));
        let Some(row) = self.rows.get(clustering) else { return over_row };
        let over_cell = row.floor_over(id.column, row.floor_here(over_row));
        let Some(cell) = row.cells.get(id) else { return over_cell };
        over_cell.max(cell.floor).max(cell.lww.as_ref().map(|lww| lww.key))
    }

    /// Whether a cell has everything that a context of it names, or what replaced it. Then this state shows no less than
    /// the answer from which the context comes. A context has no value, so it is not known to be covered by another write of a tie.
    pub fn covers(&self, clustering: &ClusteringKey, id: &CellId, context: &Context) -> bool {
        let seen = self.cell(clustering, id).and_then(|cell| cell.dots.as_ref()).map(|dots| &dots.seen);
        let is_seen = |(dot, prev): &(Dot, u64)| seen.is_some_and(|seen| seen.covers(*dot, *prev));
        let latest = self.latest_key(clustering, id);
        let is_reached = |key: Key| latest.is_some_and(|latest| latest == key || latest.beats(key));
        context.dots.iter().all(is_seen) && context.lww.is_none_or(is_reached)
    }

    /// Restricts the partition to a slice: its rows and range floors. The static row and the partition's floor always
    /// stay. Slices that cover a partition join to the whole.
    #[must_use]
    pub fn clip(mut self, slice: &Slice) -> Self {
        if !slice.is_all() {
            if planted(Mutant::ClipLosesFloor) {
                self.floor = None;
            }
            self.ranges = self.ranges.clip(slice);
            self.rows.clip(slice);
        }
        self
    }

    /// Removes the rows and range floors from the position `at` on and returns them. The static row and the partition's
    /// floor stay.
    #[must_use]
    pub fn split_off(&mut self, at: &ClusteringKey) -> Self {
        let rows = self.rows.split_at(at);
        let ranges = self.ranges.within(&Slice { from: Bound::Included(at.clone()), to: Bound::Unbounded });
        self.ranges = self.ranges.within(&Slice { from: Bound::Unbounded, to: Bound::Excluded(at.clone()) });
        Partition { rows, ranges, ..Partition::default() }
    }

    /// Removes empty entries, which the codec omits.
    #[must_use]
    pub fn pruned(mut self) -> Self {
        self.prune();
        self
    }

    pub(crate) fn prune(&mut self) {
        if let Some(statics) = &mut self.statics {
            statics.prune();
        }
        self.statics = self.statics.take().filter(|statics| !statics.is_bottom());
        if self.rows.encoded().is_none() {
            self.rows.retain(|_, row| {
                row.prune();
                !row.is_bottom()
            });
        }
    }

    /// The rows, if they are encoded and no floor of the table, the partition or a range hides a part of them.
    pub(crate) fn unhidden_rows(&self, over_all: Option<Key>) -> Option<&EncodedRows> {
        let highest = || self.ranges.iter().map(|(_, floor)| floor).fold(over_all, Option::max);
        self.rows.encoded().filter(|rows| rows.is_above(highest()))
    }

    /// The highest floor that encloses all rows.
    pub(crate) fn floor_over_all(&self, table_floor: Option<Key>) -> Option<Key> {
        self.floor.max(table_floor)
    }

    /// The highest floor that encloses a row.
    pub(crate) fn floor_over(&self, clustering: &ClusteringKey, over_all: Option<Key>) -> Option<Key> {
        over_all.max(self.ranges.at(clustering))
    }
}

impl Row {
    pub(crate) fn prune(&mut self) {
        self.cells.retain(|_, cell| {
            cell.dots = cell.dots.take().filter(|dots| !dots.is_empty());
            !cell.is_bottom()
        });
    }
}

impl Join for Partition {
    fn join(&mut self, other: Self) {
        self.floor.join(other.floor);
        self.statics.join(other.statics);
        self.ranges.join(other.ranges);
        self.rows.join(other.rows);
    }
}
