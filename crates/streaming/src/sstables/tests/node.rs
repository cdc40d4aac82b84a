//! A node for tests of pieces: real shards on a simulated disk, whose jobs run only when a test lets them.

use crate::sstables::Host;
use bytes::Bytes;
use futures::future::LocalBoxFuture;
use kula_actor::Reply;
use kula_clock::ManualClock;
use kula_disk::{
    Disk, SimDisk,
    log::{Loss, Position},
};
use kula_lattice::{Mutation, Partition, Slice};
use kula_placement::Ring;
use kula_replica::{Adopt, ReplicaOp, ReplicaRequest, Response};
use kula_resources::{Buffer, Memory};
use kula_schema::Schema;
use kula_storage::{
    Command, Flush, IdentityFile, MoveRequest, Progress, RepairRequest, RunCommand, ShardWrite, StorageConfig,
    engine::{Incomplete, Job, Sharding, sstable::SstableMeta},
    machine::{Effect, MergeConfig, ShardMachine},
};
use kula_transport::Inbound;
use kula_types::{Actor, DecoratedKey, Dot, Mono, NodeId, TableId, Timestamp};
use kula_wire::{Lane, Verb, verbs::sstables::ReadSstable};
use std::{
    cell::{Cell, RefCell},
    collections::VecDeque,
    ops::ControlFlow,
    rc::Rc,
    sync::Arc,
    task::Poll,
    time::Duration,
};

/// The clock and the requests between the nodes.
#[derive(Default)]
pub struct Network {
    pub now: Cell<Mono>,
    pub under_way: RefCell<VecDeque<(NodeId, Inbound)>>,
    /// If it is not 0, one in so many reads gets no answer.
    pub loses_every: Cell<u32>,
    reads: Cell<u32>,
}

pub struct Node {
    pub id: NodeId,
    pub disk: SimDisk,
    pub ring: RefCell<Arc<Ring>>,
    /// The writes that a piece has given to the replicas, each with the number of SSTables that were live then.
    pub submitted: RefCell<Vec<(Mutation, usize)>>,
    schema: RefCell<Arc<Schema>>,
    network: Rc<Network>,
    sharding: Sharding,
    shards: RefCell<Vec<ShardMachine>>,
    jobs: RefCell<VecDeque<Job>>,
    writes: Cell<u32>,
    memory: Memory,
    _lock: IdentityFile,
}

impl Node {
    pub fn start(
        id: NodeId,
        disk: SimDisk,
        shards: u16,
        catalog: (&Arc<Ring>, &Schema),
        network: &Rc<Network>,
    ) -> Node {
        let (commitlog_total, commitlog_segment) = (48 << 10, 12 << 10);
        let config = StorageConfig { shards: Some(shards), commitlog_total, commitlog_segment, ..Default::default() };
        let clock = ManualClock::at(Timestamp::from_micros(1_000_000).unwrap());
        let mut opened = kula_storage::open(Arc::new(disk.clone()), &config, &clock, Loss::Refuse).unwrap();
        opened.engine.set_tables(kula_replica::storage_settings(catalog.1));
        let (lock, _, engine, _) = opened.into_parts();
        let machine = |shard| {
            let merges = MergeConfig { level_bytes: 1 << 20, piece_bytes: 2 << 10, extra_bytes: 1 << 30 };
            ShardMachine::new(shard, "storage/shard".into(), 1 << 24, merges)
        };
        Node {
            id,
            disk,
            ring: catalog.0.clone().into(),
            schema: Arc::new(catalog.1.clone()).into(),
            submitted: RefCell::default(),
            network: network.clone(),
            sharding: engine.sharding,
            shards: Vec::from_iter(engine.shards.into_iter().map(machine)).into(),
            jobs: RefCell::default(),
            writes: Cell::new(0),
            memory: Memory::default(),
            _lock: lock,
        }
    }

    fn shard<T>(&self, shard: u16, event: impl FnOnce(&mut ShardMachine, &mut Vec<Effect>) -> T) -> T {
        let mut effects = Vec::new();
        let result = event(&mut self.shards.borrow_mut()[usize::from(shard)], &mut effects);
        for effect in effects {
            if let Effect::Run { job, .. } = effect {
                self.jobs.borrow_mut().push_back(job);
            } else if let Effect::Fence { why } = effect {
                panic!("{why}");
            }
        }
        result
    }

    fn each_shard(&self, event: impl Fn(&mut ShardMachine, &mut Vec<Effect>)) {
        (0..self.sharding.shards()).for_each(|shard| self.shard(shard, &event));
    }

    /// Runs the oldest job of a kind. Returns false if there is none.
    pub fn run_job(&self, is_due: fn(&Job) -> bool) -> bool {
        let at = self.jobs.borrow().iter().position(is_due);
        let Some(mut job) = at.and_then(|at| self.jobs.borrow_mut().remove(at)) else { return false };
        let outcome = job.run(&self.disk, &mut |_| ControlFlow::Continue(()));
        self.shard(job.shard(), |machine, effects| machine.ended(job, outcome, None, effects));
        true
    }

    fn run_flushes(&self) {
        while self.run_job(|job| !matches!(job, Job::Merge(_))) {}
    }

    /// There is no commit log, so a write that must outlast a crash needs `flush_all`.
    pub fn write(&self, table: TableId, DecoratedKey { token, key }: DecoratedKey, delta: Partition) {
        let mutation = Mutation { table, token, key, mid: Dot::new(Actor(9), 0, 1).unwrap(), previous: 0, delta };
        let (encoded, offset) = (mutation.encode(), self.writes.replace(self.writes.get() + 1) + 1);
        self.shard(self.sharding.shard_of(token), |machine, effects| {
            machine.apply(
                vec![ShardWrite::new(mutation, encoded, Reply::ignored())],
                kula_types::Mono::default(),
                effects,
            );
            machine.logged(1, &Ok(Position { segment: 1, offset }), Mono::default(), effects);
        });
    }

