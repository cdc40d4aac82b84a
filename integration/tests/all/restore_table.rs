//! One table comes back into a running cluster, from the snapshots of its drop or from a backup.

use crate::{
    backup::{backup, json_of, store_in},
    cluster::{Cluster, Sandboxes, wait_for},
    harness::{Client, HANG, Node, Sandbox, program},
    tls::{fails_with, run, succeeds},
};
use kula_cql::client::{Blocking, Config};
use std::process::Command;

/// The set has an element from before its type gained a field, and such elements are stored in a form of their own.
const SHOP: &str = "
    CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3};
    CREATE TYPE shop.tag (name text);
    CREATE TABLE shop.t (k int, c int, s int STATIC, v text, gone int, tags set<frozen<tag>>, PRIMARY KEY (k, c));
    CREATE INDEX ON shop.t (v);
    CREATE TABLE shop.n (k int PRIMARY KEY, n counter);
    INSERT INTO shop.t (k, c, s, v, gone, tags) VALUES (1, 1, 7, 'one', 1, {{name: 'a'}}) USING TIMESTAMP 11;
    ALTER TYPE shop.tag ADD weight int;
    ALTER TABLE shop.t DROP gone;
    UPDATE shop.t USING TIMESTAMP 12 SET tags = tags + {{name: 'b', weight: 2}} WHERE k = 1 AND c = 1;
    INSERT INTO shop.t (k, c, v) VALUES (2, 1, 'two') USING TIMESTAMP 13 AND TTL 86400;
    INSERT INTO shop.t (k, c, v) VALUES (3, 1, 'deleted');
    UPDATE shop.n SET n = n + 10 WHERE k = 1";

pub fn script(cql: &Blocking, statements: &str) {
    for statement in statements.split(';') {
        cql.query(statement).unwrap_or_else(|error| panic!("{statement}: {error}"));
    }
}

pub fn kula(node: &Client, line: &str) -> Command {
    let mut command = program();
    command.args(["--at", &node.url(), "--timeout", "30s"]).args(line.split(' '));
    command
}

fn shown(cql: &Blocking, table: &str) -> Vec<Vec<String>> {
    let query = format!("SELECT k, c, s, v, writetime(v), tags, writetime(tags), ttl(v) / 43200 FROM shop.{table}");
    let mut rows = cql.rows(&query).unwrap();
    rows.iter_mut().for_each(|row| row[7] = (row[7] != "null").to_string());
    rows
}

fn counter(cql: &Blocking, table: &str) -> String {
    cql.rows(&format!("SELECT n FROM shop.{table}")).unwrap().concat().concat()
}

fn snapshot_ids(node: &Client) -> Vec<String> {
    let listed = node.get("/v1/snapshots").json();
    let finished = listed["snapshots"].as_array().unwrap().iter().filter(|it| !it["target"].is_null());
    finished.map(|it| it["id"].as_str().unwrap().to_owned()).collect()
}

#[test]
fn a_truncated_table_and_a_dropped_keyspace_come_back_with_timestamps_ttls_and_counters() {
    let sandboxes = Sandboxes::new("restore_snapshots", 3);
    let mut cluster = Cluster::start_with(&sandboxes, &["--set", "hints.max_bytes=0", "--set", "storage.reserve=0"]);
    cluster.wait_linked();
    let cql = sandboxes.cql(1, Config::default());
    script(&cql, SHOP);
    cluster.turn_anti_entropy_off("shop");
    // n3 keeps the deleted row, and learns of the truncates only after its start.
    cluster.kill(3);
    cluster.wait_down(3);
    script(&cql, "DELETE FROM shop.t WHERE k = 3");
    let before = shown(&cql, "t");
    script(&cql, "TRUNCATE shop.t; TRUNCATE shop.t; TRUNCATE shop.n; UPDATE shop.n SET n = n + 3 WHERE k = 1");
    // The kill may come before the snapshot's links.
    cluster.kill(2);
    fails_with(&mut kula(cluster.node(1), "table restore shop.t"), &["K0760", "needs a quorum"]);
    [2, 3].into_iter().for_each(|number| cluster.restart(number));
    cluster.wait_linked();
    wait_for("the room in the status", HANG, || {
        cluster.node(1).get("/v1/status").json()["auto_snapshot_bytes"]["n3"].as_u64() > Some(0)
    });

    succeeds(&mut kula(cluster.node(2), "table restore shop.t"));
    succeeds(&mut kula(cluster.node(2), "table restore shop.n"));
    assert_eq!((shown(&cql, "t"), counter(&cql, "n")), (before.clone(), "13".into()));
    let mut alone = sandboxes.cql(3, Config::default());
    alone.options.consistency = kula_cql::protocol::Consistency::All;
    assert_eq!(shown(&alone, "t"), before);
    fails_with(&mut kula(cluster.node(1), "table restore shop.n"), &["K0760", "already"]);
    fails_with(&mut kula(cluster.node(1), "table restore shop.n --as t"), &["K0760", "another primary key"]);
    fails_with(&mut kula(cluster.node(1), "table restore shop.other"), &["K0763"]);

    script(&cql, "DROP KEYSPACE shop");
    succeeds(&mut kula(cluster.node(3), "table restore shop.t --as old"));
    succeeds(&mut kula(cluster.node(3), "table restore shop.n"));
    assert_eq!((shown(&cql, "old"), counter(&cql, "n")), (before, "13".into()));
    script(&cql, "UPDATE shop.old SET tags = tags - {{name: 'b', weight: 2}} WHERE k = 1 AND c = 1");
    let found = || cql.rows("SELECT tags FROM shop.old WHERE v = 'one'");
    wait_for("the index", HANG, || found().is_ok());
    assert_eq!(found().unwrap(), [["{{name: 'a', weight: null}}"]]);
    cluster.assert_calm();
}

