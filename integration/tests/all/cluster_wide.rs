//! One wide partition: no statement and no task holds it in memory. It has a million rows under `Level::All`, or
//! `KULA_TEST_WIDE_ROWS` (at least 2,000).

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{HANG, Node},
    level::sized,
};
use kula_cql::{
    client::{Blocking, ClientError, Config, Options, QueryAnswer},
    protocol::{BatchKind, BoundValue, ErrorKind, Values},
};
use std::{
    fs, thread,
    time::{Duration, Instant},
};

/// Memtables and a cache that hold a small part of a million rows. `SMALL_STORE` does that for fewer.
const STORE: &[&str] = &[
    "--set",
    "storage.memtable_heap=33554432",
    "--set",
    "storage.commitlog_segment=8388608",
    "--set",
    "storage.commitlog_total=134217728",
    "--set",
    "storage.cache=8388608",
];
/// Peak of a node's resident memory, however many rows there are. A row takes some 400 bytes once it is decoded.
const MEMORY_MIB_MAX: u64 = 400;
const BATCH_ROWS: usize = 1_000;

struct Clients(Vec<Blocking>);

/// Sends a request again after the errors at which drivers do so. The rows of a batch are the same each time.
fn with_retries(mut request: impl FnMut() -> Result<QueryAnswer, ClientError>) -> QueryAnswer {
    let began = Instant::now();
    loop {
        let error = match request() {
            Ok(answer) => return answer,
            Err(error) => error,
        };
        let is_busy = matches!(
            error.kind(),
            Some(
                ErrorKind::Overloaded
                    | ErrorKind::Unavailable { .. }
                    | ErrorKind::WriteTimeout { .. }
                    | ErrorKind::ReadTimeout { .. }
            )
        );
        assert!(is_busy && began.elapsed() < HANG, "{error}");
        println!("sent again: {error}");
        thread::sleep(Duration::from_millis(100));
    }
}

fn client_config() -> Config {
    Config { timeout: 10 * HANG, ..Config::default() }
}

impl Clients {
    fn new(sandboxes: &Sandboxes) -> Self {
        Clients((1..=3).map(|number| sandboxes.cql(number, client_config())).collect())
    }

    fn run(&self, text: &str) -> Vec<Vec<String>> {
        with_retries(|| self.0[0].query(text)).texts().unwrap()
    }

    /// Checks that a query shows exactly these rows, in this order. Each page is asked of another node.
    fn expect(&self, clauses: &str, mut rows: impl Iterator<Item = i64>) {
        let (text, began) = (format!("SELECT at, value FROM wide.rows {clauses}"), Instant::now());
        let mut options = Options::default();
        for cql in self.0.iter().cycle() {
            let page = with_retries(|| cql.run(async |client| client.query(&text, &options).await));
            for row in page.rows().unwrap().iter() {
                let number = |value: Option<&[u8]>| i64::from_be_bytes(value.unwrap().try_into().unwrap());
                assert_eq!(Some((number(row[0]), number(row[1]))), rows.next().map(|at| (at, -at)), "{text}");
            }
            options.paging_state = page.paging_state();
            if options.paging_state.is_none() {
                break;
            }
        }
        assert_eq!(rows.next(), None, "{text} has ended early");
        println!("{:?}: {text}", began.elapsed());
    }
}

/// Writes the rows `0..rows` through all nodes at once, in batches.
fn write(sandboxes: &Sandboxes, rows: i64) {
    let writer = |number: usize| {
        let cql = sandboxes.cql(number, client_config());
        let insert = cql.prepare("INSERT INTO wide.rows (key, at, value) VALUES ('wide', ?, ?)").unwrap();
        for first in (0..rows).step_by(BATCH_ROWS).skip(number - 1).step_by(3) {
            let values = |at: i64| {
                (&insert, Values::of([BoundValue::Bytes(&at.to_be_bytes()), BoundValue::Bytes(&(-at).to_be_bytes())]))
            };
            let batch: Vec<_> = (first..rows).take(BATCH_ROWS).map(values).collect();
            with_retries(|| cql.run(async |client| client.batch(BatchKind::Unlogged, &batch, &cql.options).await));
        }
    };
    let began = Instant::now();
    thread::scope(|scope| (1..=3).for_each(|number| drop(scope.spawn(move || writer(number)))));
    println!("{:?}: {rows} rows written", began.elapsed());
}

fn peak_mib(node: &Node) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", node.child.id())).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmHWM:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() >> 10
}

fn assert_memory_bounded(cluster: &Cluster) {
    let peaks: Vec<u64> = (1..=3).map(|number| peak_mib(cluster.node(number))).collect();
    println!("peaks of memory: {peaks:?} MiB");
    assert!(peaks.iter().all(|peak| *peak <= MEMORY_MIB_MAX), "{peaks:?} MiB");
}

#[test]
fn a_wide_partition_is_read_from_both_ends_paged_deleted_by_range_and_survives_kill_9() {
    let rows: i64 = std::env::var("KULA_TEST_WIDE_ROWS").map_or(sized(12_000, 1_000_000), |rows| rows.parse().unwrap());
    let sandboxes = Sandboxes::new("cluster_wide", 3);
    let mut cluster = Cluster::start_with(&sandboxes, if rows > 100_000 { STORE } else { &[] });
    let cql = Clients::new(&sandboxes);
    cql.run(
        "CREATE KEYSPACE IF NOT EXISTS wide WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}",
    );
    cql.run("CREATE TABLE IF NOT EXISTS wide.rows (key text, at bigint, value bigint, PRIMARY KEY (key, at))");
    write(&sandboxes, rows);

    let (all, backwards, middle) = ("WHERE key = 'wide'", "WHERE key = 'wide' ORDER BY at DESC", rows / 2);
    cql.expect(&format!("{all} LIMIT 100"), 0..100);
    cql.expect(&format!("{backwards} LIMIT 100"), (rows - 100..rows).rev());
    cql.expect(&format!("{all} AND at > {middle} LIMIT 100"), middle + 1..middle + 101);
    cql.expect(all, 0..rows);

    // A twentieth stays at each end.
    let (from, to) = (rows / 20, rows - rows / 20);
    cql.run(&format!("DELETE FROM wide.rows {all} AND at >= {from} AND at < {to}"));
    cql.expect(&format!("{all} AND at >= {} AND at < {}", from - 2, from + 1_000), from - 2..from);
    assert_memory_bounded(&cluster);

    cluster.kill_all();
    (1..=3).for_each(|number| cluster.spawn(number));
    wait_for("all nodes have replayed their logs", HANG, || (1..=3).all(|number| cluster.node(number).is_ready()));
    cluster.wait_linked();
    let (cql, left) = (Clients::new(&sandboxes), (0..from).chain(to..rows));
    cql.expect(backwards, left.rev());
    let totals = [(rows - to).to_string(), (to..rows).sum::<i64>().to_string()];
    assert_eq!(cql.run(&format!("SELECT count(*), sum(at) FROM wide.rows {all} AND at > {}", to - 1_000)), [totals]);
    assert_memory_bounded(&cluster);
    cluster.assert_calm();
}
