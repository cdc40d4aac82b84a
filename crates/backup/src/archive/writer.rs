//! The follower's side: `Chunker` cuts the stream into chunks, and `Uploader` stores them in order.
//!
//! A process writes only into volumes of its own, and replaces no object. So followers need no lock, and a killed one leaves a
//! valid archive.

use super::{
    ArchivePart,
    chunk::{Catalog, Chunk, ChunkHead, Mark, Times},
    index::{Archive, Trace},
    name::{ChunkName, VolumeId, VolumeName, rounded_down, rounded_up},
    restore_ends::RestoreEnds,
    source::{Batch, BatchHead},
};
use crate::{
    BackupError, Repository, limits,
    store::{Existing, Store},
};
use bytes::Bytes;
use kula_operator::TaskControl;
use kula_types::{ClusterId, Timestamp};
use std::{sync::Arc, time::Duration};

/// The chunk after which a follower goes on.
#[derive(Clone)]
pub struct Resume {
    last: Stored,
    cursor: String,
    mark: Option<Mark>,
    /// The catalog of its last mark; None if that is damaged.
    catalog: Option<Arc<Catalog>>,
}

/// A chunk in the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Stored {
    pub(crate) volume: VolumeName,
    pub(crate) chunk: ChunkName,
}

/// A chunk before it has a place in the store.
pub struct Unstored {
    cluster: ClusterId,
    begins_chain: bool,
    cursor: String,
    /// Invariant: not empty. The marks' own `catalog` is not set yet.
    marks: Vec<(Mark, Arc<Catalog>)>,
    writes: Vec<u8>,
}

/// The follower's decisions on when a chunk ends. Pure.
pub struct Chunker {
    every: Duration,
    cursor: Option<String>,
    catalog: Option<Arc<Catalog>>,
    /// The last mark of the chain, and the last one that ended a chunk.
    last: Option<Mark>,
    ended: Option<Mark>,
    open: Option<Unstored>,
    restore_ends: RestoreEnds,
}

pub struct Uploader {
    repository: Repository,
    part: ArchivePart,
    overlap: Duration,
    last: Option<Stored>,
    own: Option<OwnVolume>,
}

/// The volume into which this process writes.
struct OwnVolume {
    volume: VolumeName,
    catalog_count: u32,
    last_catalog: Option<Arc<Catalog>>,
}

impl Repository {
    /// A part's newest chunk that can be read, if possible one that follows a backup; None if a new chain must begin.
    pub fn resume(&self, cluster: ClusterId, part: ArchivePart) -> Result<Option<Resume>, BackupError> {
        let (mut archive, volumes) = (Archive::default(), self.volumes()?);
        for name in volumes.values().rev().filter(|name| (name.cluster, name.part) == (cluster, part)) {
            if archive.tips(|_| true).len() < limits::RESUME_VOLUMES {
                archive.add(*name, self.store.listed(&name.id.directory())?);
            }
        }
        let stored = |chunk: ChunkName| Some(Stored { volume: *archive.volume(chunk.volume)?, chunk });
        let tips = Vec::from_iter(archive.current_tips().into_iter().filter_map(stored));
        let mut next = tips.first().copied();
        for tip in tips.iter().rev().filter(|_| tips.len() > 1) {
            next = self.has_base(*tip)?.then_some(*tip).or(next);
        }
        while let Some(last) = next {
            match self.chunk(last.chunk) {
                // The nodes' logs have its writes, so another branch can take its place.
                Err(damage) if damage.is_damage() => next = archive.before(last.chunk).ok().flatten().and_then(stored),
                read => {
                    let ChunkHead { cursor, marks, .. } = read?.head;
                    let object = last.chunk.volume.catalog(marks.last().map_or(0, |mark| mark.catalog));
                    let catalog =
                        crate::backup::if_readable(self.document::<Catalog>(&object))?.flatten().map(Arc::new);
                    return Ok(Some(Resume { last, cursor, mark: marks.last().copied(), catalog }));
                }
            }
        }
        Ok(None)
    }

