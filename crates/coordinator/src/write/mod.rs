//! Chooses the timestamp and the id of a client's write, and has `replicate` spread it (`docs/mechanism/write.md`).
//!
//! A client's timestamp is stored as given. A timestamp of the cluster rises until no replica objects, or comes from the
//! protocol in `once.rs` if the write has an Idempotency-Key.

mod bucket;
mod client;
mod date;
mod delta;
mod encode;
mod lease;
mod once;
mod renew;
pub(crate) mod rows;
mod stamper;
pub(crate) mod ties;

pub use date::{above_seal, above_truncates, check_truncate};
pub use rows::{check_rows, check_sizes};
pub use stamper::{Stamper, Stamping};

use crate::{
    error::CoordinatorError,
    events::{Effect, Operation, Times},
    limits,
    messages::{Change, ClientDate, DeltaKind, KeyWrite},
    plan::Plan,
    replicate::{End, Outgoing, Replication, Terms},
    row_change::RowAction,
    turn::{Pending, Turn},
};
use bytes::Bytes;
use client::Client;
use date::Stamp;
use delta::Intent;
use kula_fault::{Mutant, planted};
use kula_lattice::{Basis, Context, Mutation, Partition};
use kula_schema::TableKind;
use kula_types::{Dot, Horizon, Timestamp, limits::MUTATION_BYTES_MAX};
use renew::{Renewal, Source};

pub(crate) fn begin(turn: &mut Turn<'_, '_>, write: KeyWrite, times: Times) -> Option<Pending> {
    let KeyWrite {
        table,
        key,
        change,
        context,
        timestamp,
        ttl,
        op_id,
        epoch,
        batch_timestamp,
        read_under,
        wants_reports,
        consistency,
        deadline: _,
        reply,
    } = write;
    let client = Client {
        operation: Operation::of(&change),
        times,
        given_up: 0,
        was_sent: false,
        tries: Vec::new(),
        wants_reports,
        reply,
    };
    let is_strict = matches!(&change, Change::Delta(delta) if matches!(delta.kind, DeltaKind::Strict(_)));
    let has_state =
        is_strict || matches!(&change, Change::Delta(delta) if matches!(delta.kind, DeltaKind::WithState(_)));
    // State that was read before a truncate would bring its rows back.
    if has_state && turn.view.schema.successor(&table).is_some() {
        return client.refuse(turn, CoordinatorError::Timeout { need: 1, acked: 0, replicas: Vec::new() });
    }
    let plan = if is_strict { Plan::strict } else { Plan::new };
    let checked = plan(turn.view, table, key, consistency).and_then(|plan| {
        let is_replay = matches!(timestamp, Some(ClientDate::OfReplay(_)));
        let timestamp = date::of_client(turn.view, &plan.table, timestamp, &change)?;
        if let Change::Rows(changes) = &change {
            rows::check(changes)?;
        }
        // A client's timestamp decides each time alike, and a delete with a context covers the same siblings each time.
        let is_repeatable = timestamp.is_some() || (change == Change::DeleteSiblings && context.is_some());
        let mut op_id = op_id.filter(|_| !is_repeatable);
        if planted(Mutant::RetryIsNew) {
            op_id = None;
        }
        let intent = Intent {
            timestamp,
            is_replay,
            epoch,
            batch_timestamp,
            read_under,
            ..Intent::new(change, context, ttl, op_id)
        };
        if op_id.or(intent.announces()).is_some() && !plan.meets_itself() {
            return Err(CoordinatorError::IdempotencyKeyNotKept { need: plan.need, rf: plan.rf });
        }
        Ok((plan, intent))
    });
    match checked {
        Ok((plan, intent)) => client.carry_out(turn, plan, intent),
        Err(error) => client.refuse(turn, error),
    }
}

/// The bytes of a mutation, and all else that its coordinator needs of it.
struct Encoded {
    bytes: Bytes,
    mid: Dot,
    /// The fence, if the mutation reaches below it.
    fenced: Option<Horizon>,
    /// The context for the answer.
    context: Context,
}

