//! The verdict on a write, from the answers of its owners and fallbacks so far.

use crate::{
    error::{Applied, CoordinatorError},
    plan::{Hint, Owner, Plan},
    report::ReplicaOutcome,
};
use kula_fault::{Mutant, planted};

pub(super) enum Verdict {
    Acked(u32),
    /// Enough nodes may still acknowledge.
    Waiting,
    /// Too few nodes can still acknowledge. Further refusals may prove that no node applied the write.
    Doomed,
    /// Too few nodes can still acknowledge, and further answers would not change the error.
    Failed(CoordinatorError),
}

pub(super) fn of(plan: &Plan) -> Verdict {
    let acked = acked(plan);
    let may_ack = |owner: &Owner| has_applied(owner) || owner.is_waiting();
    let waiting = plan.tally(may_ack).saturating_sub(acked);
    let asked = plan.count(|owner| owner.is_waiting() && owner.may_have_served());
    match acked {
        acked if acked >= plan.need => Verdict::Acked(acked),
        acked if acked + waiting >= plan.need => Verdict::Waiting,
        0 if asked > 0 && !plan.doubtful && plan.count(Owner::may_have_served) == asked => Verdict::Doomed,
        _ => Verdict::Failed(failure(plan)),
    }
}

/// The error of a write that was sent and got too few acknowledgements: whether it is applied is unknown.
pub(super) fn timeout(plan: &Plan) -> CoordinatorError {
    CoordinatorError::Timeout { need: plan.need, acked: acked(plan), replicas: Vec::new() }
}

/// Whether a write that failed with this error is still delivered to all owners. That is so if some owner may have it
/// and only the owners' state (silence, overload, a full disk) prevented more. A write refused for its content is
/// dropped.
pub(super) fn is_completed_after(error: &CoordinatorError) -> bool {
    let by_circumstance = matches!(
        error,
        CoordinatorError::Timeout { .. } | CoordinatorError::Overloaded { .. } | CoordinatorError::DiskFull { .. }
    );
    by_circumstance && error.applied() == Applied::Unknown
}

fn acked(plan: &Plan) -> u32 {
    if planted(Mutant::HintIsAck) {
        return plan.tally(|owner| has_applied(owner) || owner.hint == Hint::Kept);
    }
    if planted(Mutant::AckCountedTwice) {
        return plan.tally(has_applied) + plan.count(|owner| has_applied(owner) && owner.attempt > 1);
    }
    plan.tally(has_applied)
}

fn has_applied(owner: &Owner) -> bool {
    matches!(owner.outcome, ReplicaOutcome::Applied)
}

/// The error of a write that too few nodes acknowledged. `applied: no` only if certainly no node has it.
pub(super) fn failure(plan: &Plan) -> CoordinatorError {
    let applied = if plan.may_be_stored() { Applied::Unknown } else { Applied::No };
    plan.shortfall(acked(plan), applied).error()
}
