//! Three replicas of one partition, and nodes that read and write quorums of them one replica at a time.

use kula_clock::Random;
use kula_coordinator::{CoordinatorError, Delta, DeltaKind, RowSelection, RowsAnswer, Timing, WriteAnswer};
use kula_crdt::{Cluster, Context, CrdtError, Minter, Operation, Page, Request, Target, apply};
use kula_lattice::{Join, OpId, Partition, Slice};
use kula_schema::{Table, TableKind};
use kula_types::{Actor, Consistency, Key, PartitionKey, Seal, TableId, Timestamp, Token};
use serde_json::Value;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
    ops::Bound,
    rc::Rc,
    sync::Arc,
};

#[derive(Clone, Default)]
pub struct Replica {
    pub state: Partition,
    tries: BTreeSet<(OpId, Key)>,
}

pub struct Replicas {
    pub target: Target,
    pub all: RefCell<[Replica; 3]>,
    /// Every delta that was sent, so that a test can deliver it again or late.
    pub sent: RefCell<Vec<Partition>>,
    pub random: RefCell<Random>,
    pub now_micros: Cell<i64>,
    /// The seal and the prior seal that the replicas know. A node that they refuse learns both.
    pub seals: Cell<(Seal, Option<u32>)>,
    actors: Cell<u64>,
}

pub struct Node {
    pub replicas: Rc<Replicas>,
    minter: RefCell<Minter>,
    /// The one replica that the node reaches; None for any two.
    alone_with: Option<usize>,
    /// Whether the node believes that it reaches no quorum.
    pub feels_cut_off: Cell<bool>,
    pub seal: Cell<Seal>,
    pub prior_seal: Cell<Option<u32>>,
    /// Whether fallbacks, which hold no rows, answer the node's reads.
    pub reads_fallbacks: Cell<bool>,
}

impl Replicas {
    pub fn new(kind: TableKind, seed: u64) -> Rc<Replicas> {
        Rc::new(Replicas {
            target: Target {
                table: Arc::new(Table::unnamed(TableId([7; 16]), kind)),
                key: PartitionKey::copy_from(b"k"),
            },
            all: RefCell::default(),
            sent: RefCell::default(),
            random: RefCell::new(Random::new(seed)),
            now_micros: Cell::new(1_800_000_000_000_000),
            seals: Cell::default(),
            actors: Cell::new(0),
        })
    }

    pub fn node(self: &Rc<Self>, alone_with: Option<usize>) -> Node {
        self.actors.update(|actors| actors + 1);
        Node {
            replicas: Rc::clone(self),
            minter: RefCell::new(Minter::new(Actor(self.actors.get()))),
            alone_with,
            feels_cut_off: Cell::new(false),
            seal: Cell::default(),
            prior_seal: Cell::default(),
            reads_fallbacks: Cell::new(false),
        }
    }

    pub fn below(&self, end: usize) -> usize {
        self.random.borrow_mut().below(end)
    }

    /// Gives each replica all that any has.
    pub fn heal(&self) -> Partition {
        let mut joined = Partition::default();
        self.all.borrow().iter().for_each(|replica| joined.join(replica.state.clone()));
        self.all.borrow_mut().iter_mut().for_each(|replica| replica.state = joined.clone());
        joined
    }

    /// Gives each replica the records of all tries, as an announcement at a quorum does.
    pub fn spread_tries(&self) {
        let tries: BTreeSet<_> = self.all.borrow().iter().flat_map(|replica| replica.tries.clone()).collect();
        self.all.borrow_mut().iter_mut().for_each(|replica| replica.tries = tries.clone());
    }

    pub fn value(&self, state: &Partition) -> Value {
        kula_crdt::page(&self.target.table, &state.clone().normal(None), None).unwrap().value
    }
}

impl Node {
    pub fn request(&self, json: &Value, context: Option<Context>, key: Option<&str>) -> Result<Request, CrdtError> {
        let target = self.replicas.target.clone();
        let operation = if json.is_null() { Operation::clear() } else { Operation::parse(&target.table, json)? };
        let op_id = key.map(|key| operation.id(&target.table, key.as_bytes()));
        Ok(Request { target, operation, context, op_id, level: Consistency::Quorum })
    }

    /// Carries out an operation; `null` removes the whole value.
    pub fn change(&self, json: Value, context: Option<Context>) {
        block_on(apply(self, self.request(&json, context, None).unwrap())).unwrap();
    }

    pub fn page(&self, after: Option<&str>, limit: usize) -> Page {
        let target = &self.replicas.target;
        let read = block_on(self.read(target, kula_crdt::selection(after, limit), Consistency::Quorum)).unwrap();
        kula_crdt::page(&target.table, &read.partition, read.next.as_ref()).unwrap()
    }

    pub fn get(&self) -> Page {
        self.page(None, usize::MAX)
    }

