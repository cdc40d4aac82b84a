//! The catalogue and the ring as actors under a supervisor, on a simulated disk.

#![allow(clippy::unwrap_used, reason = "helpers of tests are tests; the lint knows only functions marked so")]

use crate::catalog::house::{keyspace_of, table_of};
use futures::future::BoxFuture;
use kula_actor::{ActorRef, Escalation, Intensity, Reply};
use kula_catalog::{CatalogActor, CatalogError, Command, Get, SchemaHandle, Submit};
use kula_clock::{Hlc, ManualClock, SeededEntropy};
use kula_disk::{
    SimDisk,
    sim::{Fault, Survivors, Target},
};
use kula_net::{Listener, Net, Socket};
use kula_node::{
    Threads, World,
    layers::{self, Base, ControlParts},
};
use kula_placement::{KeyspaceSettings, Partitioner, Ring, RingContextKey, RingNode, Secret};
use kula_ring::RingHandle;
use kula_schema::{Schema, TableDefinition, TableKind, TableOptions};
use kula_types::{ClusterId, Name, NodeId, Timestamp};
use std::{
    future::Future,
    io,
    net::{IpAddr, SocketAddr},
    sync::Arc,
    task::{Context, Poll},
};
use tokio::{sync::oneshot, task::LocalSet};

struct House {
    disk: SimDisk,
    ring: RingHandle,
    schema: SchemaHandle,
    catalog: ActorRef<CatalogActor>,
    hlc: Arc<Hlc>,
}

fn name(text: &str) -> Name {
    text.parse().unwrap()
}

fn ring() -> Ring {
    let me = RingNode {
        id: NodeId(uuid::Uuid::from_u128(1)),
        name: "n1".into(),
        address: "127.0.0.1:7000".into(),
        dc: "dc1".into(),
        rack: "a".into(),
        weight: 1,
    };
    let key = RingContextKey { id: 1, secret: Secret::new([7; 32]), retired: None };
    let cluster = ClusterId(uuid::Uuid::from_u128(0xc));
    let mut facts = Ring::alone(cluster, "test".into(), Partitioner::Murmur3, 8, me, key).unwrap().facts().clone();
    facts.keyspaces.insert(name("kv"), KeyspaceSettings::default());
    Ring::new(facts).unwrap()
}

/// A network without any other node.
struct NoNet;

impl Net for NoNet {
    fn connect(&self, _: &str) -> BoxFuture<'static, io::Result<Socket>> {
        Box::pin(async { Err(io::ErrorKind::ConnectionRefused.into()) })
    }

    fn listen(&self, _: &str) -> BoxFuture<'static, io::Result<Box<dyn Listener>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    fn resolve(&self, _: &str) -> BoxFuture<'static, io::Result<Vec<SocketAddr>>> {
        Box::pin(async { Err(io::ErrorKind::NotFound.into()) })
    }

    fn source(&self, _: SocketAddr) -> io::Result<IpAddr> {
        Err(io::ErrorKind::Unsupported.into())
    }
}

impl Listener for NoNet {
    fn poll_accept(&mut self, _: &mut Context<'_>) -> Poll<io::Result<(Socket, String)>> {
        Poll::Pending
    }

    fn address(&self) -> io::Result<String> {
        Ok("127.0.0.1:7000".into())
    }
}

/// Runs `story` beside the two actors, and returns how the supervisor tree ended.
fn live<F: Future<Output = ()> + 'static>(story: impl FnOnce(House) -> F) -> Result<(), Escalation> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
    LocalSet::new().block_on(&runtime, async {
        let disk = SimDisk::new(1);
        let world = World {
            disk: Arc::new(disk.clone()),
            net: Arc::new(NoNet),
            clock: Arc::new(ManualClock::at(Timestamp::from_micros(1).unwrap())),
            entropy: Arc::new(SeededEntropy::new(1)),
            threads: Threads::shared(),
        };
        let mut base = Base::new(world, None, &slog::Logger::root(slog::Discard, slog::o!()));
        let (ring, schema) = (ring(), kula_catalog::open(&disk, None).unwrap());
        let me = ring.nodes[0].clone();
        let hlc = Arc::new(Hlc::starting_above(None));
        hlc.extend(Timestamp::MAX);
        let parts = ControlParts::of_member(me, ring, schema, hlc.clone());
        let control = layers::alone(&mut base, Box::new(NoNet), parts).control;
        let (tree, _) = base.into_tree(Intensity::default());
        let (stop, stopped) = oneshot::channel::<()>();
        let story = story(House { disk, ring: control.ring, schema: control.schema, catalog: control.catalog, hlc });
        tokio::task::spawn_local(async move {
            story.await;
            drop(stop);
        });
        tree.run(stopped).await
    })
}

