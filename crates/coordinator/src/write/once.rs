//! Writes to an LWW table with an Idempotency-Key (ADR 0026): read the highest timestamp, announce a higher one, search for
//! other attempts, write.
//!
//! Every announced timestamp is above the writes that were acknowledged before the first attempt, so an attempt may use any
//! of them, and no replica objects. An attempt writes no higher than an announcement that a quorum held before its search.
//! A later write rises above that announcement, so a delayed attempt cannot undo it.

use super::{
    Attempt, Encoded,
    client::Client,
    date::{self, Stamp},
    delta::{self, Intent},
    renew::Source,
    rows,
};
use crate::{
    error::CoordinatorError,
    events::Effect,
    limits,
    messages::Change,
    plan::Plan,
    read::{Found, Purpose},
    replicate::{End, Outgoing, Replication, Terms},
    turn::{Pending, Turn},
};
use kula_fault::{Mutant, planted};
use kula_lattice::{
    Mutation, OpId, Slice, SliceLimit,
    idempotency::{self, Recorded, RecordedWrite},
};

impl Client {
    pub(super) fn write_once(self, turn: &mut Turn<'_, '_>, plan: Plan, intent: Intent, id: OpId) -> Option<Pending> {
        let slice = match &intent.change {
            Change::Rows(changes) if !plan.table.has_one_row() => rows::touched(changes),
            _ => Slice::all(),
        };
        self.read_highest(turn, plan, intent, id, slice)
    }

    fn read_highest(
        self,
        turn: &mut Turn<'_, '_>,
        plan: Plan,
        mut intent: Intent,
        id: OpId,
        slice: Slice,
    ) -> Option<Pending> {
        let page = SliceLimit { rows: limits::ROWS_PAGE_MAX, bytes: limits::ROWS_PAGE_BYTES_MAX, is_reverse: false };
        let is_narrow = plan.table.has_one_row() || slice.is_row() || slice.is_void();
        let (limit, wanted) = (if is_narrow { SliceLimit::NONE } else { page }, slice.clone());
        let purpose = |then| Purpose::Highest { slice, limit, then };
        self.read(turn, plan, purpose, move |client, turn, plan, found| {
            intent.above = intent.above.max(found.partition.highest_timestamp());
            if planted(Mutant::KeyedWriteReadsNothing) {
                intent.above = None;
            }
            match wanted.after(&found.covers, false).filter(|_| !is_narrow) {
                Some(rest) => client.read_highest(turn, plan, intent, id, rest),
                None => client.announce_timestamp(turn, plan, intent, id),
            }
        })
    }

    fn announce_timestamp(self, turn: &mut Turn<'_, '_>, plan: Plan, intent: Intent, id: OpId) -> Option<Pending> {
        let own = match Stamp::next(turn, &plan, &intent) {
            Ok(stamp) => stamp,
            Err(CoordinatorError::ClockLease) => {
                return self.await_lease(turn, plan, intent, move |client, turn, plan, intent| {
                    client.announce_timestamp(turn, plan, intent, id)
                });
            }
            Err(error) => return self.refuse(turn, error),
        };
        let announcement = own.mutation(&plan, idempotency::announcement(own.key(), id));
        let source = Some(Source::Request(Box::new(intent.clone())));
        self.announce(turn, plan, &announcement, id, source, move |client, turn, plan, found| {
            if let Some(recorded) = idempotency::find(&found.partition, id) {
                return client.repeat(turn, plan, intent, recorded, found.recorded_by);
            }
            // A reader may have seen an earlier attempt whose record this search has missed, so the lowest timestamp is used.
            let earlier = idempotency::tries(&found.partition, id.announced()).filter(|key| *key < own.key()).min();
            if earlier.is_some_and(|key| date::is_outdated(turn, &plan, key)) {
                let replicas = found.plan.reports(turn.view);
                return client.refuse(turn, CoordinatorError::Timeout { need: plan.need, acked: 0, replicas });
            }
            let stamp = earlier.and_then(|key| Some(Stamp::of_earlier(key.ts(), key.dot()?, own.expires, 0)));
            let attempt = Attempt::new(turn, &plan, intent, stamp.unwrap_or(own), Terms::Final);
            client.replicate(turn, plan, attempt)
        })
    }

