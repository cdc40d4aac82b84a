//! Machines over real shards on simulated disks, with a network and a clock of their own. Only the commit log is left out.

use crate::{
    Heal, Healed, RepairConfig, RepairEnd, RunRepair, Totals,
    machine::{Effect, Event, Init, Machine, Note, View},
};
use bytes::Bytes;
use futures::FutureExt;
use kula_actor::Reply;
use kula_clock::ManualClock;
use kula_disk::{
    Disk, SimDisk,
    log::{Loss, Position},
};
use kula_handoff::HintCounts;
use kula_lattice::{Cell, CellId, Join, Mutation, Partition, Slice};
use kula_placement::{KeyspaceSettings, Partitioner, Ring, RingContextKey, RingNode, Secret};
use kula_replica::{ReplicaOp, Response};
use kula_schema::Schema;
use kula_storage::{
    Progress, ShardWrite, StorageConfig, StorageError, SyncMode,
    engine::{Incomplete, Sharding},
    machine::{self as storage, MergeConfig, ShardMachine},
};
use kula_streaming::sstables::{Copied, Failure, Piece};
use kula_transport::{Inbound, TransportError};
use kula_types::{
    Actor, ClusterId, ClusteringKey, ColumnId, DecoratedKey, Dot, Key, Mono, NodeId, PartitionKey, TableId, Timestamp,
};
use kula_wire::{Verb, verbs::replica};
use std::{
    collections::{BTreeMap, VecDeque},
    ops::ControlFlow,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicUsize, Ordering},
    },
    time::Duration,
};
use uuid::Uuid;

/// Answers in a node's place, if it returns bytes.
pub type Lie = Box<dyn FnMut(u16, &Bytes) -> Option<Bytes>>;

type Delayed = (Mono, Reply<()>);

pub struct Member {
    pub disk: SimDisk,
    pub shards: Vec<ShardMachine>,
    sharding: Sharding,
    pub machine: Machine,
    is_woken: Arc<AtomicBool>,
    pub is_up: bool,
    pub lie: Option<Lie>,
    /// Whether a request with this verb finds the link down, although the member counts as up.
    pub is_cut: Box<dyn FnMut(u16) -> bool>,
    /// Takes the changes of seals in place of its catalogue.
    pub broken_catalog: Option<Box<dyn FnMut(kula_catalog::Submit)>>,
    pub hints: HintCounts,
    pub notes: Vec<Note>,
    pub caught_up: Vec<NodeId>,
    /// A node for which its hand-off keeps hints.
    pub owed: Option<NodeId>,
    pub is_cleaning_up: bool,
    /// Partitions that its shards have read for repair.
    pub read_keys: usize,
    /// Requests in which they did.
    pub reads: usize,
    logged: u32,
}

pub struct Cluster {
    /// The error of all wall clocks.
    pub clock_ahead: Duration,
    pub is_restoring: bool,
    pub sync: SyncMode,
    /// Time that a request to another member takes.
    pub round_trip: Duration,
    pub members: Vec<Member>,
    pub ring: Arc<Ring>,
    pub schema: Arc<Schema>,
    pub config: RepairConfig,
    pub table: TableId,
    pub now: Mono,
    pub tick: Duration,
    /// The pieces that healings have begun. No mover runs them.
    pub pieces: Vec<(Piece, Reply<Result<Copied, Failure>>)>,
    /// Copy of `now` for replies, which cannot borrow the cluster.
    now_of_replies: Arc<Mutex<Mono>>,
    next_tick: Mono,
    effects: VecDeque<(usize, Effect)>,
    timers: BTreeMap<(Mono, usize), Reply<()>>,
    /// Answers on their way, which become timers.
    delayed: Arc<Mutex<Vec<Delayed>>>,
    written: u64,
    /// Bytes of all requests and answers, with their frames' headers.
    sent_bytes: Arc<AtomicUsize>,
}

pub fn id(member: usize) -> NodeId {
    NodeId(Uuid::from_u128(member as u128 + 1))
}

pub fn at(micros: i64) -> Timestamp {
    Timestamp::from_micros(micros).unwrap()
}

pub fn position(number: u32) -> ClusteringKey {
    ClusteringKey::copy_from(&number.to_be_bytes())
}

/// A row with one value of so many bytes.
pub fn put(row: ClusteringKey, micros: i64, bytes: usize) -> Partition {
    let key = Key::of(at(micros), Dot::new(Actor(1), 0, 1).unwrap());
    Partition::of_cell(row, CellId::simple(ColumnId(7)), Cell::put(key, None, vec![b'v'; bytes].into()))
}

