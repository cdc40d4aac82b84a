//! The oracle's comparison of states from which a seal has removed tombstones (`docs/mechanism/seal.md`).
//!
//! Ledgers drop nothing. A replica's state is compared with them after the tombstones that it may have purged are put back.
//! The choice of those is written down a second time here, so a purge that takes too much shows as a loss.

use crate::{
    oracle::{KeyState, holds_the_same, normal},
    row_clients::split_by,
};
use bytes::Bytes;
use kula_lattice::{
    Body, Cell, Join, Live, Partition, RangeFloors, Row,
    entry::{Entry, EntryCell},
    limits::STUB_AFTER,
};
use kula_types::{ClusteringKey, Dot, Horizon, Key, Timestamp, span::signed_micros};
use std::{collections::BTreeSet, ops::Bound};

impl KeyState {
    /// Whether `held` has all of `part`, or tombstones that hide it, or has purged such tombstones.
    pub fn includes(&self, held: &Partition, part: &Partition) -> bool {
        normal(&joined(held, part)) == normal(held) || self.includes_under_seal(held, part)
    }

    /// As `includes`, apart from the bytes of values that expire.
    pub fn includes_unexpired(&self, held: &Partition, part: &Partition) -> bool {
        let includes = |part| holds_the_same(&joined(held, part), held) || self.includes_under_seal(held, part);
        includes(part) || includes(&self.with_bytes_of_ties(part))
    }

    /// The state with the bytes that its stubs had when they were sent. A stub wins a tie that its value has lost.
    fn with_bytes_of_ties(&self, state: &Partition) -> Partition {
        let mut state = state.clone();
        let rows = state.rows.iter_mut().map(|(at, row)| (Some(at), row));
        for (at, row) in rows.chain(state.statics.as_deref_mut().map(|row| (None, row))) {
            let sent = || self.mutations.iter().filter_map(|sent| sent.delta.row(at));
            let cells = row.cells.iter_mut().map(|(id, cell)| (Some(id), &mut cell.lww));
            for (id, value) in cells.chain([(None, &mut row.marker)]) {
                let Some(stub) = value.as_mut().filter(|it| it.key.is_of_client() && it.body == Body::STUB) else {
                    continue;
                };
                let mut written =
                    sent().filter_map(|row| id.map_or(row.marker.as_ref(), |id| row.cells.get(id)?.lww.as_ref()));
                if let Some(written) = written.find(|it| (it.key, it.exp) == (stub.key, stub.exp)) {
                    stub.body = written.body.clone();
                }
            }
        }
        state
    }

    /// Whether the machine's replica ever said that it has this delta. A retry from below the fence is not sent again, so an
    /// owner that joined since has only what a transfer left of it (`--rows --types --seed 900157`).
    pub fn was_said(&self, machine: usize, delta: &Partition) -> bool {
        let ever = self.ever.get(&machine).cloned().unwrap_or_default();
        let is_fenced = self.seal.fenced.max(self.sealed).is_some_and(|fenced| delta.reaches_below(fenced));
        joined(&ever, delta) == ever || (is_fenced && self.includes_unexpired(&ever, delta))
    }

    fn includes_under_seal(&self, held: &Partition, part: &Partition) -> bool {
        let Some(sealed) = self.sealed else { return false };
        let mut restored = joined(held, &tombstones_below(&self.announced, sealed));
        self.mutations.iter().for_each(|sent| restored.join(tombstones_below(&sent.delta, sealed)));
        // An expired sibling may have been purged before its cell was written again (`--seals --seed 4002097`).
        for (_, cell) in restored.rows.iter_mut().flat_map(|(_, row)| row.cells.iter_mut()) {
            cell.dots.iter_mut().for_each(|dots| dots.live.retain(|dot, live| !has_sibling_ended(*dot, live, sealed)));
        }
        holds_the_same(&self.purged(&joined(&restored, part)), &self.purged(&restored))
    }

    /// Notes the writes that are split at a machine which has taken this copy of a part of the partition.
    pub(crate) fn note_copy(&mut self, machine: usize, copy: &Partition) {
        let none = Partition::default();
        self.split.extend(split_by(&self.mutations, copy, self.ledgers.get(&machine).unwrap_or(&none)));
    }

    /// Whether a quorum has promised a value that is newer than a late write with this key, and that nothing hides.
    pub(crate) fn replaces_late(&self, promised: &Partition, late: Key) -> bool {
        let values = promised.rows.values().flat_map(|row| row.cells.values()).filter_map(|cell| cell.lww.as_ref());
        let expires_above = |key: Key| {
            self.mutations
                .iter()
                .any(|sent| sent.delta.extent().expiry.is_some() && sent.delta.date() >= Some(key.ts()))
        };
        values.map(|value| value.key).any(|key| key.beats(late) && Some(key) > self.sent.floor && !expires_above(key))
    }

