//! A schema that has forgotten its drops, where it meets absent nodes, old directories, snapshots, backups and upgrades.

use crate::{
    backup::{backup, store_in},
    cluster::{Cluster, Sandboxes, wait_for},
    cluster_cql_schema::{CLIENT, read, replicate},
    cluster_seal::is_on_disk,
    harness::{HANG, Node, Sandbox},
    restore_table::{kula, script},
    tls::succeeds,
    upgrade::released,
};
use kula_cql::{client::Blocking, protocol::Consistency};
use kula_schema::Schema;
use std::{fs, process::Command};

const TABLE: &str = "(k int PRIMARY KEY, v text) WITH compression = {'enabled': false}";

/// The schema on a node's disk; None if the file was read in the middle of a change.
fn stored(sandbox: &Sandbox) -> Option<Schema> {
    kula_catalog::load(&kula_disk::OsDisk::open(&sandbox.data()).unwrap()).ok().flatten()
}

fn often(cql: &Blocking, statements: &str) {
    (0..kula_catalog::limits::TOMBSTONES_PER_ERA).for_each(|_| script(cql, statements));
}

#[test]
fn a_directory_from_before_a_forgotten_drop_brings_nothing_back_and_deletes_the_data() {
    let sandboxes = Sandboxes::new("forgets", 4);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.wait_linked();
    let cql = sandboxes.cql(1, CLIENT);
    replicate(&cql, "CREATE", 3);
    (0..64).for_each(|number| script(&cql, &format!("CREATE TYPE shop.u{number} (n int)")));
    script(
        &cql,
        &format!("CREATE TABLE shop.t {TABLE}; CREATE TABLE shop.wide {TABLE}; ALTER TABLE shop.wide ADD c text"),
    );
    let insert = |keys: std::ops::Range<i32>, text: &str| {
        keys.for_each(|k| _ = read(&cql, Consistency::Quorum, &text.replace('?', &k.to_string())).unwrap());
    };
    insert(0..20, "INSERT INTO shop.t (k, v) VALUES (?, 'of the old table')");
    insert(0..20, "INSERT INTO shop.wide (k, v, c) VALUES (?, 'stays', 'of the old column')");
    let has_old_data =
        |number| ["of the old table", "of the old column"].map(|it| is_on_disk(sandboxes.of(number), it));
    succeeds(&mut kula(cluster.node(1), "flush"));
    wait_for("the flush", HANG, || has_old_data(4) == [true; 2]);
    let (data, copy) = (sandboxes.of(4).data(), sandboxes.of(4).directory.join("copy"));
    assert!(cluster.stop(4).success());
    assert!(Command::new("cp").arg("-a").args([&data, &copy]).status().unwrap().success());

    insert(20..30, "INSERT INTO shop.t (k, v) VALUES (?, 'hinted')");
    script(&cql, &format!("DROP TABLE shop.t; CREATE TABLE shop.t {TABLE}"));
    insert(0..1, "INSERT INTO shop.t (k, v) VALUES (?, 'new')");
    often(&cql, "ALTER TABLE shop.wide DROP c; ALTER TABLE shop.wide ADD c text");
    let tombstones = |number| stored(sandboxes.of(number)).map(|schema| schema.tombstones());
    assert_eq!(tombstones(1), Some(1), "a member has not heard of the drop");
    cluster.restart(4);
    wait_for("all to forget", HANG, || (1..=4).all(|number| tombstones(number) == Some(0)));
    cluster.wait_drained(HANG);
    succeeds(&mut kula(cluster.node(1), "table restore shop.t --as old"));
    assert_eq!(read(&cql, Consistency::Quorum, "SELECT count(*) FROM shop.old").unwrap(), ["30"]);
    script(&cql, "DROP TABLE shop.old");

    cluster.kill(4);
    fs::remove_dir_all(&data).unwrap();
    fs::rename(&copy, &data).unwrap();
    cluster.spawn_with(4, &["--accept-loss"]);
    cluster.wait_ready(4);
    cluster.wait_linked();
    cluster.wait_complete();
    let assert_is_right = |cql: &Blocking| {
        let rows = |text| read(cql, Consistency::One, text).unwrap();
        assert_eq!(rows("SELECT table_name FROM system_schema.tables WHERE keyspace_name = 'shop'"), ["t", "wide"]);
        assert_eq!(rows("SELECT v FROM shop.t"), ["new"]);
        assert_eq!(rows("SELECT v, c FROM shop.wide"), ["stays", "null"].repeat(20));
    };
    assert_is_right(&sandboxes.cql(4, CLIENT));
    succeeds(&mut kula(cluster.node(1), "compact shop.wide"));
    wait_for("the old data to go", HANG, || (1..=4).all(|number| has_old_data(number) == [false; 2]));

    let (store, other) = (store_in(&sandboxes.home), Sandboxes::new("forgets_restored", 1));
    succeeds(&mut backup(cluster.node(1), "create --to", &store));
    let restored = Cluster::start(&other);
    succeeds(&mut backup(restored.node(1), "restore --from", &store));
    assert_is_right(&other.cql(1, CLIENT));
}

