//! Reads through a node that owns nothing and shares its rack with n3. Time is virtual, with one read each millisecond.

use crate::{
    KeyRead, ReadForm,
    fixture::{Coordinator, Double, answered, key, node, replied, ring, table, two_datacentres},
    machine::{Effect, Event},
};
use kula_actor::Reply;
use kula_placement::{ReadRepair, Ring, RingNode};
use kula_replica::Response;
use kula_types::{Consistency, Mono};
use std::time::Duration;

const LEVELS: [Consistency; 3] = [Consistency::One, Consistency::Quorum, Consistency::LocalQuorum];

struct World {
    coordinator: Coordinator,
    consistency: Consistency,
    travelling: Vec<(Mono, Event)>,
}

#[derive(Default, Debug)]
struct Counts {
    /// Requests for data, by the node's number.
    data: [usize; 7],
    hedges: usize,
    longest: Duration,
}

/// The coordinator of a further node in n3's rack.
fn beside_n3(ring: &Ring) -> Coordinator {
    let (mut facts, me) = (ring.facts().clone(), ring.nodes.len() + 1);
    let (name, address) = (format!("n{me}"), format!("127.0.0.{me}:7000"));
    facts.nodes.push(RingNode { id: node(me), name, address, weight: 0, ..facts.nodes[2].clone() });
    Coordinator::new(me, 1, 0, Ring::new(facts).unwrap())
}

impl World {
    fn new(consistency: Consistency) -> Self {
        World { coordinator: beside_n3(&ring(1, 3, 3, ReadRepair::Blocking)), consistency, travelling: Vec::new() }
    }

    /// `millis` is the time of an answer, by its node and whether it is data.
    fn run(&mut self, reads: usize, millis: impl Fn(usize, bool) -> u64) -> Counts {
        let (World { coordinator, consistency, travelling }, mut counts) = (self, Counts::default());
        let table = table("lww");
        for read in 0..reads {
            coordinator.advance(Duration::from_millis(1));
            let now = coordinator.now;
            let arrived = travelling.extract_if(.., |(at, _)| *at <= now);
            let mut effects: Vec<_> = arrived.flat_map(|(_, event)| coordinator.step(event)).collect();
            effects.extend(coordinator.wake());
            let (key, form) = (key(&read.to_string()), ReadForm::Whole(Reply::ignored()));
            effects.extend(coordinator.read(KeyRead::new(table.clone(), key, form, *consistency, Mono::default())).1);
            for effect in effects {
                match effect {
                    Effect::Send { to, tag, fence, op, .. } => {
                        let number = (1..=6).find(|number| node(*number) == to).unwrap();
                        let served = Double::default().serve(fence, &op);
                        let is_data = matches!(served, Ok(Response::Data(_)));
                        counts.data[number] += usize::from(is_data);
                        let at = now.after(Duration::from_millis(millis(number, is_data)));
                        travelling.push((at, replied(tag, answered(served))));
                    }
                    Effect::AnswerRead { answer, timing, .. } => {
                        answer.unwrap();
                        counts.longest = counts.longest.max(timing.total);
                    }
                    Effect::Hedged => counts.hedges += 1,
                    _ => {}
                }
            }
        }
        counts
    }
}

#[test]
fn data_comes_from_the_own_rack_even_if_it_takes_longer_than_digests() {
    for mut world in LEVELS.map(World::new) {
        assert_eq!(world.run(100, |_, _| 1).data, [0, 0, 0, 100, 0, 0, 0]);
        let large = world.run(2_000, |_, is_data| if is_data { 9 } else { 1 });
        assert!(large.data[1] + large.data[2] <= 100, "{large:?}");
        world.coordinator.unreachable.insert(node(3));
        assert_eq!(world.run(100, |_, _| 1).data[3], 0);
    }
}

#[test]
fn an_owner_that_stops_again_and_again_costs_few_hedges_and_is_soon_asked_again() {
    for mut world in LEVELS.map(World::new) {
        world.run(700, |_, _| 1);
        for _ in 0..3 {
            let stopped = world.run(200, |number, _| if number == 3 { 200 } else { 1 });
            assert!(stopped.hedges < 20 && stopped.longest <= Duration::from_millis(4), "{stopped:?}");
            world.run(110, |_, _| 1);
            assert_eq!(world.run(200, |_, _| 1).data, [0, 0, 0, 200, 0, 0, 0]);
        }
    }
}

#[test]
fn an_owner_that_was_always_slow_is_passed_over() {
    for mut world in LEVELS.map(World::new) {
        let millis = |number, _| if number == 3 { 8 } else { 1 };
        world.run(500, millis);
        let counts = world.run(500, millis);
        assert!(counts.data[3] < 10, "{counts:?}");
    }
}

#[test]
fn a_rack_of_the_same_name_in_another_data_centre_is_the_last_resort() {
    let mut facts = two_datacentres().facts().clone();
    facts.nodes[5].rack = "r3".into();
    let mut world = World { coordinator: beside_n3(&Ring::new(facts).unwrap()), ..World::new(Consistency::One) };
    world.coordinator.unreachable.insert(node(3));
    assert_eq!(world.run(700, |_, _| 1).data[3..], [0; 4]);
    let stopped = world.run(500, |number, _| if number < 3 { 500 } else { 1 });
    assert!(stopped.hedges < 60, "{stopped:?}");
}
