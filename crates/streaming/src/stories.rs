//! Transfers that went wrong in other systems, and sources that fail, played in the model. Each of its rounds checks
//! that no read at `quorum` misses an acknowledged write.

use crate::{
    fixture::{node, ring, ring_of},
    model::{Model, SourceFault, copies},
};
use kula_placement::{RingNode, StagedChange};
use kula_types::NodeId;

fn id(number: u128) -> NodeId {
    node(number).id
}

fn join(number: u128) -> StagedChange {
    StagedChange::Join { node: node(number) }
}

fn replace(old: u128, new: u128) -> StagedChange {
    StagedChange::Replace { old: id(old), new: node(new) }
}

/// Writes that each of these nodes misses in turn.
fn write_around(model: &mut Model, numbers: impl IntoIterator<Item = u128>) {
    for number in numbers {
        assert_eq!(model.write_all(|owner| owner != id(number)), model.ring.partitions as usize);
    }
}

/// scylladb#4488: a node was killed while it joined, and writes that needed it kept failing.
#[test]
fn writes_go_on_after_a_newcomer_has_died() {
    let mut model = Model::new(ring(2, 8, 2));
    assert!(model.commit([join(3)]));
    model.round();
    model.crash(id(3));
    assert!(model.write_all(|_| true) < 8, "some keys need the newcomer");
    model.round();
    assert_eq!(model.write_all(|_| true), 8);
    model.node(id(3)).is_up = true;
    assert!(model.settle());
}

/// scylladb#9757: of two dead nodes neither could be replaced, because each replacement needed the other node.
#[test]
fn two_dead_nodes_are_replaced_by_one_plan_unless_writes_may_be_missing() {
    let mut model = Model::new(ring(5, 8, 5));
    assert_eq!(model.write_all(|owner| owner != id(4) && owner != id(5)), 8);
    [2, 3].into_iter().for_each(|number| model.lose(id(number)));
    assert!(model.commit([replace(2, 6), replace(3, 7)]));
    assert!(model.settle());
    assert_eq!((model.node(id(6)).data.len(), model.node(id(7)).data.len()), (8, 8));
    assert!(!Model::new(ring(3, 8, 3)).commit([replace(2, 6), replace(3, 7)]), "this needs --accept-loss");
}

/// scylladb#26512: a move away from a node that was down was turned back, and writes at `quorum` failed meanwhile, because
/// they still needed the new owner.
#[test]
fn writes_go_on_while_a_move_from_a_dead_source_is_aborted() {
    let mut model = Model::new(ring(3, 8, 3));
    assert!(model.commit([join(4)]));
    model.round();
    model.crash(id(3));
    assert_eq!(model.write_all(|_| true), 8);
    model.abort();
    model.fetch();
    for _ in 0..3 {
        assert_eq!(model.write_all(|owner| owner != id(4)), 8);
        model.round();
    }
    model.node(id(3)).is_up = true;
    assert!(model.settle());
}

/// CASSANDRA-16290: a node began to leave, stopped, and began again. Ranges that had been sent the first time were
/// skipped, and with them the writes of the meantime.
#[test]
fn a_leave_that_is_begun_again_brings_the_writes_of_the_meantime() {
    let mut model = Model::new(ring(4, 8, 3));
    assert!(model.commit([StagedChange::Leave { node: id(4) }]));
    model.round();
    model.fetch();
    model.abort();
    assert!(model.settle());
    write_around(&mut model, 1..=3);
    assert!(model.commit([StagedChange::Leave { node: id(4) }]));
    assert!(model.settle());
}

#[test]
fn with_fewer_copies_those_that_stay_first_take_what_the_others_hold() {
    let leave = |number| StagedChange::Leave { node: id(number) };
    for changes in [vec![copies(1)], vec![leave(2), leave(3)]] {
        let mut model = Model::new(ring(3, 8, 3));
        write_around(&mut model, 1..=3);
        assert!(model.commit(changes));
        assert!(model.settle());
        assert_eq!((1..=3).map(|number| model.node(id(number)).data.len()).sum::<usize>(), 24);
    }
}

