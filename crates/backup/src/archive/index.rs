//! The times that an archive can restore, and the chunks that each needs, from the names of its objects. Pure.
//!
//! Each chunk has one predecessor, and two followers give one chunk two successors. So a chain is a tree, and the path from its
//! start to any chunk is a complete history.

use super::{
    ArchivePart,
    name::{Anchor, ChunkName, Note, VolumeId, VolumeName, shown_time},
};
use crate::{BackupError, BackupName, limits, store::Listed};
use kula_types::{ClusterId, Timestamp};
use serde::Serialize;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

#[derive(Clone, Default)]
pub struct Archive {
    volumes: BTreeMap<VolumeId, Arc<Volume>>,
}

struct Volume {
    name: VolumeName,
    /// The chunks by number, with their stored bytes.
    chunks: BTreeMap<u64, (ChunkName, u64)>,
    /// The findings of verifications, with the numbers of their chunks.
    notes: BTreeSet<(Note, u64)>,
    others: Vec<Listed>,
}

/// A backup from which a replay can begin.
#[derive(Clone, Debug)]
pub(crate) struct Base {
    pub name: BackupName,
    pub began: Timestamp,
    pub anchor: Anchor,
}

/// Times that can all be restored, both ends included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Interval {
    pub cluster: ClusterId,
    pub first: Timestamp,
    pub last: Timestamp,
    pub ending: Ending,
}

/// The reason why an interval ends where it does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum Ending {
    /// The archive has nothing later.
    Newest,
    /// The follower was down or behind, too many nodes were away, or a catalog is damaged. No write is missing.
    Pause,
    /// Later writes are missing, so later times need a later backup.
    Gap,
}

/// The chunk in which the mark for a time lies, unless that is the last mark of the chunk before.
pub(crate) struct Located<'a> {
    pub base: &'a Base,
    pub chunk: ChunkName,
    pub before: Option<ChunkName>,
}

/// The outcome of following one volume's chunks back towards a backup.
pub(crate) enum Trace {
    Ends { has_base: bool },
    GoesOn { volume: VolumeId, last: u64 },
}

/// The objects that a prune deletes, in this order, each with its bytes.
#[derive(Default)]
pub(crate) struct Unneeded {
    pub chunks: Vec<(String, u64)>,
    pub others: Vec<(String, u64)>,
    pub volumes: Vec<String>,
    /// The first remaining chunk of each volume that has lost its beginning. Only the catalogs before its own are deleted.
    pub new_starts: Vec<ChunkName>,
}

/// A chunk with the earliest one from which the path to it is unbroken.
#[derive(Clone, Copy)]
struct Reached<'a> {
    volume: &'a Volume,
    chunk: ChunkName,
    /// The chunk after which a replay can begin at the earliest; None if the path is whole from the start of the chain.
    root: Option<ChunkName>,
}

/// The last chunk after which a replay may begin. Either bound would do if clocks were right and there were one follower.
#[derive(Clone, Copy)]
pub(super) struct Start {
    count: u64,
    time: Timestamp,
}

impl Interval {
    /// Sorts intervals, and merges those that overlap.
    pub(super) fn joined(mut spans: Vec<Interval>) -> Vec<Interval> {
        spans.sort_by_key(|span| (span.cluster, span.first, span.last));
        spans.dedup_by(|next, span| {
            let is_joined = next.cluster == span.cluster && next.first <= span.last;
            let ends_better = next.last > span.last || (next.last == span.last && next.ending < span.ending);
            if is_joined && ends_better {
                (span.last, span.ending) = (next.last, next.ending);
            }
            is_joined
        });
        spans
    }
}

impl Start {
    pub fn of(base: &Base, volume: &VolumeName) -> Option<Start> {
        Some(Start { count: *base.anchor.chains.get(&volume.chain)?, time: base.began.saturating_sub(volume.overlap) })
    }

    pub fn is_after(self, chunk: ChunkName) -> bool {
        chunk.number < self.count && chunk.nothing_after <= self.time
    }
}

impl Volume {
    fn is_damaged(&self, chunk: u64) -> bool {
        self.notes.contains(&(Note::Damaged, chunk))
    }
}

impl Reached<'_> {
    fn has_base(&self, base: &Base) -> bool {
        let start = Start::of(base, &self.volume.name).filter(|_| !self.volume.is_damaged(self.chunk.number));
        start.is_some_and(|start| self.root.is_none_or(|root| start.is_after(root)))
    }
}

