//! The parts of a node, with one function for each layer. A layer uses only those below it.
//!
//! `wiring` connects all layers to a whole node. Tests connect only those that they need, on a `World` of their own.
//! `alone` creates the lower three layers of a node without peers.
//!
//! ```text
//! cql            the front end for drivers
//! backup         backups and restores
//! access_log     the audit of data access
//! access         roles and permissions
//! feeds          the change feed
//! settings       changes of settings at run time
//! operation      what operators see and command
//! paxos          conditional writes
//! coordination   coordinators
//! repair         anti-entropy
//! streaming      data on its way to new owners
//! handoff        hints
//! data           storage and replicas
//! control        ring and schema
//! gossip         who is there and who is alive
//! network        links to peers
//! Base           disk, net, clocks, entropy, threads, metrics, log
//! ```

use crate::{World, config::AuthSection};
use kula_access::{Access, AccessConfig, AccessHandles, RoleStore, Roles};
use kula_access_log::AccessLog;
use kula_actor::{
    ActorRef, ActorThread, Backoff, ChildSpec, Intensity, Latencies, MailboxConfig, Registry, Snapshot, Strategy,
    Subscriber, Supervisor,
};
use kula_backup::Backups;
use kula_catalog::{CatalogActor, SchemaHandle};
use kula_clock::{ClusterClock, DirectoryAges, Entropy, EntropyError, Hlc};
use kula_coordinator::{CoordinatorConfig, Coordinators, PeerSender};
use kula_cql::connection::Bounds;
use kula_crdt::Crdts;
use kula_disk::{Disk, atomic::StateError};
use kula_gossip::{About, Gossip, GossipConfig, Membership};
use kula_handoff::{Handoff, HandoffConfig, HandoffError};
use kula_net::{Listener, Net};
use kula_operator::{Operator, OperatorParts, Readiness};
use kula_paxos::Paxos;
use kula_placement::{Ring, RingNode};
use kula_repair::{Repair, RepairConfig};
use kula_replica::Replicas;
use kula_ring::{FoundingRandoms, Join, JoinHandle, RingActor, RingHandle};
use kula_schema::Schema;
use kula_storage::{MoreThreads, OpenedStorage, Pools, StorageHandles, StorageThreads, engine::Incomplete};
use kula_streaming::{StreamingActor, TransferHandle, sstables::Movers};
use kula_tls::NodeTls;
use kula_transport::{Admission, LocalNode, Peers};
use kula_types::{Life, NodeId, Timestamp};
use kula_wire::verbs::link::Introduction;
use slog::{Logger, o};
use std::sync::Arc;

/// The parts that every layer needs, and the actors created so far.
pub struct Base {
    pub disk: Arc<dyn Disk>,
    pub net: Arc<dyn Net>,
    /// The TLS of the ports for peers and for CQL; None at first.
    pub tls: Option<NodeTls>,
    pub clock: Arc<ClusterClock>,
    pub entropy: Arc<dyn Entropy>,
    pub registry: Registry,
    /// The latencies of clients' requests.
    latencies: Latencies,
    drain_requests: kula_streaming::DrainRequests,
    /// The change feeds, for whose readers a leaving node waits.
    feeds: Arc<std::sync::OnceLock<kula_feed::Feeds>>,
    /// `streaming.sstables_from`.
    pub sstables_from: u64,
    pub guardrails: kula_actor::Snapshot<kula_cql::guardrails::Guardrails>,
    pub log: Logger,
    pub threads: crate::Threads,
    /// The thread for gossip and other actors that only exchange messages.
    pub talking: ActorThread,
    /// The thread for actors that sync small files: ring and schema.
    pub syncing: ActorThread,
    /// Actors that start first, in this order.
    inner: Vec<ChildSpec>,
    /// Actors that start after all of `inner`, those of the last layer first. An actor that talks to other nodes must
    /// find the actors that handle its events.
    outer: Vec<Vec<ChildSpec>>,
    /// Actors that serve clients. They start last and stop first, so open requests still reach other nodes.
    front: Vec<ChildSpec>,
}

