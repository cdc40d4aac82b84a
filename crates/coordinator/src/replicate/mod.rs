//! Replicates a finished mutation: send it to every replica within reach, count, report, complete (`docs/mechanism/replication.md`).
//!
//! Retries and hints carry the same timestamps and id, so duplicates are harmless. A failure is reported as not applied only
//! if no replica can have the mutation. A hint never counts as an acknowledgement.

mod fence;
mod hints;
mod verdict;

use crate::{
    error::CoordinatorError,
    events::{Effect, HintAnswer, ReplicaAnswer, Tag, Times},
    limits,
    plan::{Hint, Owner, Plan},
    report::ReplicaOutcome,
    turn::{Pending, Request, Turn},
};
use bytes::Bytes;
use kula_fault::{DrillMutant, Mutant, planted};
use kula_handoff::mark;
use kula_lattice::{Basis, Mutation};
use kula_replica::{Origin, ReplicaError, ReplicaOp, Response};
use kula_types::{Horizon, Mono, NodeId, SealVersion, Timestamp};
use verdict::Verdict;

/// An encoded mutation, and the terms on which replicas take it.
pub(crate) struct Outgoing {
    pub mutation: Bytes,
    pub terms: Terms,
    /// Version that the client had read, if the write may destroy versions that the client has not seen.
    pub basis: Option<Basis>,
    /// Whether a second mutation of the same change would count beside this one, as an addition or a sibling does.
    pub counts_each_time: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Terms {
    /// Replicas take the mutation whatever they hold.
    Final,
    /// As `Final`, without hints, because the mutation matters only to quorums.
    Unhinted,
    /// A replica objects if earlier data hides the parts with this timestamp (ADR 0013).
    UnlessOutranked(Timestamp),
    /// A replica objects if it has another attempt of the request. A search found none at this time.
    UnlessTried(Mono),
    /// The mutation has state that was read under this version of the seal, so replicas take it as a repair.
    State(SealVersion),
}

/// The result of a replication, which is reported once.
pub(crate) enum End {
    Acked(u32),
    Failed(CoordinatorError),
    /// A replica holds this later timestamp. Other replicas may have stored the mutation.
    Outranked(Timestamp),
    /// Another attempt may be stored. So may the mutation.
    MayBeTried,
    /// Replicas refuse the mutation below this horizon, which this node knows by now. Others may have stored it.
    Overtaken(Horizon),
}

/// The receiver of the result. A request that it returns takes the place of the replication, which then sends nothing more.
pub(crate) type Caller = Box<dyn FnOnce(&mut Turn<'_, '_>, &Plan, End) -> Option<Pending> + Send>;

pub(crate) struct Replication {
    /// None once the result is reported. The remaining replicas then still get the mutation or a hint.
    caller: Option<Caller>,
    /// End of the present wait: the deadline, earlier for the last refusals of a doomed write, or later for hints.
    until: Mono,
    times: Times,
    plan: Plan,
    outgoing: Outgoing,
    /// Whether some node has acknowledged the write. Hints are made only then: a hint is applied even where the owner
    /// refused the write, and a write that all owners refused must not happen.
    accepted: bool,
    /// Time of the next retry, of owners that have to catch up and of hints that hand-off was too busy for.
    retry_at: Option<Mono>,
    tries: u32,
}

impl Terms {
    pub const fn allow_objection(self) -> bool {
        matches!(self, Terms::UnlessOutranked(_) | Terms::UnlessTried(_))
    }
}

impl Replication {
    pub fn begin(turn: &mut Turn<'_, '_>, plan: Plan, times: Times, outgoing: Outgoing, caller: Caller) -> Pending {
        let (caller, until) = (Some(caller), times.deadline);
        let mut replication =
            Box::new(Replication { caller, until, times, plan, outgoing, accepted: false, retry_at: None, tries: 0 });
        replication.send_unasked(turn);
        replication
    }

