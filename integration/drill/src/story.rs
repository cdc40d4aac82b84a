//! The course of one seed: a cluster with some tables, drawn actions, and a last look at everything.

use crate::{
    actions::{self, ACTIONS},
    archive::{self, Archive},
    audit, consumer,
    dice::Dice,
    draw::layout::{Fleet, Layout},
    drill::{Drill, Record},
    failure::{Outcome, wrong},
    world::sandbox::{Sandbox, files},
};
use std::fs;

/// The length of a story, in plain steps.
const BUDGET: u64 = 16;
/// The price of a step while a small cluster has more nodes than replicas. Scans and restores then go range by range, which
/// takes ten times the CPU.
const SPREAD_STEP: u64 = 3;
/// The price of a new cluster or of a transfer, each of which costs as much as several restores.
const NEW_RING: u64 = 3;
/// The steps from one wait for rounds beside absent nodes to the next. Each takes some ten seconds.
const STEPS_BETWEEN_HELD: u64 = 8;

pub type Story = fn(u64, &Sandbox, &mut Record) -> Outcome;

pub fn play(story: Story, seed: u64, sandbox: &Sandbox, record: &mut Record) -> Outcome {
    let outcome = story(seed, sandbox, record);
    // A node restarts an actor that panics, so the story alone may not show it.
    for log in files(&sandbox.directory).iter().filter(|file| file.ends_with("log.jsonl")) {
        if let Some(line) = fs::read_to_string(log).unwrap().lines().find(|line| line.contains("panicked")) {
            return outcome.and(wrong(format!("{}: {line}", log.display())));
        }
    }
    outcome
}

pub fn act(seed: u64, sandbox: &Sandbox, record: &mut Record) -> Outcome {
    let mut dice = Dice::new(seed, 0);
    let (size, is_sealed) =
        (dice.pick(&[1, 1, 2, 2, 3, 3, 3, 3, 3, 3, 3, 4]), dice.percent(15) || Archive::wants_rounds(seed, sandbox));
    // Each seed favours some actions and leaves others out, which makes long chains of a few kinds likely.
    let favours = ACTIONS.map(|action| dice.pick(if action.is_optional { &[0, 1, 1, 3] } else { &[1, 1, 1, 2] }));
    // The stored seeds of the mutants are stories of small clusters.
    let fleet = Fleet::of_seed(seed, sandbox.nodes_max()).filter(|_| !sandbox.has_mutant());
    // A fleet is too costly for a story without outages or transfers.
    let favours = favours.map(|favour| favour.max(usize::from(fleet.is_some())));
    // Only fleets have ranges without an absent replica. Their odd seeds have an archive too.
    let is_sealed = is_sealed || (fleet.is_some() && seed % 4 == 1);
    let layout = fleet.as_ref().map_or(Layout::one_rack(size), |fleet| fleet.layout.clone());
    let mut drill = Drill::start_cluster(dice, sandbox, record, &layout, is_sealed)?;
    (drill.fleet, drill.archive) = (fleet, Archive::of_seed(seed, sandbox));
    drill.is_audited = !sandbox.has_mutant() && !seed.is_multiple_of(3);
    drill.count_if(drill.is_never_whole(), "stories with a node down at every step");
    drill.count_if(drill.cluster.ring().racks(0) > 1, "stories with racks");
    drill.count_if(drill.cluster.ring().racks(1) > 0, "stories with two data centres");
    actions::forget::take_turn(&mut drill, seed, 0)?;
    actions::open(&mut drill)?;
    let (mut step, mut spent, mut held_from) = (0, 0, 0);
    while spent < BUDGET {
        consumer::take_turn(&mut drill, seed, step, false)?;
        archive::take_turn(&mut drill, seed, step)?;
        // The first feed and the archive begin before the first outage, unless `open` has begun it.
        actions::outage::keep_going(&mut drill)?;
        step += 1;
        actions::forget::take_turn(&mut drill, seed, step)?;
        let ring = (drill.cluster.number, drill.cluster.stages.len());
        drill.dice = Dice::new(seed, step);
        drill.coordinator = drill.dice.below(12);
        let weights = Vec::from_iter(ACTIONS.iter().zip(favours).map(|(it, favour)| (it.weight)(&drill) * favour));
        (ACTIONS[drill.dice.weighted(&weights)].run)(&mut drill)?;
        if drill.is_over {
            return Ok(());
        }
        actions::outage::keep_going(&mut drill)?;
        audit::take_turn(&mut drill, seed, step)?;
        if drill.fleet.is_some() && step >= held_from && actions::held::take_turn(&mut drill)? {
            held_from = step + STEPS_BETWEEN_HELD;
        }
        let is_spread = drill.keyspace.as_ref().is_some_and(|it| it.replication.factor(0) < drill.cluster.nodes.len());
        spent += if is_spread && drill.fleet.is_none() { SPREAD_STEP } else { 1 };
        spent += if ring == (drill.cluster.number, drill.cluster.stages.len()) { 0 } else { NEW_RING };
    }
    if drill.fleet.is_some() && !drill.cluster.is_whole() {
        consumer::take_turn(&mut drill, seed, step, true)?;
        archive::restore_outage(&mut drill)?;
    }
    actions::close(&mut drill)?;
    consumer::take_turn(&mut drill, seed, step, true)?;
    archive::close(&mut drill, seed, step)?;
    if drill.is_over || sandbox.has_mutant() {
        return Ok(());
    }
    audit::close(&mut drill)?;
    crate::epilogue::follow(&mut drill, seed)
}
