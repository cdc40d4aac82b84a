//! Finding and restraining a client, a partition or a member that slows the others (`docs/operate/noisy-neighbour.md`).

use crate::{
    backup::json_of,
    cluster::{Cluster, Sandboxes, wait_for},
    columns::cql,
    harness::{HANG, Node, Sandbox},
    restore_table::{kula, script},
    tls::{fails_with, succeeds},
};
use kula_cql::{
    client::{Blocking, Config, Options},
    protocol::{Consistency, ErrorKind},
};
use rustix::process::Signal;
use serde_json::Value;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

const SHOP: &str = "
    CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 3};
    CREATE TABLE shop.t (k int, c int, v int, PRIMARY KEY (k, c));
    CREATE TABLE shop.small (k int PRIMARY KEY, v int);
    CREATE TABLE shop.hits (k int PRIMARY KEY, n counter)";

fn start<'a>(sandbox: &'a Sandbox, arguments: &[&str]) -> (Node<'a>, Blocking) {
    let node = Node::start(sandbox, arguments);
    let session = cql(&node);
    script(&session, &SHOP.replace(": 3", ": 1"));
    (node, session)
}

fn load_of(node: &Node<'_>, table: &str) -> Value {
    let usage = node.get("/v1/usage").json();
    usage["load"]["clients"].as_array().unwrap().iter().find(|it| it["table"] == table).cloned().unwrap_or_default()
}

/// Ends the load also when an assertion fails, so that the scope of its threads can end.
struct Stop<'a>(&'a AtomicBool);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Relaxed);
    }
}

// Promise: P24
#[test]
fn only_the_heavy_table_waits_and_status_log_and_top_name_it() {
    let sandbox = Sandbox::new("neighbours_named");
    let (node, light) = start(&sandbox, &["--set", "node.threads=1"]);
    for first in (0..5_000).step_by(500) {
        let inserts =
            String::from_iter((first..first + 500).map(|k| format!("INSERT INTO shop.t (k, c) VALUES ({k}, 0);")));
        light.query(&format!("BEGIN UNLOGGED BATCH {inserts} APPLY BATCH")).unwrap();
    }
    let has_ended = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let _stop = Stop(&has_ended);
        for heavy in (0..24).map(|_| cql(&node)) {
            let has_ended = &has_ended;
            scope.spawn(move || {
                while !has_ended.load(Relaxed) {
                    drop(heavy.query("SELECT count(*) FROM shop.t"));
                }
            });
        }
        wait_for("the warning", HANG, || {
            script(&light, "INSERT INTO shop.small (k, v) VALUES (1, 1); SELECT * FROM shop.small WHERE k = 1");
            let warnings = node.get("/v1/status").json()["warnings"].to_string();
            warnings.contains("asks for more than there is on shop.t:") && warnings.contains("K0355")
        });
        let (heavy, small) = (load_of(&node, "shop.t"), load_of(&node, "shop.small"));
        assert!(heavy["load_percent"].as_f64() > Some(50.0) && heavy["wait_us"].as_f64() > Some(0.0), "{heavy}");
        assert_eq!([&small["wait_us"], &small["refused_per_second"]], [0.0, 0.0], "{small}");
        let top = succeeds(&mut kula(&node, "top"));
        let first = top.lines().skip_while(|line| !line.contains("CLIENT")).nth(1).unwrap_or_default();
        assert!(first.contains(heavy["address"].as_str().unwrap()) && first.contains("shop.t "), "{top}");
        wait_for("the log line", HANG, || sandbox.log().contains("client_overloads"));
    });
}

