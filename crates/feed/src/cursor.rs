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
use kula_schema::Table;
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
    #[serde(skip)]
    pub unmarked: Unmarked,
}

/// The consumer's rows that live only by their values, as those of an `UPDATE` do. A dropped column can end them without a write.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Unmarked {
    /// A cursor before version 3 does not tell.
    #[default]
    Unknown,
    None,
    /// Such rows were sent, and the table had so many dropped columns then.
    Sent {
        dropped_columns: u64,
    },
}

impl Unmarked {
    /// The state under the table's present definition; None if a row may have ended since the definition `known`.
    pub fn follow(self, known: Definition, table: &Table) -> Option<Unmarked> {
        let present = Unmarked::Sent { dropped_columns: table.dropped_column_count() };
        match self {
            Unmarked::None => Some(self),
            Unmarked::Sent { .. } => Some(present).filter(|present| *present == self),
            Unmarked::Unknown => {
                (known.revision == table.columns_revision() || !table.has_dropped_columns()).then_some(present)
            }
        }
    }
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
        let newest = |it: &Cursor| {
            if ring.has_cursors_of_version_3() { encode(3, &(it, it.unmarked)) } else { encode(2, it) }
        };
        let mut text = newest(&self);
        while text.len() > limits::CURSOR_BYTES_MAX && self.trail.shed() {
            text = newest(&self);
        }
        text
    }

    pub fn decode(text: &str) -> Result<Cursor, FeedError> {
        let (version, body) = open(text, limits::CURSOR_BYTES_MAX)?;
        match version {
            1 => decode(&body).map(|(scope, table, snapshot, places): (_, _, _, PlacesV1)| Cursor {
                scope,
                table,
                snapshot,
                places: places.into(),
                trail: Trail::default(),
                unmarked: Unmarked::Unknown,
            }),
            2 => decode(&body),
            3 => decode(&body).map(|(cursor, unmarked): (Cursor, _)| Cursor { unmarked, ..cursor }),
            _ => Err(OF_LATER_RELEASE),
        }
    }
}

impl ArchiveCursor {
    pub fn encode(&self) -> String {
        encode(2, self)
    }

    pub fn decode(text: &str) -> Result<ArchiveCursor, FeedError> {
        let (version, body) = open(text, limits::ARCHIVE_CURSOR_BYTES_MAX)?;
        match version {
            1 => decode(&body).map(|(cluster, since, places): (_, _, PlacesV1)| ArchiveCursor {
                cluster,
                since,
                tokens: (Token::MIN, Token::MAX),
                places: places.into(),
                marks: ArchiveMarks::default(),
            }),
            2 => decode(&body),
            _ => Err(OF_LATER_RELEASE),
        }
    }
}

const DAMAGED: FeedError = FeedError::Cursor { why: "is damaged or incomplete" };
const OF_LATER_RELEASE: FeedError = FeedError::Cursor { why: "comes from a later release" };

fn encode(version: u8, cursor: &impl Serialize) -> String {
    // A cursor is far below the bound of a message.
    let mut bytes = [&[version][..], &kula_wire::encode(cursor).unwrap_or_default()].concat();
    bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());
    URL_SAFE_NO_PAD.encode(bytes)
}

/// The version and the body of a cursor's text.
fn open(text: &str, bytes_max: usize) -> Result<(u8, Vec<u8>), FeedError> {
    let text = Some(text).filter(|text| text.len() <= bytes_max).ok_or(DAMAGED)?;
    let bytes = URL_SAFE_NO_PAD.decode(text).map_err(|_| DAMAGED)?;
    let (checked, checksum) = bytes.split_last_chunk().ok_or(DAMAGED)?;
    let parts = checked.split_first().filter(|_| crc32c::crc32c(checked) == u32::from_le_bytes(*checksum));
    parts.map(|(version, body)| (*version, body.to_vec())).ok_or(DAMAGED)
}

fn decode<T: DeserializeOwned>(body: &[u8]) -> Result<T, FeedError> {
    kula_wire::decode(body).map_err(|_| DAMAGED)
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
