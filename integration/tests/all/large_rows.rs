//! Rows that are larger than a frame between nodes, and the bound on a row.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{Client, HANG},
    storage_tasks::run_task,
};
use kula_cql::{
    client::{Blocking, ClientError, Config, Options},
    protocol::{BoundValue, Consistency, Values},
};

pub const ROOMY: &[&str] = &[
    "--set",
    "storage.memtable_heap=512MiB",
    "--set",
    "storage.commitlog_segment=32MiB",
    "--set",
    "storage.commitlog_total=512MiB",
    "--set",
    "coordinator.read_timeout=60s",
    "--set",
    "coordinator.write_timeout=30s",
];
const TABLE: &str = "CREATE TABLE a.t (k int PRIMARY KEY, name text, tags set<int>, m map<int, blob>)";

/// Adds an element of 4 MiB to row 7.
fn grow(cql: &Blocking, element: u8) -> Result<(), ClientError> {
    let statement = cql.prepare(&format!("UPDATE a.t SET m[{element}] = ? WHERE k = 7"))?;
    let values = Values::of([BoundValue::Bytes(&vec![element; 4 << 20])]);
    cql.run(async |client| client.execute(&statement, values, &Options::default()).await).map(drop)
}

fn names_the_row(node: &Client) -> bool {
    node.get("/v1/status").json()["warnings"].to_string().contains("the row of a.t with k = 7 has about")
}

#[test]
fn a_large_row_is_read_through_every_node_repaired_and_named() {
    let sandboxes = Sandboxes::new("large_row", 3);
    let mut cluster = Cluster::start_with(&sandboxes, ROOMY);
    let keyspace = br#"{"name": "a", "rf": 3, "hinted_handoff": false, "anti_entropy": false}"#;
    assert_eq!(cluster.node(1).ask("POST", "/v1/keyspaces", &[], keyspace).status, 201);
    assert!(cluster.node(2).get("/v1/status").text().contains("keyspace a has anti-entropy off"));
    let cql = sandboxes.cql(1, Config::default());
    cql.query(TABLE).unwrap();
    for key in 0..20 {
        cql.query(&format!("UPDATE a.t SET name = 'n' WHERE k = {key}")).unwrap();
    }
    cluster.kill(3);
    (0..6).for_each(|element| grow(&cql, element).unwrap());
    cluster.restart(3);
    cluster.wait_linked();
    assert!(names_the_row(cluster.node(3)));

    // The last read shows that n3 has been repaired.
    for (node, level) in
        [(3, Consistency::Quorum), (1, Consistency::All), (2, Consistency::Quorum), (3, Consistency::One)]
    {
        let mut cql = sandboxes.cql(node, Config::default());
        cql.options.consistency = level;
        assert_eq!(cql.rows("SELECT k FROM a.t").unwrap().len(), 20);
        assert_eq!(cql.rows("SELECT name, collection_count(m) FROM a.t WHERE k = 7").unwrap(), [["n", "6"]]);
    }
    cluster.assert_calm();
}

#[test]
fn a_full_row_refuses_more_stays_readable_and_gives_its_room_back() {
    let sandboxes = Sandboxes::new("full_row", 1);
    let mut cluster = Cluster::start_with(&sandboxes, ROOMY);
    cluster.node(1).make_table("a", "other", "lww");
    let cql = sandboxes.cql(1, Config::default());
    cql.query(TABLE).unwrap();
    (0..20).for_each(|element| grow(&cql, element).unwrap());
    run_task(cluster.node(1), "flush");
    cluster.kill(1);
    cluster.restart(1);
    wait_for("the survey to find the row", HANG, || names_the_row(cluster.node(1)));

    let cql = sandboxes.cql(1, Config::default());
    (20..31).for_each(|element| grow(&cql, element).unwrap());
    let refusal = grow(&cql, 31).unwrap_err().to_string();
    assert!(refusal.contains("K0136") && refusal.contains("a.t"), "{refusal}");
    let beside = format!("UPDATE a.t SET tags = null, m[40] = 0x{} WHERE k = 7", "00".repeat(4 << 20));
    assert!(cql.query(&beside).unwrap_err().to_string().contains("K0136"));
    cql.query("SELECT m FROM a.t WHERE k = 7").unwrap();
    cql.query("DELETE m[0] FROM a.t WHERE k = 7").unwrap();
    grow(&cql, 31).unwrap();

    cql.query("ALTER TABLE a.t DROP m").unwrap();
    run_task(cluster.node(1), "flush");
    wait_for("the column to leave the disk", HANG, || {
        let load = cluster.node(1).get("/v1/status").json()["nodes"][0]["load_bytes"].as_u64();
        load.is_some_and(|bytes| bytes < 10_000) && !names_the_row(cluster.node(1))
    });
}

