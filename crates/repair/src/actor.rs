//! The shell of anti-entropy: a timer, peers and operators → machine → peers, shards and replicas.

use crate::{
    CompareError, EndRound, GetHolds, Heal, MarkIncomplete, RepairConfig, RunRepair, SetRestoring, SteerRepair,
    incomplete, limits,
    machine::{Effect, Event, Init, Machine, Note, View},
    metrics::Metrics,
    progress, seal,
};
use actix::prelude::{Actor, AsyncContext, Handler};
use kula_actor::{
    ActorRef, ActorThread, ChildSpec, KulaContext, MailboxConfig, Message, OnPanic, Registry, Reply, Snapshot,
    Subscriber, child, supervised,
};
use kula_catalog::{CatalogActor, SchemaHandle};
use kula_clock::{Clock, Entropy};
use kula_disk::Disk;
use kula_handoff::{Handoff, HintCounts};
use kula_replica::Replicas;
use kula_ring::{RingChanged, RingHandle};
use kula_storage::{StorageHandles, engine::Incomplete};
use kula_streaming::{CleanUpExactly, StreamingActor, sstables::CompareCopy};
use kula_transport::{InboundBatch, LinkState, Peers};
use kula_types::{NodeId, TableId, span::millis};
use kula_wire::{
    Lane, Service,
    verbs::{seal::Blocked, status::IncompleteRanges},
};
use slog::Logger;
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The parts of a node that anti-entropy needs.
#[derive(Clone)]
pub struct Spawn {
    pub config: RepairConfig,
    /// The ranges that the shards were told at the start.
    pub incomplete: Arc<Incomplete>,
    /// As in `incomplete::at_start`.
    pub accepts_alone: bool,
    /// Whether those ranges lack nothing but damaged records of the commit log.
    pub has_lost_only_records: bool,
    pub cores: usize,
    pub disk: Arc<dyn Disk>,
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    pub ring: RingHandle,
    pub schema: SchemaHandle,
    pub peers: Peers,
    pub storage: StorageHandles,
    pub replicas: Replicas,
    pub handoff: Handoff,
    pub catalog: ActorRef<CatalogActor>,
    pub streaming: ActorRef<StreamingActor>,
    pub movers: kula_streaming::sstables::Movers,
    /// Carries out `Effect::DrainRequests`. Coordinators are a layer above this crate.
    pub drain_requests: Arc<dyn Fn(Reply<bool>) + Send + Sync>,
    /// Answers `Effect::FindRestores`. Backups are a layer above this crate.
    pub restoring_tables: fn(&dyn Disk) -> Option<BTreeSet<TableId>>,
    pub registry: Registry,
    pub log: Logger,
}

/// The handle of anti-entropy, for operators.
#[derive(Clone)]
pub struct Repair {
    pub actor: ActorRef<RepairActor>,
    pub incomplete: Snapshot<IncompleteRanges>,
    /// `repair.seal_every`; None if it is off.
    pub seal_every: Option<std::time::Duration>,
}

pub struct RepairActor {
    parts: Spawn,
    /// Made at the first step, because it needs the actor's own address.
    machine: Option<Machine>,
    /// The latest state, with which the machine begins again after a panic.
    incomplete: Snapshot<Incomplete>,
    published: Snapshot<IncompleteRanges>,
    hints: Snapshot<HintCounts>,
    /// By peer: the failure that was logged last, so that each is logged once.
    failures: BTreeMap<NodeId, CompareError>,
    /// The last thing that held up a round since one was complete, so that it is logged once.
    blocked: Option<Blocked>,
    started: kula_types::Mono,
    /// The time of the next update of the metrics of held ranges.
    gauges_due: kula_types::Mono,
    /// The latest horizon in the count of rounds. Its ranges may be sealed in several parts.
    counted: Option<kula_types::Horizon>,
    metrics: Metrics,
}

#[derive(Message)]
#[rtype(result = "()")]
struct Woken;

