//! The names of the archive's objects, and the references to them in backups and orders. Pure.

use super::ArchivePart;
use kula_types::{ClusterId, Timestamp};
use serde::{Deserialize, Serialize};
use std::{collections::BTreeMap, fmt, time::Duration};

pub const VOLUMES: &str = "volumes";
pub const CHUNKS: &str = "chunks";

/// The finding of a verification about one chunk, which is kept in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Note {
    /// The chunk cannot be read, so no replay passes it.
    Damaged,
    /// A catalog of its marks cannot be read, so no replay ends in it.
    NoCatalog,
}

/// A run of chunks that one follower has written without a break. No other process writes into it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct VolumeId {
    pub began: Timestamp,
    pub salt: u32,
}

/// All that is known of a volume without reading it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VolumeName {
    pub id: VolumeId,
    pub cluster: ClusterId,
    /// The first volume of the chain, within which no write was missed.
    pub chain: VolumeId,
    /// The number of the first chunk. Numbers run on through a chain, from 0.
    pub first: u64,
    /// The volume with the chunk before that; None at the start of a chain.
    pub parent: Option<VolumeId>,
    /// Time before the start of a backup from which a restore replays the writes.
    pub overlap: Duration,
    pub part: ArchivePart,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkName {
    pub volume: VolumeId,
    pub number: u64,
    /// The two times of the chunk's last mark.
    pub complete_until: Timestamp,
    pub nothing_after: Timestamp,
    /// The time after which a backup must have begun to make up for the keyspaces in use that this chunk's marks leave out.
    pub short_until: Option<Timestamp>,
}

/// The place of a backup in the archive.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Anchor {
    /// The cluster's chains, each with the number of chunks that the store had before any snapshot was made.
    pub(crate) chains: BTreeMap<VolumeId, u64>,
    /// A time after all snapshots.
    pub(crate) taken: Timestamp,
}

/// The mark at which a replay ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Cut {
    pub(crate) volume: VolumeId,
    pub(crate) chunk: u64,
    pub(crate) mark: usize,
    /// The restore has every quorum write that was acknowledged before this time.
    pub complete_until: Timestamp,
    /// The restore has no write that began after this time.
    pub nothing_after: Timestamp,
}

/// A time of the archive as commands print and accept it.
pub fn shown_time(time: Timestamp) -> String {
    format!("{:.23}Z", time.to_rfc3339())
}

/// The archive's times are whole milliseconds, so that the printed ones are exact.
pub fn rounded_down(time: Timestamp) -> Timestamp {
    of_millis(millis(time)).unwrap_or(time)
}

pub fn rounded_up(time: Timestamp) -> Timestamp {
    rounded_down(time.saturating_add(Duration::from_micros(999)))
}

fn millis(time: Timestamp) -> i64 {
    time.micros().max(0) / 1_000
}

fn of_millis(millis: i64) -> Option<Timestamp> {
    Timestamp::from_micros(millis.checked_mul(1_000)?).ok()
}

fn parse_time(text: &str) -> Option<Timestamp> {
    of_millis(text.parse().ok()?)
}

impl Note {
    fn prefix(self) -> &'static str {
        match self {
            Note::Damaged => "damaged.",
            Note::NoCatalog => "no-catalog.",
        }
    }

    /// The note that an object of a volume's directory is, with the number of its chunk.
    pub fn parse(name: &str) -> Option<(Note, u64)> {
        let parse = |note: Note| Some((note, name.strip_prefix(note.prefix())?.parse().ok()?));
        [Note::Damaged, Note::NoCatalog].into_iter().find_map(parse)
    }
}

impl VolumeId {
    pub fn directory(self) -> String {
        format!("{CHUNKS}/{self}")
    }

    pub fn catalog(self, number: u32) -> String {
        format!("{}/catalog.{number}", self.directory())
    }

    pub(crate) fn catalog_number(name: &str) -> Option<u32> {
        name.strip_prefix("catalog.")?.parse().ok()
    }

    pub fn note(self, note: Note, chunk: u64) -> String {
        format!("{}/{}{chunk}", self.directory(), note.prefix())
    }

    pub(super) fn parse(text: &str) -> Option<VolumeId> {
        let (began, salt) = text.split_once('-')?;
        Some(VolumeId { began: parse_time(began)?, salt: u32::from_str_radix(salt, 16).ok()? })
    }
}

