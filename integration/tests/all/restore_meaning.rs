//! Restored data goes where its names say, comes back once, and a command says how much it has brought.

use crate::{
    backup::{backup, json_of, store_in},
    cluster::{Cluster, Sandboxes, wait_for},
    columns::cql,
    harness::{HANG, Node, Sandbox},
    restore_table::{kula, script},
    tls::{fails_with, run, succeeds},
};
use kula_cql::client::Config;
use std::{
    collections::BTreeSet,
    sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed},
};

const ROOMY: [&str; 2] = ["--set", "storage.reserve=0"];

#[test]
fn a_table_with_its_key_in_another_order_is_refused_and_a_renamed_key_column_is_not() {
    let sandbox = Sandbox::new("restore_key_order");
    let node = Node::start(&sandbox, &ROOMY);
    let cql = cql(&node);
    let create =
        |key: &str| format!("CREATE TABLE kv.f (follower text, followed text, since int, PRIMARY KEY ({key}))");
    script(&cql, &create("follower, followed"));
    script(&cql, "INSERT INTO kv.f (follower, followed, since) VALUES ('ann', 'bob', 1); DROP TABLE kv.f");
    script(&cql, &create("followed, follower"));
    fails_with(&mut kula(&node, "table restore kv.f"), &["K0760", "another primary key", "--as"]);
    assert!(cql.rows("SELECT * FROM kv.f").unwrap().is_empty());
    assert_eq!(json_of(&mut kula(&node, "table restore kv.f --as old"))["partitions"], 1);

    script(&cql, "TRUNCATE kv.old; ALTER TABLE kv.old RENAME follower TO fan");
    succeeds(&mut kula(&node, "table restore kv.old"));
    assert_eq!(cql.rows("SELECT fan, followed FROM kv.old").unwrap(), [["ann", "bob"]]);
}

#[test]
fn a_schema_that_describe_shows_as_identical_takes_the_data_also_in_keys_and_sets() {
    const KEYSPACE: &str = "CREATE KEYSPACE a WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}";
    const TABLE: &str =
        "CREATE TABLE a.u (k int, c frozen<addr>, home frozen<addr>, homes set<frozen<addr>>, PRIMARY KEY (k, c))";
    let sandbox = Sandbox::new("restore_grown_type");
    let node = Node::start(&sandbox, &ROOMY);
    let cql = cql(&node);
    let insert = |it: &str| format!("INSERT INTO a.u (k, c, home, homes) VALUES (1, {it}, {it}, {{{it}}})");
    let (short, long) = ("{street: 'x'}", "{street: 'x', zip: 5}");
    script(&cql, &format!("{KEYSPACE}; CREATE TYPE a.addr (street text); {TABLE}; {}", insert(short)));
    script(&cql, &format!("ALTER TYPE a.addr ADD zip int; {}; {}", insert(long), insert("{street: 'y'}")));
    let rows = || cql.rows("SELECT * FROM a.u").unwrap();
    let before = rows();

    let anew = format!("DROP KEYSPACE a; {KEYSPACE}; CREATE TYPE a.addr (street text, zip int)");
    for mistake in ["DROP TABLE a.u", &anew] {
        script(&cql, &format!("{mistake}; {TABLE}"));
        succeeds(&mut kula(&node, "table restore a.u"));
        assert_eq!(rows(), before);
        // A key or an element in another form than the table's own would show as a second one.
        script(&cql, &format!("UPDATE a.u SET homes = homes + {{{long}}} WHERE k = 1 AND c = {long}"));
        assert_eq!(rows(), before);
    }
}

#[test]
fn a_restore_that_brings_nothing_says_so_and_does_not_forbid_the_right_one() {
    let sandbox = Sandbox::new("restore_nothing");
    let (node, store) = (Node::start(&sandbox, &ROOMY), store_in(&sandbox));
    let cql = cql(&node);
    script(
        &cql,
        "CREATE TABLE kv.c (k int PRIMARY KEY, n counter); UPDATE kv.c SET n = n + 4 WHERE k = 1; TRUNCATE kv.c",
    );
    wait_for("the snapshot", HANG, || node.get("/v1/snapshots").text().contains("kv.c"));
    succeeds(&mut backup(&node, "create --to", &store));
    let said = succeeds(&mut backup(&node, "restore --table kv.c --from", &store));
    assert!(said.contains("NO DATA was restored") && said.contains("kula table restore kv.c --snapshot"), "{said}");
    assert!(succeeds(&mut kula(&node, "table restore kv.c")).contains("partitions: 1"));
    assert_eq!(cql.rows("SELECT n FROM kv.c").unwrap(), [["4"]]);
}

