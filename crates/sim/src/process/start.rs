//! The start of a process (`node/src/wiring.rs`): open the directory, replay, come by ring and schema, make every machine.

use super::{
    Post, Process,
    handoff::HandoffHost,
    peers::Peers,
    storage::Storage,
    streaming::StreamingHost,
    values::{GossipHost, Values},
};
use crate::{
    net::ProcessId,
    time::{SimClock, micros},
};
use kula_catalog::CatalogError;
use kula_clock::{Clock, ClusterClock, Entropy, Random, SeededEntropy};
use kula_disk::{SimDisk, atomic::StateError, log::Loss};
use kula_fault::{Mutant, planted};
use kula_gossip::{About, GossipConfig, Membership, machine};
use kula_handoff::{HandoffConfig, HandoffError, Sizes, dispatcher::Dispatcher, machine::Window, store::HintStore};
use kula_placement::{Partitioner, RingNode, Secret};
use kula_repair::{RepairConfig, incomplete};
use kula_ring::{FoundingRandoms, Join, MachineInit, MemberTracker, OpenOptions, RingError};
use kula_storage::{StorageConfig, StorageError};
use kula_streaming::sstables::PieceRules;
use kula_transport::{LocalNode, link::machine::backoff};
use kula_types::{Actor, ClusterId, Token};
use std::{collections::BTreeMap, sync::Arc};

/// A machine as it is configured.
#[derive(Clone, Debug)]
pub struct Host {
    pub name: String,
    pub address: String,
    pub dc: String,
    pub rack: String,
    pub seeds: Vec<String>,
    pub expect: u32,
    pub partitions: u32,
    /// The format of the first ring.
    pub first_format: u8,
    pub storage: StorageConfig,
    pub coordinators: usize,
    pub sizes: Sizes,
    pub window: Window,
    /// None switches anti-entropy off, so that it hides no mistake of the other mechanisms.
    pub repair: Option<RepairConfig>,
    pub has_paxos: bool,
    /// `streaming.sstables_from`; None for a node that moves only rows.
    pub sstables_from: Option<u64>,
}

/// Why a process did not start.
#[derive(Debug)]
pub enum StartFailure {
    Storage(StorageError),
    Ring(RingError),
    Catalog(CatalogError),
    Handoff(HandoffError),
}

pub const CLUSTER: &str = "simulated";

