//! Whole nodes of one process: storage on a simulated disk, replica, coordinator, hand-off, ring and catalogue over real
//! connections on loopback. Membership stands still: a test says who is there.

use bytes::Bytes;
use kula_actor::{ActorRef, Intensity, MailboxConfig, Registry, Reply, Snapshot};
use kula_clock::{Clock, SystemEntropy};
use kula_coordinator::{CoordinatorConfig, CoordinatorError, PeerSender, RemoteReplicas};
use kula_disk::{SimDisk, log::Loss};
use kula_gossip::{About, Gossip, Membership, PeerView};
use kula_handoff::{Handoff, HandoffConfig};
use kula_kv::{Change, Found, KeyValues, KvError, Read, ReadAnswer, Target, Write, WriteAnswer};
use kula_lattice::Join as _;
use kula_net::{Net, OsNet};
use kula_node::{
    Threads, World,
    layers::{self, Base, ControlParts, CoordinationParts, NetworkParts},
};
use kula_placement::{
    Datacentre, KeyspaceSettings, Partitioner, ReadRepair, Ring, RingContextKey, RingFacts, RingNode, Secret,
};
use kula_replica::ReplicaRequest;
use kula_ring::{RingActor, RingHandle};
use kula_schema::{Schema, TableDefinition, TableKind, TableOptions};
use kula_storage::{StorageConfig, SyncMode};
use kula_transport::{Admission, LinkState, LocalNode, Member, Peers};
use kula_types::{ClusterId, Consistency, Life, Map, Mono, NodeId, PartitionKey, Timestamp, Token};
use std::{
    collections::{BTreeMap, BTreeSet},
    future::Future,
    sync::{
        Arc, Mutex,
        atomic::{AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::{
    sync::oneshot,
    task::{JoinHandle, spawn_local},
};

pub fn id(number: usize) -> NodeId {
    NodeId(format!("00000000-0000-0000-0000-{number:012}").parse().unwrap())
}

fn log() -> slog::Logger {
    slog::Logger::root(slog::Discard, slog::o!())
}

/// Three nodes own everything, three copies of each.
pub fn ring(addresses: &[String], settings: &KeyspaceSettings) -> Ring {
    let member = |index: usize| RingNode {
        id: id(index),
        name: format!("n{index}"),
        address: addresses[index - 1].clone(),
        dc: "dc1".into(),
        rack: format!("r{index}"),
        weight: 1,
    };
    Ring::new(RingFacts {
        version: 1,
        cluster: ClusterId("00000000-0000-0000-0000-00000000000c".parse().unwrap()),
        name: "test".into(),
        partitioner: Partitioner::Murmur3,
        partitions: 8,
        rf_balanced: 3,
        nodes: (1..=3).map(member).collect(),
        datacentres: vec![Datacentre { name: "dc1".into(), owners: (0..8).map(|partition| partition % 3).collect() }],
        keyspaces: BTreeMap::from([("kv".parse().unwrap(), settings.clone())]),
        context_keys: vec![RingContextKey { id: 1, secret: Secret::new([7; 32]), retired: None }],
        staged: Vec::new(),
        transfer: None,
        owned_since: Vec::new(),
        format: kula_placement::form::FORMAT_NEWEST,
        is_converted: false,
    })
    .unwrap()
}

pub fn schema() -> Schema {
    let mut schema = Schema::first();
    let definition = TableDefinition::simple("lww".parse().unwrap(), TableKind::Lww, TableOptions::default());
    let created = Timestamp::from_micros(1).unwrap();
    let (delta, _) = schema.create_table(&"kv".parse().unwrap(), &definition, created).unwrap();
    schema.join(delta);
    schema
}

/// The way to peers; requests to a node that stands still are held for ever, as by a paused process.
pub struct Way {
    inner: RemoteReplicas,
    still: Mutex<BTreeSet<NodeId>>,
    held: Mutex<Vec<ReplicaRequest>>,
}

impl Way {
    pub fn stands_still(&self, node: NodeId) {
        self.still.lock().unwrap().insert(node);
    }

    /// Lets all nodes go on; held requests never arrive.
    pub fn goes_on(&self) {
        self.still.lock().unwrap().clear();
        self.held.lock().unwrap().clear();
    }
}

impl PeerSender for Way {
    fn reaches(&self, node: NodeId) -> bool {
        self.inner.reaches(node)
    }

    fn send(&self, node: NodeId, requests: Vec<(Token, ReplicaRequest)>) {
        if self.still.lock().unwrap().contains(&node) {
            self.held.lock().unwrap().extend(requests.into_iter().map(|(_, request)| request));
        } else {
            self.inner.send(node, requests);
        }
    }
}

pub struct Node {
    pub keys: KeyValues,
    pub peers: Peers,
    pub way: Arc<Way>,
    pub membership: Snapshot<Membership>,
    pub ring: RingHandle,
    pub ring_actor: ActorRef<RingActor>,
    pub handoff: Handoff,
    pub registry: Registry,
    pub clock: Arc<crate::stepped::SteppedClock>,
    stop: oneshot::Sender<()>,
    tree: JoinHandle<()>,
}

/// A node in a process of its own.
fn process_of(me: &RingNode) -> LocalNode {
    static BOOT: AtomicU64 = AtomicU64::new(1);
    layers::new_node("test", me, BOOT.fetch_add(1, Ordering::Relaxed))
}

/// All members of the ring, as a node sees them that trusts them all.
fn everybody(me: NodeId, ring: &Ring) -> (Admission, Membership) {
    let about = || About { http_address: String::new(), dc: "dc1".into(), rack: "a".into(), weight: 1 };
    let member = |node: &RingNode| {
        (node.id, Member { name: node.name.clone(), address: node.address.clone(), life: Some(Life(1)) })
    };
    let members: Map<NodeId, Member> = ring.nodes.iter().map(member).collect();
    let admission = Admission { ring_version: 1, members, ..Admission::default() };
    let view = |node: &RingNode| (node.id, PeerView::up(process_of(node).introduction(&admission), about()));
    let nodes = ring.nodes.iter().map(view).collect();
    (admission, Membership { me, cut_off: false, lacks_roles_of: None, nodes })
}

impl Node {
    pub async fn start(number: usize, ring: &Ring, disk: &SimDisk) -> Node {
        let clock = crate::stepped::clock();
        let disk: Arc<SimDisk> = Arc::new(disk.clone());
        let opened = kula_storage::open(disk.clone(), &config(), &*clock, Loss::Refuse).unwrap();
        let hlc = opened.hlc.clone();
        let world = World {
            disk,
            net: Arc::new(OsNet),
            clock: clock.clone(),
            entropy: Arc::new(SystemEntropy),
            threads: Threads::shared(),
        };
        let mut base = Base::new(world, None, &log());
        let me = ring.node(id(number)).unwrap().clone();
        let (admission, membership) = everybody(me.id, ring);
        let listener = OsNet.listen(&me.address).await.unwrap();
        let peers = layers::network(&mut base, NetworkParts::new(process_of(&me), listener));
        let membership = Snapshot::new(Arc::new(membership));
        let gossip = Gossip::without_actor(membership.clone());
        let parts = ControlParts::of_member(me, ring.clone(), schema(), hlc.clone());
        let control = layers::control(&mut base, &peers, &gossip, parts);
        let handoff = layers::handoff(&mut base, &peers, &gossip, &control, HandoffConfig::default()).unwrap();
        let data = layers::data(&mut base, &peers, &control, handoff.clone(), opened);
        let inner = RemoteReplicas::new(peers.clone(), membership.clone(), clock.clone());
        let way = Arc::new(Way { inner, still: Mutex::default(), held: Mutex::default() });
        let parts = CoordinationParts {
            me: id(number),
            hlc,
            gossip,
            handoff: handoff.clone(),
            peers: way.clone(),
            coordinators: 2,
            mailbox: MailboxConfig::default(),
            config: CoordinatorConfig::default(),
        };
        let coordinators = layers::coordination(&mut base, &control, &data, parts);
        let registry = base.registry.clone();
        let (tree, _) = base.into_tree(Intensity::default());
        let (stop, stopped) = oneshot::channel();
        let tree = spawn_local(async move { tree.run(stopped).await.unwrap() });
        peers.admit(admission);
        let (ring, ring_actor) = (control.ring, control.ring_actor);
        let keys = KeyValues::new(coordinators);
        Node { keys, peers, way, membership, ring, ring_actor, handoff, registry, clock, stop, tree }
    }

    pub async fn stop(self) {
        self.stop.send(()).unwrap();
        self.tree.await.unwrap();
    }

    pub fn after(&self, millis: u64) -> Mono {
        self.clock.mono().after(Duration::from_millis(millis))
    }

    pub fn begin(&self, mut write: Write) -> impl Future<Output = Result<WriteAnswer, CoordinatorError>> + use<> {
        let (reply, answer) = Reply::pair();
        (write.deadline, write.reply) = (self.after(5_000), reply);
        self.keys.write(write);
        async move { answer.await.unwrap().map_err(of_coordinator) }
    }

    pub async fn write(&self, write: Write) -> Result<WriteAnswer, CoordinatorError> {
        self.begin(write).await
    }

    pub async fn read(&self, table: &str, key: &str, consistency: Consistency) -> Result<ReadAnswer, CoordinatorError> {
        let (reply, answer) = Reply::pair();
        let deadline = self.after(5_000);
        let target = target(table, key);
        self.keys.read(Read { target, context: None, resolve_lww: false, consistency, deadline, reply });
        answer.await.unwrap().map_err(of_coordinator)
    }

    /// The value that one key of the LWW table shows.
    pub async fn value(&self, key: &str, consistency: Consistency) -> Option<String> {
        match self.read("lww", key, consistency).await.unwrap().found {
            Found::Nothing => None,
            Found::One(value) => Some(String::from_utf8(value.value.to_vec()).unwrap()),
            Found::Siblings { .. } => panic!("siblings in a table without"),
        }
    }

    /// Whether this node has a link to another.
    pub fn is_linked(&self, to: usize) -> bool {
        matches!(self.peers.link_state(id(to)), Some(LinkState::Up { .. }))
    }

    pub fn hints_for(&self, target: usize) -> u64 {
        self.handoff.counts().load().of(id(target)).map_or(0, |hints| hints.count)
    }

    /// The sum of a metric's lines.
    pub fn metric(&self, line: &str) -> u64 {
        let rendered = self.registry.render_metrics();
        let of = |text: &str| text.strip_prefix(line)?.rsplit(' ').next()?.parse::<u64>().ok();
        rendered.lines().filter_map(of).sum()
    }
}

pub struct Cluster {
    pub ring: Ring,
    pub disks: Vec<SimDisk>,
}

impl Cluster {
    pub fn new(settings: KeyspaceSettings) -> Cluster {
        // Each cluster has its own addresses, because another test may take a port of 127.0.0.1 while a node is down.
        static CLUSTERS: AtomicU64 = AtomicU64::new(1);
        let cluster = CLUSTERS.fetch_add(1, Ordering::Relaxed);
        let addresses: Vec<String> = (1..=3).map(|number| format!("127.87.{cluster}.{number}:7311")).collect();
        let ring = ring(&addresses, &settings);
        Cluster { ring, disks: (1..=3).map(SimDisk::new).collect() }
    }

    pub async fn start(&self, number: usize) -> Node {
        Node::start(number, &self.ring, &self.disks[number - 1]).await
    }

    /// All three, linked with each other.
    pub async fn start_all(&self) -> [Node; 3] {
        let nodes = [self.start(1).await, self.start(2).await, self.start(3).await];
        linked(&nodes.each_ref()).await;
        nodes
    }
}

/// Waits until these nodes, from n1 on, are linked with each other.
pub async fn linked(nodes: &[&Node]) {
    let numbers = 1..=nodes.len();
    let linked =
        || nodes.iter().zip(numbers.clone()).all(|(node, me)| numbers.clone().all(|to| to == me || node.is_linked(to)));
    until(linked).await;
}

pub async fn until(mut condition: impl FnMut() -> bool) {
    let waited = async {
        while !condition() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(10), waited).await.unwrap();
}

pub fn in_system<F: Future>(future: F) -> F::Output {
    actix_rt::System::new().block_on(crate::stepped::run(future))
}

pub fn settings() -> KeyspaceSettings {
    KeyspaceSettings { rf: 3, read_repair: ReadRepair::Blocking, ..KeyspaceSettings::default() }
}

/// The coordinator's error, without the additions of front ends.
pub fn of_coordinator(error: KvError) -> CoordinatorError {
    match error {
        KvError::Coordinator { error, .. } => error,
        error => panic!("{error}"),
    }
}

pub fn target(table: &str, key: &str) -> Target {
    Target { keyspace: "kv".into(), table: table.into(), key: PartitionKey::copy_from(key.as_bytes()) }
}

pub fn put(table: &str, key: &str, value: &str) -> Write {
    Write {
        target: target(table, key),
        change: Change::Put { value: Bytes::copy_from_slice(value.as_bytes()), content_type: None },
        context: None,
        timestamp: None,
        ttl: None,
        idempotency_key: None,
        consistency: Consistency::Quorum,
        deadline: Mono::default(),
        reply: Reply::ignored(),
    }
}

fn config() -> StorageConfig {
    StorageConfig {
        shards: Some(2),
        memtable_heap: 64 << 20,
        memtable_cleanup_threshold: 0.2,
        commitlog_total: 4 << 20,
        commitlog_segment: 1 << 20,
        sync: SyncMode::Group {},
        ..StorageConfig::default()
    }
}
