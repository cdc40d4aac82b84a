//! A node's decisions in a transfer: which data it fetches and serves, and when the ring advances. Pure, except that it
//! answers replies.

use crate::{
    arrived::Arrived,
    clean_up::{CleanUp, Flushed},
    conductor::{self, MemberView, MovingOwners, Reported},
    intake::{self, Intake, Ticket},
    leftovers::{Leftovers, Probe},
    limits,
    moving_seals::MovingSeals,
    restraint::{Restraint, awaits_wave},
    source::{Page, ShardRead, Within},
    sstables::{Control, Piece, PieceRules},
};
use kula_actor::Reply;
use kula_handoff::HintCounts;
use kula_placement::{Phase, Ring};
use kula_replica::SchemaState;
use kula_ring::RingChange;
use kula_schema::Schema;
use kula_storage::{
    RangePage, StorageError,
    engine::{OwnedTokens, Sharding},
};
use kula_types::{Mono, NodeId, TableId, TokenSpan};
use kula_wire::verbs::{
    sstables::{AskSizes, FetchRest},
    streaming::{Fetch, Fetched, FetchedRow, Foreground, Progress, Report},
};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

/// Identifies a page that is gathered for another node.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub struct PageId(pub u64);

/// Inputs of a step: the machine itself reads no clock and no shared state.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub now: Mono,
    pub schema: &'a Schema,
    /// Whether `schema` is sure to have all fences.
    pub schema_state: SchemaState,
    /// Version of the ring by which replicas accept requests. The machine may not have heard of it yet.
    pub ring_version: u64,
    /// Hints that this node keeps.
    pub hints: &'a HintCounts,
    /// This node's clients in the last tick.
    pub foreground: Foreground,
    /// Whether a node is considered reachable.
    pub reaches: &'a dyn Fn(NodeId) -> bool,
    /// Whether gossip declared a node down, or its data centre is cut off.
    pub is_down: &'a dyn Fn(NodeId) -> bool,
}

#[derive(Debug)]
pub enum Event {
    Ring(Arc<Ring>),
    Tick,
    /// The time of `Effect::Wake` is over.
    Woken,
    /// Another node asks for a page.
    Asked {
        from: NodeId,
        fetch: Fetch,
        /// Set if the page begins within a partition.
        within: Option<Within>,
        /// The tables that the page leaves out.
        copied: Vec<TableId>,
        reply: Reply<Fetched>,
    },
    /// Another node asks for this node's progress.
    AskedReport {
        reply: Reply<Report>,
    },
    /// Another node asks how this node's clients fare.
    AskedForeground {
        reply: Reply<Foreground>,
    },
    /// The answer to `Effect::Read`.
    Read {
        page: PageId,
        outcome: Result<RangePage, StorageError>,
    },
    /// The answer to `Effect::Settle`: whether all shards answered.
    Settled {
        version: u64,
        is_settled: bool,
    },
    /// The answer to `Effect::AskReport`; None if there was none.
    Reported {
        node: NodeId,
        report: Option<Report>,
    },
    /// The answer to `Effect::AskSchema`.
    SourceSchema {
        ticket: Ticket,
        page: Fetched,
        /// The source's `Report::schema`; None if there was no answer.
        schema: Option<u128>,
    },
    /// The answer to `Effect::DrainRequests`: whether it was done.
    RequestsDrained {
        begun: u64,
        is_drained: bool,
    },
    /// The answer to `Effect::Commit`.
    Committed,
    /// The answer to `Effect::Flush`.
    Flushed(Flushed),
    /// The answer to `Effect::Probe`.
    Probed {
        probe: Probe,
        outcome: Result<RangePage, StorageError>,
    },
    /// Keys of other nodes were found here.
    CleanUpExactly,
    Intake(intake::Event),
}

