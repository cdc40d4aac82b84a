//! A read's life: one owner sends data, the others of the R asked send digests. If those differ, all send data; the
//! join is the answer, and owners that lack a part of it are repaired.
//!
//! No versions are compared: the join is the answer, and the same join repairs the replicas. With blocking repair a
//! read answers only when R owners hold what it shows, so quorum reads are monotonic (P3). If an owner is slow, another
//! is asked as well (a hedge), and any R answers are enough.

mod by_key;
mod failure;
mod fallbacks;
mod hedge;
mod line;
mod narrowed;
mod parts;
mod purpose;
mod repair;
mod sealed;
mod snapshot;
mod witness;

use crate::{
    error::CoordinatorError,
    events::{Effect, HintAnswer, ReplicaAnswer, Tag, Times},
    messages::ReadAnswer,
    nearest::Distance,
    plan::{ByOwner, Owner, Plan},
    report::ReplicaOutcome,
    siblings::{ShownSiblings, context_of_register, covers, shown_siblings},
    speed::Order,
    turn::{Pending, Request, Turn},
};
pub(crate) use by_key::begin;
use kula_actor::Reply;
use kula_fault::{Mutant, Site, buggify, planted};
use kula_lattice::{Digest, Join, Partition, Slice, SliceLimit, idempotency};
use kula_placement::ReadRepair;
use kula_replica::{Origin, ReplicaError, ReplicaOp, ReplicaRead, Response, Wanted};
use kula_resources::large_read;
use kula_schema::TableKind;
use kula_types::{Dot, Mono, NodeId, Seal, Timestamp};
pub(crate) use line::Line;
pub(crate) use purpose::{Continuation, EntryRead, Found, Narrowing, Purpose, RowsOptions, RowsPage, Source};
use std::time::Duration;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Stage {
    /// One owner was asked for data, the others for digests.
    Asking,
    /// All owners are asked for data, because digests differed, fallbacks take part, or the reader knows more than the
    /// owners that answered.
    Widened,
    /// Owners that lacked a part of the join were sent it.
    Repairing,
    /// An owner was asked for siblings that did not fit earlier answers.
    Fetching,
}

/// The answer of an owner: its state, or the digest of it.
enum Held {
    Data(Partition),
    Digest(Digest),
}

pub(crate) struct Reading {
    purpose: Purpose,
    plan: Plan,
    times: Times,
    stage: Stage,
    /// Number of answers that are awaited: as many as the level asks for, and more while they lack something that the
    /// reader knows.
    enough: u32,
    /// The time at which values are visible or have expired, the same for every replica and for the answer.
    visible_at: Timestamp,
    /// The key's seal from before any owner was asked.
    seal: Seal,
    /// The slice of which every owner that sent data has sent everything.
    covers: Slice,
    /// By owner: its answer.
    held: Vec<Option<Held>>,
    /// Bytes of the data received from owners, including data that was dropped since.
    bytes: usize,
    /// By owner: the kind of answer that was last asked for.
    wanted: ByOwner<Wanted>,
    /// Indices of owners in the order in which they are asked.
    order: Order,
    /// The join of the owners' states.
    joined: Partition,
    /// As in `Found`.
    recorded_by: u32,
    /// By owner: its state without the bodies of siblings, including repairs sent to it. Empty if no repair is needed.
    theirs: Vec<Option<Partition>>,
    /// Siblings whose bodies are being fetched, in dot order, and the owners that can still be asked for them.
    named: Vec<Dot>,
    holders: Vec<usize>,
    /// Time of the next hedge: another owner is asked as well, or one that sent a digest is asked for its data. None if
    /// no such owner is left.
    hedge_at: Option<Mono>,
    /// Time of the next retry, after an owner refused for another ring or schema, or for lack of memory.
    retry_at: Option<Mono>,
    tries: u32,
    begun: snapshot::Begun,
    /// As in `Counted`.
    last_write: Option<Mono>,
}

/// Whether pages are first compared by their digests. Pages of equal rows can end at different places, which then costs a
/// second round trip. That is worth it only where it keeps rows from crossing racks.
fn compares_pages(turn: &Turn<'_, '_>, plan: &Plan, purpose: &Purpose) -> bool {
    let is_far =
        |owner: &Owner| plan.helps(owner, plan.need) && Distance::of(turn.view, owner.node) > Distance::OwnRack;
    matches!(purpose, Purpose::Rows { page, .. } if !page.options.is_of_scan)
        && plan.need > 1
        && plan.owners.iter().any(is_far)
}

