//! Narrows large rows to the columns that a read needs (`docs/mechanism/read.md`).
//!
//! A narrowed row keeps its floor and its marker, and gets a *trace* in place of its other columns. The join works cell by
//! cell, so narrowed rows join to the narrowed join. The trace tells the coordinator that the row is no complete state:
//! a repair from it could split a write, and the row may exist although nothing of it is shown. A trace is never stored.

use crate::{
    Cell, CellId, Columns, Context, EncodedRows, NewSibling, Partition, Row, SortedMap,
    codec::{CellRef, RowCursor},
};
use bytes::Bytes;
use kula_fault::{Mutant, planted};
use kula_types::{Actor, ClusteringKey, ColumnId, Dot, Timestamp};
use smallvec::SmallVec;

/// The cell of the trace. Ids of real columns are hashes of 64 bits.
const TRACE: CellId = CellId::simple(ColumnId(u64::from_be_bytes(*b"narrowed")));

/// The trace is a sibling with the highest timestamp: no purge drops it, and a row with siblings never stays encoded, so
/// encoded rows need no search for it.
fn trace() -> Cell {
    let Ok(dot) = Dot::new(Actor(1), 0, 1) else { unreachable!("the first dot of an actor is valid") };
    let sibling = NewSibling { hlc: Timestamp::MAX, op_id: None, exp: None, body: Bytes::new() };
    Cell::causal_put(&Context::default(), dot, 0, sibling)
}

impl Row {
    fn is_narrowed(&self) -> bool {
        self.cells.contains(&TRACE)
    }

    /// The bytes of paths and values that `Columns::whole_bytes_max` is compared with.
    pub fn whole_bytes(&self) -> usize {
        self.cells.iter().map(|(id, cell)| id.path.len() + cell.lww.as_ref().map_or(0, |lww| lww.body.len())).sum()
    }

    /// Adds the trace to a row that was copied without some columns.
    pub fn mark_narrowed(&mut self) {
        self.cells.insert(TRACE, trace());
    }

    /// Replaces the other columns by a trace, if the row is large or a part of it was narrowed before.
    pub fn narrow(&mut self, columns: &Columns) {
        let may_have_many = self.cells.len() > columns.named().other_cells_max;
        let other_cells = || self.cells.iter().filter(|(id, cell)| !columns.needs(id, cell)).count();
        if self.is_narrowed() || columns.narrows(self.whole_bytes(), if may_have_many { other_cells() } else { 0 }) {
            self.leave_out(columns);
        }
    }

    fn leave_out(&mut self, columns: &Columns) {
        let is_named = |id: &CellId| *id == TRACE || columns.names(id.column, &id.path);
        if self.cells.keys().all(is_named) && self.collections.keys().all(|column| columns.contains(*column)) {
            return;
        }
        let (count, cells) = (self.cells.len(), std::mem::take(&mut self.cells).into_iter());
        // A new map, because the old one keeps its capacity, which counts towards the size of a page.
        let needed = cells.filter(|(id, cell)| *id != TRACE && columns.needs(id, cell)).collect();
        *self = self.narrowed_to(needed, count, columns);
    }

    /// The narrowed form of a row with this head, of which `cells` are those that the read needs. The row has `count` cells.
    #[must_use]
    pub fn narrowed_to(&self, mut cells: SortedMap<CellId, Cell>, count: usize, columns: &Columns) -> Row {
        if columns.named().since.is_some() {
            // An older tombstone under a recent value may lie in an SSTable that has left the cell out.
            for (_, cell) in cells.iter_mut().filter(|(id, _)| !columns.names(id.column, &id.path)) {
                cell.floor.take_if(|floor| !columns.is_recent(Some(floor.ts())));
            }
        }
        let collections = self.collections.iter().filter(|(column, floor)| columns.needs_floor(**column, **floor));
        let collections: SortedMap<_, _> = collections.map(|(column, floor)| (*column, *floor)).collect();
        let lacks_some = cells.len() + collections.len() < count + self.collections.len();
        let mut row = Row { floor: self.floor, marker: self.marker.clone(), collections, cells };
        if lacks_some {
            row.mark_narrowed();
        }
        row
    }
}

impl EncodedRows {
    /// The narrowed rows; None if all stay whole, and so encoded.
    fn narrowed(&self, columns: &Columns) -> Option<SortedMap<ClusteringKey, Row>> {
        let page_bytes_max = columns.page_bytes_never_narrowed();
        if self.page_bytes() <= page_bytes_max {
            return None;
        }
        let keep = |part: &[u8]| self.bytes().slice_ref(part);
        let large = self.sizes().zip(self.rows()).enumerate().filter(|(_, ((_, bytes), _))| *bytes > page_bytes_max);
        let narrowed = large.filter_map(|(at, (_, (_, row)))| Some((at, narrowed_row(row, columns, keep)?)));
        let mut narrowed = narrowed.peekable();
        narrowed.peek()?;
        let rows = self.rows().enumerate().map(|(at, (key, _))| match narrowed.next_if(|(next, _)| *next == at) {
            Some((_, row)) => (ClusteringKey(keep(key)), row),
            None => self.decode_at(at),
        });
        SortedMap::from_sorted(rows.collect())
    }
}

