//! Schema statements of CQL on three real nodes: truncates, dropped columns, races, and another replication.

use crate::{
    cluster::{Cluster, Sandboxes, wait_for},
    harness::HANG,
};
use kula_cql::{
    client::{Blocking, Config, Options},
    protocol::{BoundValue, Consistency, ErrorKind, Values, Version},
};

pub const CLIENT: Config = Config { version: Version::V5, timeout: HANG };

pub fn replicate(cql: &Blocking, verb: &str, copies: u32) {
    let replication = format!("{{'class': 'SimpleStrategy', 'replication_factor': {copies}}}");
    cql.query(&format!("{verb} KEYSPACE shop WITH replication = {replication}")).unwrap();
}

/// The values of the answer, row after row; None if the statement failed.
pub fn read(cql: &Blocking, consistency: Consistency, text: &str) -> Option<Vec<String>> {
    let answer = cql.run(async |client| client.query(text, &Options { consistency, ..Options::default() }).await);
    Some(answer.ok()?.texts().unwrap().concat())
}

/// Runs `client` at each of the three nodes at the same time, with the node's number.
pub fn at_once(sandboxes: &Sandboxes, client: impl Fn(&Blocking, usize) + Sync) {
    let (start, client) = (&std::sync::Barrier::new(3), &client);
    std::thread::scope(|scope| {
        for number in 1..=3 {
            let address = format!("{}:9042", sandboxes.of(number).address);
            scope.spawn(move || {
                let cql = Blocking::connect(&address, Config { version: Version::V5, timeout: HANG });
                start.wait();
                client(&cql.unwrap(), number);
            });
        }
    });
}

#[test]
fn nothing_from_before_a_truncate_or_of_a_dropped_column_returns() {
    let sandboxes = Sandboxes::new("cql_truncate", 3);
    let mut cluster = Cluster::start(&sandboxes);
    let cql = sandboxes.cql(1, CLIENT);
    replicate(&cql, "CREATE", 3);
    cql.query("CREATE TABLE shop.t (k int, c int, v text, s text static, PRIMARY KEY (k, c))").unwrap();
    let insert = |k: u32, v: &str, using: &str| {
        cql.query(&format!("INSERT INTO shop.t (k, c, v, s) VALUES ({k}, 0, '{v}', '{v}') {using}")).unwrap();
    };
    (0..20).for_each(|k| insert(k, "stored", ""));
    // The third node keeps old rows, misses the truncate, and gets hints from before it.
    cluster.kill(3);
    (10..30).for_each(|k| insert(k, "hinted", ""));
    let now: i64 = cql.rows("SELECT writetime(v) FROM shop.t WHERE k = 29").unwrap()[0][0].parse().unwrap();
    insert(30, "dated ahead", &format!("USING TIMESTAMP {}", now + 50_000_000));
    sandboxes.cql(2, CLIENT).query("TRUNCATE shop.t").unwrap();
    assert_eq!(cql.rows("SELECT count(*) FROM shop.t").unwrap(), [["0"]]);
    insert(15, "later", "");

    cluster.spawn(3);
    cluster.wait_ready(3);
    cluster.wait_linked();
    let third = sandboxes.cql(3, CLIENT);
    let all = |text: &str| read(&third, Consistency::All, text);
    wait_for("a read of all owners", HANG, || all("SELECT count(*) FROM shop.t").is_some());
    assert_eq!(all("SELECT k, v, s FROM shop.t").unwrap(), ["15", "later", "later"]);
    assert_eq!(all("SELECT v FROM shop.t WHERE k IN (0, 10, 15, 29, 30)").unwrap(), ["later"]);
    assert_eq!(read(&third, Consistency::One, "SELECT v FROM shop.t").unwrap(), ["later"]);

    cql.query("ALTER TABLE shop.t DROP v").unwrap();
    cql.query("ALTER TABLE shop.t ADD v text").unwrap();
    assert!(all("SELECT k FROM shop.t WHERE v = 'later' ALLOW FILTERING").unwrap().is_empty());
    assert_eq!(all("SELECT s FROM shop.t").unwrap(), ["later"]);
}

#[test]
fn fields_that_nodes_add_at_once_get_positions_of_their_own() {
    let sandboxes = Sandboxes::new("cql_alter_type", 3);
    let mut cluster = Cluster::start(&sandboxes);
    let cql = sandboxes.cql(1, CLIENT);
    replicate(&cql, "CREATE", 3);
    cql.query("CREATE TYPE shop.u (first text)").unwrap();
    cql.query("CREATE TABLE shop.t (k int, c frozen<u>, v u, PRIMARY KEY (k, c))").unwrap();
    cql.query("INSERT INTO shop.t (k, c, v) VALUES (0, {first: 'key'}, {first: 'old'})").unwrap();
    at_once(&sandboxes, |cql, number| {
        cql.query(&format!("ALTER TYPE shop.u ADD f{number} text")).unwrap();
        cql.query(&format!("UPDATE shop.t SET v.f{number} = 'of {number}' WHERE k = 0 AND c = {{first: 'key'}}"))
            .unwrap();
    });
    cql.query("ALTER TYPE shop.u RENAME first TO zero").unwrap();
    cluster.kill(3);
    cluster.restart(3);
    cluster.wait_linked();
    let shown =
        read(&sandboxes.cql(3, CLIENT), Consistency::Quorum, "SELECT c.zero, v.zero, v.f1, v.f2, v.f3 FROM shop.t");
    assert_eq!(shown.unwrap(), ["key", "old", "of 1", "of 2", "of 3"]);
}

