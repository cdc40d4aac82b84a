//! The way from "it is slow" to a table, key or statement (`docs/operate/slow-requests.md`), and storage's pools of threads.

use crate::{
    backup::json_of,
    cluster::{Cluster, Sandboxes, wait_for},
    columns::cql,
    harness::{HANG, Node, Sandbox},
    restore_table::{kula, script},
    tls::{fails_with, succeeds},
};
use kula_cql::client::{Blocking, Config};

const SHOP: &str = "
    CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3};
    CREATE TABLE shop.carts (id text PRIMARY KEY, v int);
    CREATE TABLE shop.events (device int, at int, v text, PRIMARY KEY (device, at));
    CREATE TABLE shop.queue (k int, c int, v int, PRIMARY KEY (k, c))";

fn batch(cql: &Blocking, statements: impl Iterator<Item = String>) {
    cql.query(&format!("BEGIN UNLOGGED BATCH {} APPLY BATCH", statements.collect::<String>())).unwrap();
}

#[test]
fn two_commands_name_a_hot_key_a_huge_partition_and_a_table_full_of_tombstones() {
    let sandboxes = Sandboxes::new("usage_findings", 3);
    let mut cluster = Cluster::start_with(&sandboxes, &["--set", "log.slow_statement=1ms"]);
    cluster.wait_linked();
    let cql = sandboxes.cql(1, Config::default());
    script(&cql, SHOP);
    let insert = cql.prepare("INSERT INTO shop.events (device, at, v) VALUES (?, ?, ?)").unwrap();
    for at in 0..100 {
        cql.execute(
            &insert,
            &[if at < 90 { "7" } else { "8" }, &at.to_string(), &"v".repeat(if at < 90 { 40_000 } else { 9 })],
        )
        .unwrap();
    }
    batch(&cql, (0..500).map(|c| format!("DELETE FROM shop.queue WHERE k = 1 AND c = {c};")));
    succeeds(&mut kula(cluster.node(2), "flush"));

    let stats =
        |table: &str| json_of(&mut kula(cluster.node(2), &format!("table stats shop.{table}")))["tables"][0].take();
    wait_for("the survey of the SSTables", HANG, || stats("events")["largest"][0]["key"] == "device = 7");
    wait_for("the flush in the figures", HANG, || stats("queue")["stored"]["tombstones"] == 3 * 500);
    // Figures last half a minute, which a busy machine may take for one attempt.
    wait_for("the figures of the requests", HANG, || {
        for number in 0..40 {
            let id = if number % 2 == 0 { "secret".to_owned() } else { number.to_string() };
            cql.query(&format!("SELECT v FROM shop.carts WHERE id = '{id}'")).unwrap();
        }
        cql.query("SELECT * FROM shop.queue WHERE k = 1").unwrap();
        let (carts, queue) = (stats("carts"), stats("queue"));
        let overview = succeeds(&mut kula(cluster.node(3), "table stats"));
        assert!(!overview.contains("secret"), "{overview}");
        carts["hottest"][0]["key"] == "id = 'secret'"
            && carts["hottest"][0]["amount"].as_f64() > Some(30.0)
            && carts["tombstones_per_read"] == 0.0
            && queue["tombstones_per_read"].as_f64() > Some(100.0)
            && queue["sstables_per_read"] == 1.0
            && overview.contains("SELECT v FROM shop.carts WHERE id = ?")
            && succeeds(&mut kula(cluster.node(3), "table stats shop.carts")).contains("of the requests: id = 'secret'")
            // A busy machine can make `top` report a late node with exit code 3, so the test waits for a clean run.
            && matches!(crate::tls::run(&mut kula(cluster.node(3), "top")), (Some(0), said) if said.contains("SELECT v FROM shop.carts"))
    });

    let (log, metrics) = (sandboxes.of(1).log(), cluster.node(1).get("/metrics").text());
    assert!(log.contains("slow_statement") && !log.contains("secret") && !log.contains("vvvv"), "{log}");
    assert!(
        metrics.contains("kula_table_requests_total{table=\"shop.events\",operation=\"write\"} 100\n"),
        "{metrics}"
    );
    assert!(metrics.ends_with("\n# EOF\n") && !metrics.contains("secret"));
    fails_with(&mut kula(cluster.node(1), "table stats shop.none"), &["K0402"]);
    script(&cql, "DROP TABLE shop.events");
    assert!(!cluster.node(1).get("/metrics").text().contains("shop.events"));
    cluster.kill(3);
    assert!(succeeds(&mut kula(cluster.node(1), "table stats")).contains("the figures lack n3"));
}

#[test]
fn each_thread_of_a_pool_serves_its_shards_and_the_data_survives_a_kill() {
    let sandbox = Sandbox::new("usage_pools");
    let settings =
        ["--set", "storage.shards=8", "--set", "storage.compaction_threads=3", "--set", "storage.read_threads=9"];
    let node = Node::start(&sandbox, &settings);
    script(&cql(&node), SHOP);
    for round in 0..2 {
        batch(&cql(&node), (0..200).map(|id| format!("INSERT INTO shop.carts (id, v) VALUES ('{id}', {round});")));
        succeeds(&mut kula(&node, "flush"));
        wait_for("the flush", HANG, || {
            json_of(&mut kula(&node, "table stats shop.carts"))["tables"][0]["stored"]["memtable_bytes"] == 0
        });
    }
    succeeds(&mut kula(&node, "compact"));
    let has_worked =
        |path| node.get("/metrics").text().contains(&format!("{{path=\"storage/{path}\",message=\"RunJob\"}}"));
    wait_for("jobs on all threads", HANG, || {
        ["flush", "flush/1", "compaction", "compaction/1", "compaction/2"].into_iter().all(has_worked)
    });
    assert!(node.get("/metrics").text().contains("storage/reader/8"));
    node.kill();
    let node = Node::start(&sandbox, &[]);
    assert_eq!(cql(&node).rows("SELECT sum(v) FROM shop.carts").unwrap(), [["200"]]);
}
