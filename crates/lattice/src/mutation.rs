//! The mutation: a delta of one partition with its table, key and id. Mutations are sent, logged, hinted and applied.

use crate::{Cell, Lww, Partition, Row, Seen};
use kula_types::{Dot, Key, PartitionKey, TableId, Timestamp, Token};
use std::mem;

/// A write to one partition. Its first coordinator mints `mid`; retries, hints and repairs reuse it.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Mutation {
    pub table: TableId,
    pub token: Token,
    pub key: PartitionKey,
    pub mid: Dot,
    /// The last sequence number that the actor of `mid` used for this ring partition, or seq − 1 if it does not
    /// remember. Replicas can detect missing recent writes with it. It never justifies dropping data.
    pub previous: u64,
    pub delta: Partition,
}

impl Mutation {
    /// Gives a write that an owner refused as outranked another id, and the timestamp `date` in place of `old_date`.
    /// Changes that the client dated otherwise keep their timestamp, and so do siblings.
    #[must_use]
    pub fn redated(mut self, old_date: Timestamp, date: Timestamp, mid: Dot, previous: u64) -> Mutation {
        let old = self.mid;
        let redated = |key: Key| {
            let date = if key.ts() == old_date { date } else { key.ts() };
            match key.dot() {
                _ if key >= Key::delete_at(key.ts()) => Key::delete_in(date, mid.epoch()),
                _ if key == Key::below_writes(key.ts(), key.epoch()) => Key::below_writes(date, mid.epoch()),
                Some(dot) if dot.seq() == old.seq() => key.moved_to(date, mid),
                // The floor goes just below the write's own key, so that a replacement of a collection keeps its new
                // elements.
                _ => Key::before(date, mid),
            }
        };
        let redate = |key: &mut Key| *key = redated(*key);
        let redate_row = |row: &mut Row| {
            row.floor.iter_mut().for_each(redate);
            row.marker.iter_mut().for_each(|Lww { key, .. }| redate(key));
            row.collections.iter_mut().for_each(|(_, floor)| redate(floor));
            for (_, cell) in row.cells.iter_mut() {
                cell.floor.iter_mut().for_each(redate);
                cell.lww.iter_mut().for_each(|Lww { key, .. }| redate(key));
            }
        };
        let Partition { floor, statics, ranges, rows } = &mut self.delta;
        floor.iter_mut().for_each(redate);
        *ranges = mem::take(ranges).map(redated);
        statics.iter_mut().for_each(|row| redate_row(row));
        rows.iter_mut().for_each(|(_, row)| redate_row(row));
        Mutation { mid, previous, ..self }
    }

    /// The same write under a later epoch, with its own timestamps. Each new dot replaces the old one, so a replica that has
    /// the old write too does not count it twice.
    pub fn renewed(mut self, epoch: u32) -> Option<Mutation> {
        let (old, previous) = (self.mid, self.previous);
        let in_epoch = |dot: Dot| Dot::new(dot.actor(), epoch, dot.seq()).ok();
        let mid = in_epoch(old)?;
        // The floor of a cell with dots is the key of the plain value that the write saw, and must stay that.
        let floors = Vec::from_iter(cells_with_dots(&mut self.delta).map(|cell| cell.floor));
        let mut renewed = self.redated(Timestamp::MIN, Timestamp::MIN, mid, previous);
        for (cell, floor) in cells_with_dots(&mut renewed.delta).zip(floors) {
            cell.floor = floor;
            let dots = cell.dots.as_mut()?;
            // The writes that this one replaces may be renewed too. An actor never uses a sequence number twice.
            let is_renewable = |(dot, _): &(Dot, u64)| dot.epoch() < epoch && !Seen::is_watermark_over(*dot, *dot);
            for (dot, prev) in Vec::from_iter(dots.seen.dots().filter(is_renewable)) {
                dots.seen.insert(in_epoch(dot)?, prev);
            }
            // An earlier delivery may have been renewed under an earlier fence.
            for earlier in (old.epoch() + 1..=epoch).rev().take(RENEWED_EPOCHS_MAX) {
                dots.seen.insert(Dot::new(old.actor(), earlier, old.seq()).ok()?, old.seq() - 1);
            }
            for (dot, live) in mem::take(&mut dots.live) {
                let dot = if (dot.actor(), dot.epoch()) == (old.actor(), old.epoch()) { in_epoch(dot)? } else { dot };
                dots.seen.insert(dot, live.prev);
                dots.live.insert(dot, live);
            }
        }
        Some(renewed)
    }
}

/// Epochs in which a renewed dot replaces its earlier forms. A keeper that has returned delivers again within seconds.
const RENEWED_EPOCHS_MAX: usize = 8;

fn cells_with_dots(delta: &mut Partition) -> impl Iterator<Item = &mut Cell> {
    let rows = delta.statics.as_deref_mut().into_iter().chain(delta.rows.iter_mut().map(|(_, row)| row));
    rows.flat_map(|row| row.cells.iter_mut().map(|(_, cell)| cell)).filter(|cell| cell.dots.is_some())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CellId, Context, Join, NewSibling};
    use kula_types::{Actor, ClusteringKey, ColumnId};

    fn dot(actor: u64, seq: u64) -> Dot {
        Dot::new(Actor(actor << 32), 2, seq).unwrap()
    }

    /// A put or a delete of epoch 2 that has seen these dots.
    fn write(mid: Dot, is_put: bool, seen: &[Dot]) -> Mutation {
        let context = Context { dots: seen.iter().map(|dot| (*dot, dot.seq() - 1)).collect(), lww: None };
        let (previous, value) =
            (mid.seq() - 1, NewSibling { hlc: Timestamp::MIN, op_id: None, exp: None, body: "v".into() });
        let cell = if is_put {
            Cell::causal_put(&context, mid, previous, value)
        } else {
            Cell::causal_delete(&context, mid, previous)
        };
        let delta = Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(1)), cell);
        Mutation { table: TableId([1; 16]), token: Token(0), key: PartitionKey::copy_from(b"k"), mid, previous, delta }
    }

    /// The sequence numbers of the siblings that are left of these writes, each renewed under its epoch if that is above 2.
    fn siblings(writes: &[(&Mutation, u32)]) -> Vec<u64> {
        let mut joined = Partition::default();
        for &(write, epoch) in writes {
            joined.join(if epoch > 2 { write.clone().renewed(epoch).unwrap().delta } else { write.delta.clone() });
        }
        cells_with_dots(&mut joined)
            .flat_map(|cell| cell.dots.as_ref().unwrap().live.keys().map(|dot| dot.seq()))
            .collect()
    }

    #[test]
    fn a_renewed_sibling_counts_once_and_is_replaced_by_the_guests_that_had_seen_it() {
        let (first, beside) = (write(dot(1, 5), true, &[]), write(dot(1, 6), true, &[]));
        for epochs in [[2, 4], [4, 2], [4, 4], [4, 6], [6, 4]] {
            assert_eq!(siblings(&epochs.map(|epoch| (&first, epoch))), [5], "{epochs:?}");
        }
        for actor in [1, 2] {
            let (put, delete) = (write(dot(actor, 9), true, &[first.mid]), write(dot(actor, 9), false, &[first.mid]));
            assert_eq!(siblings(&[(&first, 4), (&beside, 4), (&put, 4)]), [6, 9]);
            assert_eq!(siblings(&[(&delete, 4), (&beside, 4), (&first, 4)]), [6]);
        }
    }
}
