//! Read repair: the part of a join that a replica lacks, and the mutation that brings it.
//!
//! A repair contains whole rows with every tombstone above them, so that no reader of the repaired replica sees a row
//! that mixes two writes (promise P5). Siblings may be repaired one by one, because each is a value of its own. A row
//! that is larger than a mutation goes in steps.

use crate::{mint::Minter, plan::Plan};
use bytes::Bytes;
use kula_fault::{Mutant, planted};
use kula_lattice::{Cell, CellId, Dots, Join, Mutation, Partition, Row, SortedMap};
use kula_replica::limits::BODIES_BYTES_MAX;
use kula_types::{Dot, Timestamp, limits::MUTATION_BYTES_MAX};
use std::time::Duration;

/// The part of `joined` that a replica with the state `theirs` lacks, limited to bodies that are here and fit one
/// mutation. None if nothing is lacking. Both states are in normal form.
pub(super) fn lacking(joined: &Partition, theirs: &Partition) -> Option<Partition> {
    let mut rows = SortedMap::new();
    for (clustering, row) in joined.rows.iter().filter(|(clustering, row)| theirs.rows.get(clustering) != Some(row)) {
        let mut row = row.clone();
        if planted(Mutant::RepairOfOneColumn) {
            let first = row.cells.keys().next().map(|id| id.column);
            row.cells.retain(|id, _| Some(id.column) == first);
        }
        take_siblings(&mut row, theirs.rows.get(clustering));
        rows.insert(clustering.clone(), row);
    }
    let mut delta = Partition {
        floor: joined.floor.filter(|floor| Some(*floor) > theirs.floor),
        statics: joined.statics.clone().filter(|_| joined.statics != theirs.statics).map(|mut row| {
            take_siblings(&mut row, theirs.statics.as_deref());
            row
        }),
        ranges: if joined.ranges == theirs.ranges { Default::default() } else { joined.ranges.clone() },
        rows,
    };
    if delta.heap_bytes() > MUTATION_BYTES_MAX {
        take_registers(&mut delta, theirs);
    }
    (!delta.is_empty() && is_news(&delta, theirs)).then_some(delta)
}

/// The age of the newest write that a replica with the state `theirs` lacks; None if it lacks none.
pub(super) fn behind_by(joined: &Partition, theirs: &Partition, now: Timestamp) -> Option<Duration> {
    if joined == theirs {
        return None;
    }
    // A timestamp in another unit tells no age.
    let newest = lacking(joined, theirs)?.highest_timestamp().filter(|newest| newest.check_unit().is_ok())?;
    Some(Duration::from_micros(u64::try_from(now.micros().saturating_sub(newest.micros())).unwrap_or(0)))
}

/// Keeps in a row only siblings that the replica lacks and whose bodies are here, up to the size of one mutation. The
/// omitted siblings are not covered by the delta, so joining it removes none of them.
fn take_siblings(row: &mut Row, theirs: Option<&Row>) {
    for (id, cell) in row.cells.iter_mut().filter(|(_, cell)| cell.dots.is_some()) {
        let known = theirs.and_then(|row| row.cells.get(id)).and_then(|cell| cell.lww.as_ref());
        // A register that the replica has already must not use up the room for siblings.
        cell.lww = cell.lww.take().filter(|lww| known != Some(lww));
    }
    let registers = row.marker.iter().chain(row.cells.values().filter_map(|cell| cell.lww.as_ref()));
    let mut bytes: usize = registers.map(|lww| lww.body.len()).sum();
    for (id, cell) in row.cells.iter_mut() {
        let known = theirs.and_then(|row| row.cells.get(id)).and_then(|cell| cell.dots.as_ref());
        let Some(dots) = &mut cell.dots else { continue };
        dots.forget(|dot, live| {
            let is_known = known.is_some_and(|known| known.live.contains(&dot));
            let has_room = bytes == 0 || bytes + live.body.len() <= BODIES_BYTES_MAX;
            let is_taken = !is_known && !live.body.is_omitted() && has_room;
            bytes += if is_taken { live.body.len() } else { 0 };
            !is_taken
        });
    }
}