impl Archive {
    pub(crate) fn add(&mut self, name: VolumeName, objects: Vec<Listed>) {
        let mut volume = Volume { name, chunks: BTreeMap::new(), notes: BTreeSet::new(), others: Vec::new() };
        for object in objects {
            match ChunkName::parse(name.id, &object.name).filter(|chunk| chunk.number >= name.first) {
                Some(chunk) => drop(volume.chunks.insert(chunk.number, (chunk, object.bytes))),
                None => {
                    volume.notes.extend(Note::parse(&object.name).filter(|_| object.bytes > 0));
                    volume.others.push(object);
                }
            }
        }
        self.volumes.insert(name.id, Arc::new(volume));
    }

    pub fn is_empty(&self) -> bool {
        self.chunks().next().is_none()
    }

    /// The clusters whose writes it has.
    pub fn clusters(&self) -> BTreeSet<ClusterId> {
        self.newest().into_keys().map(|(cluster, _)| cluster).collect()
    }

    /// The part that one cluster has written; all of it for None.
    pub fn of_cluster(mut self, cluster: Option<ClusterId>) -> Archive {
        self.volumes.retain(|_, volume| cluster.is_none_or(|it| it == volume.name.cluster));
        self
    }

    pub(super) fn of_part(&self, part: ArchivePart) -> Archive {
        let own = self.volumes.iter().filter(|(_, volume)| volume.name.part == part);
        Archive { volumes: own.map(|(id, volume)| (*id, volume.clone())).collect() }
    }

    pub(super) fn part_of(&self, chunk: ChunkName) -> ArchivePart {
        self.volume(chunk.volume).map_or(ArchivePart::WHOLE, |volume| volume.part)
    }

    /// Stored bytes of all chunks.
    pub fn bytes(&self) -> u64 {
        self.volumes.values().flat_map(|volume| volume.chunks.values()).map(|(_, bytes)| bytes).sum()
    }

    pub(crate) fn chunks(&self) -> impl Iterator<Item = ChunkName> {
        self.volumes.values().flat_map(|volume| volume.chunks.values().map(|(chunk, _)| *chunk))
    }

    pub(crate) fn volume(&self, id: VolumeId) -> Option<&VolumeName> {
        self.volumes.get(&id).map(|volume| &volume.name)
    }

    pub(crate) fn chunk(&self, volume: VolumeId, number: u64) -> Option<ChunkName> {
        self.volumes.get(&volume)?.chunks.get(&number).map(|(chunk, _)| *chunk)
    }

    pub(crate) fn stored_bytes(&self, chunk: ChunkName) -> u64 {
        self.volumes
            .get(&chunk.volume)
            .and_then(|volume| volume.chunks.get(&chunk.number))
            .map_or(0, |(_, bytes)| *bytes)
    }

    pub(crate) fn has_note(&self, chunk: ChunkName, note: Note) -> bool {
        self.volumes.get(&chunk.volume).is_some_and(|volume| volume.notes.contains(&(note, chunk.number)))
    }

    /// The volume and number of a chunk's predecessor; None at the start of a chain.
    pub(crate) fn place_before(&self, chunk: ChunkName) -> Option<(VolumeId, u64)> {
        let name = self.volume(chunk.volume)?;
        let volume = if chunk.number == name.first { name.parent? } else { name.id };
        Some((volume, chunk.number.checked_sub(1)?))
    }

    /// A chunk's predecessor. Fails if the store lacks it.
    pub(crate) fn before(&self, chunk: ChunkName) -> Result<Option<ChunkName>, BackupError> {
        let Some((volume, number)) = self.place_before(chunk) else { return Ok(None) };
        let object = || format!("{}/{number:010}.*", volume.directory());
        self.chunk(volume, number).map(Some).ok_or_else(|| BackupError::Missing { object: object() })
    }

    /// The chains of a cluster, each with the number of its chunks.
    pub(crate) fn chains(&self, cluster: ClusterId) -> BTreeMap<VolumeId, u64> {
        let mut chains = BTreeMap::new();
        for volume in self.volumes.values().filter(|volume| volume.name.cluster == cluster) {
            if let Some(last) = volume.chunks.keys().next_back() {
                let count = chains.entry(volume.name.chain).or_default();
                *count = (last + 1).max(*count);
            }
        }
        chains
    }

    /// The last chunk of each volume that `is_wanted`, newest first.
    pub(crate) fn tips(&self, is_wanted: impl Fn(&VolumeName) -> bool) -> Vec<ChunkName> {
        let volumes = self.volumes.values().filter(|volume| is_wanted(&volume.name));
        let mut tips = Vec::from_iter(volumes.filter_map(|volume| Some(volume.chunks.values().next_back()?.0)));
        tips.sort_by_key(|tip| std::cmp::Reverse((tip.nothing_after, tip.number)));
        tips
    }

