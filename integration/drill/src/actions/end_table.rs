//! `TRUNCATE` and `DROP`, which leave snapshots, and what people do next.

use super::{Action, alter, create, race, restore_table, when, write};
use crate::{
    consumer::Passage,
    drill::Drill,
    failure::{Failure, Outcome},
    model::{
        keyspace::Table,
        ring::Replication,
        schema::KEYSPACE,
        sources::{Copies, Snapshot},
    },
    world::{items, text, wait_for},
};
use std::collections::{BTreeMap, BTreeSet};

pub const END_TABLE: Action =
    Action { weight: |drill| when(drill.has_tables(), 14), run: end_table, is_optional: false };

pub const DROP_KEYSPACE: Action =
    Action { weight: |drill| when(drill.has_tables(), 2), run: drop_keyspace, is_optional: true };

fn end_table(drill: &mut Drill) -> Outcome {
    let name = drill.any_table();
    let has_counters = drill.table(&name).unwrap().definition.has_counters();
    let (is_truncate, is_raced) = (drill.dice.percent(55), drill.dice.percent(if has_counters { 65 } else { 25 }));
    end(drill, &name, is_truncate, is_raced)?;
    let definition = drill.snapshots.last().unwrap().table.definition.clone();
    match (is_truncate, drill.dice.below(10)) {
        (true, 0..4) => write::burst(drill, &name, 5)?,
        (true, 4..7) => alter::table(drill, &name)?,
        (false, 0..6) => create::again(drill, &name, definition)?,
        (false, 6) => create::drop_unused_types(drill)?,
        (_, 7) => alter::user_type(drill)?,
        _ => {}
    }
    if drill.dice.percent(if is_raced { 80 } else { 45 }) {
        restore_table::from_snapshot(drill, drill.snapshots.len() - 1)
    } else {
        Ok(())
    }
}

pub fn end(drill: &mut Drill, name: &str, is_truncate: bool, is_raced: bool) -> Outcome {
    if !is_truncate {
        crate::views::drop_all(drill, name)?;
    }
    let statement = format!("{} {KEYSPACE}.{name}", if is_truncate { "TRUNCATE" } else { "DROP TABLE" });
    let earlier = snapshot_ids(drill).map_err(Failure::Stuck)?;
    drill.note_history();
    let raced = if is_raced {
        Some(race::against(drill, name, &statement)?)
    } else {
        drill.execute(&statement).map(|_| None)?
    };
    let mut old = drill.keyspace_mut().tables.remove(name).unwrap();
    if is_truncate {
        let new = Table::new(old.definition.clone(), old.identity, drill.cluster.down());
        let generation = drill.next_serial();
        drill.keyspace_mut().tables.insert(name.into(), Table { generation, ..new });
    }
    if let Some(raced) = raced {
        race::settle(drill, name, raced, &mut old.log)?;
    }
    drill.note_passage(name, Passage::End(&old));
    drill.count(if is_truncate { "truncates" } else { "drops" });
    let replication = drill.keyspace_mut().replication;
    keep(drill, &earlier, BTreeMap::from([(name.to_owned(), old)]), replication)?;
    drill.snapshots.last_mut().unwrap().copies.is_even &= !is_raced;
    Ok(())
}

fn drop_keyspace(drill: &mut Drill) -> Outcome {
    let earlier = snapshot_ids(drill).map_err(Failure::Stuck)?;
    drill.execute(&format!("DROP KEYSPACE {KEYSPACE}"))?;
    drill.count("drops of the keyspace");
    let keyspace = drill.keyspace.take().unwrap();
    keep(drill, &earlier, keyspace.tables.clone(), keyspace.replication)?;
    if drill.dice.percent(50) {
        keyspace.tables.into_iter().try_for_each(|(name, table)| create::again(drill, &name, table.definition))?;
    }
    Ok(())
}

/// Enters the snapshot that has appeared since `earlier` into the model. It need not be finished yet.
fn keep(
    drill: &mut Drill,
    earlier: &BTreeSet<String>,
    tables: BTreeMap<String, Table>,
    replication: Replication,
) -> Outcome {
    let is_new = |id: &String| !earlier.contains(id);
    let id = wait_for("a snapshot", || snapshot_ids(drill)?.into_iter().find(is_new).ok_or("none is new".into()))?;
    for (name, table) in tables {
        let copies = Copies { doubtful: table.missed_by.clone(), ..Copies::whole(drill.cluster.ring(), drill.is_even) };
        let late = drill.cluster.down();
        drill.snapshots.push(Snapshot { id: id.clone(), name, table, replication, copies, late });
    }
    Ok(())
}

fn snapshot_ids(drill: &Drill) -> Result<BTreeSet<String>, String> {
    let listed = drill.node().get("/v1/snapshots")?;
    let own = items(&listed["snapshots"]).filter(|snapshot| snapshot["node"] == drill.node().name);
    Ok(own.map(|snapshot| text(&snapshot["id"])).collect())
}
