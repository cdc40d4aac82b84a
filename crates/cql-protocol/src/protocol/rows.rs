//! Rows and the metadata of their columns (section 4.2.5.2 of the specification).

use super::{
    column_type::{put_type, read_type},
    reader::{BodyError, Reader},
    version::Version,
    writer::{put_bytes, put_length, put_short_bytes, put_string},
};
use bytes::{Buf, BufMut, Bytes, BytesMut};
use kula_values::Type;
use std::sync::Arc;

/// Flags of the metadata.
mod flag {
    pub const ONE_TABLE: i32 = 0x01;
    pub const MORE_PAGES: i32 = 0x02;
    pub const NO_METADATA: i32 = 0x04;
    pub const CHANGED: i32 = 0x08;
}

/// A column of a result, or a marker of a prepared statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Column {
    pub keyspace: Arc<str>,
    pub table: Arc<str>,
    pub name: String,
    pub ty: Type,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RowsMetadata {
    pub columns: Arc<[Column]>,
    /// Whether only the number of the columns is sent, because the client knows them. A decoded result then has no
    /// column definitions.
    pub is_skipped: bool,
    /// The paging state of the next page; `None` after the last one.
    pub paging_state: Option<Bytes>,
    /// Identifies these columns, if the client's are out of date. Version 5 only, and never together with `is_skipped`.
    pub changed_id: Option<Bytes>,
}

/// One page of rows, their values in the bytes of the protocol.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rows {
    pub metadata: RowsMetadata,
    column_count: usize,
    row_count: usize,
    /// Invariant: `row_count` times `column_count` valid values and nothing else.
    values: Bytes,
}

/// Collects the values of a page, row by row.
pub struct RowsWriter {
    metadata: RowsMetadata,
    value_count: usize,
    values: Vec<u8>,
}

impl RowsWriter {
    pub fn new(metadata: RowsMetadata) -> Self {
        RowsWriter { metadata, value_count: 0, values: Vec::new() }
    }

    /// Appends the next value of the current row; `None` is null.
    #[inline]
    pub fn push(&mut self, value: Option<&[u8]>) {
        self.value_count += 1;
        let length = value.map_or(Ok(-1), |value| i32::try_from(value.len()));
        let Ok(length) = length else { panic!("a value stays far below 2 GiB") };
        self.values.extend_from_slice(&length.to_be_bytes());
        self.values.extend_from_slice(value.unwrap_or_default());
    }

    /// As `push`, for a value that `append` writes into the page. It returns false, and writes nothing, for null.
    pub fn push_with<E>(&mut self, append: impl FnOnce(&mut Vec<u8>) -> Result<bool, E>) -> Result<(), E> {
        self.push(None);
        let start = self.values.len();
        if append(&mut self.values)? {
            let Ok(length) = i32::try_from(self.values.len() - start) else { panic!("a value stays far below 2 GiB") };
            self.values[start - 4..start].copy_from_slice(&length.to_be_bytes());
        }
        Ok(())
    }

    /// Makes room for further values of about this many bytes.
    pub fn reserve(&mut self, bytes: usize) {
        self.values.reserve(bytes);
    }

    /// Bytes of the values so far.
    pub fn bytes(&self) -> usize {
        self.values.len()
    }

    /// Ends the page. `paging_state` says where the next one begins.
    pub fn finish(mut self, paging_state: Option<Bytes>) -> Rows {
        let column_count = self.metadata.columns.len();
        let row_count = self.value_count.checked_div(column_count).unwrap_or(0);
        assert_eq!(row_count * column_count, self.value_count, "each row has a value for each column");
        self.metadata.paging_state = paging_state;
        Rows { metadata: self.metadata, column_count, row_count, values: self.values.into() }
    }
}

impl Rows {
    pub fn len(&self) -> usize {
        self.row_count
    }

    pub fn is_empty(&self) -> bool {
        self.row_count == 0
    }

    /// Bytes of all values.
    pub fn bytes(&self) -> usize {
        self.values.len()
    }

    /// The rows, each with one value for each column; `None` is null.
    pub fn iter(&self) -> impl Iterator<Item = Vec<Option<&[u8]>>> {
        let mut rest = &self.values[..];
        (0..self.row_count).map(move |_| (0..self.column_count).map_while(|_| next(&mut rest).ok()).collect())
    }

    /// Writes all that precedes `values`.
    pub(super) fn put_head(&self, out: &mut BytesMut, version: Version) {
        self.metadata.put(out, version);
        put_length(out, self.row_count);
    }

    pub(super) fn values(&self) -> &Bytes {
        &self.values
    }

    pub(super) fn read(reader: &mut Reader) -> Result<Self, BodyError> {
        let (metadata, column_count) = RowsMetadata::read(reader)?;
        let row_count = read_length(reader, "number of rows")?;
        let mut rest = reader.peek();
        // Without columns, rows take no bytes, and any number of them could be claimed.
        if column_count == 0 && row_count > 0 {
            return Err(BodyError::Length { what: "page without columns", length: row_count as i64 });
        }
        for _ in 0..row_count {
            for _ in 0..column_count {
                next(&mut rest)?;
            }
        }
        let bytes = reader.peek().len() - rest.len();
        Ok(Rows { metadata, column_count, row_count, values: reader.take(bytes, "rows")? })
    }
}

