//! The chunks that a replay reads, and its ways around those that are lost (`docs/mechanism/archive.md`). Pure.
//!
//! The writes of a lost chunk began before the chunk ended, and reached their quorum within the archive's overlap (90 s). So
//! another follower has them if its chunks are complete up to that much later. A later backup of every node has them too.

use super::{
    index::{Archive, Base, Start},
    name::{ChunkName, Note, VolumeId, VolumeName},
};
use crate::BackupError;
use kula_types::Timestamp;
use serde::{Deserialize, Serialize};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// The volume and the number of a chunk.
pub(super) type Place = (VolumeId, u64);

/// A way around a lost chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Bridge {
    pub(super) lost: Place,
    /// The chunk that is read in its place, with all before it; None if the backup has the writes.
    pub(super) by: Option<Place>,
}

impl ChunkName {
    pub(super) fn place(self) -> Place {
        (self.volume, self.number)
    }
}

impl Archive {
    /// The chunks that a replay from a backup up to `last` reads, oldest first within each branch.
    pub(super) fn path(&self, base: &Base, last: ChunkName, bridges: &[Bridge]) -> Result<Vec<ChunkName>, BackupError> {
        let start = self.volume(last.volume).and_then(|volume| Start::of(base, volume)).ok_or_else(|| {
            BackupError::NotRestorable { why: format!("the archive has a gap after backup {}", base.name) }
        })?;
        // Each bridge is used once, so that no order can lead in a circle.
        let mut unused = BTreeMap::from_iter(bridges.iter().map(|bridge| (bridge.lost, bridge.by)));
        let (mut path, mut next) = (Vec::new(), Some(last));
        while let Some(chunk) = next.filter(|chunk| !start.is_after(*chunk)) {
            path.push(chunk);
            next = match self.place_before(chunk).and_then(|before| unused.remove(&before)) {
                Some(by) => by.map(|place| self.chunk_at(place)).transpose()?,
                None => self.before(chunk)?,
            };
        }
        path.reverse();
        Ok(path)
    }

    pub(super) fn chunk_at(&self, (volume, number): Place) -> Result<ChunkName, BackupError> {
        self.chunk(volume, number)
            .ok_or_else(|| BackupError::Missing { object: format!("{}/{number:010}.*", volume.directory()) })
    }

    /// The bridges with which a replay gets from a backup to `last`, without a write from after `until`; None if there is no way.
    pub(super) fn route(
        &self,
        base: &Base,
        has_every_copy: bool,
        last: ChunkName,
        until: Timestamp,
        damaged: &BTreeSet<Place>,
    ) -> Option<Vec<Bridge>> {
        let volume = self.volume(last.volume)?;
        let (start, snapshots) =
            (Start::of(base, volume)?, Start::of(base, &VolumeName { overlap: Duration::ZERO, ..*volume })?);
        let is_whole = |it: &ChunkName| !damaged.contains(&it.place()) && !self.has_note(*it, Note::Damaged);
        let can_bridge = |it: &ChunkName| {
            it.nothing_after <= until
                && is_whole(it)
                && self.volume(it.volume).is_some_and(|it| it.chain == volume.chain)
        };
        let (mut open, mut visited) = (vec![(last, Vec::new())], BTreeSet::from([last.place()]));
        while let Some((chunk, mut bridges)) = open.pop() {
            let Some(place) = self.place_before(chunk).filter(|_| !start.is_after(chunk)) else { return Some(bridges) };
            if !visited.insert(place) {
                continue;
            }
            let before = self.chunk(place.0, place.1);
            if let Some(before) = before.filter(|it| is_whole(it) || start.is_after(*it)) {
                open.push((before, bridges));
                continue;
            }
            // A missing chunk has lost its times with its name, but it ended before the next one.
            let lost = before.unwrap_or(chunk);
            if has_every_copy && snapshots.is_after(lost) {
                bridges.push(Bridge { lost: place, by: None });
                return Some(bridges);
            }
            // One chunk of each volume is tried, the first that is late enough: the way back from a later one passes it.
            let needed = lost.nothing_after.saturating_add(volume.overlap);
            let mut others = Vec::from_iter(self.chunks().filter(|it| it.complete_until >= needed && can_bridge(it)));
            others.dedup_by_key(|it| it.volume);
            for by in others.into_iter().filter(|it| visited.insert(it.place())) {
                open.push((by, [&bridges[..], &[Bridge { lost: place, by: Some(by.place()) }]].concat()));
            }
        }
        None
    }
}
