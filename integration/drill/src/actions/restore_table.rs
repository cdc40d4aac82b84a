//! The restore of one table, from a snapshot or a backup, judged both ways.

use super::{
    Action, backup, end_table,
    interrupt::{self, Job},
    when, write,
};
use crate::{
    archive::stand_in,
    consumer::Passage,
    drill::Drill,
    failure::{Outcome, wrong},
    model::{
        Known,
        fit::{self, Obstacle},
        keyspace::{Keyspace, SourceId, Table},
        ring::Replication,
        schema::{Definition, KEYSPACE},
        sources::Coverage,
        value::UserType,
    },
    world::definitions::Definitions,
};
use std::collections::BTreeMap;

/// Tables past this number are dropped after their restore, to keep a seed cheap.
const TABLES_MAX: usize = 4;

pub const FROM_SNAPSHOT: Action = Action {
    weight: |drill| when(!drill.snapshots.is_empty(), if drill.cluster.is_whole() { 10 } else { 20 }),
    run: |drill| {
        let index = any_snapshot(drill);
        from_snapshot(drill, index)
    },
    is_optional: false,
};

pub const FROM_BACKUP: Action = Action {
    weight: |drill| when(!tables_in_backups(drill).is_empty(), 8),
    run: |drill| from_backup(drill, |_| true),
    is_optional: false,
};

/// The data that a command names.
struct Source {
    /// The command, without the target and `--accept-loss`.
    line: String,
    id: SourceId,
    name: String,
    table: Table,
    replication: Replication,
    coverage: Coverage,
    /// Whether some of its copies are damaged or gone.
    has_losses: bool,
}

struct Request {
    target: String,
    accepts_loss: bool,
    /// Whether the members may be changing, which allows a refusal.
    may_be_busy: bool,
}

/// Later snapshots are more likely.
pub fn any_snapshot(drill: &mut Drill) -> usize {
    drill.dice.below(drill.snapshots.len()).max(drill.dice.below(drill.snapshots.len()))
}

pub fn from_snapshot(drill: &mut Drill, index: usize) -> Outcome {
    let source = snapshot_source(drill, index);
    restore(drill, &source)
}

/// A restore that may be refused, because a transfer may still run.
pub fn beside_transfer(drill: &mut Drill, index: usize) -> Outcome {
    let source = snapshot_source(drill, index);
    let request = Request { target: drill.fresh_name("r"), accepts_loss: false, may_be_busy: true };
    attempt(drill, &source, &request).map(drop)
}

fn snapshot_source(drill: &mut Drill, index: usize) -> Source {
    let snapshot = drill.snapshots[index].clone();
    let mut copies = snapshot.copies;
    let has_losses = !copies.lost.is_empty() || !copies.doubtful.is_empty();
    copies.lost.extend(drill.cluster.down());
    let coverage = copies.coverage(snapshot.replication);
    // The default is the latest snapshot with data.
    let mut later = drill.snapshots[index + 1..].iter().filter(|it| it.name == snapshot.name);
    let is_default = later.all(|it| it.table.log.has_data() == Known::No)
        && snapshot.table.log.has_data() == Known::Yes
        && coverage.is_short == Known::No;
    let choice =
        if drill.dice.percent(70) && is_default { String::new() } else { format!("--snapshot {}", snapshot.id) };
    Source {
        line: format!("table restore {KEYSPACE}.{} {choice}", snapshot.name),
        id: SourceId { generation: snapshot.table.generation, backup: None },
        name: snapshot.name,
        table: snapshot.table,
        replication: snapshot.replication,
        coverage,
        has_losses,
    }
}

/// The tables of the backups in this cluster's past. Other backups may have other tables under the same ids.
fn tables_in_backups(drill: &Drill) -> Vec<(usize, String)> {
    let past = drill.backups.iter().enumerate().filter(|(_, backup)| drill.history.contains(&backup.name));
    let keyspaces = past.filter_map(|(index, backup)| Some((index, backup.keyspace.as_ref()?)));
    keyspaces.flat_map(|(index, it)| it.tables.keys().map(move |name| (index, name.clone()))).collect()
}

