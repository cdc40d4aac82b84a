//! The supervisor tree of a node: connects all layers, and decides who receives whose events.
//!
//! ```text
//! node ─┬─ observer
//!       ├─ transport/…                    a link and sessions a peer, on the request threads
//!       ├─ gossip · membership            membership tells transport and gossip who belongs
//!       ├─ certificates                   under TLS: loads new files, a thread
//!       ├─ ring · catalog                 on one thread: they sync small files
//!       ├─ storage/identity               a thread: it syncs the lease of timestamps
//!       ├─ storage/commitlog · changelog · flush · compaction · reader/0..n      a thread each: they block
//!       ├─ storage/shard/0..n · replica/0..n      one of each on each request thread
//!       ├─ handoff                        a thread: it syncs hints
//!       ├─ streaming                      beside ring and catalog: data on its way to new owners
//!       ├─ pacer                          beside gossip: adjusts the rates of background work
//!       ├─ repair                         a thread: it hashes data
//!       ├─ operator · tasks               other nodes' questions for the status; operators' long jobs
//!       ├─ settings                       changes of `kula config set`, a thread: it syncs them
//!       ├─ changes                        beside gossip: passes other nodes' feeds to the change log
//!       ├─ access · access/passwords      roles, beside ring and catalog; with roles on, a thread that hashes passwords
//!       ├─ access-log                     the audit of data access, a thread: it writes and syncs the files
//!       ├─ backup                         beside ring and catalog; its jobs have a thread of low priority
//!       ├─ added/…                        actors of `extensions`, on one thread; a panic never ends the node
//!       ├─ coordinator/0..n               one on each request thread; restarts, the others fence
//!       ├─ paxos/…                        a proposer and an acceptor beside each shard; sweeps beside ring and catalog
//!       └─ cql/cluster · cql/worker/0..n  drivers' connections, a worker on each request thread
//! ```

use crate::{
    StartError, Threads, World, advertise, certificates,
    config::{Config, Loaded, NodeTuner, effective},
    directory::{self, RepairState},
    extensions,
    layers::{
        self, AccessParts, BackupParts, Base, Control, ControlParts, CoordinationParts, CqlParts, Data, GossipParts,
        NetworkParts, OperationParts, RepairParts,
    },
    membership,
    port::{OpenPort, Port},
};
use kula_access::{Access, AccessHandles, RoleStore, Roles};
use kula_access_log::AccessLog;
use kula_actor::{Escalation, Observer, ObserverConfig, Subscriber, Supervisor};
use kula_backup::Backups;
use kula_catalog::SchemaHandle;
use kula_clock::{Clock, ClusterClock, DirectoryAges, Hlc};
use kula_coordinator::{Coordinators, RemoteReplicas};
use kula_cql::connection::Bounds;
use kula_crdt::Crdts;
use kula_extension::{Node, Routes};
use kula_gossip::{About, Gossip};
use kula_handoff::Handoff;
use kula_kv::KeyValues;
use kula_net::{Listener, Net};
use kula_operator::{Operator, Readiness};
use kula_placement::RingNode;
use kula_repair::Repair;
use kula_ring::{JoinHandle, RingError, RingHandle};
use kula_storage::{Identity, OpenedStorage};
use kula_streaming::TransferHandle;
use kula_tls::NodeTls;
use kula_transport::{LocalNode, Peers};
use kula_types::{DirectoryAge, NodeId};
use serde_json::json;
use slog::Logger;
use std::{collections::BTreeMap, future::Future, sync::Arc};

/// Options of a start that are not part of the configuration.
#[derive(Clone, Debug, Default)]
pub struct StartOptions {
    /// Whether to listen beyond loopback, although TLS or roles are off.
    pub insecure: bool,
    /// Whether to start although acknowledged writes are lost: the commit log is damaged before valid records, or peers
    /// know a later state of the directory.
    pub accept_loss: bool,
    /// The format of a cluster that this node founds with others; None for the newest. Only simulations set it.
    pub first_format: Option<u8>,
    /// Most connections of CQL clients. With 0 the CQL port is not opened, as in a node within another program.
    pub cql_connections: usize,
    /// The checked files of `tls.certs`. `run` loads them, before any port is opened.
    pub tls: Option<NodeTls>,
    /// Counts the bytes of the commit log that are replayed.
    pub replay: kula_storage::Progress,
    /// The build that the first log line and the status report.
    pub build: kula_operator::Build,
    /// The accounts that the HTTP port uses already; None for new ones.
    pub memory: Option<kula_resources::Memory>,
    /// The log whose level `kula config set` changes; None for a node within another program.
    pub log: Option<Arc<kula_actor::LiveLog>>,
    /// The folder of the audit files; None for `audit` on the world's disk.
    pub audit: Option<kula_access_log::Place>,
}

