//! Clients' timestamps on three real nodes: stored as given, across seal rounds, graces and truncates.

use crate::{
    cluster::{Cluster, Sandboxes, arguments, wait_for},
    harness::{Client, HANG, binary, target},
    storage_tasks::run_task,
    upgrade::released,
};
use kula_cql::{
    client::{Blocking, Config, Options},
    protocol::{Consistency, ErrorKind, Version},
};
use std::{cell::Cell, process::Command, thread, time::UNIX_EPOCH};

const CLIENT: Config = Config { version: Version::V5, timeout: HANG };
const ROUNDS: &[&str] = &["--set", "repair.seal_every=1s"];
const YEAR_2023: i64 = 1_700_000_000_000_000;

fn connect(sandboxes: &Sandboxes, number: usize) -> Blocking {
    let mut cql = sandboxes.cql(number, CLIENT);
    cql.options.consistency = Consistency::All;
    cql
}

fn create(cql: &Blocking, table: &str, options: &str) {
    cql.query(
        "CREATE KEYSPACE IF NOT EXISTS s WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}",
    )
    .unwrap();
    cql.query(&format!("CREATE TABLE s.{table} (k text PRIMARY KEY, v int) {options}")).unwrap();
}

/// Sends a statement with a request timestamp, and returns its warnings.
fn send_at(cql: &Blocking, micros: i64, text: &str) -> Vec<String> {
    let options = Options { timestamp_micros: Some(micros), ..cql.options.clone() };
    cql.run(async |client| client.query(text, &options).await).unwrap().warnings
}

fn now() -> i64 {
    UNIX_EPOCH.elapsed().unwrap().as_micros().try_into().unwrap()
}

fn wait_rounds(node: &Client, table: &str, rounds: usize) {
    let sealed = || node.get(&format!("/v1/tombstone/s/{table}/k")).json()["sealed_until"].clone();
    for _ in 0..rounds {
        let before = sealed();
        wait_for("a seal round", HANG, || sealed() != before);
    }
}

fn is_kept(node: &Client, path: &str) -> bool {
    node.get(&format!("/v1/tombstone/s/{path}")).json()["is_kept"] != false
}

// Promise: P2
#[test]
fn any_timestamp_is_stored_as_given_and_a_tombstone_hides_older_ones_for_its_grace() {
    let sandboxes = Sandboxes::new("timestamps_grace", 3);
    let cluster = Cluster::start_with(&sandboxes, ROUNDS);
    cluster.wait_linked();
    let cql = connect(&sandboxes, 1);
    create(&cql, "kept", "");
    create(&cql, "brief", "WITH gc_grace_seconds = 0");
    let graces = cql.rows("SELECT gc_grace_seconds FROM system_schema.tables WHERE keyspace_name = 's'").unwrap();
    assert_eq!(graces, [["0"], ["864000"]]);
    cql.query("DELETE FROM s.kept USING TIMESTAMP 9 WHERE k = 'gone'").unwrap();
    cql.query(&format!("DELETE FROM s.brief USING TIMESTAMP {} WHERE k = 'gone'", i64::MAX)).unwrap();
    for node in cluster.clients() {
        wait_for("the tombstone without a grace to go", HANG, || !is_kept(&node, "brief/gone"));
        assert!(is_kept(&node, "kept/gone"));
    }

    let insert = |table: &str, key: &str| format!("INSERT INTO s.{table} (k, v) VALUES ('{key}', 1)");
    let written = |key: &str| cql.rows(&format!("SELECT writetime(v) FROM s.kept WHERE k = '{key}'")).unwrap();
    for given in [i64::MIN + 1, 5, now() / 1_000, YEAR_2023, now() + 86_400_000_000, i64::MAX] {
        cql.query(&format!("{} USING TIMESTAMP {given}", insert("kept", "a"))).unwrap();
        send_at(&cql, given, &insert("kept", "b"));
        send_at(&cql, given, &format!("BEGIN BATCH {}; {}; APPLY BATCH", insert("kept", "c"), insert("kept", "d")));
        assert!(["a", "b", "c", "d"].iter().all(|key| written(key) == [[given.to_string()]]), "{given}");
    }
    let error = cql.query(&insert("kept", "a")).unwrap_err();
    assert!(
        matches!(error.kind(), Some(ErrorKind::WriteFailure { .. })) && error.to_string().contains("K0134"),
        "{error}"
    );
    cql.query(&insert("kept", "e")).unwrap();
    assert!(written("e")[0][0].parse::<i64>().unwrap() <= now(), "no clock has moved");

    send_at(&cql, 5, &insert("kept", "gone"));
    wait_for("a write to show once the tombstone has left the disks", HANG, || {
        ["flush", "compact"].into_iter().for_each(|kind| drop(run_task(cluster.node(1), kind)));
        send_at(&cql, 5, &insert("brief", "gone"));
        cql.rows("SELECT v FROM s.brief").unwrap() == [["1"]]
    });
    assert!(written("gone").is_empty());
    cluster.assert_calm();
}

