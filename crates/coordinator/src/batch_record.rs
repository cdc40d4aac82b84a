//! The batch log's record of a batch: its bytes, and the mutations that a backup or a restore makes of it.
#![doc = include_str!("../../../docs/format/batch-record.md")]

use crate::{
    CellChange, RowAction, RowChange,
    write::{rows, ties::Ties},
};
use bytes::{Buf, BufMut, Bytes};
use kula_lattice::{CellId, Mutation, Partition, Slice};
use kula_schema::Table;
use kula_types::{Actor, ClusteringKey, ColumnId, Dot, PartitionKey, TableId, Timestamp, Token, span};
use std::{ops::Bound, time::Duration};

const VERSION: u8 = 1;
/// Room for a partition with one small row.
const USUAL_WRITE_BYTES: usize = 256;

/// Everything that is needed to carry out a batch, once more if need be.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Record {
    pub date: Timestamp,
    pub writes: Vec<RecordedWrite>,
}

/// The changes of one partition. Each has a date.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct RecordedWrite {
    pub table: TableId,
    pub key: PartitionKey,
    pub changes: Vec<RowChange>,
}

/// The bytes are no record. Nothing has changed.
#[derive(Clone, Copy, PartialEq, Eq, Debug, thiserror::Error)]
#[error("this is no record of a batch: it has no {expected} where one is needed")]
pub struct RecordError {
    expected: &'static str,
}

impl Record {
    /// The record in a partition of the log; none if the slot is free.
    pub fn in_slot(log: &Table, slot: &Partition, now: Timestamp) -> Option<Result<Record, RecordError>> {
        let view = slot.view(now, None);
        let (_, row) = view.rows.first()?;
        let value = row.cell(&CellId::simple(log.value_column()))?.lww.as_ref()?.body.bytes()?;
        Some(Record::decode(value))
    }

    pub fn encode(&self) -> Bytes {
        encode(self.date, self.writes.iter().map(|write| (write.table, &write.key, &write.changes[..])))
    }

    pub fn decode(bytes: &Bytes) -> Result<Record, RecordError> {
        let reader = &mut Reader(bytes.clone());
        if reader.u8("version")? != VERSION {
            return Err(RecordError { expected: "known version" });
        }
        let date = read_timestamp(reader)?;
        let writes = read_list(reader, |reader| {
            let table = TableId(reader.array("table")?);
            let key = PartitionKey(read_bytes(reader, "key")?);
            Ok(RecordedWrite { table, key, changes: read_list(reader, read_change)? })
        })?;
        if reader.0.is_empty() { Ok(Record { date, writes }) } else { Err(RecordError { expected: "end" }) }
    }
}

impl RecordedWrite {
    /// This part of a batch of that `date`, in the present epoch of `table`. Its id is the lowest, so beside the mutation that
    /// the batch's coordinator made at cluster format 8, it changes nothing.
    pub fn into_mutation(self, date: Timestamp, table: &Table, token: Token) -> Mutation {
        let epoch = table.seal_at(token).epoch().max(1);
        let mid = Dot::new(Actor(0), epoch, 1).unwrap_or_else(|error| unreachable!("a seal has this epoch: {error}"));
        let ties = Ties::ByValue { except: Some(date) };
        let delta =
            rows::delta(self.changes, None, rows::Defaults { date, expires: None, wall: date, mid, ties, table });
        Mutation { table: table.id, token, key: self.key, mid, previous: 0, delta }
    }
}

/// The bytes of the record with these changes of partitions.
pub fn encode<'a>(
    date: Timestamp,
    writes: impl ExactSizeIterator<Item = (TableId, &'a PartitionKey, &'a [RowChange])>,
) -> Bytes {
    let mut out = Vec::with_capacity(writes.len() * USUAL_WRITE_BYTES);
    out.put_u8(VERSION);
    out.put_i64(date.micros());
    put_count(&mut out, writes.len());
    for (table, key, changes) in writes {
        out.put_slice(&table.0);
        put_bytes(&mut out, key.as_bytes());
        put_count(&mut out, changes.len());
        changes.iter().for_each(|change| put_change(&mut out, change, date));
    }
    out.into()
}

/// Counts and lengths fit, because a record is a value, which is far smaller.
fn put_count(out: &mut Vec<u8>, count: usize) {
    out.put_u32(u32::try_from(count).unwrap_or(u32::MAX));
}

fn put_bytes(out: &mut Vec<u8>, bytes: &[u8]) {
    put_count(out, bytes.len());
    out.put_slice(bytes);
}

fn put_change(out: &mut Vec<u8>, change: &RowChange, date: Timestamp) {
    out.put_i64(change.timestamp.unwrap_or(date).micros());
    let ttl = change.ttl.map_or(0, span::micros);
    out.put_u64(ttl);
    match &change.action {
        RowAction::Insert { clustering, cells } => put_row(out, 0, clustering, cells),
        RowAction::Update { clustering, cells } => put_row(out, 1, clustering, cells),
        RowAction::UpdateStatics { cells } => {
            out.put_u8(2);
            put_cells(out, cells);
        }
        RowAction::DeleteRow { clustering } => {
            out.put_u8(3);
            put_bytes(out, clustering.as_bytes());
        }
        RowAction::DeleteRange { range: Slice { from, to } } => {
            out.put_u8(4);
            put_bound(out, from);
            put_bound(out, to);
        }
        RowAction::DeletePartition => out.put_u8(5),
    }
}

