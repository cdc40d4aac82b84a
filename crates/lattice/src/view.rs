//! The visible part of a partition at the time `now`. The coordinator sends `now`; replicas never use their own clock.
//!
//! ```text
//! f  = the highest floor of the cell and of every enclosing level        fs = the same without the cell's own
//! L shown iff key > f, full, exp > now
//! sibling shown iff (hlc, dot) > fs, full, exp > now; one per op-id, the highest dot
//! row exists iff its marker or any regular cell is shown
//! ```
//!
//! The coordinator decides how a register value beside siblings is presented and how many siblings an answer shows.

use crate::{Body, Cell, CellId, Context, Dots, Lww, OpId, Partition, Row, limits::GROUP_BY_SCAN_MAX};
use kula_fault::{Mutant, planted};
use kula_types::{ClusteringKey, Dot, Key, Map, Timestamp};

/// The existing rows, in clustering order.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct PartitionView {
    pub statics: RowView,
    pub rows: Vec<(ClusteringKey, RowView)>,
}

/// Cells with a visible value, or with dots that a context should cover.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct RowView {
    /// The marker, if it is visible.
    pub marker: Option<Lww>,
    pub cells: Vec<(CellId, CellView)>,
}

#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct CellView {
    /// The register's value, if it is visible.
    pub lww: Option<Lww>,
    /// One per op-id, in dot order.
    pub siblings: Vec<SiblingView>,
    /// The dots of the siblings and of their twins, with `prev`, in dot order.
    pub covers: Vec<(Dot, u64)>,
    /// The dots of expired siblings above the floors, with `prev`, in dot order. They are not visible, but a context
    /// should cover them.
    pub stubs: Vec<(Dot, u64)>,
    /// Intervals of all other dots, which were replaced or deleted, each by its last dot.
    pub dead: Vec<(Dot, u64)>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SiblingView {
    pub dot: Dot,
    pub prev: u64,
    pub hlc: Timestamp,
    pub exp: Option<Timestamp>,
    /// The body. It is missing if an outline was viewed that lacks it.
    pub body: Body,
    /// Lower dots with the same op-id, with `prev`: the same operation, retried through another coordinator.
    pub twins: Vec<(Dot, u64)>,
}

impl Partition {
    /// The visible part at the time `now`. `table_floor` is the floor of a truncate.
    pub fn view(&self, now: Timestamp, table_floor: Option<Key>) -> PartitionView {
        let over_all = self.floor_over_all(table_floor);
        let statics = self.statics.as_ref().map(|row| row.view(now, over_all)).unwrap_or_default();
        let rows = self.rows.iter().filter_map(|(clustering, row)| {
            let view = row.view(now, self.floor_over(clustering, over_all));
            view.exists().then(|| (clustering.clone(), view))
        });
        PartitionView { statics, rows: rows.collect() }
    }

    /// Only the rows that exist at the time `now`, and the static row if it shows a value, without anything that a floor
    /// hides. The floors over several rows have done their work and are left out too.
    #[must_use]
    pub fn visible(self, now: Timestamp) -> Partition {
        let Partition { floor: _, statics, ranges: _, mut rows } = self.normal(None);
        if rows.encoded().is_none_or(|rows| rows.first_end().is_some_and(|end| end <= now)) {
            rows.retain(|_, row| row.exists(now));
        }
        // The marker of the static row says nothing to a reader.
        let statics = statics.map(|row| Box::new(Row { marker: None, ..*row })).filter(|row| row.exists(now));
        Partition { statics, rows, ..Partition::default() }
    }

    /// The view of one cell. A row that does not exist may still have stubs.
    pub fn view_cell(
        &self,
        clustering: &ClusteringKey,
        id: &CellId,
        now: Timestamp,
        table_floor: Option<Key>,
    ) -> CellView {
        let Some(row) = self.rows.get(clustering) else { return CellView::default() };
        let Some(cell) = row.cells.get(id) else { return CellView::default() };
        let here = row.floor_here(self.floor_over(clustering, self.floor_over_all(table_floor)));
        cell.view(now, row.floor_over(id.column, here))
    }
}

impl Row {
    /// Whether a row in normal form, in which no floor hides anything, exists at the time `now`.
    pub(crate) fn exists(&self, now: Timestamp) -> bool {
        if planted(Mutant::ExpiredRowExists) && self.marker.is_some() {
            return true;
        }
        let is_shown = |lww: &Lww| lww.body.shown_at(lww.exp, now);
        let mut cells = self.cells.values();
        self.marker.as_ref().is_some_and(is_shown)
            || cells.any(|cell| {
                let siblings = cell.dots.iter().flat_map(|dots| dots.live.values());
                cell.lww.as_ref().is_some_and(is_shown)
                    || siblings.into_iter().any(|live| live.body.shown_at(live.exp, now))
            })
    }

