//! A row that a memtable keeps as structs: its cells lie in `Leaves`.
//!
//! A write joins and measures only the cells that it writes or deletes. A read that narrows the row copies only the cells
//! that it needs.

use super::{
    leaves::{self, Leaf as _, Leaves},
    siblings::Siblings,
};
use crate::limits::LEAF_CELLS_MAX;
use bytes::Bytes;
use kula_lattice::{
    Cell, CellId, CellRange, Columns, Join, Row, RowsBuilder, Seen, SortedMap, Weight, limits::encoded_bytes_max,
};
use kula_types::{ClusteringKey, ColumnId, Key, Timestamp};
use std::{mem, ops::Bound};

/// Fewest bytes that an encoded cell takes beside its path and its value, and most that it usually takes.
const CELL_BYTES: [usize; 2] = [3, 32];

type Cells = SortedMap<CellId, Cell>;

#[derive(Clone, Default)]
pub(super) struct DecodedRow {
    /// The floor, the marker and the floors of collections.
    head: Row,
    leaves: Leaves<Leaf>,
    /// An upper bound for the timestamps in the leaves before the last.
    highest_before_last: Option<Timestamp>,
}

/// Neighbouring cells.
#[derive(Default)]
struct Leaf {
    cells: Cells,
    /// The sum over the cells. A write adjusts it, because measuring a counter takes a pass over its entries.
    weight: Weight,
    /// An upper bound for their timestamps.
    highest: Option<Timestamp>,
}

fn sorted(cells: Vec<(CellId, Cell)>) -> Cells {
    SortedMap::from_sorted(cells).unwrap_or_else(|| unreachable!("the cells of a row ascend"))
}

/// The cells are measured again, because their copies have less spare room.
impl Clone for Leaf {
    fn clone(&self) -> Leaf {
        Leaf::of(self.cells.clone())
    }
}

impl leaves::Leaf for Leaf {
    type Key = CellId;
    type Bound = CellId;
    type Weight = Weight;
    type Cursor = ();

    fn bound_bytes(bound: &CellId) -> usize {
        bound.path.len()
    }

    fn heap_bytes(&self) -> usize {
        self.weight.heap_bytes + self.cells.capacity() * size_of::<(CellId, Cell)>()
    }

    fn weight(&self) -> Weight {
        self.weight
    }

    fn is_full(&self) -> bool {
        self.cells.len() > LEAF_CELLS_MAX
    }

    fn split(&mut self, (): ()) -> super::leaves::Lower<Leaf> {
        let (mut lower, mut cells) = (smallvec::SmallVec::new(), mem::take(&mut self.cells).into_iter());
        while cells.len() > LEAF_CELLS_MAX {
            let leaf = Leaf::of(sorted(cells.by_ref().take(LEAF_CELLS_MAX / 2).collect()));
            // The path is copied, because the bound outlives the cell and its buffer.
            let (next, _) = &cells.as_slice()[0];
            lower.push((CellId::element(next.column, Bytes::copy_from_slice(&next.path)), leaf));
        }
        // The iterator's own buffer has the size of all cells.
        *self = Leaf::of(sorted(cells.by_ref().collect()));
        lower
    }
}

impl Leaf {
    fn of(cells: Cells) -> Leaf {
        let weight = cells.iter().fold(Weight::default(), |sum, (id, cell)| sum + Weight::of(id, cell, None));
        Leaf { highest: cells.values().filter_map(|cell| cell.extent().highest).max(), weight, cells }
    }

    /// Joins the cells of a write. Returns an upper bound for the siblings of those cells.
    fn join(&mut self, new: Cells) -> Siblings {
        let mut siblings = Siblings::default();
        let (mut added, mut removed) = (Weight::default(), Weight::default());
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
        self.weight = self.weight + added - removed;
        siblings
    }

    /// As `DecodedRow::drop_below`.
    fn drop_below(&mut self, floor: Option<Key>, column: Option<ColumnId>) {
        self.cells.retain(|id, cell| {
            if cell.dots.is_some() || column.is_some_and(|column| id.column != column) {
                return true;
            }
            self.weight = self.weight - Weight::of(id, cell, None);
            cell.compact(None, floor);
            if !cell.is_bottom() {
                self.weight = self.weight + Weight::of(id, cell, None);
            }
            !cell.is_bottom()
        });
    }
}

impl DecodedRow {
    pub fn of(mut head: Row) -> DecodedRow {
        let leaves = Leaves::of(Leaf::of(mem::take(&mut head.cells)));
        DecodedRow { head, highest_before_last: leaves.before_last().filter_map(|leaf| leaf.highest).max(), leaves }
    }

