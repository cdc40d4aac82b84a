//! Simulated clusters that gossip by pushes and summaries.

use super::world::{World, id};
use crate::{FactKey, PeerView, State};
use std::ops::RangeInclusive;

const NODES: usize = 24;

/// A settled cluster whose last `in_dc2` nodes stand in a second data centre.
fn cluster(seed: u64, nodes: usize, in_dc2: usize) -> World {
    let mut world = World::new(seed);
    world.in_dc2 = (nodes - in_dc2 + 1..=nodes).collect();
    (1..=nodes).for_each(|number| world.start(number, 1));
    admit(&mut world, nodes);
    world.run_until(10_000, World::all_up);
    world.run(2_500);
    world
}

fn admit(world: &mut World, nodes: usize) {
    world.voters(&Vec::from_iter(1..=nodes));
}

fn see(world: &World, mut at: RangeInclusive<usize>, of: RangeInclusive<usize>, so: fn(&PeerView) -> bool) -> bool {
    at.all(|at| of.clone().all(|of| world.shown(at).get(id(of)).is_some_and(so)))
}

/// Cuts the first nodes off from the others. No connection breaks, as on links that rest.
fn cut_after(world: &mut World, last: usize) {
    world.cut.extend((1..=last).flat_map(|one| (last + 1..=NODES).flat_map(move |other| [(one, other), (other, one)])));
}

fn is_down(view: &PeerView) -> bool {
    view.state == State::Down
}

fn assert_only_summaries(world: &mut World, seconds: usize) {
    world.bytes = 0;
    world.run(1_000 * seconds as u64);
    assert!(world.bytes <= 10 * seconds * world.numbers().len(), "{} bytes", world.bytes);
}

#[test]
fn a_killed_rack_is_down_everywhere_costs_nothing_and_is_down_for_a_node_that_starts_later() {
    let mut world = cluster(1, NODES, 0);
    assert_only_summaries(&mut world, 3);
    (17..=NODES).for_each(|number| world.kill(number));
    world.run_until(2_000, |world| see(world, 1..=16, 17..=NODES, is_down));
    world.run(2_000);
    assert_only_summaries(&mut world, 12);
    world.start(17, 2);
    admit(&mut world, NODES);
    world.run_until(5_000, |world| world.all_see(17, State::Up) && see(world, 1..=17, 18..=NODES, is_down));
}

// Promise: P16
#[test]
fn a_rack_that_falls_silent_is_down_within_five_seconds_and_declares_nobody_down() {
    for last in [13, 16, 21] {
        let mut world = cluster(2, NODES, 0);
        cut_after(&mut world, last);
        let knows = |world: &World| (last + 1..=NODES).all(|at| world.shown(at).cut_off);
        world.run_until(5_000, |world| see(world, 1..=last, last + 1..=NODES, is_down) && knows(world));
        world.heal();
        world.run_until(5_000, |world| see(world, 1..=NODES, 1..=NODES, |view| view.state.is_up()));
        assert_eq!(world.flips.iter().find(|(_, _, of, state)| *of <= last && *state == State::Down), None);
    }
}

#[test]
fn one_of_two_data_centres_is_away_within_five_seconds_whichever_is_larger() {
    for last in [8, 12] {
        let mut world = cluster(3, NODES, NODES - last);
        cut_after(&mut world, last);
        world.run_until(5_000, |world| {
            see(world, 1..=last, last + 1..=NODES, PeerView::is_away)
                && see(world, last + 1..=NODES, 1..=last, PeerView::is_away)
        });
        world.run(3_000);
        world.heal();
        world.run_until(5_000, |world| see(world, 1..=NODES, 1..=NODES, |view| view.state.is_up()));
        assert_eq!(world.flips.iter().find(|flip| flip.3 == State::Down), None);
    }
}

#[test]
fn lost_pushes_are_made_up_for_and_nobody_is_down() {
    for seed in 0..3 {
        let mut world = cluster(seed, 12, 0);
        world.loss = 20;
        for key in 1..=3 {
            (1..=12).for_each(|number| world.announce(number, key, b"fact"));
            world.run(2_000);
        }
        world.run_until(8_000, |world| see(world, 1..=12, 1..=12, |view| view.facts.len() == 3));
        assert_eq!(world.flips.iter().find(|flip| flip.3 == State::Down), None, "seed {seed}");
    }
}

#[test]
fn a_fact_costs_one_small_message_to_each_peer_and_a_non_member_is_heard_of() {
    let mut world = cluster(4, 12, 0);
    for key in 1..=2 {
        world.run(100);
        world.bytes = 0;
        world.announce(5, key, b"fact");
        world.run(10);
        assert!((1..=12).all(|at| world.shown(at).fact(id(5), FactKey(key)).is_some()));
    }
    assert!(world.bytes < 11 * 40, "{} bytes", world.bytes);
    world.start(13, 1);
    world.run_until(3_000, World::all_up);
}

#[test]
fn a_node_that_waits_to_replace_a_dead_one_causes_no_exchanges_among_the_members() {
    let mut world = cluster(5, 12, 0);
    world.kill(12);
    world.start(13, 1);
    world.run(10_000);
    world.trace = true;
    world.run(10_000);
    assert_eq!(
        world.lines.iter().find(|line| line.contains("syn to") && !line.split(':').next().unwrap().contains("n13")),
        None
    );
}
