//! The backup that a command takes, in a store that several clusters may share (ADR 0092).

use super::{
    archive,
    search::{Chosen, Search},
};
use crate::{
    cli::{Global, OfBackup},
    client::{Client, Failure},
    print,
};
use kula_backup::{Backup, BackupError, BackupName, Goal, Repository, Tenure};
use kula_operator::codes;
use kula_types::{ClusterId, Timestamp};
use std::collections::{BTreeMap, BTreeSet};

/// A store, and the clusters that have backups in it.
struct Store<'a> {
    repository: &'a Repository,
    clusters: BTreeMap<BackupName, ClusterId>,
    tenures: Vec<Tenure>,
}

/// An id as `kula backup list` shows it.
pub fn short(cluster: ClusterId) -> String {
    format!("{:.8}", cluster.0.to_string())
}

/// The one of these clusters whose id begins as `--cluster` says.
pub fn cluster(given: &str, all: impl IntoIterator<Item = ClusterId>) -> Result<ClusterId, Failure> {
    let all = BTreeSet::from_iter(all);
    match Vec::from_iter(all.iter().filter(|it| !given.is_empty() && it.0.to_string().starts_with(given)))[..] {
        [only] => Ok(*only),
        _ => {
            let ids = Vec::from_iter(all.iter().copied().map(short)).join(", ");
            Err(Failure::Usage(format!("--cluster takes one of the store's clusters ({ids}), not {given:?}")))
        }
    }
}

pub fn to_verify(repository: &Repository, of: &OfBackup) -> Result<Backup, Failure> {
    if let Some(name) = named(of)? {
        return Ok(load(repository, &name)?);
    }
    let store = Store::read(repository)?;
    let backup = load(repository, &store.latest(store.asked(of)?)?)?;
    store.note_others(&backup);
    Ok(backup)
}

/// The source of a restore: a backup, or with a time a backup and the archive after it.
pub fn to_restore(search: &Search<'_>, of: &OfBackup, time: Option<Timestamp>) -> Result<Chosen, Failure> {
    let repository = search.repository;
    match (named(of)?, time) {
        (Some(name), None) => match load(repository, &name) {
            Err(error) if error.is_damage() => Store::read(repository)?.in_place_of(search, name, error),
            loaded => Ok(Chosen { backup: loaded?, goal: Goal::Backup(name) }),
        },
        (Some(name), Some(time)) => {
            let backup = load(repository, &name)?;
            let cluster = Some(backup.cluster());
            search.or_another(repository.at_time(time, Some(backup)), Goal::Time(time, Some(name)), cluster)
        }
        (None, _) => Store::read(repository)?.by_default(search, of, time),
    }
}

/// The cluster of a prune: that of `--at`, or without an answer there the store's only one. None if the store has no backups.
pub fn to_prune(all: &BTreeSet<ClusterId>, global: &Global) -> Result<Option<ClusterId>, Failure> {
    let ring = Client::new(global).and_then(|client| client.expect("GET", "/v1/ring", &[], b"")?.json(&client.at));
    let why = match ring.map(|ring| all.iter().find(|it| ring["cluster_id"] == serde_json::json!(it))) {
        Ok(Some(own)) => return Ok(Some(*own)),
        Ok(None) if !all.is_empty() => "the cluster of --at has no backup in this store".to_owned(),
        Err(failure) if all.len() > 1 => {
            format!("the store has several clusters, and that of --at is unknown ({failure})")
        }
        Ok(None) | Err(_) => return Ok(all.first().copied()),
    };
    let ids = Vec::from_iter(all.iter().copied().map(short)).join(", ");
    Err(BackupError::Refused { why: format!("{why}; --cluster chooses one of {ids}") }.into())
}

/// Warns after a backup if its cluster is new in the store of another, is still empty, or has company that still writes.
pub fn warn_if_shared(repository: &Repository, backup: &Backup, is_meant: bool) {
    let store = match Store::read(repository) {
        Ok(store) => store,
        Err(failure) => return errln!("note: whether other clusters use this store is unknown: {failure}"),
    };
    let Some(other) = store.others(backup).next() else { return };
    let what = match store.previous(backup) {
        Some(previous) if other.last > *previous => "another cluster is still writing to this store",
        _ if is_meant => return,
        _ if backup.bytes() == 0 => "this cluster is empty, and the store holds backups of another cluster",
        None => "this is the first backup of this cluster, and the store holds backups of another cluster",
        Some(_) => return,
    };
    errln!("WARNING: {what}: {}; see `kula explain {}`", store.describe(other), codes::FOREIGN_STORE.code);
}

fn named(of: &OfBackup) -> Result<Option<BackupName>, Failure> {
    of.backup.clone().map(BackupName::try_from).transpose().map_err(|accepts| Failure::Usage(accepts.into()))
}

fn load(repository: &Repository, name: &BackupName) -> Result<Backup, BackupError> {
    Backup::salvage(repository, name).map_err(|error| match error {
        BackupError::NotFound { what } => {
            BackupError::NotFound { what: format!("{what}; --backup NAME takes another") }
        }
        error => error,
    })
}

impl<'a> Store<'a> {
    fn read(repository: &'a Repository) -> Result<Self, Failure> {
        let clusters = repository.clusters()?;
        Ok(Store { repository, tenures: Tenure::all(&clusters), clusters })
    }

