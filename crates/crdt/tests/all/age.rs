//! The size of a value does not follow the additions, rounds and restarts that it has seen.

use crate::replicas::{Node, Replicas, block_on};
use kula_crdt::{apply, fold};
use kula_lattice::Dots;
use kula_schema::TableKind;
use kula_types::{Horizon, Key, Seal, Timestamp};
use serde_json::{Value, json};
use std::rc::Rc;

/// A process that starts after this round.
fn after_round(replicas: &Rc<Replicas>, epoch: u32) -> Node {
    replicas.heal();
    let (node, sealed) = (replicas.node(None), Some(Horizon { epoch, date: Timestamp::MIN }));
    node.seal.set(Seal { opened: sealed, fenced: sealed, sealed, ..Seal::default() });
    node.prior_seal.set(Some(epoch - 1));
    node
}

pub fn add_and_fold(node: &Node, addition: &Value, times: usize) {
    (0..times).for_each(|_| node.change(addition.clone(), None));
    let request = node.request(addition, None, None).unwrap();
    block_on(fold(node, &request.target, request.operation.added_cells().next().unwrap())).unwrap();
}

fn first_cell(replicas: &Replicas) -> Dots {
    *replicas.heal().rows.values().next().unwrap().cells.values().next().unwrap().dots.clone().unwrap()
}

#[test]
fn each_of_many_counters_that_are_written_in_turn_has_one_interval_without_a_seal() {
    let replicas = Replicas::new(TableKind::Map, 1);
    let node = replicas.node(Some(0));
    for number in (0..3).flat_map(|_| 0..2_000) {
        node.change(json!({"update": {format!("page{number}"): {"counter": {"add": 1}}}}), None);
    }
    let state = replicas.heal();
    let cells = state.rows.values().flat_map(|row| row.cells.values());
    assert_eq!(cells.map(|cell| cell.dots.as_ref().unwrap().seen.len()).sum::<usize>(), 2_000);
}

#[test]
fn a_counter_with_an_old_reset_loses_its_history() {
    let (replicas, addition) = (Replicas::new(TableKind::Counter, 1), json!({"add": 1}));
    replicas.node(None).change(json!({"add": 1_000}), None);
    replicas.node(None).change(Value::Null, None);
    for epoch in 1..60 {
        let node = after_round(&replicas, epoch);
        add_and_fold(&node, &addition, 10);
        let cell = first_cell(&replicas);
        assert_eq!((cell.live.len(), cell.seen.len()), (2, 3));
        assert_eq!(node.get().value, json!(10 * epoch));
    }
}

#[test]
fn a_removed_counter_keeps_only_the_total_and_the_reset_that_an_old_context_needs() {
    let replicas = Replicas::new(TableKind::Counter, 1);
    let node = replicas.node(None);
    (0..40).for_each(|_| node.change(json!({"add": 1}), None));
    let old = node.get().context;
    for at in block_on(apply(&node, node.request(&Value::Null, None, None).unwrap())).unwrap().to_fold {
        block_on(fold(&node, &replicas.target, &at)).unwrap();
    }
    replicas.heal();
    let sealed = Horizon { epoch: 1, date: kula_crdt::Cluster::now(&node) };
    replicas.all.borrow_mut().iter_mut().for_each(|replica| replica.state.purge(None, sealed));
    assert_eq!(first_cell(&replicas).live.len(), 2);
    let node = after_round(&replicas, 1);
    node.change(json!({"add": 7}), None);
    node.change(Value::Null, Some(old));
    assert_eq!(node.get().value, json!(7));
}

#[test]
fn a_counter_that_cql_deletes_before_it_has_many_entries_stays_small() {
    let replicas = Replicas::new(TableKind::Counter, 1);
    for epoch in 1..60 {
        let node = after_round(&replicas, epoch);
        add_and_fold(&node, &json!({"add": 1}), 2);
        assert_eq!(node.get().value, json!(2));
        let floor = Some(Key::delete_at(kula_crdt::Cluster::now(&node)));
        for replica in replicas.all.borrow_mut().iter_mut() {
            replica.state.rows.iter_mut().for_each(|(_, row)| row.floor = floor);
        }
        assert!(first_cell(&replicas).seen.len() <= 10, "round {epoch}");
    }
}

#[test]
fn an_item_that_enters_and_leaves_a_cart_in_every_round_stays_small() {
    let (replicas, milk) = (Replicas::new(TableKind::Cart, 1), json!({"add": {"milk": 1}}));
    for epoch in 1..60 {
        let node = after_round(&replicas, epoch);
        add_and_fold(&node, &milk, 1);
        assert_eq!(node.get().value, json!({"milk": 1}));
        node.change(json!({"remove": ["milk"]}), Some(node.get().context).filter(|_| epoch % 2 == 0));
        assert!(first_cell(&replicas).seen.len() <= 10, "round {epoch}");
    }
    (60..90).for_each(|epoch| add_and_fold(&after_round(&replicas, epoch), &milk, 1));
    assert_eq!(replicas.value(&replicas.heal()), json!({"milk": 30}));
}

#[test]
fn a_request_that_rounds_have_overtaken_sends_no_entry_below_a_watermark() {
    for (kind, addition, late) in [
        (TableKind::Counter, json!({"add": 1}), json!({"add": 1})),
        (TableKind::Set, json!({"add": ["x"]}), json!({"add": ["x"], "remove": ["x"]})),
    ] {
        let replicas = Replicas::new(kind, 1);
        (1..5).for_each(|epoch| add_and_fold(&after_round(&replicas, epoch), &addition, 10));
        (0..10).for_each(|_| after_round(&replicas, 4).change(addition.clone(), None));
        add_and_fold(&replicas.node(None), &late, 1);
        let sent = replicas.sent.take();
        let mut cells = sent.iter().flat_map(|delta| delta.rows.values()).flat_map(|row| row.cells.values());
        assert!(cells.all(|cell| cell.dots.as_ref().unwrap().unseen().is_none()));
    }
}
