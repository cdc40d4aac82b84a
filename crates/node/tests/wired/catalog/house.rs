//! Several nodes in one process, connected over loopback: transport, gossip, ring and catalogue, with the part of the
//! wiring that admits members and discovered nodes.

use actix::prelude::{Actor, Handler, System};
use kula_actor::{
    ActorRef, ActorThread, Intensity, KulaContext, MailboxConfig, OnPanic, Reply, Snapshot, Subscriber, child,
    supervised,
};
use kula_catalog::{CatalogActor, CatalogError, Changed, Command, SchemaHandle, Submit};
use kula_clock::{Hlc, SeededEntropy};
use kula_disk::SimDisk;
use kula_gossip::{About, Gossip, GossipConfig, GossipEvent, Membership};
use kula_net::{Net, OsNet};
use kula_node::{
    Threads, World,
    layers::{self, Base, Control, ControlParts, GossipParts, NetworkParts},
};
use kula_placement::{KeyspaceSettings, Partitioner, RingNode, Secret};
use kula_ring::{
    Commit, FoundingRandoms, Join, JoinHandle, OpenOptions, RingActor, RingChange, RingChanged, RingError, RingHandle,
};
use kula_schema::{Keyspace, Table, TableDefinition, TableKind, TableOptions};
use kula_transport::{Admission, Member, Peers};
use kula_types::{ClusterId, NodeId, Timestamp};
use std::{future::Future, sync::Arc, time::Duration};
use tokio::{sync::oneshot, task::spawn_local};

/// Admits members and discovered nodes, and lets the members vote, as the wiring in `node` does.
struct Wiring {
    peers: Peers,
    gossip: Gossip,
    membership: Snapshot<Membership>,
    ring: RingHandle,
}

impl Wiring {
    fn admit(&self) {
        let ring = self.ring.load();
        let member = |view: &kula_gossip::PeerView| {
            let said = view.introduction.clone();
            (said.node, Member { name: said.name, address: said.address, life: Some(said.life) })
        };
        let members = self.membership.load().nodes.values().map(member).collect();
        let cluster = (!ring.is_none()).then_some(ring.cluster);
        self.peers.admit(Admission { cluster, ring_version: ring.version, members, ..Admission::default() });
    }
}

impl Actor for Wiring {
    type Context = KulaContext<Self>;
}

supervised!(Wiring);

impl Handler<GossipEvent> for Wiring {
    type Result = ();

    fn handle(&mut self, _: GossipEvent, _: &mut Self::Context) {
        self.admit();
    }
}

impl Handler<RingChanged> for Wiring {
    type Result = ();

    fn handle(&mut self, RingChanged(ring): RingChanged, _: &mut Self::Context) {
        self.gossip.set_voters(ring.nodes.iter().map(|node| node.id).collect());
        self.admit();
    }
}

pub struct Node {
    pub ring: RingHandle,
    pub ring_actor: ActorRef<RingActor>,
    pub join: JoinHandle,
    pub schema: SchemaHandle,
    pub catalog: ActorRef<CatalogActor>,
    /// The directory, which outlives the process.
    pub disk: SimDisk,
    stop: Option<oneshot::Sender<()>>,
    tree: tokio::task::JoinHandle<()>,
}

pub fn id(number: u8) -> NodeId {
    NodeId(uuid::Uuid::from_bytes([number; 16]))
}

