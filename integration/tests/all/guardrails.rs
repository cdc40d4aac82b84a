//! Guardrails and time limits on real nodes, changed while they run (`docs/operate/guardrails.md`).

use crate::{
    cluster::wait_for,
    columns::cql,
    harness::{HANG, Node, Sandbox},
    restore_table::{kula, script},
    roles::{self, set_password},
    tls::{Secure, fails_with, succeeds},
};
use kula_cql::{
    client::{Blocking, ClientError, Config, Options},
    protocol::{Consistency, ErrorKind, Version},
};

const SHOP: &str = "
    CREATE KEYSPACE shop WITH replication = {'class': 'SimpleStrategy', 'replication_factor': 1};
    CREATE TABLE shop.t (k int, c int, v int, s set<int>, f frozen<list<text>>, b blob, PRIMARY KEY (k, c))";

/// The warnings of a statement, which asks for pages of 50 rows.
fn send(session: &Blocking, text: &str, consistency: Consistency) -> Result<String, ClientError> {
    let options = Options { consistency, page_rows: Some(50), ..Options::default() };
    session.run(async |client| client.query(text, &options).await).map(|answer| answer.warnings.concat())
}

fn fill(session: &Blocking, rows: usize) {
    for first in (0..rows).step_by(500) {
        let inserts =
            String::from_iter((first..first + 500).map(|k| format!("INSERT INTO shop.t (k, c) VALUES ({k}, 0);")));
        session.query(&format!("BEGIN UNLOGGED BATCH {inserts} APPLY BATCH")).unwrap();
    }
}