/// The node's identity for its peers, and the port on which it listens for them.
pub struct NetworkParts {
    pub me: LocalNode,
    pub admission: Admission,
    pub listener: Box<dyn Listener>,
    pub ages: Arc<DirectoryAges>,
}

pub struct GossipParts {
    pub me: Introduction,
    pub about: About,
    pub seeds: Vec<String>,
    pub config: GossipConfig,
}

/// The ring and the schema, as loaded from the data directory.
pub struct ControlParts {
    pub ring: Ring,
    pub schema: Schema,
    pub me: RingNode,
    pub join: Join,
    pub drawn: FoundingRandoms,
    pub hlc: Arc<Hlc>,
}

/// The current ring and schema, and the actors that change them.
#[derive(Clone)]
pub struct Control {
    pub ring: RingHandle,
    pub ring_actor: ActorRef<RingActor>,
    pub join: JoinHandle,
    pub schema: SchemaHandle,
    pub catalog: ActorRef<CatalogActor>,
}

/// The lower layers of a node without peers.
pub struct Alone {
    pub peers: Peers,
    /// A gossip without an actor, so the membership never changes.
    pub gossip: Gossip,
    pub control: Control,
}

/// This node's own data.
#[derive(Clone)]
pub struct Data {
    pub storage: StorageHandles,
    pub replicas: Replicas,
}

pub struct Streaming {
    pub actor: ActorRef<StreamingActor>,
    pub transfer: TransferHandle,
    pub movers: Movers,
}

pub struct RepairParts {
    pub streaming: ActorRef<StreamingActor>,
    pub movers: Movers,
    pub coordinators: Coordinators,
    pub handoff: Handoff,
    pub config: RepairConfig,
    /// The ranges that count for no read at the start.
    pub incomplete: Arc<Incomplete>,
    /// As in `kula_repair::incomplete::at_start`.
    pub accepts_alone: bool,
    /// As in `kula_repair::Spawn`.
    pub has_lost_only_records: bool,
    pub cores: usize,
}

pub struct CoordinationParts {
    pub me: NodeId,
    pub hlc: Arc<Hlc>,
    pub gossip: Gossip,
    pub handoff: Handoff,
    /// Sends requests to the other owners of a key.
    pub peers: Arc<dyn PeerSender>,
    pub coordinators: usize,
    pub mailbox: MailboxConfig,
    pub config: CoordinatorConfig,
}

/// The parts that only the operator needs.
pub struct OperationParts {
    pub me: NodeId,
    pub name: Arc<str>,
    pub hlc: Arc<Hlc>,
    pub gossip: Gossip,
    pub peers: Peers,
    pub handoff: Handoff,
    pub readiness: Readiness,
    pub transfer: TransferHandle,
    pub repair: Repair,
    /// `join.auto_commit`.
    pub auto_commit: bool,
    /// The configuration as `/v1/config` shows it.
    pub config: serde_json::Value,
}

/// The parts that only the roles need.
pub struct AccessParts {
    pub config: AuthSection,
    /// As loaded from the data directory.
    pub roles: Roles,
    pub operator: Operator,
}

// The operator's snapshots copy the file of `access`, and neither crate knows the other.
const _: () = assert!(kula_operator::ROLES_FILE.eq_ignore_ascii_case(kula_access::form::FILE));

/// The parts that only backups need.
pub struct BackupParts {
    pub handoff: Handoff,
    pub repair: Repair,
    pub operator: Operator,
    pub roles: RoleStore,
    /// The lifetime of the snapshots of dropped tables, and the disk's reserve.
    pub storage: kula_storage::StorageConfig,
}

/// The parts that only the CQL front end needs.
pub struct CqlParts {
    pub me: NodeId,
    pub coordinators: Coordinators,
    pub crdts: Crdts,
    pub paxos: Paxos,
    pub operator: Operator,
    pub access: Option<Access>,
    pub access_log: AccessLog,
    /// The open port, and its number.
    pub listener: Box<dyn Listener>,
    pub port: u16,
    pub tls: kula_cql::connection::TlsMode,
    pub bounds: Bounds,
}

impl NetworkParts {
    /// A node that knows no members yet.
    pub fn new(me: LocalNode, listener: Box<dyn Listener>) -> NetworkParts {
        NetworkParts { me, admission: Admission::default(), listener, ages: Arc::default() }
    }
}

