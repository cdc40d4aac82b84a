//! One node as production wires it, on a simulated disk and a real socket. It runs on a thread of its own; the test
//! talks to it as any client does.

use actix::prelude::{Actor, Handler};
use kula_access::Access;
use kula_actor::{
    ActorThread, Intensity, KulaContext, LiveLog, MailboxConfig, OnPanic, Snapshot, Subscriber, Supervisor, child,
    supervised,
};
use kula_clock::SystemEntropy;
use kula_coordinator::{CoordinatorConfig, NoPeers};
use kula_disk::{Disk, log::Loss, sim::SimDisk};
use kula_extension::{RouteError, RouteRequest, Routes};
use kula_handoff::Handoff;
use kula_http::{HostNames, HttpConfig, HttpError, HttpServer, NodeHandles};
use kula_kv::KeyValues;
use kula_net::{Net, OsNet};
use kula_node::{
    Threads, World,
    config::AuthSection,
    layers::{self, AccessParts, Alone, BackupParts, Base, ControlParts, CoordinationParts, OperationParts},
};
use kula_operator::Readiness;
use kula_placement::{Partitioner, RingNode};
use kula_ring::{Join, OpenOptions};
use kula_storage::StorageConfig;
use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr},
    sync::{Arc, mpsc},
    thread::JoinHandle,
    time::Duration,
};
use tokio::sync::oneshot;

/// A running node. Dropping it stops it in order and says if it did not end well.
pub struct Node {
    pub address: SocketAddr,
    /// The address for peers.
    pub peer_address: String,
    pub access: Option<Access>,
    pub log: Arc<LiveLog>,
    pub clock: Arc<crate::stepped::SteppedClock>,
    pub disk: SimDisk,
    pub readiness: Readiness,
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

impl Node {
    pub fn start() -> Node {
        Node::on(SimDisk::new(7))
    }

    pub fn on(disk: SimDisk) -> Node {
        let node = Node::with(disk, Options::default());
        node.readiness.set_ready();
        node
    }

    /// A node whose clients log in.
    pub fn with_roles() -> Node {
        let node = Node::with(SimDisk::new(7), Options { has_roles: true, ..Options::default() });
        node.readiness.set_ready();
        node
    }

    /// A node that disconnects a client which reads nothing for `gap`. The kernel measures the gap in real time.
    pub fn with_answer_gap(gap: Duration) -> Node {
        let node = Node::with(SimDisk::new(7), Options { answer_gap: Some(gap), ..Options::default() });
        node.readiness.set_ready();
        node
    }

    /// A node that is not ready yet.
    pub fn starting(coordinator_mailbox: MailboxConfig) -> Node {
        Node::with(SimDisk::new(7), Options { mailbox: coordinator_mailbox, ..Options::default() })
    }

    /// A node that waits for the ring of others, who never come.
    pub fn without_ring() -> Node {
        Node::with(SimDisk::new(7), Options { has_seeds: true, ..Options::default() })
    }

    #[allow(clippy::disallowed_methods, reason = "an actix System owns its thread")]
    fn with(disk: SimDisk, Options { mailbox, has_seeds, has_roles, answer_gap }: Options) -> Node {
        let readiness = Readiness::starting();
        let (stop, stopped) = oneshot::channel();
        let (started, addresses) = mpsc::channel();
        let (node_disk, node_readiness) = (disk.clone(), readiness.clone());
        let thread = std::thread::spawn(move || {
            actix_rt::System::new().block_on(crate::stepped::run(async move {
                let wiring =
                    Wiring { readiness: node_readiness, mailbox, has_seeds, has_roles, answer_gap, address: ANY_PORT };
                let wired = wire(Arc::new(node_disk), wiring).await;
                let (supervisor, server) = (wired.tree, wired.server.unwrap());
                started
                    .send((server.address, wired.peer_address, wired.access, wired.log, crate::stepped::clock()))
                    .unwrap();
                let stop = async move {
                    drop(stopped.await);
                    server.stop().await;
                };
                supervisor.run(stop).await.unwrap();
            }));
        });
        let (address, peer_address, access, log, clock) = addresses.recv().unwrap();
        Node { address, peer_address, access, log, clock, disk, readiness, stop: Some(stop), thread: Some(thread) }
    }