/// Restores a table of one of the backups that `is_wanted` chooses by their indexes, if they have any.
pub fn from_backup(drill: &mut Drill, is_wanted: impl Fn(usize) -> bool) -> Outcome {
    let tables = tables_in_backups(drill).into_iter().filter(|(index, _)| is_wanted(*index));
    let Some((index, name)) = drill.dice.any(tables) else { return Ok(()) };
    let source = backup_source(drill, index, name);
    // A backup's own table takes it only when it is empty.
    if drill.dice.percent(35) && drill.serves() && drill.table(&source.name).is_some() {
        end_table::end(drill, &source.name, true, false)?;
    }
    restore(drill, &source)
}

/// Restores a table of a backup under a new name, which only the backup's damage can prevent.
pub fn from_backup_as_new(drill: &mut Drill, index: usize) -> Outcome {
    let tables = tables_in_backups(drill).into_iter().filter(|(its, _)| *its == index);
    let Some((_, name)) = drill.dice.any(tables) else { return Ok(()) };
    let source = backup_source(drill, index, name);
    let request = Request { target: drill.fresh_name("r"), accepts_loss: false, may_be_busy: false };
    attempt(drill, &source, &request).map(drop)
}

fn backup_source(drill: &mut Drill, index: usize, name: String) -> Source {
    let (chosen, choice) = (drill.backups[index].clone(), backup::choice(drill, index));
    let (keyspace, copies) = (chosen.keyspace.as_ref().unwrap(), backup::copies(drill, &chosen));
    Source {
        line: format!("backup restore --from STORE {choice} --table {KEYSPACE}.{name}"),
        id: SourceId { generation: keyspace.tables[&name].generation, backup: Some(chosen.name.clone()) },
        table: keyspace.tables[&name].clone(),
        name,
        replication: keyspace.replication,
        coverage: copies.coverage(keyspace.replication),
        has_losses: backup::damage(drill, &chosen) != Known::No,
    }
}

/// Restores into a drawn table. After a refusal it follows the advice: another name, and `--accept-loss`.
fn restore(drill: &mut Drill, source: &Source) -> Outcome {
    let took_it = |name: &String| drill.table(name).unwrap().taken.contains_key(&source.id);
    let taker = drill.table_names().find(took_it);
    let mut target = match drill.dice.below(20) {
        0..4 => drill.fresh_name("r"),
        4..6 => taker.or(drill.dice.any(drill.table_names())).unwrap_or(source.name.clone()),
        _ => source.name.clone(),
    };
    if drill.table(&target).is_some_and(|table| is_union_unknown(drill, source, table)) {
        target = drill.fresh_name("r");
    }
    let accepts_loss = drill.dice.percent(10) && source.coverage.is_short == Known::No;
    if attempt(drill, source, &Request { target, accepts_loss, may_be_busy: false })? || drill.dice.percent(30) {
        return Ok(());
    }
    let (target, accepts_loss) = (drill.fresh_name("r"), source.coverage.is_short != Known::No);
    drill.count("refusals whose advice was followed");
    attempt(drill, source, &Request { target, accepts_loss, may_be_busy: false }).map(drop)
}

/// Whether the table may take the source with a result that no page promises. A tombstone hides restored values only
/// until it is purged, and a counter comes back as one sum with one date.
fn is_union_unknown(drill: &Drill, source: &Source, target: &Table) -> bool {
    let (Source { id, table: source, .. }, has_counters) = (source, target.definition.has_counters());
    let is_purged = drill.is_sealed && source.definition.short_grace.or(target.definition.short_grace).is_some();
    fit::obstacles(id, source, target).iter().all(|obstacle| obstacle.holds != Known::Yes)
        && (((is_purged || has_counters) && source.log.hides_across(&target.log))
            || (has_counters && source.log.shares_writes(&target.log) && !target.taken.contains_key(id)))
}

