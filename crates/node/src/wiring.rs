//! The supervisor tree of a node: connects all layers, and decides who receives whose events.
//!
//! ```text
//! node ─┬─ observer
//!       ├─ transport/…                    a link and sessions a peer, on one thread
//!       ├─ gossip · membership            membership tells transport and gossip who belongs
//!       ├─ certificates                   under TLS: loads new files, a thread
//!       ├─ ring · catalog                 on one thread: they sync small files
//!       ├─ storage/identity               beside ring and catalog: it syncs a small file
//!       ├─ storage/commitlog · flush · compaction · reader/0..3 · shard/0..n      a thread each
//!       ├─ replica/0..n                   beside its shard
//!       ├─ handoff                        a thread: it syncs hints
//!       ├─ streaming                      beside ring and catalog: data on its way to new owners
//!       ├─ repair                         a thread of low priority: it hashes data
//!       ├─ operator · tasks               other nodes' questions for the status; operators' long jobs
//!       ├─ access · access/passwords      roles, beside ring and catalog; with roles on, a thread that hashes passwords
//!       ├─ added/…                        actors of `extensions`, on one thread; a panic never ends the node
//!       ├─ coordinator/0..n               a thread each; restarts, the others fence
//!       └─ cql/cluster · cql/worker/0..n  drivers' connections, a thread for each worker
//! ```

use crate::{
    StartError, Threads, World, advertise, certificates,
    config::{Config, Loaded, effective},
    extensions,
    layers::{
        self, AccessParts, Base, ControlParts, CoordinationParts, CqlParts, GossipParts, NetworkParts, OperationParts,
        RepairParts,
    },
    membership,
    port::{OpenPort, Port},
};
use kula_access::{Access, Roles};
use kula_actor::{Escalation, Observer, ObserverConfig, Subscriber, Supervisor};
use kula_catalog::SchemaHandle;
use kula_clock::{Clock, ClusterClock};
use kula_coordinator::RemoteReplicas;
use kula_cql::connection::Bounds;
use kula_disk::{Disk, atomic::StateError, log::Loss};
use kula_extension::{Node, Routes};
use kula_gossip::About;
use kula_kv::KeyValues;
use kula_net::{Listener, Net};
use kula_operator::{Operator, Readiness};
use kula_placement::{Ring, RingNode};
use kula_ring::{FoundingRandoms, Join, JoinHandle, OpenOptions, RingError, RingHandle};
use kula_schema::Schema;
use kula_storage::{Identity, OpenedStorage, StorageError, engine::Incomplete};
use kula_tls::NodeTls;
use kula_transport::LocalNode;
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
    /// Most connections of CQL clients. With 0 the CQL port is not opened, as in a node within another program.
    pub cql_connections: usize,
    /// The checked files of `tls.certs`. `run` loads them, before any port is opened.
    pub tls: Option<NodeTls>,
}

/// A node whose actors are created and not started yet.
pub struct Assembled {
    pub keys: KeyValues,
    pub crdts: kula_crdt::Crdts,
    pub operator: Operator,
    /// The routes of added actors.
    pub routes: Routes,
    /// `None` if clients do not log in.
    pub access: Option<Access>,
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
    let mut storage = open_storage(config, options, &world)?;
    let identity = storage.identity();
    let hlc = storage.hlc.clone();
    let mut base = Base::new(world, Some(hlc.last()), log);
    base.tls.clone_from(&options.tls);
    let host = advertise::host(config, &*base.net, log).await?;
    let port = PeerPort::open(config, &*base.net, &host).await?;
    let me = port.ring_node(config, identity.node);
    let drawn = kula_ring::draw(&*base.entropy)?;
    let (ring, schema) =
        found_cluster(config, me.clone(), drawn.clone(), &*base.disk, &mut storage, options.accept_loss)?;
    let accepts_alone = options.accept_loss && (ring.nodes.len() == 1 || storage.identity().cluster.is_none());
    let incomplete = open_incomplete(&*base.disk, accepts_alone, &mut storage)?;
    base.clock.set_members(ring.nodes.iter().map(|node| node.id).filter(|node| *node != identity.node));
    let roles = open_roles(&*base.disk, options.accept_loss).map_err(StartError::Roles)?;
    mend_state_files(&*base.disk, &storage, log);
    let observed = ObserverConfig { mailbox_every: config.log.mailbox_every };
    base.add([Observer::child(&base.registry, observed, log.clone()).1]);