impl ControlParts {
    /// A member of a ring that exists already.
    pub fn of_member(me: RingNode, ring: Ring, schema: Schema, hlc: Arc<Hlc>) -> ControlParts {
        ControlParts {
            me,
            join: Join {
                seeds: Vec::new(),
                expect: None,
                partitions: ring.partitions,
                is_bound: false,
                format_max: kula_placement::form::FORMAT_NEWEST,
            },
            drawn: FoundingRandoms { cluster: ring.cluster, context_secret: ring.context_key().secret },
            ring,
            schema,
            hlc,
        }
    }
}

impl Base {
    /// `leased` is the latest date that the previous process of this node may have given to a write.
    pub fn new(world: World, leased: Option<Timestamp>, log: &Logger) -> Base {
        let World { disk, net, clock, entropy, mut threads } = world;
        Base {
            disk,
            net,
            tls: None,
            clock: Arc::new(ClusterClock::new(clock, leased)),
            entropy,
            registry: Registry::new(),
            latencies: Latencies::default(),
            drain_requests: Arc::default(),
            feeds: Arc::default(),
            sstables_from: kula_streaming::limits::SSTABLES_FROM_DEFAULT,
            guardrails: kula_actor::Snapshot::new(Arc::default()),
            log: log.clone(),
            talking: threads.start(c"gossip"),
            syncing: threads.start_courteous(c"metadata"),
            threads,
            inner: Vec::new(),
            outer: Vec::new(),
            front: Vec::new(),
        }
    }

    /// Adds actors that do not talk to other nodes.
    pub fn add(&mut self, children: impl IntoIterator<Item = ChildSpec>) {
        self.inner.extend(children);
    }

    /// Adds actors that send messages to other nodes by themselves.
    pub fn add_outer(&mut self, children: impl IntoIterator<Item = ChildSpec>) {
        self.outer.push(children.into_iter().collect());
    }

    /// A logger for one actor.
    pub fn log_of(&self, actor: &'static str) -> Logger {
        self.log.new(o!("actor" => actor))
    }

    /// Random numbers from 0 up to but not including 1, for jitter.
    pub fn roll(&self) -> Arc<dyn Fn() -> f64 + Send + Sync> {
        let entropy = self.entropy.clone();
        Arc::new(move || entropy.roll())
    }

    /// The supervisor tree of all actors created so far, and their threads, which must be stopped after it.
    pub fn into_tree(self, restart: Intensity) -> (Supervisor, crate::Threads) {
        let log = self.log_of("node");
        let mut tree = Supervisor::new("node", Strategy::OneForOne, restart, Backoff::default(), log);
        let outer = self.outer.into_iter().rev().flatten();
        self.inner.into_iter().chain(outer).chain(self.front).for_each(|child| tree.add(child));
        (tree, self.threads)
    }
}

/// The identity of a node with a new directory. `boot` differs between its processes.
pub fn new_node(cluster_name: &str, me: &RingNode, boot: u64) -> LocalNode {
    LocalNode {
        cluster_name: cluster_name.to_owned(),
        node: me.id,
        life: Life(1),
        boot,
        name: me.name.clone(),
        address: me.address.clone(),
        directory_age: None,
    }
}

/// Creates the links to peers.
pub fn network(base: &mut Base, parts: NetworkParts) -> Peers {
    let NetworkParts { me, admission, listener, ages } = parts;
    let spawn = kula_transport::Spawn {
        me,
        admission,
        net: base.net.clone(),
        tls: base.tls.clone(),
        listener,
        clock: base.clock.clone(),
        ages,
        roll: base.roll(),
        threads: base.threads.for_requests().to_vec(),
        log: base.log_of("transport"),
    };
    let (peers, children) = kula_transport::spawn(spawn, &base.registry);
    base.add_outer(children);
    peers
}

