//! The archive's objects in a store: their listing, reading and verification. Every call blocks.

use super::{
    chunk::{Catalog, Chunk, Decoded},
    index::{Archive, Interval},
    name::{ChunkName, Note, VOLUMES, VolumeId, VolumeName},
};
use crate::{
    ArchiveScope, BackupError, Repository, background::in_parallel, backup::if_readable, limits, store::Existing,
    stored_files::Segments,
};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};

/// The outcome of the archive's verification.
#[derive(Default)]
#[non_exhaustive]
pub struct Verified {
    pub chunks: u64,
    /// Invariant: each `is_damage`.
    pub findings: Vec<BackupError>,
}

impl Repository {
    /// Lists the archive, and reads none of it.
    pub fn archive(&self) -> Result<Archive, BackupError> {
        let (store, mut archive) = (self.store.clone(), Archive::default());
        let listed = move |name: VolumeName| Ok((name, store.listed(&name.id.directory())?));
        for volume in in_parallel(self.volumes()?.into_values(), limits::REQUESTS_IN_FLIGHT, listed) {
            volume.map(|(name, objects)| archive.add(name, objects))?;
        }
        Ok(archive)
    }

    pub(crate) fn volumes(&self) -> Result<BTreeMap<VolumeId, VolumeName>, BackupError> {
        Ok(self.store.list(VOLUMES)?.iter().filter_map(|it| VolumeName::parse(it)).map(|it| (it.id, it)).collect())
    }

    /// The restorable times, and whether a new backup is needed before any later time is among them.
    pub fn restorable(&self, archive: &Archive) -> Result<(Vec<Interval>, bool), BackupError> {
        let bases = if archive.is_empty() { Vec::new() } else { self.bases()? };
        Ok((archive.intervals(&bases), archive.needs_backup(&bases)))
    }

    /// The times that may not be restorable for every keyspace, because too few of its logs were read.
    pub fn partly_restorable(&self, archive: &Archive) -> Result<Vec<Interval>, BackupError> {
        let has_any = archive.chunks().any(|chunk| chunk.short_until.is_some());
        Ok(if has_any { archive.partial(&self.bases()?) } else { Vec::new() })
    }

    pub(crate) fn chunk(&self, name: ChunkName) -> Result<Chunk, BackupError> {
        let object = name.object();
        self.decrypted(&object, |plain| Chunk::decode(&object, plain))?.ok_or(BackupError::Missing { object })
    }

    /// Reads chunks ahead of their use. Each comes with its own result.
    pub(crate) fn chunks(
        &self,
        archive: &Archive,
        names: impl IntoIterator<Item = ChunkName>,
    ) -> impl Iterator<Item = (ChunkName, Result<Chunk, BackupError>)> {
        let names = Vec::from_iter(names);
        // The chunks wait in their stored form. Those of a quiet cluster are tiny, and cost only round trips.
        let largest = names.iter().map(|name| archive.stored_bytes(*name)).max().unwrap_or(0).max(1);
        let width = usize::try_from(limits::CHUNKS_AHEAD_BYTES / largest).unwrap_or(usize::MAX);
        let (repository, mut memory) = (self.clone(), self.buffer());
        let chunk_bytes = usize::try_from(largest.min(limits::DOCUMENT_BYTES_MAX)).unwrap_or(0);
        let width = memory.fit(2..=width.clamp(2, limits::REQUESTS_IN_FLIGHT), chunk_bytes);
        let fetched = in_parallel(names.clone(), width, move |name: ChunkName| {
            let object = name.object();
            repository.decrypted(&object, |plain| Ok(plain.to_vec()))?.ok_or(BackupError::Missing { object })
        });
        names.into_iter().zip(fetched).map(move |(name, plain)| {
            let _held_until_the_last_chunk = &memory;
            let links =
                (archive.volume(name.volume).map(|it| (it.chain, it.part)), archive.place_before(name).map(|it| it.0));
            let chunk = plain.and_then(|plain| Chunk::decode(&name.object(), &plain));
            let is_spliced =
                chunk.as_ref().is_ok_and(|it| links != (Some((it.head.chain, it.head.part)), it.head.previous));
            (name, if is_spliced { Err(BackupError::damaged(&name.object())) } else { chunk })
        })
    }

