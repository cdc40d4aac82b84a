//! Starts the tasks of anti-entropy and polls them. Pure: time, ring and links are arguments, and effects are returned.
//!
//! A task is an `async` function that awaits nothing but replies to effects. When such a reply arrives, on any thread, the
//! machine calls `wake`, and its owner answers with `Event::Woken`.

use crate::{
    CompareError, GetHolds, Heal, RunRepair, copies,
    heal::{self, Obstacle},
    limits,
    local::Data,
    node::Node,
    pass::{self, Pass},
    restoring,
    schedule::{DuePass, Schedule},
    seal::{self, Job, comparison, holds, plan, progress},
    serve,
};
use futures::{
    FutureExt, StreamExt,
    future::LocalBoxFuture,
    stream::FuturesUnordered,
    task::{ArcWake, waker},
};
use kula_handoff::HintCounts;
use kula_placement::Ring;
use kula_replica::{Restoring, SchemaState};
use kula_schema::{Schema, Table};
use kula_storage::{
    RepairRequest, Steer, UnsealedRequest,
    engine::{Incomplete, Seals, TokenSet},
};
use kula_streaming::sstables::CompareCopy;
use kula_transport::Inbound;
use kula_types::{Mono, NodeId, TableId, Timestamp, TokenSpan, span::millis};
use kula_wire::{
    Verb,
    verbs::{
        batches::ListBatches,
        repair::{
            AskVersions, CatchUp, FetchRows, ForgetHashes, HashRanges, HashRows, Lag, ListKeys, OfCopy, Push, Recent,
            Refused, Unsealed, Versions,
        },
        round::{AskHolds, AskJoined, AskWords, CanLead, Holds, JoinedRounds, TakeStep},
        seal::Blocker,
        status::IncompleteRanges,
    },
};
use std::{
    cell::Cell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    sync::{
        Arc, Weak,
        atomic::{AtomicBool, Ordering},
    },
    task::{Context, Poll, Waker},
    time::Duration,
};

pub use crate::{
    effect::{Effect, Note},
    node::Init,
};

/// Inputs of a step: the machine itself reads no clock and no shared state.
#[derive(Clone, Copy)]
pub struct View<'a> {
    pub now: Mono,
    pub wall: Timestamp,
    pub ring: &'a Arc<Ring>,
    pub schema: &'a Arc<Schema>,
    /// Hints that this node keeps, and could not keep.
    pub hints: &'a HintCounts,
    /// The time since which the link to a node is up; None if it is not.
    pub linked_since: &'a dyn Fn(NodeId) -> Option<Mono>,
}

pub enum Event {
    /// Comes every `limits::TICK`.
    Tick,
    /// The answer to a call of `wake`.
    Woken,
    Inbound(Inbound),
    Run(RunRepair),
    Steer(Steer),
    Heal(Heal),
    GetHolds(GetHolds),
    CompareCopy(CompareCopy),
    /// The restores that this node has not finished have changed.
    Restoring(Restoring),
    /// This node is a member of the first ring. No round has run without it, so its schema needs no confirmation.
    Founded,
}

/// The result of a task.
enum Ended {
    Served,
    ServedStep,
    Inspected,
    AskedToConfirm,
    Pass {
        pass: Box<Pass>,
        outcome: Result<(), CompareError>,
    },
    Attempted(Result<(), Obstacle>),
    CaughtUp {
        began: Mono,
        is_complete: bool,
    },
    /// A node has said whether it has the writes of `not_kept` hints.
    AskedToCatchUp {
        target: NodeId,
        not_kept: u64,
        has_all: bool,
    },
    Commanded,
    ComparedCopy,
    PulledRestored,
    Planned(Vec<Job>),
    SearchedForeignData,
    /// A part of a round, which has left its result in the node.
    ForRound,
}

/// A kind of task of which one runs at a time.
#[derive(Clone, Copy, Default)]
struct TaskSlot {
    is_running: bool,
    not_before: Mono,
}

/// Hints for one node that could not be kept.
struct Missed {
    not_kept: u64,
    /// Time at which that number was first seen.
    since: Mono,
    asking: TaskSlot,
}

