//! This node, as the tasks of the machine see it. Everything that a task awaits is the reply to an effect.

use crate::{
    CompareError, RepairConfig,
    closed::ClosedSets,
    effect::{Effect, Note},
    limits,
    owners::Sharing,
    seal,
    spending::Spending,
};
use bytes::Bytes;
use futures::future::{Either, join_all, select};
use kula_actor::Reply;
use kula_catalog::{CatalogError, Command, Submit};
use kula_lattice::{Mutation, Partition};
use kula_placement::Ring;
use kula_replica::{Origin, Response, Restoring, SchemaState};
use kula_resources::Pacer;
use kula_schema::{Schema, Table};
use kula_storage::{
    RepairRequest,
    engine::{DamagedRange, Incomplete, Sharding, TokenSet},
};
use kula_streaming::{
    Pace,
    bulk::{BulkWrite, MutationIds, by_shard},
};
use kula_transport::TransportError;
use kula_types::{Actor, DecoratedKey, Mono, NodeId, Seal, TableId, Timestamp};
use kula_wire::{
    Verb, decode, encode,
    verbs::repair::{Refused, Scope},
};
use std::{
    cell::{Cell, RefCell},
    collections::BTreeMap,
    pin::pin,
    rc::Rc,
    sync::Arc,
    time::Duration,
};

pub struct Node {
    pub me: NodeId,
    pub sharding: Sharding,
    pub config: RepairConfig,
    /// The inputs of the current step.
    pub now: Cell<Mono>,
    pub wall: Cell<Timestamp>,
    pub ring: RefCell<Arc<Ring>>,
    pub schema: RefCell<Arc<Schema>>,
    pub schema_state: Cell<SchemaState>,
    /// The members to which a link was up at the last tick, each with the time since when.
    pub links: RefCell<BTreeMap<NodeId, Mono>>,
    pub incomplete: RefCell<Arc<Incomplete>>,
    pub restoring: RefCell<Arc<Restoring>>,
    /// By shard: its damaged ranges when it was last asked.
    pub damaged: RefCell<Vec<Vec<DamagedRange>>>,
    /// Bytes in memtables and SSTables at that time.
    pub data_bytes: Cell<u64>,
    pub seal: seal::State,
    /// `repair.budget`, or what an operator has set since.
    pub budget: Cell<u64>,
    /// `repair.interval`, or what an operator has set since.
    pub interval: Cell<std::time::Duration>,
    /// The cores of the node, of which hashing takes `limits::CORES_SHARE`.
    pub cores: Cell<usize>,
    /// The schema of this start, while all that the node has lost are writes that were not flushed.
    pub flushed_under: RefCell<Option<Arc<Schema>>>,
    /// Bytes that were read for each kind of `Data`, and are not reported yet.
    pub unsealed_read_bytes: Cell<u64>,
    pub recent_read_bytes: Cell<u64>,
    pub other_read_bytes: Cell<u64>,
    /// Bytes of rows that comparisons have sent or received since the last tick.
    pub mended_bytes: Cell<u64>,
    pub closed: RefCell<ClosedSets>,
    sharing: RefCell<Sharing>,
    pub effects: RefCell<Vec<Effect>>,
    pub pacer: RefCell<Pacer>,
    /// The rules for copying SSTables; None on a node that heals only by comparisons.
    pub piece_rules: Cell<Option<kula_streaming::sstables::PieceRules>>,
    /// The copies of the running attempt to heal.
    pub copying: RefCell<std::rc::Weak<crate::heal_sstables::Copying>>,
    /// End of `limits::SINGLE_READS_FOR`.
    pub single_reads_until: Cell<Mono>,
    /// The partitions that were lately too large for a hash, each with the time until which that is not tried again.
    pub too_large: RefCell<BTreeMap<(TableId, kula_types::Token), Mono>>,
    /// The use of `budget`.
    spending: RefCell<Spending>,
    /// By node that stores rows, this one included: how fast it takes them.
    paces: RefCell<BTreeMap<NodeId, Pace>>,
    /// Source of the ids of mutations, and the number of the last one.
    ids: RefCell<MutationIds>,
}

/// The facts with which a machine begins.
pub struct Init {
    pub me: NodeId,
    pub sharding: Sharding,
    pub config: RepairConfig,
    pub ring: Arc<Ring>,
    pub schema: Arc<Schema>,
    pub incomplete: Arc<Incomplete>,
    /// As in `incomplete::at_start`.
    pub accepts_alone: bool,
    pub actor: Actor,
    pub now: Mono,
}

/// An answer, with the bytes of the request and of the answer together.
pub struct Received<T> {
    pub answer: T,
    pub traffic_bytes: u64,
}

