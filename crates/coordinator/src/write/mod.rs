//! A write's life: check, plan, mint once, send to every owner that can be reached, count, answer.
//!
//! The mutation is minted before the first send and encoded once. Retries and hints send the same bytes, so duplicates
//! are harmless. A failed write is reported as not applied only if no owner can have it. After the answer the
//! coordinator keeps the write until each owner has acknowledged it or has a hint. A hint never counts as an
//! acknowledgement.

mod client;
mod date;
mod delta;
mod draft;
mod fenced;
mod once;
mod rows;
mod verdict;

pub use date::above_truncates;
pub use rows::check_rows;

use crate::{
    error::{Applied, CoordinatorError},
    events::{Effect, HintAnswer, Operation, ReplicaAnswer, Tag, Times},
    limits,
    messages::{Change, ClientDate, DeltaKind, Write},
    plan::{Hint, Owner, Plan},
    read::{Found, Purpose, Reading},
    report::ReplicaOutcome,
    siblings::{context_of_all, context_to_show, has_siblings, sibling_count},
    turn::{Pending, Request, Turn},
};
use bytes::Bytes;
use client::Client;
use delta::{Intent, Redating};
use draft::{Dating, Draft};
use fenced::BelowFence;
use kula_fault::{Mutant, planted};
use kula_lattice::{Basis, Context, Mutation};
use kula_replica::{Op, Origin, Outcome, ReplicaError};
use kula_schema::TableKind;
use kula_types::{Key, LwwCollapse, Mono, NodeId, Timestamp, limits::MUTATION_BYTES_MAX};
use once::{Outranked, Searched};
use std::mem;
use verdict::Verdict;

/// The state of a write whose mutation was sent (`docs/mechanism/write.md`, States).
#[derive(Debug)]
enum State {
    /// Enough nodes may still acknowledge the write.
    Waiting(Client),
    /// Too few nodes can still acknowledge the write. Until `until` the coordinator waits for more refusals: if all
    /// nodes refuse, the client learns for certain that nothing was applied.
    Doomed { client: Client, until: Mono },
    /// The client has its answer. The remaining owners still get the write or a hint. `is_overdue` is set at the
    /// deadline; from then on only hints are awaited.
    Straggling { is_overdue: bool },
}

/// A write whose mutation was sent.
#[derive(Debug)]
pub(crate) struct Writing {
    state: State,
    times: Times,
    plan: Plan,
    mutation: Bytes,
    dating: Dating,
    /// For a new write with an Idempotency-Key: what it takes to search for an earlier try again.
    searched: Option<Searched>,
    /// The context of this write and of what it replaced, for its answer.
    own: Option<Context>,
    /// Version that the client had read, if the write may destroy versions that the client has not seen.
    basis: Option<Basis>,
    /// Whether some node has acknowledged the write. Hints are made only then: a hint is applied even where the owner
    /// refused the write, and a write that all owners refused must not happen.
    accepted: bool,
    /// Time of the next retry, of owners that have to catch up and of hints that hand-off was too busy for.
    retry_at: Option<Mono>,
    tries: u32,
}