/// Creates the actor `repair`. It needs a thread of its own, because it hashes data and syncs a small file.
pub fn spawn(parts: Spawn, thread: ActorThread, registry: &Registry) -> (Repair, ChildSpec) {
    let (me, ring) = (parts.peers.me().node, parts.ring.load());
    parts.replicas.set_schema_state(seal::schema_state_at_start(me, &ring, &parts.incomplete));
    let (incomplete, published) = (Snapshot::new(parts.incomplete.clone()), Snapshot::new(Arc::default()));
    let (peers, movers, shown) = (parts.peers.clone(), parts.movers.clone(), published.clone());
    let (now, seal_every) = (parts.clock.mono(), parts.config.seal_every);
    let mailbox = MailboxConfig { cap: limits::MAILBOX };
    let (actor, child) = child(registry, "repair", mailbox, OnPanic::Restart, thread, move || RepairActor {
        machine: None,
        incomplete: incomplete.clone(),
        published: published.clone(),
        hints: parts.handoff.counts(),
        failures: BTreeMap::new(),
        blocked: None,
        started: now,
        gauges_due: now,
        counted: None,
        metrics: Metrics::new(&parts.registry),
        parts: parts.clone(),
    });
    peers.register(Service::Repair, Subscriber::from(&actor));
    movers.compare_by(Subscriber::from(&actor));
    (Repair { actor, incomplete: shown, seal_every }, child)
}

impl RepairActor {
    fn run(&mut self, event: Event, ctx: &mut KulaContext<Self>) {
        let parts = &self.parts;
        let (now, ring, schema, hints) =
            (parts.clock.mono(), parts.ring.load(), parts.schema.load(), self.hints.load());
        let load = || progress::at_start(&*parts.disk, parts.storage.sync_mode(), &self.incomplete.load());
        let start = match self.machine.is_none().then(load).transpose() {
            Ok(start) => start,
            Err(error) => return ctx.fence(format!("{} cannot be removed: {error}", progress::FILE)),
        };
        let machine = self.machine.get_or_insert_with(|| {
            let (me, handle) = (parts.peers.me().node, ctx.actor_ref().clone());
            let init = Init {
                me,
                sharding: parts.storage.sharding(),
                config: parts.config,
                ring: ring.clone(),
                schema: schema.clone(),
                incomplete: self.incomplete.load(),
                accepts_alone: parts.accepts_alone,
                // Rounds of the seal tell two processes apart by it, so without entropy the supervisor starts the actor again.
                actor: kula_types::Actor::of(me, parts.entropy.draw().unwrap_or_else(|error| panic!("{error}"))),
                now,
            };
            // Past the mailbox's bound: the machine wakes once until it gets the event. Fails only while the node stops.
            let mut machine = Machine::new(init, move || drop(handle.tell_forced(Woken)))
                .resuming(start.unwrap_or_default())
                .with_restoring(parts.replicas.restoring().load());
            machine.pace_by(parts.registry.pacer().clone());
            machine.set_cores(parts.cores);
            if parts.has_lost_only_records {
                machine.has_lost_only_records();
            }
            machine.copy_by(Some(parts.movers.rules));
            machine
        });
        machine.set_budget(parts.registry.rates().repair.get().unwrap_or(parts.config.budget));
        machine.set_interval(parts.registry.tunables().repair_interval.get().unwrap_or(parts.config.interval));
        let linked_since = |node| match parts.peers.link_state(node)? {
            LinkState::Up { since } => Some(since),
            LinkState::Connecting | LinkState::Refused(_) | LinkState::Down { .. } => None,
        };
        let wall = parts.clock.wall();
        let view = View { now, wall, ring: &ring, schema: &schema, hints: &hints, linked_since: &linked_since };
        let mut effects = Vec::new();
        machine.step(view, event, &mut effects);
        parts.replicas.set_schema_state(machine.schema_state());
        if !Arc::ptr_eq(&parts.replicas.restoring().load(), &machine.restoring()) {
            parts.replicas.restoring().store(machine.restoring());
        }
        effects.into_iter().for_each(|effect| self.carry_out(effect, ctx));
    }