impl Node {
    pub fn new(Init { me, sharding, config, ring, schema, incomplete, accepts_alone: _, actor, now }: Init) -> Node {
        Node {
            me,
            sharding,
            config,
            now: Cell::new(now),
            wall: Cell::new(Timestamp::MIN),
            schema_state: Cell::new(seal::schema_state_at_start(me, &ring, &incomplete)),
            ring: RefCell::new(ring),
            schema: RefCell::new(schema),
            links: RefCell::default(),
            incomplete: RefCell::new(incomplete),
            restoring: RefCell::default(),
            damaged: RefCell::new(vec![Vec::new(); usize::from(sharding.shards())]),
            data_bytes: Cell::new(0),
            seal: seal::State::new(actor.0),
            budget: Cell::new(config.budget),
            interval: Cell::new(config.interval),
            cores: Cell::new(limits::CORES_SHARE),
            flushed_under: RefCell::default(),
            unsealed_read_bytes: Cell::new(0),
            recent_read_bytes: Cell::new(0),
            other_read_bytes: Cell::new(0),
            mended_bytes: Cell::new(0),
            closed: RefCell::default(),
            sharing: RefCell::default(),
            effects: RefCell::default(),
            pacer: RefCell::default(),
            piece_rules: Cell::new(None),
            copying: RefCell::default(),
            single_reads_until: Cell::new(now),
            too_large: RefCell::default(),
            spending: RefCell::default(),
            paces: RefCell::default(),
            ids: RefCell::new(MutationIds::new(actor)),
        }
    }

    pub fn ring(&self) -> Arc<Ring> {
        self.ring.borrow().clone()
    }

    pub fn schema(&self) -> Arc<Schema> {
        self.schema.borrow().clone()
    }

    pub fn incomplete(&self) -> Arc<Incomplete> {
        self.incomplete.borrow().clone()
    }

    /// As `Restoring::is_source`. The scope of a request refuses a table that this node does not know.
    pub fn is_source(&self, table: TableId) -> bool {
        self.schema.borrow().table(table).is_none_or(|table| self.restoring.borrow().is_source(table, self.me))
    }

    pub fn reaches(&self, peer: NodeId) -> bool {
        self.links.borrow().contains_key(&peer)
    }

    /// Whether a member is this node or within its reach, and its data is not lost.
    pub fn is_present(&self, member: NodeId) -> bool {
        let ring = self.ring.borrow();
        (member == self.me || self.reaches(member)) && ring.node(member).is_some() && !ring.is_lost(member)
    }

    /// The other members whose data is not lost.
    pub fn peers(&self) -> Vec<NodeId> {
        let ring = self.ring();
        ring.nodes.iter().map(|node| node.id).filter(|node| *node != self.me && !ring.is_lost(*node)).collect()
    }

    /// The tokens of a table of which this node and the peer should both have all data.
    pub fn shared(&self, table: &Table, peer: NodeId) -> Rc<TokenSet> {
        self.sharing.borrow_mut().between(&self.ring.borrow(), table, self.me, peer)
    }

    pub fn is_round_behind(&self) -> bool {
        self.closed.borrow().is_behind(self.now.get(), self.config.seal_every.unwrap_or_default())
    }

    /// The tokens of a table that are incomplete or damaged here.
    pub fn unknown(&self, table: TableId) -> TokenSet {
        let damaged = self.damaged.borrow();
        let damaged = damaged.iter().flatten().filter(|range| range.table == table).map(|range| range.tokens);
        self.incomplete().of(table).union(&damaged.collect())
    }

    pub fn effect(&self, effect: Effect) {
        self.effects.borrow_mut().push(effect);
    }

    pub fn note(&self, note: Note) {
        self.effect(Effect::Note(note));
    }

    pub async fn sleep(&self, after: Duration) {
        if !after.is_zero() {
            let (reply, woken) = Reply::pair();
            self.effect(Effect::Wake { after, reply });
            // The reply is lost only while the node stops.
            woken.await.unwrap_or_default();
        }
    }

    /// The future's output; None if it takes longer than this.
    pub async fn within<T>(&self, time: Duration, future: impl Future<Output = T>) -> Option<T> {
        match select(pin!(future), pin!(self.sleep(time))).await {
            Either::Left((output, _)) => Some(output),
            Either::Right(_) => None,
        }
    }

    /// The shards that one answer reads side by side.
    pub fn reads_at_once(&self) -> usize {
        self.cores.get().div_ceil(limits::CORES_SHARE)
    }

    /// Counts the bytes of a read and the time for which it kept a core busy. Waits as long as `repair.budget` and the share
    /// of the cores demand.
    pub async fn spend(&self, began: Mono, bytes: usize, busy: Duration) {
        let of_bytes = self.spending.borrow_mut().charge(began, bytes, self.budget.get());
        let of_cores = self.spending.borrow_mut().charge_time(began, busy, self.cores.get());
        let debt = began.after(of_bytes.max(of_cores)).since(self.now.get());
        if debt > limits::BURST {
            self.sleep(debt - limits::BURST / 2).await;
        }
    }

