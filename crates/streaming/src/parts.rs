//! Parts of a partition that is too large for one mutation. Joined in any order they give the partition again.
//!
//! Parts follow each other in the order of static cells, rows, cells and siblings. The start of a part is named by keys and not by
//! a count, so a source can go on behind a part although the partition has changed meanwhile.

use kula_lattice::{Cell, CellId, Join, Partition, RangeFloors, Row, SortedMap, entry::EntryCell};
use kula_types::{ClusteringKey, Dot};
use kula_wire::{
    Blob,
    verbs::streaming::{CellStart, PartStart},
};
use std::{iter, ops::Bound};

/// A part of a partition.
pub(crate) struct Part {
    pub start: PartStart,
    pub content: Partition,
    /// Estimated memory of the content.
    bytes: usize,
}

/// Splits a partition into parts of about `bytes_max` at most. Only a row that is larger than that is split, by its cells, and
/// only a cell that is larger by its siblings. A single value is never split.
pub fn parts(partition: Partition, bytes_max: usize) -> Vec<Partition> {
    in_order(partition, bytes_max).map(|part| part.content).collect()
}

/// As `parts`, with the start of each. A part is made only when it is asked for.
pub(crate) fn in_order(partition: Partition, bytes_max: usize) -> Box<dyn Iterator<Item = Part>> {
    if partition.heap_bytes() <= bytes_max {
        return Box::new(iter::once(Part::new(PartStart::default(), partition)));
    }
    let mut pieces = pieces(partition, bytes_max).peekable();
    Box::new(iter::from_fn(move || {
        let mut part = pieces.next()?;
        while let Some(next) = pieces.next_if(|next| part.bytes + next.bytes <= bytes_max) {
            part.bytes += next.bytes;
            part.content.join(next.content);
        }
        Some(part)
    }))
}

/// Removes the cells and siblings before `start` from a partition that was read from the row of `start` on. Floors stay, because
/// they are small and may be newer than the earlier parts.
pub(crate) fn skip_before(partition: &mut Partition, start: &PartStart) {
    let row = match &start.row {
        None => partition.statics.as_deref_mut(),
        Some(row) => {
            partition.statics = None;
            partition.rows.get_mut(&ClusteringKey(row.0.clone()))
        }
    };
    let (Some(row), Some(CellStart { column, path, sibling })) = (row, &start.cell) else { return };
    let first = CellId::element(*column, path.0.clone());
    row.cells.retain(|id, _| *id >= first);
    if let (Some(cell), Some(sibling)) = (row.cells.get_mut(&first), sibling) {
        *cell = with_siblings(cell, |dot| dot >= *sibling);
    }
}

impl Part {
    fn new(start: PartStart, content: Partition) -> Part {
        Part { start, bytes: content.heap_bytes(), content }
    }
}

/// The smallest parts, in order. A tombstone comes before the data that it hides, so that no part shows deleted data.
fn pieces(partition: Partition, bytes_max: usize) -> impl Iterator<Item = Part> {
    let Partition { floor, statics, ranges, rows } = partition;
    let floor = floor.map(|_| Part::new(PartStart::default(), Partition { floor, ..Partition::default() }));
    let statics = statics.into_iter().flat_map(move |row| pieces_of_row(None, *row, bytes_max));
    let rows = rows.into_iter().flat_map(move |(clustering, row)| pieces_of_row(Some(clustering), row, bytes_max));
    let (mut ranges, mut rows) = (pieces_of_ranges(&ranges).into_iter().peekable(), rows.peekable());
    let position = |piece: &Part| piece.start.row.as_ref().map(|row| row.0.clone());
    let ranges_and_rows = iter::from_fn(move || {
        let is_due = |range: &Part| rows.peek().is_none_or(|row| position(range) <= position(row));
        ranges.next_if(is_due).or_else(|| rows.next())
    });
    floor.into_iter().chain(statics).chain(ranges_and_rows)
}

/// One piece for each range of rows that has one floor.
fn pieces_of_ranges(ranges: &RangeFloors) -> Vec<Part> {
    let ends = ranges.iter().skip(1).map(|(next, _)| Bound::Excluded(ClusteringKey(next.clone())));
    let pieces = ranges.iter().zip(ends.chain([Bound::Unbounded])).filter_map(|((start, floor), end)| {
        let ranges = RangeFloors::one(Bound::Included(ClusteringKey(start.clone())), end, floor?);
        let start = PartStart { row: Some(Blob(start.clone())), cell: None };
        Some(Part::new(start, Partition { ranges, ..Partition::default() }))
    });
    pieces.collect()
}

/// The row whole if it fits, else its marker and floors, and then each cell. `clustering` is None for the static row.
fn pieces_of_row(clustering: Option<ClusteringKey>, mut row: Row, bytes_max: usize) -> impl Iterator<Item = Part> {
    let cells = if row.heap_bytes() > bytes_max { std::mem::take(&mut row.cells) } else { SortedMap::new() };
    let position = clustering.as_ref().map(|clustering| Blob(clustering.0.clone()));
    let placed = move |row: Row| match &clustering {
        Some(clustering) => Partition::of_row(clustering.clone(), row),
        None => Partition { statics: Some(Box::new(row)), ..Partition::default() },
    };
    let head = (!row.is_bottom()).then(|| Part::new(PartStart { row: position.clone(), cell: None }, placed(row)));
    let cells = cells.into_iter().flat_map(move |(id, cell)| pieces_of_cell(&id, cell, bytes_max));
    head.into_iter().chain(cells.map(move |(start, cell)| {
        let row = Row::of_cell(CellId::element(start.column, start.path.0.clone()), cell);
        // The cells of a part share their row and its key, so those do not count for each.
        let bytes = row.heap_bytes();
        Part { start: PartStart { row: position.clone(), cell: Some(start) }, content: placed(row), bytes }
    }))
}