pub struct Machine {
    node: Rc<Node>,
    tasks: FuturesUnordered<LocalBoxFuture<'static, Ended>>,
    waker: Waker,
    /// Whether an `Event::Woken` is on its way. Every step arms the waker anew, so each would add one to a busy mailbox.
    is_woken: Arc<AtomicBool>,
    schedule: Schedule,
    /// Requests of peers that are being served.
    serving: usize,
    serving_steps: usize,
    inspecting: TaskSlot,
    confirming: TaskSlot,
    healing: TaskSlot,
    /// The reason why the last attempt left ranges incomplete.
    obstacle: Option<Obstacle>,
    published: IncompleteRanges,
    catching_up: TaskSlot,
    pulling_restored: TaskSlot,
    planning: TaskSlot,
    searching_foreign_data: TaskSlot,
    /// The schema under which finished rounds were last forgotten.
    pruned_under: Weak<Schema>,
    /// Beginning of the last comparison with all peers that left nothing out.
    caught_up_since: Option<Mono>,
    missed: BTreeMap<NodeId, Missed>,
    /// The ring of the last `heal::leave_to_transfer`; None if a table has been marked as incomplete since.
    examined_ring: Option<Arc<Ring>>,
    /// Set while this node has accepted a loss as a sole member, and still takes itself for one.
    accepts_alone: bool,
    /// The operator's last word on the running task.
    steer: Rc<Cell<Steer>>,
    /// The seals that the shards were last told.
    agreed_seals: Arc<Seals>,
    /// The tokens whose seal was void at the last tick.
    voids: BTreeMap<TableId, TokenSet>,
}

struct Wake<F>(F);

impl<F: Fn() + Send + Sync> ArcWake for Wake<F> {
    fn wake_by_ref(wake: &Arc<Self>) {
        wake.0();
    }
}

impl TaskSlot {
    /// Whether the task may begin now. If so, it counts as running.
    fn begin(&mut self, now: Mono) -> bool {
        let may_begin = !self.is_running && now >= self.not_before;
        self.is_running |= may_begin;
        may_begin
    }

    fn end(&mut self, not_before: Mono) {
        *self = TaskSlot { is_running: false, not_before };
    }
}

impl Machine {
    /// `wake` must be quick, and lead to an `Event::Woken`. It is not called again before that event.
    pub fn new(init: Init, wake: impl Fn() + Send + Sync + 'static) -> Machine {
        let is_woken = Arc::new(AtomicBool::new(false));
        let was_woken = is_woken.clone();
        let wake_once = move || {
            if !was_woken.swap(true, Ordering::AcqRel) {
                wake();
            }
        };
        Machine {
            tasks: FuturesUnordered::new(),
            waker: waker(Arc::new(Wake(wake_once))),
            is_woken,
            schedule: Schedule::new(init.config.interval),
            serving: 0,
            serving_steps: 0,
            inspecting: TaskSlot::default(),
            confirming: TaskSlot::default(),
            healing: TaskSlot { is_running: false, not_before: init.now.after(limits::HEAL_AFTER) },
            obstacle: None,
            published: IncompleteRanges::default(),
            catching_up: TaskSlot::default(),
            pulling_restored: TaskSlot::default(),
            planning: TaskSlot::default(),
            searching_foreign_data: TaskSlot::default(),
            pruned_under: Weak::new(),
            caught_up_since: None,
            missed: BTreeMap::new(),
            examined_ring: None,
            accepts_alone: init.accepts_alone && init.ring.nodes.len() == 1,
            steer: Rc::new(Cell::new(Steer::Resume)),
            agreed_seals: Arc::default(),
            voids: BTreeMap::new(),
            node: Rc::new(Node::new(init)),
        }
    }

    /// Goes on with the round of the last process, if `start` has it, and stores progress from now on if that is durable.
    #[must_use]
    pub fn resuming(self, start: progress::Start) -> Machine {
        self.node.seal.resume(start, &self.node.schema());
        self
    }

    /// Carries out a `MarkIncomplete`. The next step returns its effects.
    pub fn mark_incomplete(&mut self, table: TableId) {
        self.node.flushed_under.take();
        self.examined_ring = None;
        heal::mark_incomplete(&self.node, table);
    }

    /// The tokens of a table that are marked as incomplete, whether or not that is stored yet.
    pub fn incomplete_tokens(&self, table: TableId) -> TokenSet {
        self.node.incomplete().of(table)
    }

    /// The progress of a healing that copies SSTables.
    pub fn healing(&self, now: Mono) -> Option<kula_wire::verbs::status::Healing> {
        self.node.copying.borrow().upgrade()?.progress(now)
    }

