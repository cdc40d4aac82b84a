//! The facts that other objects still tell after a volume's marker, a catalog or a backup's parts are lost. Every call blocks.

use super::{
    index::{Archive, Interval},
    name::{CHUNKS, ChunkName, VolumeId, VolumeName},
};
use crate::{BackupError, BackupName, Repository, backup::if_readable, limits};
use kula_types::{ClusterId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

impl Repository {
    /// The archive with the volumes whose markers are lost. A bucket lists all chunks again for this, so nodes and followers avoid it.
    pub fn salvaged_archive(&self) -> Result<Archive, BackupError> {
        let (mut archive, mut unmarked, mut found) = (self.archive()?, BTreeSet::new(), Vec::new());
        for page in self.store.pages(CHUNKS) {
            let ids = page?.into_iter().filter_map(|it| VolumeId::parse(it.name.split('/').next()?));
            unmarked.extend(ids.filter(|id| archive.volume(*id).is_none()));
        }
        let mut clusters = archive.clusters_of_chains();
        for id in unmarked {
            let objects = self.store.listed(&id.directory())?;
            let mut chunks = Vec::from_iter(objects.iter().filter_map(|it| ChunkName::parse(id, &it.name)));
            chunks.sort_by_key(|it| it.number);
            let read = |name: ChunkName| if_readable(self.chunk(name).map(|it| (name.number, it.head))).transpose();
            let Some((first, head)) = chunks.into_iter().find_map(read).transpose()? else { continue };
            let numbers = objects.iter().filter_map(|it| VolumeId::catalog_number(&it.name));
            let mut needed = numbers.filter(|_| !clusters.contains_key(&head.chain));
            let catalog = needed.find_map(|number| if_readable(self.catalog(id, number)).transpose()).transpose()?;
            clusters.extend(catalog.map(|it| (head.chain, it.ring.cluster)));
            found.push((id, first, head, objects));
        }
        for (id, first, head, objects) in found {
            let Some(&cluster) = clusters.get(&head.chain) else { continue };
            // A volume without its beginning becomes its own parent, so the chunk before counts as missing.
            let (chain, parent, part) = (head.chain, head.previous, head.part);
            // No chunk has the overlap, but only tests change it.
            archive.add(VolumeName { id, cluster, chain, first, parent, overlap: limits::OVERLAP, part }, objects);
        }
        Ok(archive)
    }

    /// The number of an archive's volumes that have chunks and no marker.
    pub fn lost_markers(&self, archive: &Archive) -> Result<usize, BackupError> {
        let marked = self.volumes()?;
        Ok(archive.tips(|volume| !marked.contains_key(&volume.id)).len())
    }

    /// The cluster in whose archive a backup's manifest is anchored, for a backup without a readable part.
    pub fn cluster_by_anchor(&self, backup: &BackupName) -> Result<Option<ClusterId>, BackupError> {
        let Some(anchor) = if_readable(self.manifest(backup))?.flatten().and_then(|it| it.anchor) else {
            return Ok(None);
        };
        let clusters = self.salvaged_archive()?.clusters_of_chains();
        Ok(anchor.chains.keys().find_map(|chain| clusters.get(chain).copied()))
    }

    /// The nearest marks before and after a time that lie in an interval and have a catalog. The archive is of one cluster and part.
    pub(super) fn nearest_with_catalog(
        &self,
        archive: &Archive,
        intervals: &[Interval],
        time: Timestamp,
    ) -> Result<(Option<Timestamp>, Option<Timestamp>), BackupError> {
        let is_listed = |time: Timestamp| intervals.iter().any(|it| (it.first..=it.last).contains(&time));
        let has_catalogs = |it: &ChunkName| archive.catalogs_before(it.volume, u32::MAX).next().is_some();
        let mut chunks = Vec::from_iter(archive.chunks().filter(|it| is_listed(it.nothing_after) && has_catalogs(it)));
        chunks.sort_by_key(|it| it.nothing_after);
        let mut lost = BTreeSet::new();
        let mut nearest = |names: Vec<ChunkName>, is_later: bool| -> Result<Option<Timestamp>, BackupError> {
            for (name, chunk) in self.chunks(archive, names) {
                let mut marks = if_readable(chunk)?.map(|it| it.head.marks).unwrap_or_default();
                marks.retain(|it| (it.nothing_after > time) == is_later && is_listed(it.nothing_after));
                marks.sort_by_key(|it| it.nothing_after.micros().abs_diff(time.micros()));
                for mark in marks {
                    let (volume, number) = (name.volume, mark.catalog);
                    if !lost.contains(&(volume, number)) && if_readable(self.catalog(volume, number))?.is_some() {
                        return Ok(Some(mark.nothing_after));
                    }
                    lost.insert((volume, number));
                }
            }
            Ok(None)
        };
        let holder = chunks.partition_point(|it| it.nothing_after <= time);
        let before = nearest(chunks.iter().take(holder + 1).rev().copied().collect(), false)?;
        Ok((before, nearest(chunks.split_off(holder), true)?))
    }
}

impl Archive {
    fn clusters_of_chains(&self) -> BTreeMap<VolumeId, ClusterId> {
        self.tips(|_| true).iter().filter_map(|tip| self.volume(tip.volume)).map(|it| (it.chain, it.cluster)).collect()
    }
}