    /// Takes the next step that the answers so far allow.
    fn proceed(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        if self.is_answered() {
            return self.settle(turn);
        }
        if self.plan.replace(turn.view, Owner::is_away) {
            self.send_unasked(turn);
        }
        match verdict::of(&self.plan) {
            Verdict::Waiting => {
                self.hint_missed(turn);
                if self.is_outdated(turn) {
                    return self.plan_again(turn);
                }
                self.wait_to_retry(turn);
                Some(self)
            }
            Verdict::Doomed => {
                self.retry_at = None;
                self.until = self.until.min(turn.view.now.after(limits::REFUSAL_LINGER));
                Some(self)
            }
            Verdict::Acked(acked) => {
                self.end_objections();
                self.hint_missed(turn);
                // The answer contains the number of hints, so it waits until they are durable or refused.
                if self.waits_for_hints() { Some(self) } else { self.report(turn, End::Acked(acked)) }
            }
            Verdict::Failed(error) => self.fail(turn, error),
        }
    }

    fn fail(self: Box<Self>, turn: &mut Turn<'_, '_>, error: CoordinatorError) -> Option<Pending> {
        let error = error.with_reports(|| self.plan.reports(turn.view));
        self.report(turn, End::Failed(error))
    }

    /// Reports the result. A mutation that stays in force is then completed on the remaining replicas.
    fn report(mut self: Box<Self>, turn: &mut Turn<'_, '_>, end: End) -> Option<Pending> {
        let is_completed = match &end {
            End::Acked(_) | End::Overtaken(_) => true,
            End::Failed(error) => verdict::is_completed_after(error),
            End::Outranked(_) | End::MayBeTried => false,
        };
        self.end_objections();
        let next = self.caller.take().and_then(|caller| caller(turn, &self.plan, end));
        if next.is_none() && is_completed { self.settle(turn) } else { next }
    }

    /// A decided mutation keeps its timestamp, because a later one would win over writes that began since.
    fn end_objections(&mut self) {
        if self.outgoing.terms.allow_objection() {
            self.outgoing.terms = Terms::Final;
        }
    }

    fn send_unasked(&mut self, turn: &mut Turn<'_, '_>) {
        for owner in 0..self.plan.owners.len() {
            if matches!(self.plan.owners[owner].outcome, ReplicaOutcome::NotAsked) {
                self.send(turn, owner, self.outgoing.terms);
            }
        }
    }

    fn send(&mut self, turn: &mut Turn<'_, '_>, owner: usize, terms: Terms) {
        let (mutation, to) = (self.outgoing.mutation.clone(), &self.plan.owners[owner]);
        let op = match (to.stands_for, terms) {
            (Some(away), _) => ReplicaOp::KeepGuest { owner: away, mutation: mark::with(&mutation) },
            (None, Terms::State(version)) => ReplicaOp::Apply { mutation, origin: Origin::Repair(version) },
            (None, Terms::Final | Terms::Unhinted | Terms::UnlessOutranked(_) | Terms::UnlessTried(_)) => {
                let began = terms.allow_objection().then_some(self.times.submitted);
                let basis = self.outgoing.basis.filter(|_| self.plan.counts_losses == Some(to.node));
                ReplicaOp::Apply { mutation, origin: Origin::Client { began, basis } }
            }
        };
        turn.send(&mut self.plan, owner, self.times.deadline, op);
    }

    /// Sends the same mutation again to owners that had to catch up, and hints that hand-off was too busy for.
    fn ask_again(&mut self, turn: &mut Turn<'_, '_>, is_overtaken: bool) {
        for owner in 0..self.plan.owners.len() {
            let is_in_vain = is_overtaken && fence::is_past_mutation(&self.plan.owners[owner]);
            if self.plan.owners[owner].retry.is_some() && !is_in_vain && turn.view.now < self.times.deadline {
                self.send(turn, owner, self.outgoing.terms);
            }
            if self.plan.owners[owner].hint == Hint::Again {
                self.hint(turn, owner);
            }
        }
    }

    /// The time from which a guest is made without waiting for silent owners. An owner with a stalled disk is never
    /// suspected, so the wait needs this bound.
    fn guest_at(&self) -> Option<Mono> {
        let Times { submitted, deadline, .. } = self.times;
        (self.plan.defers_guest && !self.accepted)
            .then(|| submitted.after(limits::GUEST_AFTER.min(deadline.since(submitted) / 4)))
    }

    fn wait_to_retry(&mut self, turn: &Turn<'_, '_>) {
        if self.plan.asks_retry() && self.retry_at.is_none() {
            self.retry_at = Some(turn.retry_at(self.tries, self.times.deadline));
        }
    }