    /// Carries out an `EndRound`. The next step returns its effects.
    pub fn end_round(&mut self, restoring: Option<&BTreeSet<TableId>>) {
        self.node.flushed_under.take();
        let is_spared = |table| restoring.is_some_and(|tables| !tables.is_empty() && !tables.contains(&table));
        self.node.count_loss(|table| if is_spared(table) { TokenSet::default() } else { TokenSet::all() });
    }

    /// The members that hold ranges; None unless this node leads the rounds.
    pub fn holds(&self) -> Option<Holds> {
        self.node.seal.is_leader().then(|| holds::own(&self.node, None))
    }

    /// Lets healing copy SSTables.
    pub fn copy_by(&mut self, rules: Option<kula_streaming::sstables::PieceRules>) {
        self.node.piece_rules.set(rules);
    }

    pub fn set_cores(&mut self, cores: usize) {
        self.node.cores.set(cores.max(1));
    }

    /// Lets the healing of this start leave sealed data alone, if a round has flushed all of it. Must follow `resuming`.
    pub fn has_lost_only_records(&mut self) {
        let (node, ring) = (&self.node, self.node.ring());
        if *node.incomplete() == Incomplete::Everything && node.seal.is_flushed_under(&ring) {
            node.flushed_under.replace(Some(node.schema()));
        }
    }

    /// Replaces `repair.budget`.
    pub fn set_budget(&mut self, bytes_per_second: u64) {
        self.node.budget.set(bytes_per_second.max(limits::BUDGET_MIN));
    }

    /// Changes `repair.interval`.
    pub fn set_interval(&mut self, interval: std::time::Duration) {
        if self.node.interval.replace(interval) != interval {
            self.schedule.set_interval(interval);
        }
    }

    /// The ranges that count for no read here, as of the last step.
    pub fn incomplete(&self) -> &IncompleteRanges {
        &self.published
    }

    /// The state that the replicas must know after each step.
    pub fn schema_state(&self) -> SchemaState {
        self.node.schema_state.get()
    }

    /// The restores that the replicas and streaming must know after each step.
    pub fn restoring(&self) -> Arc<Restoring> {
        self.node.restoring.borrow().clone()
    }

    /// Sets the restores that were unfinished at the start.
    #[must_use]
    pub fn with_restoring(self, restoring: Arc<Restoring>) -> Machine {
        self.node.restoring.replace(restoring);
        self
    }

    /// Lets the comparisons that this node leads yield to clients.
    pub fn pace_by(&mut self, pacer: kula_resources::Pacer) {
        self.node.pacer.replace(pacer);
    }

    /// The members with which some data has not been compared for `limits::OVERDUE_INTERVALS`, each with that time.
    pub fn overdue(&self) -> Vec<(NodeId, Duration)> {
        let (ring, schema) = (self.node.ring(), self.node.schema());
        let mut overdue = self.schedule.overdue(self.node.now.get());
        overdue.retain(|(peer, _)| {
            // The tables of a keyspace have the same owners.
            let mut seen = BTreeSet::new();
            let mut tables =
                schema.tables().filter(|it| pass::has_anti_entropy(&ring, it) && seen.insert(&it.keyspace));
            tables.any(|table| !self.node.shared(table, *peer).is_empty())
        });
        overdue
    }

    /// The comparison for a round that takes longer here than `repair.seal_every`, until a later one has ended in time.
    pub fn lag(&self) -> Option<Lag> {
        comparison::lag(&self.node)
    }