#[derive(Debug)]
pub enum Effect {
    Fetch {
        ticket: Ticket,
        from: NodeId,
        fetch: Fetch,
        /// Set if the page begins within a partition.
        within: Option<Within>,
    },
    /// As `Fetch`, for a partition with tables that have arrived as SSTables.
    FetchRest {
        ticket: Ticket,
        from: NodeId,
        rest: FetchRest,
    },
    AskSizes {
        ticket: Ticket,
        from: NodeId,
        ask: AskSizes,
    },
    /// Run a piece on a mover.
    Copy {
        ticket: Ticket,
        piece: Piece,
        control: Arc<Control>,
    },
    /// Send `CompareCopy` to repair.
    Compare {
        ticket: Ticket,
        piece: Piece,
        control: Arc<Control>,
    },
    Apply {
        ticket: Ticket,
        rows: Vec<FetchedRow>,
        /// A ring under which the page is wanted. Replicas refuse it once its phase is over, and rounds cover the range again.
        ring_version: u64,
    },
    /// Send `AskReport` to the source of a page, and return the page in `Event::SourceSchema`.
    AskSchema {
        ticket: Ticket,
        from: NodeId,
        page: Fetched,
    },
    Store(Arrived),
    /// Return `Event::Woken` after this time.
    Wake {
        after: Duration,
    },
    /// Wait until every write that the replicas took under an earlier ring than `version` is in the tables.
    Settle {
        version: u64,
    },
    Read {
        page: PageId,
        read: ShardRead,
    },
    AskReport {
        node: NodeId,
    },
    /// Wait until this node's open requests have ended, and `View::hints` counts the hints that they made. `begun` names
    /// the transfer.
    DrainRequests {
        begun: u64,
    },
    /// Fetch the ring of a node that has a newer one.
    PullRing {
        from: NodeId,
    },
    /// Get this change of the ring decided. There is one at a time.
    Commit {
        change: RingChange,
    },
    /// Flush a shard of storage. The answer names the ring that was in force when it was asked.
    Flush {
        shard: u16,
        ring_version: u64,
    },
    /// Send `Probe::request` to its shard. There is one at a time.
    Probe(Probe),
    /// Let a shard drop the data that other nodes own.
    CleanUp {
        shard: u16,
        owned: OwnedTokens,
    },
}

pub struct Machine {
    me: NodeId,
    sharding: Sharding,
    intake: Intake,
    /// Computed from the ring in force, once this node advances it.
    moving_owners: Option<MovingOwners>,
    moving_seals: MovingSeals,
    members: BTreeMap<NodeId, MemberView>,
    /// Members that are up, and have not answered since the last tick.
    unanswered: BTreeSet<NodeId>,
    reported: Reported,
    /// Time of the last change of the ring.
    changed: Mono,
    /// Time when the transfer began, or a partition last went back to its old owners.
    set_back: Mono,
    restraint: Restraint,
    /// The transfer in which this node leaves and makes no more hints, by `Transfer::begun`.
    drained: Option<u64>,
    is_draining: bool,
    /// Whether a change of the ring was asked for and not answered yet.
    is_committing: bool,
    /// Ring version for which everything has settled: no write that was planned under an earlier one is on its way.
    settled: u64,
    settling: Option<u64>,
    clean_up: CleanUp,
    leftovers: Leftovers,
    pages: BTreeMap<PageId, (Page, Reply<Fetched>)>,
    next_page: u64,
    /// Time of the pending `Event::Woken`.
    wakes: Option<Mono>,
    /// As `kula_replica::Votes::moved_through`.
    pub votes_moved_through: u64,
    /// Whether this node has lost Paxos state and not caught up yet (`kula_replica::Votes::are_lost`).
    pub(crate) has_lost_votes: bool,
    /// The size of this node's SSTables.
    pub(crate) stored_bytes: u64,
    /// The restores that this node has not finished.
    pub restoring: Arc<kula_replica::Restoring>,
}

impl Machine {
    /// The machine of a node that moves only rows.
    pub fn new(me: NodeId, sharding: Sharding, ring: Arc<Ring>, arrived: Arrived) -> Machine {
        Machine::with_pieces(me, sharding, ring, arrived, None)
    }