impl Writing {
    pub fn begin(turn: &mut Turn<'_, '_>, write: Write, times: Times) -> Option<Pending> {
        let Write { table, key, change, context, timestamp, ttl, op_id, consistency, deadline: _, reply } = write;
        let client =
            Client { operation: Operation::of(&change), times, given_up: 0, was_sent: false, tries: Vec::new(), reply };
        let planned = Plan::new(turn.view, table, key, consistency).and_then(|plan| {
            if plan.table.kind == TableKind::Causal && timestamp.is_some() {
                return Err(CoordinatorError::TimestampNotAllowed);
            }
            if let Some(ClientDate::Fixed(given) | ClientDate::OfRequest(given)) = timestamp {
                given.check_unit()?;
                date::check_date(given, turn.view.wall)?;
            }
            if let Change::Rows(changes) = &change {
                rows::check(changes, turn.view.wall)?;
            }
            Ok(plan)
        });
        let plan = match planned {
            Ok(plan) => plan,
            Err(error) => return client.refuse(turn, error),
        };
        let too_old = date::too_old(plan.table.truncated, turn.seal(&plan));
        let (given, requested) = match timestamp {
            Some(ClientDate::OfRequest(given)) if plan.meets_itself() => (None, Some(given)),
            // With its driver's time the write would be lost for certain, so the cluster dates it.
            Some(ClientDate::OfRequest(given)) if too_old >= Some(given) => (None, None),
            // Owners that a retry asks may all lack the first try, so no date could be raised for certain.
            Some(ClientDate::Fixed(given) | ClientDate::OfRequest(given)) => (Some(given), None),
            None => (None, None),
        };
        let mut given = given.or_else(|| change.own_date());
        if planted(Mutant::DriverDateKept) {
            given = given.or(requested);
        }
        // A client's date decides each time alike, and a delete with a context covers the same siblings each time.
        let is_repeatable = given.is_some() || (change == Change::DeleteSiblings && context.is_some());
        let mut op_id = op_id.filter(|_| !is_repeatable);
        if let (Some(requested), Change::Rows(changes), None, None) = (requested, &change, op_id, given) {
            op_id = Some(rows::op_id(plan.table.id, changes, requested, ttl));
        }
        if planted(Mutant::DriverRetryRaised) && requested.is_some() {
            op_id = None;
        }
        if planted(Mutant::RetryIsNew) {
            op_id = None;
        }
        let is_announcement =
            matches!(&change, Change::Delta(delta) if matches!(delta.kind, DeltaKind::Announcement(_)));
        if (op_id.is_some() || is_announcement) && !plan.meets_itself() {
            let (need, rf) = (plan.need, plan.rf);
            return client.refuse(turn, CoordinatorError::IdempotencyKeyNotKept { need, rf });
        }
        let is_unread_delete = change == Change::DeleteSiblings && context.is_none();
        let redating = Redating { above: too_old.filter(|_| given.is_none()), ..Redating::default() };
        let intent = Intent { change, context, timestamp: given, ttl, op_id, proposed: requested, redating };
        if is_unread_delete {
            let then = Box::new(move |turn: &mut Turn<'_, '_>, read| client.delete(turn, read, intent));
            return Reading::ask(turn, plan, times, Purpose::Context(then));
        }
        // The date of a request is that of its first try too: a retry is harmless unless something later is there, and
        // only then an earlier try is searched for. A truncate is something later.
        if requested > too_old {
            Writing::start(turn, client, plan, intent)
        } else {
            client.write_once(turn, plan, intent)
        }
    }

    /// Makes a new mutation and sends it.
    fn start(turn: &mut Turn<'_, '_>, client: Client, plan: Plan, intent: Intent) -> Option<Pending> {
        let dated = match (intent.timestamp, intent.proposed) {
            (Some(given), _) => date::check_date(given, turn.view.wall),
            // A retry that the search missed, and what replaced it, are newer than the beginning of the search. They must
            // have the later dates.
            (None, Some(proposed)) => Ok(proposed),
            (None, _) => turn.hlc.stamp(turn.view.wall).map_err(|_| CoordinatorError::ClockLease),
        };
        // A write to an LWW table with a context gets a later date than what the context shows, whatever the clocks say.
        let seen =
            intent.context.as_ref().and_then(|context| context.lww).filter(|_| plan.table.kind == TableKind::Lww);
        let seal = turn.seal(&plan);
        let opened = seal.opened.map(|opened| opened.date).filter(|_| intent.timestamp.is_none());
        let above = intent.redating.above.max(seen.map(Key::ts)).max(opened);
        let stamp = match dated {
            Ok(stamp) => above.map_or(stamp, |above| stamp.max(above.next())),
            Err(error) => return client.refuse(turn, error),
        };
        let partition = turn.view.ring.partition(plan.token);
        let minted = turn.minter.mint(plan.table.id, plan.token, partition, turn.view.ring.partitions);
        // A lifetime counts from the cluster's time.
        let expires = intent.ttl.map(|ttl| turn.view.wall.saturating_add(ttl));
        let is_causal = plan.table.kind == TableKind::Causal;
        // A seal judges all other parts by their dates.
        let minted = if is_causal { minted.in_epoch(seal.epoch()) } else { minted };
        let dating = match (&intent.change, plan.table.kind) {
            (Change::Delta(delta), _) => Dating::OfDelta(delta.kind),
            // Owners may have an earlier mutation of this very write, and would take that for another try.
            (_, TableKind::Causal) if intent.op_id.is_some() && intent.redating.sent.is_empty() => Dating::NewSibling,
            (_, TableKind::Lww) if intent.timestamp.is_none() => {
                Dating::Clock { date: stamp, redated: intent.redating.times }
            }
            _ => Dating::Fixed,
        };
        let basis = if is_causal { None } else { delta::basis_of(&plan.table, &intent) };
        let searched = intent.op_id.map(|_| Searched { intent: intent.clone(), sent: minted.mid, at: turn.view.now });
        let mut writing =
            Writing::send_new(turn, client, plan, Draft { intent, stamp, expires, minted, dating, basis })?;
        writing.searched = searched;
        Some(writing)
    }

