//! A row that a memtable keeps as structs: its cells are the leaves of a B+ tree, under a map of their bounds.
//!
//! A write joins and measures only the cells that it writes or deletes. A read that narrows the row copies only the cells
//! that it needs. A row with few cells is one leaf, and needs no map.

use super::siblings::Siblings;
use crate::limits::LEAF_CELLS_MAX;
use bytes::Bytes;
use kula_lattice::{
    Cell, CellId, CellRange, Columns, Join, Row, RowsBuilder, Seen, SortedMap, Weight, limits::encoded_bytes_max,
};
use kula_types::{ClusteringKey, ColumnId, Key, Timestamp};
use std::{collections::BTreeMap, mem, ops::Bound};

/// Bytes of a leaf's place in a tree whose nodes are half full.
const LEAF_BYTES: usize = 2 * size_of::<(CellId, Leaf)>();
/// Fewest bytes that an encoded cell takes beside its path and its value, and most that it usually takes.
const CELL_BYTES: [usize; 2] = [3, 32];

type Cells = SortedMap<CellId, Cell>;

#[derive(Clone, Default)]
pub(super) struct DecodedRow {
    /// The floor, the marker and the floors of collections.
    head: Row,
    /// Invariant: no leaf is empty, and each has the cells up to its key that are above the key before.
    bounded: BTreeMap<CellId, Leaf>,
    /// The cells above all keys of `bounded`.
    last: Leaf,
    /// The sum over all cells. Its heap bytes include those of the leaves and their bounds.
    weight: Weight,
    /// An upper bound for the timestamps in `bounded`.
    highest_bounded: Option<Timestamp>,
}

/// Neighbouring cells.
#[derive(Clone, Default)]
struct Leaf {
    cells: Cells,
    /// An upper bound for their timestamps.
    highest: Option<Timestamp>,
}

fn sorted(cells: Vec<(CellId, Cell)>) -> Cells {
    SortedMap::from_sorted(cells).unwrap_or_else(|| unreachable!("the cells of a row ascend"))
}

fn of_heap(heap_bytes: usize) -> Weight {
    Weight { heap_bytes, ..Weight::default() }
}

impl Leaf {
    fn of(cells: Cells) -> Leaf {
        Leaf { highest: cells.values().filter_map(|cell| cell.extent().highest).max(), cells }
    }

    fn weight_of_places(&self) -> Weight {
        of_heap(self.cells.capacity() * size_of::<(CellId, Cell)>())
    }

    fn weight(&self) -> Weight {
        self.cells.iter().fold(self.weight_of_places(), |sum, (id, cell)| sum + Weight::of(id, cell, None))
    }

    /// Joins the cells of a write, and keeps `weight` exact. Returns an upper bound for the siblings of those cells.
    fn join(&mut self, new: Cells, weight: &mut Weight) -> Siblings {
        let mut siblings = Siblings::default();
        let (mut added, mut removed) = (Weight::default(), self.weight_of_places());
        for (id, cell) in new.iter() {
            self.highest = self.highest.max(cell.extent().highest);
            let held = self.cells.get(id);
            siblings = siblings.max(Siblings::after_join(id, held, cell));
            if held.is_none() {
                added = added + Weight::of(id, cell, None);
            } else if cell.lww.is_some() {
                // The path counts among the bytes of a value, and a tombstone's cell may get its first value now.
                added.value_bytes += id.path.len() * usize::from(held.is_some_and(|held| held.lww.is_none()));
            }
        }
        let no_path = CellId::simple(ColumnId(0));
        self.cells.merge_with(new, |held, cell| {
            let seen = cell.dots.as_ref().map_or_else(Seen::new, |dots| dots.seen.clone());
            removed = removed + Weight::of(&no_path, held, Some(&seen));
            held.join(cell);
            added = added + Weight::of(&no_path, held, Some(&seen));
        });
        *weight = *weight + added + self.weight_of_places() - removed;
        siblings
    }
}

impl DecodedRow {
    pub fn of(mut head: Row) -> DecodedRow {
        let last = Leaf::of(mem::take(&mut head.cells));
        let mut decoded = DecodedRow { head, weight: last.weight(), last, ..DecodedRow::default() };
        decoded.settle(None);
        decoded
    }