    /// `enclosing` is the highest floor of range, partition and table over this row.
    pub fn view(&self, now: Timestamp, enclosing: Option<Key>) -> RowView {
        let here = self.floor_here(enclosing);
        let marker = self.marker.as_ref().filter(|marker| marker.shown(now, here)).cloned();
        let cells = self.cells.iter().filter_map(|(id, cell)| {
            let view = cell.view(now, self.floor_over(id.column, here));
            (view.is_shown() || !view.stubs.is_empty()).then(|| (id.clone(), view))
        });
        RowView { marker, cells: cells.collect() }
    }
}

impl Lww {
    pub(crate) fn shown(&self, now: Timestamp, floor: Option<Key>) -> bool {
        Some(self.key) > floor && self.body.shown_at(self.exp, now)
    }
}

impl Cell {
    /// `enclosing` is the highest floor of collection, row, range, partition and table over this cell.
    pub fn view(&self, now: Timestamp, enclosing: Option<Key>) -> CellView {
        let floor = self.floor.max(enclosing);
        let mut view = self.dots.as_ref().map(|dots| dots.view(now, enclosing)).unwrap_or_default();
        view.lww = self.lww.as_ref().filter(|lww| lww.shown(now, floor)).cloned();
        view
    }
}

impl Dots {
    fn view(&self, now: Timestamp, enclosing: Option<Key>) -> CellView {
        let mut view = CellView::default();
        let mut operations = Operations::default();
        // In descending order the first dot of an op-id is the sibling, and later ones are its twins.
        for (dot, live) in self.live.iter().rev() {
            let above_floors = Some(live.key(*dot)) > enclosing;
            match live.body.shown_at(live.exp, now) {
                _ if !above_floors => {}
                true => {
                    view.covers.push((*dot, live.prev));
                    match operations.sibling_of(live.op_id, view.siblings.len()) {
                        Some(at) => view.siblings[at].twins.push((*dot, live.prev)),
                        None => view.siblings.push(SiblingView {
                            dot: *dot,
                            prev: live.prev,
                            hlc: live.hlc,
                            exp: live.exp,
                            body: live.body.clone(),
                            twins: Vec::new(),
                        }),
                    }
                }
                false => view.stubs.push((*dot, live.prev)),
            }
        }
        view.siblings.reverse();
        view.covers.reverse();
        view.stubs.reverse();
        view.dead = self.seen.without(view.covers.iter().chain(&view.stubs).copied()).dots().collect();
        view
    }
}

/// Finds the sibling of an op-id. Searches a list while it is short, and a map otherwise.
#[derive(Default)]
struct Operations {
    few: Vec<(OpId, usize)>,
    many: Map<OpId, usize>,
}

impl Operations {
    /// The index of the sibling with this op-id. If there is none, registers `next` for it and returns None.
    fn sibling_of(&mut self, op_id: Option<OpId>, next: usize) -> Option<usize> {
        let op_id = op_id?;
        if let Some((_, at)) = self.few.iter().find(|(known, _)| *known == op_id) {
            return Some(*at);
        }
        if self.few.len() < GROUP_BY_SCAN_MAX {
            self.few.push((op_id, next));
            return None;
        }
        match self.many.get(&op_id) {
            Some(at) => Some(*at),
            None => {
                self.many.insert(op_id, next);
                None
            }
        }
    }
}

impl RowView {
    /// Whether a regular row with this view exists.
    pub fn exists(&self) -> bool {
        self.marker.is_some() || self.cells.iter().any(|(_, cell)| cell.is_shown())
    }

    pub fn cell(&self, id: &CellId) -> Option<&CellView> {
        let at = self.cells.binary_search_by(|(mine, _)| mine.cmp(id)).ok()?;
        self.cells.get(at).map(|(_, cell)| cell)
    }
}

impl CellView {
    /// Whether a value or a sibling is visible.
    pub fn is_shown(&self) -> bool {
        self.lww.is_some() || !self.siblings.is_empty()
    }

    /// The context of an answer with the first `shown` siblings: their dots and those of their twins, then the stubs and
    /// the dead dots, and the key of a visible register value. The least important are last, because a token that is too
    /// long is cut at its end.
    ///
    /// With the dead dots a context names the whole past of what it shows. A write that follows brings it along, so a
    /// replica that has the write never shows what it replaced indirectly, even if the writes between are missing there.
    pub fn context(&self, shown: usize) -> Context {
        let mut dots = Vec::with_capacity(self.covers.len() + self.stubs.len() + self.dead.len());
        for sibling in self.siblings.iter().take(shown) {
            dots.push((sibling.dot, sibling.prev));
            dots.extend_from_slice(&sibling.twins);
        }
        dots.extend_from_slice(&self.stubs);
        dots.extend_from_slice(&self.dead);
        Context { dots, lww: self.lww.as_ref().map(|lww| lww.key) }
    }
}
