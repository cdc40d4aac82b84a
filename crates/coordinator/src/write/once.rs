//! Writes with an Idempotency-Key: before the coordinator makes a new mutation it searches for an earlier try, and then
//! sends that one's mutation again (`docs/mechanism/write.md`, "One write, however often it is sent").

use super::{
    Writing,
    client::Client,
    delta::{Intent, Redating},
    draft::{Dating, Draft},
    rows,
};
use crate::{
    error::CoordinatorError,
    events::Effect,
    limits,
    messages::Change,
    mint::Minted,
    plan::{Hint, Plan},
    read::{Found, Purpose, Reading, RowsOptions, RowsPage},
    turn::{Pending, Request, Turn},
};
use kula_lattice::{
    Mutation, OpId, Slice, SliceLimit,
    idempotency::{self, Recorded, RecordedWrite},
};
use kula_placement::ReadRepair;
use kula_schema::TableKind;
use kula_types::{Dot, Mono, NodeId, Timestamp};

/// A search that found no earlier try.
#[derive(Debug)]
pub(super) struct Searched {
    pub intent: Intent,
    /// Id of the mutation that was sent then.
    pub sent: Dot,
    /// Time at which the write that followed was sent.
    pub at: Mono,
}

/// An owner's demand for a later date.
#[derive(Clone, Copy)]
pub(super) struct Outranked {
    pub owner: NodeId,
    pub above: Timestamp,
}

/// The scope of a search.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Scope {
    /// The search asks as many nodes as the level needs.
    Level,
    /// The search at the level is repeated, because the first one took long.
    LevelAgain,
    /// All nodes within reach, because fewer have the record than the level asks for. Nodes that hang are not awaited
    /// for long.
    All,
}

/// The next step of a search for the record of an earlier try.
enum Step {
    Repeat,
    AskAll,
    /// Repeat unless the key has a value that is dated ahead: then too few owners can tell which of the two came first.
    RepeatUnlessAhead,
    WriteAnew,
    /// The date is too low, and a later one could undo a write that followed a read or a retry of this one.
    AnswerUnknown,
}

/// In a last-writer-wins table the date of a write is settled once enough owners took it. Before that, an owner may have
/// refused it because of something older that is dated later. `plan` is that of the write.
fn judge(recorded: &Recorded, found: &Found, plan: &Plan, intent: &Intent, scope: Scope) -> Step {
    if plan.table.kind == TableKind::Causal {
        return Step::Repeat;
    }
    let Redating { sent, refused_by, .. } = &intent.redating;
    let is_own = sent.contains(&recorded.mid) && recorded.tries.iter().all(|tried| sent.contains(tried));
    if found.recorded_by >= plan.need {
        let is_disputed = is_own && refused_by.is_some_and(|refuser| depends_on(found, refuser));
        return match scope {
            Scope::Level | Scope::LevelAgain if is_disputed => Step::AskAll,
            Scope::All if is_disputed => Step::AnswerUnknown,
            Scope::Level | Scope::LevelAgain | Scope::All => Step::Repeat,
        };
    }
    // An owner asked this coordinator for a later date, and the record is that of its own earlier mutations.
    if is_own {
        return Step::WriteAnew;
    }
    match scope {
        Scope::Level | Scope::LevelAgain => Step::AskAll,
        Scope::All if found.plan.served() == plan.rf => Step::WriteAnew,
        // An owner that did not answer may have the record too, and the write may have been replaced since.
        Scope::All => Step::RepeatUnlessAhead,
    }
}

/// Whether the record is at enough owners only if `refuser` counts. That owner got it by a repair or a retry, which
/// cannot be refused, so its record is no consent to the date.
fn depends_on(found: &Found, refuser: NodeId) -> bool {
    let mut others = found.recorders.clone();
    others.retain(|owner| found.plan.owners[*owner].node != refuser);
    others.len() < found.recorders.len() && found.plan.held_by(&others) < found.plan.need
}

impl Client {
    /// Writes, unless an earlier try of the same request is found.
    pub(super) fn write_once(self, turn: &mut Turn<'_, '_>, plan: Plan, intent: Intent) -> Option<Pending> {
        match intent.op_id {
            Some(id) => self.search(turn, plan, intent, id, Scope::Level),
            None => Writing::start(turn, self, plan, intent),
        }
    }