impl Reading {
    /// Sends the first requests.
    pub fn ask(turn: &mut Turn<'_, '_>, plan: Plan, times: Times, purpose: Purpose) -> Option<Pending> {
        Reading::ask_again(turn, plan, times, purpose, 0)
    }

    fn ask_again(turn: &mut Turn<'_, '_>, plan: Plan, times: Times, purpose: Purpose, tries: u32) -> Option<Pending> {
        let (now, me) = (turn.view.now, turn.view.me);
        let mut wall = turn.view.wall;
        if planted(Mutant::ExpiredEarly) {
            wall = wall.saturating_add(Duration::from_secs(20));
        }
        let visible_at = match &purpose {
            Purpose::Entry { entry, .. } => entry.visible_at,
            Purpose::Rows { page, .. } => page.options.visible_at,
            Purpose::Answer { .. }
            | Purpose::Context(_)
            | Purpose::FindRecord { .. }
            | Purpose::Highest { .. }
            | Purpose::Rest => wall,
        };
        turn.speeds.earn();
        let mut order = turn.speeds.order(now, me, plan.owners.iter().map(|owner| owner.node));
        // Owners come before fallbacks, which have only writes from the time when an owner was away. While the key is being
        // moved, those that stay come first: fewer of them are enough, and they have all data.
        order.sort_by_key(|owner| {
            let owner = &plan.owners[*owner];
            (owner.stands_for.is_some(), !plan.is_in_all_sets(owner))
        });
        turn.nearest.put_first(turn.view, &plan, &mut order, turn.speeds.hedge_after());
        if let Some(witness) = plan.witness() {
            order.sort_by_key(|owner| *owner != witness);
        }
        let joins_pages = purpose.limit() != SliceLimit::NONE && !compares_pages(turn, &plan, &purpose);
        let bytes = if let Purpose::Rows { page, .. } = &purpose { page.held_bytes } else { 0 };
        let mut reading = Box::new(Reading {
            covers: purpose.slice(),
            seal: purpose.snapshot().map_or_else(|| turn.seal(&plan), |snapshot| snapshot.seal),
            purpose,
            times,
            // A fallback holds only a part of the data, so its digest would always differ.
            stage: if plan.has_fallbacks() || joins_pages { Stage::Widened } else { Stage::Asking },
            enough: plan.need,
            visible_at,
            held: plan.owners.iter().map(|_| None).collect(),
            bytes,
            wanted: ByOwner::from_elem(Wanted::Digest, plan.owners.len()),
            order,
            joined: Partition::default(),
            recorded_by: 0,
            theirs: Vec::new(),
            named: Vec::new(),
            holders: Vec::new(),
            hedge_at: None,
            retry_at: None,
            tries,
            begun: snapshot::Begun::default(),
            last_write: None,
            plan,
        });
        if !turn.line.is_empty()
            && let Some(refusal) = reading.expected_refusal(turn)
        {
            return reading.wait_in_line(turn, refusal);
        }
        // The plan has made sure that enough nodes can be reached.
        while reading.may_come() < reading.enough
            && let Some(owner) = reading.spare()
        {
            reading.ask_for_more(turn, owner);
        }
        if reading.bound_to().is_some() && reading.may_come() < reading.enough {
            return reading.lose_snapshot(turn);
        }
        reading.arm_hedge(turn);
        Some(reading)
    }

    /// Whether an owner's page covers the wanted end of the slice, and something of it. Protects the read from a faulty
    /// peer whose pages never end.
    fn is_sound(&self, covers: &Slice) -> bool {
        let slice = self.purpose.slice();
        let begins = if self.purpose.limit().is_reverse { covers.to == slice.to } else { covers.from == slice.from };
        begins && !covers.is_void() && slice.common(covers) == *covers
    }

    fn hold(&mut self, owner: usize, held: Held, page_digest: Option<Digest>) {
        if let Held::Data(partition) = &held {
            self.bytes += partition.heap_bytes();
        }
        // Reports of rows show no digests, and `agree` computes those that it needs.
        let is_needed = !matches!(self.purpose, Purpose::Rows { .. });
        self.plan.owners[owner].digest = match &held {
            Held::Data(partition) => page_digest.or_else(|| is_needed.then(|| partition.digest(None))),
            Held::Digest(digest) => Some(*digest),
        };
        self.held[owner] = Some(held);
    }