    /// Joins a write. Returns an upper bound for the siblings of the cells that it has changed.
    pub fn join(&mut self, mut new: Row) -> Siblings {
        let (mut siblings, mut rest) = (Siblings::default(), mem::take(&mut new.cells));
        self.drop_hidden_by(&new);
        self.head.join(new);
        if !self.bounded.is_empty() {
            let mut cells = rest.into_iter().peekable();
            while let Some(bound) = cells.peek().and_then(|(first, _)| self.bound_from(Bound::Included(first))) {
                let of_leaf = sorted(std::iter::from_fn(|| cells.next_if(|(id, _)| *id <= bound)).collect());
                let Some(leaf) = self.bounded.get_mut(&bound) else { unreachable!("the bound is that of a leaf") };
                siblings = siblings.max(leaf.join(of_leaf, &mut self.weight));
                self.highest_bounded = self.highest_bounded.max(leaf.highest);
                self.settle(Some(&bound));
            }
            rest = sorted(cells.collect());
        }
        siblings = siblings.max(self.last.join(rest, &mut self.weight));
        self.settle(None);
        siblings
    }

    /// Drops the cells that the new tombstones of a write hide, so that reads need not pass over them.
    fn drop_hidden_by(&mut self, new: &Row) {
        if new.floor > self.head.floor {
            self.drop_below(new.floor, None);
        }
        for (column, floor) in new.collections.iter() {
            if Some(floor) > self.head.collections.get(column) {
                self.drop_below(Some(*floor), Some(*column));
            }
        }
    }

    /// `column` is that of a collection's floor, and None for the row's. Cells with dots stay, as they do in small rows.
    fn drop_below(&mut self, floor: Option<Key>, column: Option<ColumnId>) {
        let drop_in = |leaf: &mut Leaf, weight: &mut Weight| {
            leaf.cells.retain(|id, cell| {
                if cell.dots.is_some() || column.is_some_and(|column| id.column != column) {
                    return true;
                }
                *weight = *weight - Weight::of(id, cell, None);
                cell.compact(None, floor);
                if !cell.is_bottom() {
                    *weight = *weight + Weight::of(id, cell, None);
                }
                !cell.is_bottom()
            });
        };
        let mut from = column.map_or(Bound::Unbounded, |column| Bound::Included(CellId::simple(column)));
        while let Some(bound) = self.bound_from(from.as_ref()) {
            self.bounded.get_mut(&bound).into_iter().for_each(|leaf| drop_in(leaf, &mut self.weight));
            self.settle(Some(&bound));
            if column.is_some_and(|column| bound.column > column) {
                return;
            }
            from = Bound::Excluded(bound);
        }
        drop_in(&mut self.last, &mut self.weight);
    }

    fn bound_from(&self, from: Bound<&CellId>) -> Option<CellId> {
        self.bounded.range((from, Bound::Unbounded)).next().map(|(bound, _)| bound.clone())
    }

    /// Splits a leaf that is too full, and removes an empty one. None stands for the last leaf, which may be empty.
    fn settle(&mut self, bound: Option<&CellId>) {
        let count = bound.and_then(|bound| self.bounded.get(bound)).unwrap_or(&self.last).cells.len();
        if count <= LEAF_CELLS_MAX && (count > 0 || bound.is_none()) {
            return;
        }
        let leaf = bound.and_then(|bound| self.bounded.remove(bound)).unwrap_or_else(|| mem::take(&mut self.last));
        self.weight = self.weight - leaf.weight_of_places() - of_heap(bound.map_or(0, |it| LEAF_BYTES + it.path.len()));
        let mut cells = leaf.cells.into_iter();
        while cells.len() > LEAF_CELLS_MAX {
            self.add_leaf(sorted(cells.by_ref().take(LEAF_CELLS_MAX / 2).collect()));
        }
        // The iterator's own buffer has the size of all cells.
        let rest = sorted(cells.by_ref().collect());
        if bound.is_some() {
            return self.add_leaf(rest);
        }
        self.last = Leaf::of(rest);
        self.weight = self.weight + self.last.weight_of_places();
    }

