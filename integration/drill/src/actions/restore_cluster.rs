//! The loss of the cluster. A successor of any size may run the nightly job first, and is then filled from the store.

use super::{Action, backup, damage, interrupt, prune, when, write};
use crate::{
    archive::stand_in,
    drill::Drill,
    failure::{Outcome, wrong},
    model::{Known, ring::Names, sources::Backup},
    world::definitions::Definitions,
};

const CLUSTERS_MAX: usize = 3;

pub const RESTORE_CLUSTER: Action = Action {
    weight: |drill| when(drill.cluster.number + 1 < CLUSTERS_MAX && drill.backups.iter().any(has_rows), 4),
    run: lose_and_restore,
    is_optional: false,
};

fn has_rows(backup: &Backup) -> bool {
    backup.keyspace.as_ref().is_some_and(|keyspace| keyspace.has_data() == Known::Yes)
}

fn lose_and_restore(drill: &mut Drill) -> Outcome {
    let (number, size) = (drill.cluster.number + 1, drill.dice.pick(&[1, 1, 2, 2, 3, 3, 3, 4]));
    // The cluster that is restored from a fleet must serve with a node down.
    drill.lose_cluster(if drill.fleet.is_some() { size + 2 } else { size })?;
    (drill.keyspace, drill.is_even) = (None, true);
    drill.snapshots.clear();
    drill.history.clear();
    // Only a backup that can be read tells whose store this is.
    if drill.dice.percent(35) && drill.backups.iter().any(|it| !backup::coverage(drill, it).may_be_gone) {
        nightly_job(drill)?;
    }
    let mut candidates = Vec::from_iter((0..drill.backups.len()).filter(|it| drill.backups[*it].cluster != number));
    if let Some(latest) = candidates.last().filter(|_| drill.dice.percent(55)) {
        damage::harm_store(drill, *latest)?;
    }
    while !candidates.is_empty() {
        let position = if drill.dice.percent(70) { candidates.len() - 1 } else { drill.dice.below(candidates.len()) };
        let index = candidates.remove(position);
        if restore(drill, index, false)?
            || ((candidates.is_empty() || drill.dice.percent(50)) && restore(drill, index, true)?)
        {
            return Ok(());
        }
    }
    drill.is_over = true;
    Ok(())
}

/// The job of the lost cluster runs on its empty successor.
fn nightly_job(drill: &mut Drill) -> Outcome {
    drill.count("successors that ran the nightly job first");
    if drill.dice.percent(70) {
        backup::create(drill, "")?;
        if drill.dice.percent(40) {
            backup::create(drill, "--new-cluster")?;
        }
    }
    prune::prune(drill)?;
    check_default_is_refused(drill)
}

/// An empty latest backup must not be restored by default while another cluster's last one has rows.
fn check_default_is_refused(drill: &mut Drill) -> Outcome {
    let Some(other) = drill.backups.iter().rfind(|backup| backup.cluster != drill.cluster.number) else {
        return Ok(());
    };
    let is_sound = backup::damage(drill, other) == Known::No && backup::coverage(drill, other).is_short == Known::No;
    if !is_sound || !has_rows(other) || drill.backups.last().unwrap().cluster != drill.cluster.number {
        return Ok(());
    }
    let name = other.name.clone();
    let ended = drill.run("backup restore --from STORE")?;
    drill.count("restores of an empty latest backup refused");
    if !ended.is_refusal("K0760") || !ended.says(&name) {
        return wrong(format!("the restore must be refused and name {name}, and ended with {ended}"));
    }
    drill.check_definitions()
}

/// Returns whether the cluster has taken data.
fn restore(drill: &mut Drill, index: usize, accepts_loss: bool) -> Outcome<bool> {
    let (chosen, choice) = (drill.backups[index].clone(), backup::choice(drill, index));
    let coverage = backup::coverage(drill, &chosen);
    let is_sure = coverage.is_short == Known::No;
    let loss = if accepts_loss { "--accept-loss" } else { "" };
    let verify = if drill.dice.percent(30) && is_sure { "--skip-verify" } else { "" };
    let line = format!("backup restore --from STORE {choice} {loss} {verify}");
    let job = interrupt::run(drill, &line, if is_sure { 20 } else { 0 })?;
    let ended = &job.ended;
    let has_stand_in = stand_in::is_used(drill, &chosen, ended)?;
    let is_short = ended.is(3) && !is_sure;
    let has_tables = chosen.keyspace.as_ref().is_some_and(|it| !it.tables.is_empty());
    let needs_flag = !has_tables || coverage.is_short == Known::Yes;
    let is_refused = is_short && !accepts_loss && (needs_flag || !Definitions::read(drill.node())?.has_keyspace);
    // Without its manifest, a backup that lacks copies cannot be told from one that was never finished.
    let may_be_unfinished = backup::copies(drill, &chosen).lacks_manifest && !is_sure && !accepts_loss;
    if is_refused || (may_be_unfinished && ended.is_refusal("K0750")) || (ended.is(1) && coverage.may_be_gone) {
        drill.count("cluster restores refused");
        return drill.check_definitions().map(|()| false);
    }
    if !is_short && (!job.is_done() || (coverage.is_short == Known::Yes && !has_stand_in)) {
        return wrong(format!("copies are short: {:?}, but the restore ended with {ended}", coverage.is_short));
    }
    if choice.is_empty()
        && ended.is(0)
        && backup::has_other_cluster(drill, chosen.cluster)
        && !ended.says("another cluster")
    {
        return wrong(format!("the restore has chosen among clusters in silence: {ended}"));
    }
    drill.count_if(backup::damage(drill, &chosen) != Known::No, "cluster restores from a damaged backup");
    drill.count_if(chosen.copies.ring.members.len() != drill.cluster.nodes.len(), "cluster restores into another size");
    drill.count_if(is_short, "cluster restores with --accept-loss and short ranges");
    take_over(drill, chosen);
    drill.check_definitions()?;
    drill.is_over = is_short;
    if is_short && accepts_loss && !coverage.has_all_rows {
        return drill.table_names().try_for_each(|name| drill.reader(&name).nothing_invented()).map(|()| true);
    }
    drill.table_names().try_for_each(|name| drill.check_each_replica(&name))?;
    drill.check_all()?;
    drill.table_names().try_for_each(|name| drill.reader(&name).whole_batches())?;
    drill.count("cluster restores");
    drill.table_names().try_for_each(|name| write::burst(drill, &name, 3)).map(|()| true)
}

fn take_over(drill: &mut Drill, backup: Backup) {
    (drill.keyspace, drill.history) = (backup.keyspace, backup.history);
    for table in drill.keyspace.iter_mut().flat_map(|keyspace| keyspace.tables.values_mut()) {
        // No page says whether the record of earlier restores is a part of a backup.
        table.taken.values_mut().for_each(|forbids| *forbids = Known::Perhaps.min(*forbids));
        table.narrow_outage(&Names::new());
    }
}