    pub async fn ask<V: Verb>(&self, to: NodeId, verb: &V) -> Result<Received<V::Answer>, CompareError> {
        let body = encode(verb).map_err(|_| CompareError::Invalid)?;
        let (sent_bytes, deadline) = (body.len(), self.now.get().after(limits::ASK_TIMEOUT));
        let (reply, answer) = Reply::pair();
        self.effect(Effect::Ask { to, verb: V::CODE, body, deadline, reply });
        match answer.await {
            Ok(Ok(body)) => {
                let answer = decode(&body).map_err(|_| CompareError::Invalid)?;
                Ok(Received { answer, traffic_bytes: (sent_bytes + body.len()) as u64 })
            }
            Ok(Err(TransportError::NotConnected)) => Err(CompareError::Unreachable),
            Ok(Err(_)) | Err(_) => Err(CompareError::Silent),
        }
    }

    pub async fn ask_shard<T: Send + 'static>(
        &self,
        shard: u16,
        request: impl FnOnce(Reply<T>) -> RepairRequest,
    ) -> Result<T, Refused> {
        let (reply, answer) = Reply::pair();
        self.effect(Effect::Shard { shard, request: request(reply) });
        answer.await.map_err(|_| Refused::Storage)
    }

    /// Encodes rows as mutations. Each gets a new id; the values in it keep their own keys and dots.
    pub fn mutations(&self, table: TableId, key: &DecoratedKey, rows: Partition) -> Vec<Bytes> {
        self.ids.borrow_mut().mutations(table, key, rows, limits::PART_BYTES)
    }

    /// Stores mutations through this node's replicas, and waits until all are durable.
    pub async fn apply(&self, scope: Scope, mutations: Vec<Bytes>) -> Result<(), Refused> {
        let (origin, deadline) = (Origin::Comparison(scope.seal.version()), self.now.get().after(limits::ASK_TIMEOUT));
        let write = BulkWrite { origin, ring_version: scope.ring_version, deadline };
        let (mut answers, mut requests) = (Vec::new(), Vec::new());
        for mutation in mutations {
            let (reply, answer) = Reply::pair();
            requests.push((Mutation::token_of(&mutation).ok_or(Refused::Invalid)?, write.request(mutation, reply)));
            answers.push(answer);
        }
        let batches = by_shard(requests, |token| self.sharding.shard_of(token));
        batches.into_iter().for_each(|(shard, requests)| self.effect(Effect::Apply { shard, requests }));
        let is_durable = join_all(answers).await.iter().all(|answer| matches!(answer, Ok(Ok(Response::Applied))));
        if is_durable { Ok(()) } else { Err(Refused::Storage) }
    }

    /// Requests of peers that the budget can answer in time.
    pub fn served_max(&self) -> usize {
        let times = usize::try_from(self.budget.get() / limits::BUDGET_MIN).unwrap_or(usize::MAX);
        times.saturating_mul(limits::SERVED_MAX).clamp(limits::SERVED_MAX, limits::SERVED_AT_ALL_MAX)
    }

    /// Requests that a comparison with this peer may have under way.
    pub fn lanes_to(&self, peer: NodeId) -> usize {
        if self.ring.borrow().are_distant(peer, self.me) { self.served_max() / 2 } else { 1 }
    }

    /// Joins `seal` into the seals of these tables. Returns whether this node has stored that; others may lack it still.
    pub async fn advance_seals(&self, tables: &[TableId], seal: Seal) -> bool {
        self.submit(Command::advance_seals(tables.to_vec(), seal)).await
    }

    /// As `advance_seals`, for any change of seals.
    pub async fn submit(&self, command: Command) -> bool {
        let (reply, answer) = Reply::pair();
        self.effect(Effect::AdvanceSeals(Box::new(Submit { command, reply })));
        matches!(answer.await, Ok(Ok(_) | Err(CatalogError::NotEverywhere { .. })))
    }

    /// Lets a node store rows when its pace allows it, so that its clients notice little of them.
    pub async fn paced<T>(&self, node: NodeId, store: impl Future<Output = T>) -> T {
        let now = self.now.get();
        let begins = self.paces.borrow_mut().entry(node).or_default().begins(now, 0, 0).unwrap_or(now);
        self.sleep(begins.since(now)).await;
        let began = self.now.get();
        let stored = store.await;
        let (now, ring) = (self.now.get(), self.ring());
        let mut paces = self.paces.borrow_mut();
        paces.entry(node).or_default().ended(now, now.since(began));
        paces.retain(|node, _| ring.node(*node).is_some());
        stored
    }
}
