//! The reads around a write to a bucket: for a missing or long context, for an Idempotency-Key, and at the sibling cap.

use super::{
    client::Client,
    delta::{self, Intent},
};
use crate::{
    error::{Applied, CoordinatorError},
    limits,
    messages::Change,
    plan::Plan,
    read::{Found, Purpose, Reading},
    siblings::{causal_cell, context_of_all, context_to_show, has_siblings, sibling_count},
    turn::{Pending, Turn},
};
use bytes::Bytes;
use kula_lattice::{Context, Dots, Partition, idempotency};
use kula_schema::Table;
use kula_types::{ClusteringKey, Dot, Horizon, LwwCollapse};

impl Client {
    pub(super) fn write_to_bucket(self, turn: &mut Turn<'_, '_>, plan: Plan, intent: Intent) -> Option<Pending> {
        let sealed = turn.seal(&plan).agreed();
        let is_long = |context: &Context| sealed.is_some_and(|sealed| is_long(context, sealed));
        // A long context can wait, so it adds no read while a replica is away. Nor does a round cover the key then.
        let may_shorten = !plan.has_fallbacks() && plan.alive() == plan.tally(|_| true);
        if !intent
            .context
            .as_ref()
            .map_or(intent.change == Change::DeleteSiblings, |context| may_shorten && is_long(context))
        {
            return self.search(turn, plan, intent, true);
        }
        self.read(turn, plan, Purpose::Context, move |client, turn, plan, found| {
            let (table, is_unread) = (&plan.table, intent.context.is_none());
            let mut context =
                intent.context.unwrap_or_else(|| context_of_all(&found.partition, table, found.visible_at));
            // A delete that finds nothing and need not be remembered would only leave a tombstone.
            if is_unread && intent.op_id.is_none() && !has_siblings(&found.partition, table, found.visible_at) {
                return client.answer(
                    turn,
                    &found.plan,
                    found.plan.served(),
                    Some(context).filter(|it| !it.is_empty()),
                );
            }
            if let Some(sealed) = sealed.filter(|_| found.plan.served() > 0) {
                shorten_if_long(&mut context, &found.partition, table, sealed);
            }
            client.search(turn, plan, Intent { context: Some(context), ..intent }, true)
        })
    }

    /// Writes, unless an earlier attempt of the same request is found. A first search that was slow is repeated, because
    /// another node may have answered a retry meanwhile.
    fn search(self, turn: &mut Turn<'_, '_>, plan: Plan, mut intent: Intent, is_first: bool) -> Option<Pending> {
        let Some(id) = intent.op_id else { return self.write(turn, plan, intent) };
        intent.searched_at = turn.hlc.stamp(turn.view.wall).ok();
        if intent.searched_at.is_none() {
            return self.await_lease(turn, plan, intent, move |client, turn, plan, intent| {
                client.search(turn, plan, intent, is_first)
            });
        }
        let (began, purpose) = (turn.view.now, |then| Purpose::FindRecord { id, then });
        self.read(turn, plan, purpose, move |client, turn, plan, found| match idempotency::find(&found.partition, id) {
            Some(recorded) => {
                // The repetition replaces the siblings that this node sent before it knew of the earlier attempt.
                for sent in intent.sent.iter().filter(|sent| **sent != recorded.mid) {
                    intent.context.get_or_insert_default().dots.push((*sent, sent.seq() - 1));
                }
                client.repeat(turn, plan, intent, recorded, found.recorded_by)
            }
            None if is_first && turn.view.now.since(began) > limits::SEARCH_SLOW => {
                client.search(turn, plan, intent, false)
            }
            None => client.write(turn, plan, intent),
        })
    }

    /// Searches once more after the mutation `sent`, which may not be the first attempt.
    pub(super) fn search_again(
        self,
        turn: &mut Turn<'_, '_>,
        plan: &Plan,
        mut intent: Intent,
        sent: Dot,
    ) -> Option<Pending> {
        intent.sent.push(sent);
        self.replan(turn, plan, |client, turn, plan| client.search(turn, plan, intent, true))
    }

    /// Reports that the replication of `mutation` has failed. At the sibling cap the client needs a context for its next
    /// attempt, so one is read. In a table with `lww_collapse` the coordinator makes that attempt itself.
    pub(super) fn fail(
        self,
        turn: &mut Turn<'_, '_>,
        plan: &Plan,
        error: CoordinatorError,
        mutation: Bytes,
    ) -> Option<Pending> {
        let CoordinatorError::SiblingCap { siblings, bytes, applied, context: None } = error else {
            return self.refuse(turn, error);
        };
        let Some(plan) = plan.again(turn.view).ok().filter(|plan| !plan.table.has_entries()) else {
            return self.refuse(turn, error);
        };
        let (times, collapses) = (self.times, plan.table.settings().lww_collapse == LwwCollapse::On);
        let refusal = move |context| CoordinatorError::SiblingCap { siblings, bytes, context, applied };
        let then = move |turn: &mut Turn<'_, '_>, read: Result<Found, CoordinatorError>| match read {
            Ok(found) if collapses => self.collapse(turn, found, &mutation, refusal),
            read => self.refuse(turn, refusal(read.ok().as_ref().and_then(shown))),
        };
        Reading::ask(turn, plan, times, Purpose::Context(Box::new(then)))
    }

    /// Repeats a put that owners refused past the sibling cap as one that replaces all siblings, so that the newest
    /// remains. Others may add siblings meanwhile; so this happens as often as it takes, until the deadline.
    fn collapse(
        mut self,
        turn: &mut Turn<'_, '_>,
        found: Found,
        refused: &Bytes,
        refusal: impl Fn(Option<Context>) -> CoordinatorError,
    ) -> Option<Pending> {
        let mut plan = match found.plan.again(turn.view) {
            Ok(plan) => plan,
            Err(_) => return self.refuse(turn, refusal(shown(&found))),
        };
        // An owner may have taken the first attempt.
        plan.doubtful = refusal(None).applied() == Applied::Unknown;
        let seen = context_of_all(&found.partition, &plan.table, found.visible_at);
        let first = delta::decoded(refused);
        let is_first_there = seen.dots.iter().any(|(dot, _)| *dot == first.mid);
        let siblings = sibling_count(&found.partition, &plan.table, found.visible_at);
        self.given_up = siblings.saturating_sub(u64::from(is_first_there));
        match delta::put_over(&first, seen, turn.view.wall) {
            Some(intent) => self.write(turn, plan, intent),
            None => self.refuse(turn, refusal(None)),
        }
    }
}

fn is_long(context: &Context, sealed: Horizon) -> bool {
    context.dots.iter().filter(|(dot, _)| dot.epoch() < sealed.epoch).count() > limits::SEALED_INTERVALS_MAX
}

/// `stored` must be the state of a whole replica, read after the seal.
pub(super) fn shorten_if_long(context: &mut Context, stored: &Partition, table: &Table, sealed: Horizon) {
    if is_long(context, sealed) {
        let cell = stored.cell(&ClusteringKey::default(), &causal_cell(table));
        context.shorten(cell.and_then(|cell| cell.dots.as_deref()).unwrap_or(&Dots::default()), sealed);
    }
}

/// The context of what a client is shown; None if that is nothing.
fn shown(found: &Found) -> Option<Context> {
    let Found { plan, partition, visible_at, .. } = found;
    context_to_show(partition, &plan.table, *visible_at).filter(|context| !context.is_empty())
}