    /// Sends a new write to its owners. Returns None if the client was refused.
    fn send_new(turn: &mut Turn<'_, '_>, client: Client, plan: Plan, draft: Draft) -> Option<Box<Writing>> {
        let Draft { intent, stamp, expires, minted, dating, basis } = draft;
        let delta = delta::of(&plan.table, intent, stamp, expires, turn.view.wall, minted);
        let (table, token, key) = (plan.table.id, plan.token, plan.key.clone());
        let mutation = Mutation { table, token, key, mid: minted.mid, previous: minted.previous, delta };
        Writing::send_mutation(turn, client, plan, &mutation, dating, basis)
    }

    fn send_mutation(
        turn: &mut Turn<'_, '_>,
        client: Client,
        mut plan: Plan,
        mutation: &Mutation,
        dating: Dating,
        basis: Option<Basis>,
    ) -> Option<Box<Writing>> {
        let encoded = mutation.encode();
        if encoded.len() > MUTATION_BYTES_MAX {
            let (bytes, max) = (encoded.len(), MUTATION_BYTES_MAX);
            client.refuse(turn, CoordinatorError::ChangeTooLarge { bytes, max });
            return None;
        }
        let (times, own) = (client.times, delta::own_context(&plan.table, &mutation.delta, mutation.mid));
        let fenced = turn.seal(&plan).fenced.filter(|_| !matches!(dating, Dating::OfDelta(DeltaKind::WithState(_))));
        if let Some(fenced) = fenced.filter(|fenced| mutation.delta.reaches_below(*fenced)) {
            client.end_below_fence(turn, &plan, BelowFence { mutation, dating, fenced }, own);
            return None;
        }
        plan.doubtful |= client.was_sent;
        let mut writing = Box::new(Writing {
            state: State::Waiting(client),
            times,
            plan,
            mutation: encoded,
            dating,
            searched: None,
            own: Some(own),
            basis,
            accepted: false,
            retry_at: None,
            tries: 0,
        });
        writing.send_unasked(turn);
        Some(writing)
    }

    fn send_unasked(&mut self, turn: &mut Turn<'_, '_>) {
        for owner in 0..self.plan.owners.len() {
            if matches!(self.plan.owners[owner].outcome, ReplicaOutcome::NotAsked) {
                self.send(turn, owner);
            }
        }
    }

    fn send(&mut self, turn: &mut Turn<'_, '_>, owner: usize) {
        if let Some(away) = self.plan.owners[owner].stands_for {
            let op = Op::KeepGuest { owner: away, mutation: self.mutation.clone() };
            return turn.send(&mut self.plan, owner, self.times.deadline, op);
        }
        // After the answer the date is final: a later one would win over writes that began since.
        self.send_to_owner(
            turn,
            owner,
            matches!(self.dating, Dating::NewSibling | Dating::Clock { .. }) && !self.is_answered(),
        );
    }