    /// The newest chunk of each cluster and part.
    pub(super) fn newest(&self) -> BTreeMap<(ClusterId, ArchivePart), ChunkName> {
        let tips = self.tips(|_| true).into_iter().rev();
        tips.filter_map(|tip| Some(((self.volume(tip.volume)?.cluster, self.part_of(tip)), tip))).collect()
    }

    /// All chunks, each after its predecessor.
    fn reached(&self) -> Vec<Reached<'_>> {
        let mut volumes = Vec::from_iter(self.volumes.values());
        volumes.sort_by_key(|volume| volume.name.first);
        let (mut all, mut positions) = (Vec::<Reached<'_>>::new(), BTreeMap::new());
        for (volume, (chunk, _)) in volumes.into_iter().flat_map(|it| it.chunks.values().map(move |chunk| (it, chunk)))
        {
            let root = match self.place_before(*chunk) {
                _ if volume.is_damaged(chunk.number) => Some(*chunk),
                Some(place) => positions.get(&place).map_or(Some(*chunk), |before: &usize| all[*before].root),
                None => None,
            };
            positions.insert((chunk.volume, chunk.number), all.len());
            all.push(Reached { volume, chunk: *chunk, root });
        }
        all
    }

    /// The earliest time whose mark is found through this chunk. None if no replay can end at the chunk's own last mark.
    fn first_time(&self, chunk: ChunkName) -> Option<Timestamp> {
        let can_end_in = |it: &ChunkName| {
            let is_recent = chunk.nothing_after <= it.complete_until.saturating_add(limits::PAUSE_MAX);
            is_recent && !self.has_note(*it, Note::NoCatalog)
        };
        let before =
            self.before(chunk).ok().flatten().filter(|it| can_end_in(it) && !self.has_note(*it, Note::Damaged));
        can_end_in(&chunk).then(|| before.unwrap_or(chunk).nothing_after.min(chunk.nothing_after))
    }

    /// The restorable times of an archive with one part, by cluster and time.
    pub(super) fn intervals_of_part(&self, bases: &[Base]) -> Vec<Interval> {
        let (reached, newest, mut spans) = (self.reached(), self.newest(), Vec::new());
        let is_newest =
            |it: &Reached<'_>| newest.get(&(it.volume.name.cluster, it.volume.name.part)) == Some(&it.chunk);
        // The time up to which any follower has all writes after each backup.
        let reach_of = |base: &Base| {
            let ends = reached.iter().filter(|it| it.has_base(base));
            ends.filter(|it| is_newest(it) || self.first_time(it.chunk).is_some())
                .map(|it| it.chunk.nothing_after)
                .max()
        };
        let reaches = Vec::from_iter(bases.iter().map(|base| (base, reach_of(base))));
        for it @ Reached { volume, chunk, .. } in &reached {
            // A later backup names the chains that had ended too, but it closes no gap after them.
            let own =
                || reaches.iter().filter(|(base, _)| base.anchor.taken <= chunk.nothing_after && it.has_base(base));
            let taken = own().map(|(base, _)| base.anchor.taken).min();
            let Some(first) = taken.zip(self.first_time(*chunk)).map(|(taken, first)| taken.max(first)) else {
                continue;
            };
            let ending = if is_newest(it) {
                Ending::Newest
            } else if own().any(|(_, reach)| *reach > Some(chunk.nothing_after)) {
                Ending::Pause
            } else {
                Ending::Gap
            };
            let span = Interval { cluster: volume.name.cluster, first, last: chunk.nothing_after, ending };
            spans.extend((first <= span.last).then_some(span));
        }
        Interval::joined(spans)
    }

