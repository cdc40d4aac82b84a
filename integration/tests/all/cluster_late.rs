//! Writes that turn up after rounds of the seal have gone on without their keeper.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    cluster_cql_schema::CLIENT,
    cluster_seal::{compact, is_on_disk},
    harness::HANG,
};
use kula_cql::{
    client::Blocking,
    protocol::{Consistency, ErrorKind},
};

const SETTINGS: &[&str] = &["--set", "repair.seal_every=1s", "--set", "storage.compression=none"];
/// Each keyspace has the table `t`, with these copies and this grace.
const KEYSPACES: [(&str, u32, u32); 3] = [("kept", 1, 864_000), ("late", 1, 1), ("hinted", 2, 1)];

fn keys(keyspace: &str) -> impl Iterator<Item = String> {
    (10..70).map(move |number| format!("{keyspace}-{number}"))
}

/// Whether the statement is done; false if one of its replicas is down.
fn is_done(cql: &Blocking, text: &str) -> bool {
    let mut outcome = None;
    wait_for(text, HANG, || {
        let is_down =
            |error: &kula_cql::client::ClientError| matches!(error.kind(), Some(ErrorKind::Unavailable { .. }));
        outcome = cql.query(text).map_or_else(|error| is_down(&error).then_some(false), |_| Some(true));
        outcome.is_some()
    });
    outcome == Some(true)
}

#[test]
fn a_guest_outlives_the_fence_and_only_one_after_its_grace_brings_a_row_back() {
    let sandboxes = Sandboxes::new("cluster_late", 3);
    let mut cluster = Cluster::start_with(&sandboxes, SETTINGS);
    let mut cql = sandboxes.cql(1, CLIENT);
    for (keyspace, copies, grace) in KEYSPACES {
        let replication = format!("{{'class': 'SimpleStrategy', 'replication_factor': {copies}}}");
        cql.query(&format!("CREATE KEYSPACE {keyspace} WITH replication = {replication}")).unwrap();
        cql.query(&format!("CREATE TABLE {keyspace}.t (k text PRIMARY KEY) WITH gc_grace_seconds = {grace}")).unwrap();
    }
    assert!(cluster.stop(3).success());
    cluster.wait_down(3);
    cql.options.consistency = Consistency::Any;
    for (keyspace, ..) in KEYSPACES {
        keys(keyspace)
            .for_each(|key| assert!(is_done(&cql, &format!("INSERT INTO {keyspace}.t (k) VALUES ('{key}')"))));
    }
    cluster.kill(1);
    cluster.spawn(3);
    cluster.wait_ready(3);
    wait_for("n2 to see n3 in the place of n1", HANG, || cluster.sees(2, 3, "up") && cluster.sees(2, 1, "down"));

    // Every second row is deleted, unless n1 is one of its replicas.
    let mut cql = sandboxes.cql(2, CLIENT);
    cql.options.consistency = Consistency::All;
    let deleted = KEYSPACES.map(|(keyspace, ..)| {
        let delete = |key: &String| is_done(&cql, &format!("DELETE FROM {keyspace}.t WHERE k = '{key}'"));
        Vec::from_iter(keys(keyspace).step_by(2).filter(delete))
    });
    assert!(deleted.iter().all(|keys| !keys.is_empty()), "{deleted:?}");
    for node in [2, 3] {
        wait_for("the purge", HANG, || {
            compact(cluster.node(node));
            !deleted[1..].iter().flatten().any(|key| is_on_disk(sandboxes.of(node), key))
        });
    }

    cluster.restart(1);
    cluster.wait_drained(HANG);
    for ((keyspace, ..), deleted) in KEYSPACES.into_iter().zip(deleted) {
        let select = format!("SELECT k FROM {keyspace}.t");
        wait_for("all replicas", HANG, || is_done(&cql, &select));
        let shown = cql.rows(&select).unwrap().concat();
        assert!(keys(keyspace).all(|key| shown.contains(&key) || deleted.contains(&key)), "{shown:?}");
        let is_named = |line: &str| line.contains("late_write") && line.contains(&format!("{keyspace}.t"));
        let has_returned = deleted.iter().any(|key| shown.contains(key));
        assert_eq!([has_returned, sandboxes.of(3).log().lines().any(is_named)], [keyspace == "late"; 2], "{keyspace}");
    }
}

#[test]
fn a_table_without_grace_waits_for_a_node_that_owns_none_of_a_range_only_after_a_write_at_any() {
    let sandboxes = Sandboxes::new("cluster_late_any", 3);
    let mut cluster = Cluster::start_with(&sandboxes, SETTINGS);
    let mut cql = sandboxes.cql(1, CLIENT);
    cql.query("CREATE KEYSPACE ks WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1}").unwrap();
    let tables = ["plain", "counted", "any"];
    for (table, kind) in tables.into_iter().zip(["int", "counter", "int"]) {
        cql.query(&format!("CREATE TABLE ks.{table} (k text PRIMARY KEY, v {kind}) WITH gc_grace_seconds = 0"))
            .unwrap();
    }
    cql.options.consistency = Consistency::Any;
    assert!(is_done(&cql, "INSERT INTO ks.any (k) VALUES ('first')"));
    cql.options.consistency = Consistency::One;
    let purge = |cluster: &Cluster, tag: &str, tables: &[&str]| {
        let is_left = |table: &&str| (1..=2).any(|node| is_on_disk(sandboxes.of(node), &format!("{table}{tag}-")));
        wait_for("the purge", HANG, || {
            (1..=2).for_each(|node| compact(cluster.node(node)));
            !tables.iter().any(is_left)
        });
    };
    let delete = |tag: &str| {
        for table in tables {
            let is_deleted = |key: &String| is_done(&cql, &format!("DELETE FROM ks.{table} WHERE k = '{key}'"));
            assert!(keys(&format!("{table}{tag}")).filter(is_deleted).count() > 0);
        }
    };
    // The first rounds of a new table wait for all members.
    for tag in ["1", "2"] {
        delete(tag);
        purge(&cluster, tag, &tables);
    }
    cluster.kill(3);
    cluster.wait_down(3);
    delete("3");
    purge(&cluster, "3", &tables[..2]);
    assert!(is_on_disk(sandboxes.of(1), "any3-"));
    cluster.restart(3);
    purge(&cluster, "3", &tables);
}