    fn asked(&self, of: &OfBackup) -> Result<Option<ClusterId>, Failure> {
        of.cluster.as_deref().map(|given| cluster(given, self.clusters.values().copied())).transpose()
    }

    /// The latest backup counts also if it is unfinished or cannot be read: an older one is never taken silently.
    fn latest(&self, cluster: Option<ClusterId>) -> Result<BackupName, Failure> {
        let may_be_its = |name: &BackupName| cluster.zip(self.clusters.get(name)).is_none_or(|(one, its)| one == *its);
        let name = self.repository.names()?.into_iter().rfind(may_be_its);
        Ok(name.ok_or(BackupError::NotFound { what: "the store has no backups".into() })?)
    }

    /// The source that stands in for a named backup of which no part can be read. Fails unless its cluster is beyond doubt.
    fn in_place_of(&self, search: &Search<'_>, name: BackupName, error: BackupError) -> Result<Chosen, Failure> {
        let known = match self.clusters.get(&name) {
            Some(cluster) => Some(*cluster),
            None => self.repository.cluster_by_anchor(&name)?,
        };
        match (known.as_ref(), &self.tenures[..]) {
            (Some(cluster), _) | (None, [Tenure { cluster, .. }]) => {
                search.or_another(Err(error), Goal::Backup(name), Some(*cluster))
            }
            (None, _) => Err(error.into()),
        }
    }

    fn by_default(&self, search: &Search<'_>, of: &OfBackup, time: Option<Timestamp>) -> Result<Chosen, Failure> {
        let (client, keyspace) = (search.client, search.table.map(|(keyspace, _)| keyspace));
        let ring = client.expect("GET", "/v1/ring", &[], b"")?.json(&client.at)?;
        let own = self.tenures.iter().find(|it| ring["cluster_id"] == serde_json::json!(it.cluster));
        // A time before the cluster's first backup may be one of the cluster that it has replaced.
        let has_time = |own: &&Tenure| time.is_none_or(|time| own.first.is_before(time));
        let cluster = self.asked(of)?.or(own.filter(has_time).map(|own| own.cluster));
        let (usual, goal) = match time {
            None => self.latest(cluster).map(|name| (load(self.repository, &name), Goal::Backup(name)))?,
            Some(time) => {
                let archive = archive::listed(self.repository)?.of_cluster(cluster);
                (self.repository.at_time_in(archive, time, None, keyspace), Goal::Time(time, None))
            }
        };
        let Chosen { backup, goal } = search.or_another(usual, goal, cluster)?;
        let is_empty_by_default = backup.bytes() == 0 && backup.cut().is_none() && of.cluster.is_none();
        if let Some(other) = self.others(&backup).find(|it| is_empty_by_default && self.bytes(it) != Some(0)) {
            return Err(self.question(&backup, "holds no data, unlike", other));
        }
        let Some(other) = self.others(&backup).next().filter(|_| cluster.is_none()) else {
            self.note_others(&backup);
            return Ok(Chosen { backup, goal });
        };
        match own {
            // The cluster of `--at` was restored from that one, and had no backup of its own at that time.
            _ if self.origin(client) == Some(backup.cluster()) => Ok(Chosen { backup, goal }),
            Some(own) if own.cluster == backup.cluster() => Ok(Chosen { backup, goal }),
            Some(own) => Err(self.question(&backup, "has that time, but --at leads to", own)),
            None => Err(self.question(&backup, "may be the wrong one, because the store also has backups of", other)),
        }
    }

    /// The cluster from whose backup the node of `--at` was restored, if the node and the store still tell.
    fn origin(&self, client: &Client) -> Option<ClusterId> {
        let source = archive::Setting::of(client).ok()?.restored_from?;
        self.clusters.iter().find(|(name, _)| source.starts_with(&name.to_string())).map(|(_, cluster)| *cluster)
    }

    /// The backup that the same cluster made before this one.
    fn previous(&self, backup: &Backup) -> Option<&BackupName> {
        self.clusters.iter().rfind(|(name, it)| **it == backup.cluster() && **name < backup.name).map(|(name, _)| name)
    }

    fn question(&self, backup: &Backup, doubt: &str, other: &Tenure) -> Failure {
        let (name, cluster, other) = (&backup.name, short(backup.cluster()), self.describe(other));
        let why = format!(
            "backup {name} of cluster {cluster} {doubt} cluster {other}; choose with --cluster ID or --backup NAME"
        );
        BackupError::Refused { why }.into()
    }

    fn note_others(&self, backup: &Backup) {
        for other in self.others(backup) {
            errln!("note: the store also holds backups of another cluster: {}", self.describe(other));
        }
    }

    fn others(&self, backup: &Backup) -> std::vec::IntoIter<&Tenure> {
        Vec::from_iter(self.tenures.iter().filter(|it| it.cluster != backup.cluster())).into_iter()
    }

    fn bytes(&self, tenure: &Tenure) -> Option<u64> {
        self.repository.manifest(&tenure.last).ok().flatten().map(|manifest| manifest.bytes)
    }

    fn describe(&self, tenure: &Tenure) -> String {
        let size = self.bytes(tenure).map_or_else(|| "of unknown size".into(), print::bytes);
        format!("{}, whose last backup is {} ({size})", short(tenure.cluster), tenure.last)
    }
}
