//! RESULT, the response to a successful request.

use super::{
    event::SchemaChange,
    reader::{BodyError, Reader},
    rows::{Column, Rows, RowsMetadata, put_markers, read_markers},
    version::Version,
    writer::{put_short_bytes, put_string},
};
use bytes::{BufMut, Bytes, BytesMut};
use std::sync::Arc;

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum QueryResult {
    Void,
    Rows(Rows),
    /// The answer to `USE`.
    KeyspaceSet(String),
    Prepared(Prepared),
    SchemaChanged(SchemaChange),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Prepared {
    /// Must be the same on all nodes and for ever: drivers give a statement up if it changes.
    pub id: Bytes,
    /// Identifies the result's columns. Version 5 only, and there always present.
    pub result_metadata_id: Option<Bytes>,
    pub markers: Arc<[Column]>,
    /// Positions of the markers that make up the partition key, in its order. Empty if a part of it has no marker.
    pub key_markers: Vec<u16>,
    /// No columns for a statement that answers no rows.
    pub result: RowsMetadata,
}

mod kind {
    pub const VOID: i32 = 1;
    pub const ROWS: i32 = 2;
    pub const KEYSPACE_SET: i32 = 3;
    pub const PREPARED: i32 = 4;
    pub const SCHEMA_CHANGED: i32 = 5;
}

impl QueryResult {
    /// Writes the result, but for the values of its rows.
    pub(super) fn put(&self, out: &mut BytesMut, version: Version) {
        match self {
            QueryResult::Void => out.put_i32(kind::VOID),
            QueryResult::Rows(rows) => {
                out.put_i32(kind::ROWS);
                rows.put_head(out, version);
            }
            QueryResult::KeyspaceSet(keyspace) => {
                out.put_i32(kind::KEYSPACE_SET);
                put_string(out, keyspace);
            }
            QueryResult::Prepared(prepared) => {
                out.put_i32(kind::PREPARED);
                prepared.put(out, version);
            }
            QueryResult::SchemaChanged(change) => {
                out.put_i32(kind::SCHEMA_CHANGED);
                change.put(out);
            }
        }
    }

    pub(super) fn read(reader: &mut Reader, version: Version) -> Result<Self, BodyError> {
        Ok(match reader.i32("kind of result")? {
            kind::VOID => QueryResult::Void,
            kind::ROWS => QueryResult::Rows(Rows::read(reader)?),
            kind::KEYSPACE_SET => QueryResult::KeyspaceSet(reader.string("keyspace")?.into()),
            kind::PREPARED => QueryResult::Prepared(Prepared::read(reader, version)?),
            kind::SCHEMA_CHANGED => QueryResult::SchemaChanged(SchemaChange::read(reader)?),
            code => return Err(BodyError::Unknown { what: "kind of result", code: code.into() }),
        })
    }
}

impl Prepared {
    fn put(&self, out: &mut BytesMut, version: Version) {
        put_short_bytes(out, &self.id);
        if version >= Version::V5 {
            put_short_bytes(out, self.result_metadata_id.as_deref().unwrap_or_default());
        }
        put_markers(out, &self.markers, &self.key_markers, version);
        self.result.put(out, version);
    }

    fn read(reader: &mut Reader, version: Version) -> Result<Self, BodyError> {
        let id = reader.short_bytes("id of a prepared statement")?;
        let result_metadata_id =
            if version >= Version::V5 { Some(reader.short_bytes("id of result metadata")?) } else { None };
        let (markers, key_markers) = read_markers(reader, version)?;
        let (result, _) = RowsMetadata::read(reader)?;
        Ok(Prepared { id, result_metadata_id, markers, key_markers, result })
    }
}