    pub fn step(&mut self, view: View<'_>, event: Event, effects: &mut Vec<Effect>) {
        self.node.now.set(view.now);
        self.node.wall.set(view.wall);
        self.node.ring.replace(view.ring.clone());
        self.node.schema.replace(view.schema.clone());
        if self.examined_ring.as_ref().is_none_or(|ring| ring.version != view.ring.version) {
            let earlier = self.examined_ring.replace(view.ring.clone());
            heal::leave_to_transfer(&self.node, earlier.as_ref().unwrap_or(view.ring));
        }
        // A copy from before the cluster grew learns of a ring that others have decided.
        if view.ring.nodes.len() > 1 && std::mem::take(&mut self.accepts_alone) && view.ring.voters() != [self.node.me]
        {
            heal::publish(&self.node, Incomplete::Everything);
            let Node { me, schema_state, .. } = &*self.node;
            schema_state.set(seal::schema_state_at_start(*me, view.ring, &Incomplete::Everything));
        }
        match event {
            Event::Tick => self.tick(view),
            // Unlike a store, a swap lets the poll below see the replies whose wakes were left out.
            Event::Woken => _ = self.is_woken.swap(false, Ordering::AcqRel),
            Event::Founded if self.schema_state() == SchemaState::New => {
                self.node.schema_state.set(SchemaState::Confirmed)
            }
            Event::Founded => {}
            Event::Inbound(inbound) => self.serve(inbound),
            Event::Run(RunRepair { table, progress, reply }) => {
                let steer = self.steer.clone();
                steer.set(Steer::Resume);
                self.spawn(async move |node| {
                    reply.send(pass::repair(node, table, &steer, &progress).await);
                    Ended::Commanded
                });
            }
            Event::GetHolds(GetHolds { about, reply }) => self.spawn(async move |node| {
                reply.send(holds::of_leader(node, about).await);
                Ended::ForRound
            }),
            Event::CompareCopy(CompareCopy { piece, control, reply }) => self.spawn(async move |node| {
                let compared = copies::compare(node, &piece, &control).await;
                reply.send(compared.map_err(|failure| format!("a comparison with a second owner failed: {failure}")));
                Ended::ComparedCopy
            }),
            Event::Restoring(next) => self.set_restoring(next),
            Event::Steer(steer) => self.steer.set(steer),
            Event::Heal(Heal { table, accepts_loss, reply }) => {
                let steer = self.steer.clone();
                steer.set(Steer::Resume);
                self.spawn(async move |node| {
                    reply.send(heal::on_command(node, table, accepts_loss, &steer).await);
                    Ended::Commanded
                });
            }
        }
        self.poll(view);
        while let Some(job) = comparison::next(&self.node) {
            self.spawn(async |node| {
                job.run(node).await;
                Ended::ForRound
            });
            self.poll(view);
        }
        effects.append(&mut self.node.effects.borrow_mut());
    }

    fn set_restoring(&mut self, next: Restoring) {
        let (next, was_behind) = (self.restoring().followed_by(next), restoring::is_behind(&self.node));
        if next == *self.restoring() {
            return;
        }
        // A restore that is abandoned leaves this replica short, and its peers may be the ones that lead the passes.
        let is_abandoned = was_behind && next.is_empty();
        self.node.restoring.replace(Arc::new(next));
        self.pulling_restored.not_before = Mono::default();
        if is_abandoned {
            self.catch_up(Duration::ZERO);
        }
    }

    fn poll(&mut self, view: View<'_>) {
        while let Poll::Ready(Some(ended)) = self.tasks.poll_next_unpin(&mut Context::from_waker(&self.waker)) {
            self.ended(view, ended);
        }
    }

    fn spawn(&self, task: impl AsyncFnOnce(&Node) -> Ended + 'static) {
        let node = self.node.clone();
        self.tasks.push(async move { task(&node).await }.boxed_local());
    }

    fn tick(&mut self, view: View<'_>) {
        let (now, peers) = (view.now, self.node.peers());
        self.schedule.set_peers(now, &peers.iter().copied().filter(|peer| self.node.me < *peer).collect::<Vec<_>>());
        let links: BTreeMap<_, _> =
            peers.iter().filter_map(|peer| Some((*peer, (view.linked_since)(*peer)?))).collect();
        self.schedule.set_absent_leaders(
            now,
            peers.iter().copied().filter(|peer| *peer < self.node.me && !links.contains_key(peer)),
        );
        let before = self.node.links.replace(links.clone());
        if before != links {
            self.schedule.hurry(now);
            links.keys().filter(|peer| !before.contains_key(peer)).for_each(|it| self.schedule.link_came_up(now, *it));
            self.catching_up.not_before = self.catching_up.not_before.min(now.after(self.schedule.soon()));
            self.pulling_restored.not_before = now;
        }
        if self.inspecting.begin(now) {
            self.spawn(async |node| {
                heal::inspect(node).await;
                Ended::Inspected
            });
        }
        let is_member = view.ring.node(self.node.me).is_some();
        if self.schema_state() != SchemaState::Confirmed && is_member && self.confirming.begin(now) {
            self.spawn(async |node| {
                // After a failure the next tick asks again.
                drop(heal::confirm_schema(node).await);
                Ended::AskedToConfirm
            });
        }
        if restoring::is_behind(&self.node) && self.pulling_restored.begin(now) {
            self.spawn(async |node| {
                restoring::catch_up(node).await;
                Ended::PulledRestored
            });
        }
        self.begin_passes(now);
        self.ask_to_catch_up(view);
        self.tend_rounds(view);
        self.tell_seals(view.schema);
        self.hurry_after_voids(view);
        comparison::tick(&self.node);
        let Node { unsealed_read_bytes, recent_read_bytes, other_read_bytes, .. } = &*self.node;
        let [unsealed_bytes, recent_bytes, other_bytes] =
            [unsealed_read_bytes, recent_read_bytes, other_read_bytes].map(Cell::take);
        if unsealed_bytes + recent_bytes + other_bytes > 0 {
            self.node.note(Note::Read { unsealed_bytes, recent_bytes, other_bytes });
        }
    }

