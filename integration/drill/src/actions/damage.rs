//! Harm to the objects of the store and to the nodes' snapshots.

use super::{Action, restore_table, when};
use crate::{
    drill::Drill,
    failure::{Outcome, wrong},
    model::schema::KEYSPACE,
    world::{items, require, sandbox::files, store::Harm, wait_for},
};

pub const HARM_STORE: Action = Action {
    weight: |drill| when(!drill.backups.is_empty(), 7),
    run: |drill| {
        let index = drill.dice.below(drill.backups.len()).max(drill.dice.below(drill.backups.len()));
        harm_store(drill, index)?;
        if drill.dice.percent(60) { restore_table::from_backup(drill, |it| it == index) } else { Ok(()) }
    },
    is_optional: true,
};

pub const HARM_SNAPSHOT: Action = Action {
    weight: |drill| when(!drill.snapshots.is_empty() && drill.cluster.is_whole(), 3),
    run: |drill| {
        let index = restore_table::any_snapshot(drill);
        if drill.dice.percent(25) { remove_snapshot(drill, index) } else { harm_snapshot(drill, index) }
    },
    is_optional: true,
};

/// Harms one object, mostly of the backup at `index`.
pub fn harm_store(drill: &mut Drill, index: usize) -> Outcome {
    let (kind, harm) = (drill.dice.below(10), Harm::any(&mut drill.dice));
    let backup = &drill.backups[index];
    let mut objects = match kind {
        0..5 => backup.own_objects.clone(),
        5 => drill.store.objects("data/"),
        6..8 => drill.store.objects(&format!("parts/{}.", backup.name)),
        8 => drill.store.objects(&format!("backups/{}", backup.name)),
        // Nothing can be read without a header, so one of its two copies stays whole.
        _ => Some(drill.store.objects("kula-backup"))
            .filter(|copies| copies.len() == 2 && drill.store.harmed("kula-backup").is_empty())
            .unwrap_or_default(),
    };
    let present = drill.store.objects("");
    objects.retain(|object| present.contains(object) && !drill.store.is_harmed(object));
    let Some(object) = drill.dice.any(objects) else { return Ok(()) };
    drill.tell(format!("harm: {harm:?} {object}"));
    drill.store.harm(&mut drill.dice, harm, &object);
    drill.count("objects of the store harmed");
    // Objects are shared, so every backup since the one that brought it may use it.
    let first = drill.backups.iter().position(|backup| backup.own_objects.contains(&object)).unwrap_or(0);
    for (index, backup) in drill.backups.iter_mut().enumerate() {
        backup.is_vouched_for = false;
        backup.suspects.extend((object.starts_with("data/") && index >= first).then(|| object.clone()));
    }
    Ok(())
}

fn harm_snapshot(drill: &mut Drill, index: usize) -> Outcome {
    let (id, harm) = (drill.snapshots[index].id.clone(), Harm::any(&mut drill.dice));
    wait_finished(drill)?;
    let node = &drill.cluster.nodes[drill.dice.below(drill.cluster.nodes.len())];
    let (name, folder) = (node.name.clone(), node.directory.join("data/snapshots").join(&id));
    let sstables = files(&folder).into_iter().filter(|file| file.to_string_lossy().ends_with("-Data.db"));
    let Some(file) = drill.dice.any(sstables) else { return Ok(()) };
    drill.tell(format!("harm: {harm:?} an SSTable in the snapshot {id} of {name}"));
    harm.strike(&mut drill.dice, &file);
    drill.count("files of snapshots harmed");
    put_in_doubt(drill, &id, Some(&name));
    if drill.dice.percent(60) { restore_table::from_snapshot(drill, index) } else { Ok(()) }
}

fn remove_snapshot(drill: &mut Drill, index: usize) -> Outcome {
    let (id, name) = (drill.snapshots[index].id.clone(), drill.snapshots[index].name.clone());
    wait_finished(drill)?;
    drill.succeed(&format!("snapshot remove {id} --yes"))?;
    drill.count("snapshots removed");
    let ended = drill.run(&format!("table restore {KEYSPACE}.{name} --snapshot {id} --as removed"))?;
    if !ended.is_refusal("K0763") {
        return wrong(format!("the snapshot is removed, but its restore ended with {ended}"));
    }
    put_in_doubt(drill, &id, None);
    // A node that learnt of the drop late may keep it under another id, which the default could then choose.
    let unclear = Vec::from_iter(
        drill.snapshots.iter().filter(|it| it.id == id && !it.late.is_empty()).map(|it| it.name.clone()),
    );
    drill.snapshots.retain(|snapshot| snapshot.id != id && !unclear.contains(&snapshot.name));
    drill.check_definitions()
}

/// Notes that the folder `id` may be damaged on one node, or on all. A node that learnt of several drops at once keeps
/// them in one folder.
fn put_in_doubt(drill: &mut Drill, id: &str, node: Option<&String>) {
    let late = drill.snapshots.iter().find(|snapshot| snapshot.id == id).map(|snapshot| snapshot.late.clone());
    let mut late = late.unwrap_or_default();
    late.retain(|late| node.is_none_or(|node| node == late));
    for snapshot in &mut drill.snapshots {
        snapshot.copies.doubtful.extend(node.filter(|_| snapshot.id == id).cloned());
        snapshot.copies.doubtful.extend(&late & &snapshot.late);
    }
}

fn wait_finished(drill: &Drill) -> Outcome {
    wait_for("the snapshots to be finished", || {
        let listed = drill.node().get("/v1/snapshots")?;
        require(items(&listed["snapshots"]).all(|snapshot| !snapshot["bytes"].is_null()), &listed)
    })
}