/// Creates gossip, which knows the other nodes and whether they are alive.
pub fn gossip(base: &mut Base, peers: &Peers, parts: GossipParts) -> Gossip {
    let GossipParts { me, about, seeds, config } = parts;
    let spawn = kula_gossip::Spawn {
        me,
        about,
        seeds,
        peers: peers.clone(),
        clock: base.clock.clone(),
        roll: base.roll(),
        config,
        thread: base.talking.clone(),
        log: base.log_of("gossip"),
    };
    let (gossip, child) = kula_gossip::spawn(spawn, &base.registry);
    base.add_outer([child]);
    gossip
}

/// Creates the actors for the ring and the schema.
pub fn control(base: &mut Base, peers: &Peers, gossip: &Gossip, parts: ControlParts) -> Control {
    let ControlParts { ring, schema, me, join, drawn, hlc } = parts;
    let spawn = kula_ring::Spawn {
        disk: base.disk.clone(),
        ring,
        me,
        join,
        drawn,
        gossip: gossip.clone(),
        peers: peers.clone(),
        clock: base.clock.clone(),
        roll: base.roll(),
        thread: base.syncing.clone(),
        log: base.log_of("ring"),
    };
    let (ring_actor, ring, join, ring_child) = kula_ring::spawn(spawn, &base.registry);
    let spawn = kula_catalog::Spawn {
        disk: base.disk.clone(),
        schema,
        ring: ring.clone(),
        ring_actor: ring_actor.clone(),
        gossip: gossip.clone(),
        peers: peers.clone(),
        clock: base.clock.clone(),
        hlc,
        thread: base.syncing.clone(),
        log: base.log_of("catalog"),
    };
    let (catalog, schema, catalog_child) = kula_catalog::spawn(spawn, &base.registry);
    base.add([ring_child, catalog_child]);
    Control { ring, ring_actor, join, schema, catalog }
}

/// Creates network, gossip and control of a node without peers.
pub fn alone(base: &mut Base, listener: Box<dyn Listener>, parts: ControlParts) -> Alone {
    let me = &parts.me;
    let network_parts = NetworkParts::new(new_node(&parts.ring.name, me, 1), listener);
    let about = About { http_address: String::new(), dc: me.dc.clone(), rack: me.rack.clone(), weight: me.weight };
    let membership = Membership::alone(network_parts.me.introduction(&network_parts.admission), about);
    let gossip = Gossip::without_actor(Snapshot::new(Arc::new(membership)));
    let peers = network(base, network_parts);
    let control = control(base, &peers, &gossip, parts);
    Alone { peers, gossip, control }
}

/// Creates storage, and the replicas that serve it to this node and its peers.
pub fn data(base: &mut Base, peers: &Peers, control: &Control, handoff: Handoff, opened: OpenedStorage) -> Data {
    data_with(
        base,
        peers,
        control,
        handoff,
        opened,
        Pools { flush: 1, compaction: 1, read: kula_storage::limits::READERS },
    )
}

/// As `data`, with this many threads that may block.
pub fn data_with(
    base: &mut Base,
    peers: &Peers,
    control: &Control,
    handoff: Handoff,
    mut opened: OpenedStorage,
    pools: Pools,
) -> Data {
    opened.engine.set_tables(kula_replica::storage_settings(&control.schema.load()));
    let schema = control.schema.clone();
    base.registry.name_tables_with(move |id| schema.peek().table(id).map(|it| format!("{}.{}", it.keyspace, it.name)));
    let shards = base.threads.deal_out(opened.identity().shards.into());
    let threads = StorageThreads {
        shards: shards.clone(),
        commit_log: base.threads.start_for_disk(c"commit-log"),
        flush: base.threads.start_courteous(c"flush"),
        compaction: base.threads.start_in_background(c"compaction"),
        readers: (0..pools.read).map(|_| base.threads.start_for_disk(c"disk-reads")).collect(),
        // The lease of timestamps must be renewed within a second, however long a change of the schema takes.
        identity: base.threads.start(c"identity"),
    };
    let more = MoreThreads {
        flush: (1..pools.flush).map(|_| base.threads.start_courteous(c"flush")).collect(),
        compaction: (1..pools.compaction).map(|_| base.threads.start_in_background(c"compaction")).collect(),
        index: (0..pools.index_threads(shards.len())).map(|_| base.threads.start_in_background(c"index")).collect(),
        change_log: Some(base.threads.start(c"change-log")),
    };
    let (storage, children) =
        kula_storage::spawn_with(opened, &base.registry, threads, more, base.clock.clone(), &base.log);
    base.add(children);
    let more_inbound = base.threads.for_requests()[1..].to_vec();
    let spawn = kula_replica::Spawn {
        ring: control.ring.clone(),
        schema: control.schema.clone(),
        clock: base.clock.clone(),
        storage: storage.clone(),
        peers: peers.clone(),
        inbound: shards[0].clone(),
        ring_actor: control.ring_actor.clone(),
        catalog_actor: control.catalog.clone(),
        handoff,
        threads: shards,
        log: base.log.clone(),
    };
    let (replicas, children) = kula_replica::spawn_with(spawn, more_inbound, &base.registry);
    base.add(children);
    Data { storage, replicas }
}