    /// Answers an announcement that enough owners have, with the tries that a read of the operation's record finds. The
    /// remaining owners need no hint: a record matters only to quorums.
    pub(super) fn find_tries(self, turn: &mut Turn<'_, '_>, announced: &Plan, id: OpId) -> Option<Pending> {
        let plan = match announced.again(turn.view) {
            Ok(plan) => plan,
            Err(error) => return self.refuse(turn, error),
        };
        let times = self.times;
        let then = move |turn: &mut Turn<'_, '_>, read: Result<Found, CoordinatorError>| match read {
            Ok(Found { plan, partition, .. }) => Client { tries: idempotency::tries(&partition, id).collect(), ..self }
                .answer(turn, &plan, plan.need, None),
            Err(error) => self.refuse(turn, error),
        };
        Reading::ask(turn, plan, times, Purpose::FindRecord { id, all_until: None, then: Box::new(then) })
    }

    fn search(self, turn: &mut Turn<'_, '_>, plan: Plan, intent: Intent, id: OpId, scope: Scope) -> Option<Pending> {
        // A driver's time is raised no further than needed: its next write may be at a level where nothing is raised.
        let keeps_time = idempotency::is_of_request(id) && intent.redating.times <= limits::RAISED_LEAST_MAX;
        let proposed = intent.proposed.filter(|_| keeps_time).or_else(|| turn.hlc.stamp(turn.view.wall).ok());
        let intent = Intent { proposed, ..intent };
        let (times, began) = (self.times, turn.view.now);
        let timeout = limits::SEARCH_ALL_MAX.min(times.deadline.since(began) / 4);
        let all_until = (scope == Scope::All).then(|| began.after(timeout));
        let then = move |turn: &mut Turn<'_, '_>, read: Result<Found, CoordinatorError>| {
            let found = read.and_then(|found| Ok((found.plan.again(turn.view)?, found)));
            let (plan, found) = match found {
                Ok(found) => found,
                Err(error) => return self.refuse(turn, error),
            };
            let Some(recorded) = idempotency::find(&found.partition, id) else {
                let is_old = turn.view.now.since(began) > limits::SEARCH_SLOW;
                return match scope {
                    Scope::Level | Scope::All if is_old => self.search(turn, plan, intent, id, Scope::LevelAgain),
                    Scope::Level | Scope::LevelAgain | Scope::All => Writing::start(turn, self, plan, intent),
                };
            };
            match judge(&recorded, &found, &plan, &intent, scope) {
                Step::Repeat => Writing::repeat(turn, self, plan, (intent, recorded), found.recorded_by),
                Step::AskAll => self.search(turn, plan, intent, id, Scope::All),
                Step::RepeatUnlessAhead => self.repeat_unless_ahead(turn, plan, (intent, recorded), found.recorded_by),
                Step::AnswerUnknown => {
                    let (need, replicas) = (plan.need, found.plan.reports(turn.view));
                    self.refuse(turn, CoordinatorError::Timeout { need, acked: need - 1, replicas })
                }
                Step::WriteAnew => {
                    let above = Some(recorded.date).max(intent.redating.above);
                    let intent = Intent { redating: Redating { above, ..intent.redating }, ..intent };
                    Writing::start(turn, self, plan, intent)
                }
            }
        };
        Reading::ask(turn, plan, times, Purpose::FindRecord { id, all_until, then: Box::new(then) })
    }

    /// Repeats an earlier try that fewer owners have recorded than the level asks for, while an owner is out of reach. A
    /// newer value has replaced it, unless that value is dated ahead of the cluster's time: it may have been there before
    /// the try, which then must come above it. The owner out of reach knows, so the client has to ask again later.
    fn repeat_unless_ahead(
        self,
        turn: &mut Turn<'_, '_>,
        plan: Plan,
        (intent, recorded): (Intent, Recorded),
        recorded_by: u32,
    ) -> Option<Pending> {
        let times = self.times;
        let page = page_of_changes(&plan, &intent, turn.view.wall);
        let wanted = page.as_ref().map_or(Slice::all(), |page| page.slice.clone());
        let then = move |turn: &mut Turn<'_, '_>, read: Result<Found, CoordinatorError>| {
            let read = read.and_then(|found| Ok((found.plan.again(turn.view)?, found)));
            let (plan, found) = match read {
                Ok(read) => read,
                Err(error) => return self.refuse(turn, error),
            };
            let is_ahead = found.partition.highest_timestamp() > Some(recorded.date.max(turn.view.wall));
            // The rows that were not read may be dated ahead.
            if is_ahead || found.covers != wanted {
                let (need, replicas) = (plan.need, found.plan.reports(turn.view));
                return self.refuse(turn, CoordinatorError::Timeout { need, acked: recorded_by, replicas });
            }
            Writing::repeat(turn, self, plan, (intent, recorded), recorded_by)
        };
        let then = Box::new(then);
        let purpose = match page {
            Some(page) => Purpose::Rows { page, then },
            None => Purpose::Context(then),
        };
        Reading::ask(turn, plan, times, purpose)
    }
}