/// The strongest reason for a refusal.
fn obstacle(drill: &Drill, source: &Source, request: &Request) -> Obstacle {
    let replication = drill.keyspace.as_ref().map_or(source.replication, |it| it.replication);
    let has_quorums = drill.cluster.ring().replicas(replication).have_quorums(&drill.cluster.down());
    let is_short = if request.accepts_loss { Known::No } else { source.coverage.is_short };
    let mut all = vec![
        Obstacle { holds: (!has_quorums).into(), why: "a range has no quorum up" },
        Obstacle { holds: is_short, why: "too few copies remain" },
        Obstacle { holds: Known::of(source.coverage.may_be_gone, false), why: "no copy remains" },
        Obstacle { holds: Known::of(request.may_be_busy, false), why: "the members are changing" },
    ];
    match (drill.table(&request.target), &drill.keyspace) {
        (Some(target), _) => all.extend(fit::obstacles(&source.id, &source.table, target)),
        (None, Some(keyspace)) if request.target == source.name => {
            let created = keyspace.with_present_types(&source.table.definition);
            let holds = fit::misfit(&source.table.definition, &created, false).is_some().into();
            all.push(Obstacle { holds, why: "the keyspace has another type of the same name" });
        }
        (None, _) => {}
    }
    all.into_iter().max_by_key(|obstacle| obstacle.holds).unwrap()
}

/// Returns whether the table was restored.
fn attempt(drill: &mut Drill, source: &Source, request: &Request) -> Outcome<bool> {
    let obstacle = obstacle(drill, source, request);
    let renamed = if request.target == source.name { String::new() } else { format!("--as {}", request.target) };
    let line = format!("{} {renamed} {}", source.line, if request.accepts_loss { "--accept-loss" } else { "" });
    let is_sure = obstacle.holds == Known::No && source.coverage.is_short == Known::No;
    let job = interrupt::run(drill, &line, if is_sure { 15 } else { 0 })?;
    let Job { ended, .. } = &job;
    let backup = drill.backups.iter().find(|it| ended.is(0) && Some(&it.name) == source.id.backup.as_ref()).cloned();
    if let Some(backup) = backup
        && stand_in::is_used(drill, &backup, ended)?
    {
        return judge(drill, source, &request.target, false).map(|()| true);
    }
    let is_short = ended.is(3) && request.accepts_loss;
    if !job.is_done() && !is_short {
        let is_refusal = ended.is_refusal("K0760")
            || (ended.is(1) && source.coverage.may_be_gone)
            || (ended.is_refusal("K0758") && request.may_be_busy);
        if obstacle.holds == Known::No {
            return wrong(format!("the data exists and the table can take it, but the restore ended with {ended}"));
        }
        if !is_refusal {
            return wrong(format!("the restore must succeed or be refused ({}), and ended with {ended}", obstacle.why));
        }
        drill.tell(format!("the model expects that, as {}", obstacle.why));
        drill.count("table restores refused");
        return check_unchanged(drill, request).map(|()| false);
    }
    if obstacle.holds == Known::Yes {
        return wrong(format!("the restore must be refused, because {}, and ended with {ended}", obstacle.why));
    }
    if source.coverage.is_short == (!is_short).into() {
        return wrong(format!("copies are short: {:?}, but the restore ended with {ended}", source.coverage.is_short));
    }
    judge(drill, source, &request.target, is_short).map(|()| true)
}

fn check_unchanged(drill: &Drill, request: &Request) -> Outcome {
    drill.check_definitions()?;
    if drill.serves() && drill.table(&request.target).is_some() {
        drill.reader(&request.target).scan()?;
    }
    match drill.node().get_text("/v1/status") {
        Ok(status) if drill.cluster.is_whole() && status.contains("unfinished") => {
            wrong(format!("a refused restore has left its mark: {status}"))
        }
        _ => Ok(()),
    }
}

