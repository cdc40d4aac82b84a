//! The backups from which a restore to a time can begin. Each keyspace has its own: those that cover it.

use super::index::{Archive, Base, Interval};
use crate::{BackupError, BackupName, Manifest, Repository, background::in_parallel, backup::if_readable, limits};
use kula_types::{Name, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// The finished backups that have a place in the archive.
struct Anchored(Vec<(Base, Manifest)>);

impl Anchored {
    fn bases(&self, is_fit: impl Fn(&Manifest) -> bool) -> Vec<Base> {
        self.0.iter().filter(|(_, manifest)| is_fit(manifest)).map(|(base, _)| base.clone()).collect()
    }
}

impl Repository {
    /// The backups that serve all strict keyspaces of the archive.
    pub(crate) fn bases(&self) -> Result<Vec<Base>, BackupError> {
        Ok(self.anchored()?.bases(Manifest::is_base))
    }

    /// The backups that cover `keyspace`, or the complete ones if it is None. If `time` cannot be restored from any of
    /// them, the other base backups are returned too, and the restore names their gaps.
    pub(super) fn bases_for(
        &self,
        archive: &Archive,
        time: Timestamp,
        keyspace: Option<&Name>,
    ) -> Result<Vec<Base>, BackupError> {
        let is_fit = |manifest: &Manifest| keyspace.map_or(manifest.is_complete, |keyspace| manifest.covers(keyspace));
        let anchored = self.anchored()?;
        let fit = anchored.bases(is_fit);
        Ok(if archive.locate(time, &fit).is_ok() { fit } else { anchored.bases(|it| is_fit(it) || it.is_base()) })
    }

    /// The restorable times of each keyspace for which they differ from `restorable`. An unused keyspace is not listed
    /// merely because it has fewer times.
    pub fn restorable_by_keyspace(&self, archive: &Archive) -> Result<BTreeMap<Name, Vec<Interval>>, BackupError> {
        let anchored = if archive.is_empty() { Anchored(Vec::new()) } else { self.anchored()? };
        let manifests = || anchored.0.iter().map(|(_, manifest)| manifest);
        let coverages = || manifests().flat_map(|it| &it.coverage);
        let mut keyspaces = BTreeSet::from_iter(coverages().flat_map(|it| &it.archived));
        keyspaces.retain(|keyspace| {
            let is_used = coverages().any(|it| it.used.contains(*keyspace));
            manifests().any(|it| if it.covers(keyspace) { !it.is_base() } else { it.is_base() && is_used })
        });
        let common = archive.intervals(&anchored.bases(Manifest::is_base));
        let own = |keyspace: &Name| (keyspace.clone(), archive.intervals(&anchored.bases(|it| it.covers(keyspace))));
        Ok(keyspaces.into_iter().map(own).filter(|(_, intervals)| *intervals != common).collect())
    }

    fn anchored(&self) -> Result<Anchored, BackupError> {
        let repository = self.clone();
        let read = move |name: BackupName| {
            let manifest = if_readable(repository.manifest(&name))?.flatten();
            Ok(manifest.and_then(|it| Some((Base::new(&name, it.anchor.clone())?, it))))
        };
        let all = in_parallel(self.names()?, limits::REQUESTS_IN_FLIGHT, read).filter_map(Result::transpose);
        all.collect::<Result<_, _>>().map(Anchored)
    }
}