#[test]
fn each_guardrail_warns_or_refuses_by_its_name_and_lets_its_neighbour_pass() {
    let sandbox = Sandbox::new("guardrails_each");
    let node = Node::start(&sandbox, &[]);
    let session = Blocking::connect_as_driver(&format!("{}:9042", sandbox.address), Config::default()).unwrap();
    script(&session, SHOP);
    let (read, write) = ("SELECT * FROM shop.t WHERE k = 1 LIMIT 1", "UPDATE shop.t SET v = 1 WHERE k = 1 AND c = 1");
    let set = |cells: &str, rest: &str| format!("UPDATE shop.t SET {cells} WHERE k = 2 AND c = 1 {rest}");
    let at = |micros: &str| format!("DELETE FROM shop.t USING TIMESTAMP {micros} WHERE k = 3");
    let thresholds = |name: &str, value: &str| ["warn", "fail"].map(|kind| format!("{name}_{kind}_threshold={value}"));
    let levels = |name: &str| ["warned", "disallowed"].map(|kind| format!("{name}_consistency_levels_{kind}=all,two"));
    let switch = |name: &str| [format!("{name}_warned=true"), format!("{name}_enabled=false")];
    let (few, many) = (set("s = {1, 2}", ""), set("s = {1, 2, 3}", ""));
    #[rustfmt::skip]
    let cases: [([String; 2], String, String); 18] = [
        (switch("allow_filtering"), "SELECT * FROM shop.t WHERE v = 1 ALLOW FILTERING".into(), "SELECT * FROM system.local WHERE rack = 'r' ALLOW FILTERING".into()),
        (switch("drop_truncate_table"), "TRUNCATE shop.t".into(), "DROP KEYSPACE IF EXISTS other".into()),
        (switch("drop_keyspace"), "DROP KEYSPACE IF EXISTS other".into(), "DROP TABLE IF EXISTS shop.other".into()),
        (thresholds("partition_keys_in_select", "2"), "SELECT * FROM shop.t WHERE k IN (1, 2, 3)".into(), "SELECT * FROM shop.t WHERE k IN (1, 2) AND c IN (1, 2, 3)".into()),
        (thresholds("in_select_cartesian_product", "2"), "SELECT * FROM shop.t WHERE k = 1 AND c IN (1, 2, 3)".into(), "SELECT * FROM shop.t WHERE k IN (1, 2) AND c IN (1, 2)".into()),
        (thresholds("in_select_cartesian_product", "2"), "DELETE FROM shop.t WHERE k IN (1, 2, 3)".into(), "DELETE FROM shop.t WHERE k IN (8, 9) AND c IN (1, 2)".into()),
        (thresholds("in_select_cartesian_product", "2"), "UPDATE shop.t SET v = 1 WHERE k = 1 AND c IN (1, 2, 3)".into(), write.into()),
        (thresholds("in_select_cartesian_product", "2"), format!("BEGIN BATCH {write}; DELETE FROM shop.t WHERE k = 1 AND c IN (1, 2, 3) APPLY BATCH"), format!("BEGIN BATCH {write}; {write}; {write} APPLY BATCH")),
        (thresholds("page_size", "49"), "SELECT * FROM shop.t".into(), "SELECT * FROM shop.t WHERE k IN (1, 2) ORDER BY c LIMIT 50".into()),
        (thresholds("items_per_collection", "2"), many.clone(), few.clone()),
        (thresholds("items_per_collection", "2"), format!("BEGIN BATCH {write}; {many} APPLY BATCH"), set("b = 0xffffffff", "")),
        (thresholds("items_per_collection", "2"), set("s = s + {1, 2, 3}", "IF v = null"), set("s = {1, 2}", "IF v = null")),
        (thresholds("items_per_collection", "2"), set("f = ['a', 'b', 'c']", ""), set("f = ['a', 'b']", "")),
        (thresholds("collection_size", "20"), set("f = ['longer than twenty bytes']", ""), few),
        (thresholds("maximum_timestamp", "1h"), at("4000000000000000"), at("1")),
        (thresholds("minimum_timestamp", "1h"), at("1"), write.into()),
        (levels("read"), read.into(), write.into()),
        (levels("write"), write.into(), read.into()),
    ];
    for (settings, breaking, passing) in cases {
        for (setting, refuses) in settings.iter().zip([false, true]) {
            let name = format!("guardrails.{}", setting.split_once('=').unwrap().0);
            succeeds(&mut kula(&node, &format!("config set guardrails.{setting}")));
            let rows = || session.run(async |it| it.query("SELECT * FROM shop.t LIMIT 9", &Options::default()).await);
            let before = format!("{:?}", rows().map(|it| it.result));
            match send(&session, &breaking, Consistency::All) {
                Ok(warnings) => assert!(!refuses && warnings.contains(&name), "{setting}: {warnings}"),
                Err(error) => {
                    assert!(refuses && error.kind() == Some(&ErrorKind::Invalid), "{setting}: {error}");
                    assert!(error.to_string().contains(&name) && error.to_string().contains("K1211"), "{error}");
                    assert_eq!(format!("{:?}", rows().map(|it| it.result)), before, "{setting}");
                }
            }
            assert!(!send(&session, &passing, Consistency::All).unwrap().contains("guardrails"), "{setting}");
            succeeds(&mut kula(&node, &format!("config unset {name}")));
        }
    }
    fill(&session, 500);
    succeeds(&mut kula(&node, "config set guardrails.page_size_fail_threshold=100"));
    assert!(succeeds(&mut kula(&node, "export - -t shop.t")).lines().count() >= 500);
    assert!(cql(&node).rows("SELECT k FROM shop.t").unwrap().len() >= 500);
    assert!(session.rows("SELECT k FROM shop.t").is_err());
    cql(&node).rows("SELECT * FROM shop.t WHERE k IN (1, 2) ORDER BY c LIMIT 200").unwrap();
    succeeds(&mut kula(&node, "config set guardrails.page_size_fail_threshold=-1"));
    assert!(session.rows("SELECT k FROM shop.t").is_ok());
    fails_with(&mut kula(&node, "config set guardrails.page_size_fail_threshold=-2"), &["-1"]);
    fails_with(&mut kula(&node, "config set guardrails.read_consistency_levels_warned=most"), &["LOCAL_QUORUM"]);
    assert!(succeeds(&mut kula(&node, "config set changes.total=16 --yes")).contains("only 16 bytes"));
}