    pub fn with_pieces(
        me: NodeId,
        sharding: Sharding,
        ring: Arc<Ring>,
        arrived: Arrived,
        rules: Option<PieceRules>,
    ) -> Machine {
        Machine {
            me,
            sharding,
            moving_owners: None,
            moving_seals: MovingSeals::default(),
            unanswered: BTreeSet::new(),
            reported: Reported::default(),
            leftovers: Leftovers::new(me, sharding, &ring),
            intake: Intake::with_pieces(me, ring, arrived, rules),
            members: BTreeMap::new(),
            changed: Mono::default(),
            set_back: Mono::default(),
            restraint: Restraint::default(),
            drained: None,
            is_draining: false,
            is_committing: false,
            settled: 0,
            settling: None,
            clean_up: CleanUp::new(sharding.shards()),
            pages: BTreeMap::new(),
            next_page: 0,
            wakes: None,
            votes_moved_through: u64::MAX,
            has_lost_votes: false,
            stored_bytes: 0,
            restoring: Arc::default(),
        }
    }

    /// The members' reported progress, for operators.
    pub fn members(&self) -> &BTreeMap<NodeId, MemberView> {
        &self.members
    }

    /// As `Intake::bytes_left`.
    pub fn bytes_left(&self) -> Option<u64> {
        self.intake.bytes_left()
    }

    /// Whether `Event::Tick` has something to do.
    pub fn needs_ticks(&self) -> bool {
        self.intake.ring().transfer.is_some() || self.clean_up.is_due()
    }

    pub fn step(&mut self, view: View<'_>, event: Event, effects: &mut Vec<Effect>) {
        match event {
            Event::Ring(ring) => {
                self.changed = view.now;
                if is_set_back(self.intake.ring(), &ring) {
                    self.set_back = view.now;
                }
                self.clean_up.take_ring(self.intake.ring(), &ring);
                self.intake(view, intake::Event::Ring(ring), effects);
                (self.moving_owners, self.moving_seals) = Default::default();
                let ring = self.intake.ring();
                self.leftovers.take_ring(ring);
                self.leftovers.tick(view, effects);
                self.members.retain(|node, _| ring.node(*node).is_some() && ring.transfer.is_some());
                self.reported.lost_votes.retain(|node| self.members.contains_key(node));
                self.reported.schemas.retain(|node, _| self.members.contains_key(node));
                self.conduct(view, effects);
            }
            Event::Tick => self.tick(view, effects),
            Event::Woken => {
                self.wakes = None;
                self.intake(view, intake::Event::Tick, effects);
            }
            Event::Asked { from, fetch, within, copied, reply } => {
                if fetch.since > view.ring_version {
                    effects.push(Effect::PullRing { from });
                }
                self.asked(view, from, (&fetch, &copied), within, reply, effects);
            }
            Event::AskedReport { reply } => reply.send(self.report(view)),
            Event::AskedForeground { reply } => reply.send(view.foreground),
            Event::Read { page, outcome } => self.read(page, outcome, effects),
            Event::Settled { version, is_settled } => {
                self.settling = None;
                if is_settled {
                    self.settled = self.settled.max(version);
                }
            }
            Event::Reported { node, report } => {
                self.take_report(node, report);
                // A decision looks at every partition, so it is made once for all answers of a tick.
                if self.unanswered.remove(&node) && self.unanswered.is_empty() {
                    self.conduct(view, effects);
                }
            }
            Event::RequestsDrained { begun, is_drained } => {
                (self.drained, self.is_draining) = (is_drained.then_some(begun), false);
            }
            Event::Committed => self.is_committing = false,
            Event::Flushed(flushed) => {
                self.clean_up.flushed(flushed, view.ring_version, effects);
                self.leftovers.flushed(view, flushed, effects);
            }
            Event::Probed { probe, outcome } => self.leftovers.probed(view, probe, outcome, effects),
            Event::CleanUpExactly => self.clean_up.repeat_exactly(),
            Event::Intake(intake::Event::Fetched { ticket, answer: Some(page @ Fetched::Page { next: None, .. }) }) => {
                self.take_last_page(view, ticket, page, effects);
            }
            Event::SourceSchema { ticket, page, schema } => {
                let own = self.moving_seals.digest(self.intake.ring(), view.schema);
                let answer = Some(if schema == Some(own) { page } else { Fetched::NotYet });
                self.intake(view, intake::Event::Fetched { ticket, answer }, effects);
            }
            Event::Intake(event) => self.intake(view, event, effects),
        }
    }

