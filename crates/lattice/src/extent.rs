//! The timestamps of a state, which tables store so that reads can skip them.
//!
//! A read may skip an older table only if the table's highest timestamp, of values *and* floors, is below the timestamp
//! that was found, and the column has no dots (`docs/mechanism/cell.md`).

use crate::{Cell, Join, Partition, Row};
use kula_types::{Key, Timestamp};

/// The extent of a table is the join of the extents of its contents.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default)]
pub struct Extent {
    /// The lowest timestamp of all values, markers, floors and live siblings; None if there are none.
    pub lowest: Option<Timestamp>,
    pub highest: Option<Timestamp>,
    /// The latest expiry; None if nothing expires.
    pub expiry: Option<Timestamp>,
    /// Whether there is a floor or a value that never expires.
    pub lasting: bool,
    /// Whether there are dots, live or only seen. Such a table is never skipped because of its timestamps.
    pub dots: bool,
}

impl Extent {
    fn floor(&mut self, floor: Option<Key>) {
        if let Some(floor) = floor {
            self.value(floor.ts(), None);
        }
    }

    fn value(&mut self, ts: Timestamp, exp: Option<Timestamp>) {
        self.join(Extent { lowest: Some(ts), highest: Some(ts), expiry: exp, lasting: exp.is_none(), dots: false });
    }

    fn cell(&mut self, cell: &Cell) {
        self.floor(cell.floor);
        if let Some(lww) = &cell.lww {
            self.value(lww.key.ts(), lww.exp);
        }
        if let Some(dots) = &cell.dots {
            self.dots |= !dots.is_empty();
            for live in dots.live.values() {
                self.value(live.hlc, live.exp);
            }
        }
    }

    fn row(&mut self, row: &Row) {
        self.floor(row.floor);
        if let Some(marker) = &row.marker {
            self.value(marker.key.ts(), marker.exp);
        }
        for floor in row.collections.values() {
            self.floor(Some(*floor));
        }
        for cell in row.cells.values() {
            self.cell(cell);
        }
    }
}

impl Join for Extent {
    fn join(&mut self, other: Self) {
        self.lowest = match (self.lowest, other.lowest) {
            (Some(mine), Some(theirs)) => Some(mine.min(theirs)),
            (mine, theirs) => mine.or(theirs),
        };
        self.highest = self.highest.max(other.highest);
        self.expiry = self.expiry.max(other.expiry);
        self.lasting |= other.lasting;
        self.dots |= other.dots;
    }
}

impl Cell {
    pub fn extent(&self) -> Extent {
        let mut extent = Extent::default();
        extent.cell(self);
        extent
    }
}

impl Row {
    pub fn extent(&self) -> Extent {
        let mut extent = Extent::default();
        extent.row(self);
        extent
    }
}

impl Partition {
    pub fn extent(&self) -> Extent {
        let mut extent = Extent::default();
        extent.floor(self.floor);
        if let Some(statics) = &self.statics {
            extent.row(statics);
        }
        for (_, floor) in self.ranges.iter() {
            extent.floor(floor);
        }
        for (_, row) in self.rows.unless_encoded() {
            extent.row(row);
        }
        if let Some(rows) = self.rows.encoded() {
            // The parts of a row mostly have the same timestamp and expiry.
            let mut last = None;
            rows.for_each_time(|ts, exp| {
                if last.replace((ts, exp)) != Some((ts, exp)) {
                    extent.value(ts, exp);
                }
            });
        }
        extent
    }

    /// The highest timestamp of all values, markers, floors and live siblings; None if there are none.
    pub fn highest_timestamp(&self) -> Option<Timestamp> {
        self.only_timestamp().or_else(|| self.extent().highest)
    }

    /// The timestamp of all parts, if that is known without a look at each row.
    pub(crate) fn only_timestamp(&self) -> Option<Timestamp> {
        let has_only_rows = self.floor.is_none() && self.statics.is_none() && self.ranges.is_empty();
        self.rows.encoded().filter(|_| has_only_rows)?.written().map(Key::ts)
    }

    /// The number of tombstones. That of a whole collection is left out, because each assignment of one writes it.
    pub fn tombstones(&self) -> usize {
        let of_row = |row: &crate::Row| {
            usize::from(row.floor.is_some()) + row.cells.iter().filter(|(_, cell)| cell.floor.is_some()).count()
        };
        let of_decoded = || self.rows.values().map(of_row).sum();
        let of_rows = self.rows.encoded().map_or_else(of_decoded, crate::EncodedRows::tombstones);
        let of_ranges = self.ranges.iter().filter(|(_, floor)| floor.is_some()).count();
        usize::from(self.floor.is_some()) + of_ranges + self.statics.as_deref().map_or(0, of_row) + of_rows
    }

    /// Whether a cell has dots, live or only seen.
    pub fn has_dots(&self) -> bool {
        self.extent().dots
    }
}