/// The first page of the rows that a write changes. None if the table's partitions have one row, and are read whole.
fn page_of_changes(plan: &Plan, intent: &Intent, visible_at: Timestamp) -> Option<RowsPage> {
    let Change::Rows(changes) = &intent.change else { return None };
    if plan.table.clustering.is_empty() {
        return None;
    }
    let slice = rows::touched(changes);
    let some = SliceLimit { rows: limits::ROWS_PAGE_MAX, bytes: limits::ROWS_PAGE_BYTES_MAX, is_reverse: false };
    let limit = if slice.is_row() || slice.is_void() { SliceLimit::NONE } else { some };
    let options = RowsOptions { visible_at, read_repair: ReadRepair::Off, is_of_scan: false };
    Some(RowsPage { options, slice, limit, held_bytes: 0 })
}

impl Writing {
    /// Whether the write is known by its driver's time. Nothing is searched for before such a write is first sent.
    pub(super) fn is_of_driver(&self) -> bool {
        self.searched.as_ref().and_then(|searched| searched.intent.op_id).is_some_and(idempotency::is_of_request)
    }

    /// Sends the write of an earlier try again, under the id and date that it has. It is no new sibling, and no owner may
    /// ask for a later date: what replaced it since stays above it. In a bucket it replaces the sibling that this node sent
    /// itself before it knew of the earlier try.
    fn repeat(
        turn: &mut Turn<'_, '_>,
        client: Client,
        plan: Plan,
        (mut intent, recorded): (Intent, Recorded),
        recorded_by: u32,
    ) -> Option<Pending> {
        turn.effects.push(Effect::Repeated);
        let Recorded { date: stamp, mid, tries: _, write } = recorded;
        if plan.table.kind == TableKind::Causal {
            let sent = intent.redating.sent.iter().filter(|sent| **sent != mid);
            // The id before each at this key is not known any more, so the highest possible one is used.
            let replaced: Vec<(Dot, u64)> = sent.map(|sent| (*sent, sent.seq() - 1)).collect();
            if !replaced.is_empty() {
                intent.context.get_or_insert_default().dots.extend(replaced);
            }
        }
        let dating = Dating::Repeated { recorded_by };
        match write {
            RecordedWrite::Delete(mutation) => {
                // A fallback recorded it for its own table of guests. Any mutation other than a delete of this key came
                // from a faulty peer.
                let decoded = Mutation::decode(&mutation).ok().filter(|delete| delete.key == plan.key);
                let Some(delete) = decoded else { return Writing::start(turn, client, plan, intent) };
                let delete = Mutation { table: plan.table.id, token: plan.token, ..delete };
                Writing::send_mutation(turn, client, plan, &delete, dating, None).map(|writing| writing as Pending)
            }
            RecordedWrite::Put { prev, exp: expires } => {
                // The id before it in the ring partition is not known any more, so the highest possible one is used.
                let minted = Minted { mid, previous: mid.seq() - 1, key_previous: prev };
                let draft = Draft { intent, stamp, expires, minted, dating, basis: None };
                Writing::send_new(turn, client, plan, draft).map(|writing| writing as Pending)
            }
        }
    }

    /// Whether another try may be stored by now, so that this write must look for it before it sends anything new. An
    /// answer of hand-off that is on its way could be taken for that of a new mutation.
    pub(super) fn may_search_again(&self) -> bool {
        self.searched.is_some() && !self.is_answered() && self.plan.owners.iter().all(|owner| owner.hint != Hint::Asked)
    }

    /// Searches again and then writes anew, with a later date if an owner asked for one. The answers to what was sent so
    /// far no longer count.
    pub(super) fn search_again(
        mut self: Box<Self>,
        turn: &mut Turn<'_, '_>,
        outranked: Option<Outranked>,
    ) -> Option<Pending> {
        let (searched, client) = (self.searched.take()?, self.take_client()?);
        let client = Client { was_sent: client.was_sent || self.plan.may_be_stored(), ..client };
        let Redating { above: before, times, mut sent, refused_by } = searched.intent.redating;
        let (refuser, above) = outranked.map(|Outranked { owner, above }| (owner, above)).unzip();
        let refused_by = refuser.filter(|_| sent.is_empty() || refuser == refused_by);
        sent.push(searched.sent);
        let times = times + u32::from(above.is_some());
        let redating = Redating { above: above.max(before), times, sent, refused_by };
        if above.is_some() {
            turn.effects.push(Effect::Redated);
        }
        let intent = Intent { redating, ..searched.intent };
        match self.plan.again(turn.view) {
            Ok(plan) => client.write_once(turn, plan, intent),
            Err(error) => client.refuse(turn, error),
        }
    }
}