#[test]
fn a_wrong_clock_is_reported_and_a_table_can_ignore_it() {
    let sandboxes = Sandboxes::new("timestamps_clock", 3);
    let cluster = Cluster::start(&sandboxes);
    cluster.wait_linked();
    let cql = connect(&sandboxes, 1);
    create(&cql, "client", "");
    create(&cql, "server", "WITH timestamps = 'server'");
    let update = |table: &str, value: i32| format!("UPDATE s.{table} SET v = {value} WHERE k = 'k'");
    let warnings = ["server", "client", "client"].map(|table| {
        cql.query(&update(table, 1)).unwrap();
        send_at(&cql, YEAR_2023, &update(table, 2)).concat().contains("behind the cluster's time")
    });
    assert_eq!(warnings, [false, true, false]);
    assert_eq!(
        ["client", "server"].map(|table| cql.rows(&format!("SELECT v FROM s.{table}")).unwrap()),
        [[["1"]], [["2"]]]
    );
    assert!(cql.rows("DESCRIBE TABLE s.server").unwrap().concat().concat().contains("'kula.timestamps': 'server'"));
    assert!(cluster.node(1).get("/metrics").text().contains("kula_cql_timestamps_off_total 2"));
    // A write that has waited in a busy client says nothing about the client's clock.
    let busy = connect(&sandboxes, 1);
    for lag in [0, 5_000_000] {
        assert_eq!(send_at(&busy, now() - lag, &update("client", 3)), [""; 0]);
    }
    wait_for("another node's status to name the client", HANG, || {
        cluster.node(2).get("/v1/status").text().contains("client 127.")
    });
}

#[test]
fn a_truncate_removes_what_came_before_it_at_any_timestamp_and_fails_no_request() {
    let sandboxes = Sandboxes::new("timestamps_truncate", 3);
    let mut cluster = Cluster::start(&sandboxes);
    cluster.wait_linked();
    let mut cql = connect(&sandboxes, 1);
    create(&cql, "t", "");
    thread::scope(|scope| {
        let other = || connect(&sandboxes, 2);
        let truncates = scope.spawn(move || (0..8).for_each(|_| drop(other().query("TRUNCATE s.t").unwrap())));
        while !truncates.is_finished() {
            for text in
                ["UPDATE s.t SET v = 1 WHERE k = 'busy'", "SELECT * FROM s.t WHERE k = 'busy'", "SELECT * FROM s.t"]
            {
                cql.query(text).unwrap();
            }
        }
    });

    // n3 keeps one row, gets a hint of another, and misses the truncate.
    send_at(&cql, i64::MAX, "UPDATE s.t SET v = 1 WHERE k = 'k'");
    cluster.kill(3);
    cluster.wait_down(3);
    cql.options.consistency = Consistency::Quorum;
    send_at(&cql, i64::MAX, "UPDATE s.t SET v = 1 WHERE k = 'hinted'");
    cql.query("TRUNCATE s.t").unwrap();
    send_at(&cql, 5, "UPDATE s.t SET v = 2 WHERE k = 'k'");
    cluster.restart(3);
    cluster.wait_linked();
    cluster.wait_drained(HANG);
    assert_eq!(connect(&sandboxes, 3).rows("SELECT k, v FROM s.t").unwrap(), [["k", "2"]]);
    cluster.assert_calm();
}

#[test]
fn the_python_driver_gets_cassandras_results_from_a_sealed_table_of_an_old_release() {
    let Some(old) = released("615e5a7a") else { return };
    let (sandboxes, release) = (Sandboxes::new("timestamps_upgrade", 3), Cell::new(old.as_path()));
    let mut cluster = Cluster::start_by(&sandboxes, |number| {
        let arguments = arguments(number, &[1, 2, 3].map(|seed| sandboxes.of(seed)), ROUNDS);
        sandboxes.of(number).command_of(release.get(), &arguments.iter().map(String::as_str).collect::<Vec<_>>())
    });
    cluster.wait_linked();
    let cql = connect(&sandboxes, 1);
    create(&cql, "old", "");
    send_at(&cql, now(), "INSERT INTO s.old (k, v) VALUES ('before', 7)");
    wait_rounds(cluster.node(1), "old", 1);

    release.set(binary());
    cluster.kill_all();
    sandboxes.members.iter().for_each(|it| drop(crate::tls::succeeds(&mut crate::convert::convert(it))));
    (1..=3).for_each(|number| cluster.spawn(number));
    (1..=3).for_each(|number| cluster.wait_ready(number));
    cluster.wait_linked();
    let cql = connect(&sandboxes, 1);
    wait_for("the upgrade", HANG, || cluster.node(1).kula(&["upgrade", "finalize"]).status.success());
    assert!(cql.rows("DESCRIBE TABLE s.old").unwrap().concat().concat().contains("gc_grace_seconds = 864000"));
    cql.query("ALTER TABLE s.old WITH gc_grace_seconds = 3600").unwrap();
    create(&cql, "new", "");
    wait_rounds(cluster.node(1), "new", 2);
    assert_eq!(cql.rows("SELECT k, v FROM s.old").unwrap(), [["before", "7"]]);

    let scripts = format!("{}/../../integration/drivers/python", env!("CARGO_MANIFEST_DIR"));
    assert!(Command::new(format!("{scripts}/install")).status().unwrap().success());
    let mut python = Command::new(target().join("drivers/python/bin/python"));
    let output = python
        .arg(format!("{scripts}/test_timestamps.py"))
        .args([&sandboxes.of(1).address, "s.old", "s.new"])
        .output()
        .unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    cluster.assert_calm();
}
