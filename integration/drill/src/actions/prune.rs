//! `backup prune`, which stays in its cluster and spares the last restorable backup, and `backup remove`, which refuses it.

use super::{
    Action,
    backup::{self, PATIENCE},
    when,
};
use crate::{
    drill::Drill,
    failure::{Outcome, wrong},
    model::{Known, sources::Backup},
    world::command::Ended,
};
use std::collections::BTreeSet;

pub const PRUNE: Action = Action { weight: |drill| when(drill.backups.len() > 1, 7), run: prune, is_optional: true };

pub const REMOVE: Action =
    Action { weight: |drill| when(!drill.backups.is_empty(), 2), run: remove, is_optional: true };

pub fn prune(drill: &mut Drill) -> Outcome {
    let keep = drill.dice.pick(&[1, 1, 2]);
    let line = format!("backup prune --from STORE {PATIENCE} --keep-last {keep}");
    let is_sure = |backup: &Backup| backup::coverage(drill, backup).is_short == Known::No;
    let sure = BTreeSet::from_iter(drill.backups.iter().filter(|it| is_sure(it)).map(|it| it.name.clone()));
    let of_cluster = |cluster| drill.backups.iter().rev().filter(move |it| it.cluster == cluster).take(keep);
    let newest = (0..=drill.cluster.number).flat_map(of_cluster);
    let newest = newest.filter(|it| backup::damage(drill, it) == Known::No && is_sure(it));
    let due = Vec::from_iter(newest.map(|backup| backup.name.clone()));
    let readable = drill.backups.iter().filter(|it| !backup::coverage(drill, it).may_be_gone);
    let foreign =
        readable.filter(|it| it.cluster != drill.cluster.number && backup::has_other_cluster(drill, it.cluster));
    let foreign = &BTreeSet::from_iter(foreign.map(|it| it.name.clone())) & &drill.store.backups();
    // The lock of a killed prune holds up the next backup for half a minute, so few seeds have one.
    if drill.dice.percent(5) && !may_refuse(drill) {
        let mut running = drill.start(&line);
        running.wait_until(|_| drill.store.is_prune_running())?;
        let ended = drill.tell_end(running.kill()?);
        drill.count_if(ended.code.is_none(), "prunes killed");
    }
    let (before, ended) = (drill.store.contents(), drill.run(&line)?);
    if !ended.is(0) {
        return check_refusal(drill, &before, &ended, may_refuse(drill));
    }
    let kept = drill.store.backups();
    if let Some(name) = due.iter().find(|name| !kept.contains(*name)) {
        return wrong(format!("the prune has deleted {name}, one of its cluster's last {keep}: {ended}"));
    }
    if let Some(name) = foreign.difference(&kept).next() {
        return wrong(format!("the prune has deleted {name}, a backup of another cluster: {ended}"));
    }
    for cluster in 0..=drill.cluster.number {
        let Some(last) = drill.backups.iter().rfind(|it| it.cluster == cluster && sure.contains(&it.name)) else {
            continue;
        };
        let stands_in = |it: &Backup| {
            it.cluster == cluster
                && it.name > last.name
                && kept.contains(&it.name)
                && backup::coverage(drill, it).is_short != Known::Yes
        };
        let successors = Vec::from_iter((0..drill.backups.len()).filter(|index| stands_in(&drill.backups[*index])));
        match successors[..] {
            _ if kept.contains(&last.name) => {}
            [] => return wrong(format!("the prune has deleted {}, its cluster's last restorable backup", last.name)),
            [only] => drill.backups[only].is_vouched_for = true,
            _ => {}
        }
    }
    drill.count("prunes");
    drill.count_if(drill.backups.iter().any(|backup| !kept.contains(&backup.name)), "prunes that deleted a backup");
    drill.backups.retain(|backup| kept.contains(&backup.name));
    Ok(())
}

fn remove(drill: &mut Drill) -> Outcome {
    let backup = drill.dice.pick(&drill.backups);
    if !drill.store.backups().contains(&backup.name) {
        return Ok(());
    }
    let is_restorable = |backup: &Backup| !backup::coverage(drill, backup).is_short;
    let others = drill.backups.iter().filter(|it| it.cluster == backup.cluster && it.name != backup.name);
    let has_other = others.map(is_restorable).max().unwrap_or(Known::No);
    let is_last = is_restorable(&backup).min(!has_other);
    let accepts_loss = is_last != Known::No && drill.dice.percent(30);
    let flag = if accepts_loss { "--accept-loss" } else { "" };
    let before = drill.store.contents();
    let ended = drill.run(&format!("backup remove {} --from STORE {PATIENCE} --yes {flag}", backup.name))?;
    let must_refuse = if accepts_loss { Known::No } else { is_last };
    if !ended.is(0) {
        let is_due = must_refuse != Known::No && ended.says("the last restorable backup");
        return check_refusal(drill, &before, &ended, is_due || may_refuse(drill));
    }
    if must_refuse == Known::Yes {
        return wrong(format!("the removal of the last restorable backup ended with {ended}"));
    }
    let kept = drill.store.backups();
    drill.count("backups removed");
    drill.backups.retain(|it| it.name != backup.name);
    let is_gone = |it: &&Backup| !kept.contains(&it.name) && before.contains(&format!("backups/{}", it.name));
    match drill.backups.iter().find(is_gone) {
        Some(other) => wrong(format!("the removal has deleted {} too", other.name)),
        None if kept.contains(&backup.name) => wrong(format!("{} is still there: {ended}", backup.name)),
        None => Ok(()),
    }
}

/// A part that cannot be read could name any object.
fn may_refuse(drill: &Drill) -> bool {
    drill.backups.iter().any(|backup| !drill.store.harmed(&format!("parts/{}.", backup.name)).is_empty())
}

fn check_refusal(drill: &mut Drill, before: &BTreeSet<String>, ended: &Ended, is_allowed: bool) -> Outcome {
    if !is_allowed || !ended.is(1) {
        return wrong(format!("the command must succeed, and ended with {ended}"));
    }
    drill.count("prunes and removals refused");
    match before.difference(&drill.store.contents()).next() {
        Some(object) => wrong(format!("a refused command has deleted {object}: {ended}")),
        None => Ok(()),
    }
}