#[test]
fn a_page_fails_past_its_tombstones_and_conditional_writes_count_for_their_table() {
    let sandbox = Sandbox::new("guardrails_tombstones");
    let node = Node::start(&sandbox, &["--set", "guardrails.tombstone_warn_threshold=4"]);
    let session = cql(&node);
    script(&session, SHOP);
    for c in 0..20 {
        session.query(&format!("INSERT INTO shop.t (k, c, v) VALUES (7, {c}, null) IF NOT EXISTS")).unwrap();
    }
    let usage = node.get("/v1/usage?table=shop.t").json();
    assert_eq!(usage["tables"][0]["hottest"][0]["key"], "k = 7", "{usage}");
    let read = |rest: &str| send(&session, &format!("SELECT * FROM shop.t {rest}"), Consistency::One);
    assert_eq!(read("WHERE k = 7 AND c < 4").unwrap(), "");
    assert!(read("WHERE k = 7 AND c < 5").unwrap().contains("5 tombstones"));
    succeeds(&mut kula(&node, "config set guardrails.tombstone_failure_threshold=19"));
    assert!(read("WHERE k = 7 AND c < 19").is_ok());
    for rest in ["WHERE k = 7", ""] {
        let error = read(rest).unwrap_err();
        assert!(matches!(error.kind(), Some(ErrorKind::ReadFailure { .. })), "{error}");
        assert!(error.to_string().contains("tombstone_failure_threshold refuses 20 tombstones"), "{error}");
    }
}

#[test]
fn an_aggregate_counts_its_tombstones_for_each_page_of_its_rows() {
    let sandbox = Sandbox::new("guardrails_aggregate");
    let node = Node::start(&sandbox, &["--set", "guardrails.tombstone_failure_threshold=19"]);
    let mut session = cql(&node);
    script(&session, SHOP);
    for (k, c) in (0..8).flat_map(|k| (0..5).map(move |c| (k, c))) {
        session.query(&format!("INSERT INTO shop.t (k, c, v) VALUES ({k}, {c}, null)")).unwrap();
    }
    for select in ["count(*) FROM shop.t", "count(*) FROM shop.t WHERE k IN (0, 1, 2, 3, 4, 5, 6, 7)"] {
        session.options.page_rows = Some(10);
        assert_eq!(session.rows(&format!("SELECT {select}")).unwrap(), [["40"]]);
        session.options.page_rows = Some(20);
        let error = session.rows(&format!("SELECT {select}")).unwrap_err();
        assert!(error.to_string().contains("tombstone_failure_threshold refuses 20 tombstones"), "{error}");
    }
    session.options.page_rows = Some(10);
    assert_eq!(session.rows("SELECT count(*) FROM shop.t GROUP BY k").unwrap(), [["5"]; 8]);
    // The last rows have no tombstones, and the warning is of the earlier ones.
    succeeds(&mut kula(&node, "config set guardrails.tombstone_warn_threshold=9"));
    session.query("INSERT INTO shop.t (k, c, v) VALUES (8, 0, 1)").unwrap();
    let answer = session.query("SELECT count(*) FROM shop.t WHERE k IN (0, 1, 8)").unwrap();
    assert!(answer.warnings.concat().contains("10 tombstones"), "{:?}", answer.warnings);
}

