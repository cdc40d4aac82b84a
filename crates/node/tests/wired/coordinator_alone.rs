//! Coordinators, replicas and the real storage under one supervisor, on a simulated disk: what a client sees of one
//! durable node, by the path that several nodes use.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests; the lint knows only functions marked so")]

use bytes::Bytes;
use kula_actor::{Escalation, Intensity, MailboxConfig, Pending, Registry, Reply};
use kula_clock::{Clock, ManualClock, SystemEntropy};
use kula_coordinator::{Applied, CoordinatorConfig, CoordinatorError, NoPeers, PeerSender, ReplicaOutcome};
use kula_disk::{SimDisk, log::Loss};
use kula_handoff::Handoff;
use kula_kv::{Change, Found, KeyValues, KvError, Read, ReadAnswer, Target, Value, Write, WriteAnswer};
use kula_lattice::Join as _;
use kula_net::{Net, OsNet};
use kula_node::{
    Threads, World,
    layers::{self, Alone, Base, ControlParts, CoordinationParts},
};
use kula_placement::{KeyspaceSettings, Partitioner, Ring, RingContextKey, RingNode, Secret};
use kula_replica::{ReplicaRequest, Response};
use kula_schema::{Schema, TableDefinition, TableKind, TableOptions};
use kula_storage::{StorageConfig, SyncMode, engine::Manifest};
use kula_types::{ClusterId, Consistency, Mono, NodeId, PartitionKey, Timestamp, Token, limits::SIBLINGS_MAX};
use std::{
    future::Future,
    sync::{Arc, Mutex},
    time::Duration,
};

const WALL: i64 = 1_800_000_000_000_000;

struct Node {
    keys: KeyValues,
    clock: Arc<ManualClock>,
    registry: Registry,
}

fn node(index: usize) -> NodeId {
    NodeId(format!("00000000-0000-0000-0000-{index:012}").parse().unwrap())
}

fn me() -> NodeId {
    node(1)
}

/// A ring of so many nodes; three copies are asked for.
pub(crate) fn ring(nodes: usize) -> Ring {
    let member = |index: usize| RingNode {
        id: node(index),
        name: format!("n{index}"),
        address: format!("127.0.0.{index}:7000"),
        dc: "dc1".into(),
        rack: "a".into(),
        weight: 1,
    };
    let cluster = ClusterId("00000000-0000-0000-0000-00000000000c".parse().unwrap());
    let key = RingContextKey { id: 1, secret: Secret::new([7; 32]), retired: None };
    let alone = Ring::alone(cluster, "test".into(), Partitioner::Murmur3, 256, member(1), key).unwrap();
    let mut facts = alone.facts().clone();
    facts.keyspaces.insert("kv".parse().unwrap(), KeyspaceSettings::default());
    facts.nodes.extend((2..=nodes).map(member));
    for (partition, owner) in facts.datacentres[0].owners.iter_mut().enumerate() {
        *owner = u16::try_from(partition % nodes).unwrap();
    }
    Ring::new(facts).unwrap()
}

/// Peers that are within reach and answer when the test says so.
#[derive(Default)]
struct HeldPeers {
    held: Mutex<Vec<(NodeId, ReplicaRequest)>>,
}

impl PeerSender for HeldPeers {
    fn reaches(&self, _: NodeId) -> bool {
        true
    }

    fn send(&self, node: NodeId, requests: Vec<(Token, ReplicaRequest)>) {
        self.held.lock().unwrap().extend(requests.into_iter().map(|(_, request)| (node, request)));
    }
}

fn schema() -> Schema {
    let mut schema = Schema::first();
    for (name, kind, options) in [
        ("lww", TableKind::Lww, &[][..]),
        ("plain", TableKind::Lww, &[("compression", "none")]),
        ("collapsing", TableKind::Causal, &[("lww_collapse", "on")]),
    ] {
        let options = TableOptions::parse(options.iter().copied()).unwrap();
        let definition = TableDefinition::simple(name.parse().unwrap(), kind, options);
        let created = Timestamp::from_micros(1).unwrap();
        let (delta, _) = schema.create_table(&"kv".parse().unwrap(), &definition, created).unwrap();
        schema.join(delta);
    }
    schema
}