impl Node {
    /// A node at `127.88.<house>.<number>` with a directory; the seeds are nodes 1 and 2, `expect` is 3.
    pub async fn start(house: u8, number: u8, boot: u64, disk: SimDisk) -> Node {
        let address = |number: u8| format!("127.88.{house}.{number}:7311");
        let listener = OsNet.listen(&address(number)).await.unwrap();
        let me = RingNode {
            id: id(number),
            name: format!("n{number}"),
            address: address(number),
            dc: "dc1".into(),
            rack: "a".into(),
            weight: 1,
        };
        let world = World {
            disk: Arc::new(disk.clone()),
            net: Arc::new(OsNet),
            clock: crate::stepped::clock(),
            entropy: Arc::new(SeededEntropy::new(u64::from(number))),
            threads: Threads::shared(),
        };
        let mut base = Base::new(world, None, &slog::Logger::root(slog::Discard, slog::o!()));
        let parts = NetworkParts::new(layers::new_node("test", &me, boot), listener);
        let introduction = parts.me.introduction(&parts.admission);
        let peers = layers::network(&mut base, parts);
        let seeds = vec![address(1), address(2)];
        let parts = GossipParts {
            me: introduction,
            about: About { http_address: String::new(), dc: me.dc.clone(), rack: me.rack.clone(), weight: 1 },
            seeds: seeds.clone(),
            config: GossipConfig::default(),
        };
        let gossip = layers::gossip(&mut base, &peers, parts);

        let drawn =
            FoundingRandoms { cluster: ClusterId(uuid::Uuid::from_u128(0xc)), context_secret: Secret::new([7; 32]) };
        let opening = OpenOptions {
            me: me.clone(),
            cluster_name: "test".into(),
            partitioner: Partitioner::Murmur3,
            bound: None,
            seeds: true,
            drawn: drawn.clone(),
            partitions: 256,
        };
        let ring = kula_ring::open(&disk, opening).unwrap();
        let schema = kula_catalog::open(&disk, None).unwrap();
        let join = Join {
            seeds,
            expect: Some(3),
            partitions: 256,
            is_bound: false,
            format_max: kula_placement::form::FORMAT_NEWEST,
        };
        let hlc = Arc::new(Hlc::starting_above(None));
        hlc.extend(Timestamp::MAX);
        let parts = ControlParts { ring, schema, me, join, drawn, hlc };
        let control = layers::control(&mut base, &peers, &gossip, parts);
        let Control { ring, ring_actor, join, schema, catalog } = control;

        let (own, membership, rings) = (gossip.clone(), gossip.membership(), ring.clone());
        let (wiring, spec) =
            child(&base.registry, "wiring", MailboxConfig::default(), OnPanic::Fence, ActorThread::Local, move || {
                Wiring {
                    peers: peers.clone(),
                    gossip: own.clone(),
                    membership: membership.clone(),
                    ring: rings.clone(),
                }
            });
        gossip.subscribe(Subscriber::from(&wiring));
        drop(ring_actor.tell_forced(kula_ring::Subscribe(Subscriber::from(&wiring))));
        base.add_outer([spec]);
        let (tree, _) = base.into_tree(Intensity::default());
        let (stop, stopped) = oneshot::channel();
        let tree = spawn_local(async move { tree.run(stopped).await.unwrap() });
        Node { ring, ring_actor, join, schema, catalog, disk, stop: Some(stop), tree }
    }

    /// Stops the node cleanly, and returns its data directory.
    pub async fn stop(mut self) -> SimDisk {
        self.stop.take().unwrap().send(()).unwrap();
        self.tree.await.unwrap();
        self.disk
    }

    /// Sends a request at once, and returns a future of the answer.
    pub fn create_keyspace(&self, name: &str, rf: u32) -> impl Future<Output = Result<Keyspace, CatalogError>> + use<> {
        let (reply, answer) = Reply::pair();
        let settings = KeyspaceSettings { rf, ..KeyspaceSettings::default() };
        self.catalog
            .tell(Submit { command: Command::CreateKeyspace { name: name.parse().unwrap(), settings }, reply })
            .unwrap();
        async move { answer.await.unwrap().map(keyspace_of) }
    }

    pub fn create_table(
        &self,
        keyspace: &str,
        name: &str,
    ) -> impl Future<Output = Result<Arc<Table>, CatalogError>> + use<> {
        let (reply, answer) = Reply::pair();
        let (keyspace, name, kind) = (keyspace.parse().unwrap(), name.parse().unwrap(), TableKind::Causal);
        let definition = TableDefinition::simple(name, kind, TableOptions::default());
        self.catalog
            .tell(Submit { command: Command::CreateTable { keyspace, definition, masks: Vec::new() }, reply })
            .unwrap();
        async move { answer.await.unwrap().map(table_of) }
    }

    pub fn commit(&self, change: RingChange) -> impl Future<Output = Result<u64, RingError>> + use<> {
        let (reply, answer) = Reply::pair();
        self.ring_actor.tell(Commit { change, reply }).unwrap();
        async move { answer.await.unwrap().map(|ring| ring.version) }
    }

    /// Whether the keyspace and its settings are known here.
    pub fn knows(&self, keyspace: &str) -> bool {
        let settings = self.ring.load().settings(&keyspace.parse().unwrap()).is_some();
        settings && self.schema.load().keyspace(keyspace).is_some()
    }
}

/// Waits until the condition holds, and returns the time that it took.
pub async fn until(what: &str, so: impl Fn() -> bool) -> Duration {
    let began = tokio::time::Instant::now();
    while !so() {
        assert!(began.elapsed() < Duration::from_secs(15), "{what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    began.elapsed()
}

/// Runs nodes on one thread.
pub fn run(story: impl Future<Output = ()>) {
    System::new().block_on(crate::stepped::run(story));
}

pub fn keyspace_of(changed: Changed) -> Keyspace {
    let Changed::Keyspace(keyspace) = changed else { panic!("{changed:?}") };
    keyspace
}

pub fn table_of(changed: Changed) -> Arc<Table> {
    let Changed::Table(table) = changed else { panic!("{changed:?}") };
    table
}
