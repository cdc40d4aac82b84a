//! Conditional writes and serial reads in a healthy cluster: answers, refusals and round trips.

use crate::{
    cluster::{Cluster, Sandboxes},
    harness::{Client, Node, Sandbox},
    level::sized,
};
use kula_cql::{
    client::{Blocking, Config},
    protocol::{BoundValue, Consistency, ErrorKind, Values},
};

pub const ABSENT: &[(&str, &str)] = &[("If-None-Match", "*")];
pub const SERIAL: &[(&str, &str)] = &[("Kula-Consistency", "serial")];

pub fn with_table(sandboxes: &Sandboxes) -> Blocking {
    let cql = sandboxes.cql(1, Config::default());
    cql.query("CREATE KEYSPACE a WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3}").unwrap();
    cql.query("CREATE TABLE a.t (k int, c int, s int static, v int, m map<int, int>, PRIMARY KEY (k, c))").unwrap();
    cql
}

fn answer(cql: &Blocking, text: &str) -> String {
    cql.rows(text)
        .unwrap_or_else(|error| panic!("{text}: {error}"))
        .iter()
        .map(|row| row.join(" "))
        .collect::<Vec<_>>()
        .join("; ")
}

/// The sum of the samples of a metric that have this label value.
pub fn count(node: &Client, metric: &str, label: &str) -> u64 {
    let text = node.get("/metrics").text();
    let samples = text.lines().filter(|line| line.starts_with(metric) && line.contains(label));
    samples.map(|line| line.rsplit(' ').next().unwrap().parse::<u64>().unwrap()).sum()
}

#[test]
fn statements_get_cassandras_rows_and_bad_ones_change_nothing() {
    let sandboxes = Sandboxes::new("conditional_cql", 1);
    let _cluster = Cluster::start(&sandboxes);
    let mut cql = with_table(&sandboxes);
    for (text, rows) in [
        ("UPDATE a.t SET v = 1 WHERE k = 1 AND c = 1 IF v = 0", "false"),
        ("INSERT INTO a.t (k, c, v, m) VALUES (1, 1, 5, {1: 2}) IF NOT EXISTS", "true"),
        ("INSERT INTO a.t (k, c) VALUES (1, 1) IF NOT EXISTS", "false 1 1 null {1: 2} 5"),
        ("UPDATE a.t SET v = 6 WHERE k = 1 AND c = 1 IF v > 5 AND m[1] = 2", "false 5 {1: 2}"),
        ("UPDATE a.t SET v = 6 WHERE k = 1 AND c = 1 IF v IN (4, 5) AND m[2] = null", "true"),
        ("UPDATE a.t SET s = 1 WHERE k = 1 IF s = null", "true"),
        (
            "BEGIN BATCH UPDATE a.t SET s = 2 WHERE k = 1 IF s = 1; UPDATE a.t SET v = 7 WHERE k = 1 AND c = 2 IF s = 1 APPLY BATCH",
            "true",
        ),
        (
            "BEGIN BATCH DELETE FROM a.t WHERE k = 1 AND c = 1 IF v = 6; DELETE FROM a.t WHERE k = 1 AND c = 2 IF v = 6 APPLY BATCH",
            "false 1 1 6; false 1 2 7",
        ),
        ("UPDATE a.t SET v = 0 WHERE k = 1 AND c = 0 IF v = null", "true"),
        ("INSERT INTO a.t (k, s) VALUES (1, 3) IF NOT EXISTS", "false 1 1 2 null null"),
        ("DELETE FROM a.t WHERE k = 1 AND c = 0 IF v = 0", "true"),
        ("DELETE FROM a.t WHERE k = 1 AND c = 2 IF EXISTS", "true"),
        ("DELETE FROM a.t WHERE k = 1 AND c = 2 IF EXISTS", "false"),
    ] {
        assert_eq!(answer(&cql, text), rows, "{text}");
    }
    cql.query("CREATE TABLE a.hits (k int PRIMARY KEY, n counter)").unwrap();
    for text in [
        "UPDATE a.hits SET n = n + 1 WHERE k = 1 IF EXISTS",
        "UPDATE a.t USING TIMESTAMP 5 SET v = 0 WHERE k = 1 AND c = 1 IF EXISTS",
        "UPDATE a.t SET v = 0 WHERE k IN (1, 2) AND c = 1 IF EXISTS",
        "UPDATE a.t SET v = 0 WHERE k = 1 AND c = 1 IF c = 1",
        "BEGIN BATCH DELETE FROM a.t WHERE k = 1 AND c = 1 IF EXISTS; INSERT INTO a.t (k, c) VALUES (2, 2) APPLY BATCH",
    ] {
        assert_eq!(cql.query(text).unwrap_err().kind(), Some(&ErrorKind::Invalid), "{text}");
    }
    assert_eq!(answer(&cql, "SELECT k, c, s, v FROM a.t"), "1 1 2 6");

    cql.query("UPDATE a.t USING TIMESTAMP 9000000000000000 SET v = 8 WHERE k = 1 AND c = 1").unwrap();
    assert_eq!(answer(&cql, "UPDATE a.t SET v = 9 WHERE k = 1 AND c = 1 IF v = 8"), "true");
    assert_eq!(answer(&cql, "SELECT v FROM a.t"), "9");
    for (c, range) in [(2, "AND c > 0"), (3, "")] {
        let insert = format!("INSERT INTO a.t (k, c) VALUES (1, {c}) IF NOT EXISTS");
        assert_eq!(
            answer(&cql, &format!("BEGIN BATCH DELETE FROM a.t WHERE k = 1 {range}; {insert} APPLY BATCH")),
            "true"
        );
        assert_eq!(answer(&cql, "SELECT c FROM a.t"), c.to_string());
    }
    cql.query("TRUNCATE a.t").unwrap();
    assert_eq!(answer(&cql, "INSERT INTO a.t (k, c) VALUES (1, 1) IF NOT EXISTS"), "true");
    cql.options.consistency = Consistency::Serial;
    assert_eq!(answer(&cql, "SELECT c, s, v FROM a.t WHERE k = 1"), "1 null null");
    assert_eq!(answer(&cql, "SELECT c, s, v FROM a.t"), "1 null null");
}