    /// The times at which the marks left a keyspace in use out, or it had a gap since the last backup.
    pub(super) fn partial(&self, bases: &[Base]) -> Vec<Interval> {
        let span = |it: &Reached<'_>| {
            let (short_until, last) = (it.chunk.short_until?, it.chunk.nothing_after);
            let base = bases
                .iter()
                .filter(|base| base.anchor.taken <= last && it.has_base(base))
                .max_by_key(|base| base.began)?;
            let last = if base.began > short_until { base.anchor.taken } else { last };
            let first = self.first_time(it.chunk).filter(|first| *first <= last)?;
            Some(Interval { cluster: it.volume.name.cluster, first, last, ending: Ending::Newest })
        };
        Interval::joined(self.reached().iter().filter_map(span).collect())
    }

    /// Whether the writes of a volume, up to this chunk of it, follow one of the backups.
    pub(crate) fn trace(&self, volume: VolumeId, last: u64, bases: &[Base]) -> Trace {
        let Some(volume) = self.volumes.get(&volume) else { return Trace::Ends { has_base: false } };
        let starts = Vec::from_iter(bases.iter().filter_map(|base| Start::of(base, &volume.name)));
        for number in (volume.name.first..=last).rev() {
            match volume.chunks.get(&number) {
                Some((chunk, _)) if starts.iter().any(|it| it.is_after(*chunk)) => {
                    return Trace::Ends { has_base: true };
                }
                Some(_) if !volume.is_damaged(number) => {}
                _ => return Trace::Ends { has_base: false },
            }
        }
        match volume.name.parent.filter(|_| !starts.is_empty()) {
            Some(parent) => Trace::GoesOn { volume: parent, last: volume.name.first - 1 },
            None => Trace::Ends { has_base: !starts.is_empty() },
        }
    }

    /// The newest chunk, and those of the followers that ran beside its writer until a moment ago. Newest first.
    pub(crate) fn current_tips(&self) -> Vec<ChunkName> {
        let mut tips = self.tips(|_| true);
        let Some(newest) = tips.first().copied() else { return tips };
        let cluster = |tip: &ChunkName| self.volume(tip.volume).map(|volume| volume.cluster);
        let since = newest.nothing_after.saturating_sub(limits::TIP_CURRENT_FOR).max(newest.volume.began);
        tips.retain(|tip| *tip == newest || (tip.nothing_after > since && cluster(tip) == cluster(&newest)));
        tips
    }

    /// Whether the newest writes of an archive with one part follow one of the backups.
    pub(super) fn follows_one_of(&self, bases: &[Base]) -> bool {
        let tips = self.current_tips();
        self.reached().iter().any(|it| tips.contains(&it.chunk) && bases.iter().any(|base| it.has_base(base)))
    }

    /// The chunks through which the mark for a time is found.
    fn holding(&self, time: Timestamp) -> impl Iterator<Item = Reached<'_>> {
        self.reached().into_iter().filter(move |Reached { chunk, .. }| {
            self.first_time(*chunk).is_some_and(|first| (first..=chunk.nothing_after).contains(&time))
        })
    }

    /// The places of a time, one for each follower that has it, each with the latest backup that can be its base.
    pub(super) fn places_of<'a>(&self, time: Timestamp, bases: &'a [Base]) -> Vec<Located<'a>> {
        let located = |it: Reached<'_>| {
            let base = bases
                .iter()
                .filter(|base| base.anchor.taken <= time && it.has_base(base))
                .max_by_key(|base| base.began)?;
            Some(Located { base, chunk: it.chunk, before: self.before(it.chunk).ok().flatten() })
        };
        self.holding(time).filter_map(located).collect()
    }

    /// The loss of a chunk that cuts a time off from an earlier backup.
    pub(super) fn loss_before(&self, time: Timestamp, bases: &[Base]) -> Option<BackupError> {
        let is_anchored = |it: &Reached<'_>| {
            bases.iter().any(|base| base.anchor.taken <= time && Start::of(base, &it.volume.name).is_some())
        };
        self.loss_at(self.holding(time).filter(is_anchored).find_map(|it| it.root)?)
    }

    /// The loss that makes this chunk a root.
    fn loss_at(&self, root: ChunkName) -> Option<BackupError> {
        if self.has_note(root, Note::Damaged) {
            Some(BackupError::damaged(&root.object()))
        } else {
            self.before(root).err()
        }
    }

    pub(super) fn refusal(&self, time: Timestamp, lost: Option<String>, bases: &[Base]) -> BackupError {
        let intervals = self.intervals(bases);
        let before = intervals.iter().map(|it| it.last).filter(|last| *last < time).max();
        let after = intervals.iter().map(|it| it.first).filter(|first| *first > time).min();
        let nearest = match nearest_times(before, after) {
            Some(nearest) => nearest,
            None if self.is_empty() => {
                "the store has no archive of the cluster, which `kula backup follow` writes".into()
            }
            None if !self.missing_parts().is_empty() => {
                "no time is restorable until all parts have a follower, and then a backup".into()
            }
            None => "no time is restorable, because no complete backup was made while the archive went on".into(),
        };
        let cause = lost.map(|lost| format!(", because {lost}")).unwrap_or_default();
        BackupError::NotRestorable { why: format!("{} cannot be restored{cause}; {nearest}", shown_time(time)) }
    }

    /// The chunks that a replay from one of the backups would read, and the missing ones among those.
    pub(crate) fn needed_by(&self, bases: &[Base]) -> (Vec<ChunkName>, Vec<BackupError>) {
        let is_needed = |chunk: &ChunkName| {
            let starts = bases.iter().filter_map(|base| Start::of(base, self.volume(chunk.volume)?));
            starts.into_iter().any(|start| !start.is_after(*chunk))
        };
        let needed = Vec::from_iter(self.chunks().filter(is_needed));
        // Several volumes may go on from one chunk.
        let missing = needed.iter().filter_map(|chunk| Some((self.place_before(*chunk), self.before(*chunk).err()?)));
        let missing = BTreeMap::from_iter(missing).into_values().collect();
        (needed, missing)
    }

    /// The objects that no backup needs. `kept` are the backups that stay and have an anchor. Any other that stays, or runs, or
    /// will be made, began at `others_began` of its cluster or later.
    pub(crate) fn unneeded(&self, kept: &[Base], others_began: impl Fn(ClusterId) -> Timestamp) -> Unneeded {
        let overlap = self.volumes.values().map(|volume| volume.name.overlap).max().unwrap_or_default();
        let start_of = |volume: &Volume| {
            let starts = kept.iter().filter_map(|base| Start::of(base, &VolumeName { overlap, ..volume.name }));
            let of_others = Start { count: u64::MAX, time: others_began(volume.name.cluster).saturating_sub(overlap) };
            starts.fold(of_others, |one, other| Start {
                count: one.count.min(other.count),
                time: one.time.min(other.time),
            })
        };
        // The chunk before the first that a replay reads proves that none is missing, and a follower resumes from the newest.
        let (mut newest, current) = (self.newest(), self.current_divisions());
        newest.retain(|(cluster, part), _| current.contains(&(*cluster, part.first())));
        let mut needed = BTreeSet::from_iter(newest.into_values().map(|chunk| (chunk.volume, chunk.number)));
        for volume in self.volumes.values() {
            let start = start_of(volume);
            for (chunk, _) in volume.chunks.values().filter(|(chunk, _)| !start.is_after(*chunk)) {
                needed.extend([(chunk.volume, chunk.number)].into_iter().chain(self.place_before(*chunk)));
            }
        }
        let mut unneeded = Unneeded::default();
        for (id, volume) in &self.volumes {
            let old = volume.chunks.values().filter(|(chunk, _)| !needed.contains(&(*id, chunk.number)));
            let old = Vec::from_iter(old.map(|(chunk, bytes)| (chunk.object(), *bytes)));
            // A new volume has no chunk yet.
            if old.len() == volume.chunks.len() && id.began <= start_of(volume).time {
                let object = |other: &Listed| (format!("{}/{}", id.directory(), other.name), other.bytes);
                unneeded.others.extend(volume.others.iter().map(object));
                unneeded.volumes.push(volume.name.object());
            }
            unneeded.chunks.extend(old);
            let first = volume.chunks.values().map(|(chunk, _)| *chunk).find(|it| needed.contains(&(*id, it.number)));
            unneeded.new_starts.extend(first.filter(|it| it.number > volume.name.first));
        }
        unneeded
    }

    /// The catalogs of a volume with a number below `first`, each with its bytes.
    pub(crate) fn catalogs_before(&self, id: VolumeId, first: u32) -> impl Iterator<Item = (String, u64)> {
        self.volumes.get(&id).into_iter().flat_map(|volume| &volume.others).filter_map(move |other| {
            let number = VolumeId::catalog_number(&other.name).filter(|number| *number < first)?;
            Some((id.catalog(number), other.bytes))
        })
    }
}

impl Base {
    pub fn new(name: &BackupName, anchor: Option<Anchor>) -> Option<Base> {
        Some(Base { began: name.began()?, name: name.clone(), anchor: anchor? })
    }
}

/// The end of a refusal, which names the restorable times on both sides of the wanted one.
pub(super) fn nearest_times(before: Option<Timestamp>, after: Option<Timestamp>) -> Option<String> {
    Some(match (before.map(shown_time), after.map(shown_time)) {
        (Some(before), Some(after)) => format!("the nearest restorable times are {before} and {after}"),
        (Some(before), None) => format!("the latest restorable time is {before}"),
        (None, Some(after)) => format!("the earliest restorable time is {after}"),
        (None, None) => return None,
    })
}