    /// Brings the passes forward after a void, because owners may differ below that seal.
    fn hurry_after_voids(&mut self, View { now, schema, .. }: View<'_>) {
        let void_tokens = |table: &Table| {
            let seals =
                table.seals_over(TokenSpan::ALL).filter(|(_, it)| it.agreed().is_none() && it.given_up.is_some());
            seals.map(|(tokens, _)| tokens).collect::<TokenSet>()
        };
        let voided = schema.tables().filter(|table| table.highest_seal().given_up.is_some());
        let voids = BTreeMap::from_iter(voided.map(|table| (table.id, void_tokens(table))));
        let is_new = |(table, tokens): (&TableId, &TokenSet)| {
            !tokens.without(self.voids.get(table).unwrap_or(&TokenSet::default())).is_empty()
        };
        if voids.iter().any(is_new) {
            self.schedule.hurry(now);
        }
        self.voids = voids;
    }

    /// Lets merges keep sealed SSTables apart.
    fn tell_seals(&mut self, schema: &Schema) {
        let seals = seal::agreed_seals(schema);
        if seals != *self.agreed_seals {
            self.agreed_seals = Arc::new(seals);
            for shard in 0..self.node.sharding.shards() {
                let request = RepairRequest::Unsealed(UnsealedRequest::SetSeals(self.agreed_seals.clone()));
                self.node.effect(Effect::Shard { shard, request });
            }
        }
    }

    fn tend_rounds(&mut self, View { now, ring, schema, .. }: View<'_>) {
        if !std::mem::replace(&mut self.pruned_under, Arc::downgrade(schema)).ptr_eq(&self.pruned_under) {
            seal::forget_finished(&self.node);
        }
        if self.node.seal.take_foreign_check() && ring.transfer.is_none() && self.searching_foreign_data.begin(now) {
            self.spawn(async |node| {
                // After a failure the next round searches again.
                seal::check_foreign_data(node).await.unwrap_or_default();
                Ended::SearchedForeignData
            });
        }
        let Some(interval) = self.node.config.seal_every else { return };
        if self.node.seal.take_news() {
            self.planning.not_before = now;
        }
        if plan::has_work(&self.node, interval) && self.planning.begin(now) {
            self.spawn(async move |node| Ended::Planned(plan::plan(node, interval).await));
        }
    }

    fn begin_passes(&mut self, now: Mono) {
        while let Some(DuePass { peer, pass, aside, covered }) = self.schedule.next(now, |peer| self.node.reaches(peer))
        {
            let mut pass = pass.unwrap_or_else(|| Pass::in_background(&self.node, peer, aside, covered));
            self.spawn(async move |node| {
                let outcome = pass.run(node, None).await;
                Ended::Pass { pass: Box::new(pass), outcome }
            });
        }
    }

    /// Tells the nodes for which hints could not be kept to compare, and asks them whether they have.
    fn ask_to_catch_up(&mut self, view: View<'_>) {
        let lacking = || view.hints.targets.iter().filter(|hints| hints.not_kept > 0);
        self.missed
            .retain(|target, it| lacking().any(|hints| (hints.target, hints.not_kept) == (*target, it.not_kept)));
        for hints in lacking() {
            let (target, not_kept, now) = (hints.target, hints.not_kept, view.now);
            let asking = TaskSlot { is_running: false, not_before: now.after(self.schedule.soon()) };
            let missed = self.missed.entry(target).or_insert(Missed { not_kept, since: now, asking });
            if hints.count == 0 && self.node.reaches(target) && missed.asking.begin(now) {
                let request = CatchUp { missed_ms_ago: millis(now.since(missed.since)) };
                self.spawn(async move |node| {
                    let has_all = node.ask(target, &request).await.is_ok_and(|received| received.answer);
                    Ended::AskedToCatchUp { target, not_kept, has_all }
                });
            }
        }
    }