    /// The state as a node with the highest seal reads it.
    pub fn purged(&self, partition: &Partition) -> Partition {
        let mut purged = partition.clone();
        self.sealed.into_iter().for_each(|sealed| purged.purge(None, sealed));
        purged
    }

    /// Whether a purged tombstone of the partition covers the write with this key, so that later writes need not rise above it.
    pub fn is_purged(&self, key: Key) -> bool {
        self.sealed_tombstones.floor >= Some(key)
    }

    /// The parts of a write that the purges so far have left.
    pub fn unpurged_of(&self, delta: &Partition) -> Partition {
        self.purged(&joined(delta, &self.sealed_tombstones))
    }

    /// Notes the failed writes that the seal of `round` shuts out for good, so a watermark may cover them (`--seals --seed 76`).
    pub(crate) fn note_never_stored(&mut self, owners: &[usize], round: u32) {
        let held =
            Vec::from_iter(owners.iter().filter_map(|owner| self.ledgers.get(owner)).chain([&self.acknowledged]));
        let cells = || held.iter().flat_map(|held| held.rows.values()).flat_map(|row| row.cells.values());
        let is_held = |mid: Dot| cells().filter_map(|cell| cell.dots.as_ref()).any(|dots| dots.seen.contains(mid));
        let sealed = self.mutations.iter().map(|sent| sent.mid).filter(|mid| mid.epoch() < round);
        self.never_stored = sealed.filter(|mid| self.never_stored.contains(mid) || !is_held(*mid)).collect();
    }

    /// Takes the acknowledged writes which the seal of `round` has passed.
    pub(crate) fn take_sealed_writes(&mut self, round: u32) -> Partition {
        let mut sealed = Partition::default();
        self.unsealed.extract_if(.., |(epoch, _)| *epoch < round).for_each(|(_, delta)| sealed.join(delta));
        sealed
    }

    /// Whether `held` has a value that a sealed tombstone hides.
    pub fn is_resurrected_in(&self, held: &Partition) -> bool {
        let count = |partition: &Partition, sealed| lasting_values(&normal(partition), sealed, &self.late.keys);
        self.sealed.is_some_and(|sealed| count(&joined(held, &self.sealed_tombstones), sealed) < count(held, sealed))
    }
}

fn is_below(key: Key, horizon: Horizon) -> bool {
    match key.epoch() {
        0 => key.ts() <= horizon.date,
        epoch => epoch < horizon.epoch,
    }
}

fn joined(one: &Partition, other: &Partition) -> Partition {
    let mut both = one.clone();
    both.join(other.clone());
    both
}

/// The floors, dead dots and expired values of a state that a seal at `horizon` lets go.
pub fn tombstones_below(partition: &Partition, horizon: Horizon) -> Partition {
    let mut below = partition.clone();
    below.floor.take_if(|floor| !is_below(*floor, horizon));
    below.ranges = ranges_below(&partition.ranges, horizon);
    below.statics.iter_mut().for_each(|row| keep_row_tombstones(row, horizon));
    below.rows.iter_mut().for_each(|(_, row)| keep_row_tombstones(row, horizon));
    below.pruned()
}

/// The tombstones that a seal must purge. A cell of a typed value keeps its dead dots while a retry may need them: while
/// the cell has a retry, or an entry after the horizon (`docs/mechanism/types.md`).
pub fn tombstones_due(partition: &Partition, horizon: Horizon) -> Partition {
    let awaits_retry = |cell: &Cell| {
        let mut entries = cell.dots.iter().flat_map(|dots| dots.live.values());
        entries.any(|live| live.hlc > horizon.date || matches!(live.entry(), Ok(Entry::Retry { .. })))
    };
    let mut rest = partition.clone();
    for (_, row) in rest.rows.iter_mut() {
        row.cells.retain(|id, cell| EntryCell::of(id).is_none() || !awaits_retry(cell));
    }
    tombstones_below(&rest, horizon)
}

fn ranges_below(ranges: &RangeFloors, horizon: Horizon) -> RangeFloors {
    let position = |start: &Bytes| ClusteringKey(start.clone());
    let ends = ranges.iter().skip(1).map(|(start, _)| Bound::Excluded(position(start))).chain([Bound::Unbounded]);
    let mut below = RangeFloors::new();
    for ((start, floor), end) in ranges.iter().zip(ends) {
        if let Some(floor) = floor.filter(|floor| is_below(*floor, horizon)) {
            below.cover(Bound::Included(position(start)), end, floor);
        }
    }
    below
}

fn keep_row_tombstones(row: &mut Row, horizon: Horizon) {
    row.floor.take_if(|floor| !is_below(*floor, horizon));
    row.marker.take_if(|marker| !has_ended(marker.key, marker.exp, horizon));
    row.collections.retain(|_, floor| is_below(*floor, horizon));
    row.cells.iter_mut().for_each(|(_, cell)| keep_cell_tombstones(cell, horizon));
}