pub(crate) fn config() -> StorageConfig {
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

/// Runs `body` beside a supervised node and stops it in order.
fn run<F: Future<Output = ()>>(disk: &SimDisk, body: impl FnOnce(Node) -> F) -> Result<(), Escalation> {
    run_in(ring(1), Arc::new(NoPeers), disk, body)
}

fn run_in<F: Future<Output = ()>>(
    ring: Ring,
    peers: Arc<dyn PeerSender>,
    disk: &SimDisk,
    body: impl FnOnce(Node) -> F,
) -> Result<(), Escalation> {
    actix_rt::System::new().block_on(async {
        let clock = Arc::new(ManualClock::at(Timestamp::from_micros(WALL).unwrap()));
        let opened = kula_storage::open(Arc::new(disk.clone()), &config(), &*clock, Loss::Refuse).unwrap();
        let hlc = opened.hlc.clone();
        let world = World {
            disk: Arc::new(SimDisk::new(1)),
            net: Arc::new(OsNet),
            clock: clock.clone(),
            entropy: Arc::new(SystemEntropy),
            threads: Threads::shared(),
        };
        let mut base = Base::new(world, None, &slog::Logger::root(slog::Discard, slog::o!()));
        let listener = OsNet.listen("127.0.0.1:0").await.unwrap();
        let parts = ControlParts::of_member(ring.nodes[0].clone(), ring, schema(), hlc.clone());
        let Alone { peers: transport, gossip, control } = layers::alone(&mut base, listener, parts);
        let data = layers::data(&mut base, &transport, &control, Handoff::none(), opened);
        let parts = CoordinationParts {
            me: me(),
            hlc,
            gossip,
            handoff: Handoff::none(),
            peers,
            coordinators: 2,
            mailbox: MailboxConfig::default(),
            config: CoordinatorConfig::default(),
        };
        let coordinators = layers::coordination(&mut base, &control, &data, parts);
        let registry = base.registry.clone();
        let (supervisor, _) = base.into_tree(Intensity::default());
        let (stop, stopped) = tokio::sync::oneshot::channel::<()>();
        let body = async {
            body(Node { keys: KeyValues::new(coordinators), clock, registry }).await;
            drop(stop);
        };
        tokio::select! {
            biased;
            ended = supervisor.run(stopped) => ended,
            () = async { body.await; std::future::pending().await } => unreachable!("it waits for ever"),
        }
    })
}

fn target(table: &str, key: &str) -> Target {
    Target { keyspace: "kv".into(), table: table.into(), key: PartitionKey::copy_from(key.as_bytes()) }
}

fn put(table: &str, key: &str, value: &str) -> Write {
    let value = Bytes::copy_from_slice(value.as_bytes());
    Write {
        target: target(table, key),
        change: Change::Put { value, content_type: Some("text/plain".into()) },
        context: None,
        timestamp: None,
        ttl: None,
        idempotency_key: None,
        consistency: Consistency::Quorum,
        deadline: Mono::from_millis(60_000),
        reply: Reply::ignored(),
    }
}

fn delete(table: &str, key: &str) -> Write {
    Write { change: Change::Delete, ..put(table, key, "") }
}

/// The coordinator's error, without the additions of front ends.
fn of_coordinator(error: KvError) -> CoordinatorError {
    match error {
        KvError::Coordinator { error, .. } => error,
        error => panic!("{error}"),
    }
}

impl Node {
    fn begin(&self, mut write: Write) -> Pending<Result<WriteAnswer, KvError>> {
        let (reply, pending) = Reply::pair();
        write.reply = reply;
        self.keys.write(write);
        pending
    }

    async fn write(&self, write: Write) -> Result<WriteAnswer, CoordinatorError> {
        self.begin(write).await.unwrap().map_err(of_coordinator)
    }

    async fn read(&self, table: &str, key: &str) -> ReadAnswer {
        let (reply, pending) = Reply::pair();
        let (consistency, deadline) = (Consistency::Quorum, Mono::from_millis(60_000));
        self.keys.read(Read {
            target: target(table, key),
            context: None,
            resolve_lww: false,
            consistency,
            deadline,
            reply,
        });
        pending.await.unwrap().unwrap()
    }

    async fn values(&self, table: &str, key: &str) -> Vec<String> {
        let text = |value: &Value| String::from_utf8(value.value.to_vec()).unwrap();
        match self.read(table, key).await.found {
            Found::Nothing => Vec::new(),
            Found::One(value) => {
                assert_eq!(value.content_type.as_deref(), Some("text/plain"));
                vec![text(&value)]
            }
            Found::Siblings { siblings, more } => {
                assert_eq!(more, 0);
                siblings.iter().map(|sibling| text(&sibling.value)).collect()
            }
        }
    }
}

#[test]
fn a_bucket_keeps_siblings_until_a_context_replaces_them() {
    let ended = run(&SimDisk::new(1), |node| async move {
        let answer = node.write(put("default", "cart", "milk")).await.unwrap();
        assert_eq!((answer.acked, answer.rf, answer.hinted), (1, 1, 0));
        assert!(matches!(answer.replicas[0].outcome, ReplicaOutcome::Applied));
        node.write(put("default", "cart", "eggs")).await.unwrap();
        assert_eq!(node.values("default", "cart").await, ["milk", "eggs"]);

        let context = node.read("default", "cart").await.context;
        assert!(context.is_some());
        node.write(Write { context, ..put("default", "cart", "milk and eggs") }).await.unwrap();
        assert_eq!(node.values("default", "cart").await, ["milk and eggs"]);

        let own = answer.context;
        node.write(Write { context: own, ..put("default", "cart", "bread") }).await.unwrap();
        assert_eq!(node.values("default", "cart").await, ["milk and eggs", "bread"]);
        node.write(delete("default", "cart")).await.unwrap();
        assert_eq!(node.read("default", "cart").await.found, Found::Nothing);
    });
    assert_eq!(ended, Ok(()));
}

#[test]
fn the_later_write_wins_in_an_lww_table_and_a_lifetime_ends() {
    let ended = run(&SimDisk::new(2), |node| async move {
        node.write(put("lww", "k", "first")).await.unwrap();
        node.write(put("lww", "k", "second")).await.unwrap();
        let early = Timestamp::from_micros(5).unwrap();
        node.write(Write { timestamp: Some(early), ..put("lww", "k", "early") }).await.unwrap();
        assert_eq!(node.values("lww", "k").await, ["second"]);
        node.write(Write { ttl: Some(Duration::from_secs(1)), ..put("lww", "k", "short") }).await.unwrap();
        assert_eq!(node.values("lww", "k").await, ["short"]);
        node.clock.advance(Duration::from_secs(1));
        assert_eq!(node.values("lww", "k").await, Vec::<String>::new());
        node.write(put("lww", "k", "third")).await.unwrap();
        node.write(delete("lww", "k")).await.unwrap();
        assert_eq!(node.read("lww", "k").await.found, Found::Nothing);
    });
    assert_eq!(ended, Ok(()));
}

// Promise: P14
#[test]
fn a_wall_clock_set_back_by_years_does_not_stop_the_nodes_own_writes() {
    let disk = SimDisk::new(8);
    run(&disk, |node| async move {
        node.clock.jump_wall(Timestamp::from_micros(WALL - 10 * 365 * 86_400_000_000).unwrap());
        let answer = node.write(put("lww", "k", "after")).await;
        assert!(answer.is_ok(), "{answer:?}");
        assert_eq!(node.values("lww", "k").await, ["after"]);
    })
    .unwrap();
}

// Promise: P1
#[test]
fn what_was_acknowledged_is_there_after_a_restart() {
    let disk = SimDisk::new(3);
    let ended = run(&disk, |node| async move {
        let writes: Vec<_> = (0..200).map(|n| node.begin(put("default", &format!("k{n}"), &format!("v{n}")))).collect();
        for write in writes {
            write.await.unwrap().unwrap();
        }
    });
    assert_eq!(ended, Ok(()));
    let ended = run(&disk, |node| async move {
        for n in 0..200 {
            assert_eq!(node.values("default", &format!("k{n}")).await, [format!("v{n}")]);
        }
    });
    assert_eq!(ended, Ok(()));
}

/// The schema does not change while the node runs, so the options must be applied at the start.
#[test]
fn a_node_that_starts_obeys_the_options_of_its_tables() {
    let disk = SimDisk::new(9);
    let flushed = || -> u64 {
        let manifests = (0..2).filter_map(|shard| Manifest::read(&disk, shard).unwrap());
        manifests.flat_map(|manifest| manifest.tables).map(|table| table.data_bytes).sum()
    };
    let ended = run(&disk, |node| async move {
        for n in 0..1_000 {
            if flushed() > 0 {
                break;
            }
            node.write(put("plain", &format!("k{n}"), &"x".repeat(8_000))).await.unwrap();
        }
    });
    assert_eq!(ended, Ok(()));
    assert!(flushed() > 500_000, "{} bytes: compressed, or not flushed", flushed());
}

#[test]
fn refusals_are_typed_and_say_that_nothing_was_applied() {
    let ended = run(&SimDisk::new(4), |node| async move {
        // Dated so far ahead that it would win for a long time.
        let ahead = Timestamp::from_micros(WALL + 61_000_000).unwrap();
        let error = node.write(Write { timestamp: Some(ahead), ..put("lww", "k", "v") }).await.unwrap_err();
        assert!(matches!(error, CoordinatorError::ClockAhead { .. }), "{error:?}");
        assert_eq!(node.read("lww", "k").await.found, Found::Nothing);

        let all = Write { consistency: Consistency::Two, ..put("lww", "k", "v") };
        let error = node.write(all).await.unwrap_err();
        assert!(matches!(error, CoordinatorError::Unavailable { need: 2, alive: 1, .. }), "{error:?}");

        let late = Write { deadline: Mono::default(), ..put("lww", "k", "v") };
        let error = node.write(late).await.unwrap_err();
        assert!(matches!(error, CoordinatorError::Overloaded { applied: Applied::No, .. }), "{error:?}");
    });
    assert_eq!(ended, Ok(()));
}

#[test]
fn blind_writes_past_the_cap_are_refused_with_the_context_to_go_on() {
    let ended = run(&SimDisk::new(5), |node| async move {
        let mut refused = None;
        for n in 0..=SIBLINGS_MAX {
            if let Err(error) = node.begin(put("default", "k", &format!("v{n}"))).await.unwrap() {
                refused = Some(error);
                break;
            }
        }
        let Some(KvError::Coordinator { error, context }) = refused else { panic!("no cap: {refused:?}") };
        let CoordinatorError::SiblingCap { siblings, applied: Applied::No, .. } = error else { panic!("{error:?}") };
        assert_eq!(siblings, SIBLINGS_MAX);
        assert!(context.is_some());
        node.write(Write { context, ..put("default", "k", "merged") }).await.unwrap();
        assert_eq!(node.values("default", "k").await, ["merged"]);
        assert!(
            node.registry.render_metrics().contains("kula_requests_total{operation=\"put\",outcome=\"refused\"} 1")
        );
    });
    assert_eq!(ended, Ok(()));
}

/// A client that goes on with the context of its first read, and another that never reads, many puts at once.
#[test]
fn a_flood_of_puts_that_replace_nothing_stops_at_the_cap() {
    let ended = run(&SimDisk::new(7), |node| async move {
        let old = node.write(put("default", "k", "first")).await.unwrap().context;
        node.write(Write { context: old.clone(), ..put("default", "k", "second") }).await.unwrap();
        let flood = (0..300).map(|n| {
            let context = old.clone().filter(|_| n % 2 == 0);
            node.begin(Write { context, ..put("default", "k", &format!("v{n}")) })
        });
        let mut taken = 1;
        for answer in Vec::from_iter(flood) {
            match answer.await.unwrap().map_err(of_coordinator) {
                Ok(_) => taken += 1,
                Err(CoordinatorError::SiblingCap { applied: Applied::No, .. }) => {}
                Err(error) => panic!("{error:?}"),
            }
        }
        assert_eq!((taken, node.values("default", "k").await.len()), (SIBLINGS_MAX, SIBLINGS_MAX));
    });
    assert_eq!(ended, Ok(()));
}

#[test]
fn a_table_that_collapses_takes_puts_past_the_cap_and_counts_what_it_gives_up() {
    let ended = run(&SimDisk::new(7), |node| async move {
        for n in 0..=SIBLINGS_MAX {
            node.write(put("collapsing", "k", &format!("v{n}"))).await.unwrap();
        }
        assert_eq!(node.values("collapsing", "k").await, [format!("v{SIBLINGS_MAX}")]);
        assert!(node.registry.render_metrics().contains("kula_siblings_lost_total 64"));
        // More at once than fit beside each other.
        let flood = Vec::from_iter((0..300).map(|n| node.begin(put("collapsing", "k", &format!("w{n}")))));
        for answer in flood {
            answer.await.unwrap().unwrap();
        }
        assert!(node.values("collapsing", "k").await.len() <= SIBLINGS_MAX);
    });
    assert_eq!(ended, Ok(()));
}

// Promise: P11
#[test]
fn a_full_disk_refuses_writes_and_serves_reads() {
    let disk = SimDisk::new(6);
    let ended = run(&disk.clone(), |node| async move {
        node.write(put("default", "k", "kept")).await.unwrap();
        disk.set_space(Some(0));
        let mut refused = None;
        for n in 0..2_000 {
            // A log writes into room it has allocated before: it takes some writes until that is used up.
            if let Err(error) = node.write(put("default", &format!("k{n}"), &"x".repeat(2_000))).await {
                refused = Some(error);
                break;
            }
        }
        assert!(matches!(refused, Some(CoordinatorError::DiskFull { .. })), "{refused:?}");
        assert_eq!(node.values("default", "k").await, ["kept"]);
        disk.set_space(None);
        node.write(put("default", "after", "room")).await.unwrap();
        assert!(node.clock.mono() < Mono::from_millis(1));
    });
    assert_eq!(ended, Ok(()));
}

#[test]
fn owners_elsewhere_are_asked_and_one_that_stays_silent_ends_with_the_deadline() {
    let peers = Arc::new(HeldPeers::default());
    let ended = run_in(ring(3), peers.clone(), &SimDisk::new(7), |node| async move {
        let pending = node.begin(put("default", "k", "v"));
        let held = |count| {
            let peers = peers.clone();
            async move {
                while peers.held.lock().unwrap().len() < count {
                    tokio::task::yield_now().await;
                }
                std::mem::take(&mut *peers.held.lock().unwrap())
            }
        };
        // The local owner and one other make a quorum.
        let mut sent = held(2).await;
        let (one, request) = sent.remove(0);
        request.reply.send(Ok(Response::Applied));
        let answer = pending.await.unwrap().unwrap();
        assert_eq!((answer.acked, answer.rf), (2, 3));
        let applied = |report: &&kula_coordinator::ReplicaReport| matches!(report.outcome, ReplicaOutcome::Applied);
        let nodes: Vec<NodeId> = answer.replicas.iter().filter(applied).map(|report| report.node).collect();
        assert_eq!(nodes, [me(), one]);
        drop(sent);

        let deadline = Mono::from_millis(20);
        let pending = node.begin(Write { deadline, consistency: Consistency::All, ..put("default", "k", "w") });
        let silent = held(2).await;
        node.clock.advance(Duration::from_millis(20));
        let error = of_coordinator(pending.await.unwrap().unwrap_err());
        assert!(matches!(error, CoordinatorError::Timeout { need: 3, acked: 1, .. }), "{error:?}");
        assert_eq!(error.applied(), Applied::Unknown);
        drop(silent);
    });
    assert_eq!(ended, Ok(()));
}