    pub fn flush_all(&self) {
        self.each_shard(|machine, effects| machine.flush(Reply::ignored(), effects));
        self.run_flushes();
    }

    pub fn begin_compaction(&self) {
        self.each_shard(|machine, effects| {
            let (progress, reply) = (Progress::default(), Reply::ignored());
            machine.run_command(RunCommand { command: Command::Compact, table: None, progress, reply }, None, effects);
        });
    }

    pub fn compact(&self) {
        self.begin_compaction();
        while self.run_job(|_| true) {}
    }

    pub fn learn(&self, schema: &Schema) {
        self.schema.replace(Arc::new(schema.clone()));
        self.each_shard(|machine, effects| machine.set_tables(kula_replica::storage_settings(schema), None, effects));
    }

    pub fn note_whole(&self) {
        let request = || RepairRequest::SetIncomplete(Incomplete::default().into());
        self.each_shard(|machine, effects| drop(machine.repair(request(), None, effects)));
    }

    pub fn read(&self, table: TableId, key: &DecoratedKey) -> Partition {
        self.shard(self.sharding.shard_of(key.token), |it, _| it.shard().read(table, key, &Slice::all()).unwrap())
    }

    /// Each live SSTable with its shard.
    pub fn sstables(&self) -> Vec<(u16, SstableMeta)> {
        let of_shard =
            |shard| self.shard(shard, |it, _| Vec::from_iter(it.shard().live().iter().map(|it| (shard, *it))));
        (0..self.sharding.shards()).flat_map(of_shard).collect()
    }

    /// The markers, and the files of SSTables that no manifest names.
    pub fn unlisted_files(&self) -> Vec<String> {
        let live = Vec::from_iter(self.sstables().iter().map(|(_, meta)| meta.file.to_string()));
        let is_unlisted = |name: &String| name.ends_with(".db") && !live.iter().any(|file| name.contains(file));
        let names = self.disk.files().into_iter().map(|(name, _)| name);
        names.filter(|name| name.ends_with(".staged") || is_unlisted(name)).collect()
    }
}

impl Host for Node {
    fn restoring(&self) -> Arc<kula_replica::Restoring> {
        Arc::default()
    }

    fn me(&self) -> NodeId {
        self.id
    }

    fn now(&self) -> Mono {
        self.network.now.get()
    }

    fn sleep(&self, time: Duration) -> LocalBoxFuture<'static, ()> {
        let (network, until) = (self.network.clone(), self.now().after(time));
        Box::pin(std::future::poll_fn(
            move |_| if network.now.get() >= until { Poll::Ready(()) } else { Poll::Pending },
        ))
    }

    fn ring(&self) -> Arc<Ring> {
        self.ring.borrow().clone()
    }

    fn schema(&self) -> Arc<Schema> {
        self.schema.borrow().clone()
    }

    fn disk(&self) -> Arc<dyn Disk> {
        Arc::new(self.disk.clone())
    }

    fn sharding(&self) -> Sharding {
        self.sharding
    }

    fn request(&self, to: NodeId, (_, verb): (Lane, u16), body: Bytes, timeout: Duration, reply: Reply<Bytes>) {
        let inbound = Inbound { from: self.id, verb, body, deadline: self.now().after(timeout), trace: 0, reply };
        let Network { under_way, loses_every, reads, .. } = &*self.network;
        if verb == ReadSstable::CODE && reads.replace(reads.get() + 1).checked_rem(loses_every.get()) == Some(0) {
            return;
        }
        under_way.borrow_mut().push_back((to, inbound));
    }

    fn tell_shard(&self, shard: u16, request: MoveRequest) {
        let read = self.shard(shard, |machine, effects| machine.serve_move(request, None, effects));
        drop(read.map(|read| read.run()));
    }

    fn flush(&self, shard: u16, Flush { reply }: Flush) {
        self.shard(shard, |machine, effects| machine.flush(reply, effects));
        self.run_flushes();
    }

    fn settle(&self, reply: Reply<bool>) {
        reply.send(true);
    }

    fn adopt(&self, adopt: Adopt) {
        let shard = adopt.staged.shard;
        adopt.checked(&self.ring(), &self.schema()).into_iter().for_each(|request| self.tell_shard(shard, request));
    }

    /// Every third write is refused once as too much.
    fn submit(&self, _: u16, requests: Vec<ReplicaRequest>) {
        for ReplicaRequest { op, reply, .. } in requests {
            let ReplicaOp::Apply { mutation, .. } = op else { panic!("{op:?}") };
            if self.writes.replace(self.writes.get() + 1).is_multiple_of(3) {
                reply.send(Err(kula_replica::ReplicaError::Overloaded(kula_types::Overload::count(
                    &"test".into(),
                    1,
                    1,
                ))));
                continue;
            }
            self.submitted.borrow_mut().push((Mutation::decode(&mutation).unwrap(), self.sstables().len()));
            reply.send(Ok(Response::Applied));
        }
    }

    fn admit(&self, _: u64) -> Result<(), Duration> {
        Ok(())
    }

    fn is_paced(&self) -> bool {
        false
    }

    fn buffer(&self) -> Buffer {
        Buffer::new(&self.memory.open("streaming/buffers"))
    }
}