/// A node whose actors are created and not started yet.
pub struct Assembled {
    pub me: NodeId,
    pub peers: Peers,
    pub keys: KeyValues,
    pub crdts: Crdts,
    pub backups: Backups,
    pub feeds: kula_feed::Feeds,
    pub operator: Operator,
    /// The routes of added actors.
    pub routes: Routes,
    /// `None` if clients do not log in.
    pub access: Option<Access>,
    pub access_log: AccessLog,
    pub readiness: Readiness,
    pub ring: RingHandle,
    /// Whether this node still belongs to the ring.
    pub join: JoinHandle,
    pub schema: SchemaHandle,
    pub clock: Arc<ClusterClock>,
    /// Port for CQL; None if the node does not serve CQL.
    pub cql_port: Option<u16>,
    pub registry: kula_actor::Registry,
    supervisor: Supervisor,
    threads: Threads,
}

/// Opens the data directory, replays the log, and creates every actor.
pub async fn assemble(
    loaded: &Loaded,
    options: &StartOptions,
    world: World,
    log: &Logger,
) -> Result<Assembled, StartError> {
    let config = &loaded.config;
    let mut storage = directory::open_storage(config, options, &world)?;
    storage.engine.change_log.configure(config.changes);
    let identity = storage.identity();
    let mut base = Base::new(world, Some(storage.hlc.last()), log);
    base.registry.set_memory(options.memory.clone().unwrap_or_else(|| loaded.memory()));
    base.tls.clone_from(&options.tls);
    base.registry.usage().statements.set_slow_from(config.log.slow_statement);
    let port = PeerPort::open(config, &*base.net, log).await?;
    let me = port.ring_node(config, identity.node);
    let files = directory::open_state_files(&base, config, me, &mut storage, options)?;
    set_rates(base.registry.rates(), config);
    base.sstables_from = config.streaming.sstables_from;
    let observed = ObserverConfig { mailbox_every: config.log.mailbox_every };
    let (observer, observer_child) = Observer::child(&base.registry, observed, log.clone());
    base.add([observer_child]);
    base.registry.tunables().short_pages.set(config.cql.short_pages);
    base.registry.tunables().force_changes.set(config.schema.force_changes);
    base.registry.tunables().force_removals.set(config.schema.force_removals);
    base.registry.tunables().statement_timeout.set(config.cql.statement_timeout);
    for (_, warning) in config.doubts() {
        slog::warn!(base.log, "{warning}"; "event" => "doubtful_setting");
    }
    let (registry, guardrails) = (base.registry.clone(), base.guardrails.clone());
    let tuner = NodeTuner { started_with: config.clone(), registry, observer, guardrails, log: options.log.clone() };
    tuner.store_guardrails(config.guardrails.clone());
    tuner.set_turns(config);

    let cluster = cluster(&mut base, config, port, &identity, storage.ages.clone(), files.control)?;
    let replication = replication(&mut base, config, &cluster, storage, files.repair)?;
    let readiness = Readiness::starting();
    membership(&mut base, config, &cluster, &replication.data, readiness.clone());
    let operator = operation(&mut base, loaded, &cluster, &replication, readiness.clone());
    let Cluster { peers, gossip, control, .. } = &cluster;
    let settings = layers::settings(&mut base, peers, gossip, control, Arc::new(tuner), files.settings);
    kula_operator::watch_settings(&operator, settings);
    operator.watch_load(replication.coordinators.clone(), base.log.new(slog::o!("actor" => "operator")));
    let AccessHandles { access, store } = access(&mut base, config, &cluster, files.roles, operator.clone())?;
    let backups = backups(&mut base, config, &cluster, &replication, store, operator.clone());
    let feeds = feeds(&mut base, &cluster, &replication);
    feeds.report_to(&operator);
    let (name, place) = (cluster.name.clone(), options.audit.clone());
    let access_log = layers::access_log(&mut base, &cluster.gossip, control, name, place, &config.audit);
    kula_operator::watch_audit(&operator, access_log.clone());
    let services = Services { replication, operator, access, access_log };
    let cql_port = cql(&mut base, config, options.cql_connections, &cluster, &services).await?;
    let routes = extensions(&mut base, &cluster, &services, feeds.clone(), &config.actors.off);

    let (clock, registry) = (base.clock.clone(), base.registry.clone());
    let (supervisor, threads) = base.into_tree(config.actors.coordinator.restart);
    let Services { replication: Replication { keys, crdts, .. }, operator, access, access_log } = services;
    let Control { ring, join, schema, .. } = cluster.control;
    Ok(Assembled {
        me: cluster.me,
        peers: cluster.peers,
        keys,
        crdts,
        backups,
        feeds,
        operator,
        routes,
        access,
        access_log,
        readiness,
        ring,
        join,
        schema,
        clock,
        cql_port,
        registry,
        supervisor,
        threads,
    })
}

