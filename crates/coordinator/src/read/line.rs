//! Large reads that do not fit the memory together take turns (`docs/mechanism/read.md`).
//!
//! A read needs memory on several nodes. If each of them served another read, none would get its quorum. So a read that is refused
//! for a large row joins its coordinator's line. The first of the line keeps its answers, and asks again for those that it lacks.
//! The others drop theirs and send nothing. Replicas never wait, so what the first one waits for is freed without its help.

#[cfg(test)]
mod tests;

use super::{Purpose, Reading, Stage};
use crate::{
    events::{Effect, Tag, Times},
    limits,
    plan::Plan,
    report::ReplicaOutcome,
    turn::{Idle, Pending, Turn},
};
use kula_lattice::{Columns, Slice, SliceLimit};
use kula_replica::ReplicaError;
use kula_types::{Mono, Overload, TableId, Token};
use std::{collections::VecDeque, time::Duration};

#[derive(Default)]
pub(crate) struct Line {
    /// Invariant: each is an open request, and is there once.
    places: VecDeque<Place>,
    /// Start of the first one's turn; None until it is called.
    called_at: Option<Mono>,
    /// Time of the last refusal. Without a recent one, memory may be free again.
    refused_at: Mono,
    /// A read has waited in vain for this node's replica since the line was last empty, so the others do not.
    is_own_replica_full: bool,
}

struct Place {
    request: u64,
    question: Question,
    refusal: Overload,
}

/// Reads with equal questions are equally large.
#[derive(PartialEq)]
struct Question {
    table: TableId,
    token: Token,
    slice: Slice,
    limit: SliceLimit,
    columns: Option<Columns>,
}

/// A read that is in the line, and not its first.
struct Waiting {
    purpose: Purpose,
    plan: Plan,
    times: Times,
    refusal: Overload,
}

impl Line {
    pub fn is_empty(&self) -> bool {
        self.places.is_empty()
    }

    pub fn leave(&mut self, request: u64) {
        if self.is_first(request) {
            self.called_at = None;
        }
        self.places.retain(|place| place.request != request);
        self.is_own_replica_full &= !self.places.is_empty();
    }

    /// The request whose turn begins now, which must be woken.
    pub fn call(&mut self, now: Mono) -> Option<u64> {
        let first = self.places.front().filter(|_| self.called_at.is_none())?;
        self.called_at = Some(now);
        Some(first.request)
    }

    pub(super) fn is_first(&self, request: u64) -> bool {
        self.places.front().is_some_and(|place| place.request == request)
    }

    fn has_room(&self) -> bool {
        self.places.len() < limits::LINE_MAX
    }
}

/// The unit of all waits in the line: a quarter of the read's timeout.
pub(super) fn quarter(times: Times) -> Duration {
    times.deadline.since(times.started) / 4
}

/// The end of a read's wait. A later turn would probably time out, and use up the time of the next read too.
fn gives_up_at(times: Times) -> Mono {
    times.started.after(quarter(times) * 3)
}

impl Reading {
    /// The refusal of an equal read that is in the line. A new read that tried its luck would only delay that one.
    pub(super) fn expected_refusal(&self, turn: &Turn<'_, '_>) -> Option<Overload> {
        let is_outdated = turn.view.now.since(turn.line.refused_at) >= quarter(self.times);
        if is_outdated || turn.line.is_first(turn.request) || !self.may_wait(turn) {
            return None;
        }
        let question = self.question();
        turn.line.places.iter().find(|place| place.question == question).map(|place| place.refusal.clone())
    }

