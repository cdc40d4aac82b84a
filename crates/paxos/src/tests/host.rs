//! The `Host` of a simulated process.

use super::world::{Node, World, id, index, sleep};
use crate::{
    Report, Serial,
    machine::{
        acceptor::{Acceptor, Message},
        electorate::{Electorate, Voter},
        host::{Count, Host, Later, Replicate},
        proposer::Proposer,
    },
};
use bytes::Bytes;
use futures::{FutureExt, future::join_all};
use kula_actor::Reply;
use kula_coordinator::CoordinatorError;
use kula_lattice::{Join, Mutation, Partition, Slice, SliceLimit, SlicePage};
use kula_placement::Ring;
use kula_replica::{RangePage, SchemaState};
use kula_schema::{Schema, Table};
use kula_storage::votes;
use kula_types::{Consistency, DecoratedKey, Mono, NodeId, PartitionKey, SealVersion, TableId, Timestamp, Token};
use kula_wire::verbs::paxos::{Answer, AskAcceptor, Refusal, Step};
use std::{cell::RefCell, rc::Rc, sync::Arc};
use tokio::task::{AbortHandle, spawn_local};

const DISK_MILLIS_MAX: u64 = 4;

pub struct Process {
    pub host: Rc<SimulatedHost>,
    pub proposer: Rc<Proposer>,
    acceptor: Rc<Acceptor>,
}

pub struct SimulatedHost {
    world: Rc<World>,
    me: usize,
    tasks: RefCell<Vec<AbortHandle>>,
}

impl Process {
    pub fn new(world: Rc<World>, me: usize) -> Process {
        let host = Rc::new(SimulatedHost { world, me, tasks: RefCell::default() });
        Process { proposer: Proposer::new(host.clone()), acceptor: Acceptor::new(host.clone()), host }
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        self.host.tasks.take().iter().for_each(AbortHandle::abort);
    }
}

impl SimulatedHost {
    fn node(&self) -> &Node {
        &self.world.nodes[self.me]
    }

    /// Runs a task that ends with this process; `None` then.
    pub fn run<T: 'static>(&self, task: impl Future<Output = T> + 'static) -> Later<Option<T>> {
        let task = spawn_local(task);
        self.tasks.borrow_mut().push(task.abort_handle());
        Box::pin(task.map(Result::ok))
    }

    fn on_disk<T: 'static>(
        &self,
        work: impl FnOnce(&World, &Node) -> Result<T, Refusal> + 'static,
    ) -> Later<Result<T, Refusal>> {
        let (world, me) = (self.world.clone(), self.me);
        let done = self.run(sleep(world.below(DISK_MILLIS_MAX)).map(move |()| work(&world, &world.nodes[me])));
        Box::pin(done.map(|done| done.unwrap_or(Err(Refusal::Lost))))
    }
}

impl World {
    async fn travel(&self, from: usize, to: usize, step: &str) -> Option<()> {
        let delay = self.network.borrow()(from, to, step);
        sleep(delay.unwrap_or(20)).await;
        delay.filter(|_| self.nodes[to].process.borrow().is_some()).map(drop)
    }

    /// The checks of a replica, and its write. `Ok(false)` for a delta from below the fence.
    fn write(&self, node: &Node, delta: Partition, seal: SealVersion, ring_version: u64) -> Result<bool, Refusal> {
        if ring_version < node.ring.borrow().owned_since(self.key.token) {
            return Err(Refusal::Stale);
        }
        let own = node.schema.borrow().resolve("kv", "t").unwrap().seal_at(self.key.token);
        if seal < own.version() && own.fenced.is_some_and(|fenced| delta.reaches_below(fenced)) {
            return Ok(false);
        }
        node.data.borrow_mut().join(delta);
        if !self.is_periodic.get() {
            node.sync();
        }
        Ok(true)
    }
}

impl Host for SimulatedHost {
    fn me(&self) -> NodeId {
        id(self.me)
    }

    fn now(&self) -> Mono {
        self.world.now()
    }

    fn wall(&self) -> Timestamp {
        Timestamp::from_micros(1_000).unwrap().saturating_add(self.now().0 + self.node().clock_ahead.get())
    }

    fn random(&self) -> u64 {
        self.world.below(u64::MAX)
    }

    fn ring(&self) -> Arc<Ring> {
        self.node().ring.borrow().clone()
    }

    fn schema(&self) -> Arc<Schema> {
        self.node().schema.borrow().clone()
    }

    fn schema_state(&self) -> SchemaState {
        SchemaState::Confirmed
    }

    fn has_lost_votes(&self) -> bool {
        self.node().has_lost_votes.get()
    }

    fn sleep(&self, until: Mono) -> Later<()> {
        Box::pin(tokio::time::sleep(until.since(self.now())))
    }

    fn spawn(&self, task: Later<()>) {
        drop(self.run(task));
    }

    fn count(&self, _: &Table, _: Count) {}

    fn note_stuck(&self, _: &Table, _: Token, _: &CoordinatorError) {}

    fn reaches(&self, node: NodeId) -> bool {
        self.world.nodes[index(node)].process.borrow().is_some()
    }