    /// Takes the next step, if this stage has enough answers.
    fn proceed(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        let mut enough = self.enough;
        if planted(Mutant::WidenedReadOfFewer) && self.stage == Stage::Widened {
            enough = enough.min(1);
        }
        if self.answered() < enough {
            return Some(self);
        }
        if let Some(witness) = self.unheard_witness() {
            return self.await_witness(turn, witness);
        }
        match (self.stage, self.data_owner()) {
            (Stage::Asking, Some(data_owner)) if self.agree(data_owner) => {
                if !self.is_all_known_here() {
                    return self.ask_beyond(turn);
                }
                self.note_snapshot(|_| true);
                let Some(Held::Data(partition)) = self.held[data_owner].take() else {
                    unreachable!("it was found to hold data");
                };
                if self.has_record(&partition) {
                    self.recorded_by = self.answered();
                }
                // A late page may have narrowed `covers`.
                let is_paged = self.purpose.limit() != SliceLimit::NONE;
                self.joined = if is_paged { partition.clip(&self.covers).normal(None) } else { partition };
                self.complete(turn)
            }
            (Stage::Asking, Some(_)) => {
                self.widen(turn);
                // Hedges may have brought enough data already.
                self.proceed(turn)
            }
            // Enough digests and no data: hedges asked more than R owners, and those asked for data are slow or failed.
            (Stage::Asking, None) => {
                match self.digests_alone() {
                    Some(owner) if !self.data_is_coming() => self.request(turn, owner, Wanted::Data),
                    _ if self.hedge_at.is_none() => self.arm_hedge(turn),
                    _ => {}
                }
                Some(self)
            }
            (Stage::Widened, _) if !self.is_all_known_here() => self.ask_beyond(turn),
            (Stage::Widened, _) => self.reconcile(turn),
            (Stage::Repairing | Stage::Fetching, _) => self.complete(turn),
        }
    }

    /// Asks all owners that sent a digest for their data, because the digests differ. An owner that has not answered
    /// yet is slow, so it is asked again only if another fails.
    fn widen(&mut self, turn: &mut Turn<'_, '_>) {
        self.stage = Stage::Widened;
        for owner in 0..self.held.len() {
            match self.held[owner] {
                Some(Held::Digest(..)) => self.request(turn, owner, Wanted::Data),
                Some(Held::Data(_)) => {}
                None if self.wanted[owner] == Wanted::Digest => self.plan.owners[owner].forget(),
                None => {}
            }
        }
        self.arm_hedge(turn);
    }

    /// Whether the owners' states together have everything that the reader knows.
    fn is_all_known_here(&self) -> bool {
        let Purpose::Answer { known: Some(known), .. } = &self.purpose else { return true };
        let mut joined = Partition::default();
        for held in self.held.iter().flatten() {
            if let Held::Data(partition) = held {
                joined.join(partition.clone());
            }
        }
        let mut known = known.above(self.began_under());
        known.lww.take_if(|key| Some(key.ts()) <= self.plan.table.emptied_at());
        // Only the write that a context names tells whether it wins a tie, so every replica within reach is asked for it.
        if self.plan.owners.iter().all(|owner| !owner.is_free() && !owner.is_waiting())
            && (2 * self.answered() > self.plan.rf || self.plan.meets_itself())
        {
            let held = context_of_register(&joined, &self.plan.table).lww;
            known.lww.take_if(|key| held.is_some_and(|held| held.ties_with(*key)));
        }
        covers(&joined, &self.plan.table, &known)
    }

    /// Asks one owner more than so far, because the reader knows something that those who answered lack.
    fn ask_beyond(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        self.enough = self.answered() + 1;
        if self.stage == Stage::Asking {
            self.widen(turn);
        }
        self.replace(turn)
    }

    /// The first owner that sent data.
    fn data_owner(&self) -> Option<usize> {
        self.held.iter().position(|held| matches!(held, Some(Held::Data(_))))
    }

    /// The owner to ask for data, if enough owners sent digests and none sent data.
    fn digests_alone(&self) -> Option<usize> {
        let is_so = self.stage == Stage::Asking && self.data_owner().is_none() && self.answered() >= self.plan.need;
        self.order.iter().copied().find(|owner| is_so && self.held[*owner].is_some())
    }

    /// The owner to ask next if answers take too long.
    fn other(&self) -> Option<usize> {
        match self.stage {
            Stage::Fetching => return self.holders.first().copied(),
            // The client has its answer, so a slow repair is not hedged.
            Stage::Repairing if self.is_answered() => return None,
            Stage::Asking | Stage::Widened | Stage::Repairing => {}
        }
        self.spare().or_else(|| self.digests_alone())
    }

    fn data_is_coming(&self) -> bool {
        let asked = |(owner, wanted): (&Owner, &Wanted)| owner.is_waiting() && *wanted == Wanted::Data;
        self.plan.owners.iter().zip(&self.wanted).any(asked)
    }

