//! Restores to drawn times, of one table and of the cluster, judged by the two times that they print.

use crate::{
    actions::{backup, restore_table, write},
    consumer::time,
    drill::Drill,
    failure::{Outcome, wrong},
    model::{
        Known,
        keyspace::{Keyspace, Table},
        schema::KEYSPACE,
    },
    world::{command::Ended, items},
};
use std::time::{Duration, UNIX_EPOCH};

/// The most by which a mark lies before the time that was asked for.
const PAUSE_MAX_MICROS: i64 = 15_000_000;

/// The words of a restore whose mark lies long before the time that was asked for.
const EARLY: &str = "because the follower was away or behind";

/// A time that must be restorable.
struct Target {
    time: i64,
    /// The end of its backup, from which on the archive is unbroken.
    since: i64,
    /// The flag that names the backup, unless any will do.
    flag: String,
}

/// Draws one of the exact times after `from` that follow a sound backup in their chain.
fn target(drill: &mut Drill, from: i64) -> Option<Target> {
    let archive = drill.archive.as_ref().unwrap();
    let is_sound = |it: &_| backup::damage(drill, it) == Known::No && backup::coverage(drill, it).is_short == Known::No;
    let sound = drill.backups.iter().filter(|it| is_sound(it)).filter_map(|it| archive.bases.get_key_value(&it.name));
    let pairs = sound.flat_map(|(name, (since, chain))| {
        let later =
            archive.exact.iter().filter(move |(time, its)| *time > from.max(*since) && Some(its) == chain.as_ref());
        later.map(move |(time, _)| (*time, *since, name.clone()))
    });
    let (pairs, are_all_sound) = (Vec::from_iter(pairs), drill.backups.iter().all(is_sound));
    let (time, since, name) = drill.dice.any(pairs)?;
    let is_alone = drill.backups.iter().all(|it| it.cluster == drill.cluster.number);
    let flag =
        if are_all_sound && is_alone && drill.dice.percent(70) { String::new() } else { format!("--backup {name}") };
    Some(Target { time, since, flag })
}

pub fn line(time: i64, flag: &str) -> String {
    let time = humantime::format_rfc3339_micros(UNIX_EPOCH + Duration::from_micros(time.unsigned_abs()));
    format!("backup restore --from STORE {flag} --time {time} --output json")
}

/// The states of the model from the last before one time to the first after another.
fn states(drill: &Drill, from: i64, to: i64) -> Vec<Option<Keyspace>> {
    let moments = &drill.archive.as_ref().unwrap().moments;
    let first = moments.iter().rposition(|(time, _)| *time <= from).unwrap_or(0);
    let last = moments.iter().position(|(time, _)| *time >= to).unwrap_or(moments.len() - 1);
    moments[first..=last.max(first)].iter().map(|(_, keyspace)| keyspace.clone()).collect()
}

/// The table in the first and the last of these states; `None` if more than writes happened to it.
fn only_written(states: &[Option<Keyspace>], name: &str) -> Option<(Table, Table)> {
    let tables: Vec<&Table> = states.iter().map(|state| state.as_ref()?.tables.get(name)).collect::<Option<_>>()?;
    let (first, last) = (tables[0], tables[tables.len() - 1]);
    let is_same =
        |it: &&Table| (&it.definition, it.generation, &it.taken) == (&first.definition, first.generation, &first.taken);
    tables.iter().all(is_same).then(|| (first.clone(), last.clone()))
}

/// The two times of a restore, which must not lie after the one that was asked for.
pub fn promise(ended: &Ended, asked: i64, is_early: bool) -> Outcome<(i64, i64)> {
    let is_done = if is_early { ended.is(3) && items(&ended.json()["gaps"]).next().is_none() } else { ended.is(0) };
    match ["complete_until", "nothing_after"].map(|name| time(&ended.json()[name])) {
        [Some(until), Some(after)] if is_done && until <= after && after <= asked => Ok((until, after)),
        _ => wrong(format!("the time must be restored, and the command ended with {ended}")),
    }
}

