//! Nodes join, leave, or are removed after their death. A node that goes takes its snapshots along.

use super::{Action, restore_table, when};
use crate::{
    drill::Drill,
    failure::{Failure, Outcome},
    world::{items, require, wait_for},
};

const NODES_MAX: usize = 4;

pub const CHANGE_MEMBERS: Action = Action {
    weight: |drill| when(drill.serves() && drill.cluster.has_spare_address(), 2),
    run: |drill| match drill.cluster.nodes.iter().position(|node| !node.is_up()) {
        Some(dead) => depart(drill, dead, "remove"),
        None if drill.dice.between(1, NODES_MAX - 1) >= drill.cluster.nodes.len() => join(drill),
        None => {
            let index = drill.dice.below(drill.cluster.nodes.len());
            depart(drill, index, "leave")
        }
    },
    is_optional: true,
};

fn join(drill: &mut Drill) -> Outcome {
    drill.coordinator %= drill.cluster.nodes.len();
    drill.cluster.spawn_newcomer(drill.sandbox);
    // The newcomer serves nothing before the plan's end.
    let mut newcomer = drill.cluster.nodes.pop().unwrap();
    wait_for("the newcomer", || {
        let plan = drill.node().get("/v1/plan")?;
        require(items(&plan["waiting"]).any(|name| *name == newcomer.name), &plan)
    })?;
    commit(drill, &format!("join {}", newcomer.name))?;
    if drill.dice.percent(40) && !drill.snapshots.is_empty() {
        let index = restore_table::any_snapshot(drill);
        restore_table::beside_transfer(drill, index)?;
    }
    wait_moved(drill)?;
    newcomer.wait_ready()?;
    drill.cluster.nodes.push(newcomer);
    settle(drill)
}

fn depart(drill: &mut Drill, index: usize, change: &str) -> Outcome {
    let node = drill.cluster.nodes.remove(index);
    commit(drill, &format!("{change} {}", node.name))?;
    wait_moved(drill)?;
    drill.snapshots.iter_mut().for_each(|snapshot| _ = snapshot.copies.lost.insert(node.name.clone()));
    drill.keyspace_mut().tables.values_mut().for_each(|table| table.end_outage());
    drill.note_departure(change == "leave");
    drop(node);
    settle(drill)
}

fn commit(drill: &mut Drill, change: &str) -> Outcome {
    drill.succeed(&format!("plan {change}"))?;
    let version = drill.node().get("/v1/plan").map_err(Failure::Stuck)?["version"].clone();
    drill.succeed(&format!("plan commit --version {version} --yes")).map(drop)
}

fn wait_moved(drill: &Drill) -> Outcome {
    drill.cluster.up().try_for_each(|node| {
        wait_for("the data to move", || {
            let plan = node.get("/v1/plan")?;
            require(plan["transfer"].is_null() && items(&plan["changes"]).next().is_none(), &plan)
        })
    })
}

fn settle(drill: &mut Drill) -> Outcome {
    drill.cluster.wait_agreed()?;
    drill.cluster.wait_complete()?;
    drill.count("changes of members");
    drill.table_names().try_for_each(|name| drill.reader(&name).scan())
}
