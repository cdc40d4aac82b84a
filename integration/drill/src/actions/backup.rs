//! `backup create` and `backup verify`, and what the harm to the store has left of each backup.

use super::{Action, interrupt, when};
use crate::{
    consumer::now,
    drill::Drill,
    failure::{Outcome, wrong},
    model::{
        Known,
        sources::{Backup, Copies, Coverage},
    },
    world::{items, text},
};
use std::collections::BTreeSet;

/// The shortest lease of a lock follows from it, and a killed holder's lock must lapse.
pub const PATIENCE: &str = "--store-timeout 10s";

pub const BACK_UP: Action = Action {
    weight: |drill| if drill.backups.is_empty() { 12 } else { 5 },
    run: |drill| create(drill, ""),
    is_optional: false,
};

pub const VERIFY: Action =
    Action { weight: |drill| when(!drill.backups.is_empty(), 2), run: verify, is_optional: true };

pub fn create(drill: &mut Drill, flags: &str) -> Outcome {
    let (names, objects) = (drill.store.backups(), drill.store.objects("data/"));
    let mut copies = Copies { lost: drill.cluster.down(), ..Copies::whole(drill.cluster.ring(), drill.is_even) };
    let is_short = copies.coverage_of_all(drill.keyspace.as_ref()).is_short;
    let line = format!("backup create --to STORE {PATIENCE} --output json {flags}");
    let began = now();
    let job = interrupt::run(drill, &line, if is_short == Known::No { 10 } else { 0 })?;
    let (ended, facts) = (&job.ended, job.ended.json());
    if !(ended.is(0) && is_short != Known::Yes || ended.is(3) && is_short != Known::No) {
        return wrong(format!("copies are short: {is_short:?}, but the backup ended with {ended}"));
    }
    let (name, absent) = (text(&facts["backup"]), BTreeSet::from_iter(items(&facts["absent"]).map(text)));
    if absent.iter().any(|node| !copies.lost.contains(node) && job.restarted.as_ref() != Some(node)) {
        return wrong(format!("the backup has left out a running node: {ended}"));
    }
    copies.lost = absent;
    drill.tell(format!("the backup is {name}"));
    drill.count("backups");
    drill.count_if(!drill.cluster.is_whole(), "backups with a node down");
    drill.count_if(ended.is(0) && drill.cluster.down().len() > 1, "backups that were complete with several nodes down");
    let new = &drill.store.backups() - &names;
    let own = drill.cluster.number;
    let is_first = new.len() == 1 && drill.backups.iter().all(|it| it.cluster != own);
    if is_first && flags.is_empty() && has_other_cluster(drill, own) && !ended.says("K0764") {
        return wrong(format!("a first backup in the store of another cluster must warn, and ended with {ended}"));
    }
    if own == 0 && ended.says("K0764") {
        return wrong(format!("the store has no other cluster, but the backup ended with {ended}"));
    }
    let own_objects = if new.len() == 1 { &drill.store.objects("data/") - &objects } else { BTreeSet::new() };
    for made in new {
        // The job of a killed command has the same rows, but may have ended anywhere.
        let doubtful = if made == name { BTreeSet::new() } else { copies.ring.names() };
        drill.history.insert(made.clone());
        drill.backups.push(Backup {
            name: made,
            made: began..now(),
            cluster: drill.cluster.number,
            keyspace: drill.keyspace.clone(),
            copies: Copies { doubtful, ..copies.clone() },
            history: drill.history.clone(),
            own_objects: own_objects.clone(),
            suspects: BTreeSet::new(),
            is_vouched_for: false,
        });
    }
    Ok(())
}

/// Whether a backup that can be read tells of another cluster than this one.
pub fn has_other_cluster(drill: &Drill, cluster: usize) -> bool {
    drill.backups.iter().any(|it| it.cluster != cluster && !coverage(drill, it).may_be_gone)
}

fn verify(drill: &mut Drill) -> Outcome {
    let index = drill.dice.below(drill.backups.len());
    let (backup, choice) = (drill.backups[index].clone(), choice(drill, index));
    let (damage, is_short) = (damage(drill, &backup), coverage(drill, &backup).is_short);
    let trial = if drill.dice.percent(25) { "--restore" } else { "" };
    let ended = drill.run(&format!("backup verify --from STORE {choice} {trial}"))?;
    let is_right = match ended.code {
        Some(0) => damage != Known::Yes && is_short != Known::Yes,
        Some(3) => damage != Known::Yes && is_short != Known::No,
        Some(1) => damage != Known::No,
        _ => false,
    };
    drill.count(if ended.is(1) { "verifies that found damage" } else { "verifies that passed" });
    if is_right {
        Ok(())
    } else {
        wrong(format!("damaged: {damage:?}, short: {is_short:?}, but verify ended with {ended}"))
    }
}

/// The flag that names a backup, or sometimes nothing if it is the default.
pub fn choice(drill: &mut Drill, index: usize) -> String {
    let is_omitted = drill.dice.percent(60);
    let backup = &drill.backups[index];
    let is_default = index + 1 == drill.backups.len()
        && (backup.cluster == drill.cluster.number || !has_other_cluster(drill, backup.cluster))
        && backup.keyspace.as_ref().is_some_and(|keyspace| keyspace.has_data() == Known::Yes)
        && coverage(drill, backup).is_short == Known::No;
    if is_omitted && is_default { String::new() } else { format!("--backup {}", backup.name) }
}

/// The copies of a backup as the store has them now.
pub fn copies(drill: &Drill, backup: &Backup) -> Copies {
    let mut copies = backup.copies.clone();
    copies.damaged_objects = backup.suspects.iter().filter(|object| drill.store.is_harmed(object)).count();
    copies.lacks_manifest = drill.store.is_harmed(&format!("backups/{}", backup.name));
    let harmed = backup
        .copies
        .ring
        .members
        .iter()
        .filter(|it| drill.store.is_harmed(&format!("parts/{}.{}", backup.name, it.id)));
    copies.lost.extend(harmed.map(|member| member.name.clone()));
    copies
}

pub fn coverage(drill: &Drill, backup: &Backup) -> Coverage {
    let coverage = copies(drill, backup).coverage_of_all(backup.keyspace.as_ref());
    if backup.is_vouched_for {
        Coverage { is_short: Known::No, has_all_rows: true, may_be_gone: false }
    } else {
        coverage
    }
}

/// Whether an object of a backup is damaged or missing.
pub fn damage(drill: &Drill, backup: &Backup) -> Known {
    let (store, name) = (&drill.store, &backup.name);
    let is_certain = backup.own_objects.iter().any(|object| store.is_harmed(object))
        || store.is_harmed(&format!("backups/{name}"))
        || !store.harmed(&format!("parts/{name}.")).is_empty();
    let is_possible = backup.suspects.iter().any(|object| store.is_harmed(object))
        || !store.harmed("kula-backup").is_empty()
        || !backup.copies.doubtful.is_empty();
    Known::of(is_possible, is_certain)
}
