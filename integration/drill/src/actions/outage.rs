//! One node goes down, and comes back.

use super::{Action, when};
use crate::{
    check::Reader,
    drill::Drill,
    failure::{Outcome, wrong},
    world::{items, require, wait_for},
};
use kula_cql_protocol::protocol::Consistency;

pub const STOP: Action = Action {
    weight: |drill| match drill.keyspace.as_ref().map_or(3, |it| it.replication_factor).min(drill.cluster.nodes.len()) {
        _ if !drill.cluster.is_whole() || drill.cluster.nodes.len() == 1 => 0,
        3.. => 9,
        _ => 3,
    },
    run: stop,
    is_optional: true,
};

pub const RETURN: Action = Action {
    weight: |drill| when(!drill.cluster.is_whole(), if drill.serves() { 14 } else { 40 }),
    run: bring_back,
    is_optional: false,
};

fn stop(drill: &mut Drill) -> Outcome {
    let (index, is_killed) = (drill.dice.below(drill.cluster.nodes.len()), drill.dice.percent(60));
    drill.tell(format!("{} is {}", drill.cluster.nodes[index].name, if is_killed { "killed" } else { "stopped" }));
    drill.count("outages");
    if is_killed {
        drill.cluster.nodes[index].kill();
    } else {
        drill.cluster.nodes[index].stop()?;
    }
    drill.cluster.wait_agreed()
}

/// The node must get the tables that were restored without it, and no read may help it.
pub fn bring_back(drill: &mut Drill) -> Outcome {
    let index = drill.cluster.nodes.iter().position(|node| !node.is_up()).unwrap();
    drill.tell(format!("{} starts again", drill.cluster.nodes[index].name));
    drill.cluster.nodes[index].spawn(drill.sandbox);
    drill.cluster.nodes[index].wait_ready()?;
    drill.cluster.wait_agreed()?;
    let restored = Vec::from_iter(drill.table_names().filter(|it| drill.table(it).unwrap().was_restored_in_outage));
    let reader = |name, level| Reader { node: &drill.cluster.nodes[index], level, ..drill.reader(name) };
    for name in restored.iter().filter(|name| !drill.table(name).unwrap().has_hints) {
        reader(name, Consistency::One).scan()?;
    }
    if let Err(failure) = drill.cluster.wait_complete() {
        return wrong(format!("the node does not catch up by itself: {failure}"));
    }
    drill.cluster.wait_hints_delivered()?;
    for name in &restored {
        // Hints are no promise, so a table with missed writes may differ at ONE.
        if !drill.table(name).unwrap().has_hints {
            reader(name, Consistency::One).scan()?;
        }
        reader(name, Consistency::All).scan()?;
    }
    restored.iter().for_each(|_| drill.count("tables that an absent node copied by itself"));
    drill.keyspace.iter_mut().flat_map(|it| it.tables.values_mut()).for_each(|table| table.end_outage());
    // The snapshots of the drops that it has missed must not be taken for that of the next drop.
    wait_for("the snapshots of the node", || {
        let listed = drill.cluster.nodes[index].get("/v1/snapshots")?;
        require(items(&listed["snapshots"]).all(|snapshot| !snapshot["bytes"].is_null()), &listed)
    })
}