    /// The newest chunk of each other part of this one's division; None if one has none.
    pub fn newest_beside(&self, Stored { volume: own, chunk }: Stored) -> Result<Option<Vec<Stored>>, BackupError> {
        let (volumes, mut newest) = (self.volumes()?, Vec::new());
        let recent = |it: &Stored| it.chunk.nothing_after.saturating_add(limits::PAUSE_MAX) >= chunk.nothing_after;
        for part in own.part.division().filter(|part| *part != own.part) {
            let mut found = None::<Stored>;
            // Two followers may have run at once, so the newest volume need not have the newest chunk.
            let of_part = volumes.values().rev().filter(|name| (name.cluster, name.part) == (own.cluster, part));
            for name in of_part.take(limits::RESUME_VOLUMES) {
                if !found.as_ref().is_some_and(recent) {
                    let mut archive = Archive::default();
                    archive.add(*name, self.store.listed(&name.id.directory())?);
                    let last = archive.chunks().last().map(|chunk| Stored { volume: *name, chunk });
                    found = found.into_iter().chain(last).max_by_key(|it| it.chunk.nothing_after);
                }
            }
            newest.push(found);
        }
        Ok(newest.into_iter().collect())
    }

    /// The start of the latest backup that was made during a chunk's chain.
    pub fn latest_base(&self, stored: Stored) -> Result<Option<Timestamp>, BackupError> {
        let of_chain = self.bases()?.into_iter().filter(|base| base.anchor.chains.contains_key(&stored.volume.chain));
        Ok(of_chain.map(|base| base.began).max())
    }

    /// Fails if the store at the URL lacks a chunk's volume. A folder that is open takes chunks even after it was emptied or moved.
    pub fn check_in_place(&self, stored: Stored) -> Result<(), BackupError> {
        let store = match self.access.location.url {
            crate::StoreUrl::Folder(_) => Store::open(&self.access.location, false, TaskControl::default())?,
            // A new connection to a bucket would ask for new keys.
            crate::StoreUrl::Bucket { .. } => self.store.clone(),
        };
        // A store that has lost one copy of its header is still whole.
        let header =
            if store.size(crate::format::HEADER_COPY)?.is_some() { None } else { Some(crate::format::HEADER.into()) };
        for object in header.into_iter().chain([stored.volume.object()]) {
            store.size(&object)?.ok_or(BackupError::Missing { object })?;
        }
        Ok(())
    }

    /// Whether the writes up to a chunk follow a complete backup. It lists one volume at a time, back to the latest backup.
    pub fn has_base(&self, Stored { chunk, volume }: Stored) -> Result<bool, BackupError> {
        let bases = self.bases()?;
        if !bases.iter().any(|base| base.anchor.chains.contains_key(&volume.chain)) {
            return Ok(false);
        }
        let mut volumes = self.volumes()?;
        let mut trace = Trace::GoesOn { volume: chunk.volume, last: chunk.number };
        loop {
            match trace {
                Trace::Ends { has_base } => return Ok(has_base),
                Trace::GoesOn { volume, last } => {
                    let mut archive = Archive::default();
                    if let Some(name) = volumes.remove(&volume) {
                        archive.add(name, self.store.listed(&volume.directory())?);
                    }
                    trace = archive.trace(volume, last, &bases);
                }
            }
        }
    }
}

impl Resume {
    pub fn last(&self) -> Stored {
        self.last
    }

    pub fn time(&self) -> Timestamp {
        self.last.chunk.nothing_after
    }
}

impl Stored {
    /// The first time of the chunk's last mark; None until the feed has proven one.
    pub fn complete_until(&self) -> Option<Timestamp> {
        Some(self.chunk.complete_until).filter(|time| time.micros() > 0)
    }

    /// The time after which a backup must have begun for all keyspaces to be whole; None if any will do.
    pub fn short_until(&self) -> Option<Timestamp> {
        self.chunk.short_until
    }

    pub fn is_of_chain_of(&self, other: Stored) -> bool {
        self.volume.chain == other.volume.chain
    }
}

impl Chunker {
    /// `every` is the longest time between two chunks while marks advance.
    pub fn new(resume: Option<&Resume>, every: Duration) -> Chunker {
        let last = resume.and_then(|resume| resume.mark);
        let (cursor, restore_ends) = (resume.map(|it| it.cursor.clone()), RestoreEnds::default());
        Chunker {
            every,
            cursor,
            catalog: resume.and_then(|it| it.catalog.clone()),
            last,
            ended: last,
            open: None,
            restore_ends,
        }
    }