/// As `Row::narrow`, for a plain row. None if it stays whole. `keep` gets the paths and values of the needed cells, and the
/// others are never decoded.
pub(crate) fn narrowed_row(row: &[u8], columns: &Columns, keep: impl Fn(&[u8]) -> Bytes) -> Option<Row> {
    let mut cursor = RowCursor::open(row)?;
    let (mut needed, count, mut whole_bytes) = (SmallVec::<[CellRef<'_>; 8]>::new(), cursor.cells_left(), 0);
    let (mut ranges, is_by_name) = (&columns.named().ranges[..], columns.named().since.is_none());
    while let Some(cell) = cursor.next() {
        whole_bytes += cell.whole_bytes();
        while ranges.first().is_some_and(|range| range.is_before(cell.column, cell.path)) {
            ranges = &ranges[1..];
        }
        match ranges.first() {
            None if is_by_name && columns.narrows(whole_bytes, count - needed.len()) => break,
            next if is_by_name && next.is_none_or(|next| next.first.column != cell.column) => {
                whole_bytes += cursor.skip_column()?;
            }
            _ if columns.needs_encoded(&cell) => needed.push(cell),
            _ => {}
        }
    }
    columns.narrows(whole_bytes, count - needed.len()).then_some(())?;
    if is_by_name && needed.len() == count && cursor.collections().all(|(column, _)| columns.contains(column)) {
        return None;
    }
    // The room is for the trace.
    let mut cells = Vec::with_capacity(needed.len() + 1);
    cells.extend(needed.iter().map(|cell| cell.decode(&keep)));
    Some(cursor.head(&keep).narrowed_to(SortedMap::from_sorted(cells)?, count, columns))
}

impl Partition {
    /// Narrows the rows and the static row.
    pub fn narrow(&mut self, columns: &Columns) {
        self.statics.iter_mut().for_each(|row| row.narrow(columns));
        match self.rows.encoded().map(|rows| rows.narrowed(columns)) {
            Some(Some(rows)) => self.rows = rows,
            Some(None) => {}
            None => self.rows.iter_mut().for_each(|(_, row)| row.narrow(columns)),
        }
    }

    /// Narrows each row that is narrowed in `other`, even if it is small or missing here. The two then differ only in
    /// what the read needs.
    pub fn narrow_like(&mut self, other: &Partition, columns: &Columns) {
        let narrow = |row: &mut Row| {
            row.leave_out(columns);
            row.mark_narrowed();
        };
        if other.statics.as_ref().is_some_and(|row| row.is_narrowed()) {
            narrow(self.statics.get_or_insert_default());
        }
        for (clustering, _) in other.rows.unless_encoded().iter().filter(|(_, row)| row.is_narrowed()) {
            narrow(self.rows.get_or_default(clustering.clone()));
        }
    }

    /// The partition without traces, for a reader that does not ask which rows exist.
    #[must_use]
    pub fn untraced(mut self) -> Partition {
        if self.is_narrowed() {
            let rows = self.statics.as_deref_mut().into_iter().chain(self.rows.iter_mut().map(|(_, row)| row));
            rows.for_each(|row| drop(row.cells.remove(&TRACE)));
            self.prune();
        }
        self
    }

    /// Whether some row lacks columns that its replica has.
    pub fn is_narrowed(&self) -> bool {
        self.rows_with_dots().any(Row::is_narrowed)
    }

    /// The partition without traces. None if only the columns that were left out can tell whether a row exists at the time
    /// `now`. The static row must be known to exist only if it is wanted, and no other row does.
    pub fn without_traces(self, now: Timestamp, has_statics: bool) -> Option<Partition> {
        let mut normal = self.normal(None);
        let mut has_rows = false;
        for (_, row) in normal.rows.iter_mut() {
            let (is_narrowed, exists) = (row.cells.remove(&TRACE).is_some(), row.exists(now));
            if planted(Mutant::NarrowedRowVanishes) && !exists {
                continue;
            }
            (exists || !is_narrowed).then_some(())?;
            has_rows |= exists;
        }
        if let Some(statics) = &mut normal.statics
            && statics.cells.remove(&TRACE).is_some()
        {
            statics.marker = None;
            (has_rows || !has_statics || statics.exists(now)).then_some(())?;
        }
        Some(normal.pruned())
    }
}
