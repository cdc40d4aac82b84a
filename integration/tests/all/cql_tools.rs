//! Warnings, system tables, ScyllaDB's spellings and cqlsh's commands, which tools and the users of other stores expect.

use crate::{
    cluster::{Cluster, Sandboxes},
    columns::cql,
    harness::{Node, Sandbox},
};
use kula_cql::{
    client::{ClientError, Options},
    protocol::Consistency,
};
use rustix::process::Signal;
use std::time::{Duration, Instant};

#[test]
fn costly_reads_and_options_without_effect_warn() {
    let sandbox = Sandbox::new("cql_warnings");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    cql.query("CREATE TABLE kv.t (k int, c int, v int, PRIMARY KEY (k, c))").unwrap();
    let rows = Vec::from_iter((0..1_200).map(|c| c.to_string())).join(", ");
    cql.query(&format!("DELETE FROM kv.t WHERE k = 1 AND c IN ({rows})")).unwrap();
    for (text, warning) in [
        ("SELECT * FROM kv.t WHERE k = 1 LIMIT 1", "1200 tombstones"),
        ("SELECT * FROM kv.t", "1200 tombstones"),
        ("SELECT * FROM kv.t WHERE k = 1 AND c < 500", ""),
        ("SELECT count(*) FROM kv.t WHERE k IN (2, 3)", "several partitions"),
        ("CREATE TABLE kv.u (a int, b int, PRIMARY KEY ((a, b)))", ""),
        ("SELECT count(*) FROM kv.u WHERE a IN (2, 3) ALLOW FILTERING", "several partitions"),
        ("SELECT count(*) FROM kv.u WHERE a = 2 ALLOW FILTERING", ""),
        ("SELECT count_rows() FROM kv.t WHERE k = 2", ""),
        ("SELECT * FROM kv.t WHERE k = 2 BYPASS CACHE USING TIMEOUT 20s", "BYPASS CACHE has no effect"),
        ("UPDATE kv.t USING TTL 5 AND TIMEOUT 2h SET v = 1 WHERE k = 2 AND c = 1", "limit of 60 s"),
        ("ALTER TABLE kv.t WITH cdc = true", ""),
        ("ALTER TABLE kv.t WITH read_repair = 'NONE'", ""),
        ("ALTER TABLE kv.t WITH tombstone_gc = {'mode': 'repair'}", "tombstone_gc has no effect"),
        ("ALTER TABLE kv.t WITH compaction = {'class': 'LeveledCompactionStrategy', 'enabled': false}", "enabled"),
        ("ALTER TABLE kv.t WITH cdc = false AND speculative_retry = '99p' AND crc_check_chance = 1.0", ""),
        ("TRUNCATE kv.t USING TIMEOUT 30s", ""),
        ("DROP MATERIALIZED VIEW IF EXISTS kv.v", ""),
    ] {
        let warnings = cql.query(text).expect(text).warnings.concat();
        assert!(warnings.contains(warning) && warnings.is_empty() == warning.is_empty(), "{text}: {warnings}");
        if text.ends_with("LIMIT 1") {
            let stats = String::from_utf8(node.kula(&["table", "stats", "kv.t"]).stdout).unwrap();
            assert!(stats.contains("SELECT * FROM kv.t WHERE k = ? LIMIT ?\n"), "{stats}");
        }
    }
    assert!(cql.query("SELECT * FROM kv.t USING TIMEOUT 0s").unwrap_err().to_string().contains("from 1ms"));
}

#[test]
fn a_statement_waits_for_its_own_timeout_and_then_times_out() {
    let sandboxes = Sandboxes::new("cql_using_timeout", 3);
    let settings = ["--set", "coordinator.read_timeout=300ms", "--set", "gossip.interval=10s"];
    let cluster = Cluster::start_with(&sandboxes, &settings);
    let cql = cql(cluster.node(1));
    let options = Options { consistency: Consistency::All, ..Options::default() };
    cluster.node(3).signal(Signal::STOP);
    let (text, began) = ("SELECT * FROM kv.default WHERE key = 0x61 USING TIMEOUT 900ms", Instant::now());
    let error = cql.run(async |client| client.query(text, &options).await).unwrap_err().to_string();
    assert!(error.contains("K0302") && began.elapsed() >= Duration::from_millis(900), "{error}");
}

#[test]
fn a_fault_has_the_error_code_of_cassandra() {
    let sandbox = Sandbox::new("cql_error_codes");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    cql.query("CREATE TABLE kv.t (k int, c int, d date, m map<int, int>, PRIMARY KEY (k, c))").unwrap();
    cql.query("INSERT INTO kv.t (k, c, d) VALUES (1, 0, '2026-01-01')").unwrap();
    for (text, code) in [
        ("SELECT k / c FROM kv.t", 0x1400),
        ("SELECT d + 1h FROM kv.t", 0x1400),
        ("SELECT ttl(1) FROM kv.t", 0x2000),
        ("SELECT cast(k AS list<int>) FROM kv.t", 0x2000),
        ("SELECT * FROM kv.t WHERE token(k) IN (1)", 0x2000),
        ("SELECT * FROM kv.t WHERE k = 1 AND m[1] IN (1)", 0x2000),
        ("SELECT ttl(k) FROM kv.t", 0x2200),
        ("SELECT * FROM kv.t WHERE token(k) != 1", 0x2200),
    ] {
        let Err(ClientError::Node(error)) = cql.query(text) else { panic!("{text}") };
        assert_eq!(error.kind.code(), code, "{text}");
    }
}

