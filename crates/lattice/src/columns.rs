//! Narrows large rows to the columns that a read needs (`docs/mechanism/read.md`).
//!
//! A narrowed row keeps its floor and its marker, and gets a *trace* in place of its other columns. The join works column by
//! column, so narrowed rows join to the narrowed join. The trace tells the coordinator that the row is no complete state:
//! it must not repair from it, and the row may exist although nothing of it is shown. A trace is never stored.

use crate::{Cell, CellId, Context, NewSibling, Partition, Row, limits::ENCODED_ROW_BYTES_MAX};
use bytes::Bytes;
use kula_fault::{Mutant, planted};
use kula_types::{Actor, ColumnId, Dot, Timestamp};
use std::sync::Arc;

/// The cell of the trace. Ids of real columns are hashes of 64 bits.
const TRACE: CellId = CellId::simple(ColumnId(u64::from_be_bytes(*b"narrowed")));

/// The columns that a read needs. Clones are cheap.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Columns(Arc<(Vec<ColumnId>, usize)>);

impl Columns {
    /// Rows that are small enough to stay encoded travel whole, because that is cheaper than to take them apart.
    pub fn new(ids: Vec<ColumnId>) -> Columns {
        Columns::above(ids, ENCODED_ROW_BYTES_MAX)
    }

    /// The columns of a read that narrows rows whose paths and values exceed `whole_bytes_max`.
    pub fn above(mut ids: Vec<ColumnId>, whole_bytes_max: usize) -> Columns {
        ids.sort_unstable();
        ids.dedup();
        Columns(Arc::new((ids, whole_bytes_max)))
    }

    /// The ids, ascending.
    pub fn ids(&self) -> &[ColumnId] {
        &self.0.0
    }

    pub fn whole_bytes_max(&self) -> usize {
        self.0.1
    }

    pub fn contains(&self, column: ColumnId) -> bool {
        self.ids().binary_search(&column).is_ok()
    }
}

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
    #[doc(hidden)]
    pub fn whole_bytes(&self) -> usize {
        self.cells.iter().map(|(id, cell)| id.path.len() + cell.lww.as_ref().map_or(0, |lww| lww.body.len())).sum()
    }

    /// Adds the trace to a row that was copied without some columns.
    #[doc(hidden)]
    pub fn mark_narrowed(&mut self) {
        self.cells.insert(TRACE, trace());
    }

    /// Replaces the other columns by a trace, if the row is large or a part of it was narrowed before.
    pub fn narrow(&mut self, columns: &Columns) {
        if !self.is_narrowed() && self.whole_bytes() <= columns.whole_bytes_max() {
            return;
        }
        let before = self.cells.len() + self.collections.len();
        // New maps, because the old ones keep their capacity, which counts towards the size of a page.
        self.cells =
            std::mem::take(&mut self.cells).into_iter().filter(|(id, _)| columns.contains(id.column)).collect();
        self.collections.retain(|column, _| columns.contains(*column));
        if self.cells.len() + self.collections.len() < before {
            self.mark_narrowed();
        }
    }
}

impl Partition {
    /// Narrows the rows and the static row.
    pub fn narrow(&mut self, columns: &Columns) {
        self.statics.iter_mut().for_each(|row| row.narrow(columns));
        if self.rows.encoded().is_none() || columns.whole_bytes_max() < ENCODED_ROW_BYTES_MAX {
            self.rows.iter_mut().for_each(|(_, row)| row.narrow(columns));
        }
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