    /// The error of a second node that should listen where somebody does.
    pub fn refused(address: SocketAddr) -> HttpError {
        let (disk, mailbox) = (Arc::new(SimDisk::new(8)), MailboxConfig::default());
        let wiring = Wiring {
            readiness: Readiness::starting(),
            mailbox,
            has_seeds: false,
            has_roles: false,
            answer_gap: None,
            address,
        };
        let wired = actix_rt::System::new().block_on(async { wire(disk, wiring).await.server });
        wired.err().unwrap()
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        // A node that ended already hears nothing; joining it tells.
        self.stop = None;
        let ended = self.thread.take().map(JoinHandle::join);
        assert!(std::thread::panicking() || matches!(ended, Some(Ok(()))), "the node did not end well");
    }
}

/// Few, so that a test can hold them all.
pub const CONNECTIONS_PER_CLIENT: usize = 48;
/// The operating system chooses.
const ANY_PORT: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);

#[derive(Default)]
struct Options {
    /// Of coordinators.
    mailbox: MailboxConfig,
    has_seeds: bool,
    has_roles: bool,
    answer_gap: Option<Duration>,
}

struct Wiring {
    readiness: Readiness,
    /// Of coordinators.
    mailbox: MailboxConfig,
    has_seeds: bool,
    has_roles: bool,
    answer_gap: Option<Duration>,
    address: SocketAddr,
}

struct Wired {
    tree: Supervisor,
    server: Result<HttpServer, HttpError>,
    peer_address: String,
    access: Option<Access>,
    log: Arc<LiveLog>,
}