    fn carry_out(&mut self, effect: Effect, ctx: &mut KulaContext<Self>) {
        let parts = &self.parts;
        match effect {
            Effect::Ask { to, verb, body, deadline, reply } => {
                parts.peers.request(to, Lane::Bulk, verb, body, deadline, reply);
            }
            // Fails only while the node stops.
            Effect::Shard { shard, request } => drop(parts.storage.shards[usize::from(shard)].tell_forced(request)),
            Effect::Closed { shard, request } => drop(parts.storage.shards[usize::from(shard)].tell_forced(request)),
            Effect::ListSstables { shard, reply } => {
                drop(parts.storage.shards[usize::from(shard)].tell_forced(kula_storage::MoveRequest::List { reply }));
            }
            Effect::FindCeiling { shard, range, reply } => reply.send(range.ceiling(&*parts.disk, shard)),
            Effect::Copy { piece, control, reply } => parts.movers.copy(piece, control, reply),
            Effect::Apply { shard, requests } => parts.replicas.submit(usize::from(shard), requests),
            Effect::Wake { after, reply } => drop(ctx.run_later(after, |_, _| reply.send(()))),
            Effect::Store(state) => {
                if let Err(error) = incomplete::store(&*parts.disk, &state) {
                    slog::warn!(parts.log, "the next start compares the incomplete ranges again: {error}";
                        "event" => "incomplete_not_stored");
                }
                self.incomplete.store(state);
            }
            Effect::StoreProgress(stored) => {
                if let Err(error) = progress::store(&*parts.disk, stored.as_deref()) {
                    ctx.fence(format!("{} cannot be removed: {error}", progress::FILE));
                }
            }
            Effect::Publish(ranges) => self.publish(ranges),
            Effect::CaughtUp { target } => {
                slog::info!(parts.log, "a node has the writes for which no hints were kept"; "event" => "caught_up",
                    "peer" => parts.ring.peek().name_of(target));
                parts.handoff.healed(target, Reply::ignored());
            }
            Effect::DrainRequests { reply } => (parts.drain_requests)(reply),
            Effect::StorePledges { pledges, reply } => reply.send(pledges.store(&*parts.disk)),
            Effect::FindRestores { reply } => reply.send((parts.restoring_tables)(&*parts.disk)),
            Effect::SettleReplicas { reply } => parts.replicas.settle(reply),
            Effect::SettleVotes { horizon, scope, reply } => {
                parts.replicas.votes().settle_within(horizon, scope, reply)
            }
            Effect::MarkVotesLost { reply } => parts.replicas.votes().mark_lost(reply),
            Effect::FindHinted { reply } => parts.handoff.find_hinted(reply),
            // After a refusal the next round asks again.
            Effect::CleanUp => drop(parts.streaming.tell(CleanUpExactly)),
            // A refusal drops the reply, which ends the round.
            Effect::AdvanceSeals(advance) => drop(parts.catalog.tell(*advance)),
            Effect::Note(note) => self.note(note),
        }
    }

    fn publish(&self, ranges: IncompleteRanges) {
        let (log, count) = (&self.parts.log, ranges.partitions.len());
        if count == 0 {
            slog::info!(log, "all ranges are whole"; "event" => "whole");
        } else if ranges.cause != self.published.peek().cause {
            slog::warn!(log, "ranges count for no read here: {}", ranges.cause; "event" => "incomplete", "ranges" => count);
        }
        self.metrics.incomplete.set(i64::try_from(count).unwrap_or(i64::MAX));
        self.published.store(Arc::new(ranges));
    }