/// Creates hand-off, which keeps hints for owners that missed writes.
pub fn handoff(
    base: &mut Base,
    peers: &Peers,
    gossip: &Gossip,
    control: &Control,
    config: HandoffConfig,
) -> Result<Handoff, HandoffError> {
    let spawn = kula_handoff::Spawn {
        disk: base.disk.clone(),
        ring: control.ring.clone(),
        schema: control.schema.clone(),
        gossip: gossip.clone(),
        peers: peers.clone(),
        clock: base.clock.clone(),
        config,
        thread: base.threads.start(c"handoff"),
        log: base.log_of("handoff"),
    };
    let (handoff, children) = kula_handoff::spawn(spawn, &base.registry)?;
    base.add(children);
    Ok(handoff)
}

/// Creates streaming, which moves data to new owners.
pub fn streaming(
    base: &mut Base,
    peers: &Peers,
    gossip: &Gossip,
    control: &Control,
    data: &Data,
    handoff: Handoff,
) -> Result<Streaming, StateError> {
    let spawn = kula_streaming::Spawn {
        me: peers.me().node,
        disk: base.disk.clone(),
        clock: base.clock.clone(),
        entropy: base.entropy.clone(),
        ring: control.ring.clone(),
        ring_actor: control.ring_actor.clone(),
        schema: control.schema.clone(),
        gossip: gossip.clone(),
        peers: peers.clone(),
        storage: data.storage.clone(),
        replicas: data.replicas.clone(),
        handoff,
        registry: base.registry.clone(),
        drain_requests: base.drain_requests.clone(),
        log: base.log_of("streaming"),
    };
    let pacing = crate::pacing::Parts {
        registry: base.registry.clone(),
        latencies: base.latencies.clone(),
        clock: base.clock.clone(),
        ring: control.ring.clone(),
        peers: peers.clone(),
    };
    base.add_outer([crate::pacing::spawn(pacing, base.talking.clone())]);
    let rules = piece_rules(base, &data.storage);
    let threads = (0..rules.threads).map(|_| base.threads.start_in_background(c"mover")).collect();
    let (movers, children) = kula_streaming::sstables::spawn_movers(&spawn, threads, rules);
    base.add(children);
    let (actor, transfer, child) = kula_streaming::spawn(spawn, movers.clone(), base.syncing.clone(), &base.registry)?;
    let subscribed = control.ring_actor.tell(kula_ring::Subscribe(Subscriber::from(&actor)));
    assert!(subscribed.is_ok(), "a ring that does not run yet takes a message");
    base.add([child]);
    Ok(Streaming { actor, transfer, movers })
}

fn piece_rules(base: &Base, storage: &StorageHandles) -> kula_streaming::sstables::PieceRules {
    let threads = (base.threads.for_requests().len() / 2).max(kula_streaming::limits::MOVERS_MIN);
    kula_streaming::sstables::PieceRules {
        sstables_from: base.sstables_from,
        shards: storage.sharding().shards(),
        threads,
    }
}