    /// Sends an undecided write to the table's new generation, because it may have begun after the truncate. An
    /// addition that the old generation may hold is not sent again: a restore of that generation would count it twice.
    fn follow_truncate(mut self: Box<Self>, turn: &mut Turn<'_, '_>, plan: Plan) -> Option<Pending> {
        let mut may_count_twice = plan.doubtful && plan.table.has_entries();
        if DrillMutant::AdditionFollowsTruncate.is_planted() {
            may_count_twice = false;
        }
        let is_new = !self.is_answered() && !matches!(self.outgoing.terms, Terms::State(_)) && !may_count_twice;
        let Some(mutation) = Mutation::decode(&self.outgoing.mutation).ok().filter(|_| is_new) else {
            let error = verdict::timeout(&self.plan);
            return self.fail(turn, error);
        };
        self.outgoing.mutation = Mutation { table: plan.table.id, ..mutation }.encode();
        (self.plan, self.accepted, self.retry_at) = (plan, false, None);
        self.send_unasked(turn);
        self.proceed(turn)
    }

    /// Whether a replica has refused the plan, and this node can make a newer one.
    fn is_outdated(&self, turn: &Turn<'_, '_>) -> bool {
        self.plan.asks_retry() && self.plan.is_outdated(turn.view)
    }

    /// Sends the same mutation to the owners under a newer ring. Acknowledgements of nodes that are still owners stay
    /// valid. An owner with a hint is asked too.
    fn plan_again(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        let may_be_stored = self.plan.may_be_stored();
        let planned = if may_be_stored { self.plan.under_new_ring(turn.view) } else { self.plan.again(turn.view) };
        let mut plan = match planned {
            Ok(plan) => plan,
            Err(_) if self.is_answered() => {
                self.plan.owners.iter_mut().for_each(Owner::give_up);
                return self.settle(turn);
            }
            // An owner under the old ring may have stored the write, so the outcome is unknown.
            Err(_) if may_be_stored => {
                let error = verdict::timeout(&self.plan);
                return self.fail(turn, error);
            }
            Err(error) => return self.report(turn, End::Failed(error)),
        };
        plan.doubtful = may_be_stored;
        if plan.table.id != self.plan.table.id {
            return self.follow_truncate(turn, plan);
        }
        for owner in &mut plan.owners {
            let is_same = |old: &&Owner| (old.node, old.stands_for) == (owner.node, owner.stands_for);
            let Some(old) = self.plan.owners.iter().find(is_same) else { continue };
            owner.hint = old.hint;
            if matches!(old.outcome, ReplicaOutcome::Applied) {
                (owner.outcome, owner.wait) = (ReplicaOutcome::Applied, old.wait);
            }
        }
        self.outgoing.terms = self.outgoing.terms.read_under(self.plan.ring_version, turn, &plan);
        self.plan = plan;
        self.retry_at = None;
        self.send_unasked(turn);
        self.proceed(turn)
    }
}

impl Request for Replication {
    fn wake_at(&self) -> Mono {
        let until = self.guest_at().map_or(self.until, |at| at.min(self.until));
        self.retry_at.map_or(until, |at| at.min(until))
    }

    fn bytes(&self) -> usize {
        self.outgoing.mutation.len()
    }

    fn is_answered(&self) -> bool {
        self.caller.is_none()
    }

    fn waits_for(&self, node: NodeId) -> bool {
        self.plan.waits_for(node).is_some()
    }

