//! `kula backup remove` and `kula backup prune`.

use super::{choice, outcome, store};
use crate::{
    cli::{Global, Output, StoreOptions},
    client::Failure,
    commands::admin::{asks, confirm},
    exit::Verdict,
    print,
};
use kula_backup::{BackupName, Removal, Repository};
use kula_clock::{Clock, SystemClock};
use serde_json::json;
use std::{collections::BTreeSet, time::Duration};

pub fn remove(
    url: &str,
    names: &[String],
    accepts_loss: bool,
    is_dry: bool,
    options: &StoreOptions,
    global: &Global,
) -> Result<Verdict, Failure> {
    let parsed = names.iter().cloned().map(BackupName::try_from).collect::<Result<_, _>>();
    let parsed = parsed.map_err(|accepts| Failure::Usage(accepts.into()))?;
    let removal = if accepts_loss { Removal::NamedEvenIfLast(parsed) } else { Removal::Named(parsed) };
    let repository = store::open(url, options)?;
    if !is_dry && asks(global) {
        repository.dry_run(&removal)?;
        confirm(global, &format!("delete {} for good", names.join(", ")))?;
    }
    run(&repository, &removal, Vec::new(), is_dry, global)
}

pub fn keep(
    repository: &Repository,
    last: Option<u32>,
    within: Option<Duration>,
    cluster: Option<&str>,
    is_dry: bool,
    global: &Global,
) -> Result<Verdict, Failure> {
    let since = within.map(|span| SystemClock::new().wall().saturating_sub(span));
    let keeping = |cluster| Removal::Keeping { last: last.unwrap_or(1) as usize, since, cluster };
    let mut clusters = repository.clusters()?;
    let all = BTreeSet::from_iter(clusters.values().copied());
    let own = match cluster {
        Some(given) => Some(choice::cluster(given, all.clone())?),
        None => choice::to_prune(&all, global)?,
    };
    if cluster.is_none() && all.iter().all(|it| Some(*it) == own) {
        return run(repository, &keeping(None), Vec::new(), is_dry, global);
    }
    clusters.retain(|_, it| Some(*it) != own);
    for other in all.into_iter().filter(|it| Some(*it) != own) {
        let (id, count) = (choice::short(other), clusters.values().filter(|it| **it == other).count());
        errln!("note: cluster {id} is left alone (backups: {count}); --cluster {id} prunes it");
    }
    run(repository, &keeping(own), clusters.into_keys().collect(), is_dry, global)
}

fn run(
    repository: &Repository,
    removal: &Removal,
    left_alone: Vec<BackupName>,
    is_dry: bool,
    global: &Global,
) -> Result<Verdict, Failure> {
    let on_wait = || {
        errln!("note: waiting for a backup to end; the lock of a killed one lapses after three of its --store-timeout")
    };
    let pruned = if is_dry { repository.dry_run(removal) } else { repository.prune(removal, on_wait) };
    let pruned = pruned.inspect_err(|error| {
        if error.is_damage() {
            errln!("note: nothing was deleted. The object's name begins with that of its backup: put the object back, or delete that backup with `kula backup remove NAME`");
        }
    })?;
    outcome::of_findings(&pruned.findings);
    for name in &pruned.spared {
        errln!("note: {name} stays, because its cluster has too few newer backups that can be restored");
    }
    for (keyspace, names) in &pruned.kept_for {
        errln!(
            "note: older backups stay, with the archive since then, because too few newer ones cover keyspace {keyspace} (backups: {}, the oldest is {})",
            names.len(),
            names[0]
        );
    }
    if global.output == Output::Json {
        let mut facts = json!(pruned);
        facts["spared"] = json!(BTreeSet::from_iter(pruned.spared.into_iter().chain(left_alone)));
        facts["dry_run"] = json!(is_dry);
        outln!("{facts}");
        return Ok(Verdict::Ok);
    }
    let (removed, freed) = if is_dry { ("would remove", "would free") } else { ("removed", "freed") };
    pruned.removed.iter().for_each(|name| outln!("{removed} {name}"));
    outln!("{freed} {} (objects: {}); backups kept: {}", print::bytes(pruned.bytes), pruned.objects, pruned.kept.len());
    if pruned.chunks > 0 {
        outln!("{freed} {} of the archive (chunks: {})", print::bytes(pruned.chunk_bytes), pruned.chunks);
    }
    Ok(Verdict::Ok)
}