    fn ask(&self, voters: &[NodeId], ask: AskAcceptor, _: Mono) -> Vec<Later<Result<Answer, Refusal>>> {
        let step = match ask.step {
            Step::Peek(_) | Step::Prepare(_) | Step::PeekCells(..) | Step::PrepareCells(..) => "prepare",
            Step::Accept(_) => "accept",
            Step::Commit(_) => "commit",
        };
        let send = |voter: &NodeId| {
            let (world, from, to, ask) = (self.world.clone(), self.me, index(*voter), ask.clone());
            let answer = spawn_local(async move {
                world.travel(from, to, step).await?;
                let (reply, answer) = Reply::pair();
                world.nodes[to].process.borrow().as_ref()?.acceptor.receive(Message { from: id(from), ask, reply });
                let answer = answer.await.ok();
                world.travel(to, from, "answer").await.and(answer)
            });
            answer.map(|answer| answer.unwrap().unwrap_or(Err(Refusal::Lost))).boxed_local()
        };
        voters.iter().map(send).collect()
    }

    fn pull(&self, _: NodeId) {
        let (world, me) = (self.world.clone(), self.me);
        self.spawn(Box::pin(sleep(3).map(move |()| world.learn(me))));
    }

    fn check_available(&self, _: &Arc<Table>, _: &PartitionKey, _: Consistency) -> Result<(), CoordinatorError> {
        Ok(())
    }

    fn replicate(&self, Replicate { table, delta, seal, level, .. }: Replicate) -> Later<Result<(), CoordinatorError>> {
        let (world, me, ring) = (self.world.clone(), self.me, self.ring());
        let is_met = spawn_local(async move {
            let electorate = |serial| {
                Electorate::new(&ring, ring.settings(&table.keyspace).unwrap(), world.key.token, id(me), serial)
            };
            let write = async |node: NodeId| {
                world.travel(me, index(node), if level == Consistency::One { "hint" } else { "repair" }).await?;
                let written = world.write(&world.nodes[index(node)], delta.clone(), seal, ring.version);
                (written == Ok(true)).then_some(Voter { node, has_lost_votes: false })
            };
            let acked = join_all(electorate(Serial::Global).voters.into_iter().map(write)).await;
            electorate(if level == Consistency::LocalQuorum { Serial::Local } else { Serial::Global })
                .is_quorum(acked.into_iter().flatten())
        });
        Box::pin(is_met.map(|is_met| is_met.unwrap().then_some(()).ok_or(Report::default().unknown())))
    }

    fn read(
        &self,
        table: TableId,
        _: &DecoratedKey,
        slices: Vec<(Slice, SliceLimit)>,
        columns: Option<&kula_lattice::Columns>,
    ) -> Later<Result<Vec<SlicePage>, Refusal>> {
        let columns = columns.cloned();
        self.on_disk(move |_, node| {
            let rows = |covers: &Slice| {
                let mut rows = node.data.borrow().clone().clip(covers);
                columns.iter().for_each(|columns| rows.narrow(columns));
                rows
            };
            let page = |(covers, _)| match votes::is_table(table) {
                true => Ok(SlicePage { partition: node.votes.borrow().clone(), covers }),
                false if node.is_incomplete.get() => Err(Refusal::Unavailable),
                false => Ok(SlicePage { partition: rows(&covers), covers }),
            };
            slices.into_iter().map(page).collect()
        })
    }

    /// A full disk may keep a write that it refuses.
    fn store(&self, mutation: Mutation, takes_reserve: bool) -> Later<Result<(), Refusal>> {
        self.on_disk(move |world, node| {
            if node.is_scarce.get() && !takes_reserve {
                return Err(Refusal::DiskFull);
            }
            let is_refused = node.is_full.get() && (!takes_reserve || world.below(2) == 0);
            if !is_refused || world.below(2) == 0 {
                node.votes.borrow_mut().join(mutation.delta);
                node.sync();
            }
            if is_refused { Err(Refusal::DiskFull) } else { Ok(()) }
        })
    }

    fn apply(&self, mutation: Bytes, _: Token, ring_version: u64) -> Later<Result<(), Refusal>> {
        self.on_disk(move |world, node| match node.is_full.get() {
            true => Err(Refusal::DiskFull),
            false => {
                world.write(node, Mutation::decode(&mutation).unwrap().delta, SealVersion(0), ring_version).map(drop)
            }
        })
    }

    fn syncs_every_write(&self) -> bool {
        !self.world.is_periodic.get()
    }

    fn barrier(&self) -> Later<bool> {
        Box::pin(sleep(DISK_MILLIS_MAX + 1).map(|()| true))
    }

    fn shards(&self) -> usize {
        1
    }

    fn scan(&self, _: usize, table: TableId, after: DecoratedKey) -> Later<Result<RangePage, Refusal>> {
        self.on_disk(move |world, node| {
            let is_found = table == votes::table_of(world.table().id) && world.key > after;
            Ok(RangePage {
                rows: Vec::from_iter(is_found.then(|| (world.key.clone(), node.votes.borrow().clone()))),
                ..RangePage::default()
            })
        })
    }
}