    pub(crate) fn catalog(&self, volume: VolumeId, number: u32) -> Result<Decoded, BackupError> {
        let object = volume.catalog(number);
        match self.document::<Catalog>(&object)? {
            Some(catalog) => catalog.decode().ok_or(BackupError::Newer { object }),
            None => Err(BackupError::Missing { object }),
        }
    }

    /// The catalog of a chunk's last mark.
    pub(crate) fn last_catalog(&self, chunk: ChunkName) -> Result<Decoded, BackupError> {
        self.catalog(chunk.volume, self.chunk(chunk)?.head.marks.last().map_or(0, |mark| mark.catalog))
    }

    /// The archive's setting in each interval; None if its catalog cannot be read. A chain has one setting, so few are read.
    pub fn scopes(&self, archive: &Archive, intervals: &[Interval]) -> Result<Vec<Option<ArchiveScope>>, BackupError> {
        let by_end = BTreeMap::from_iter(archive.chunks().filter_map(|chunk| {
            archive.volume(chunk.volume).map(|it| ((it.cluster, chunk.nothing_after), (it.chain, chunk)))
        }));
        let mut of_chains = BTreeMap::<VolumeId, Option<ArchiveScope>>::new();
        let scope = |interval: &Interval| {
            let Some((chain, chunk)) = by_end.get(&(interval.cluster, interval.last)) else { return Ok(None) };
            let known = of_chains.entry(*chain).or_default();
            if known.is_none() {
                *known = if_readable(self.last_catalog(*chunk))?.map(|it| it.schema.archive_scope().clone());
            }
            Ok(known.clone())
        };
        intervals.iter().map(scope).collect()
    }

    /// Reads the chunks that follow one backup, or all chunks. It notes the damaged ones in the store if it may, so that
    /// lists and followers know of them. `advance` is told the stored bytes of each chunk.
    pub fn verify_archive(
        &self,
        archive: &Archive,
        after: Option<&crate::Backup>,
        mut advance: impl FnMut(u64),
    ) -> Result<Verified, BackupError> {
        let (chunks, findings) = match after {
            Some(backup) => archive.needed_by(backup.base().as_slice()),
            None if archive.is_empty() => Default::default(),
            None => (archive.chunks().collect(), archive.needed_by(&self.bases()?).1),
        };
        let (mut verified, mut catalogs) = (Verified { chunks: 0, findings }, BTreeMap::new());
        for (name, chunk) in self.chunks(archive, chunks) {
            advance(archive.stored_bytes(name));
            let (mut found, mut note) = (Vec::new(), Note::NoCatalog);
            match chunk {
                Err(damage) if damage.is_damage() => (found, note) = (vec![damage], Note::Damaged),
                chunk => {
                    for number in BTreeSet::from_iter(chunk?.head.marks.iter().map(|mark| mark.catalog)) {
                        let read = || self.catalog(name.volume, number).map(drop);
                        match catalogs.entry((name.volume, number)).or_insert_with(read).clone() {
                            Err(damage) if damage.is_damage() => found.push(damage),
                            catalog => catalog?,
                        }
                    }
                }
            }
            // A prune has deleted the chunk since it was listed.
            if !found.is_empty() && self.store.size(&name.object())?.is_none() {
                continue;
            }
            for kind in [Note::Damaged, Note::NoCatalog] {
                let holds = kind == note && !found.is_empty();
                if holds != archive.has_note(name, kind) {
                    // A reader that may not write still reports the damage.
                    let text = Bytes::from_static(if holds { b"damaged" } else { b"" });
                    drop(self.store.put(&name.volume.note(kind, name.number), text, Existing::Replaced));
                }
            }
            found.retain(|damage| note == Note::Damaged || !verified.findings.contains(damage));
            verified.findings.append(&mut found);
            verified.chunks += 1;
        }
        Ok(verified)
    }
}