    /// Number of nodes that have done what this stage asks for.
    fn answered(&self) -> u32 {
        self.tally(|owner| self.has_answered(owner))
    }

    fn has_answered(&self, owner: &Owner) -> bool {
        match (self.stage, &owner.outcome) {
            (_, ReplicaOutcome::Data) => true,
            (Stage::Asking, ReplicaOutcome::Digest) | (Stage::Repairing, ReplicaOutcome::Applied) => true,
            (_, _) => false,
        }
    }

    /// Whether all owners that answered hold the same state.
    fn agree(&self, data_owner: usize) -> bool {
        let Some(Held::Data(_)) = &self.held[data_owner] else { return false };
        if planted(Mutant::DigestsNotCompared) {
            return true;
        }
        if buggify(Site::ReadWidened) {
            return false;
        }
        let digest_of = |at: usize| match &self.held[at] {
            Some(Held::Data(partition)) => self.plan.owners[at].digest.or_else(|| Some(partition.digest(None))),
            Some(Held::Digest(digest)) => Some(*digest),
            None => None,
        };
        let own = std::cell::LazyCell::new(|| digest_of(data_owner));
        (0..self.held.len()).filter(|at| *at != data_owner).filter_map(digest_of).all(|other| Some(other) == *own)
    }

    /// Joins the owners' states, and repairs owners as the keyspace's `read_repair` says.
    fn reconcile(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        self.note_snapshot(|held| matches!(held, Held::Data(_)));
        let covers = &self.covers;
        let mut held: Vec<(usize, Partition)> = (self.held.iter_mut().enumerate())
            .filter_map(|(owner, held)| match held.take() {
                Some(Held::Data(partition)) => Some((owner, partition.clip(covers).normal(None))),
                Some(Held::Digest(..)) | None => None,
            })
            .collect();
        let recorded = held.iter().filter(|(_, partition)| self.has_record(partition)).map(|(owner, _)| *owner);
        self.recorded_by = self.plan.held_by(&recorded.collect::<Vec<usize>>());
        // Equal pages of owners need no join and no repair.
        if matches!(self.purpose, Purpose::Rows { .. })
            && self.joined.is_empty()
            && held.iter().all(|(owner, _)| self.plan.owners[*owner].stands_for.is_none())
            && held.windows(2).all(|pair| pair[0].1 == pair[1].1)
            && let Some((_, agreed)) = held.pop()
        {
            (self.joined, self.enough) = (agreed, self.plan.need);
            self.plan.owners.iter_mut().for_each(Owner::forget);
            return self.finish(turn);
        }
        // A write that only some replicas have may have been missing at those of a search.
        self.last_write = self.last_write.map(|_| turn.view.now);
        held.iter().for_each(|(_, partition)| self.joined.join(partition.clone()));
        self.joined = std::mem::take(&mut self.joined).normal(None);
        if let Some(oldest) = self.unrepairable(&mut held) {
            return self.read_since(turn, oldest);
        }
        if matches!(self.purpose, Purpose::Answer { .. } | Purpose::Rows { .. }) {
            let owners = held.iter().filter(|(owner, _)| self.plan.owners[*owner].stands_for.is_none());
            let age = owners.filter_map(|(_, theirs)| repair::behind_by(&self.joined, theirs, turn.view.wall)).max();
            turn.effects.extend(age.map(|age| Effect::OwnerBehind { table: self.plan.table.clone(), age }));
        }
        // A repair needs no more owners than the level asks for.
        self.enough = self.plan.need;
        // Enough nodes sent data, so later answers are ignored.
        self.plan.owners.iter_mut().for_each(Owner::forget);
        if self.repair_wanted() != ReadRepair::Off {
            self.theirs = self.plan.owners.iter().map(|_| None).collect();
            for (owner, mut partition) in held {
                // A fallback gets no repair, because it only keeps writes for an owner.
                if self.plan.owners[owner].stands_for.is_none() {
                    partition.outline(0);
                    self.theirs[owner] = Some(partition);
                }
            }
        }
        self.complete(turn)
    }

    fn has_record(&self, partition: &Partition) -> bool {
        matches!(&self.purpose, Purpose::FindRecord { id, .. } if idempotency::find(partition, *id).is_some())
    }

    fn repair_wanted(&self) -> ReadRepair {
        match &self.purpose {
            Purpose::Answer { .. } => self.plan.read_repair,
            Purpose::Rows { page, .. } => page.options.read_repair,
            // The write that follows replaces what a repair would bring.
            Purpose::Context(_) | Purpose::FindRecord { .. } | Purpose::Highest { .. } => ReadRepair::Off,
            Purpose::Entry { entry, .. } => entry.read_repair,
            // Each part must be repaired before the next is fetched.
            Purpose::Rest => ReadRepair::Blocking,
        }
    }

