//! Finds out whether a new write is hidden by existing data, which an owner checks before it acknowledges the write
//! (ADR 0013).

use crate::{Cell, Partition, Row, Slice};
use kula_fault::{Mutant, planted};
use kula_types::{Key, Timestamp};
use std::ops::Bound;

impl Partition {
    /// The lowest timestamp of the values and deletes in a mutation with this delta. Data with a lower timestamp hides
    /// none of them. The floor of a causal write is left out, because it has the timestamp of the value that the write
    /// saw.
    pub fn date(&self) -> Option<Timestamp> {
        if self.rows.encoded().is_some() && self.statics.is_none() {
            return self.only_timestamp().or_else(|| self.extent().lowest);
        }
        let rows = self.rows.values().chain(self.statics.as_deref()).filter_map(date_of_row);
        let ranges = self.ranges.iter().filter_map(|(_, floor)| floor);
        rows.chain(self.floor).chain(ranges).min().map(Key::ts)
    }

    /// The rows that a mutation with this delta touches, and those between them. The slice is void if the mutation changes
    /// only static cells.
    pub fn touches(&self) -> Slice {
        if self.floor.is_some() { Slice::all() } else { self.named_rows() }
    }

    /// As `touches`, without the rows that only the partition's floor concerns.
    pub fn named_rows(&self) -> Slice {
        let first = self.rows.key_at(0).map(Bound::Included);
        let last = self.rows.last_key().map(Bound::Included);
        let rows = first.zip(last).map(|(from, to)| Slice { from, to });
        rows.into_iter().chain(self.ranges.span()).reduce(|one, other| one.hull(&other)).unwrap_or_else(Slice::void)
    }

    /// The latest timestamp here that hides a part of `delta`: that of a value or delete that wins over a value of
    /// `delta`, or of anything that a delete of `delta` does not cover. None if all of `delta` would take effect.
    ///
    /// A delete must be above older deletes too, because data that those hid may have been dropped here and not on
    /// other replicas. Only a delete that encloses their cell hides siblings.
    pub fn outranks(&self, delta: &Partition) -> Option<Timestamp> {
        let mut latest = None;
        if let Some(floor) = delta.floor {
            let rows = self.statics.as_deref().into_iter().chain(self.rows.values()).filter_map(newest_of_row);
            let ranges = self.ranges.iter().filter_map(|(_, floor)| floor);
            latest = above(floor, rows.chain(ranges).max().max(self.floor));
        }
        for floor in delta.ranges.iter().filter_map(|(_, floor)| floor) {
            let ranges = self.ranges.iter().filter_map(|(_, floor)| floor).max();
            let rows = self.rows.iter().filter(|(clustering, _)| delta.ranges.at(clustering).is_some());
            let newest = rows.filter_map(|(_, row)| newest_of_row(row)).max();
            latest = latest.max(above(floor, newest.max(ranges).max(self.floor)));
        }
        if let Some(row) = &delta.statics {
            latest = latest.max(row_outranks(self.statics.as_deref(), self.floor, row));
        }
        for (clustering, row) in delta.rows.iter() {
            let (held, enclosing) = (self.rows.get(clustering), self.floor_over(clustering, self.floor));
            latest = latest.max(marker_outranks(held, enclosing, row)).max(row_outranks(held, enclosing, row));
        }
        latest.map(Key::ts)
    }
}

/// `enclosing`: the highest delete over the row as a whole. Only for rows: the marker of the static row shows nothing.
fn marker_outranks(held: Option<&Row>, enclosing: Option<Key>, delta: &Row) -> Option<Key> {
    let here = held.map_or(enclosing, |held| held.floor_here(enclosing));
    let newest = here.max(held.and_then(|held| held.marker.as_ref()).map(|marker| marker.key));
    delta.marker.as_ref().and_then(|marker| above(marker.key, newest))
}

/// As `marker_outranks`, for everything else in the row.
fn row_outranks(held: Option<&Row>, enclosing: Option<Key>, delta: &Row) -> Option<Key> {
    let none = Row::default();
    let held = held.unwrap_or(&none);
    let here = held.floor_here(enclosing);
    let mut latest = None;
    if let Some(floor) = delta.floor {
        latest = latest.max(above(floor, newest_of_row(held).max(here)));
    }
    if planted(Mutant::LateRowDeleteTaken) {
        latest = None;
    }
    for (column, floor) in delta.collections.iter() {
        let elements = held.cells.iter().filter(|(id, _)| id.column == *column);
        let newest = elements.filter_map(|(_, cell)| newest_of(cell).max(cell.floor)).max();
        latest = latest.max(above(*floor, newest.max(held.floor_over(*column, here))));
    }
    for (id, cell) in delta.cells.iter() {
        latest = latest.max(cell_outranks(held.cells.get(id), held.floor_over(id.column, here), cell));
    }
    latest
}

/// `enclosing`: the highest delete over the cell, its own left out.
fn cell_outranks(held: Option<&Cell>, enclosing: Option<Key>, delta: &Cell) -> Option<Key> {
    let plain = held.and_then(|held| held.lww.as_ref()).map(|lww| lww.key);
    if let Some(dots) = &delta.dots {
        // The write's floor covers exactly the plain value that its writer saw: another one stays, as a sibling.
        return dots.live.iter().filter_map(|(dot, live)| above(live.key(*dot), enclosing)).max();
    }
    let newest = plain.max(held.and_then(|held| held.floor)).max(enclosing);
    let mine = delta.floor.into_iter().chain(delta.lww.as_ref().map(|lww| lww.key));
    mine.filter_map(|mine| above(mine, newest)).max()
}

fn above(mine: Key, held: Option<Key>) -> Option<Key> {
    held.filter(|held| *held > mine)
}

/// The newest key of a row's values and deletes.
fn newest_of_row(row: &Row) -> Option<Key> {
    let marker = row.marker.as_ref().map(|marker| marker.key);
    let cells = row.cells.values().filter_map(|cell| newest_of(cell).max(cell.floor)).max();
    cells.max(marker).max(row.floor).max(row.collections.values().copied().max())
}

/// The newest key of a cell's values.
fn newest_of(cell: &Cell) -> Option<Key> {
    let siblings = cell.dots.iter().flat_map(|dots| dots.live.iter().map(|(dot, live)| live.key(*dot)));
    siblings.max().max(cell.lww.as_ref().map(|lww| lww.key))
}

/// The lowest key of a change of a row.
fn date_of_row(row: &Row) -> Option<Key> {
    let keys_of = |cell: &Cell| [newest_of(cell), cell.floor.filter(|_| cell.dots.is_none())];
    let cells = row.cells.values().flat_map(keys_of).flatten();
    let marker = row.marker.as_ref().map(|marker| marker.key);
    cells.chain(row.floor).chain(marker).chain(row.collections.values().copied()).min()
}