fn judge(drill: &mut Drill, source: &Source, name: &str, is_short: bool) -> Outcome {
    let (is_created, down) = (drill.table(name).is_none(), drill.cluster.down());
    if is_created {
        adopt(drill, &source.table, source.replication, name)?;
    }
    drill.is_even &= down.is_empty();
    let table = drill.table_mut(name);
    let was_empty = table.log.has_data() == Known::No;
    table.log.join(&source.table.log);
    table.taken.insert(source.id.clone(), source.table.log.has_data());
    table.was_restored_in_outage |= !down.is_empty();
    table.missed_by.extend(down);
    let is_whole = !is_short || source.coverage.has_all_rows;
    drill.note_passage(name, Passage::Restore { source: &source.table.log, is_whole });
    drill.check_definitions()?;
    drill.count_if(is_short, "table restores with --accept-loss and short ranges");
    if !is_whole {
        drill.reader(name).nothing_invented()?;
        return discard(drill, name);
    }
    if was_empty {
        drill.check_each_replica(name)?;
    }
    drill.check_table(name)?;
    drill.reader(name).whole_batches()?;
    drill.count(if source.id.backup.is_some() {
        "table restores from a backup"
    } else {
        "table restores from a snapshot"
    });
    drill.count_if(!drill.cluster.is_whole(), "table restores with a node down");
    drill.count_if(drill.cluster.down().len() > 1, "table restores with several nodes down");
    drill.count_if(!was_empty, "table restores into a table with data");
    drill.count_if(source.has_losses, "table restores from a damaged source");
    drill.count_if(source.table.definition.has_counters(), "table restores of counters");
    if drill.dice.percent(40) && drill.serves() {
        write::burst(drill, name, 5)?;
        drill.reader(name).scan()?;
    }
    let is_spare = is_created && drill.table_names().count() > TABLES_MAX;
    if is_short || is_spare { discard(drill, name) } else { Ok(()) }
}

/// Drops a table whose snapshot the story will not use.
pub fn discard(drill: &mut Drill, name: &str) -> Outcome {
    end_table::end(drill, name, false, false)?;
    drill.snapshots.retain(|snapshot| snapshot.name != name);
    Ok(())
}

/// Drops a table that a restore has created from a definition which the model cannot know.
pub fn discard_unknown(drill: &mut Drill, replication: Replication, name: &str) -> Outcome {
    enter(drill, replication, name)?;
    discard(drill, name)
}

/// Enters a table that a restore has created into the model, as Kula shows it.
fn enter(drill: &mut Drill, replication: Replication, name: &str) -> Outcome<Definition> {
    let mut shown = Definitions::read(drill.node())?;
    let Some(mut created) = shown.tables.remove(name) else { return wrong(format!("the table {name} is missing")) };
    let (identity, down) = (drill.next_serial(), drill.cluster.down());
    let keyspace = drill.keyspace.get_or_insert_with(|| Keyspace::new(replication));
    created.each_user_type(&mut |user| {
        *user = keyspace.types.entry(user.name.clone()).or_insert(UserType { identity, ..user.clone() }).clone();
    });
    keyspace.tables.insert(name.into(), Table::new(created.clone(), identity, down));
    Ok(created)
}

/// As `enter`, for a table that must be like its source. Its user types are Kula's choice, as long as they fit.
pub fn adopt(drill: &mut Drill, source: &Table, replication: Replication, name: &str) -> Outcome {
    let created = enter(drill, replication, name)?;
    let original = &source.definition;
    let indexed =
        |it: &Definition| BTreeMap::from_iter(it.columns.iter().map(|column| (column.name.clone(), column.is_indexed)));
    let is_alike = (indexed(original), original.default_ttl, original.short_grace)
        == (indexed(&created), created.default_ttl, created.short_grace);
    if let Some(why) =
        fit::misfit(original, &created, false).or((!is_alike).then_some("columns, indexes or options differ"))
    {
        return wrong(format!("the created table is not the source's, as {why}:\n    {original:?}\n    {created:?}"));
    }
    Ok(())
}
