//! Two tries of one request: n1 stands still during its search, or between it and its send, and the client tries again through
//! n2 meanwhile.

use crate::{
    ClientDate, CoordinatorError, KeyWrite, WriteAnswer,
    fixture::{Coordinator, Double, answered, node, put, ring, shown, table},
    machine::{Effect, Event, HintAnswer},
};
use kula_lattice::{Join, Mutation, OpId, Partition};
use kula_placement::ReadRepair;
use kula_replica::ReplicaOp;
use kula_types::Timestamp;
use std::{collections::VecDeque, time::Duration};

#[derive(Default)]
struct Owners {
    replicas: [Double; 3],
}

impl Owners {
    /// Carries out the effects until nothing is left to send. Returns the answer to the client.
    fn serve(&mut self, coordinator: &mut Coordinator, effects: Vec<Effect>) -> WriteAnswer {
        self.outcome(coordinator, effects).unwrap()
    }

    fn outcome(
        &mut self,
        coordinator: &mut Coordinator,
        effects: Vec<Effect>,
    ) -> Result<WriteAnswer, CoordinatorError> {
        let (mut effects, mut answer) = (VecDeque::from(effects), None);
        while let Some(effect) = effects.pop_front() {
            if let Effect::AnswerWrite { answer: given, .. } = effect {
                answer = Some(given);
            } else if let Some(event) = self.answer(effect) {
                effects.extend(coordinator.step(event));
            }
        }
        answer.unwrap()
    }

    /// The answer to a request or a hint, for the coordinator.
    fn answer(&mut self, effect: Effect) -> Option<Event> {
        match effect {
            Effect::Send { to, tag, fence, op, .. } => {
                let at = (1..=3).find(|index| node(*index) == to).unwrap() - 1;
                Some(Event::Replied { tag, answer: answered(self.replicas[at].serve(fence, &op)) })
            }
            Effect::StoreHint { request, target, .. } => {
                Some(Event::Hinted { request, target, answer: HintAnswer::Kept })
            }
            _ => None,
        }
    }

    /// The answers to these requests, which have not reached the coordinator yet.
    fn answers(&mut self, effects: Vec<Effect>) -> Vec<Event> {
        effects.into_iter().filter_map(|effect| self.answer(effect)).collect()
    }

    /// The values that a read of all owners shows.
    fn values(&self, of: &str) -> Vec<String> {
        let (mut joined, of) = (Partition::default(), table(of));
        let held = self.replicas.iter().flat_map(|replica| &replica.partitions);
        held.filter(|((table, _), _)| *table == of.id).for_each(|(_, partition)| joined.join(partition.clone()));
        shown(&joined, &of, Timestamp::MAX, false).texts()
    }

    /// n2 acknowledges the retry, and then a write that replaces it, while n1 cannot be reached.
    fn retry_and_replace(&mut self, table: &str) {
        let mut other = Coordinator::new(2, 2, 0, ring(1, 3, 3, ReadRepair::Blocking));
        other.unreachable.insert(node(1));
        other.advance(Duration::from_millis(60));
        let (_, effects) = other.write(request(table));
        let WriteAnswer { context, .. } = self.serve(&mut other, effects);
        let (_, effects) = other.write(KeyWrite {
            context: context.filter(|_| table != "lww"),
            op_id: Some(OpId([9; 16])),
            ..put(table, "k", "new")
        });
        self.serve(&mut other, effects);
    }
}

/// The effects of answers that reach the coordinator now.
fn deliver(coordinator: &mut Coordinator, answers: Vec<Event>) -> Vec<Effect> {
    answers.into_iter().flat_map(|answer| coordinator.step(answer)).collect()
}

fn request(table: &str) -> KeyWrite {
    KeyWrite { op_id: Some(OpId([7; 16])), ..put(table, "k", "old") }
}

// Promise: P2
#[test]
fn a_sibling_that_its_node_held_up_does_not_return_beside_what_replaced_the_retry() {
    let mut held_up = Coordinator::new(1, 1, 0, ring(1, 3, 3, ReadRepair::Blocking));
    let mut owners = Owners::default();
    let (_, effects) = held_up.write(request("default"));
    let found_nothing = owners.answers(effects);
    let late = deliver(&mut held_up, found_nothing);
    let is_write = |effect: &Effect| matches!(effect, Effect::Send { op: ReplicaOp::Apply { .. }, .. });
    assert_eq!(late.iter().filter(|effect| is_write(effect)).count(), 3, "the write is about to be sent");
    owners.retry_and_replace("default");
    owners.serve(&mut held_up, late);
    assert_eq!(owners.values("default"), ["new"]);
}

/// The node stands still while it searches for the second time, because the first search took long.
#[test]
fn a_write_that_its_node_held_up_in_its_search_undoes_nothing() {
    for table in ["lww", "default"] {
        let mut held_up = Coordinator::new(1, 1, 0, ring(1, 3, 3, ReadRepair::Blocking));
        let mut owners = Owners::default();
        let (_, effects) = held_up.write(request(table));
        let first = owners.answers(effects);
        held_up.advance(Duration::from_millis(50));
        let again = deliver(&mut held_up, first);
        let late = owners.answers(again);
        owners.retry_and_replace(table);
        held_up.advance(Duration::from_millis(300));
        let effects = deliver(&mut held_up, late);
        owners.serve(&mut held_up, effects);
        assert_eq!(owners.values(table), ["new"], "{table}");
    }
}

/// n1's clock is ahead, and its write reaches a replica only after the retry was replaced.
// Promise: P2
#[test]
fn an_attempt_with_a_fast_clock_undoes_nothing_wherever_it_is_held_up() {
    for round_trips in 0..4 {
        let mut held_up = Coordinator::new(1, 1, 0, ring(1, 3, 3, ReadRepair::Blocking));
        held_up.advance(Duration::from_secs(30));
        let mut owners = Owners::default();
        let (_, mut effects) = held_up.write(request("lww"));
        for _ in 0..round_trips {
            effects = deliver(&mut held_up, owners.answers(effects));
        }
        owners.retry_and_replace("lww");
        owners.serve(&mut held_up, effects);
        assert_eq!(owners.values("lww"), ["new"], "after {round_trips} round trips");
    }
}

/// A repair cannot be refused, so no replica may ever hold the write with a timestamp that is too low.
#[test]
fn no_mutation_of_an_attempt_lies_below_an_acknowledged_write() {
    let mut coordinator = Coordinator::new(1, 1, 0, ring(1, 3, 3, ReadRepair::Blocking));
    let (mut owners, ahead) = (Owners::default(), Timestamp::from_micros(coordinator.wall + 9_000_000).unwrap());
    let (_, effects) =
        coordinator.write(KeyWrite { timestamp: Some(ClientDate::Fixed(ahead)), ..put("lww", "k", "ahead") });
    owners.serve(&mut coordinator, effects);
    owners.replicas[0].partitions.clear();
    coordinator.unreachable.insert(node(3));
    let (_, mut effects) = coordinator.write(request("lww"));
    while !effects.is_empty() {
        for effect in &effects {
            if let Effect::Send { op: ReplicaOp::Apply { mutation, .. }, .. } = effect {
                assert!(Mutation::decode(mutation).unwrap().delta.date() > Some(ahead));
            }
        }
        effects = deliver(&mut coordinator, owners.answers(effects));
    }
    assert_eq!(owners.values("lww"), ["old"]);
}
