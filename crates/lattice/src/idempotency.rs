//! Records of operations, by which a repeated request is recognised even if its value was replaced meanwhile.
//!
//! A write with an Idempotency-Key carries its op-id: in its sibling, in the marker of the row that it inserts, or in the
//! marker of the static row, which has no other use. Every owner that joins such a write also keeps a record of it in a
//! table of its own (`TABLE`): in the partition of the same key, a row for each op-id, with the key of the write as its
//! marker. The records follow from the data, so each copy of a write, a hint and a repair too, brings its record along.
//!
//! A record expires `limits::OPERATION_KEPT` after its write, that of a driver's request after `limits::REQUEST_KEPT`,
//! and a merge then drops it whole. A copy in an older SSTable may outlive it, which is harmless, because a record changes
//! no value.

use crate::{
    Body, Cell, CellId, EncodedRows, Lww, Mutation, OpId, Partition, Row, Slice, SortedMap,
    codec::encode_partition,
    compact::is_stub_time,
    limits::{OPERATION_KEPT, RECORD_BYTES_MAX, REQUEST_KEPT},
};
use bytes::Bytes;
use kula_fault::{Mutant, planted};
use kula_types::{ClusteringKey, ColumnId, Dot, Key, TableId, Timestamp};
use std::time::Duration;
use xxhash_rust::xxh3::xxh3_128;

/// The table of the records. No schema has it, and each node fills its own.
pub const TABLE: TableId = TableId(*b"kula/operations\0");

/// The record of an operation: enough to make the same mutation again.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Recorded {
    pub date: Timestamp,
    /// The latest of the tries.
    pub mid: Dot,
    /// All mutations that were made for the operation, if it writes to a register. Empty in a record of an earlier
    /// version.
    pub tries: Vec<Dot>,
    pub write: RecordedWrite,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RecordedWrite {
    /// The value of a put is in the client's request. `prev` is that of `Live`; 0 for a put into a register.
    Put { prev: u64, exp: Option<Timestamp> },
    /// A delete, as it was encoded: what it covers depends on what it found.
    Delete(Bytes),
}

/// The row of an operation in `TABLE`.
pub fn row(id: OpId) -> ClusteringKey {
    ClusteringKey::copy_from(&id.0)
}

/// The rows of an operation and of its announcements in `TABLE`.
pub fn rows(id: OpId) -> Slice {
    Slice::row(row(id)).hull(&Slice::row(row(id.announced())))
}

impl OpId {
    /// The id under which this operation's announcements are recorded. Its row is adjacent, so one read finds both.
    #[must_use]
    pub const fn announced(mut self) -> OpId {
        self.0[15] ^= 1;
        self
    }
}

/// The delta by which an attempt of an operation reserves a timestamp (ADR 0026). The marker is expired, so a seal purges it.
pub fn announcement(key: Key, id: OpId) -> Partition {
    let marker = Some(marker(key, Some(key.ts()), Some(id.announced())));
    Partition { statics: Some(Box::new(Row { marker, ..Row::default() })), ..Partition::default() }
}

/// Searches the record of an operation in a partition of `TABLE`.
pub fn find(partition: &Partition, id: OpId) -> Option<Recorded> {
    let row = partition.rows.get(&row(id))?;
    let marker = row.marker.as_ref()?;
    let body = marker.body.bytes()?;
    let mid = marker.key.dot()?;
    let tries = || tries(partition, id).filter_map(Key::dot).collect();
    let recorded = |write| Recorded { date: marker.key.ts(), mid, tries: tries(), write };
    let Ok(put) = <[u8; PUT_BYTES]>::try_from(&body[..]) else {
        return Some(recorded(RecordedWrite::Delete(body.clone())));
    };
    let (prev, exp) = put.split_at(PUT_BYTES / 2);
    let prev = u64::from_be_bytes(prev.try_into().ok()?);
    let exp = Timestamp::from_micros(i64::from_be_bytes(exp.try_into().ok()?)).ok();
    // Peers may send anything.
    (prev < mid.seq()).then(|| recorded(RecordedWrite::Put { prev, exp }))
}