    fn note(&mut self, note: Note) {
        let log = &self.parts.log;
        match note {
            Note::Compared { peer, totals, failure } => {
                let name = self.parts.ring.peek().name_of(peer);
                self.metrics.count(totals);
                if totals.differences > 0 {
                    slog::info!(log, "replicas differed: {totals}"; "event" => "anti_entropy_repaired", "peer" => &name);
                }
                let Some(failure) = failure else {
                    self.metrics.passes.inc();
                    self.failures.remove(&peer);
                    return;
                };
                self.metrics.unfinished.inc();
                self.failures.retain(|node, _| self.parts.ring.peek().node(*node).is_some());
                if self.failures.insert(peer, failure) != Some(failure) {
                    slog::info!(log, "not everything is compared with {name}: {failure}"; "event" => "anti_entropy_unfinished");
                }
            }
            Note::Pulled { totals } => self.metrics.count(totals),
            Note::Whole { table, tokens, is_given_up: true } => {
                slog::warn!(log, "incomplete ranges are served as they are"; "event" => "loss_accepted", "table" => %table,
                    "spans" => tokens.spans().len());
            }
            Note::Whole { .. } => {}
            Note::Voided { table, short } => {
                let names = Vec::from_iter(short.into_iter().map(|owner| self.parts.ring.peek().name_of(owner)));
                slog::warn!(log, "a replica lacks sealed rows that another one has; all data of the table is compared again";
                    "event" => "seal_voided", "table" => self.name_of(table), "peer" => names.join(" "));
            }
            Note::Restored { table } => {
                slog::info!(log, "another replica has sent the rows of a restore that stopped here";
                    "event" => "restore_repaired", "table" => self.name_of(table));
            }
            Note::Read { unsealed_bytes, recent_bytes, other_bytes } => {
                self.metrics.unsealed_read_bytes.inc_by(unsealed_bytes + recent_bytes);
                self.metrics.other_read_bytes.inc_by(other_bytes);
            }
            Note::Sealed { horizon } => {
                slog::info!(log, "tombstones up to {} may be dropped", horizon.date.to_rfc3339(); "event" => "sealed",
                    "epoch" => horizon.epoch);
                self.metrics.rounds.inc_by(u64::from(Some(horizon) > self.counted));
                self.counted = self.counted.max(Some(horizon));
                self.blocked = None;
            }
            Note::SealBlocked(blocked) => {
                if self.blocked.replace(blocked) != Some(blocked) {
                    let why = crate::describe(blocked, &self.parts.ring.peek());
                    slog::info!(log, "the seal waits: {why}"; "event" => "seal_waits");
                }
            }
            Note::Held { member, cause } => {
                let why = crate::describe_hold(member, cause, &self.parts.ring.peek());
                slog::info!(log, "the seal waits: {why}"; "event" => "seal_waits");
            }
            Note::Trees { leaves } => drop(self.metrics.leaves.set(i64::try_from(leaves).unwrap_or(i64::MAX))),
        }
    }

    fn name_of(&self, table: TableId) -> String {
        self.parts.registry.table_name(table).unwrap_or_else(|| table.to_string())
    }

    fn tick(&mut self, ctx: &mut KulaContext<Self>) {
        self.run(Event::Tick, ctx);
        let now = self.parts.clock.mono();
        if now >= self.gauges_due {
            self.gauges_due = now.after(limits::SEAL_GAUGES_EVERY);
            self.publish_seals(now.since(self.started));
        }
        ctx.run_later(now.until_tick(limits::TICK), Self::tick);
    }

    fn publish_seals(&self, running: std::time::Duration) {
        let Spawn { ring, schema, clock, config, registry, .. } = &self.parts;
        let (ring, schema) = (ring.load(), schema.load());
        let watch = crate::Watch { now: clock.wall(), interval: config.seal_every, running };
        let holders = self.machine.as_ref().and_then(Machine::holds).map(|holds| holds.held).unwrap_or_default();
        seal::gauges::publish(registry, &ring, &watch.age_of(&ring, &schema, schema.tables()), &holders);
    }
}

impl Actor for RepairActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        self.tick(ctx);
    }
}

supervised!(RepairActor);

impl Handler<Woken> for RepairActor {
    type Result = ();

    fn handle(&mut self, Woken: Woken, ctx: &mut Self::Context) {
        self.run(Event::Woken, ctx);
    }
}

impl Handler<RingChanged> for RepairActor {
    type Result = ();

    fn handle(&mut self, RingChanged(ring): RingChanged, ctx: &mut Self::Context) {
        if ring.version == 1 {
            self.run(Event::Founded, ctx);
        }
    }
}

impl Handler<InboundBatch> for RepairActor {
    type Result = ();

    fn handle(&mut self, InboundBatch { frames }: InboundBatch, ctx: &mut Self::Context) {
        frames.into_iter().for_each(|inbound| self.run(Event::Inbound(inbound), ctx));
    }
}

impl Handler<RunRepair> for RepairActor {
    type Result = ();

    fn handle(&mut self, run: RunRepair, ctx: &mut Self::Context) {
        self.run(Event::Run(run), ctx);
    }
}