    /// `may_be_refused`: whether the owner may ask for a later date.
    fn send_to_owner(&mut self, turn: &mut Turn<'_, '_>, owner: usize, may_be_refused: bool) {
        let began = may_be_refused.then_some(self.times.submitted);
        let basis = self.basis.filter(|_| self.plan.counts_losses == Some(self.plan.owners[owner].node));
        let origin = match self.dating {
            Dating::OfDelta(DeltaKind::WithState(version)) => Origin::Repair(version),
            _ => Origin::Client { began, basis },
        };
        let op = Op::Apply { mutation: self.mutation.clone(), origin };
        turn.send(&mut self.plan, owner, self.times.deadline, op);
    }

    /// Sends the same change to all owners under a new id and a later date, because an owner held something dated
    /// `above` before this write began (ADR 0013). Acknowledgements of the old id no longer count.
    fn redate(&mut self, turn: &mut Turn<'_, '_>, old_date: Timestamp, above: Timestamp, redated: u32) {
        turn.effects.push(Effect::Redated);
        // The clock's lease limits only dates taken from the clock, so without a lease the stored date plus 1 µs is
        // used.
        let date = turn.hlc.stamp(turn.view.wall).map_or(above.next(), |stamp| stamp.max(above.next()));
        let partition = turn.view.ring.partition(self.plan.token);
        let minted = turn.minter.mint(self.plan.table.id, self.plan.token, partition, turn.view.ring.partitions);
        self.dating = Dating::Clock { date, redated };
        let mutation = delta::redated(&self.mutation, old_date, date, minted);
        self.own = Some(delta::own_context(&self.plan.table, &mutation.delta, minted.mid));
        self.mutation = mutation.encode();
        self.plan.doubtful = self.plan.may_be_stored();
        (self.accepted, self.retry_at) = (false, None);
        if let Some(client) = self.take_client() {
            self.state = State::Waiting(client);
        }
        self.plan.owners.iter_mut().for_each(Owner::start_over);
        self.send_unasked(turn);
    }

    /// Sends the same mutation again to owners that had to catch up, and hints that hand-off was too busy for.
    fn ask_again(&mut self, turn: &mut Turn<'_, '_>) {
        for owner in 0..self.plan.owners.len() {
            if self.plan.owners[owner].retry.is_some() && turn.view.now < self.times.deadline {
                self.send(turn, owner);
            }
            if self.plan.owners[owner].hint == Hint::Again {
                self.hint(turn, owner);
            }
        }
    }

    /// Takes the next step that the answers so far allow.
    fn proceed(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        if self.is_answered() {
            return self.settle(turn);
        }
        if self.plan.replace(turn.view, Owner::is_away) {
            self.send_unasked(turn);
        }
        let verdict = verdict::of(&self.plan);
        // Once a hint is on its way, this node cannot search for another try any more, which an owner may still know of.
        let is_open =
            matches!(verdict, Verdict::Waiting) && (matches!(self.dating, Dating::NewSibling) || self.is_of_driver());
        if matches!(verdict, Verdict::Waiting | Verdict::Acked(_)) && !is_open {
            self.hint_missed(turn);
        }
        match verdict {
            Verdict::Waiting if self.plan.asks_retry() && self.plan.ring_version < turn.view.ring.version => {
                self.plan_again(turn)
            }
            Verdict::Waiting => {
                self.wait_to_retry(turn);
                Some(self)
            }
            Verdict::Doomed => {
                self.doom(turn.view.now.after(limits::REFUSAL_LINGER));
                Some(self)
            }
            // The answer contains the number of hints, so it waits until they are durable or refused.
            Verdict::Acked(_) if self.waits_for_hints() => Some(self),
            Verdict::Acked(acked) => self.answer(turn, acked),
            Verdict::Failed(error) => self.fail(turn, error),
        }
    }

    /// Sets the time until which further refusals are awaited, unless one is set already.
    fn doom(&mut self, until: Mono) {
        self.retry_at = None;
        let until = if let State::Doomed { until, .. } = self.state { until } else { until };
        if let Some(client) = self.take_client() {
            self.state = State::Doomed { client, until };
        }
    }