    /// A round from before the transfer may publish its seal late. If the source has purged under that seal, this node must
    /// have it too, or an owner that heals from it would keep deleted values.
    fn take_last_page(&mut self, view: View<'_>, ticket: Ticket, page: Fetched, effects: &mut Vec<Effect>) {
        match self.intake.asked(ticket) {
            Some(part) if has_unsealed_fence(view.schema, &part.fetch) => {
                effects.push(Effect::AskSchema { ticket, from: part.source, page });
            }
            Some(_) | None => self.intake(view, intake::Event::Fetched { ticket, answer: Some(page) }, effects),
        }
    }

    fn intake(&mut self, view: View<'_>, event: intake::Event, effects: &mut Vec<Effect>) {
        let mut own = Vec::new();
        self.intake.step(view.now, event, view.reaches, &mut own);
        let ring_version = self.intake.ring().version;
        effects.extend(own.into_iter().map(|effect| match effect {
            intake::Effect::Fetch { ticket, from, fetch, within, copied } if copied.is_empty() => {
                Effect::Fetch { ticket, from, fetch, within }
            }
            intake::Effect::Fetch { ticket, from, fetch, within, copied } => {
                let (from_row, from_part) = match within {
                    None => (None, None),
                    Some(Within::Row(row)) => (Some(row), None),
                    Some(Within::Part(start)) => (None, Some(start)),
                };
                Effect::FetchRest { ticket, from, rest: FetchRest { fetch, from_row, from_part, copied } }
            }
            intake::Effect::AskSizes { ticket, from, ask } => Effect::AskSizes { ticket, from, ask },
            intake::Effect::Copy { ticket, piece, control } => Effect::Copy { ticket, piece, control },
            intake::Effect::Compare { ticket, piece, control } => Effect::Compare { ticket, piece, control },
            intake::Effect::Apply { ticket, rows } => Effect::Apply { ticket, rows, ring_version },
            intake::Effect::Store(arrived) => Effect::Store(arrived),
        }));
        if let Some(next) = self.intake.next_page().filter(|next| self.wakes.is_none_or(|wakes| wakes > *next)) {
            self.wakes = Some(next);
            effects.push(Effect::Wake { after: next.since(view.now) });
        }
    }

    fn tick(&mut self, view: View<'_>, effects: &mut Vec<Effect>) {
        self.intake(view, intake::Event::Tick, effects);
        let ring = Arc::clone(self.intake.ring());
        let Some(transfer) = &ring.transfer else {
            // After a start and after a transfer, other work comes first. Another transfer may follow at once.
            let member = ring.nodes.iter().position(|node| node.id == self.me).unwrap_or(0);
            if view.now.since(self.changed) >= self.restraint.clean_up_after(view.now, member) {
                self.clean_up.tick(self.me, &ring, view.schema, effects);
            }
            return;
        };
        self.restraint.tick(view.now, view.foreground);
        self.leftovers.tick(view, effects);
        if ring.has_handed_over(self.me) && self.may_make_hints() && !self.is_draining {
            self.is_draining = true;
            effects.push(Effect::DrainRequests { begun: transfer.begun });
        }
        for node in ring.nodes.iter().map(|node| node.id) {
            self.members.entry(node).or_default().is_down = ring.is_lost(node) || (view.is_down)(node);
        }
        let conducts = conductor::conducts(&ring, self.me, &self.members);
        self.unanswered.clear();
        for (&node, member) in self.members.iter_mut().filter(|(node, _)| **node != self.me) {
            self.unanswered.extend((conducts && !member.is_down).then_some(node));
            match conducts && !ring.is_lost(node) {
                true => effects.push(Effect::AskReport { node }),
                false => member.progress = None,
            }
        }
        self.conduct(view, effects);
    }