/// Date and dot of each try that the record of an operation names, in a partition of `TABLE`.
pub fn tries(partition: &Partition, id: OpId) -> impl Iterator<Item = Key> {
    let cells = partition.rows.get(&row(id)).into_iter().flat_map(|row| row.cells.values());
    cells.filter_map(|cell| Some(cell.lww.as_ref()?.key))
}

/// The column of `TABLE` with a cell for each try.
const TRIES: ColumnId = ColumnId(1);

/// Length of a put's record: `prev` and the expiry, each a big-endian number of 64 bits. `i64::MIN` stands for no
/// expiry. A delete's record is longer: it has a mutation.
const PUT_BYTES: usize = 16;

/// The marker of a row that an operation writes or deletes. A delete's marker is never shown.
pub fn marker(key: Key, exp: Option<Timestamp>, id: Option<OpId>) -> Lww {
    let body = id.map_or_else(Bytes::new, |id| Bytes::copy_from_slice(&id.0));
    Lww { key, exp, body: Body::Full(body) }
}

/// First bytes of the id that release 0.1.0 gives to a driver's request. The hash of an Idempotency-Key begins so once in four billion times.
const OF_REQUEST: [u8; 4] = *b"cql\0";

/// The id of a driver's request, which is known by what it writes to which table: the same on every node. The table is a
/// part of it because the records of all tables share the partition of a key.
pub fn id_of_request(table: TableId, delta: &Partition) -> OpId {
    let mut bytes = table.0.to_vec();
    encode_partition(delta, &mut bytes);
    let mut id = xxh3_128(&bytes).to_be_bytes();
    id[..OF_REQUEST.len()].copy_from_slice(&OF_REQUEST);
    OpId(id)
}

/// Whether the id comes from `id_of_request`.
pub fn is_of_request(id: OpId) -> bool {
    id.0.starts_with(&OF_REQUEST)
}

/// Lifetime of the record of an operation.
fn kept(id: OpId) -> Duration {
    if is_of_request(id) { REQUEST_KEPT } else { OPERATION_KEPT }
}

/// Expiry of the marker, or sibling, that carries the op-id of a delete: it is never shown.
pub const OF_DELETE: Option<Timestamp> = Some(Timestamp::MIN);

/// Whether a write with this timestamp may have a record that a merge at the time `now` would keep.
pub fn may_be_recorded(written: Timestamp, now: Timestamp) -> bool {
    !is_stub_time(Some(written.saturating_add(OPERATION_KEPT)), Some(now))
}

impl Mutation {
    /// The records of the operations in this mutation, as a mutation of `TABLE`. None if there are none.
    pub fn records(&self) -> Option<Mutation> {
        if planted(Mutant::OperationForgotten) {
            return None;
        }
        if self.table == TABLE {
            return None;
        }
        let mut rows = SortedMap::new();
        let has_operations = self.delta.rows.encoded().is_none_or(EncodedRows::may_have_marker_bodies);
        let regular = has_operations.then(|| self.delta.rows.values());
        for row in regular.into_iter().flatten().chain(self.delta.statics.as_deref()) {
            let marker = row.marker.iter().filter_map(|marker| Some((op_id_of(marker)?, marker.key, 0, marker.exp)));
            let siblings = row.cells.values().flat_map(|cell| &cell.dots).flat_map(|dots| dots.live.iter());
            let siblings = siblings.filter_map(|(dot, live)| Some((live.op_id?, live.key(*dot), live.prev, live.exp)));
            for (id, key, prev, exp) in marker.chain(siblings) {
                if let Some(marker) = self.record(id, key, prev, exp) {
                    let tries = row.marker.iter().filter_map(|marker| try_of(id, marker.key));
                    rows.insert(self::row(id), Row { marker: Some(marker), cells: tries.collect(), ..Row::default() });
                }
            }
        }
        let delta = Partition { rows, ..Partition::default() };
        (!delta.is_empty()).then(|| Mutation { table: TABLE, key: self.key.clone(), delta, ..*self })
    }

