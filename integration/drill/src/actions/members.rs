//! Nodes join, leave, or are removed or replaced after their death. A node that goes takes its snapshots along.

use super::{Action, outage, restore_table, transfer::Transfer, when};
use crate::{
    drill::Drill,
    failure::Outcome,
    model::ring::{Place, has_majority},
    world::node::Node,
};
use std::time::Duration;

const SMALL_NODES_MAX: usize = 4;

pub const CHANGE_MEMBERS: Action = Action {
    weight: |drill| {
        when(drill.serves() && drill.cluster.has_spare_addresses(), if drill.fleet.is_some() { 20 } else { 2 })
    },
    run: |drill| if drill.fleet.is_some() { change_fleet(drill) } else { change_small(drill) },
    is_optional: true,
};

fn change_small(drill: &mut Drill) -> Outcome {
    let (mut transfer, size) = (Transfer::default(), drill.cluster.nodes.len());
    match drill.cluster.down().first() {
        Some(dead) => transfer.depart(drill, dead)?,
        None if drill.dice.between(1, SMALL_NODES_MAX - 1) >= size => {
            drill.coordinator %= size;
            transfer.join(drill, Place::default())?;
            if drill.dice.percent(40) && !drill.snapshots.is_empty() {
                let index = restore_table::any_snapshot(drill);
                restore_table::beside_transfer(drill, index)?;
            }
        }
        None => {
            let name = drill.cluster.nodes[drill.dice.below(size)].name.clone();
            transfer.depart(drill, &name)?;
        }
    }
    transfer.finish(drill)
}

fn change_fleet(drill: &mut Drill) -> Outcome {
    let (mut transfer, nodes) = (Transfer::default(), &drill.cluster.nodes);
    let names = |is_wanted: &dyn Fn(&Node) -> bool| {
        Vec::from_iter(nodes.iter().filter(|it| is_wanted(it)).map(|it| it.name.clone()))
    };
    let replaceable = names(&|node| !node.is_up() && transfer.can_lose(drill, &node.name));
    let spare = names(&|node| is_spare(drill, node) && (node.is_up() || replaceable.contains(&node.name)));
    let weights = [
        when(!replaceable.is_empty(), 3),
        when(!spare.is_empty(), 3),
        when(nodes.len() < drill.sandbox.nodes_max(), 4),
    ];
    if weights == [0; 3] {
        return Ok(());
    }
    let place = nodes[drill.dice.below(nodes.len())].place;
    match (drill.dice.weighted(&weights), drill.dice.any(replaceable), drill.dice.any(spare)) {
        (0, Some(dead), _) => transfer.replace(drill, &dead).map(drop)?,
        (1, _, Some(name)) => transfer.depart(drill, &name)?,
        _ => transfer.join(drill, place)?,
    }
    if drill.dice.percent(50) && transfer.awaited.is_empty() {
        lose_another(drill, &mut transfer)?;
    }
    while let Some(name) = transfer.awaited.first().cloned() {
        if drill.dice.percent(60) && transfer.can_lose(drill, &name) {
            transfer.replace(drill, &name)?;
        } else {
            transfer.bring_back(drill, &name)?;
        }
    }
    transfer.finish(drill)
}

/// Whether three nodes stay in the node's data centre, and a majority of all that stay is up.
fn is_spare(drill: &Drill, node: &Node) -> bool {
    let mut staying = drill.cluster.names();
    staying.remove(&node.name);
    drill.cluster.ring().names_in(|place| place.dc == node.place.dc).len() > 3
        && has_majority(&staying, &drill.cluster.down())
}

/// A node dies while data moves, and is replaced.
fn lose_another(drill: &mut Drill, transfer: &mut Transfer) -> Outcome {
    // The transfer may end first, and a leaving node then votes no more.
    let keeps_majority = drill.cluster.up().count() - 1 > drill.cluster.nodes.len() / 2;
    let up = drill.cluster.up().map(|node| node.name.clone());
    let candidates = Vec::from_iter(up.filter(|name| keeps_majority && transfer.can_lose(drill, name)));
    let Some(victim) = drill.dice.any(candidates) else { return Ok(()) };
    std::thread::sleep(Duration::from_millis(drill.dice.pick(&[0, 300, 600, 800, 1_000])));
    outage::kill_in_transfer(drill, &victim)?;
    transfer.replace(drill, &victim).map(drop)
}
