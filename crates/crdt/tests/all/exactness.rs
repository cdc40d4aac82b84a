//! Counters under retries, folds and crashes, in schedules that a seed chooses step by step.

use crate::replicas::{Node, Replicas, block_on};
use kula_coordinator::CoordinatorError;
use kula_crdt::{Cluster, CrdtError, FoldOutcome, apply, fold};
use kula_lattice::Join;
use kula_schema::TableKind;
use kula_types::{Horizon, Seal, Timestamp};
use serde_json::json;
use std::{
    pin::Pin,
    rc::Rc,
    task::{Context, Poll, Waker},
};

/// Addition n has the amount 4^n, so each digit of the sum says how often one addition is counted.
const ADDITIONS: u32 = 30;

enum Ended {
    Added(u32),
    TooLate,
    Folded(FoldOutcome),
}

type Task = Pin<Box<dyn Future<Output = Ended>>>;

fn addition(node: Rc<Node>, number: u32, first_epoch: u32) -> Task {
    Box::pin(async move {
        let request = node.request(&json!({"add": 4_i64.pow(number)}), None, Some("key")).unwrap();
        match apply(&*node, request).await {
            Err(CrdtError::RetryTooLate { .. })
                if node.prior_seal.get().max(node.replicas.seals.get().1) > Some(first_epoch) =>
            {
                Ended::TooLate
            }
            applied => applied.map(|_| Ended::Added(number)).unwrap(),
        }
    })
}

fn folding(node: Rc<Node>) -> Task {
    Box::pin(async move {
        let request = node.request(&json!({"add": 0}), None, None).unwrap();
        let at = request.operation.added_cells().next().unwrap();
        match fold(&*node, &request.target, at).await {
            Err(CrdtError::Coordinator(CoordinatorError::BelowSeal { .. })) => Ended::Folded(FoldOutcome::Yielded),
            folded => Ended::Folded(folded.unwrap()),
        }
    })
}

fn check(sum: i64, acknowledged: &[bool], seed: u64) {
    for (number, is_acknowledged) in acknowledged.iter().enumerate() {
        let times = (sum >> (2 * number)) & 3;
        assert!(times == 1 || (times == 0 && !is_acknowledged), "seed {seed}: addition {number} counts {times} times");
    }
}

/// Lets a node lose or regain its quorum, forget subtotals, or learn the seal; or runs a round of the seal.
fn disturb(nodes: &[Rc<Node>], tasks: &mut Vec<Task>) {
    let replicas = &nodes[0].replicas;
    let node = &nodes[replicas.below(3)];
    match replicas.below(1_000) {
        0..10 => node.feels_cut_off.set(replicas.below(3) > 0),
        10..15 => node.with_minter(|minter| minter.forget_subtotals()),
        15..19 => node.seal.update(|seal| Seal { sealed: seal.opened, ..seal }),
        19 => run_round(nodes, tasks),
        _ => {}
    }
}

/// Runs rounds so often that many tries meet watermarks. One round in three fails before its seal.
fn age(nodes: &[Rc<Node>], tasks: &mut Vec<Task>) {
    let replicas = &nodes[0].replicas;
    if replicas.below(120) == 0 {
        run_round(nodes, tasks);
        if replicas.below(3) > 0 {
            let informed = nodes.iter().filter(|_| replicas.below(3) > 0);
            informed.for_each(|node| node.seal.update(|seal| Seal { sealed: seal.opened, ..seal }));
        }
    }
    disturb(nodes, tasks);
}

/// As `age`, but the last node takes part in no round, and learns the seal only when the replicas refuse it.
fn age_without_one(nodes: &[Rc<Node>], tasks: &mut Vec<Task>) {
    let [leader, other, _] = nodes else { unreachable!() };
    age(&[leader.clone(), other.clone(), other.clone()], tasks);
    leader.replicas.seals.set((leader.seal.get(), leader.prior_seal.get()));
}

/// A round waits for older requests, fences their late messages, and leaves the replicas equal.
fn run_round(nodes: &[Rc<Node>], tasks: &mut Vec<Task>) {
    tasks.clear();
    nodes[0].replicas.sent.take();
    nodes[0].replicas.heal();
    // A table skips the rounds that it is not in. The leader may not know the last seal.
    let leader = nodes[0].seal.get();
    let opened = Some(Horizon { epoch: leader.epoch() + [1, 1, 9][nodes[0].replicas.below(3)], date: Timestamp::MIN });
    for node in nodes {
        node.seal.update(|seal| Seal { opened, fenced: opened, sealed: seal.sealed.max(leader.sealed), ..seal });
        node.prior_seal.set(leader.sealed.map(|sealed| sealed.epoch));
    }
}