    /// Takes the ring to the next phases, if this is the member that does so.
    fn conduct(&mut self, view: View<'_>, effects: &mut Vec<Effect>) {
        if self.is_committing || self.intake.ring().transfer.is_none() {
            return;
        }
        self.members.entry(self.me).or_default();
        let own = self.report(view);
        self.take_report(self.me, Some(own));
        let ring = self.intake.ring();
        if !conductor::conducts(ring, self.me, &self.members) {
            return;
        }
        let moving_owners =
            self.moving_owners.get_or_insert_with(|| MovingOwners::of(ring).sized_by(ring, self.me, self.stored_bytes));
        let calm = view.now.since(self.set_back);
        if let Some(change) = conductor::next_change(ring, moving_owners, self.me, &self.members, &self.reported, calm)
            && !self.restraint.defers(view.now, self.changed, &change)
            && !awaits_wave(ring, view.now.since(self.changed), &change)
        {
            self.is_committing = true;
            effects.push(Effect::Commit { change });
        }
    }

    /// Whether this node leaves, and its requests may still make hints.
    fn may_make_hints(&self) -> bool {
        let transfer = self.intake.ring().transfer.as_ref();
        transfer.is_some_and(|transfer| transfer.leaving.contains(&self.me) && self.drained != Some(transfer.begun))
    }

    fn take_report(&mut self, node: NodeId, report: Option<Report>) {
        let Some(member) = self.members.get_mut(&node) else { return };
        self.reported.schemas.remove(&node);
        self.reported.schemas.extend(report.iter().filter_map(|report| Some((node, report.schema?))));
        self.reported.lost_votes.remove(&node);
        self.reported.lost_votes.extend(report.iter().filter(|report| report.has_lost_votes).map(|_| node));
        member.progress = report.map(|report| report.progress);
    }

    fn report(&mut self, view: View<'_>) -> Report {
        // The reported ring vouches for the leftovers under the reported schema.
        self.leftovers.take_schema(view.schema);
        // A new member refuses writes until its schema is confirmed, so no partition may come to depend on it before.
        let is_vouched = view.schema_state == SchemaState::Confirmed;
        let schema = is_vouched.then(|| self.moving_seals.digest(self.intake.ring(), view.schema));
        Report { progress: self.progress(view), has_lost_votes: self.has_lost_votes, schema }
    }

    fn progress(&self, view: View<'_>) -> Progress {
        let kept = view.hints.targets.iter().filter(|hints| hints.count > 0).map(|to| (to.target, to.count));
        let ring = self.intake.ring();
        // No partition moves to a member that reports a ring from before the transfer.
        // The mark of a missed restore must precede the fetches, or it would cover the ranges that they bring whole.
        let awaits_mark = || view.schema.tables().any(|table| table.has_restore_missed_by(self.me));
        let unready_for = ring.transfer.as_ref().filter(|_| !self.leftovers.are_gone() || awaits_mark());
        // A partition leaves `Both` only once its owners report that ring, so the reported version waits for the sweep
        // of Paxos state.
        let moved = ring.transfer.as_ref().map_or(u64::MAX, |transfer| transfer.begun.max(self.votes_moved_through));
        Progress {
            ring_version: unready_for.map_or(ring.version.min(moved), |transfer| transfer.begun.saturating_sub(1)),
            arrived: self.intake.arrived().runs(),
            bytes: self.intake.bytes(),
            hints: kept.chain(self.may_make_hints().then_some((self.me, 0))).collect(),
            cause: self.leftovers.cause().unwrap_or(self.intake.cause()).to_owned(),
        }
    }