#[test]
fn a_blocked_partition_refuses_every_request_by_key_and_no_other() {
    let sandbox = Sandbox::new("neighbours_blocked");
    let (node, session) = start(&sandbox, &[]);
    node.make_table("web", "carts", "lww");
    for _ in 0..8 {
        script(&session, "INSERT INTO shop.t (k, c, v) VALUES (7, 0, 0)");
        assert_eq!(node.put("/kv/web/carts/ann", "full").status, 204);
    }
    let token = |table: &str| {
        let tokens = json_of(&mut kula(&node, &format!("table stats {table}")))["details"]["tokens"].take();
        tokens.as_object().unwrap().values().next().unwrap().as_str().unwrap().to_owned()
    };
    let (seven, ann) = (token("shop.t"), token("web.carts"));
    assert_eq!(session.rows("SELECT token(k) FROM shop.t").unwrap(), [[seven.as_str()]]);
    let denied = format!("shop.t:{seven},shop.hits:{seven},web.carts:{ann}");
    let set = |more: &str| kula(&node, &format!("config set guardrails.partition_denylist={denied}{more}"));
    for table in ["shop.typo", "shpo.t"] {
        fails_with(&mut set(&format!(",{table}:1")), &[table, "does not exist"]);
    }
    session.query("SELECT * FROM shop.t WHERE k = 7").unwrap();
    succeeds(&mut set(""));
    let send = |text: &str, consistency| {
        session.run(async |client| client.query(text, &Options { consistency, ..Options::default() }).await)
    };
    for (text, consistency) in [
        ("SELECT * FROM shop.t WHERE k = 7", Consistency::One),
        ("SELECT * FROM shop.t WHERE k = 7", Consistency::Serial),
        ("SELECT * FROM shop.t WHERE k IN (1, 7)", Consistency::One),
        ("DELETE FROM shop.t WHERE k = 7", Consistency::One),
        ("UPDATE shop.t SET v = 1 WHERE k = 7 AND c = 0 IF v = 0", Consistency::One),
        ("UPDATE shop.hits SET n = n + 1 WHERE k = 7", Consistency::One),
        (
            "BEGIN BATCH INSERT INTO shop.small (k) VALUES (0); DELETE FROM shop.t WHERE k = 7 APPLY BATCH",
            Consistency::One,
        ),
    ] {
        let error = send(text, consistency).unwrap_err();
        assert_eq!(error.kind(), Some(&ErrorKind::Invalid), "{text}: {error}");
        assert!(error.to_string().contains("partition_denylist") && error.to_string().contains("K0353"), "{error}");
        send(&text.replace('7', "8").replace("(0)", "(7)"), consistency).unwrap();
    }
    succeeds(&mut kula(&node, "config set guardrails.allow_filtering_enabled=false"));
    for text in ["DELETE FROM shop.t WHERE k = 7", "SELECT * FROM shop.t WHERE v = 0 ALLOW FILTERING"] {
        wait_for("a late answer to a retry without a pause", HANG, || {
            let began = std::time::Instant::now();
            (0..2).all(|_| session.query(text).is_err()) && began.elapsed().as_millis() >= 200
        });
    }
    assert_eq!(session.rows("SELECT k FROM shop.small").unwrap(), [["7"]]);
    for (tokens, is_blocked) in [(">=", true), ("<=", true), ("=", true), (">", false), ("<", false)] {
        let scanned = session.rows(&format!("SELECT k FROM shop.t WHERE token(k) {tokens} {seven}"));
        let refusal = scanned.err().map(|error| error.to_string().contains("K0353"));
        assert_eq!(refusal, is_blocked.then_some(true), "{tokens}");
    }
    for answer in [node.get("/kv/web/carts/ann"), node.put("/kv/web/carts/ann", "empty")] {
        assert_eq!(answer.problem(), (403, "K0353".into()));
    }
    assert_eq!(node.put("/kv/web/carts/bob", "full").status, 204);
    assert!(load_of(&node, "web.carts")["refused_per_second"].as_f64() > Some(0.0));

    succeeds(&mut kula(&node, "config unset guardrails.partition_denylist"));
    assert_eq!(session.rows("SELECT k, v FROM shop.t").unwrap(), [["7", "0"]]);
    assert_eq!(node.get("/kv/web/carts/ann").text(), "full");
    for first in (0..25_000).step_by(500) {
        let inserts =
            String::from_iter((first..first + 500).map(|c| format!("INSERT INTO shop.t (k, c) VALUES (7, {c});")));
        session.query(&format!("BEGIN UNLOGGED BATCH {inserts} APPLY BATCH")).unwrap();
    }
    let rates = format!("shop.t:{seven}:1,web.carts:{ann}:1");
    succeeds(&mut kula(&node, &format!("config set guardrails.partition_rate_limits={rates}")));
    // The count reads its partition in several pages, and is still one request.
    assert_eq!(session.rows("SELECT count(*) FROM shop.t WHERE k = 7").unwrap(), [["25000"]]);
    let read = || session.query("SELECT * FROM shop.t WHERE k = 7 LIMIT 1");
    wait_for("a refusal", HANG, || read().is_err_and(|it| it.kind() == Some(&ErrorKind::Overloaded)));
    wait_for("a refusal by HTTP", HANG, || node.get("/kv/web/carts/ann").status == 429);
    wait_for("the next second's request", HANG, || read().is_ok());
    fails_with(&mut kula(&node, "config set guardrails.partition_denylist=shop.t"), &["KEYSPACE.TABLE:TOKEN"]);
}

#[test]
fn the_status_names_a_member_that_reads_avoid() {
    let sandboxes = Sandboxes::new("neighbours_avoided", 3);
    let cluster = Cluster::start(&sandboxes);
    cluster.wait_linked();
    let session = sandboxes.cql(1, Config::default());
    script(&session, SHOP);
    let options = Options { consistency: Consistency::Quorum, ..Options::default() };
    // A scan asks only one of the two, and a busy machine may make both look slow for a while.
    let mut stalled = [2, 3].into_iter().cycle();
    wait_for("the warning", HANG, || {
        let number = stalled.next().unwrap();
        cluster.node(number).signal(Signal::STOP);
        drop(session.run(async |client| client.query("SELECT * FROM shop.small", &options).await));
        cluster.node(number).signal(Signal::CONT);
        let warnings = cluster.node(5 - number).get("/v1/status").json()["warnings"].to_string();
        warnings.contains(&format!("n{number} answers late, so the reads of n1 avoid it (K0356)"))
    });
}

#[test]
fn a_flood_of_prepared_statements_is_counted_and_logged_once() {
    let sandbox = Sandbox::new("neighbours_prepared");
    let (node, session) = start(&sandbox, &[]);
    for k in 0..24 {
        session.prepare(&format!("SELECT * FROM shop.t WHERE k = {k}{}", " ".repeat(200_000))).unwrap();
    }
    assert!(!node.get("/metrics").text().contains("kula_cql_prepared_evicted_total 0\n"));
    wait_for("the log line", HANG, || sandbox.log().contains("prepared_evicted"));
    assert_eq!(sandbox.log().matches("prepared_evicted").count(), 1);
}
