//! The backups that `--keep-last` keeps: all that any keyspace would keep in a store of its own. Pure.

use crate::{BackupName, Manifest};
use kula_types::Name;
use std::collections::{BTreeMap, BTreeSet};

/// Backups with their manifests; None where that is missing or damaged.
pub(crate) type Manifests = BTreeMap<BackupName, Option<Manifest>>;

/// The backups that are older than the `last` finished ones, each with the keyspaces that still need it.
pub(crate) fn older(backups: &Manifests, last: usize) -> BTreeMap<&BackupName, Vec<&Name>> {
    let finished = || backups.iter().rev().filter_map(|(name, manifest)| Some((name, manifest.as_ref()?)));
    let oldest_kept = |counts: &dyn Fn(&Manifest) -> bool| {
        finished().filter(|(_, manifest)| counts(manifest)).take(last.max(1)).last().map(|(name, _)| name)
    };
    // An incomplete backup from before cluster format 6 does not tell which keyspaces it covers, so it counts for none.
    let of_all = oldest_kept(&|manifest| manifest.is_complete || manifest.coverage.is_some());
    let mut older = BTreeMap::from_iter(backups.keys().filter(|it| Some(*it) < of_all).map(|it| (it, Vec::new())));
    for keyspace in BTreeSet::from_iter(finished().flat_map(|(_, manifest)| manifest.not_covered())) {
        let oldest = oldest_kept(&|manifest| manifest.covers(keyspace));
        // A backup that neither covers the keyspace nor has data for it is of no use to it. An unfinished one may have data
        // if the next manifest says so.
        let mut is_used = true;
        for (name, manifest) in backups.iter().rev().take_while(|(name, _)| Some(*name) >= oldest) {
            let coverage = manifest.as_ref().and_then(|it| it.coverage.as_ref());
            is_used = coverage.map_or(is_used, |it| it.used.contains(keyspace));
            if is_used || manifest.as_ref().is_some_and(|it| it.covers(keyspace)) {
                older.entry(name).and_modify(|keyspaces| keyspaces.push(keyspace));
            }
        }
    }
    older
}