    /// Calls `step` at each replica of a quorum, or at any one for a lower level. Other tasks run before and after each call.
    async fn at_level(&self, level: Consistency, mut step: impl FnMut(&mut Replica)) {
        let first = self.replicas.below(3);
        let quorum =
            self.alone_with.map_or_else(|| vec![first, (first + 1 + self.replicas.below(2)) % 3], |one| vec![one]);
        // At `EACH_QUORUM` each replica stands for a data centre.
        let asked = match level {
            Consistency::EachQuorum => vec![0, 1, 2],
            Consistency::Quorum => quorum,
            _ => quorum[..1].to_vec(),
        };
        for replica in asked {
            others_run().await;
            step(&mut self.replicas.all.borrow_mut()[replica]);
        }
        others_run().await;
    }
}

async fn others_run() {
    let mut has_yielded = false;
    std::future::poll_fn(|context| {
        context.waker().wake_by_ref();
        if std::mem::replace(&mut has_yielded, true) { std::task::Poll::Ready(()) } else { std::task::Poll::Pending }
    })
    .await;
}

impl Cluster for Node {
    async fn read(
        &self,
        _: &Target,
        selection: RowSelection,
        level: Consistency,
    ) -> Result<RowsAnswer, CoordinatorError> {
        let from = Slice { from: selection.from.unwrap_or(Bound::Unbounded), to: Bound::Unbounded };
        let (slice, mut joined) = (selection.slices[0].common(&from), Partition::default());
        self.at_level(level, |replica| {
            let rows =
                if slice.is_void() { &[] } else { replica.state.rows.range(slice.from.as_ref(), slice.to.as_ref()) };
            joined.rows.join(rows.iter().cloned().collect());
        })
        .await;
        let has_guests = self.reads_fallbacks.get();
        let mut partition = if has_guests { Partition::default() } else { joined.visible(self.now()) };
        let last = partition.rows.keys().nth(selection.rows_max - 1).filter(|_| !slice.is_row()).cloned();
        partition.rows.retain(|row, _| last.as_ref().is_none_or(|last| row <= last));
        let (next, visible_at, timing) = (last.map(Bound::Excluded), self.now(), Timing::default());
        Ok(RowsAnswer { partition, visible_at, next, acked: 2, rf: 3, has_guests, replicas: Vec::new(), timing })
    }

    async fn write(&self, _: &Target, delta: Delta, level: Consistency) -> Result<WriteAnswer, CoordinatorError> {
        let (seal, prior_seal) = self.replicas.seals.get();
        let is_current = matches!(delta.kind, DeltaKind::WithState(version) if version >= seal.version());
        if let Some(fenced) = seal.fenced.filter(|fenced| !is_current && delta.partition.reaches_below(*fenced)) {
            self.seal.set(seal);
            self.prior_seal.set(prior_seal);
            return Err(CoordinatorError::BelowSeal { date: fenced.date });
        }
        let DeltaKind::Announcement(id) = delta.kind else {
            self.replicas.sent.borrow_mut().push(delta.partition.clone());
            self.at_level(level, |replica| replica.state.join(delta.partition.clone())).await;
            return Ok(WriteAnswer::default());
        };
        let (own, mut tries) = (delta.partition.statics.unwrap().marker.unwrap().key, BTreeSet::new());
        self.at_level(level, |replica| replica.tries.extend([(id, own)])).await;
        self.at_level(level, |replica| {
            tries.extend(replica.tries.iter().filter(|(of, _)| *of == id).map(|(_, key)| *key))
        })
        .await;
        Ok(WriteAnswer { tries: tries.into_iter().collect(), ..WriteAnswer::default() })
    }

    fn token(&self, _: &PartitionKey) -> Token {
        Token(0)
    }

    fn current(&self, table: &Arc<Table>) -> Arc<Table> {
        let mut table = Table::clone(table);
        table.seal.join(self.seal.get());
        table.prior_seal = self.prior_seal.get();
        Arc::new(table)
    }

    fn reaches_quorum(&self, _: &Target) -> bool {
        !self.feels_cut_off.get()
    }

    fn now(&self) -> Timestamp {
        self.replicas.now_micros.update(|now| now + 1);
        Timestamp::from_micros(self.replicas.now_micros.get()).unwrap()
    }

    fn with_minter<T>(&self, mint: impl FnOnce(&mut Minter) -> T) -> T {
        mint(&mut self.minter.borrow_mut())
    }
}

/// Runs one task to its end, with no other in between.
pub fn block_on<T>(future: impl Future<Output = T>) -> T {
    let mut future = std::pin::pin!(future);
    loop {
        if let std::task::Poll::Ready(ended) =
            future.as_mut().poll(&mut std::task::Context::from_waker(std::task::Waker::noop()))
        {
            return ended;
        }
    }
}