fn set_rates(rates: &kula_actor::Rates, config: &Config) {
    rates.compaction.set(config.storage.compaction_rate);
    rates.repair.set(config.repair.budget);
    rates.streaming.set(config.streaming.rate);
}

/// This node as a member of its cluster: the handles that every higher layer needs.
struct Cluster {
    me: NodeId,
    name: Arc<str>,
    hlc: Arc<Hlc>,
    peers: Peers,
    gossip: Gossip,
    control: Control,
}

/// The handles of the layers that store, move and coordinate data.
struct Replication {
    handoff: Handoff,
    data: Data,
    transfer: TransferHandle,
    coordinators: Coordinators,
    repair: Repair,
    keys: KeyValues,
    crdts: Crdts,
    paxos: kula_paxos::Paxos,
}

/// The handles that front ends and added actors use.
struct Services {
    replication: Replication,
    operator: Operator,
    access: Option<Access>,
    access_log: AccessLog,
}

/// Creates network, gossip and control.
fn cluster(
    base: &mut Base,
    config: &Config,
    port: PeerPort,
    identity: &Identity,
    ages: Arc<DirectoryAges>,
    parts: ControlParts,
) -> Result<Cluster, StartError> {
    let boot = base.entropy.draw().map_err(|_| RingError::Entropy)?;
    let admission = kula_ring::admission(&parts.ring, &BTreeMap::new());
    let myself = port.myself(config, identity, boot, ages.claim());
    let gossip_parts = GossipParts {
        me: myself.introduction(&admission),
        about: about(config, &port.host),
        seeds: config.join.seeds.clone(),
        config: config.gossip.clone(),
    };
    let peers = layers::network(base, NetworkParts { me: myself, admission, listener: port.listener, ages });
    let gossip = layers::gossip(base, &peers, gossip_parts);
    certificates::watch(base, &gossip, &port.host);
    if let Some(id) = base.disk.master_key_id() {
        gossip.announce(kula_gossip::FactKey::MASTER_KEY, id.0.to_vec().into());
    }
    if config.encryption.allow_plain {
        gossip.announce(kula_gossip::FactKey::ALLOWS_PLAIN, vec![1].into());
    }
    if config.auth.roles {
        gossip.announce(kula_gossip::FactKey::HAS_ROLES, vec![1].into());
    }
    let hlc = parts.hlc.clone();
    let control = layers::control(base, &peers, &gossip, parts);
    Ok(Cluster { me: identity.node, name: config.node.name.as_str().into(), hlc, peers, gossip, control })
}

/// Creates hand-off, storage, streaming, coordinators, repair and the folds of counters.
fn replication(
    base: &mut Base,
    config: &Config,
    cluster: &Cluster,
    storage: OpenedStorage,
    RepairState { incomplete, accepts_alone, has_lost_only_records }: RepairState,
) -> Result<Replication, StartError> {
    let Cluster { me, peers, gossip, control, .. } = cluster;
    let handoff = layers::handoff(base, peers, gossip, control, config.hints)?;
    let pools = config.storage.pools(config.node.threads, storage.identity().shards.into());
    let data = layers::data_with(base, peers, control, handoff.clone(), storage, pools);
    let streaming =
        layers::streaming(base, peers, gossip, control, &data, handoff.clone()).map_err(RingError::Unreadable)?;
    let coordinators = coordination(base, config, cluster, &data, handoff.clone());
    let parts = RepairParts {
        streaming: streaming.actor,
        movers: streaming.movers,
        coordinators: coordinators.clone(),
        handoff: handoff.clone(),
        config: config.repair,
        incomplete,
        accepts_alone,
        has_lost_only_records,
        cores: config.node.threads,
    };
    let repair = layers::repair(base, peers, control, &data, parts);
    let paxos = layers::paxos(base, peers, control, &data, coordinators.clone(), config.storage.sync);
    let keys = KeyValues::new(coordinators.clone()).with_paxos(paxos.clone());
    let crdts = layers::crdt(base, *me, coordinators.clone()).map_err(|_| RingError::Entropy)?;
    Ok(Replication { handoff, data, transfer: streaming.transfer, coordinators, repair, keys, crdts, paxos })
}