    /// The place at which the next stream must begin; None for a new chain.
    pub fn cursor(&self) -> Option<&str> {
        self.cursor.as_deref()
    }

    /// Takes a batch, and returns the chunk that it ends. Fails if no batch has brought a catalog.
    pub fn take(&mut self, Batch { head, mut writes }: Batch) -> Result<Option<Unstored>, BackupError> {
        let BatchHead { cluster, cursor, complete_until, nothing_after, logged_until, catalog, .. } = head;
        // No log tells when the schema or the roles have changed.
        let is_unchanged = |new: &Catalog| self.catalog.as_ref().is_some_and(|old| new.defines_as(old));
        let past = logged_until.zip(self.last).filter(|_| catalog.as_ref().is_none_or(is_unchanged));
        // Once a mark has a later time for its catalog, so have the others of that break.
        let is_later = |last: &Mark| past.is_none() || last.of_writes.is_some();
        let earlier = self.last.filter(is_later).map(|last| last.times_of_writes());
        let of_writes = logged_until.zip(earlier).map(|(logged, last)| Times {
            complete_until: complete_until.map_or(last.complete_until, rounded_down).max(last.complete_until),
            nothing_after: rounded_up(logged.max(last.nothing_after).min(nothing_after)),
        });
        let nothing_after =
            past.map_or(nothing_after, |(logged, last)| logged.max(last.nothing_after).min(nothing_after));
        let nothing_after = apart(rounded_up(nothing_after), self.last);
        let last_shows_end = self.last.is_some_and(|last| self.restore_ends.is_shown_at(last.nothing_after));
        self.restore_ends.note(nothing_after, catalog.as_ref());
        let complete_until = complete_until.and_then(|proven| self.restore_ends.first_time(rounded_down(proven)));
        self.catalog = catalog.map(Arc::new).or(self.catalog.take());
        let catalog = self.catalog.clone().ok_or_else(|| BackupError::failed("the node's stream has no catalog"))?;
        let (begins_chain, before) = (self.cursor.replace(cursor.clone()).is_none(), self.last);
        let open = self.open.get_or_insert_with(|| Unstored {
            cluster,
            begins_chain,
            cursor: String::new(),
            marks: Vec::new(),
            writes: Vec::new(),
        });
        open.cursor = cursor;
        open.writes.append(&mut writes);
        // A proven time stays true, also while a new stream has none yet.
        let complete_until = complete_until.max(before.map(|it| it.complete_until));
        let mark = Mark {
            complete_until: complete_until.unwrap_or(rounded_down(Timestamp::MIN)),
            nothing_after,
            bytes: open.writes.len(),
            catalog: 0,
            of_writes,
        };
        // Of the marks that prove the same time, a chunk keeps the first, the latest, and those that show the end of a restore.
        if let [.., (first, _), (latest, _)] = &open.marks[..]
            && first.complete_until == latest.complete_until
            && first.times_of_writes().complete_until == latest.times_of_writes().complete_until
            && !last_shows_end
        {
            open.marks.pop();
        }
        open.marks.push((mark, catalog));
        self.last = Some(mark);
        let is_recent = |of: Mark| mark.nothing_after <= of.complete_until.saturating_add(limits::PAUSE_MAX);
        let is_due = self.ended.is_none_or(|ended| {
            let has_news = mark.bytes > 0 || mark.complete_until > ended.complete_until;
            let waited = mark.nothing_after.micros().abs_diff(ended.nothing_after.micros());
            // An interval begins with the first chunk whose own mark is recent.
            has_news && (u128::from(waited) >= self.every.as_micros() || (is_recent(mark) && !is_recent(ended)))
        });
        Ok(if is_due || mark.bytes >= limits::CHUNK_BYTES { self.finish() } else { None })
    }

    /// Ends the open chunk, if there is one.
    pub fn finish(&mut self) -> Option<Unstored> {
        self.ended = self.last;
        self.open.take()
    }

    /// Ends the chain at a gap, and returns its last chunk.
    pub fn end_chain(&mut self) -> Option<Unstored> {
        std::mem::replace(self, Chunker::new(None, self.every)).open
    }
}

