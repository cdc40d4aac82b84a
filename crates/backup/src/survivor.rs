//! The backups that a prune must spare, because their cluster would have no other that can be restored.
//!
//! A manifest only says that a backup was complete once, so one of the backups that stay is verified first. The objects
//! that it shares with all that go are not read: their damage would harm those just as much. So a nightly prune reads about
//! as much as one backup has sent.

use crate::{Backup, BackupError, BackupName, Repository, backup::if_readable, format, survey};
use kula_types::{Name, Set};
use std::collections::BTreeSet;

pub(crate) enum Spared {
    Nothing,
    /// The cluster's newest backup that can be restored.
    Last(BackupName),
    /// No backup of the cluster is whole, and each may have data that the others lack.
    All,
}

/// A verifier of the backups of one store.
pub(crate) struct Survivors<'a> {
    repository: &'a Repository,
    /// The objects that earlier verifications found damaged.
    marked: Set<u64>,
    pub findings: Vec<BackupError>,
}

impl<'a> Survivors<'a> {
    pub fn new(repository: &'a Repository) -> Result<Self, BackupError> {
        let marked = repository.marked_as_damaged()?.iter().filter_map(|digest| format::short(digest)).collect();
        Ok(Survivors { repository, marked, findings: Vec::new() })
    }

    /// `going` and `staying` are backups of one cluster, oldest first.
    pub fn spared(&mut self, going: &[BackupName], staying: &[BackupName]) -> Result<Spared, BackupError> {
        match (going, staying) {
            ([], _) => return Ok(Spared::Nothing),
            // A lost cluster's last backup is not read again each night: there is no other to choose.
            ([only], []) => {
                let is_complete = self.complete(only)?.is_some();
                return Ok(if is_complete { Spared::Last(only.clone()) } else { Spared::All });
            }
            _ => {}
        }
        let shared = if staying.is_empty() { Set::default() } else { self.shared_by(going)? };
        for name in staying {
            if self.is_restorable(name, &shared)? {
                return Ok(Spared::Nothing);
            }
        }
        for name in going.iter().rev() {
            if self.is_restorable(name, &Set::default())? {
                return Ok(Spared::Last(name.clone()));
            }
        }
        Ok(Spared::All)
    }

    /// The incomplete backups among `going` that are the last to restore some keyspace. Both lists are oldest first.
    pub fn last_of_keyspaces(
        &mut self,
        going: &[BackupName],
        staying: &[BackupName],
    ) -> Result<Vec<BackupName>, BackupError> {
        let (mut wanted, mut last) = (BTreeSet::<Name>::new(), Vec::new());
        for name in going {
            let manifest = if_readable(self.repository.manifest(name))?.flatten().filter(|it| !it.is_complete);
            if let Some(coverage) = manifest.and_then(|it| it.coverage) {
                wanted.extend(coverage.used.difference(&coverage.not_covered).cloned());
            }
        }
        for name in staying.iter().rev().chain(going.iter().rev()) {
            let count = wanted.len();
            if count > 0
                && let Some(mut backup) = if_readable(Backup::salvage(self.repository, name))?
            {
                let findings = backup.verify_and_leave_out(self.repository, |_| ())?;
                self.findings.extend(findings.into_iter().filter(BackupError::is_damage));
                let short = backup.not_covered();
                wanted.retain(|keyspace| short.contains(keyspace));
            }
            if wanted.len() < count && going.contains(name) {
                last.push(name.clone());
            }
        }
        Ok(last)
    }

    /// The objects that all of these backups use.
    fn shared_by(&self, backups: &[BackupName]) -> Result<Set<u64>, BackupError> {
        let mut shared: Option<Set<u64>> = None;
        for name in backups {
            let Some(backup) = self.complete(name)? else { continue };
            shared =
                Some(objects(&backup).filter(|it| shared.as_ref().is_none_or(|shared| shared.contains(it))).collect());
        }
        Ok(shared.unwrap_or_default())
    }

    /// `unread` are taken for whole only if the backup has every copy and shows no damage, so that it has no copy less than another.
    fn is_restorable(&mut self, name: &BackupName, unread: &Set<u64>) -> Result<bool, BackupError> {
        let Some(mut backup) = self.complete(name)? else { return Ok(false) };
        let has_every_copy = backup.nodes.len() == backup.ring.nodes.len()
            && backup.nodes.iter().all(|snapshot| snapshot.part.lacking.is_empty())
            && !objects(&backup).any(|object| self.marked.contains(&object));
        if has_every_copy && !unread.is_empty() {
            let is_read = |digest: &str| format::short(digest).is_none_or(|object| !unread.contains(&object));
            let sources = Vec::from_iter(backup.sources_of_all());
            if survey::in_store(self.repository, &sources, is_read, &mut |_| Ok(()))?.findings.is_empty() {
                return Ok(true);
            }
        }
        self.findings
            .extend(backup.verify_and_leave_out(self.repository, |_| ())?.into_iter().filter(BackupError::is_damage));
        Ok(backup.gaps().is_empty())
    }

    /// The backup, if the parts that can be read are enough.
    pub fn complete(&self, name: &BackupName) -> Result<Option<Backup>, BackupError> {
        match Backup::salvage(self.repository, name) {
            Err(error) if error.is_damage() => Ok(None),
            backup => Ok(Some(backup?).filter(|backup| backup.gaps().is_empty())),
        }
    }
}

fn objects(backup: &Backup) -> impl Iterator<Item = u64> {
    backup.sstables().flat_map(|sstable| &sstable.content.digests).filter_map(|digest| format::short(digest))
}