    /// Takes the client out of the state, which becomes `Straggling`. None if the client has its answer already.
    fn take_client(&mut self) -> Option<Client> {
        match mem::replace(&mut self.state, State::Straggling { is_overdue: false }) {
            State::Waiting(client) | State::Doomed { client, .. } => Some(client),
            straggling @ State::Straggling { .. } => {
                self.state = straggling;
                None
            }
        }
    }

    fn wait_to_retry(&mut self, turn: &Turn<'_, '_>) {
        if self.plan.asks_retry() && self.retry_at.is_none() {
            self.retry_at = Some(turn.retry_at(self.tries, self.times.deadline));
        }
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
            Err(error) => return self.take_client().and_then(|client| client.refuse(turn, error)),
        };
        plan.doubtful = may_be_stored;
        for owner in &mut plan.owners {
            let is_same = |old: &&Owner| (old.node, old.stands_for) == (owner.node, owner.stands_for);
            let Some(old) = self.plan.owners.iter().find(is_same) else { continue };
            owner.keep_hint_of(old);
            if matches!(old.outcome, ReplicaOutcome::Applied) {
                (owner.outcome, owner.wait) = (ReplicaOutcome::Applied, old.wait);
            }
        }
        self.plan = plan;
        self.retry_at = None;
        self.send_unasked(turn);
        self.proceed(turn)
    }

    /// Hands over hints for owners out of reach, once some node has acknowledged the write.
    fn hint_missed(&mut self, turn: &mut Turn<'_, '_>) {
        if !self.accepted || !self.is_kept_by_hint(turn) {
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
    fn is_kept_by_hint(&self, turn: &Turn<'_, '_>) -> bool {
        self.plan.hinted_handoff && turn.view.schema.table(self.plan.table.id).is_some()
    }

    /// Whether a fallback delivers the write to this owner, or `owner` is itself a fallback.
    fn needs_no_hint(&self, owner: &Owner, overdue: bool) -> bool {
        owner.stands_for.is_some() || self.plan.has_guest(owner.node, overdue)
    }

    /// Hands over the hints that owners need. With `last`, also those that hand-off was too busy for: there is no later
    /// retry.
    fn hint_owed(&mut self, turn: &mut Turn<'_, '_>, overdue: bool, last: bool) {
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

    fn hint(&mut self, turn: &mut Turn<'_, '_>, owner: usize) {
        let owner = &mut self.plan.owners[owner];
        // Hints are delivered over links, and a node has no link to itself. Its own replica is asked again instead
        // (`retry_own`).
        if owner.node == turn.view.me {
            owner.hint = Hint::NotKept;
        } else {
            owner.hint = Hint::Asked;
            turn.hint(owner.node, self.plan.token, self.mutation.clone());
        }
    }

    fn waits_for_hints(&self) -> bool {
        let waits = |owner: &Owner| match owner.hint {
            Hint::Asked | Hint::Again => !matches!(owner.outcome, ReplicaOutcome::Applied),
            Hint::None | Hint::Kept | Hint::NotKept => false,
        };
        self.plan.owners.iter().any(waits)
    }

    fn answer(mut self: Box<Self>, turn: &mut Turn<'_, '_>, acked: u32) -> Option<Pending> {
        let context = self.own.take();
        if let Some(client) = self.take_client() {
            if let Dating::OfDelta(DeltaKind::Announcement(id)) = self.dating {
                return client.find_tries(turn, &self.plan, id);
            }
            client.answer(turn, &self.plan, acked, context);
        }
        self.settle(turn)
    }

    /// Completes an answered write. None once each owner has acknowledged it or has a hint, or no retry is left.
    fn settle(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        if !self.is_kept_by_hint(turn) {
            return None;
        }
        let (now, deadline) = (turn.view.now, self.times.deadline);
        let is_overdue = now >= deadline;
        self.state = State::Straggling { is_overdue };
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

    fn fail(mut self: Box<Self>, turn: &mut Turn<'_, '_>, error: CoordinatorError) -> Option<Pending> {
        let Some(client) = self.take_client() else { return self.settle(turn) };
        match error.with_reports(|| self.plan.reports(turn.view)) {
            // The client needs a context for its next attempt, so the coordinator reads one. In a table with
            // `lww_collapse` it makes that attempt itself.
            CoordinatorError::SiblingCap { siblings, bytes, applied, context: None }
                if !self.plan.table.has_entries() =>
            {
                let collapses = self.plan.table.settings().lww_collapse == LwwCollapse::On;
                let refusal = move |context| CoordinatorError::SiblingCap { siblings, bytes, context, applied };
                let put = mem::take(&mut self.mutation);
                match self.plan.again(turn.view) {
                    Ok(plan) => {
                        let then = move |turn: &mut Turn<'_, '_>, read: Result<Found, CoordinatorError>| match read {
                            Ok(found) if collapses => client.collapse(turn, found, &put, refusal),
                            read => client.refuse(turn, refusal(read.ok().as_ref().and_then(shown))),
                        };
                        Reading::ask(turn, plan, self.times, Purpose::Context(Box::new(then)))
                    }
                    Err(_) => client.refuse(turn, refusal(None)),
                }
            }
            error => {
                let completed = verdict::is_completed_after(&error);
                client.refuse(turn, error);
                // A write that some owner may have is completed on all others; any other is dropped.
                if completed { self.settle(turn) } else { None }
            }
        }
    }
}

impl Request for Writing {
    fn wake_at(&self) -> Mono {
        let deadline = self.times.deadline;
        let end = match self.state {
            State::Waiting(_) | State::Straggling { is_overdue: false } => deadline,
            State::Doomed { until, .. } => until.min(deadline),
            // Hints that hand-off was too busy for are retried after the deadline.
            State::Straggling { is_overdue: true } => deadline.after(limits::HINT_TIMEOUT),
        };
        self.retry_at.map_or(end, |at| at.min(end))
    }

    fn bytes(&self) -> usize {
        self.mutation.len()
    }

    fn is_answered(&self) -> bool {
        matches!(self.state, State::Straggling { .. })
    }

    fn waits_for(&self, node: NodeId) -> bool {
        self.plan.waits_for(node).is_some()
    }

    fn replied(mut self: Box<Self>, turn: &mut Turn<'_, '_>, tag: Tag, mut answer: ReplicaAnswer) -> Option<Pending> {
        if planted(Mutant::LostIsAck) && matches!(answer, ReplicaAnswer::Lost) {
            answer = ReplicaAnswer::Served(Outcome::Applied);
        }
        let outcome = match answer {
            ReplicaAnswer::Served(Outcome::Applied) => ReplicaOutcome::Applied,
            // No valid answer to a write, so nothing says that the write is stored.
            ReplicaAnswer::Served(Outcome::Data(_) | Outcome::Page(_) | Outcome::Digest { .. } | Outcome::Range(_))
            | ReplicaAnswer::Lost => ReplicaOutcome::Lost,
            ReplicaAnswer::Refused(error) => ReplicaOutcome::Refused(error),
        };
        if let (ReplicaOutcome::Refused(error), Some(owner)) = (&outcome, self.plan.owners.get(tag.owner)) {
            turn.other_ring(owner.node, error);
        }
        self.accepted |= matches!(outcome, ReplicaOutcome::Applied);
        let outranked = match &outcome {
            ReplicaOutcome::Refused(ReplicaError::Outranked { date }) => Some(*date),
            _ => None,
        };
        let is_other_try = matches!(outcome, ReplicaOutcome::Refused(ReplicaError::TriedBefore));
        if !self.plan.answered(turn.view, tag, outcome) {
            turn.effects.push(Effect::Late);
            return Some(self);
        }
        if is_other_try && self.may_search_again() {
            return self.search_again(turn, None);
        }
        match (outranked, self.dating) {
            // A write that failed is not forced on an owner: its client may send it again with a later date.
            (Some(_), _) if self.is_answered() => {
                if matches!(verdict::of(&self.plan), Verdict::Acked(_)) {
                    self.send(turn, tag.owner);
                }
            }
            // Only changes that the client dated itself are hidden, and those stay as they are.
            (Some(hides), Dating::Clock { date, .. }) if hides < date => self.send_to_owner(turn, tag.owner, false),
            (Some(hides), Dating::Clock { redated, .. })
                if redated < limits::REDATED_MAX && self.may_search_again() =>
            {
                let owner = self.plan.owners[tag.owner].node;
                return self.search_again(turn, Some(Outranked { owner, above: hides }));
            }
            // Enough owners took the date. A later one, without a search, could be that of a retry which undoes a write.
            (Some(_), _) if self.is_of_driver() && matches!(verdict::of(&self.plan), Verdict::Acked(_)) => {
                self.send_to_owner(turn, tag.owner, false);
            }
            (Some(hides), Dating::Clock { date, redated }) if redated < limits::REDATED_MAX => {
                self.redate(turn, date, hides, redated + 1);
            }
            (Some(_) | None, _) => {}
        }
        self.proceed(turn)
    }

    fn hinted(mut self: Box<Self>, turn: &mut Turn<'_, '_>, target: NodeId, answer: HintAnswer) -> Option<Pending> {
        if let Some(owner) = self.plan.owners.iter_mut().find(|owner| owner.node == target)
            && !owner.was_of_old_date()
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
        let is_over = match self.state {
            State::Waiting(_) => now >= self.times.deadline,
            State::Doomed { until, .. } => now >= until.min(self.times.deadline),
            State::Straggling { .. } => false,
        };
        if is_over {
            return match verdict::of(&self.plan) {
                // The answer waited only for hints.
                Verdict::Acked(acked) => self.answer(turn, acked),
                Verdict::Waiting | Verdict::Doomed | Verdict::Failed(_) => {
                    let error = verdict::failure(&self.plan);
                    self.fail(turn, error)
                }
            };
        }
        if self.retry_at.is_some_and(|at| at <= now) {
            self.retry_at = None;
            self.tries = self.tries.saturating_add(1);
            let is_old = |searched: &Searched| now.since(searched.at) > limits::SEARCH_VALID;
            if self.searched.as_ref().is_some_and(is_old) && self.may_search_again() {
                return self.search_again(turn, None);
            }
            if self.plan.ring_version < turn.view.ring.version && self.plan.asks_retry() {
                return self.plan_again(turn);
            }
            self.ask_again(turn);
        }
        self.proceed(turn)
    }
}

impl Client {
    /// Continues a delete without context, after the read: the delete covers everything that was read.
    fn delete(self, turn: &mut Turn<'_, '_>, read: Result<Found, CoordinatorError>, intent: Intent) -> Option<Pending> {
        let Found { plan, partition, visible_at, .. } = match read {
            Ok(found) => found,
            Err(error) => return self.refuse(turn, error),
        };
        let seen = context_of_all(&partition, &plan.table, visible_at);
        // Without an Idempotency-Key there is nothing to remember either.
        if intent.op_id.is_none() && !has_siblings(&partition, &plan.table, visible_at) {
            return self.answer_nothing(turn, &plan, seen);
        }
        match plan.again(turn.view) {
            Ok(plan) => self.write_once(turn, plan, Intent { context: Some(seen), ..intent }),
            Err(error) => self.refuse(turn, error),
        }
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
            Some(intent) => Writing::start(turn, self, plan, intent),
            None => self.refuse(turn, refusal(None)),
        }
    }

    /// Answers a delete that found nothing and need not be remembered. To write it would change nothing and leave a tombstone for ever.
    fn answer_nothing(self, turn: &mut Turn<'_, '_>, plan: &Plan, seen: Context) -> Option<Pending> {
        self.answer(turn, plan, plan.served(), Some(seen).filter(|seen| !seen.is_empty()))
    }
}

/// The context of what a client is shown; None if that is nothing.
fn shown(found: &Found) -> Option<Context> {
    let Found { plan, partition, visible_at, .. } = found;
    context_to_show(partition, &plan.table, *visible_at).filter(|context| !context.is_empty())
}
