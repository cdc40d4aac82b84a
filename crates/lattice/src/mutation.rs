//! The mutation: a delta of one partition with its table, key and id. Mutations are sent, logged, hinted and applied.

use crate::{Lww, Partition, Row};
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
            match key.parts() {
                _ if key >= Key::delete_at(key.ts()) => Key::delete_in(date, mid.epoch()),
                (_, Some((_, _, seq))) if seq == old.seq() => Key::of(date, mid),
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
}