    /// Bounds the bytes a second that this node stores of a transfer; None for no bound.
    pub fn pace_by(&mut self, pacer: kula_resources::Pacer) {
        self.intake.pace_by(pacer);
    }

    pub fn set_rate(&mut self, bytes_per_second: Option<u64>) {
        self.intake.set_rate(bytes_per_second);
    }

    fn asked(
        &mut self,
        view: View<'_>,
        from: NodeId,
        (fetch, copied): (&Fetch, &[TableId]),
        within: Option<Within>,
        reply: Reply<Fetched>,
        effects: &mut Vec<Effect>,
    ) {
        let version = self.intake.ring().version;
        if version >= fetch.since && self.settled < fetch.since && self.settling.is_none() {
            self.settling = Some(version);
            effects.push(Effect::Settle { version });
        }
        if self.settled < fetch.since || self.pages.len() >= limits::SERVED_MAX {
            return reply.send(Fetched::NotYet);
        }
        if crate::source::lacks_restored_rows(view.schema, &self.restoring, &fetch.keyspace, self.me) {
            return reply.send(Fetched::Damaged);
        }
        let page = PageId(self.next_page);
        self.next_page += 1;
        let gathered = Page::without(copied, fetch, within, view.schema, self.sharding);
        let is_distant = self.intake.ring().are_distant(from, self.me);
        self.pages.insert(page, (if is_distant { gathered.distant() } else { gathered }, reply));
        self.go_on(page, effects);
    }

    fn read(&mut self, page: PageId, outcome: Result<RangePage, StorageError>, effects: &mut Vec<Effect>) {
        match outcome {
            Ok(read) => {
                if let Some((gathered, _)) = self.pages.get_mut(&page) {
                    gathered.take(read);
                }
                self.go_on(page, effects);
            }
            Err(error) => {
                let is_damaged = matches!(error, StorageError::Damaged { .. });
                if let Some((_, reply)) = self.pages.remove(&page) {
                    reply.send(if is_damaged { Fetched::Damaged } else { Fetched::NotYet });
                }
            }
        }
    }

    fn go_on(&mut self, page: PageId, effects: &mut Vec<Effect>) {
        let Some((gathered, _)) = self.pages.get_mut(&page) else { return };
        match gathered.next_read() {
            Ok(read) => effects.push(Effect::Read { page, read }),
            Err(fetched) => {
                if let Some((_, reply)) = self.pages.remove(&page) {
                    reply.send(fetched);
                }
            }
        }
    }
}

fn has_unsealed_fence(schema: &Schema, fetch: &Fetch) -> bool {
    let tables = schema.tables().filter(|table| table.keyspace.as_str() == fetch.keyspace);
    let mut seals = tables.flat_map(|table| table.seals_over(TokenSpan { first: fetch.first, last: fetch.last }));
    seals.any(|(_, seal)| seal.sealed < seal.fenced)
}