    /// The cells are in `weight` already.
    fn add_leaf(&mut self, cells: Cells) {
        let Some(highest) = cells.keys().next_back() else { return };
        // The path is copied, because the bound outlives the cell and its buffer.
        let (bound, leaf) = (CellId::element(highest.column, Bytes::copy_from_slice(&highest.path)), Leaf::of(cells));
        self.weight = self.weight + leaf.weight_of_places() + of_heap(LEAF_BYTES + bound.path.len());
        self.highest_bounded = self.highest_bounded.max(leaf.highest);
        self.bounded.insert(bound, leaf);
    }

    /// The cells, if they are so few that they are one leaf.
    pub fn as_one_leaf(&self) -> Option<&Cells> {
        self.bounded.is_empty().then_some(&self.last.cells)
    }

    pub fn cell_count(&self) -> usize {
        self.weight.cells
    }

    pub fn has_dots(&self) -> bool {
        self.weight.cells_with_dots > 0
    }

    pub fn heap_bytes(&self) -> usize {
        self.weight.heap_bytes + self.head.heap_bytes()
    }

    pub fn value_bytes(&self) -> usize {
        self.weight.value_bytes + self.head.value_bytes()
    }

    pub fn into_row(self) -> Row {
        if self.bounded.is_empty() {
            return Row { cells: self.last.cells, ..self.head };
        }
        let mut cells = Vec::with_capacity(self.weight.cells);
        cells.extend(self.bounded.into_values().chain([self.last]).flat_map(|leaf| leaf.cells));
        Row { cells: sorted(cells), ..self.head }
    }

    /// A copy of the row. With `columns` it is narrowed already, if `Row::narrow` would do that.
    pub fn copy(&self, columns: Option<&Columns>) -> Row {
        columns.and_then(|columns| self.narrowed(columns)).unwrap_or_else(|| {
            let mut cells = Vec::with_capacity(self.weight.cells);
            self.leaves_from(Bound::Unbounded).for_each(|leaf| cells.extend_from_slice(leaf.cells.as_slice()));
            Row { cells: sorted(cells), ..self.head.clone() }
        })
    }

    /// Adds that copy to a page. A row that can travel encoded is encoded here, which spares it the structs of its cells.
    pub fn copy_to(&self, clustering: &ClusteringKey, rows: &mut RowsBuilder, columns: Option<&Columns>) {
        if let Some(narrowed) = columns.and_then(|columns| self.narrowed(columns)) {
            return rows.push(clustering.clone(), narrowed);
        }
        let Weight { whole_bytes, cells: count, .. } = self.weight;
        let [least, most] = CELL_BYTES.map(|each| whole_bytes + (1 + count) * each);
        let cells = self.leaves_from(Bound::Unbounded).flat_map(|leaf| leaf.cells.as_slice());
        let may_be_plain = !self.has_dots() && least <= encoded_bytes_max(count);
        if !(may_be_plain && rows.try_encode(clustering.as_bytes(), &self.head, cells, (count, most))) {
            rows.push(clustering.clone(), self.copy(None));
        }
    }

    /// The narrowed row; None if it stays whole.
    fn narrowed(&self, columns: &Columns) -> Option<Row> {
        let Weight { whole_bytes, cells: count, .. } = self.weight;
        columns.narrows(whole_bytes, count).then_some(())?;
        let mut needed = Vec::new();
        columns.named().ranges.iter().for_each(|range| needed.extend(self.cells_in(range)));
        let bounded = columns.is_recent(self.highest_bounded).then(|| self.bounded.values());
        let named = needed.len();
        for leaf in bounded.into_iter().flatten().chain([&self.last]).filter(|leaf| columns.is_recent(leaf.highest)) {
            let is_other =
                |(id, cell): &&(CellId, Cell)| !columns.names(id.column, &id.path) && columns.needs(id, cell);
            needed.extend(leaf.cells.as_slice().iter().filter(is_other));
        }
        columns.narrows(whole_bytes, count - needed.len()).then_some(())?;
        if needed.len() > named {
            needed.sort_by_key(|(id, _)| id);
        }
        // The room is for the trace.
        let mut cells = Vec::with_capacity(needed.len() + 1);
        cells.extend(needed.into_iter().cloned());
        Some(self.head.narrowed_to(sorted(cells), count, columns))
    }

