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
    "coordinator.read_timeout=30s",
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