#[test]
fn etags_and_contexts_guard_buckets_and_last_writer_wins_tables() {
    let sandbox = Sandbox::new("conditional_http");
    let node = Node::start(&sandbox, &[]);
    for kind in ["causal", "lww"] {
        node.make_table("a", kind, kind);
        let path = &format!("/kv/a/{kind}/k");
        let first = node.ask("PUT", path, ABSENT, b"one");
        let unchanged = [("If-Match", first.header("etag"))];
        assert_eq!((first.status, node.get(path).header("etag")), (204, first.header("etag")));
        let second = node.ask("PUT", path, &unchanged, b"two");
        for (method, headers) in [("PUT", ABSENT), ("PUT", &unchanged), ("DELETE", &unchanged)] {
            let refused = node.ask(method, path, headers, b"");
            assert_eq!((refused.problem(), refused.header("etag")), ((412, "K0137".into()), second.header("etag")));
        }
        let other = node.put(&format!("{path}2"), "other");
        for header in [
            ("Kula-Context", other.header("kula-context")),
            ("Kula-Timestamp", "5"),
            ("Idempotency-Key", "i"),
            ("If-None-Match", "bare"),
        ] {
            assert_eq!(node.ask("PUT", path, &[("If-Match", "*"), header], b"bad").status, 400, "{header:?}");
        }
        assert_eq!(node.ask("GET", &format!("/kv/a/{kind}"), SERIAL, b"").status, 400);
        assert!(!node.ask("PUT", path, ABSENT, b"").header("server-timing").contains("applied"));
        assert_eq!(node.ask("GET", path, SERIAL, b"").text(), "two");
        let stale = node.kula(&["put", "k", "bad", "-t", &format!("a.{kind}"), "--if", first.header("kula-context")]);
        assert_eq!((stale.status.code(), &stale.stdout[..]), (Some(1), &b"two"[..]));
        assert_eq!(node.ask("DELETE", path, &[("If-Match", second.header("etag"))], b"").status, 204);
        assert_eq!(node.get(path).status, 404);
    }
    assert_eq!(count(&node, "kula_paxos_requests_total", "unmet"), 10);
}

#[test]
fn a_future_timestamp_stays_in_its_row_when_requests_share_a_round() {
    let sandboxes = Sandboxes::new("conditional_future", 1);
    let _cluster = Cluster::start(&sandboxes);
    let cql = with_table(&sandboxes);
    cql.query("UPDATE a.t USING TIMESTAMP 9000000000000000 SET v = 0 WHERE k = 1 AND c = 0").unwrap();
    let texts = (0..40).map(|at| format!("UPDATE a.t SET v = 1 WHERE k = 1 AND c = {} IF v != 2", at % 2 * at));
    cql.run(async |client| {
        futures::future::try_join_all(texts.map(async |text| client.query(&text, &cql.options).await)).await
    })
    .unwrap();
    cql.query("DELETE FROM a.t USING TIMESTAMP 8000000000000000 WHERE k = 1").unwrap();
    assert_eq!(answer(&cql, "SELECT c, v FROM a.t"), "0 1");
}

