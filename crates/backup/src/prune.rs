//! Deletes backups, and then the data that no remaining part names.
//!
//! A manifest goes before its parts, and parts before data. So a kill leaves an unfinished backup or unused data, and the
//! same command deletes the rest.

use crate::{
    Backup, BackupError, BackupName, Finding, Repository,
    archive::{Base, Unneeded},
    background::in_parallel,
    format::{self, Part, short},
    keeping::{self, Manifests},
    limits,
    lock::{Holder, Lock, Waiter},
    repository::data_object,
    survivor::{Spared, Survivors},
};
use kula_fault::DrillMutant;
use kula_types::{ClusterId, Name, Set, Timestamp};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

/// The backups to delete.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Removal {
    /// These backups, unless one is the last of its cluster that can be restored. Those that stay are verified for that.
    Named(BTreeSet<BackupName>),
    /// As `Named`, without that verification.
    NamedEvenIfLast(BTreeSet<BackupName>),
    /// The backups older than both the `last` ones that cover each keyspace, and the time `since`. Of each cluster, the
    /// last backup that can be restored always stays. With a `cluster`, the backups of all others stay too.
    Keeping { last: usize, since: Option<Timestamp>, cluster: Option<ClusterId> },
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Pruned {
    pub removed: Vec<BackupName>,
    pub kept: Vec<BackupName>,
    /// Number and stored bytes of the objects of data that no kept backup uses.
    pub objects: u64,
    pub bytes: u64,
    /// Number and stored bytes of the archive's chunks that no kept backup needs.
    pub chunks: u64,
    pub chunk_bytes: u64,
    /// The backups among `kept` that only stay because their cluster has too few newer ones that can be restored.
    pub spared: Vec<BackupName>,
    /// Each keyspace's backups among `kept` that stay because too few newer ones cover it, oldest first.
    pub kept_for: BTreeMap<Name, Vec<BackupName>>,
    /// The damage that was met on the way to that decision.
    pub findings: Vec<Finding>,
}

/// A backup, and the error that names one of its parts as damaged or missing.
type LostPart = (BackupName, BackupError);

type Clusters = BTreeMap<BackupName, ClusterId>;

impl Removal {
    fn choose(&self, backups: &Manifests) -> Result<BTreeSet<BackupName>, BackupError> {
        match self {
            Removal::Named(names) | Removal::NamedEvenIfLast(names) => {
                match names.iter().find(|name| !backups.contains_key(name)) {
                    Some(name) => Err(BackupError::NotFound {
                        what: format!(
                            "backup {name} does not exist; if its removal was interrupted, a prune frees its data"
                        ),
                    }),
                    None => Ok(names.clone()),
                }
            }
            Removal::Keeping { .. } => Ok(self
                .old(backups)
                .into_iter()
                .filter(|(_, needs)| needs.is_empty())
                .map(|(it, _)| it.clone())
                .collect()),
        }
    }

    /// The backups that neither their number nor their age keeps, each with the keyspaces that still need it.
    fn old<'a>(&self, backups: &'a Manifests) -> BTreeMap<&'a BackupName, Vec<&'a Name>> {
        let Removal::Keeping { last, since, .. } = self else { return BTreeMap::new() };
        let mut old = keeping::older(backups, *last);
        old.retain(|name, _| since.is_none_or(|since| name.is_before(since)));
        old
    }

    /// The backups among `chosen` that only those of other clusters would push out.
    fn kept_by_own_count(
        &self,
        chosen: &BTreeSet<BackupName>,
        backups: &Manifests,
        clusters: &Clusters,
    ) -> Result<BTreeSet<BackupName>, BackupError> {
        let mut kept = BTreeSet::new();
        if !matches!(self, Removal::Keeping { .. }) {
            return Ok(kept);
        }
        for cluster in BTreeSet::from_iter(clusters.values()) {
            let mut own = backups.clone();
            own.retain(|name, _| clusters.get(name) == Some(cluster));
            let old = self.choose(&own)?;
            kept.extend(own.into_keys().filter(|name| chosen.contains(name) && !old.contains(name)));
        }
        Ok(kept)
    }

    fn concerns(&self, cluster: Option<&ClusterId>) -> bool {
        !matches!(self, Removal::Keeping { cluster: Some(only), .. } if Some(only) != cluster)
    }
}