/// Returns the number of folds that were committed.
fn run(seed: u64, disturb: fn(&[Rc<Node>], &mut Vec<Task>)) -> usize {
    let replicas = Replicas::new(TableKind::Counter, seed);
    let nodes: Vec<Rc<Node>> = (0..3).map(|_| Rc::new(replicas.node(None))).collect();
    let (mut tasks, mut acknowledged, mut folds): (Vec<Task>, Vec<bool>, _) = (Vec::new(), Vec::new(), 0);
    let mut epochs = Vec::new();
    for _ in 0..2_000 {
        disturb(&nodes, &mut tasks);
        let node = Rc::clone(&nodes[replicas.below(3)]);
        let begun = u32::try_from(acknowledged.len()).unwrap();
        match replicas.below(100) {
            0..2 if begun < ADDITIONS => {
                acknowledged.push(false);
                epochs.push(node.seal.get().epoch());
                tasks.push(addition(node, begun, epochs[epochs.len() - 1]));
            }
            // A retry, at any time: beside the first try, or long after its fold.
            2..4 if begun > 0 => {
                let back = replicas.below(acknowledged.len()).min(replicas.below(8));
                tasks.push(addition(node, begun - 1 - u32::try_from(back).unwrap(), epochs[epochs.len() - 1 - back]));
            }
            4..7 => {
                // No proposal is young enough to keep this fold from colliding with it.
                replicas.now_micros.update(|now| now + 1_000_000);
                tasks.push(folding(node));
            }
            7 if !tasks.is_empty() => drop(tasks.swap_remove(replicas.below(tasks.len()))),
            8..10 if !replicas.sent.borrow().is_empty() => {
                let sent = replicas.sent.borrow();
                replicas.all.borrow_mut()[replicas.below(3)].state.join(sent[replicas.below(sent.len())].clone());
            }
            10 => check(node.get().value.as_i64().unwrap(), &acknowledged, seed),
            _ if tasks.is_empty() => {}
            _ => {
                // Early tasks run more often, so that others stand still in the middle for long.
                let place = replicas.below(tasks.len()).min(replicas.below(tasks.len()));
                let Poll::Ready(ended) = tasks[place].as_mut().poll(&mut Context::from_waker(Waker::noop())) else {
                    continue;
                };
                drop(tasks.swap_remove(place));
                match ended {
                    Ended::Added(number) => acknowledged[number as usize] = true,
                    Ended::TooLate => {}
                    Ended::Folded(outcome) => folds += usize::from(matches!(outcome, FoldOutcome::Folded { .. })),
                }
            }
        }
    }
    let mut all = replicas.heal();
    replicas.sent.borrow().iter().for_each(|late| all.join(late.clone()));
    check(replicas.value(&all).as_i64().unwrap(), &acknowledged, seed);
    folds
}

// Promise: P6
#[test]
fn an_acknowledged_addition_counts_once_and_any_other_at_most_once() {
    let seeds = std::env::var("KULA_COUNTER_SEEDS").map_or(500, |seeds| seeds.parse().unwrap());
    let folds: usize = (0..seeds).map(|seed| run(seed, |_, _| {})).sum();
    assert!(folds as u64 >= seeds, "only {folds} folds were committed");
}

#[test]
fn subtotals_at_single_replicas_keep_each_addition_exact_beside_folds_and_seals() {
    let seeds = std::env::var("KULA_COUNTER_SEEDS").map_or(500, |seeds| seeds.parse().unwrap());
    let folds: usize = (0..seeds).map(|seed| run(seed, disturb)).sum();
    assert!(folds as u64 >= seeds, "only {folds} folds were committed");
}

#[test]
fn watermarks_keep_each_addition_exact_beside_late_retries() {
    let seeds = std::env::var("KULA_COUNTER_SEEDS").map_or(500, |seeds| seeds.parse().unwrap());
    let folds: usize = (0..seeds).map(|seed| run(seed, age)).sum();
    assert!(folds as u64 >= seeds, "only {folds} folds were committed");
}

#[test]
fn additions_and_folds_of_a_node_that_misses_rounds_stay_exact() {
    let seeds = std::env::var("KULA_COUNTER_SEEDS").map_or(200, |seeds| seeds.parse().unwrap());
    let folds: usize = (0..seeds).map(|seed| run(seed, age_without_one)).sum();
    assert!(folds as u64 >= seeds / 2, "only {folds} folds were committed");
}

#[test]
fn a_counter_stays_small_on_both_sides_of_a_cut_and_is_one_total_after_a_seal() {
    let replicas = Replicas::new(TableKind::Counter, 1);
    let entries = |replica: usize| -> usize {
        let state = &replicas.all.borrow()[replica].state;
        state.rows.values().flat_map(|row| row.cells.values()).map(|cell| cell.dots.as_ref().unwrap().live.len()).sum()
    };
    let add_and_fold = |node: &Rc<Node>| {
        (0..10).for_each(|_| node.change(json!({"add": 2}), None));
        block_on(folding(Rc::clone(node)));
    };
    for side in 0..2 {
        let node = Rc::new(replicas.node(Some(side)));
        node.feels_cut_off.set(true);
        (0..50).for_each(|_| add_and_fold(&node));
        assert_eq!(entries(side), 1);
    }
    replicas.heal();
    let node = Rc::new(replicas.node(None));
    for (sealed, expected) in [(None, (3, 2_020)), (Some(Horizon { epoch: 1, date: Timestamp::MIN }), (1, 2_040))] {
        node.seal.set(Seal { opened: sealed, fenced: sealed, sealed, ..Seal::default() });
        add_and_fold(&node);
        let value = replicas.value(&replicas.heal()).as_i64().unwrap();
        assert_eq!((entries(0), value), expected);
    }
}
