//! The course of one seed: a cluster with some tables, drawn actions, and a last look at everything.

use crate::{
    actions::{self, ACTIONS},
    archive::{self, Archive},
    consumer,
    dice::Dice,
    drill::{Drill, Record},
    failure::{Outcome, wrong},
    world::{
        cluster::Cluster,
        sandbox::{Sandbox, files},
        store::Store,
    },
};
use std::{collections::BTreeSet, fs};

/// The length of a story, in plain steps.
const BUDGET: u64 = 16;
/// The price of a step while there are more nodes than replicas. Scans and restores then go range by range, which
/// takes ten times the CPU.
const SPREAD_STEP: u64 = 3;
/// The price of a new cluster or of a transfer, each of which costs as much as several restores.
const NEW_RING: u64 = 3;

pub fn play(seed: u64, sandbox: &Sandbox, record: &mut Record) -> Outcome {
    let outcome = act(seed, sandbox, record);
    // A node restarts an actor that panics, so the story alone may not show it.
    for log in files(&sandbox.directory).iter().filter(|file| file.ends_with("log.jsonl")) {
        if let Some(line) = fs::read_to_string(log).unwrap().lines().find(|line| line.contains("panicked")) {
            return outcome.and(wrong(format!("{}: {line}", log.display())));
        }
    }
    outcome
}

fn act(seed: u64, sandbox: &Sandbox, record: &mut Record) -> Outcome {
    let mut dice = Dice::new(seed, 0);
    let (size, is_sealed) =
        (dice.pick(&[1, 1, 2, 2, 3, 3, 3, 3, 3, 3, 3, 4]), dice.percent(15) || Archive::wants_rounds(seed, sandbox));
    // Each seed favours some actions and leaves others out, which makes long chains of a few kinds likely.
    let favours = ACTIONS.map(|action| dice.pick(if action.is_optional { &[0, 1, 1, 3] } else { &[1, 1, 1, 2] }));
    record.tell(&format!("a cluster of {size}, {} seal rounds", if is_sealed { "with" } else { "without" }));
    let mut drill = Drill {
        dice,
        sandbox,
        record,
        cluster: Cluster::start(sandbox, 0, size, is_sealed)?,
        store: Store::new(sandbox.directory.join("store")),
        is_sealed,
        coordinator: 0,
        serial: 0,
        keyspace: None,
        snapshots: Vec::new(),
        backups: Vec::new(),
        history: BTreeSet::new(),
        is_even: true,
        is_over: false,
        consumers: Vec::new(),
        archive: Archive::of_seed(seed, sandbox),
    };
    actions::forget::take_turn(&mut drill, seed, 0)?;
    actions::open(&mut drill)?;
    let (mut step, mut spent) = (0, 0);
    while spent < BUDGET {
        consumer::take_turn(&mut drill, seed, step, false)?;
        archive::take_turn(&mut drill, seed, step)?;
        step += 1;
        actions::forget::take_turn(&mut drill, seed, step)?;
        let ring = (drill.cluster.number, drill.cluster.names());
        drill.dice = Dice::new(seed, step);
        drill.coordinator = drill.dice.below(12);
        let weights = Vec::from_iter(ACTIONS.iter().zip(favours).map(|(it, favour)| (it.weight)(&drill) * favour));
        (ACTIONS[drill.dice.weighted(&weights)].run)(&mut drill)?;
        if drill.is_over {
            return Ok(());
        }
        let is_spread = drill.keyspace.as_ref().is_some_and(|it| it.replication_factor < drill.cluster.nodes.len());
        spent += if is_spread { SPREAD_STEP } else { 1 };
        spent += if ring == (drill.cluster.number, drill.cluster.names()) { 0 } else { NEW_RING };
    }
    actions::close(&mut drill)?;
    consumer::take_turn(&mut drill, seed, step, true)?;
    archive::close(&mut drill, seed, step)
}
