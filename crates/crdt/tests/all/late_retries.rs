//! Retries of an addition to a busy counter, with seal rounds between the tries.

use crate::{
    age::add_and_fold,
    replicas::{Node, Replicas, block_on},
};
use Step::{GiveUp, Open, Sealed};
use kula_crdt::{CrdtError, apply};
use kula_lattice::{Join, Partition};
use kula_schema::TableKind;
use kula_types::{Horizon, Seal, Timestamp};
use serde_json::json;

#[derive(Clone, Copy, Debug)]
enum Step {
    Open(u32),
    Sealed,
    GiveUp,
}

/// Whether a try of the addition is acknowledged.
fn tries(node: &Node) -> bool {
    match block_on(apply(node, node.request(&json!({"add": 1}), None, Some("key")).unwrap())) {
        Err(CrdtError::RetryTooLate { .. }) => false,
        applied => applied.map(|_| true).unwrap(),
    }
}

fn after_first_try(is_stored: bool) -> Node {
    let node = Replicas::new(TableKind::Counter, 1).node(None);
    assert!(tries(&node));
    if !is_stored {
        node.replicas.all.borrow_mut().iter_mut().for_each(|replica| replica.state = Partition::default());
    }
    add_and_fold(&node, &json!({"add": 0}), 10);
    node
}

fn pass(node: &Node, steps: &[Step]) {
    for step in steps {
        let seal = node.seal.get();
        node.replicas.heal();
        match *step {
            Open(epoch) => {
                node.prior_seal.set(seal.sealed.map(|sealed| sealed.epoch));
                node.seal.set(Seal { opened: Some(Horizon { epoch, date: Timestamp::MIN }), ..seal });
            }
            GiveUp => node.seal.set(Seal { given_up: Some(Timestamp::MIN), ..seal }),
            Sealed => node.seal.set(Seal { sealed: seal.opened, ..seal }),
        }
        add_and_fold(node, &json!({"add": 0}), 10);
    }
}

/// Checks the answer and the sum, both if the first try was stored and if it was lost.
fn check(steps: &[Step], is_answered: bool, reads_fallbacks: bool) {
    for is_stored in [false, true] {
        let node = after_first_try(is_stored);
        pass(&node, steps);
        let before = node.replicas.all.borrow().clone();
        node.reads_fallbacks.set(reads_fallbacks);
        assert_eq!(tries(&node), is_answered, "{steps:?}, stored: {is_stored}");
        node.reads_fallbacks.set(false);
        // The round ends, and a fold reads before the retry arrives.
        let mut all = node.replicas.heal();
        node.replicas.all.replace(before);
        pass(&node, &[Sealed]);
        all.join(node.replicas.heal());
        assert_eq!(node.replicas.value(&all), json!(u8::from(is_stored || is_answered)), "{steps:?}");
    }
}

#[test]
fn a_retry_counts_once_across_the_first_round_of_a_new_table() {
    for steps in [&[Open(1)][..], &[Open(900)], &[Open(900), Sealed]] {
        check(steps, true, false);
    }
}

#[test]
fn a_retry_counts_once_until_two_rounds_are_sealed_however_many_fail() {
    let steps = [Open(1), Open(2), Open(3), Sealed, Open(4), Open(5), Sealed];
    (0..=steps.len()).for_each(|taken| check(&steps[..taken], taken < steps.len(), false));
}

#[test]
fn a_retry_that_fallbacks_answer_counts_once_while_it_may_name_its_first_try() {
    let steps = [Open(7), Open(8), Sealed, Open(9), Sealed];
    (0..=steps.len()).for_each(|taken| check(&steps[..taken], taken <= 3, true));
}

#[test]
fn a_third_try_knows_the_second_although_the_first_is_below_the_watermark() {
    let node = after_first_try(false);
    pass(&node, &[Open(1), Sealed]);
    assert!(tries(&node));
    pass(&node, &[Open(2), Sealed]);
    assert!(tries(&node));
    assert_eq!(node.get().value, json!(1));
}

#[test]
fn after_an_accepted_loss_no_read_proves_that_a_sealed_first_try_is_absent() {
    for steps in [&[][..], &[GiveUp]] {
        let node = after_first_try(false);
        pass(&node, &[Open(1), Sealed, Open(2)]);
        pass(&node, steps);
        assert_eq!(tries(&node), steps.is_empty());
    }
}

#[test]
fn a_retry_through_a_node_that_knows_only_the_opening_does_not_count_a_purged_first_try_again() {
    let node = after_first_try(true);
    let horizon = Horizon { epoch: 1, date: kula_crdt::Cluster::now(&node) };
    node.replicas.heal();
    node.replicas.all.borrow_mut().iter_mut().for_each(|replica| replica.state.purge(None, horizon));
    node.seal.set(Seal { opened: Some(horizon), ..Seal::default() });
    assert_eq!((tries(&node), node.get().value), (false, json!(1)));
}

#[test]
fn a_first_try_through_a_node_that_has_missed_all_rounds_is_not_its_own_rival() {
    let present = Replicas::new(TableKind::Counter, 1).node(None);
    pass(&present, &[Open(1), Sealed, Open(2), Sealed, Open(3), Sealed]);
    let seal = Seal { fenced: present.seal.get().sealed, ..present.seal.get() };
    present.replicas.seals.set((seal, present.prior_seal.get()));
    assert_eq!((tries(&present.replicas.node(None)), present.get().value), (true, json!(1)));
}