/// Creates anti-entropy, which compares this node's data with that of the other owners.
pub fn repair(base: &mut Base, peers: &Peers, control: &Control, data: &Data, parts: RepairParts) -> Repair {
    let RepairParts {
        streaming,
        movers,
        coordinators,
        handoff,
        config,
        incomplete,
        accepts_alone,
        has_lost_only_records,
        cores,
    } = parts;
    let spawn = kula_repair::Spawn {
        config,
        incomplete,
        accepts_alone,
        has_lost_only_records,
        cores,
        disk: base.disk.clone(),
        clock: base.clock.clone(),
        entropy: base.entropy.clone(),
        ring: control.ring.clone(),
        schema: control.schema.clone(),
        peers: peers.clone(),
        storage: data.storage.clone(),
        replicas: data.replicas.clone(),
        handoff,
        catalog: control.catalog.clone(),
        streaming,
        movers,
        drain_requests: Arc::new(move |reply| coordinators.drain(reply)),
        restoring_tables: kula_backup::restoring_tables,
        registry: base.registry.clone(),
        log: base.log_of("repair"),
    };
    // The budget and the pacer bound this work. At a low priority, a round would wait for a core at each page it reads.
    let (repair, child) = kula_repair::spawn(spawn, base.threads.start_courteous(c"repair"), &base.registry);
    base.add([child]);
    let subscribed = control.ring_actor.tell(kula_ring::Subscribe(Subscriber::from(&repair.actor)));
    assert!(subscribed.is_ok(), "a ring that does not run yet takes a message");
    repair
}

/// Creates the coordinators of clients' requests.
pub fn coordination(base: &mut Base, control: &Control, data: &Data, parts: CoordinationParts) -> Coordinators {
    let CoordinationParts { me, hlc, gossip, handoff, peers, coordinators, mailbox, config } = parts;
    let spawn = kula_coordinator::Spawn {
        me,
        ring: control.ring.clone(),
        schema: control.schema.clone(),
        hlc,
        clock: base.clock.clone(),
        entropy: base.entropy.clone(),
        replicas: data.replicas.clone(),
        peers,
        handoff,
        gossip,
        ring_actor: control.ring_actor.clone(),
        catalog: control.catalog.clone(),
        threads: base.threads.deal_out(coordinators),
        mailbox,
        config,
        latencies: base.latencies.clone(),
        log: base.log.clone(),
    };
    let (coordinators, children) = kula_coordinator::spawn(spawn, &base.registry);
    base.add(children);
    let (draining, feeds) = (coordinators.clone(), base.feeds.clone());
    let drain = move |reply: kula_actor::Reply<bool>| match feeds.get() {
        Some(feeds) if feeds.holds_leave() => reply.send(false),
        Some(_) | None => draining.drain(reply),
    };
    base.drain_requests.get_or_init(|| Box::new(drain));
    coordinators
}

/// Creates the proposers and acceptors of conditional writes.
pub fn paxos(
    base: &mut Base,
    peers: &Peers,
    control: &Control,
    data: &Data,
    coordinators: Coordinators,
    sync: kula_storage::SyncMode,
) -> Paxos {
    let spawn = kula_paxos::Spawn {
        coordinators,
        replicas: data.replicas.clone(),
        storage: data.storage.clone(),
        sync,
        peers: peers.clone(),
        ring_actor: control.ring_actor.clone(),
        catalog: control.catalog.clone(),
        disk: base.disk.clone(),
        entropy: base.entropy.clone(),
        registry: base.registry.clone(),
        log: base.log_of("paxos"),
    };
    let (paxos, children) =
        kula_paxos::spawn(spawn, &base.threads.deal_out(data.replicas.count()), base.syncing.clone());
    base.add(children);
    paxos
}

/// Creates the operator, with its view of the node and its commands.
pub fn operation(base: &mut Base, control: &Control, data: &Data, parts: OperationParts) -> Operator {
    let OperationParts { me, name, hlc, gossip, peers, handoff, readiness, transfer, repair, auto_commit, config } =
        parts;
    let (operator, children) = Operator::new(OperatorParts {
        me,
        name,
        registry: base.registry.clone(),
        latencies: base.latencies.clone(),
        ring: control.ring.clone(),
        ring_actor: control.ring_actor.clone(),
        transfer,
        repair,
        join: control.join.clone(),
        schema: control.schema.clone(),
        catalog: control.catalog.clone(),
        replicas: data.replicas.clone(),
        storage: data.storage.clone(),
        gossip,
        peers,
        handoff,
        disk: base.disk.clone(),
        clock: base.clock.clone(),
        hlc,
        readiness,
        auto_commit,
        config,
        thread: base.threads.start(c"operator"),
    });
    operator.watch_restores(kula_backup::is_restoring);
    kula_operator::outline_tables_with(&operator, kula_cql::describe::outline);
    base.add(children);
    operator
}