/// Whether another transfer began between the two rings, or a partition went back to its old owners.
fn is_set_back(before: &Ring, after: &Ring) -> bool {
    let (Some(before), Some(after)) = (&before.transfer, &after.transfer) else { return true };
    let went_back = |(before, after): (&Phase, &Phase)| *before != Phase::Old && *after == Phase::Old;
    before.begun != after.begun || before.phases.iter().zip(&after.phases).any(went_back)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixture::{joining, key_at, node};
    use kula_lattice::Join;
    use kula_types::{Horizon, Seal};
    use kula_wire::Blob;
    use std::sync::Mutex;

    #[test]
    fn a_page_waits_until_writes_of_earlier_rings_are_in_the_tables() {
        let ring = Arc::new(joining(3, 4));
        let mut machine = Machine::new(node(1).id, Sharding::new(1, 0).unwrap(), Arc::clone(&ring), Arrived::default());
        let (schema, hints, answers) = (Schema::default(), HintCounts::default(), Arc::new(Mutex::new(Vec::new())));
        let (now, reaches, is_down) = (Mono::from_millis(1), |_: NodeId| true, |_: NodeId| false);
        let view = View {
            now,
            ring_version: ring.version,
            schema: &schema,
            schema_state: SchemaState::Confirmed,
            hints: &hints,
            foreground: Foreground::default(),
            reaches: &reaches,
            is_down: &is_down,
        };
        let mut step = |event: Event| {
            let mut effects = Vec::new();
            machine.step(view, event, &mut effects);
            effects.iter().any(|effect| matches!(effect, Effect::Settle { .. } | Effect::Read { .. }))
        };
        let asked = || {
            let answers = Arc::clone(&answers);
            let (first, last) = (kula_types::Token::MIN, kula_types::Token::MAX);
            let fetch = Fetch { since: ring.version, keyspace: "kv".into(), first, last, after: None };
            let reply = Reply::new(move |answer| answers.lock().unwrap().push(answer));
            Event::Asked { from: node(4).id, fetch, within: None, copied: Vec::new(), reply }
        };
        assert!(step(asked()), "it lets them settle");
        assert!(!step(asked()), "once");
        assert_eq!(*answers.lock().unwrap(), [Ok(Fetched::NotYet), Ok(Fetched::NotYet)]);
        step(Event::Settled { version: ring.version, is_settled: true });
        assert!(step(asked()), "now it reads");

        // A source that has missed a restore must refuse before its storage does.
        let mut schema = Schema::first();
        let table = schema.resolve("kv", "default").unwrap().id;
        let source = kula_schema::RestoreSource::new(table, 0);
        let begun = schema.begin_restore(table, source, None, &[machine.me].into(), kula_types::Timestamp::MIN);
        kula_lattice::Join::join(&mut schema, begun);
        let finished = schema.finish_restore(table, source);
        kula_lattice::Join::join(&mut schema, finished);
        machine.step(View { schema: &schema, ..view }, asked(), &mut Vec::new());
        assert_eq!(answers.lock().unwrap().last(), Some(&Ok(Fetched::Damaged)));

        // The node's partitions wait until the table is marked as incomplete.
        let begun = ring.transfer.as_ref().unwrap().begun;
        assert!(machine.progress(View { schema: &schema, ..view }).ring_version < begun);
        schema.join(schema.inform_of_restores(table, machine.me));
        assert!(machine.progress(View { schema: &schema, ..view }).ring_version >= begun);
    }

    #[test]
    fn a_range_with_a_fence_arrives_only_with_its_sources_seal_and_under_the_ring_that_wants_it() {
        let (ring, horizon) = (Arc::new(joining(3, 4)), Some(Horizon { epoch: 1, date: key_at(9).ts() }));
        let table = Schema::first().resolve("kv", "default").unwrap().id;
        let [fenced, sealed] = [None, horizon].map(|sealed| {
            let mut schema = Schema::first();
            schema.join(schema.advance_seals(&[table], Seal { fenced: horizon, sealed, ..Seal::default() }));
            schema
        });
        let mut changed = fenced.clone();
        changed.join(fenced.create_keyspace(&"other".parse().unwrap(), key_at(9).ts()).unwrap().0);
        for (own, of_source, is_applied) in [
            (&fenced, Some(&changed), true),
            (&fenced, Some(&sealed), false),
            (&fenced, None, false),
            (&fenced, Some(&fenced), true),
            (&sealed, None, true),
        ] {
            let mut machine =
                Machine::new(node(4).id, Sharding::new(1, 0).unwrap(), Arc::clone(&ring), Arrived::default());
            let view = View {
                now: Mono::from_millis(1),
                ring_version: ring.version + 1,
                schema: own,
                schema_state: SchemaState::Confirmed,
                hints: &HintCounts::default(),
                foreground: Foreground::default(),
                reaches: &|_| true,
                is_down: &|_| false,
            };
            let (mut effects, mut applied_under) = (Vec::new(), None);
            machine.step(view, Event::Tick, &mut effects);
            while let Some(effect) = effects.pop() {
                if let Effect::Fetch { ticket, fetch, .. } = effect {
                    let row =
                        FetchedRow { table, token: fetch.first, key: Blob::default(), partition: Blob::default() };
                    let answer = Some(Fetched::Page { rows: vec![row], next: None });
                    machine.step(view, Event::Intake(intake::Event::Fetched { ticket, answer }), &mut effects);
                } else if let Effect::AskSchema { ticket, page, .. } = effect {
                    let schema = of_source.map(|schema| MovingSeals::default().digest(&ring, schema));
                    machine.step(view, Event::SourceSchema { ticket, page, schema }, &mut effects);
                } else if let Effect::Apply { ring_version, .. } = effect {
                    applied_under = Some(ring_version);
                }
            }
            assert_eq!(applied_under, is_applied.then_some(ring.version));
        }
    }

    #[test]
    fn only_the_first_member_that_is_up_asks_for_progress() {
        let ring = Arc::new(joining(5, 6));
        let view = View {
            now: Mono::from_millis(1),
            ring_version: ring.version,
            schema: &Schema::default(),
            schema_state: SchemaState::Confirmed,
            hints: &HintCounts::default(),
            foreground: Foreground::default(),
            reaches: &|_| true,
            is_down: &|id| id == node(1).id,
        };
        let asks = [2, 3, 4, 5, 6].map(|me| {
            let (sharding, mut effects) = (Sharding::new(1, 0).unwrap(), Vec::new());
            Machine::new(node(me).id, sharding, Arc::clone(&ring), Arrived::default()).step(
                view,
                Event::Tick,
                &mut effects,
            );
            effects.iter().filter(|effect| matches!(effect, Effect::AskReport { .. })).count()
        });
        assert_eq!(asks, [5, 0, 0, 0, 0]);
    }

    #[test]
    fn a_member_that_refuses_writes_reports_no_seals_so_that_no_partition_moves_to_it() {
        let ring = Arc::new(joining(3, 4));
        let mut machine = Machine::new(node(4).id, Sharding::new(1, 0).unwrap(), Arc::clone(&ring), Arrived::default());
        let reports_seals = [SchemaState::New, SchemaState::Restored, SchemaState::Confirmed].map(|schema_state| {
            let view = View {
                now: Mono::from_millis(1),
                ring_version: ring.version,
                schema: &Schema::default(),
                schema_state,
                hints: &HintCounts::default(),
                foreground: Foreground::default(),
                reaches: &|_| true,
                is_down: &|_| false,
            };
            machine.report(view).schema.is_some()
        });
        assert_eq!(reports_seals, [false, false, true]);
    }

    #[test]
    fn a_node_pulls_the_ring_of_a_peer_that_asks_under_a_newer_one() {
        let (ring, peer) = (Arc::new(joining(3, 4)), node(4).id);
        let mut machine = Machine::new(node(1).id, Sharding::new(1, 0).unwrap(), Arc::clone(&ring), Arrived::default());
        let (schema, hints) = (Schema::default(), HintCounts::default());
        let (now, ring_version) = (Mono::from_millis(1), ring.version);
        let view = View {
            now,
            ring_version,
            schema: &schema,
            schema_state: SchemaState::Confirmed,
            hints: &hints,
            foreground: Foreground::default(),
            reaches: &|_| true,
            is_down: &|_| false,
        };
        let pulls = [ring_version, ring_version + 1].map(|since| {
            let (first, last) = (kula_types::Token::MIN, kula_types::Token::MAX);
            let fetch = Fetch { since, keyspace: "kv".into(), first, last, after: None };
            let mut effects = Vec::new();
            machine.step(
                view,
                Event::Asked { from: peer, fetch, within: None, copied: Vec::new(), reply: Reply::ignored() },
                &mut effects,
            );
            effects.iter().any(|effect| matches!(effect, Effect::PullRing { from } if *from == peer))
        });
        assert_eq!(pulls, [false, true]);
    }
}