fn ring(members: usize, rf: u32) -> Ring {
    let node = |member: usize| {
        let (name, address) = (format!("n{}", member + 1), format!("127.0.0.{}:7000", member + 1));
        RingNode { id: id(member), name, address, dc: "dc1".into(), rack: "r1".into(), weight: 1 }
    };
    let key = RingContextKey { id: 1, secret: Secret::new([0xab; 32]), retired: None };
    let (nodes, partitions) = ((0..members).map(node).collect(), if members > 16 { 256 } else { 16 });
    let ring = Ring::first(ClusterId(Uuid::from_u128(99)), "test".into(), Partitioner::Murmur3, partitions, nodes, key);
    let mut facts = ring.unwrap().facts().clone();
    facts.format = kula_placement::form::FORMAT_NEWEST;
    facts.keyspaces.insert("kv".parse().unwrap(), KeyspaceSettings { rf, ..KeyspaceSettings::default() });
    Ring::new(facts).unwrap()
}

impl Cluster {
    /// The members have one, two and three shards in turn, so no two cut their leaves alike.
    pub fn new(members: usize, rf: u32) -> Cluster {
        Cluster::with_config(members, rf, RepairConfig { seal_every: None, ..RepairConfig::default() })
    }

    pub fn with_config(members: usize, rf: u32, config: RepairConfig) -> Cluster {
        // The table has taken writes at `ANY`, so that `Member::owed` holds its rounds.
        let mut schema = Schema::first();
        schema.join(schema.await_guests_for_good(vec![schema.resolve("kv", "default").unwrap().id]));
        let schema = Arc::new(schema);
        let mut cluster = Cluster {
            config,
            members: Vec::new(),
            ring: Arc::new(ring(members, rf)),
            table: schema.resolve("kv", "default").unwrap().id,
            schema,
            now: Mono::default(),
            tick: crate::limits::TICK,
            pieces: Vec::new(),
            now_of_replies: Arc::default(),
            next_tick: Mono::default(),
            effects: VecDeque::new(),
            timers: BTreeMap::new(),
            delayed: Arc::default(),
            written: 0,
            sent_bytes: Arc::default(),
            is_restoring: false,
            sync: SyncMode::Group {},
            round_trip: Duration::ZERO,
            clock_ahead: Duration::ZERO,
        };
        for member in 0..members {
            let started = cluster.start(member, SimDisk::new(member as u64), Incomplete::default());
            cluster.members.push(started);
        }
        cluster
    }

    fn start(&self, member: usize, disk: SimDisk, incomplete: Incomplete) -> Member {
        let shards = Some(1 + u16::try_from(member % 3).unwrap());
        // Budgets count bytes on disk, and the tests' values would compress to nothing.
        let compression = kula_storage::engine::sstable::Compression::None;
        let config = StorageConfig { shards, commitlog_segment: 1 << 20, compression, ..StorageConfig::default() };
        let opened = kula_storage::open(Arc::new(disk.clone()), &config, &ManualClock::at(at(1)), Loss::Refuse);
        let (incomplete, mut engine) = (Arc::new(incomplete), opened.unwrap().engine);
        engine.set_incomplete(&incomplete);
        let progress = crate::progress::at_start(&disk, self.sync, &incomplete).unwrap();
        let logged = engine.shards.iter().map(|shard| shard.flushed().offset).max().unwrap_or(0);
        let machine = |shard| {
            let merges = MergeConfig::of(&shard);
            ShardMachine::new(shard, "shard".into(), usize::MAX, merges)
        };
        let (ring, schema, is_woken) = (self.ring.clone(), self.schema.clone(), Arc::new(AtomicBool::new(false)));
        let (sharding, config, actor) = (engine.sharding, self.config, Actor(disk.salt().unwrap()));
        let init = Init {
            me: id(member),
            sharding,
            config,
            ring,
            schema,
            incomplete,
            accepts_alone: false,
            actor,
            now: self.now,
        };
        let flag = is_woken.clone();
        let wake = move || assert!(!flag.swap(true, Ordering::Relaxed), "a second wake would pile up in the mailbox");
        Member {
            disk,
            shards: engine.shards.into_iter().map(machine).collect(),
            sharding,
            machine: Machine::new(init, wake).resuming(progress),
            is_woken,
            is_up: true,
            lie: None,
            is_cut: Box::new(|_| false),
            broken_catalog: None,
            hints: HintCounts::default(),
            notes: Vec::new(),
            caught_up: Vec::new(),
            owed: None,
            is_cleaning_up: false,
            read_keys: 0,
            reads: 0,
            logged,
        }
    }