    /// Sends owners the parts of the join that they lack, then answers: at once, or with blocking repair after R owners
    /// have acknowledged.
    fn complete(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        if self.theirs.is_empty() {
            return self.finish(turn);
        }
        let outcomes: Vec<ReplicaOutcome> = self.plan.owners.iter().map(|owner| owner.outcome.clone()).collect();
        if !self.send_repairs(turn) {
            return self.finish(turn);
        }
        let mut wanted = self.repair_wanted();
        if planted(Mutant::RepairNotAwaited) {
            wanted = ReadRepair::Background;
        }
        if wanted == ReadRepair::Background {
            // The acknowledgements are ignored: the next read sees whether the repair arrived.
            for (owner, outcome) in self.plan.owners.iter_mut().zip(outcomes) {
                owner.repaired |= owner.is_waiting();
                owner.outcome = outcome;
            }
            return self.finish(turn);
        }
        self.stage = Stage::Repairing;
        self.arm_hedge(turn);
        self.proceed(turn)
    }

    fn repair(&mut self, turn: &mut Turn<'_, '_>, owner: usize, delta: Partition) {
        let mutation = repair::mutation(turn.minter, &self.plan, delta.untraced());
        turn.send(
            &mut self.plan,
            owner,
            self.times.deadline,
            ReplicaOp::Apply { mutation, origin: Origin::Repair(self.seal.version()) },
        );
    }

    fn request(&mut self, turn: &mut Turn<'_, '_>, owner: usize, wanted: Wanted) {
        (self.wanted[owner], self.held[owner]) = (wanted.clone(), None);
        let is_record = matches!(self.purpose, Purpose::FindRecord { .. });
        let (table, slice) = (if is_record { idempotency::TABLE } else { self.plan.table.id }, self.purpose.slice());
        let (wanted, digests_page) = match (wanted, self.purpose.limit()) {
            (Wanted::Data, limit) if limit != SliceLimit::NONE => (Wanted::Page(limit), false),
            (Wanted::Digest, limit) if limit != SliceLimit::NONE => (Wanted::Page(limit), true),
            (wanted, _) => (wanted, false),
        };
        let (key, now) = (self.plan.key.clone(), self.visible_at);
        let mut read = ReplicaRead::new(table, key, slice, wanted, now);
        (read.digests_page, read.slices) = (digests_page, self.purpose.slices().cloned());
        read.sealed = Some(self.claimed_epoch());
        read.as_of = self.as_of(turn, owner);
        read.wants_age = matches!(&self.purpose, Purpose::Rows { page, .. } if page.options.wants_last_write);
        read.of_guests = self.plan.owners[owner].stands_for.is_some();
        read.columns = self.purpose.narrowing().filter(|_| !self.plan.has_fallbacks()).map(|it| it.columns.clone());
        turn.send(&mut self.plan, owner, self.times.deadline, ReplicaOp::Read(read));
    }

    /// The next node in order that can be asked, and whose answer would help.
    fn spare(&self) -> Option<usize> {
        // A fallback takes no repair.
        let may_serve =
            |owner: &Owner| self.stage != Stage::Repairing || (owner.stands_for.is_none() && !self.repairs_narrowed());
        let helps = |owner: &Owner| match self.bound_to() {
            Some(snapshot) => snapshot.replicas.iter().any(|(node, _)| *node == owner.node),
            None => self.plan.helps(owner, self.enough),
        };
        self.order.iter().copied().find(|owner| {
            let owner = &self.plan.owners[*owner];
            owner.is_free() && may_serve(owner) && helps(owner)
        })
    }

    /// Asks one more node for what this stage needs.
    fn ask_for_more(&mut self, turn: &mut Turn<'_, '_>, owner: usize) {
        match self.stage {
            Stage::Asking if self.data_owner().is_none() && !self.data_is_coming() => {
                self.request(turn, owner, Wanted::Data)
            }
            Stage::Asking => self.request(turn, owner, Wanted::Digest),
            Stage::Widened => self.request(turn, owner, Wanted::Data),
            Stage::Repairing => {
                self.theirs[owner] = Some(Partition::default());
                self.send_repair(turn, owner);
            }
            Stage::Fetching => self.ask_for_part(turn, owner),
        }
    }

