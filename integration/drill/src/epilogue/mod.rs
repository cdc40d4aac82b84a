//! Episodes after a story, in which a rare event meets a feature. Each has keyspaces and dice of its own, so it changes no story.

mod batch;
mod cut;
mod datacentre;
mod future;
mod minority;
mod pages;
mod twin;

use crate::{
    dice::Dice,
    draw::layout::{Layout, in_turn},
    drill::{Drill, Record},
    failure::Outcome,
    model::ring::Replication,
    world::sandbox::Sandbox,
};

/// The stream of the episodes' dice, apart from all others.
const EPILOGUE_DICE: u64 = 1 << 52;

struct Episode {
    /// The mutant that this episode finds.
    mutant: &'static str,
    /// The share of the stories that it follows, in percent.
    chance: fn(&Drill) -> usize,
    run: fn(&mut Drill) -> Outcome,
}

const EPISODES: [Episode; 6] = [
    Episode { mutant: "DriversGetShortPages", chance: |_| 15, run: pages::run },
    Episode {
        mutant: "MinorityRemovesData",
        chance: |drill| if drill.cluster.nodes.len() >= 3 { 40 } else { 0 },
        run: minority::run,
    },
    Episode { mutant: "FutureTombstoneHides", chance: |drill| if drill.is_sealed { 50 } else { 0 }, run: future::run },
    // A replay takes over two minutes.
    Episode {
        mutant: "ReplayStaysLocal",
        chance: |drill| if drill.cluster.ring().racks(1) > 0 { 50 } else { 0 },
        run: batch::run,
    },
    Episode {
        mutant: "RemovalIgnoresQuorums",
        chance: |drill| if drill.cluster.ring().racks(1) > 0 { 50 } else { 0 },
        run: datacentre::run,
    },
    Episode {
        mutant: "MinorityChangesSchema",
        chance: |drill| if drill.cluster.nodes.len() >= 3 { 30 } else { 0 },
        run: twin::run,
    },
];

/// Plays some of the episodes on the story's cluster, which must be whole.
pub fn follow(drill: &mut Drill, seed: u64) -> Outcome {
    let mut dice = Dice::new(seed, EPILOGUE_DICE);
    let chosen = EPISODES.each_ref().map(|episode| dice.percent((episode.chance)(drill)));
    play(drill, seed, chosen)
}

pub fn finds(mutant: &str) -> bool {
    EPISODES.iter().any(|episode| episode.mutant == mutant)
}

/// The story of `--epilogue`: every episode on a new cluster with two data centres, or only the one that finds the mutant.
pub fn act(seed: u64, sandbox: &Sandbox, record: &mut Record) -> Outcome {
    let mut dice = Dice::new(seed, EPILOGUE_DICE);
    let places = in_turn(0, dice.between(2, 4)).chain(in_turn(1, dice.between(1, 2))).collect();
    let mut drill = Drill::start_cluster(dice, sandbox, record, &Layout { places, partitions: Some(32) }, true)?;
    play(
        &mut drill,
        seed,
        EPISODES.each_ref().map(|episode| sandbox.mutant().is_none_or(|name| name == episode.mutant)),
    )
}

fn play(drill: &mut Drill, seed: u64, chosen: [bool; EPISODES.len()]) -> Outcome {
    for ((episode, is_chosen), number) in EPISODES.iter().zip(chosen).zip(1..) {
        if is_chosen {
            drill.dice = Dice::new(seed, EPILOGUE_DICE + number);
            drill.coordinator = drill.dice.below(12);
            (episode.run)(drill)?;
        }
    }
    Ok(())
}

/// Creates a keyspace with up to so many copies in each data centre, as far as it has nodes.
fn create_keyspace(drill: &mut Drill, name: &str, factors: [usize; 2]) -> Outcome<Replication> {
    let nodes_in = |dc| drill.cluster.nodes.iter().filter(|node| node.place.dc == dc).count();
    let replication = Replication::Topology([0, 1].map(|dc| factors[dc].min(nodes_in(dc))));
    drill.execute(&format!("CREATE KEYSPACE {name} WITH replication = {}", replication.cql()))?;
    Ok(replication)
}

/// The numbers of a range as a list for `IN`.
fn list(numbers: std::ops::Range<usize>) -> String {
    Vec::from_iter(numbers.map(|number| number.to_string())).join(", ")
}