/// The cell whole if it fits, else its register, and then each sibling.
fn pieces_of_cell(id: &CellId, cell: Cell, bytes_max: usize) -> Vec<(CellStart, Cell)> {
    let start = |sibling| CellStart { column: id.column, path: Blob(id.path.clone()), sibling };
    // The entries of a counter are few bytes each, and its dead dots must never arrive without the total that has replaced them.
    if cell.heap_bytes() <= bytes_max || EntryCell::of(id).is_some() {
        return vec![(start(None), cell)];
    }
    let register = Cell { lww: cell.lww.clone(), ..with_siblings(&cell, |_| false) };
    let register = Some((start(None), register)).filter(|(_, register)| !register.is_bottom());
    let siblings = cell.dots.iter().flat_map(|dots| dots.live.keys());
    let siblings = siblings.map(|sibling| (start(Some(*sibling)), with_siblings(&cell, |dot| dot == *sibling)));
    register.into_iter().chain(siblings).collect()
}

/// The cell without its register, and with these siblings only. The result does not cover the other siblings, so joining it
/// removes nothing.
fn with_siblings(cell: &Cell, is_kept: impl Fn(Dot) -> bool) -> Cell {
    let mut dots = cell.dots.clone();
    dots.iter_mut().for_each(|dots| dots.forget(|dot, _| !is_kept(dot)));
    Cell { lww: None, floor: cell.floor, dots }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_counter_is_one_piece_however_large() {
        let mut cell = Cell::default();
        for seq in 1..100 {
            let value = kula_lattice::NewSibling {
                hlc: kula_types::Timestamp::MIN,
                op_id: None,
                exp: None,
                body: "add".into(),
            };
            let dot = Dot::new(kula_types::Actor(1), 0, seq).unwrap();
            kula_lattice::Join::join(
                &mut cell,
                Cell::causal_put(&kula_lattice::Context::default(), dot, seq - 1, value),
            );
        }
        let column = kula_types::ColumnId(1);
        assert_eq!(pieces_of_cell(&EntryCell::Counter.id(column), cell.clone(), 100).len(), 1);
        assert_eq!(pieces_of_cell(&CellId::simple(column), cell, 100).len(), 99);
    }
    use crate::fixture::{collection, key_at, siblings};
    use kula_lattice::{Slice, codec::encode_partition};

    const BYTES_MAX: usize = 4 << 10;

    /// Static cells, a row, a cell and ranges, each larger than a part, between small rows.
    fn large_everywhere() -> Partition {
        let at = |text: &str| ClusteringKey::copy_from(text.as_bytes());
        let statics = Some(Box::new(collection(40, 500)));
        let mut partition = Partition { floor: Some(key_at(1)), statics, ..Partition::default() };
        let large = Row { floor: Some(key_at(2)), ..collection(60, 300) };
        let rows = [("", collection(50, 300)), ("b", collection(1, 9)), ("r100", large), ("s", siblings(9, 1_500))];
        rows.into_iter().for_each(|(clustering, row)| partition.join(Partition::of_row(at(clustering), row)));
        for number in 0..400 {
            let (from, to) = (at(&format!("r{number:03}")), at(&format!("r{number:03}z")));
            partition.ranges.cover(Bound::Included(from), Bound::Excluded(to), key_at(3));
        }
        partition.ranges.cover(Bound::Included(at("t")), Bound::Unbounded, key_at(4));
        partition
    }

    fn joined(parts: impl IntoIterator<Item = Partition>) -> Partition {
        let mut whole = Partition::default();
        parts.into_iter().for_each(|part| whole.join(part));
        whole.pruned()
    }

    #[test]
    fn each_part_fits_and_all_of_them_join_to_the_whole_in_either_order() {
        let parts = parts(large_everywhere(), BYTES_MAX);
        for part in &parts {
            let mut bytes = Vec::new();
            encode_partition(part, &mut bytes);
            assert!(bytes.len() <= BYTES_MAX, "{}", bytes.len());
        }
        assert_eq!(joined(parts.iter().rev().cloned()), large_everywhere());
        assert_eq!(joined(parts), large_everywhere());
    }

    #[test]
    fn the_partition_from_the_start_of_any_part_on_has_exactly_the_values_that_earlier_parts_lack() {
        let values = |partition: &Partition| {
            let rows = partition.statics.as_deref().into_iter().chain(partition.rows.values());
            let of_cell = |cell: &Cell| cell.lww.iter().count() + cell.dots.as_ref().map_or(0, |dots| dots.live.len());
            rows.flat_map(|row| row.cells.values()).map(of_cell).sum::<usize>()
        };
        let (whole, mut earlier) = (large_everywhere(), Partition::default());
        for Part { start, content, .. } in in_order(whole.clone(), BYTES_MAX) {
            let from = Bound::Included(ClusteringKey(start.row.clone().unwrap_or_default().0));
            let mut rest = whole.clone().clip(&Slice { from, to: Bound::Unbounded });
            skip_before(&mut rest, &start);
            assert_eq!(values(&earlier) + values(&rest), values(&whole), "{start:?}");
            assert_eq!(joined([earlier.clone(), rest]), whole, "{start:?}");
            earlier.join(content);
        }
    }
}
