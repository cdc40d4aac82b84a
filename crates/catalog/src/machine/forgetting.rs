//! The moments at which a node takes a step of `Schema::forget`: every member has reported this node's schema and ring.
//!
//! Any member may take the step, because it is a function of the schema that all have.

use super::{Effect, Machine, Origin, StepContext};
use crate::limits;
use kula_fault::AgeingMutant;
use kula_schema::Eras;
use kula_types::{Mono, NodeId};

pub(super) struct Forgetting {
    /// The number of tombstones that starts a new era.
    pub threshold: usize,
    /// The end of the operations' wait for an era that is turning. Two nodes in different eras would create one
    /// definition under two ids.
    held_until: Option<Mono>,
    /// The earliest time for another step, after one that could not be stored.
    pub retry_at: Mono,
}

impl Default for Forgetting {
    fn default() -> Self {
        Forgetting { threshold: limits::TOMBSTONES_PER_ERA, held_until: None, retry_at: Mono::default() }
    }
}

impl Machine {
    /// The machine with another threshold than `limits::TOMBSTONES_PER_ERA`, for simulations. All members need the same.
    #[must_use]
    pub fn forgetting_at(mut self, tombstones: usize) -> Machine {
        self.forgetting.threshold = tombstones;
        self
    }

    pub(super) fn forget(&mut self, context: &StepContext) {
        let is_due = self.storing.is_none() && self.may_forget(context) && self.unconfirmed(context).next().is_none();
        // A delta of a closed era would count as dropped, so none may be on its way.
        if is_due && self.statements.proposal.is_none() && self.lacking_delta(context.ring).is_none() {
            self.store(Origin::Forgetting, self.schema.forget(self.forgetting.threshold));
        }
    }

    /// Asks for the statuses that a step waits for. Without a change of the schema no member sends one by itself.
    pub(super) fn ask_to_forget(&self, context: &StepContext, effects: &mut Vec<Effect>) {
        let is_first = context.live.keys().all(|other| context.me < *other);
        if is_first && self.may_forget(context) {
            self.send_status(context, self.unconfirmed(context), effects);
        }
    }

    /// Begins or ends the operations' wait, after a change of the schema.
    pub(super) fn follow_eras(&mut self, context: &StepContext, before: Option<Eras>, effects: &mut Vec<Effect>) {
        if self.schema.eras() != before {
            let is_turning = self.schema.eras().is_some_and(Eras::is_turning);
            self.forgetting.held_until = is_turning.then(|| context.now.after(limits::SETTLE));
            effects.extend(is_turning.then_some(Effect::Wake { after: limits::SETTLE }));
        }
    }

    pub(super) fn is_held(&self, context: &StepContext) -> bool {
        self.forgetting.held_until.is_some_and(|until| context.now < until)
    }

    fn may_forget(&self, StepContext { now, ring, live, me }: &StepContext) -> bool {
        if AgeingMutant::SchemaKeepsHistory.is_planted() {
            return false;
        }
        !self.fenced
            && *now >= self.forgetting.retry_at
            && ring.node(*me).is_some()
            && ring.nodes.iter().all(|member| member.id == *me || live.contains_key(&member.id))
            && self.schema.wants_to_forget(self.forgetting.threshold)
    }

    /// The members whose last status is not this node's. One with a later ring may know of further members.
    fn unconfirmed(&self, context: &StepContext) -> impl Iterator<Item = NodeId> {
        let (mine, statuses) = (self.mine(context), &self.known.statuses);
        context.live.keys().copied().filter(move |member| statuses.get(member) != Some(&mine))
    }
}