#[test]
fn what_is_answered_is_published_and_survives_a_power_loss() {
    let ended = live(|house| async move {
        let (reply, answer) = Reply::pair();
        let settings = KeyspaceSettings { rf: 2, ..KeyspaceSettings::default() };
        house
            .catalog
            .tell(Submit { command: Command::CreateKeyspace { name: name("shop"), settings: settings.clone() }, reply })
            .unwrap();
        assert_eq!(keyspace_of(answer.await.unwrap().unwrap()).name, name("shop"));
        let (reply, answer) = Reply::pair();
        let definition = TableDefinition::simple(name("carts"), TableKind::Causal, TableOptions::default());
        house
            .catalog
            .tell(Submit {
                command: Command::CreateTable { keyspace: name("shop"), definition, masks: Vec::new() },
                reply,
            })
            .unwrap();
        let table = table_of(answer.await.unwrap().unwrap());

        let published = house.schema.load();
        assert_eq!(published.resolve("shop", "carts").unwrap(), table);
        assert_eq!(house.ring.load().settings(&name("shop")), Some(&settings));
        let after = house.disk.crash(Survivors::None);
        let cluster: ClusterId = house.ring.load().cluster;
        assert_eq!(&kula_catalog::open(&after, Some(cluster)).unwrap(), &*published);
    });
    assert_eq!(ended, Ok(()));
}

#[test]
fn operations_sent_at_once_are_done_in_order_and_each_is_answered() {
    let ended = live(|house| async move {
        let settings = |rf| KeyspaceSettings { rf, ..KeyspaceSettings::default() };
        let (create, created) = Reply::pair();
        let (alter, altered) = Reply::pair();
        let (drop_it, dropped) = Reply::pair();
        let (again, created_again) = Reply::pair();
        let (get, got) = Reply::pair();
        house
            .catalog
            .tell(Submit {
                command: Command::CreateKeyspace { name: name("shop"), settings: settings(1) },
                reply: create,
            })
            .unwrap();
        house
            .catalog
            .tell(Submit {
                command: Command::AlterKeyspace { name: name("shop"), settings: settings(2) },
                reply: alter,
            })
            .unwrap();
        house.catalog.tell(Submit { command: Command::DropKeyspace { name: name("shop") }, reply: drop_it }).unwrap();
        house
            .catalog
            .tell(Submit {
                command: Command::CreateKeyspace { name: name("shop"), settings: settings(3) },
                reply: again,
            })
            .unwrap();
        assert_eq!(keyspace_of(created.await.unwrap().unwrap()).generation, 0);
        assert_eq!(keyspace_of(altered.await.unwrap().unwrap()).generation, 0);
        assert!(dropped.await.unwrap().is_ok());
        assert_eq!(keyspace_of(created_again.await.unwrap().unwrap()).generation, 1);
        house.catalog.tell(Get { reply: get }).unwrap();
        assert_eq!(&*got.await.unwrap(), &*house.schema.load());
        assert_eq!(house.ring.load().settings(&name("shop")), Some(&settings(3)));
    });
    assert_eq!(ended, Ok(()));
}

// Promise: P12
#[test]
fn a_failed_sync_fences_the_node_and_nothing_is_acknowledged() {
    let ended = live(|house| async move {
        house.disk.inject(Target::Sync, 0, Fault::Io);
        let (reply, answer) = Reply::pair();
        let definition = TableDefinition::simple(name("t"), TableKind::Lww, TableOptions::default());
        house
            .catalog
            .tell(Submit {
                command: Command::CreateTable { keyspace: name("kv"), definition, masks: Vec::new() },
                reply,
            })
            .unwrap();
        assert!(matches!(answer.await, Ok(Err(CatalogError::Disk(_)))));
        assert_eq!(&*house.schema.load(), &Schema::first());
        std::future::pending::<()>().await;
    });
    assert!(matches!(ended, Err(Escalation::Fenced { path, .. }) if &*path == "catalog"));
}

#[test]
fn without_a_clock_lease_nothing_is_created() {
    let ended = live(|house| async move {
        // The lease has run out.
        house.hlc.extend(Timestamp::MIN);
        let (reply, answer) = Reply::pair();
        let definition = TableDefinition::simple(name("t"), TableKind::Lww, TableOptions::default());
        house
            .catalog
            .tell(Submit {
                command: Command::CreateTable { keyspace: name("kv"), definition, masks: Vec::new() },
                reply,
            })
            .unwrap();
        assert!(matches!(answer.await, Ok(Err(CatalogError::ClockLease))));
    });
    assert_eq!(ended, Ok(()));
}