fn next<'a>(rest: &mut &'a [u8]) -> Result<Option<&'a [u8]>, BodyError> {
    let short = BodyError::Short { what: "rows" };
    let Ok(length) = rest.try_get_i32() else { return Err(short) };
    let Ok(length) = usize::try_from(length) else { return Ok(None) };
    let (value, after) = rest.split_at_checked(length).ok_or(short)?;
    *rest = after;
    Ok(Some(value))
}

impl RowsMetadata {
    /// Metadata that is sent in full, of a result with one page.
    pub fn new(columns: Arc<[Column]>) -> Self {
        RowsMetadata { columns, ..Self::default() }
    }

    /// A hash of the columns with their types, by which a client of version 5 says which columns it knows.
    pub fn id(&self) -> Bytes {
        let mut columns = BytesMut::new();
        put_columns(&mut columns, &self.columns, Version::V5);
        Bytes::copy_from_slice(&blake3::hash(&columns).as_bytes()[..16])
    }

    pub(super) fn put(&self, out: &mut BytesMut, version: Version) {
        let changed_id = self.changed_id.as_ref().filter(|_| version >= Version::V5 && !self.is_skipped);
        let one_table = one_table(&self.columns);
        // Cassandra sends the flag for one table with skipped metadata, too.
        let flags = [
            (one_table.is_some(), flag::ONE_TABLE),
            (self.paging_state.is_some(), flag::MORE_PAGES),
            (self.is_skipped || self.columns.is_empty(), flag::NO_METADATA),
            (changed_id.is_some(), flag::CHANGED),
        ];
        out.put_i32(flags.iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).sum());
        put_length(out, self.columns.len());
        if let Some(state) = &self.paging_state {
            put_bytes(out, Some(state));
        }
        if let Some(id) = changed_id {
            put_short_bytes(out, id);
        }
        if !self.is_skipped {
            put_columns(out, &self.columns, version);
        }
    }

    /// The metadata, and the number of columns.
    pub(super) fn read(reader: &mut Reader) -> Result<(Self, usize), BodyError> {
        let flags = reader.i32("flags of metadata")?;
        let has = |flag| flags & flag != 0;
        let count = read_length(reader, "number of columns")?;
        let paging_state = if has(flag::MORE_PAGES) { reader.bytes("paging state")? } else { None };
        let changed_id = if has(flag::CHANGED) { Some(reader.short_bytes("id of result metadata")?) } else { None };
        let is_skipped = has(flag::NO_METADATA) && count > 0;
        let columns = if has(flag::NO_METADATA) { Arc::default() } else { read_columns(reader, flags, count)? };
        Ok((RowsMetadata { columns, is_skipped, paging_state, changed_id }, count))
    }
}

/// Writes the metadata of a prepared statement's markers. The form is that of a result's metadata, with the key between
/// count and columns.
pub fn put_markers(out: &mut BytesMut, markers: &[Column], key: &[u16], version: Version) {
    out.put_i32(if one_table(markers).is_some() { flag::ONE_TABLE } else { 0 });
    put_length(out, markers.len());
    if version > Version::V3 {
        put_length(out, key.len());
        key.iter().for_each(|index| out.put_u16(*index));
    }
    put_columns(out, markers, version);
}

/// The markers, and the positions of those that make up the partition key.
pub fn read_markers(reader: &mut Reader, version: Version) -> Result<(Arc<[Column]>, Vec<u16>), BodyError> {
    let flags = reader.i32("flags of metadata")?;
    let count = read_length(reader, "number of markers")?;
    let mut key = Vec::new();
    for _ in 0..if version > Version::V3 { read_length(reader, "length of the key")? } else { 0 } {
        key.push(reader.u16("position in the key")?);
    }
    Ok((read_columns(reader, flags, count)?, key))
}

/// The first column, if all are of its table.
fn one_table(columns: &[Column]) -> Option<&Column> {
    let first = columns.first()?;
    let is_same = |column: &Column| column.table == first.table && column.keyspace == first.keyspace;
    columns.iter().all(is_same).then_some(first)
}

fn put_columns(out: &mut BytesMut, columns: &[Column], version: Version) {
    let one_table = one_table(columns);
    if let Some(Column { keyspace, table, .. }) = one_table {
        put_string(out, keyspace);
        put_string(out, table);
    }
    for Column { keyspace, table, name, ty } in columns {
        if one_table.is_none() {
            put_string(out, keyspace);
            put_string(out, table);
        }
        put_string(out, name);
        put_type(out, ty, version);
    }
}

fn read_columns(reader: &mut Reader, flags: i32, count: usize) -> Result<Arc<[Column]>, BodyError> {
    let read_table = |reader: &mut Reader| -> Result<(Arc<str>, Arc<str>), BodyError> {
        Ok((Arc::from(&*reader.string("keyspace")?), Arc::from(&*reader.string("table")?)))
    };
    let one_table = if flags & flag::ONE_TABLE != 0 { Some(read_table(reader)?) } else { None };
    let mut columns = Vec::new();
    for _ in 0..count {
        let (keyspace, table) = one_table.clone().map_or_else(|| read_table(reader), Ok)?;
        let name = reader.string("name of a column")?.into();
        columns.push(Column { keyspace, table, name, ty: read_type(reader)? });
    }
    Ok(columns.into())
}

fn read_length(reader: &mut Reader, what: &'static str) -> Result<usize, BodyError> {
    let length = reader.i32(what)?;
    usize::try_from(length).map_err(|_| BodyError::Length { what, length: length.into() })
}