#[test]
fn a_schema_that_an_old_release_has_filled_is_freed_by_converting() {
    let Some(old) = released("31a6729f") else { return };
    let sandboxes = Sandboxes::new("forgets_full", 1);
    let sandbox = sandboxes.of(1);
    let node = Node::from_command(sandbox, sandbox.command_of(&old, &[]));
    let columns = String::from_iter((0..1_000).map(|number| format!(", c{number:0>200} int")));
    let run = |cql: &Blocking| {
        replicate(cql, "CREATE", 1);
        let is_created = cql.query(&format!("CREATE TABLE shop.t (k int PRIMARY KEY{columns})")).is_ok();
        script(cql, "DROP KEYSPACE shop");
        is_created
    };
    let cql = sandboxes.cql(1, CLIENT);
    assert!((0..40).any(|_| !run(&cql)));
    assert!(node.stop().success());

    succeeds(&mut crate::convert::convert(sandbox));
    let node = Node::start(sandbox, &[]);
    let (cql, warnings) = (sandboxes.cql(1, CLIENT), || node.get("/v1/status").json()["warnings"].to_string());
    wait_for("a small file", HANG, || fs::metadata(sandbox.data().join("schema.state")).unwrap().len() < 100_000);
    assert!(run(&cql) && !warnings().contains("schema"));
}

/// The advice of K0613.
#[test]
fn a_single_node_gets_a_lost_schema_of_a_later_era_from_a_snapshot() {
    let sandboxes = Sandboxes::new("forgets_lost", 1);
    let (sandbox, create) = (sandboxes.of(1), |name| format!("CREATE TABLE shop.{name} {TABLE}"));
    let node = Node::start(sandbox, &[]);
    let cql = sandboxes.cql(1, CLIENT);
    replicate(&cql, "CREATE", 1);
    often(&cql, "CREATE TYPE shop.u (n int); DROP TYPE shop.u");
    script(&cql, &create("early"));
    let task = succeeds(&mut kula(&node, "snapshot"));
    succeeds(&mut kula(&node, &format!("task watch {}", task.trim())));
    script(&cql, &create("late"));
    script(&cql, "INSERT INTO shop.early (k, v) VALUES (1, 'a'); INSERT INTO shop.late (k, v) VALUES (1, 'b')");
    assert!(node.stop().success());

    let snapshot = fs::read_dir(sandbox.data().join("snapshots")).unwrap().next().unwrap().unwrap().path();
    fs::copy(snapshot.join("schema.state"), sandbox.data().join("schema.state")).unwrap();
    let _node = Node::start(sandbox, &["--accept-loss"]);
    let cql = sandboxes.cql(1, CLIENT);
    script(&cql, &create("late"));
    let value = |name| read(&cql, Consistency::One, &format!("SELECT v FROM shop.{name}")).unwrap();
    assert_eq!([value("early"), value("late")], [["a"], ["b"]]);
}