#[test]
fn a_term_of_any_length_is_computed_or_refused_and_the_node_goes_on() {
    let sandbox = Sandbox::new("cql_long_terms");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    cql.query("CREATE TABLE kv.t (k int PRIMARY KEY, t text)").unwrap();
    cql.query(&format!("INSERT INTO kv.t (k, t) VALUES (1, '{}')", "x".repeat(1 << 20))).unwrap();
    let select = |term: String| cql.rows(&format!("SELECT {term} AS it FROM kv.t")).map_err(|error| error.to_string());
    let chain = |first: &str, link: &str, count| format!("{first}{}", link.repeat(count));
    assert_eq!(select(chain("k", " + k", 256)).unwrap(), [["257"]]);
    let nested = |wrap: fn(String) -> String| (0..20).fold("k".into(), |term: String, _| wrap(chain(&term, "+k", 200)));
    for term in [
        chain("k", " + k", 257),
        chain("k", "*k", 100_000),
        chain("1", "+1", 100_000),
        chain("t", " + t", 200),
        nested(|term| format!("({term})")),
        nested(|term| format!("abs({term})")),
        nested(|term| format!("collection_max([{term}])")),
    ] {
        assert!(select(term.clone()).unwrap_err().contains("K1205"), "{term:.40}");
    }
}

#[test]
fn a_full_page_has_a_state_at_any_level() {
    let sandbox = Sandbox::new("cql_full_pages");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    cql.query("CREATE TABLE kv.t (k int, c int, v int, PRIMARY KEY (k, c))").unwrap();
    cql.query("CREATE INDEX ON kv.t (v)").unwrap();
    cql.query("UPDATE kv.t SET v = 1 WHERE k IN (1, 2) AND c IN (1, 2)").unwrap();
    for rows in ["", "WHERE k IN (1, 2)", "WHERE v = 1"] {
        for consistency in [Consistency::One, Consistency::Serial] {
            let text = format!("SELECT k, count(*) FROM kv.t {rows} GROUP BY k");
            let page = |paging_state| {
                let options = Options { consistency, page_rows: Some(2), paging_state, ..Options::default() };
                let answer = cql.run(async |client| client.query(&text, &options).await).expect(&text);
                (answer.paging_state(), answer.texts().unwrap().len())
            };
            let (state, count) = page(None);
            assert!(count == 2 && state.is_some(), "{text}");
            assert_eq!(page(state), (None, 0), "{text}");
        }
    }
}

#[test]
fn system_views_show_this_node_and_the_shell_runs_the_commands_of_cqlsh() {
    let sandbox = Sandbox::new("cql_views");
    let node = Node::start(&sandbox, &[]);
    let cql = cql(&node);
    for text in ["USE kv", "CREATE TABLE t (k int PRIMARY KEY)", "INSERT INTO t (k) VALUES (1)"] {
        cql.query(text).unwrap();
    }
    let view = |text: &str| cql.rows(text).expect(text).concat();
    assert_eq!(view("SELECT keyspace_name, username FROM system_views.clients"), ["kv", "anonymous"]);
    assert_eq!(view("SELECT value FROM system_views.settings WHERE name = 'listen.cql'").len(), 1);
    let of_table = "WHERE keyspace_name = 'kv' AND table_name = 't'";
    assert_eq!(view(&format!("SELECT count FROM system_views.coordinator_write_latency {of_table}")), ["1"]);
    for name in ["coordinator_read_latency", "disk_usage", "max_partition_size", "tombstones_per_read"] {
        assert_eq!(view(&format!("SELECT table_name FROM system_views.{name} {of_table}")), ["t"]);
    }
    assert!(cql.query("SELECT * FROM system_views.pending_hints").unwrap_err().to_string().contains("`kula hints`"));

    let [inner, endless] = ["inner.cql", "endless.cql"].map(|name| sandbox.directory.join(name).display().to_string());
    std::fs::write(&inner, "SERIAL CONSISTENCY LOCAL_SERIAL\nINSERT INTO kv.t (k) VALUES (2) IF NOT EXISTS;").unwrap();
    std::fs::write(&endless, format!("SOURCE '{endless}'")).unwrap();
    let ran = node.kula(&["cql", "-e", &format!("SHOW VERSION\nSOURCE '{inner}'\nSERIAL CONSISTENCY")]);
    let said = String::from_utf8(ran.stdout).unwrap();
    assert!(ran.status.success() && said.contains("CQL 3.4.7") && said.ends_with("is LOCAL_SERIAL\n"), "{said}");
    assert_eq!(view("SELECT k FROM t WHERE k = 2"), ["2"]);
    assert_eq!(node.kula(&["cql", "-f", &endless]).status.code(), Some(2));
}