    /// Stops a member in order and starts it again. Its memtables are lost, because there is no log.
    pub fn restart(&mut self, member: usize, incomplete: Incomplete) {
        let Member { disk, mut shards, .. } = self.members.remove(member);
        shards.iter_mut().for_each(|shard| shard.store_trees(&disk).unwrap());
        drop(shards);
        self.effects.retain(|(of, _)| *of != member);
        let started = self.start(member, disk, incomplete);
        self.members.insert(member, started);
        self.tell_shards(member);
    }

    /// Starts a member again without the hash trees of an ordered stop.
    pub fn crash(&mut self, member: usize) {
        self.members[member].shards.clear();
        self.restart(member, Incomplete::default());
    }

    pub fn advance_seals(&mut self, tables: &[TableId], seal: kula_types::Seal) {
        let delta = self.schema.advance_seals(tables, seal);
        Arc::make_mut(&mut self.schema).join(delta);
        (0..self.members.len()).for_each(|member| self.tell_shards(member));
    }

    fn tell_shards(&mut self, member: usize) {
        let (settings, member) = (kula_replica::storage_settings(&self.schema), &mut self.members[member]);
        for shard in 0..member.shards.len() {
            member.in_shard(shard, |machine, effects| machine.set_tables(settings.clone(), None, effects));
        }
    }

    pub fn sent_bytes(&self) -> usize {
        self.sent_bytes.load(Ordering::Relaxed)
    }

    pub fn key(&self, name: impl ToString) -> DecoratedKey {
        let key = PartitionKey::copy_from(name.to_string().as_bytes());
        DecoratedKey::new(self.ring.token(&key), key)
    }

    pub fn mutation(&mut self, name: impl ToString, delta: Partition) -> Mutation {
        self.written += 1;
        let (DecoratedKey { token, key }, mid) = (self.key(name), Dot::new(Actor(1), 0, self.written).unwrap());
        Mutation { table: self.table, token, key, mid, previous: self.written - 1, delta }
    }

    pub fn write(&mut self, members: &[usize], name: impl ToString, delta: Partition) {
        let encoded = self.mutation(name, delta).encode();
        members.iter().for_each(|member| self.members[*member].apply(encoded.clone()));
    }

    /// The normal form of a partition at a member.
    pub fn read(&self, member: usize, name: impl ToString) -> Result<Partition, StorageError> {
        let (member, key) = (&self.members[member], self.key(name));
        let shard = member.shards[usize::from(member.sharding.shard_of(key.token))].shard();
        Ok(shard.read(self.table, &key, &Slice::all())?.normal(None))
    }

    /// `kula repair`, as one member leads it.
    pub fn repair(&mut self, member: usize) -> RepairEnd {
        self.command(member, |reply| Event::Run(RunRepair { table: None, progress: Progress::default(), reply }))
    }

    pub fn heal(&mut self, member: usize, accepts_loss: bool) -> Healed {
        self.command(member, |reply| Event::Heal(Heal { table: None, accepts_loss, reply })).unwrap()
    }

