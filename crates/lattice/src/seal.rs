//! The test for data below a horizon, and the purge of tombstones under a seal (`docs/mechanism/seal.md`).
//!
//! Dots carry no date and do not say which write replaced them. So the history of a cell is judged as a whole: it is
//! below the horizon once all its dots are. Until then a write that has not reached all owners may have replaced any of them.

use crate::{
    Body, Cell, Context, Dots, Lww, Partition, Row, RowPart, Seen, compact::is_stub_time, entry::EntryCell,
    tally::is_retry,
};
use kula_types::{Dot, Horizon, Key, Timestamp};

fn is_below(key: Key, horizon: Horizon) -> bool {
    key.is_below(horizon)
}

/// Whether no reader is shown the value any more, even with a clock that lags.
fn has_expired(exp: Option<Timestamp>, horizon: Horizon) -> bool {
    is_stub_time(exp, Some(horizon.date))
}

impl Partition {
    /// Whether some part could be hidden by a tombstone below `horizon`, or is one.
    pub fn reaches_below(&self, horizon: Horizon) -> bool {
        let mut floors = self.floor.into_iter().chain(self.ranges.iter().filter_map(|(_, floor)| floor));
        floors.any(|floor| is_below(floor, horizon))
            || self.rows_with_dots().any(|row| row.reaches_below(horizon))
            || self.rows.encoded().is_some_and(|rows| match rows.written() {
                Some(key) => is_below(key, horizon),
                None => rows.any_part(|part| is_below(part.key, horizon)),
            })
    }

    /// Whether some later seal may purge a part: a floor, a value with a lifetime, or a dead dot.
    pub fn may_be_purged(&self) -> bool {
        let is_garbage = |part: &RowPart| part.value.is_none_or(|value| value.exp.is_some());
        self.floor.is_some()
            || self.ranges.iter().any(|(_, floor)| floor.is_some())
            || self.rows_with_dots().any(Row::may_be_purged)
            || self.rows.encoded().is_some_and(|rows| rows.may_have_garbage() && rows.any_part(is_garbage))
    }

    /// Drops the floors, expired values and dead dots below `sealed`, with all that they hide.
    ///
    /// `self` must be the join of everything that this node holds of these rows from before the seal: a value that is left
    /// elsewhere would show again.
    pub fn purge(&mut self, table_floor: Option<Key>, sealed: Horizon) {
        self.compact(None, table_floor);
        self.floor.take_if(|floor| is_below(*floor, sealed));
        self.ranges = std::mem::take(&mut self.ranges).filter(|floor| !is_below(floor, sealed));
        self.statics.iter_mut().for_each(|row| row.purge(sealed));
        let is_purged = |part: &RowPart| {
            is_below(part.key, sealed) && part.value.is_none_or(|value| has_expired(value.exp, sealed))
        };
        if self.rows.encoded().is_none_or(|rows| rows.may_have_garbage() && rows.any_part(is_purged)) {
            self.rows.iter_mut().for_each(|(_, row)| row.purge(sealed));
        }
        self.prune();
    }

    /// Removes the values below `sealed`, as if they had never been received. A join of the rest with the state of a
    /// whole owner brings back nothing whose tombstone that owner has purged.
    pub fn forget_below(&mut self, sealed: Horizon) {
        for row in self.statics.as_deref_mut().into_iter().chain(self.rows.iter_mut().map(|(_, row)| row)) {
            row.marker.take_if(|marker| is_below(marker.key, sealed));
            for (_, cell) in row.cells.iter_mut() {
                cell.lww.take_if(|lww| is_below(lww.key, sealed));
                cell.dots.iter_mut().for_each(|dots| dots.forget(|dot, _| dot.epoch() < sealed.epoch));
                cell.dots.take_if(|dots| dots.is_empty());
            }
        }
        self.prune();
    }

    /// The lowest timestamp of a marker or a last-writer-wins value.
    pub fn lowest_value_timestamp(&self) -> Option<Timestamp> {
        let values = self
            .rows_with_dots()
            .flat_map(|row| row.marker.iter().chain(row.cells.values().flat_map(|cell| &cell.lww)));
        let mut lowest = values.map(|value| value.key.ts()).min();
        if let Some(rows) = self.rows.encoded() {
            rows.for_each_part(|part| lowest = lowest.into_iter().chain(part.value.map(|_| part.key.ts())).min());
        }
        lowest
    }

    /// Removes all that is below `sealed`, tombstones too. Every write that a replica takes after that seal keeps all its parts.
    /// A cell with later dots stays whole, because such a write names old dots.
    pub fn keep_unsealed(&mut self, sealed: Horizon) {
        self.remove_old(|key| is_below(key, sealed), |cell| cell.keep_unsealed(sealed));
    }

    /// Removes all that has a timestamp before `since`, and all dead dots, which have none.
    pub fn keep_since(&mut self, since: Timestamp) {
        self.remove_old(|key| key.ts() < since, |cell| cell.keep_since(since));
    }

