//! The replica's actor: passes batches to the machine, and its effects to the shard. Decides nothing.
//!
//! The replica runs on the thread of its shard, so a request changes threads only on its way from and to the
//! coordinator. The batches that one mailbox poll delivers become one `ShardWrites` and one `ShardReads`, which gives the commit
//! log larger groups. A panic fences the node, because it may concern data.

mod inbound;

use crate::{
    Adopt, GuestWrite, ReplicaRequest, Restoring, SchemaCommands, SchemaState,
    copies::{self, Compared},
    guest::with_ended_guests,
    limits,
    machine::{Effects, Machine, ShardOf, View},
    messages::{ReplicaBatch, Settle},
    metrics::Metrics,
    range,
    renewal::LateLog,
    search,
    votes::{NoVotes, Votes},
};
use actix::prelude::{Actor, Handler};
use inbound::{AnswerMemory, InboundActor};
use kula_actor::{
    ActorRef, ActorThread, ChildSpec, FanIn, KulaContext, MailboxConfig, OnPanic, Registry, Reply, Snapshot,
    Subscriber, child, supervised,
};
use kula_catalog::{CatalogActor, SchemaHandle};
use kula_clock::Clock;
use kula_handoff::{GuestEpochs, Handoff};
use kula_ring::{RingActor, RingHandle};
use kula_schema::Schema;
use kula_storage::{CompareCopies, DropTables, ShardActor, ShardReads, ShardWrite, ShardWrites, StorageHandles};
use kula_transport::Peers;
use kula_types::{TableId, Token};
use kula_wire::Service;
use std::{
    collections::BTreeSet,
    mem,
    sync::{
        Arc, Mutex, MutexGuard, OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

pub struct ReplicaActor {
    machine: Machine,
    ring: RingHandle,
    schema: SchemaHandle,
    schema_state: Snapshot<SchemaState>,
    restoring: Snapshot<Restoring>,
    clock: Arc<dyn Clock>,
    shard: ActorRef<ShardActor>,
    /// Handles to all shards, for reads of token ranges.
    storage: StorageHandles,
    ring_actor: ActorRef<RingActor>,
    catalog_actor: ActorRef<CatalogActor>,
    handoff: Handoff,
    guests: Snapshot<GuestEpochs>,
    /// The drops of the latest schema; None before the first.
    dropped: Option<kula_storage::SetDropped>,
    /// Effects gathered during this poll of the mailbox.
    effects: Effects,
    metrics: Metrics,
    late_log: LateLog,
    /// As in `Replicas`.
    keeps_records: Arc<AtomicBool>,
}

/// The parts of a node that its replicas need.
pub struct Spawn {
    pub ring: RingHandle,
    pub schema: SchemaHandle,
    pub clock: Arc<dyn Clock>,
    pub storage: StorageHandles,
    /// Threads of the shards, in order. Each replica shares the thread of its shard.
    pub threads: Vec<ActorThread>,
    /// Source of other nodes' requests. `spawn` registers the replicas there.
    pub peers: Peers,
    /// The thread on which peers' messages are decoded.
    pub inbound: ActorThread,
    /// Fetches a newer ring from a peer.
    pub ring_actor: ActorRef<RingActor>,
    /// Fetches an unknown table's schema from a peer.
    pub catalog_actor: ActorRef<CatalogActor>,
    /// Delivers guests to their owners.
    pub handoff: Handoff,
    pub log: slog::Logger,
}

/// The replicas of a node, one for each shard.
#[derive(Clone)]
pub struct Replicas {
    handles: Arc<[ActorRef<ReplicaActor>]>,
    shards: Arc<[ActorRef<ShardActor>]>,
    shard_of: ShardOf,
    schema_state: Snapshot<SchemaState>,
    restoring: Snapshot<Restoring>,
    catalog: ActorRef<CatalogActor>,
    votes: Arc<OnceLock<Box<dyn Votes>>>,
    /// Dropped tables whose files stay until they are in a snapshot.
    spared: Arc<Mutex<BTreeSet<TableId>>>,
    /// Whether a backup wants the records of the batch log in the change log.
    keeps_records: Arc<AtomicBool>,
}

/// Creates the actors `replica/0` to `replica/n` and `replica/inbound`. Must be called before the supervisor tree runs.
pub fn spawn(spawn: Spawn, registry: &Registry) -> (Replicas, Vec<ChildSpec>) {
    spawn_with(spawn, Vec::new(), registry)
}

/// As `spawn`, with `replica/inbound/1` and so on for further threads that decode peers' messages.
pub fn spawn_with(spawn: Spawn, more_inbound: Vec<ActorThread>, registry: &Registry) -> (Replicas, Vec<ChildSpec>) {
    let Spawn { ring, schema, clock, storage, threads, peers, inbound, ring_actor, catalog_actor, handoff, log } =
        spawn;
    assert_eq!(threads.len(), storage.shards.len(), "a replica beside each shard");
    let (handles, me) = (storage.shards.clone(), peers.me().node);
    let sharding = storage.sharding();
    let shard_of: ShardOf = Arc::new(move |token| usize::from(sharding.shard_of(token)));
    let metrics = Metrics::new(registry);
    let schema_state: Snapshot<SchemaState> = Snapshot::new(Arc::default());
    let restoring: Snapshot<Restoring> = Snapshot::new(Arc::default());
    let mailbox = MailboxConfig { cap: limits::MAILBOX };
    let keeps_records = Arc::<AtomicBool>::default();
    let beside = |(index, (thread, shard)): (usize, (ActorThread, ActorRef<ShardActor>))| {
        let path: Arc<str> = format!("replica/{index}").into();
        let (ring, schema, metrics, restoring) = (ring.clone(), schema.clone(), metrics.clone(), restoring.clone());
        let (clock, schema_state, log) = (Arc::clone(&clock), schema_state.clone(), log.clone());
        let (ring_actor, catalog_actor, storage) = (ring_actor.clone(), catalog_actor.clone(), storage.clone());
        let (shard_of, name, handoff) = (Arc::clone(&shard_of), Arc::clone(&path), handoff.clone());
        let keeps_records = keeps_records.clone();
        child(registry, &path, mailbox, OnPanic::Fence, thread, move || ReplicaActor {
            machine: Machine::new(Arc::clone(&name), index, Arc::clone(&shard_of)).of_node(me),
            ring: ring.clone(),
            schema: schema.clone(),
            schema_state: schema_state.clone(),
            restoring: restoring.clone(),
            clock: Arc::clone(&clock),
            shard: shard.clone(),
            storage: storage.clone(),
            ring_actor: ring_actor.clone(),
            catalog_actor: catalog_actor.clone(),
            guests: handoff.guests(),
            handoff: handoff.clone(),
            dropped: None,
            effects: Effects::default(),
            metrics: metrics.clone(),
            late_log: LateLog::new(log.clone()),
            keeps_records: keeps_records.clone(),
        })
    };
    let (handles, mut specs): (Vec<_>, Vec<_>) = threads.into_iter().zip(handles).enumerate().map(beside).unzip();
    let replicas = Replicas {
        handles: handles.into(),
        shards: storage.shards.into(),
        shard_of,
        schema_state,
        restoring,
        catalog: catalog_actor.clone(),
        votes: Arc::default(),
        spared: Arc::default(),
        keeps_records,
    };

    let (mailbox, mut subscribers) = (MailboxConfig { cap: limits::INBOUND_MAILBOX }, Vec::new());
    let answers = AnswerMemory::new(registry.memory().replica_answers.clone());
    for (number, thread) in [inbound].into_iter().chain(more_inbound).enumerate() {
        let path = if number == 0 { "replica/inbound".to_owned() } else { format!("replica/inbound/{number}") };
        let (replicas, peers, clock, metrics) = (replicas.clone(), peers.clone(), Arc::clone(&clock), metrics.clone());
        let answers = answers.clone();
        let (handle, spec) = child(registry, &path, mailbox, OnPanic::Restart, thread, move || {
            InboundActor::new(replicas.clone(), peers.clone(), answers.clone(), Arc::clone(&clock), metrics.clone())
        });
        subscribers.push(Subscriber::from(&handle));
        specs.push(spec);
    }
    peers.register_pool(Service::Replica, subscribers);
    (replicas, specs)
}

impl Replicas {
    pub fn count(&self) -> usize {
        self.handles.len()
    }

    /// Index of the replica that serves this token.
    pub fn index_of(&self, token: Token) -> usize {
        (self.shard_of)(token)
    }

    /// Sends a batch to the replica with this index. If its mailbox refuses, each request is answered `Overloaded` or `Closed`.
    pub fn submit(&self, index: usize, requests: Vec<ReplicaRequest>) {
        if let Err(refused) = self.handles[index].try_tell(ReplicaBatch { requests }) {
            refused.message.refuse(&refused.error);
        }
    }

    /// As `submit`, for restored rows that enter their table as SSTables. Only the change log gets these mutations.
    pub fn submit_to_log(&self, index: usize, requests: Vec<ReplicaRequest>) {
        apply_to(&self.shards[index], requests.into_iter().filter_map(copies::for_log_alone).collect());
    }

    /// Begins or ends the logging of the batch log's records for a backup. It holds for all writes after the next `settle`.
    pub fn keep_records(&self, are_kept: bool) {
        self.keeps_records.store(are_kept, Ordering::Release);
    }

    /// Sends staged SSTables to the replica of their shard.
    pub fn adopt(&self, adopt: Adopt) {
        // Past the mailbox's bound, because the sender has few, and a refusal would waste their work.
        drop(self.handles[usize::from(adopt.staged.shard)].tell_forced(adopt));
    }

    /// Answers `true` once every write that the replicas accepted before is in the tables, or refused; `false` if a replica
    /// has stopped. Later writes are checked against the ring that is in force now, or a newer one.
    pub fn settle(&self, reply: Reply<bool>) {
        let all = FanIn::new(reply);
        for handle in &*self.handles {
            // Past the mailbox's bound, because a transfer asks for it once for each ring.
            drop(handle.tell_forced(Settle { reply: all.reply(|()| true) }));
        }
    }

    /// Passes the options of tables to the shards, which also delete the files of dropped tables. The schema must be published.
    pub fn tell_shards(&self, schema: &Schema) {
        let spared = self.spared().clone();
        for (handle, commands) in
            self.handles.iter().zip(SchemaCommands::for_shards(schema, spared, self.handles.len()))
        {
            // Forced past the mailbox's bound, because changes of the schema are rare. Fails only if the node is ending.
            drop(handle.tell_forced(commands));
        }
    }

    /// Keeps the files of these tables, also once they are dropped.
    pub fn spare(&self, tables: impl IntoIterator<Item = TableId>) {
        self.spared().extend(tables);
    }

    /// Ends `spare`, and deletes the files of those tables that are dropped.
    pub fn release(&self, tables: &BTreeSet<TableId>, schema: &SchemaHandle) {
        self.spared().retain(|table| !tables.contains(table));
        let schema = schema.load();
        let dropped = Vec::from_iter(tables.iter().copied().filter(|table| schema.is_dropped(*table)));
        // Forced past the mailbox's bound, because drops are rare. Fails only if the node is ending.
        self.shards.iter().for_each(|shard| drop(shard.tell_forced(DropTables { tables: dropped.clone() })));
    }

    fn spared(&self) -> MutexGuard<'_, BTreeSet<TableId>> {
        self.spared.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn votes(&self) -> &dyn Votes {
        self.votes.get().map_or(&NoVotes, Box::as_ref)
    }

    /// Connects the node's Paxos state, before the actors run.
    pub fn set_votes(&self, votes: Box<dyn Votes>) {
        assert!(self.votes.set(votes).is_ok(), "a node has one Paxos state");
    }

    /// The restores that this node has not finished. Only repair stores a new value.
    pub fn restoring(&self) -> &Snapshot<Restoring> {
        &self.restoring
    }

    /// The latest `set_schema_state`.
    pub fn schema_state(&self) -> SchemaState {
        **self.schema_state.peek()
    }

    /// Tells the replicas and the catalog whether they can rely on the published schema.
    pub fn set_schema_state(&self, state: SchemaState) {
        if **self.schema_state.peek() != state {
            self.schema_state.store(Arc::new(state));
            // Delivery fails only while the node stops.
            drop(self.catalog.tell_forced(kula_catalog::SetState(state)));
        }
    }
}

impl ReplicaActor {
    fn step<T>(
        &mut self,
        ctx: &mut KulaContext<Self>,
        event: impl FnOnce(&mut Machine, View<'_>, &mut Effects) -> T,
    ) -> T {
        let schema_state = **self.schema_state.peek();
        let (ring, schema, guests) = (self.ring.peek(), self.schema.peek(), self.guests.peek());
        let (now, restoring) = (self.clock.mono(), self.restoring.peek());
        let view = View { now, ring: &ring, schema: &schema, schema_state, guests: &guests, restoring: &restoring };
        ctx.after_drain(Self::flush);
        event(&mut self.machine, view, &mut self.effects)
    }

    fn tell_dropped(&self) {
        if let Some(dropped) = self.dropped.clone() {
            drop(self.shard.tell_forced(with_ended_guests(dropped, &self.guests.peek())));
        }
    }

    /// Sends the gathered effects once the mailbox is empty: one message of each kind to the shard.
    fn flush(&mut self, _: &mut KulaContext<Self>) {
        self.metrics.count(&self.effects);
        self.effects.answer();
        while let Some(late) = self.effects.late.pop() {
            self.late_log.warn(self.clock.mono(), late);
        }
        let Effects { mut apply, guests, drop: dropped, read, ranges, searches, pull_ring, pull_schema, .. } =
            mem::take(&mut self.effects);
        // A busy actor may refuse the message. The next request that reveals the gap sends it again.
        if let Some(from) = pull_ring {
            drop(self.ring_actor.tell(kula_ring::Pull { from }));
        }
        if let Some(from) = pull_schema {
            drop(self.catalog_actor.tell(kula_catalog::Pull { from }));
        }
        if !dropped.is_empty() {
            self.tell_dropped();
            // Such messages are rare, so the mailbox's bound is ignored. If the shard is gone, the node is stopping.
            drop(self.shard.tell_forced(DropTables { tables: dropped }));
        }
        if !apply.is_empty() {
            let are_kept = self.keeps_records.load(Ordering::Acquire);
            copies::log_records(&self.ring.peek(), &self.schema.peek(), are_kept, &mut apply);
            apply_to(&self.shard, apply);
        }
        if !guests.is_empty() {
            let hint = |guest: GuestWrite| {
                let shard = self.shard.clone();
                guest.into_hint(move |op| apply_to(&shard, vec![op]))
            };
            self.handoff.store(guests.into_iter().map(hint).collect());
        }
        if !read.is_empty()
            && let Err(back) = self.shard.try_tell(ShardReads::new(read))
        {
            back.message.refuse(&back.error);
        }
        for op in ranges {
            let schema = self.schema.clone();
            range::begin(&self.storage, op.checked_by(move || schema.load()));
        }
        searches.into_iter().for_each(|op| search::begin(&self.storage, op));
    }
}

fn apply_to(shard: &ActorRef<ShardActor>, ops: Vec<ShardWrite>) {
    if let Err(back) = shard.try_tell(ShardWrites::new(ops)) {
        back.message.refuse(&back.error);
    }
}

impl Actor for ReplicaActor {
    type Context = KulaContext<Self>;

    fn started(&mut self, ctx: &mut Self::Context) {
        ctx.count_as::<ReplicaBatch>(|batch| match batch.requests.first().map(|request| &request.op) {
            Some(crate::ReplicaOp::Read(read)) if read.columns.is_some() => "ColumnBatch",
            _ => "ReplicaBatch",
        });
    }
}

supervised!(ReplicaActor);

impl Handler<Settle> for ReplicaActor {
    type Result = ();

    fn handle(&mut self, Settle { reply }: Settle, ctx: &mut Self::Context) {
        // Gathered writes must reach the shard first.
        self.flush(ctx);
        drop(self.shard.tell_forced(kula_storage::Settle { reply }));
    }
}

impl Handler<Adopt> for ReplicaActor {
    type Result = ();

    fn handle(&mut self, adopt: Adopt, _: &mut Self::Context) {
        if let Some(request) = adopt.checked(&self.ring.peek(), &self.schema.peek()) {
            drop(self.shard.tell_forced(request));
        }
    }
}

impl Handler<SchemaCommands> for ReplicaActor {
    type Result = ();

    fn handle(&mut self, commands: SchemaCommands, ctx: &mut Self::Context) {
        // Gathered writes may have been checked against an older seal.
        self.flush(ctx);
        self.dropped = Some(commands.dropped);
        self.tell_dropped();
        drop(self.shard.tell_forced(commands.set_indexes));
        drop(self.shard.tell_forced(commands.set));
    }
}

impl Handler<ReplicaBatch> for ReplicaActor {
    type Result = ();

    fn handle(&mut self, mut batch: ReplicaBatch, ctx: &mut Self::Context) {
        let (requests, copies) = self.step(ctx, |machine, view, effects| {
            let taken = copies::take(view, &mut batch.requests);
            machine.step(view, batch, effects);
            taken
        });
        if !copies.is_empty() {
            let me = ctx.actor_ref().clone();
            // The mailboxes of the shard and its readers bound these messages. If one is full, the copies are logged whole.
            let reply = Reply::new(move |lacking: Result<Vec<_>, _>| {
                drop(me.tell_forced(Compared { requests, lacking: lacking.unwrap_or_default() }));
            });
            drop(self.shard.tell(CompareCopies { copies, reply }));
        }
    }
}

impl Handler<Compared> for ReplicaActor {
    type Result = ();

    fn handle(&mut self, compared: Compared, ctx: &mut Self::Context) {
        self.step(ctx, |machine, view, effects| machine.step_compared(view, compared, effects));
    }
}
