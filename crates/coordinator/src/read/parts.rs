//! Fetches and repairs siblings whose bodies did not fit the owners' answers (`kula_lattice`: outlines and parts).
//!
//! An answer needs the bodies of the siblings that it shows; a repair needs those that some owner lacks. They are
//! requested by dot from one owner that has them, as many as fit one answer, and each part is repaired before the next
//! is fetched. So the siblings of a key may be larger than a frame, a mutation or this coordinator's memory. The client
//! is answered as soon as the siblings that it is shown are repaired. The rest is repaired afterwards, until the
//! deadline.

use super::{Reading, Stage, repair};
use crate::{
    limits,
    plan::Owner,
    report::ReplicaOutcome,
    turn::{Pending, Request, Turn},
};
use kula_lattice::{Join, Partition};
use kula_replica::Wanted;
use kula_types::Dot;

impl Reading {
    /// Sends each owner one mutation with siblings that it lacks and whose bodies are here. Returns whether any was
    /// sent.
    pub(super) fn send_repairs(&mut self, turn: &mut Turn<'_, '_>) -> bool {
        let mut is_sent = false;
        for owner in 0..self.theirs.len() {
            if !self.plan.owners[owner].is_waiting() {
                is_sent |= self.send_repair(turn, owner);
            }
        }
        is_sent
    }

    pub(super) fn send_repair(&mut self, turn: &mut Turn<'_, '_>, owner: usize) -> bool {
        let Some(theirs) = &mut self.theirs[owner] else { return false };
        let Some(delta) = repair::lacking(&self.joined, theirs) else { return false };
        let mut named = delta.clone();
        named.outline(0);
        theirs.join(named);
        theirs.compact(None, None);
        self.repair(turn, owner, delta);
        true
    }

    /// Siblings that some owner lacks and whose bodies have not arrived yet.
    pub(super) fn rest(&self) -> Vec<Dot> {
        let theirs = self.theirs.iter().flatten();
        let mut rest: Vec<Dot> = theirs.flat_map(|theirs| repair::left_out(&self.joined, theirs)).collect();
        rest.sort_unstable();
        rest.dedup();
        rest
    }

    /// Continues the repair after the answer, until no owner lacks anything.
    pub(super) fn repair_the_rest(self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        let rest = self.rest();
        if rest.is_empty() { None } else { self.fetch_the_rest(turn, rest) }
    }

    /// Fetches more siblings to repair. The bodies that are here were repaired already and are dropped first, to free
    /// memory.
    pub(super) fn fetch_the_rest(mut self: Box<Self>, turn: &mut Turn<'_, '_>, rest: Vec<Dot>) -> Option<Pending> {
        self.joined.outline(0);
        self.fetch(turn, rest)
    }

    /// Fetches these siblings, given in dot order, from an owner that has them.
    pub(super) fn fetch(mut self: Box<Self>, turn: &mut Turn<'_, '_>, mut named: Vec<Dot>) -> Option<Pending> {
        self.end_stage();
        self.stage = Stage::Fetching;
        self.bytes = self.joined.heap_bytes();
        named.truncate(limits::NAMED_MAX);
        let holds = |owner: &usize| match (self.theirs.get(*owner).and_then(Option::as_ref), named.first()) {
            (Some(theirs), Some(first)) => repair::has(theirs, *first),
            // Without differences every owner that answered has all siblings.
            (None, _) => {
                matches!(self.plan.owners[*owner].outcome, ReplicaOutcome::Data | ReplicaOutcome::Digest)
            }
            (Some(_), None) => false,
        };
        self.holders = self.order.iter().copied().filter(holds).collect();
        self.named = named;
        self.ask_a_holder(turn)
    }

    /// Asks the next owner that has these siblings, unless an answer is still awaited.
    pub(super) fn ask_a_holder(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        if self.plan.owners.iter().any(Owner::is_waiting) {
            return Some(self);
        }
        if let Some(owner) = self.holders.first().copied() {
            self.ask_for_more(turn, owner);
            self.arm_hedge(turn);
        } else if self.is_answered() {
            // The next read finds the difference again.
            return None;
        } else {
            // No owner has them any more, so the key or the ring has changed, and the read begins anew.
            self.retry_at.get_or_insert(turn.retry_at(self.tries, self.times.deadline));
        }
        Some(self)
    }

    pub(super) fn ask_for_part(&mut self, turn: &mut Turn<'_, '_>, owner: usize) {
        self.holders.retain(|holder| *holder != owner);
        self.request(turn, owner, Wanted::Part(self.named.clone()));
    }

    pub(super) fn fetched(mut self: Box<Self>, turn: &mut Turn<'_, '_>, part: Partition) -> Option<Pending> {
        if part.is_empty() {
            return self.ask_a_holder(turn);
        }
        self.end_stage();
        self.bytes += part.heap_bytes();
        self.joined.join(part);
        self.complete(turn)
    }

    /// Ends a stage and ignores the answers that are still awaited. An owner that was asked for siblings counts again
    /// as one that sent its state. An owner that has not acknowledged a repair gets no further part of it.
    fn end_stage(&mut self) {
        for (index, owner) in self.plan.owners.iter_mut().enumerate() {
            let was_waiting = owner.is_waiting();
            owner.forget();
            match (self.stage, self.theirs.get_mut(index)) {
                (Stage::Fetching, Some(Some(_))) => owner.outcome = ReplicaOutcome::Data,
                (Stage::Repairing, Some(theirs)) if was_waiting => *theirs = None,
                _ => {}
            }
        }
    }
}
