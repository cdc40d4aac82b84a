#![doc = include_str!("../../../docs/format/backup.md")]

use crate::{Anchor, BackupError, Coverage, batches::KeptRecords};
use base64::{Engine, engine::general_purpose::STANDARD};
use kula_placement::form::RingForm;
use kula_storage::engine::sstable::{Component, SstableMeta, TokenSpan};
use kula_types::{NodeId, TableId, Timestamp, Token};
use kula_wire::verbs::tasks::TaskId;
use serde::{Deserialize, Serialize};
use std::fmt;

pub const HEADER: &str = "kula-backup";
pub const HEADER_COPY: &str = "kula-backup.copy";
pub const MANIFESTS: &str = "backups";
pub const PARTS: &str = "parts";
pub const DATA: &str = "data";
pub const LOCKS: &str = "locks";
pub const DAMAGED: &str = "damaged";
const MAGIC: &[u8; 8] = b"KULABACK";
const VERSION: u32 = 1;

/// The files of an SSTable that a read needs, in the order in which they are stored.
pub const FILES: [Component; 5] =
    [Component::Statistics, Component::Summary, Component::Filter, Component::Index, Component::Data];

/// The start of a backup and its task, as in `20261227-052218-123-9f31c2d4`. Names sort by time.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String")]
pub struct BackupName(String);

/// The only object of a store that is not encrypted.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Header {
    pub salt: Base64,
    pub fingerprint: Base64,
}

/// The last object of a backup.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    pub cluster: String,
    /// The nodes whose parts make up the backup.
    pub parts: Vec<NodeId>,
    /// Names of the members without a part.
    pub absent: Vec<String>,
    /// Bytes of all SSTables, and of those among them that the store did not have yet.
    pub bytes: u64,
    pub sent_bytes: u64,
    /// Whether the backup has no gaps, but for those that give only a note.
    pub is_complete: bool,
    /// The verdict by keyspace; None before cluster format 6.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub coverage: Option<Coverage>,
    /// The backup's place in the archive; None if the store had no archive of the cluster when the backup began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anchor: Option<Anchor>,
}

/// The description of one node's snapshot. The ring's owners and the schema's seals did not change while it was made.
#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Part {
    /// The newest format of SSTables that the node writes.
    pub sstable_format: u16,
    pub ring: RingForm,
    pub schema: Base64,
    pub roles: Base64,
    /// The ranges that are incomplete or damaged on the node.
    pub lacking: Vec<Lack>,
    /// Whether the snapshot has every guest that the node kept when the backup began.
    pub has_all_guests: bool,
    pub sstables: Vec<StoredSstable>,
    pub sent_bytes: u64,
    /// As in `Manifest`, for this snapshot. From cluster format 5 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub anchor: Option<Anchor>,
    /// The node's keeping of the batch log's records during a backup. From cluster format 8 on.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub batches: Option<KeptRecords>,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Lack {
    pub table: TableId,
    pub first: Token,
    pub last: Token,
}

#[derive(Clone, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct StoredSstable {
    pub shard: u16,
    /// The table of the schema. An SSTable of guests has another one in `meta`.
    pub table: TableId,
    #[serde(with = "meta")]
    pub meta: SstableMeta,
    pub content: Content,
}

/// The `FILES` of an SSTable, one after the other, cut into objects.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Content {
    pub file_bytes: [u64; FILES.len()],
    /// The digests of the objects, which are also their names.
    pub digests: Vec<String>,
}

/// Bytes within JSON.
#[derive(Clone, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Base64(pub Vec<u8>);

/// The first 64 bits of a digest; None for another name.
pub fn short(digest: &str) -> Option<u64> {
    blake3::Hash::from_hex(digest).ok()?.as_bytes().first_chunk().copied().map(u64::from_le_bytes)
}

/// Puts magic and version before the body of a header, part or manifest, and a checksum after it.
pub fn frame(body: &[u8]) -> Vec<u8> {
    let mut framed = [MAGIC, &VERSION.to_le_bytes()[..], body].concat();
    framed.extend_from_slice(blake3::hash(&framed).as_bytes());
    framed
}

/// The body of a frame. The checksum tells damage from a newer version and from a wrong passphrase.
pub fn unframe<'a>(object: &str, framed: &'a [u8]) -> Result<&'a [u8], BackupError> {
    let checked = framed.split_last_chunk::<32>().filter(|(bytes, checksum)| blake3::hash(bytes) == **checksum);
    let fields = checked.and_then(|(bytes, _)| bytes.strip_prefix(MAGIC)?.split_first_chunk());
    match fields.ok_or_else(|| BackupError::damaged(object))? {
        (version, body) if u32::from_le_bytes(*version) == VERSION => Ok(body),
        _ => Err(BackupError::Newer { object: object.into() }),
    }
}

