//! The cursor: all that a feed needs to resume, as text that the consumer keeps.
//!
#![doc = include_str!("../../../docs/format/cursor.md")]

use crate::{
    FeedError, Form, limits,
    machine::{ArchiveMarks, Members, Places, PlacesV1, Trail},
    verbs::Definition,
};
use base64::{Engine, engine::general_purpose::URL_SAFE_NO_PAD};
use kula_placement::Ring;
use kula_types::{ClusterId, Name, TableId, Timestamp, Token};
use serde::{Deserialize, Serialize, de::DeserializeOwned};

/// The part of a cluster's changes that a feed covers. It never changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Scope {
    pub cluster: ClusterId,
    /// The table's identity, which outlasts truncates.
    pub table: TableId,
    pub form: Form,
    pub first_token: Token,
    pub last_token: Token,
    /// The only data centre whose nodes are asked.
    pub dc: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    pub scope: Scope,
    /// The table as the consumer knows it.
    pub table: Definition,
    /// The token at which the snapshot goes on; None once it is over.
    pub snapshot: Option<Token>,
    pub places: Places,
    pub trail: Trail,
}

/// The cursor of the archive's feed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ArchiveCursor {
    pub cluster: ClusterId,
    /// As `Schema::archive_since`.
    pub since: Timestamp,
    /// The first and the last token.
    pub tokens: (Token, Token),
    pub places: Places,
    pub marks: ArchiveMarks,
}

impl Cursor {
    /// The text in the newest version that all members of this ring read.
    pub fn encode(mut self, ring: &Ring) -> String {
        if ring.forgets_history() {
            let mut text = encode(2, &self);
            while text.len() > limits::CURSOR_BYTES_MAX && self.trail.shed() {
                text = encode(2, &self);
            }
            return text;
        }
        encode(1, &(self.scope, self.table, self.snapshot, PlacesV1::from(self.places)))
    }

    pub fn decode(text: &str) -> Result<Cursor, FeedError> {
        decode(text, limits::CURSOR_BYTES_MAX, |(scope, table, snapshot, places): (_, _, _, PlacesV1)| Cursor {
            scope,
            table,
            snapshot,
            places: places.into(),
            trail: Trail::default(),
        })
    }
}

impl ArchiveCursor {
    /// The cursor's text, in the newest version that all members of this ring read.
    pub fn encode(self, ring: &Ring) -> String {
        if ring.forgets_history() {
            return encode(2, &self);
        }
        encode(1, &(self.cluster, self.since, PlacesV1::from(self.places)))
    }

    pub fn decode(text: &str) -> Result<ArchiveCursor, FeedError> {
        decode(text, limits::ARCHIVE_CURSOR_BYTES_MAX, |(cluster, since, places): (_, _, PlacesV1)| ArchiveCursor {
            cluster,
            since,
            tokens: (Token::MIN, Token::MAX),
            places: places.into(),
            marks: ArchiveMarks::default(),
        })
    }
}

fn encode(version: u8, cursor: &impl Serialize) -> String {
    // A cursor is far below the bound of a message.
    let mut bytes = [&[version][..], &kula_wire::encode(cursor).unwrap_or_default()].concat();
    bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());
    URL_SAFE_NO_PAD.encode(bytes)
}

fn decode<V1: DeserializeOwned, C: DeserializeOwned>(
    text: &str,
    bytes_max: usize,
    of_v1: fn(V1) -> C,
) -> Result<C, FeedError> {
    let damaged = || FeedError::Cursor { why: "is damaged or incomplete" };
    let text = Some(text).filter(|text| text.len() <= bytes_max).ok_or_else(damaged)?;
    let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| damaged())?;
    let (checked, checksum) = bytes.split_last_chunk().ok_or_else(damaged)?;
    match checked.split_first().filter(|_| crc32c::crc32c(checked) == u32::from_le_bytes(*checksum)) {
        Some((1, body)) => kula_wire::decode(body).map(of_v1).map_err(|_| damaged()),
        Some((2, body)) => kula_wire::decode(body).map_err(|_| damaged()),
        Some(_) => Err(FeedError::Cursor { why: "comes from a later release" }),
        None => Err(damaged()),
    }
}

impl Scope {
    pub fn members<'a>(&'a self, ring: &'a Ring, keyspace: &'a Name) -> Members<'a> {
        let (keyspaces, tokens) = (std::slice::from_ref(keyspace), self.first_token..=self.last_token);
        Members { ring, keyspaces, dc: self.dc.as_deref(), tokens }
    }

    /// Refuses the scope of a cursor that belongs to another feed than this one.
    pub fn check(&self, of_cursor: &Scope) -> Result<(), FeedError> {
        let differences = [
            (self.cluster != of_cursor.cluster, "belongs to another cluster"),
            (self.table != of_cursor.table, "belongs to another table, or to one of this name that was dropped"),
            (self.form != of_cursor.form, "belongs to a feed of the other form"),
            (self.first_token != of_cursor.first_token, "belongs to other tokens"),
            (self.last_token != of_cursor.last_token, "belongs to other tokens"),
            (self.dc != of_cursor.dc, "belongs to a feed of other data centres"),
        ];
        differences.into_iter().find(|(differs, _)| *differs).map_or(Ok(()), |(_, why)| Err(FeedError::Cursor { why }))
    }
}
