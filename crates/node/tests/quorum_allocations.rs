//! Bounds the allocations of statements with three copies: the nodes and their client, in one thread.
//!
//! The allocator counts for the whole process, so this file has one test.

#![allow(clippy::unwrap_used, reason = "a helper of a test may fail the test")]

use futures::future::join_all;
use kula_clock::{Clock, SeededEntropy, SystemClock};
use kula_cql::{
    client::{Client, Config as ClientConfig, Options},
    protocol::{BoundValue, Consistency, Values},
};
use kula_disk::SimDisk;
use kula_net::OsNet;
use kula_node::{
    Assembled, StartOptions, Threads, World, assemble,
    config::{Config, Loaded},
};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use std::{alloc::System, net::Ipv4Addr, sync::Arc, time::Duration};
use tokio::task::LocalSet;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Requests that are counted together, because the third replica may work after the client has its answer.
const REQUESTS: usize = 5;
/// The cheapest run counts, because timers allocate beside some.
const RUNS: usize = 30;

const TABLES: [&str; 3] = [
    "CREATE KEYSPACE shop WITH replication = {'class': 'NetworkTopologyStrategy', 'replication_factor': 3}",
    "CREATE TABLE shop.blobs (id blob PRIMARY KEY, payload blob)",
    "CREATE TABLE shop.hits (id blob PRIMARY KEY, count counter)",
];

/// Each statement with the rows of its answer, and its most allocations and reallocations.
const STATEMENTS: [(&str, usize, usize); 4] = [
    ("INSERT INTO shop.blobs (id, payload) VALUES (?, ?)", 0, 179),
    ("SELECT payload FROM shop.blobs WHERE id = ?", 1, 80),
    ("UPDATE shop.hits SET count = count + 1 WHERE id = ?", 0, 212),
    (
        "BEGIN BATCH INSERT INTO shop.blobs (id, payload) VALUES (?, ?); DELETE FROM shop.blobs WHERE id = 0x00; APPLY BATCH",
        0,
        410,
    ),
];

async fn node(number: u8) -> Assembled {
    let mut config = Config::default();
    config.node.name = format!("n{number}");
    config.listen.address = Ipv4Addr::new(127, 88, 83, number).into();
    (config.listen.peer, config.listen.cql, config.join.expect) = (17_083, 0, Some(3));
    // The first node needs a seed too, or it would form a ring alone.
    config.join.seeds.push("127.88.83.1:17083".into());
    let world = World {
        disk: Arc::new(SimDisk::new(number.into())),
        net: Arc::new(OsNet),
        clock: Arc::new(SystemClock::new()),
        entropy: Arc::new(SeededEntropy::new(number.into())),
        threads: Threads::shared(),
    };
    let (loaded, log) = (Loaded { config, origins: Default::default() }, slog::Logger::root(slog::Discard, slog::o!()));
    assemble(&loaded, &StartOptions { cql_connections: 4, ..StartOptions::default() }, world, &log).await.unwrap()
}

#[tokio::test]
async fn a_request_with_three_copies_allocates_a_bounded_number_of_times() {
    let run = async {
        let first = Box::pin(node(1)).await;
        let (address, ring) = (format!("127.88.83.1:{}", first.cql_port.unwrap()), first.ring.clone());
        let nodes = [Box::pin(node(2)).await, Box::pin(node(3)).await, first];
        let operators = nodes.each_ref().map(|node| node.operator.clone());
        let measure = async {
            while !operators.iter().all(|operator| operator.is_serving()) {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            assert_eq!(ring.load().nodes.len(), 3);
            check(&Client::connect(&address, ClientConfig::default()).await.unwrap()).await;
        };
        tokio::select! {
            () = measure => {}
            _ = join_all(nodes.map(|node| node.supervise(|| (), std::future::pending::<()>()))) => panic!("the nodes stopped"),
        }
    };
    tokio::time::timeout(Duration::from_secs(120), LocalSet::new().run_until(Box::pin(run))).await.unwrap();
}

async fn check(client: &Client) {
    for statement in TABLES {
        client.query(statement, &Options::default()).await.unwrap();
    }
    let clock = SystemClock::new();
    for (first, consistency) in [(0, Consistency::Quorum), (RUNS, Consistency::LocalQuorum)] {
        for (text, rows, most) in STATEMENTS {
            let (statement, mut least) = (client.prepare(text).await.unwrap(), usize::MAX);
            for run in first..first + RUNS {
                let region = Region::new(ALLOCATOR);
                for key in (run * REQUESTS..).take(REQUESTS).map(usize::to_be_bytes) {
                    let values = [BoundValue::Bytes(&key), BoundValue::Bytes(&[7; 1_000])];
                    let values = Values::of(values.into_iter().take(text.matches('?').count()));
                    let options =
                        Options { consistency, timestamp_micros: Some(clock.wall().micros()), ..Options::default() };
                    let answer = client.execute(&statement, values, &options).await.unwrap();
                    assert_eq!(answer.rows().map_or(0, |page| page.len()), rows, "{text}");
                }
                least = least.min((region.change().allocations + region.change().reallocations) / REQUESTS);
            }
            println!("{text} at {consistency:?}: {least}");
            assert!(least <= most, "{least} exceeds {most}");
        }
    }
}
