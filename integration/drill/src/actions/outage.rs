//! Nodes, racks and data centres go down, and come back. A small cluster has at most one node down.

use super::{Action, when};
use crate::{
    check::Reader,
    drill::Drill,
    failure::{Outcome, wrong},
    model::ring::{Names, has_majority},
    world::{items, require, wait_for},
};
use kula_cql_protocol::protocol::Consistency;

pub const STOP: Action = Action {
    weight: |drill| match drill.replication().factor(0).min(drill.cluster.nodes.len()) {
        _ if drill.fleet.is_some() => when(drill.serves(), if drill.cluster.is_whole() { 20 } else { 5 }),
        _ if !drill.cluster.is_whole() || drill.cluster.nodes.len() == 1 => 0,
        3.. => 9,
        _ => 3,
    },
    run: |drill| {
        if drill.fleet.is_some() {
            let must_serve = drill.dice.percent(65);
            return widen(drill, must_serve);
        }
        let name = drill.cluster.nodes[drill.dice.below(drill.cluster.nodes.len())].name.clone();
        stop(drill, &[name].into())
    },
    is_optional: true,
};

pub const RETURN: Action = Action {
    weight: |drill| match drill.serves() {
        _ if drill.cluster.is_whole() => 0,
        true if drill.is_never_whole() => 4,
        true => 14,
        false => 40,
    },
    run: |drill| {
        let mut names = drill.cluster.down();
        // A node may have to copy a restored table from the other replicas, so without quorums all return together.
        if names.len() > 1 && drill.serves() && drill.dice.percent(70) {
            names = drill.dice.any(names).into_iter().collect();
        }
        bring_back(drill, &names)
    },
    is_optional: false,
};

/// Begins the next outage in a story that always has one.
pub fn keep_going(drill: &mut Drill) -> Outcome {
    if drill.is_never_whole() && drill.cluster.is_whole() { widen(drill, true) } else { Ok(()) }
}

/// Stops a node, a rack or a data centre, as long as a majority of the members stays up.
fn widen(drill: &mut Drill, must_serve: bool) -> Outcome {
    let (ring, down) = (drill.cluster.ring(), drill.cluster.down());
    let groups = drill.cluster.up().flat_map(|node| {
        [[node.name.clone()].into(), ring.names_in(|it| it == node.place), ring.names_in(|it| it.dc == node.place.dc)]
    });
    let is_allowed = |absent: &Names| {
        has_majority(&ring.names(), absent) && (!must_serve || ring.serves(drill.replication(), absent))
    };
    let outages = Vec::from_iter(groups.map(|group: Names| &group | &down).filter(is_allowed));
    if outages.is_empty() {
        return Ok(());
    }
    let sizes = Vec::from_iter(outages.iter().map(|absent| absent.len().pow(2)));
    let names = &outages[drill.dice.weighted(&sizes)] - &down;
    stop(drill, &names)
}

pub fn stop(drill: &mut Drill, names: &Names) -> Outcome {
    let is_killed = drill.dice.percent(60);
    for name in names {
        drill.tell(format!("{name} is {}", if is_killed { "killed" } else { "stopped" }));
        if is_killed {
            drill.cluster.node_mut(name).kill();
        } else {
            drill.cluster.node_mut(name).stop()?;
        }
        drill.sever_consumers(name);
    }
    let has_dc_down = drill.cluster.nodes.iter().any(|node| drill.cluster.up().all(|up| up.place.dc != node.place.dc));
    drill.count("outages");
    drill.count_if(drill.cluster.down().len() > 1, "outages of several nodes");
    drill.count_if(has_dc_down, "outages of a data centre");
    drill.cluster.wait_agreed()
}

/// The members are changing, so only the coordinator's view of this one node is awaited.
pub fn kill_in_transfer(drill: &mut Drill, name: &str) -> Outcome {
    drill.tell(format!("meanwhile {name} is killed"));
    drill.cluster.node_mut(name).kill();
    drill.sever_consumers(name);
    wait_for("the node to be seen down", || {
        let nodes = drill.node().get("/v1/ring")?["nodes"].take();
        require(items(&nodes).any(|node| node["name"] == name && node["state"] == "down"), &nodes)
    })
}

pub fn bring_back(drill: &mut Drill, names: &Names) -> Outcome {
    restart(drill, names)?;
    drill.cluster.wait_agreed()?;
    check_returned(drill, names)
}

pub fn restart(drill: &mut Drill, names: &Names) -> Outcome {
    for name in names {
        drill.tell(format!("{name} starts again"));
        drill.cluster.node_mut(name).spawn(drill.sandbox);
    }
    names.iter().try_for_each(|name| drill.cluster.node_mut(name).wait_ready())
}

/// The nodes must get the tables that were restored without them, and no read may help them.
pub fn check_returned(drill: &mut Drill, names: &Names) -> Outcome {
    let restored = Vec::from_iter(drill.table_names().filter(|it| drill.table(it).unwrap().was_restored_in_outage));
    let nodes = || drill.cluster.up().filter(|node| names.contains(&node.name));
    let scan = |name, level| nodes().try_for_each(|node| Reader { node, level, ..drill.reader(name) }.scan());
    // Hints are no promise, so a table with missed writes may differ at ONE.
    let unwritten = || restored.iter().filter(|name| !drill.table(name).unwrap().has_hints);
    unwritten().try_for_each(|name| scan(name, Consistency::One))?;
    if let Err(failure) = drill.cluster.wait_complete() {
        return wrong(format!("a node does not catch up by itself: {failure}"));
    }
    drill.cluster.wait_hints_delivered()?;
    unwritten().try_for_each(|name| scan(name, Consistency::One))?;
    restored.iter().try_for_each(|name| scan(name, drill.level()))?;
    // The snapshots of the drops that they have missed must not be taken for that of the next drop.
    nodes().try_for_each(|node| {
        wait_for("the snapshots of the node", || {
            let listed = node.get("/v1/snapshots")?;
            require(items(&listed["snapshots"]).all(|snapshot| !snapshot["bytes"].is_null()), &listed)
        })
    })?;
    drill.count_moved();
    restored.iter().for_each(|_| drill.count("tables that an absent node copied by itself"));
    let down = drill.cluster.down();
    drill.keyspace.iter_mut().flat_map(|it| it.tables.values_mut()).for_each(|table| table.narrow_outage(&down));
    Ok(())
}