    pub fn command<T: Send + 'static>(&mut self, member: usize, event: impl FnOnce(Reply<T>) -> Event) -> T {
        let (reply, mut end) = Reply::pair();
        self.step(member, Event::Tick);
        self.step(member, event(reply));
        for _ in 0..1_000_000 {
            self.settle();
            if let Some(end) = (&mut end).now_or_never() {
                return end.unwrap();
            }
            let ((due, _), timer) = self.timers.pop_first().expect("a task waits for nothing");
            self.now = self.now.max(due);
            timer.send(());
        }
        panic!("a command does not end");
    }

    /// Lets time pass, with the ticks that start comparisons in the background.
    pub fn run_for(&mut self, span: Duration) {
        let end = self.now.after(span);
        while self.now < end {
            if self.now >= self.next_tick {
                self.next_tick = self.now.after(self.tick);
                (0..self.members.len()).for_each(|member| self.step(member, Event::Tick));
            }
            self.settle();
            let next = self.timers.first_key_value().map_or(self.next_tick, |((due, _), _)| self.next_tick.min(*due));
            self.now = self.now.max(next);
            let now = self.now;
            self.timers.extract_if(.., |(due, _), _| *due <= now).for_each(|(_, timer)| timer.send(()));
        }
    }

    /// The work of all comparisons that a member has led.
    pub fn totals(&self, member: usize) -> Totals {
        let mut sum = Totals::default();
        for note in &self.members[member].notes {
            if let Note::Compared { totals, .. } | Note::Pulled { totals } = note {
                sum += *totals;
            }
        }
        sum
    }

    pub fn step(&mut self, member: usize, event: Event) {
        *self.now_of_replies.lock().unwrap() = self.now;
        let down: Vec<NodeId> = (0..self.members.len()).filter(|it| !self.members[*it].is_up).map(id).collect();
        let Member { machine, hints, .. } = &mut self.members[member];
        let linked_since = |node| (!down.contains(&node) && !down.contains(&id(member))).then_some(Mono::default());
        let (now, ring, schema) = (self.now, &self.ring, &self.schema);
        let mut effects = Vec::new();
        let wall = at(1).saturating_add(now.0 + self.clock_ahead);
        machine.step(View { now, wall, ring, schema, hints, linked_since: &linked_since }, event, &mut effects);
        self.effects.extend(effects.into_iter().map(|effect| (member, effect)));
    }

    /// Carries out effects until every task waits for a timer.
    fn settle(&mut self) {
        loop {
            while let Some((member, effect)) = self.effects.pop_front() {
                self.carry_out(member, effect);
            }
            for (due, reply) in std::mem::take(&mut *self.delayed.lock().unwrap()) {
                self.written += 1;
                self.timers.insert((due, usize::try_from(self.written).unwrap()), reply);
            }
            let woken = self.members.iter().position(|member| member.is_woken.swap(false, Ordering::Relaxed));
            let Some(member) = woken else { return };
            self.step(member, Event::Woken);
        }
    }

    fn carry_out(&mut self, member: usize, effect: Effect) {
        match effect {
            Effect::Ask { to, verb, body, deadline, reply } => {
                let to = (0..self.members.len()).find(|it| id(*it) == to).unwrap();
                if !self.members[to].is_up || !self.members[member].is_up || (self.members[to].is_cut)(verb) {
                    return reply.send(Err(TransportError::NotConnected));
                }
                if let Some(answer) = self.members[to].lie.as_mut().and_then(|lie| lie(verb, &body)) {
                    return reply.send(Ok(answer));
                }
                if verb == replica::Apply::CODE {
                    self.members[to].apply(kula_wire::decode::<replica::Apply>(&body).unwrap().mutation.0);
                    return reply
                        .send(Ok(kula_wire::encode::<replica::ReplicaResult>(&Ok(replica::Served::Applied)).unwrap()));
                }
                let (now, sent_bytes) = (self.now_of_replies.clone(), self.sent_bytes.clone());
                sent_bytes.fetch_add(body.len() + 2 * kula_wire::limits::FRAME_HEADER_BYTES, Ordering::Relaxed);
                let (round_trip, delayed) = (self.round_trip, self.delayed.clone());
                let reply = Reply::new(move |answer: Result<Bytes, _>| {
                    let now = *now.lock().unwrap();
                    sent_bytes.fetch_add(answer.as_ref().map_or(0, Bytes::len), Ordering::Relaxed);
                    assert!(answer.is_err() || now <= deadline, "verb {verb:#x} was answered after its deadline");
                    let send = move |_| reply.send(answer.map_err(|_| TransportError::Lost));
                    match round_trip.is_zero() {
                        true => send(Ok(())),
                        false => delayed.lock().unwrap().push((now.after(round_trip), Reply::new(send))),
                    }
                });
                self.step(to, Event::Inbound(Inbound { from: id(member), verb, body, deadline, trace: 0, reply }));
            }
            Effect::Shard { shard, request } => self.members[member]
                .serve(usize::from(shard), |machine, effects| machine.repair(request, None, effects)),
            Effect::Closed { shard, request } => {
                self.members[member].serve(usize::from(shard), |machine, _| machine.closed(request))
            }
            Effect::Apply { requests, .. } => {
                for request in requests {
                    let ReplicaOp::Apply { mutation, .. } = request.op else { panic!("repair only writes") };
                    self.members[member].apply(mutation);
                    request.reply.send(Ok(Response::Applied));
                }
            }
            Effect::Wake { after, reply } => {
                self.written += 1;
                self.timers.insert((self.now.after(after), usize::try_from(self.written).unwrap()), reply);
            }
            Effect::ListSstables { shard, reply } => {
                reply.send(self.members[member].shards[usize::from(shard)].shard().live().to_vec());
            }
            Effect::FindCeiling { shard, range, reply } => reply.send(range.ceiling(&self.members[member].disk, shard)),
            Effect::Copy { piece, reply, .. } => self.pieces.push((piece, reply)),
            Effect::CaughtUp { target } => self.members[member].caught_up.push(target),
            Effect::DrainRequests { reply } | Effect::SettleReplicas { reply } => reply.send(true),
            Effect::SettleVotes { reply, .. } => reply.send(Vec::new()),
            Effect::MarkVotesLost { reply } => reply.send(true),
            Effect::FindRestores { reply } => {
                reply.send(Some(self.is_restoring.then_some(self.table).into_iter().collect()))
            }
            Effect::StorePledges { pledges, reply } => reply.send(pledges.store(&self.members[member].disk)),
            Effect::FindHinted { reply } => {
                let hinted = |target| kula_handoff::Hinted {
                    target,
                    tables: Default::default(),
                    tokens: Default::default(),
                    has_guests: true,
                };
                reply.send(self.members[member].owed.map(hinted).into_iter().collect());
            }
            Effect::CleanUp => self.members[member].is_cleaning_up = true,
            Effect::AdvanceSeals(advance) => {
                if let Some(broken) = &mut self.members[member].broken_catalog {
                    return broken(*advance);
                }
                let (delta, _) =
                    advance.command.delta(&self.schema, &self.ring, at(1).saturating_add(self.now.0)).unwrap();
                Arc::make_mut(&mut self.schema).join(delta);
                Arc::make_mut(&mut self.schema).join(Schema::with_eras());
                (0..self.members.len()).for_each(|member| self.tell_shards(member));
                advance.reply.send(Ok(kula_catalog::Changed::Seals));
            }
            Effect::Note(note) => self.members[member].notes.push(note),
            Effect::StoreProgress(stored) => {
                crate::progress::store(&self.members[member].disk, stored.as_deref()).unwrap()
            }
            Effect::Store(_) | Effect::Publish(_) => {}
        }
    }
}