impl Encoded {
    fn of(turn: &Turn<'_, '_>, plan: &Plan, mutation: &Mutation, terms: Terms) -> Encoded {
        let fenced = terms.fence(turn.seal(plan)).filter(|fenced| mutation.delta.reaches_below(*fenced));
        let context = delta::own_context(&plan.table, &mutation.delta, mutation.mid);
        Encoded { bytes: mutation.encode(), mid: mutation.mid, fenced, context }
    }

    /// As `of`, for changes of rows that need no delta. The answer for a simple table takes its context from one.
    fn of_rows(turn: &Turn<'_, '_>, plan: &Plan, intent: &Intent, stamp: Stamp, terms: Terms) -> Option<Encoded> {
        let Change::Rows(changes) = &intent.change else { return None };
        if intent.op_id.is_some() || plan.table.is_simple() {
            return None;
        }
        let mid = stamp.minted.mid;
        let defaults = stamp.defaults(&plan.table, turn.view.wall);
        let bytes = encode::mutation(&stamp.mutation(plan, Partition::default()), changes, &defaults)?;
        let is_reached =
            |fenced: &Horizon| changes.iter().any(|change| defaults.keys_of(change).delete.is_below(*fenced));
        Some(Encoded {
            bytes,
            mid,
            fenced: terms.fence(turn.seal(plan)).filter(is_reached),
            context: Context::default(),
        })
    }
}

/// A mutation that is ready for its replicas.
struct Attempt {
    mutation: Encoded,
    terms: Terms,
    basis: Option<Basis>,
    renewal: Renewal,
    /// Whether a second mutation of this change would count twice (see `Outgoing`).
    counts_each_time: bool,
    /// The request, if the next attempt is made from it: after an objection, or for `Renewal::Anew`.
    intent: Option<Box<Intent>>,
}

impl Attempt {
    fn new(turn: &Turn<'_, '_>, plan: &Plan, intent: Intent, stamp: Stamp, terms: Terms) -> Attempt {
        let basis = delta::basis_of(&plan.table, &intent);
        let (renewal, counts_each_time) = (intent.renewal(), intent.counts_each_time());
        let by_delta = |change| {
            let delta = delta::of(&plan.table, change, intent.context.as_ref(), intent.op_id, stamp, turn.view.wall);
            Encoded::of(turn, plan, &stamp.mutation(plan, delta), terms)
        };
        let is_kept = terms.allow_objection() || renewal == Renewal::Anew;
        let (mutation, kept) = match Encoded::of_rows(turn, plan, &intent, stamp, terms) {
            Some(mutation) => (mutation, is_kept.then(|| Box::new(intent))),
            None if is_kept => (by_delta(intent.change.clone()), Some(Box::new(intent))),
            None => (by_delta(intent.change), None),
        };
        Attempt { mutation, terms, basis, renewal, counts_each_time, intent: kept }
    }
}

impl Client {
    /// Takes the first step of a request that has passed its checks.
    #[inline]
    fn carry_out(self, turn: &mut Turn<'_, '_>, plan: Plan, intent: Intent) -> Option<Pending> {
        match intent.op_id {
            _ if plan.table.kind == TableKind::Causal => self.write_to_bucket(turn, plan, intent),
            Some(id) => self.write_once(turn, plan, intent, id),
            None => self.write(turn, plan, intent),
        }
    }