fn put_row(out: &mut Vec<u8>, tag: u8, clustering: &ClusteringKey, cells: &[CellChange]) {
    out.put_u8(tag);
    put_bytes(out, clustering.as_bytes());
    put_cells(out, cells);
}

fn put_bound(out: &mut Vec<u8>, bound: &Bound<ClusteringKey>) {
    let (tag, key) = match bound {
        Bound::Unbounded => return out.put_u8(0),
        Bound::Included(key) => (1, key),
        Bound::Excluded(key) => (2, key),
    };
    out.put_u8(tag);
    put_bytes(out, key.as_bytes());
}

fn put_cells(out: &mut Vec<u8>, cells: &[CellChange]) {
    put_count(out, cells.len());
    for cell in cells {
        let (tag, column) = match cell {
            CellChange::Put { id, .. } => (0, id.column),
            CellChange::Delete { id } => (1, id.column),
            CellChange::DeleteElements { column } => (2, *column),
            CellChange::ReplaceElements { column } => (3, *column),
        };
        out.put_u8(tag);
        out.put_u64(column.0);
        match cell {
            CellChange::Put { id, value } => {
                put_bytes(out, &id.path);
                put_bytes(out, value);
            }
            CellChange::Delete { id } => put_bytes(out, &id.path),
            CellChange::DeleteElements { .. } | CellChange::ReplaceElements { .. } => {}
        }
    }
}

/// The unread bytes of a record.
struct Reader(Bytes);

impl Reader {
    fn take(&mut self, length: usize, expected: &'static str) -> Result<Bytes, RecordError> {
        if length <= self.0.len() { Ok(self.0.split_to(length)) } else { Err(RecordError { expected }) }
    }

    fn array<const N: usize>(&mut self, expected: &'static str) -> Result<[u8; N], RecordError> {
        let array = *self.0.first_chunk().ok_or(RecordError { expected })?;
        self.0.advance(N);
        Ok(array)
    }

    fn u8(&mut self, expected: &'static str) -> Result<u8, RecordError> {
        self.array(expected).map(u8::from_be_bytes)
    }

    fn u32(&mut self, expected: &'static str) -> Result<u32, RecordError> {
        self.array(expected).map(u32::from_be_bytes)
    }

    fn u64(&mut self, expected: &'static str) -> Result<u64, RecordError> {
        self.array(expected).map(u64::from_be_bytes)
    }
}

fn read_timestamp(reader: &mut Reader) -> Result<Timestamp, RecordError> {
    Timestamp::from_micros(reader.u64("date")?.cast_signed()).map_err(|_| RecordError { expected: "date" })
}

fn read_bytes(reader: &mut Reader, expected: &'static str) -> Result<Bytes, RecordError> {
    let length = usize::try_from(reader.u32(expected)?).unwrap_or(usize::MAX);
    reader.take(length, expected)
}

/// The count in front of the entries reserves no memory.
fn read_list<T>(reader: &mut Reader, one: fn(&mut Reader) -> Result<T, RecordError>) -> Result<Vec<T>, RecordError> {
    let mut list = Vec::new();
    for _ in 0..reader.u32("number")? {
        list.push(one(reader)?);
    }
    Ok(list)
}

fn read_change(reader: &mut Reader) -> Result<RowChange, RecordError> {
    let timestamp = Some(read_timestamp(reader)?);
    let ttl = reader.u64("lifetime")?;
    let ttl = (ttl > 0).then(|| Duration::from_micros(ttl));
    let action = match reader.u8("change")? {
        0 => RowAction::Insert { clustering: read_clustering(reader)?, cells: read_list(reader, read_cell)? },
        1 => RowAction::Update { clustering: read_clustering(reader)?, cells: read_list(reader, read_cell)? },
        2 => RowAction::UpdateStatics { cells: read_list(reader, read_cell)? },
        3 => RowAction::DeleteRow { clustering: read_clustering(reader)? },
        4 => RowAction::DeleteRange { range: Slice { from: read_bound(reader)?, to: read_bound(reader)? } },
        5 => RowAction::DeletePartition,
        _ => return Err(RecordError { expected: "known change" }),
    };
    Ok(RowChange { timestamp, ttl, action })
}

fn read_clustering(reader: &mut Reader) -> Result<ClusteringKey, RecordError> {
    read_bytes(reader, "clustering key").map(ClusteringKey)
}

fn read_bound(reader: &mut Reader) -> Result<Bound<ClusteringKey>, RecordError> {
    match reader.u8("bound")? {
        0 => Ok(Bound::Unbounded),
        1 => read_clustering(reader).map(Bound::Included),
        2 => read_clustering(reader).map(Bound::Excluded),
        _ => Err(RecordError { expected: "known bound" }),
    }
}

fn read_cell(reader: &mut Reader) -> Result<CellChange, RecordError> {
    let tag = reader.u8("change of a cell")?;
    let column = ColumnId(reader.u64("column")?);
    match tag {
        0 => Ok(CellChange::Put {
            id: CellId::element(column, read_bytes(reader, "path")?),
            value: read_bytes(reader, "value")?,
        }),
        1 => Ok(CellChange::Delete { id: CellId::element(column, read_bytes(reader, "path")?) }),
        2 => Ok(CellChange::DeleteElements { column }),
        3 => Ok(CellChange::ReplaceElements { column }),
        _ => Err(RecordError { expected: "known change of a cell" }),
    }
}
