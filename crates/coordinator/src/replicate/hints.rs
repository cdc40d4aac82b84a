//! Completes a replication: each replica that lacks the mutation gets it again, or a hint (`docs/mechanism/hints.md`).

use super::{Replication, Terms};
use crate::{
    limits,
    plan::{Hint, Owner},
    report::ReplicaOutcome,
    turn::{Pending, Turn},
};
use kula_replica::ReplicaError;

impl Replication {
    /// Hands over hints for owners out of reach, once some node has acknowledged the write.
    pub(super) fn hint_missed(&mut self, turn: &mut Turn<'_, '_>) {
        // A mutation that an objection can still replace gets none.
        if !self.accepted || self.outgoing.terms.allow_objection() || !self.is_kept_by_hint(turn) {
            return;
        }
        for owner in 0..self.plan.owners.len() {
            let of = &self.plan.owners[owner];
            if of.hint == Hint::None && of.is_missed() && !self.needs_no_hint(of, false) {
                self.hint(turn, owner);
            }
        }
    }

    /// Whether owners that miss the write get hints: the keyspace wants them, and the table still exists.
    pub(super) fn is_kept_by_hint(&self, turn: &Turn<'_, '_>) -> bool {
        self.plan.hinted_handoff
            && self.outgoing.terms != Terms::Unhinted
            && turn.view.schema.table(self.plan.table.id).is_some()
    }

    /// Whether a fallback delivers the write to this owner, or `owner` is itself a fallback.
    fn needs_no_hint(&self, owner: &Owner, overdue: bool) -> bool {
        owner.stands_for.is_some() || self.plan.has_guest(owner.node, overdue)
    }

    /// Hands over the hints that owners need. With `last`, also those that hand-off was too busy for: there is no later
    /// retry.
    pub(super) fn hint_owed(&mut self, turn: &mut Turn<'_, '_>, overdue: bool, last: bool) {
        if !self.accepted {
            return;
        }
        for owner in 0..self.plan.owners.len() {
            let of = &self.plan.owners[owner];
            let owed = match of.hint {
                Hint::None => of.is_owed(overdue),
                Hint::Again => last,
                Hint::Asked | Hint::Kept | Hint::NotKept => false,
            };
            if owed && !self.needs_no_hint(of, overdue) {
                self.hint(turn, owner);
            }
        }
    }

    pub(super) fn hint(&mut self, turn: &mut Turn<'_, '_>, owner: usize) {
        let owner = &mut self.plan.owners[owner];
        // Hints are delivered over links, and a node has no link to itself. Its own replica is asked again instead
        // (`retry_own`).
        if owner.node == turn.view.me {
            owner.hint = Hint::NotKept;
        } else {
            owner.hint = Hint::Asked;
            turn.hint(owner.node, self.plan.token, self.outgoing.mutation.clone());
        }
    }

    pub(super) fn waits_for_hints(&self) -> bool {
        let waits = |owner: &Owner| match owner.hint {
            Hint::Asked | Hint::Again => !matches!(owner.outcome, ReplicaOutcome::Applied),
            Hint::None | Hint::Kept | Hint::NotKept => false,
        };
        self.plan.owners.iter().any(waits)
    }

    /// Completes an answered write. None once each owner has acknowledged it or has a hint, or no retry is left.
    pub(super) fn settle(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        if !self.is_kept_by_hint(turn) {
            return None;
        }
        let (now, deadline) = (turn.view.now, self.times.deadline);
        let is_overdue = now >= deadline;
        self.until = if is_overdue { deadline.after(limits::HINT_TIMEOUT) } else { deadline };
        // Without any acknowledgement the write is not sent again, because all owners may have refused it.
        if is_overdue || !self.accepted {
            self.plan.owners.iter_mut().for_each(Owner::give_up);
        } else {
            self.retry_own(turn);
            self.wait_to_retry(turn);
        }
        // Each hint is handed over at least once, even if this process was paused past every deadline.
        let last = now >= deadline.after(limits::HINT_TIMEOUT);
        self.hint_owed(turn, is_overdue, last);
        if last {
            return None;
        }
        let waits = |owner: &Owner| owner.hint == Hint::None && owner.is_waiting() && !is_overdue;
        let over = !self.waits_for_hints() && !self.plan.owners.iter().any(waits);
        if over { None } else { Some(self) }
    }

    /// Asks this node's own replica again if it was overloaded or its disk was full.
    fn retry_own(&mut self, turn: &Turn<'_, '_>) {
        let is_own = |owner: &&mut Owner| owner.node == turn.view.me && owner.stands_for.is_none();
        if let Some(own) = self.plan.owners.iter_mut().find(is_own)
            && let ReplicaOutcome::Refused(ReplicaError::Overloaded { .. } | ReplicaError::DiskFull { .. }) =
                own.outcome
        {
            own.ask_later();
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::{
        fixture::{self, Coordinator, node},
        machine::{Effect, Event},
        messages::KeyWrite,
    };

    use kula_replica::ReplicaOp;
    use kula_types::Consistency;

    /// For each guest among the effects, whether it has the mark.
    fn marks(effects: Vec<Effect>) -> Vec<bool> {
        let mark = |effect| match effect {
            Effect::Send { op: ReplicaOp::KeepGuest { mutation, .. }, .. } => {
                Some(kula_handoff::mark::is_on(&mutation))
            }
            _ => None,
        };
        effects.into_iter().filter_map(mark).collect()
    }

    #[test]
    fn a_guest_that_could_become_a_late_write_is_made_only_when_no_owner_may_answer() {
        let guests = |table, is_suspected| {
            let ring = fixture::ring(1, 5, 2, Default::default());
            // The owners of this partition are n2 and n3.
            let key = (0..99).map(|it| it.to_string()).find(|it| ring.partition(ring.token(&fixture::key(it))) == 1);
            let mut coordinator = Coordinator::new(1, 1, 0, ring);
            coordinator.unreachable.insert(node(3));
            let write = KeyWrite { consistency: Consistency::Any, ..fixture::put(table, &key.unwrap(), "v") };
            let first = coordinator.write(write).1;
            if is_suspected {
                return [first, coordinator.step(Event::Suspected { node: node(2) })].map(marks);
            }
            coordinator.advance(crate::limits::GUEST_AFTER);
            [first, coordinator.wake()].map(marks)
        };
        for is_suspected in [true, false] {
            assert_eq!(guests("lww", is_suspected), [vec![], vec![true]]);
            assert_eq!(guests("default", is_suspected), [vec![], vec![true]]);
        }
    }
}
