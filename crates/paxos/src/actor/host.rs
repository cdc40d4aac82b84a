//! The `Host` of a real node: each effect is a message to another actor.

use super::{Barrier, Shared, Spawn, tasks::Tasks};
use crate::{
    limits,
    machine::{
        acceptor::Message,
        host::{Count, Host, Later, Replicate},
    },
    metrics::Metrics,
};
use bytes::Bytes;
use futures::{FutureExt, future::ready};
use kula_actor::{FanIn, Lost, Reply};
use kula_coordinator::{Change, CoordinatorError, Delta, DeltaKind, KeyWrite};
use kula_lattice::{Mutation, Slice, SliceLimit, SlicePage};
use kula_placement::Ring;
use kula_replica::{Fence, Origin, RangePage, ReplicaError, ReplicaOp, ReplicaRequest, SchemaState};
use kula_schema::{Schema, Table};
use kula_storage::{
    ReadRange, Settle, ShardRead, ShardReads, ShardWrite, ShardWrites, SyncMode,
    limits::{RANGE_BYTES_MAX, RANGE_PARTITIONS_MAX},
};
use kula_transport::{Outbound, TransportError};
use kula_types::{Consistency, DecoratedKey, Mono, NodeId, PartitionKey, SealVersion, TableId, Timestamp, Token};
use kula_wire::{
    MessageError, Verb,
    verbs::paxos::{Answer, AskAcceptor, Refusal},
};
use std::{
    cell::{Cell, LazyCell, RefCell},
    rc::Rc,
    sync::{Arc, atomic::Ordering::SeqCst},
};

pub(super) struct NodeHost {
    pub shared: Arc<Shared>,
    pub tasks: Tasks,
    metrics: RefCell<Metrics>,
    /// Earliest time of the next `pull`.
    pulls_at: Cell<Mono>,
    /// The same for a warning.
    warns_at: Cell<Mono>,
}

impl NodeHost {
    pub fn new(shared: Arc<Shared>) -> Rc<NodeHost> {
        let metrics = Metrics::new(shared.parts.registry.clone()).into();
        Rc::new(NodeHost {
            shared,
            tasks: Tasks::default(),
            metrics,
            pulls_at: Cell::default(),
            warns_at: Cell::default(),
        })
    }

    pub fn parts(&self) -> &Spawn {
        &self.shared.parts
    }

    fn shard(&self, token: Token) -> &kula_actor::ActorRef<kula_storage::ShardActor> {
        &self.parts().storage.shards[self.parts().replicas.index_of(token)]
    }

    fn ask_peer(&self, to: NodeId, token: Token, body: Bytes, deadline: Mono) -> Later<Result<Answer, Refusal>> {
        let (reply, answer) = Reply::pair();
        let (lane, verb, deadline, reply) = (AskAcceptor::LANE, AskAcceptor::CODE, Some(deadline), Some(reply));
        self.parts().peers.send_by_token(to, token, Outbound { lane, verb, body, deadline, trace: 0, reply });
        Box::pin(answer.map(|answer| match answer.unwrap_or(Err(TransportError::Lost)) {
            Ok(body) => kula_wire::decode_answer(&body).unwrap_or(Err(Refusal::Lost)),
            Err(TransportError::Overloaded(overload)) => Err(refusal(ReplicaError::Overloaded(overload))),
            Err(TransportError::NotConnected | TransportError::UnknownVerb { .. }) => Err(Refusal::Unavailable),
            Err(_) => Err(Refusal::Lost),
        }))
    }
}

impl Host for NodeHost {
    fn memory(&self) -> kula_resources::Memory {
        self.shared.parts.registry.memory().clone()
    }

    fn me(&self) -> NodeId {
        self.parts().peers.me().node
    }

    fn now(&self) -> Mono {
        self.parts().coordinators.clock().mono()
    }

    fn wall(&self) -> Timestamp {
        self.parts().coordinators.clock().wall()
    }

    /// Ballots and dots are unique only by their random ids, so the actor restarts if there is no entropy.
    fn random(&self) -> u64 {
        self.parts().entropy.draw().unwrap_or_else(|error| panic!("{error}"))
    }