#[test]
fn the_successor_of_a_lost_node_gets_what_a_local_quorum_acknowledged() {
    let placed = |number| RingNode { dc: if number > 3 { "dc2" } else { "dc1" }.into(), ..node(number) };
    let mut model = Model::new(ring_of((1..=6).map(placed).collect(), 8, 3));
    model.write_all(|owner| owner == id(5) || owner == id(6));
    model.lose(id(6));
    model.crash(id(5));
    assert!(model.commit([StagedChange::Replace { old: id(6), new: placed(7) }]));
    assert!(!model.settle());
    assert_eq!(model.ring.awaited(&|node| node != id(5)).nodes, [id(5)].into());
    // The partitions begin to move, and the source fails again before the successor hears of that.
    model.node(id(5)).is_up = true;
    model.fetch();
    model.conduct(id(1));
    model.crash(id(5));
    model.fetch();
    assert_eq!(model.cause(id(7)), "waits for n5");
    model.node(id(5)).is_up = true;
    assert!(model.settle());
    assert_eq!(model.node(id(7)).data.len(), 8);
}

#[test]
fn a_range_that_its_source_cannot_give_comes_from_the_other_owners() {
    use SourceFault::{Damaged, KeysOutsideTheRange, NeverLeadsOn, UnreadableRows};
    for fault in [Damaged, KeysOutsideTheRange, NeverLeadsOn, UnreadableRows] {
        let mut model = Model::new(ring(4, 8, 3));
        write_around(&mut model, 1..=3);
        model.node(id(4)).fault = Some(fault);
        assert!(model.commit([StagedChange::Leave { node: id(4) }]));
        assert!(model.settle());
        assert!((1..=3).all(|number| model.node(id(number)).data.len() >= 16));
    }
}

#[test]
fn a_range_whose_only_copy_is_damaged_waits_and_says_why() {
    let mut model = Model::new(ring(1, 8, 1));
    model.write_all(|_| true);
    model.node(id(1)).fault = Some(SourceFault::Damaged);
    assert!(model.commit([join(2)]));
    assert!(!model.settle());
    assert_eq!(model.cause(id(2)), "n1 cannot read a part of it");
}

/// Such a transfer never ended, and no other change of members could be committed.
#[test]
fn a_transfer_ends_whichever_member_is_lost_and_whenever() {
    let plans = [
        vec![join(6)],
        vec![StagedChange::Leave { node: id(5) }],
        vec![join(6), StagedChange::Leave { node: id(5) }, StagedChange::Weight { node: id(1), weight: 2 }],
        vec![copies(4)],
    ];
    for (plan, rounds) in plans.iter().flat_map(|plan| (0..4).map(move |rounds| (plan, rounds))) {
        for lost in 1..=6 {
            // With so many partitions some have moved after two rounds, and others have not.
            let mut model = Model::new(ring(5, 128, 3));
            write_around(&mut model, [1 + lost % 5]);
            assert!(model.commit(plan.clone()));
            (0..rounds).for_each(|_| model.round());
            if model.ring.node(id(lost)).is_none() {
                continue;
            }
            assert!(model.give_up(id(lost)), "{plan:?}: n{lost} after {rounds} rounds");
            assert!(model.settle(), "{plan:?}: n{lost} after {rounds} rounds");
            assert!(model.ring.node(id(lost)).is_none());
        }
    }
}

#[test]
fn the_only_copy_stays_where_it_is_if_its_new_owner_is_lost() {
    let mut model = Model::new(ring(2, 8, 1));
    model.write_all(|_| true);
    assert!(model.commit([join(3)]));
    model.round();
    assert!(model.give_up(id(3)) && model.settle());
    assert_eq!(model.node(id(1)).data.len() + model.node(id(2)).data.len(), 8);
}

#[test]
fn a_successor_that_is_lost_too_is_given_up() {
    let mut model = Model::new(ring(4, 128, 3));
    write_around(&mut model, [1, 3]);
    model.lose(id(2));
    assert!(model.commit([replace(2, 7)]));
    (0..2).for_each(|_| model.round());
    assert!(model.ring.with_abort().is_err(), "some partitions of n2 have moved");
    assert!(model.give_up(id(7)) && model.settle());
    assert_eq!(model.ring.voters(), [id(1), id(3), id(4)]);
}