impl Repository {
    /// The effect that `prune` would have now. Writes nothing.
    pub fn dry_run(&self, removal: &Removal) -> Result<Pruned, BackupError> {
        self.check_backups_lock()?;
        self.sweep(removal, None)
    }

    /// Deletes backups and their data. Waits until no backup runs, and calls `on_wait` once if it has to.
    pub fn prune(&self, removal: &Removal, on_wait: impl FnOnce()) -> Result<Pruned, BackupError> {
        self.check_backups_lock()?;
        let (mut backups, mut on_wait) = (Waiter::new(&self.store, Holder::Backup), Some(on_wait));
        loop {
            // A backup keeps its lock while it waits, so this side must give way.
            if !backups.is_locked()? {
                let lock = Lock::take(self, Holder::Prune)?;
                if !backups.is_locked()? {
                    return self.sweep(removal, Some(&lock));
                }
            }
            on_wait.take().into_iter().for_each(|call| call());
            std::thread::sleep(limits::LOCK_POLL);
        }
    }

    /// The lock of an earlier backup, even a released one, proves that the store's cluster takes locks.
    fn check_backups_lock(&self) -> Result<(), BackupError> {
        if self.store.list(format::LOCKS)?.iter().any(|name| name.starts_with(Holder::Backup.prefix())) {
            return Ok(());
        }
        Err(BackupError::refused(
            "a backup of release 0.1.0 could be running unseen: make one backup after `kula upgrade finalize` first",
        ))
    }

    /// Deletes nothing without a `lock`.
    fn sweep(&self, removal: &Removal, lock: Option<&Lock>) -> Result<Pruned, BackupError> {
        let mut backups = self.manifests()?;
        let ignores_clusters = DrillMutant::PruneIgnoresClusters.is_planted();
        let clusters = if ignores_clusters { Clusters::new() } else { self.clusters()? };
        let concerned = backups.iter().filter(|(name, _)| ignores_clusters || removal.concerns(clusters.get(*name)));
        let concerned = BTreeMap::from_iter(concerned.map(|(name, it)| (name.clone(), it.clone())));
        let chosen = removal.choose(&concerned)?;
        let counted = removal.kept_by_own_count(&chosen, &concerned, &clusters)?;
        let mut survivors = Survivors::new(self)?;
        let stand_ins = self.last_restorable(removal, &(&chosen - &counted), &clusters, &mut survivors)?;
        if let (Removal::Named(_), Some(last)) = (removal, stand_ins.first()) {
            return Err(BackupError::refused(format!(
                "{last} is the last restorable backup of its cluster; --accept-loss deletes it"
            )));
        }
        let spared = BTreeSet::from_iter(counted.into_iter().chain(stand_ins.iter().cloned()));
        let removed = &chosen - &spared;
        if lock.is_some() {
            self.mark_as_damaged(&survivors.findings)?;
        }
        let is_removed = |part: &String| removed.iter().any(|name| part.starts_with(&format!("{name}.")));
        let (removed_parts, kept_parts): (Vec<_>, Vec<_>) =
            self.store.list(format::PARTS)?.into_iter().partition(is_removed);
        let listed = BTreeSet::from_iter(kept_parts.iter().map(|part| format!("{}/{part}", format::PARTS)));
        let (used, mut lost_parts) = self.used_data(kept_parts)?;
        for (name, manifest) in backups.iter().filter(|(name, _)| !removed.contains(name)) {
            let named = manifest.iter().flat_map(|it| &it.parts).map(|node| name.part(*node));
            let missing = named.filter(|object| !listed.contains(object));
            lost_parts.extend(missing.map(|object| (name.clone(), BackupError::Missing { object })));
        }
        for (name, finding) in lost_parts {
            // A backup that cannot be restored must not take the place of an older one.
            if !stand_ins.contains(&name) && survivors.complete(&name)?.is_none() {
                return Err(finding);
            }
            survivors.findings.push(finding);
        }
        self.delete(removed.iter().map(BackupName::manifest), lock)?;
        self.delete(removed_parts.iter().map(|part| format!("{}/{part}", format::PARTS)), lock)?;
        backups.retain(|name, _| !removed.contains(name));
        let (chunks, chunk_bytes) = self.sweep_archive(&backups, &clusters, lock)?;
        let kept = backups.into_keys().collect();
        let findings = BTreeSet::from_iter(survivors.findings.iter().map(Finding::from)).into_iter().collect();
        let mut pruned = Pruned {
            removed: removed.into_iter().collect(),
            kept,
            chunks,
            chunk_bytes,
            spared: spared.into_iter().collect(),
            findings,
            ..Pruned::default()
        };
        for (name, keyspaces) in removal.old(&concerned) {
            keyspaces.into_iter().for_each(|it| pruned.kept_for.entry(it.clone()).or_default().push(name.clone()));
        }
        let is_unused = |name: &str| short(name).is_some_and(|digest| !used.contains(&digest));
        for page in self.store.pages(format::DATA) {
            let mut unused = page?;
            unused.retain(|object| is_unused(&object.name));
            self.delete(unused.iter().map(|object| data_object(&object.name)), lock)?;
            pruned.objects += unused.len() as u64;
            pruned.bytes += unused.iter().map(|object| object.bytes).sum::<u64>();
        }
        let marks = self.store.listed(format::DAMAGED)?.into_iter().filter(|it| it.bytes == 0 || is_unused(&it.name));
        self.delete(marks.map(|mark| format!("{}/{}", format::DAMAGED, mark.name)), lock)?;
        // The names are sorted, so the lock that stays for `check_backups_lock` is that of a backup.
        let locks = self.store.listed(format::LOCKS)?.into_iter().filter(|lock| lock.bytes == 0);
        let released: BTreeSet<String> = locks.map(|lock| format!("{}/{}", format::LOCKS, lock.name)).collect();
        self.delete(released.into_iter().skip(1), lock)?;
        Ok(pruned)
    }

