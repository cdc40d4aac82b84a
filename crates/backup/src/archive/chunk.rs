//! The plain bytes of a chunk, and the catalogs that its marks refer to. Pure.

use super::{ArchivePart, name::VolumeId};
use crate::{BackupError, format::Base64, limits, repository::parse};
use kula_access::Roles;
use kula_feed::Shortfall;
use kula_lattice::Join;
use kula_placement::{Ring, form::RingForm};
use kula_schema::Schema;
use kula_types::{Name, Timestamp};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

pub struct Chunk {
    pub head: ChunkHead,
    /// Encoded mutations, each after its length.
    pub writes: Vec<u8>,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ChunkHead {
    /// `chain`, `previous` and `part` repeat the volume's name, which no key protects.
    pub chain: VolumeId,
    /// The volume of the chunk before; None at the start of a chain.
    pub previous: Option<VolumeId>,
    #[serde(default, skip_serializing_if = "ArchivePart::is_whole")]
    pub part: ArchivePart,
    /// The feed's cursor at the last mark.
    pub cursor: String,
    /// Invariant: not empty, their bytes never fall, and the last has all writes.
    pub marks: Vec<Mark>,
}

/// A point to which a restore can go.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Mark {
    /// As in `Cut`. The first is 1970 until the feed has proven a time.
    pub complete_until: Timestamp,
    pub nothing_after: Timestamp,
    /// Bytes of the chunk's writes before the mark.
    pub bytes: usize,
    /// The number of the mark's catalog in the volume.
    pub catalog: u32,
    /// The times of the writes alone, if the catalog may be later than they are.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub of_writes: Option<Times>,
}

/// The two times of a `Cut`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Times {
    pub complete_until: Timestamp,
    pub nothing_after: Timestamp,
}

impl Mark {
    pub fn times_of_writes(&self) -> Times {
        self.of_writes.unwrap_or(Times { complete_until: self.complete_until, nothing_after: self.nothing_after })
    }
}

/// A cluster's ring, schema and roles at some marks, in the forms that a part has.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Catalog {
    pub(crate) ring: RingForm,
    pub(crate) schema: Base64,
    pub(crate) roles: Base64,
    /// The keyspaces for which the marks' first time does not hold.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) short: BTreeMap<Name, Shortfall>,
    /// As `ArchiveBatch::lost_tables`.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) lost_tables: BTreeMap<String, Timestamp>,
}

/// A catalog that was read.
pub struct Decoded {
    pub ring: Ring,
    pub schema: Schema,
    pub roles: Roles,
    pub short: BTreeMap<Name, Shortfall>,
    pub lost_tables: BTreeMap<String, Timestamp>,
}

impl Catalog {
    /// The shortfalls of the keyspaces in use.
    pub(crate) fn short_in_use(&self) -> impl Iterator<Item = (&Name, &Shortfall)> {
        self.short.iter().filter(|(_, short)| short.unused_since.is_none())
    }

    /// Whether nothing but seal rounds and members have changed since `earlier`, so that this catalog holds for the time between.
    pub(crate) fn defines_as(&self, earlier: &Catalog) -> bool {
        let Some((now, mut then)) = self.clone().decode().zip(earlier.clone().decode()) else { return false };
        now.schema.tables().for_each(|table| then.schema.join(then.schema.copy_seals(table)));
        let users = |schema: &Schema| Vec::from_iter(schema.tables().filter(|it| !it.is_internal()).cloned());
        let has_same_types = |name| now.schema.types_of(name).eq(then.schema.types_of(name));
        let is_own = |name: &&Name| !kula_operator::SYSTEM_KEYSPACES.contains(&name.as_str());
        let mut keyspaces = now.ring.keyspaces.keys().chain(then.ring.keyspaces.keys()).filter(is_own);
        self.roles.0 == earlier.roles.0
            && users(&now.schema) == users(&then.schema)
            && now.schema.dropped_tables().all(|id| then.schema.is_dropped(id))
            && keyspaces
                .all(|name| now.ring.settings(name) == then.ring.settings(name) && has_same_types(name.as_str()))
    }

    /// The decoded catalog; None if this release cannot read it.
    pub(crate) fn decode(self) -> Option<Decoded> {
        let (ring, schema) = (self.ring.try_into().ok()?, kula_schema::form::decode(&self.schema.0).ok()?);
        Some(Decoded {
            ring,
            schema,
            roles: kula_access::form::decode(&self.roles.0)?,
            short: self.short,
            lost_tables: self.lost_tables,
        })
    }
}

/// Appends bytes after their length.
pub fn put_field(bytes: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(&u32::try_from(bytes.len()).unwrap_or(u32::MAX).to_le_bytes());
    out.extend_from_slice(bytes);
}

/// The first field, and the bytes after it.
fn split_field(bytes: &[u8]) -> Option<(&[u8], &[u8])> {
    let (length, rest) = bytes.split_first_chunk()?;
    rest.split_at_checked(usize::try_from(u32::from_le_bytes(*length)).ok()?)
}

/// The fields of these bytes, as far as they are whole.
pub fn fields(mut bytes: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::from_fn(move || {
        let (field, rest) = split_field(bytes)?;
        bytes = rest;
        Some(field)
    })
}

impl Chunk {
    pub fn encode(head: &ChunkHead, writes: &[u8]) -> Result<Vec<u8>, BackupError> {
        let mut plain = Vec::new();
        put_field(&serde_json::to_vec(head)?, &mut plain);
        plain.extend_from_slice(&lz4_flex::block::compress(writes));
        Ok(plain)
    }

    /// The bytes are authenticated, so a form that cannot be read is that of a later release.
    pub fn decode(object: &str, plain: &[u8]) -> Result<Chunk, BackupError> {
        let newer = || BackupError::Newer { object: object.into() };
        let (head, packed) = split_field(plain).ok_or_else(newer)?;
        let head: ChunkHead = parse(object, head)?;
        let length = head.marks.last().map(|mark| mark.bytes).filter(|bytes| *bytes <= limits::CHUNK_BYTES_MAX);
        let writes = lz4_flex::block::decompress(packed, length.ok_or_else(newer)?).map_err(|_| newer())?;
        let mut start = 0;
        for mark in &head.marks {
            let part = writes.get(start..mark.bytes).ok_or_else(newer)?;
            if fields(part).map(|write| size_of::<u32>() + write.len()).sum::<usize>() != part.len() {
                return Err(newer());
            }
            start = mark.bytes;
        }
        Ok(Chunk { head, writes })
    }
}