    /// Asks another owner in place of one that failed, unless enough answers are still to come. Fails if no owner is
    /// left.
    fn replace(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        if self.is_answered() {
            // The next read finds the difference again.
            return None;
        }
        if self.repairs_narrowed() && self.may_come() < self.enough {
            return self.read_whole(turn);
        }
        let may_catch_up = self.plan.may_catch_up(turn.view);
        if may_catch_up && self.is_outdated(turn) {
            return self.again(turn);
        }
        if may_catch_up {
            self.retry_at.get_or_insert(turn.retry_at(self.tries, self.times.deadline));
        }
        if self.may_come() >= self.enough {
            return self.proceed(turn);
        }
        let mut is_asked = false;
        while self.may_come() < self.enough
            && let Some(spare) = self.spare()
        {
            self.ask_for_more(turn, spare);
            is_asked = true;
        }
        if is_asked && (self.bound_to().is_none() || self.may_come() >= self.enough) {
            self.arm_hedge(turn);
            return Some(self);
        }
        if may_catch_up {
            return Some(self);
        }
        let error = self.failure(turn);
        self.give_up(turn, error)
    }

    /// Asks again after an owner refused for another ring or schema, or for lack of memory. Under a newer ring or seal
    /// the read begins anew; else only that owner is asked again, and the other answers stay valid.
    fn retry(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        if self.is_outdated(turn) || self.stage == Stage::Fetching {
            return self.again(turn);
        }
        self.retry_at = None;
        self.tries = self.tries.saturating_add(1);
        self.plan.forgive(turn.view);
        // One owner for each missing answer, and at least the one that refused.
        let missing = self.enough.saturating_sub(self.may_come()).max(1);
        for _ in 0..self.bound_to().map_or(missing as usize, |snapshot| snapshot.replicas.len()) {
            if let Some(spare) = self.spare() {
                self.ask_for_more(turn, spare);
            }
        }
        self.arm_hedge(turn);
        Some(self)
    }

    fn is_outdated(&self, turn: &Turn<'_, '_>) -> bool {
        self.plan.is_outdated(turn.view) || self.seal.version() < turn.seal(&self.plan).version()
    }

    /// Number of answers of this stage that are here or may still come.
    fn may_come(&self) -> u32 {
        self.tally(|owner| self.has_answered(owner) || owner.is_waiting())
    }

    /// Begins the read anew under the current ring. A read changes nothing, so this is always allowed.
    fn again(self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        if self.is_answered() {
            return None;
        }
        // Replicas take no repair from a state that is older than their seal.
        if self.purpose.snapshot().is_some() && self.seal.version() < turn.seal(&self.plan).version() {
            return self.lose_snapshot(turn);
        }
        match self.plan.again(turn.view) {
            Ok(plan) => {
                let tries = self.tries.saturating_add(1);
                Reading::ask_again(turn, plan, self.times, self.purpose, tries)
            }
            Err(error) => self.fail(turn, error),
        }
    }

    /// Answers the client, after fetching the bodies of siblings that the answer shows and that are not here yet.
    fn finish(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        if let Purpose::FindRecord { .. } | Purpose::Highest { .. } = self.purpose {
            return self.finish_unseen(turn);
        }
        if !self.drop_traces() {
            return self.read_whole(turn);
        }
        if self.is_unknown() {
            return self.finish_unknown(turn);
        }
        let resolve_lww = match &self.purpose {
            Purpose::Answer { resolve_lww, .. } => *resolve_lww,
            Purpose::Entry { entry, .. } => entry.resolve_lww,
            Purpose::Context(_)
            | Purpose::FindRecord { .. }
            | Purpose::Highest { .. }
            | Purpose::Rows { .. }
            | Purpose::Rest => {
                return self.finish_unseen(turn);
            }
        };
        if self.is_of_scan() {
            // A scan that repairs lists a key only after all its owners have all its siblings.
            let rest = self.rest();
            if !rest.is_empty() {
                return self.fetch_the_rest(turn, rest);
            }
        }
        let shown = match self.plan.table.kind {
            TableKind::Causal => shown_siblings(&self.joined, &self.plan.table, self.visible_at, resolve_lww),
            _ => Ok(ShownSiblings::default()),
        };
        let Ok(ShownSiblings { total, lacking, .. }) = shown else {
            let (need, acked, replicas) = (self.plan.need, self.plan.need, self.plan.reports(turn.view));
            return self.fail(turn, CoordinatorError::Damaged { need, acked, damaged: acked, replicas });
        };
        if !lacking.is_empty() {
            return self.fetch(turn, lacking);
        }
        match std::mem::replace(&mut self.purpose, Purpose::Rest) {
            Purpose::Answer { reply, .. } => {
                turn.count_siblings(&self.plan, total);
                self.answer(turn, reply)
            }
            Purpose::Entry { then, .. } => then(turn, Ok(self.found())),
            purpose @ (Purpose::Context(_)
            | Purpose::FindRecord { .. }
            | Purpose::Highest { .. }
            | Purpose::Rows { .. }
            | Purpose::Rest) => {
                self.purpose = purpose;
                self.finish_unseen(turn)
            }
        }
    }