#[test]
fn large_rows_are_read_in_parts_and_refused_in_one_condition() {
    let sandboxes = Sandboxes::new("conditional_large", 1);
    let _cluster = Cluster::start_with(&sandboxes, crate::large_rows::ROOMY);
    let mut cql = with_table(&sandboxes);
    cql.query("ALTER TABLE a.t ADD b text").unwrap();
    let insert = cql.prepare("INSERT INTO a.t (k, c, b) VALUES (1, ?, ?)").unwrap();
    for c in 0..6_i32 {
        let values = Values::of([BoundValue::Bytes(&c.to_be_bytes()), BoundValue::Bytes(&vec![b'x'; 7 << 20])]);
        cql.run(async |client| client.execute(&insert, values, &cql.options).await).unwrap();
    }
    let deletes: String = (0..6).map(|c| format!("DELETE FROM a.t WHERE k = 1 AND c = {c} IF EXISTS; ")).collect();
    assert_eq!(cql.query(&format!("BEGIN BATCH {deletes} APPLY BATCH")).unwrap_err().kind(), Some(&ErrorKind::Invalid));
    cql.options.consistency = Consistency::Serial;
    assert_eq!(answer(&cql, "SELECT c FROM a.t WHERE k = 1 AND c IN (0, 1, 2, 3, 4, 5)"), "0; 1; 2; 3; 4; 5");
}

// Promise: P4
#[test]
fn a_write_takes_three_round_trips_and_a_crowd_has_one_winner() {
    let sandboxes = Sandboxes::new("conditional_crowd", 3);
    let cluster = Cluster::start(&sandboxes);
    let phases = || count(cluster.node(1), "kula_paxos_phases_total", "kv.default");
    assert_eq!((cluster.node(1).ask("GET", "/kv/kv/default/k", SERIAL, b"").status, phases()), (404, 1));
    assert_eq!((cluster.node(1).ask("PUT", "/kv/kv/default/k", ABSENT, b"v").status, phases()), (204, 4));
    assert_eq!(cluster.node(2).get("/kv/kv/default/k").text(), "v");

    let (cql, each) = (with_table(&sandboxes), sized(100, 3_400));
    let crowd = |node: usize| {
        let cql = sandboxes.cql(node, Config::default());
        let texts = (node * each..(node + 1) * each)
            .map(|v| format!("UPDATE a.t SET v = {v} WHERE k = 1 AND c = 1 IF v = null"));
        let answers = cql.run(async |client| {
            futures::future::try_join_all(texts.map(async |text| client.query(&text, &cql.options).await)).await
        });
        Vec::from_iter(answers.unwrap().iter().map(|answer| answer.texts().unwrap()[0].join(" ")))
    };
    let mut answers =
        std::thread::scope(|scope| [1, 2, 3].map(|node| scope.spawn(move || crowd(node))).map(|it| it.join().unwrap()))
            .concat();
    let winner: usize = answer(&cql, "SELECT v FROM a.t").parse().unwrap();
    assert_eq!(answers.remove(winner - each), "true");
    assert_eq!(answers, vec![format!("false {winner}"); 3 * each - 1]);
    cluster.assert_calm();
}

#[test]
fn a_delete_in_a_batch_covers_rows_with_future_timestamps() {
    let sandboxes = Sandboxes::new("conditional_range", 1);
    let _cluster = Cluster::start(&sandboxes);
    let cql = with_table(&sandboxes);
    for range in ["", "AND c > 0"] {
        for c in 1..100 {
            cql.query(&format!("INSERT INTO a.t (k, c) VALUES ({}, {c})", range.len())).unwrap();
        }
        let key = format!("WHERE k = {}", range.len());
        cql.query(&format!("UPDATE a.t USING TIMESTAMP 9000000000000000 SET v = 1 {key} AND c = 70")).unwrap();
        let batch =
            format!("BEGIN BATCH UPDATE a.t SET s = 1 {key} IF s = null; DELETE FROM a.t {key} {range} APPLY BATCH");
        assert_eq!(answer(&cql, &batch), "true");
        assert_eq!(answer(&cql, &format!("SELECT c, s FROM a.t {key}")), "null 1");
    }
}

#[test]
fn the_etag_changes_with_the_content_type() {
    let sandboxes = Sandboxes::new("conditional_type", 1);
    let cluster = Cluster::start(&sandboxes);
    let node = cluster.node(1);
    node.make_table("a", "files", "lww");
    let put = node.ask("PUT", "/kv/a/files/k", ABSENT, b"v");
    let cql = sandboxes.cql(1, Config::default());
    cql.query("UPDATE a.files SET content_type = 'text/html' WHERE key = 0x6b").unwrap();
    assert_eq!(node.ask("GET", "/kv/a/files/k", &[("If-None-Match", put.header("etag"))], b"").status, 200);
}