    /// The op-ids of the siblings that the mutation brings.
    pub fn sibling_operations(&self) -> impl Iterator<Item = OpId> {
        let cells = self.delta.rows.unless_encoded().iter().flat_map(|(_, row)| row.cells.values());
        cells.filter_map(|cell| cell.dots.as_ref()).flat_map(|dots| dots.live.values()).filter_map(|live| live.op_id)
    }

    /// Whether the mutation carries the op-id of a write to a register.
    pub fn has_registers_operation(&self) -> bool {
        let rows = self.delta.rows.values().chain(self.delta.statics.as_deref());
        rows.filter_map(|row| row.marker.as_ref()).any(|marker| op_id_of(marker).is_some())
    }

    /// Removes the op-id from a write to a register, so that it leaves no record.
    #[must_use]
    pub fn without_operation(mut self) -> Mutation {
        let rows = self.delta.rows.iter_mut().map(|(_, row)| row);
        for row in rows.chain(self.delta.statics.as_deref_mut()) {
            row.marker.iter_mut().for_each(|marker| marker.body = Body::Full(Bytes::new()));
        }
        self
    }

    /// The marker of an operation's record. A delete that came with a repair has none, because a repair does not tell
    /// what the delete covered.
    fn record(&self, id: OpId, key: Key, prev: u64, exp: Option<Timestamp>) -> Option<Lww> {
        let body = match exp {
            // A client's delete has one row. The bound is for what a peer might send.
            OF_DELETE if key == Key::of(key.ts(), self.mid) && self.delta.rows.len() == 1 => {
                Some(self.encode()).filter(|delete| delete.len() <= RECORD_BYTES_MAX)?
            }
            OF_DELETE => return None,
            Some(_) | None => {
                let exp = exp.map_or(i64::MIN, Timestamp::micros);
                Bytes::from([prev.to_be_bytes(), exp.to_be_bytes()].concat())
            }
        };
        Some(Lww { key, exp: Some(key.ts().saturating_add(kept(id))), body: Body::Full(body) })
    }
}

impl Partition {
    /// The highest timestamp that an attempt has reserved in this partition.
    pub fn announced(&self) -> Option<Timestamp> {
        Some(self.statics.as_ref()?.marker.as_ref()?.key.ts())
    }

    /// Drops the records that have expired, from a partition of `TABLE` that was compacted.
    pub fn forget_expired(&mut self) {
        self.rows.retain(|_, row| row.marker.as_ref().is_some_and(|marker| marker.body != Body::STUB));
    }
}

/// The cell of a try. Its id is that of the mutation, so that joined records name all tries.
fn try_of(id: OpId, key: Key) -> Option<(CellId, Cell)> {
    let dot = key.dot()?;
    let path = [dot.actor().0.to_be_bytes(), dot.seq().to_be_bytes()].concat();
    let expires = Some(key.ts().saturating_add(kept(id)));
    Some((CellId::element(TRIES, path.into()), Cell::put(key, expires, Bytes::new())))
}