/// The bytes that the accounts of messages hold, and the messages that they have refused.
fn accounts(node: &Client) -> [u64; 2] {
    let metrics = node.get("/metrics").text();
    ["kula_memory_held_bytes{", "kula_memory_refused_total{"].map(|name| {
        let of_messages =
            |line: &&str| !["storage/memtables", "storage/cache", "process/excess"].iter().any(|it| line.contains(it));
        let lines = metrics.lines().filter(|line| line.starts_with(name)).filter(of_messages);
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
    })
}

// Promise: P24
#[test]
fn readers_of_a_small_column_leave_the_rest_of_a_large_row_where_it_is() {
    let sandboxes = Sandboxes::new("large_row_columns", 3);
    let arguments = [&ROOMY[2..], &["--set", "node.memory=512MiB", "--set", "storage.memtable_heap=64MiB"]].concat();
    let cluster = Cluster::start_with(&sandboxes, &arguments);
    cluster.node(1).make_table("a", "other", "lww");
    let mut cql = sandboxes.cql(1, Config::default());
    cql.options.consistency = Consistency::All;
    cql.query(TABLE).unwrap();
    cql.query("UPDATE a.t SET name = 'small' WHERE k = 0").unwrap();
    let flush = || (1..=3).for_each(|node| drop(run_task(cluster.node(node), "flush")));
    for element in 0..6 {
        let statement = cql.prepare(&format!("UPDATE a.t SET m[{element}] = ? WHERE k = 7")).unwrap();
        cql.execute(&statement, &[&format!("0x{}", "07".repeat(4 << 20))]).unwrap();
    }
    // Only the column that is not asked for makes the row exist.
    let name = "SELECT name FROM a.t WHERE k = 7";
    assert_eq!(cql.rows(name).unwrap(), [["null"]]);
    flush();
    assert_eq!(cql.rows(name).unwrap(), [["null"]]);
    cql.query("UPDATE a.t SET name = 'large' WHERE k = 7").unwrap();
    assert_eq!(cql.rows(name).unwrap(), [["large"]]);

    // Returns the refusals of the large reads. The small reads beside them all succeed.
    let crowd = |statement: &str, value: &str| -> Vec<String> {
        let read = |reader: usize| {
            let cql = sandboxes.cql(1 + reader % 3, Config::default());
            let large = cql.rows(statement).map(|rows| assert_eq!(rows, [[value]]));
            assert_eq!(cql.rows("SELECT name FROM a.t WHERE k = 0").unwrap(), [["small"]]);
            large.err().map(|error| error.to_string())
        };
        std::thread::scope(|scope| {
            let readers: Vec<_> = (0..16).map(|reader| scope.spawn(move || read(reader))).collect();
            readers.into_iter().filter_map(|reader| reader.join().unwrap()).collect()
        })
    };
    assert_eq!(crowd(name, "large"), [""; 0]);
    assert_eq!(cluster.clients().iter().map(|node| accounts(node)[1]).sum::<u64>(), 0);
    assert_eq!(crowd("SELECT collection_count(m) FROM a.t WHERE k = 7", "6"), [""; 0], "whole reads take turns");
    wait_for("idle accounts", HANG, || cluster.clients().iter().all(|node| accounts(node)[0] == 0));

    cql.query("DELETE name, m FROM a.t WHERE k = 7").unwrap();
    assert_eq!(cql.rows(name).unwrap().len(), 0);
    cluster.assert_calm();
}