impl Member {
    fn apply(&mut self, encoded: Bytes) {
        let mutation = Mutation::decode(&encoded).unwrap();
        let shard = usize::from(self.sharding.shard_of(mutation.token));
        let (reply, applied) = Reply::pair();
        let op = ShardWrite::new(mutation, encoded, reply);
        self.in_shard(shard, |machine, effects| {
            assert_eq!(machine.apply(vec![op], kula_types::Mono::default(), effects), 0)
        });
        assert!(matches!(applied.now_or_never(), Some(Ok(Ok(())))));
    }

    pub fn flush(&mut self) {
        for shard in 0..self.shards.len() {
            self.in_shard(shard, |machine, effects| machine.flush(Reply::ignored(), effects));
        }
    }

    fn serve(
        &mut self,
        shard: usize,
        request: impl FnOnce(&mut ShardMachine, &mut Vec<storage::Effect>) -> Option<storage::WaitingRead>,
    ) {
        let read = self.in_shard(shard, request);
        self.reads += usize::from(read.is_some());
        match read.map(storage::WaitingRead::run) {
            Some(Ok(keys)) => self.read_keys += keys.unwrap_or(0),
            Some(Err(error)) => self.shards[shard].met(&error),
            None => {}
        }
    }

    /// Runs an event of a shard, and all jobs that follow from it.
    fn in_shard<T>(
        &mut self,
        shard: usize,
        event: impl FnOnce(&mut ShardMachine, &mut Vec<storage::Effect>) -> T,
    ) -> T {
        let (machine, mut effects) = (&mut self.shards[shard], Vec::new());
        let answer = event(machine, &mut effects);
        while let Some(effect) = effects.pop() {
            match effect {
                storage::Effect::Append { .. } => {
                    self.logged += 1;
                    machine.logged(1, &Ok(Position { segment: 0, offset: self.logged }), Mono::default(), &mut effects);
                }
                storage::Effect::Run { mut job, .. } => {
                    let outcome = job.run(&self.disk, &mut |_| ControlFlow::Continue(()));
                    machine.ended(job, outcome, None, &mut effects);
                }
                storage::Effect::Fence { why } => panic!("{why}"),
                _ => {}
            }
        }
        answer
    }
}