/// Gives marks different times, so that a time names one. A later second time is still true.
fn apart(time: Timestamp, before: Option<Mark>) -> Timestamp {
    let next = before.map(|before| before.nothing_after.saturating_add(Duration::from_millis(1)));
    // A clock that was far ahead must not date all later marks.
    next.filter(|next| *next < time.saturating_add(Duration::from_secs(1))).map_or(time, |next| next.max(time))
}

impl Uploader {
    pub fn new(repository: Repository, part: ArchivePart, resume: Option<&Resume>, overlap: Duration) -> Uploader {
        Uploader { repository, part, overlap, last: resume.map(|resume| resume.last), own: None }
    }

    /// Stores the next chunk. After a failure the same chunk may be given again.
    pub fn store(&mut self, unstored: &Unstored) -> Result<Stored, BackupError> {
        let Some((last_mark, _)) = unstored.marks.last() else {
            return Err(BackupError::failed("a chunk has no mark"));
        };
        let before = self.last.filter(|_| !unstored.begins_chain);
        // Each failure ends the volume. The store may have stayed away for long, and a prune may have taken the volume meanwhile.
        let own = self.own.take().filter(|OwnVolume { volume, .. }| {
            before.is_some_and(|Stored { chunk, .. }| {
                chunk.number + 1 - volume.first < limits::VOLUME_CHUNKS
                    && last_mark.nothing_after <= chunk.nothing_after.saturating_add(limits::PAUSE_MAX)
            })
        });
        let OwnVolume { volume, mut catalog_count, mut last_catalog } = match own {
            Some(own) => own,
            None => {
                let volume = self.begin_volume(unstored.cluster, before, last_mark.nothing_after)?;
                OwnVolume { volume, catalog_count: 0, last_catalog: None }
            }
        };
        let mut marks = Vec::new();
        for (mark, catalog) in &unstored.marks {
            if !last_catalog.as_ref().is_some_and(|last| Arc::ptr_eq(last, catalog)) {
                self.repository.put_document(&volume.id.catalog(catalog_count), &**catalog)?;
                (catalog_count, last_catalog) = (catalog_count + 1, Some(catalog.clone()));
            }
            marks.push(Mark { catalog: catalog_count - 1, ..*mark });
        }
        let (number, Mark { complete_until, nothing_after, .. }) =
            (before.map_or(0, |it| it.chunk.number + 1), *last_mark);
        let shortfalls = unstored.marks.iter().flat_map(|(_, catalog)| catalog.short_in_use());
        let ends =
            shortfalls.filter_map(|(_, short)| short.complete_until.and(Some(nothing_after)).or(short.lost_until));
        let lost_rows = unstored.marks.iter().flat_map(|(_, catalog)| catalog.lost_tables.values().copied());
        let chunk = ChunkName {
            volume: volume.id,
            number,
            complete_until,
            nothing_after,
            short_until: ends.chain(lost_rows).max().map(rounded_up),
        };
        let previous = before.map(|before| before.chunk.volume);
        let head = ChunkHead { chain: volume.chain, previous, part: self.part, cursor: unstored.cursor.clone(), marks };
        self.repository.put_encrypted(&chunk.object(), &Chunk::encode(&head, &unstored.writes)?)?;
        self.own = Some(OwnVolume { volume, catalog_count, last_catalog });
        Ok(*self.last.insert(Stored { volume, chunk }))
    }

    fn begin_volume(
        &self,
        cluster: ClusterId,
        before: Option<Stored>,
        began: Timestamp,
    ) -> Result<VolumeName, BackupError> {
        let [a, b, c, d, ..] = self.repository.entropy.draw()?.to_le_bytes();
        let id = VolumeId { began, salt: u32::from_le_bytes([a, b, c, d]) };
        let name = VolumeName {
            id,
            cluster,
            chain: before.map_or(id, |before| before.volume.chain),
            first: before.map_or(0, |before| before.chunk.number + 1),
            parent: before.map(|before| before.chunk.volume),
            overlap: self.overlap,
            part: self.part,
        };
        self.repository.store.put(&name.object(), Bytes::new(), Existing::Replaced).map(|()| name)
    }
}