// Promise: P24
#[test]
fn a_query_whose_rows_do_not_fit_the_memory_together_reads_them_one_by_one() {
    let sandboxes = Sandboxes::new("large_rows_together", 1);
    let arguments = [
        &ROOMY[2..],
        &["--set", "node.memory=256MiB", "--set", "storage.memtable_heap=32MiB", "--set", "storage.cache=32MiB"],
    ]
    .concat();
    let cluster = Cluster::start_with(&sandboxes, &arguments);
    cluster.node(1).make_table("a", "other", "lww");
    let cql = sandboxes.cql(1, Config::default());
    cql.query("CREATE TABLE a.t (k int, c int, tag int, v blob, PRIMARY KEY (k, c))").unwrap();
    cql.query("CREATE INDEX ON a.t (tag)").unwrap();
    let (insert, value) =
        (cql.prepare("INSERT INTO a.t (k, c, tag, v) VALUES (?, ?, 7, ?)").unwrap(), "07".repeat(6 << 20));
    for row in [["1", "0"], ["2", "0"], ["1", "5"]] {
        cql.execute(&insert, &[row[0], row[1], &format!("0x{value}")]).unwrap();
        run_task(cluster.node(1), "flush");
    }
    assert_eq!(cql.rows("SELECT count(v) FROM a.t WHERE k IN (1, 2) AND c = 0").unwrap(), [["2"]]);
    assert_eq!(cql.rows("SELECT count(v) FROM a.t WHERE tag = 7").unwrap(), [["3"]]);
    assert_eq!(cql.rows("SELECT count(v) FROM a.t WHERE k = 1").unwrap(), [["2"]]);
    let both = "BEGIN BATCH UPDATE a.t SET tag = 8 WHERE k = 1 AND c = 0 IF tag = 7; \
                UPDATE a.t SET tag = 8 WHERE k = 1 AND c = 5 IF tag = 7; APPLY BATCH";
    assert!(cql.rows(both).unwrap()[0][0].eq_ignore_ascii_case("true"));
}

#[test]
fn a_scan_shows_rows_of_many_cells_among_small_ones() {
    let sandboxes = Sandboxes::new("large_rows_scanned", 1);
    let cluster = Cluster::start_with(&sandboxes, ROOMY);
    cluster.node(1).make_table("a", "other", "lww");
    let cql = sandboxes.cql(1, Config::default());
    cql.query("CREATE TABLE a.t (k int, c int, s set<int> STATIC, v int, m set<int>, PRIMARY KEY (k, c))").unwrap();
    let elements = Vec::from_iter((0..5_000).map(|it| it.to_string())).join(", ");
    (0..6).for_each(|k| drop(cql.query(&format!("UPDATE a.t SET v = {k} WHERE k = {k} AND c = 0")).unwrap()));
    for (column, row) in [("m", "k = 1 AND c = 0"), ("s", "k = 2"), ("m", "k = 6 AND c = 0"), ("s", "k = 7")] {
        cql.query(&format!("UPDATE a.t SET {column} = {column} + {{{elements}}} WHERE {row}")).unwrap();
    }
    for place in ["memtable", "disk"] {
        let sorted = |columns: &str| {
            let mut rows = cql.rows(&format!("SELECT k, {columns} FROM a.t")).unwrap();
            rows.sort();
            Vec::from_iter(rows.into_iter().map(|row| row[1].clone())).join(" ")
        };
        assert_eq!(sorted("v"), "0 1 2 3 4 5 null null", "{place}");
        assert_eq!(sorted("m[4999]"), "null 4999 null null null null 4999 null", "{place}");
        assert_eq!(sorted("m[7], m[9..2]"), "null 7 null null null null 7 null", "{place}");
        assert_eq!(sorted("collection_count(s)"), "null null 5000 null null null null 5000", "{place}");
        run_task(cluster.node(1), "flush");
    }
}
