//! The witness of a read: a replica whose answer is awaited although the level is met without it.
//!
//! The change feed learns of a write from one replica's log. That replica may be the only one that has the write, so a
//! read without it could show the state of before.

use super::{Reading, Stage};
use crate::{
    error::CoordinatorError,
    report::ReplicaOutcome,
    turn::{Pending, Turn},
};
use kula_replica::ReplicaError;

impl Reading {
    /// The witness, if this stage needs its answer and lacks it. One whose data is damaged has nothing to tell.
    pub(super) fn unheard_witness(&self) -> Option<usize> {
        self.plan.witness().filter(|witness| {
            let owner = &self.plan.owners[*witness];
            matches!(self.stage, Stage::Asking | Stage::Widened)
                && !self.has_answered(owner)
                && !matches!(owner.outcome, ReplicaOutcome::Refused(ReplicaError::Damaged))
        })
    }

    pub(super) fn await_witness(mut self: Box<Self>, turn: &mut Turn<'_, '_>, witness: usize) -> Option<Pending> {
        if self.plan.owners[witness].is_free() {
            self.ask_for_more(turn, witness);
        }
        if self.plan.owners[witness].is_waiting() { Some(self) } else { self.fail_without_witness(turn) }
    }

    pub(super) fn fail_without_witness(self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        let (acked, replicas) = (self.answered(), self.plan.reports(turn.view));
        let need = self.plan.need.max(acked + 1);
        self.fail(turn, CoordinatorError::Timeout { need, acked, replicas })
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        CoordinatorError, KeyRead, Monotonic, ReadAnswer,
        fixture::{Coordinator, Double, answered, get, node, put, ring},
        machine::{Effect, Event},
    };
    use kula_placement::ReadRepair;
    use kula_replica::ReplicaError;
    use std::{collections::VecDeque, time::Duration};

    /// Reads a key that only the third node has. That node answers last, or refuses.
    fn read(witness: Option<usize>, refusal: Option<ReplicaError>) -> (Result<ReadAnswer, CoordinatorError>, usize) {
        let mut coordinator = Coordinator::new(1, 1, 0, ring(1, 3, 3, ReadRepair::Off));
        let mut owners: [Double; 3] = Default::default();
        for effect in coordinator.write(put("lww", "k", "v")).1 {
            if let Effect::Send { to, fence, op, .. } = effect
                && to == node(3)
            {
                owners[2].serve(fence, &op).unwrap();
            }
        }
        let read = KeyRead { deadline: coordinator.now.after(Duration::from_secs(5)), ..get("lww", "k") };
        let read = KeyRead { monotonic: Some(Monotonic::including(witness.map(node))), ..read };
        let mut effects =
            VecDeque::from(coordinator.step(Event::Read { read: Box::new(read), submitted: coordinator.now }));
        // A hedge asks the remaining node, so the level can be met without the witness.
        coordinator.advance(Duration::from_secs(2));
        effects.extend(coordinator.wake());
        loop {
            let is_of_third = |effect: &Effect| matches!(effect, Effect::Send { to, .. } if *to == node(3));
            let next = effects.iter().position(|effect| !is_of_third(effect)).unwrap_or(0);
            match effects.remove(next).unwrap() {
                Effect::Send { to, tag, fence, op, .. } => {
                    let owner = (0..3).find(|index| node(index + 1) == to).unwrap();
                    let served =
                        refusal.clone().filter(|_| owner == 2).map_or_else(|| owners[owner].serve(fence, &op), Err);
                    effects.extend(coordinator.step(Event::Replied { tag, answer: answered(served) }));
                }
                Effect::AnswerRead { answer, .. } => {
                    return (
                        answer,
                        owners.iter().filter(|owner| owner.partitions.values().any(|held| !held.is_empty())).count(),
                    );
                }
                _ => {}
            }
        }
    }

    #[test]
    fn a_read_waits_for_its_witness_and_repairs_a_quorum_whatever_the_keyspace_says() {
        assert!(read(None, None).0.unwrap().partition.is_empty());
        let (answer, holders) = read(Some(3), None);
        assert!(!answer.unwrap().partition.is_empty() && holders >= 2);
        assert!(matches!(read(Some(3), Some(ReplicaError::Closed)).0, Err(CoordinatorError::Timeout { .. })));
        assert!(read(Some(3), Some(ReplicaError::Damaged)).0.unwrap().partition.is_empty());
        // A node that is no replica any more is not asked.
        assert!(read(Some(4), None).0.unwrap().partition.is_empty());
    }
}
