//! Three coordinators whose replicas have the memory for one large row at a time.

use crate::{
    CoordinatorError,
    fixture::{Coordinator, DEADLINE, Double, answered, get, node, replied, ring},
    machine::{Effect, Event},
};
use kula_placement::ReadRepair;
use kula_replica::ReplicaError;
use kula_types::Overload;
use std::time::Duration;

/// The numbers of served and of refused reads. A row takes a replica `read_ms`, and the first `full` replicas never have room.
fn crowd(readers: usize, rows: usize, read_ms: u128, full: usize) -> [usize; 2] {
    let mut nodes = [1, 2, 3].map(|me| Coordinator::new(me, me as u64, 0, ring(1, 3, 3, ReadRepair::Blocking)));
    let (mut effects, mut answers) = (Vec::new(), Vec::<(u128, usize, Event)>::new());
    for reader in 0..readers {
        let sent = nodes[reader % 3].read(get("default", &format!("k{}", reader % rows))).1;
        effects.extend(sent.into_iter().map(|effect| (reader % 3, effect)));
    }
    let (mut busy_until, mut counts) = ([0; 3], [0; 2]);
    for now in 0..=DEADLINE.as_millis() {
        // A node's own replica is reached first.
        effects.sort_by_key(|(from, effect)| !matches!(effect, Effect::Send { to, .. } if *to == node(from + 1)));
        for (from, effect) in effects.drain(..) {
            match effect {
                Effect::Send { to, tag, fence, op, .. } => {
                    let replica = (0..3).find(|replica| node(replica + 1) == to).unwrap();
                    let (at, answer) = if replica < full || now < busy_until[replica] {
                        (now, Err(ReplicaError::Overloaded(Overload::at_peer("n", "storage/reads", 0, 0))))
                    } else {
                        busy_until[replica] = now + read_ms;
                        (now + read_ms, Double::default().serve(fence, &op))
                    };
                    answers.push((at, from, replied(tag, answered(answer))));
                }
                Effect::AnswerRead { answer: Ok(_), .. } => counts[0] += 1,
                Effect::AnswerRead { answer: Err(CoordinatorError::Overloaded { .. }), .. } => counts[1] += 1,
                _ => {}
            }
        }
        for (_, to, event) in answers.extract_if(.., |(at, ..)| *at <= now) {
            effects.extend(nodes[to].step(event).into_iter().map(|effect| (to, effect)));
        }
        for (from, coordinator) in nodes.iter_mut().enumerate() {
            coordinator.advance(Duration::from_millis(1));
            effects.extend(coordinator.wake().into_iter().map(|effect| (from, effect)));
        }
    }
    for coordinator in &mut nodes {
        assert_eq!(
            (coordinator.machine.in_flight(), coordinator.read(get("default", "k0")).1.len()),
            (0, 2),
            "the line is empty"
        );
    }
    counts
}

#[test]
fn readers_of_large_rows_take_turns_also_beside_a_replica_that_never_has_room() {
    for (rows, read_ms) in [1, 3, 16].into_iter().flat_map(|rows| [3, 40, 150].map(|read_ms| (rows, read_ms))) {
        assert_eq!(crowd(16, rows, read_ms, 0), [16, 0], "{rows} rows of {read_ms} ms");
        assert_eq!(crowd(6, rows, read_ms, 1), [6, 0], "{rows} rows of {read_ms} ms");
    }
    assert_eq!(crowd(48, 48, 3, 1), [48, 0], "only one read waits for the full replica");
}

#[test]
fn readers_whose_turn_does_not_come_are_refused_before_their_timeout_and_spoil_no_other_turn() {
    for readers in [100, 4 * crate::limits::LINE_MAX] {
        let [served, refused] = crowd(readers, 1, 150, 0);
        assert!(served >= 22 && served + refused == readers, "{served} and {refused} of {readers}");
    }
    assert_eq!(crowd(16, 2, 40, 2), [0, 16]);
}