    let boot = base.entropy.draw().map_err(|_| RingError::Entropy)?;
    let admission = kula_ring::admission(&ring, &BTreeMap::new());
    let myself = port.myself(config, &identity, boot, storage.ages.claim());
    let introduction = myself.introduction(&admission);
    let network = NetworkParts { me: myself, admission, listener: port.listener, ages: storage.ages.clone() };
    let peers = layers::network(&mut base, network);
    let seeds = config.join.seeds.clone();
    let parts = GossipParts {
        me: introduction,
        about: about(config, &host),
        seeds: seeds.clone(),
        config: config.gossip.clone(),
    };
    let gossip = layers::gossip(&mut base, &peers, parts);
    certificates::watch(&mut base, &gossip, &host);
    let join = Join { seeds, expect: config.join.expect, is_bound: identity.cluster.is_some() };
    let parts = ControlParts { ring, schema, me, join, drawn, hlc: hlc.clone() };
    let control = layers::control(&mut base, &peers, &gossip, parts);
    let handoff = layers::handoff(&mut base, &peers, &gossip, &control, config.hints)?;
    let data = layers::data(&mut base, &peers, &control, handoff.clone(), storage);
    let streaming = layers::streaming(&mut base, &peers, &gossip, &control, &data, handoff.clone())
        .map_err(RingError::Unreadable)?;
    let parts = CoordinationParts {
        me: identity.node,
        hlc: hlc.clone(),
        gossip: gossip.clone(),
        handoff: handoff.clone(),
        peers: Arc::new(RemoteReplicas::new(peers.clone(), gossip.membership(), base.clock.clone())),
        coordinators: config.coordinators(),
        mailbox: config.actors.coordinator.mailbox,
        config: config.coordinator,
    };
    let coordinators = layers::coordination(&mut base, &control, &data, parts);
    let parts = RepairParts {
        streaming: streaming.actor,
        coordinators: coordinators.clone(),
        handoff: handoff.clone(),
        config: config.repair,
        incomplete,
        accepts_alone,
    };
    let repair = layers::repair(&mut base, &peers, &control, &data, parts);
    let keys = KeyValues::new(coordinators.clone());
    let crdts = layers::crdt(&mut base, identity.node, coordinators.clone()).map_err(|_| RingError::Entropy)?;

    let readiness = Readiness::starting();
    let parts = membership::Parts {
        ring: control.ring.clone(),
        schema: control.schema.clone(),
        gossip: gossip.clone(),
        peers: peers.clone(),
        identity: data.storage.identity.clone(),
        replicas: data.replicas.clone(),
        readiness: readiness.clone(),
        clock: base.clock.clone(),
        met_by: base.clock.mono().after(kula_transport::limits::CONNECT_TIMEOUT),
    };
    let (membership, child) = membership::spawn(parts, base.talking.clone(), &base.registry);
    base.add_outer([child]);
    gossip.subscribe(Subscriber::from(&membership));
    let told = control.ring_actor.tell(kula_ring::Subscribe(Subscriber::from(&membership)));
    assert!(told.is_ok(), "a ring that does not run yet takes a message");
    let told = control.catalog.tell(kula_catalog::Subscribe(Subscriber::from(&membership)));
    assert!(told.is_ok(), "a catalog that does not run yet takes a message");

    let name: Arc<str> = config.node.name.as_str().into();
    let parts = OperationParts {
        me: identity.node,
        name: name.clone(),
        hlc,
        gossip: gossip.clone(),
        peers: peers.clone(),
        handoff,
        readiness: readiness.clone(),
        transfer: streaming.transfer,
        repair,
        auto_commit: config.join.auto_commit,
        config: shown_config(loaded),
    };
    let operator = layers::operation(&mut base, &control, &data, parts);
    let parts = AccessParts { config: config.auth.clone(), roles, operator: operator.clone() };
    let access = layers::access(&mut base, &peers, &gossip, &control, parts).map_err(|_| RingError::Entropy)?;