    /// Answers the client, then continues to repair siblings that the answer does not show.
    fn answer(
        mut self: Box<Self>,
        turn: &mut Turn<'_, '_>,
        reply: Reply<Result<ReadAnswer, CoordinatorError>>,
    ) -> Option<Pending> {
        let rest = self.rest();
        let partition = if rest.is_empty() { std::mem::take(&mut self.joined) } else { self.joined.clone() };
        let timing = self.times.timing(turn.view.now);
        let guests = if self.plan.has_fallbacks() { self.plan.need.saturating_sub(self.plan.served()) } else { 0 };
        let answer = ReadAnswer {
            partition,
            visible_at: self.visible_at,
            acked: self.plan.need - guests,
            guests,
            rf: self.plan.rf,
            replicas: self.plan.reports(turn.view),
            timing,
        };
        turn.effects.push(Effect::AnswerRead { timing, reply, answer: Ok(answer) });
        if rest.is_empty() { self.compare_all(turn) } else { self.fetch_the_rest(turn, rest) }
    }

    /// With `read_repair = all`, reads the key once more after the answer, from all owners within reach, to repair
    /// them.
    fn compare_all(self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        if self.plan.read_repair != ReadRepair::All || self.plan.need >= self.plan.alive() {
            return None;
        }
        let mut plan = self.plan.under_new_ring(turn.view).ok()?;
        plan.need = plan.alive();
        Reading::ask(turn, plan, self.times, Purpose::Rest)
    }

    /// Ends a read that shows no values, so no bodies are fetched for it.
    fn finish_unseen(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        match std::mem::replace(&mut self.purpose, Purpose::Rest) {
            Purpose::Context(then)
            | Purpose::FindRecord { then, .. }
            | Purpose::Highest { then, .. }
            | Purpose::Rows { then, .. } => then(turn, Ok(self.found())),
            Purpose::Answer { .. } | Purpose::Entry { .. } | Purpose::Rest => self.repair_the_rest(turn),
        }
    }

    fn found(self: Box<Self>) -> Found {
        let Reading { plan, joined: partition, covers, visible_at, recorded_by, begun, last_write, .. } = *self;
        Found { plan, partition, covers, visible_at, recorded_by, snapshot: begun.snapshot, is_lost: false, last_write }
    }

    fn fail(self: Box<Self>, turn: &mut Turn<'_, '_>, error: CoordinatorError) -> Option<Pending> {
        self.purpose.fail(turn, self.times, error)
    }
}

impl Request for Reading {
    fn wake_at(&self) -> Mono {
        let wakes = [self.hedge_at, self.retry_at];
        wakes.into_iter().flatten().fold(self.times.deadline, Mono::min)
    }

    fn bytes(&self) -> usize {
        self.bytes
    }

    fn is_of_scan(&self) -> bool {
        match &self.purpose {
            Purpose::Entry { .. } => true,
            Purpose::Rows { page, .. } => page.options.is_of_scan,
            Purpose::Answer { .. }
            | Purpose::Context(_)
            | Purpose::FindRecord { .. }
            | Purpose::Highest { .. }
            | Purpose::Rest => false,
        }
    }

    /// Whether the client has its answer and only repair continues.
    fn is_answered(&self) -> bool {
        matches!(self.purpose, Purpose::Rest)
    }

    fn waits_for(&self, node: NodeId) -> bool {
        self.plan.waits_for(node).is_some()
    }

    fn woken(mut self: Box<Self>, turn: &mut Turn<'_, '_>) -> Option<Pending> {
        let now = turn.view.now;
        if now >= self.times.deadline {
            let error = self.timeout(turn);
            return self.fail(turn, error);
        }
        if self.retry_at.is_some_and(|at| at <= now) {
            return self.retry(turn);
        }
        if self.hedge_at.is_some_and(|at| at <= now) {
            if self.repairs_narrowed() {
                return self.read_whole(turn);
            }
            if self.is_impatient() {
                return self.lose_snapshot(turn);
            }
            self.hedge(turn);
        }
        Some(self)
    }