    /// Deletes the part of the archive that lies before all kept backups. Returns the number of its chunks, and its bytes.
    fn sweep_archive(
        &self,
        kept: &Manifests,
        clusters: &Clusters,
        lock: Option<&Lock>,
    ) -> Result<(u64, u64), BackupError> {
        // A backup that runs now began after the newest one, and the parts of one without a manifest may have an anchor.
        let Some(newest) = kept.keys().next_back().and_then(BackupName::began) else { return Ok((0, 0)) };
        let unknown = Vec::from_iter(kept.iter().filter(|(_, manifest)| manifest.is_none()).map(|(name, _)| name));
        let others_began = |cluster: ClusterId| {
            let own = unknown.iter().filter(|name| clusters.get(**name).is_none_or(|it| *it == cluster));
            own.filter_map(|name| name.began()).fold(newest, Ord::min)
        };
        let bases = kept.iter().filter_map(|(name, manifest)| Base::new(name, manifest.as_ref()?.anchor.clone()));
        let archive = self.salvaged_archive()?;
        let Unneeded { chunks, mut others, volumes, new_starts } =
            archive.unneeded(&Vec::from_iter(bases), others_began);
        for start in new_starts {
            // A chunk that cannot be read, as in a cold storage class, leaves the catalogs to go with their volume.
            let first = self.chunk(start).ok().and_then(|chunk| Some(chunk.head.marks.first()?.catalog));
            others.extend(archive.catalogs_before(start.volume, first.unwrap_or(0)));
        }
        let amount = (chunks.len() as u64, chunks.iter().chain(&others).map(|(_, bytes)| bytes).sum());
        self.delete(chunks.into_iter().map(|(object, _)| object), lock)?;
        self.delete(others.into_iter().map(|(object, _)| object), lock)?;
        self.delete(volumes.into_iter(), lock).map(|()| amount)
    }