    /// Joins a write. Returns an upper bound for the siblings of the cells that it has changed.
    pub fn join(&mut self, mut new: Row) -> Siblings {
        let (mut siblings, mut cells) = (Siblings::default(), mem::take(&mut new.cells).into_iter());
        self.drop_hidden_by(&new);
        self.head.join(new);
        while let Some(first) = cells.as_slice().first().map(|(id, _)| id.clone()) {
            self.leaves.change(&first, |leaf, bound| {
                let of_leaf = match bound.map(|bound| cells.as_slice().partition_point(|(id, _)| id < bound)) {
                    Some(count) => cells.by_ref().take(count).collect(),
                    None => mem::take(&mut cells).collect(),
                };
                siblings = siblings.max(leaf.join(sorted(of_leaf)));
                if bound.is_some() || leaf.is_full() {
                    self.highest_before_last = self.highest_before_last.max(leaf.highest);
                }
            });
        }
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
        let mut next = Some(CellId::simple(column.unwrap_or(ColumnId(0))));
        while let Some(first) = next.take() {
            self.leaves.change(&first, |leaf, bound| {
                leaf.drop_below(floor, column);
                next = bound.filter(|bound| column.is_none_or(|column| bound.column <= column)).cloned();
            });
        }
    }

    /// The cells, if they are so few that they are one leaf.
    pub fn as_one_leaf(&self) -> Option<&Cells> {
        self.leaves.only().map(|leaf| &leaf.cells)
    }

    pub fn cell_count(&self) -> usize {
        self.leaves.weight().cells
    }

    pub fn has_dots(&self) -> bool {
        self.leaves.weight().cells_with_dots > 0
    }

    pub fn heap_bytes(&self) -> usize {
        self.leaves.heap_bytes() + self.head.heap_bytes()
    }

    pub fn value_bytes(&self) -> usize {
        self.leaves.weight().value_bytes + self.head.value_bytes()
    }

    pub fn into_row(self) -> Row {
        let mut cells = Vec::with_capacity(self.cell_count());
        self.leaves.into_leaves().for_each(|leaf| cells.extend(leaf.cells));
        Row { cells: sorted(cells), ..self.head }
    }

    /// A copy of the row. With `columns` it is narrowed already, if `Row::narrow` would do that.
    pub fn copy(&self, columns: Option<&Columns>) -> Row {
        columns.and_then(|columns| self.narrowed(columns)).unwrap_or_else(|| {
            let mut cells = Vec::with_capacity(self.cell_count());
            self.leaves.iter().for_each(|leaf| cells.extend_from_slice(leaf.cells.as_slice()));
            Row { cells: sorted(cells), ..self.head.clone() }
        })
    }

    /// Adds that copy to a page. A row that can travel encoded is encoded here, which spares it the structs of its cells.
    pub fn copy_to(&self, clustering: &ClusteringKey, rows: &mut RowsBuilder, columns: Option<&Columns>) {
        if let Some(narrowed) = columns.and_then(|columns| self.narrowed(columns)) {
            return rows.push(clustering.clone(), narrowed);
        }
        let Weight { whole_bytes, cells: count, .. } = self.leaves.weight();
        let [least, most] = CELL_BYTES.map(|each| whole_bytes + (1 + count) * each);
        let cells = self.leaves.iter().flat_map(|leaf| leaf.cells.as_slice());
        let may_be_plain = !self.has_dots() && least <= encoded_bytes_max(count);
        if !(may_be_plain && rows.try_encode(clustering.as_bytes(), &self.head, cells, (count, most))) {
            rows.push(clustering.clone(), self.copy(None));
        }
    }

    /// The narrowed row; None if it stays whole.
    fn narrowed(&self, columns: &Columns) -> Option<Row> {
        let Weight { whole_bytes, cells: count, .. } = self.leaves.weight();
        columns.narrows(whole_bytes, count).then_some(())?;
        let mut needed = Vec::new();
        columns.named().ranges.iter().for_each(|range| needed.extend(self.cells_in(range)));
        let earlier = columns.is_recent(self.highest_before_last).then(|| self.leaves.before_last());
        let named = needed.len();
        for leaf in
            earlier.into_iter().flatten().chain([self.leaves.last()]).filter(|leaf| columns.is_recent(leaf.highest))
        {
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

    fn cells_in<'a>(&'a self, range: &'a CellRange) -> impl Iterator<Item = &'a (CellId, Cell)> {
        let first = Bound::Included(&range.first);
        let cells = self
            .leaves
            .within((first, Bound::Unbounded))
            .flat_map(move |leaf| leaf.cells.range(first, Bound::Unbounded));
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
                prop_assert!(is_exact(&row));
                prop_assert!(row.leaves.iter().all(|leaf| leaf.cells.len() <= LEAF_CELLS_MAX));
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
                prop_assert!(is_exact(&row));
            }
        }
    }

    fn is_exact(row: &DecodedRow) -> bool {
        let weight =
            |cells: &Cells| cells.iter().fold(Weight::default(), |sum, (id, cell)| sum + Weight::of(id, cell, None));
        row.leaves.is_exact() && row.leaves.iter().all(|leaf| leaf.weight == weight(&leaf.cells))
    }

    #[test]
    fn a_collection_that_is_replaced_leaves_no_cells_behind() {
        let cells = (1..1_000).flat_map(|path| [(id(1, path), put(1, 8)), (id(2, path), put(1, 8))]).collect();
        let mut row = DecodedRow::of(Row { cells, ..Row::default() });
        row.join(Row { collections: SortedMap::one(ColumnId(1), Key::delete_at(at(2))), ..Row::default() });
        assert_eq!(row.copy(None).cells.len(), 999);
    }
}