impl fmt::Display for VolumeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{:08x}", millis(self.began), self.salt)
    }
}

impl From<VolumeId> for String {
    fn from(id: VolumeId) -> String {
        id.to_string()
    }
}

impl TryFrom<String> for VolumeId {
    type Error = &'static str;

    fn try_from(text: String) -> Result<VolumeId, &'static str> {
        VolumeId::parse(&text).ok_or("not the id of a volume")
    }
}

impl VolumeName {
    pub fn object(&self) -> String {
        let VolumeName { id, cluster, chain, first, parent, overlap, part } = self;
        let part = if part.is_whole() { String::new() } else { format!("_{part}").replace('/', "of") };
        let parent = parent.map_or_else(|| "none".into(), String::from);
        format!("{VOLUMES}/{id}.{}.{chain}.{first}.{parent}.{}{part}", cluster.0.simple(), overlap.as_millis())
    }

    /// The volume that an object in `VOLUMES` announces; None for a name of another form.
    pub fn parse(name: &str) -> Option<VolumeName> {
        let [id, cluster, chain, first, parent, overlap] = Vec::from_iter(name.split('.'))[..] else { return None };
        let (overlap, part) = overlap.split_once('_').unwrap_or((overlap, "1of1"));
        let parsed = VolumeName {
            id: VolumeId::parse(id)?,
            cluster: ClusterId(cluster.parse().ok()?),
            chain: VolumeId::parse(chain)?,
            first: first.parse().ok()?,
            parent: VolumeId::parse(parent),
            overlap: Duration::from_millis(overlap.parse().ok()?),
            part: part.replace("of", "/").parse().ok()?,
        };
        let is_sound = parsed.parent.is_some() == (parsed.first > 0) && parsed.object() == format!("{VOLUMES}/{name}");
        is_sound.then_some(parsed)
    }
}

impl ChunkName {
    pub fn object(&self) -> String {
        let (complete_until, nothing_after) = (millis(self.complete_until), millis(self.nothing_after));
        let short = self.short_until.map(|time| format!("_{}", millis(time))).unwrap_or_default();
        format!("{}/{:010}.{complete_until}.{nothing_after}{short}", self.volume.directory(), self.number)
    }

    /// The chunk of this name; None for another object of the volume's directory.
    pub fn parse(volume: VolumeId, name: &str) -> Option<ChunkName> {
        let [number, complete_until, nothing_after] = Vec::from_iter(name.split('.'))[..] else { return None };
        let (nothing_after, short_until) = nothing_after.split_once('_').unwrap_or((nothing_after, ""));
        let parsed = ChunkName {
            volume,
            number: number.parse().ok().filter(|number| *number < u64::MAX)?,
            complete_until: parse_time(complete_until)?,
            nothing_after: parse_time(nothing_after)?,
            short_until: parse_time(short_until),
        };
        (parsed.object() == format!("{}/{name}", volume.directory())).then_some(parsed)
    }
}

impl Cut {
    /// The mark with the earliest first time, with the times that hold for all parts, and the other marks.
    pub(crate) fn of_parts(mut cuts: Vec<Cut>) -> Option<(Cut, Vec<Cut>)> {
        cuts.sort_by_key(|cut| cut.complete_until);
        let nothing_after = cuts.iter().map(|cut| cut.nothing_after).max()?;
        Some((Cut { nothing_after, ..cuts.remove(0) }, cuts))
    }
}

impl Anchor {
    /// The anchor of a backup whose parts have these. None if a part has none.
    pub(crate) fn of_parts<'a>(mut parts: impl Iterator<Item = Option<&'a Anchor>>) -> Option<Anchor> {
        let first = parts.next()??.clone();
        parts.try_fold(first, |Anchor { chains, taken }, part| {
            let part = part?;
            let shared =
                chains.into_iter().filter_map(|(chain, count)| Some((chain, count.min(*part.chains.get(&chain)?))));
            Some(Anchor { chains: shared.collect(), taken: taken.max(part.taken) })
        })
    }

    pub(crate) fn new(chains: BTreeMap<VolumeId, u64>, taken: Timestamp) -> Option<Anchor> {
        (!chains.is_empty()).then_some(Anchor { chains, taken: rounded_up(taken) })
    }
}