#[test]
fn additions_that_meet_a_truncate_are_restored_once() {
    let sandboxes = Sandboxes::new("restore_additions", 3);
    let cluster = Cluster::start_with(&sandboxes, &ROOMY);
    cluster.wait_linked();
    let cql = sandboxes.cql(1, Config::default());
    script(&cql, "CREATE KEYSPACE a WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}");
    script(&cql, "CREATE TABLE a.c (k int PRIMARY KEY, n counter)");
    let (is_over, sent) = (AtomicBool::new(false), AtomicU64::new(0));
    let add = |key: usize| {
        let (cql, mut acknowledged, mut unknown) = (sandboxes.cql(1 + key % 3, Config::default()), 0, 0);
        while !is_over.load(Relaxed) {
            let is_done = cql.query(&format!("UPDATE a.c SET n = n + 1 WHERE k = {key}")).is_ok();
            *(if is_done { &mut acknowledged } else { &mut unknown }) += 1;
            sent.fetch_add(1, Relaxed);
        }
        acknowledged..=acknowledged + unknown
    };
    let expected: Vec<_> = std::thread::scope(|scope| {
        let clients = Vec::from_iter((0..12).map(|key| scope.spawn(move || add(key))));
        wait_for("some additions", HANG, || sent.load(Relaxed) > 100);
        let truncated = cql.query("TRUNCATE a.c");
        is_over.store(true, Relaxed);
        truncated.unwrap();
        clients.into_iter().map(|client| client.join().unwrap()).collect()
    });
    succeeds(&mut kula(cluster.node(2), "table restore a.c"));
    for (key, expected) in expected.iter().enumerate() {
        let count = cql.rows(&format!("SELECT n FROM a.c WHERE k = {key}")).unwrap().concat().concat();
        assert!(expected.contains(&count.parse().unwrap_or(0)), "counter {key} is {count}, not {expected:?}");
    }
}

#[test]
fn of_two_restores_at_once_the_refused_one_leaves_nothing_behind() {
    let sandboxes = Sandboxes::new("restore_twice", 2);
    let cluster = Cluster::start_with(&sandboxes, &ROOMY);
    cluster.wait_linked();
    let cql = sandboxes.cql(1, Config::default());
    script(&cql, "CREATE KEYSPACE a WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 2}");
    script(&cql, "CREATE TABLE a.c (k int PRIMARY KEY, n counter); UPDATE a.c SET n = n + 5 WHERE k = 1");
    script(&cql, "TRUNCATE a.c");
    succeeds(&mut kula(cluster.node(1), "table restore a.c"));
    script(&cql, "TRUNCATE a.c");
    let listed = || cluster.node(1).get("/v1/snapshots").json()["snapshots"].as_array().unwrap().clone();
    wait_for("two snapshots on each node", HANG, || listed().iter().filter(|it| !it["target"].is_null()).count() == 4);
    let ids = BTreeSet::from_iter(listed().iter().map(|it| it["id"].as_str().unwrap().to_owned()));
    let start = |(number, id): (usize, &String)| {
        let body = format!(r#"{{"keyspace":"a","table":"c","snapshot":"{id}"}}"#);
        let node = cluster.clients().remove(number);
        move || node.ask("POST", "/v1/backups/restore-table", &[], body.as_bytes()).status
    };
    std::thread::scope(|scope| ids.iter().enumerate().for_each(|it| drop(scope.spawn(start(it)))));
    wait_for("no unfinished restore", HANG, || {
        let is_idle = !cluster.node(1).get("/v1/tasks").text().contains("running");
        is_idle && !cluster.node(1).get("/v1/status").text().contains("unfinished")
    });
    ids.iter().for_each(|id| _ = run(&mut kula(cluster.node(1), &format!("table restore a.c --snapshot {id}"))));
    assert_eq!(cql.rows("SELECT n FROM a.c").unwrap(), [["5"]]);
}