fn coordination(base: &mut Base, config: &Config, cluster: &Cluster, data: &Data, handoff: Handoff) -> Coordinators {
    let parts = CoordinationParts {
        me: cluster.me,
        hlc: cluster.hlc.clone(),
        gossip: cluster.gossip.clone(),
        handoff,
        peers: Arc::new(RemoteReplicas::new(cluster.peers.clone(), cluster.gossip.membership(), base.clock.clone())),
        coordinators: config.coordinators(),
        mailbox: config.actors.coordinator.mailbox,
        config: config.coordinator,
    };
    layers::coordination(base, &cluster.control, data, parts)
}

/// Creates the actor that passes the events of gossip, ring and catalog on to the lower layers.
fn membership(base: &mut Base, config: &Config, cluster: &Cluster, data: &Data, readiness: Readiness) {
    let Cluster { peers, gossip, control, .. } = cluster;
    let parts = membership::Parts {
        ring: control.ring.clone(),
        schema: control.schema.clone(),
        gossip: gossip.clone(),
        peers: peers.clone(),
        compression: config.listen.peer_compression,
        identity: data.storage.identity.clone(),
        replicas: data.replicas.clone(),
        readiness,
        clock: base.clock.clone(),
        met_by: base.clock.mono().after(kula_transport::limits::CONNECT_TIMEOUT),
        hlc: cluster.hlc.clone(),
        log: base.log_of("membership"),
    };
    let (membership, child) = membership::spawn(parts, base.talking.clone(), &base.registry);
    base.add_outer([child]);
    gossip.subscribe(Subscriber::from(&membership));
    let subscribed = control.ring_actor.tell(kula_ring::Subscribe(Subscriber::from(&membership)));
    assert!(subscribed.is_ok(), "a ring that does not run yet takes a message");
    let subscribed = control.catalog.tell(kula_catalog::Subscribe(Subscriber::from(&membership)));
    assert!(subscribed.is_ok(), "a catalog that does not run yet takes a message");
}

fn operation(
    base: &mut Base,
    loaded: &Loaded,
    cluster: &Cluster,
    replication: &Replication,
    readiness: Readiness,
) -> Operator {
    let parts = OperationParts {
        me: cluster.me,
        name: cluster.name.clone(),
        hlc: cluster.hlc.clone(),
        gossip: cluster.gossip.clone(),
        peers: cluster.peers.clone(),
        handoff: replication.handoff.clone(),
        readiness,
        transfer: replication.transfer.clone(),
        repair: replication.repair.clone(),
        auto_commit: loaded.config.join.auto_commit,
        config: shown_config(loaded),
    };
    layers::operation(base, &cluster.control, &replication.data, parts)
}

fn access(
    base: &mut Base,
    config: &Config,
    cluster: &Cluster,
    roles: Roles,
    operator: Operator,
) -> Result<AccessHandles, StartError> {
    let Cluster { peers, gossip, control, .. } = cluster;
    if !config.auth.roles && roles != Roles::default() {
        operator.expect_roles();
    }
    let parts = AccessParts { config: config.auth.clone(), roles, operator };
    Ok(layers::access(base, peers, gossip, control, parts).map_err(|_| RingError::Entropy)?)
}

fn backups(
    base: &mut Base,
    config: &Config,
    cluster: &Cluster,
    replication: &Replication,
    roles: RoleStore,
    operator: Operator,
) -> Backups {
    let (handoff, repair) = (replication.handoff.clone(), replication.repair.clone());
    let parts = BackupParts { handoff, repair, operator, roles, storage: config.storage.clone() };
    layers::backup(base, &cluster.peers, &cluster.gossip, &cluster.control, &replication.data, parts)
}

fn feeds(base: &mut Base, cluster: &Cluster, replication: &Replication) -> kula_feed::Feeds {
    let Replication { data, handoff, coordinators, .. } = replication;
    layers::feeds(base, &cluster.peers, &cluster.control, data, handoff.clone(), coordinators.clone())
}