impl BackupName {
    pub(crate) fn new(began: Timestamp, task: TaskId) -> BackupName {
        let digits: String = began.to_rfc3339().chars().filter(char::is_ascii_digit).collect();
        BackupName(format!("{}-{}-{}-{task}", &digits[..8], &digits[8..14], &digits[14..17]))
    }

    /// Whether the backup began before this time.
    pub fn is_before(&self, time: Timestamp) -> bool {
        *self < BackupName::new(time, TaskId(0))
    }

    /// The start of the backup; None for a name that no release has made.
    pub(crate) fn began(&self) -> Option<Timestamp> {
        let at = |digits: std::ops::Range<usize>| &self.0[digits];
        let text = format!(
            "{}-{}-{}T{}:{}:{}.{}Z",
            at(0..4),
            at(4..6),
            at(6..8),
            at(9..11),
            at(11..13),
            at(13..15),
            at(16..19)
        );
        let since_1970 = humantime::parse_rfc3339(&text).ok()?.duration_since(std::time::UNIX_EPOCH).ok()?;
        Timestamp::from_micros(since_1970.as_micros().try_into().ok()?).ok()
    }

    /// The backup and the node of an object in `PARTS`; None for a name of another form.
    pub(crate) fn of_part(object: &str) -> Option<(BackupName, NodeId)> {
        let (backup, node) = object.split_once('.')?;
        Some((backup.to_owned().try_into().ok()?, NodeId(node.parse().ok()?)))
    }

    pub(crate) fn manifest(&self) -> String {
        format!("{MANIFESTS}/{self}")
    }

    pub(crate) fn part(&self, node: NodeId) -> String {
        format!("{PARTS}/{self}.{}", node.0)
    }
}

impl TryFrom<String> for BackupName {
    type Error = &'static str;

    fn try_from(text: String) -> Result<BackupName, &'static str> {
        let is_valid = text.split('-').map(str::len).eq([8, 6, 3, 8])
            && text.bytes().all(|byte| byte == b'-' || byte.is_ascii_hexdigit());
        if is_valid { Ok(BackupName(text)) } else { Err("a backup has a name like 20261227-052218-123-9f31c2d4") }
    }
}

impl fmt::Display for BackupName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl Part {
    /// Notes that the snapshot lacks these tokens of a table, or of the guests for it.
    pub fn lacks(&mut self, table: TableId, is_guest: bool, TokenSpan { first, last }: TokenSpan) {
        if is_guest {
            self.has_all_guests = false;
        } else {
            self.lacking.push(Lack { table, first, last });
        }
    }
}

impl StoredSstable {
    pub fn is_guest(&self) -> bool {
        self.table != self.meta.table
    }
}

impl Content {
    /// The digest of each object, with its plain bytes.
    pub fn objects(&self) -> impl Iterator<Item = (&str, u64)> {
        let (size, bytes) = (crate::limits::OBJECT_BYTES as u64, self.bytes());
        (0..)
            .zip(&self.digests)
            .map(move |(number, digest)| (&digest[..], bytes.saturating_sub(number * size).min(size)))
    }

    pub fn bytes(&self) -> u64 {
        self.file_bytes.iter().fold(0, |sum, bytes| sum.saturating_add(*bytes))
    }
}

impl From<Base64> for String {
    fn from(bytes: Base64) -> String {
        STANDARD.encode(bytes.0)
    }
}

impl TryFrom<String> for Base64 {
    type Error = &'static str;

    fn try_from(text: String) -> Result<Base64, &'static str> {
        STANDARD.decode(text).map(Base64).map_err(|_| "not base64")
    }
}

mod meta {
    use super::{Base64, SstableMeta};
    use serde::{Deserialize, Deserializer, Serialize, Serializer, de::Error};

    pub fn serialize<S: Serializer>(meta: &SstableMeta, to: S) -> Result<S::Ok, S::Error> {
        Base64(meta.to_bytes().to_vec()).serialize(to)
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(from: D) -> Result<SstableMeta, D::Error> {
        let bytes = Base64::deserialize(from)?.0.try_into().ok();
        bytes.as_ref().and_then(SstableMeta::from_bytes).ok_or_else(|| D::Error::custom("not an entry of a manifest"))
    }
}