/// Restores a drawn table, or the one that was just `written`, to a drawn time after `from`.
pub fn table(drill: &mut Drill, from: i64, written: Option<String>) -> Outcome {
    drill.note_moment();
    let Some(target) = target(drill, from) else { return Ok(()) };
    let moments = drill.archive().moments.iter().map(|(time, _)| *time + 1);
    let earlier = Vec::from_iter(moments.filter(|time| (target.since.max(from)..target.time).contains(time)));
    let asked = drill.dice.any(earlier).filter(|_| written.is_some() || drill.dice.percent(60)).unwrap_or(target.time);
    let Some(keyspace) = states(drill, asked, asked).remove(0) else { return Ok(()) };
    let Some(name) = written.or(drill.dice.any(keyspace.tables.keys().cloned())) else {
        return Ok(());
    };
    let new_name = drill.fresh_name("p");
    let command = format!("{} --table {KEYSPACE}.{name} --as {new_name}", line(asked, &target.flag));
    let mut ended = drill.run(&command)?;
    let is_early = asked != target.time && ended.is(1) && ended.says(EARLY);
    if is_early {
        drill.count("archive: times refused, because their mark is early");
        ended = drill.run(&format!("{command} --accept-loss"))?;
        if items(&ended.json()["gaps"]).next().is_some() && !is_listed(drill, asked)? {
            let replication = keyspace.replication;
            return restore_table::discard_unknown(drill, replication, &new_name);
        }
    }
    if ended.is(1) && asked != target.time {
        let is_changing = only_written(&states(drill, asked - PAUSE_MAX_MICROS, asked), &name).is_none();
        let is_absent = ended.says("K0765") && (ended.says("has no table") || ended.says("there is no keyspace"));
        let is_allowed = (is_changing && (is_absent || ended.says("unfinished")))
            || ((ended.says("K0765") || ended.says("--accept-loss")) && !is_listed(drill, asked)?);
        drill.count("archive: times refused");
        return if is_allowed {
            drill.check_definitions()
        } else {
            wrong(format!("a listed time is refused: {ended}"))
        };
    }
    let (until, after) = promise(&ended, asked, is_early)?;
    let Some((least, most)) = only_written(&states(drill, until, after), &name) else {
        if asked == target.time {
            return wrong(format!(
                "the mark of that time has everything before it, but the restore promises less: {ended}"
            ));
        }
        drill.count("archive: times within a change of their table, not judged");
        return restore_table::discard_unknown(drill, keyspace.replication, &new_name);
    };
    restore_table::adopt(drill, &most, keyspace.replication, &new_name)?;
    drill.table_mut(&new_name).log.join(&most.log);
    let is_judged = drill.reader(&new_name).scan_between(&least.log)?;
    drill.count_if(is_judged, "archive: tables restored to a time");
    drill.count_if(is_judged && least.log.writes().count() < most.log.writes().count(), "archive: cuts among writes");
    drill.count_if(is_judged && most.definition.has_counters(), "archive: counters restored to a time");
    drill.count_if(is_judged && drill.is_sealed, "archive: tables restored across seal rounds");
    drill.count_if(is_judged && !drill.cluster.is_whole(), "archive: tables restored with a node down");
    drill.count_if(is_judged && drill.cluster.down().len() > 1, "archive: tables restored with several nodes down");
    let has_ended = drill.table(&name).is_none_or(|table| table.generation != most.generation);
    drill.count_if(is_judged && has_ended, "archive: tables restored from before a truncate or drop");
    let has_moved =
        drill.cluster.nodes.len() > drill.backups.iter().map(|it| it.copies.ring.members.len()).min().unwrap_or(0);
    drill.count_if(is_judged && has_moved, "archive: tables restored across changes of members");
    restore_table::discard(drill, &new_name)
}

fn is_listed(drill: &mut Drill, asked: i64) -> Outcome<bool> {
    let listed = drill.succeed("backup list --from STORE --output json")?.json();
    let is_in = |list: &str| {
        items(&listed["archive"][list]).any(|it| (time(&it["first"])..=time(&it["last"])).contains(&Some(asked)))
    };
    Ok(is_in("restorable") && !is_in("partial"))
}

/// Loses the cluster, and fills a new one as of an exact time.
pub fn cluster(drill: &mut Drill) -> Outcome {
    let Some(target) = target(drill, 0) else { return Ok(()) };
    let size = drill.dice.pick(&[1, 1, 2, 3]);
    let keyspace = states(drill, target.time, target.time).remove(0);
    (drill.archive, drill.consumers) = (None, Vec::new());
    drill.lose_cluster(size)?;
    promise(&drill.run(&line(target.time, &target.flag))?, target.time, false)?;
    drill.keyspace = keyspace;
    drill.table_names().try_for_each(|name| drill.check_each_replica(&name))?;
    drill.check_all()?;
    drill.count("archive: clusters restored to a time");
    drill.table_names().try_for_each(|name| write::burst(drill, &name, 3))?;
    drill.check_all()
}