#[test]
fn the_rows_that_an_import_has_replaced_are_no_tombstones_and_deleted_ones_are() {
    let sandbox = Sandbox::new("guardrails_imported");
    let node = Node::start(&sandbox, &["--set", "guardrails.tombstone_warn_threshold=4"]);
    let session = cql(&node);
    script(&session, SHOP);
    session.query("CREATE TABLE shop.flat (k int PRIMARY KEY, c int, v int, s set<int>)").unwrap();
    succeeds(&mut kula(&node, "config set guardrails.tombstone_failure_threshold=9"));
    let file = sandbox.directory.join("rows.jsonl");
    // Whole partitions of one row, one row of each partition, and many rows of one.
    for (table, is_wide) in [("flat", false), ("t", false), ("t", true)] {
        let k = |row: usize| if is_wide { 99 } else { row };
        let line = |row| format!("{{\"k\":{},\"c\":{row},\"v\":null,\"s\":[1]}}\n", k(row));
        std::fs::write(&file, String::from_iter((0..40).map(line))).unwrap();
        let rest = if is_wide { "WHERE k = 99" } else { "" };
        let read = || send(&session, &format!("SELECT * FROM shop.{table} {rest}"), Consistency::One);
        for step in ["flush", "compact"] {
            succeeds(kula(&node, &format!("import -t shop.{table} --verify --replace")).arg(&file));
            assert_eq!(read().unwrap(), "", "{table}");
            succeeds(&mut kula(&node, step));
            assert_eq!(read().unwrap(), "", "{table} after {step}");
        }
        let delete = |row| {
            let clustering = if table == "t" { format!("AND c = {row}") } else { String::new() };
            session.query(&format!("DELETE FROM shop.{table} WHERE k = {} {clustering}", k(row))).unwrap();
        };
        (0..5).for_each(delete);
        assert!(read().unwrap().contains("35 live rows and 5 tombstones"), "{table}: {:?}", read());
        (5..10).for_each(delete);
        assert!(read().unwrap_err().to_string().contains("refuses 10 tombstones"), "{table}");
        session.query(&format!("TRUNCATE shop.{table}")).unwrap();
    }
}

#[test]
fn a_time_limit_holds_for_the_cluster_or_a_role_and_the_log_names_the_client() {
    let cluster = Secure::up("guardrails_roles", 1);
    let admin = roles::cql(&cluster, None, Version::V5).unwrap();
    script(&admin, SHOP);
    fill(&admin, 10_000);
    set_password(&cluster, "create ann", "a long password");
    admin.query("GRANT SELECT ON KEYSPACE shop TO ann").unwrap();
    let ann = roles::cql(&cluster, Some(("ann", "a long password")), Version::V5).unwrap();
    let is_ended = |session: &Blocking| {
        let error = session.rows("SELECT count(*) FROM shop.t USING TIMEOUT 20s").unwrap_err();
        matches!(error.kind(), Some(ErrorKind::ReadTimeout { .. })) && error.to_string().contains("time limit")
    };
    admin.query("ALTER ROLE ann WITH OPTIONS = {'statement_timeout_ms': 1, 'weight': 4}").unwrap();
    assert!(is_ended(&ann) && admin.query("SELECT count(*) FROM shop.t").is_ok());
    succeeds(&mut cluster.kula("role alter ann --statement-timeout-ms 60000"));
    succeeds(&mut cluster.kula("config set cql.statement_timeout=1ms log.slow_statement=1us"));
    assert!(is_ended(&admin));
    assert_eq!(ann.rows("SELECT count(*) FROM shop.t").unwrap(), [["10000"]]);
    assert!(succeeds(&mut cluster.kula("role show ann")).contains("weight"));

    succeeds(&mut cluster.kula("config set cql.statement_timeout=off guardrails.allow_filtering_enabled=false"));
    let filter = "SELECT * FROM shop.t WHERE k = 1 AND v = 1 ALLOW FILTERING";
    assert!(admin.query(filter).is_ok() && ann.query(filter).is_err());
    for event in ["\"slow_statement\"", "\"guardrail\""] {
        let names_ann = |line: &str| line.contains(event) && line.contains("\"ann\"") && line.contains("\"client\"");
        wait_for(event, HANG, || cluster.log(1).lines().any(names_ann));
    }
}