    /// `reduce` must treat a cell without dots as `is_old` says.
    fn remove_old(&mut self, is_old: impl Fn(Key) -> bool, reduce: impl Fn(&mut Cell)) {
        let reduce_row = |row: &mut Row| {
            row.floor.take_if(|floor| is_old(*floor));
            row.marker.take_if(|marker| is_old(marker.key));
            row.collections.retain(|_, floor| !is_old(*floor));
            row.cells.iter_mut().for_each(|(_, cell)| reduce(cell));
        };
        self.floor.take_if(|floor| is_old(*floor));
        self.ranges = std::mem::take(&mut self.ranges).filter(|floor| !is_old(floor));
        self.statics.iter_mut().for_each(|row| reduce_row(row));
        match self.rows.encoded() {
            Some(rows) if !rows.any_part(|part| is_old(part.key)) => {}
            Some(rows) if !rows.any_part(|part| !is_old(part.key)) => self.rows = crate::SortedMap::new(),
            Some(_) | None => self.rows.iter_mut().for_each(|(_, row)| reduce_row(row)),
        }
        self.prune();
    }

    /// The delta that deletes the values below `sealed` which `self` has and `whole` lacks.
    ///
    /// All whole owners hold the same below a seal. So such a value was deleted, and its tombstone is purged there and lost
    /// here. The delta is below the seal itself, so it is purged together with these values.
    pub fn tombstones_for_stale(&self, whole: &Partition, sealed: Horizon) -> Partition {
        let none = Row::default();
        let statics = self.statics.as_deref();
        let statics = statics.map(|row| row.tombstones_for_stale(whole.statics.as_deref().unwrap_or(&none), sealed));
        let mut delta = Partition { statics: statics.map(Box::new), ..Partition::default() };
        for (clustering, row) in self.rows.iter() {
            let tombstones = row.tombstones_for_stale(whole.rows.get(clustering).unwrap_or(&none), sealed);
            delta.rows.insert(clustering.clone(), tombstones);
        }
        delta.pruned()
    }
}

impl Context {
    /// Replaces the dots of sealed epochs by a watermark, as far as that covers no sibling which the context spares. `stored`
    /// is the cell of a whole replica, read after the seal, so every sealed dot that it lacks is dead everywhere.
    pub fn shorten(&mut self, stored: &Dots, sealed: Horizon) {
        let mut named = Seen::new();
        self.dots.iter().for_each(|(dot, prev)| named.insert(*dot, *prev));
        let spares_sibling = stored.live.keys().any(|dot| !named.contains(*dot));
        // A spared sibling may not have reached all replicas, so the values that it replaced are spared too.
        let spared = stored.seen.dots().filter(|(dot, prev)| spares_sibling && !named.covers(*dot, *prev));
        let epoch = spared.map(|(dot, _)| dot.epoch()).fold(sealed.epoch, u32::min);
        Seen::all_below(epoch).into_iter().for_each(|(dot, prev)| named.insert(dot, prev));
        self.dots = named.dots().collect();
    }

    /// The context without the versions below `sealed`. Every owner has these or what replaced them, but may have forgotten them.
    #[must_use]
    pub fn above(&self, sealed: Option<Horizon>) -> Context {
        let Some(sealed) = sealed else { return self.clone() };
        let dots = self.dots.iter().copied().filter(|(dot, _)| dot.epoch() >= sealed.epoch).collect();
        Context { dots, lww: self.lww.filter(|key| !is_below(*key, sealed)) }
    }
}

impl Row {
    fn reaches_below(&self, horizon: Horizon) -> bool {
        let marker = self.marker.as_ref().map(|marker| marker.key);
        let mut keys = self.floor.into_iter().chain(marker).chain(self.collections.values().copied());
        keys.any(|key| is_below(key, horizon)) || self.cells.values().any(|cell| cell.reaches_below(horizon))
    }

    fn may_be_purged(&self) -> bool {
        self.floor.is_some()
            || self.marker.as_ref().is_some_and(|marker| marker.exp.is_some())
            || self.collections.values().next().is_some()
            || self.cells.values().any(Cell::may_be_purged)
    }

    /// `Partition::purge` for a row that `Row::compact` has freed of all that floors hide.
    pub fn purge(&mut self, sealed: Horizon) {
        self.floor.take_if(|floor| is_below(*floor, sealed));
        self.marker.take_if(|marker| marker.is_purged(sealed));
        self.collections.retain(|_, floor| !is_below(*floor, sealed));
        self.cells.retain(|id, cell| {
            if EntryCell::of(id).is_none() || !cell.needs_dead_entries(sealed) {
                cell.purge(sealed);
            }
            !cell.is_bottom()
        });
    }

    fn tombstones_for_stale(&self, whole: &Row, sealed: Horizon) -> Row {
        let marker = stale_key(self.marker.as_ref(), whole.marker.as_ref(), sealed);
        let mut delta = Row { marker: marker.map(Lww::expired_above), ..Row::default() };
        let none = Cell::default();
        for (id, cell) in self.cells.iter() {
            delta.cells.insert(id.clone(), cell.tombstones_for_stale(whole.cells.get(id).unwrap_or(&none), sealed));
        }
        delta
    }
}