    /// Asks another owner at once. An answer of the suspected one still counts.
    fn suspected(mut self: Box<Self>, turn: &mut Turn<'_, '_>, node: NodeId) -> Option<Pending> {
        if self.unheard_witness().is_some_and(|witness| self.plan.owners[witness].node == node) {
            return self.fail_without_witness(turn);
        }
        if self.waits_for(node) && self.bound_to().is_some() {
            return self.lose_snapshot(turn);
        }
        if self.waits_for(node)
            && let Some(other) = self.other()
        {
            self.ask_as_well(turn, other);
            self.arm_hedge(turn);
        }
        Some(self)
    }

    fn replied(mut self: Box<Self>, turn: &mut Turn<'_, '_>, tag: Tag, answer: ReplicaAnswer) -> Option<Pending> {
        let answer = match answer {
            ReplicaAnswer::Refused(ReplicaError::Overloaded(full))
                if large_read::is_refusal(&full) && self.may_wait(turn) =>
            {
                return self.lacks_room(turn, tag, full);
            }
            // This coordinator had no room for the data, and would have none for that of another owner.
            ReplicaAnswer::Refused(ReplicaError::Overloaded(overload))
                if overload.what.split('/').next() == Some("coordinator") =>
            {
                return self.fail(turn, overload.into());
            }
            ReplicaAnswer::Served(Response::Sealed(sealed)) if Some(sealed) > self.plan.told_seal => {
                return self.begin_under(turn, tag, sealed);
            }
            ReplicaAnswer::Served(Response::Aged(age, response)) => {
                self.note_age(turn, tag.owner, age);
                ReplicaAnswer::Served(*response)
            }
            answer => answer,
        };
        let mut page_digest = None;
        let (outcome, held) = match (self.stage, answer) {
            (Stage::Asking | Stage::Widened | Stage::Fetching, ReplicaAnswer::Served(Response::Data(partition))) => {
                self.begun.has_whole_answer = true;
                (ReplicaOutcome::Data, Some(Held::Data(partition)))
            }
            (Stage::Asking | Stage::Widened, ReplicaAnswer::Served(Response::Page(page)))
                if self.is_sound(&page.covers) =>
            {
                page_digest = (self.stage == Stage::Asking).then(|| page.digest());
                self.begun.has_whole_answer |= page.covers == self.purpose.slice();
                self.covers = self.covers.common(&page.covers);
                (ReplicaOutcome::Data, Some(Held::Data(page.partition)))
            }
            (Stage::Asking, ReplicaAnswer::Served(Response::Digest { digest })) => {
                (ReplicaOutcome::Digest, Some(Held::Digest(digest)))
            }
            (Stage::Repairing, ReplicaAnswer::Served(Response::Applied)) => (ReplicaOutcome::Applied, None),
            (_, ReplicaAnswer::Refused(error)) => (ReplicaOutcome::Refused(error), None),
            // An answer of the wrong kind counts as lost.
            (_, ReplicaAnswer::Served(_) | ReplicaAnswer::Lost) => (ReplicaOutcome::Lost, None),
        };
        if let (ReplicaOutcome::Refused(error), Some(owner)) = (&outcome, self.plan.owners.get(tag.owner)) {
            turn.learn_from(owner.node, error);
        }
        if !self.plan.answered(turn.view, tag, outcome) {
            turn.effects.push(Effect::Late);
            return Some(self);
        }
        // The read decides when to ask this owner again (`retry_at`), because another one may answer sooner.
        let owner = &mut self.plan.owners[tag.owner];
        owner.give_up();
        match held {
            Some(Held::Data(part)) if self.stage == Stage::Fetching => self.fetched(turn, part),
            None if self.stage == Stage::Fetching => self.ask_a_holder(turn),
            Some(held) => {
                let took = turn.view.now.since(owner.sent_at);
                turn.speeds.answered(turn.view.now, owner.node, took);
                turn.nearest.answered(turn.view, owner.node, took, matches!(held, Held::Data(_)));
                self.hold(tag.owner, held, page_digest);
                self.proceed(turn)
            }
            None if matches!(owner.outcome, ReplicaOutcome::Applied) => {
                owner.repaired = true;
                turn.effects.push(Effect::Repaired);
                self.proceed(turn)
            }
            None => {
                self.held[tag.owner] = None;
                if let Some(theirs) = self.theirs.get_mut(tag.owner) {
                    *theirs = None;
                }
                self.replace(turn)
            }
        }
    }

    fn hinted(self: Box<Self>, _: &mut Turn<'_, '_>, _: NodeId, _: HintAnswer) -> Option<Pending> {
        Some(self)
    }

    /// Drops the repair: the next read finds the difference again.
    fn abandon(self: Box<Self>, _: &mut Turn<'_, '_>) {}
}
