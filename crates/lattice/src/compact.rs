//! Compaction of states, and the normal form from which digests are computed (`docs/mechanism/cell.md`).
//!
//! Compaction drops registers and siblings at or below the floor that covers them (the siblings' dots stay in `seen`),
//! floors at or below an enclosing floor, and the bodies of values that expired ten minutes ago on the slowest replica
//! clock. This is safe because floors only rise, so the same parts would be dropped after any later join. **Compaction
//! never creates a floor.** Other floors, stubs and dead dots may be dropped only under a seal (`seal.rs`).

use crate::{Body, Cell, Lww, Partition, RangeFloors, Row, limits::STUB_AFTER};
use kula_fault::{Mutant, planted};
use kula_types::{Key, Timestamp};

impl Partition {
    /// Drops what may be dropped at any time.
    ///
    /// `lowest_clock` is the lowest replica clock in gossip, or the node's own if it has no peers; None keeps all
    /// bodies. `table_floor` must be durable. The floors in `self` must be durable too, in this output or in another
    /// live table.
    pub fn compact(&mut self, lowest_clock: Option<Timestamp>, table_floor: Option<Key>) {
        self.floor = self.floor.filter(|floor| Some(*floor) > table_floor);
        let over_all = self.floor_over_all(table_floor);
        self.ranges = std::mem::take(&mut self.ranges).above(over_all);
        if planted(Mutant::RangeHidesPartition) && self.ranges.iter().any(|(_, floor)| floor >= self.floor) {
            self.floor = None;
        }
        if let Some(statics) = &mut self.statics {
            statics.compact(lowest_clock, over_all);
        }
        self.statics = self.statics.take().filter(|statics| !statics.is_bottom());
        if planted(Mutant::ExpiryIntoFloor) {
            self.rows.retain(|_, _| true);
        }
        if self.unhidden_rows(over_all).is_some_and(|rows| !is_stub_time(rows.first_end(), lowest_clock)) {
            return;
        }
        let ranges: &RangeFloors = &self.ranges;
        self.rows.retain(|clustering, row| {
            row.compact(lowest_clock, over_all.max(ranges.at(clustering)));
            !row.is_bottom()
        });
    }

    /// The normal form. States that differ only in parts that may be dropped at any time have the same one.
    #[must_use]
    pub fn normal(mut self, table_floor: Option<Key>) -> Partition {
        self.compact(None, table_floor);
        if planted(Mutant::EarlyPurgeInNormal) {
            self.floor = None;
        }
        self
    }
}

impl Row {
    /// `enclosing` is the highest floor of range, partition and table over this row.
    pub fn compact(&mut self, lowest_clock: Option<Timestamp>, enclosing: Option<Key>) {
        self.floor = self.floor.filter(|floor| Some(*floor) > enclosing);
        let here = self.floor_here(enclosing);
        self.marker = self.marker.take().filter(|marker| Some(marker.key) > here);
        if let Some(marker) = &mut self.marker {
            marker.stub(lowest_clock);
        }
        self.collections.retain(|_, floor| Some(*floor) > here);
        let collections = &self.collections;
        self.cells.retain(|id, cell| {
            cell.compact(lowest_clock, here.max(collections.get(&id.column).copied()));
            !cell.is_bottom()
        });
    }
}

impl Cell {
    /// `enclosing` is the highest floor of collection, row, range, partition and table over this cell.
    pub fn compact(&mut self, lowest_clock: Option<Timestamp>, enclosing: Option<Key>) {
        self.floor = self.floor.filter(|floor| Some(*floor) > enclosing);
        let floor = self.floor.max(enclosing);
        if planted(Mutant::FloorWithoutMid) {
            self.lww.take_if(|lww| floor.is_some_and(|floor| lww.key.ts() <= floor.ts()));
        }
        self.lww.take_if(|lww| Some(lww.key) <= floor);
        if planted(Mutant::ExpiryIntoFloor)
            && let Some(ended) = self.lww.take_if(|lww| lww.exp.is_some())
        {
            self.floor = Some(ended.key);
        }
        if let Some(lww) = &mut self.lww {
            lww.stub(lowest_clock);
        }
        if let Some(dots) = &mut self.dots {
            dots.live.retain(|dot, live| {
                if is_stub_time(live.exp, lowest_clock) {
                    live.body = Body::STUB;
                }
                Some(live.key(*dot)) > enclosing
            });
        }
        self.dots = self.dots.take().filter(|dots| !dots.is_empty());
    }
}

impl Lww {
    fn stub(&mut self, lowest_clock: Option<Timestamp>) {
        if is_stub_time(self.exp, lowest_clock) {
            self.body = Body::STUB;
        }
    }
}

/// Whether the value expired ten minutes before `lowest_clock`. If the sum overflows, it never expires.
pub(crate) fn is_stub_time(exp: Option<Timestamp>, lowest_clock: Option<Timestamp>) -> bool {
    match (exp, lowest_clock) {
        (Some(exp), Some(lowest)) => {
            let after = i128::from(exp.micros()) + i128::try_from(STUB_AFTER.as_micros()).unwrap_or(i128::MAX / 2);
            after <= i128::from(lowest.micros())
        }
        (None, _) | (_, None) => false,
    }
}