impl Cell {
    /// Whether a causal write at or above the horizon has touched the cell. Such a write sets a floor with the old date of
    /// the plain value that it replaces, and names old dots.
    fn has_later_dots(&self, horizon: Horizon) -> bool {
        self.dots.as_ref().is_some_and(|dots| dots.seen.iter().any(|run| run.epoch >= horizon.epoch))
    }

    fn keep_unsealed(&mut self, sealed: Horizon) {
        if !self.has_later_dots(sealed) {
            self.floor.take_if(|floor| is_below(*floor, sealed));
            self.lww.take_if(|lww| is_below(lww.key, sealed));
            self.dots = None;
        }
    }

    fn keep_since(&mut self, since: Timestamp) {
        self.floor.take_if(|floor| floor.ts() < since);
        self.lww.take_if(|lww| lww.key.ts() < since);
        if let Some(dots) = &mut self.dots {
            dots.live.retain(|_, live| live.hlc >= since);
            dots.seen = dots.seen_of_live();
        }
        self.dots.take_if(|dots| dots.is_empty());
    }

    fn reaches_below(&self, horizon: Horizon) -> bool {
        let has_old_value = self.lww.as_ref().is_some_and(|lww| is_below(lww.key, horizon));
        let mut siblings = self.dots.iter().flat_map(|dots| dots.live.iter());
        if has_old_value || siblings.any(|(dot, live)| dot.epoch() < horizon.epoch || live.hlc <= horizon.date) {
            return true;
        }
        let has_dots = self.dots.as_ref().is_some_and(|dots| !dots.is_empty());
        !self.has_later_dots(horizon) && (has_dots || self.floor.is_some_and(|floor| is_below(floor, horizon)))
    }

    /// Whether a retry may depend on the dead dots of this cell of entries, to know that its first try is counted: one that
    /// is stored, or one that may still come because the cell was written after the horizon's date.
    fn needs_dead_entries(&self, sealed: Horizon) -> bool {
        self.dots.iter().flat_map(|dots| dots.live.values()).any(|live| live.hlc > sealed.date || is_retry(live))
    }

    fn may_be_purged(&self) -> bool {
        let is_purgeable =
            |dots: &Dots| dots.live.values().any(|live| live.exp.is_some()) || dots.seen != dots.seen_of_live();
        self.floor.is_some()
            || self.lww.as_ref().is_some_and(|lww| lww.exp.is_some())
            || self.dots.as_deref().is_some_and(is_purgeable)
    }

    fn purge(&mut self, sealed: Horizon) {
        self.lww.take_if(|lww| lww.is_purged(sealed));
        if self.has_later_dots(sealed) {
            return;
        }
        self.floor.take_if(|floor| is_below(*floor, sealed));
        if let Some(dots) = &mut self.dots {
            dots.live.retain(|_, live| !has_expired(live.exp, sealed));
            dots.seen = dots.seen_of_live();
        }
        self.dots.take_if(|dots| dots.is_empty());
    }

    fn tombstones_for_stale(&self, whole: &Cell, sealed: Horizon) -> Cell {
        let is_kept = |dot: &Dot| whole.dots.as_ref().is_some_and(|dots| dots.live.contains(dot));
        let mut dead = Dots::default();
        for (dot, live) in self.dots.iter().flat_map(|dots| dots.live.iter()) {
            if dot.epoch() < sealed.epoch && !is_kept(dot) {
                dead.seen.insert(*dot, live.prev);
            }
        }
        let floor = stale_key(self.lww.as_ref(), whole.lww.as_ref(), sealed).map(floor_over);
        Cell { floor, dots: Some(Box::new(dead)), lww: None }
    }
}

impl Dots {
    fn seen_of_live(&self) -> Seen {
        let mut seen = Seen::new();
        self.live.iter().for_each(|(dot, live)| seen.insert(*dot, live.prev));
        seen
    }
}

impl Lww {
    fn is_purged(&self, sealed: Horizon) -> bool {
        is_below(self.key, sealed) && has_expired(self.exp, sealed)
    }

    /// An expired value that wins against the value with `key`, at the same date. A row's marker has no floor of its own, and
    /// the row's floor would hide older cells too.
    fn expired_above(key: Key) -> Lww {
        Lww { key: key.above_writes(), exp: Some(Timestamp::MIN), body: Body::STUB }
    }
}

/// The key of `own`, if it is below the seal and a join with `whole` would not replace it.
fn stale_key(own: Option<&Lww>, whole: Option<&Lww>, sealed: Horizon) -> Option<Key> {
    own.filter(|own| is_below(own.key, sealed) && whole.is_none_or(|whole| own.replaces(whole))).map(|own| own.key)
}

/// The lowest floor that hides a value with this key. No floor may lie between the keys of a tie.
fn floor_over(key: Key) -> Key {
    if key.is_of_client() { Key::delete_in(key.ts(), key.epoch()) } else { key }
}