/// Creates the actor for `kula config set`, and puts the `stored` changes in force.
pub fn settings(
    base: &mut Base,
    peers: &Peers,
    gossip: &Gossip,
    control: &Control,
    tuner: Arc<dyn kula_settings::Tuner>,
    stored: kula_settings::Changes,
) -> kula_settings::Settings {
    let spawn = kula_settings::Spawn {
        tuner,
        disk: base.disk.clone(),
        clock: base.clock.clone(),
        ring: control.ring.clone(),
        gossip: gossip.clone(),
        peers: peers.clone(),
        log: base.log_of("settings"),
    };
    // On a thread with ring and schema, a change would wait for their syncs.
    let (settings, child) = kula_settings::spawn(spawn, stored, base.threads.start(c"settings"), &base.registry);
    base.add([child]);
    settings
}

/// Creates the change feeds, and the actor that serves this node's change log to other nodes.
pub fn feeds(
    base: &mut Base,
    peers: &Peers,
    control: &Control,
    data: &Data,
    handoff: Handoff,
    coordinators: Coordinators,
) -> kula_feed::Feeds {
    let node = kula_feed::Node {
        me: peers.me().node,
        clock: base.clock.clone(),
        disk: base.disk.clone(),
        registry: base.registry.clone(),
        ring: control.ring.clone(),
        schema: control.schema.clone(),
        peers: peers.clone(),
        storage: data.storage.clone(),
        replicas: data.replicas.clone(),
        handoff,
    };
    let feeds = base.feeds.get_or_init(|| kula_feed::Feeds::new(node, coordinators)).clone();
    base.add([kula_feed::spawn(&feeds, base.talking.clone())]);
    feeds
}

/// Creates the actors for roles.
pub fn access(
    base: &mut Base,
    peers: &Peers,
    gossip: &Gossip,
    control: &Control,
    parts: AccessParts,
) -> Result<AccessHandles, EntropyError> {
    let AccessParts { config, roles, operator } = parts;
    let (serves_when_cut_off, audit) = (config.serve_when_cut_off, operator.clone());
    let spawn = kula_access::Spawn {
        is_restoring: kula_backup::is_restoring,
        config: config.roles.then(|| AccessConfig { serves_when_cut_off, thread: base.threads.start(c"passwords") }),
        roles,
        disk: base.disk.clone(),
        clock: base.clock.clone(),
        entropy: base.entropy.clone(),
        ring: control.ring.clone(),
        schema: control.schema.clone(),
        catalog: control.catalog.clone(),
        gossip: gossip.clone(),
        peers: peers.clone(),
        report: Box::new(move |done| audit.report(done)),
        has_schema_of_majority: Box::new(move || {
            let operator = operator.clone();
            Box::pin(async move { operator.has_schema_of_majority().await })
        }),
        thread: base.syncing.clone(),
        log: base.log_of("access"),
    };
    let (access, children) = kula_access::spawn(spawn, &base.registry)?;
    base.add(children);
    Ok(access)
}

/// Creates the audit of data access. Without a `place` its files are on the node's own disk.
pub fn access_log(
    base: &mut Base,
    gossip: &Gossip,
    control: &Control,
    node: Arc<str>,
    place: Option<kula_access_log::Place>,
    config: &crate::config::AuditSection,
) -> AccessLog {
    let spawn = kula_access_log::Spawn {
        node,
        place: place.unwrap_or_else(|| kula_access_log::Place::with_data(base.disk.clone())),
        total_bytes: config.total,
        stdout: config.stdout,
        schema: control.schema.clone(),
        gossip: gossip.clone(),
        clock: base.clock.clone(),
        log: base.log_of("access-log"),
    };
    let threads = [c"access-log", c"audit-reader"].map(|name| base.threads.start_for_disk(name));
    let (access_log, children) = kula_access_log::spawn(spawn, threads, &base.registry);
    base.add(children);
    access_log
}