    fn leaves_from(&self, from: Bound<&CellId>) -> impl Iterator<Item = &Leaf> + use<'_> {
        self.bounded.range((from, Bound::Unbounded)).map(|(_, leaf)| leaf).chain([&self.last])
    }

    fn cells_in<'a>(&'a self, range: &'a CellRange) -> impl Iterator<Item = &'a (CellId, Cell)> {
        let first = Bound::Included(&range.first);
        let cells = self.leaves_from(first).flat_map(move |leaf| leaf.cells.range(first, Bound::Unbounded));
        cells.take_while(|(id, _)| !range.is_before(id.column, &id.path))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_lattice::{Context, NamedCells, NewSibling};
    use kula_types::{Actor, Dot};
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

    /// An entry whose writer had seen those of its actor after `prev`.
    fn entry(micros: i64, seq: u64, prev: u64) -> Cell {
        let value = NewSibling { hlc: at(micros), op_id: None, exp: None, body: vec![1; 3].into() };
        Cell::causal_put(&Context::default(), Dot::new(Actor(1 + seq % 2), 0, seq).unwrap(), prev.min(seq - 1), value)
    }

    fn write() -> impl Strategy<Value = Row> {
        let cell = prop_oneof![
            40 => (1..30_i64, 0..20_usize).prop_map(|(micros, bytes)| put(micros, bytes)),
            10 => (1..30_i64).prop_map(|micros| Cell::delete(at(micros))),
            1 => Just(entry(9, 1, 0)),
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
            named in vec((0..5_u64, 0..24_u32, prop::option::of(1..24_u32)), 0..4),
            (whole_bytes_max, other_cells_max, since) in (0..400_usize, 0..30_usize, prop::option::of(10..30_i64)),
        ) {
            let (mut row, mut model) = (DecodedRow::of(writes[0].clone()), writes[0].clone());
            let range = |(column, first, last): (_, _, Option<u32>)| {
                CellRange { first: id(column, first), last_path: last.map(|last| id(column, last).path) }
            };
            let ranges = named.into_iter().map(range).collect();
            let columns = Columns::from(NamedCells { ranges, whole_bytes_max, other_cells_max, since: since.map(at) });
            for write in writes {
                row.join(write.clone());
                model.join(write);
                let (mut whole, mut narrowed) = (row.copy(None), row.copy(Some(&columns)));
                prop_assert_eq!(normal(whole.clone()), normal(model.clone()));
                prop_assert_eq!(row.value_bytes(), whole.value_bytes());
                prop_assert_eq!(row.weight, measured(&row));
                prop_assert!(row.leaves_from(Bound::Unbounded).all(|leaf| leaf.cells.len() <= LEAF_CELLS_MAX));
                let mut page = RowsBuilder::default();
                row.copy_to(&ClusteringKey::default(), &mut page, None);
                prop_assert_eq!(page.finish().unwrap(), SortedMap::one(ClusteringKey::default(), whole.clone()));
                whole.narrow(&columns);
                // The page drops the older tombstones of recent cells.
                if since.is_some() {
                    narrowed.narrow(&columns);
                }
                prop_assert_eq!(narrowed, whole);
            }
            prop_assert_eq!(row.copy(None), row.into_row());
        }

        #[test]
        fn the_weight_of_a_counter_stays_exact(entries in vec((1..40_u64, 0..80_u64), 1..60)) {
            let mut row = DecodedRow::default();
            for (seq, prev) in entries {
                row.join(Row::of_cell(id(1, 0), entry(5, seq, prev)));
                prop_assert_eq!(row.weight, measured(&row));
            }
        }
    }

    fn measured(row: &DecodedRow) -> Weight {
        let of_leaf = |(bound, leaf): (&CellId, &Leaf)| leaf.weight() + of_heap(LEAF_BYTES + bound.path.len());
        row.bounded.iter().map(of_leaf).fold(row.last.weight(), |sum, leaf| sum + leaf)
    }

    #[test]
    fn a_collection_that_is_replaced_leaves_no_cells_behind() {
        let cells = (1..1_000).flat_map(|path| [(id(1, path), put(1, 8)), (id(2, path), put(1, 8))]).collect();
        let mut row = DecodedRow::of(Row { cells, ..Row::default() });
        row.join(Row { collections: SortedMap::one(ColumnId(1), Key::delete_at(at(2))), ..Row::default() });
        assert_eq!(row.copy(None).cells.len(), 999);
    }
}
