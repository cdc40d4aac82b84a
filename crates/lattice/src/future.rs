//! The purge of only those tombstones whose timestamps lie above the horizon's date (ADR 0077).
//!
//! A purge goes by epochs, so such a tombstone is left out of reads while it can still hide writes with the cluster's time.

use crate::{Lww, Partition, Row, RowPart, compact::is_stub_time};
use kula_types::{Horizon, Key, Timestamp};

fn is_future(key: Key, purged: Horizon) -> bool {
    key.is_below(purged) && key.ts() > purged.date
}

fn is_future_stub(value: &Lww, purged: Horizon) -> bool {
    is_future(value.key, purged) && has_expired(value.exp, purged)
}

fn has_expired(exp: Option<Timestamp>, purged: Horizon) -> bool {
    is_stub_time(exp, Some(purged.date))
}

impl Partition {
    /// As `purge`, for the floors and expired values with a timestamp above the horizon's date. Returns whether there was one.
    pub fn purge_future(&mut self, table_floor: Option<Key>, purged: Horizon) -> bool {
        if !self.has_future(purged) {
            return false;
        }
        self.compact(None, table_floor);
        self.floor.take_if(|floor| is_future(*floor, purged));
        self.ranges = std::mem::take(&mut self.ranges).filter(|floor| !is_future(floor, purged));
        for row in self.statics.as_deref_mut().into_iter().chain(self.rows.iter_mut().map(|(_, row)| row)) {
            row.purge_future(purged);
        }
        self.prune();
        true
    }

    fn has_future(&self, purged: Horizon) -> bool {
        let mut floors = self.floor.into_iter().chain(self.ranges.iter().filter_map(|(_, floor)| floor));
        let is_dropped =
            |part: &RowPart| is_future(part.key, purged) && part.value.is_none_or(|it| has_expired(it.exp, purged));
        floors.any(|floor| is_future(floor, purged))
            || self.rows_with_dots().any(|row| row.has_future(purged))
            || self.rows.encoded().is_some_and(|rows| rows.may_have_garbage() && rows.any_part(is_dropped))
    }
}

/// A cell with dots is left alone, because its floor goes only together with those.
impl Row {
    fn has_future(&self, purged: Horizon) -> bool {
        let cells = || self.cells.values().filter(|cell| cell.dots.is_none());
        let floors = self.floor.into_iter().chain(self.collections.values().copied());
        floors.chain(cells().filter_map(|cell| cell.floor)).any(|floor| is_future(floor, purged))
            || self.marker.iter().chain(cells().flat_map(|cell| &cell.lww)).any(|it| is_future_stub(it, purged))
    }

    fn purge_future(&mut self, purged: Horizon) {
        self.floor.take_if(|floor| is_future(*floor, purged));
        self.marker.take_if(|marker| is_future_stub(marker, purged));
        self.collections.retain(|_, floor| !is_future(*floor, purged));
        self.cells.retain(|_, cell| {
            if cell.dots.is_none() {
                cell.floor.take_if(|floor| is_future(*floor, purged));
                cell.lww.take_if(|value| is_future_stub(value, purged));
            }
            !cell.is_bottom()
        });
    }
}
