//! A row that a memtable keeps as structs: its cells are the leaves of a B+ tree, under a map of their bounds.
//!
//! A write joins and measures only the leaves of the cells that it writes or deletes. A read that narrows the row copies only
//! the columns that it names. A row with few cells is one leaf, and needs no map.

use super::siblings::Siblings;
use crate::limits::LEAF_CELLS_MAX;
use bytes::Bytes;
use kula_lattice::{Cell, CellId, Columns, Join, Row, SortedMap};
use kula_types::{ColumnId, Key};
use std::{collections::BTreeMap, mem, ops::Bound};

/// Bytes of a leaf's place in a tree whose nodes are half full.
const LEAF_BYTES: usize = 2 * size_of::<(CellId, Leaf)>();

#[derive(Default)]
pub(super) struct DecodedRow {
    /// Invariant: no leaf is empty, and each has the cells up to its key that are above the key before.
    bounded: BTreeMap<CellId, Leaf>,
    /// The sum over `bounded`.
    of_bounded: Weight,
    /// The floor, the marker, the floors of collections, and the cells above all keys of `bounded`.
    last: Row,
    last_heap_bytes: usize,
}

/// Neighbouring cells, as a row that has nothing else.
struct Leaf {
    row: Row,
    weight: Weight,
}

/// The sizes of some leaves, by the methods of `Row` with these names.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug)]
struct Weight {
    heap_bytes: usize,
    value_bytes: usize,
    whole_bytes: usize,
    cells: usize,
}

impl Weight {
    fn of(bound: &CellId, row: &Row) -> Weight {
        let heap_bytes = LEAF_BYTES + bound.path.len() + row.heap_bytes();
        Weight { heap_bytes, value_bytes: row.value_bytes(), whole_bytes: row.whole_bytes(), cells: row.cells.len() }
    }

    /// Takes one part out of this sum, and puts another in.
    fn replace(&mut self, old: Weight, new: Weight) {
        self.heap_bytes = self.heap_bytes + new.heap_bytes - old.heap_bytes;
        self.value_bytes = self.value_bytes + new.value_bytes - old.value_bytes;
        self.whole_bytes = self.whole_bytes + new.whole_bytes - old.whole_bytes;
        self.cells = self.cells + new.cells - old.cells;
    }
}

fn sorted(cells: Vec<(CellId, Cell)>) -> SortedMap<CellId, Cell> {
    SortedMap::from_sorted(cells).unwrap_or_else(|| unreachable!("the cells of a row ascend"))
}

impl DecodedRow {
    pub fn of(row: Row) -> DecodedRow {
        let mut decoded = DecodedRow { last: row, ..DecodedRow::default() };
        decoded.settle_last();
        decoded
    }

    /// Joins a write. Returns an upper bound for the siblings of the cells that it has changed.
    pub fn join(&mut self, mut new: Row) -> Siblings {
        let mut siblings = Siblings::default();
        if !self.bounded.is_empty() {
            self.drop_hidden_by(&new);
            let mut cells = mem::take(&mut new.cells).into_iter().peekable();
            while let Some(bound) = cells.peek().and_then(|(first, _)| self.bound_from(Bound::Included(first))) {
                let of_leaf = sorted(std::iter::from_fn(|| cells.next_if(|(id, _)| *id <= bound)).collect());
                self.change_leaf(&bound, |leaf| {
                    leaf.cells.join(of_leaf);
                    siblings = siblings.max(Siblings::most_in_row(leaf));
                });
            }
            new.cells = sorted(cells.collect());
        }
        self.last.join(new);
        siblings = siblings.max(Siblings::most_in_row(&self.last));
        self.settle_last();
        siblings
    }

    /// Drops the cells that the new tombstones of a write hide, so that reads need not pass over them.
    fn drop_hidden_by(&mut self, new: &Row) {
        if new.floor > self.last.floor {
            self.drop_below(new.floor, None);
        }
        for (column, floor) in new.collections.iter() {
            if Some(floor) > self.last.collections.get(column) {
                self.drop_below(Some(*floor), Some(*column));
            }
        }
    }

    /// `column` is that of a collection's floor, and None for the row's. Cells with dots stay, as they do in small rows.
    fn drop_below(&mut self, floor: Option<Key>, column: Option<ColumnId>) {
        let drop_in = |row: &mut Row| {
            row.cells.retain(|id, cell| {
                if cell.dots.is_none() && column.is_none_or(|column| id.column == column) {
                    cell.compact(None, floor);
                }
                !cell.is_bottom()
            });
        };
        let mut from = column.map_or(Bound::Unbounded, |column| Bound::Included(CellId::simple(column)));
        while let Some(bound) = self.bound_from(from.as_ref()) {
            self.change_leaf(&bound, drop_in);
            if column.is_some_and(|column| bound.column > column) {
                return;
            }
            from = Bound::Excluded(bound);
        }
        drop_in(&mut self.last);
    }