#[test]
fn writes_after_a_truncate_show_though_the_clock_of_their_driver_is_behind() {
    let sandboxes = Sandboxes::new("cql_truncate_clock", 3);
    let _cluster = Cluster::start(&sandboxes);
    let cql = sandboxes.cql(1, CLIENT);
    replicate(&cql, "CREATE", 3);
    cql.query("CREATE TABLE shop.t (k int PRIMARY KEY, v int)").unwrap();
    let insert = |k: u32| format!("INSERT INTO shop.t (k, v) VALUES ({k}, 0)");
    cql.query(&insert(0)).unwrap();
    let before = cql.rows("SELECT writetime(v) FROM shop.t").unwrap()[0][0].parse().ok();
    cql.query("TRUNCATE shop.t").unwrap();
    let batch = format!("BEGIN BATCH {}; {} APPLY BATCH", insert(3), insert(4));
    for (consistency, text) in
        [(Consistency::LocalOne, insert(1)), (Consistency::Quorum, insert(2)), (Consistency::Quorum, batch)]
    {
        let options = Options { consistency, timestamp_micros: before, ..Options::default() };
        cql.run(async |client| client.query(&text, &options).await).unwrap();
    }
    let shown = read(&cql, Consistency::All, "SELECT k FROM shop.t WHERE k IN (0, 1, 2, 3, 4)");
    assert_eq!(shown.unwrap(), ["1", "2", "3", "4"]);
}

#[test]
fn nodes_that_create_one_table_at_once_agree_and_another_replication_moves_its_rows() {
    let sandboxes = Sandboxes::new("cql_define", 3);
    let mut cluster = Cluster::start(&sandboxes);
    let cql = sandboxes.cql(1, CLIENT);
    replicate(&cql, "CREATE", 1);
    at_once(&sandboxes, |cql, number| {
        cql.query("CREATE TABLE IF NOT EXISTS shop.t (k int PRIMARY KEY)").unwrap();
        for k in 20 * number..20 * (number + 1) {
            cql.query(&format!("INSERT INTO shop.t (k) VALUES ({k})")).unwrap();
        }
    });
    at_once(&sandboxes, |cql, number| {
        if let Err(error) = cql.query(&format!("CREATE TABLE shop.u (k{number} int PRIMARY KEY)")) {
            assert_eq!(error.kind(), Some(&ErrorKind::AlreadyExists { keyspace: "shop".into(), table: "u".into() }));
        }
    });
    let described = |number| sandboxes.cql(number, CLIENT).rows("DESCRIBE KEYSPACE shop WITH INTERNALS").unwrap();
    wait_for("one schema", HANG, || described(1) == described(2) && described(2) == described(3));
    assert_eq!(cql.rows("SELECT count(*) FROM shop.t").unwrap(), [["60"]]);

    replicate(&cql, "ALTER", 3);
    let shown = cql.rows("SELECT replication FROM system_schema.keyspaces WHERE keyspace_name = 'shop'").unwrap();
    assert_eq!(shown, [["{'class': 'org.apache.cassandra.locator.SimpleStrategy', 'replication_factor': '3'}"]]);
    let is_moved = |number| {
        let keyspace = cluster.node(number).get("/v1/keyspaces/shop").json();
        keyspace["rf"] == 3 && keyspace["rf_planned"].is_null()
    };
    wait_for("the end of the transfer", HANG, || (1..=3).all(is_moved));
    cluster.kill(3);
    let count = || read(&cql, Consistency::Quorum, "SELECT count(*) FROM shop.t");
    wait_for("a read without the third node", HANG, || count().is_some());
    assert_eq!(count().unwrap(), ["60"]);
}

#[test]
fn a_client_of_protocol_3_reads_rows_and_the_estimates_add_up_to_them() {
    let sandboxes = Sandboxes::new("cql_estimates", 3);
    let _cluster = Cluster::start(&sandboxes);
    let old = |number| sandboxes.cql(number, Config { version: Version::V3, ..CLIENT });
    let cql = old(1);
    replicate(&cql, "CREATE", 1);
    cql.query("CREATE TABLE shop.t (k int PRIMARY KEY, v text)").unwrap();
    (0..200).for_each(|k| drop(cql.query(&format!("INSERT INTO shop.t JSON '{{\"k\": {k}, \"v\": \"x\"}}'")).unwrap()));
    assert_eq!(cql.rows("SELECT JSON * FROM shop.t WHERE k = 7").unwrap(), [[r#"{"k": 7, "v": "x"}"#]]);
    // The update comes later, because a flush before it would make its partition count twice.
    let estimate = |number| {
        let text = "SELECT sum(partitions_count), min(mean_partition_size) FROM system.size_estimates WHERE keyspace_name = 'shop'";
        let row = old(number).rows(text).unwrap().remove(0);
        assert_ne!(row[1], "0");
        row[0].parse::<u64>().unwrap()
    };
    assert_eq!((1..=3).map(estimate).sum::<u64>(), 200);
    // Version 3 has no unset values.
    let update = cql.run(async |client| client.prepare("UPDATE shop.t SET v = ? WHERE k = 7").await).unwrap();
    cql.run(async |client| client.execute(&update, Values::of([BoundValue::Unset]), &Options::default()).await)
        .unwrap();
    assert_eq!(cql.rows("SELECT count(v) FROM shop.t WHERE k = 7").unwrap(), [["0"]]);
}
