//! Nodes with one partition of one table, and the network between them.

use super::{history::History, host::Process};
use kula_lattice::{Join, Partition};
use kula_placement::{
    KeyspaceSettings, Partitioner, Ring, RingContextKey, RingFacts, RingNode, Secret, form::FORMAT_NEWEST,
};
use kula_schema::{Schema, Table, TableDefinition, TableKind, TableOptions};
use kula_types::{ClusterId, DecoratedKey, Mono, NodeId, PartitionKey, Timestamp};
use rand::{RngExt, SeedableRng, rngs::StdRng};
use std::{
    cell::{Cell, RefCell},
    rc::Rc,
    sync::Arc,
    time::Duration,
};
use tokio::{task::LocalSet, time::Instant};

pub const NODES: usize = 10;

/// The delay of a step from one node to another; `None` loses it.
type Network = Box<dyn Fn(usize, usize, &str) -> Option<u64>>;

pub struct World {
    pub nodes: Vec<Node>,
    /// The latest ring and schema. Nodes learn them one by one.
    pub ring: RefCell<Arc<Ring>>,
    pub schema: RefCell<Arc<Schema>>,
    pub key: DecoratedKey,
    pub network: RefCell<Network>,
    pub is_periodic: Cell<bool>,
    pub history: History,
    random: RefCell<StdRng>,
    began: Instant,
}

pub struct Node {
    pub process: RefCell<Option<Process>>,
    pub ring: RefCell<Arc<Ring>>,
    pub schema: RefCell<Arc<Schema>>,
    pub data: RefCell<Partition>,
    /// The data that survives a crash.
    pub synced: RefCell<Partition>,
    pub votes: RefCell<Partition>,
    pub has_lost_votes: Cell<bool>,
    pub is_incomplete: Cell<bool>,
    pub is_full: Cell<bool>,
    /// Whether only the reserve is left.
    pub is_scarce: Cell<bool>,
    pub clock_ahead: Cell<Duration>,
}

pub fn id(index: usize) -> NodeId {
    NodeId([u8::try_from(index).unwrap(); 16].to_vec().try_into().unwrap())
}

pub fn index(id: NodeId) -> usize {
    id.0.as_bytes()[0].into()
}

pub fn member(index: usize, dc: &str) -> RingNode {
    RingNode {
        id: id(index),
        name: format!("n{index}"),
        address: format!("n{index}:1"),
        dc: dc.into(),
        rack: "r".into(),
        weight: 1,
    }
}

pub async fn sleep(millis: u64) {
    tokio::time::sleep(Duration::from_millis(millis)).await;
}

/// Runs a story on a member in each of these data centres, and checks its history.
pub fn simulate<T>(seed: u64, datacentres: &[&str], rf: u32, story: impl AsyncFnOnce(&Rc<World>) -> T) -> T {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    let mut tasks = LocalSet::new();
    tasks.unhandled_panic(tokio::runtime::UnhandledPanic::ShutdownRuntime);
    tasks.block_on(&runtime, async {
        let world = Rc::new(World::new(seed, datacentres, rf));
        (0..NODES).for_each(|node| world.start(node));
        let result = tokio::time::timeout(Duration::from_secs(600), story(&world)).await.expect("the story hangs");
        world.history.check();
        (0..NODES).for_each(|node| world.crash(node));
        world.heal();
        result
    })
}

impl World {
    fn new(seed: u64, datacentres: &[&str], rf: u32) -> World {
        let members = datacentres.iter().enumerate().map(|(index, dc)| member(index, dc)).collect();
        let secret = RingContextKey { id: 1, secret: Secret::new([7; 32]), retired: None };
        let ring = Ring::first(ClusterId(id(0).0), "test".into(), Partitioner::Murmur3, 16, members, secret).unwrap();
        let keyspaces = [("kv".parse().unwrap(), KeyspaceSettings { rf, ..KeyspaceSettings::default() })].into();
        let ring = Arc::new(Ring::new(RingFacts { keyspaces, format: FORMAT_NEWEST, ..ring.facts().clone() }).unwrap());
        let mut schema = Schema::first();
        let definition = TableDefinition::simple("t".parse().unwrap(), TableKind::Lww, TableOptions::default());
        schema.join(schema.create_table(&"kv".parse().unwrap(), &definition, Timestamp::MIN).unwrap().0);
        let (schema, key) = (Arc::new(schema), PartitionKey::copy_from(&seed.to_be_bytes()));
        let node = |_| Node {
            process: RefCell::default(),
            ring: ring.clone().into(),
            schema: schema.clone().into(),
            data: RefCell::default(),
            synced: RefCell::default(),
            votes: RefCell::default(),
            has_lost_votes: Cell::default(),
            is_incomplete: Cell::default(),
            is_full: Cell::default(),
            is_scarce: Cell::default(),
            clock_ahead: Cell::default(),
        };
        World {
            nodes: (0..NODES).map(node).collect(),
            key: DecoratedKey::new(ring.token(&key), key),
            ring: ring.into(),
            schema: schema.into(),
            network: RefCell::new(Box::new(|_, _, _| Some(1))),
            is_periodic: Cell::default(),
            history: History::default(),
            random: StdRng::seed_from_u64(seed).into(),
            began: Instant::now(),
        }
    }

    pub fn now(&self) -> Mono {
        Mono(self.began.elapsed())
    }

    pub fn below(&self, bound: u64) -> u64 {
        self.random.borrow_mut().random_range(0..bound)
    }

    pub fn any<T: Copy>(&self, of: &[T]) -> T {
        of[self.random.borrow_mut().random_range(0..of.len())]
    }

    pub fn ring(&self) -> Arc<Ring> {
        self.ring.borrow().clone()
    }

    pub fn table(&self) -> Arc<Table> {
        self.schema.borrow().resolve("kv", "t").unwrap()
    }

    pub fn members(&self) -> Vec<usize> {
        self.ring().nodes.iter().map(|node| node.id).filter(|id| !self.ring().is_lost(*id)).map(index).collect()
    }

    pub fn route(&self, network: impl Fn(usize, usize, &str) -> Option<u64> + 'static) {
        *self.network.borrow_mut() = Box::new(network);
    }

    pub fn heal(&self) {
        self.route(|_, _, _| Some(1));
    }

    pub fn start(self: &Rc<Self>, node: usize) {
        self.nodes[node].process.borrow_mut().get_or_insert_with(|| Process::new(self.clone(), node));
    }

    /// A loss of power.
    pub fn crash(&self, node: usize) {
        let node = &self.nodes[node];
        node.process.take();
        node.data.replace(node.synced.borrow().clone());
    }

    pub fn learn(&self, node: usize) {
        self.nodes[node].ring.replace(self.ring());
        self.nodes[node].schema.replace(self.schema.borrow().clone());
    }
}

impl Node {
    pub fn sync(&self) {
        self.synced.replace(self.data.borrow().clone());
    }

    /// Takes another node's rows, as streaming and repair do.
    pub fn copy(&self, other: &Node) {
        let data = other.data.borrow().clone();
        self.data.borrow_mut().join(data);
        self.sync();
    }
}