    /// Whether the read may wait for memory. One that holds rows answers with those, and the sender of a read with a witness tries again.
    pub(super) fn may_wait(&self, turn: &Turn<'_, '_>) -> bool {
        let holds_nothing = match &self.purpose {
            Purpose::Answer { takes_turns, .. } => *takes_turns,
            Purpose::Rows { page, .. } => page.held_bytes == 0 && page.options.takes_turns,
            Purpose::Context(_)
            | Purpose::FindRecord { .. }
            | Purpose::Highest { .. }
            | Purpose::Entry { .. }
            | Purpose::Rest => false,
        };
        let has_place = if turn.line.is_first(turn.request) {
            turn.view.now < gives_up_at(self.times).after(quarter(self.times) / 2)
        } else {
            turn.view.now < gives_up_at(self.times) && turn.line.has_room()
        };
        holds_nothing
            && has_place
            && self.plan.witness().is_none()
            && matches!(self.stage, Stage::Asking | Stage::Widened)
    }

    /// Handles an owner's answer that had no room, there or here.
    pub(super) fn lacks_room(
        mut self: Box<Self>,
        turn: &mut Turn<'_, '_>,
        tag: Tag,
        refusal: Overload,
    ) -> Option<Pending> {
        let (owner, outcome) = (tag.owner, ReplicaOutcome::Refused(ReplicaError::Overloaded(refusal.clone())));
        if !self.plan.answered(turn.view, tag, outcome) {
            turn.effects.push(Effect::Late);
            return Some(self);
        }
        self.plan.owners[owner].forgive();
        turn.line.refused_at = turn.view.now;
        if self.may_come() >= self.enough {
            // A hedge would only be refused again.
            self.hedge_at = Some(turn.view.now.after(quarter(self.times)));
            return self.proceed(turn);
        }
        let (now, quarter) = (turn.view.now, quarter(self.times));
        if turn.line.is_empty() {
            self.join_line(turn, refusal.clone());
            turn.line.call(now);
        }
        let lasted = turn.line.called_at.map_or(Duration::ZERO, |at| now.since(at));
        // A row for which there is no room at all must not hold up the others.
        if !turn.line.is_first(turn.request) || (lasted >= 2 * quarter && turn.line.places.len() > 1) {
            turn.line.leave(turn.request);
            return self.wait_in_line(turn, refusal);
        }
        // A row of this node's own replica is not copied, so that replica is worth a wait.
        let is_own = self.plan.owners[owner].node == turn.view.me;
        turn.line.is_own_replica_full |= is_own && lasted >= quarter.min(limits::HEDGE_TIMEOUT);
        if !is_own || turn.line.is_own_replica_full {
            self.order.sort_by_key(|other| *other == owner);
        }
        self.retry_at.get_or_insert(turn.retry_at(0, self.times.deadline));
        self.arm_hedge(turn);
        Some(self)
    }

    pub(super) fn wait_in_line(self, turn: &mut Turn<'_, '_>, refusal: Overload) -> Option<Pending> {
        self.join_line(turn, refusal.clone());
        let Reading { purpose, plan, times, .. } = self;
        Some(Box::new(Waiting { purpose, plan, times, refusal }))
    }

    fn join_line(&self, turn: &mut Turn<'_, '_>, refusal: Overload) {
        turn.line.places.push_back(Place { request: turn.request, question: self.question(), refusal });
    }

    fn question(&self) -> Question {
        let columns = self.purpose.narrowing().map(|narrowing| narrowing.columns.clone());
        Question {
            table: self.plan.table.id,
            token: self.plan.token,
            slice: self.purpose.slice(),
            limit: self.purpose.limit(),
            columns,
        }
    }
}

impl Idle for Waiting {
    fn wake_at(&self) -> Mono {
        gives_up_at(self.times)
    }

    /// Begins the read anew if it is called, and refuses it if its time is up.
    fn woken(self, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        let Waiting { purpose, plan, times, refusal } = self;
        match if turn.view.now < gives_up_at(times) { plan.again(turn.view) } else { Err(refusal.into()) } {
            Ok(plan) => Reading::ask(turn, plan, times, purpose),
            Err(error) => {
                turn.line.leave(turn.request);
                purpose.fail(turn, times, error)
            }
        }
    }
}