    /// Answers `DeltaKind::Announcement` with the attempts that are recorded.
    pub(super) fn announce_for_caller(
        self,
        turn: &mut Turn<'_, '_>,
        plan: Plan,
        announcement: &Mutation,
        id: OpId,
    ) -> Option<Pending> {
        self.announce(turn, plan, announcement, id, None, move |client, turn, _, found| {
            let tries = idempotency::tries(&found.partition, id).collect();
            Client { tries, ..client }.answer(turn, &found.plan, found.plan.need, None)
        })
    }

    /// Stores an announcement and then reads the operation's records, so at least one of two attempts learns of the other.
    fn announce(
        self,
        turn: &mut Turn<'_, '_>,
        plan: Plan,
        announcement: &Mutation,
        id: OpId,
        source: Option<Source>,
        then: impl FnOnce(Client, &mut Turn<'_, '_>, Plan, &Found) -> Option<Pending> + Send + 'static,
    ) -> Option<Pending> {
        // A caller tries again only if no node has its announcement.
        let (times, counts_each_time) = (self.times, source.is_none());
        let outgoing =
            Outgoing { mutation: announcement.encode(), terms: Terms::Unhinted, basis: None, counts_each_time };
        let ended = move |turn: &mut Turn<'_, '_>, plan: &Plan, end: End| match end {
            // The announcement fixes the place of a retry among other writes, so a later failure is unknown.
            End::Acked(_) => {
                Client { was_sent: !plan.table.has_entries(), ..self }.replan(turn, plan, |client, turn, plan| {
                    client.read(turn, plan, |then| Purpose::FindRecord { id, then }, then)
                })
            }
            End::Failed(error) => self.refuse(turn, error),
            End::Overtaken(horizon) => self.renew(turn, plan, horizon, source),
            End::Outranked(_) | End::MayBeTried => unreachable!("the terms allow no objection"),
        };
        Some(Replication::begin(turn, plan, times, outgoing, Box::new(ended)))
    }

    /// Sends an earlier attempt again under its id and timestamp, so later writes stay above it. `recorded_by` replicas have it.
    pub(super) fn repeat(
        self,
        turn: &mut Turn<'_, '_>,
        plan: Plan,
        intent: Intent,
        recorded: Recorded,
        recorded_by: u32,
    ) -> Option<Pending> {
        turn.effects.push(Effect::Repeated);
        let mutation = match recorded.write {
            RecordedWrite::Put { prev, exp } => {
                let stamp = Stamp::of_earlier(recorded.date, recorded.mid, exp, prev);
                let (change, context) = (intent.change.clone(), intent.context.as_ref());
                stamp.mutation(&plan, delta::of(&plan.table, change, context, intent.op_id, stamp, turn.view.wall))
            }
            RecordedWrite::Delete(bytes) => match Mutation::decode(&bytes) {
                // A fallback records the delete for a table of its own.
                Ok(delete) if delete.key == plan.key => Mutation { table: plan.table.id, token: plan.token, ..delete },
                // Only a faulty peer sends such a record.
                Ok(_) | Err(_) => return self.write(turn, plan, intent),
            },
        };
        let seal = turn.seal(&plan);
        let [is_fenced, is_sealed] =
            [seal.fenced, seal.sealed].map(|horizon| horizon.is_some_and(|it| mutation.delta.reaches_below(it)));
        let is_truncated = Some(recorded.date) <= plan.table.emptied_at();
        // Replicas refuse an attempt from below the fence, and the round spreads it instead.
        if is_truncated || is_sealed || (is_fenced && recorded_by >= plan.need) {
            let context = delta::own_context(&plan.table, &mutation.delta, mutation.mid);
            self.answer(turn, &plan, plan.need, Some(context))
        } else if is_fenced {
            self.refuse(turn, CoordinatorError::Timeout { need: plan.need, acked: recorded_by, replicas: Vec::new() })
        } else {
            let (renewal, intent) = (intent.renewal(), Some(Box::new(intent)));
            let mutation = Encoded::of(turn, &plan, &mutation, Terms::Final);
            let attempt =
                Attempt { mutation, terms: Terms::Final, basis: None, renewal, counts_each_time: false, intent };
            self.replicate(turn, plan, attempt)
        }
    }
}