/// Opens the CQL port and creates its front end, unless `connections` is 0. Returns the number of the port.
async fn cql(
    base: &mut Base,
    config: &Config,
    connections: usize,
    cluster: &Cluster,
    services: &Services,
) -> Result<Option<u16>, StartError> {
    if connections == 0 {
        return Ok(None);
    }
    let OpenPort { listener, number } = Port::Cql.open(config, &*base.net).await?;
    if !config.listen.cql_advertise.is_empty() {
        cluster.gossip.announce(kula_gossip::FactKey::CQL_ADDRESS, config.listen.cql_advertise.clone().into());
    }
    let per_client = Some(config.listen.connections_per_client).filter(|max| *max > 0);
    let parts = CqlParts {
        me: cluster.me,
        access: services.access.clone(),
        access_log: services.access_log.clone(),
        coordinators: services.replication.coordinators.clone(),
        paxos: services.replication.paxos.clone(),
        crdts: services.replication.crdts.clone(),
        operator: services.operator.clone(),
        listener,
        port: number,
        tls: config.cql.tls,
        bounds: Bounds { all: connections, per_client },
    };
    layers::cql(base, &cluster.peers, &cluster.gossip, &cluster.control, parts).map_err(|_| RingError::Entropy)?;
    Ok(Some(number))
}

/// Creates the added actors. Returns their routes.
fn extensions(
    base: &mut Base,
    cluster: &Cluster,
    services: &Services,
    feeds: kula_feed::Feeds,
    off: &[String],
) -> Routes {
    let node = Node {
        id: cluster.me,
        name: cluster.name.clone(),
        clock: base.clock.clone(),
        entropy: base.entropy.clone(),
        registry: base.registry.clone(),
        log: base.log.clone(),
        thread: base.threads.start(c"extensions"),
        ring: cluster.control.ring.clone(),
        schema: cluster.control.schema.clone(),
        gossip: cluster.gossip.clone(),
        peers: cluster.peers.clone(),
        storage: services.replication.data.storage.clone(),
        keys: services.replication.keys.clone(),
        operator: services.operator.clone(),
        feeds,
    };
    let (routes, added) = extensions::connect(&node, off);
    base.add([added]);
    routes
}

/// The effective configuration with the origin of each value, as `/v1/config` shows it.
fn shown_config(loaded: &Loaded) -> serde_json::Value {
    let values = effective(loaded).into_iter();
    json!(
        values
            .map(|(key, value, origin)| json!({ "key": key.name, "value": value, "origin": origin }))
            .collect::<Vec<_>>()
    )
}

/// The port at which other nodes reach this one.
struct PeerPort {
    listener: Box<dyn Listener>,
    /// The name or address that others are told.
    host: String,
    /// Host and port. If the configured port is 0, this is the one that the system chose.
    address: String,
}

impl PeerPort {
    async fn open(config: &Config, net: &dyn Net, log: &Logger) -> Result<PeerPort, StartError> {
        let host = advertise::host(config, net, log).await?;
        let OpenPort { listener, number } = Port::Peer.open(config, net).await?;
        Ok(PeerPort { listener, address: advertise::with_port(&host, number), host })
    }

    fn ring_node(&self, config: &Config, id: NodeId) -> RingNode {
        RingNode {
            id,
            name: config.node.name.clone(),
            address: self.address.clone(),
            dc: config.node.dc.clone(),
            rack: config.node.rack.clone(),
            weight: config.node.weight,
        }
    }

    fn myself(
        &self,
        config: &Config,
        identity: &Identity,
        boot: u64,
        directory_age: Option<DirectoryAge>,
    ) -> LocalNode {
        LocalNode {
            cluster_name: config.cluster.clone(),
            node: identity.node,
            life: identity.life,
            boot,
            name: config.node.name.clone(),
            address: self.address.clone(),
            directory_age,
        }
    }
}

fn about(config: &Config, host: &str) -> About {
    About {
        http_address: advertise::with_port(host, config.listen.http),
        dc: config.node.dc.clone(),
        rack: config.node.rack.clone(),
        weight: config.node.weight,
    }
}

impl Assembled {
    /// Runs the tree until `stop` has ended and then stops it in order, or until the tree gives up. `started` is called
    /// once the tree runs.
    pub async fn supervise(self, started: impl FnOnce(), stop: impl Future) -> Result<(), StartError> {
        let Assembled { supervisor, threads, .. } = self;
        let until = async {
            started();
            stop.await
        };
        let ended: Result<(), Escalation> = supervisor.run(until).await;
        // After a fence an actor may hang in a system call, so the process ends without waiting for it.
        threads.stop(ended.is_ok());
        Ok(ended?)
    }
}