    fn replied(mut self: Box<Self>, turn: &mut Turn<'_, '_>, tag: Tag, mut answer: ReplicaAnswer) -> Option<Pending> {
        if planted(Mutant::LostIsAck) && matches!(answer, ReplicaAnswer::Lost) {
            answer = ReplicaAnswer::Served(Response::Applied);
        }
        let outcome = match answer {
            ReplicaAnswer::Served(Response::Applied) => ReplicaOutcome::Applied,
            // No valid answer to a write, so nothing says that the write is stored.
            ReplicaAnswer::Served(
                Response::Data(_)
                | Response::Page(_)
                | Response::Digest { .. }
                | Response::Range(_)
                | Response::Candidates(_)
                | Response::Aged(..)
                | Response::Sealed(_)
                | Response::OtherSeals(_),
            )
            | ReplicaAnswer::Lost => ReplicaOutcome::Lost,
            ReplicaAnswer::Refused(error) => ReplicaOutcome::Refused(error),
        };
        if let (ReplicaOutcome::Refused(error), Some(owner)) = (&outcome, self.plan.owners.get(tag.owner)) {
            turn.learn_from(owner.node, error);
        }
        self.accepted |= matches!(outcome, ReplicaOutcome::Applied);
        if !self.plan.answered(turn.view, tag, outcome) {
            turn.effects.push(Effect::Late);
            return Some(self);
        }
        match (&self.plan.owners[tag.owner].outcome, self.outgoing.terms) {
            (ReplicaOutcome::Refused(ReplicaError::TriedBefore), Terms::UnlessTried(_)) => {
                return self.report(turn, End::MayBeTried);
            }
            (&ReplicaOutcome::Refused(ReplicaError::Outranked { date }), Terms::UnlessOutranked(own))
                if date >= own =>
            {
                return self.report(turn, End::Outranked(date));
            }
            // Only parts with a client's timestamp are hidden, or the mutation is decided.
            (ReplicaOutcome::Refused(ReplicaError::Outranked { .. }), terms)
                if terms.allow_objection() || self.accepted =>
            {
                self.send(turn, tag.owner, Terms::Final);
            }
            _ => {}
        }
        self.proceed(turn)
    }

    fn hinted(mut self: Box<Self>, turn: &mut Turn<'_, '_>, target: NodeId, answer: HintAnswer) -> Option<Pending> {
        if let Some(owner) = self.plan.owners.iter_mut().find(|owner| owner.node == target)
            && owner.hint == Hint::Asked
        {
            owner.hint = match answer {
                HintAnswer::Kept => Hint::Kept,
                HintAnswer::Busy if turn.view.now < self.times.deadline.after(limits::HINT_TIMEOUT) => Hint::Again,
                HintAnswer::Busy | HintAnswer::NotKept => Hint::NotKept,
            };
            if owner.hint == Hint::Again {
                let again = turn.view.now.after(limits::HINT_RETRY);
                self.retry_at = Some(self.retry_at.map_or(again, |at| at.min(again)));
            }
        }
        self.proceed(turn)
    }

    /// Marks the node as suspected. Its acknowledgement still counts if it comes.
    fn suspected(mut self: Box<Self>, turn: &mut Turn<'_, '_>, node: NodeId) -> Option<Pending> {
        if let Some(owner) = self.plan.waits_for(node) {
            self.plan.owners[owner].suspected = true;
        }
        self.proceed(turn)
    }

    /// Hands over the remaining hints. The answers of hand-off are ignored.
    fn abandon(mut self: Box<Self>, turn: &mut Turn<'_, '_>) {
        if self.is_kept_by_hint(turn) {
            self.hint_owed(turn, true, true);
        }
    }

    fn woken(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        let now = turn.view.now;
        self.plan.defers_guest &= self.guest_at().is_none_or(|at| now < at);
        if !self.is_answered() && now >= self.until {
            return match verdict::of(&self.plan) {
                // The answer waited only for hints.
                Verdict::Acked(acked) => self.report(turn, End::Acked(acked)),
                Verdict::Waiting | Verdict::Doomed | Verdict::Failed(_) => {
                    let error = verdict::failure(&self.plan);
                    self.fail(turn, error)
                }
            };
        }
        if self.retry_at.is_some_and(|at| at <= now) {
            self.retry_at = None;
            self.tries = self.tries.saturating_add(1);
            if matches!(self.outgoing.terms, Terms::UnlessTried(searched) if now.since(searched) > limits::SEARCH_VALID)
            {
                return self.report(turn, End::MayBeTried);
            }
            let overtaken_by = self.overtaken_by(turn);
            let is_undecided = !self.is_answered() && matches!(verdict::of(&self.plan), Verdict::Waiting);
            if let Some(horizon) = overtaken_by.filter(|_| is_undecided && !self.awaits_refusals()) {
                return self.report(turn, End::Overtaken(horizon));
            }
            if let Some(overload) = self.lack_of_schema(now).filter(|_| is_undecided) {
                return self.fail(turn, overload.into());
            }
            if self.is_outdated(turn) {
                return self.plan_again(turn);
            }
            self.ask_again(turn, overtaken_by.is_some());
        }
        self.proceed(turn)
    }
}
