//! A table comes back while a node is down, and that node gets it when it returns.

use crate::{
    backup::json_of,
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{HANG, Node, Sandbox},
    restore_table::{kula, script},
    tls::{fails_with, run},
};
use kula_cql::{client::Config, protocol::Consistency};
use serde_json::json;

const ROWS: usize = 30;

fn fill(sandboxes: &Sandboxes) {
    let mut cql = sandboxes.cql(1, Config::default());
    cql.options.consistency = Consistency::All;
    script(&cql, "CREATE KEYSPACE a WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}");
    script(&cql, "CREATE TABLE a.t (k int PRIMARY KEY, v int); CREATE TABLE a.c (k int PRIMARY KEY, n counter)");
    for key in 0..ROWS {
        script(&cql, &format!("INSERT INTO a.t (k, v) VALUES ({key}, 1); UPDATE a.c SET n = n + 2 WHERE k = {key}"));
    }
}

/// The sums of both tables at a node; None while it cannot answer.
fn sums(sandboxes: &Sandboxes, node: usize, level: Consistency) -> Option<[usize; 2]> {
    let mut cql = sandboxes.cql(node, Config::default());
    cql.options.consistency = level;
    let sum = |query| cql.rows(query).ok()?.concat().concat().parse().ok();
    Some([sum("SELECT sum(v) FROM a.t")?, sum("SELECT sum(n) FROM a.c")?])
}

#[test]
fn a_node_that_learns_of_a_missed_restore_never_serves_the_table_without_its_rows_and_copies_them() {
    let sandboxes = Sandboxes::new("restore_quorum", 3);
    let settings = ["--set", "storage.reserve=0", "--set", "repair.seal_every=1s", "--set", "hints.max_bytes=0"];
    let mut cluster = Cluster::start_with(&sandboxes, &settings);
    cluster.wait_linked();
    fill(&sandboxes);
    script(&sandboxes.cql(1, Config::default()), "TRUNCATE a.t; TRUNCATE a.c");
    // With a seal above the restored rows, a replica that counted as whole without them would have them deleted.
    let sealed = |table: &str| {
        json_of(&mut kula(cluster.node(3), &format!("explain tombstone -t {table} 0")))["sealed_until"].clone()
    };
    let before = ["a.t", "a.c"].map(sealed);
    wait_for("a seal of the new generation", HANG, || {
        ["a.t", "a.c"].map(sealed).iter().zip(&before).all(|(new, old)| new != old)
    });
    cluster.kill(3);
    cluster.wait_down(3);
    for table in ["a.t", "a.c"] {
        let done = json_of(&mut kula(cluster.node(1), &format!("table restore {table}")));
        assert_eq!((&done["absent"], &done["partitions"]), (&json!(["n3"]), &json!(ROWS)));
    }
    let all = Some([ROWS, 2 * ROWS]);
    assert_eq!(sums(&sandboxes, 2, Consistency::Quorum), all);

    // The copy needs both other replicas, so without n2 it stays unfinished.
    cluster.kill(2);
    cluster.restart(3);
    wait_for("n3 to learn of the restore", HANG, || {
        assert!([None, all].contains(&sums(&sandboxes, 3, Consistency::Quorum)));
        cluster.sentence(3).contains("incomplete")
    });
    wait_for("n3 to pass reads on to n1", HANG, || {
        sums(&sandboxes, 3, Consistency::One).inspect(|found| assert_eq!(Some(*found), all)).is_some()
    });
    cluster.kill(1);
    let mut cql = sandboxes.cql(3, Config::default());
    cql.options.consistency = Consistency::One;
    for query in ["SELECT * FROM a.t", "SELECT * FROM a.t WHERE k = 1", "SELECT * FROM a.c WHERE k = 1"] {
        assert_eq!(cql.rows(query).ok(), None, "{query}");
    }

    [1, 2].into_iter().for_each(|number| cluster.restart(number));
    cluster.wait_linked();
    wait_for("n3 to serve the tables", HANG, || {
        for level in [Consistency::One, Consistency::Quorum] {
            assert!([None, all].contains(&sums(&sandboxes, 3, level)), "{level:?}");
        }
        sums(&sandboxes, 3, Consistency::All) == all
    });
    cluster.wait_complete();
    cluster.assert_calm();
    [1, 2].into_iter().for_each(|number| cluster.kill(number));
    wait_for("n3's own copy", HANG, || sums(&sandboxes, 3, Consistency::One) == all);
}

#[test]
fn a_snapshot_that_somebody_tried_to_restore_outlives_its_time_until_it_is_restored() {
    let sandboxes = Sandboxes::new("restore_pinned", 3);
    let mut cluster = Cluster::start_with(&sandboxes, &["--set", "storage.reserve=0"]);
    cluster.wait_linked();
    fill(&sandboxes);
    let cql = sandboxes.cql(1, Config::default());
    script(&cql, "TRUNCATE a.c; DROP TABLE a.t; CREATE TABLE a.t (k text PRIMARY KEY)");
    wait_for("the snapshots", HANG, || {
        run(&mut kula(cluster.node(1), "snapshot list")).1.matches("a.t (dropped)").count() == 3
    });
    // n2 must hear of the attempt from n1.
    [2, 3].into_iter().for_each(|number| cluster.kill(number));
    fails_with(&mut kula(cluster.node(1), "table restore a.t"), &["K0760", "the snapshot stays"]);
    cluster.kill(1);
    for number in [2, 1] {
        cluster.spawn_with(number, &["--set", "storage.auto_snapshot=1s"]);
        cluster.wait_ready(number);
    }
    let listed = || run(&mut kula(cluster.node(1), "snapshot list")).1;
    wait_for("the other snapshot to expire", HANG, || !listed().contains("a.c"));
    assert_eq!(listed().matches("a.t (dropped)").count(), 2);
    wait_for("a quorum", HANG, || cluster.sees(1, 2, "up") && cluster.sees(2, 1, "up"));
    assert_eq!(json_of(&mut kula(cluster.node(1), "table restore a.t --as old"))["partitions"], ROWS);
    wait_for("the restored snapshot to expire", HANG, || !listed().contains("a.t"));
}

#[test]
fn a_restored_snapshot_expires_although_its_table_is_dropped_at_once() {
    let sandbox = Sandbox::new("restore_then_drop");
    let node = Node::start(&sandbox, &["--set", "storage.reserve=0"]);
    let cql = crate::columns::cql(&node);
    script(&cql, "CREATE TABLE kv.t (k int PRIMARY KEY); INSERT INTO kv.t (k) VALUES (1); TRUNCATE kv.t");
    assert_eq!(json_of(&mut kula(&node, "table restore kv.t"))["partitions"], 1);
    script(&cql, "DROP TABLE kv.t");
    node.kill();
    let node = Node::start(&sandbox, &["--set", "storage.auto_snapshot=1s"]);
    wait_for("both snapshots to expire", HANG, || node.get("/v1/snapshots").json()["snapshots"] == json!([]));
}