    fn bound_from(&self, from: Bound<&CellId>) -> Option<CellId> {
        self.bounded.range((from, Bound::Unbounded)).next().map(|(bound, _)| bound.clone())
    }

    fn change_leaf(&mut self, bound: &CellId, change: impl FnOnce(&mut Row)) {
        let Some(leaf) = self.bounded.get_mut(bound) else { unreachable!("the bound is that of a leaf") };
        change(&mut leaf.row);
        if (1..=LEAF_CELLS_MAX).contains(&leaf.row.cells.len()) {
            let old = mem::replace(&mut leaf.weight, Weight::of(bound, &leaf.row));
            return self.of_bounded.replace(old, leaf.weight);
        }
        self.of_bounded.replace(leaf.weight, Weight::default());
        let cells = mem::take(&mut leaf.row.cells);
        self.bounded.remove(bound);
        let rest = self.add_leaves(cells);
        self.add_leaf(rest);
    }

    fn settle_last(&mut self) {
        if self.last.cells.len() > LEAF_CELLS_MAX {
            let cells = mem::take(&mut self.last.cells);
            self.last.cells = self.add_leaves(cells);
        }
        self.last_heap_bytes = self.last.heap_bytes();
    }

    /// Makes half-full leaves of the lower cells, and returns the others, which fit one leaf.
    fn add_leaves(&mut self, cells: SortedMap<CellId, Cell>) -> SortedMap<CellId, Cell> {
        let mut cells = cells.into_iter();
        while cells.len() > LEAF_CELLS_MAX {
            self.add_leaf(sorted(cells.by_ref().take(LEAF_CELLS_MAX / 2).collect()));
        }
        // The iterator's own buffer has the size of all cells.
        sorted(cells.by_ref().collect())
    }

    fn add_leaf(&mut self, cells: SortedMap<CellId, Cell>) {
        let Some(highest) = cells.keys().next_back() else { return };
        // The path is copied, because the bound outlives the cell and its buffer.
        let bound = CellId::element(highest.column, Bytes::copy_from_slice(&highest.path));
        let row = Row { cells, ..Row::default() };
        let weight = Weight::of(&bound, &row);
        self.of_bounded.replace(Weight::default(), weight);
        self.bounded.insert(bound, Leaf { row, weight });
    }

    /// The row itself, if it has so few cells that they are one leaf.
    pub fn as_one_leaf(&self) -> Option<&Row> {
        self.bounded.is_empty().then_some(&self.last)
    }

    /// Whether the highest cells have dots. The rows of counters and typed values have them in all cells.
    pub fn ends_with_dots(&self) -> bool {
        self.last.cells.values().any(|cell| cell.dots.is_some())
    }

    pub fn heap_bytes(&self) -> usize {
        self.of_bounded.heap_bytes + self.last_heap_bytes
    }

    pub fn value_bytes(&self) -> usize {
        self.of_bounded.value_bytes + self.last.value_bytes()
    }

    pub fn into_row(mut self) -> Row {
        if !self.bounded.is_empty() {
            let mut cells = Vec::with_capacity(self.of_bounded.cells + self.last.cells.len());
            cells.extend(self.bounded.into_values().flat_map(|leaf| leaf.row.cells).chain(self.last.cells));
            self.last.cells = sorted(cells);
        }
        self.last
    }

    /// A copy of the row. With `columns` it is narrowed already, if `Row::narrow` would do that and it saves work.
    pub fn copy(&self, columns: Option<&Columns>) -> Row {
        if self.bounded.is_empty() {
            return self.last.clone();
        }
        let Row { floor, marker, collections, cells: highest } = &self.last;
        let mut row =
            Row { floor: *floor, marker: marker.clone(), collections: collections.clone(), cells: SortedMap::new() };
        let is_large = |it: &&Columns| self.of_bounded.whole_bytes + self.last.whole_bytes() > it.whole_bytes_max();
        let (count, mut cells) = (self.of_bounded.cells + highest.len(), Vec::new());
        match columns.filter(is_large) {
            Some(columns) => {
                columns.ids().iter().for_each(|column| cells.extend(self.cells_of(*column).cloned()));
                cells.shrink_to_fit();
                row.collections.retain(|column, _| columns.contains(*column));
            }
            None => {
                cells.reserve_exact(count);
                self.leaves_from(Bound::Unbounded).for_each(|leaf| cells.extend_from_slice(leaf.as_slice()));
            }
        }
        row.cells = sorted(cells);
        if row.cells.len() + row.collections.len() < count + collections.len() {
            row.mark_narrowed();
        }
        row
    }