    fn ring(&self) -> Arc<Ring> {
        self.parts().coordinators.ring().load()
    }

    fn schema(&self) -> Arc<Schema> {
        self.parts().coordinators.schema().load()
    }

    fn schema_state(&self) -> SchemaState {
        self.parts().replicas.schema_state()
    }

    fn has_lost_votes(&self) -> bool {
        self.shared.has_lost_votes.load(SeqCst)
    }

    fn sleep(&self, until: Mono) -> Later<()> {
        Box::pin(tokio::time::sleep(until.since(self.now())))
    }

    fn spawn(&self, task: Later<()>) {
        self.tasks.spawn(task);
    }

    fn count(&self, table: &Table, count: Count) {
        self.metrics.borrow_mut().count(table, count);
    }

    fn note_stuck(&self, table: &Table, token: Token, error: &CoordinatorError) {
        if self.warns_at.get() <= self.now() {
            self.warns_at.set(self.now().after(limits::WARN_EVERY));
            slog::warn!(self.parts().log, "transfers and seals wait until an earlier conditional write is confirmed";
                "event" => "votes_wait", "table" => format!("{}.{}", table.keyspace, table.name),
                "token" => token.0, "error" => %error);
        }
    }

    fn reaches(&self, node: NodeId) -> bool {
        self.parts().coordinators.reaches(node)
    }

    fn ask(&self, voters: &[NodeId], ask: AskAcceptor, deadline: Mono) -> Vec<Later<Result<Answer, Refusal>>> {
        let token = self.parts().coordinators.ring().peek().token(&PartitionKey(ask.key.0.clone()));
        let body = LazyCell::new(|| kula_wire::encode(&ask));
        let send = |&voter: &NodeId| {
            if voter == self.me() {
                let (reply, answer) = Reply::pair();
                self.shared.deliver(Message { from: voter, ask: ask.clone(), reply });
                return answer.map(|answer| answer.unwrap_or(Err(Refusal::Lost))).boxed_local();
            }
            match *body {
                Ok(ref body) => self.ask_peer(voter, token, body.clone(), deadline),
                Err(MessageError::TooLarge { bytes, max }) => {
                    Box::pin(ready(Err(refusal(ReplicaError::TooLarge { bytes, max }))))
                }
                Err(_) => Box::pin(ready(Err(Refusal::Unavailable))),
            }
        };
        voters.iter().map(send).collect()
    }

    fn pull(&self, from: NodeId) {
        if from != self.me() && self.pulls_at.get() <= self.now() {
            self.pulls_at.set(self.now().after(limits::PULL_EVERY));
            // A busy actor may refuse these. The next round shows the gap again.
            drop(self.parts().ring_actor.tell(kula_ring::Pull { from }));
            drop(self.parts().catalog.tell(kula_catalog::Pull { from }));
        }
    }

    fn check_available(
        &self,
        table: &Arc<Table>,
        key: &PartitionKey,
        level: Consistency,
    ) -> Result<(), CoordinatorError> {
        self.parts().coordinators.check_available(table, key, level)
    }

    fn replicate(&self, write: Replicate) -> Later<Result<(), CoordinatorError>> {
        let Replicate { table, key, delta, seal, read_under, level: consistency, deadline } = write;
        let change = Change::Delta(Box::new(Delta { partition: delta, kind: DeltaKind::Strict(seal) }));
        let (reply, answer) = Reply::pair();
        let mut write = KeyWrite::new(table, key, change, consistency, deadline, reply);
        write.read_under = read_under;
        self.parts().coordinators.write_key(write);
        Box::pin(answer.map(|answer| answer.unwrap_or(Err(CoordinatorError::Stopping)).map(drop)))
    }

