//! The archive's objects in a store: their listing, reading and verification. Every call blocks.

use super::{
    chunk::{Catalog, Chunk},
    index::{Archive, Base, Interval},
    name::{ChunkName, VOLUMES, VolumeId, VolumeName},
};
use crate::{BackupError, BackupName, Repository, background::in_parallel, limits, store::Existing};
use bytes::Bytes;
use kula_access::Roles;
use kula_placement::Ring;
use kula_schema::Schema;
use std::collections::BTreeSet;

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
        let names = self.store.list(VOLUMES)?;
        let listed = move |name: VolumeName| Ok((name, store.listed(&name.id.directory())?));
        for volume in
            in_parallel(names.iter().filter_map(|it| VolumeName::parse(it)), limits::REQUESTS_IN_FLIGHT, listed)
        {
            volume.map(|(name, objects)| archive.add(name, objects))?;
        }
        Ok(archive)
    }

    /// The restorable times, and whether a new backup is needed before any later time is among them.
    pub fn restorable(&self, archive: &Archive) -> Result<(Vec<Interval>, bool), BackupError> {
        let bases = if archive.is_empty() { Vec::new() } else { self.bases()? };
        Ok((archive.intervals(&bases), archive.needs_backup(&bases)))
    }

    /// The complete backups that have a place in the archive.
    pub(crate) fn bases(&self) -> Result<Vec<Base>, BackupError> {
        let repository = self.clone();
        let base = move |name: BackupName| match repository.manifest(&name) {
            Err(error) if error.is_damage() || matches!(error, BackupError::Newer { .. }) => Ok(None),
            manifest => Ok(manifest?.filter(|it| it.is_complete).and_then(|it| Base::new(&name, it.anchor))),
        };
        in_parallel(self.names()?, limits::REQUESTS_IN_FLIGHT, base).filter_map(Result::transpose).collect()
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
        let repository = self.clone();
        let fetched = in_parallel(names.clone(), width.clamp(2, limits::REQUESTS_IN_FLIGHT), move |name: ChunkName| {
            let object = name.object();
            repository.decrypted(&object, |plain| Ok(plain.to_vec()))?.ok_or(BackupError::Missing { object })
        });
        names.into_iter().zip(fetched).map(move |(name, plain)| {
            let links = (archive.volume(name.volume).map(|it| it.chain), archive.place_before(name).map(|it| it.0));
            let chunk = plain.and_then(|plain| Chunk::decode(&name.object(), &plain));
            let is_spliced = chunk.as_ref().is_ok_and(|it| links != (Some(it.head.chain), it.head.previous));
            (name, if is_spliced { Err(BackupError::damaged(&name.object())) } else { chunk })
        })
    }

    pub(crate) fn catalog(&self, volume: VolumeId, number: u32) -> Result<(Ring, Schema, Roles), BackupError> {
        let object = volume.catalog(number);
        match self.document::<Catalog>(&object)? {
            Some(catalog) => catalog.decode().ok_or(BackupError::Newer { object }),
            None => Err(BackupError::Missing { object }),
        }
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
        let (mut verified, mut catalogs) = (Verified { chunks: 0, findings }, BTreeSet::new());
        for (name, chunk) in self.chunks(archive, chunks) {
            let is_damaged = chunk.as_ref().is_err_and(BackupError::is_damage);
            if is_damaged != archive.is_noted_as_damaged(name) {
                // A reader that may not write still reports the damage.
                let note = Bytes::from_static(if is_damaged { b"damaged" } else { b"" });
                drop(self.store.put(&name.volume.damage_note(name.number), note, Existing::Replaced));
            }
            match chunk {
                Err(damage) if is_damaged => verified.findings.push(damage),
                chunk => catalogs.extend(chunk?.head.marks.iter().map(|mark| (name.volume, mark.catalog))),
            }
            verified.chunks += 1;
            advance(archive.stored_bytes(name));
        }
        let repository = self.clone();
        let read = move |(volume, number)| repository.catalog(volume, number).map(drop);
        for catalog in in_parallel(catalogs, limits::OBJECTS_IN_FLIGHT, read) {
            match catalog {
                Err(damage) if damage.is_damage() => verified.findings.push(damage),
                catalog => catalog?,
            }
        }
        Ok(verified)
    }
}