async fn wire(disk: Arc<dyn Disk>, wiring: Wiring) -> Wired {
    let Wiring { readiness, mailbox, has_seeds, has_roles, answer_gap, address } = wiring;
    let clock = crate::stepped::clock();
    let config = StorageConfig { shards: Some(2), ..StorageConfig::default() };
    let mut opened = kula_storage::open(disk.clone(), &config, &*clock, Loss::Refuse).unwrap();
    let (hlc, identity) = (opened.hlc.clone(), opened.identity());
    let log = slog::Logger::root(slog::Discard, slog::o!());
    let world =
        World { disk, net: Arc::new(OsNet), clock, entropy: Arc::new(SystemEntropy), threads: Threads::shared() };
    let mut base = Base::new(world, None, &log);

    let me = RingNode {
        id: identity.node,
        name: "n1".into(),
        address: "127.0.0.1:7000".into(),
        dc: "dc1".into(),
        rack: "a".into(),
        weight: 1,
    };
    let drawn = kula_ring::draw(&SystemEntropy).unwrap();
    let opening = OpenOptions {
        me: me.clone(),
        cluster_name: "test".into(),
        partitioner: Partitioner::Murmur3,
        bound: identity.cluster,
        drawn: drawn.clone(),
        partitions: 256,
        seeds: has_seeds,
    };
    let ring = kula_ring::open(&*base.disk, opening).unwrap();
    let schema = kula_catalog::open(&*base.disk, identity.cluster).unwrap();
    if !ring.is_none() {
        opened.bind_cluster(ring.cluster).unwrap();
    }

    let listener = OsNet.listen("127.0.0.1:0").await.unwrap();
    let peer_address = listener.address().unwrap();
    let join = Join {
        seeds: vec![me.address.clone()],
        expect: Some(3),
        partitions: 256,
        is_bound: false,
        format_max: kula_placement::form::FORMAT_NEWEST,
    };
    let parts = ControlParts { ring, schema, me, join, drawn, hlc: hlc.clone() };
    let Alone { peers, gossip, control } = layers::alone(&mut base, listener, parts);
    let data = layers::data(&mut base, &peers, &control, Handoff::none(), opened);
    let parts = CoordinationParts {
        me: identity.node,
        hlc: hlc.clone(),
        gossip: gossip.clone(),
        handoff: Handoff::none(),
        peers: Arc::new(NoPeers),
        coordinators: 1,
        mailbox,
        config: CoordinatorConfig::default(),
    };
    let coordinators = layers::coordination(&mut base, &control, &data, parts);
    let streaming = layers::streaming(&mut base, &peers, &gossip, &control, &data, Handoff::none()).unwrap();
    let parts = layers::RepairParts {
        streaming: streaming.actor,
        movers: streaming.movers,
        coordinators: coordinators.clone(),
        handoff: Handoff::none(),
        config: Default::default(),
        incomplete: Arc::default(),
        accepts_alone: false,
        has_lost_only_records: false,
        cores: 1,
    };
    let repair = layers::repair(&mut base, &peers, &control, &data, parts);
    let parts = OperationParts {
        me: identity.node,
        name: "n1".into(),
        hlc,
        gossip: gossip.clone(),
        peers: peers.clone(),
        handoff: Handoff::none(),
        readiness,
        transfer: Snapshot::new(Arc::default()),
        repair: repair.clone(),
        config: serde_json::json!({ "cluster": { "value": "test", "origin": "default" } }),
        auto_commit: false,
    };
    let operator = layers::operation(&mut base, &control, &data, parts);
    let config = AuthSection { roles: has_roles, ..AuthSection::default() };
    let parts =
        AccessParts { config, roles: kula_access::form::load(&*base.disk).unwrap(), operator: operator.clone() };
    let kula_access::AccessHandles { access, store } =
        layers::access(&mut base, &peers, &gossip, &control, parts).unwrap();
    let parts = BackupParts {
        handoff: Handoff::none(),
        repair,
        operator: operator.clone(),
        roles: store,
        storage: Default::default(),
    };
    let backups = layers::backup(&mut base, &peers, &gossip, &control, &data, parts);
    let (echo, child) =
        child(&base.registry, "echo", MailboxConfig::default(), OnPanic::Restart, ActorThread::Local, || Echo);
    base.add([child]);
    let routes = Routes::new(["echo", "keys"].map(|name| (name, Subscriber::from(&echo)))).with_data(&["keys"]);

    let crdts = layers::crdt(&mut base, identity.node, coordinators.clone()).unwrap();

    let hosts = HostNames { known: vec!["n1".into()], ..HostNames::default() };
    let config = HttpConfig {
        address,
        threads: base.threads.for_requests().to_vec(),
        connections: 1_024,
        connections_per_client: CONNECTIONS_PER_CLIENT,
        has_logins: has_roles,
        answer_gap: answer_gap.unwrap_or(Duration::from_secs(600)),
        serving_level: kula_types::Consistency::LocalQuorum,
        hosts,
        tls: None,
    };
    let server = kula_http::open(&config, base.clock.clone(), log);
    let log = Arc::new(LiveLog::new(slog::Level::Info));
    if let Ok(server) = &server {
        let feeds = layers::feeds(&mut base, &peers, &control, &data, Handoff::none(), coordinators.clone());
        let keys = KeyValues::new(coordinators);
        server.admit(NodeHandles {
            me: identity.node,
            rates: base.registry.rates().clone(),
            admin: kula_http_admin::serve,
            keys,
            crdts,
            backups,
            feeds,
            operator,
            log: log.clone(),
            routes,
            access: access.clone(),
            access_log: layers::access_log(&mut base, &gossip, &control, "n1".into(), None, &Default::default()),
            cql_port: None,
        });
    }
    Wired { tree: base.into_tree(Intensity::default()).0, server, peer_address, access, log }
}

/// An added actor: answers with the query, and panics over `?panic`.
struct Echo;

impl Actor for Echo {
    type Context = KulaContext<Self>;
}

supervised!(Echo);

impl Handler<RouteRequest> for Echo {
    type Result = ();

    fn handle(&mut self, request: RouteRequest, _: &mut Self::Context) {
        let RouteRequest { is_command, query, reply, .. } = request;
        assert!(!query.contains_key("panic"), "asked to panic");
        reply.send(if is_command {
            Err(RouteError::NotACommand { name: "echo" })
        } else if query.is_empty() {
            Err(RouteError::Query { accepts: "a query is needed".into() })
        } else {
            Ok(serde_json::json!(query))
        });
    }
}