    /// Makes a new mutation and replicates it.
    fn write(self, turn: &mut Turn<'_, '_>, plan: Plan, intent: Intent) -> Option<Pending> {
        let stamp = match Stamp::next(turn, &plan, &intent) {
            Ok(stamp) => stamp,
            Err(CoordinatorError::ClockLease) => return self.await_lease(turn, plan, intent, Client::write),
            Err(error) => return self.refuse(turn, error),
        };
        let terms = match &intent.change {
            Change::Delta(delta) => match delta.kind {
                DeltaKind::New => Terms::Final,
                DeltaKind::WithState(version) | DeltaKind::Strict(version) => {
                    Terms::State(version).read_under(intent.read_under.unwrap_or(plan.ring_version), turn, &plan)
                }
                DeltaKind::Announcement(id) => {
                    let announcement = stamp.mutation(&plan, delta.partition.clone());
                    return self.announce_for_caller(turn, plan, &announcement, id);
                }
            },
            Change::Rows(_) if intent.is_replay && intent.epoch.is_some() => Terms::ABOVE_FENCE,
            Change::Rows(_) if intent.is_replay => Terms::State(turn.seal(&plan).version()),
            Change::Rows(_) if intent.timestamp.is_none() => Terms::UnlessOutranked(stamp.timestamp),
            // Replicas would take an earlier mutation of this very attempt for another attempt.
            _ if intent.op_id.is_some() && intent.sent.is_empty() => Terms::UnlessTried(turn.view.now),
            Change::Rows(_) | Change::PutSibling { .. } | Change::DeleteSiblings => Terms::Final,
        };
        let attempt = Attempt::new(turn, &plan, intent, stamp, terms);
        self.replicate(turn, plan, attempt)
    }

    fn replicate(self, turn: &mut Turn<'_, '_>, mut plan: Plan, attempt: Attempt) -> Option<Pending> {
        let Attempt { mutation, terms, basis, renewal, counts_each_time, intent } = attempt;
        let (Encoded { bytes: encoded, mid, fenced, context }, times) = (mutation, self.times);
        if encoded.len() > MUTATION_BYTES_MAX {
            return self
                .refuse(turn, CoordinatorError::ChangeTooLarge { bytes: encoded.len(), max: MUTATION_BYTES_MAX });
        }
        if let Some(fenced) = fenced {
            return self.refuse(turn, CoordinatorError::BelowSeal { date: fenced.date });
        }
        let outgoing = Outgoing { mutation: encoded.clone(), terms, basis, counts_each_time };
        plan.doubtful |= self.was_sent;
        let ended = move |turn: &mut Turn<'_, '_>, plan: &Plan, end: End| match (end, intent) {
            (End::Acked(acked), _) => self.answer(turn, plan, acked, Some(context)),
            (End::Failed(error), _) => self.fail(turn, plan, error, encoded),
            (End::Outranked(held), Some(intent)) => self.after_sending(plan).raise(turn, plan, *intent, held),
            (End::MayBeTried, Some(intent)) => self.after_sending(plan).search_again(turn, plan, *intent, mid),
            (End::Overtaken(horizon), intent) => {
                let source = match renewal {
                    Renewal::ByCaller => None,
                    Renewal::NewId => Some(Source::Mutation { encoded, basis }),
                    Renewal::Anew => intent.map(|mut intent| {
                        intent.sent.extend(plan.may_be_stored().then_some(mid));
                        Source::Request(intent)
                    }),
                };
                self.renew(turn, plan, horizon, source)
            }
            (End::Outranked(_) | End::MayBeTried, None) => unreachable!("the terms allow no objection"),
        };
        Some(Replication::begin(turn, plan, times, outgoing, Box::new(ended)))
    }

    /// Writes the same change under a new id, above the timestamp that a replica held before the write began.
    fn raise(self, turn: &mut Turn<'_, '_>, plan: &Plan, intent: Intent, held: Timestamp) -> Option<Pending> {
        if intent.raised >= limits::REDATED_MAX {
            let replicas = plan.reports(turn.view);
            return self.refuse(turn, CoordinatorError::Timeout { need: plan.need, acked: 0, replicas });
        }
        turn.effects.push(Effect::Redated);
        let mut intent = Intent { above: Some(held), raised: intent.raised + 1, ..intent };
        if planted(Mutant::RangeKeepsOldDate)
            && let Change::Rows(changes) = &mut intent.change
        {
            let ranges = changes.iter_mut().filter(|change| matches!(change.action, RowAction::DeleteRange { .. }));
            ranges.for_each(|change| change.timestamp = Some(turn.view.wall));
        }
        self.replan(turn, plan, |client, turn, plan| client.write(turn, plan, intent))
    }
}