impl Handler<SteerRepair> for RepairActor {
    type Result = ();

    fn handle(&mut self, SteerRepair { steer }: SteerRepair, ctx: &mut Self::Context) {
        self.run(Event::Steer(steer), ctx);
    }
}

impl Handler<Heal> for RepairActor {
    type Result = ();

    fn handle(&mut self, heal: Heal, ctx: &mut Self::Context) {
        self.run(Event::Heal(heal), ctx);
    }
}

impl Handler<GetHolds> for RepairActor {
    type Result = ();

    fn handle(&mut self, get: GetHolds, ctx: &mut Self::Context) {
        self.run(Event::GetHolds(get), ctx);
    }
}

impl Handler<CompareCopy> for RepairActor {
    type Result = ();

    fn handle(&mut self, compare: CompareCopy, ctx: &mut Self::Context) {
        self.run(Event::CompareCopy(compare), ctx);
    }
}

impl Handler<SetRestoring> for RepairActor {
    type Result = ();

    fn handle(&mut self, SetRestoring(restoring): SetRestoring, ctx: &mut Self::Context) {
        self.run(Event::Restoring(restoring), ctx);
    }
}

impl Handler<MarkIncomplete> for RepairActor {
    type Result = ();

    fn handle(&mut self, MarkIncomplete { table, reply }: MarkIncomplete, ctx: &mut Self::Context) {
        self.machine.iter_mut().for_each(|machine| machine.mark_incomplete(table));
        self.run(Event::Woken, ctx);
        let (stored, marked) =
            (incomplete::load(&*self.parts.disk), self.machine.as_ref().map(|it| it.incomplete_tokens(table)));
        reply
            .send(stored.ok().zip(marked).is_some_and(|(stored, marked)| marked.without(&stored.of(table)).is_empty()));
    }
}

impl Handler<EndRound> for RepairActor {
    type Result = ();

    fn handle(&mut self, EndRound { reply }: EndRound, ctx: &mut Self::Context) {
        let restoring = (self.parts.restoring_tables)(&*self.parts.disk);
        self.machine.iter_mut().for_each(|machine| machine.end_round(restoring.as_ref()));
        self.run(Event::Woken, ctx);
        reply.send(());
    }
}

/// Asks why this node's comparison for a seal round is late, if it is.
#[derive(Message)]
#[rtype(result = "()")]
pub struct GetLag {
    reply: Reply<Option<kula_wire::verbs::repair::Lag>>,
}

impl GetLag {
    pub fn new(reply: Reply<Option<kula_wire::verbs::repair::Lag>>) -> Self {
        GetLag { reply }
    }
}

impl Handler<GetLag> for RepairActor {
    type Result = ();

    fn handle(&mut self, GetLag { reply }: GetLag, _: &mut Self::Context) {
        reply.send(self.machine.as_ref().and_then(Machine::lag));
    }
}

/// Asks for the progress of a healing that copies SSTables.
#[derive(Message)]
#[rtype(result = "()")]
pub struct GetHealing {
    pub reply: Reply<Option<kula_wire::verbs::status::Healing>>,
}

impl Handler<GetHealing> for RepairActor {
    type Result = ();

    fn handle(&mut self, GetHealing { reply }: GetHealing, _: &mut Self::Context) {
        reply.send(self.machine.as_ref().and_then(|machine| machine.healing(self.parts.clock.mono())));
    }
}

/// Asks for the members with which this node's repair is overdue.
#[derive(Message)]
#[rtype(result = "()")]
#[non_exhaustive]
pub struct GetOverdue {
    reply: Reply<kula_wire::verbs::status::Overdue>,
}

impl GetOverdue {
    pub fn new(reply: Reply<kula_wire::verbs::status::Overdue>) -> Self {
        GetOverdue { reply }
    }
}

impl Handler<GetOverdue> for RepairActor {
    type Result = ();

    fn handle(&mut self, GetOverdue { reply }: GetOverdue, _: &mut Self::Context) {
        let members = self.machine.iter().flat_map(Machine::overdue).map(|(peer, age)| (peer, millis(age))).collect();
        reply.send(kula_wire::verbs::status::Overdue { members });
    }
}
