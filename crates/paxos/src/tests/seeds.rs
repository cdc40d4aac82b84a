//! Random clients, faults and changes of the cluster, all from one seed.

use super::{
    history::{Request, log},
    world::{NODES, World, id, member, simulate, sleep},
};
use futures::future::{join_all, join3};
use kula_lattice::Partition;
use kula_placement::{Replication, StagedChange};
use std::{cell::Cell, rc::Rc, time::Duration};

/// The faults end after this time, so that every sweep can end.
const STORM: Duration = Duration::from_secs(3);

// Promise: P4
#[test]
fn histories_are_linearizable() {
    let seeds = std::env::var("PAXOS_SEEDS").unwrap_or("0..100".into());
    let (first, end) = seeds.split_once("..").unwrap();
    let seeds = first.parse::<u64>().unwrap()..end.parse().unwrap();
    let checked =
        |seed| std::panic::catch_unwind(|| run(seed)).unwrap_or_else(|_| panic!("PAXOS_SEEDS={seed}..{}", seed + 1));
    let appends: usize = seeds.clone().map(|seed| checked(seed).len()).sum();
    println!("{appends} appends");
    assert!(appends > 3 * seeds.count());
}

#[test]
fn one_seed_gives_one_history() {
    assert_eq!(run(3), run(3));
}

/// Returns the final log.
pub fn run(seed: u64) -> Vec<usize> {
    let (datacentres, rf): (&[&str], _) = match seed % 8 {
        0 => (&["a"; 5], 5),
        1 => (&["a"; 3], 2),
        2 | 3 => (&["a", "a", "a", "b", "b"], 3),
        4 => (&["a"; 5], 3),
        _ => (&["a"; 3], 3),
    };
    simulate(seed, datacentres, rf, async |world| {
        world.history.is_local.set(seed % 8 == 3);
        world.is_periodic.set(world.below(2) == 0);
        world
            .nodes
            .iter()
            .for_each(|node| node.clock_ahead.set(Duration::from_millis(world.any(&[0, 0, 5, 900, 365 * 86_400_000]))));
        join3(join_all((0..4).map(|_| client(world))), faults(world), operator(world)).await;
        sleep(1_000).await;
        let node = near(world);
        world.learn(node);
        world.send(node, Request::Append, 10_000).await.unwrap();
        log(&world.send(node, Request::Read, 10_000).await.unwrap().before.partition)
    })
}

/// A member of the clients' data centre.
fn near(world: &World) -> usize {
    world.any(&Vec::from_iter(
        world.members().into_iter().filter(|node| world.ring().node(id(*node)).unwrap().dc == "a"),
    ))
}

async fn client(world: &World) {
    let mut length = 0;
    while world.now().0 < STORM {
        sleep(world.any(&[1, 20, 150, 500])).await;
        let request = world.any(&[Request::Read, Request::Append, Request::AppendAt(length)]);
        if let Ok(decided) = world.send(near(world), request, world.any(&[15, 60, 400, 1_500])).await {
            length = log(&decided.before.partition).len() + usize::from(decided.applied.is_some());
        }
    }
}

async fn faults(world: &Rc<World>) {
    let (cut, own, lost_percent) = (Rc::new(Cell::new(None)), world.clone(), world.any(&[0, 3, 15]));
    let cut_off = cut.clone();
    world.route(move |from, to, step| {
        let is_cut = from != to && [Some(from), Some(to)].contains(&cut_off.get());
        let is_lost = is_cut || own.below(100) < lost_percent || (step == "hint" && own.below(4) > 0);
        (!is_lost).then(|| own.below(if own.below(12) == 0 { 500 } else { 5 }))
    });
    while world.now().0 < STORM {
        let (members, node) = (world.members(), world.any(&world.members()));
        match world.below(8) {
            0 | 1 => world.crash(node),
            2 => members.iter().for_each(|node| world.crash(*node)),
            3 => world.nodes[node].is_full.set(true),
            _ => cut.set(Some(node)),
        }
        sleep(world.any(&[1, 30, 400])).await;
        world.members().into_iter().for_each(|node| world.start(node));
        world.nodes[node].is_full.set(false);
        cut.set(None);
        sleep(world.below(200)).await;
    }
    world.heal();
}

async fn operator(world: &Rc<World>) {
    let mut spare = world.members().len()..NODES;
    while world.now().0 < STORM && !spare.is_empty() {
        let node = near(world);
        let earlier = (world.nodes[node].votes.borrow().clone(), world.nodes[node].synced.borrow().clone());
        sleep(world.below(500)).await;
        let mut new = || member(spare.next().unwrap(), "a");
        let ring = world.ring();
        let changes = match world.below(10) {
            0 => vec![StagedChange::Join { node: new() }],
            1 | 2 => vec![StagedChange::Join { node: new() }, StagedChange::Leave { node: id(node) }],
            3 => {
                world.crash(node);
                vec![StagedChange::Replace { old: id(node), new: new() }]
            }
            4 => {
                let replication =
                    Replication { rf: world.any(&[2, 3, 5]), rf_by_dc: [].into(), strategy: Default::default() };
                let doubling = StagedChange::Partitions { partitions: (2 * ring.partitions).min(64) };
                vec![StagedChange::Replicate { keyspace: "kv".parse().unwrap(), replication }, doubling]
            }
            5 | 6 => {
                restore(world, node, if world.below(2) == 0 { earlier } else { Default::default() }).await;
                continue;
            }
            _ => {
                world.fence_range(world.below(3) > 0).await;
                continue;
            }
        };
        world.transfer(changes, world.below(4) == 0).await;
    }
}

/// Takes a node's votes back, and perhaps its data. That is healed once the writes under way have arrived.
async fn restore(world: &Rc<World>, at: usize, (votes, data): (Partition, Partition)) {
    let node = &world.nodes[at];
    if world.below(2) == 0 {
        node.synced.replace(data);
        node.is_incomplete.set(true);
    }
    world.restore_votes(at, votes);
    sleep(world.below(300)).await;
    world.catch_up(at).await;
    if node.is_incomplete.get() {
        sleep(600).await;
        world.members().into_iter().for_each(|other| node.copy(&world.nodes[other]));
        node.is_incomplete.set(false);
    }
}
