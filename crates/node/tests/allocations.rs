//! Bounds the allocations of whole CQL requests: a lone node on a simulated disk and its client, in one thread.
//!
//! The allocator counts for the whole process, so this file has one test.

#![allow(clippy::unwrap_used, reason = "a helper of a test may fail the test")]

use kula_clock::{SeededEntropy, SystemClock};
use kula_cql::{
    client::{Client, Config as ClientConfig, Options},
    protocol::{BatchKind, BoundValue, Values},
};
use kula_disk::SimDisk;
use kula_net::OsNet;
use kula_node::{
    StartOptions, Threads, World, assemble,
    config::{Config, Loaded},
};
use stats_alloc::{INSTRUMENTED_SYSTEM, Region, StatsAlloc};
use std::{alloc::System, net::Ipv4Addr, sync::Arc, time::Duration};
use tokio::task::LocalSet;

#[global_allocator]
static ALLOCATOR: &StatsAlloc<System> = &INSTRUMENTED_SYSTEM;

/// Requests of each statement. The cheapest counts, because timers allocate beside some.
const REQUESTS: i64 = 120;

const TABLES: [&str; 5] = [
    "CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}",
    "CREATE TABLE shop.blobs (id bigint PRIMARY KEY, payload blob)",
    "CREATE TABLE shop.rows (id bigint PRIMARY KEY, a bigint, b bigint, c bigint, d bigint, e bigint, f bigint, \
     g bigint, h bigint, i bigint, j bigint, k bigint, l bigint, m bigint, n bigint, o bigint)",
    "CREATE TABLE shop.series (id int, at bigint, reading bigint, PRIMARY KEY (id, at)) \
     WITH CLUSTERING ORDER BY (at DESC)",
    "CREATE TABLE shop.tagged (id bigint PRIMARY KEY, tags set<int>)",
];

/// Each statement with the rows of its answer, and its most allocations and reallocations.
const STATEMENTS: [(&str, usize, usize); 8] = [
    ("INSERT INTO shop.blobs (id, payload) VALUES (?, ?)", 0, 67),
    ("SELECT payload FROM shop.blobs WHERE id = ?", 1, 47),
    (
        "INSERT INTO shop.rows (id, a, b, c, d, e, f, g, h, i, j, k, l, m, n, o) \
         VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)",
        0,
        67,
    ),
    ("SELECT * FROM shop.rows WHERE id = ?", 1, 47),
    ("INSERT INTO shop.series (id, at, reading) VALUES (1, ?, ?)", 0, 66),
    ("SELECT at, reading FROM shop.series WHERE id = 1 LIMIT 100", 100, 54),
    (
        "INSERT INTO shop.tagged (id, tags) VALUES (?, {1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16, 17, 18, \
         19, 20, 21, 22, 23, 24, 25, 26, 27, 28, 29, 30})",
        0,
        75,
    ),
    ("SELECT tags FROM shop.tagged WHERE id = ?", 1, 54),
];

/// Rows of an unlogged batch in one partition, and its most allocations and reallocations.
const BATCH: (i64, usize) = (20, 110);

#[tokio::test]
async fn a_request_allocates_a_bounded_number_of_times_whatever_its_columns_and_rows() {
    let mut config = Config::default();
    config.listen.address = Ipv4Addr::LOCALHOST.into();
    (config.listen.peer, config.listen.cql, config.join.expect) = (0, 0, Some(1));
    let world = World {
        disk: Arc::new(SimDisk::new(1)),
        net: Arc::new(OsNet),
        clock: Arc::new(SystemClock::new()),
        entropy: Arc::new(SeededEntropy::new(1)),
        threads: Threads::shared(),
    };
    let (loaded, log) = (Loaded { config, origins: Default::default() }, slog::Logger::root(slog::Discard, slog::o!()));
    let options = StartOptions { cql_connections: 4, ..StartOptions::default() };
    let mut counts = Vec::new();
    let run = async {
        let node = assemble(&loaded, &options, world, &log).await.unwrap();
        let (address, operator) = (format!("127.0.0.1:{}", node.cql_port.unwrap()), node.operator.clone());
        let readiness = node.readiness.clone();
        let measure = async {
            while !operator.is_serving() {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            counts = allocations(&Client::connect(&address, ClientConfig::default()).await.unwrap()).await;
            readiness.set_stopping();
        };
        node.supervise(|| (), measure).await.unwrap();
    };
    tokio::time::timeout(Duration::from_secs(60), LocalSet::new().run_until(run)).await.unwrap();
    let bounds: Vec<usize> = STATEMENTS.iter().map(|(_, _, most)| *most).chain([BATCH.1]).collect();
    println!("{counts:?}");
    assert!(counts.iter().zip(&bounds).all(|(count, most)| count <= most), "{counts:?} exceeds {bounds:?}");
}

async fn allocations(client: &Client) -> Vec<usize> {
    for statement in TABLES {
        client.query(statement, &Options::default()).await.unwrap();
    }
    let (mut counts, began) = (Vec::new(), kula_clock::Clock::wall(&SystemClock::new()).micros());
    for (text, rows, _) in STATEMENTS {
        let (statement, mut least) = (client.prepare(text).await.unwrap(), usize::MAX);
        for number in 0..REQUESTS {
            let value = number.to_be_bytes();
            let values = Values::of(text.matches('?').map(|_| BoundValue::Bytes(&value)).collect::<Vec<_>>());
            let options = Options { timestamp_micros: Some(began + number), ..Options::default() };
            let region = Region::new(ALLOCATOR);
            let answer = client.execute(&statement, values, &options).await.unwrap();
            let change = region.change();
            assert_eq!(answer.rows().map_or(0, |page| page.len()), rows, "{text}");
            least = least.min(change.allocations + change.reallocations);
        }
        counts.push(least);
    }
    counts.push(allocations_of_a_batch(client, began).await);
    counts
}

async fn allocations_of_a_batch(client: &Client, began: i64) -> usize {
    let insert =
        client.prepare("INSERT INTO shop.series (id, at, reading) VALUES (2, ?, 1) USING TTL 600").await.unwrap();
    let mut least = usize::MAX;
    for number in 0..REQUESTS {
        let row = |row: i64| (&insert, Values::of([BoundValue::Bytes(&(number * BATCH.0 + row).to_be_bytes())]));
        let entries: Vec<_> = (0..BATCH.0).map(row).collect();
        let options = Options { timestamp_micros: Some(began + number), ..Options::default() };
        let region = Region::new(ALLOCATOR);
        client.batch(BatchKind::Unlogged, &entries, &options).await.unwrap();
        least = least.min(region.change().allocations + region.change().reallocations);
    }
    least
}