    fn read(
        &self,
        table: TableId,
        key: &DecoratedKey,
        slices: Vec<(Slice, SliceLimit)>,
        columns: Option<&kula_lattice::Columns>,
    ) -> Later<Result<Vec<SlicePage>, Refusal>> {
        let op = |(slice, limit)| {
            let (reply, page) = Reply::pair();
            let mut read = ShardRead::new(table, key.clone(), slice, limit, reply);
            (read.columns, read.is_before_write) = (columns.cloned(), true);
            (read, page)
        };
        let (ops, pending): (Vec<_>, Vec<_>) = slices.into_iter().map(op).unzip();
        let mut reads = ShardReads::new(ops);
        reads.are_together = true;
        if let Err(refused) = self.shard(key.token).try_tell(reads) {
            refused.message.refuse(&refused.error);
        }
        Box::pin(async move {
            let mut pages = Vec::with_capacity(pending.len());
            for page in pending {
                pages.push(served(page.await)?);
            }
            Ok(pages)
        })
    }

    fn store(&self, mutation: Mutation, takes_reserve: bool) -> Later<Result<(), Refusal>> {
        let (shard, encoded, (reply, stored)) = (self.shard(mutation.token), mutation.encode(), Reply::pair());
        let mut write = ShardWrite::new(mutation, encoded, reply);
        write.is_repair = takes_reserve;
        if let Err(refused) = shard.try_tell(ShardWrites::new(vec![write])) {
            refused.message.refuse(&refused.error);
        }
        Box::pin(stored.map(served))
    }

    fn apply(&self, mutation: Bytes, token: Token, ring_version: u64) -> Later<Result<(), Refusal>> {
        let (replicas, (reply, applied)) = (&self.parts().replicas, Reply::pair());
        // A repair is refused for no size or timestamp, and one of the lowest version never passes a fence.
        let op = ReplicaOp::Apply { mutation, origin: Origin::Repair(SealVersion(0)) };
        let deadline = self.now().after(limits::BACKGROUND_TIMEOUT);
        let request = ReplicaRequest::new(Fence::of(ring_version), deadline, op, reply);
        replicas.submit(replicas.index_of(token), vec![request]);
        Box::pin(applied.map(|applied| match applied {
            Ok(Err(ReplicaError::StaleSeal)) => Ok(()),
            applied => served(applied).map(drop),
        }))
    }

    fn syncs_every_write(&self) -> bool {
        matches!(self.parts().sync, SyncMode::Group {})
    }

    fn barrier(&self) -> Later<bool> {
        let (reply, passed) = Reply::pair();
        let all = FanIn::new(reply);
        for (shard, acceptor) in self.shared.acceptors().iter().enumerate() {
            // Sweeps are few, so the mailbox's bound is ignored.
            drop(acceptor.tell_forced(Barrier { shard, settle: Settle { reply: all.reply(|()| true) } }));
        }
        Box::pin(passed.map(|passed| passed == Ok(true)))
    }

    fn shards(&self) -> usize {
        self.parts().storage.shards.len()
    }

    fn scan(&self, shard: usize, table: TableId, after: DecoratedKey) -> Later<Result<RangePage, Refusal>> {
        let (reply, page) = Reply::pair();
        let (partitions_max, bytes_max) = (RANGE_PARTITIONS_MAX, RANGE_BYTES_MAX);
        let read = ReadRange { table, after, within: None, through: Token::MAX, partitions_max, bytes_max, reply };
        drop(self.parts().storage.shards[shard].tell_forced(read));
        Box::pin(page.map(served))
    }
}

pub fn served<T>(answer: Result<Result<T, impl Into<ReplicaError>>, Lost>) -> Result<T, Refusal> {
    answer.map_err(|Lost| Refusal::Lost)?.map_err(refusal)
}

pub(super) fn refusal(error: impl Into<ReplicaError>) -> Refusal {
    match error.into() {
        ReplicaError::StaleRing { .. } => Refusal::Stale,
        ReplicaError::Behind | ReplicaError::UnknownTable { .. } => Refusal::Behind,
        ReplicaError::Overloaded(overload) => {
            let (waiting, max) = overload.counts();
            Refusal::Overloaded { waiting, max }
        }
        ReplicaError::DiskFull { .. } => Refusal::DiskFull,
        ReplicaError::TooLarge { bytes, max } => Refusal::TooLarge { bytes: bytes as u64, max: max as u64 },
        _ => Refusal::Unavailable,
    }
}