fn keep_cell_tombstones(cell: &mut Cell, horizon: Horizon) {
    cell.lww.take_if(|lww| !has_ended(lww.key, lww.exp, horizon));
    cell.floor.take_if(|floor| !is_below(*floor, horizon));
    let Some(dots) = &mut cell.dots else { return };
    if dots.seen.iter().any(|run| run.epoch >= horizon.epoch) {
        (cell.floor, cell.dots) = (None, None);
        return;
    }
    let lasting = dots.live.iter().filter(|(dot, live)| !has_sibling_ended(**dot, live, horizon));
    dots.seen = dots.seen.without(lasting.map(|(dot, live)| (*dot, live.prev)));
    dots.live.retain(|dot, live| has_sibling_ended(*dot, live, horizon));
}

/// Whether a value is below the horizon, and expired long enough before it to be purged.
fn has_ended(key: Key, exp: Option<Timestamp>, horizon: Horizon) -> bool {
    is_below(key, horizon) && has_expired(exp, horizon)
}

/// The same for a sibling, which is below the horizon by its epoch, whatever its date (`--seals --seed 700124`).
fn has_sibling_ended(dot: Dot, live: &Live, horizon: Horizon) -> bool {
    dot.epoch() < horizon.epoch && has_expired(live.exp, horizon)
}

fn has_expired(exp: Option<Timestamp>, horizon: Horizon) -> bool {
    exp.is_some_and(|exp| exp.micros().saturating_add(signed_micros(STUB_AFTER)) <= horizon.date.micros())
}

/// Number of markers, registers and siblings that a seal at `horizon` must leave.
fn lasting_values(partition: &Partition, horizon: Horizon, late: &BTreeSet<Key>) -> usize {
    let of_row = |row: &Row| {
        let registers = row.marker.iter().chain(row.cells.values().filter_map(|cell| cell.lww.as_ref()));
        let siblings = row.cells.values().filter_map(|cell| cell.dots.as_ref()).flat_map(|dots| dots.live.iter());
        registers.filter(|lww| !has_ended(lww.key, lww.exp, horizon) && !late.contains(&lww.key)).count()
            + siblings.filter(|(dot, live)| !has_sibling_ended(**dot, live, horizon)).count()
    };
    partition.rows.values().chain(partition.statics.as_deref()).map(of_row).sum()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{oracle::SentMutation, time::stamp};
    use kula_lattice::CellId;
    use kula_types::{Actor, ColumnId};

    fn mid() -> Dot {
        Dot::new(Actor(1), 0, 1).unwrap()
    }

    fn put(micros: i64) -> Partition {
        let cell = Cell::put(Key::of(stamp(micros), mid()), None, Bytes::new());
        Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(1)), cell)
    }

    /// A key that was deleted at 20, under a seal at this date.
    fn deleted(sealed_micros: i64) -> KeyState {
        let delta = Partition { floor: Some(Key::delete_at(stamp(20))), ..Partition::default() };
        let sealed = Horizon { epoch: 1, date: stamp(sealed_micros) };
        let mut state = KeyState::default();
        (state.sealed, state.sealed_tombstones) = (Some(sealed), tombstones_below(&delta, sealed));
        state.mutations.push(SentMutation { operation: 0, mid: mid(), delta });
        state
    }

    #[test]
    fn a_value_may_vanish_without_trace_only_below_a_sealed_tombstone() {
        let nothing = Partition::default();
        assert!(deleted(20).includes(&nothing, &put(10)));
        assert!(!deleted(19).includes(&nothing, &put(10)));
        assert!(!deleted(30).includes(&nothing, &put(21)));
    }

    #[test]
    fn a_value_below_a_sealed_tombstone_is_a_resurrection() {
        assert!(deleted(30).is_resurrected_in(&put(10)));
        assert!(!deleted(30).is_resurrected_in(&put(21)));
        assert!(!deleted(19).is_resurrected_in(&put(10)));
    }

    #[test]
    fn a_write_counts_as_never_stored_only_if_it_is_sealed_unacknowledged_and_at_no_owner() {
        let sibling = kula_lattice::NewSibling { hlc: stamp(1), op_id: None, exp: None, body: Bytes::new() };
        let cell = Cell::causal_put(&kula_lattice::Context::default(), mid(), 0, sibling);
        let delta = Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(1)), cell);
        let is_never_stored = |(round, holder, is_acknowledged)| {
            let mut state = KeyState::default();
            state.mutations.push(SentMutation { operation: 0, mid: mid(), delta: delta.clone() });
            state.ledgers.insert(holder, delta.clone());
            if is_acknowledged {
                state.acknowledged = delta.clone();
            }
            state.note_never_stored(&[0, 1], round);
            state.never_stored.contains(&mid())
        };
        let cases = [(1, 2, false), (0, 2, false), (1, 1, false), (1, 2, true)];
        assert_eq!(cases.map(is_never_stored), [true, false, false, false]);
    }
}