pub fn start(
    host: &Host,
    id: ProcessId,
    disk: &SimDisk,
    clock: &Arc<SimClock>,
    random: &mut Random,
    loss: Loss,
) -> Result<Process, StartFailure> {
    let shared: Arc<dyn kula_disk::Disk> = Arc::new(disk.clone());
    if loss == Loss::Accept {
        kula_ring::mark_votes_lost(disk).map_err(StartFailure::Ring)?;
    }
    if loss == Loss::Accept && host.repair.is_some() {
        incomplete::before_accepting_loss(disk).map_err(|error| StartFailure::Ring(StateError::from(error).into()))?;
    }
    let mut opened =
        kula_storage::open(Arc::clone(&shared), &host.storage, &**clock, loss).map_err(StartFailure::Storage)?;
    let identity = opened.identity();
    let me = RingNode {
        id: identity.node,
        name: host.name.clone(),
        address: host.address.clone(),
        dc: host.dc.clone(),
        rack: host.rack.clone(),
        weight: 1,
    };
    let drawn = draw(random);
    let opening = OpenOptions {
        me: me.clone(),
        cluster_name: CLUSTER.into(),
        partitioner: Partitioner::Murmur3,
        bound: identity.cluster,
        seeds: !host.seeds.is_empty(),
        drawn: drawn.clone(),
        partitions: host.partitions,
    };
    let ring = Arc::new(kula_ring::open(disk, opening).map_err(StartFailure::Ring)?);
    let acceptor = kula_ring::load_ballots(disk, ring.decree()).map_err(StartFailure::Ring)?;
    let schema = Arc::new(kula_catalog::open(disk, identity.cluster).map_err(StartFailure::Catalog)?);
    if ring.version > 0 {
        opened.bind_cluster(ring.cluster).map_err(StartFailure::Storage)?;
    }
    let state_files = kula_ring::STATE_FILES.into_iter().chain([kula_catalog::STATE_FILE]);
    kula_disk::atomic::mend_all(disk, state_files.map(str::to_owned));
    let store = HintStore::open(shared, host.sizes).map_err(StartFailure::Handoff)?;
    let dispatcher = Dispatcher::new(store, host.window, HandoffConfig::default().rate);

    let arrived = kula_streaming::arrived::Arrived::load(disk).map_err(|error| StartFailure::Ring(error.into()))?;

    let myself = LocalNode {
        cluster_name: CLUSTER.into(),
        node: identity.node,
        life: identity.life,
        boot: id.boot,
        name: host.name.clone(),
        address: host.address.clone(),
        directory_age: opened.ages.claim(),
    };
    let introduction = myself.introduction(&kula_ring::admission(&ring, &BTreeMap::new()));
    let (now, wall) = (clock.mono(), clock.wall());
    let about = About { http_address: "-".into(), dc: me.dc.clone(), rack: me.rack.clone(), weight: me.weight };
    let entropy = SeededEntropy::new(random.next());
    let peers = Peers::new(myself, Arc::clone(&opened.ages), backoff(move || entropy.roll()));
    let (replay_sharding, hlc) = (opened.engine.sharding, Arc::clone(&opened.hlc));
    opened.engine.set_tables(kula_replica::storage_settings(&schema));
    let post = Post::default();
    let shards = replay_sharding.shards();
    let rules = host.sstables_from.map(|sstables_from| PieceRules { sstables_from, shards, threads: 2 });
    let repair = host.repair.map(|config| {
        let accepts_alone = loss == Loss::Accept && (ring.nodes.len() == 1 || opened.identity().cluster.is_none());
        let incomplete = Arc::new(incomplete::at_start(disk, accepts_alone)?);
        opened.engine.set_incomplete(&incomplete);
        let progress = kula_repair::progress::at_start(disk, host.storage.sync, &incomplete)?;
        let (me, actor, post) = (identity.node, Actor::of(identity.node, !id.boot), post.clone());
        let (sharding, ring, schema) = (replay_sharding, ring.clone(), schema.clone());
        let init =
            kula_repair::machine::Init { me, sharding, config, ring, schema, incomplete, accepts_alone, actor, now };
        let mut machine =
            kula_repair::machine::Machine::new(init, move || post.message(kula_repair::machine::Event::Woken));
        machine.copy_by(rules);
        Ok(machine.resuming(progress))
    });
    let repair = repair.transpose().map_err(|error: StateError| StartFailure::Ring(error.into()))?;
    let (identity_file, sync, engine, _) = opened.into_parts();
    let shard_count = engine.shards.len();
    let time = Arc::new(ClusterClock::new(Arc::clone(clock) as Arc<dyn Clock>, Some(hlc.last())));
    let process = Process {
        id,
        node: identity.node,
        me: me.clone(),
        clock: Arc::clone(clock),
        time,
        hlc: Arc::clone(&hlc),
        sharding: replay_sharding,
        ring: Arc::clone(&ring),
        schema: Arc::clone(&schema),
        membership: Membership::alone(introduction.clone(), about.clone()),
        post,
        repair,
        paxos: None,
        identity: identity_file,
        storage: Storage::new(disk.clone(), engine.shards, engine.commit_log, sync, now),
        replicas: (0..shard_count)
            .map(|shard| {
                let shard_of = Arc::new(move |token: Token| usize::from(replay_sharding.shard_of(token)));
                kula_replica::machine::Machine::new(format!("replica/{shard}").into(), shard, shard_of)
            })
            .collect(),
        coordinators: (0..host.coordinators)
            .map(|index| {
                let path = format!("coordinator/{index}").into();
                let mut actor = random.next();
                if planted(Mutant::ReusedActor) {
                    actor = id.machine as u64 + 1;
                }
                kula_coordinator::machine::Machine::new(path, Arc::clone(&hlc), Actor(actor), random.next())
            })
            .collect(),
        gossip: GossipHost::new(machine::Machine::new(
            now,
            machine::Init {
                me: introduction,
                about,
                generation: u64::try_from(wall.micros()).unwrap_or(0),
                seeds: host.seeds.clone(),
                config: GossipConfig::default(),
            },
        )),
        values: Values::new(
            kula_ring::Machine::new(MachineInit {
                me: me.clone(),
                join: Join {
                    format_max: host.first_format,
                    seeds: host.seeds.clone(),
                    expect: Some(host.expect),
                    partitions: host.partitions,
                    is_bound: identity.cluster.is_some(),
                },
                drawn,
                ring: Arc::clone(&ring),
                acceptor: acceptor.clone(),
            }),
            // A run has few drops, so each one starts an era.
            kula_catalog::Machine::new(schema).forgetting_at(1),
        ),
        handoff: HandoffHost::new(dispatcher),
        streaming: StreamingHost::new(
            kula_streaming::machine::Machine::with_pieces(
                identity.node,
                replay_sharding,
                Arc::clone(&ring),
                arrived,
                rules,
            ),
            Actor::of(identity.node, id.boot.wrapping_mul(0x9e37_79b9_7f4a_7c15)),
        ),
        moves: None,
        peers,
        member_tracker: MemberTracker::default(),
        timers: BTreeMap::new(),
        timer_numbers: 0,
        born: micros(now.0),
        recalled: acceptor,
    };
    Ok(if host.has_paxos { process.with_paxos(random.next()) } else { process })
}

fn draw(random: &mut Random) -> FoundingRandoms {
    let high = u128::from(random.next()) << 64 | u128::from(random.next());
    let mut secret = [0; 32];
    for part in secret.chunks_mut(8) {
        part.copy_from_slice(&random.next().to_le_bytes());
    }
    let cluster = ClusterId(uuid::Builder::from_random_bytes(high.to_be_bytes()).into_uuid());
    FoundingRandoms { cluster, context_secret: Secret::new(secret) }
}