/// Cuts a delta with very large rows down to one mutation: the cells that the replica lacks, oldest first. So only the
/// write at the cut is split between two repairs.
fn take_registers(delta: &mut Partition, theirs: &Partition) {
    let age = |cell: &Cell| cell.floor.max(cell.lww.as_ref().map(|lww| lww.key));
    let statics = delta.statics.as_deref_mut().map(|row| (row, theirs.statics.as_deref()));
    let rows = delta.rows.iter_mut().map(|(clustering, row)| (row, theirs.rows.get(clustering)));
    let mut cells: Vec<(&CellId, &mut Cell)> = Vec::new();
    for (row, known) in statics.into_iter().chain(rows) {
        row.cells.retain(|id, cell| known.and_then(|known| known.cells.get(id)) != Some(cell));
        cells.extend(row.cells.iter_mut().filter(|(_, cell)| cell.dots.is_none()));
    }
    cells.sort_by_key(|(_, cell)| age(cell));
    let (mut bytes, mut cut) = (0, None);
    for (index, (id, cell)) in cells.into_iter().enumerate() {
        bytes += size_of::<Cell>() + id.path.len() + cell.lww.as_ref().map_or(0, |lww| lww.body.len());
        if index > 0 && bytes > BODIES_BYTES_MAX {
            cut = cut.or(age(cell));
            *cell = Cell::default();
        }
    }
    // The tombstone of an assigned collection lies just below its elements, and must not arrive before them.
    for row in delta.statics.as_deref_mut().into_iter().chain(delta.rows.iter_mut().map(|(_, row)| row)) {
        row.collections.retain(|_, floor| cut.is_none_or(|cut| floor.ts().next() < cut.ts()));
    }
    *delta = std::mem::take(delta).pruned();
}

/// Whether joining `delta` changes a replica with the state `theirs`.
fn is_news(delta: &Partition, theirs: &Partition) -> bool {
    let mut joined = theirs.clone();
    joined.join(delta.clone());
    joined.digest(None) != theirs.digest(None)
}

fn dots_of(partition: &Partition) -> impl Iterator<Item = &Dots> {
    let rows = partition.rows.values().chain(partition.statics.as_deref());
    rows.flat_map(|row| row.cells.values()).filter_map(|cell| cell.dots.as_deref())
}

pub(super) fn has(partition: &Partition, dot: Dot) -> bool {
    dots_of(partition).any(|dots| dots.live.contains(&dot))
}

/// Siblings of `joined` that a replica with the state `theirs` lacks and whose bodies have not arrived yet.
pub(super) fn left_out(joined: &Partition, theirs: &Partition) -> Vec<Dot> {
    let omitted = dots_of(joined).flat_map(|dots| dots.live.iter()).filter(|(_, live)| live.body.is_omitted());
    omitted.map(|(dot, _)| *dot).filter(|dot| !has(theirs, *dot)).collect()
}

/// Encodes a repair. The mutation gets a new id; the values in it keep their own keys and dots.
pub(super) fn mutation(minter: &mut Minter, plan: &Plan, delta: Partition) -> Bytes {
    let (mid, previous) = minter.mint_repair();
    Mutation { table: plan.table.id, token: plan.token, key: plan.key.clone(), mid, previous, delta }.encode()
}

#[cfg(test)]
mod tests {
    use super::*;
    use kula_types::{Actor, ClusteringKey, ColumnId, Key};

    #[test]
    fn a_large_row_is_repaired_in_steps_and_an_assignment_stays_whole() {
        let at = |micros| Timestamp::from_micros(micros).unwrap();
        let put = |micros, bytes| {
            Cell::put(Key::of(at(micros), Dot::new(Actor(1), 0, 1).unwrap()), None, vec![0; bytes].into())
        };
        let id = |column, path| CellId::element(ColumnId(column), vec![path].into());
        let mut row =
            Row { cells: (0..6).map(|path| (id(1, path), put(path.into(), 4 << 20))).collect(), ..Row::default() };
        row.collections.insert(ColumnId(2), Key::delete_at(at(98)));
        row.cells.insert(id(2, 0), put(99, 1));
        let (joined, mut theirs, mut steps) =
            (Partition::of_row(ClusteringKey::default(), row), Partition::default(), 0);
        while let Some(delta) = lacking(&joined, &theirs) {
            assert!(delta.heap_bytes() < MUTATION_BYTES_MAX);
            assert!(delta.rows.values().all(|row| row.collections.is_empty() != row.cells.contains(&id(2, 0))));
            theirs.join(delta);
            steps += 1;
        }
        assert!(theirs == joined && steps == 3);
    }
}