    fn ended(&mut self, view: View<'_>, ended: Ended) {
        let now = view.now;
        match ended {
            Ended::Served => self.serving -= 1,
            Ended::ServedStep => self.serving_steps -= 1,
            Ended::Inspected => {
                self.inspecting.end(now);
                if heal::is_needed(&self.node) && self.healing.begin(now) {
                    self.spawn(async |node| Ended::Attempted(heal::attempt(node, None, false).await));
                }
                self.publish();
            }
            Ended::AskedToConfirm => self.confirming.end(now),
            Ended::Pass { pass, outcome } => {
                self.schedule.ended(now, *pass, outcome);
                self.begin_passes(now);
            }
            Ended::Attempted(outcome) => {
                self.obstacle = outcome.err();
                self.healing.end(if self.obstacle.is_some() { now.after(limits::HEAL_RETRY) } else { now });
                self.publish();
            }
            Ended::CaughtUp { began, is_complete } => {
                self.caught_up_since = if is_complete { Some(began) } else { self.caught_up_since };
                self.catching_up.end(began.after(self.schedule.gap()));
            }
            Ended::AskedToCatchUp { target, not_kept, has_all } => {
                self.missed.entry(target).and_modify(|missed| missed.asking.end(now.after(limits::TICK)));
                // Guests are no part of any comparison, and may be the last copies of their writes.
                let mut hints = view.hints.targets.iter().filter(|hints| hints.target == target);
                if has_all && hints.any(|hints| hints.not_kept == not_kept && !hints.has_guests) {
                    self.node.effect(Effect::CaughtUp { target });
                }
            }
            Ended::Commanded => self.publish(),
            Ended::PulledRestored => self.pulling_restored.end(now.after(limits::HEAL_RETRY)),
            Ended::Planned(jobs) => {
                let interval = self.node.config.seal_every.unwrap_or_default();
                self.planning.end(now.after(limits::GAP_MIN.min(interval / 4)));
                for job in jobs {
                    self.spawn(async move |node| {
                        job.run(node, interval).await;
                        Ended::ForRound
                    });
                }
            }
            Ended::SearchedForeignData => self.searching_foreign_data.end(now),
            Ended::ComparedCopy | Ended::ForRound => {}
        }
    }

    fn publish(&mut self) {
        // The obstacle is that of the last attempt, and the next one may copy for hours.
        let is_copying = self.healing(self.node.now.get()).is_some();
        self.obstacle.take_if(|_| is_copying || !heal::is_needed(&self.node));
        let report = heal::report(&self.node, self.obstacle.as_ref());
        if report != self.published {
            // Comparisons have left these ranges out, and other owners may lack writes that only this node took.
            if report.partitions.is_empty() {
                self.schedule.hurry(self.node.now.get());
            }
            self.published = report.clone();
            self.node.effect(Effect::Publish(report));
        }
    }