    let mut cql_port = None;
    if options.cql_connections > 0 {
        let OpenPort { listener, number } = Port::Cql.open(config, &*base.net).await?;
        let per_client = Some(config.listen.connections_per_client).filter(|max| *max > 0);
        let bounds = Bounds { all: options.cql_connections, per_client };
        let (operator, workers) = (operator.clone(), config.coordinators());
        let parts = CqlParts {
            me: identity.node,
            access: access.clone(),
            coordinators,
            crdts: crdts.clone(),
            operator,
            listener,
            port: number,
            bounds,
            workers,
        };
        layers::cql(&mut base, &peers, &gossip, &control, parts).map_err(|_| RingError::Entropy)?;
        cql_port = Some(number);
    }
    let node = Node {
        id: identity.node,
        name,
        clock: base.clock.clone(),
        entropy: base.entropy.clone(),
        registry: base.registry.clone(),
        log: log.clone(),
        thread: base.threads.start(),
        ring: control.ring.clone(),
        schema: control.schema.clone(),
        gossip,
        peers,
        storage: data.storage,
        keys: keys.clone(),
        operator: operator.clone(),
    };
    let (routes, added) = extensions::connect(&node);
    base.add([added]);
    let (clock, registry) = (base.clock.clone(), base.registry.clone());
    let (supervisor, threads) = base.into_tree(config.actors.coordinator.restart);
    let (ring, join, schema) = (control.ring, control.join, control.schema);
    Ok(Assembled {
        keys,
        crdts,
        operator,
        routes,
        access,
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

fn open_storage(config: &Config, options: &StartOptions, world: &World) -> Result<OpenedStorage, StartError> {
    let World { disk, clock, .. } = world;
    let loss = if options.accept_loss { Loss::Accept } else { Loss::Refuse };
    if options.accept_loss {
        // Other members would refuse a node that begins a new life. A sole member has nobody who could refuse it.
        let sole = kula_ring::sole_member(&**disk);
        kula_storage::remake_identity(&**disk, sole, clock.wall().saturating_add(kula_clock::limits::LEASE))?;
        if kula_storage::has_identity(&**disk)? {
            kula_storage::check_unlocked(&**disk)?;
            kula_repair::incomplete::before_accepting_loss(&**disk).map_err(StorageError::from)?;
        }
    }
    Ok(kula_storage::open(disk.clone(), &config.storage, &**clock, loss)?)
}

/// Loads the ranges that count for no read, and tells the shards.
fn open_incomplete(
    disk: &dyn Disk,
    accepts_alone: bool,
    storage: &mut OpenedStorage,
) -> Result<Arc<Incomplete>, StartError> {
    let incomplete = Arc::new(kula_repair::incomplete::at_start(disk, accepts_alone).map_err(RingError::Unreadable)?);
    storage.engine.set_incomplete(&incomplete);
    Ok(incomplete)
}

/// The roles of this directory. A node that gives up a damaged file gets them again from the other members.
fn open_roles(disk: &dyn Disk, accept_loss: bool) -> Result<Roles, StateError> {
    match kula_access::form::load(disk) {
        Err(StateError::Damaged { .. }) if accept_loss => {
            kula_access::form::store(disk, &kula_access::form::encode(&Roles::default()))?;
            Ok(Roles::default())
        }
        loaded => loaded,
    }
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
    /// Host and port. If the configured port is 0, this is the one that the system chose.
    address: String,
}

impl PeerPort {
    /// `host` is the name or address that others are told.
    async fn open(config: &Config, net: &dyn Net, host: &str) -> Result<PeerPort, StartError> {
        let OpenPort { listener, number } = Port::Peer.open(config, net).await?;
        Ok(PeerPort { listener, address: advertise::with_port(host, number) })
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

/// The ring and the schema of this directory, or the first ones. A directory with a ring belongs to that cluster for
/// ever; one without is bound to the cluster of its first ring.
fn found_cluster(
    config: &Config,
    me: RingNode,
    drawn: FoundingRandoms,
    disk: &dyn Disk,
    storage: &mut OpenedStorage,
    accept_loss: bool,
) -> Result<(Ring, Schema), StartError> {
    let bound = storage.identity().cluster;
    let has_others = config.join.seeds.iter().any(|seed| *seed != me.address);
    let opening = OpenOptions {
        me,
        cluster_name: config.cluster.clone(),
        partitioner: config.partitioner,
        seeds: !config.join.seeds.is_empty(),
        bound,
        drawn,
    };
    let mut is_anew = false;
    let mut ring = match kula_ring::open(disk, opening.clone()) {
        // A member of a cluster gets the ring again from the others. A single node creates a new one for the cluster
        // that its directory names.
        Err(error) if accept_loss && kula_ring::give_up(disk, &error)? => {
            let cluster = bound.unwrap_or(opening.drawn.cluster);
            let drawn = FoundingRandoms { cluster, ..opening.drawn.clone() };
            is_anew = !has_others;
            kula_ring::open(disk, OpenOptions { seeds: has_others, bound: None, drawn, ..opening })?
        }
        opened => opened?,
    };
    let schema = match kula_catalog::open(disk, bound) {
        // A member of a cluster gets the lost tables from the others. On a single node, a table that is created again
        // in the same way has its data again.
        Err(error) if accept_loss && error.is_lost_schema() => {
            let schema = Schema::first();
            kula_catalog::store(disk, &schema)?;
            schema
        }
        opened => opened?,
    };
    if is_anew {
        ring = with_keyspaces(&ring, &schema)?;
        kula_ring::store(disk, &ring)?;
    }
    if ring.version > 0 {
        storage.bind_cluster(ring.cluster).map_err(StartError::Storage)?;
    }
    Ok((ring, schema))
}

/// The ring with all keyspaces of the schema. Keyspaces that the ring lacks get default settings.
fn with_keyspaces(ring: &Ring, schema: &Schema) -> Result<Ring, RingError> {
    let mut facts = ring.facts().clone();
    for name in schema.keyspaces().filter_map(|(name, _)| name.parse().ok()) {
        facts.keyspaces.entry(name).or_default();
    }
    Ok(Ring::new(facts)?)
}

/// Repairs the second copies of state files. Every file was read, so one of its copies is valid; the other may be
/// damaged.
fn mend_state_files(disk: &dyn Disk, storage: &OpenedStorage, log: &Logger) {
    let names = kula_ring::STATE_FILES
        .into_iter()
        .chain([kula_catalog::STATE_FILE, kula_access::form::FILE])
        .map(str::to_owned);
    for name in storage.mended.iter().cloned().chain(kula_disk::atomic::mend_all(disk, names)) {
        slog::warn!(log, "a copy of {name} was damaged and is written anew from the other: check the disk";
            "actor" => "node", "event" => "state_mended", "file" => &name);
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