    /// The backups among `removed` without which their cluster cannot be restored.
    fn last_restorable(
        &self,
        removal: &Removal,
        removed: &BTreeSet<BackupName>,
        clusters: &Clusters,
        survivors: &mut Survivors<'_>,
    ) -> Result<Vec<BackupName>, BackupError> {
        let (mut last, is_named) = (Vec::new(), matches!(removal, Removal::Named(_)));
        if matches!(removal, Removal::NamedEvenIfLast(_)) {
            return Ok(last);
        }
        let mut by_cluster = BTreeMap::<_, Vec<BackupName>>::new();
        for name in removed.iter().filter(|name| !is_named && !clusters.contains_key(name)) {
            // An archived backup, or one of a later release, may be its cluster's last.
            match Backup::salvage(self, name) {
                Ok(_)
                | Err(BackupError::Damaged { .. } | BackupError::Missing { .. } | BackupError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        clusters.iter().for_each(|(name, cluster)| by_cluster.entry(cluster).or_default().push(name.clone()));
        for names in by_cluster.into_values() {
            // An old backup that stays for one keyspace can take the place of older ones, but not of newer ones.
            let newest_removed = names.iter().rfind(|name| removed.contains(name)).cloned();
            let is_old = |name: &BackupName| !is_named && Some(name) <= newest_removed.as_ref();
            let (going, staying): (Vec<_>, Vec<_>) =
                names.into_iter().partition(|name| removed.contains(name) || is_old(name));
            match survivors.spared(&going, &staying) {
                Ok(Spared::Last(name)) => {
                    let newer = &going[going.partition_point(|it| *it <= name)..];
                    last.push(name);
                    last.extend(survivors.last_of_keyspaces(newer, &staying)?);
                }
                Ok(Spared::All) if !is_named => last.extend(going),
                Ok(Spared::All) => last.extend(survivors.last_of_keyspaces(&going, &staying)?),
                Ok(Spared::Nothing) => {}
                Err(BackupError::Newer { .. }) if is_named => {}
                Err(error) => return Err(error),
            }
        }
        last.retain(|name| removed.contains(name));
        Ok(last)
    }

    fn manifests(&self) -> Result<Manifests, BackupError> {
        let repository = self.clone();
        let read = move |name: BackupName| match repository.manifest(&name) {
            Err(error) if error.is_damage() => Ok((name, None)),
            manifest => Ok((name, manifest?)),
        };
        in_parallel(self.names()?, limits::REQUESTS_IN_FLIGHT, read).collect()
    }

    /// The objects that these parts name, and the damaged parts with their backups. Fails at a part that may be readable
    /// later, because any object could be its data. Two digests that begin alike only spare an unused object.
    fn used_data(&self, parts: Vec<String>) -> Result<(Set<u64>, Vec<LostPart>), BackupError> {
        let (repository, mut used, mut damaged) = (self.clone(), Set::default(), Vec::new());
        let read = move |part: String| {
            Ok((BackupName::of_part(&part), repository.document::<Part>(&format!("{}/{part}", format::PARTS))))
        };
        for read in in_parallel(parts, limits::OBJECTS_IN_FLIGHT, read) {
            match read? {
                (Some((backup, _)), Err(damage @ BackupError::Damaged { .. })) => damaged.push((backup, damage)),
                (_, part) => {
                    let sstables = part?.into_iter().flat_map(|part| part.sstables);
                    used.extend(sstables.flat_map(|it| it.content.digests).filter_map(|digest| short(&digest)));
                }
            }
        }
        Ok((used, damaged))
    }

    fn delete(&self, objects: impl Iterator<Item = String>, lock: Option<&Lock>) -> Result<(), BackupError> {
        let Some(lock) = lock else { return Ok(()) };
        let store = self.store.clone();
        let allowed = objects.map(|object| lock.check().map(|()| object));
        in_parallel(allowed, limits::REQUESTS_IN_FLIGHT, move |object| store.delete(&object?)).collect()
    }
}