#[test]
fn a_table_of_a_backup_comes_back_beside_the_running_one() {
    let sandbox = Sandbox::new("restore_one_table");
    let (node, store) = (Node::start(&sandbox, &["--set", "storage.reserve=0"]), store_in(&sandbox));
    let cql = crate::columns::cql(&node);
    script(&cql, SHOP);
    let before = shown(&cql, "t");
    succeeds(&mut backup(&node, "create --to", &store));
    script(&cql, "DELETE FROM shop.t WHERE k = 1; UPDATE shop.n SET n = n + 1 WHERE k = 1");
    assert_eq!(json_of(&mut backup(&node, "restore --table shop.t --as old --from", &store))["table"], "shop.old");
    assert_eq!((shown(&cql, "old"), shown(&cql, "t").len()), (before, 2));
    fails_with(&mut backup(&node, "restore --table shop.n --from", &store), &["K0760", "--as"]);
    succeeds(&mut backup(&node, "restore --table shop.n --as shop.m --from", &store));
    assert_eq!([counter(&cql, "n"), counter(&cql, "m")], ["11", "10"]);
    fails_with(&mut backup(&node, "restore --table shop.t --from", &store), &["K0760", "still in use"]);
    script(&cql, "TRUNCATE shop.n");
    succeeds(&mut backup(&node, "restore --table shop.n --from", &store));
    fails_with(&mut kula(&node, "table restore shop.n"), &["K0760", "another source"]);
    assert_eq!(counter(&cql, "n"), "10");
    fails_with(&mut backup(&node, "restore --table shop.none --from", &store), &["K0750", "none"]);
    assert!(!node.get("/v1/status").text().contains("unfinished"));

    script(&cql, "DROP TABLE shop.t; DROP TABLE shop.old; DROP TYPE shop.tag; CREATE TYPE shop.tag (weight int)");
    fails_with(&mut kula(&node, "table restore shop.t"), &["K0760", "another type tag"]);
    for line in [
        "table create shop.b --causal",
        "put -t shop.b k old",
        "table drop shop.b --yes",
        "table create shop.b --causal",
        "put -t shop.b k new",
    ] {
        succeeds(&mut kula(&node, line));
    }
    fails_with(&mut kula(&node, "table restore shop.b"), &["K0760", "siblings"]);
}

#[test]
fn a_snapshot_is_not_taken_if_it_is_off_and_goes_by_command_or_age() {
    let sandbox = Sandbox::new("restore_lifetimes");
    let node = Node::start(&sandbox, &["--set", "storage.reserve=0"]);
    let cql = crate::columns::cql(&node);
    for (table, is_allowed) in [("a", false), ("b", true), ("c", true)] {
        let create = format!("CREATE TABLE kv.{table} (k int PRIMARY KEY) WITH allow_auto_snapshot = {is_allowed}");
        script(&cql, &format!("{create}; INSERT INTO kv.{table} (k) VALUES (1); DROP TABLE kv.{table}"));
    }
    wait_for("two snapshots", HANG, || snapshot_ids(&node).len() == 2);
    assert!(run(&mut kula(&node, "snapshot list")).1.contains("kv.b (dropped)"));
    succeeds(&mut kula(&node, &format!("snapshot remove {}", snapshot_ids(&node)[0])));
    for table in ["a", "c"] {
        fails_with(&mut kula(&node, &format!("table restore kv.{table}")), &["K0763"]);
    }
    node.kill();
    let node = Node::start(&sandbox, &["--set", "storage.auto_snapshot=1s"]);
    let holds_data =
        || crate::backup::files(&sandbox.data()).iter().any(|file| file.to_string_lossy().ends_with("Data.db"));
    wait_for("the files to go", HANG, || snapshot_ids(&node).is_empty() && !holds_data());
}

#[test]
fn a_counter_that_has_counted_on_for_some_seal_rounds_gets_its_old_sum_back() {
    let sandboxes = Sandboxes::new("restore_watermark", 1);
    let cluster = Cluster::start_with(&sandboxes, &["--set", "repair.seal_every=1s", "--set", "storage.reserve=0"]);
    let cql = sandboxes.cql(1, Config::default());
    script(&cql, &SHOP.replace("'replication_factor': 3", "'replication_factor': 1"));
    script(&cql, "TRUNCATE shop.n");
    let mut added = 0;
    // A fold writes a watermark once two rounds have passed the first addition.
    for (metric, more) in [("kula_repair_seal_rounds_total ", 3), ("kula_counter_folds_total{outcome=\"folded\"} ", 2)]
    {
        let count = || -> u64 {
            cluster.node(1).get("/metrics").text().lines().find_map(|it| it.strip_prefix(metric)?.parse().ok()).unwrap()
        };
        let goal = count() + more;
        wait_for(metric, HANG, || {
            (0..10).for_each(|_| script(&cql, "UPDATE shop.n SET n = n + 1 WHERE k = 1"));
            added += 10;
            count() >= goal
        });
    }
    succeeds(&mut kula(cluster.node(1), "table restore shop.n"));
    assert_eq!(counter(&cql, "n"), (10 + added).to_string());
}
