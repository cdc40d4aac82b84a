//! Finds out that a round has overtaken a mutation, which replicas will then refuse however often it is sent.

use super::{Replication, Terms};
use crate::{
    plan::{Owner, Plan},
    turn::Turn,
};
use kula_lattice::Mutation;
use kula_replica::ReplicaError;
use kula_types::{Horizon, Load, Mono, Overload, Seal, SealVersion};

impl Terms {
    /// The terms of a repair that is refused below any fence.
    pub const ABOVE_FENCE: Terms = Terms::State(SealVersion(0));

    /// The horizon below which an owner with this seal refuses the mutation.
    pub fn fence(self, seal: Seal) -> Option<Horizon> {
        seal.fenced.filter(|_| !matches!(self, Terms::State(version) if version >= seal.version()))
    }

    /// The terms for the plan's owners, if the state was read under this ring. A new owner knows the fence, but may lack
    /// the seal under which its data was purged. So it cannot judge state from between the two.
    pub fn read_under(self, ring_version: u64, turn: &Turn<'_, '_>, plan: &Plan) -> Terms {
        let Terms::State(version) = self else { return self };
        let seal = turn.seal(plan);
        let is_at_rest = seal.sealed == seal.fenced && version == seal.version();
        if plan.owned_since <= ring_version || is_at_rest { self } else { Terms::ABOVE_FENCE }
    }
}

pub(super) fn is_past_mutation(owner: &Owner) -> bool {
    matches!(owner.retry, Some(ReplicaError::StaleSeal))
}

impl Replication {
    /// The horizon for which some node has refused the mutation, once this node knows it too.
    pub(super) fn overtaken_by(&self, turn: &Turn<'_, '_>) -> Option<Horizon> {
        let (seal, terms) = (turn.seal(&self.plan), self.outgoing.terms);
        let cause = |refuser: &Owner| match refuser.stands_for {
            None => terms.fence(seal),
            // No fallback takes old state, so a new attempt would fare no better.
            Some(_) => seal.opened.filter(|_| !matches!(terms, Terms::State(_))),
        };
        let horizon = self.plan.owners.iter().filter(|owner| is_past_mutation(owner)).filter_map(cause).max()?;
        Mutation::decode(&self.outgoing.mutation).ok()?.delta.reaches_below(horizon).then_some(horizon)
    }

    /// The refusal of a write that has spent half its time waiting for an owner's fence, as on a disk that is too full for
    /// the schema. An overload makes drivers try another node.
    pub(super) fn lack_of_schema(&self, now: Mono) -> Option<Overload> {
        let is_late = now.since(self.times.submitted) >= self.times.deadline.since(now);
        let is_fenced = self.plan.owners.iter().any(|owner| owner.stands_for.is_none() && is_past_mutation(owner));
        (is_late && is_fenced && !self.plan.may_be_stored())
            .then(|| Overload { what: "catalog".into(), load: Load::Unsaid })
    }

    /// Whether further answers may still prove that no node has a mutation which must not be stored twice.
    pub(super) fn awaits_refusals(&self) -> bool {
        self.outgoing.counts_each_time
            && self.plan.may_be_stored()
            && self.plan.owners.iter().any(|owner| owner.is_waiting() && !is_past_mutation(owner))
    }
}