    /// A request that cannot be decoded is dropped, so the peer gets no answer.
    fn serve(&mut self, inbound: Inbound) {
        match inbound.verb {
            HashRanges::CODE => self.answer(inbound, Refused::Busy, async |node, asked: HashRanges| {
                serve::hash_ranges(node, asked, Data::All).await
            }),
            Unsealed::<HashRanges>::CODE => {
                self.answer(inbound, Refused::Busy, async |node, asked: Unsealed<HashRanges>| {
                    serve::hash_ranges(node, asked.0, Data::Unsealed).await
                })
            }
            OfCopy::<HashRanges>::CODE => self.answer(inbound, Refused::Busy, serve::hash_copied_ranges),
            ListKeys::CODE => self.answer(inbound, Refused::Busy, async |node, asked: ListKeys| {
                serve::list_keys(node, asked, Data::All).await
            }),
            Unsealed::<ListKeys>::CODE => {
                self.answer(inbound, Refused::Busy, async |node, asked: Unsealed<ListKeys>| {
                    serve::list_keys(node, asked.0, Data::Unsealed).await
                })
            }
            HashRows::CODE => self.answer(inbound, Refused::Busy, async |node, asked: HashRows| {
                serve::hash_rows(node, asked, Data::All).await
            }),
            Unsealed::<HashRows>::CODE => {
                self.answer(inbound, Refused::Busy, async |node, asked: Unsealed<HashRows>| {
                    serve::hash_rows(node, asked.0, Data::Unsealed).await
                })
            }
            FetchRows::CODE => self.answer(inbound, Refused::Busy, async |node, asked: FetchRows| {
                serve::fetch_rows(node, asked, Data::All).await
            }),
            Recent::<HashRanges>::CODE => self.answer_recent::<HashRanges, _>(inbound, serve::hash_ranges),
            Recent::<ListKeys>::CODE => self.answer_recent::<ListKeys, _>(inbound, serve::list_keys),
            Recent::<HashRows>::CODE => self.answer_recent::<HashRows, _>(inbound, serve::hash_rows),
            Recent::<FetchRows>::CODE => self.answer_recent::<FetchRows, _>(inbound, serve::fetch_rows),
            ForgetHashes::CODE => {
                if let Ok(request) = inbound.read() {
                    serve::forget_hashes(&self.node, &request);
                    inbound.reply_of::<ForgetHashes>().send(());
                }
            }
            Push::CODE => self.answer(inbound, Refused::Busy, serve::push),
            TakeStep::CODE => self.answer(inbound, Blocker::Busy.into(), seal::take_step),
            AskWords::CODE => self.answer(inbound, Blocker::Busy, seal::words::answer),
            CanLead::CODE => inbound.reply_of::<CanLead>().send(plan::can_lead(&self.node)),
            AskJoined::CODE => {
                if let Ok(AskJoined { known }) = inbound.read() {
                    let rounds = self.node.seal.rounds_beside(&known);
                    inbound.reply_of::<AskJoined>().send(JoinedRounds { rounds });
                }
            }
            AskHolds::CODE => {
                if let Ok(AskHolds { about }) = inbound.read() {
                    inbound.reply_of::<AskHolds>().send(holds::own(&self.node, about));
                }
            }
            ListBatches::CODE => self.answer(inbound, Blocker::Busy, seal::batches::answer),
            AskVersions::CODE => {
                let versions =
                    Versions { ring_version: self.node.ring().version, schema: self.node.schema().digest().0 };
                inbound.reply_of::<AskVersions>().send(versions);
            }
            _ => {
                if let Ok(CatchUp { missed_ms_ago }) = inbound.read() {
                    inbound.reply_of::<CatchUp>().send(self.catch_up(Duration::from_millis(missed_ms_ago)));
                }
            }
        }
    }

    fn answer_recent<V: 'static, T: Send + 'static>(
        &mut self,
        inbound: Inbound,
        serve: impl AsyncFnOnce(&Node, V, Data) -> Result<T, Refused> + 'static,
    ) where
        Recent<V>: Verb<Answer = Result<T, Refused>>,
    {
        self.answer(inbound, Refused::Busy, async |node, Recent { since, verb }| {
            serve(node, verb, Data::Recent { since }).await
        });
    }

    fn answer<T: Send + 'static, E: Send + 'static, V: Verb<Answer = Result<T, E>> + 'static>(
        &mut self,
        inbound: Inbound,
        busy: E,
        serve: impl AsyncFnOnce(&Node, V) -> V::Answer + 'static,
    ) {
        let Ok(request) = inbound.read::<V>() else { return };
        let reply = inbound.reply_of::<V>();
        // Steps wait for comparisons, so neither kind may crowd out the other.
        let is_step = [TakeStep::CODE, AskWords::CODE, ListBatches::CODE].contains(&V::CODE);
        let max = if is_step { limits::STEPS_SERVED_MAX } else { self.node.served_max() };
        let serving = if is_step { &mut self.serving_steps } else { &mut self.serving };
        if *serving >= max {
            return reply.send(Err(busy));
        }
        *serving += 1;
        self.spawn(async move |node| {
            reply.send(serve(node, request).await);
            if is_step { Ended::ServedStep } else { Ended::Served }
        });
    }

    /// Whether this node has compared every table with all peers since it missed writes. Begins to, if it has not.
    fn catch_up(&mut self, missed_ago: Duration) -> bool {
        let began = self.node.now.get();
        if self.caught_up_since.is_some_and(|since| began.since(since) < missed_ago) {
            return pass::background_tables(&self.node).len() == self.node.schema().tables().count();
        }
        if self.catching_up.begin(began) {
            self.spawn(async move |node| Ended::CaughtUp { began, is_complete: pass::catch_up(node).await });
        }
        false
    }
}