    fn leaves_from(&self, from: Bound<CellId>) -> impl Iterator<Item = &SortedMap<CellId, Cell>> {
        self.bounded.range((from, Bound::Unbounded)).map(|(_, leaf)| &leaf.row.cells).chain([&self.last.cells])
    }

    fn cells_of(&self, column: ColumnId) -> impl Iterator<Item = &(CellId, Cell)> {
        let first = CellId::simple(column);
        let leaves = self.leaves_from(Bound::Included(first.clone()));
        let cells = leaves.flat_map(move |leaf| leaf.range(Bound::Included(&first), Bound::Unbounded));
        cells.take_while(move |(id, _)| id.column == column)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_types::{Actor, Dot, Timestamp};
    use proptest::{collection::vec, prelude::*};

    fn at(micros: i64) -> Timestamp {
        Timestamp::from_micros(micros).unwrap()
    }

    /// Path 0 is a simple column.
    fn id(column: u64, path: u32) -> CellId {
        CellId::element(ColumnId(column), if path == 0 { Bytes::new() } else { path.to_be_bytes().to_vec().into() })
    }

    fn put(micros: i64, bytes: usize) -> Cell {
        Cell::put(Key::of(at(micros), Dot::new(Actor(1), 0, 1).unwrap()), None, vec![7; bytes].into())
    }

    fn write() -> impl Strategy<Value = Row> {
        let cell = prop_oneof![
            4 => (1..30_i64, 0..20_usize).prop_map(|(micros, bytes)| put(micros, bytes)),
            1 => (1..30_i64).prop_map(|micros| Cell::delete(at(micros))),
        ];
        let floor = || (1..30_i64).prop_map(|micros| Key::delete_at(at(micros)));
        let cells = vec(((0..4_u64, 0..24_u32).prop_map(|(column, path)| id(column, path)), cell), 0..14);
        let collection = prop::option::weighted(0.2, ((0..4_u64).prop_map(ColumnId), floor()));
        (cells, collection, prop::option::weighted(0.05, floor())).prop_map(|(cells, collection, floor)| Row {
            floor,
            marker: None,
            collections: collection.into_iter().collect(),
            cells: cells.into_iter().collect(),
        })
    }

    fn normal(mut row: Row) -> Row {
        row.compact(None, None);
        row
    }

    proptest! {
        #![proptest_config(kula_testkit::property())]

        #[test]
        fn the_leaves_are_the_joined_row_and_their_weight_stays_exact(
            writes in vec(write(), 1..16),
            named in vec((0..5_u64).prop_map(ColumnId), 0..3),
            whole_bytes_max in 0..400_usize,
        ) {
            let (mut row, mut model) = (DecodedRow::of(writes[0].clone()), writes[0].clone());
            let columns = Columns::above(named, whole_bytes_max);
            for write in writes {
                row.join(write.clone());
                model.join(write);
                let (mut whole, mut narrowed) = (row.copy(None), row.copy(Some(&columns)));
                prop_assert_eq!(normal(whole.clone()), normal(model.clone()));
                prop_assert_eq!(row.value_bytes(), whole.value_bytes());
                let mut sum = Weight::default();
                row.bounded.iter().for_each(|(bound, leaf)| sum.replace(Weight::default(), Weight::of(bound, &leaf.row)));
                prop_assert_eq!(row.of_bounded, sum);
                prop_assert!(row.leaves_from(Bound::Unbounded).all(|leaf| leaf.len() <= LEAF_CELLS_MAX));
                if row.as_one_leaf().is_some() {
                    narrowed.narrow(&columns);
                }
                whole.narrow(&columns);
                prop_assert_eq!(narrowed, whole);
            }
            prop_assert_eq!(row.copy(None), row.into_row());
        }
    }

    #[test]
    fn a_collection_that_is_replaced_leaves_no_cells_behind() {
        let cells = (1..1_000).flat_map(|path| [(id(1, path), put(1, 8)), (id(2, path), put(1, 8))]).collect();
        let mut row = DecodedRow::of(Row { cells, ..Row::default() });
        row.join(Row { collections: SortedMap::one(ColumnId(1), Key::delete_at(at(2))), ..Row::default() });
        assert_eq!(row.copy(None).cells.len(), 999);
    }
}
