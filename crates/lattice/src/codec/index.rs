//! The index of a large encoded row: its cells in pieces, each of which can be decoded without those before it.
//!
//! The index is made from the row's bytes and is never stored. It lets a read skip the cells that it does not need.

use super::{Input, RowCursor, cursor::Context, parts::Keys};
use crate::{CellId, Columns, Row, SortedMap};
use bytes::Bytes;
use kula_types::Timestamp;
use std::ops::Range;

#[derive(Clone, Debug)]
pub struct RowIndex {
    /// The row without its cells.
    head: Row,
    /// Invariant: each piece has at least one cell.
    pieces: Vec<Piece>,
    /// The latest timestamp of all cells.
    highest: Option<Timestamp>,
    cells: usize,
    whole_bytes: usize,
    /// The length of the encoded row.
    pub bytes: usize,
}

#[derive(Clone, Debug)]
struct Piece {
    extent: Range<usize>,
    context: Context,
    cells: usize,
    last: CellId,
    highest: Option<Timestamp>,
}

impl RowIndex {
    /// Indexes the row at the start of `row`. A piece has more than `piece_bytes` only if it is one cell. None if the row
    /// has dots or is invalid.
    pub fn of(row: &[u8], piece_bytes: usize) -> Option<RowIndex> {
        let mut cursor = RowCursor::open(row)?;
        let head = cursor.head(Bytes::copy_from_slice);
        let mut index = RowIndex { head, pieces: Vec::new(), highest: None, cells: 0, whole_bytes: 0, bytes: 0 };
        let mut last_path: &[u8] = &[];
        loop {
            let (start, context) = (row.len() - cursor.unread(), cursor.context());
            let cell = cursor.next();
            let end = row.len() - cursor.unread();
            if cell.is_none() || index.pieces.last().is_none_or(|open| end - open.extent.start > piece_bytes) {
                index.pieces.last_mut().into_iter().for_each(|open| open.last.path = Bytes::copy_from_slice(last_path));
                let Some(cell) = cell else { break };
                let last = CellId::simple(cell.column);
                index.pieces.push(Piece { extent: start..end, context, cells: 0, last, highest: None });
            }
            let (cell, open) = cell.zip(index.pieces.last_mut())?;
            (open.extent.end, open.cells, open.last.column) = (end, open.cells + 1, cell.column);
            open.highest = open.highest.max(cell.highest());
            (last_path, index.whole_bytes) = (cell.path, index.whole_bytes + cell.whole_bytes());
        }
        index.pieces.shrink_to_fit();
        index.cells = index.pieces.iter().map(|piece| piece.cells).sum();
        index.highest = index.pieces.iter().filter_map(|piece| piece.highest).max();
        index.bytes = row.len() - cursor.rest()?.len();
        Some(index)
    }

    /// The numbers of the pieces that may have a cell that the read needs, ascending.
    pub fn needed(&self, columns: &Columns) -> Vec<usize> {
        let mut needed = Vec::new();
        for range in &columns.named().ranges {
            let first = self.pieces.partition_point(|piece| piece.last < range.first);
            let last = self.pieces.partition_point(|piece| !range.is_before(piece.last.column, &piece.last.path));
            // The first piece that ends after the range may begin in it, unless it is one cell, which may be huge.
            let has_more = self.pieces.get(last).is_some_and(|piece| piece.cells > 1);
            needed.extend(first..last + usize::from(has_more));
        }
        if columns.is_recent(self.highest) {
            needed.extend((0..self.pieces.len()).filter(|at| columns.is_recent(self.pieces[*at].highest)));
        }
        needed.sort_unstable();
        needed.dedup();
        needed
    }

    /// The position of a piece in the row's bytes.
    pub fn extent(&self, piece: usize) -> Range<usize> {
        self.pieces[piece].extent.clone()
    }

    /// The narrowed row, from the bytes of the needed pieces. None if the row stays whole, or if its cells are out of order.
    pub fn narrowed(&self, columns: &Columns, pieces: impl Iterator<Item = (usize, Bytes)>) -> Option<Row> {
        let mut cells = Vec::new();
        for (at, bytes) in pieces {
            let Piece { context, cells: count, .. } = self.pieces[at];
            let needed = RowCursor::resume(&bytes, context, count).filter(|cell| columns.needs_encoded(cell));
            cells.extend(needed.map(|cell| cell.decode(|part| bytes.slice_ref(part))));
        }
        columns.narrows(self.whole_bytes, self.cells - cells.len()).then_some(())?;
        Some(self.head.narrowed_to(SortedMap::from_sorted(cells)?, self.cells, columns))
    }

    pub fn heap_bytes(&self) -> usize {
        self.head.heap_bytes()
            + self.pieces.iter().map(|piece| size_of::<Piece>() + piece.last.path.len()).sum::<usize>()
    }

    /// The offset of the static row in an encoded partition, if it has one.
    pub fn statics_in(partition: &Bytes) -> Option<usize> {
        let mut input = Input::new(partition);
        let flags = input.byte().ok().filter(|flags| flags & super::PARTITION_STATICS != 0)?;
        if flags & super::PARTITION_FLOOR != 0 {
            Keys::default().take_floor(&mut input).ok()?;
        }
        Some(input.position())
    }
}