fn op_id_of(marker: &Lww) -> Option<OpId> {
    marker.body.bytes().and_then(|body| <[u8; 16]>::try_from(&body[..]).ok()).map(OpId)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Context, Join, NewSibling};
    use kula_types::{Actor, PartitionKey, Token};

    const ID: OpId = OpId([7; 16]);

    fn dot(seq: u64) -> Dot {
        Dot::new(Actor(1), 0, seq).unwrap()
    }

    fn at(seconds: i64) -> Timestamp {
        Timestamp::from_micros(seconds * 1_000_000).unwrap()
    }

    fn mutation(mid: Dot, delta: Partition) -> Mutation {
        let (table, token, key) = (TableId([1; 16]), Token(1), PartitionKey::copy_from(b"k"));
        Mutation { table, token, key, mid, previous: 0, delta }
    }

    fn put(seconds: i64, seq: u64) -> Mutation {
        let key = Key::of(at(seconds), dot(seq));
        let row = Row { marker: Some(marker(key, None, Some(ID))), ..Row::default() };
        mutation(dot(seq), Partition::of_row(ClusteringKey::default(), row))
    }

    fn sibling(seconds: i64, seq: u64, exp: Option<Timestamp>) -> Mutation {
        let value = NewSibling { hlc: at(seconds), op_id: Some(ID), exp, body: Bytes::new() };
        let cell = Cell::causal_put(&Context::default(), dot(seq), 0, value);
        let partition = Partition::of_cell(ClusteringKey::default(), CellId::simple(ColumnId(1)), cell);
        mutation(dot(seq), partition)
    }

    fn recorded(seconds: i64, seq: u64, exp: Option<Timestamp>, tries: &[u64]) -> Recorded {
        let tries = tries.iter().map(|seq| dot(*seq)).collect();
        Recorded { date: at(seconds), mid: dot(seq), tries, write: RecordedWrite::Put { prev: 0, exp } }
    }

    #[test]
    fn a_record_names_the_write_of_an_operation() {
        for (write, exp, tries) in [(put(5, 3), None, &[3][..]), (sibling(5, 3, Some(at(9))), Some(at(9)), &[])] {
            let records = write.records().unwrap();
            assert_eq!((records.table, records.token, &records.key), (TABLE, write.token, &write.key));
            assert_eq!(find(&records.delta, ID), Some(recorded(5, 3, exp, tries)));
            assert_eq!(find(&records.delta, OpId([8; 16])), None);
            assert_eq!(records.records(), None, "records have no records");
        }
        let without = Row { marker: Some(marker(Key::of(at(5), dot(3)), None, None)), ..Row::default() };
        assert_eq!(mutation(dot(3), Partition::of_row(ClusteringKey::default(), without)).records(), None);
    }

    #[test]
    fn a_delete_is_recorded_whole_and_only_from_its_own_mutation() {
        let delete = sibling(5, 3, OF_DELETE);
        let found = find(&delete.records().unwrap().delta, ID).unwrap();
        assert_eq!((found.mid, found.write), (dot(3), RecordedWrite::Delete(delete.encode())));
        let repair = Mutation { mid: dot(9), ..delete };
        assert_eq!(repair.records(), None);
    }

    /// At 40,000 writes a second, each minute of records is 2.4 million of them.
    #[test]
    fn a_drivers_request_is_remembered_for_minutes() {
        let id = id_of_request(TableId([1; 16]), &Partition::default());
        let row = Row { marker: Some(marker(Key::of(at(0), dot(3)), None, Some(id))), ..Row::default() };
        let records = mutation(dot(3), Partition::of_row(ClusteringKey::default(), row)).records().unwrap().delta;
        let is_found_after_a_merge_at = |seconds| {
            let mut merged = records.clone();
            merged.compact(Some(at(seconds)), None);
            merged.forget_expired();
            !merged.is_empty()
        };
        assert!(is_found_after_a_merge_at(11 * 60) && !is_found_after_a_merge_at(12 * 60));
    }

    /// One unlogged batch may delete the same key from two tables, with one time.
    #[test]
    fn equal_changes_of_two_tables_are_two_requests() {
        let delete = Partition { floor: Some(Key::delete_at(at(5))), ..Partition::default() };
        assert_ne!(id_of_request(TableId([1; 16]), &delete), id_of_request(TableId([2; 16]), &delete));
    }

    #[test]
    fn of_two_tries_the_later_is_remembered_for_an_hour() {
        let mut records = put(5, 3).records().unwrap().delta;
        records.join(put(6, 2).records().unwrap().delta);
        assert_eq!(find(&records, ID), Some(recorded(6, 2, None, &[2, 3])));
        let merged_at = |seconds| {
            let mut merged = records.clone();
            merged.compact(Some(at(seconds)), None);
            merged.forget_expired();
            merged
        };
        assert_eq!(merged_at(6 + 3_600), records);
        assert!(merged_at(6 + 3_600 + 600).is_empty());
    }
}