/// Creates the actor for backups and restores.
pub fn backup(
    base: &mut Base,
    peers: &Peers,
    gossip: &Gossip,
    control: &Control,
    data: &Data,
    parts: BackupParts,
) -> Backups {
    let BackupParts { handoff, repair, operator, roles, storage } = parts;
    let node = kula_backup::Node {
        me: peers.me().node,
        clock: base.clock.clone(),
        disk: base.disk.clone(),
        registry: base.registry.clone(),
        ring: control.ring.clone(),
        schema: control.schema.clone(),
        peers: peers.clone(),
        storage: data.storage.clone(),
        replicas: data.replicas.clone(),
        handoff,
        gossip: gossip.clone(),
        repair,
        catalog: control.catalog.clone(),
        operator: operator.clone(),
        piece_rules: piece_rules(base, &data.storage),
    };
    let spawn = kula_backup::Spawn {
        node: Arc::new(node),
        roles,
        entropy: base.entropy.clone(),
        thread: base.syncing.clone(),
        job_thread: base.threads.start_in_background(c"backup"),
        snapshot_thread: base.threads.start(c"snapshots"),
        storage,
        log: base.log_of("backup"),
    };
    let (backups, children) = kula_backup::spawn(spawn);
    kula_operator::watch_backups(&operator, backups.newest_seconds.clone());
    // The backups have just registered these gauges with their help texts.
    let [of_any, of_all] = ["kula_backup_restorable_timestamp_seconds", "kula_backup_all_restorable_timestamp_seconds"]
        .map(|name| base.registry.gauge(name, "", &[]));
    kula_operator::watch_archive(&operator, of_any, of_all);
    base.add(children);
    backups
}

/// Creates the handle of typed values, and the actor that folds counters.
pub fn crdt(base: &mut Base, me: NodeId, coordinators: Coordinators) -> Result<Crdts, EntropyError> {
    let actor = kula_types::Actor::of(me, base.entropy.draw()?);
    let spawn = kula_crdt::Spawn { coordinators, actor, thread: base.threads.start(c"crdt"), log: base.log_of("crdt") };
    let (crdts, child) = kula_crdt::spawn(spawn, &base.registry);
    base.add([child]);
    Ok(crdts)
}

/// Creates the CQL front end.
pub fn cql(
    base: &mut Base,
    peers: &Peers,
    gossip: &Gossip,
    control: &Control,
    parts: CqlParts,
) -> Result<(), EntropyError> {
    let CqlParts { me, coordinators, crdts, paxos, operator, access, access_log, listener, port, tls, bounds } = parts;
    let parts = kula_cql::service::Parts {
        me,
        coordinators,
        crdts,
        paxos,
        operator: operator.clone(),
        usage: base.registry.usage().clone(),
        guardrails: base.guardrails.clone(),
        access,
        access_log,
        gossip: gossip.clone(),
        net: base.net.clone(),
        entropy: base.entropy.clone(),
        log: base.log_of("cql"),
    };
    let threads = base.threads.for_requests().to_vec();
    let spawn = kula_cql::service::Spawn { parts, listener, port, tls: tls.of(base.tls.clone()), bounds, threads };
    let (kula_cql::service::Handles { cluster, clients, queries }, children) =
        kula_cql::service::spawn(spawn, &base.registry)?;
    kula_operator::watch_clients(&operator, clients);
    kula_operator::watch_queries(&operator, queries);
    peers.listen(Subscriber::from(&cluster));
    gossip.subscribe(Subscriber::from(&cluster));
    let subscribed = control.ring_actor.tell(kula_ring::Subscribe(Subscriber::from(&cluster)));
    assert!(subscribed.is_ok(), "a ring that does not run yet takes a message");
    let subscribed = control.catalog.tell(kula_catalog::Subscribe(Subscriber::from(&cluster)));
    assert!(subscribed.is_ok(), "a catalog that does not run yet takes a message");
    base.front.extend(children);
    Ok(())
}
